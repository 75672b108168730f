//! Drafts resources of the kinds that declare their own keys. The agents report them in the manifest's form.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::diagnostics::alike::{self, Claim, Kinship, claim, kinship};
use mesh_core::diagnostics::{Sight, Thing};
use mesh_core::kinds::{KEYS, Keys, ResourceSpec};
use mesh_manifest::reference::keys_of;
use mesh_manifest::schema::{Field, Kind, Scalar, Schema};
use serde_json::Value;

use super::{Pair, text};

#[derive(Default)]
pub struct Found<'a> {
    pub entries: Vec<Entry<'a>>,
    /// Why the writer cannot be determined, one sentence per reason.
    pub doubts: Vec<String>,
    /// The resources that may not belong to the service, by kind.
    pub others: Vec<(&'static str, Vec<&'a str>)>,
    /// Comments about resources without a counterpart in the other region.
    pub notes: String,
}

pub struct Entry<'a> {
    /// As AWS has it.
    pub name: &'a str,
    pub resource: ResourceSpec,
    /// Those that were found: the others keep their defaults.
    keys: Keys,
}

impl<'a> Found<'a> {
    pub fn from_pair(pair: &Pair<'a>) -> Self {
        let mut found = Self::default();
        for &kind in KEYS {
            let things = |of: &'a BTreeMap<String, Sight<Vec<Thing>>>| {
                of.get(kind).map_or(&[][..], |seen| seen.seen().as_slice())
            };
            let (here, there) = (things(&pair.here.declared), things(&pair.there.declared));
            let mut others = Vec::new();
            let mut own = Vec::new();
            for thing in here {
                let Some(resource) = ResourceSpec::read(kind, &thing.keys) else { continue };
                let names = resource.names().into_values().chain([thing.name.clone()]);
                let claims: Vec<Claim> =
                    names.map(|name| claim(pair.service, pair.named, &name, &BTreeMap::new())).collect();
                let is_own = claims.iter().any(|claim| matches!(claim, Claim::Own(_)));
                let is_possible = claims.contains(&Claim::Possible);
                // A similar name is not enough to take over a resource that may be another service's, and a mere
                // mention of the name is not enough to scale one.
                let is_named_after = kinship(pair.service, &thing.name) >= Kinship::Longer;
                if is_own || is_named_after && !resource.is_taken() {
                    own.push((thing, resource));
                    continue;
                }
                others.push(thing.name.as_str());
                if is_possible && resource.is_promoted() {
                    found.doubts.push(format!(
                        "{kind} {} may belong to {} or to another service, so it is left out: import again with `--resource {}` if it belongs \
                         to the service",
                        thing.name, pair.service, thing.name
                    ));
                }
            }
            found.others.push((kind, others));
            found.pair_up(pair, kind, own, there);
        }
        found
    }

    fn pair_up(&mut self, pair: &Pair<'a>, kind: &str, own: Vec<(&'a Thing, ResourceSpec)>, there: &'a [Thing]) {
        let names: BTreeSet<String> = own.iter().map(|(thing, _)| &thing.name).chain(pair.named).cloned().collect();
        let here: Vec<&str> = own.iter().map(|(thing, _)| thing.name.as_str()).collect();
        let partners: Vec<&str> = there.iter().map(|thing| thing.name.as_str()).collect();
        let matches = alike::matches(pair.service, &names, &here, &partners);
        let partner = |name: &str| {
            let (_, partner) = matches.pairs.iter().find(|(one, _)| *one == name)?;
            there.iter().find(|thing| thing.name == *partner)
        };
        for (thing, resource) in own {
            // A resource that all regions share is fully visible from each of them.
            let other = if resource.shared().is_some() || resource.is_multi_writer() {
                Some(thing)
            } else {
                partner(&thing.name)
            };
            let keys = other.map(|other| both(pair, kind, &thing.keys, &other.keys)).unwrap_or_default();
            match ResourceSpec::read(kind, &keys) {
                Some(resource) if resource.names().len() == 2 => {
                    self.entries.push(Entry { name: &thing.name, resource, keys });
                }
                Some(_) | None => {
                    let name = &thing.name;
                    let note = match matches.unsure.iter().find(|(one, several)| one == name && !several.is_empty()) {
                        Some((_, several)) => {
                            format!("{kind} {name}: which of these belongs to it? {}", several.join(", "))
                        }
                        None => {
                            format!("{kind} {name}: no counterpart in {} can be identified by its name", pair.standby)
                        }
                    };
                    self.notes.push_str(&text::comment(2, &note));
                    if resource.is_promoted() {
                        self.doubts.push(format!(
                            "{kind} {} has nothing in {}: add the region to it",
                            thing.name, pair.standby
                        ));
                    }
                }
            }
        }
    }

    /// Is this DB cluster one that an entry moves?
    pub fn holds(&self, region: &str, cluster: &str) -> bool {
        self.entries
            .iter()
            .filter(|entry| entry.resource.is_promoted())
            .any(|entry| entry.resource.names().into_iter().any(|(at, name)| at.as_str() == region && name == cluster))
    }
}

