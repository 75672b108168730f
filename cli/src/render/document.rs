//! A document as text for a terminal.

use mesh_core::alerts::Remedy;
use mesh_view::document::{Block, Entry, Line, Span, chart};
use mesh_view::mark::Mark;

use crate::output::Paint;
use crate::render::table::Table;

pub fn write(blocks: &[Block], paint: Paint) -> String {
    let text: String = blocks.iter().map(|one| block(one, paint)).collect();
    text.trim_start_matches('\n').to_owned()
}

fn block(block: &Block, paint: Paint) -> String {
    match block {
        Block::Heading(text) => format!("\n{}\n", line(text, paint)),
        Block::Paragraph(text) => line(text, paint) + "\n",
        Block::List(entries) => entries.iter().map(|one| entry(one, paint)).collect(),
        Block::Table { head, rows, spare } => {
            let mut table = Table::new(head).spare(*spare);
            rows.iter().for_each(|row| table.row(row.iter().map(Line::to_string).collect()));
            table.render("  ", paint.width)
        }
        Block::Chart { total, bars } => chart(*total, bars),
    }
}

fn entry(entry: &Entry, paint: Paint) -> String {
    let label = entry.label.map(|label| format!("{label:<15} ")).unwrap_or_default();
    format!("  {label}{}\n{}", line(&entry.line, paint), remedies(&entry.remedies, "    "))
}

pub fn line(line: &Line, paint: Paint) -> String {
    let span = |span: &Span| match span {
        Span::Strong(text) => paint.bold(text),
        Span::State(mark, text) => marked(*mark, text, paint),
        Span::Text(text) | Span::Quote(text) | Span::Code(text) | Span::Detail(text) | Span::Volatile(text) => {
            text.clone()
        }
        Span::Time(_) | Span::Since { .. } => span.to_string(),
    };
    line.0.iter().map(span).collect()
}

fn marked(mark: Mark, text: &str, paint: Paint) -> String {
    match mark {
        Mark::Bad => paint.red(text),
        Mark::Watch | Mark::Unknown => paint.yellow(text),
        Mark::Good => paint.green(text),
        Mark::Busy | Mark::Later => text.to_owned(),
    }
}

/// Puts each command on its own line, so that it works when pasted.
pub fn remedies(remedies: &[Remedy], indent: &str) -> String {
    remedies.iter().map(|Remedy { does, command }| format!("{indent}{does}:\n{indent}  {command}\n")).collect()
}
