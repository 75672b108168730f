//! Whether a standby could take over, on real processes: the replica breaks, people are notified once, and it is
//! repaired.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use mesh_demo::shop::{NEW, OLD};
use mesh_suite::Harness;
use mesh_suite::harness::LONG_TIMEOUT;
use serde_json::{Value, json};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Several readiness intervals: a repeated notification would have been sent by then.
const QUIET_PERIOD: Duration = Duration::from_secs(15);

/// What `status --json` reports about the service, once it is this.
async fn until(harness: &Harness, state: &str) -> Value {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let output = harness.ctl(&["--json", "status"]).await;
        let readiness = if output.code == 0 { output.json()["services"][0]["readiness"].clone() } else { Value::Null };
        if readiness["state"] == state {
            return readiness;
        }
        assert!(Instant::now() < deadline, "it is not {state}: {readiness}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Subjects and texts of what has arrived in the on-call queue, about this.
async fn notification_count(harness: &Harness, about: &str) -> usize {
    let queue = harness.deployment.world.queue().expect("the world has a queue");
    let messages = harness.get(&format!("queues/{queue}")).await;
    messages.as_array().into_iter().flatten().filter(|message| message.to_string().contains(about)).count()
}

async fn until_notified(harness: &Harness, about: &str) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    while notification_count(harness, about).await == 0 {
        assert!(Instant::now() < deadline, "nobody was notified: {about}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test]
async fn people_are_notified_once_of_a_replica_that_broke_and_once_of_its_repair() {
    let mut harness = Harness::start_with_fast_readiness_checks().await;
    assert_eq!(until(&harness, "ready").await["by"], NEW);
    harness.post("links", &json!({ "cut": [[OLD, NEW]] })).await;
    let noted = until(&harness, "not-ready").await;
    let output = harness.ctl(&["status"]).await.expect(0).stdout;
    let normalized = output.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(normalized.contains("NOT READY since") && normalized.contains("replication"), "{output}");
    assert!(normalized.contains("meshctl service reprotect shop"), "{output}");
    until_notified(&harness, "is NOT READY").await;
    // Another leader keeps the time, and notifies nobody again.
    let leader = harness.leader().await;
    harness.kill(&leader);
    tokio::time::sleep(QUIET_PERIOD).await;
    assert_eq!(until(&harness, "not-ready").await["since"], noted["since"]);
    harness.restart(&leader);
    harness.until_all_connected().await;
    harness.post("links", &json!({ "cut": [] })).await;
    until(&harness, "ready").await;
    until_notified(&harness, "is ready for failover again").await;
    assert!(!harness.ctl(&["status"]).await.expect(0).stdout.contains("NOT READY"));
    assert_eq!(
        (
            notification_count(&harness, "is NOT READY").await,
            notification_count(&harness, "is ready for failover again").await
        ),
        (1, 1)
    );
}
