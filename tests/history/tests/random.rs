//! Histories of a simulated object are good, and of what becomes of them by a change at random both checkers say the same.

#![allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants")]
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a helper that finds something else fails its test, and the test says what it met"
)]

use std::collections::BTreeMap;

use mesh_history::{CheckReport, Line, Op, Outcome, operations};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};

const SEEDS: u64 = 1_000;
const STEPS: usize = 90;
const CLIENTS: usize = 4;
const MUTANTS: usize = 4;

/// Where a client's operation stands.
#[derive(Clone, Copy)]
enum Stage {
    Idle,
    Invoked(Op),
    Done(Outcome),
}

/// A sequential object and clients that ask it at the same time.
struct World {
    rng: StdRng,
    versioned: bool,
    state: (u64, Option<u64>),
    next_value: u64,
    next_process: u64,
    clients: Vec<(u64, Stage)>,
    /// Nobody waits for them any more; they may still be carried out.
    abandoned: Vec<Op>,
    /// Values that were proposed, with what they expected.
    proposed: Vec<Op>,
    lines: Vec<Line>,
}

impl World {
    fn new(seed: u64) -> Self {
        let clients = (1..=CLIENTS as u64).map(|process| (process, Stage::Idle)).collect();
        Self {
            rng: StdRng::seed_from_u64(seed),
            versioned: seed.is_multiple_of(2),
            state: (0, None),
            next_value: 1,
            next_process: CLIENTS as u64 + 1,
            clients,
            abandoned: Vec::new(),
            proposed: Vec::new(),
            lines: Vec::new(),
        }
    }

    fn play(mut self) -> Vec<Line> {
        for _ in 0..STEPS {
            let at = self.rng.random_range(0..self.clients.len());
            let (process, stage) = self.clients[at];
            self.clients[at] = match stage {
                Stage::Idle => {
                    let op = self.random_op();
                    self.lines.push(Line::Invoke { process, object: "o".to_owned(), op });
                    (process, Stage::Invoked(op))
                }
                Stage::Invoked(op) if self.rng.random_bool(0.08) => {
                    self.abandoned.push(op);
                    self.new_client()
                }
                Stage::Invoked(op) => (process, Stage::Done(self.execute(op))),
                Stage::Done(_) if self.rng.random_bool(0.05) => self.new_client(),
                Stage::Done(outcome) => {
                    self.lines.push(Line::Return { process, object: "o".to_owned(), outcome });
                    (process, Stage::Idle)
                }
            };
            if !self.abandoned.is_empty() && self.rng.random_bool(0.1) {
                let late = self.rng.random_range(0..self.abandoned.len());
                let late = self.abandoned.swap_remove(late);
                self.execute(late);
            }
        }
        self.lines
    }

    fn new_client(&mut self) -> (u64, Stage) {
        self.next_process += 1;
        (self.next_process, Stage::Idle)
    }

    fn random_op(&mut self) -> Op {
        if self.rng.random_bool(0.4) {
            return Op::Read;
        }
        if self.versioned
            && self.rng.random_bool(0.15)
            && let Some(again) = self.proposed.choose(&mut self.rng)
        {
            return *again;
        }
        self.next_value += 1;
        let value = self.next_value;
        let around = (self.state.0 + self.rng.random_range(0..4)).saturating_sub(2);
        let expected = if self.rng.random_bool(0.7) { self.state.0 } else { around };
        let op = if self.versioned { Op::Apply { expected, value } } else { Op::Write { value } };
        self.proposed.push(op);
        op
    }

    fn execute(&mut self, op: Op) -> Outcome {
        match op {
            Op::Read => Outcome::Found { version: self.state.0, value: self.state.1 },
            Op::Write { value } => {
                self.state.1 = Some(value);
                Outcome::Written
            }
            Op::Apply { value, .. } if self.state.1 == Some(value) => Outcome::Applied { version: self.state.0 },
            Op::Apply { expected, value } if expected == self.state.0 => {
                self.state = (expected + 1, Some(value));
                Outcome::Applied { version: expected + 1 }
            }
            Op::Apply { .. } => Outcome::Refused,
        }
    }
}

