//! The log and the vote: one write-ahead log, one writer, one queue.
//!
//! raft-log hands every write to one thread, which appends to the open chunk, calls fdatasync and only then runs the
//! callback; a new chunk's directory entry is fsynced before anything is written to it. Writes are acknowledged only
//! from that callback. A write that fails ends the process. raft-log syncs once per requested flush, so writes made
//! during a sync are flushed together after it (`group_commit`).
//!
//! After a crash the kernel may still hold what was written and never synced. It would be read back as if it were on
//! disk, acted upon, and lost in a power cut later; so everything is synced once before it is read.
//!
//! A simulation supplies its own [`SyncScheduler`], which decides when a sync happens. Then raft-log's thread is the only one
//! needed, and the caller waits for it.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use mesh_proto::v1;
use prost::Message;
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::{Callback, ChunkId, RaftLog, Types};
use rustix::fs::FallocateFlags;

use super::StoreError;
use super::fatal::FatalHandler;
use super::position::{self, Ballot, LogPosition};
use codec::{EntryBytes, NoUserData};
use group_commit::{GroupCommit, SyncDecision};
use watermark::{PendingWatermark, PersistMode, Watermark, WatermarkFile};

mod codec;
mod group_commit;
mod torn;
pub mod watermark;

/// A chunk is read into memory as a whole when the log opens, and removed as a whole once it is purged.
const CHUNK_BYTES_MAX: usize = 16 * 1024 * 1024;
const CHUNK_RECORDS_MAX: usize = 64 * 1024;
const READ_BUFFER_BYTES: usize = 1024 * 1024;
/// Pending writes are queued in memory. Beyond this size the writer blocks.
const QUEUE_BYTES_MAX: usize = 32 * 1024 * 1024;
const CACHE_BYTES_MAX: usize = 64 * 1024 * 1024;
const CACHE_ENTRIES_MAX: usize = 20_000;

/// The open chunk is looked up once in this many writes, to reserve its blocks.
const WRITES_PER_PREALLOCATION_CHECK: u64 = 64;

/// Called after fdatasync, and not at all when that failed.
pub type SyncCallback = Box<dyn FnOnce() + Send>;

/// Decides when what was written to the log is synced.
pub trait SyncScheduler: Send + Sync {
    /// Called when the log has been opened and all its content is synced.
    fn on_open(&self);

    /// Called after a write to the log. Calling `sync` syncs the log and notifies the writers.
    fn on_write(&self, sync: Box<dyn FnOnce() + Send>);
}

pub struct Wal {
    shared: Arc<Shared>,
    /// Syncs what was written while another sync was under way.
    sync_thread: Option<JoinHandle<()>>,
}

struct Shared {
    log: Mutex<RaftLog<MeshLog>>,
    group: Arc<GroupCommit>,
    preallocation: Mutex<Preallocation>,
    /// Dropped after the log, so that it records the log's last writes.
    watermark_file: WatermarkFile,
    /// Replaces the threads that sync, in simulations.
    disk: Option<Arc<dyn SyncScheduler>>,
    fatal: FatalHandler,
}

