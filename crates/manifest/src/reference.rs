//! The keys as people look them up: `meshctl explain`, and the tables of docs/reference/manifest.md.

use crate::read::{describe, example};
use crate::schema::{Field, Kind, Schema};
use crate::suggest::{nearest, replacement};

/// A key with its place. Lists, and maps by region or by name, add nothing to the path: `resources.rds.instances.instance`.
#[derive(Clone, Debug)]
pub struct Key {
    pub path: String,
    pub field: Field,
    /// Keys above it.
    parents: Vec<Field>,
}

/// What was found for a path or the end of one.
#[derive(Clone, Debug)]
pub enum KeyLookup {
    One(Box<Key>),
    /// Several keys have this ending.
    Several(Vec<String>),
    /// No key matches. These are the nearest, if any.
    None(Vec<String>),
}

/// Every key, each before those below it.
pub fn keys() -> Vec<Key> {
    let mut all = Vec::new();
    collect_keys(Schema::manifest(), &[], &mut all);
    all
}

fn collect_keys(record: Schema, parents: &[Field], all: &mut Vec<Key>) {
    for field in record.fields() {
        let path: Vec<&str> = parents.iter().chain([&field]).map(|field| field.key).collect();
        all.push(Key { path: path.join("."), field, parents: parents.to_vec() });
        if let Some(inner) = field.schema.record() {
            collect_keys(inner, &[parents, &[field]].concat(), all);
        }
    }
}

/// The keys of one kind of resource.
pub fn keys_of(kind: &str) -> Option<Schema> {
    Some(Schema::manifest().field("resources")?.schema.record()?.field(kind)?.schema)
}

/// The key whose path is this one, or ends with it: `sustained` is `policy.sustained`.
pub fn find(query: &str) -> KeyLookup {
    let all = keys();
    if let Some(key) = all.iter().find(|key| key.path == query) {
        return KeyLookup::One(Box::new(key.clone()));
    }
    let end = format!(".{query}");
    let ending: Vec<&Key> = all.iter().filter(|key| key.path.ends_with(&end)).collect();
    match ending.as_slice() {
        [only] => KeyLookup::One(Box::new((*only).clone())),
        [] => KeyLookup::None(suggestions(query, &all)),
        several => KeyLookup::Several(several.iter().map(|key| key.path.clone()).collect()),
    }
}

/// The replacement of a retired key, else the nearest by the whole path, else by its last part.
fn suggestions(query: &str, all: &[Key]) -> Vec<String> {
    let last = query.rsplit('.').next().unwrap_or(query);
    let names = || all.iter().map(|key| key.field.key);
    let renamed = replacement(last, names());
    if renamed.is_none()
        && let Some(path) = nearest(query, all.iter().map(|key| key.path.as_str()))
    {
        return vec![path.to_owned()];
    }
    let Some(word) = renamed.or_else(|| nearest(last, names())) else { return Vec::new() };
    all.iter().filter(|key| key.field.key == word).map(|key| key.path.clone()).collect()
}

impl Key {
    /// The type of its value, in words.
    pub fn kind(&self) -> String {
        describe_type(self.field.schema)
    }

    /// The keys below it, if it has any.
    pub fn fields(&self) -> Vec<Field> {
        self.field.schema.record().map(Schema::fields).unwrap_or_default()
    }

    /// An example of the key, as YAML.
    pub fn example(&self) -> String {
        let mut lines = Lines::default();
        for field in &self.parents {
            lines.add(&format!("{}:", field.key));
            lines.indent += 2;
            lines.enter(field.schema, self.field.key);
        }
        let value = self.field.schema.default_text().unwrap_or_else(|| value(self.field.schema));
        lines.add(&format!("{}: {value}", self.field.key));
        lines.out
    }
}

#[derive(Default)]
struct Lines {
    out: String,
    indent: usize,
    /// The next line begins an entry of a list.
    starts_item: bool,
}

impl Lines {
    fn add(&mut self, text: &str) {
        let dash = if self.starts_item { "- " } else { "" };
        self.out.push_str(&format!("{}{dash}{text}\n", " ".repeat(self.indent)));
        self.indent += dash.len();
        self.starts_item = false;
    }

    /// Writes the lines down to the map that holds a key. `key` is the key that the example shows.
    fn enter(&mut self, schema: Schema, key: &str) {
        match schema.kind() {
            Kind::List(item_schema) => {
                self.starts_item = true;
                let named = item_schema.record().and_then(|record| record.field("name"));
                if named.is_some() && key != "name" {
                    self.add("name: my-name");
                }
                self.enter(item_schema, key);
            }
            Kind::Regions(item_schema) => {
                self.add("us-east-1:");
                self.indent += 2;
                self.enter(item_schema, key);
            }
            Kind::Names(item_schema) => {
                self.add("my-name:");
                self.indent += 2;
                self.enter(item_schema, key);
            }
            Kind::Record | Kind::Scalar(_) => {}
        }
    }
}

/// A value of this kind. A map has the keys that it needs.
fn value(schema: Schema) -> String {
    match schema.kind() {
        Kind::Record => {
            let chosen = schema.one_of().first().copied();
            let mut fields = schema.fields();
            fields.retain(|field| field.required || chosen == Some(field.key));
            if fields.is_empty() {
                fields.extend(schema.fields().first());
            }
            let keys: Vec<String> =
                fields.iter().map(|field| format!("{}: {}", field.key, value(field.schema))).collect();
            format!("{{ {} }}", keys.join(", "))
        }
        Kind::List(item_schema) => format!("[{}]", value(item_schema)),
        Kind::Regions(item_schema) => format!("{{ us-east-1: {} }}", value(item_schema)),
        Kind::Names(item_schema) => format!("{{ my-name: {} }}", value(item_schema)),
        Kind::Scalar(_) => example(schema),
    }
}

fn describe_type(schema: Schema) -> String {
    match schema.kind() {
        Kind::List(item_schema) => format!("a list, each {}", describe_type(item_schema)),
        Kind::Regions(item_schema) => format!("by region, each {}", describe_type(item_schema)),
        Kind::Names(item_schema) => format!("by name, each {}", describe_type(item_schema)),
        Kind::Record => "a map with the keys below".to_owned(),
        Kind::Scalar(_) => describe(schema),
    }
}
