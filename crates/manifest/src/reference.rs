//! The keys as people look them up: `meshctl explain`, and the tables of docs/manifest.md.

use crate::fields::{Field, Kind, MANIFEST, Presence, Record};
use crate::read::{described, example};
use crate::suggest::nearest;

/// A key with its place. Lists, and maps by region or by name, add nothing to the path: `resources.rds.instances.instance`.
#[derive(Clone, Debug)]
pub struct Key {
    pub path: String,
    pub field: &'static Field,
    /// Keys above it.
    above: Vec<&'static Field>,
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
    below(&MANIFEST, &[], &mut all);
    all
}

fn below(record: &'static Record, above: &[&'static Field], all: &mut Vec<Key>) {
    for field in record.fields {
        let path: Vec<&str> = above.iter().chain([&field]).map(|field| field.key).collect();
        all.push(Key { path: path.join("."), field, above: above.to_vec() });
        if let Some(inner) = record_in(field.kind) {
            below(inner, &[above, &[field]].concat(), all);
        }
    }
}

/// The record that is the value of a key, or a member of that value.
pub fn record_in(kind: Kind) -> Option<&'static Record> {
    match kind {
        Kind::Record(record) => Some(record),
        Kind::List(of) | Kind::Regions(of) | Kind::Names(of) => record_in(*of),
        Kind::Text
        | Kind::Name
        | Kind::Integer { .. }
        | Kind::Boolean
        | Kind::Percent
        | Kind::Decimal
        | Kind::Duration
        | Kind::Seconds
        | Kind::Window
        | Kind::Rule
        | Kind::Word(_) => None,
    }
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
        in_words(self.field.kind)
    }

    /// The keys below it, if it has any.
    pub fn fields(&self) -> &'static [Field] {
        record_in(self.field.kind).map_or(&[][..], |record| record.fields)
    }

    /// An example of the key, as YAML.
    pub fn example(&self) -> String {
        let mut lines = Lines::default();
        for field in &self.above {
            lines.add(&format!("{}:", field.key));
            lines.indent += 2;
            lines.enter(field.kind, self.field.key);
        }
        let value = match self.field.presence {
            Presence::Default(text) if !text.is_empty() => text.to_owned(),
            Presence::Default(_) | Presence::Optional | Presence::Required => value(self.field.kind),
        };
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
    fn enter(&mut self, kind: Kind, key: &str) {
        match kind {
            Kind::List(of) => {
                self.begins = true;
                let named = record_in(*of).and_then(|record| record.field("name"));
                if named.is_some() && key != "name" {
                    self.add("name: my-name");
                }
                self.enter(*of, key);
            }
            Kind::Regions(of) => {
                self.add("us-east-1:");
                self.indent += 2;
                self.enter(*of, key);
            }
            Kind::Names(of) => {
                self.add("my-name:");
                self.indent += 2;
                self.enter(*of, key);
            }
            Kind::Record(_)
            | Kind::Text
            | Kind::Name
            | Kind::Integer { .. }
            | Kind::Boolean
            | Kind::Percent
            | Kind::Decimal
            | Kind::Duration
            | Kind::Seconds
            | Kind::Window
            | Kind::Rule
            | Kind::Word(_) => {}
        }
    }
}

/// A value of this kind. A map has the keys that it needs.
fn value(kind: Kind) -> String {
    match kind {
        Kind::Record(record) => {
            let chosen = record.one_of.first();
            let is_needed = |field: &&Field| {
                matches!(field.presence, Presence::Required) || chosen.is_some_and(|key| *key == field.key)
            };
            let mut shown: Vec<&Field> = record.fields.iter().filter(is_needed).collect();
            if shown.is_empty() {
                shown.extend(record.fields.first());
            }
            let keys: Vec<String> = shown.iter().map(|field| format!("{}: {}", field.key, value(field.kind))).collect();
            format!("{{ {} }}", keys.join(", "))
        }
        Kind::List(of) => format!("[{}]", value(*of)),
        Kind::Regions(of) => format!("{{ us-east-1: {} }}", value(*of)),
        Kind::Names(of) => format!("{{ my-name: {} }}", value(*of)),
        Kind::Text
        | Kind::Name
        | Kind::Integer { .. }
        | Kind::Boolean
        | Kind::Percent
        | Kind::Decimal
        | Kind::Duration
        | Kind::Seconds
        | Kind::Window
        | Kind::Rule
        | Kind::Word(_) => example(kind),
    }
}

fn in_words(kind: Kind) -> String {
    match kind {
        Kind::List(of) => format!("a list, each {}", in_words(*of)),
        Kind::Regions(of) => format!("by region, each {}", in_words(*of)),
        Kind::Names(of) => format!("by name, each {}", in_words(*of)),
        Kind::Record(_) => "a map with the keys below".to_owned(),
        Kind::Text
        | Kind::Name
        | Kind::Integer { .. }
        | Kind::Boolean
        | Kind::Percent
        | Kind::Decimal
        | Kind::Duration
        | Kind::Seconds
        | Kind::Window
        | Kind::Rule
        | Kind::Word(_) => described(kind),
    }
}
