//! One pass over all keys: merges the source's listing, the target's listing and the index of copied objects.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::index::{Reader, Writer};
use super::transfer::TransferResult;
use super::verify::{ObjectComparison, compare_contents};
use super::{Copier, PassState, lock, record_skipped};
use crate::error::CopyError;
use crate::plan::merge::{Listing, Merge, MergeStep};
use crate::plan::object::{Conflict, CopyAction, CopyRecord, KeyState, Object, PendingAction};

/// Keys processed between two checkpoints.
const CHUNK: usize = 1000;
/// Objects that are copied concurrently.
const CONCURRENCY: usize = 64;
/// How often an object that changed during the transfer is listed and copied again at once. In a busy bucket, some
/// object has always changed since its page was listed.
const ATTEMPTS_MAX: usize = 8;
/// S3 dates objects in whole seconds.
const SECOND_MS: u64 = 1000;

/// The three lists, from some key on.
struct Lists {
    merge: Merge,
    source_after: String,
    target_after: String,
    copied: Reader,
}

/// The result for one key.
struct KeyResult {
    key: String,
    is_in_source: bool,
    /// The key's entry in the next index.
    copied: Option<CopyRecord>,
    /// It changed during the transfer, and is not in the target yet.
    is_deferred: bool,
}

impl Copier<'_> {
    /// From the beginning, or from where a killed run stopped.
    pub(super) async fn pass(&self) -> Result<PassState, CopyError> {
        let dir = &self.state_dir.dir;
        self.state().first_ms.get_or_insert(self.clock.latest_ms());
        let saved = self.state().pass.clone();
        let mut pass_state = match saved.filter(|pass| Writer::can_resume(dir, pass.list_bytes)) {
            Some(pass_state) => pass_state,
            None => {
                // The new index will reach the length in the old checkpoint, and must not be mistaken for that pass's
                // index.
                if self.state().pass.take().is_some() {
                    self.save()?;
                }
                PassState { started_ms: self.clock.now_ms(), ..PassState::default() }
            }
        };
        let mut index = Writer::open(dir, pass_state.list_bytes)?;
        let mut lists = Lists {
            merge: Merge::default(),
            source_after: pass_state.after.clone(),
            target_after: pass_state.after.clone(),
            copied: Reader::open(dir, &pass_state.after)?,
        };
        let (unrecorded, unrecorded_ms) = (std::mem::take(&mut pass_state.pending), pass_state.pending_since_ms);
        let (mut deletions, mut deletions_max) = (0, 0);
        loop {
            let chunk = self.chunk(&mut lists, &unrecorded).await?;
            let Some((last, _)) = chunk.last() else { break };
            let last = last.clone();
            let actions: Vec<(String, KeyState, CopyAction)> = chunk
                .into_iter()
                .map(|(key, key_state)| {
                    let pending = unrecorded.get(&key).map(|pending| (pending, unrecorded_ms));
                    let action = if self.is_excluded(&key) { CopyAction::Skip } else { key_state.action(pending) };
                    (key, key_state, action)
                })
                .collect();
            let due: u64 =
                actions.iter().map(|(.., action)| u64::from(matches!(action, CopyAction::Delete { .. }))).sum();
            deletions += due;
            if due > 0 && deletions > deletions_max && !self.options.allow_deletions {
                deletions_max = self.check_deletions().await?;
            }
            let pending =
                actions.iter().filter_map(|(key, key_state, action)| Some((key.clone(), key_state.pending(action)?)));
            // Keys that the killed run had begun count as begun until they are done.
            let later_keys: Vec<(String, PendingAction)> = unrecorded
                .iter()
                .filter(|(key, _)| **key > last)
                .map(|(key, pending)| (key.clone(), pending.clone()))
                .collect();
            let is_all_recorded = later_keys.is_empty();
            pass_state.pending = pending.chain(later_keys).collect();
            // Comparing a pair takes two calls, so a killed run must not start again at the first key.
            let compares = self.options.only_changes
                && actions.iter().any(|(.., action)| matches!(action, CopyAction::Conflict(_)));
            if !pass_state.pending.is_empty() || compares {
                let now_ms = self.clock.now_ms().saturating_sub(SECOND_MS) / SECOND_MS * SECOND_MS;
                pass_state.pending_since_ms = if is_all_recorded { now_ms } else { unrecorded_ms.min(now_ms) };
                pass_state.list_bytes = index.sync()?;
                self.state().pass = Some(pass_state.clone());
                self.save()?;
            }
            let mut done = self.execute_all(actions).await?;
            self.retry_deferred(&mut done, &mut pass_state).await?;
            for KeyResult { key, is_in_source, copied, is_deferred } in done {
                if let Some(copied) = copied {
                    index.add(&key, &copied)?;
                }
                pass_state.objects += u64::from(is_in_source);
                pass_state.deferred += u64::from(is_deferred);
            }
            pass_state.after = last;
            let mut state = self.state();
            if let Some(pass) = &mut state.pass {
                pass.objects = pass_state.objects;
            }
            let progress = state.progress(*lock(&self.estimated_total));
            drop(state);
            self.tracker.set(progress);
        }
        index.finish()?;
        let mut state = self.state();
        state.pass = None;
        state.objects = pass_state.objects;
        state.objects_max =
            if self.options.allow_deletions { pass_state.objects } else { state.objects_max.max(pass_state.objects) };
        let has_conflicts = {
            let outcome = lock(&self.outcome);
            state.failed.clone_from(&outcome.failed);
            !outcome.conflicts.is_empty()
        };
        if pass_state.deferred == 0 && !has_conflicts {
            state.through_ms = Some(pass_state.started_ms);
        }
        drop(state);
        self.save()?;
        Ok(pass_state)
    }

    /// The next keys that the copy has to handle.
    async fn chunk(
        &self,
        lists: &mut Lists,
        unrecorded: &BTreeMap<String, PendingAction>,
    ) -> Result<Vec<(String, KeyState)>, CopyError> {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK {
            match lists.merge.step() {
                MergeStep::NeedsPage(Listing::Source) => {
                    let (page, is_last) = self.source.list(&self.options.prefix, &lists.source_after).await?;
                    lists.source_after = page.last().map_or_else(String::new, |(key, _)| key.clone());
                    lists.merge.source.add(page, is_last);
                }
                MergeStep::NeedsPage(Listing::Target) => {
                    let (page, is_last) = self.target.list(&self.options.prefix, &lists.target_after).await?;
                    lists.target_after = page.last().map_or_else(String::new, |(key, _)| key.clone());
                    lists.merge.target.add(page, is_last);
                }
                MergeStep::NeedsPage(Listing::Copied) => {
                    let (page, is_last) = lists.copied.page()?;
                    lists.merge.copied.add(page, is_last);
                }
                MergeStep::Key(key, key_state) => {
                    if key_state.source.is_some() || key_state.copied.is_some() || unrecorded.contains_key(&key) {
                        chunk.push((key, key_state));
                    }
                }
                MergeStep::End => break,
            }
        }
        Ok(chunk)
    }

    /// Tries again the keys of a chunk that changed during the transfer, each as it is now.
    async fn retry_deferred(&self, done: &mut [KeyResult], pass_state: &mut PassState) -> Result<(), CopyError> {
        for _ in 0..ATTEMPTS_MAX {
            let remaining: Vec<&mut KeyResult> = done.iter_mut().filter(|result| result.is_deferred).collect();
            if remaining.is_empty() {
                break;
            }
            let listings = remaining.iter().map(|result| self.relist(result.key.clone(), result.copied.clone()));
            let actions: Vec<(String, KeyState, CopyAction)> =
                stream::iter(listings).buffered(CONCURRENCY).try_collect().await?;
            pass_state.pending.extend(
                actions.iter().filter_map(|(key, key_state, action)| Some((key.clone(), key_state.pending(action)?))),
            );
            self.state().pass = Some(pass_state.clone());
            self.save()?;
            for (result, retried) in remaining.into_iter().zip(self.execute_all(actions).await?) {
                *result = retried;
            }
        }
        Ok(())
    }

    async fn relist(
        &self,
        key: String,
        copied: Option<CopyRecord>,
    ) -> Result<(String, KeyState, CopyAction), CopyError> {
        let (source, target) = tokio::try_join!(self.source.list_one(&key), self.target.list_one(&key))?;
        let key_state = KeyState { source, target, copied };
        let action = key_state.action(None);
        Ok((key, key_state, action))
    }

    async fn execute_all(&self, actions: Vec<(String, KeyState, CopyAction)>) -> Result<Vec<KeyResult>, CopyError> {
        stream::iter(actions).map(|action| self.execute_action(action)).buffered(CONCURRENCY).try_collect().await
    }

    /// With `only_changes`: the record for an object of the target that is the source's, although their ETags differ. A
    /// copy gets another ETag if it is encrypted with KMS, or if one of the two was written in parts.
    async fn record_if_equal(&self, key: &str, key_state: &KeyState) -> Result<Option<CopyRecord>, CopyError> {
        let may_be_equal =
            |(source, target): &(&Object, &Object)| self.options.only_changes && source.size == target.size;
        let Some((source, target)) = key_state.source.as_ref().zip(key_state.target.as_ref()).filter(may_be_equal)
        else {
            return Ok(None);
        };
        let is_equal = match compare_contents(&self.source, &self.target, key).await? {
            ObjectComparison::Equal => true,
            // The buckets were equal when the copy began. An object that is younger than that has changed since.
            ObjectComparison::Unverified => {
                key_state.copied.is_none() && self.state().first_ms.is_some_and(|first| source.modified_ms <= first)
            }
            ObjectComparison::Differs(_) => false,
        };
        Ok(is_equal.then(|| CopyRecord::new(source, target.etag.clone())))
    }

    async fn execute_action(
        &self,
        (key, key_state, action): (String, KeyState, CopyAction),
    ) -> Result<KeyResult, CopyError> {
        let is_in_source = key_state.source.is_some() && !self.is_excluded(&key);
        let (copied, is_deferred) = match (action, &key_state.source) {
            (CopyAction::Copy { precondition }, Some(object)) => {
                match self.transfer(&key, object, &precondition).await? {
                    TransferResult::Copied(copied) => {
                        let mut state = self.state();
                        match key_state.copied {
                            Some(_) => state.changed += 1,
                            None => state.copied += 1,
                        }
                        (Some(copied), false)
                    }
                    TransferResult::Deferred => (precondition.unchanged_record(key_state.copied), true),
                    TransferResult::Failed(reason) => {
                        record_skipped(&mut lock(&self.outcome).failed, &key, &reason);
                        (precondition.unchanged_record(key_state.copied), false)
                    }
                }
            }
            (CopyAction::Adopt(copied), _) => (Some(copied), false),
            (CopyAction::Delete { etag }, _) => match self.target.delete(&key, &etag).await {
                Err(error) if error.has_code("PreconditionFailed") => {
                    self.conflict(&key, Conflict::Changed);
                    (key_state.copied, false)
                }
                deleted => {
                    deleted?;
                    self.state().deleted += 1;
                    (None, false)
                }
            },
            (CopyAction::Forget, _) => (None, false),
            (CopyAction::Conflict(conflict), _) => {
                let equal = self.record_if_equal(&key, &key_state).await?;
                if equal.is_none() {
                    self.conflict(&key, conflict);
                }
                (equal.or(key_state.copied), false)
            }
            (CopyAction::Skip | CopyAction::Copy { .. }, _) => (key_state.copied, false),
        };
        Ok(KeyResult { key, is_in_source, copied, is_deferred })
    }
}
