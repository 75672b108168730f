//! Replicas of a global table are added and taken away one at a time, through any other of them.

use std::collections::BTreeMap;

use super::capacity::Meter;
use super::stream::{StreamViewType, TableStream};
use super::table::{Billing, Count, ItemChange, Peer, Table, TableStatus};
use super::{TableKey, check_supported, describe, invalid, key, manage, replication};
use crate::error::ApiError;
use crate::rds::replication::is_reachable;
use crate::wire::Node;
use crate::world::World;
use crate::world::timers::Timer;

/// A table that a replica was made from stays for that long.
const SOURCE_KEPT_MS: u64 = 24 * 3600 * 1000;

pub const ADDITION: &str = "replica-creation";
pub const REMOVAL: &str = "replica-deletion";

pub fn update(world: &mut World, origin: &TableKey, input: &Node) -> Result<Node, ApiError> {
    let updates = input.list("ReplicaUpdates");
    let [update] = updates.as_slice() else {
        return Err(invalid("One or more parameter values were invalid: one replica is changed at a time"));
    };
    let Node::Map(entries) = update else { return Err(invalid("a replica update is a structure")) };
    let [(action, body)] = entries.as_slice() else {
        return Err(invalid("A replica update holds one action"));
    };
    check_supported(body, &["RegionName"])?;
    let region = body.required("RegionName")?;
    if region == origin.region {
        return Err(invalid(
            "Cannot add, delete, or update the local region through ReplicaUpdates. Use CreateTable, DeleteTable, or UpdateTable as required.",
        ));
    }
    if !world.regions.contains_key(&region) {
        return Err(invalid(format!("The region {region} is not valid")));
    }
    match action.as_str() {
        "Create" => add(world, origin, &key(&region, &origin.name)),
        "Delete" => remove(world, origin, &key(&region, &origin.name)),
        other => Err(ApiError::unsupported(format!("the replica update {other}"))),
    }
}

fn add(world: &mut World, origin: &TableKey, new: &TableKey) -> Result<Node, ApiError> {
    let source = world.dynamodb.table(&origin.region, &origin.name)?;
    if source.strong {
        return Err(ApiError::unsupported("a new replica of a strongly consistent table"));
    }
    if source.billing != Billing::OnDemand {
        return Err(invalid("Table write capacity should either be Pay-Per-Request or AutoScaled."));
    }
    if source.stream.is_none() || source.records.view != StreamViewType::Both {
        return Err(invalid("Table must have a stream of new and old images to be replicated"));
    }
    if world.dynamodb.tables.contains_key(new) {
        return Err(invalid(format!(
            "Failed to create a the new replica of table with name: '{}' because one or more replicas already existed as tables.",
            origin.name
        )));
    }
    let (now_ms, schema) = (world.now_ms, source.schema.clone());
    let members: Vec<TableKey> = members(world, origin);
    let table = Table {
        key: new.clone(),
        id: world.uuid(),
        schema,
        billing: Billing::OnDemand,
        status: TableStatus::Creating,
        created_ms: now_ms,
        stream: Some(manage::stream_label(now_ms)),
        records: TableStream::new(&world.settings, StreamViewType::Both),
        meter: Meter::default(),
        peers: members.iter().map(|member| (member.region.clone(), Peer::new(TableStatus::Active))).collect(),
        strong: false,
        items: BTreeMap::new(),
        count: Count::default(),
        sourced_ms: None,
        ttl_attribute: None,
    };
    world.dynamodb.tables.insert(new.clone(), table);
    for member in &members {
        let Some(table) = world.dynamodb.tables.get_mut(member) else { continue };
        let mut peer = Peer::new(TableStatus::Creating);
        // The copy will be the source's: what has not reached it comes straight from where it was written.
        peer.outbox = table.peers.get(&origin.region).map(|source| source.outbox.clone()).unwrap_or_default();
        table.peers.insert(new.region.clone(), peer);
    }
    let source = world.dynamodb.table_mut(&origin.region, &origin.name)?;
    source.status = TableStatus::Updating;
    source.sourced_ms = Some(now_ms);
    schedule(world, origin, new, ADDITION);
    describe::response(world, "TableDescription", origin)
}

