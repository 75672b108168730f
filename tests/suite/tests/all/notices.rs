//! Who is told by SNS of what the mesh decided, or was kept from.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use mesh_demo::maip::{NEW, WITNESS};
use mesh_demo::region_loss::LOST;
use mesh_suite::Rig;
use mesh_suite::by_itself::{WEB, policy};
use mesh_suite::rig::LONG;
use serde_json::Value;

const POLL: Duration = Duration::from_millis(100);
/// Several times the policy's `sustained`: what has not been sent again by then is not about to.
const QUIET: Duration = Duration::from_secs(10);

/// The service without a database, with the notices of the demo's.
async fn raise(mode: &str) -> Rig {
    let rig = Rig::raise_by_itself("").await;
    adopt(&rig, &rig.stand.ready.apps, mode).await;
    rig
}

async fn adopt(rig: &Rig, addresses: &BTreeMap<String, String>, mode: &str) {
    let demo = std::fs::read_to_string(rig.path("maip.yaml")).expect("the demo's manifest");
    let topics: String = demo
        .lines()
        .skip_while(|line| *line != "    sns:")
        .skip(1)
        .take_while(|line| line.starts_with("      "))
        .map(|line| format!("{line}\n"))
        .collect();
    assert!(topics.contains("arn:aws:sns:"), "{demo}");
    let policy = format!("{}notices:\n  - name: oncall\n    sns:\n{topics}", policy(mode));
    rig.adopt_web(addresses, &policy).await;
}

/// What has arrived in the on-call queue, about the service.
async fn arrived(rig: &Rig) -> Vec<String> {
    let queue = rig.stand.world.queue().expect("the world has a queue");
    let queue = rig.get(&format!("queues/{queue}")).await;
    let messages = queue.as_array().or_else(|| queue["messages"].as_array()).cloned().unwrap_or_default();
    messages.iter().map(Value::to_string).filter(|message| message.contains(WEB)).collect()
}

/// The episode of this kind, once its notification is published.
async fn until_notified(rig: &Rig, kind: &str) -> Value {
    let deadline = Instant::now() + LONG;
    loop {
        let judged = rig.ctl(&["--json", "why", WEB]).await;
        let episode = if judged.code == 0 { judged.json()["episodes"][kind].clone() } else { Value::Null };
        if episode["told"]["sns-notify-oncall"]["state"] == "published" {
            return episode;
        }
        assert!(Instant::now() < deadline, "{kind}: nobody was notified: {episode}");
        tokio::time::sleep(POLL).await;
    }
}

#[tokio::test]
async fn mode_notify_publishes_once_and_moves_nothing() {
    let mut rig = raise("notify").await;
    rig.lose(LOST).await;
    let episode = until_notified(&rig, "should-move").await;
    assert_eq!(episode["to"], NEW, "{episode}");
    tokio::time::sleep(QUIET).await;
    // If the verdict is late, the outage has paged before it.
    let mut arrived = arrived(&rig).await;
    let pages = arrived.len();
    arrived.retain(|message| !message.contains("web is FAILING"));
    assert!(arrived.len() == 1 && pages <= 2, "{pages}: {arrived:?}");
    assert!(arrived[0].contains("should be moved to us-west-2"), "{arrived:?}");
    assert!(rig.failovers(WEB).await.is_empty());
    let said = rig.ctl(&["why", WEB]).await.expect(0).stdout;
    assert!(said.contains("has published it to arn:aws:sns:us-west-2:"), "{said}");
    let file = rig.path("audit.bin");
    rig.ctl(&["admin", "audit", "export", "--file", &file.display().to_string()]).await.expect(0);
    // Length-delimited protobuf, whose texts are as they are.
    let audit = std::fs::read(&file).expect("exported");
    assert!(String::from_utf8_lossy(&audit).contains("has published a notice about web"));
}

#[tokio::test]
async fn what_a_freeze_blocks_is_told_and_so_is_the_move_that_follows() {
    let mut rig = raise("full").await;
    rig.ctl(&["freeze", WEB, "--for", "1h", "--reason", "a release"]).await.expect(0);
    rig.lose(LOST).await;
    let episode = until_notified(&rig, "blocked").await;
    assert!(episode["text"].as_str().is_some_and(|text| text.contains("a release")), "{episode}");
    // A person who knows of the freeze moves it all the same.
    let refused = rig.ctl(&["failover", "--to", NEW, "--service", WEB, "--yes"]).await;
    assert!(refused.code != 0 && refused.stderr.contains("meshctl unfreeze web"), "{}", refused.stderr);
    let args = ["failover", "--to", NEW, "--service", WEB, "--yes", "--override-freeze", "the region burns"];
    rig.ctl(&args).await.expect(0);
    let run = rig.failovers(WEB).await.remove(0);
    let why = rig.ctl(&["why", run.as_str()]).await.expect(0).stdout;
    assert!(why.contains("despite a freeze (the region burns)"), "{why}");
}

