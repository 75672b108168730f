//! Seeds with one kind of lifecycle event each: every event occurs, and no invariant is violated.

use mesh_sim::plant::Bug;
use mesh_sim::swarm;

const MINUTES: u64 = 30;
/// Seeds that each of them gets.
const SEEDS: u64 = 4;
/// What is rare gets more, until it has occurred.
const SEEDS_MAX: u64 = 40;

/// The bug that biases a seed so that it has this, what is counted of it, and under which name.
const CASES: [(Bug, &str); 13] = [
    (Bug::BackupNamesTheWriter, "all-coordinators-lost"),
    (Bug::GoneAreWaitedFor, "agent-replaced"),
    (Bug::AnyGenerationIsPromised, "stolen-key"),
    (Bug::PlanFileKnowsTheLoss, "a plan was kept"),
    (Bug::DeniedStillSpeak, "a denied certificate was refused"),
    (Bug::FirstByNameAreAsked, "the mesh knows seventy agents"),
    (Bug::ViewersProbe, "a viewer drafted a manifest"),
    (Bug::EndpointWithoutBounds, "silent-clients"),
    (Bug::QuickerFenceCounts, "a region was proven fenced"),
    (Bug::AnybodyIsTheAgent, "second-process"),
    (Bug::LastPromiseIsKept, "the length of the lease was changed"),
    (Bug::AbortClosesTheGivenUp, "people accepted a loss"),
    (Bug::CaughtUpUnasked, "a service was switched over"),
];

#[test]
fn every_lifecycle_event_occurs_and_violates_no_invariant() {
    for (bug, situation) in CASES {
        let mut times = 0;
        for seed in 1..=SEEDS_MAX {
            if seed > SEEDS && times > 0 {
                break;
            }
            let mut world = swarm::biased(seed, MINUTES, bug, false);
            world.run(world.config.duration);
            world.check_end();
            let repro_command = format!("mesh-sim control {bug:?} --from {seed} --seeds 1 --verbose");
            assert!(world.checker.violations.is_empty(), "{repro_command}: {:#?}", world.checker.violations);
            times += world
                .counts
                .faults
                .get(situation)
                .or(world.checker.sometimes.get(situation))
                .copied()
                .unwrap_or_default();
        }
        assert!(times > 0, "{bug:?}: none of {SEEDS_MAX} seeds had: {situation}");
    }
}