/// Takes a replica away, by its own `DeleteTable` or through another.
pub fn remove(world: &mut World, by: &TableKey, removed: &TableKey) -> Result<Node, ApiError> {
    if !members(world, by).contains(removed) {
        return Err(invalid(
            "Update global table operation failed because one or more replicas were not part of the global table.",
        ));
    }
    let now_ms = world.now_ms;
    let table = world.dynamodb.table_mut(&removed.region, &removed.name)?;
    if table.status != TableStatus::Active {
        let text = format!("Replica is in use: it is {}", table.status.name());
        return Err(ApiError::bad("ResourceInUseException", text));
    }
    if table.sourced_ms.is_some_and(|at| now_ms < at + SOURCE_KEPT_MS) {
        return Err(invalid(
            "Replica cannot be deleted because it has acted as a source region for new replica(s) being added to the table in the last 24 hours.",
        ));
    }
    table.status = TableStatus::Deleting;
    set_peers(world, removed, Some(TableStatus::Deleting));
    if by != removed {
        world.dynamodb.table_mut(&by.region, &by.name)?.status = TableStatus::Updating;
    }
    schedule(world, by, removed, REMOVAL);
    describe::response(world, "TableDescription", by)
}

fn schedule(world: &mut World, from: &TableKey, table: &TableKey, activity: &str) {
    let now_ms = world.now_ms;
    world.activities.start(table.to_string(), activity, now_ms);
    set_timer(world, from, table);
}

fn set_timer(world: &mut World, from: &TableKey, table: &TableKey) {
    let at_ms = world.now_ms + world.settings.dynamodb_replica_ms.max(1);
    world.timers.set(at_ms, Timer::ReplicaSettled { from: from.clone(), table: table.clone() });
}

/// A replica is there once it holds what its source does, and gone once it has sent what it had: neither happens while
/// the regions do not reach each other.
pub fn finish_change(world: &mut World, from: &TableKey, key: &TableKey) {
    let now_ms = world.now_ms;
    let Some(table) = world.dynamodb.tables.get(key) else { return };
    let has_backlog = table.peers.values().any(|peer| !peer.outbox.is_empty());
    let (status, partitioned) = (table.status, !is_reachable(world, &from.region, &key.region));
    let activity = match status {
        TableStatus::Creating if !partitioned => {
            fill(world, from, key);
            set_peers(world, key, Some(TableStatus::Active));
            ADDITION
        }
        TableStatus::Deleting if !partitioned && !has_backlog => {
            set_peers(world, key, None);
            world.dynamodb.tables.remove(key);
            REMOVAL
        }
        TableStatus::Creating | TableStatus::Deleting => return set_timer(world, from, key),
        TableStatus::Active | TableStatus::Updating => return,
    };
    if let Some(source) = world.dynamodb.tables.get_mut(from).filter(|source| source.status == TableStatus::Updating) {
        source.status = TableStatus::Active;
    }
    world.activities.end(&key.to_string(), activity, now_ms);
}

fn fill(world: &mut World, from: &TableKey, key: &TableKey) {
    let Some(source) = world.dynamodb.tables.get(from) else { return };
    let all: Vec<ItemChange> =
        source.items.iter().map(|(key, stored)| ItemChange { key: key.clone(), stored: stored.clone() }).collect();
    if let Some(table) = world.dynamodb.tables.get_mut(key) {
        all.into_iter().for_each(|change| replication::merge(table, change));
        table.status = TableStatus::Active;
    }
}

/// How every other replica sees this one from now on; None is no more.
fn set_peers(world: &mut World, key: &TableKey, status: Option<TableStatus>) {
    for member in members(world, key) {
        let Some(table) = world.dynamodb.tables.get_mut(&member) else { continue };
        match (status, table.peers.get_mut(&key.region)) {
            (Some(status), Some(peer)) => peer.status = status,
            (None, Some(_)) => drop(table.peers.remove(&key.region)),
            (_, None) => {}
        }
    }
}

/// Every replica of the table's global table, itself among them.
fn members(world: &World, origin: &TableKey) -> Vec<TableKey> {
    let peers = world.dynamodb.tables.get(origin).map(|table| table.peers.keys().cloned().collect::<Vec<_>>());
    let others = peers.unwrap_or_default().into_iter().map(|region| key(&region, &origin.name));
    std::iter::once(origin.clone()).chain(others).collect()
}
