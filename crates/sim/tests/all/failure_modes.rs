//! The rows of docs/concepts/failure-model.md in simulation, each with every leader, over short and long distances.

#![allow(clippy::expect_used, clippy::panic, reason = "a test that finds something else fails")]

use mesh_sim::MILLI;
use mesh_sim::failure_modes::{FAILURE_MODES, FailureMode};

/// One way, in milliseconds: 60, 100 and 150 ms there and back.
const LATENCIES_MS: [u64; 3] = [30, 50, 75];

/// Each leader with a distance of its own; `MESH_SOAK_ROWS=all`: each with each.
fn simulate(mode: &FailureMode) {
    let all = std::env::var_os("MESH_SOAK_ROWS").is_some();
    for (index, latency) in LATENCIES_MS.into_iter().enumerate() {
        let leaders = (0..LATENCIES_MS.len()).filter(|leader| all || *leader == index);
        for leader in leaders.map(|leader| mode.leader.unwrap_or(leader)) {
            simulate_once(mode, u64::try_from(100 + index * 10 + leader).expect("few"), leader, latency);
        }
    }
}

fn simulate_once(mode: &FailureMode, seed: u64, leader: usize, latency: u64) {
    let result = mode.simulate(seed, leader, latency * MILLI, None);
    let problems = mode.mismatches(&result, leader);
    assert!(problems.is_empty(), "{}, led by {leader}, {latency} ms, seed {seed}: {problems:?}", mode.name);
    let is_link_fault = result.faults.iter().any(|fault| ["cut", "flap", "slow-link", "lossy-link"].contains(fault));
    assert!((mode.faults)().is_empty() || !result.faults.is_empty(), "{}: nothing happened", mode.name);
    assert!(!is_link_fault || result.hits > 0, "{}: the fault met nothing", mode.name);
}

#[test]
fn only_an_outage_of_the_primary_causes_a_failover() {
    let modes: Vec<&FailureMode> = FAILURE_MODES.iter().filter(|mode| !mode.moves).collect();
    assert!(modes.len() >= 30, "{} rows", modes.len());
    modes.into_iter().for_each(simulate);
}

#[test]
fn a_lost_primary_fails_over_once_and_only_one_region_ever_writes() {
    let modes: Vec<&FailureMode> = FAILURE_MODES.iter().filter(|mode| mode.moves).collect();
    assert!(modes.len() >= 7, "{} rows", modes.len());
    modes.into_iter().for_each(simulate);
}
