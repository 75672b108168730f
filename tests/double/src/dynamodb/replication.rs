//! Each replica sends its own writes to each other one, in their order and one lag later, while both regions are up.
//! What cannot be sent waits: a region that comes back is late, and nothing is lost.

use super::key;
use super::table::{ItemChange, Table, TableStatus};
use crate::cloudwatch::{Datum, MetricKey};
use crate::rds::replication::is_reachable;
use crate::wire::clock;
use crate::world::World;

/// Writes that wait for one replica: more than any test leaves behind.
pub const OUTBOX_MAX: usize = 200_000;

pub fn replicate(world: &mut World) {
    let waiting: Vec<_> = world
        .dynamodb
        .tables
        .values()
        .flat_map(|table| table.peers.iter().map(move |(region, peer)| (table, region, peer)))
        .filter(|(_, _, peer)| !peer.outbox.is_empty())
        .map(|(table, region, _)| (table.key.clone(), region.clone(), table.strong))
        .collect();
    for (from, to, strong) in waiting {
        if !strong && !is_reachable(world, &from.region, &to) {
            continue;
        }
        let lag_ms = if strong { 0 } else { world.settings.dynamodb_replication_lag_ms };
        let arrived = take(world, &from, &to, lag_ms);
        let (now_ms, every_ms) = (world.now_ms, world.settings.dynamodb_item_count_ms);
        if let Some(table) = world.dynamodb.tables.get_mut(&key(&to, &from.name)) {
            table.count(now_ms, every_ms);
            arrived.into_iter().for_each(|change| merge(table, change));
        }
    }
}

/// What has had its lag's time to get there.
fn take(world: &mut World, from: &super::TableKey, to: &str, lag_ms: u64) -> Vec<ItemChange> {
    let now_ms = world.now_ms;
    let table = world.dynamodb.tables.get_mut(from);
    let Some(peer) = table.and_then(|table| table.peers.get_mut(to)) else { return Vec::new() };
    let due = |change: &ItemChange| change.stored.version.at_ms.saturating_add(lag_ms) <= now_ms;
    let count = peer.outbox.iter().take_while(|change| due(change)).count();
    let arrived: Vec<ItemChange> = peer.outbox.drain(..count).collect();
    let slowest = arrived.iter().map(|change| now_ms.saturating_sub(change.stored.version.at_ms)).max();
    peer.slowest_ms = peer.slowest_ms.max(slowest);
    arrived
}

/// The later of two writes to an item stays, whichever arrives last.
pub fn merge(table: &mut Table, change: ItemChange) {
    let older = table.items.get(&change.key).is_none_or(|existing| existing.version < change.stored.version);
    if older {
        table.store(change);
    }
}

/// `ReplicationLatency` of each pair of replicas, in the region that writes: AWS measures what arrives, so that a pair
/// that is cut off has none. Neither has a strongly consistent table.
pub fn latencies(world: &mut World) -> Vec<(MetricKey, Datum)> {
    let (now_ms, settings) = (world.now_ms, &world.settings);
    let idle_ms = settings.dynamodb_idle_latency.then_some(settings.dynamodb_replication_lag_ms);
    let mut pairs: Vec<(super::TableKey, String)> = Vec::new();
    for table in world.dynamodb.tables.values().filter(|table| !table.strong && world.is_alive(&table.key.region)) {
        let settled = table.peers.iter().filter(|(_, peer)| peer.status == TableStatus::Active);
        pairs.extend(settled.map(|(region, _)| (table.key.clone(), region.clone())));
    }
    let mut samples = Vec::new();
    for (from, to) in pairs {
        let idle = idle_ms.filter(|_| is_reachable(world, &from.region, &to));
        let table = world.dynamodb.tables.get_mut(&from);
        let slowest = table.and_then(|table| table.peers.get_mut(&to)).and_then(|peer| peer.slowest_ms.take());
        let Some(ms) = slowest.max(idle) else { continue };
        let dimensions = [("ReceivingRegion", &to), ("TableName", &from.name)];
        let key = MetricKey {
            region: from.region.clone(),
            namespace: "AWS/DynamoDB".to_owned(),
            name: "ReplicationLatency".to_owned(),
            dimensions: dimensions.map(|(name, value)| (name.to_owned(), value.clone())).to_vec(),
        };
        samples.push((key, Datum::single(now_ms, clock::millis_as_f64(ms))));
    }
    samples
}
