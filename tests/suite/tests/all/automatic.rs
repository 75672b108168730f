//! The mesh decides automatically, or does not, on real processes.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::Duration;

use mesh_core::alerts::AlertKind;
use mesh_core::state::run::{RunCause, RunState};
use mesh_demo::region_loss::LOST;
use mesh_demo::shop::{NEW, WITNESS};
use mesh_suite::Harness;
use mesh_suite::auto_failover::{WEB, blocking_rules, policy};
use mesh_suite::harness::describe;

/// Several times the policy's `sustained`: what has not begun by then is not about to.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

async fn start(mode: &str) -> Harness {
    let harness = Harness::start_automatic("").await;
    harness.register_web_service(&harness.deployment.ready.apps, &policy(mode)).await;
    harness
}

/// The service fails over automatically, and the run records why.
async fn assert_fails_over(harness: &Harness, nth: usize, to: &str) {
    let run = harness.until_failover(WEB, nth).await;
    let done = harness.until_settled(&run).await;
    assert_eq!(done.state, RunState::Done, "{}", describe(&done));
    assert_eq!(done.plan.to.as_str(), to);
    assert!(matches!(done.cause, RunCause::Automatic { .. }), "{:?}", done.cause);
    let reason = harness.ctl(&["--json", "why", run.as_str()]).await.expect(0).json();
    assert_eq!(reason["evaluation"]["conclusion"], "failover", "{reason}");
    assert_eq!(reason["evaluation"]["regions"][done.plan.from.as_str()]["health"], "down", "{reason}");
}

#[tokio::test]
async fn a_region_s_death_moves_the_service_without_a_command() {
    let mut harness = start("full").await;
    harness.move_leader_to(WITNESS).await;
    harness.kill_region(LOST).await;
    assert_fails_over(&harness, 1, NEW).await;
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
}

#[tokio::test]
async fn a_leader_that_dies_with_the_primary_does_not_block_the_next() {
    let mut harness = start("full").await;
    harness.move_leader_to(LOST).await;
    harness.kill_region(LOST).await;
    assert_fails_over(&harness, 1, NEW).await;
}

#[tokio::test]
async fn notify_mode_only_notifies() {
    let mut harness = start("notify").await;
    let before = harness.applied_mutations().await;
    harness.kill_region(LOST).await;
    let alert = |harness: &Harness| {
        let mesh = harness.mesh();
        async move {
            let service = mesh.find_service(&WEB.parse().expect("a name")).await.ok().flatten()?;
            service.alerts.get(&AlertKind::FailoverRecommended).cloned()
        }
    };
    let deadline = std::time::Instant::now() + mesh_suite::harness::LONG_TIMEOUT;
    let alert = loop {
        if let Some(alert) = alert(&harness).await {
            break alert;
        }
        assert!(std::time::Instant::now() < deadline, "nobody was notified");
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    assert_eq!(alert.to.as_str(), NEW);
    tokio::time::sleep(QUIET_PERIOD).await;
    assert!(harness.failovers(WEB).await.is_empty());
    assert_eq!(harness.applied_mutations().await, before, "something was changed");
    let output = harness.ctl(&["status", WEB]).await.expect(0);
    assert!(output.stdout.contains("meshctl failover web --to us-west-2"), "{}", output.stdout);
}

#[tokio::test]
async fn a_failure_that_only_the_region_itself_sees_moves_nothing() {
    let harness = Harness::start_automatic("").await;
    let network = harness.network().await;
    harness.register_web_service(&network.addresses, &policy("full")).await;
    network.cut(LOST, LOST);
    let evaluation = harness
        .until_evaluated(WEB, "local-only", |evaluation| evaluation["regions"][LOST]["pattern"] == "local-only")
        .await;
    assert_eq!(evaluation["regions"][LOST]["health"], "suspect", "{evaluation}");
    assert!(blocking_rules(&evaluation).contains(&"health".to_owned()), "{evaluation}");
    tokio::time::sleep(QUIET_PERIOD).await;
    assert!(harness.failovers(WEB).await.is_empty());
    assert!(network.take_lost() > 0, "nothing was lost: the cut showed nothing");
}

#[tokio::test]
async fn a_freeze_blocks_and_its_expiry_releases() {
    let mut harness = start("full").await;
    let frozen =
        harness.ctl(&["--json", "freeze", WEB, "--for", "25s", "--reason", "a release"]).await.expect(0).json();
    harness.kill_region(LOST).await;
    let evaluation = harness
        .until_evaluated(WEB, "down, and frozen", |evaluation| {
            evaluation["regions"][LOST]["health"] == "down" && evaluation["conclusion"] == "blocked"
        })
        .await;
    assert_eq!(blocking_rules(&evaluation), ["freeze"], "{evaluation}");
    assert!(harness.failovers(WEB).await.is_empty());
    let run = harness.until_failover(WEB, 1).await;
    let run = harness.mesh().run(&run).await.expect("the run");
    assert!(run.started_at.as_millis() >= frozen["until"].as_u64().expect("a time"), "it began while it was frozen");
    assert_fails_over(&harness, 1, NEW).await;
}

#[tokio::test]
async fn a_freeze_of_the_whole_mesh_is_ended_by_a_person() {
    let mut harness = start("full").await;
    harness.ctl(&["freeze", "--for", "1h", "--reason", "an exercise"]).await.expect(0);
    harness.kill_region(LOST).await;
    let evaluation =
        harness.until_evaluated(WEB, "down", |evaluation| evaluation["regions"][LOST]["health"] == "down").await;
    assert_eq!(blocking_rules(&evaluation), ["freeze"], "{evaluation}");
    tokio::time::sleep(QUIET_PERIOD).await;
    assert!(harness.failovers(WEB).await.is_empty());
    harness.ctl(&["unfreeze"]).await.expect(0);
    assert_fails_over(&harness, 1, NEW).await;
}

#[tokio::test]
async fn a_cooldown_survives_a_restart_of_all_coordinators_and_ends_with_a_manual_reset() {
    let mut harness = start("full").await;
    // Its application only: the agents of the region continue, and so can see it come back.
    harness.region(LOST, "down").await;
    assert_fails_over(&harness, 1, NEW).await;
    harness.region(LOST, "up").await;
    for node in 1..=3 {
        harness.kill(&format!("coordinator-{node}"));
    }
    for node in 1..=3 {
        harness.restart(&format!("coordinator-{node}"));
    }
    harness.until_all_connected().await;
    harness
        .until_evaluated(WEB, "every region is healthy", |evaluation| {
            evaluation["regions"].as_object().is_some_and(|all| all.values().all(|item| item["health"] == "healthy"))
        })
        .await;
    harness.region(NEW, "down").await;
    let evaluation =
        harness.until_evaluated(WEB, "down", |evaluation| evaluation["regions"][NEW]["health"] == "down").await;
    assert_eq!(blocking_rules(&evaluation), ["cooldown"], "{evaluation}");
    tokio::time::sleep(QUIET_PERIOD).await;
    assert_eq!(harness.failovers(WEB).await.len(), 1, "it moved within its cooldown");
    harness.ctl(&["service", "reset-cooldown", WEB]).await.expect(0);
    assert_fails_over(&harness, 2, LOST).await;
}
