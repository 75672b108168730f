//! What a coordinator keeps on disk, and how it recovers its state from there.
//!
//! ```text
//! data_dir/
//!   identity           whose disk this is, and that it may vote
//!   log/               write-ahead log of entries and votes (raft-log): the truth
//!   log.reached        how far the log was synced, a second late: a log that ends before that was cut short
//!   snapshots/         the state at an index, and the history since the last sealed segment: the truth about what the
//!                      log has dropped
//!   history/           sealed segments of the audit and of ended runs: the same files on every coordinator
//!   state/             the applied state, quick to open (sled): never trusted, always rebuilt from the others
//! ```
//!
//! Everything is mesh.v1 protobuf. This module does not depend on consensus: it receives each entry once, in order.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::state::cluster_version::CLUSTER_VERSION;
use mesh_core::state::{ClusterState, ErasedHistory, Reply};
use mesh_proto::v1;
use tokio::sync::watch;

use applied::AppliedStore;
use fatal::FatalHandler;
use history::{ChainPoint, History, HistoryEntry, SegmentLimits};
use machine::{AppliedState, Changes, StateSummary};
use position::LogPosition;
use snapshot::{PartialFile, SnapshotFile, Snapshots};
use wal::Wal;

pub mod applied;
pub mod backup;
pub mod entities;
pub mod erasure;
pub mod fatal;
pub mod history;
pub mod identity;
pub mod machine;
pub mod offline_backup;
pub mod position;
pub mod recover;
pub mod snapshot;
pub mod wal;

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{attempted} {}: {source}", path.display())]
    Io { attempted: &'static str, path: PathBuf, source: io::Error },
    #[error("the log in {} is corrupt ({reason}): this node must not vote. Empty its data directory, add it \
             under a new id, and remove the old id from the mesh", dir.display())]
    LogCorrupt { dir: PathBuf, reason: String },
    #[error("the log in {} is gone, and with it the votes of this node: it must not vote again. Empty its \
             data directory, add it under a new id, and remove the old id from the mesh", dir.display())]
    LogLost { dir: PathBuf },
    #[error("{} is damaged: {reason}", path.display())]
    SnapshotCorrupt { path: PathBuf, reason: String },
    /// The file has another format version. It is not damaged and is left unchanged.
    #[error("{} has format {found}, and this version knows format {supported}: another version of mesh-coordinator wrote it. \
             Install the version that the other coordinators run (`meshctl doctor` names it)", path.display())]
    UnsupportedFormat { path: PathBuf, found: u32, supported: u32 },
    #[error("the history in {} cannot be served by this coordinator ({reason}). It fetches the file from another one \
             automatically; if none has an intact one, copy it from a backup of the disk", path.display())]
    HistoryDamaged { path: PathBuf, reason: String },
    #[error("the state in {} is lost: the log holds only what comes after {purged:?}, and the newest intact state \
             is at {applied:?}. Remove this node from the mesh, empty its data directory and add it again under a \
             new id", dir.display())]
    StateLost { dir: PathBuf, applied: Option<LogPosition>, purged: Option<LogPosition> },
    /// A committed entry that this version cannot apply. Continuing would make the replicas differ.
    #[error(
        "this version of mesh-coordinator cannot apply what was committed: {0}. Install the version that the other \
             coordinators run (`meshctl doctor` names it)"
    )]
    Unreadable(String),
    #[error("{0}")]
    Identity(String),
    #[error("{0}")]
    Failed(String),
}

impl StoreError {
    pub fn io(attempted: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Io { attempted, path: path.to_owned(), source }
    }

    /// Builds the error for a corrupt log. raft-log names a chunk by its number, so this adds the file's path.
    pub fn log_corrupt(dir: &Path, reason: &str) -> Self {
        let chunk = reason.split_once("ChunkId(").and_then(|(_, rest)| rest.split_once(')')).map(|(number, _)| number);
        let reason = match chunk {
            Some(number) => format!("file {}: {reason}", dir.join(format!("r-{number}.wal")).display()),
            None => reason.to_owned(),
        };
        Self::LogCorrupt { dir: dir.to_owned(), reason }
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        Self::other(error)
    }
}

