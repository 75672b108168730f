//! A document as text for a terminal.

use mesh_core::alerts::Remediation;
use mesh_view::document::{Block, Line, ListItem, Span, chart};
use mesh_view::indicator::Indicator;

use crate::output::TextStyle;
use crate::render::table::Table;

pub fn write(blocks: &[Block], style: TextStyle) -> String {
    let text: String = blocks.iter().map(|item| block(item, style)).collect();
    text.trim_start_matches('\n').to_owned()
}

fn block(block: &Block, style: TextStyle) -> String {
    match block {
        Block::Heading(text) => format!("\n{}\n", line(text, style)),
        Block::Paragraph(text) => line(text, style) + "\n",
        Block::List(entries) => entries.iter().map(|item| entry(item, style)).collect(),
        Block::Table { header, rows, optional_columns } => {
            let mut table = Table::new(header).optional_columns(*optional_columns);
            rows.iter().for_each(|row| table.row(row.iter().map(Line::to_string).collect()));
            table.render("  ", style.width)
        }
        Block::Chart { total, bars } => chart(*total, bars),
    }
}

fn entry(entry: &ListItem, style: TextStyle) -> String {
    let label = entry.label.map(|label| format!("{label:<15} ")).unwrap_or_default();
    format!("  {label}{}\n{}", line(&entry.line, style), remediations(&entry.remediations, "    "))
}

pub fn line(line: &Line, style: TextStyle) -> String {
    let span = |span: &Span| match span {
        Span::Strong(text) => style.bold(text),
        Span::State(indicator, text) => colorize(*indicator, text, style),
        Span::Text(text) | Span::Quote(text) | Span::Code(text) | Span::Detail(text) | Span::Volatile(text) => {
            text.clone()
        }
        Span::Time(_) | Span::Since { .. } => span.to_string(),
    };
    line.0.iter().map(span).collect()
}

fn colorize(indicator: Indicator, text: &str, style: TextStyle) -> String {
    match indicator {
        Indicator::Critical => style.red(text),
        Indicator::Warning | Indicator::Unknown => style.yellow(text),
        Indicator::Ok => style.green(text),
        Indicator::InProgress | Indicator::Pending => text.to_owned(),
    }
}

/// Puts each command on its own line, so that it works when pasted.
pub fn remediations(remediations: &[Remediation], indent: &str) -> String {
    remediations
        .iter()
        .map(|Remediation { description, command }| format!("{indent}{description}:\n{indent}  {command}\n"))
        .collect()
}
