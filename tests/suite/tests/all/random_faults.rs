//! Links that are cut and lossy, processes that are killed or paused, several at a time, between regions that are far
//! apart; then all is repaired. Whatever came of it: every effect happened once by the double's own log, never did two
//! regions accept writes, every run ended or is blocked, all replicas have one state, and somebody may write or reports
//! why not.
//!
//! `make soak` runs many rounds. The seed determines the faults and their times, but not the machine's scheduling.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    reason = "helpers panic to fail the test, and a soak prints a summary"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::state::run::{Run, RunCause, RunState};
use mesh_demo::double::{DoubleClient, Effect};
use mesh_demo::failover_report::writers_max;
use mesh_demo::shop::SERVICE;
use mesh_suite::WanHarness;
use mesh_suite::chaos::ChaosSchedule;
use mesh_suite::harness::describe;
use mesh_suite::wan_harness::{PRIMARY, STANDBY, WAN_ROUND_TRIPS, lease_policy, policy};
use mesh_suite::writing::{WRITES, until_written};
use serde_json::Value;

const SEED: &str = "MESH_SOAK_SEED";
const ROUNDS: &str = "MESH_SOAK_CHAOS_ROUNDS";
const FAULTS: &str = "MESH_SOAK_STRIKES";
const FAULTS_DEFAULT: u64 = 10;
const SEED_DEFAULT: u64 = 20_261_121;
const SUSTAINED: Duration = Duration::from_secs(3);
const PROMOTE: &str = "PromoteReadReplica";
const PUBLISH: &str = "Publish";

fn number(variable: &str, default: u64) -> u64 {
    let set = std::env::var(variable).ok();
    set.map_or(default, |text| text.parse().unwrap_or_else(|error| panic!("{variable}={text}: {error}")))
}

#[derive(Default)]
struct Tally {
    rounds: usize,
    /// The number of injected faults, and of those without effect, by kind.
    faults: BTreeMap<&'static str, (usize, usize)>,
    moved: usize,
    automatic: usize,
    blocked: usize,
    manual: usize,
}

impl Tally {
    fn print(&self) {
        println!("{} rounds; faults, and how many had no effect: {:?}", self.rounds, self.faults);
        println!(
            "{} moved the service, {} of them automatically; {} runs are held; somebody asked {} times",
            self.moved, self.automatic, self.blocked, self.manual
        );
    }
}

/// Reports how to repeat the round, if that panics.
struct ReplayHint(String);

impl Drop for ReplayHint {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("repeat it: {}", self.0);
        }
    }
}

#[tokio::test]
async fn after_random_faults_one_region_writes_and_nothing_happened_twice() {
    let (first, rounds, faults) = (number(SEED, SEED_DEFAULT), number(ROUNDS, 0), number(FAULTS, FAULTS_DEFAULT));
    if rounds == 0 {
        println!("not part of `make test`: {ROUNDS}=n runs n rounds");
    }
    let mut tally = Tally::default();
    for seed in first..first + rounds {
        let repeat = ReplayHint(format!(
            "{SEED}={seed} {ROUNDS}=1 {FAULTS}={faults} cargo test -p mesh-suite --test all random_faults:: -- --nocapture"
        ));
        if !chaos_round(seed, usize::try_from(faults).expect("a small number"), &mut tally).await {
            return;
        }
        drop(repeat);
    }
    tally.print();
    for (kind, (faults, missed)) in &tally.faults {
        assert!(faults > missed, "none of {faults} faults of the kind {kind} had an effect");
    }
}