fn check(lines: &[Line]) -> CheckReport {
    CheckReport::of(operations(lines).expect("a sound recording").remove("o").unwrap_or_default())
}

#[test]
fn a_sequential_objects_history_is_linearizable() {
    for seed in 0..SEEDS {
        let report = check(&World::new(seed).play());
        assert!(report.is_linearizable(), "seed {seed}: {report}");
    }
}

/// Another answer, or an answer at another time. The recording stays a sound one.
fn mutate(lines: &mut Vec<Line>, rng: &mut StdRng) {
    let at = rng.random_range(0..lines.len());
    match rng.random_range(0..3) {
        0 => exchange(lines, at, rng),
        1 => change(lines, at, rng),
        _ => shift(lines, at, rng),
    }
}

/// An answer to a read becomes that to another one.
fn exchange(lines: &mut [Line], at: usize, rng: &mut StdRng) {
    let is_read = |line: &Line| matches!(line, Line::Return { outcome: Outcome::Found { .. }, .. });
    let reads: Vec<usize> = (0..lines.len()).filter(|nth| is_read(&lines[*nth])).collect();
    let (Some(&target), Some(&other)) = (reads.iter().find(|nth| **nth >= at), reads.choose(rng)) else { return };
    let taken = match &lines[other] {
        Line::Return { outcome, .. } => *outcome,
        _ => unreachable!("it was found"),
    };
    if let Line::Return { outcome, .. } = &mut lines[target] {
        *outcome = taken;
    }
}

fn change(lines: &mut [Line], at: usize, rng: &mut StdRng) {
    match &mut lines[at] {
        Line::Return { outcome, .. } => match outcome {
            Outcome::Applied { .. } => *outcome = Outcome::Refused,
            Outcome::Refused => *outcome = Outcome::Applied { version: rng.random_range(1..8) },
            Outcome::Found { version, value } if rng.random_bool(0.5) => {
                *version += u64::from(rng.random_bool(0.5));
                *value = rng.random_bool(0.7).then(|| rng.random_range(1..20));
            }
            Outcome::Found { .. } | Outcome::Written | Outcome::NotSent => {}
        },
        Line::Invoke { .. } | Line::Note(_) => {}
    }
}

/// Later or earlier, as far as its process allows; an answer may get lost.
fn shift(lines: &mut Vec<Line>, at: usize, rng: &mut StdRng) {
    let line = lines.remove(at);
    let process_of = |line: &Line| match line {
        Line::Invoke { process, .. } | Line::Return { process, .. } => *process,
        Line::Note(_) => 0,
    };
    let own = process_of(&line);
    let earliest = lines.iter().take(at).rposition(|other| process_of(other) == own).map_or(0, |nth| nth + 1);
    let latest = lines.iter().skip(at).position(|other| process_of(other) == own).map_or(lines.len(), |nth| nth + at);
    lines.insert(rng.random_range(earliest..=latest), line);
}

#[test]
fn both_checkers_agree_on_mutated_histories() {
    let mut counts: BTreeMap<(bool, bool), usize> = BTreeMap::new();
    for seed in 0..SEEDS {
        let mut rng = StdRng::seed_from_u64(seed);
        for mutant in 0..MUTANTS {
            let mut lines = World::new(seed).play();
            for _ in 0..rng.random_range(1..5) {
                mutate(&mut lines, &mut rng);
            }
            let report = check(&lines);
            assert!(report.is_agreed(), "seed {seed}, mutant {mutant}: {report}\n{lines:#?}");
            *counts.entry((seed.is_multiple_of(2), report.is_linearizable())).or_default() += 1;
        }
    }
    println!("(with versions, linearizable): {counts:?}");
    let enough = usize::try_from(SEEDS / 10).expect("a small number");
    assert!(counts.len() == 4 && counts.values().all(|times| *times > enough), "one-sided: {counts:?}");
}
