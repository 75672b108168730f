//! A backup: the whole state and the whole history in one file, and a new group that is bootstrapped from one.
//!
//! The file is a snapshot that holds everything (see [`super::snapshot`]), with the mesh's name and the time in its
//! header. A restore loses everything committed after the backup. The first command of the new group
//! ([`Command::Restored`]) records that in the audit.

use std::fs;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use mesh_core::model::ids::Hash32;
use mesh_core::model::time::Timestamp;
use mesh_core::state::Command;
use mesh_core::state::run::Run;
use mesh_proto::v1;
use mesh_runtime::files;
use prost::Message;

use super::fatal::FatalHandler;
use super::history::{self, ChainPoint, History, HistoryEntry, SegmentLimits};
use super::identity::{self, DiskIdentity, GroupId};
use super::machine::{self, AppliedState, Changes, StateSummary};
use super::position::{Ballot, LogPosition};
use super::snapshot::{self, PartialFile, SnapshotReader, Snapshots};
use super::wal::Wal;
use super::{StateSnapshot, Store, StoreError, StoreOptions, entities, recover};

/// A marker file that exists until every initial member has joined the restored group.
pub const RESTORE_MARKER: &str = "restored";
/// A restored group skips this many terms, more than the old group can reach in practice; the ids differ in any case.
/// An agent refuses a leader with a lower term than one that it has followed.
const TERMS_SKIPPED: u64 = 1_000;

/// The verified metadata of a backup.
#[derive(Clone, Debug, PartialEq)]
pub struct BackupInfo {
    pub mesh: String,
    pub made_at: Timestamp,
    pub summary: StateSummary,
    /// SHA-256 of the file without its last 32 bytes, which hold this checksum.
    pub checksum: Hash32,
    pub services: usize,
    pub runs: usize,
    pub retired: usize,
}

/// One coordinator of the new group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewMember {
    pub id: u64,
    pub address: String,
    pub region: String,
}

pub struct RestoreParams<'a> {
    pub file: &'a Path,
    pub data_dir: &'a Path,
    pub mesh: &'a str,
    pub own: NewMember,
    /// The ids of all members of the new group.
    pub initial_members: Vec<u64>,
    /// Who restored the backup, for the audit.
    pub by: String,
    pub now: Timestamp,
    /// When the old group lost its majority.
    pub lost_at: Timestamp,
    pub options: StoreOptions,
}

/// The space that a backup must leave free on the log's disk, because a full disk ends the coordinator.
const FREE_SPACE_MIN_BYTES: u64 = 64 * 1024 * 1024;

/// Maximum overhead of one record in a snapshot file, for lengths and kinds.
const FRAME_BYTES: usize = 32;

impl Store {
    /// Returns an error message if a backup would not fit on this disk.
    pub fn disk_space_problem(&self, view: &StateSnapshot) -> Result<Option<String>, StoreError> {
        let needed = self.backup_bytes(view)?.saturating_add(FREE_SPACE_MIN_BYTES);
        let dir = self.history().dir();
        let disk =
            rustix::fs::statvfs(dir).map_err(|error| StoreError::io("check the free space in", dir, error.into()))?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let megabytes = |bytes: u64| bytes.div_ceil(1024 * 1024);
        Ok((free < needed).then(|| {
            format!(
                "a backup needs {} MB on the leader's disk, and {} MB are free: make room, or transfer the leadership to a \
                 coordinator that has it",
                megabytes(needed),
                megabytes(free)
            )
        }))
    }

    /// The size of a backup of `view`, up to a few kilobytes: the state, the sealed history and what came after it.
    pub fn backup_bytes(&self, view: &StateSnapshot) -> Result<u64, StoreError> {
        let _history_guard = self.history_lock.read().unwrap_or_else(std::sync::PoisonError::into_inner);
        let records = entities::all(&view.cluster).filter_map(|entity| entities::record(&view.cluster, &entity));
        let state = records.map(|record| v1::SnapshotRecord { record: Some(record) }.encoded_len() + FRAME_BYTES).sum();
        let sealed = self.history.bytes().map_err(|source| StoreError::io("list", self.history.dir(), source))?;
        let mut unsealed = self.applied.history(recover::first_index_after(self.history.sealed()));
        unsealed.try_fold(sealed.saturating_add(as_u64(state)), |bytes, entry| {
            let entry = entry?;
            let runs: usize = entry.retired.iter().map(|run| run.encoded_len() + FRAME_BYTES).sum();
            Ok(bytes.saturating_add(as_u64(entry.audit.encoded_len() + FRAME_BYTES + runs)))
        })
    }

