//! Drafts resources of the kinds that declare their own keys. The agents report them in the manifest's form.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::diagnostics::alike::{self, Claim, Kinship, claim, kinship};
use mesh_core::diagnostics::{Sight, Thing};
use mesh_core::kinds::{Declared, FIELDS, keys_of};
use mesh_core::manifest::keys::{Kind, Written};

use super::{Pair, text};

type Keys = BTreeMap<String, Written>;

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
    pub resource: Declared,
    /// Those that were found: the others keep their defaults.
    keys: Keys,
}

impl<'a> Found<'a> {
    pub fn from_pair(pair: &Pair<'a>) -> Self {
        let mut found = Self::default();
        for field in FIELDS {
            let kind = field.key;
            let things = |of: &'a BTreeMap<String, Sight<Vec<Thing>>>| {
                of.get(kind).map_or(&[][..], |seen| seen.seen().as_slice())
            };
            let (here, there) = (things(&pair.here.declared), things(&pair.there.declared));
            let mut others = Vec::new();
            let mut own = Vec::new();
            for thing in here {
                let Some(resource) = Declared::read(kind, &thing.keys) else { continue };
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

    fn pair_up(&mut self, pair: &Pair<'a>, kind: &str, own: Vec<(&'a Thing, Declared)>, there: &'a [Thing]) {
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
            match Declared::read(kind, &keys) {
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
    let lists_regions = |key: &str| {
        keys_of(kind)
            .and_then(|record| record.field(key))
            .is_some_and(|field| matches!(field.kind, Kind::List(Kind::Name)))
    };
    let mut keys = here.clone();
    for (key, value) in &mut keys {
        match value {
            Written::ByRegion(regions) => {
                let primary =
                    regions.iter().find(|(region, _)| region.as_str() == pair.primary).map(|(_, own)| own.clone());
                if let Some(Written::ByRegion(others)) = there.get(key) {
                    regions.extend(others.iter().map(|(region, own)| (region.clone(), sized(own, primary.as_ref()))));
                }
                regions.retain(|region, _| is_of_pair(region.as_str()));
            }
            Written::Texts(regions) if lists_regions(key) => regions.retain(|region| is_of_pair(region)),
            Written::Text(_) | Written::Number(_) | Written::Texts(_) | Written::ByName(_) => {}
        }
    }
    keys
}

/// A record with the numbers of another one.
fn sized(own: &Written, like: Option<&Written>) -> Written {
    let (Written::ByName(keys), Some(Written::ByName(like))) = (own, like) else { return own.clone() };
    let numbers = like.iter().filter(|(_, value)| matches!(value, Written::Number(_)));
    Written::ByName(keys.iter().chain(numbers).map(|(key, value)| (key.clone(), value.clone())).collect())
}

/// The entry of a manifest.
pub fn yaml(pair: &Pair<'_>, name: &str, entry: &Entry<'_>) -> String {
    let kind = entry.resource.key();
    let mut out = format!("  - name: {name}\n    {kind}:\n");
    for field in keys_of(kind).map_or(&[][..], |record| record.fields) {
        match (entry.keys.get(field.key), field.kind) {
            (Some(Written::ByRegion(regions)), Kind::Regions(of)) => {
                out.push_str(&format!("      {}:\n", field.key));
                out.extend(
                    regions.iter().map(|(region, value)| format!("        {region}:{}", of_region(pair, of, value))),
                );
            }
            (Some(value), of) => out.push_str(&format!("      {}: {}\n", field.key, scalar(&of, value))),
            (None, _) => {}
        }
    }
    out
}

/// The YAML that follows a region's name.
fn of_region(pair: &Pair<'_>, kind: &Kind, value: &Written) -> String {
    let (Kind::Record(record), Written::ByName(keys)) = (kind, value) else {
        return format!(" {}\n", scalar(kind, value));
    };
    let mut out = "\n".to_owned();
    for (field, value) in record.fields.iter().filter_map(|field| Some((field, keys.get(field.key)?))) {
        if matches!(value, Written::Number(_)) {
            let note = format!("While this region is active; the number is that of {} now.", pair.primary);
            out.push_str(&text::comment(10, &note));
        }
        out.push_str(&format!("          {}: {}\n", field.key, scalar(&field.kind, value)));
    }
    out
}

fn scalar(kind: &Kind, value: &Written) -> String {
    match value {
        Written::Text(text) => text::scalar(text),
        Written::Number(number) if matches!(kind, Kind::Percent) => format!("{number}%"),
        Written::Number(number) => number.to_string(),
        Written::Texts(texts) => {
            format!("[{}]", texts.iter().map(|text| text::scalar(text)).collect::<Vec<_>>().join(", "))
        }
        // No kind that is drafted here has maps this deep.
        Written::ByRegion(_) | Written::ByName(_) => text::blank("its keys"),
    }
}
