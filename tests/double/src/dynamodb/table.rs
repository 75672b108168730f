use std::collections::{BTreeMap, VecDeque};

use super::capacity::Meter;
use super::item::{ItemKey, Schema, StoredItem};
use super::stream::TableStream;
use super::{TableKey, value};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableStatus {
    Creating,
    Updating,
    Deleting,
    Active,
}

impl TableStatus {
    pub fn name(self) -> &'static str {
        match self {
            Self::Creating => "CREATING",
            Self::Updating => "UPDATING",
            Self::Deleting => "DELETING",
            Self::Active => "ACTIVE",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Billing {
    OnDemand,
    Provisioned { reads: i64, writes: i64 },
}

/// A write in flight to another replica.
#[derive(Clone, Debug)]
pub struct ItemChange {
    pub key: ItemKey,
    pub stored: StoredItem,
}

/// What a table knows of another replica of the same global table.
#[derive(Clone, Debug)]
pub struct Peer {
    pub status: TableStatus,
    /// Not there yet, in the order of writing. It waits for as long as either end is gone.
    pub outbox: VecDeque<ItemChange>,
    /// The longest way of those that arrived since the last sample.
    pub slowest_ms: Option<u64>,
}

impl Peer {
    pub fn new(status: TableStatus) -> Self {
        Self { status, outbox: VecDeque::new(), slowest_ms: None }
    }
}

/// A table of one region, which may be a replica of a global one.
#[derive(Clone, Debug)]
pub struct Table {
    pub key: TableKey,
    pub id: String,
    pub schema: Schema,
    pub billing: Billing,
    pub status: TableStatus,
    pub created_ms: u64,
    /// Its label, where there is one: global tables replicate by it.
    pub stream: Option<String>,
    /// Of the stream.
    pub records: TableStream,
    pub meter: Meter,
    /// The other replicas, by region.
    pub peers: BTreeMap<String, Peer>,
    /// Strongly consistent: every replica has each write at once.
    pub strong: bool,
    /// Deleted items stay as marks of when, so that an older write that arrives late does not bring them back.
    pub items: BTreeMap<ItemKey, StoredItem>,
    pub count: Count,
    /// When it was last the source of a new replica.
    pub sourced_ms: Option<u64>,
    /// The attribute of the time to live. Tests set it; no item expires.
    pub ttl_attribute: Option<String>,
}

/// `ItemCount` and `TableSizeBytes`, as of the last counting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    pub period: u64,
    pub items: usize,
    pub bytes: usize,
}

impl Table {
    pub fn is_global(&self) -> bool {
        !self.peers.is_empty()
    }

    pub fn live(&self) -> impl Iterator<Item = (&ItemKey, &value::Item)> {
        self.items.iter().filter_map(|(key, stored)| Some((key, stored.item.as_ref()?)))
    }

    pub fn get(&self, key: &ItemKey) -> Option<&value::Item> {
        self.items.get(key).and_then(|stored| stored.item.as_ref())
    }

    /// Accepts a write in, and tells the stream.
    pub fn store(&mut self, change: ItemChange) {
        let ItemChange { key, stored } = change;
        if self.stream.is_some() {
            let before = self.get(&key).cloned();
            self.records.add(stored.version.at_ms, &key, before, stored.item.clone());
        }
        self.items.insert(key, stored);
    }

    /// Counts what there is if that is due: to be called before anything changes, as the count is one of its period's
    /// beginning.
    pub fn count(&mut self, now_ms: u64, every_ms: u64) {
        let period = now_ms / every_ms.max(1);
        if period != self.count.period {
            self.count_now();
            self.count.period = period;
        }
    }

    pub fn count_now(&mut self) {
        let items = self.live().count();
        let bytes = self.live().map(|(_, item)| value::size(item)).sum();
        self.count = Count { items, bytes, ..self.count };
    }
}
