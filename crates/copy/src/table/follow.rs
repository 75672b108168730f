//! The changes since the copy began, from the table's stream.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::sleep;

use super::insert::cost;
use super::{Run, check_kept, lock};
use crate::aws::CallError;
use crate::aws::dynamodb::Written;
use crate::aws::streams::{Batch, Stream};
use crate::error::CopyError;
use crate::plan::change::{Change, Next, Record, merge};
use crate::plan::condition::{Condition, Expected, condition};
use crate::plan::item::Item;
use crate::plan::pace::{Units, Urgency};
use crate::plan::shards::{Answer, Position};
use crate::plan::speed::number;

/// Shards that are read side by side: each holds up to 1 MB of records.
const READERS: usize = 2;
/// Changes of one shard that are written side by side: each is of another item.
const WRITERS: usize = 16;
const LIST_EVERY: Duration = Duration::from_secs(10);
/// Between two rounds that found nothing. A shard answers five times a second.
const IDLE: Duration = Duration::from_millis(500);
/// If an item never matches the last answer, somebody else is writing it continuously.
const ATTEMPTS_MAX: usize = 8;
/// What a read unit pays for, consistently read.
const READ_UNIT_BYTES: u64 = 4096;
/// Keys that are noted.
const FOREIGN_MAX: usize = 1000;
/// Keys that an error names.
const NAMED_MAX: usize = 5;

/// The next iterator of each shard.
type Iterators = BTreeMap<String, String>;

