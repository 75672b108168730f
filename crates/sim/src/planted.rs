//! How many seeds it takes until each planted bug is found. A seed counts only if nothing is found in it without the bug.

use crate::checker::Violation;
use crate::noise;
use crate::plant::Bug;
use crate::swarm;
use crate::world::World;

/// The seed that detected a planted bug, the violated invariant, and its message.
#[derive(Clone, Debug)]
pub struct Detection {
    pub seed: u64,
    pub rule: &'static str,
    pub text: String,
}

pub fn find(bug: Bug, seeds_max: u64, minutes: u64) -> Option<Detection> {
    if bug == Bug::InStep {
        return (1..=seeds_max).find_map(moved_by_a_flapping_link);
    }
    (1..=seeds_max).find_map(|seed| {
        let Violation { rule, text, .. } = first_violation(swarm::biased(seed, minutes, bug, true))?;
        first_violation(swarm::biased(seed, minutes, bug, false)).is_none().then_some(Detection { seed, rule, text })
    })
}

/// The checkers accept this failover, because every probe really failed. Only the noise simulation knows that it is
/// wrong.
fn moved_by_a_flapping_link(seed: u64) -> Option<Detection> {
    let moves = |planted_bug| {
        let mut world = noise::flapping(seed);
        world.planted_bug = planted_bug;
        world.run(world.config.duration);
        world.counts.failovers > 0
    };
    let text = "a link that flaps every second moved the service".to_owned();
    let detected = moves(Some(Bug::InStep)) && !moves(None);
    detected.then_some(Detection { seed, rule: Bug::InStep.rule(), text })
}

/// What is found in seeds that are biased for the bug, and do not have it: mistakes of the checkers, or of the mesh.
pub fn control(bug: Bug, from: u64, seeds: u64, minutes: u64) -> Vec<(u64, Violation, Vec<String>)> {
    let run_seed = |seed| {
        let mut world = run_until_violation(swarm::biased(seed, minutes, bug, false));
        let report = std::mem::take(&mut world.checker.report);
        world.checker.violations.into_iter().next().map(|violation| (seed, violation, report))
    };
    (from..from + seeds).filter_map(run_seed).collect()
}

fn first_violation(world: World) -> Option<Violation> {
    run_until_violation(world).checker.violations.into_iter().next()
}

/// Up to the first violation.
fn run_until_violation(mut world: World) -> World {
    let duration = world.config.duration;
    // The first is enough.
    let mut at = 0;
    while at < duration && world.checker.violations.is_empty() {
        at = (at + crate::MINUTE).min(duration);
        world.run(at);
    }
    if world.checker.violations.is_empty() {
        world.check_end();
    }
    world
}
