//! Resources of the kinds that declare their own keys. A new kind is among them by itself, and changes no golden file.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::diagnostics::{Sight, Thing};
use mesh_core::kinds::{Declared, FIELDS, keys_of};
use mesh_core::manifest::keys::{Kind, Record, Written};
use mesh_core::manifest::{Resource, ResourceKind};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::Action;

use super::{findings, id};

fn regions() -> [RegionId; 2] {
    [id("us-east-1"), id("us-west-2")]
}

fn written(kind: &Kind, nth: u32) -> Written {
    match kind {
        Kind::Regions(inner) => Written::ByRegion(
            regions().into_iter().zip(nth..).map(|(region, nth)| (region, written(inner, nth))).collect(),
        ),
        Kind::List(_) => Written::Texts([format!("one-{nth}"), format!("two-{nth}")].into()),
        Kind::Integer { .. } | Kind::Percent => Written::Number(nth),
        Kind::Names(inner) => Written::ByName([(format!("name.{nth}"), written(inner, nth))].into()),
        Kind::Record(record) => Written::ByName(members(record, nth)),
        // A type that is written otherwise is refused below.
        Kind::Text
        | Kind::Name
        | Kind::Boolean
        | Kind::Decimal
        | Kind::Duration
        | Kind::Seconds
        | Kind::Window
        | Kind::Rule
        | Kind::Word(_) => Written::Text(format!("text-{nth}")),
    }
}

fn members(record: &Record, first: u32) -> BTreeMap<String, Written> {
    record.fields.iter().zip(first..).map(|(field, nth)| (field.key.to_owned(), written(&field.kind, nth))).collect()
}

fn keys(kind: &str) -> BTreeMap<String, Written> {
    members(keys_of(kind).expect("a table of keys"), 7)
}

fn declared() -> impl Iterator<Item = Declared> {
    FIELDS.iter().map(|field| Declared::read(field.key, &keys(field.key)).expect("its keys fit it"))
}

pub fn resources() -> Vec<Resource> {
    let resource =
        |declared: Declared| Resource { name: declared.key().to_owned(), kind: ResourceKind::Declared(declared) };
    declared().map(resource).collect()
}

pub fn actions() -> Vec<Action> {
    let [from, to] = regions();
    let acts = declared().flat_map(|declared| declared.acts(&from, &to));
    let both = acts.flat_map(|act| [act.clone().with(Some(id("look")), Duration::from_millis(30_001)), act]);
    both.map(|act| Action::Kind { act }).collect()
}

pub fn things() -> BTreeMap<String, Sight<Vec<Thing>>> {
    let thing = |kind: &str| Thing { name: format!("{kind}-7"), keys: keys(kind) };
    let of = |kind: &str| (kind.to_owned(), Sight::partial(vec![thing(kind)], findings()[3].clone()));
    FIELDS.iter().map(|field| of(field.key)).collect()
}
