//! Are two tables equal? Compares counts and checksums of key ranges, and then the items of the ranges that differ.
//! Keys, indexes and the time to live must be equal too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use tokio::time::sleep;

use super::{Options, lock};
use crate::aws::Aws;
use crate::aws::dynamodb::{Description, Table};
use crate::error::CopyError;
use crate::pacer::Pacer;
use crate::plan::item::{Digest, Item};
use crate::plan::pace::{Units, Urgency};
use crate::plan::ranges::{Range, Ranges};
use crate::plan::settings::{Difference, differences};
use crate::plan::speed::number;
use crate::report::{Progress, Report};

const SEGMENTS: u32 = 8;
const READERS: usize = 4;
const PAGE_BYTES: u64 = 256 * 1024;
const UNIT_BYTES: f64 = 4096.0;
/// Items of differing ranges that are held at once, of each table.
const HELD_MAX: u64 = 50_000;
/// Items that are compared once more, and named.
const NAMED_MAX: usize = 100;
/// A change that is on its way arrives within this time.
const LOOKS: usize = 4;
const LOOK_EVERY: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Serialize)]
pub struct Comparison {
    pub equal: bool,
    pub source_items: u64,
    pub target_items: u64,
    /// Parts of the keys, by their hash, whose items differ.
    pub ranges: Vec<Differing>,
    /// Items that differ: the first hundred.
    pub items: Vec<DifferingItem>,
    /// Settings that differ. `None`: they were not compared.
    pub settings: Option<Vec<Difference>>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Differing {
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
struct Side {
    table: Table,
    key: Vec<String>,
    pacer: Pacer,
    item_bytes: u64,
}

/// Reads both tables whole, with a share of their capacity.
pub async fn verify(options: &Options, with_settings: bool, report: &Report) -> Result<Comparison, CopyError> {
    let aws = Aws::load(&options.from).await?;
    let source = Table::new(&aws, &options.from, &options.name);
    let target = Table::new(&aws, &options.to, options.to_name.as_ref().unwrap_or(&options.name));
    let (described, _) = source.describe().await?;
    let about = Some(described.item_count()).filter(|count| *count > 0);
    let source = Side::new(source, &described, options.share);
    let target = Side::new(target.clone(), &target.describe().await?.0, options.share);
    let mut comparison = compare_items(&source, &target, about, report).await?;
    if with_settings {
        let (one, other) = tokio::try_join!(source.table.compared_settings(), target.table.compared_settings())?;
        let differing = comparison.settings.insert(differences(&one, &other));
        comparison.equal &= differing.is_empty();
    }
    Ok(comparison)
}

/// `about`: the number of items to expect.
async fn compare_items(
    source: &Side,
    target: &Side,
    about: Option<u64>,
    report: &Report,
) -> Result<Comparison, CopyError> {
    let seen = Mutex::new(Progress { about, ..Progress::default() });
    let count = |items: u64| {
        let mut seen = lock(&seen);
        seen.seen += items;
        report.set(seen.clone());
    };
    let (of_source, of_target) = tokio::try_join!(source.sums(count), target.sums(|_| ()))?;
    let differing = of_source.differing(&of_target);
    let mut comparison = Comparison {
        equal: differing.is_empty(),
        source_items: of_source.items(),
        target_items: of_target.items(),
        ranges: Vec::new(),
        items: Vec::new(),
        settings: None,
    };
    if comparison.equal {
        return Ok(comparison);
    }
    let (mut held, mut wanted) = (0, BTreeSet::new());
    for (range, one, other) in &differing {
        held += one.max(other);
        if wanted.is_empty() || held <= HELD_MAX {
            wanted.insert(*range);
        }
    }
    let (in_source, in_target) = tokio::try_join!(source.items(&wanted), target.items(&wanted))?;
    let differs = |key: &&String| in_source.get(*key) != in_target.get(*key);
    let keys: BTreeSet<&String> = in_source.keys().chain(in_target.keys()).filter(differs).collect();
    let named = keys.iter().take(NAMED_MAX).map(|key| serde_json::from_str(key).expect("it is the text of an `Item`"));
    comparison.items = still_differing(source, target, named.collect()).await?;
    // A range is equal after all if its items were only on their way.
    let is_explained = keys.len() <= NAMED_MAX && comparison.items.is_empty();
    let is_equal = |range: &Range| is_explained && wanted.contains(range);
    let differing = differing.into_iter().filter(|(range, ..)| !is_equal(range));
    let shown = |(range, one, other): (Range, u64, u64)| Differing {
        range: range.name(),
        source_items: one,
        target_items: other,
    };
    comparison.ranges = differing.map(shown).collect();
    comparison.equal = comparison.ranges.is_empty();
    Ok(comparison)
}

/// The digest of each item, by the text of its key. As an `Item`, each key would take a node of a tree.
type Items = BTreeMap<String, Digest>;

impl Side {
    fn new(table: Table, described: &Description, share: f64) -> Self {
        let pacer = Pacer::new(&described.reads(), share);
        Self { table, key: described.key_names(), pacer, item_bytes: described.item_bytes() }
    }

    async fn sums(&self, count: impl Fn(u64)) -> Result<Ranges, CopyError> {
        let sums = Mutex::new(Ranges::default());
        let add = |item: &Item| {
            let range = Range::for_key(item.key(&self.key).to_string().as_bytes());
            lock(&sums).add(range, item.digest());
        };
        self.each(&add, &count).await?;
        let sums = lock(&sums).clone();
        Ok(sums)
    }

    async fn items(&self, wanted: &BTreeSet<Range>) -> Result<Items, CopyError> {
        let items = Mutex::new(Items::new());
        let keep = |item: &Item| {
            let key = item.key(&self.key).to_string();
            if wanted.contains(&Range::for_key(key.as_bytes())) {
                lock(&items).insert(key, item.digest());
            }
        };
        self.each(&keep, &|_| ()).await?;
        let items = std::mem::take(&mut *lock(&items));
        Ok(items)
    }

    /// Shows each item once; `count` gets the size of each page.
    async fn each(&self, see: &impl Fn(&Item), count: &impl Fn(u64)) -> Result<(), CopyError> {
        let parts = stream::iter(0..SEGMENTS).map(|part| self.segment(part, see, count)).buffer_unordered(READERS);
        parts.try_collect::<Vec<()>>().await.map(drop)
    }

    async fn segment(&self, part: u32, see: &impl Fn(&Item), count: &impl Fn(u64)) -> Result<(), CopyError> {
        let items = (PAGE_BYTES / self.item_bytes.max(1)).clamp(1, 2000);
        let claimed = Units::of_table(number(items * self.item_bytes) / UNIT_BYTES);
        let mut after = None;
        loop {
            self.pacer.claim(&claimed, Urgency::Scan).await;
            let page = self.table.scan((part, SEGMENTS), after.as_ref(), items).await?;
            self.pacer.correct(&claimed, &page.consumed, Urgency::Scan);
            page.items.iter().for_each(see);
            count(u64::try_from(page.items.len()).unwrap_or(u64::MAX));
            after = page.last;
            if after.is_none() {
                return Ok(());
            }
        }
    }
}

/// Checks each item again, because an item that is written during the comparison differs for a moment.
async fn still_differing(source: &Side, target: &Side, keys: Vec<Item>) -> Result<Vec<DifferingItem>, CopyError> {
    let mut open: Vec<DifferingItem> =
        keys.into_iter().map(|key| DifferingItem { key, in_source: false, in_target: false }).collect();
    for look in 0..LOOKS {
        if look > 0 && !open.is_empty() {
            sleep(LOOK_EVERY).await;
        }
        let mut differing = Vec::new();
        for DifferingItem { key, .. } in open {
            let (one, other) = tokio::try_join!(source.table.get(&key), target.table.get(&key))?;
            if one != other {
                differing.push(DifferingItem { key, in_source: one.is_some(), in_target: other.is_some() });
            }
        }
        open = differing;
    }
    Ok(open)
}
