//! Tables that fit the terminal. One that is too wide leaves out its spare columns, then breaks its longest cells into
//! several lines; where that is not enough, the cells of a row follow one another.

use textwrap::core::display_width;

use crate::wrap::{NO_BREAK_SPACE, wrap_text};

const GAP: usize = 2;
/// A column is not made narrower than this: a sentence in it would be a word a line.
const COLUMN_MIN: usize = 16;

pub struct Table {
    header: Vec<String>,
    rows: Vec<Vec<String>>,
    optional_columns: usize,
}

impl Table {
    pub fn new(header: &[&str]) -> Self {
        Self { header: header.iter().map(|cell| (*cell).to_owned()).collect(), rows: Vec::new(), optional_columns: 0 }
    }

    /// The last `columns` are left out where there is no room for them.
    pub fn optional_columns(self, columns: usize) -> Self {
        Self { optional_columns: columns, ..self }
    }

    pub fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells);
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// At most `width` columns wide, unless a single word is wider.
    pub fn render(&self, indent: &str, width: usize) -> String {
        let header: Vec<String> = self.header.iter().map(|cell| cell.to_uppercase()).collect();
        let all: Vec<&Vec<String>> = std::iter::once(&header).chain(&self.rows).collect();
        let available = |columns: usize| width.saturating_sub(indent.len() + GAP * columns.saturating_sub(1));
        let min = self.header.len().saturating_sub(self.optional_columns);
        let fits = |columns: &usize| natural_widths(&all, *columns).iter().sum::<usize>() <= available(*columns);
        let visible = (min..=self.header.len()).rev().find(fits).unwrap_or(min);
        match widths(&all, visible, available(visible)) {
            Some(widths) => all.iter().map(|row| columns(row, &widths, indent)).collect(),
            None => all.iter().map(|row| paragraph(row, visible, indent, width)).collect(),
        }
    }
}

/// The cells one after another; only a long one is broken.
fn paragraph(row: &[String], visible: usize, indent: &str, width: usize) -> String {
    let unbreakable = |cell: &String| match display_width(cell) > width / 2 {
        true => cell.clone(),
        false => cell.replace(' ', NO_BREAK_SPACE),
    };
    let cells: Vec<String> = row.iter().take(visible).map(unbreakable).collect();
    wrap_text(&format!("{indent}{}\n", cells.join("  ")), width).replace(NO_BREAK_SPACE, " ")
}

fn widest(rows: &[&Vec<String>], column: usize, measure: impl Fn(&str) -> usize) -> usize {
    rows.iter().filter_map(|row| row.get(column)).map(|cell| measure(cell)).max().unwrap_or(0)
}

/// The width of each column if no cell is broken.
fn natural_widths(rows: &[&Vec<String>], columns: usize) -> Vec<usize> {
    (0..columns).map(|column| widest(rows, column, display_width)).collect()
}

/// The width of each column; `None` if they do not fit side by side.
fn widths(rows: &[&Vec<String>], columns: usize, available: usize) -> Option<Vec<usize>> {
    let longest_word = |cell: &str| cell.split(' ').map(display_width).max().unwrap_or(0);
    let mut widths = natural_widths(rows, columns);
    let min: Vec<usize> = widths
        .iter()
        .enumerate()
        .map(|(column, width)| widest(rows, column, longest_word).max(COLUMN_MIN).min(*width))
        .collect();
    while widths.iter().sum::<usize>() > available {
        let can_shrink = widths.iter_mut().zip(&min).filter(|(width, min)| **width > **min);
        let (width, _) = can_shrink.max_by_key(|(width, _)| **width)?;
        *width -= 1;
    }
    Some(widths)
}

/// One row; a cell that is wider than its column continues on the lines below.
fn columns(row: &[String], widths: &[usize], indent: &str) -> String {
    let cells: Vec<Vec<String>> = row.iter().zip(widths).map(|(cell, width)| wrap_cell(cell, *width)).collect();
    let height = cells.iter().map(Vec::len).max().unwrap_or(0);
    let line = |nth: usize| {
        let cells = cells.iter().zip(widths).map(|(cell, width)| {
            let text = cell.get(nth).map_or("", String::as_str);
            format!("{text}{}", " ".repeat(width.saturating_sub(display_width(text))))
        });
        format!("{}\n", format!("{indent}{}", cells.collect::<Vec<_>>().join("  ")).trim_end())
    };
    (0..height).map(line).collect()
}

fn wrap_cell(cell: &str, width: usize) -> Vec<String> {
    wrap_text(cell, width).lines().map(|line| line.trim_start().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let mut table = Table::new(&["step", "state", "detail"]);
        table.row(vec!["rds-promote-database".into(), "done".into(), "available, and names no source".into()]);
        table.row(vec!["grant".into(), "-".into(), "every older region is closed".into()]);
        table
    }

    #[test]
    fn a_table_that_fits_has_a_line_for_each_row() {
        let text = table().render("", 80);
        assert_eq!(text.lines().count(), 3, "{text}");
        assert!(text.starts_with("STEP                  STATE  DETAIL\n"), "{text}");
    }

    #[test]
    fn no_line_is_wider_than_the_terminal_and_no_word_is_lost_at_any_width() {
        for width in 30..100 {
            let text = table().render("  ", width);
            assert!(text.lines().all(|line| display_width(line) <= width), "{width}:\n{text}");
            for word in ["rds-promote-database", "done", "available,", "source", "grant", "closed"] {
                assert!(text.contains(word), "{word} at {width}:\n{text}");
            }
        }
    }

    #[test]
    fn where_columns_do_not_fit_the_cells_of_a_row_follow_one_another() {
        let text = table().render("", 34);
        assert!(text.starts_with("STEP  STATE  DETAIL\n"), "{text}");
        assert!(text.contains("\nrds-promote-database  done\n  available, and names no source\n"), "{text}");
        assert!(text.contains("\ngrant  -  every older region is\n       closed\n"), "{text}");
    }

    #[test]
    fn optional_columns_are_dropped_first() {
        let text = table().optional_columns(1).render("", 40);
        assert!(text.starts_with("STEP                  STATE\n") && text.lines().count() == 3, "{text}");
        assert!(table().optional_columns(1).render("", 80).contains("DETAIL"));
    }
}
