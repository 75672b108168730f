//! What a fleet goes through in months, in seeds that have nothing else of it than one thing each: all of it comes about, and
//! no rule is broken.

use mesh_sim::plant::Bug;
use mesh_sim::swarm;

const MINUTES: u64 = 30;
/// Seeds that each of them gets.
const SEEDS: u64 = 4;
/// What is rare gets more, until it has come about.
const SEEDS_MAX: u64 = 40;

/// The bug that bends a seed so that it has this, what is counted of it, and under which name.
const LIVES: [(Bug, &str); 13] = [
    (Bug::BackupNamesTheWriter, "all-coordinators-lost"),
    (Bug::GoneAreWaitedFor, "agent-replaced"),
    (Bug::AnyGenerationIsPromised, "stolen-key"),
    (Bug::PlanFileKnowsTheLoss, "a plan was kept"),
    (Bug::DeniedStillSpeak, "a denied certificate was refused"),
    (Bug::FirstByNameAreAsked, "the mesh knows seventy agents"),
    (Bug::ViewersProbe, "a viewer drafted a manifest"),
    (Bug::EndpointWithoutBounds, "silent-clients"),
    (Bug::QuickerFenceCounts, "a region was proven closed"),
    (Bug::AnybodyIsTheAgent, "second-process"),
    (Bug::LastPromiseIsKept, "the length of the lease was changed"),
    (Bug::AbortClosesTheGivenUp, "people accepted a loss"),
    (Bug::CaughtUpUnasked, "a service was switched over"),
];

#[test]
fn what_a_fleet_goes_through_comes_about_and_breaks_no_rule() {
    for (bug, what) in LIVES {
        let mut times = 0;
        for seed in 1..=SEEDS_MAX {
            if seed > SEEDS && times > 0 {
                break;
            }
            let mut world = swarm::bent(seed, MINUTES, bug, false);
            world.run(world.set.lasts);
            world.judge_end();
            let again = format!("mesh-sim control {bug:?} --from {seed} --seeds 1 --told");
            assert!(world.judge.violations.is_empty(), "{again}: {:#?}", world.judge.violations);
            times += world.counts.faults.get(what).or(world.judge.sometimes.get(what)).copied().unwrap_or_default();
        }
        assert!(times > 0, "{bug:?}: none of {SEEDS_MAX} seeds had: {what}");
    }
}
