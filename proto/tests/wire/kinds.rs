//! Resources of the kinds that declare their own keys. A new kind is among them automatically, and changes no golden file.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::diagnostics::{DiscoveredResource, ResourceListing};
use mesh_core::kinds::{FieldMap, KEYS, ResourceSpec};
use mesh_core::manifest::Resource;
use mesh_core::model::ids::RegionId;
use mesh_core::plan::Action;
use mesh_manifest::reference::keys_of;
use mesh_manifest::schema::{Kind, Scalar, Schema};
use serde_json::{Value, json};

use super::{findings, id};

fn regions() -> [RegionId; 2] {
    [id("us-east-1"), id("us-west-2")]
}

fn value(schema: Schema, nth: u32) -> Value {
    match schema.kind() {
        Kind::Regions(inner) => {
            regions().into_iter().zip(nth..).map(|(region, nth)| (region, value(inner, nth))).collect()
        }
        Kind::List(inner) => json!([value(inner, nth), value(inner, nth + 1)]),
        Kind::Names(inner) => json!({ format!("name.{nth}"): value(inner, nth) }),
        Kind::Record => members(schema, nth).into(),
        Kind::Scalar(Scalar::Integer | Scalar::Percent) => json!(nth),
        Kind::Scalar(Scalar::Boolean) => json!(true),
        Kind::Scalar(Scalar::Enum) => json!(schema.variants().first()),
        Kind::Scalar(Scalar::Duration) => json!(Duration::from_secs(nth.into())),
        // A type that is written otherwise is refused below.
        Kind::Scalar(_) => json!(format!("text-{nth}")),
    }
}

fn members(record: Schema, first: u32) -> FieldMap {
    record.fields().iter().zip(first..).map(|(field, nth)| (field.key.to_owned(), value(field.schema, nth))).collect()
}

fn keys(kind: &str) -> FieldMap {
    members(keys_of(kind).expect("a schema"), 7)
}

fn declared() -> impl Iterator<Item = ResourceSpec> {
    KEYS.iter().map(|kind| ResourceSpec::from_fields(kind, &keys(kind)).expect("its keys fit it"))
}

pub fn resources() -> Vec<Resource> {
    let resource = |declared: ResourceSpec| Resource { name: declared.key().to_owned(), kind: declared };
    declared().map(resource).collect()
}

pub fn actions() -> Vec<Action> {
    let [from, to] = regions();
    let templates = declared().flat_map(|declared| declared.templates(&from, &to));
    let drafts = templates.flat_map(|step| {
        [step.draft(Some(id("look")), Duration::from_millis(30_001)), step.draft(None, Duration::ZERO)]
    });
    drafts.map(|draft| draft.action.into()).collect()
}

pub fn discovered_resources() -> BTreeMap<String, ResourceListing<Vec<DiscoveredResource>>> {
    let resource = |kind: &str| {
        let mut keys = keys(kind);
        // No kind has a boolean yet.
        keys.insert("flag".to_owned(), json!(true));
        DiscoveredResource { name: format!("{kind}-7"), keys }
    };
    let entry = |kind: &str| (kind.to_owned(), ResourceListing::partial(vec![resource(kind)], findings()[3].clone()));
    KEYS.iter().copied().map(entry).collect()
}
