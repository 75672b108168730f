//! Mixed faults from a seed: no violation, the same bytes each time. Planted bugs: `planted.rs`. `make simulate`
//! plays more.

use mesh_sim::minimise::minimise;
use mesh_sim::plant::Bug;
use mesh_sim::report::Swarm;
use mesh_sim::swarm::TestCase;

const SEEDS: u64 = 40;
const MINUTES: u64 = 12;

#[test]
fn a_seed_gives_the_same_bytes_each_time() {
    for seed in 1..=4 {
        for lifecycle in [false, true] {
            let trace = || Swarm { lifecycle, ..Swarm::default() }.simulate(seed, MINUTES, None);
            assert_eq!(trace(), trace(), "mesh-sim run {seed} --minutes {MINUTES}, --lifecycle {lifecycle}");
        }
    }
}

#[test]
fn results_do_not_depend_on_the_number_of_threads() {
    let result_with = |threads| format!("{:?}", Swarm::simulate_seeds(1, 12, MINUTES, false, threads));
    assert_eq!(result_with(1), result_with(3));
}

#[test]
fn mixed_faults_break_no_rule() {
    let swarm = Swarm::simulate_seeds(1, SEEDS, MINUTES, false, 2);
    assert!(swarm.violating.is_empty(), "mesh-sim run SEED --minutes {MINUTES}: {:?}", swarm.violating);
    assert!(swarm.promotions > 10, "{} promotions: too little happens", swarm.promotions);
    assert!(swarm.faults.len() > 25, "{:?}", swarm.faults);
    let (fired, planned): (u64, u64) = (swarm.faults.values().sum(), swarm.planned.values().sum());
    assert!(fired * 10 > planned * 6, "of {planned} faults {fired} fired");
}

#[test]
fn minimising_removes_faults_that_the_violation_does_not_need() {
    let bug = Some(Bug::NotSustained);
    let finding = (1..=400).find_map(|seed| {
        let case = TestCase::from_seed(seed, MINUTES, false, bug);
        let rule = case.simulate(bug).checker.violations.first().map(|violation| violation.rule)?;
        Some((case, rule))
    });
    let (case, rule) = finding.expect("the planted bug is found");
    let faults = minimise(&case, bug, rule);
    assert!(faults.len() < case.faults.len(), "{} of {}", faults.len(), case.faults.len());
    let smaller = TestCase { faults, ..case };
    assert!(smaller.simulate(bug).checker.violations.iter().any(|violation| violation.rule == rule));
}
