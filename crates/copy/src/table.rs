//! One table of DynamoDB, copied with the changes that are made meanwhile.

mod deletions;
mod insert;
mod replicate;
mod scan;
mod state;
pub mod verify;

use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::model::ids::RegionId;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::aws::dynamodb::{Description, Table};
use crate::aws::streams::Stream;
use crate::aws::{Aws, IN_FLIGHT_LIFETIME};
use crate::clock::AwsClock;
use crate::error::CopyError;
use crate::plan::in_flight::InFlightPages;
use crate::progress::{Progress, ProgressTracker};
use crate::rate_limiter::RateLimiter;
use crate::state_dir::{self, LockResult, StateDir};
use state::{State, TableIdentity};

const SAVE_INTERVAL: Duration = Duration::from_millis(500);
/// Auto scaling changes the capacity.
const DESCRIBE_INTERVAL: Duration = Duration::from_secs(60);
/// Changes are read from this long before the copy: a record is dated by another clock than the response that gave us
/// the time.
const MARGIN_MS: u64 = 10_000;
const STREAM_VIEW_TYPE: &str = "NEW_AND_OLD_IMAGES";
const RESTART_HINT: &str = "delete the items of the target, and begin again with another --state";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeMode {
    /// Items, and the changes since the copy began.
    Included,
    /// Items as they are when they are read: nobody may write meanwhile.
    Excluded,
    /// Both tables are equal now: only what is written from now on.
    Only,
}

#[derive(Clone, Debug)]
pub struct TableOptions {
    pub name: String,
    pub from: RegionId,
    pub to: RegionId,
    /// The target's name, if it is another one.
    pub to_name: Option<String>,
    /// The part of both tables' capacity that the copy may use.
    pub share: f64,
    pub changes: ChangeMode,
    /// Continues until it is stopped.
    pub follow: bool,
    /// The target may have items, which stay as they are.
    pub keep_existing: bool,
    /// A copy of [`ChangeMode::Only`] may begin now, if it has no saved progress.
    pub may_begin: bool,
    /// Deletions are copied even if they remove most of the table.
    pub allow_deletions: bool,
    pub state_dir: PathBuf,
}

struct Copier<'a> {
    options: &'a TableOptions,
    tracker: &'a ProgressTracker,
    state_dir: StateDir,
    source: Table,
    target: Table,
    stream: Option<Stream>,
    /// Records have the item before and after each change.
    has_images: bool,
    /// The name of the partition key.
    partition_key: String,
    read_limiter: RateLimiter,
    write_limiter: RateLimiter,
    /// Of an item of the source, on average; and how many there are. Both are hours old.
    item_bytes: u64,
    estimated_total: u64,
    state: Mutex<State>,
    in_flight: Mutex<InFlightPages>,
    page_written: Notify,
    clock: AwsClock,
    /// The run ends when everything that was written before is in the target. None: the scan has not ended.
    sync_target_ms: Mutex<Option<u64>>,
    /// The source had at least this many items when this run last counted them.
    counted: Mutex<u64>,
}

/// Copies until the target has everything that was written before this call, or continues if it is to follow the
/// source.
pub async fn copy(options: &TableOptions, tracker: &ProgressTracker) -> Result<Progress, CopyError> {
    let aws = Aws::load(&options.from).await?;
    let source = Table::new(&aws, &options.from, &options.name);
    let target = Table::new(&aws, &options.to, options.to_name.as_ref().unwrap_or(&options.name));
    let (description, now_ms) = source.describe().await?;
    let clock = AwsClock::new(now_ms);
    let (target_description, _) = target.describe().await?;
    check(options, &description, &target_description)?;
    let sides =
        [TableIdentity::from_table(&source, &description), TableIdentity::from_table(&target, &target_description)];
    let load_progress = || match state_dir::load::<State>(&options.state_dir)? {
        Some(state) => state.check(&sides).map(|()| Some(state.progress(0))),
        None => Ok(None),
    };
    let state_dir =
        match state_dir::lock_or_wait(&options.state_dir, options.follow, clock.latest_ms(), tracker, load_progress)
            .await?
        {
            LockResult::Locked(state_dir) => state_dir,
            LockResult::InSync(progress) => return Ok(progress),
        };
    let stream = description.stream_arn().filter(|_| options.changes != ChangeMode::Excluded);
    let stream = stream.map(|arn| Stream::new(&aws, &options.from, arn));
    let state = match state_dir::load::<State>(&options.state_dir)? {
        Some(state) => resume(state, &sides, stream.as_ref(), clock).await?,
        None if options.changes == ChangeMode::Only && !options.may_begin => {
            return Err(CopyError::progress_lost(&options.state_dir));
        }
        None => {
            check_empty(options, &target).await?;
            State::new(sides, stream.as_ref(), clock.now_ms().saturating_sub(MARGIN_MS), options.changes, &description)
        }
    };
    state_dir.save(&state)?;
    let run = Copier {
        options,
        tracker,
        state_dir,
        stream,
        has_images: description.stream_view() == Some(STREAM_VIEW_TYPE),
        partition_key: description.key_names().into_iter().next().unwrap_or_default(),
        read_limiter: RateLimiter::new(&description.read_capacity(), options.share),
        write_limiter: RateLimiter::new(&target_description.write_capacity(), options.share),
        item_bytes: description.item_bytes(),
        estimated_total: description.item_count(),
        state: Mutex::new(state),
        in_flight: Mutex::default(),
        page_written: Notify::new(),
        clock,
        sync_target_ms: Mutex::default(),
        counted: Mutex::default(),
        source,
        target,
    };
    run.execute().await
}

