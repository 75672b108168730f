//! Copies one S3 bucket in passes: each lists both sides and copies the changes, until a pass finds the target in sync.

mod deletions;
mod index;
mod pass;
mod transfer;
pub mod verify;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::model::ids::RegionId;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use wildmatch::WildMatch;

use crate::aws::s3::{Bucket, TargetEncryption, Upload};
use crate::aws::{Aws, IN_FLIGHT_LIFETIME};
use crate::clock::AwsClock;
use crate::error::CopyError;
use crate::plan::object::{Conflict, PendingAction};
use crate::progress::{Progress, ProgressTracker};
use crate::state_dir::{self, LockResult, StateDir};

const FORMAT_VERSION: u32 = 1;
/// Passes in a row that find objects changed while they were copied.
const PASSES_MAX: u32 = 5;
/// Keys that are named in the result.
const LISTED_MAX: usize = 100;

#[derive(Clone, Debug)]
pub struct BucketOptions {
    pub source: String,
    pub target: String,
    /// Any region; each knows where the buckets are.
    pub lookup_region: RegionId,
    pub prefix: String,
    /// Keys that are left alone.
    pub exclude: Vec<String>,
    /// A key of the target's region. None: the target bucket's own encryption.
    pub kms_key: Option<String>,
    /// Larger objects are copied in parts of this size.
    pub part_bytes: u64,
    /// Objects that the target has already stay as they are, and are no error.
    pub keep_existing: bool,
    /// Both buckets are equal when the copy begins, also where their ETags differ.
    pub only_changes: bool,
    /// A copy of `only_changes` may begin now, if it has no saved progress.
    pub may_begin: bool,
    /// Deletions are copied even if they remove most of the bucket.
    pub allow_deletions: bool,
    /// Continues until it is stopped, with this pause between two passes.
    pub follow: Option<Duration>,
    pub state_dir: PathBuf,
}

/// The result of a copy, including skipped objects.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct BucketOutcome {
    #[serde(flatten)]
    pub progress: Progress,
    /// Objects of the target that another writer wrote: the first hundred.
    pub conflicts: Vec<SkippedObject>,
    /// Objects that S3 does not copy, as archived ones.
    pub failed: Vec<SkippedObject>,
    /// They changed while they were copied, again and again.
    pub still_changing: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedObject {
    pub key: String,
    pub reason: String,
}

/// The saved state of a copy, apart from the list of the objects that it has copied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct State {
    format: u32,
    source: String,
    target: String,
    prefix: String,
    /// The latest time at which the first pass may have begun.
    #[serde(default)]
    first_ms: Option<u64>,
    /// The pass that is in progress.
    pass: Option<PassState>,
    /// Everything that was written before this time is in the target, except objects that S3 cannot copy.
    through_ms: Option<u64>,
    /// The objects that S3 cannot copy, as of the last complete pass.
    #[serde(default)]
    failed: Vec<SkippedObject>,
    /// Objects in the source, as the last whole pass found them.
    objects: u64,
    /// The most objects that a whole pass has found, since a person last allowed deletions.
    #[serde(default)]
    objects_max: u64,
    copied: u64,
    changed: u64,
    deleted: u64,
    /// Multipart copies that have not ended.
    uploads: Vec<Upload>,
    /// The last run did not end cleanly, so its requests may still be in flight.
    is_running: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct PassState {
    started_ms: u64,
    /// Everything up to this key is done and recorded.
    after: String,
    /// The valid length of the new list.
    list_bytes: u64,
    /// The later keys that may be in progress, since this time.
    pending: BTreeMap<String, PendingAction>,
    pending_since_ms: u64,
    objects: u64,
    /// Objects that changed while they were copied, deferred to the next pass.
    deferred: u64,
}

struct Copier<'a> {
    options: &'a BucketOptions,
    tracker: &'a ProgressTracker,
    state_dir: StateDir,
    source: Bucket,
    target: Bucket,
    encryption: TargetEncryption,
    clock: AwsClock,
    state: Mutex<State>,
    /// Objects in the source, counted ahead of the first pass.
    estimated_total: Mutex<Option<u64>>,
    outcome: Mutex<BucketOutcome>,
}

/// Copies until the target has everything that was written before this call, or continues if it is to follow the
/// source.
pub async fn copy(options: &BucketOptions, tracker: &ProgressTracker) -> Result<BucketOutcome, CopyError> {
    let aws = Aws::load(&options.lookup_region).await?;
    let (source, now_ms) = Bucket::find(&aws, &options.source, &options.lookup_region).await?;
    let clock = AwsClock::new(now_ms);
    let (target, _) = Bucket::find(&aws, &options.target, &options.lookup_region).await?;
    if source.name == target.name {
        return Err(CopyError::refused("source and target are the same bucket"));
    }
    let load_progress = || match state_dir::load::<State>(&options.state_dir)? {
        Some(state) => state.check(options).map(|()| Some(state.progress(None))),
        None => Ok(None),
    };
    let follow = options.follow.is_some();
    let state_dir = match state_dir::lock_or_wait(&options.state_dir, follow, clock.latest_ms(), tracker, load_progress)
        .await?
    {
        LockResult::Locked(state_dir) => state_dir,
        LockResult::InSync(progress) => {
            let failed = state_dir::load::<State>(&options.state_dir)?.map(|state| state.failed).unwrap_or_default();
            return Ok(BucketOutcome { progress, failed, ..BucketOutcome::default() });
        }
    };
    let mut state = match state_dir::load::<State>(&options.state_dir)? {
        None if options.only_changes && !options.may_begin => return Err(CopyError::progress_lost(&options.state_dir)),
        saved => saved.unwrap_or_else(|| State::new(options)),
    };
    state.check(options)?;
    if state.is_running {
        sleep(IN_FLIGHT_LIFETIME).await;
    }
    if let Some(pass) = &mut state.pass {
        // The pass of a killed run has begun before this call, also if it was within the same second.
        pass.started_ms = pass.started_ms.min(clock.at_start_ms.saturating_sub(1));
    }
    state.is_running = true;
    state_dir.save(&state)?;
    let encryption = TargetEncryption { kms_key: options.kms_key.clone() };
    let (state, estimated_total, outcome) = (Mutex::new(state), Mutex::default(), Mutex::default());
    Copier { options, tracker, state_dir, source, target, encryption, clock, state, estimated_total, outcome }
        .execute()
        .await
}

