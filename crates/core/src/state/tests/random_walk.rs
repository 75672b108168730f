//! Random walks: any order of outcomes, orders and lost agents keeps the invariants, and a healed mesh ends every run.

use crate::auth;
use crate::controller::engine;
use crate::fixtures::{EAST, HASH, WEST, at, cluster, region, service, start, view};
use crate::kinds::rds::{RdsStep, SecurityGroupPurpose};
use crate::plan::{Action, PlanKind, ResourceStep};
use crate::state::run::{Approval, OutcomeResult, Run, RunState, Stall, StallKind};
use crate::state::{ClusterState, Command};

use super::outcome;
use crate::apply::writers;

/// xorshift64*: Vigna, "An experimental exploration of Marsaglia's xorshift generators, scrambled" (2016).
pub struct Rng(pub u64);

impl Rng {
    pub fn roll(&mut self, sides: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 32) % sides
    }
}

/// What the outside did, as a double would log it.
#[derive(Default)]
struct World {
    east_writable: bool,
    promoted: bool,
}

#[derive(Default)]
struct Coverage {
    done: u32,
    compensated: u32,
    blocked: u32,
    unknown: u32,
    loss_approvals: u32,
    /// Regions that were abandoned by approval and fenced when they were back.
    deferred_fences: u32,
    /// Regions that were fenced on their return and unfenced by an abort.
    unfenced: u32,
}

#[test]
fn no_walk_lets_two_regions_write_and_every_healed_run_ends() {
    let mut coverage = Coverage::default();
    for seed in 1..=3_000 {
        walk(seed, &mut coverage);
    }
    let counts = [
        coverage.done,
        coverage.compensated,
        coverage.blocked,
        coverage.unknown,
        coverage.loss_approvals,
        coverage.deferred_fences,
    ];
    assert!(counts.iter().all(|count| *count > 100), "an interesting case was hardly reached: {counts:?}");
    assert!(coverage.unfenced > 10, "hardly any abort opened a region that had been closed on its return");
}

fn walk(seed: u64, coverage: &mut Coverage) {
    let mut rng = Rng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let mut cluster = cluster();
    super::enroll(&mut cluster);
    let mut world = World { east_writable: true, promoted: false };
    cluster.apply(at(1), &start(&cluster, WEST));
    let mut second = 2;
    for _ in 0..200 {
        second += rng.roll(20);
        inject_command(&mut cluster, &mut rng, second, coverage);
        let absent_regions: &[&str] = match rng.roll(6) {
            0 => &[EAST],
            1 => &[WEST],
            _ => &[],
        };
        tick(&mut cluster, &mut world, &mut rng, second, absent_regions, coverage, false);
        check(seed, &cluster, &world);
    }
    heal(seed, &mut cluster, &mut world, &mut rng, second, coverage);
}

/// After the faults: agents are connected, nothing fails, and people make all pending decisions.
fn heal(seed: u64, cluster: &mut ClusterState, world: &mut World, rng: &mut Rng, from: u64, coverage: &mut Coverage) {
    for round in 0..3_000 {
        let second = from + round;
        let live: Vec<_> =
            cluster.live_runs().map(|(_, run)| (run.id.clone(), run.state.clone(), run.paused.is_some())).collect();
        if live.is_empty() {
            break;
        }
        for (id, state, paused) in live {
            if paused {
                cluster.apply(at(second), &Command::Resume { run: id.clone(), by: "ann".to_owned() });
            }
            if matches!(state, RunState::Blocked { .. }) {
                cluster.apply(at(second), &Command::Retry { run: id, by: "ann".to_owned() });
            }
        }
        tick(cluster, world, rng, second, &[], coverage, true);
        check(seed, cluster, world);
    }
    let live: Vec<_> = cluster.live_runs().map(|(_, run)| (&run.id, &run.state)).collect();
    assert!(live.is_empty(), "seed {seed}: a run never ended: {live:?}");
    assert!(
        !(world.promoted && world.east_writable),
        "seed {seed}: both databases can be written after everything healed"
    );
    for run in cluster.runs.values().filter(|run| run.plan.kind == PlanKind::Fence) {
        match run.state {
            RunState::Done => coverage.deferred_fences += 1,
            _ => coverage.unfenced += 1,
        }
    }
    let run = cluster.runs.values().find(|run| run.plan.kind == PlanKind::Failover).expect("a run");
    match run.state {
        RunState::Done => {
            coverage.done += 1;
            assert!(world.promoted, "seed {seed}: done without a promotion");
        }
        RunState::Compensated => {
            coverage.compensated += 1;
            assert!(world.east_writable && !world.promoted, "seed {seed}: compensated, but not as it was");
        }
        _ => assert!(matches!(run.state, RunState::Refused { .. }), "seed {seed}: ended as {:?}", run.state),
    }
}

