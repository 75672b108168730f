//! Finds mistakes in the commands of a runbook. Text in, findings out: nothing is executed, and nothing is asked.

mod aws;
mod document;
mod finding;
mod records;
mod rules;
mod runbook;
pub mod sarif;
mod session;
mod shell;

use serde::Serialize;

pub use finding::{Finding, Level, Rule};
use runbook::Runbook;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// In the order of their lines.
    pub findings: Vec<Finding>,
    /// What was not understood. Nothing is said about it.
    pub unread: Vec<Remark>,
    /// Commands of AWS services whose options are not known here.
    pub unchecked: Vec<Remark>,
    /// How many commands of `aws`, `kubectl`, `terraform` and `curl` were read.
    pub commands: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Remark {
    /// From 1.
    pub line: usize,
    pub text: String,
}

impl Report {
    pub fn errors(&self) -> usize {
        self.findings.iter().filter(|finding| finding.level == Level::Error).count()
    }
}

/// Checks a Markdown document.
pub fn lint(text: &str) -> Report {
    let runbook = Runbook::read(text);
    let mut findings = rules::all(&runbook);
    findings.sort_by(|one, other| (one.line, one.rule, &one.problem).cmp(&(other.line, other.rule, &other.problem)));
    // A function that is called twice is checked twice.
    findings.dedup();
    Report { findings, unread: runbook.unread(), unchecked: runbook.unchecked(), commands: runbook.commands() }
}