/// Merges the keys of two regions' resources into one entry. The standby gets the sizes that the primary has now.
fn both(pair: &Pair<'_>, kind: &str, here: &Keys, there: &Keys) -> Keys {
    let is_of_pair = |region: &str| [pair.primary, pair.standby].contains(&region);
    let mut keys = here.clone();
    for field in keys_of(kind).into_iter().flat_map(Schema::fields) {
        match (keys.get_mut(field.key), field.schema.kind()) {
            (Some(Value::Object(regions)), Kind::Regions(_)) => {
                let primary = regions.get(pair.primary).cloned();
                if let Some(Value::Object(others)) = there.get(field.key) {
                    regions.extend(others.iter().map(|(region, own)| (region.clone(), sized(own, primary.as_ref()))));
                }
                regions.retain(|region, _| is_of_pair(region));
            }
            (Some(Value::Array(regions)), Kind::List(of)) if of.kind() == Kind::Scalar(Scalar::Name) => {
                regions.retain(|region| region.as_str().is_some_and(is_of_pair));
            }
            _ => {}
        }
    }
    keys
}

/// A record with the numbers of another one.
fn sized(own: &Value, like: Option<&Value>) -> Value {
    let (Value::Object(keys), Some(Value::Object(like))) = (own, like) else { return own.clone() };
    let numbers = like.iter().filter(|(_, value)| value.is_number());
    Value::Object(keys.iter().chain(numbers).map(|(key, value)| (key.clone(), value.clone())).collect())
}

/// The entry of a manifest.
pub fn yaml(pair: &Pair<'_>, name: &str, entry: &Entry<'_>) -> String {
    let kind = entry.resource.key();
    let mut out = format!("  - name: {name}\n    {kind}:\n");
    for (field, value) in keys_of(kind).into_iter().flat_map(|record| given(record, &entry.keys)) {
        match (value, field.schema.kind()) {
            (Value::Object(regions), Kind::Regions(of)) => {
                out.push_str(&format!("      {}:\n", field.key));
                out.extend(
                    regions.iter().map(|(region, value)| format!("        {region}:{}", of_region(pair, of, value))),
                );
            }
            _ => out.push_str(&format!("      {}: {}\n", field.key, scalar(field.schema, value))),
        }
    }
    out
}

/// The YAML that follows a region's name.
fn of_region(pair: &Pair<'_>, schema: Schema, value: &Value) -> String {
    let (Kind::Record, Value::Object(keys)) = (schema.kind(), value) else {
        return format!(" {}\n", scalar(schema, value));
    };
    let mut out = "\n".to_owned();
    for (field, value) in given(schema, keys) {
        if value.is_number() {
            let note = format!("While this region is active; the number is that of {} now.", pair.primary);
            out.push_str(&text::comment(10, &note));
        }
        out.push_str(&format!("          {}: {}\n", field.key, scalar(field.schema, value)));
    }
    out
}

fn scalar(schema: Schema, value: &Value) -> String {
    match value {
        Value::String(text) => text::scalar(text),
        Value::Number(number) if schema.kind() == Kind::Scalar(Scalar::Percent) => format!("{number}%"),
        Value::Number(_) | Value::Bool(_) => value.to_string(),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(|item| scalar(schema, item)).collect::<Vec<_>>().join(", "))
        }
        // No kind that is drafted here has maps this deep.
        Value::Object(_) | Value::Null => text::blank("its keys"),
    }
}

/// The keys that have a value, in the order of the schema.
fn given(record: Schema, keys: &Keys) -> impl Iterator<Item = (Field, &Value)> {
    let is_empty = |value: &Value| value.is_null() || value.as_object().is_some_and(Keys::is_empty);
    let fields = record.fields().into_iter();
    fields.filter_map(|field| Some((field, keys.get(field.key)?))).filter(move |(_, value)| !is_empty(value))
}
