//! The rows of docs/concepts/failure-model.md in which the primary's region is lost, in part or whole, or the quorum is, between
//! regions that are far apart: the service moves automatically once and only one region ever writes, or nothing happens at all.
//!
//! `make test` runs one of them; `MESH_SOAK_ROWS=all` runs the others, too.

#![allow(clippy::expect_used, clippy::panic, reason = "a helper that finds something else fails its test")]

use std::time::{Duration, Instant};

use mesh_core::state::run::{RunCause, RunState};
use mesh_demo::failover_report::writers_max;
use mesh_demo::shop::SERVICE;
use mesh_demo::writers::Writers;
use mesh_runtime::client::CallLimits;
use mesh_suite::WanHarness;
use mesh_suite::fault::WanFault;
use mesh_suite::harness::describe;
use mesh_suite::wan_harness::{
    Component, PRIMARY, REGIONS, STANDBY, WAN_ROUND_TRIPS, WITNESS, component_links, coordinator_links, inbound_links,
    lease_policy, outbound_links, policy, region_links,
};
use mesh_suite::writing::{WRITES, until_written};

const SUSTAINED: Duration = Duration::from_secs(3);
/// Several times as long: what has not begun by then is not about to.
const QUIET_PERIOD: Duration = Duration::from_secs(15);
/// The policy's default, and a period of flapping that is longer.
const SUSTAINED_BY_DEFAULT: Duration = Duration::from_secs(30);
const SLOW_FLAP: Duration = Duration::from_secs(43);
const CALL_LIMITS: CallLimits = CallLimits { per_try: Duration::from_secs(2), total: Duration::from_secs(4) };

const fn all(ms: u64) -> [Duration; 3] {
    [Duration::from_millis(ms); 3]
}

/// A way to lose the primary.
struct Loss {
    name: &'static str,
    fault: WanFault,
    /// Who leads when it begins.
    leader: &'static str,
    round_trips: [Duration; 3],
    sustained: Duration,
}

const fn loss(name: &'static str, fault: WanFault) -> Loss {
    Loss { name, fault, leader: PRIMARY, round_trips: WAN_ROUND_TRIPS, sustained: SUSTAINED }
}

impl Loss {
    const fn with_leader_in(mut self, region: &'static str) -> Self {
        self.leader = region;
        self
    }

    const fn with_round_trip(mut self, ms: u64) -> Self {
        self.round_trips = all(ms);
        self
    }

    const fn sustained(mut self, time: Duration) -> Self {
        self.sustained = time;
        self
    }
}

const ISOLATED: Loss = loss("the primary's region is isolated", WanFault::Cut(|| region_links(PRIMARY)));

const OTHERS: &[Loss] = &[
    loss("the primary's region is isolated, at 60 ms", WanFault::Cut(|| region_links(PRIMARY))).with_round_trip(60),
    loss("the primary's region is isolated, at 100 ms", WanFault::Cut(|| region_links(PRIMARY)))
        .with_round_trip(100)
        .with_leader_in(STANDBY),
    loss("the primary's region is isolated, at 150 ms", WanFault::Cut(|| region_links(PRIMARY)))
        .with_round_trip(150)
        .with_leader_in(WITNESS),
    loss("nothing leaves the primary's region", WanFault::Cut(|| outbound_links(PRIMARY))),
    loss("nothing comes to the primary's region", WanFault::Cut(|| inbound_links(PRIMARY))),
    loss("the primary's workload is cut off", WanFault::Cut(|| component_links(PRIMARY, Component::Workload))),
    loss("the primary flaps at 43 s", WanFault::Flapping(|| region_links(PRIMARY), SLOW_FLAP))
        .with_leader_in(WITNESS)
        .sustained(SUSTAINED_BY_DEFAULT),
];

/// A mesh that moves automatically, whose clients write to both databases, as far as they may.
async fn start(round_trips: [Duration; 3], sustained: Duration) -> Option<(WanHarness, Writers)> {
    let wan_harness = WanHarness::start(round_trips, |ready| policy(ready, &lease_policy("full", sustained))).await?;
    wan_harness.until_every_region_is_healthy().await;
    let writers = wan_harness.writers().await;
    Some((wan_harness, writers))
}

/// It moves automatically, and never do both regions accept writes.
async fn assert_moves(wan_harness: &WanHarness, writers: Writers) {
    let run = wan_harness.harness.until_failover(SERVICE, 1).await;
    let done = wan_harness.harness.until_settled(&run).await;
    assert_eq!(done.state, RunState::Done, "{}", describe(&done));
    assert!(matches!(done.cause, RunCause::Automatic { .. }), "{:?}", done.cause);
    until_written(&writers, STANDBY, WRITES).await;
    let accepted = writers.stop().await;
    assert_eq!(writers_max(&accepted, PRIMARY, STANDBY), Some(1), "OneWriter");
}

