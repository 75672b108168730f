//! What both checkers make of a history.

use std::collections::BTreeMap;
use std::fmt;

use crate::intervals::{self, UnsupportedHistory};
use crate::line::Line;
use crate::operation::{MalformedHistory, Operation, operations};
use crate::search;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckResult {
    Linearizable,
    /// Why not.
    Violation(String),
}

impl CheckResult {
    pub fn is_linearizable(&self) -> bool {
        *self == Self::Linearizable
    }
}

/// One object's operations, and what was made of them.
#[derive(Clone, Debug)]
pub struct CheckReport {
    pub operations: Vec<Operation>,
    pub search: CheckResult,
    pub intervals: Result<CheckResult, UnsupportedHistory>,
}

impl CheckReport {
    pub fn of(operations: Vec<Operation>) -> Self {
        let (search, intervals) = (search::check(&operations), intervals::check(&operations));
        Self { operations, search, intervals }
    }

    /// Both call it linearizable.
    pub fn is_linearizable(&self) -> bool {
        self.search.is_linearizable() && self.intervals == Ok(CheckResult::Linearizable)
    }

    /// Both say that it is not.
    pub fn is_refuted(&self) -> bool {
        let refuted = |result: &CheckResult| matches!(result, CheckResult::Violation(_));
        refuted(&self.search) && self.intervals.as_ref().is_ok_and(refuted)
    }

    /// Both say the same.
    pub fn is_agreed(&self) -> bool {
        self.is_linearizable() || self.is_refuted()
    }
}

impl fmt::Display for CheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |result: &CheckResult| match result {
            CheckResult::Linearizable => "linearizable".to_owned(),
            CheckResult::Violation(reason) => format!("not linearizable ({reason})"),
        };
        let intervals = self.intervals.as_ref().map_or_else(|reason| format!("undecided ({reason})"), describe);
        write!(f, "{} operations; search: {}; intervals: {intervals}", self.operations.len(), describe(&self.search))
    }
}

/// Every object of the history.
pub fn check(lines: &[Line]) -> Result<BTreeMap<String, CheckReport>, MalformedHistory> {
    Ok(operations(lines)?.into_iter().map(|(object, operations)| (object, CheckReport::of(operations))).collect())
}