fn current(cluster: &ClusterState) -> Option<&crate::state::run::Run> {
    cluster.services[&service("shop")].current_run.as_ref().and_then(|run| cluster.runs.get(run))
}

fn inject_command(cluster: &mut ClusterState, rng: &mut Rng, second: u64, coverage: &mut Coverage) {
    let Some(run) = current(cluster).map(|run| run.id.clone()) else { return };
    let by = "ann".to_owned();
    let command = match rng.roll(40) {
        0 => Command::Pause { run, by },
        1..=3 => Command::Resume { run, by },
        4 => Command::Abort { run, by, reason: "a whim".to_owned() },
        5..=7 => Command::Retry { run, by },
        8..=11 => {
            let key = ["k1", "k2"][usize::try_from(rng.roll(2)).expect("small")].parse().expect("a name");
            let approval = Approval {
                key,
                subject: auth::loss_subject(&run, &HASH, &crate::plan::PredictedLoss::Unknown),
                expires_at: at(second + 60),
                signature: vec![0; 64],
                at: at(0),
            };
            coverage.loss_approvals += 1;
            Command::Approve { run, approval, by }
        }
        12..=14 => {
            let open = cluster.runs[&run].open_intents().next();
            let Some((step, direction, seq)) = open.map(|(step, dir, intent)| (step.id.clone(), dir, intent.seq))
            else {
                return;
            };
            let stall = Stall { kind: StallKind::Unanswered, reason: "no answer".to_owned(), since: at(second) };
            Command::RecordStall { run, step, direction, seq, stall: (rng.roll(3) > 0).then_some(stall) }
        }
        _ => return,
    };
    cluster.apply(at(second), &command);
}

fn tick(
    cluster: &mut ClusterState,
    world: &mut World,
    rng: &mut Rng,
    second: u64,
    absent_regions: &[&str],
    coverage: &mut Coverage,
    healed: bool,
) {
    let view = view(cluster, at(second), absent_regions);
    for command in engine::next(cluster, &view) {
        cluster.apply(at(second), &command);
    }
    if current(cluster).is_some_and(|run| matches!(run.state, RunState::Blocked { .. })) {
        coverage.blocked += 1;
    }
    let open = |run: &Run| -> Vec<_> {
        run.open_intents().map(|(step, dir, intent)| (run.id.clone(), step.id.clone(), dir, intent.seq)).collect()
    };
    let open: Vec<_> = cluster.runs.values().flat_map(open).collect();
    for (id, step, direction, seq) in open {
        let job = engine::job(cluster, &id, &step, direction, at(second)).expect("an open intent has a job");
        if absent_regions.contains(&job.region.as_str()) || (!healed && rng.roll(3) == 0) {
            continue;
        }
        let result = match rng.roll(if healed { 1 } else { 8 }) {
            5 => OutcomeResult::Unknown,
            6 => OutcomeResult::Refused { retry: true },
            7 => OutcomeResult::Refused { retry: false },
            _ => OutcomeResult::Done,
        };
        // An unknown call may have been applied.
        let applied = result == OutcomeResult::Done || (result == OutcomeResult::Unknown && rng.roll(2) == 0);
        if result == OutcomeResult::Unknown {
            coverage.unknown += 1;
        }
        if applied {
            apply_effect(cluster, world, &job.action);
        }
        cluster.apply(
            at(second),
            &Command::FinishIntent { run: id.clone(), step, direction, seq, outcome: outcome(result) },
        );
    }
}

fn apply_effect(cluster: &ClusterState, world: &mut World, action: &Action) {
    match action {
        Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups {
            purpose: SecurityGroupPurpose::Fence,
            ..
        })) => world.east_writable = false,
        Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups {
            purpose: SecurityGroupPurpose::Unfence,
            ..
        })) => {
            assert!(!world.promoted, "the old region was un-fenced after the promotion");
            world.east_writable = true;
        }
        Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. })) => {
            let authority = &cluster.services[&service("shop")].authority;
            assert_eq!(writers(authority), vec![&region(WEST)], "promoted without authority");
            world.promoted = true;
        }
        _ => {}
    }
}

fn check(seed: u64, cluster: &ClusterState, world: &World) {
    let shop = &cluster.services[&service("shop")];
    assert!(writers(&shop.authority).len() <= 1, "seed {seed}: two regions have write authority");
    assert!(
        !(world.promoted && world.east_writable) || shop.unfenced_regions().next().is_some(),
        "seed {seed}: both databases can be written, and no view says so"
    );
    for run in cluster.runs.values() {
        for step in run.steps.values() {
            for work in std::iter::once(&step.forward).chain(step.undo.as_ref()) {
                let open = work.intents.iter().filter(|intent| intent.outcome.is_none()).count();
                assert!(open <= 1, "seed {seed}: two open intents for one step");
                assert!(
                    work.intents.windows(2).all(|pair| pair[0].seq < pair[1].seq),
                    "seed {seed}: intents out of order"
                );
            }
        }
    }
}
