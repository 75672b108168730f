//! One pass over all keys: what the source has, what the target has, and what was copied are read side by side.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::bring::Brought;
use super::notes::{Reader, Writer};
use super::verify::{Verdict, contents};
use super::{Run, Under, lock, note};
use crate::error::CopyError;
use crate::plan::merge::{Merge, Step, Which};
use crate::plan::object::{Begun, Conflict, Copied, Deed, Known, Object};

/// Keys that are under way between two notes.
const CHUNK: usize = 1000;
/// Objects that are copied side by side.
const COPIERS: usize = 64;
/// How often an object that changed on its way is listed and copied again at once. In a busy bucket, some object has always
/// changed since its page was listed.
const LOOKS_MAX: usize = 8;
/// S3 dates objects in whole seconds.
const SECOND_MS: u64 = 1000;

/// The three lists, from some key on.
struct Lists {
    merge: Merge,
    source_after: String,
    target_after: String,
    copied: Reader,
}

/// What became of a key.
struct Done {
    key: String,
    is_in_source: bool,
    /// What the next list says of it.
    copied: Option<Copied>,
    /// It changed on its way, and is not in the target yet.
    is_later: bool,
}

impl Run<'_> {
    /// From the beginning, or from where a killed run stopped.
    pub(super) async fn pass(&self) -> Result<Under, CopyError> {
        let dir = &self.home.dir;
        self.state().first_ms.get_or_insert(self.clock.latest_ms());
        let noted = self.state().pass.clone();
        let mut under = match noted.filter(|pass| Writer::is_begun(dir, pass.list_bytes)) {
            Some(under) => under,
            None => {
                // The new list will be as long as the old note says, and must not be taken for the list of that pass.
                if self.state().pass.take().is_some() {
                    self.save()?;
                }
                Under { began_ms: self.clock.now_ms(), ..Under::default() }
            }
        };
        let mut notes = Writer::open(dir, under.list_bytes)?;
        let mut lists = Lists {
            merge: Merge::default(),
            source_after: under.after.clone(),
            target_after: under.after.clone(),
            copied: Reader::open(dir, &under.after)?,
        };
        let (unnoted, unnoted_ms) = (std::mem::take(&mut under.begun), under.begun_ms);
        let (mut deletions, mut deletions_max) = (0, 0);
        loop {
            let chunk = self.chunk(&mut lists, &unnoted).await?;
            let Some((last, _)) = chunk.last() else { break };
            let last = last.clone();
            let deeds: Vec<(String, Known, Deed)> = chunk
                .into_iter()
                .map(|(key, known)| {
                    let begun = unnoted.get(&key).map(|begun| (begun, unnoted_ms));
                    let deed = if self.is_excluded(&key) { Deed::Leave } else { known.deed(begun) };
                    (key, known, deed)
                })
                .collect();
            let due: u64 = deeds.iter().map(|(.., deed)| u64::from(matches!(deed, Deed::Delete { .. }))).sum();
            deletions += due;
            if due > 0 && deletions > deletions_max && !self.options.allow_deletions {
                deletions_max = self.check_deletions().await?;
            }
            let begun = deeds.iter().filter_map(|(key, known, deed)| Some((key.clone(), known.begun(deed)?)));
            // Keys that the killed run had begun count as begun until they are done.
            let ahead: Vec<(String, Begun)> = unnoted
                .iter()
                .filter(|(key, _)| **key > last)
                .map(|(key, begun)| (key.clone(), begun.clone()))
                .collect();
            let is_all_noted = ahead.is_empty();
            under.begun = begun.chain(ahead).collect();
            // Comparing a pair takes two calls, so a killed run must not start again at the first key.
            let compares =
                self.options.only_changes && deeds.iter().any(|(.., deed)| matches!(deed, Deed::Conflict(_)));
            if !under.begun.is_empty() || compares {
                let now_ms = self.clock.now_ms().saturating_sub(SECOND_MS) / SECOND_MS * SECOND_MS;
                under.begun_ms = if is_all_noted { now_ms } else { unnoted_ms.min(now_ms) };
                under.list_bytes = notes.sync()?;
                self.state().pass = Some(under.clone());
                self.save()?;
            }
            let mut done = self.carry_out_all(deeds).await?;
            self.catch_up(&mut done, &mut under).await?;
            for Done { key, is_in_source, copied, is_later } in done {
                if let Some(copied) = copied {
                    notes.add(&key, &copied)?;
                }
                under.objects += u64::from(is_in_source);
                under.later += u64::from(is_later);
            }
            under.after = last;
            let mut state = self.state();
            if let Some(pass) = &mut state.pass {
                pass.objects = under.objects;
            }
            let progress = state.progress(*lock(&self.about));
            drop(state);
            self.report.set(progress);
        }
        notes.finish()?;
        let mut state = self.state();
        state.pass = None;
        state.objects = under.objects;
        state.objects_max =
            if self.options.allow_deletions { under.objects } else { state.objects_max.max(under.objects) };
        let has_conflicts = {
            let outcome = lock(&self.outcome);
            state.failed.clone_from(&outcome.failed);
            !outcome.conflicts.is_empty()
        };
        if under.later == 0 && !has_conflicts {
            state.through_ms = Some(under.began_ms);
        }
        drop(state);
        self.save()?;
        Ok(under)
    }

    /// The next keys that the copy has to handle.
    async fn chunk(
        &self,
        lists: &mut Lists,
        unnoted: &BTreeMap<String, Begun>,
    ) -> Result<Vec<(String, Known)>, CopyError> {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK {
            match lists.merge.step() {
                Step::Needs(Which::Source) => {
                    let (page, is_last) = self.source.list(&self.options.prefix, &lists.source_after).await?;
                    lists.source_after = page.last().map_or_else(String::new, |(key, _)| key.clone());
                    lists.merge.source.add(page, is_last);
                }
                Step::Needs(Which::Target) => {
                    let (page, is_last) = self.target.list(&self.options.prefix, &lists.target_after).await?;
                    lists.target_after = page.last().map_or_else(String::new, |(key, _)| key.clone());
                    lists.merge.target.add(page, is_last);
                }
                Step::Needs(Which::Copied) => {
                    let (page, is_last) = lists.copied.page()?;
                    lists.merge.copied.add(page, is_last);
                }
                Step::Key(key, known) => {
                    if known.source.is_some() || known.copied.is_some() || unnoted.contains_key(&key) {
                        chunk.push((key, known));
                    }
                }
                Step::End => break,
            }
        }
        Ok(chunk)
    }

    /// Tries again the keys of a chunk that changed on their way, each as it is now.
    async fn catch_up(&self, done: &mut [Done], under: &mut Under) -> Result<(), CopyError> {
        for _ in 0..LOOKS_MAX {
            let open: Vec<&mut Done> = done.iter_mut().filter(|one| one.is_later).collect();
            if open.is_empty() {
                break;
            }
            let looks = open.iter().map(|one| self.look_again(one.key.clone(), one.copied.clone()));
            let deeds: Vec<(String, Known, Deed)> = stream::iter(looks).buffered(COPIERS).try_collect().await?;
            under.begun.extend(deeds.iter().filter_map(|(key, known, deed)| Some((key.clone(), known.begun(deed)?))));
            self.state().pass = Some(under.clone());
            self.save()?;
            for (one, now) in open.into_iter().zip(self.carry_out_all(deeds).await?) {
                *one = now;
            }
        }
        Ok(())
    }

    async fn look_again(&self, key: String, copied: Option<Copied>) -> Result<(String, Known, Deed), CopyError> {
        let (source, target) = tokio::try_join!(self.source.listed(&key), self.target.listed(&key))?;
        let known = Known { source, target, copied };
        let deed = known.deed(None);
        Ok((key, known, deed))
    }

    async fn carry_out_all(&self, deeds: Vec<(String, Known, Deed)>) -> Result<Vec<Done>, CopyError> {
        stream::iter(deeds).map(|deed| self.carry_out(deed)).buffered(COPIERS).try_collect().await
    }

    /// With `only_changes`: the note for an object of the target that is the source's, although their ETags differ. A copy gets
    /// another ETag if it is encrypted with KMS, or if one of the two was written in parts.
    async fn as_equal(&self, key: &str, known: &Known) -> Result<Option<Copied>, CopyError> {
        let may_be = |(source, target): &(&Object, &Object)| self.options.only_changes && source.size == target.size;
        let Some((source, target)) = known.source.as_ref().zip(known.target.as_ref()).filter(may_be) else {
            return Ok(None);
        };
        let is_equal = match contents(&self.source, &self.target, key).await? {
            Verdict::Equal => true,
            // The buckets were equal when the copy began. An object that is younger than that has changed since.
            Verdict::Unproven => {
                known.copied.is_none() && self.state().first_ms.is_some_and(|first| source.modified_ms <= first)
            }
            Verdict::Differs(_) => false,
        };
        Ok(is_equal.then(|| Copied::new(source, target.etag.clone())))
    }

    async fn carry_out(&self, (key, known, deed): (String, Known, Deed)) -> Result<Done, CopyError> {
        let is_in_source = known.source.is_some() && !self.is_excluded(&key);
        let (copied, is_later) = match (deed, &known.source) {
            (Deed::Copy { over }, Some(object)) => match self.bring(&key, object, &over).await? {
                Brought::Copied(copied) => {
                    let mut state = self.state();
                    match known.copied {
                        Some(_) => state.changed += 1,
                        None => state.copied += 1,
                    }
                    (Some(copied), false)
                }
                Brought::Later => (over.unchanged(known.copied), true),
                Brought::Failed(reason) => {
                    note(&mut lock(&self.outcome).failed, &key, &reason);
                    (over.unchanged(known.copied), false)
                }
            },
            (Deed::Adopt(copied), _) => (Some(copied), false),
            (Deed::Delete { etag }, _) => match self.target.delete(&key, &etag).await {
                Err(error) if error.is("PreconditionFailed") => {
                    self.conflict(&key, Conflict::Changed);
                    (known.copied, false)
                }
                deleted => {
                    deleted?;
                    self.state().deleted += 1;
                    (None, false)
                }
            },
            (Deed::Forget, _) => (None, false),
            (Deed::Conflict(conflict), _) => {
                let equal = self.as_equal(&key, &known).await?;
                if equal.is_none() {
                    self.conflict(&key, conflict);
                }
                (equal.or(known.copied), false)
            }
            (Deed::Leave | Deed::Copy { .. }, _) => (known.copied, false),
        };
        Ok(Done { key, is_in_source, copied, is_later })
    }
}
