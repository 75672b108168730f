//! Tables come, change and go, each time with a while in between.

use std::collections::BTreeMap;

use super::capacity::Meter;
use super::stream::TableStream;
use super::table::{Billing, Count, Table, TableStatus};
use super::{TableKey, check_supported, describe, invalid, key, replica, schema, table_name};
use crate::error::ApiError;
use crate::wire::{Node, clock};
use crate::world::World;
use crate::world::timers::Timer;

/// What an account may have in a region unless it asks for more.
const TABLES_MAX: usize = 2500;

pub const CREATION: &str = "table-creation";
pub const CHANGE: &str = "table-change";
pub const DELETION: &str = "table-deletion";

pub fn create(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let supported = ["TableName", "AttributeDefinitions", "KeySchema", "BillingMode", "ProvisionedThroughput"];
    check_supported(input, &[&supported[..], &["StreamSpecification"]].concat())?;
    let key = key(region, &table_name(input)?);
    let (schema, billing, stream) = (schema::keys(input)?, schema::billing(input)?, schema::stream(input)?);
    if world.dynamodb.tables.contains_key(&key) {
        return Err(ApiError::bad("ResourceInUseException", format!("Table already exists: {}", key.name)));
    }
    if world.dynamodb.tables.keys().filter(|other| other.region == region).count() >= TABLES_MAX {
        return Err(ApiError::bad("LimitExceededException", "Subscriber limit exceeded: too many tables"));
    }
    let table = Table {
        key: key.clone(),
        id: world.uuid(),
        schema,
        billing,
        status: TableStatus::Creating,
        created_ms: world.now_ms,
        stream: stream.unwrap_or(false).then(|| stream_label(world.now_ms)),
        records: TableStream::new(&world.settings, schema::view(input)),
        meter: Meter::default(),
        peers: BTreeMap::new(),
        strong: false,
        items: BTreeMap::new(),
        count: Count::default(),
        sourced_ms: None,
        ttl_attribute: None,
    };
    world.dynamodb.tables.insert(key.clone(), table);
    schedule(world, &key, CREATION);
    describe::response(world, "TableDescription", &key)
}

pub fn update(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(
        input,
        &["TableName", "ReplicaUpdates", "StreamSpecification", "BillingMode", "ProvisionedThroughput"],
    )?;
    let key = key(region, &table_name(input)?);
    let rebilled = input.get("BillingMode").is_some() || input.get("ProvisionedThroughput").is_some();
    let changes = [input.get("ReplicaUpdates").is_some(), input.get("StreamSpecification").is_some(), rebilled];
    if changes.iter().filter(|provided| **provided).count() != 1 {
        return Err(invalid(
            "Exactly one of the replicas, the stream and the throughput of a table is changed at a time",
        ));
    }
    active_table(world, &key)?;
    if !input.list("ReplicaUpdates").is_empty() {
        return replica::update(world, &key, input);
    }
    if rebilled {
        rebill(world, &key, input)?;
    } else {
        change_stream(world, &key, input)?;
    }
    world.dynamodb.table_mut(region, &key.name)?.status = TableStatus::Updating;
    schedule(world, &key, CHANGE);
    describe::response(world, "TableDescription", &key)
}

fn rebill(world: &mut World, key: &TableKey, input: &Node) -> Result<(), ApiError> {
    let billing = schema::billing(input)?;
    let table = world.dynamodb.table_mut(&key.region, &key.name)?;
    if billing == table.billing {
        return Err(invalid("The provisioned throughput for the table will not change."));
    }
    if table.is_global() && billing != Billing::OnDemand {
        return Err(ApiError::unsupported("global tables with provisioned capacity"));
    }
    table.billing = billing;
    Ok(())
}

fn change_stream(world: &mut World, key: &TableKey, input: &Node) -> Result<(), ApiError> {
    let requested = schema::stream(input)?.unwrap_or(false);
    let now_ms = world.now_ms;
    let records = TableStream::new(&world.settings, schema::view(input));
    let table = world.dynamodb.table_mut(&key.region, &key.name)?;
    match (requested, table.stream.is_some()) {
        (true, true) => return Err(invalid("Table already has an enabled stream")),
        (false, false) => return Err(invalid("Table has no stream to disable")),
        (false, true) if table.is_global() => {
            return Err(invalid("The stream of a global table's replica cannot be disabled"));
        }
        (true, false) => (table.stream, table.records) = (Some(stream_label(now_ms)), records),
        (false, true) => table.stream = None,
    }
    Ok(())
}

pub fn delete(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["TableName"])?;
    let key = key(region, &table_name(input)?);
    active_table(world, &key)?;
    if world.dynamodb.table(region, &key.name)?.is_global() {
        return replica::remove(world, &key, &key);
    }
    world.dynamodb.table_mut(region, &key.name)?.status = TableStatus::Deleting;
    schedule(world, &key, DELETION);
    describe::response(world, "TableDescription", &key)
}

/// Neither under change nor about to go.
fn active_table<'a>(world: &'a World, key: &TableKey) -> Result<&'a Table, ApiError> {
    let table = world.dynamodb.table(&key.region, &key.name)?;
    let operation = match table.status {
        TableStatus::Active => return Ok(table),
        TableStatus::Creating => "created",
        TableStatus::Updating => "updated",
        TableStatus::Deleting => "deleted",
    };
    let text = format!("Attempt to change a resource which is still in use: Table is being {operation}: {}", key.name);
    Err(ApiError::bad("ResourceInUseException", text))
}

fn schedule(world: &mut World, key: &TableKey, activity: &str) {
    let (now_ms, delay) = (world.now_ms, world.settings.dynamodb_table_ms);
    world.activities.start(key.to_string(), activity, now_ms);
    world.timers.set(now_ms + delay, Timer::TableSettled { table: key.clone() });
}

pub fn finish_change(world: &mut World, key: &TableKey) {
    let now_ms = world.now_ms;
    let Some(table) = world.dynamodb.tables.get_mut(key) else { return };
    let activity = match std::mem::replace(&mut table.status, TableStatus::Active) {
        TableStatus::Creating => CREATION,
        TableStatus::Updating | TableStatus::Active => CHANGE,
        TableStatus::Deleting => {
            world.dynamodb.tables.remove(key);
            DELETION
        }
    };
    world.activities.end(&key.to_string(), activity, now_ms);
}

/// A stream is named after the moment at which it was enabled.
pub fn stream_label(now_ms: u64) -> String {
    clock::iso(now_ms).trim_end_matches('Z').to_owned()
}
