//! Finds mistakes in the commands of a runbook. Text in, findings out: nothing is executed, and no request is sent.

mod aws;
mod document;
mod finding;
mod kubectl;
mod records;
mod rules;
mod runbook;
pub mod sarif;
mod session;
mod shell;
mod situation;
mod words;

use serde::Serialize;

use document::Document;
pub use finding::{Finding, Rule, Severity};
use runbook::Runbook;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LintReport {
    /// In the order of their lines.
    pub findings: Vec<Finding>,
    /// Lines that could not be parsed, and so are not checked.
    pub unparsed: Vec<LineNote>,
    /// Commands of AWS services whose options are not known here.
    pub unchecked: Vec<LineNote>,
    /// How many commands of `aws`, `kubectl`, `terraform`, `curl` and `psql` were read.
    pub commands: usize,
    /// No command was read, although the file is a script or seems to contain commands.
    pub nothing_checked: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct LineNote {
    /// From 1.
    pub line: usize,
    pub text: String,
}

impl LintReport {
    pub fn errors(&self) -> usize {
        self.findings.iter().filter(|finding| finding.level == Severity::Error).count()
    }

    pub fn passes(&self) -> bool {
        self.errors() == 0 && !self.nothing_checked
    }
}

/// Checks a Markdown document or a shell script. The content decides which it is.
pub fn lint(text: &str) -> LintReport {
    check(document::parse(text))
}

/// Checks a text that is known to be a script.
pub fn lint_script(text: &str) -> LintReport {
    check(document::parse_script(text))
}

fn check(document: Document<'_>) -> LintReport {
    let runbook = Runbook::parse(document);
    let mut findings = rules::all(&runbook);
    findings
        .sort_by(|left, right| (left.line, left.rule, &left.problem).cmp(&(right.line, right.rule, &right.problem)));
    // A function that is called twice is checked twice.
    findings.dedup();
    let (commands, unparsed) = (runbook.commands(), runbook.unparsed());
    let nothing_checked =
        commands == 0 && findings.is_empty() && (!unparsed.is_empty() || !runbook.document.is_only_prose());
    LintReport { findings, unparsed, unchecked: runbook.unchecked(), commands, nothing_checked }
}