impl BucketOptions {
    /// `*` matches any characters, also `/`, and `?` matches one, as with `aws s3 sync --exclude`.
    fn excludes(&self, key: &str) -> bool {
        self.exclude.iter().any(|pattern| WildMatch::new(pattern).matches(key))
    }
}

impl State {
    fn new(options: &BucketOptions) -> Self {
        Self {
            format: FORMAT_VERSION,
            source: options.source.clone(),
            target: options.target.clone(),
            prefix: options.prefix.clone(),
            first_ms: None,
            pass: None,
            through_ms: None,
            failed: Vec::new(),
            objects: 0,
            objects_max: 0,
            copied: 0,
            changed: 0,
            deleted: 0,
            uploads: Vec::new(),
            is_running: false,
        }
    }

    /// With another prefix, what is outside it would look deleted.
    fn check(&self, options: &BucketOptions) -> Result<(), CopyError> {
        let BucketOptions { source, target, prefix, .. } = options;
        if self.format == FORMAT_VERSION && self.source == *source && self.target == *target && self.prefix == *prefix {
            return Ok(());
        }
        let reason = format!(
            "the saved progress belongs to a copy from {} to {}, prefix {:?}",
            self.source, self.target, self.prefix
        );
        Err(CopyError::refused(reason).hint("choose another directory with --state"))
    }

    fn progress(&self, estimated_total: Option<u64>) -> Progress {
        let processed = self.pass.as_ref().map_or(self.objects, |pass| pass.objects);
        Progress {
            processed,
            estimated_total: Some(self.objects)
                .filter(|objects| *objects > 0)
                .or(estimated_total)
                .map(|estimated_total| estimated_total.max(processed)),
            copied: self.copied,
            changed: self.changed,
            deleted: self.deleted,
            in_sync_until_ms: self.through_ms,
            ..Progress::default()
        }
    }
}

impl Copier<'_> {
    async fn execute(&self) -> Result<BucketOutcome, CopyError> {
        let uploads = self.state().uploads.clone();
        for upload in &uploads {
            self.target.abort(upload).await?;
        }
        self.state().uploads.clear();
        tokio::select! {
            result = self.run_passes() => result?,
            failed = self.estimate_total() => failed?,
        }
        self.state().is_running = false;
        self.save()?;
        let mut outcome = lock(&self.outcome).clone();
        outcome.progress = self.tracker.progress();
        Ok(outcome)
    }

    async fn run_passes(&self) -> Result<(), CopyError> {
        // Writes made during the first pass must be copied, too.
        let is_first = self.state().through_ms.is_none();
        let mut sync_target_ms = self.clock.at_start_ms;
        let mut still_changing = 0;
        for pass in 0u64.. {
            *lock(&self.outcome) = BucketOutcome::default();
            let result = self.pass().await?;
            if pass == 0 && is_first {
                sync_target_ms = self.clock.now_ms();
            }
            let has_conflicts = !lock(&self.outcome).conflicts.is_empty();
            if let Some(pause) = self.options.follow.filter(|_| !has_conflicts) {
                sleep(pause).await;
                continue;
            }
            if has_conflicts || (result.started_ms >= sync_target_ms && result.deferred == 0) {
                break;
            }
            still_changing += u32::from(result.started_ms >= sync_target_ms);
            if still_changing >= PASSES_MAX {
                lock(&self.outcome).still_changing = result.deferred;
                break;
            }
        }
        Ok(())
    }

    /// Counts the objects, for the first pass only. Returns only on an error.
    async fn estimate_total(&self) -> Result<(), CopyError> {
        let (mut after, mut is_last) = (String::new(), self.state().objects > 0);
        let mut objects = 0;
        while !is_last {
            let page;
            (page, is_last) = self.source.list(&self.options.prefix, &after).await?;
            objects += u64::try_from(page.iter().filter(|(key, _)| !self.is_excluded(key)).count()).unwrap_or(0);
            after = page.into_iter().next_back().map_or(after, |(key, _)| key);
        }
        if objects > 0 {
            *lock(&self.estimated_total) = Some(objects);
        }
        std::future::pending().await
    }

    fn is_excluded(&self, key: &str) -> bool {
        self.options.excludes(key)
    }

    fn conflict(&self, key: &str, conflict: Conflict) {
        let reason = match conflict {
            Conflict::Foreign if self.options.keep_existing => return,
            Conflict::Foreign => "the target has another object of that name",
            Conflict::Changed => "another writer has changed it in the target",
            Conflict::Deleted => "another writer has deleted it in the target",
        };
        record_skipped(&mut lock(&self.outcome).conflicts, key, reason);
    }

    fn save(&self) -> Result<(), CopyError> {
        let state = self.state().clone();
        self.tracker.set(state.progress(*lock(&self.estimated_total)));
        self.state_dir.save(&state)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

fn record_skipped(list: &mut Vec<SkippedObject>, key: &str, reason: &str) {
    if list.len() < LISTED_MAX {
        list.push(SkippedObject { key: key.to_owned(), reason: reason.to_owned() });
    }
}

/// No code here panics while it holds a lock.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
