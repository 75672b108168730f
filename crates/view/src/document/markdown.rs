//! A document as Markdown, for a post-mortem in a wiki or a pull request.
//!
//! External text is put in code spans, so that no renderer treats it as markup or a link.

use super::{Block, Line, ListItem, Span, chart};
use crate::text::printable;

pub fn write(title: &str, blocks: &[Block]) -> String {
    format!("# {}\n\n{}", escape(title), blocks.iter().map(block).collect::<Vec<_>>().join("\n"))
}

fn block(block: &Block) -> String {
    match block {
        Block::Heading(text) => format!("## {}\n", line(text)),
        Block::Paragraph(text) => line(text) + "\n",
        Block::List(entries) => entries.iter().map(entry).collect(),
        Block::Table { header, rows, .. } => {
            let row = |row: &Vec<Line>| format!("| {} |\n", row.iter().map(cell).collect::<Vec<_>>().join(" | "));
            let rows: String = rows.iter().map(row).collect();
            format!("| {} |\n|{}\n{rows}", header.join(" | "), "---|".repeat(header.len()))
        }
        Block::Chart { total, bars } => format!("```text\n{}```\n", chart(*total, bars)),
    }
}

fn entry(entry: &ListItem) -> String {
    let label = entry.label.map(|label| format!("**{label}** ")).unwrap_or_default();
    let remediations = entry
        .remediations
        .iter()
        .map(|remediation| format!("  - {}: {}\n", escape(&remediation.description), code(&remediation.command)));
    format!("- {label}{}\n{}", line(&entry.line), remediations.collect::<String>())
}

fn line(line: &Line) -> String {
    let span = |span: &Span| match span {
        Span::Quote(text) | Span::Code(text) => code(text),
        Span::Strong(text) => format!("**{}**", escape(text)),
        Span::Text(text) | Span::Detail(text) | Span::State(_, text) | Span::Volatile(text) => escape(text),
        Span::Time(_) | Span::Since { .. } => span.to_string(),
    };
    line.0.iter().map(span).collect()
}

/// A code span that nothing in `text` can end.
fn code(text: &str) -> String {
    let text = printable(text.trim());
    let mut longest = 0;
    let mut run_length = 0;
    for char in text.chars() {
        run_length = if char == '`' { run_length + 1 } else { 0 };
        longest = longest.max(run_length);
    }
    let fence = "`".repeat(longest + 1);
    // A span that begins or ends with a backquote needs a space there, which readers drop.
    let pad = if text.starts_with('`') || text.ends_with('`') { " " } else { "" };
    if text.is_empty() { String::new() } else { format!("{fence}{pad}{text}{pad}{fence}") }
}

/// In a table, `|` ends the cell even inside a code span.
fn cell(text: &Line) -> String {
    line(text).replace('|', "\\|")
}

/// Escapes a text of ours that contains an external name.
fn escape(text: &str) -> String {
    let escaped = |char: char| {
        if char.is_ascii_punctuation() && !",.:;+-/()|'".contains(char) {
            format!("\\{char}")
        } else {
            char.to_string()
        }
    };
    printable(text).chars().map(escaped).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_ends_its_code_span() {
        assert_eq!(code("a `b` c"), "``a `b` c``");
        assert_eq!(code("`x"), "`` `x ``");
        assert_eq!(code("one\n# two"), "`one # two`");
        assert_eq!(cell(&Span::Quote("a|b".to_owned()).into()), "`a\\|b`");
    }
}
