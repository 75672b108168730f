//! The keys as people look them up: `meshctl explain`, and the tables of docs/manifest.md.

use crate::read::{described, example};
use crate::schema::{Field, Kind, Schema};
use crate::suggest::nearest;

/// A key with its place. Lists, and maps by region or by name, add nothing to the path: `resources.rds.instances.instance`.
#[derive(Clone, Debug)]
pub struct Key {
    pub path: String,
    pub field: Field,
    /// Keys above it.
    above: Vec<Field>,
}

/// What was found for a path or the end of one.
#[derive(Clone, Debug)]
pub enum Found {
    One(Box<Key>),
    /// Several keys have this ending.
    Several(Vec<String>),
    /// No key matches. These are the nearest, if any.
    None(Vec<String>),
}

/// Every key, each before those below it.
pub fn keys() -> Vec<Key> {
    let mut all = Vec::new();
    below(Schema::manifest(), &[], &mut all);
    all
}

fn below(record: Schema, above: &[Field], all: &mut Vec<Key>) {
    for field in record.fields() {
        let path: Vec<&str> = above.iter().chain([&field]).map(|field| field.key).collect();
        all.push(Key { path: path.join("."), field, above: above.to_vec() });
        if let Some(inner) = field.schema.record() {
            below(inner, &[above, &[field]].concat(), all);
        }
    }
}

/// The keys of one kind of resource.
pub fn keys_of(kind: &str) -> Option<Schema> {
    Some(Schema::manifest().field("resources")?.schema.record()?.field(kind)?.schema)
}

/// The key whose path is this one, or ends with it: `sustained` is `policy.sustained`.
pub fn find(wanted: &str) -> Found {
    let all = keys();
    if let Some(key) = all.iter().find(|key| key.path == wanted) {
        return Found::One(Box::new(key.clone()));
    }
    let end = format!(".{wanted}");
    let ending: Vec<&Key> = all.iter().filter(|key| key.path.ends_with(&end)).collect();
    match ending.as_slice() {
        [one] => Found::One(Box::new((*one).clone())),
        [] => Found::None(near(wanted, &all)),
        several => Found::Several(several.iter().map(|key| key.path.clone()).collect()),
    }
}

/// By the whole path, else by its last part.
fn near(wanted: &str, all: &[Key]) -> Vec<String> {
    if let Some(path) = nearest(wanted, all.iter().map(|key| key.path.as_str())) {
        return vec![path.to_owned()];
    }
    let last = wanted.rsplit('.').next().unwrap_or(wanted);
    let Some(word) = nearest(last, all.iter().map(|key| key.field.key)) else { return Vec::new() };
    all.iter().filter(|key| key.field.key == word).map(|key| key.path.clone()).collect()
}

impl Key {
    /// The type of its value, in words.
    pub fn kind(&self) -> String {
        in_words(self.field.schema)
    }

    /// The keys below it, if it has any.
    pub fn fields(&self) -> Vec<Field> {
        self.field.schema.record().map(Schema::fields).unwrap_or_default()
    }

    /// An example of the key, as YAML.
    pub fn example(&self) -> String {
        let mut lines = Lines::default();
        for field in &self.above {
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
    begins: bool,
}

impl Lines {
    fn add(&mut self, text: &str) {
        let dash = if self.begins { "- " } else { "" };
        self.out.push_str(&format!("{}{dash}{text}\n", " ".repeat(self.indent)));
        self.indent += dash.len();
        self.begins = false;
    }

    /// Writes the lines down to the map that holds a key. `key` is the key that the example shows.
    fn enter(&mut self, schema: Schema, key: &str) {
        match schema.kind() {
            Kind::List(of) => {
                self.begins = true;
                let named = of.record().and_then(|record| record.field("name"));
                if named.is_some() && key != "name" {
                    self.add("name: my-name");
                }
                self.enter(of, key);
            }
            Kind::Regions(of) => {
                self.add("us-east-1:");
                self.indent += 2;
                self.enter(of, key);
            }
            Kind::Names(of) => {
                self.add("my-name:");
                self.indent += 2;
                self.enter(of, key);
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
            let mut shown = schema.fields();
            shown.retain(|field| field.required || chosen == Some(field.key));
            if shown.is_empty() {
                shown.extend(schema.fields().first());
            }
            let keys: Vec<String> =
                shown.iter().map(|field| format!("{}: {}", field.key, value(field.schema))).collect();
            format!("{{ {} }}", keys.join(", "))
        }
        Kind::List(of) => format!("[{}]", value(of)),
        Kind::Regions(of) => format!("{{ us-east-1: {} }}", value(of)),
        Kind::Names(of) => format!("{{ my-name: {} }}", value(of)),
        Kind::Scalar(_) => example(schema),
    }
}

fn in_words(schema: Schema) -> String {
    match schema.kind() {
        Kind::List(of) => format!("a list, each {}", in_words(of)),
        Kind::Regions(of) => format!("by region, each {}", in_words(of)),
        Kind::Names(of) => format!("by name, each {}", in_words(of)),
        Kind::Record => "a map with the keys below".to_owned(),
        Kind::Scalar(_) => described(schema),
    }
}
