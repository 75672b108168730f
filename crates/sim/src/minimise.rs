//! Of the faults of a seed that breaks a rule, as few as still break it (Zeller, Hildebrandt: "Simplifying and Isolating
//! Failure-Inducing Input", 2002).

use crate::fault::ScheduledFault;
use crate::plant::Bug;
use crate::swarm::TestCase;

/// Worlds that are played for one seed.
const RUNS_MAX: u32 = 300;

/// A minimal set of faults that breaks `rule`.
pub fn minimise(case: &TestCase, planted_bug: Option<Bug>, rule: &str) -> Vec<ScheduledFault> {
    let mut runs = 0;
    let mut violates = |faults: &[ScheduledFault]| {
        runs += 1;
        let smaller = TestCase { faults: faults.to_vec(), ..case.clone() };
        runs <= RUNS_MAX
            && smaller.simulate(planted_bug).checker.violations.iter().any(|violation| violation.rule == rule)
    };
    let mut faults = case.faults.clone();
    let mut parts = 2;
    while !faults.is_empty() && parts <= faults.len().max(2) {
        let size = faults.len().div_ceil(parts);
        let without = (0..faults.len()).step_by(size).map(|from| {
            let until = (from + size).min(faults.len());
            [&faults[..from], &faults[until..]].concat()
        });
        match without.into_iter().find(|rest| violates(rest)) {
            Some(rest) => {
                faults = rest;
                parts = (parts - 1).max(2);
            }
            None if size == 1 => break,
            None => parts = (parts * 2).min(faults.len()),
        }
    }
    faults
}
