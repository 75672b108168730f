//! The findings in a runbook, for a person.

use std::fmt::Write;

use mesh_runbook::{Finding, Level, Remark, Report};

use crate::output::Paint;

/// A suggestion that begins with one of these is literal text to paste.
const CODE: [&str; 7] = ["\"", "--", "aws ", "curl ", "export ", "kubectl ", "terraform "];

/// Each finding begins with `file:line:`, at which editors and terminals jump there.
pub fn report(paint: Paint, report: &Report, file: &str) -> String {
    let mut out = String::new();
    for finding in &report.findings {
        out.push_str(&one(paint, finding, file));
    }
    let mut remarks = |what: &str, remarks: &[Remark]| {
        for Remark { line, text } in remarks {
            // Writing to a string cannot fail.
            let _ = writeln!(out, "{file}:{line}: {}: {text}", paint.dim(what));
        }
    };
    remarks("not read", &report.unread);
    remarks("not checked", &report.unchecked);
    if report.commands == 0 && report.findings.is_empty() {
        let level = if report.nothing_checked { paint.red("error") } else { paint.dim("note") };
        let expected =
            "no command of aws, kubectl, terraform, curl or psql was read from a shell script or a Markdown code block";
        let _ = writeln!(out, "{file}: {level}: nothing was checked: {expected}");
        return out;
    }
    let (errors, all) = (report.errors(), report.findings.len());
    let found = format!("{}, {}", count(errors, "error"), count(all - errors, "warning"));
    let _ = writeln!(out, "{file}: {}: {found}", count(report.commands, "command"));
    out
}

fn count(number: usize, what: &str) -> String {
    let ending = if number == 1 { "" } else { "s" };
    format!("{number} {what}{ending}")
}

fn one(paint: Paint, finding: &Finding, file: &str) -> String {
    let Finding { line, rule, command, problem, consequence, instead, .. } = finding;
    let level = match finding.level {
        Level::Error => paint.red("error"),
        Level::Warning => paint.yellow("warning"),
    };
    // Text that can be pasted stays on one line.
    let is_code = CODE.iter().any(|start| instead.starts_with(start));
    let label = if is_code { "→" } else { "instead " };
    format!(
        "{file}:{line}: {level}: {problem} [{}]\n  command  {command}\n  result   {consequence}\n  {label} {instead}\n\n",
        rule.id()
    )
}
