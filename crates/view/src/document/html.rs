//! A document as one HTML file: without scripts and without anything that a browser would fetch. It fits a phone, and
//! prints. `maud` escapes all text.

use std::time::Duration;

use maud::{DOCTYPE, Markup, PreEscaped, html};

use super::{Bar, Block, Line, Span};
use crate::text::{duration, printable};

/// Pixels of one bar with the line of text above it.
const ROW_HEIGHT: usize = 30;
const AXIS_HEIGHT: usize = 20;
const STYLE: &str = "\
:root{color-scheme:light dark}\
body{font:16px/1.5 system-ui,sans-serif;max-width:48rem;margin:0 auto;padding:1rem;overflow-wrap:break-word}\
h1{font-size:1.5rem;line-height:1.25}h2{font-size:1.15rem;margin-top:2rem}\
h1+p{font-size:1.15rem}\
table{border-collapse:collapse;width:100%}\
th,td{text-align:left;vertical-align:top;padding:.35rem .75rem .35rem 0;border-bottom:1px solid #8886}\
th{white-space:nowrap}td:last-child{min-width:6.5rem}\
code{font:.85em ui-monospace,monospace;overflow-wrap:anywhere}\
li{margin:.35rem 0}time{font-variant-numeric:tabular-nums}\
svg{display:block}svg text{font:12px system-ui,sans-serif;fill:currentColor}\
.good{color:#2a8a4a}.busy{color:#2f6fd0}.bad{color:#c62f2f}.watch,.later{color:#888}\
rect{fill:currentColor}.grid{stroke:#8886}\
@media print{:root{color-scheme:light}body{max-width:none;padding:0;font-size:11pt}\
svg{print-color-adjust:exact;-webkit-print-color-adjust:exact}li,tr{break-inside:avoid}h2{break-after:avoid}}";

pub fn write(title: &str, blocks: &[Block]) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'";
                title { (printable(title)) }
                style { (PreEscaped(STYLE)) }
            }
            body { h1 { (printable(title)) } @for item in blocks { "\n" (block(item)) } }
        }
    };
    page.into_string() + "\n"
}

fn block(block: &Block) -> Markup {
    match block {
        Block::Heading(text) => html! { h2 { (line(text)) } },
        Block::Paragraph(text) => html! { p { (line(text)) } },
        Block::List(entries) => html! {
            ul {
                @for entry in entries {
                    li {
                        @if let Some(label) = entry.label { strong { (label) } " " }
                        (line(&entry.line))
                        @for remediation in &entry.remediations { br; (printable(&remediation.description)) ": " code { (printable(&remediation.command)) } }
                    }
                }
            }
        },
        Block::Table { header, rows, .. } => html! {
            table {
                tr { @for name in *header { th { (name) } } }
                @for row in rows { tr { @for cell in row { td { (line(cell)) } } } }
            }
        },
        Block::Chart { total, bars } => chart(*total, bars),
    }
}

fn line(line: &Line) -> Markup {
    html! {
        @for part in &line.0 {
            @let text = printable(&part.to_string());
            @match part {
                Span::Code(_) => { code { (text) } },
                Span::Strong(_) => { strong { (text) } },
                Span::State(indicator, _) => { span class=(indicator.class()) { (text) } },
                Span::Time(_) => { time { (text) } },
                Span::Text(_) | Span::Quote(_) | Span::Detail(_) | Span::Since { .. } | Span::Volatile(_) => (text),
            }
        }
    }
}

/// Positions are percentages and text sizes are pixels, so that the chart fills any screen's width and stays readable.
fn chart(total: Duration, bars: &[Bar]) -> Markup {
    let height = AXIS_HEIGHT + ROW_HEIGHT * bars.len();
    let percent = |permille: usize| format!("{}.{}%", permille / 10, permille % 10);
    html! {
        svg width="100%" height=(height) role="img" aria-label="Durations on a time axis" {
            @for (x, anchor, at) in [("0%", "start", Duration::ZERO), ("50%", "middle", total / 2), ("100%", "end", total)] {
                line.grid x1=(x) x2=(x) y1=(AXIS_HEIGHT) y2=(height) {}
                text x=(x) y="12" text-anchor=(anchor) { (duration(at)) }
            }
            @for (bar, top) in bars.iter().zip((AXIS_HEIGHT..).step_by(ROW_HEIGHT)) {
                @let (start, length) = bar.extent(total, 1000, 5);
                text x="0" y=(top + 13) { (printable(&bar.name)) }
                text x="100%" y=(top + 13) text-anchor="end" { (printable(&bar.caption)) }
                rect class=(bar.indicator.class()) x=(percent(start)) y=(top + 17) width=(percent(length)) height="8" rx="2" {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_becomes_markup() {
        assert_eq!(line(&"<b a=\"\">&".into()).into_string(), "&lt;b a=&quot;&quot;&gt;&amp;");
        assert_eq!(line(&"a\u{202e}b\nc\u{61c}d".into()).into_string(), "a b c d");
    }
}
