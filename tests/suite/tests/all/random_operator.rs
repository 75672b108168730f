//! Random commands and faults on the real programs, with real PostgreSQL servers (docs/internals/testing.md).

#![allow(clippy::expect_used, clippy::panic, reason = "a helper that finds something else fails its test")]

mod checker;

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use mesh_demo::child::Programs;
use mesh_suite::orders::FenceMethod;
use mesh_suite::random_operator::{Action, Outcome, Sequence, Testbed, generate, run_sequence, shrink};

/// Its sequence is short, and has the actions that `MUST_FIRE` names.
const SEED: u64 = 4138;
const MUST_FIRE: [&str; 6] =
    ["cut", "meshctl failover", "meshctl run approve", "reopen-fence", "meshctl service reprotect", "stop-database"];
const ACTIONS: usize = 12;
/// Twice the time between two readings of a DNS record, the slowest thing that the mesh must detect. A mesh that passes
/// does not wait for it.
const BOUND_S: u64 = 60;

fn setting<T: FromStr>(name: &str) -> Option<T> {
    std::env::var(name).ok().map(|value| value.parse().unwrap_or_else(|_| panic!("{name} cannot be `{value}`")))
}

/// Each with its name.
fn selected_sequences() -> Option<Vec<(String, Sequence)>> {
    if let Some(text) = setting::<String>("MESH_SEQUENCE") {
        return Some(vec![("MESH_SEQUENCE".to_owned(), text.parse().unwrap_or_else(|reason| panic!("{reason}")))]);
    }
    let (first, count) = (setting("MESH_SOAK_SEED").unwrap_or(SEED), setting::<u64>("MESH_SOAK_SEQUENCES")?);
    let length = setting("MESH_SOAK_ACTIONS").unwrap_or(ACTIONS);
    Some((first..first + count).map(|seed| (format!("seed {seed}"), generate::sequence(seed, length))).collect())
}

#[test]
fn random_commands_and_faults_destroy_no_row_leave_one_writer_and_page_every_outage() {
    if let Some(reason) = Testbed::skip_reason() {
        eprintln!("SKIPPED: {reason}");
        return;
    }
    let programs = Programs::next_to(&mesh_suite::binaries().join("meshctl")).expect("the programs are built");
    let bound = Duration::from_secs(setting("MESH_BOUND_SECONDS").unwrap_or(BOUND_S));
    let (sequences, must_fire) = match selected_sequences() {
        Some(sequences) => (sequences, &[][..]),
        None => {
            // With `demote`, this seed's `reopen-fence` does not fire.
            let sequence = Sequence { fence: FenceMethod::ConnectionLimit, ..generate::sequence(SEED, ACTIONS) };
            (vec![(format!("seed {SEED}"), sequence)], &MUST_FIRE[..])
        }
    };
    let (mut all_fired, mut failures) = (BTreeMap::<String, u32>::new(), Vec::new());
    for (name, sequence) in sequences {
        eprintln!("{name}: {sequence}");
        let Outcome { violations, fired, rows, transcript } = match run_sequence(&programs, &sequence, bound) {
            Ok(outcome) => outcome,
            Err(explanation) => {
                failures.push(format!("{name}: {explanation}\n{}", replay_command(&sequence)));
                continue;
            }
        };
        assert!(rows > 0, "no client wrote a row:\n{transcript}");
        if !violations.is_empty() || setting::<String>("MESH_TRANSCRIPT").is_some() {
            eprintln!("{transcript}");
        }
        eprintln!("{name}: {rows} rows, {fired:?}, violations: {violations:?}");
        fired.into_iter().for_each(|(kind, count)| *all_fired.entry(kind).or_default() += count);
        if let Some(first) = violations.first() {
            let fails = |shorter: &Sequence| {
                run_sequence(&programs, shorter, bound)
                    .is_ok_and(|item| item.violations.iter().any(|item| item.rule == first.rule))
            };
            let shortest = shrink(&sequence, setting("MESH_SHRINK_REPLAYS").unwrap_or(0), fails);
            failures.push(format!("{name}: {:?}: {}\n{}", first.rule, first.text, replay_command(&shortest)));
        }
    }
    eprintln!("fired: {all_fired:?}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(must_fire.iter().all(|kind| all_fired.contains_key(*kind)), "not all of {must_fire:?} fired");
}

fn replay_command(sequence: &Sequence) -> String {
    format!(
        "  repeat and shrink it: MESH_SEQUENCE='{sequence}' MESH_SHRINK_REPLAYS=20 \
         cargo test -p mesh-suite --test all random_operator::random -- --nocapture"
    )
}

#[test]
fn a_printed_sequence_is_read_as_the_same_sequence() {
    for sequence in (0..200).map(|seed| generate::sequence(seed, 30)) {
        assert_eq!(sequence.to_string().parse(), Ok(sequence));
    }
}

#[test]
fn shrinking_keeps_the_actions_that_a_failure_needs_within_its_replays() {
    let long: Sequence = "wait; cut active; wait; advice 0; wait; recover; wait; kill-leader".parse().expect("actions");
    let needed: Vec<Action> = "cut active; recover".parse::<Sequence>().expect("actions").actions;
    let fails = |sequence: &Sequence| needed.iter().all(|action| sequence.actions.contains(action));
    assert_eq!(shrink(&long, 20, fails).actions, needed);
    let mut replays = 0;
    let counted = |sequence: &Sequence| {
        replays += 1;
        fails(sequence)
    };
    assert!(fails(&shrink(&long, 3, counted)));
    assert_eq!(replays, 3);
}