impl Run<'_> {
    /// Ends when the target has everything that was written before the scan ended, unless it is to follow the source.
    pub(super) async fn follow(&self) -> Result<(), CopyError> {
        let Some(stream) = &self.stream else { return Ok(()) };
        let (mut iterators, mut listed) = (Iterators::new(), Instant::now());
        loop {
            if self.state().shards.needs_listing() || listed.elapsed() > LIST_EVERY {
                let shards = stream.shards().await?;
                let mut state = self.state();
                let since_ms = state.since_ms;
                state.shards.learn(shards, since_ms);
                listed = Instant::now();
            }
            let is_quiet = self.round(stream, &mut iterators).await?;
            let through_ms = {
                let mut state = self.state();
                state.through_ms = state.shards.through_ms().max(state.through_ms);
                check_kept(&state, self.clock)?;
                state.through_ms
            };
            self.check_doubts(through_ms)?;
            let goal_ms = *lock(&self.goal_ms);
            let is_clear = self.options.keep_existing || self.state().doubts.is_empty();
            if !self.options.follow && is_clear && goal_ms.is_some_and(|goal_ms| through_ms >= Some(goal_ms)) {
                return Ok(());
            }
            if is_quiet {
                sleep(IDLE).await;
            }
        }
    }

    /// Asks each shard whose turn it is once. True: none had a record.
    async fn round(&self, stream: &Stream, iterators: &mut Iterators) -> Result<bool, CopyError> {
        let readable = self.state().shards.readable();
        let turns: Vec<_> = readable
            .into_iter()
            .map(|(shard, position)| {
                let iterator = iterators.remove(&shard);
                (shard, position, iterator)
            })
            .collect();
        let answers = stream::iter(turns).map(|turn| self.read_shard(stream, turn)).buffer_unordered(READERS);
        let answers: Vec<(String, Option<String>, bool)> = answers.try_collect().await?;
        let is_quiet = answers.iter().all(|(_, _, is_quiet)| *is_quiet);
        iterators.extend(answers.into_iter().filter_map(|(shard, next, _)| Some((shard, next?))));
        Ok(is_quiet)
    }

    /// Returns the shard with its next iterator, and whether it had no record.
    async fn read_shard(
        &self,
        stream: &Stream,
        (shard, position, iterator): (String, Position, Option<String>),
    ) -> Result<(String, Option<String>, bool), CopyError> {
        let iterator = match iterator {
            Some(iterator) => Ok(iterator),
            None => {
                let since_ms = self.state().since_ms;
                stream.iterator(&shard, &position, since_ms).await
            }
        };
        let asked_ms = self.clock.now_ms();
        let answered = match &iterator {
            Ok(iterator) => stream.records(iterator).await,
            Err(error) => Err(error.clone()),
        };
        let batch = match answered {
            // Another one is made in the next round.
            Err(error) if ["ExpiredIteratorException", "TrimmedDataAccessException"].contains(&error.code()) => {
                return Ok((shard, None, true));
            }
            // Others read the stream, too.
            Err(error) if error.is("LimitExceededException") => return Ok((shard, iterator.ok(), true)),
            // A shard goes a day after its last record. The copy ends if it was that far behind.
            Err(error) if error.is("ResourceNotFoundException") => Batch::default(),
            answered => answered?,
        };
        let is_quiet = batch.records.is_empty();
        if !is_quiet {
            self.check_deletions(&batch).await?;
            self.landed().await;
            self.apply(batch.records).await?;
            self.record_deletions(batch.inserted, batch.removed);
        }
        self.state().shards.record(&shard, Answer { last: batch.last, ended: batch.next.is_none(), asked_ms });
        Ok((shard, batch.next, is_quiet))
    }

    /// Waits for the pages of the scan that were begun before this moment.
    async fn landed(&self) {
        let mark = lock(&self.flight).mark();
        loop {
            let landed = self.landed.notified();
            if lock(&self.flight).has_landed(mark) {
                return;
            }
            landed.await;
        }
    }

    async fn apply(&self, records: Vec<Record>) -> Result<(), CopyError> {
        let changes = stream::iter(merge(records)).map(|change| async move {
            match self.has_images {
                true => self.change(&change).await,
                false => self.refresh(&change.key).await,
            }
        });
        changes.buffer_unordered(WRITERS).try_collect::<Vec<()>>().await.map(drop)
    }

    /// Brings one item to where the source has it, if the target has followed so far.
    async fn change(&self, change: &Change) -> Result<(), CopyError> {
        let key = change.key.to_string();
        let mut over = condition(&self.key, change.before().map_or(Expected::Nothing, Expected::NothingOr));
        for _ in 0..ATTEMPTS_MAX {
            let found = match self.write(&change.key, change.after(), Some(&over)).await? {
                Written::Rejected(found) => found,
                Written::Applied(_) => {
                    self.count(change.after().is_some());
                    self.state().doubts.settle(&key);
                    return Ok(());
                }
            };
            match change.next(found.as_ref()) {
                Next::Done => {
                    self.state().doubts.settle(&key);
                    return Ok(());
                }
                Next::Write { over: held } => {
                    over = condition(&self.key, held.as_ref().map_or(Expected::Nothing, Expected::Item));
                }
                Next::Unknown => {
                    self.state().doubts.note(key, self.clock.now_ms());
                    return Ok(());
                }
            }
        }
        Err(self.foreign(&[key]))
    }

    /// The same where records have keys only: the item as it is now. The expected state of the target is unknown in
    /// that case.
    async fn refresh(&self, key: &Item) -> Result<(), CopyError> {
        let claimed = Units::of_table(number(self.item_bytes.div_ceil(READ_UNIT_BYTES)));
        self.reads.claim(&claimed, Urgency::Change).await;
        let item = self.source.get(key).await?;
        self.write(key, item.as_ref(), None).await?;
        self.count(item.is_some());
        Ok(())
    }

    async fn write(&self, key: &Item, item: Option<&Item>, over: Option<&Condition>) -> Result<Written, CallError> {
        let claimed = Units::of_table(item.map_or(1.0, |item| cost(item.bytes())));
        self.writes.claim(&claimed, Urgency::Change).await;
        let written = match item {
            Some(item) => self.target.put(item, over).await?,
            None => self.target.delete(key, over).await?,
        };
        if let Written::Applied(used) = &written {
            self.writes.correct(&claimed, used, Urgency::Change);
        }
        Ok(written)
    }

    fn count(&self, is_there: bool) {
        let mut state = self.state();
        match is_there {
            true => state.changed += 1,
            false => state.deleted += 1,
        }
    }

    fn check_doubts(&self, through_ms: Option<u64>) -> Result<(), CopyError> {
        let foreign = self.state().doubts.take_foreign(through_ms);
        if foreign.is_empty() || self.options.keep_existing {
            return Ok(());
        }
        let keys = foreign.iter().filter_map(|key| serde_json::from_str(key).ok());
        self.state().foreign = keys.take(FOREIGN_MAX).collect();
        self.save()?;
        Err(self.foreign(&foreign))
    }

    /// Items that ended an earlier run, because somebody else had written them. What was deleted in the target since is copied again.
    pub(super) async fn reconsider(&self) -> Result<(), CopyError> {
        let keys = std::mem::take(&mut self.state().foreign);
        let mut open = Vec::new();
        for key in keys.into_iter().filter(|_| !self.options.keep_existing) {
            let (wanted, held) = tokio::try_join!(self.source.get(&key), self.target.get(&key))?;
            match (wanted, held) {
                (Some(wanted), None) => {
                    let absent = condition(&self.key, Expected::Nothing);
                    if let Written::Rejected(_) = self.write(&key, Some(&wanted), Some(&absent)).await? {
                        open.push(key);
                    }
                }
                (Some(wanted), Some(held)) if wanted == held => {}
                (None, None) => {}
                (_, Some(_)) => open.push(key),
            }
        }
        if open.is_empty() {
            return Ok(());
        }
        let named: Vec<String> = open.iter().map(Item::to_string).collect();
        self.state().foreign = open;
        self.save()?;
        Err(self.foreign(&named))
    }

    fn foreign(&self, keys: &[String]) -> CopyError {
        let named = keys.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
        let (table, region) = (&self.target.name, self.target.region());
        let reason = format!("somebody else writes to {table} in {region}: {} items, as {named}", keys.len());
        CopyError::refused(reason).hint(
            "they were left as they are. To restore the source's items, delete them in the target and repeat the command",
        )
    }
}
