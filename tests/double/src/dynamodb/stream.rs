//! The stream of a table: a record for each change, in shards. All changes of a partition key lie in one shard at a
//! time; when that ends, a child continues.

use super::item::ItemKey;
use super::value::{Item, Value};
use crate::world::settings::Settings;

/// More than any test leaves behind. The oldest shards go first.
const RECORDS_MAX: usize = 2_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StreamViewType {
    Keys,
    New,
    Old,
    #[default]
    Both,
}

impl StreamViewType {
    pub fn named(name: &str) -> Option<Self> {
        [Self::Keys, Self::New, Self::Old, Self::Both].into_iter().find(|view| view.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Keys => "KEYS_ONLY",
            Self::New => "NEW_IMAGE",
            Self::Old => "OLD_IMAGE",
            Self::Both => "NEW_AND_OLD_IMAGES",
        }
    }
}

#[derive(Clone, Debug)]
pub struct StreamRecord {
    /// Of the stream: later ones have higher numbers.
    pub number: u64,
    pub at_ms: u64,
    pub key: ItemKey,
    pub before: Option<Item>,
    pub after: Option<Item>,
}

#[derive(Clone, Debug)]
pub struct Shard {
    pub id: String,
    pub parent: Option<String>,
    /// Which part of the keys it has.
    slot: usize,
    pub is_open: bool,
    pub records: Vec<StreamRecord>,
}

#[derive(Clone, Debug)]
pub struct TableStream {
    pub view: StreamViewType,
    pub shards: Vec<Shard>,
    slots: usize,
    shard_records: usize,
    shards_created: u64,
    count: u64,
    /// How many answers of its shards there were.
    pub responses: u64,
}

impl TableStream {
    pub fn new(settings: &Settings, view: StreamViewType) -> Self {
        let (slots, shard_records) = (settings.dynamodb_shards.max(1), settings.dynamodb_shard_records.max(1));
        let mut records =
            Self { view, shards: Vec::new(), slots, shard_records, shards_created: 0, count: 0, responses: 0 };
        (0..slots).for_each(|slot| records.open(slot, None));
        records
    }

    fn open(&mut self, slot: usize, parent: Option<String>) {
        self.shards_created += 1;
        let id = format!("shardId-{:020}-{slot:08}", self.shards_created);
        self.shards.push(Shard { id, parent, slot, is_open: true, records: Vec::new() });
    }

    /// The number of the next record.
    pub fn next(&self) -> u64 {
        self.count + 1
    }

    /// Nothing for a write that changes nothing.
    pub fn add(&mut self, at_ms: u64, key: &ItemKey, before: Option<Item>, after: Option<Item>) {
        if before == after {
            return;
        }
        self.count += 1;
        let record = StreamRecord { number: self.count, at_ms, key: key.clone(), before, after };
        let slot = partition_of(key, self.slots);
        let Some(shard) = self.shards.iter_mut().rev().find(|shard| shard.slot == slot && shard.is_open) else {
            return;
        };
        shard.records.push(record);
        if shard.records.len() < self.shard_records {
            return;
        }
        shard.is_open = false;
        let parent = shard.id.clone();
        self.open(slot, Some(parent));
        let count: usize = self.shards.iter().map(|shard| shard.records.len()).sum();
        if count > RECORDS_MAX
            && let Some(oldest) = self.shards.iter().position(|shard| !shard.is_open)
        {
            self.shards.remove(oldest);
        }
    }
}

/// Of so many parts, the one that has the partition key. Scans use it for their segments, too.
pub fn partition_of(key: &ItemKey, parts: usize) -> usize {
    let number;
    let bytes = match &key.hash {
        Value::Text(text) => text.as_bytes(),
        Value::Bytes(bytes) => bytes,
        Value::Number(value) => {
            number = value.text();
            number.as_bytes()
        }
        _ => &[],
    };
    // FNV-1a.
    let hash = bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325u64, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3));
    usize::try_from((hash >> 32) % u64::try_from(parts.max(1)).unwrap_or(1)).unwrap_or(0)
}
