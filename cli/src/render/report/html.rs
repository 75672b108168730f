//! The report as one HTML file: without scripts and without anything that a browser would fetch. It fits a phone, and prints.

use mesh_core::alerts::Remedy;
use mesh_core::model::time::Timestamp;
use mesh_core::state::run::{Work, WorkState};

use crate::render::text;
use mesh_view::report::{self, Bar, Report};

/// Pixels of one bar with the line of text above it.
const ROW_HEIGHT: usize = 30;
const AXIS_HEIGHT: usize = 20;
/// Longest evidence of one step; the JSON report has all of it.
const EVIDENCE_LEN_MAX: usize = 2_000;
const STYLE: &str = "\
:root{color-scheme:light dark}\
body{font:16px/1.5 system-ui,sans-serif;max-width:48rem;margin:0 auto;padding:1rem;overflow-wrap:break-word}\
h1{font-size:1.5rem;line-height:1.25}h2{font-size:1.15rem;margin-top:2rem}\
.summary{font-size:1.15rem}\
table{border-collapse:collapse;width:100%}\
th,td{text-align:left;vertical-align:top;padding:.35rem .75rem .35rem 0;border-bottom:1px solid #8886}\
th{white-space:nowrap}td:last-child{min-width:6.5rem}\
code{font:.85em ui-monospace,monospace;overflow-wrap:anywhere}pre{white-space:pre-wrap}\
li{margin:.35rem 0}time{font-variant-numeric:tabular-nums}\
svg{display:block}svg text{font:12px system-ui,sans-serif;fill:currentColor}\
.done{fill:#2a8a4a}.going{fill:#2f6fd0}.failed{fill:#c62f2f}.skipped{fill:#888}.grid{stroke:#8886}\
.met{color:#2a8a4a}.missed{color:#c62f2f}\
@media print{:root{color-scheme:light}body{max-width:none;padding:0;font-size:11pt}\
svg{print-color-adjust:exact;-webkit-print-color-adjust:exact}li,tr{break-inside:avoid}h2{break-after:avoid}}";

pub fn render(report: &Report) -> String {
    let run = &report.run;
    let title = escape(&format!("{} of {}: {}", run.plan.what(), run.plan.service, run.id));
    let because =
        report::stands_because(run).map(|reason| format!("<p>{}: {}</p>\n", run.state.name(), escape(reason)));
    let body = [
        format!("<h1>{title}</h1>\n<p class=\"summary\">{}</p>\n", escape(&report::summary(report))),
        because.unwrap_or_default(),
        figures(report),
        picture(report),
        decisions(report),
        open(report),
        warnings(report),
        evidence(report),
        timeline(report),
        audit(report),
    ];
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <title>{title}</title>\n<style>{STYLE}</style>\n</head>\n<body>\n{}</body>\n</html>\n",
        body.concat()
    )
}

fn figures(report: &Report) -> String {
    let row = |(name, value, objective): (&str, String, String)| {
        let class = objective.rsplit(' ').next().filter(|word| matches!(*word, "met" | "missed")).unwrap_or_default();
        format!(
            "<tr><th>{name}</th><td>{}</td><td class=\"{class}\">{}</td></tr>\n",
            escape(&value),
            escape(&objective)
        )
    };
    let rows: String = super::figures(report).into_iter().map(row).collect();
    format!("<table>\n<tr><th></th><th></th><th>Objective</th></tr>\n{rows}</table>\n")
}

/// Positions are percentages and text sizes are pixels, so that the picture fills any screen's width and stays
/// readable.
fn picture(report: &Report) -> String {
    let bars = report.bars();
    if bars.is_empty() {
        return String::new();
    }
    let whole = report.until().since(report.run.started_at);
    let height = AXIS_HEIGHT + ROW_HEIGHT * bars.len();
    let ticks = [("0%", "start", 0), ("50%", "middle", 1), ("100%", "end", 2)];
    let ticks = ticks.map(|(at, anchor, halves)| {
        format!(
            "<line class=\"grid\" x1=\"{at}\" x2=\"{at}\" y1=\"{AXIS_HEIGHT}\" y2=\"{height}\"/>\
             <text x=\"{at}\" y=\"12\" text-anchor=\"{anchor}\">{}</text>\n",
            text::duration(whole * halves / 2)
        )
    });
    let rows = bars.iter().zip(0..).map(|(bar, row)| drawn(report, bar, AXIS_HEIGHT + ROW_HEIGHT * row));
    format!(
        "<h2>What took how long</h2>\n<svg width=\"100%\" height=\"{height}\" role=\"img\" aria-label=\"The steps of the run \
         over time\">\n{}{}</svg>\n",
        ticks.concat(),
        rows.collect::<String>()
    )
}

