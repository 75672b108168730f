//! Tables and buckets as a test fills and compares them: at once, without a call for each item.

use std::collections::{BTreeMap, BTreeSet};

use axum::body::Bytes;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{ControlResult, bad};
use crate::double::Double;
use crate::dynamodb::item::{ItemVersion, StoredItem};
use crate::dynamodb::key as table_key;
use crate::dynamodb::value::{Item, Value as Attribute};
use crate::s3::{Object, ObjectVersion};
use crate::wire::digest;
use crate::world::World;

const DAY_MS: u64 = 24 * 3600 * 1000;
/// Keys that a comparison names.
const LISTED_KEYS_MAX: usize = 20;

/// How many, and how large each of them about is.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FillSpec {
    pub count: usize,
    pub bytes: usize,
}

pub fn table(double: &Double, region: &str, name: &str, body: &[u8]) -> ControlResult {
    let fill: FillSpec = serde_json::from_slice(body).map_err(bad)?;
    let filled = double.world(|world| fill_table(world, region, name, fill));
    filled.map(|()| json!({ "items": fill.count })).map_err(|reason| (StatusCode::NOT_FOUND, reason))
}

pub fn bucket(double: &Double, name: &str, body: &[u8]) -> ControlResult {
    let fill: FillSpec = serde_json::from_slice(body).map_err(bad)?;
    let filled = double.world(|world| fill_bucket(world, name, fill));
    filled.map(|()| json!({ "objects": fill.count })).map_err(|reason| (StatusCode::NOT_FOUND, reason))
}

/// Items `item-0` and so on, with attributes of several kinds. They are older than what a stream keeps.
pub fn fill_table(world: &mut World, region: &str, name: &str, fill: FillSpec) -> Result<(), String> {
    let at_ms = world.now_ms.saturating_sub(DAY_MS);
    for at in 0..fill.count {
        let number = world.next_number();
        let table = world.dynamodb.table_mut(region, name).map_err(|error| error.message)?;
        let mut item = Item::from([
            (
                "count".to_owned(),
                Attribute::parse(&crate::wire::Node::map().with("N", at.to_string())).map_err(|e| e.message)?,
            ),
            ("is_new".to_owned(), Attribute::Bool(at % 2 == 0)),
            ("text".to_owned(), Attribute::Text("x".repeat(fill.bytes))),
            ("words".to_owned(), Attribute::Texts(BTreeSet::from(["a".to_owned(), format!("b{at}")]))),
        ]);
        item.insert(table.schema.hash.name.clone(), Attribute::Text(format!("item-{at}")));
        let key = table.schema.key_of(&item).map_err(|error| error.message)?;
        table.items.insert(key, StoredItem { item: Some(item), version: ItemVersion { at_ms, number } });
    }
    // DescribeTable reports how many there are.
    world.dynamodb.table_mut(region, name).map_err(|error| error.message)?.count_now();
    Ok(())
}

/// Objects `folder-0/object-0` and so on.
pub fn fill_bucket(world: &mut World, name: &str, fill: FillSpec) -> Result<(), String> {
    let modified_ms = world.now_ms;
    let bucket = world.s3.buckets.get_mut(name).ok_or_else(|| format!("no bucket {name}"))?;
    for at in 0..fill.count {
        let mut content = at.to_string().into_bytes();
        content.resize(fill.bytes.max(content.len()), b'x');
        let object = Object {
            etag: format!("\"{}\"", digest::md5(&content)),
            content: Bytes::from(content),
            metadata: BTreeMap::from([("content-type".to_owned(), "text/plain".to_owned())]),
            tags: BTreeMap::new(),
            storage_class: "STANDARD".to_owned(),
            kms_key: None,
        };
        let version = ObjectVersion { id: "null".to_owned(), modified_ms, object: Some(object) };
        bucket.objects.insert(format!("folder-{}/object-{at}", at % 10), vec![version]);
    }
    Ok(())
}

pub fn compare_tables(double: &Double, name: &str, first: &str, other: &str) -> ControlResult {
    let differing = double.world(|world| differing_items(world, name, first, other));
    differing
        .map(|keys| json!({ "equal": keys.is_empty(), "keys": keys }))
        .map_err(|reason| (StatusCode::NOT_FOUND, reason))
}

pub fn compare_buckets(double: &Double, first: &str, other: &str) -> ControlResult {
    let differing = double.world(|world| differing_objects(world, first, other));
    differing
        .map(|keys| json!({ "equal": keys.is_empty(), "keys": keys }))
        .map_err(|reason| (StatusCode::NOT_FOUND, reason))
}

/// Some keys of the items that are not the same in both regions; none if all are.
pub fn differing_items(world: &World, name: &str, first: &str, other: &str) -> Result<Vec<String>, String> {
    let table =
        |region: &str| world.dynamodb.tables.get(&table_key(region, name)).ok_or_else(|| format!("no table {name}"));
    let (first, other) = (table(first)?, table(other)?);
    let missing = first.live().filter(|(key, item)| other.get(key) != Some(*item)).map(|(key, _)| key);
    let added = other.live().filter(|(key, _)| first.get(key).is_none()).map(|(key, _)| key);
    Ok(missing.chain(added).take(LISTED_KEYS_MAX).map(|key| format!("{key:?}")).collect())
}

/// The same for objects, with their metadata and tags.
pub fn differing_objects(world: &World, first: &str, other: &str) -> Result<Vec<String>, String> {
    let bucket = |name: &str| world.s3.buckets.get(name).ok_or_else(|| format!("no bucket {name}"));
    let (first, other) = (bucket(first)?, bucket(other)?);
    let contents = |object: &Object| (object.content.clone(), object.metadata.clone(), object.tags.clone());
    let keys: BTreeSet<&String> = first.objects.keys().chain(other.objects.keys()).collect();
    let differs = |key: &&String| {
        let [first, other] = [first, other].map(|bucket| bucket.current(key).map(|(_, object)| contents(object)));
        first != other
    };
    Ok(keys.into_iter().filter(differs).take(LISTED_KEYS_MAX).cloned().collect())
}

/// `/_double/state`, of buckets.
pub fn buckets(world: &World) -> Value {
    let bucket = |(name, bucket): (&String, &crate::s3::Bucket)| json!({ "name": name, "region": bucket.region, "objects": bucket.objects.len(), "uploads": bucket.uploads.len() });
    world.s3.buckets.iter().map(bucket).collect()
}