#[derive(Default)]
struct Preallocation {
    writes: u64,
    chunk: Option<ChunkId>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalState {
    pub vote: Option<Ballot>,
    /// Everything up to here is gone from the log, and in a snapshot.
    pub purged: Option<LogPosition>,
    /// The last entry; equals `purged` if there is none after it.
    pub last: Option<LogPosition>,
    pub committed: Option<LogPosition>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct MeshLog;

impl Types for MeshLog {
    type LogId = LogPosition;
    type LogPayload = EntryBytes;
    type Vote = Ballot;
    type Callback = FlushCallback;
    type UserData = NoUserData;

    fn log_index(position: &LogPosition) -> u64 {
        position.index
    }

    fn payload_size(payload: &EntryBytes) -> u64 {
        payload.0.len() as u64
    }
}

/// One sync, and the callbacks of all writes that it covers.
struct FlushCallback {
    synced: Vec<SyncCallback>,
    group: Arc<GroupCommit>,
    pending_watermark: PendingWatermark,
    fatal: FatalHandler,
}

impl Callback for FlushCallback {
    fn send(mut self, result: io::Result<()>) {
        let synced = std::mem::take(&mut self.synced);
        match result {
            Ok(()) => {
                self.group.finish_sync();
                self.pending_watermark.mark_synced();
                synced.into_iter().for_each(|synced| synced());
            }
            Err(error) => self.fatal.storage(&format!("write the log: {error}")),
        }
    }
}

impl Drop for FlushCallback {
    fn drop(&mut self) {
        if !self.synced.is_empty() {
            self.fatal.storage("write the log: the writer stopped before the write completed");
        }
    }
}

impl Wal {
    /// Opens the log, or begins one. With `must_exist` an empty directory is a lost log, which is refused.
    ///
    /// An incomplete write at the end, which was never acknowledged, is cut off. Any other damage is an error, and so
    /// is a log that ends before the position that it is known to have reached.
    pub fn open(dir: &Path, must_exist: bool, fatal: FatalHandler) -> Result<Self, StoreError> {
        Self::open_on(dir, must_exist, fatal, None)
    }

    /// Like [`Wal::open`], but `disk` decides when the log is synced.
    pub fn open_on(
        dir: &Path,
        must_exist: bool,
        fatal: FatalHandler,
        disk: Option<Arc<dyn SyncScheduler>>,
    ) -> Result<Self, StoreError> {
        let chunks = sync_all(dir).map_err(|source| StoreError::io("sync the log in", dir, source))?;
        if must_exist && chunks == 0 {
            return Err(StoreError::LogLost { dir: dir.to_owned() });
        }
        let corrupt = |reason: String| StoreError::log_corrupt(dir, &reason);
        let failed = |error: io::Error| match is_corruption(&error) {
            true => corrupt(error.to_string()),
            false => StoreError::io("open the log in", dir, error),
        };
        let open = || RaftLog::<MeshLog>::open(Arc::new(config(dir)));
        let log = match open() {
            Err(error) if is_corruption(&error) && torn::truncate(dir).map_err(failed)? => open(),
            opened => opened,
        };
        let log = log.map_err(failed)?;
        check(&log).map_err(corrupt)?;
        let watermark_path = watermark::path(dir);
        let mode = if disk.is_some() { PersistMode::Inline } else { PersistMode::Background };
        let (watermark_file, watermark) = WatermarkFile::open_with_mode(&watermark_path, fatal.clone(), mode).map_err(
            |error| match is_corruption(&error) {
                true => corrupt(format!("{}: {error}", watermark_path.display())),
                false => StoreError::io("open", &watermark_path, error),
            },
        )?;
        check_watermark(&log, &watermark).map_err(corrupt)?;
        let (group, preallocation) = (Arc::default(), Mutex::default());
        let shared = Arc::new(Shared { log: Mutex::new(log), group, preallocation, watermark_file, disk, fatal });
        let sync_thread = match shared.disk {
            Some(_) => None,
            None => Some(
                spawn_sync_thread(&shared)
                    .map_err(|source| StoreError::io("start a thread for the log in", dir, source))?,
            ),
        };
        shared.preallocate(true);
        let wal = Self { shared, sync_thread };
        wal.sync_now()?;
        if let Some(disk) = &wal.shared.disk {
            disk.on_open();
        }
        Ok(wal)
    }

    pub fn state(&self) -> WalState {
        let Ok(log) = self.shared.lock() else { return WalState::default() };
        let state = log.log_state();
        WalState {
            vote: state.vote().copied(),
            purged: state.purged().copied(),
            last: state.last().copied(),
            committed: state.committed().copied(),
        }
    }

    /// The existing entries in `from..to`, in order. Stops after the entry that reaches `bytes_max`.
    pub fn read(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<v1::RaftEntry>, StoreError> {
        let log = self.shared.lock()?;
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for item in log.read(from, to.max(from)) {
            let (_, payload) = item.map_err(|error| self.shared.fatal.fail("read the log", error))?;
            bytes += payload.0.len();
            let entry =
                v1::RaftEntry::decode(payload.0).map_err(|error| self.shared.fatal.fail("read the log", error))?;
            entries.push(entry);
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(entries)
    }

    pub fn append(&self, entries: Vec<v1::RaftEntry>, synced: SyncCallback) -> Result<(), StoreError> {
        let mut encoded = Vec::with_capacity(entries.len());
        for entry in entries {
            let position =
                position::of_entry(&entry).map_err(|error| self.shared.fatal.fail("append to the log", error))?;
            encoded.push((position, EntryBytes(Bytes::from(entry.encode_to_vec()))));
        }
        self.write("append to the log", synced, |log| log.append(encoded).map(drop))
    }

    pub fn save_vote(&self, vote: Ballot, synced: SyncCallback) -> Result<(), StoreError> {
        self.write("save a vote", synced, |log| log.save_vote(vote).map(drop))
    }

    /// Drops every entry after `keep`, or all.
    pub fn truncate_after(&self, keep: Option<LogPosition>, synced: SyncCallback) -> Result<(), StoreError> {
        let from = keep.map_or(0, |keep| keep.index + 1);
        self.write("truncate the log", synced, |log| {
            let state = log.log_state();
            if state.last().is_none_or(|last| last.index < from) {
                return Ok(());
            }
            self.shared.watermark_file.lower(Watermark { vote: state.vote().copied(), last: keep })?;
            log.truncate(from).map(drop)
        })
    }

    /// Drops every entry up to `upto`, which may lie beyond the last.
    pub fn purge(&self, upto: LogPosition, synced: SyncCallback) -> Result<(), StoreError> {
        self.write("purge the log", synced, |log| log.purge(upto).map(drop))
    }

    /// Removes every entry up to `upto` from the disk immediately. Only a closed chunk can be removed, so the open
    /// chunk is filled with empty records.
    pub fn erase_up_to(&self, upto: LogPosition) -> Result<(), StoreError> {
        let failed = |error: &dyn std::fmt::Display| self.shared.fatal.fail("erase entries from the disk", error);
        let mut log = self.shared.lock()?;
        log.purge(upto).map_err(|error| failed(&error))?;
        for _ in 0..CHUNK_RECORDS_MAX {
            log.save_user_data(None).map_err(|error| failed(&error))?;
        }
        self.shared.sync_blocking(&mut log)?;
        log.wait_worker_idle().map_err(|error| failed(&error))
    }

    /// Records the commit position, so that a restart can apply up to it at once. The record reaches the disk with the
    /// next write. That is soon enough: without it, the entries are applied when a leader reports them as committed
    /// again.
    pub fn record_committed(&self, committed: LogPosition) -> Result<(), StoreError> {
        let mut log = self.shared.lock()?;
        let state = log.log_state();
        if Some(&committed) <= state.committed() || Some(&committed) > state.last() {
            return Ok(());
        }
        log.commit(committed).map(drop).map_err(|error| self.shared.fatal.fail("record the commit position", error))
    }

    fn write(
        &self,
        attempted: &str,
        synced: SyncCallback,
        write: impl FnOnce(&mut RaftLog<MeshLog>) -> io::Result<()>,
    ) -> Result<(), StoreError> {
        let shared = &self.shared;
        let mut log = shared.lock()?;
        let written = write(&mut log).and_then(|()| match shared.group.join(synced) {
            SyncDecision::Sync(synced) => match &shared.disk {
                None => shared.sync(&mut log, synced),
                Some(disk) => {
                    shared.schedule_sync(disk, synced);
                    Ok(())
                }
            },
            SyncDecision::Wait => Ok(()),
        });
        drop(log);
        written.map_err(|error| shared.fatal.fail(attempted, error))?;
        shared.preallocate(false);
        Ok(())
    }

    fn sync_now(&self) -> Result<(), StoreError> {
        let synced = self.shared.lock().and_then(|mut log| self.shared.sync_blocking(&mut log));
        synced.map_err(|error| self.shared.fatal.fail("sync the log", error))
    }
}

impl Drop for Wal {
    /// Syncs what was written and notifies the writers.
    fn drop(&mut self) {
        self.shared.group.close();
        if let Some(sync_thread) = self.sync_thread.take() {
            // A panic of that thread has already ended the process, or belongs to a failing test.
            let _ = sync_thread.join();
        }
    }
}

impl Shared {
    fn lock(&self) -> Result<MutexGuard<'_, RaftLog<MeshLog>>, StoreError> {
        self.log.lock().map_err(|_| self.fatal.fail("use the log", "a thread panicked while it wrote"))
    }

    /// Requests a sync of everything written so far.
    fn sync(&self, log: &mut RaftLog<MeshLog>, synced: Vec<SyncCallback>) -> io::Result<()> {
        let pending_watermark = self.watermark_file.pending(watermark_of(log));
        let flushed =
            FlushCallback { synced, group: Arc::clone(&self.group), pending_watermark, fatal: self.fatal.clone() };
        log.flush(true, Some(flushed))
    }

    /// Syncs everything written so far, and waits until that is done.
    fn sync_blocking(&self, log: &mut RaftLog<MeshLog>) -> Result<(), StoreError> {
        let (on_synced, until_synced) = std::sync::mpsc::channel::<()>();
        let synced: SyncCallback = Box::new(move || on_synced.send(()).unwrap_or_default());
        let failed = |error: &dyn std::fmt::Display| StoreError::Failed(error.to_string());
        self.sync(log, vec![synced]).map_err(|error| failed(&error))?;
        until_synced.recv().map_err(|error| failed(&error))
    }

    /// Lets `disk` decide when to sync. Writes made before that sync ends are covered by the next one.
    fn schedule_sync(self: &Arc<Self>, disk: &Arc<dyn SyncScheduler>, synced: Vec<SyncCallback>) {
        let (shared, scheduler) = (Arc::clone(self), Arc::clone(disk));
        disk.on_write(Box::new(move || {
            let ended = shared.lock().and_then(|mut log| shared.sync_blocking(&mut log));
            if let Err(error) = ended {
                shared.fatal.fail("sync the log", error);
                return;
            }
            synced.into_iter().for_each(|synced| synced());
            let waiting = shared.group.take();
            if !waiting.is_empty() {
                shared.schedule_sync(&scheduler, waiting);
            }
        }));
    }

    /// Requests a sync whenever writers are waiting. They wrote under the log's lock, so a sync requested under the
    /// same lock covers their writes.
    fn run_sync_loop(&self) {
        while self.group.wait() {
            let Ok(mut log) = self.lock() else { return };
            let synced = self.group.take();
            if synced.is_empty() {
                continue;
            }
            if let Err(error) = self.sync(&mut log, synced) {
                self.fatal.fail("sync the log", error);
                return;
            }
        }
    }

    /// Reserves blocks for the open chunk, beyond its end, so that an fdatasync seldom waits for the file system to
    /// find some and journal them. Without them writes are slower and no less safe.
    fn preallocate(&self, force: bool) {
        let mut preallocation = self.preallocation.lock().unwrap_or_else(PoisonError::into_inner);
        preallocation.writes += 1;
        if !force && !preallocation.writes.is_multiple_of(WRITES_PER_PREALLOCATION_CHECK) {
            return;
        }
        let Ok(log) = self.log.lock() else { return };
        let open = log.stat().open_chunk.chunk_id;
        let path = log.config().wal.chunk_path(open);
        drop(log);
        if preallocation.chunk != Some(open) {
            preallocation.chunk = Some(open);
            if let Err(error) = allocate(Path::new(&path)) {
                tracing::info!(path, %error, "no blocks are reserved for the log");
            }
        }
    }
}

fn spawn_sync_thread(shared: &Arc<Shared>) -> io::Result<JoinHandle<()>> {
    let thread_shared = Arc::clone(shared);
    std::thread::Builder::new().name("log-sync".to_owned()).spawn(move || thread_shared.run_sync_loop())
}

fn allocate(chunk: &Path) -> io::Result<()> {
    let file = File::options().write(true).open(chunk)?;
    Ok(rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, 0, CHUNK_BYTES_MAX as u64)?)
}

/// Whether the error means damaged data, rather than a lock held by another process or a failing disk.
fn is_corruption(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, Other, UnexpectedEof};
    matches!(error.kind(), InvalidData | UnexpectedEof | Other)
}

fn config(dir: &Path) -> raft_log::Config {
    let mut config = raft_log::Config::new(dir.display());
    config.wal.read_buffer_size = Some(READ_BUFFER_BYTES);
    config.wal.chunk_max_records = Some(CHUNK_RECORDS_MAX);
    config.wal.chunk_max_size = Some(CHUNK_BYTES_MAX);
    config.wal.truncate_incomplete_record = Some(true);
    config.wal.flush_batch_wait = Some(Duration::ZERO);
    config.wal.flush_queue_max_bytes = Some(QUEUE_BYTES_MAX);
    config.log_cache_max_items = Some(CACHE_ENTRIES_MAX);
    config.log_cache_capacity = Some(CACHE_BYTES_MAX);
    config
}

/// Syncs every file of the log and the directory, creates the directory if it is missing, and counts the chunks.
fn sync_all(dir: &Path) -> io::Result<usize> {
    fs::create_dir_all(dir)?;
    let mut chunks = 0;
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "wal") {
            File::open(path)?.sync_all()?;
            chunks += 1;
        }
    }
    File::open(dir)?.sync_all()?;
    if let Some(parent) = dir.parent() {
        File::open(parent)?.sync_all()?;
    }
    Ok(chunks)
}