/// The applied state: a copy in memory for reads, and the files from which it is recovered.
pub struct Store {
    machine: RwLock<AppliedState>,
    applied: AppliedStore,
    snapshots: Snapshots,
    history: History,
    newest: Mutex<Option<SnapshotFile>>,
    /// Held for writing while history moves from the applied state to segments, so that a reader of both misses
    /// nothing.
    history_lock: RwLock<()>,
    /// Only one thread at a time may seal history, or write or install a snapshot.
    snapshot_lock: Mutex<()>,
    index: watch::Sender<u64>,
    fatal: FatalHandler,
    /// The highest cluster version that this store can apply.
    supported_version: u32,
}

/// Settings for operators and tests.
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions {
    /// Snapshot files that are kept; at least two.
    pub snapshots_kept: usize,
    pub segment_limits: SegmentLimits,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self { snapshots_kept: snapshot::KEPT, segment_limits: history::SEGMENT_LIMITS }
    }
}

/// The state at one index, detached from what is applied later.
#[derive(Clone, Debug)]
pub struct StateSnapshot {
    cluster: ClusterState,
    summary: StateSummary,
}

impl Store {
    pub fn open(
        data_dir: &Path,
        wal: &Wal,
        options: StoreOptions,
        fatal: FatalHandler,
    ) -> Result<Arc<Self>, StoreError> {
        Self::open_with_version(CLUSTER_VERSION, data_dir, wal, options, fatal)
    }

    /// Like [`Store::open`], for a given supported cluster version. Snapshots are read up to [`CLUSTER_VERSION`] only.
    pub(crate) fn open_with_version(
        supported_version: u32,
        data_dir: &Path,
        wal: &Wal,
        options: StoreOptions,
        fatal: FatalHandler,
    ) -> Result<Arc<Self>, StoreError> {
        let dir = data_dir.join("snapshots");
        let snapshots = Snapshots::open(&dir, options.snapshots_kept);
        let snapshots = snapshots.map_err(|source| StoreError::io("open", &dir, source))?;
        let history = History::open(&data_dir.join("history"), options.segment_limits)?;
        let state = data_dir.join("state");
        let recovered = recover::recover(&state, wal, &snapshots, &history, &fatal)?;
        machine::check_cluster_version(recovered.machine.cluster.cluster_version, supported_version)
            .map_err(StoreError::Unreadable)?;
        let recovered = erasure::scrub(&state, wal, &snapshots, &history, recovered, &fatal)?;
        let index = recovered.machine.summary.applied.map_or(0, |position| position.index);
        Ok(Arc::new(Self {
            machine: RwLock::new(recovered.machine),
            applied: recovered.applied,
            snapshots,
            history,
            newest: Mutex::new(recovered.snapshot),
            history_lock: RwLock::default(),
            snapshot_lock: Mutex::default(),
            index: watch::Sender::new(index),
            fatal,
            supported_version,
        }))
    }

    pub(crate) const fn supported_version(&self) -> u32 {
        self.supported_version
    }

    /// Applies committed entries in order; the replies are in the same order.
    pub fn apply(&self, entries: Vec<v1::RaftEntry>) -> Result<Vec<Option<Reply>>, StoreError> {
        let (mut changes, mut replies) = (Changes::default(), Vec::with_capacity(entries.len()));
        let (summary, digest) = {
            let mut machine = self.machine.write().unwrap_or_else(PoisonError::into_inner);
            for entry in entries {
                let reply = machine.apply_with_version(self.supported_version, entry, &mut changes);
                replies.push(reply.inspect_err(|error| self.report_apply_error(error))?);
            }
            (machine.summary.clone(), machine.digest())
        };
        self.applied.write(changes, &summary, self.history.sealed(), digest)?;
        self.publish_applied(summary.applied);
        Ok(replies)
    }

    fn report_apply_error(&self, error: &StoreError) {
        if matches!(error, StoreError::Unreadable(_)) {
            self.fatal.version(error);
        } else {
            self.fatal.storage(&format!("apply an entry: {error}"));
        }
    }