fn check(options: &TableOptions, source: &Description, target: &Description) -> Result<(), CopyError> {
    let TableOptions { name, from, to, .. } = options;
    let to_name = options.to_name.as_ref().unwrap_or(name);
    if from == to && name == to_name {
        return Err(CopyError::refused("source and target are the same table"));
    }
    if name == to_name && source.is_replicated_to(to) {
        return Err(CopyError::refused(format!("{name} is a global table with a replica in {to}: DynamoDB copies it")));
    }
    for (table, name, region) in [(source, name, from), (target, to_name, to)] {
        if !["ACTIVE", "UPDATING"].contains(&table.status()) {
            return Err(CopyError::refused(format!("{name} in {region} is {}", table.status())));
        }
    }
    if source.key_schema() != target.key_schema() {
        let keys = |table: &Description| table.key_names().join(", ");
        let (source_keys, target_keys) = (keys(source), keys(target));
        return Err(CopyError::refused(format!("the keys differ: {source_keys} in {from}, {target_keys} in {to}")));
    }
    if options.changes != ChangeMode::Excluded && !source.has_stream() {
        let error =
            CopyError::refused(format!("{name} has no stream, so that changes made during the copy would be missing"));
        return Err(error.hint(format!(
            "aws dynamodb update-table --table-name {name} --region {from} --stream-specification \
             StreamEnabled=true,StreamViewType={STREAM_VIEW_TYPE}. If nobody writes until the copy ends: --without-changes"
        )));
    }
    Ok(())
}

/// A new copy must not mistake existing items for its own.
async fn check_empty(options: &TableOptions, target: &Table) -> Result<(), CopyError> {
    if options.keep_existing || options.changes == ChangeMode::Only || !target.has_items().await? {
        return Ok(());
    }
    let error =
        CopyError::refused(format!("{} in {} has items that this copy has not written", target.name, options.to));
    Err(error.hint("--keep-existing copies what is missing and leaves those as they are"))
}

async fn resume(
    mut state: State,
    sides: &[TableIdentity; 2],
    stream: Option<&Stream>,
    clock: AwsClock,
) -> Result<State, CopyError> {
    state.check(sides)?;
    if stream.is_none() && state.is_scanned() && !state.is_running {
        // Someone who tries the copy before the cutover runs the same command again at the cutover.
        return Err(
            CopyError::refused("this copy has ended: what was written since is not in the target").hint(RESTART_HINT)
        );
    }
    if let Some(stream) = stream
        && state.stream.as_ref() != Some(&stream.arn)
    {
        return Err(CopyError::refused("the copy did not begin with this stream of the table").hint(RESTART_HINT));
    }
    check_retention(&state, clock)?;
    if state.is_running {
        sleep(IN_FLIGHT_LIFETIME).await;
    }
    state.is_running = true;
    Ok(state)
}

fn check_retention(state: &State, clock: AwsClock) -> Result<(), CopyError> {
    if !state.is_past_retention(clock.now_ms()) {
        return Ok(());
    }
    let error = "the copy is more than a day behind, and DynamoDB has discarded changes that were not copied yet";
    Err(CopyError::refused(error).hint(format!("{RESTART_HINT}. If it was too slow: with a higher --share")))
}

impl Copier<'_> {
    async fn execute(&self) -> Result<Progress, CopyError> {
        self.recheck_conflicts().await?;
        let work = async { tokio::try_join!(self.scan(), self.replicate()) };
        tokio::select! {
            ended = work => drop(ended?),
            failed = self.save_periodically() => failed?,
            failed = self.refresh_capacity() => failed?,
        }
        self.state().is_running = false;
        self.save()?;
        Ok(self.tracker.progress())
    }

    /// Returns only on an error.
    async fn save_periodically(&self) -> Result<(), CopyError> {
        loop {
            sleep(SAVE_INTERVAL).await;
            self.save()?;
        }
    }

    async fn refresh_capacity(&self) -> Result<(), CopyError> {
        loop {
            sleep(DESCRIBE_INTERVAL).await;
            let (source, _) = self.source.describe().await?;
            let has_ended = |stream: &Stream| !source.has_stream() || source.stream_arn() != Some(&stream.arn);
            if self.stream.as_ref().is_some_and(has_ended) {
                let error = format!("the stream of {} was disabled, and changes are missing", self.source.name);
                return Err(CopyError::refused(error).hint(RESTART_HINT));
            }
            self.read_limiter.set_capacity(&source.read_capacity());
            self.write_limiter.set_capacity(&self.target.describe().await?.0.write_capacity());
        }
    }

    fn save(&self) -> Result<(), CopyError> {
        let state = self.state().clone();
        self.tracker.set(state.progress(self.estimated_total));
        self.state_dir.save(&state)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// No code here panics while it holds a lock.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
