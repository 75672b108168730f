//! A coordinator that is cut off from the others, in both directions or in one, while agents and people still reach it.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::time::{Duration, Instant};

use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::state::run::RunState;
use mesh_runtime::client::CallLimits;
use mesh_suite::Harness;
use mesh_suite::harness::{LONG_TIMEOUT, describe};
use mesh_suite::relay::Relays;

/// For so long after its last answered ping an agent may begin a call.
const PERMIT: Duration = Duration::from_secs(5);
/// How long nothing must happen: an agent asks, and would act, every second.
const QUIET_PERIOD: Duration = Duration::from_secs(4);
/// Long enough for one that could answer.
const CALL_LIMITS: CallLimits = CallLimits { per_try: Duration::from_secs(2), total: Duration::from_secs(4) };
const POLL_INTERVAL: Duration = Duration::from_millis(50);

fn others(name: &str) -> Vec<String> {
    (1..=3).map(|node| format!("coordinator-{node}")).filter(|item| item != name).collect()
}

/// Waits for a leader other than `old`, as the others see it.
async fn until_other_leader(harness: &Harness, relays: &Relays, old: &str) -> String {
    let addresses: Vec<String> = others(old).iter().map(|name| relays.upstream(name)).collect();
    let path = harness.profile_with("others", &addresses);
    let profile = meshctl::profile::load(Some(&path)).expect("just written");
    let mesh = meshctl::mesh::Mesh::open(&profile).expect("a good profile").with_limits(CALL_LIMITS);
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        if let Ok(membership) = mesh.membership().await {
            let leader = format!("coordinator-{}", membership.leader);
            if membership.leader != 0 && leader != old {
                return leader;
            }
        }
        assert!(Instant::now() < deadline, "nobody but {old} ever led: {:?}", relays.delayed());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A coordinator without a quorum refuses requests that need one, and serves only stale reads.
async fn assert_answers_nothing(harness: &Harness, relays: &Relays, name: &str, run: &RunId) {
    let alone = harness.mesh_at(&relays.upstream(name)).with_limits(CALL_LIMITS);
    let service = ServiceId::new("shop").expect("a name");
    assert!(alone.status(false).await.is_err(), "{name} serves the status without a quorum");
    assert!(alone.run(run).await.is_err(), "{name} serves a run without a quorum");
    assert!(alone.set_enabled(&service, false).await.is_err(), "{name} takes a decision");
    let stale = alone.status(true).await.unwrap_or_else(|failure| panic!("{name} refuses a stale read: {failure}"));
    assert!(stale.stale, "what it knows automatically is no truth");
}

/// Cuts the leader's links in the middle of a promotion; the run must end without it, and nothing must happen twice.
async fn a_leader_is_cut_off(cut: impl Fn(&Relays, &str, &str)) {
    let mut harness = Harness::start().await;
    let relays = harness.behind_relays().await;
    let hold = harness.fault("rds", "us-west-2", "PromoteReadReplica", "hold-after").await;
    let run = harness.begin_failover().await;
    harness.until_fired(&hold).await;
    let old = harness.leader().await;
    for other in others(&old) {
        cut(&relays, &old, &other);
    }
    let leader = until_other_leader(&harness, &relays, &old).await;
    assert_answers_nothing(&harness, &relays, &old, &run).await;
    assert!(!relays.delayed().is_empty(), "nothing was held up: the cut showed nothing");
    harness.release(&hold).await;
    let alone = harness.mesh_at(&relays.upstream(&leader));
    let deadline = Instant::now() + LONG_TIMEOUT;
    let done = loop {
        match alone.run(&run).await {
            Ok(run) if run.state.is_terminal() || matches!(run.state, RunState::Blocked { .. }) => break run,
            other => assert!(Instant::now() < deadline, "{:?}", other.map(|run| describe(&run)).ok()),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    harness.assert_failover(&done).await;
    relays.heal();
    harness.until_replicas_agree().await;
    harness.until_all_connected().await;
    harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
    harness.assert_failover(&done).await;
}

#[tokio::test]
async fn a_leader_that_is_cut_off_answers_nothing_and_the_run_continues_without_it() {
    a_leader_is_cut_off(|relays, leader, other| relays.partition(leader, other)).await;
}

#[tokio::test]
async fn a_leader_that_cannot_send_is_replaced() {
    a_leader_is_cut_off(|relays, leader, other| relays.cut(leader, other)).await;
}

#[tokio::test]
async fn a_leader_that_cannot_receive_is_replaced() {
    a_leader_is_cut_off(|relays, leader, other| relays.cut(other, leader)).await;
}

#[tokio::test]
async fn a_follower_that_is_cut_off_disturbs_nobody_and_catches_up() {
    let mut harness = Harness::start().await;
    let relays = harness.behind_relays().await;
    let leader = harness.leader().await;
    let follower = others(&leader)[0].clone();
    for other in others(&follower) {
        relays.partition(&follower, &other);
    }
    let term = harness.mesh().membership().await.expect("a membership").term;
    let run = harness.begin_failover().await;
    assert_answers_nothing(&harness, &relays, &follower, &run).await;
    let done = harness.until_settled(&run).await;
    harness.assert_failover(&done).await;
    relays.heal();
    harness.until_replicas_agree().await;
    let after = harness.mesh().membership().await.expect("a membership");
    assert_eq!(after.term, term, "it came back without an election");
}

/// The target's agents reach only the old leader, which reaches no other coordinator. They stop on their own.
#[tokio::test]
async fn a_leader_that_is_cut_off_permits_nothing() {
    let mut harness = Harness::start().await;
    let relays = harness.behind_relays().await;
    // Refused for ever: its agent would try it again and again, as long as it may.
    let refused = serde_json::json!({
        "service": "rds", "region": "us-west-2", "operation": "PromoteReadReplica", "kind": "throttle", "count": 0,
    });
    let fault = harness.post("faults", &refused).await["id"].to_string();
    let run = harness.begin_failover().await;
    let deadline = Instant::now() + LONG_TIMEOUT;
    while harness.fired(&fault).await < 2 {
        assert!(Instant::now() < deadline, "the promotion was never tried twice");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let old = harness.leader().await;
    for other in others(&old) {
        relays.partition(&old, &other);
        for agent in ["agent-usw2-a", "agent-usw2-b"] {
            relays.partition(agent, &other);
        }
    }
    until_other_leader(&harness, &relays, &old).await;
    tokio::time::sleep(PERMIT).await;
    let before = harness.fired(&fault).await;
    tokio::time::sleep(QUIET_PERIOD).await;
    assert_eq!(harness.fired(&fault).await, before, "a call was begun on the word of a leader without a quorum");
    harness.release(&fault).await;
    tokio::time::sleep(QUIET_PERIOD).await;
    assert_eq!(harness.applied_mutations().await.get(&("PromoteReadReplica".to_owned(), "us-west-2".to_owned())), None);
    relays.heal();
    let done = harness.until_settled(&run).await;
    harness.assert_failover(&done).await;
    harness.until_replicas_agree().await;
}
