//! JSON and text, as the AWS command line prints them.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::ser::{PrettyFormatter, Serializer};
use serde_json::{Map, Value};

use super::Failed;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Output {
    Json,
    Text,
}

impl Output {
    pub(super) fn named(name: &str) -> Result<Self, Failed> {
        match name {
            "json" => Ok(Self::Json),
            "text" => Ok(Self::Text),
            _ => Err(Failed::Usage(format!("aws: the agent's own `aws` prints json and text, not {name}"))),
        }
    }

    /// The output format that applies without `--output`.
    pub(super) fn configured() -> Result<Self, Failed> {
        std::env::var("AWS_DEFAULT_OUTPUT").map_or(Ok(Self::Json), |name| Self::named(&name))
    }
}

pub(super) fn write(value: &Value, output: Output) -> Result<String, Failed> {
    match output {
        Output::Json => {
            let mut out = Vec::new();
            let mut serializer = Serializer::with_formatter(&mut out, PrettyFormatter::with_indent(b"    "));
            let written = value.serialize(&mut serializer).map_err(|error| error.to_string());
            let text = written.and_then(|()| String::from_utf8(out).map_err(|error| error.to_string()));
            text.map(|text| format!("{text}\n")).map_err(Failed::Other)
        }
        Output::Text => {
            let mut out = String::new();
            text(&mut out, value, None, None);
            Ok(out)
        }
    }
}

/// `name`: the member that this is. `columns`: those of the list that it is in.
fn text(out: &mut String, value: &Value, name: Option<&str>, columns: Option<&BTreeSet<&str>>) {
    match value {
        Value::Object(members) => object(out, members, name, columns),
        Value::Array(items) if items.iter().any(Value::is_object) => {
            let members = items.iter().filter_map(Value::as_object).flatten();
            let columns: BTreeSet<&str> =
                members.filter(|(_, value)| is_single(value)).map(|(key, _)| key.as_str()).collect();
            items.iter().for_each(|item| text(out, item, name, Some(&columns)));
        }
        Value::Array(items) => {
            let (single, others): (Vec<&Value>, Vec<&Value>) = items.iter().partition(|item| is_single(item));
            let words: Vec<String> = single.into_iter().map(word).collect();
            match name {
                Some(name) => {
                    words.iter().for_each(|word| out.push_str(&format!("{}\t{word}\n", name.to_uppercase())));
                }
                None if words.is_empty() => {}
                None => out.push_str(&format!("{}\n", words.join("\t"))),
            }
            others.into_iter().for_each(|item| text(out, item, name, None));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            out.push_str(&format!("{}\n", word(value)));
        }
    }
}

/// One line with its single values, sorted by name; then its lists and structures.
fn object(out: &mut String, members: &Map<String, Value>, name: Option<&str>, columns: Option<&BTreeSet<&str>>) {
    let own: BTreeSet<&str> =
        members.iter().filter(|(_, value)| is_single(value)).map(|(key, _)| key.as_str()).collect();
    let columns = columns.unwrap_or(&own);
    let mut line: Vec<String> = name.filter(|_| !columns.is_empty()).map(str::to_uppercase).into_iter().collect();
    line.extend(columns.iter().map(|column| members.get(*column).map(word).unwrap_or_default()));
    if !line.is_empty() {
        out.push_str(&format!("{}\n", line.join("\t")));
    }
    let others: BTreeSet<&String> = members.keys().filter(|key| !columns.contains(key.as_str())).collect();
    for key in others {
        if let Some(value) = members.get(key) {
            text(out, value, Some(key.as_str()), None);
        }
    }
}

fn is_single(value: &Value) -> bool {
    !value.is_array() && !value.is_object()
}

/// As Python writes it.
fn word(value: &Value) -> String {
    match value {
        Value::Null => "None".to_owned(),
        Value::Bool(true) => "True".to_owned(),
        Value::Bool(false) => "False".to_owned(),
        Value::String(text) => text.clone(),
        Value::Number(_) | Value::Array(_) | Value::Object(_) => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_has_a_line_for_each_structure_and_tabs_between_its_values() {
        for (value, expected) in [
            (json!("Enabled"), "Enabled\n"),
            (json!(null), "None\n"),
            (json!(true), "True\n"),
            (json!(["a", 1, null]), "a\t1\tNone\n"),
            (json!([]), ""),
            (json!({}), ""),
            (json!([["a", "b"], ["c", "d"]]), "a\tb\nc\td\n"),
            (json!({ "b": 1, "a": "x", "list": ["y", "z"] }), "x\t1\nLIST\ty\nLIST\tz\n"),
            (
                json!({ "Tables": [{ "Name": "t", "Size": 1 }, { "Name": "u", "Key": { "K": "v" } }] }),
                "TABLES\tt\t1\nTABLES\tu\t\nKEY\tv\n",
            ),
        ] {
            assert_eq!(write(&value, Output::Text), Ok(expected.to_owned()), "{value}");
        }
    }

    #[test]
    fn json_is_indented_by_four() {
        let written = write(&json!({ "a": [1], "b": [] }), Output::Json);
        assert_eq!(written, Ok("{\n    \"a\": [\n        1\n    ],\n    \"b\": []\n}\n".to_owned()));
    }
}
