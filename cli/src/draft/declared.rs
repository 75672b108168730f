//! Drafts resources of the kinds that declare their own keys. The agents report them in the manifest's form.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::diagnostics::matching::{self, NameMatch, Ownership, name_match, ownership};
use mesh_core::diagnostics::{DiscoveredResource, ResourceListing};
use mesh_core::kinds::{FieldMap, KEYS, ResourceSpec};
use mesh_manifest::reference::keys_of;
use mesh_manifest::schema::{Field, Kind, Scalar, Schema};
use serde_json::Value;

use super::{DraftScope, text};

#[derive(Default)]
pub struct MatchedResources<'a> {
    pub entries: Vec<MatchedResource<'a>>,
    /// Why the writer cannot be determined, one sentence per reason.
    pub ambiguities: Vec<String>,
    /// The resources that may not belong to the service, by kind.
    pub others: Vec<(&'static str, Vec<&'a str>)>,
    /// Comments about resources without a counterpart in the other region.
    pub notes: String,
}

pub struct MatchedResource<'a> {
    /// The resource's name in AWS.
    pub name: &'a str,
    pub resource: ResourceSpec,
    /// Those that were found: the others keep their defaults.
    keys: FieldMap,
}

impl<'a> MatchedResources<'a> {
    pub fn from_scope(scope: &DraftScope<'a>) -> Self {
        let mut result = Self::default();
        for &kind in KEYS {
            let discovered_resources = |by_kind: &'a BTreeMap<String, ResourceListing<Vec<DiscoveredResource>>>| {
                by_kind.get(kind).map_or(&[][..], |listing| listing.items().as_slice())
            };
            let (in_primary, in_standby) =
                (discovered_resources(&scope.in_primary.resources), discovered_resources(&scope.in_standby.resources));
            let mut others = Vec::new();
            let mut owned = Vec::new();
            for discovered in in_primary {
                let Some(resource) = ResourceSpec::from_fields(kind, &discovered.keys) else { continue };
                let names = resource.names().into_values().chain([discovered.name.clone()]);
                let claims: Vec<Ownership> =
                    names.map(|name| ownership(scope.service, scope.explicit, &name, &BTreeMap::new())).collect();
                let belongs_to_service = claims.iter().any(|claim| matches!(claim, Ownership::Owned(_)));
                let is_possible = claims.contains(&Ownership::Possible);
                // A similar name is not enough to take over a resource that may be another service's, and a mere
                // mention of the name is not enough to scale one.
                let is_named_after = name_match(scope.service, &discovered.name) >= NameMatch::Prefix;
                if belongs_to_service || is_named_after && !resource.is_exclusive() {
                    owned.push((discovered, resource));
                    continue;
                }
                others.push(discovered.name.as_str());
                if is_possible && resource.is_promoted() {
                    result.ambiguities.push(format!(
                        "{kind} {} may belong to {} or to another service, so it is left out: import again with `--resource {}` if it belongs \
                         to the service",
                        discovered.name, scope.service, discovered.name
                    ));
                }
            }
            result.others.push((kind, others));
            result.pair_up(scope, kind, owned, in_standby);
        }
        result
    }

    fn pair_up(
        &mut self,
        scope: &DraftScope<'a>,
        kind: &str,
        owned: Vec<(&'a DiscoveredResource, ResourceSpec)>,
        in_standby: &'a [DiscoveredResource],
    ) {
        let names: BTreeSet<String> =
            owned.iter().map(|(discovered, _)| &discovered.name).chain(scope.explicit).cloned().collect();
        let in_primary: Vec<&str> = owned.iter().map(|(discovered, _)| discovered.name.as_str()).collect();
        let counterparts: Vec<&str> = in_standby.iter().map(|discovered| discovered.name.as_str()).collect();
        let matches = matching::pair_resources(scope.service, &names, &in_primary, &counterparts);
        let counterpart = |name: &str| {
            let (_, counterpart) = matches.pairs.iter().find(|(primary_name, _)| *primary_name == name)?;
            in_standby.iter().find(|discovered| discovered.name == *counterpart)
        };
        for (discovered, resource) in owned {
            // A resource that all regions share is fully visible from each of them.
            let other = if resource.global_name().is_some() || resource.is_multi_writer() {
                Some(discovered)
            } else {
                counterpart(&discovered.name)
            };
            let keys = other.map(|other| merge_keys(scope, kind, &discovered.keys, &other.keys)).unwrap_or_default();
            match ResourceSpec::from_fields(kind, &keys) {
                Some(resource) if resource.names().len() == 2 => {
                    self.entries.push(MatchedResource { name: &discovered.name, resource, keys });
                }
                Some(_) | None => {
                    let name = &discovered.name;
                    let note = match matches
                        .ambiguous
                        .iter()
                        .find(|(primary_name, candidates)| primary_name == name && !candidates.is_empty())
                    {
                        Some((_, candidates)) => {
                            format!("{kind} {name}: which of these belongs to it? {}", candidates.join(", "))
                        }
                        None => {
                            format!("{kind} {name}: no counterpart in {} can be identified by its name", scope.standby)
                        }
                    };
                    self.notes.push_str(&text::comment(2, &note));
                    if resource.is_promoted() {
                        self.ambiguities.push(format!(
                            "{kind} {} has nothing in {}: add the region to it",
                            discovered.name, scope.standby
                        ));
                    }
                }
            }
        }
    }

    /// Is this DB cluster one that an entry moves?
    pub fn contains_cluster(&self, region: &str, cluster: &str) -> bool {
        self.entries.iter().filter(|entry| entry.resource.is_promoted()).any(|entry| {
            entry
                .resource
                .names()
                .into_iter()
                .any(|(resource_region, name)| resource_region.as_str() == region && name == cluster)
        })
    }
}