#[tokio::test]
async fn an_automatic_move_is_told_when_it_begins_and_when_it_is_done() {
    let mut rig = raise("full").await;
    rig.lose(LOST).await;
    let run = rig.until_failover(WEB, 1).await;
    rig.until_settled(&run).await;
    until_notified(&rig, "began").await;
    let deadline = Instant::now() + LONG;
    while arrived(&rig).await.len() < 2 {
        assert!(Instant::now() < deadline, "{:?}", arrived(&rig).await);
        tokio::time::sleep(POLL).await;
    }
    let arrived = arrived(&rig).await;
    assert!(arrived.iter().any(|message| message.contains("is being moved to us-west-2")), "{arrived:?}");
    assert!(arrived.iter().any(|message| message.contains("now runs in us-west-2")), "{arrived:?}");
}

#[tokio::test]
async fn what_only_a_person_can_move_is_told_as_down_until_somebody_deals_with_it() {
    let mut rig = raise("off").await;
    rig.lose(LOST).await;
    let episode = until_notified(&rig, "down").await;
    assert!(
        episode["text"].as_str().is_some_and(|text| text.contains("web moves only if a person starts a failover")),
        "{episode}"
    );
    rig.ctl(&["alert", "ack", WEB]).await.expect(0);
    let listed = rig.ctl(&["--json", "alert", "list", WEB]).await;
    assert!(listed.json()["notices"].to_string().contains("acknowledged it"), "{}", listed.stdout);
}

#[tokio::test]
async fn an_outage_without_a_verdict_pages_and_a_dead_region_s_share_goes_back() {
    let rig = Rig::raise_by_itself("").await;
    let network = rig.network().await;
    adopt(&rig, &network.addresses, "full").await;
    // Only the applications are lost, so the topics of their regions still deliver.
    let lose = |regions: &[&str]| {
        let links = regions.iter().flat_map(|to| [LOST, NEW, WITNESS].map(|from| (from.to_owned(), (*to).to_owned())));
        network.set_cut(links.collect());
    };
    let needs_a_person = async || {
        let status = rig.ctl(&["--json", "status"]).await.expect(0).json();
        status["attention"].as_array().is_some_and(|items| items.iter().any(|item| item["service"] == WEB))
    };
    lose(&[LOST, NEW]);
    let episode = until_notified(&rig, "outage").await;
    assert_eq!(episode["subject"], LOST, "{episode}");
    assert!(needs_a_person().await && rig.failovers(WEB).await.is_empty());
    assert!(arrived(&rig).await.iter().any(|message| message.contains("web is FAILING")));

    lose(&[NEW]);
    rig.until_judged(WEB, "the alert is resolved", |judged| judged["episodes"]["outage"]["ended"].is_u64()).await;
    lose(&[]);
    rig.until_judged(WEB, "the standby is healthy", |judged| judged["regions"][NEW]["verdict"] == "healthy").await;
    assert!(!needs_a_person().await);

    rig.ctl(&["traffic", "shift", WEB, &format!("{LOST}=50"), &format!("{NEW}=50"), "--yes"]).await.expect(0);
    // A cut link would also drop the answers of the active region, which then is not healthy.
    rig.region(NEW, "down").await;
    until_notified(&rig, "traffic-reverted").await;
    let deadline = Instant::now() + LONG;
    while rig.ctl(&["--json", "status", WEB]).await.expect(0).json()["shares"][LOST] != 100 {
        assert!(Instant::now() < deadline, "{NEW} kept its share");
        tokio::time::sleep(POLL).await;
    }
}

#[tokio::test]
async fn a_gate_without_data_is_a_warning_and_does_not_prevent_arming() {
    let rig = raise("off").await;
    let gate = format!(
        "checks:\n  - name: gate\n    observe-only: true\n    prometheus:\n      urls: {{ {NEW}: \"http://127.0.0.1:9\" }}\n      \
         query: errors\n      above: 1\n"
    );
    let web = std::fs::read_to_string(rig.path("web.yaml")).expect("its manifest");
    rig.adopt(WEB, &web.replace("checks:\n", &gate)).await;
    rig.ctl(&["service", "disable", WEB, "--yes"]).await.expect(0);
    let armed = rig.ctl(&["service", "enable", WEB, "--yes"]).await.expect(0);
    let warnings = armed.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(warnings.contains("check gate of us-west-2: not checked"), "{warnings}");
}
