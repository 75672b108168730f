//! Whether a standby could take over, on real processes: the replica breaks, people are notified once, and it is mended.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use mesh_demo::maip::{NEW, OLD};
use mesh_suite::Rig;
use mesh_suite::rig::LONG;
use serde_json::{Value, json};

const POLL: Duration = Duration::from_millis(200);
/// Several looks: what has not been sent again by then is not about to.
const QUIET: Duration = Duration::from_secs(15);

/// What `status --json` says of the service, once it is this.
async fn until(rig: &Rig, state: &str) -> Value {
    let deadline = Instant::now() + LONG;
    loop {
        let said = rig.ctl(&["--json", "status"]).await;
        let protection = if said.code == 0 { said.json()["services"][0]["protection"].clone() } else { Value::Null };
        if protection["state"] == state {
            return protection;
        }
        assert!(Instant::now() < deadline, "it is not {state}: {protection}");
        tokio::time::sleep(POLL).await;
    }
}

/// Subjects and texts of what has arrived in the on-call queue, about this.
async fn arrived(rig: &Rig, about: &str) -> usize {
    let queue = rig.stand.world.queue().expect("the world has a queue");
    let messages = rig.get(&format!("queues/{queue}")).await;
    messages.as_array().into_iter().flatten().filter(|message| message.to_string().contains(about)).count()
}

async fn until_arrived(rig: &Rig, about: &str) {
    let deadline = Instant::now() + LONG;
    while arrived(rig, about).await == 0 {
        assert!(Instant::now() < deadline, "nobody was notified: {about}");
        tokio::time::sleep(POLL).await;
    }
}

#[tokio::test]
async fn people_are_notified_once_of_a_replica_that_broke_and_once_of_its_repair() {
    let mut rig = Rig::raise_looking_often().await;
    assert_eq!(until(&rig, "protected").await["by"], NEW);
    rig.post("links", &json!({ "cut": [[OLD, NEW]] })).await;
    let noted = until(&rig, "unprotected").await;
    let shown = rig.ctl(&["status"]).await.expect(0).stdout;
    let told = shown.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(told.contains("NOT PROTECTED since") && told.contains("replication"), "{shown}");
    assert!(told.contains("meshctl service reprotect maip"), "{shown}");
    until_arrived(&rig, "is NOT PROTECTED").await;
    // Another leader keeps the time, and notifies nobody again.
    let leader = rig.leader().await;
    rig.kill(&leader);
    tokio::time::sleep(QUIET).await;
    assert_eq!(until(&rig, "unprotected").await["since"], noted["since"]);
    rig.restart(&leader);
    rig.until_whole().await;
    rig.post("links", &json!({ "cut": [] })).await;
    until(&rig, "protected").await;
    until_arrived(&rig, "is protected again").await;
    assert!(!rig.ctl(&["status"]).await.expect(0).stdout.contains("NOT PROTECTED"));
    assert_eq!((arrived(&rig, "is NOT PROTECTED").await, arrived(&rig, "is protected again").await), (1, 1));
}
