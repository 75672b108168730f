//! Checks the YAML tree against the schema, and turns it into the JSON that `serde` maps to the types.
//!
//! Everything that is wrong is reported. A value with anything wrong in it is left out, but the lists and records of the
//! top level keep their readable members, so that the core's rules can still check those.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::model::ids::Name;
use serde_json::{Map, Value, json};

use crate::diagnostic::Diagnostics;
use crate::location::SourceLocation;
use crate::node::{MapKey, Node, NodeData};
use crate::schema::{Kind, Schema};
use crate::suggest::{nearest, replacement};

mod leaf;

pub(crate) use leaf::{describe, example};
use leaf::{quoted, scalar};

/// Where the values are in the file.
#[derive(Default)]
pub(crate) struct Positions {
    pub locations: BTreeMap<String, SourceLocation>,
    /// For each top-level list, the indices of its readable entries.
    kept: BTreeMap<String, Vec<usize>>,
}

impl Positions {
    /// `checks[0].name` of the manifest, as a path of the file, where entries may have been left out.
    pub fn original_path(&self, path: &str) -> String {
        let remap = || {
            let (list, rest) = path.split_once('[')?;
            let (number, rest) = rest.split_once(']')?;
            let original = self.kept.get(list)?.get(number.parse::<usize>().ok()?)?;
            Some(format!("{list}[{original}]{rest}"))
        };
        remap().unwrap_or_else(|| path.to_owned())
    }
}

struct Reader<'a> {
    diagnostics: &'a mut Diagnostics,
    positions: Positions,
}

/// `None` if the name or the regions are missing.
pub(crate) fn manifest(root: &Node, diagnostics: &mut Diagnostics) -> Option<(Value, Positions)> {
    let NodeData::Map(entries) = &root.data else {
        diagnostics.add(root.location, "", "no keys found", "a manifest begins with `apiVersion: mesh/v1`");
        return None;
    };
    let mut reader = Reader { diagnostics, positions: Positions::default() };
    Some((reader.record(Schema::manifest(), entries, root.location, "")?, reader.positions))
}