async fn chaos_round(seed: u64, faults: usize, tally: &mut Tally) -> bool {
    let Some(mut wan_harness) =
        WanHarness::start(WAN_ROUND_TRIPS, |ready| policy(ready, &lease_policy("full", SUSTAINED))).await
    else {
        return false;
    };
    let chaos_round = ChaosSchedule::generate(seed, faults, &wan_harness);
    println!("seed {seed}, led from {}, asked {:?}", chaos_round.leader, chaos_round.failover_at);
    for planned in &chaos_round.scheduled {
        println!("  {:?} to {:?}: {} {}", planned.from, planned.until, planned.fault.kind(), planned.description);
    }
    wan_harness.until_every_region_is_healthy().await;
    let before = effects(&wan_harness).await.len();
    let writers = wan_harness.writers().await;
    wan_harness.harness.move_leader_to(chaos_round.leader).await;
    let (hits, output) = chaos_round.run(&mut wan_harness).await;
    println!("  hits {hits:?}; output {output:?}");
    tally.rounds += 1;
    tally.manual += usize::from(output.is_some());
    for (planned, hits) in chaos_round.scheduled.iter().zip(&hits) {
        let of = tally.faults.entry(planned.fault.kind()).or_default();
        of.0 += 1;
        of.1 += usize::from(*hits == 0);
    }

    wan_harness.harness.until_all_connected().await;
    wan_harness.harness.until_replicas_agree().await;
    let result = finished_runs(&wan_harness).await;
    for run in &result {
        println!("  {}: {}", run.id, describe(run));
    }
    if result.is_empty() {
        let output = wan_harness.harness.ctl(&["why", SERVICE]).await.expect(0);
        println!("  not moved: {}", output.stdout.lines().next().unwrap_or_default());
    }
    let active = active_after(&result);
    if result.iter().all(|run| !matches!(run.state, RunState::Blocked { .. })) {
        until_written(&writers, active, WRITES).await;
    }
    let accepted = writers.stop().await;
    assert_eq!(writers_max(&accepted, PRIMARY, STANDBY), Some(1), "OneWriter");
    check_effects(&wan_harness, before, &result).await;
    wan_harness.harness.ctl(&["admin", "audit", "verify"]).await.expect(0);
    tally.blocked += result.iter().filter(|run| matches!(run.state, RunState::Blocked { .. })).count();
    let moved: Vec<&Run> = result.iter().filter(|run| run.state == RunState::Done).collect();
    tally.moved += moved.len();
    tally.automatic += moved.iter().filter(|run| matches!(run.cause, RunCause::Automatic { .. })).count();
    true
}

async fn finished_runs(wan_harness: &WanHarness) -> Vec<Run> {
    let mut result = Vec::new();
    for run in wan_harness.harness.failovers(SERVICE).await {
        result.push(wan_harness.harness.until_settled(&run).await);
    }
    result
}

/// Where the service is to be.
fn active_after(result: &[Run]) -> &'static str {
    if result.iter().any(|run| run.state == RunState::Done) { STANDBY } else { PRIMARY }
}

/// By what the double applied since: nothing twice, and all of it if a run is done.
async fn check_effects(wan_harness: &WanHarness, before: usize, result: &[Run]) {
    let after = effects(wan_harness).await;
    let mut counts: BTreeMap<(&str, &str, &str), usize> = BTreeMap::new();
    for effect in after.get(before..).unwrap_or_default() {
        *counts.entry((&effect.operation, &effect.region, &effect.resource)).or_default() += 1;
    }
    for ((operation, region, resource), count) in &counts {
        // A notification is published again when its answer was lost: what arrives of it counts.
        if *operation != PUBLISH {
            assert!(*count <= 1, "{operation} of {resource} in {region} was applied {count} times: {counts:?}");
        }
    }
    let notifications = notifications(wan_harness).await;
    let keys: BTreeSet<&String> = notifications.iter().collect();
    assert_eq!(keys.len(), notifications.len(), "a notification was delivered twice: {notifications:?}");
    let done = result.iter().filter(|run| run.state == RunState::Done).count();
    assert!(done <= 1, "the service moved {done} times to where it was");
    let promoted = counts.keys().any(|(operation, region, _)| *operation == PROMOTE && *region == STANDBY);
    assert!(promoted || done == 0, "a run is done that promoted nothing: {counts:?}");
    assert!(notifications.len() >= done, "notifications are missing: {notifications:?}");
}

/// The keys of the notifications that arrived.
async fn notifications(wan_harness: &WanHarness) -> Vec<String> {
    let queue = wan_harness.harness.get("queues/shop-prod-oncall.fifo").await;
    let all = queue.as_array().or_else(|| queue["messages"].as_array()).expect("a queue has messages");
    let key = |body: &str| {
        let inner: Value = serde_json::from_str(body).expect("what SNS hands on is JSON");
        let message = inner["Message"].as_str().expect("a message").to_owned();
        message.split_once("Idempotency-Key: ").expect("it has a key").1.to_owned()
    };
    all.iter().map(|item| key(item["body"].as_str().expect("a body"))).collect()
}

/// Applied mutations, in their order.
async fn effects(wan_harness: &WanHarness) -> Vec<Effect> {
    let double =
        DoubleClient::new(&wan_harness.harness.deployment.ready.aws).unwrap_or_else(|reason| panic!("{reason}"));
    let all = double.effects().await.unwrap_or_else(|reason| panic!("{reason}"));
    all.into_iter().filter(|effect| effect.mutating && effect.outcome == "applied").collect()
}
