//! What requests cost, and what a table refuses whose bought capacity is used up.

use super::table::Billing;
use super::value::{self, Item};
use super::{TableKey, invalid};
use crate::error::ApiError;
use crate::wire::{Node, clock};
use crate::world::World;

const READ_BYTES: usize = 4096;
const WRITE_BYTES: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CapacityKind {
    Read,
    Write,
}

/// Since the table is there.
#[derive(Clone, Debug, Default)]
pub struct Meter {
    pub reads: f64,
    pub writes: f64,
    /// Requests that were refused.
    pub throttled: u64,
    /// What is left of the bought capacity, as of a moment: reads and writes.
    left: Option<(u64, f64, f64)>,
}

/// Refuses where nothing is left. What is left may be less than the request costs, as on AWS.
pub fn admit(world: &mut World, key: &TableKey, kind: CapacityKind) -> Result<(), ApiError> {
    if has_capacity(world, key, kind)? {
        return Ok(());
    }
    world.dynamodb.table_mut(&key.region, &key.name)?.meter.throttled += 1;
    let text = "The level of configured provisioned throughput for the table was exceeded. Consider increasing your provisioning level with the UpdateTable API.";
    Err(ApiError::bad("ProvisionedThroughputExceededException", text))
}

pub fn has_capacity(world: &mut World, key: &TableKey, kind: CapacityKind) -> Result<bool, ApiError> {
    let (now_ms, burst_s) = (world.now_ms, world.settings.dynamodb_burst_s.max(1));
    let table = world.dynamodb.table_mut(&key.region, &key.name)?;
    let Billing::Provisioned { reads, writes } = table.billing else { return Ok(true) };
    let units = |per_second: i64| clock::millis_as_f64(u64::try_from(per_second).unwrap_or(0));
    let (reads, writes, burst) = (units(reads), units(writes), clock::millis_as_f64(burst_s));
    let (at_ms, left_reads, left_writes) = table.meter.left.unwrap_or((now_ms, reads * burst, writes * burst));
    let seconds = clock::to_seconds(now_ms.saturating_sub(at_ms));
    let left = (
        now_ms,
        (left_reads + reads * seconds).min(reads * burst),
        (left_writes + writes * seconds).min(writes * burst),
    );
    table.meter.left = Some(left);
    Ok(if kind == CapacityKind::Read { left.1 > 0.0 } else { left.2 > 0.0 })
}

pub fn charge(world: &mut World, key: &TableKey, kind: CapacityKind, units: f64) {
    let Ok(table) = world.dynamodb.table_mut(&key.region, &key.name) else { return };
    let meter = &mut table.meter;
    let (used, left) = match kind {
        CapacityKind::Read => (&mut meter.reads, meter.left.as_mut().map(|left| &mut left.1)),
        CapacityKind::Write => (&mut meter.writes, meter.left.as_mut().map(|left| &mut left.2)),
    };
    *used += units;
    if let Some(left) = left {
        *left -= units;
    }
}

pub fn write_units(before: Option<&Item>, after: Option<&Item>) -> f64 {
    let bytes = [before, after].map(|item| item.map_or(0, value::size));
    units(bytes.into_iter().max().unwrap_or(0), WRITE_BYTES)
}

/// Consistent reads cost twice as much as others.
pub fn read_units(bytes: usize, input: &Node) -> Result<f64, ApiError> {
    let is_consistent = input.bool("ConsistentRead")?.unwrap_or(false);
    Ok(units(bytes, READ_BYTES) * if is_consistent { 1.0 } else { 0.5 })
}

fn units(bytes: usize, each: usize) -> f64 {
    clock::millis_as_f64(u64::try_from(bytes.div_ceil(each).max(1)).unwrap_or(u64::MAX))
}

/// `ConsumedCapacity`, if the call asks for it.
pub fn render(input: &Node, table: &str, units: f64) -> Result<Option<Node>, ApiError> {
    let whole = Node::map().with("TableName", table).with("CapacityUnits", units);
    match input.str("ReturnConsumedCapacity").as_deref() {
        None | Some("NONE") => Ok(None),
        Some("TOTAL") => Ok(Some(whole)),
        Some("INDEXES") => Ok(Some(whole.with("Table", Node::map().with("CapacityUnits", units)))),
        Some(other) => Err(invalid(format!("ReturnConsumedCapacity cannot be {other}"))),
    }
}
