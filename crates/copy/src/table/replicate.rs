//! The changes since the copy began, from the table's stream.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::sleep;

use super::insert::cost;
use super::{Copier, check_retention, lock};
use crate::aws::CallError;
use crate::aws::dynamodb::WriteResult;
use crate::aws::streams::{Batch, Stream};
use crate::error::CopyError;
use crate::plan::budget::{CapacityUnits, Priority};
use crate::plan::change::{ChangeAction, ItemChange, StreamRecord, merge};
use crate::plan::condition::{Condition, ExpectedItem, condition};
use crate::plan::item::Item;
use crate::plan::shards::{ShardPosition, ShardResponse};
use crate::plan::throughput::to_f64;

/// Shards that are read concurrently: each holds up to 1 MB of records.
const READ_CONCURRENCY: usize = 2;
/// Changes of one shard that are written concurrently: each is of another item.
const WRITE_CONCURRENCY: usize = 16;
const LIST_INTERVAL: Duration = Duration::from_secs(10);
/// Between two rounds that found nothing. A shard answers five times a second.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// If an item never matches the last response, another writer is writing it continuously.
const ATTEMPTS_MAX: usize = 8;
/// Bytes per read capacity unit, for consistent reads.
const READ_UNIT_BYTES: u64 = 4096;
/// Keys that are recorded.
const FOREIGN_MAX: usize = 1000;
/// Keys that an error names.
const LISTED_MAX: usize = 5;

/// The next iterator of each shard.
type Iterators = BTreeMap<String, String>;

