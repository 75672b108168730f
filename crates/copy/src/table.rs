//! One table of DynamoDB, copied with the changes that are made meanwhile.

mod deletions;
mod follow;
mod insert;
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
use crate::aws::{Aws, SETTLED_AFTER};
use crate::clock::Clock;
use crate::error::CopyError;
use crate::home::{self, Entered, Home};
use crate::pacer::Pacer;
use crate::plan::flight::Flight;
use crate::report::{Progress, Report};
use state::{Side, State};

const SAVE_EVERY: Duration = Duration::from_millis(500);
/// Auto scaling changes the capacity.
const DESCRIBE_EVERY: Duration = Duration::from_secs(60);
/// Changes are read from this long before the copy: a record is dated by another clock than the answer that gave us the
/// time.
const MARGIN_MS: u64 = 10_000;
const IMAGES: &str = "NEW_AND_OLD_IMAGES";
const AGAIN: &str = "delete the items of the target, and begin again with another --state";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changes {
    /// Items, and the changes since the copy began.
    Included,
    /// Items as they are when they are read: nobody may write meanwhile.
    Left,
    /// Both tables are equal now: only what is written from now on.
    Only,
}

#[derive(Clone, Debug)]
pub struct Options {
    pub name: String,
    pub from: RegionId,
    pub to: RegionId,
    /// The target's name, if it is another one.
    pub to_name: Option<String>,
    /// The part of both tables' capacity that the copy may use.
    pub share: f64,
    pub changes: Changes,
    /// Continues until it is stopped.
    pub follow: bool,
    /// The target may have items, which stay as they are.
    pub keep_existing: bool,
    /// A copy of [`Changes::Only`] may begin now, if it has no saved progress.
    pub may_begin: bool,
    /// Deletions are copied even if they remove most of the table.
    pub allow_deletions: bool,
    pub home: PathBuf,
}

struct Run<'a> {
    options: &'a Options,
    report: &'a Report,
    home: Home,
    source: Table,
    target: Table,
    stream: Option<Stream>,
    /// Records have the item before and after each change.
    has_images: bool,
    /// The name of the partition key.
    key: String,
    reads: Pacer,
    writes: Pacer,
    /// Of an item of the source, on average; and how many there are. Both are hours old.
    item_bytes: u64,
    about: u64,
    state: Mutex<State>,
    flight: Mutex<Flight>,
    landed: Notify,
    clock: Clock,
    /// The run ends when everything that was written before is in the target. None: the scan has not ended.
    goal_ms: Mutex<Option<u64>>,
    /// The source had at least this many items when this run last counted them.
    counted: Mutex<u64>,
}

/// Copies until the target has everything that was written before this call, or continues if it is to follow the
/// source.
pub async fn copy(options: &Options, report: &Report) -> Result<Progress, CopyError> {
    let aws = Aws::load(&options.from).await?;
    let source = Table::new(&aws, &options.from, &options.name);
    let target = Table::new(&aws, &options.to, options.to_name.as_ref().unwrap_or(&options.name));
    let (described, now_ms) = source.describe().await?;
    let clock = Clock::new(now_ms);
    let (target_described, _) = target.describe().await?;
    check(options, &described, &target_described)?;
    let sides = [Side::from_table(&source, &described), Side::from_table(&target, &target_described)];
    let notes = || match home::load::<State>(&options.home)? {
        Some(state) => state.check(&sides).map(|()| Some(state.progress(0))),
        None => Ok(None),
    };
    let home = match home::enter(&options.home, options.follow, clock.latest_ms(), report, notes).await? {
        Entered::Home(home) => home,
        Entered::InSync(progress) => return Ok(progress),
    };
    let stream = described.stream_arn().filter(|_| options.changes != Changes::Left);
    let stream = stream.map(|arn| Stream::new(&aws, &options.from, arn));
    let state = match home::load::<State>(&options.home)? {
        Some(state) => resume(state, &sides, stream.as_ref(), clock).await?,
        None if options.changes == Changes::Only && !options.may_begin => {
            return Err(CopyError::progress_lost(&options.home));
        }
        None => {
            check_empty(options, &target).await?;
            State::new(sides, stream.as_ref(), clock.now_ms().saturating_sub(MARGIN_MS), options.changes, &described)
        }
    };
    home.save(&state)?;
    let run = Run {
        options,
        report,
        home,
        stream,
        has_images: described.stream_view() == Some(IMAGES),
        key: described.key_names().into_iter().next().unwrap_or_default(),
        reads: Pacer::new(&described.reads(), options.share),
        writes: Pacer::new(&target_described.writes(), options.share),
        item_bytes: described.item_bytes(),
        about: described.item_count(),
        state: Mutex::new(state),
        flight: Mutex::default(),
        landed: Notify::new(),
        clock,
        goal_ms: Mutex::default(),
        counted: Mutex::default(),
        source,
        target,
    };
    run.go().await
}

