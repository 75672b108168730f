//! SNS notifications about started and blocked failovers.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use mesh_demo::region_loss::LOST;
use mesh_demo::shop::{NEW, WITNESS};
use mesh_suite::Harness;
use mesh_suite::auto_failover::{WEB, policy};
use mesh_suite::harness::LONG_TIMEOUT;
use serde_json::Value;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Several times the policy's `sustained`: what has not been sent again by then is not about to.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

/// The service without a database, with the notifications of the demo's.
async fn start(mode: &str) -> Harness {
    let harness = Harness::start_automatic("").await;
    register_service(&harness, &harness.deployment.ready.apps, mode).await;
    harness
}

async fn register_service(harness: &Harness, addresses: &BTreeMap<String, String>, mode: &str) {
    let demo = std::fs::read_to_string(harness.path("shop.yaml")).expect("the demo's manifest");
    let topics: String = demo
        .lines()
        .skip_while(|line| *line != "    sns:")
        .skip(1)
        .take_while(|line| line.starts_with("      "))
        .map(|line| format!("{line}\n"))
        .collect();
    assert!(topics.contains("arn:aws:sns:"), "{demo}");
    let policy = format!("{}notifications:\n  - name: oncall\n    sns:\n{topics}", policy(mode));
    harness.register_web_service(addresses, &policy).await;
}

/// What has arrived in the on-call queue, about the service.
async fn received_notifications(harness: &Harness) -> Vec<String> {
    let queue = harness.deployment.world.queue().expect("the world has a queue");
    let queue = harness.get(&format!("queues/{queue}")).await;
    let messages = queue.as_array().or_else(|| queue["messages"].as_array()).cloned().unwrap_or_default();
    messages.iter().map(Value::to_string).filter(|message| message.contains(WEB)).collect()
}

