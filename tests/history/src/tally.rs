//! What a history consists of: one without concurrency, refusals or lost answers shows little.

use std::fmt;
use std::ops::AddAssign;

use crate::line::{Op, Outcome};
use crate::operation::Operation;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub reads: usize,
    pub written: usize,
    pub applied: usize,
    pub refused: usize,
    /// Changes of which nobody knows whether they were made.
    pub unknown: usize,
    /// Reads without an answer, and what never left its client.
    pub no_effect: usize,
    /// Answered reads that were under way at the same time as a change that was answered, too.
    pub overlapping: usize,
}

impl Tally {
    pub fn of(operations: &[Operation]) -> Self {
        let mut tally = Self::default();
        for operation in operations {
            match (operation.outcome(), operation.op) {
                (Some(Outcome::Found { .. }), _) => {
                    tally.reads += 1;
                    let mut changes = operations.iter().filter(|other| other.op != Op::Read && other.is_relevant());
                    tally.overlapping += usize::from(changes.any(|change| overlap(operation, change)));
                }
                (Some(Outcome::Written), _) => tally.written += 1,
                (Some(Outcome::Applied { .. }), _) => tally.applied += 1,
                (Some(Outcome::Refused), _) => tally.refused += 1,
                (Some(Outcome::NotSent), _) | (None, Op::Read) => tally.no_effect += 1,
                (None, Op::Write { .. } | Op::Apply { .. }) => tally.unknown += 1,
            }
        }
        tally
    }

    pub fn operations(&self) -> usize {
        self.reads + self.written + self.applied + self.refused + self.unknown + self.no_effect
    }
}

fn overlap(operation: &Operation, other: &Operation) -> bool {
    let begins_in =
        |operation: &Operation, other: &Operation| other.returned.is_some_and(|(line, _)| operation.invoked < line);
    begins_in(operation, other) && begins_in(other, operation)
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.reads += other.reads;
        self.written += other.written;
        self.applied += other.applied;
        self.refused += other.refused;
        self.unknown += other.unknown;
        self.no_effect += other.no_effect;
        self.overlapping += other.overlapping;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { reads, written, applied, refused, unknown, no_effect, overlapping } = self;
        write!(
            f,
            "{} operations: {reads} reads ({overlapping} during a change), {written} writes, {applied} applied, {refused} \
             refused, {unknown} of unknown outcome, {no_effect} without any",
            self.operations()
        )
    }
}