    /// Writes a backup of `view` to a file that is removed when dropped.
    pub fn write_backup(
        &self,
        view: &StateSnapshot,
        mesh: &str,
        made_at: Timestamp,
    ) -> Result<PartialFile, StoreError> {
        let mut header = machine::header(&view.summary, ChainPoint::default(), 0);
        header.base = None;
        mesh.clone_into(&mut header.mesh);
        header.created_at = made_at.as_millis();
        let _history_guard = self.history_lock.read().unwrap_or_else(std::sync::PoisonError::into_inner);
        let sealed = self.history.base_of(&view.summary.audit);
        let segments = (0..sealed.segments).flat_map(|number| match self.history.segment(number) {
            Ok(segment) => segment.entries.iter().cloned().map(Ok).collect::<Vec<_>>(),
            Err(error) => vec![Err(error)],
        });
        let erased = self.erased();
        let history = segments.chain(self.applied.history(recover::first_index_after(sealed)));
        let history = history.map(|entry| entry.map(|entry| entry.redacted(&erased)));
        self.snapshots.write_part(&view.cluster, &view.summary, header, ChainPoint::default(), history)
    }
}

/// Reads and verifies all of a backup; `history` takes the history, in order.
pub fn read(
    path: &Path,
    history: impl FnMut(HistoryEntry) -> Result<(), StoreError>,
) -> Result<(AppliedState, BackupInfo), StoreError> {
    let mut retired = 0;
    let mut history = history;
    let corrupt = |reason: &str| StoreError::SnapshotCorrupt { path: path.to_owned(), reason: reason.to_owned() };
    let (machine, base) = snapshot::load(path, |entry| {
        // Runs in the state are decoded anyway. Decode the retired runs too, or damage would show only when one is
        // requested.
        for run in &entry.retired {
            Run::try_from(run.clone()).map_err(|error| corrupt(&error.to_string()))?;
        }
        retired += entry.retired.len();
        history(entry)
    })?;
    let header: v1::SnapshotHeader = SnapshotReader::open(path)?.message()?;
    if base != ChainPoint::default() || header.mesh.is_empty() {
        return Err(corrupt(
            "it is a coordinator's own snapshot, not a backup: `meshctl admin cluster backup` makes one",
        ));
    }
    let info = BackupInfo {
        mesh: header.mesh,
        made_at: Timestamp::from_millis(header.created_at),
        summary: machine.summary.clone(),
        checksum: checksum(path)?,
        services: machine.cluster.services.len(),
        runs: machine.cluster.runs.len(),
        retired,
    };
    Ok((machine, info))
}

fn checksum(path: &Path) -> Result<Hash32, StoreError> {
    let failed = |source| StoreError::io("read", path, source);
    let mut bytes = [0; 32];
    let mut file = File::open(path).map_err(failed)?;
    file.seek(SeekFrom::End(-32)).map_err(failed)?;
    file.read_exact(&mut bytes).map_err(failed)?;
    Ok(Hash32(bytes))
}

/// Makes `data_dir` the disk of the first coordinator of a new group. The directory must be empty.
pub fn restore(restore: &RestoreParams<'_>) -> Result<BackupInfo, StoreError> {
    let dir = restore.data_dir;
    files::private_dir(dir).map_err(|source| StoreError::io("make", dir, source))?;
    let mut entries = fs::read_dir(dir).map_err(|source| StoreError::io("list", dir, source))?;
    if entries.next().is_some() {
        return Err(StoreError::Identity(format!(
            "{} is not empty: a backup is restored to an empty data directory only",
            dir.display()
        )));
    }
    // All of the file is verified before anything is written.
    let (_, info) = read(restore.file, |_| Ok(()))?;
    check(restore, &info)?;
    let history = History::open(&dir.join("history"), restore.options.segment_limits)?;
    let mut unsealed = SegmentBuffer {
        history: &history,
        segment_limits: restore.options.segment_limits,
        entries: Vec::new(),
        bytes: 0,
    };
    let (mut machine, _) = read(restore.file, |entry| unsealed.push(entry))?;
    unsealed.entries.extend(first_commands(&mut machine, restore, &info)?);
    let snapshots_dir = dir.join("snapshots");
    let snapshots = Snapshots::open(&snapshots_dir, restore.options.snapshots_kept);
    let snapshots = snapshots.map_err(|source| StoreError::io("open", &snapshots_dir, source))?;
    let base = history.sealed();
    let tail = unsealed.entries.into_iter().map(Ok);
    snapshots.write(&machine.cluster, &machine.summary, base, tail)?;
    save_vote(dir, &machine)?;
    identity::write_file(&dir.join(RESTORE_MARKER), format!("{}\n", info.checksum).as_bytes())?;
    // The identity is written last: a directory without it is an unfinished restore.
    let own = DiskIdentity { mesh: restore.mesh.to_owned(), node: restore.own.id };
    identity::write(dir, &own, GroupId::random())?;
    Ok(info)
}