impl Copier<'_> {
    /// Ends when the target has everything that was written before the scan ended, unless it is to follow the source.
    pub(super) async fn replicate(&self) -> Result<(), CopyError> {
        let Some(stream) = &self.stream else { return Ok(()) };
        let (mut iterators, mut listed_at) = (Iterators::new(), Instant::now());
        loop {
            if self.state().shards.needs_listing() || listed_at.elapsed() > LIST_INTERVAL {
                let shards = stream.shards().await?;
                let mut state = self.state();
                let since_ms = state.since_ms;
                state.shards.update(shards, since_ms);
                listed_at = Instant::now();
            }
            let is_idle = self.poll_shards(stream, &mut iterators).await?;
            let through_ms = {
                let mut state = self.state();
                state.through_ms = state.shards.through_ms().max(state.through_ms);
                check_retention(&state, self.clock)?;
                state.through_ms
            };
            self.check_suspects(through_ms)?;
            let sync_target_ms = *lock(&self.sync_target_ms);
            let has_no_suspects = self.options.keep_existing || self.state().suspects.is_empty();
            if !self.options.follow
                && has_no_suspects
                && sync_target_ms.is_some_and(|sync_target_ms| through_ms >= Some(sync_target_ms))
            {
                return Ok(());
            }
            if is_idle {
                sleep(IDLE_INTERVAL).await;
            }
        }
    }

    /// Polls each readable shard once. True: none had a record.
    async fn poll_shards(&self, stream: &Stream, iterators: &mut Iterators) -> Result<bool, CopyError> {
        let readable = self.state().shards.readable();
        let cursors: Vec<_> = readable
            .into_iter()
            .map(|(shard, position)| {
                let iterator = iterators.remove(&shard);
                (shard, position, iterator)
            })
            .collect();
        let responses =
            stream::iter(cursors).map(|cursor| self.read_shard(stream, cursor)).buffer_unordered(READ_CONCURRENCY);
        let responses: Vec<(String, Option<String>, bool)> = responses.try_collect().await?;
        let is_idle = responses.iter().all(|(_, _, is_idle)| *is_idle);
        iterators.extend(responses.into_iter().filter_map(|(shard, next, _)| Some((shard, next?))));
        Ok(is_idle)
    }

    /// Returns the shard with its next iterator, and whether it had no record.
    async fn read_shard(
        &self,
        stream: &Stream,
        (shard, position, iterator): (String, ShardPosition, Option<String>),
    ) -> Result<(String, Option<String>, bool), CopyError> {
        let iterator = match iterator {
            Some(iterator) => Ok(iterator),
            None => {
                let since_ms = self.state().since_ms;
                stream.iterator(&shard, &position, since_ms).await
            }
        };
        let requested_ms = self.clock.now_ms();
        let result = match &iterator {
            Ok(iterator) => stream.records(iterator).await,
            Err(error) => Err(error.clone()),
        };
        let batch = match result {
            // Another one is made in the next round.
            Err(error) if ["ExpiredIteratorException", "TrimmedDataAccessException"].contains(&error.code()) => {
                return Ok((shard, None, true));
            }
            // Others read the stream, too.
            Err(error) if error.has_code("LimitExceededException") => return Ok((shard, iterator.ok(), true)),
            // A shard goes a day after its last record. The copy ends if it was that far behind.
            Err(error) if error.has_code("ResourceNotFoundException") => Batch::default(),
            result => result?,
        };
        let is_idle = batch.records.is_empty();
        if !is_idle {
            self.check_deletions(&batch).await?;
            self.wait_for_pages().await;
            self.apply(batch.records).await?;
            self.record_deletions(batch.inserted, batch.removed);
        }
        self.state()
            .shards
            .record(&shard, ShardResponse { last: batch.last, ended: batch.next.is_none(), requested_ms });
        Ok((shard, batch.next, is_idle))
    }

    /// Waits for the pages of the scan that were begun before this moment.
    async fn wait_for_pages(&self) {
        let barrier = lock(&self.in_flight).barrier();
        loop {
            let page_written = self.page_written.notified();
            if lock(&self.in_flight).is_complete_before(barrier) {
                return;
            }
            page_written.await;
        }
    }

    async fn apply(&self, records: Vec<StreamRecord>) -> Result<(), CopyError> {
        let changes = stream::iter(merge(records)).map(|change| async move {
            match self.has_images {
                true => self.change(&change).await,
                false => self.refresh(&change.key).await,
            }
        });
        changes.buffer_unordered(WRITE_CONCURRENCY).try_collect::<Vec<()>>().await.map(drop)
    }

    /// Applies one item's change, if the target is in sync so far.
    async fn change(&self, change: &ItemChange) -> Result<(), CopyError> {
        let key = change.key.to_string();
        let mut precondition =
            condition(&self.partition_key, change.before().map_or(ExpectedItem::Absent, ExpectedItem::AbsentOr));
        for _ in 0..ATTEMPTS_MAX {
            let current = match self.write(&change.key, change.after(), Some(&precondition)).await? {
                WriteResult::Rejected(current) => current,
                WriteResult::Applied(_) => {
                    self.count_change(change.after().is_some());
                    self.state().suspects.resolve(&key);
                    return Ok(());
                }
            };
            match change.next(current.as_ref()) {
                ChangeAction::Done => {
                    self.state().suspects.resolve(&key);
                    return Ok(());
                }
                ChangeAction::Write { precondition: existing } => {
                    precondition = condition(
                        &self.partition_key,
                        existing.as_ref().map_or(ExpectedItem::Absent, ExpectedItem::Item),
                    );
                }
                ChangeAction::Unknown => {
                    self.state().suspects.record(key, self.clock.now_ms());
                    return Ok(());
                }
            }
        }
        Err(self.conflict_error(&[key]))
    }

    /// The same where records have keys only: the item as it is now. The expected state of the target is unknown in
    /// that case.
    async fn refresh(&self, key: &Item) -> Result<(), CopyError> {
        let estimate = CapacityUnits::of_table(to_f64(self.item_bytes.div_ceil(READ_UNIT_BYTES)));
        self.read_limiter.acquire(&estimate, Priority::Change).await;
        let item = self.source.get(key).await?;
        self.write(key, item.as_ref(), None).await?;
        self.count_change(item.is_some());
        Ok(())
    }

    async fn write(
        &self,
        key: &Item,
        item: Option<&Item>,
        precondition: Option<&Condition>,
    ) -> Result<WriteResult, CallError> {
        let estimate = CapacityUnits::of_table(item.map_or(1.0, |item| cost(item.bytes())));
        self.write_limiter.acquire(&estimate, Priority::Change).await;
        let written = match item {
            Some(item) => self.target.put(item, precondition).await?,
            None => self.target.delete(key, precondition).await?,
        };
        if let WriteResult::Applied(used) = &written {
            self.write_limiter.adjust(&estimate, used, Priority::Change);
        }
        Ok(written)
    }

    fn count_change(&self, exists: bool) {
        let mut state = self.state();
        match exists {
            true => state.changed += 1,
            false => state.deleted += 1,
        }
    }

    fn check_suspects(&self, through_ms: Option<u64>) -> Result<(), CopyError> {
        let foreign = self.state().suspects.take_foreign(through_ms);
        if foreign.is_empty() || self.options.keep_existing {
            return Ok(());
        }
        let keys = foreign.iter().filter_map(|key| serde_json::from_str(key).ok());
        self.state().foreign = keys.take(FOREIGN_MAX).collect();
        self.save()?;
        Err(self.conflict_error(&foreign))
    }

    /// Items that ended an earlier run, because another writer had written them. What was deleted in the target since
    /// is copied again.
    pub(super) async fn recheck_conflicts(&self) -> Result<(), CopyError> {
        let keys = std::mem::take(&mut self.state().foreign);
        let mut remaining = Vec::new();
        for key in keys.into_iter().filter(|_| !self.options.keep_existing) {
            let (expected, existing) = tokio::try_join!(self.source.get(&key), self.target.get(&key))?;
            match (expected, existing) {
                (Some(expected), None) => {
                    let absent = condition(&self.partition_key, ExpectedItem::Absent);
                    if let WriteResult::Rejected(_) = self.write(&key, Some(&expected), Some(&absent)).await? {
                        remaining.push(key);
                    }
                }
                (Some(expected), Some(existing)) if expected == existing => {}
                (None, None) => {}
                (_, Some(_)) => remaining.push(key),
            }
        }
        if remaining.is_empty() {
            return Ok(());
        }
        let listed_keys: Vec<String> = remaining.iter().map(Item::to_string).collect();
        self.state().foreign = remaining;
        self.save()?;
        Err(self.conflict_error(&listed_keys))
    }

    fn conflict_error(&self, keys: &[String]) -> CopyError {
        let listed_keys = keys.iter().take(LISTED_MAX).cloned().collect::<Vec<_>>().join(", ");
        let (table, region) = (&self.target.name, self.target.region());
        let reason =
            format!("another writer has changed {table} in {region}: {} items, such as {listed_keys}", keys.len());
        CopyError::refused(reason).hint(
            "they were left as they are. To restore the source's items, delete them in the target and repeat the command",
        )
    }
}
