//! The default output of `kubectl get`. The server chooses the columns and formats the cells.

use serde_json::Value;

use super::jsonpath::shown;
use super::state::text;
use super::{items, name};

/// kubectl's space between columns, and its narrowest column including that space.
const PADDING: usize = 3;
const WIDTH_MIN: usize = 6;

pub(super) fn format(answers: Vec<Value>, has_header: bool) -> String {
    let (header, mut rows) = cells(answers);
    if has_header && !rows.is_empty() {
        rows.insert(0, header);
    }
    let widest = |at: usize| rows.iter().filter_map(|row| row.get(at)).map(|cell| cell.chars().count()).max();
    let widths: Vec<usize> = (0..).map_while(widest).map(|width| (width + PADDING).max(WIDTH_MIN)).collect();
    let mut table = String::new();
    for row in &rows {
        let Some((last, others)) = row.split_last() else { continue };
        for (cell, width) in others.iter().zip(&widths) {
            table.push_str(cell);
            table.push_str(&" ".repeat(width.saturating_sub(cell.chars().count())));
        }
        table.push_str(last);
        table.push('\n');
    }
    table
}

/// The header and the rows. If the server does not format tables, the only column is the name.
fn cells(answers: Vec<Value>) -> (Vec<String>, Vec<Vec<String>>) {
    let Some(columns) = answers.first().and_then(|table| table.get("columnDefinitions")?.as_array()) else {
        let names = items(answers).iter().map(|object| vec![name(object).to_owned()]).collect();
        return (vec!["NAME".to_owned()], names);
    };
    // Columns of a higher priority belong to `--output wide`.
    let is_shown = |column: &Value| column.get("priority").and_then(Value::as_u64).unwrap_or_default() == 0;
    let header = columns.iter().filter(|column| is_shown(column)).map(|column| text(column, "/name").to_uppercase());
    let rows = answers.iter().filter_map(|table| table.get("rows")?.as_array()).flatten();
    let rows = rows.filter_map(|row| row.get("cells")?.as_array()).map(|cells| {
        cells.iter().zip(columns).filter(|(_, column)| is_shown(column)).map(|(cell, _)| shown(cell)).collect()
    });
    (header.collect(), rows.collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_table_has_the_servers_columns_without_the_wide_ones() {
        let columns =
            json!([{ "name": "Name" }, { "name": "IP", "priority": 1 }, { "name": "Restarts", "priority": 0 }]);
        let page = |name: &str| json!({ "columnDefinitions": columns, "rows": [{ "cells": [name, "10.0.0.1", 2] }] });
        assert_eq!(format(vec![page("api"), page("worker")], true), "NAME     RESTARTS\napi      2\nworker   2\n");
        assert_eq!(format(vec![page("a")], false), "a     2\n");
    }
}