async fn assert_moves_once(loss: &Loss) {
    let Some((wan_harness, writers)) = start(loss.round_trips, loss.sustained).await else { return };
    wan_harness.harness.move_leader_to(loss.leader).await;
    let started_at = Instant::now();
    let broken = wan_harness.inject(loss.fault).await;
    wan_harness.sustain(&broken, Duration::ZERO).await;
    assert_moves(&wan_harness, writers).await;
    let fired = wan_harness.fired(&broken);
    assert!(fired > 0, "{}: the cut met nothing", loss.name);
    wan_harness.heal(&broken);
    wan_harness.harness.until_all_connected().await;
    wan_harness.harness.until_replicas_agree().await;
    assert_eq!(
        wan_harness.harness.failovers(SERVICE).await.len(),
        1,
        "{}: it moved again when the region came back",
        loss.name
    );
    wan_harness.harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
    eprintln!("{}: the fault met {fired}; {:?} in all", loss.name, started_at.elapsed());
}

fn is_selected(row: &str) -> bool {
    let is_selected = std::env::var("MESH_SOAK_ROWS").is_ok_and(|rows| rows == "all" || rows.contains(row));
    if !is_selected {
        eprintln!("not part of `make test`: {row}; MESH_SOAK_ROWS=all runs it");
    }
    is_selected
}

#[tokio::test]
async fn an_isolated_primary_stops_writing_and_the_service_moves() {
    assert_moves_once(&ISOLATED).await;
}

#[tokio::test]
async fn however_else_the_primary_is_lost_the_service_moves_once() {
    for loss in OTHERS {
        if is_selected(loss.name) {
            assert_moves_once(loss).await;
        }
    }
}

#[tokio::test]
async fn the_leader_s_region_is_lost_and_the_service_moves() {
    if !is_selected("the leader's region is lost") {
        return;
    }
    let Some((mut wan_harness, writers)) = start(WAN_ROUND_TRIPS, SUSTAINED).await else { return };
    wan_harness.harness.move_leader_to(PRIMARY).await;
    wan_harness.harness.kill_region(PRIMARY).await;
    assert_moves(&wan_harness, writers).await;
}

type Effects = std::collections::BTreeMap<(String, String), usize>;

/// Without a quorum, no second region writes, only stale reads succeed, and no resource changes.
async fn assert_nothing_moves(wan_harness: &WanHarness, writers: Writers, alive: &[&str], before: &Effects) {
    tokio::time::sleep(QUIET_PERIOD).await;
    assert_eq!(
        wan_harness.harness.applied_mutations().await,
        *before,
        "something outside was changed without a quorum"
    );
    for region in alive {
        let alone = wan_harness.harness.mesh_at(&wan_harness.coordinator(region)).with_limits(CALL_LIMITS);
        assert!(alone.status(false).await.is_err(), "{region}: a minority serves the status");
        assert!(alone.status(true).await.expect("a stale read").stale);
    }
    let accepted = writers.stop().await;
    assert!(accepted.iter().all(|write| write.region == PRIMARY), "OneWriter");
}

#[tokio::test]
async fn two_regions_are_lost_and_nothing_outside_is_changed() {
    for (lost, alive) in [([PRIMARY, WITNESS], STANDBY), ([STANDBY, WITNESS], PRIMARY)] {
        if !is_selected(&format!("{} and {} are lost", lost[0], lost[1])) {
            continue;
        }
        let Some((mut wan_harness, writers)) = start(WAN_ROUND_TRIPS, SUSTAINED).await else { return };
        let before = wan_harness.harness.applied_mutations().await;
        for region in lost {
            wan_harness.harness.kill_region(region).await;
        }
        assert_nothing_moves(&wan_harness, writers, &[alive], &before).await;
    }
}

#[tokio::test]
async fn coordinators_that_do_not_reach_one_another_change_nothing_and_continue_afterwards() {
    if !is_selected("no coordinator reaches another") {
        return;
    }
    let Some((wan_harness, writers)) = start(WAN_ROUND_TRIPS, SUSTAINED).await else { return };
    let before = wan_harness.harness.applied_mutations().await;
    let broken = wan_harness.inject(WanFault::Cut(coordinator_links)).await;
    assert_nothing_moves(&wan_harness, writers, &REGIONS, &before).await;
    assert!(wan_harness.fired(&broken) > 0, "the cut met nothing");
    wan_harness.heal(&broken);
    wan_harness.harness.until_all_connected().await;
    wan_harness.harness.until_replicas_agree().await;
    wan_harness.until_every_region_is_healthy().await;
    assert!(wan_harness.harness.failovers(SERVICE).await.is_empty(), "the service was moved");
    let _continues = wan_harness.writers().await;
}
