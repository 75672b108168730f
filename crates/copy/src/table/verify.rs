//! Are two tables equal? Compares counts and checksums of key ranges, and then the items of the ranges that differ.
//! Keys, indexes and the time to live must be equal too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use tokio::time::sleep;

use super::{TableOptions, lock};
use crate::aws::Aws;
use crate::aws::dynamodb::{Description, Table};
use crate::error::CopyError;
use crate::plan::budget::{CapacityUnits, Priority};
use crate::plan::item::{Digest, Item};
use crate::plan::ranges::{KeyRange, RangeChecksums};
use crate::plan::settings::{Difference, differences};
use crate::plan::throughput::to_f64;
use crate::progress::{Progress, ProgressTracker};
use crate::rate_limiter::RateLimiter;

const SEGMENTS: u32 = 8;
const READ_CONCURRENCY: usize = 4;
const PAGE_BYTES: u64 = 256 * 1024;
const UNIT_BYTES: f64 = 4096.0;
/// Items of differing ranges that are held at once, of each table.
const BUFFERED_MAX: u64 = 50_000;
/// Items that are compared once more, and named.
const LISTED_MAX: usize = 100;
/// A change that is in flight arrives within this time.
const ATTEMPTS: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Serialize)]
pub struct TableComparison {
    pub equal: bool,
    pub source_items: u64,
    pub target_items: u64,
    /// Parts of the keys, by their hash, whose items differ.
    pub ranges: Vec<DifferingRange>,
    /// Items that differ: the first hundred.
    pub items: Vec<DifferingItem>,
    /// Settings that differ. `None`: they were not compared.
    pub settings: Option<Vec<Difference>>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct DifferingRange {
    pub range: String,
    pub source_items: u64,
    pub target_items: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct DifferingItem {
    pub key: Item,
    pub in_source: bool,
    pub in_target: bool,
}

/// One of the two tables.
struct TableReader {
    table: Table,
    key: Vec<String>,
    limiter: RateLimiter,
    item_bytes: u64,
}

/// Reads both tables whole, with a share of their capacity.
pub async fn verify(
    options: &TableOptions,
    with_settings: bool,
    tracker: &ProgressTracker,
) -> Result<TableComparison, CopyError> {
    let aws = Aws::load(&options.from).await?;
    let source = Table::new(&aws, &options.from, &options.name);
    let target = Table::new(&aws, &options.to, options.to_name.as_ref().unwrap_or(&options.name));
    let (description, _) = source.describe().await?;
    let estimated_total = Some(description.item_count()).filter(|count| *count > 0);
    let source = TableReader::new(source, &description, options.share);
    let target = TableReader::new(target.clone(), &target.describe().await?.0, options.share);
    let mut comparison = compare_items(&source, &target, estimated_total, tracker).await?;
    if with_settings {
        let (left, right) = tokio::try_join!(source.table.compared_settings(), target.table.compared_settings())?;
        let differing = comparison.settings.insert(differences(&left, &right));
        comparison.equal &= differing.is_empty();
    }
    Ok(comparison)
}

/// Takes the expected number of items.
async fn compare_items(
    source: &TableReader,
    target: &TableReader,
    estimated_total: Option<u64>,
    tracker: &ProgressTracker,
) -> Result<TableComparison, CopyError> {
    let progress = Mutex::new(Progress { estimated_total, ..Progress::default() });
    let count = |items: u64| {
        let mut progress = lock(&progress);
        progress.processed += items;
        tracker.set(progress.clone());
    };
    let (source_sums, target_sums) = tokio::try_join!(source.sums(count), target.sums(|_| ()))?;
    let differing = source_sums.differing(&target_sums);
    let mut comparison = TableComparison {
        equal: differing.is_empty(),
        source_items: source_sums.items(),
        target_items: target_sums.items(),
        ranges: Vec::new(),
        items: Vec::new(),
        settings: None,
    };
    if comparison.equal {
        return Ok(comparison);
    }
    let (mut buffered, mut selected) = (0, BTreeSet::new());
    for (range, left, right) in &differing {
        buffered += left.max(right);
        if selected.is_empty() || buffered <= BUFFERED_MAX {
            selected.insert(*range);
        }
    }
    let (in_source, in_target) = tokio::try_join!(source.items(&selected), target.items(&selected))?;
    let differs = |key: &&String| in_source.get(*key) != in_target.get(*key);
    let keys: BTreeSet<&String> = in_source.keys().chain(in_target.keys()).filter(differs).collect();
    let listed =
        keys.iter().take(LISTED_MAX).map(|key| serde_json::from_str(key).expect("it is the text of an `Item`"));
    comparison.items = still_differing(source, target, listed.collect()).await?;
    // A range is equal after all if its items were only in flight.
    let is_explained = keys.len() <= LISTED_MAX && comparison.items.is_empty();
    let is_equal = |range: &KeyRange| is_explained && selected.contains(range);
    let differing = differing.into_iter().filter(|(range, ..)| !is_equal(range));
    let describe_range = |(range, left, right): (KeyRange, u64, u64)| DifferingRange {
        range: range.name(),
        source_items: left,
        target_items: right,
    };
    comparison.ranges = differing.map(describe_range).collect();
    comparison.equal = comparison.ranges.is_empty();
    Ok(comparison)
}

/// The digest of each item, by the text of its key. As an `Item`, each key would take a node of a tree.
type Items = BTreeMap<String, Digest>;

impl TableReader {
    fn new(table: Table, description: &Description, share: f64) -> Self {
        let limiter = RateLimiter::new(&description.read_capacity(), share);
        Self { table, key: description.key_names(), limiter, item_bytes: description.item_bytes() }
    }

    async fn sums(&self, count: impl Fn(u64)) -> Result<RangeChecksums, CopyError> {
        let sums = Mutex::new(RangeChecksums::default());
        let add = |item: &Item| {
            let range = KeyRange::for_key(item.key(&self.key).to_string().as_bytes());
            lock(&sums).add(range, item.digest());
        };
        self.for_each_item(&add, &count).await?;
        let sums = lock(&sums).clone();
        Ok(sums)
    }

    async fn items(&self, selected: &BTreeSet<KeyRange>) -> Result<Items, CopyError> {
        let items = Mutex::new(Items::new());
        let keep = |item: &Item| {
            let key = item.key(&self.key).to_string();
            if selected.contains(&KeyRange::for_key(key.as_bytes())) {
                lock(&items).insert(key, item.digest());
            }
        };
        self.for_each_item(&keep, &|_| ()).await?;
        let items = std::mem::take(&mut *lock(&items));
        Ok(items)
    }

    /// Visits each item once; `count` receives the size of each page.
    async fn for_each_item(&self, visit: &impl Fn(&Item), count: &impl Fn(u64)) -> Result<(), CopyError> {
        let parts =
            stream::iter(0..SEGMENTS).map(|part| self.segment(part, visit, count)).buffer_unordered(READ_CONCURRENCY);
        parts.try_collect::<Vec<()>>().await.map(drop)
    }

    async fn segment(&self, part: u32, visit: &impl Fn(&Item), count: &impl Fn(u64)) -> Result<(), CopyError> {
        let items = (PAGE_BYTES / self.item_bytes.max(1)).clamp(1, 2000);
        let estimate = CapacityUnits::of_table(to_f64(items * self.item_bytes) / UNIT_BYTES);
        let mut after = None;
        loop {
            self.limiter.acquire(&estimate, Priority::Scan).await;
            let page = self.table.scan((part, SEGMENTS), after.as_ref(), items).await?;
            self.limiter.adjust(&estimate, &page.consumed, Priority::Scan);
            page.items.iter().for_each(visit);
            count(u64::try_from(page.items.len()).unwrap_or(u64::MAX));
            after = page.last_key;
            if after.is_none() {
                return Ok(());
            }
        }
    }
}

/// Checks each item again, because an item that is written during the comparison differs for a moment.
async fn still_differing(
    source: &TableReader,
    target: &TableReader,
    keys: Vec<Item>,
) -> Result<Vec<DifferingItem>, CopyError> {
    let mut remaining: Vec<DifferingItem> =
        keys.into_iter().map(|key| DifferingItem { key, in_source: false, in_target: false }).collect();
    for attempt in 0..ATTEMPTS {
        if attempt > 0 && !remaining.is_empty() {
            sleep(POLL_INTERVAL).await;
        }
        let mut differing = Vec::new();
        for DifferingItem { key, .. } in remaining {
            let (left, right) = tokio::try_join!(source.table.get(&key), target.table.get(&key))?;
            if left != right {
                differing.push(DifferingItem { key, in_source: left.is_some(), in_target: right.is_some() });
            }
        }
        remaining = differing;
    }
    Ok(remaining)
}