/// The alert of this kind, once its notification is published.
async fn until_notified(harness: &Harness, kind: &str) -> Value {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let evaluation = harness.ctl(&["--json", "why", WEB]).await;
        let alert = if evaluation.code == 0 { evaluation.json()["alerts"][kind].clone() } else { Value::Null };
        if alert["deliveries"]["sns-notify-oncall"]["state"] == "published" {
            return alert;
        }
        assert!(Instant::now() < deadline, "{kind}: nobody was notified: {alert}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test]
async fn mode_notify_publishes_once_and_moves_nothing() {
    let mut harness = start("notify").await;
    harness.kill_region(LOST).await;
    let alert = until_notified(&harness, "failover-recommended").await;
    assert_eq!(alert["to"], NEW, "{alert}");
    tokio::time::sleep(QUIET_PERIOD).await;
    // If the health evaluation is late, the outage alert pages first.
    let mut received_notifications = received_notifications(&harness).await;
    let pages = received_notifications.len();
    received_notifications.retain(|message| !message.contains("web is FAILING"));
    assert!(received_notifications.len() == 1 && pages <= 2, "{pages}: {received_notifications:?}");
    assert!(received_notifications[0].contains("should be moved to us-west-2"), "{received_notifications:?}");
    assert!(harness.failovers(WEB).await.is_empty());
    let output = harness.ctl(&["why", WEB]).await.expect(0).stdout;
    assert!(output.contains("has published it to arn:aws:sns:us-west-2:"), "{output}");
    let file = harness.path("audit.bin");
    harness.ctl(&["admin", "audit", "export", "--file", &file.display().to_string()]).await.expect(0);
    // Length-delimited protobuf, whose texts are as they are.
    let audit = std::fs::read(&file).expect("exported");
    assert!(String::from_utf8_lossy(&audit).contains("has published a notification about web"));
}

#[tokio::test]
async fn a_failover_blocked_by_a_freeze_is_reported_and_so_is_the_move_that_follows() {
    let mut harness = start("full").await;
    harness.ctl(&["freeze", WEB, "--for", "1h", "--reason", "a release"]).await.expect(0);
    harness.kill_region(LOST).await;
    let alert = until_notified(&harness, "failover-blocked").await;
    assert!(alert["text"].as_str().is_some_and(|text| text.contains("a release")), "{alert}");
    // A person who knows of the freeze moves it all the same.
    let refused = harness.ctl(&["failover", "--to", NEW, "--service", WEB, "--yes"]).await;
    assert!(refused.code != 0 && refused.stderr.contains("meshctl unfreeze web"), "{}", refused.stderr);
    let args = ["failover", "--to", NEW, "--service", WEB, "--yes", "--override-freeze", "the region burns"];
    harness.ctl(&args).await.expect(0);
    let run = harness.failovers(WEB).await.remove(0);
    let reason = harness.ctl(&["why", run.as_str()]).await.expect(0).stdout;
    assert!(reason.contains("despite a freeze (the region burns)"), "{reason}");
}

#[tokio::test]
async fn an_automatic_move_is_reported_when_it_begins_and_when_it_is_done() {
    let mut harness = start("full").await;
    harness.kill_region(LOST).await;
    let run = harness.until_failover(WEB, 1).await;
    harness.until_settled(&run).await;
    until_notified(&harness, "started").await;
    let deadline = Instant::now() + LONG_TIMEOUT;
    while received_notifications(&harness).await.len() < 2 {
        assert!(Instant::now() < deadline, "{:?}", received_notifications(&harness).await);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let received_notifications = received_notifications(&harness).await;
    assert!(
        received_notifications.iter().any(|message| message.contains("is being moved to us-west-2")),
        "{received_notifications:?}"
    );
    assert!(
        received_notifications.iter().any(|message| message.contains("now runs in us-west-2")),
        "{received_notifications:?}"
    );
}

#[tokio::test]
async fn what_only_a_person_can_move_is_reported_as_down_until_somebody_deals_with_it() {
    let mut harness = start("off").await;
    harness.kill_region(LOST).await;
    let alert = until_notified(&harness, "down").await;
    assert!(
        alert["text"].as_str().is_some_and(|text| text.contains("web moves only if a person starts a failover")),
        "{alert}"
    );
    harness.ctl(&["alert", "ack", WEB]).await.expect(0);
    let listed = harness.ctl(&["--json", "alert", "list", WEB]).await;
    assert!(listed.json()["notifications"].to_string().contains("acknowledged it"), "{}", listed.stdout);
}

#[tokio::test]
async fn an_outage_without_down_status_pages_and_a_dead_region_s_share_goes_back() {
    let harness = Harness::start_automatic("").await;
    let network = harness.network().await;
    register_service(&harness, &network.addresses, "full").await;
    // Only the applications are lost, so the topics of their regions still deliver.
    let kill_region = |regions: &[&str]| {
        let links = regions.iter().flat_map(|to| [LOST, NEW, WITNESS].map(|from| (from.to_owned(), (*to).to_owned())));
        network.set_cut(links.collect());
    };
    let needs_a_person = async || {
        let status = harness.ctl(&["--json", "status"]).await.expect(0).json();
        status["alert_conditions"].as_array().is_some_and(|items| items.iter().any(|item| item["service"] == WEB))
    };
    kill_region(&[LOST, NEW]);
    let alert = until_notified(&harness, "outage").await;
    assert_eq!(alert["subject"], LOST, "{alert}");
    assert!(needs_a_person().await && harness.failovers(WEB).await.is_empty());
    assert!(received_notifications(&harness).await.iter().any(|message| message.contains("web is FAILING")));

    kill_region(&[NEW]);
    harness
        .until_evaluated(WEB, "the alert is resolved", |evaluation| {
            evaluation["alerts"]["outage"]["resolved_at"].is_u64()
        })
        .await;
    kill_region(&[]);
    harness
        .until_evaluated(WEB, "the standby is healthy", |evaluation| evaluation["regions"][NEW]["health"] == "healthy")
        .await;
    assert!(!needs_a_person().await);

    harness.ctl(&["traffic", "shift", WEB, &format!("{LOST}=50"), &format!("{NEW}=50"), "--yes"]).await.expect(0);
    // A cut link would also drop the answers of the active region, which then is not healthy.
    harness.region(NEW, "down").await;
    until_notified(&harness, "traffic-reverted").await;
    let deadline = Instant::now() + LONG_TIMEOUT;
    while harness.ctl(&["--json", "status", WEB]).await.expect(0).json()["shares"][LOST] != 100 {
        assert!(Instant::now() < deadline, "{NEW} kept its share");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[tokio::test]
async fn a_gate_without_data_is_a_warning_and_does_not_prevent_enabling() {
    let harness = start("off").await;
    let gate = format!(
        "checks:\n  - name: gate\n    observe-only: true\n    prometheus:\n      urls: {{ {NEW}: \"http://127.0.0.1:9\" }}\n      \
         query: errors\n      above: 1\n"
    );
    let web = std::fs::read_to_string(harness.path("web.yaml")).expect("its manifest");
    harness.register_service(WEB, &web.replace("checks:\n", &gate)).await;
    harness.ctl(&["service", "disable", WEB, "--yes"]).await.expect(0);
    let enabled = harness.ctl(&["service", "enable", WEB, "--yes"]).await.expect(0);
    let warnings = enabled.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(warnings.contains("check gate of us-west-2: not checked"), "{warnings}");
}