/// Merges the keys of two regions' resources into one entry. The standby gets the sizes that the primary has now.
fn merge_keys(scope: &DraftScope<'_>, kind: &str, in_primary: &FieldMap, in_standby: &FieldMap) -> FieldMap {
    let is_in_scope = |region: &str| [scope.primary, scope.standby].contains(&region);
    let mut keys = in_primary.clone();
    for field in keys_of(kind).into_iter().flat_map(Schema::fields) {
        match (keys.get_mut(field.key), field.schema.kind()) {
            (Some(Value::Object(regions)), Kind::Regions(_)) => {
                let primary = regions.get(scope.primary).cloned();
                if let Some(Value::Object(others)) = in_standby.get(field.key) {
                    regions.extend(
                        others.iter().map(|(region, owned)| (region.clone(), with_sizes_from(owned, primary.as_ref()))),
                    );
                }
                regions.retain(|region, _| is_in_scope(region));
            }
            (Some(Value::Array(regions)), Kind::List(item_schema))
                if item_schema.kind() == Kind::Scalar(Scalar::Name) =>
            {
                regions.retain(|region| region.as_str().is_some_and(is_in_scope));
            }
            _ => {}
        }
    }
    keys
}

/// A record with the numbers of another one.
fn with_sizes_from(owned: &Value, template: Option<&Value>) -> Value {
    let (Value::Object(keys), Some(Value::Object(template))) = (owned, template) else { return owned.clone() };
    let numbers = template.iter().filter(|(_, value)| value.is_number());
    Value::Object(keys.iter().chain(numbers).map(|(key, value)| (key.clone(), value.clone())).collect())
}

/// The entry of a manifest.
pub fn yaml(scope: &DraftScope<'_>, name: &str, entry: &MatchedResource<'_>) -> String {
    let kind = entry.resource.key();
    let mut out = format!("  - name: {name}\n    {kind}:\n");
    for (field, value) in keys_of(kind).into_iter().flat_map(|record| populated_fields(record, &entry.keys)) {
        match (value, field.schema.kind()) {
            (Value::Object(regions), Kind::Regions(item_schema)) => {
                out.push_str(&format!("      {}:\n", field.key));
                out.extend(
                    regions.iter().map(|(region, value)| {
                        format!("        {region}:{}", render_region(scope, item_schema, value))
                    }),
                );
            }
            _ => out.push_str(&format!("      {}: {}\n", field.key, scalar(field.schema, value))),
        }
    }
    out
}

/// The YAML that follows a region's name.
fn render_region(scope: &DraftScope<'_>, schema: Schema, value: &Value) -> String {
    let (Kind::Record, Value::Object(keys)) = (schema.kind(), value) else {
        return format!(" {}\n", scalar(schema, value));
    };
    let mut out = "\n".to_owned();
    for (field, value) in populated_fields(schema, keys) {
        if value.is_number() {
            let note = format!("While this region is active; the number is that of {} now.", scope.primary);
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
        Value::Object(_) | Value::Null => text::placeholder("its keys"),
    }
}

/// The keys that have a value, in the order of the schema.
fn populated_fields(record: Schema, keys: &FieldMap) -> impl Iterator<Item = (Field, &Value)> {
    let is_empty = |value: &Value| value.is_null() || value.as_object().is_some_and(FieldMap::is_empty);
    let fields = record.fields().into_iter();
    fields.filter_map(|field| Some((field, keys.get(field.key)?))).filter(move |(_, value)| !is_empty(value))
}
