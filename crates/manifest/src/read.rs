//! Checks the YAML tree against the schema, and turns it into the JSON that `serde` maps to the types.
//!
//! Everything that is wrong is reported. A value with anything wrong in it is left out, but the lists and records of the
//! top level keep their readable members, so that the core's rules can still check those.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::model::ids::Name;
use serde_json::{Map, Value, json};

use crate::diagnostic::Diagnostics;
use crate::node::{Data, Key, Node};
use crate::place::Place;
use crate::schema::{Kind, Schema};
use crate::suggest::nearest;

mod leaf;

pub(crate) use leaf::{described, example};
use leaf::{quoted, scalar};

/// Where the values are in the file.
#[derive(Default)]
pub(crate) struct Positions {
    pub places: BTreeMap<String, Place>,
    /// For each top-level list, the indices of its readable entries.
    kept: BTreeMap<String, Vec<usize>>,
}

impl Positions {
    /// `checks[0].name` of the manifest, as a path of the file, where entries may have been left out.
    pub fn original_path(&self, path: &str) -> String {
        let moved = || {
            let (list, rest) = path.split_once('[')?;
            let (number, rest) = rest.split_once(']')?;
            let original = self.kept.get(list)?.get(number.parse::<usize>().ok()?)?;
            Some(format!("{list}[{original}]{rest}"))
        };
        moved().unwrap_or_else(|| path.to_owned())
    }
}

struct Reader<'a> {
    found: &'a mut Diagnostics,
    positions: Positions,
}

/// `None` if the name or the regions are missing.
pub(crate) fn manifest(root: &Node, found: &mut Diagnostics) -> Option<(Value, Positions)> {
    let Data::Map(entries) = &root.data else {
        found.add(root.place, "", "no keys stand here", "a manifest begins with `apiVersion: mesh/v1`");
        return None;
    };
    let mut reader = Reader { found, positions: Positions::default() };
    Some((reader.record(Schema::manifest(), entries, root.place, "")?, reader.positions))
}