/// Saves a vote, so that the group's terms continue from the term of the restored state.
fn save_vote(dir: &Path, machine: &AppliedState) -> Result<(), StoreError> {
    let Some(position) = machine.summary.applied else { return Ok(()) };
    let wal = Wal::open(&dir.join("log"), false, FatalHandler::new(|_| {}))?;
    let (on_synced, until_synced) = std::sync::mpsc::channel::<()>();
    let ballot = Ballot { term: position.term, node: position.node, committed: false };
    wal.save_vote(ballot, Box::new(move || on_synced.send(()).unwrap_or_default()))?;
    until_synced.recv().map_err(|_| StoreError::Failed("the vote could not be written".to_owned()))
}

fn check(restore: &RestoreParams<'_>, info: &BackupInfo) -> Result<(), StoreError> {
    if info.mesh != restore.mesh {
        return Err(StoreError::Identity(format!(
            "the backup belongs to mesh {:?}, but the configuration names {:?}",
            info.mesh, restore.mesh
        )));
    }
    let was_used = |id: &&u64| info.summary.membership.nodes.contains_key(id);
    match restore.initial_members.iter().chain([&restore.own.id]).find(was_used) {
        None => Ok(()),
        Some(id) => Err(StoreError::Identity(format!(
            "node id {id} was used in the group that made the backup: give every coordinator of the new group an id that \
             was never used (`node_id` and [[bootstrap]])"
        ))),
    }
}

/// Applies the new group's membership and the command that records the restore.
fn first_commands(
    machine: &mut AppliedState,
    restore: &RestoreParams<'_>,
    info: &BackupInfo,
) -> Result<Vec<HistoryEntry>, StoreError> {
    let last = info.summary.applied.map_or(0, |position| position.index);
    // The same backup may have been restored before, so skip one more term for each second since it was made. An
    // election takes a second.
    let elapsed = restore.now.since(info.made_at).as_secs();
    let term = info.summary.applied.map_or(0, |position| position.term).saturating_add(TERMS_SKIPPED + elapsed);
    let own = &restore.own;
    let position = |index| v1::RaftLogId::from(LogPosition { term, node: own.id, index });
    let membership = v1::RaftMembership {
        configs: vec![v1::RaftVoters { ids: vec![own.id] }],
        nodes: [(own.id, v1::RaftNode { address: own.address.clone(), region: own.region.clone() })].into(),
    };
    let command = Command::Restored {
        backup: info.checksum,
        made_at: info.made_at,
        // Convert to the state's clock if that is ahead of this host's, because waiting times are measured by it.
        lost_at: restore.lost_at.plus(machine.cluster.now.since(restore.now)),
        by: restore.by.clone(),
    };
    let payloads = [
        v1::raft_entry::Payload::Membership(membership),
        v1::raft_entry::Payload::Command(machine::encode_command(restore.now, &command)),
    ];
    let mut changes = Changes::default();
    for (payload, index) in payloads.into_iter().zip(last.saturating_add(1)..) {
        machine.apply(v1::RaftEntry { log_id: Some(position(index)), payload: Some(payload) }, &mut changes)?;
    }
    Ok(changes.audit.into_iter().map(|audit| HistoryEntry { audit, retired: Vec::new() }).collect())
}

/// Seals history entries into segments as they arrive, and keeps the remainder.
struct SegmentBuffer<'a> {
    history: &'a History,
    segment_limits: SegmentLimits,
    entries: Vec<HistoryEntry>,
    bytes: u64,
}

impl SegmentBuffer<'_> {
    fn push(&mut self, entry: HistoryEntry) -> Result<(), StoreError> {
        self.bytes += history::command_bytes(&entry);
        self.entries.push(entry);
        if self.segment_limits.is_full(self.entries.len(), self.bytes) {
            self.bytes = 0;
            self.history.seal(std::mem::take(&mut self.entries).into_iter().map(Ok))?;
        }
        Ok(())
    }
}

fn as_u64(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

pub fn restore_marker_path(data_dir: &Path) -> PathBuf {
    data_dir.join(RESTORE_MARKER)
}
