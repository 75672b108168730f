//! A region's loss fails its services over automatically, dependencies first. A blocked dependency blocks its
//! dependents.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::Duration;

use mesh_core::state::run::{Run, RunCause, RunState};
use mesh_demo::region_loss::LOST;
use mesh_demo::shop::NEW;
use mesh_suite::Harness;
use mesh_suite::auto_failover::{blocking_rules, policy};
use mesh_suite::external_client::{ExternalClient, ZONE, set};
use mesh_suite::harness::describe;
use serde_json::Value;

/// Several times the policy's `sustained`: what has not begun by then is not about to.
const QUIET_PERIOD: Duration = Duration::from_secs(8);
/// `front` depends on the two others.
const SERVICES: [(&str, &str); 3] = [("accounts", "[]"), ("orders", "[]"), ("front", "[accounts, orders]")];

fn record(service: &str) -> String {
    format!("{service}.shop.example.com")
}

fn manifest(harness: &Harness, service: &str, needs: &str) -> String {
    let apps = &harness.deployment.ready.apps;
    let urls: String = apps.iter().map(|(region, address)| format!("        {region}: http://{address}/\n")).collect();
    let active: String = [LOST, NEW]
        .map(|region| format!("      {region}: [{{ type: CNAME, ttl: 30s, values: [{region}.example.net] }}]\n"))
        .concat();
    format!(
        "apiVersion: mesh/v1\nservice: {service}\nwriter: multi\nregions: {{ {LOST}: primary, {NEW}: standby }}\n\
         depends-on: {needs}\nobjectives: {{ rto: 2m, rpo: 0s }}\nchecks:\n  - name: app\n    http:\n      urls:\n{urls}    \
         interval: 1s\n    timeout: 1s\n    failure-threshold: 2\n    success-threshold: 2\ntraffic:\n  - name: www\n    zone-id: {ZONE}\n    \
         record: {}\n    active:\n{active}{}",
        record(service),
        policy("full")
    )
}

async fn start() -> Harness {
    let harness = Harness::start_automatic("").await;
    let external = ExternalClient::new(&harness).await;
    for (service, needs) in SERVICES {
        let records = set(&record(service), aws_sdk_route53::types::RrType::Cname);
        external.upsert(records.values(30, &[&format!("{LOST}.example.net")]).build()).await;
        harness.register_service(service, &manifest(&harness, service, needs)).await;
        harness.ctl(&["traffic", "init", "--service", service, "--yes"]).await.expect(0);
    }
    for (service, _) in SERVICES {
        harness
            .until_evaluated(service, "every region is healthy", |evaluation| {
                evaluation["regions"]
                    .as_object()
                    .is_some_and(|all| all.values().all(|item| item["health"] == "healthy"))
            })
            .await;
    }
    harness
}

async fn moved(harness: &Harness, service: &str) -> Run {
    let run = harness.until_failover(service, 1).await;
    let done = harness.until_settled(&run).await;
    assert_eq!(done.state, RunState::Done, "{}", describe(&done));
    assert!(matches!(done.cause, RunCause::Automatic { .. }), "{:?}", done.cause);
    done
}

fn rule(evaluation: &Value, name: &str) -> String {
    let rules = evaluation["rules"].as_array().cloned().unwrap_or_default();
    let result = rules.iter().find(|rule| rule["rule"] == name);
    result.and_then(|rule| rule["text"].as_str()).unwrap_or_else(|| panic!("no rule {name}: {evaluation}")).to_owned()
}

#[tokio::test]
async fn what_others_depend_on_leaves_a_lost_region_first_and_a_blocked_first_wave_blocks_the_second() {
    let mut harness = start().await;
    harness.ctl(&["freeze", "accounts", "--for", "30m", "--reason", "its tables are being rebuilt"]).await.expect(0);
    harness.kill_region(LOST).await;

    let orders = moved(&harness, "orders").await;
    let evaluation = harness
        .until_evaluated("front", "down, and waiting for accounts", |evaluation| {
            evaluation["regions"][LOST]["health"] == "down" && blocking_rules(evaluation) == ["order"]
        })
        .await;
    assert_eq!(evaluation["conclusion"], "blocked", "{evaluation}");
    let reason = rule(&evaluation, "order");
    assert!(reason.contains("accounts") && reason.contains("has not moved"), "{reason}");
    let output = harness.ctl(&["why", "front"]).await.expect(0);
    assert!(output.stdout.contains("accounts, on which it depends"), "{}", output.stdout);
    let first =
        harness.until_evaluated("accounts", "frozen", |evaluation| blocking_rules(evaluation) == ["freeze"]).await;
    assert!(rule(&first, "freeze").contains("its tables are being rebuilt"), "{first}");
    tokio::time::sleep(QUIET_PERIOD).await;
    assert!(harness.failovers("front").await.is_empty(), "it moved before what it depends on");
    assert!(harness.failovers("accounts").await.is_empty(), "it moved though it is frozen");

    harness.ctl(&["unfreeze", "accounts"]).await.expect(0);
    let accounts = moved(&harness, "accounts").await;
    let front = moved(&harness, "front").await;
    for first in [&orders, &accounts] {
        let result = first.ended_at.expect("it is done");
        assert!(front.started_at >= result, "{} began before {} had ended", front.id, first.id);
    }
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

#[tokio::test]
async fn a_lost_region_s_services_move_in_two_waves_without_a_command() {
    let mut harness = start().await;
    harness.kill_region(LOST).await;
    let first = [moved(&harness, "accounts").await, moved(&harness, "orders").await];
    let front = moved(&harness, "front").await;
    for item in &first {
        assert!(
            front.started_at >= item.ended_at.expect("it is done"),
            "{} began before {} had ended",
            front.id,
            item.id
        );
    }
}