    /// Waits until everything that was applied has been written to sled, so that reopening the directory finds it.
    pub fn flush(&self) {
        self.applied.flush();
    }

    /// Reads the applied state. The next apply waits until `read` returns.
    pub fn with_machine<T>(&self, read: impl FnOnce(&AppliedState) -> T) -> T {
        read(&self.machine.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub fn summary(&self) -> StateSummary {
        self.with_machine(|machine| machine.summary.clone())
    }

    pub fn index(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    pub fn capture(&self) -> StateSnapshot {
        self.with_machine(|machine| StateSnapshot {
            cluster: machine.cluster.clone(),
            summary: machine.summary.clone(),
        })
    }

    /// Seals the history that is due, and writes a snapshot of `view`. Both are durable when this returns.
    pub fn build_snapshot(&self, view: &StateSnapshot) -> Result<SnapshotFile, StoreError> {
        let _snapshot_guard = self.snapshot_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let sealed = self.seal(&view.summary);
        sealed.map_err(|error| self.fatal.fail("seal the history", error))?;
        let base = self.history.base_of(&view.summary.audit);
        let written = self.snapshots.write(&view.cluster, &view.summary, base, self.unsealed(base));
        let file = written.map_err(|error| self.fatal.fail("write a snapshot", error))?;
        self.newest.lock().unwrap_or_else(PoisonError::into_inner).replace(file.clone());
        let _history_guard = self.history_lock.write().unwrap_or_else(PoisonError::into_inner);
        self.applied.drop_history(base.index)?;
        Ok(file)
    }

    fn seal(&self, summary: &StateSummary) -> Result<(), StoreError> {
        let sealed = self.history.sealed();
        if summary.audit.records <= sealed.records {
            return Ok(());
        }
        let last = summary.audit.index;
        self.history.seal(
            self.unsealed(sealed).take_while(|entry| entry.as_ref().map_or(true, |entry| entry.audit.index <= last)),
        )
    }

    /// The history after `base`, without what was erased.
    fn unsealed(&self, base: ChainPoint) -> impl Iterator<Item = Result<HistoryEntry, StoreError>> + '_ {
        let erased = self.erased();
        self.applied
            .history(recover::first_index_after(base))
            .map(move |entry| entry.map(|entry| entry.redacted(&erased)))
    }

    fn erased(&self) -> ErasedHistory {
        self.with_machine(|machine| machine.cluster.erased.clone())
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    pub fn newest_snapshot(&self) -> Option<SnapshotFile> {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn receive_snapshot(&self) -> Result<PartialFile, StoreError> {
        self.snapshots.begin().map_err(|error| self.fatal.fail("begin to receive a snapshot", error))
    }

    /// Makes a finished snapshot the state. Its content is verified before it replaces anything.
    pub fn install_snapshot(&self, path: &Path, part: Option<PartialFile>) -> Result<SnapshotFile, StoreError> {
        let (summary, base) = self.inspect(path)?;
        let _snapshot_guard = self.snapshot_lock.lock().unwrap_or_else(PoisonError::into_inner);
        // Seal the local history first, so that it need not be fetched from other nodes.
        self.seal(&self.summary()).map_err(|error| self.fatal.fail("seal the history", error))?;
        self.activate_snapshot(path, part, summary, base)
    }

    fn inspect(&self, path: &Path) -> Result<(StateSummary, ChainPoint), StoreError> {
        snapshot::inspect(path).inspect_err(|error| {
            if matches!(error, StoreError::Unreadable(_)) {
                self.fatal.version(error);
            }
        })
    }

    fn activate_snapshot(
        &self,
        path: &Path,
        part: Option<PartialFile>,
        summary: StateSummary,
        base: ChainPoint,
    ) -> Result<SnapshotFile, StoreError> {
        let file = match part {
            Some(part) => self.snapshots.finalize(part, &summary, base),
            None if self.snapshots.is_own(path) => Ok(SnapshotFile { path: path.to_owned(), summary, base }),
            None => self.copy(path).and_then(|part| self.snapshots.finalize(part, &summary, base)),
        };
        let file = file.map_err(|error| self.fatal.fail("keep a snapshot", error))?;
        // The snapshot's writer may not yet have known what was erased, so the next start must scrub again.
        let _ = std::fs::remove_file(self.history.scrub_marker_path());
        let restored = recover::restore(&self.applied, &file.path);
        let machine = restored.map_err(|error| self.fatal.fail("install a snapshot", error))?;
        let history_guard = self.history_lock.write().unwrap_or_else(PoisonError::into_inner);
        self.history.expect_up_to(base);
        self.applied.drop_history(base.index)?;
        drop(history_guard);
        let applied = machine.summary.applied;
        *self.machine.write().unwrap_or_else(PoisonError::into_inner) = machine;
        self.newest.lock().unwrap_or_else(PoisonError::into_inner).replace(file.clone());
        self.publish_applied(applied);
        Ok(file)
    }

    /// Replaces a state that was found to be wrong with a snapshot from another coordinator. Segments sealed after the
    /// state went wrong are wrong too, and are fetched from other coordinators.
    pub fn replace_state(&self, part: PartialFile) -> Result<SnapshotFile, StoreError> {
        let path = part.path().to_owned();
        let (summary, base) = self.inspect(&path)?;
        let _snapshot_guard = self.snapshot_lock.lock().unwrap_or_else(PoisonError::into_inner);
        self.history.quarantine_after(base)?;
        let file = self.activate_snapshot(&path, Some(part), summary, base)?;
        self.snapshots
            .keep_only(&file.path)
            .map_err(|source| StoreError::io("remove snapshots beside", &file.path, source))?;
        Ok(file)
    }

    fn copy(&self, path: &Path) -> Result<PartialFile, StoreError> {
        let part = self.receive_snapshot()?;
        std::fs::copy(path, part.path()).map_err(|source| StoreError::io("copy", path, source))?;
        Ok(part)
    }

    /// At most `limit` audit records with an index of at least `from`, in order.
    pub fn audit(&self, from: u64, limit: usize) -> Result<Vec<v1::AuditRecord>, StoreError> {
        let applied = self.summary().audit.index;
        let _history_guard = self.history_lock.read().unwrap_or_else(PoisonError::into_inner);
        let mut records = self.history.audit(from, limit)?;
        records.retain(|record| record.index <= applied);
        let from = from.max(recover::first_index_after(self.history.sealed()));
        let is_applied = |record: &Result<v1::AuditRecord, _>| record.as_ref().map_or(true, |r| r.index <= applied);
        let unsealed = self.applied.audit(from).take_while(is_applied).take(limit.saturating_sub(records.len()));
        records.extend(unsealed.collect::<Result<Vec<_>, _>>()?);
        let erased = self.erased().records;
        records.iter_mut().filter(|record| erased.contains(&record.index)).for_each(mesh_proto::audit::erase_content);
        Ok(records)
    }

    /// Finds a run that was retired from the state.
    pub fn retired_run(&self, id: &RunId) -> Result<Option<v1::Run>, StoreError> {
        if self.erased().runs.contains(id) {
            return Ok(None);
        }
        let _history_guard = self.history_lock.read().unwrap_or_else(PoisonError::into_inner);
        match self.applied.find_run(id)? {
            Some(run) => Ok(Some(run)),
            None => self.history.find_run(id),
        }
    }

    /// At most `limit` retired runs, most recently retired first.
    pub fn retired_runs(&self, service: Option<&ServiceId>, limit: usize) -> Result<Vec<v1::RunSummary>, StoreError> {
        let _history_guard = self.history_lock.read().unwrap_or_else(PoisonError::into_inner);
        let mut runs = self.applied.retired(service, limit)?;
        let run_ids: std::collections::BTreeSet<String> = runs.iter().map(|run| run.run.clone()).collect();
        let sealed = self.history.retired(service, limit)?;
        runs.extend(sealed.into_iter().filter(|run| !run_ids.contains(&run.run)));
        let erased = self.erased().runs;
        runs.retain(|run| !erasure::is_erased(&erased, &run.run));
        runs.truncate(limit);
        Ok(runs)
    }

    fn publish_applied(&self, applied: Option<LogPosition>) {
        self.index.send_replace(applied.map_or(0, |position| position.index));
    }
}