impl Reader<'_> {
    fn value(&mut self, schema: Schema, node: &Node, location: SourceLocation, path: &str) -> Option<Value> {
        self.positions.locations.insert(path.to_owned(), location);
        let (kind, before) = (schema.kind(), self.diagnostics.len());
        let value = match (kind, &node.data) {
            (Kind::List(item_schema), NodeData::List(items)) => {
                Some(self.list(item_schema, schema.has_unique_items(), items, path))
            }
            (Kind::Regions(item_schema), NodeData::Map(entries)) => Some(self.map(item_schema, true, entries, path)),
            (Kind::Names(item_schema), NodeData::Map(entries)) => Some(self.map(item_schema, false, entries, path)),
            (Kind::Record, NodeData::Map(entries)) => self.record(schema, entries, location, path),
            (_, NodeData::Scalar { text, plain }) => scalar(schema, text, *plain)
                .map_err(|(message, hint)| self.diagnostics.add(location, path, message, hint))
                .ok(),
            (_, NodeData::List(_)) => self.wrong_type(schema, "a list", location, path),
            (_, NodeData::Map(_)) => self.wrong_type(schema, "a map", location, path),
        };
        let has_parts =
            || kind == Kind::Record || matches!(kind, Kind::List(item_schema) if item_schema.kind() == Kind::Record);
        value.filter(|_| self.diagnostics.len() == before || is_top_level(path) && has_parts())
    }

    fn wrong_type(&mut self, schema: Schema, actual: &str, location: SourceLocation, path: &str) -> Option<Value> {
        let message = format!("found {actual}, expected {}", describe(schema));
        self.diagnostics.add(location, path, message, format!("like {}", example(schema)));
        None
    }

    fn list(&mut self, item_schema: Schema, unique: bool, items: &[Node], path: &str) -> Value {
        let (mut values, mut kept, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
        for (i, item) in items.iter().enumerate() {
            let path = format!("{path}[{i}]");
            let Some(value) = self.value(item_schema, item, item.location, &path) else { continue };
            if let Some(text) = value.as_str().filter(|text| unique && !seen.insert((*text).to_owned())) {
                self.diagnostics.add(item.location, &path, format!("duplicate entry {text:?}"), "drop one");
            }
            values.push(value);
            kept.push(i);
        }
        if is_top_level(path) {
            self.positions.kept.insert(path.to_owned(), kept);
        }
        values.into()
    }

    fn map(&mut self, item_schema: Schema, by_region: bool, entries: &[(MapKey, Node)], path: &str) -> Value {
        let (noun, description, hint) =
            if by_region { ("region", "region name", "like us-east-1") } else { ("name", "name", "like shop-api") };
        let (mut values, mut seen) = (Map::new(), BTreeMap::new());
        for (key, node) in entries {
            let path = join_path(path, &key.text);
            let first = *seen.entry(&key.text).or_insert(key.location);
            if first != key.location {
                self.diagnostics.add(key.location, &path, format!("duplicate {noun}"), first_at(first));
            } else if let Err(error) = Name::new(key.text.as_str()) {
                self.diagnostics.add(key.location, &path, format!("no {description}: it {}", error.rule), hint);
            } else if let Some(value) = self.value(item_schema, node, value_location(key, node), &path) {
                values.insert(key.text.clone(), value);
            }
        }
        values.into()
    }

    /// `None` if a required key has no value.
    fn record(
        &mut self,
        record: Schema,
        entries: &[(MapKey, Node)],
        location: SourceLocation,
        path: &str,
    ) -> Option<Value> {
        let (mut values, mut seen) = (Map::new(), BTreeMap::new());
        for (key, node) in entries {
            let path = join_path(path, &key.text);
            let Some(field) = record.field(&key.text) else {
                self.unknown_key(record, key, &path);
                continue;
            };
            let first = *seen.entry(field.key).or_insert(key.location);
            if first != key.location {
                self.diagnostics.add(key.location, &path, "duplicate key", first_at(first));
            } else if let Some(value) = self.value(field.schema, node, value_location(key, node), &path) {
                values.insert(key.text.clone(), value);
            }
        }
        self.check_key_combinations(record, &seen, location, path);
        let mut absent = record.fields();
        absent.retain(|field| !values.contains_key(field.key));
        for field in &absent {
            let path = join_path(path, field.key);
            if field.required && !seen.contains_key(field.key) {
                let hint = format!("add `{}: {}`. {}", field.key, example(field.schema), field.doc);
                self.diagnostics.add(location, &path, "this key is missing", hint);
            }
            let default = || scalar(field.schema, &field.schema.default_text()?, true).ok();
            let value = if field.required { placeholder(&path) } else { default() };
            values.extend(value.map(|value| (field.key.to_owned(), value)));
        }
        absent.iter().all(|field| !field.required || values.contains_key(field.key)).then(|| values.into())
    }

    fn unknown_key(&mut self, record: Schema, key: &MapKey, path: &str) {
        if self.diagnostics.is_full() {
            return;
        }
        let hint = match replacement(&key.text, record.keys()).or_else(|| nearest(&key.text, record.keys())) {
            Some(word) => format!("did you mean `{word}`?"),
            None => format!("known here: {}", record.keys().join(", ")),
        };
        self.diagnostics.add(key.location, path, "this key is unknown", hint);
    }

    /// The rules about which keys of a record go together.
    fn check_key_combinations(
        &mut self,
        record: Schema,
        seen: &BTreeMap<&str, SourceLocation>,
        location: SourceLocation,
        path: &str,
    ) {
        let one_of = record.one_of();
        if !one_of.is_empty() && !one_of.iter().any(|key| seen.contains_key(key)) {
            self.diagnostics.add(location, path, format!("one of {} is needed", quoted(&one_of)), "add exactly one");
        }
        for keys in [one_of, record.at_most_one()] {
            if let Some(second) = keys.iter().filter_map(|key| seen.get(key)).nth(1) {
                self.diagnostics.add(*second, path, format!("only one of {} is allowed", quoted(&keys)), "keep one");
            }
        }
        for (key, location) in seen {
            for needed in record.needed_by(key).iter().filter(|needed| !seen.contains_key(needed.key)) {
                let hint = format!("add `{}: {}`, or drop `{key}`", needed.key, example(needed.schema));
                self.diagnostics.add(*location, path, format!("`{key}` requires `{}`", needed.key), hint);
            }
        }
    }
}

/// Replaces a required value that was reported as wrong or missing, so that the rest of the file is still validated.
fn placeholder(path: &str) -> Option<Value> {
    Some(match path {
        "apiVersion" => json!(""),
        "writer" => json!("multi"),
        "objectives" => json!({ "rto": placeholder("objectives.rto"), "rpo": placeholder("objectives.rpo") }),
        "objectives.rto" => json!(Duration::from_secs(1)),
        "objectives.rpo" => json!(Duration::ZERO),
        "infrastructure.environments" => json!({}),
        _ => return None,
    })
}

fn is_top_level(path: &str) -> bool {
    !path.contains(['.', '['])
}

/// The position of a collection is that of its key, since it begins on the next line. A scalar has its own position.
fn value_location(key: &MapKey, node: &Node) -> SourceLocation {
    match &node.data {
        NodeData::Scalar { .. } => node.location,
        NodeData::List(_) | NodeData::Map(_) => key.location,
    }
}

fn join_path(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

fn first_at(location: SourceLocation) -> String {
    format!("the first is in line {}", location.line)
}