fn drawn(report: &Report, bar: &Bar<'_>, top: usize) -> String {
    let state = super::unusual(bar.work).map(|state| format!(", {state}")).unwrap_or_default();
    let (from, to) = (share(report, bar.began), share(report, bar.ended));
    format!(
        "<g><title>{}</title><text x=\"0\" y=\"{}\">{}</text><text x=\"100%\" y=\"{}\" text-anchor=\"end\">{}{state}</text>\
         <rect class=\"{}\" x=\"{from:.2}%\" y=\"{}\" width=\"{:.2}%\" height=\"8\" rx=\"2\"/></g>\n",
        escape(&format!("{} in {}: {}", bar.name, bar.region, report::state_of(bar.work))),
        top + 13,
        escape(&bar.name),
        top + 13,
        text::duration(bar.ended.since(bar.began)),
        class(bar.work),
        top + 17,
        (to - from).max(0.5),
    )
}

/// The position of `at` within the run's duration, in percent.
fn share(report: &Report, at: Timestamp) -> f64 {
    let whole = report.until().since(report.run.started_at).as_secs_f64();
    if whole > 0.0 { (at.since(report.run.started_at).as_secs_f64() / whole * 100.0).min(100.0) } else { 0.0 }
}

const fn class(work: &Work) -> &'static str {
    match work.state {
        WorkState::Done => "done",
        WorkState::Waiting | WorkState::Open | WorkState::Backoff { .. } => "going",
        WorkState::Failed { .. } => "failed",
        WorkState::Skipped { .. } => "skipped",
    }
}

fn decisions(report: &Report) -> String {
    let line = |decision: report::Decision| {
        let reason = if decision.reason.is_empty() { String::new() } else { format!(": {}", escape(&decision.reason)) };
        format!(
            "<li>{} <strong>{}</strong> {}{reason}</li>\n",
            time(decision.at),
            escape(&decision.who),
            escape(&decision.what)
        )
    };
    let lines: String = report.decisions().into_iter().map(line).collect();
    format!("<h2>Who decided what</h2>\n<ul>\n{lines}</ul>\n")
}

fn open(report: &Report) -> String {
    let items = report.open.iter().map(|item| {
        let remedies = item.remedies.iter();
        let remedies =
            remedies.map(|Remedy { does, command }| format!("<br>{}: <code>{}</code>", escape(does), escape(command)));
        format!("<li>{}{}</li>\n", escape(&item.text), remedies.collect::<String>())
    });
    let left = super::unreconciled(report).map(|left| format!("<li>{}</li>\n", escape(&text::left_behind(left))));
    let lines: String = items.chain(left).collect();
    let lines = if lines.is_empty() { "<p>Nothing.</p>\n".to_owned() } else { format!("<ul>\n{lines}</ul>\n") };
    format!("<h2>Still open on {}</h2>\n{lines}", text::minute(report.at))
}

fn warnings(report: &Report) -> String {
    let lines: String = report.warnings().iter().map(|warning| format!("<li>{}</li>\n", escape(warning))).collect();
    if lines.is_empty() { lines } else { format!("<h2>Warnings</h2>\n<ul>\n{lines}</ul>\n") }
}

fn evidence(report: &Report) -> String {
    let lines = super::evidence(&report.run).into_iter().map(|(step, title, shown)| {
        let shown = text::clip(&shown, EVIDENCE_LEN_MAX);
        let shown = if shown.is_empty() { String::new() } else { format!("<br><code>{}</code>", escape(&shown)) };
        format!("<li><strong>{}</strong> {}{shown}</li>\n", escape(&step), escape(title))
    });
    format!("<h2>Evidence of each step</h2>\n<ul>\n{}</ul>\n", lines.collect::<String>())
}

fn timeline(report: &Report) -> String {
    let lines = report.run.timeline.iter().map(|entry| {
        let step = entry.step.as_ref().map(|step| format!("{step}: ")).unwrap_or_default();
        format!("<li>{} {}</li>\n", time(entry.at), escape(&format!("{step}{}", entry.text)))
    });
    let left_out = super::left_out(report).map(|text| format!("<p>{}</p>\n", escape(&text))).unwrap_or_default();
    format!("<h2>Timeline</h2>\n<ul>\n{}</ul>\n{left_out}", lines.collect::<String>())
}

fn audit(report: &Report) -> String {
    let Some(head) = &report.head else { return String::new() };
    format!(
        "<h2>Audit</h2>\n<p>Made on {}, at record {} of the audit chain of mesh {}. This command proves that no earlier record \
         was changed since:</p>\n<pre><code>{}</code></pre>\n",
        time(report.at),
        head.index,
        escape(&report.mesh),
        super::verify(head)
    )
}

fn time(at: Timestamp) -> String {
    format!("<time>{}</time>", text::time(at))
}

/// Text that no browser takes for markup, neither between tags nor in a quoted attribute.
fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for char in super::printable(text).chars() {
        match char {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            other => out.push(other),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_becomes_markup() {
        assert_eq!(escape("<b a='\"'>&"), "&lt;b a=&#39;&quot;&#39;&gt;&amp;");
        assert_eq!(escape("a\u{202e}b\nc\u{61c}d"), "a b c d");
    }
}
