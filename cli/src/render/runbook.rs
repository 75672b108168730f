//! The findings in a runbook, for a person.

use std::fmt::Write;

use mesh_runbook::{Finding, LineNote, LintReport, Severity};

use crate::output::TextStyle;

/// A suggestion that begins with one of these is literal text to paste.
const CODE_PREFIXES: [&str; 7] = ["\"", "--", "aws ", "curl ", "export ", "kubectl ", "terraform "];

/// Each finding begins with `file:line:`, at which editors and terminals jump there.
pub fn report(style: TextStyle, report: &LintReport, file: &str) -> String {
    let mut out = String::new();
    for finding in &report.findings {
        out.push_str(&render_finding(style, finding, file));
    }
    let mut remarks = |label: &str, remarks: &[LineNote]| {
        for LineNote { line, text } in remarks {
            // Writing to a string cannot fail.
            let _ = writeln!(out, "{file}:{line}: {}: {text}", style.dim(label));
        }
    };
    remarks("not read", &report.unparsed);
    remarks("not checked", &report.unchecked);
    if report.commands == 0 && report.findings.is_empty() {
        let level = if report.nothing_checked { style.red("error") } else { style.dim("note") };
        let expected =
            "no command of aws, kubectl, terraform, curl or psql was read from a shell script or a Markdown code block";
        let _ = writeln!(out, "{file}: {level}: nothing was checked: {expected}");
        return out;
    }
    let (errors, total) = (report.errors(), report.findings.len());
    let counts = format!("{}, {}", count(errors, "error"), count(total - errors, "warning"));
    let _ = writeln!(out, "{file}: {}: {counts}", count(report.commands, "command"));
    out
}

fn count(number: usize, label: &str) -> String {
    let suffix = if number == 1 { "" } else { "s" };
    format!("{number} {label}{suffix}")
}

fn render_finding(style: TextStyle, finding: &Finding, file: &str) -> String {
    let Finding { line, rule, command, problem, consequence, suggestion, .. } = finding;
    let level = match finding.level {
        Severity::Error => style.red("error"),
        Severity::Warning => style.yellow("warning"),
    };
    // Text that can be pasted stays on one line.
    let is_code = CODE_PREFIXES.iter().any(|start| suggestion.starts_with(start));
    let label = if is_code { "→" } else { "instead " };
    format!(
        "{file}:{line}: {level}: {problem} [{}]\n  command  {command}\n  result   {consequence}\n  {label} {suggestion}\n\n",
        rule.id()
    )
}