fn check(options: &Options, source: &Description, target: &Description) -> Result<(), CopyError> {
    let Options { name, from, to, .. } = options;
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
        let (one, other) = (keys(source), keys(target));
        return Err(CopyError::refused(format!("the keys differ: {one} in {from}, {other} in {to}")));
    }
    if options.changes != Changes::Left && !source.has_stream() {
        let error =
            CopyError::refused(format!("{name} has no stream, so that changes made during the copy would be missing"));
        return Err(error.hint(format!(
            "aws dynamodb update-table --table-name {name} --region {from} --stream-specification \
             StreamEnabled=true,StreamViewType={IMAGES}. If nobody writes until the copy ends: --without-changes"
        )));
    }
    Ok(())
}

/// A copy that begins never finds items that it might take for its own.
async fn check_empty(options: &Options, target: &Table) -> Result<(), CopyError> {
    if options.keep_existing || options.changes == Changes::Only || !target.has_items().await? {
        return Ok(());
    }
    let error =
        CopyError::refused(format!("{} in {} has items that this copy has not written", target.name, options.to));
    Err(error.hint("--keep-existing copies what is missing and leaves those as they are"))
}

async fn resume(
    mut state: State,
    sides: &[Side; 2],
    stream: Option<&Stream>,
    clock: Clock,
) -> Result<State, CopyError> {
    state.check(sides)?;
    if stream.is_none() && state.is_scanned() && !state.is_running {
        // Someone who tries the copy before the cutover runs the same command again at the cutover.
        return Err(CopyError::refused("this copy has ended: what was written since is not in the target").hint(AGAIN));
    }
    if let Some(stream) = stream
        && state.stream.as_ref() != Some(&stream.arn)
    {
        return Err(CopyError::refused("the copy did not begin with this stream of the table").hint(AGAIN));
    }
    check_kept(&state, clock)?;
    if state.is_running {
        sleep(SETTLED_AFTER).await;
    }
    state.is_running = true;
    Ok(state)
}

fn check_kept(state: &State, clock: Clock) -> Result<(), CopyError> {
    if !state.is_too_late(clock.now_ms()) {
        return Ok(());
    }
    let error = "the copy is more than a day behind, and DynamoDB has discarded changes that were not copied yet";
    Err(CopyError::refused(error).hint(format!("{AGAIN}. If it was too slow: with a higher --share")))
}

impl Run<'_> {
    async fn go(&self) -> Result<Progress, CopyError> {
        self.reconsider().await?;
        let work = async { tokio::try_join!(self.scan(), self.follow()) };
        tokio::select! {
            ended = work => drop(ended?),
            failed = self.keep_notes() => failed?,
            failed = self.keep_pace() => failed?,
        }
        self.state().is_running = false;
        self.save()?;
        Ok(self.report.progress())
    }

    /// Returns only on an error.
    async fn keep_notes(&self) -> Result<(), CopyError> {
        loop {
            sleep(SAVE_EVERY).await;
            self.save()?;
        }
    }

    async fn keep_pace(&self) -> Result<(), CopyError> {
        loop {
            sleep(DESCRIBE_EVERY).await;
            let (source, _) = self.source.describe().await?;
            let has_ended = |stream: &Stream| !source.has_stream() || source.stream_arn() != Some(&stream.arn);
            if self.stream.as_ref().is_some_and(has_ended) {
                let error =
                    format!("somebody has disabled the stream of {}, and changes are missing", self.source.name);
                return Err(CopyError::refused(error).hint(AGAIN));
            }
            self.reads.set(&source.reads());
            self.writes.set(&self.target.describe().await?.0.writes());
        }
    }

    fn save(&self) -> Result<(), CopyError> {
        let state = self.state().clone();
        self.report.set(state.progress(self.about));
        self.home.save(&state)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// No code here panics while it holds a lock.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