impl Reader<'_> {
    fn value(&mut self, schema: Schema, node: &Node, place: Place, path: &str) -> Option<Value> {
        self.positions.places.insert(path.to_owned(), place);
        let (kind, before) = (schema.kind(), self.found.len());
        let value = match (kind, &node.data) {
            (Kind::List(of), Data::List(items)) => Some(self.list(of, schema.has_unique_items(), items, path)),
            (Kind::Regions(of), Data::Map(entries)) => Some(self.map(of, true, entries, path)),
            (Kind::Names(of), Data::Map(entries)) => Some(self.map(of, false, entries, path)),
            (Kind::Record, Data::Map(entries)) => self.record(schema, entries, place, path),
            (_, Data::Scalar { text, plain }) => {
                scalar(schema, text, *plain).map_err(|(message, hint)| self.found.add(place, path, message, hint)).ok()
            }
            (_, Data::List(_)) => self.wrong_type(schema, "a list", place, path),
            (_, Data::Map(_)) => self.wrong_type(schema, "a map", place, path),
        };
        let has_parts = || kind == Kind::Record || matches!(kind, Kind::List(of) if of.kind() == Kind::Record);
        value.filter(|_| self.found.len() == before || is_top_level(path) && has_parts())
    }

    fn wrong_type(&mut self, schema: Schema, given: &str, place: Place, path: &str) -> Option<Value> {
        let message = format!("{given} stands here, {} is needed", described(schema));
        self.found.add(place, path, message, format!("like {}", example(schema)));
        None
    }

    fn list(&mut self, of: Schema, unique: bool, items: &[Node], path: &str) -> Value {
        let (mut values, mut kept, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
        for (i, item) in items.iter().enumerate() {
            let path = format!("{path}[{i}]");
            let Some(value) = self.value(of, item, item.place, &path) else { continue };
            if let Some(text) = value.as_str().filter(|text| unique && !seen.insert((*text).to_owned())) {
                self.found.add(item.place, &path, format!("{text:?} stands here twice"), "drop one");
            }
            values.push(value);
            kept.push(i);
        }
        if is_top_level(path) {
            self.positions.kept.insert(path.to_owned(), kept);
        }
        values.into()
    }

    fn map(&mut self, of: Schema, by_region: bool, entries: &[(Key, Node)], path: &str) -> Value {
        let (noun, described, hint) =
            if by_region { ("region", "region name", "like us-east-1") } else { ("name", "name", "like maip-api") };
        let (mut values, mut seen) = (Map::new(), BTreeMap::new());
        for (key, node) in entries {
            let path = joined(path, &key.text);
            let first = *seen.entry(&key.text).or_insert(key.place);
            if first != key.place {
                self.found.add(key.place, &path, format!("this {noun} stands here twice"), first_at(first));
            } else if let Err(error) = Name::new(key.text.as_str()) {
                self.found.add(key.place, &path, format!("no {described}: it {}", error.rule), hint);
            } else if let Some(value) = self.value(of, node, place_of_value(key, node), &path) {
                values.insert(key.text.clone(), value);
            }
        }
        values.into()
    }

    /// `None` if a required key has no value.
    fn record(&mut self, record: Schema, entries: &[(Key, Node)], place: Place, path: &str) -> Option<Value> {
        let (mut values, mut seen) = (Map::new(), BTreeMap::new());
        for (key, node) in entries {
            let path = joined(path, &key.text);
            let Some(field) = record.field(&key.text) else {
                self.unknown_key(record, key, &path);
                continue;
            };
            let first = *seen.entry(field.key).or_insert(key.place);
            if first != key.place {
                self.found.add(key.place, &path, "this key stands here twice", first_at(first));
            } else if let Some(value) = self.value(field.schema, node, place_of_value(key, node), &path) {
                values.insert(key.text.clone(), value);
            }
        }
        self.keys_together(record, &seen, place, path);
        let mut absent = record.fields();
        absent.retain(|field| !values.contains_key(field.key));
        for field in &absent {
            let path = joined(path, field.key);
            if field.required && !seen.contains_key(field.key) {
                let hint = format!("add `{}: {}`. {}", field.key, example(field.schema), field.doc);
                self.found.add(place, &path, "this key is missing", hint);
            }
            let default = || scalar(field.schema, &field.schema.default_text()?, true).ok();
            let value = if field.required { placeholder(&path) } else { default() };
            values.extend(value.map(|value| (field.key.to_owned(), value)));
        }
        absent.iter().all(|field| !field.required || values.contains_key(field.key)).then(|| values.into())
    }

    fn unknown_key(&mut self, record: Schema, key: &Key, path: &str) {
        if self.found.is_full() {
            return;
        }
        let hint = match nearest(&key.text, record.keys()) {
            Some(word) => format!("did you mean `{word}`?"),
            None => format!("known here: {}", record.keys().join(", ")),
        };
        self.found.add(key.place, path, "this key is unknown", hint);
    }

    /// The rules about which keys of a record go together.
    fn keys_together(&mut self, record: Schema, seen: &BTreeMap<&str, Place>, place: Place, path: &str) {
        let one_of = record.one_of();
        if !one_of.is_empty() && !one_of.iter().any(|key| seen.contains_key(key)) {
            self.found.add(place, path, format!("one of {} is needed", quoted(&one_of)), "add exactly one");
        }
        for keys in [one_of, record.at_most_one()] {
            if let Some(second) = keys.iter().filter_map(|key| seen.get(key)).nth(1) {
                self.found.add(*second, path, format!("only one of {} may stand here", quoted(&keys)), "keep one");
            }
        }
        for (key, place) in seen {
            for needed in record.needed_by(key).iter().filter(|needed| !seen.contains_key(needed.key)) {
                let hint = format!("add `{}: {}`, or drop `{key}`", needed.key, example(needed.schema));
                self.found.add(*place, path, format!("`{key}` needs `{}` beside it", needed.key), hint);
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
fn place_of_value(key: &Key, node: &Node) -> Place {
    match &node.data {
        Data::Scalar { .. } => node.place,
        Data::List(_) | Data::Map(_) => key.place,
    }
}

fn joined(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

fn first_at(place: Place) -> String {
    format!("the first is in line {}", place.line)
}