fn watermark_of(log: &RaftLog<MeshLog>) -> Watermark {
    let state = log.log_state();
    Watermark { vote: state.vote().copied(), last: state.last().copied() }
}

/// Checks that the log still holds everything that is known to have been synced.
fn check_watermark(log: &RaftLog<MeshLog>, watermark: &Watermark) -> Result<(), String> {
    let actual = watermark_of(log);
    match actual.last < watermark.last || actual.vote < watermark.vote {
        true => Err(format!("it was cut short: it ends at {actual:?} and had reached {watermark:?}")),
        false => Ok(()),
    }
}

/// Checks that the entries are contiguous from the purged position to the last, and that each matches its position.
fn check(log: &RaftLog<MeshLog>) -> Result<(), String> {
    let state = log.log_state();
    let mut last = state.purged().copied();
    for item in log.read(0, u64::MAX) {
        let (position, payload) = item.map_err(|error| error.to_string())?;
        let entry = v1::RaftEntry::decode(payload.0).map_err(|error| format!("entry {}: {error}", position.index))?;
        let written = position::of_entry(&entry).map_err(|error| format!("entry {}: {error}", position.index))?;
        let next = last.map_or(0, |last| last.index + 1);
        if written != position || position.index != next || Some(position) < last {
            return Err(format!("expected entry {next}, found {written:?} as {position:?}"));
        }
        last = Some(position);
    }
    match last == state.last().copied() {
        true => Ok(()),
        false => Err(format!("its entries end at {last:?} and not at {:?}", state.last())),
    }
}
