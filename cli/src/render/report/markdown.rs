//! The report as Markdown, for a post-mortem in a wiki or a pull request.
//!
//! External text (reasons, evidence, titles) is put in code spans, so that no renderer treats it as markup or a link.

use mesh_core::alerts::Remedy;

use crate::render::text;
use mesh_view::report::{self, Bar, Report};

/// Columns of the longest possible bar.
const BAR_WIDTH: u128 = 40;
/// Longest evidence of one step; the JSON report has all of it.
const EVIDENCE_LEN_MAX: usize = 400;

pub fn render(report: &Report) -> String {
    let run = &report.run;
    let mut out = format!("# {} of {}: {}\n\n{}\n", run.plan.what(), run.plan.service, run.id, report::summary(report));
    if let Some(reason) = report::stands_because(run) {
        out.push_str(&format!("\n{}: {}\n", run.state.name(), code(reason)));
    }
    out.push_str(&figures(report));
    out.push_str(&picture(report));
    out.push_str(&decisions(report));
    out.push_str(&open(report));
    out.push_str(&warnings(report));
    out.push_str(&evidence(report));
    out.push_str(&timeline(report));
    out.push_str(&audit(report));
    out
}

fn figures(report: &Report) -> String {
    let rows = super::figures(report);
    let row =
        |(name, value, objective): &(&str, String, String)| format!("| {name} | {} | {objective} |\n", cell(value));
    format!("\n| | | objective |\n|---|---|---|\n{}", rows.iter().map(row).collect::<String>())
}

fn picture(report: &Report) -> String {
    let bars = report.bars();
    if bars.is_empty() {
        return String::new();
    }
    let widest = bars.iter().map(|bar| bar.name.len()).max().unwrap_or_default();
    let lines = bars.iter().map(|bar| {
        let (before, length) = columns(report, bar);
        let drawn = format!("{}{}", " ".repeat(before), "█".repeat(length));
        let took = text::duration(bar.ended.since(bar.began));
        let state = super::unusual(bar.work).map(|state| format!(" ({state})")).unwrap_or_default();
        format!("{:<widest$}  {drawn:<40}  {took}{state}\n", bar.name)
    });
    format!("\n## What took how long\n\n```text\n{}```\n", lines.collect::<String>())
}

/// Where a bar begins, and how long it is: at least one column.
fn columns(report: &Report, bar: &Bar<'_>) -> (usize, usize) {
    let whole = report.until().since(report.run.started_at).as_millis().max(1);
    let column =
        |at: mesh_core::model::time::Timestamp| at.since(report.run.started_at).as_millis().min(whole) * BAR_WIDTH;
    let before = (column(bar.began) / whole).min(BAR_WIDTH - 1);
    let after = column(bar.ended).div_ceil(whole).clamp(before + 1, BAR_WIDTH);
    (usize::try_from(before).unwrap_or_default(), usize::try_from(after - before).unwrap_or(1))
}

fn decisions(report: &Report) -> String {
    let line = |decision: report::Decision| {
        let reason = if decision.reason.is_empty() { String::new() } else { format!(": {}", code(&decision.reason)) };
        format!("- {} {} {}{reason}\n", text::time(decision.at), code(&decision.who), decision.what)
    };
    let lines: String = report.decisions().into_iter().map(line).collect();
    format!("\n## Who decided what\n\n{lines}")
}

fn open(report: &Report) -> String {
    let mut lines: Vec<String> = Vec::new();
    for item in &report.open {
        let remedies =
            item.remedies.iter().map(|Remedy { does, command }| format!("  - {}: {}\n", plain(does), code(command)));
        lines.push(format!("- {}\n{}", code(&item.text), remedies.collect::<String>()));
    }
    lines.extend(super::unreconciled(report).map(|left| format!("- {}\n", code(&text::left_behind(left)))));
    let lines = if lines.is_empty() { "Nothing.\n".to_owned() } else { lines.concat() };
    format!("\n## Still open on {}\n\n{lines}", text::minute(report.at))
}

fn warnings(report: &Report) -> String {
    let lines: String = report.warnings().iter().map(|warning| format!("- {}\n", code(warning))).collect();
    if lines.is_empty() { lines } else { format!("\n## Warnings\n\n{lines}") }
}

fn evidence(report: &Report) -> String {
    let lines = super::evidence(&report.run).into_iter().map(|(step, title, shown)| {
        let shown = text::clip(&shown, EVIDENCE_LEN_MAX);
        let shown = if shown.is_empty() { String::new() } else { format!(": {}", code(&shown)) };
        format!("- {step}, {}{shown}\n", code(title))
    });
    format!("\n## Evidence of each step\n\n{}", lines.collect::<String>())
}

fn timeline(report: &Report) -> String {
    let lines = report.run.timeline.iter().map(|entry| {
        let step = entry.step.as_ref().map(|step| format!("{step}: ")).unwrap_or_default();
        format!("- {} {step}{}\n", text::time(entry.at), code(&entry.text))
    });
    let left_out = super::left_out(report).map(|text| format!("\n{text}\n")).unwrap_or_default();
    format!("\n## Timeline\n\n{}{left_out}", lines.collect::<String>())
}

fn audit(report: &Report) -> String {
    let Some(head) = &report.head else { return String::new() };
    format!(
        "\n## Audit\n\nMade on {}, at record {} of the audit chain of mesh {}. This command proves that no earlier record was \
         changed since:\n\n```sh\n{}\n```\n",
        text::time(report.at),
        head.index,
        code(&report.mesh),
        super::verify(head)
    )
}

/// A code span that nothing in `text` can end.
fn code(text: &str) -> String {
    let text = super::printable(text);
    let mut longest = 0;
    let mut row = 0;
    for char in text.chars() {
        row = if char == '`' { row + 1 } else { 0 };
        longest = longest.max(row);
    }
    let fence = "`".repeat(longest + 1);
    // A span that begins or ends with a backquote needs a space there, which readers drop.
    let pad = if text.starts_with('`') || text.ends_with('`') { " " } else { "" };
    if text.is_empty() { String::new() } else { format!("{fence}{pad}{text}{pad}{fence}") }
}

/// A code span for a table, where `|` ends the cell even inside a code span.
fn cell(text: &str) -> String {
    code(text).replace('|', "\\|")
}

/// Escapes a text of ours that contains an external name.
fn plain(text: &str) -> String {
    let escaped = |char: char| {
        if char.is_ascii_punctuation() && !",.:-/()'".contains(char) { format!("\\{char}") } else { char.to_string() }
    };
    super::printable(text).chars().map(escaped).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_ends_its_code_span() {
        assert_eq!(code("a `b` c"), "``a `b` c``");
        assert_eq!(code("`x"), "`` `x ``");
        assert_eq!(code("one\n# two"), "`one # two`");
        assert_eq!(cell("a|b"), "`a\\|b`");
    }
}
