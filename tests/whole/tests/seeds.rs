//! The seeds of `make test`, and that the checkers can fail.

use std::process::{Command, Output};
use std::sync::{Mutex, PoisonError};

use serde_json::Value;

/// Each hundredth runs twice. `MESH_WHOLE_SEEDS=n` plays more.
const SEEDS: u64 = 200;
/// A planted defect is found within so many.
const PLANTED_SEEDS: u64 = 60;

/// Each swarm has all cores to itself.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

fn swarm(seeds: u64, extra_args: &[&str]) -> (Output, Value) {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let jobs = std::thread::available_parallelism().map_or(2, usize::from);
    let mut command = Command::new(env!("CARGO_BIN_EXE_mesh-whole"));
    command.args(["swarm", "--seeds", &seeds.to_string(), "--jobs", &jobs.to_string()]).args(extra_args);
    let output = command.output().expect("it starts");
    let report = serde_json::from_slice(&output.stdout).expect("one JSON object");
    (output, report)
}

#[test]
fn the_whole_system_keeps_its_invariants_in_every_seed_and_each_hundredth_is_the_same_twice() {
    let count = std::env::var("MESH_WHOLE_SEEDS").map_or(SEEDS, |seeds| seeds.parse().expect("a number of seeds"));
    let (output, report) = swarm(count, &[]);
    println!("{report}");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(report["seeds"], count);
    assert_eq!(report["same_trace_twice"], count / 100);
}

/// In a seed from there on, by one of these rules.
fn assert_detected(planted: &str, from: u64, rules: &[&str]) {
    let from = from.to_string();
    let (output, report) = swarm(PLANTED_SEEDS, &["--planted", planted, "--from", &from, "--first"]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{planted} is not found: {report}");
    assert!(rules.iter().any(|rule| stderr.contains(rule)), "{planted}: {stderr}");
}

#[test]
fn disks_that_fake_syncs_are_found() {
    assert_detected("lying-disks", 1, &["DurableAck"]);
}

#[test]
fn journals_whose_disks_lie_are_found() {
    assert_detected("lying-journals", 8, &["DurableAck", "OneEffectPerKey"]);
}

#[test]
fn an_agent_that_comes_back_without_its_journal_is_found() {
    assert_detected("lost-journals", 8, &["DurableAck", "OneEffectPerKey"]);
}

#[test]
fn a_call_that_is_sent_before_it_is_in_the_journal_is_found() {
    assert_detected("journal-after-call", 1, &["IntentBeforeEffect"]);
}

#[test]
fn retries_beneath_the_step_engine_are_found() {
    assert_detected("hidden-retries", 2, &["IntentBeforeEffect", "OneEffectPerKey"]);
}

#[test]
fn unknown_that_is_taken_as_refused_is_found() {
    assert_detected("unknown-is-refused", 4, &["UnknownIsNotFailed"]);
}

#[test]
fn a_writer_that_is_fenced_for_a_move_that_route_53_refuses_is_found() {
    assert_detected("dns-preflight-skipped", 1, &["PreflightComplete"]);
}

#[test]
fn accepted_that_is_taken_as_done_is_found() {
    assert_detected("accepted-is-done", 1, &["DoneMeansReadBack"]);
}

#[test]
fn a_move_away_from_a_region_that_was_never_lost_is_found() {
    assert_detected("false-alarms", 1, &["ObserverQuorum"]);
}

#[test]
fn clocks_of_most_coordinators_that_are_hours_ahead_are_found() {
    assert_detected("most-clocks-wrong", 1, &["Time"]);
}

#[test]
fn a_mesh_that_goes_on_to_what_one_of_its_versions_does_not_know_is_found() {
    assert_detected("version-misread", 1, &["ReplicaAgreement"]);
}

#[test]
fn a_coordinator_with_a_divergent_state_is_found() {
    assert_detected("state-uncompared", 1, &["ReplicaAgreement"]);
}

#[test]
fn a_batch_in_two_halves_is_found() {
    assert_detected("batch-in-two", 1, &["NeverEmpty"]);
}
