//! Recovers the applied state at startup.
//!
//! The stored state is used if its digest shows that it is complete and it agrees with the log: it is not ahead of the
//! log, not behind the log's first entry, and was produced by the same commands. Otherwise it is discarded and rebuilt
//! from the newest intact snapshot; the later entries are applied again once they are known to be committed.

use std::fs;
use std::path::Path;

use mesh_proto::v1::raft_entry::Payload;
use mesh_proto::{sha256, v1};

use super::StoreError;
use super::applied::{AppliedStore, HISTORY_BATCH};
use super::fatal::FatalHandler;
use super::history::{ChainPoint, History};
use super::machine::{AppliedState, FORMAT};
use super::position::{self, LogPosition};
use super::snapshot::{self, SnapshotFile, Snapshots};
use super::wal::Wal;

/// The number of log entries that are compared in one batch.
const COMPARE_BATCH: u64 = 256;
const COMPARE_BYTES: usize = 4 * 1024 * 1024;

pub struct RecoveredState {
    pub machine: AppliedState,
    pub applied: AppliedStore,
    pub snapshot: Option<SnapshotFile>,
}

pub fn recover(
    dir: &Path,
    wal: &Wal,
    snapshots: &Snapshots,
    history: &History,
    fatal: &FatalHandler,
) -> Result<RecoveredState, StoreError> {
    let snapshot = snapshots.newest()?;
    history.expect_up_to(snapshot.as_ref().map_or(ChainPoint::default(), |snapshot| snapshot.base));
    let opened = dir.exists().then(|| AppliedStore::open(dir, fatal.clone()));
    // The log has no format version. Without a snapshot, a rebuild would misread the commands of another format.
    if let Some(Ok(applied)) = &opened
        && let Some(state) = applied.format().filter(|state| *state != FORMAT)
    {
        return Err(StoreError::UnsupportedFormat { path: dir.to_owned(), found: state, supported: FORMAT });
    }
    let stored_state = match opened.map_or(Ok(None), |applied| load_stored(applied?, wal, snapshot.as_ref(), history)) {
        Ok(state) => state,
        Err(reason) => {
            tracing::info!(reason, "the stored state is not used; it is built from the snapshot and the log");
            None
        }
    };
    let (machine, applied) = match stored_state {
        Some(stored_state) => stored_state,
        None => {
            history.quarantine_unverified_tail()?;
            rebuild(dir, snapshot.as_ref(), fatal)?
        }
    };
    let purged = wal.state().purged;
    if machine.summary.applied < purged {
        return Err(StoreError::StateLost { dir: dir.to_owned(), applied: machine.summary.applied, purged });
    }
    let snapshot = cover_purged(&machine, &applied, snapshots, history, snapshot, purged)?;
    Ok(RecoveredState { machine, applied, snapshot })
}

/// Loads a received or local snapshot into the store: first the history, then the entities.
pub fn restore(applied: &AppliedStore, path: &Path) -> Result<AppliedState, StoreError> {
    let mut batch = Vec::new();
    let (machine, base) = snapshot::load(path, |entry| {
        batch.push(entry);
        if batch.len() >= HISTORY_BATCH {
            applied.write_history(&std::mem::take(&mut batch))?;
        }
        Ok(())
    })?;
    applied.write_history(&batch)?;
    applied.replace(&machine, base)?;
    Ok(machine)
}

/// Loads the stored state; the error explains why it cannot be used. Returns `None` if no state is stored.
fn load_stored(
    applied: AppliedStore,
    wal: &Wal,
    snapshot: Option<&SnapshotFile>,
    history: &History,
) -> Result<Option<(AppliedState, AppliedStore)>, String> {
    history.expect_up_to(applied.base()?);
    history.quarantine_unverified_tail().map_err(|error| error.to_string())?;
    let Some(machine) = applied.load(history.sealed())? else {
        return Ok(None);
    };
    let at = machine.summary.applied;
    if at < snapshot.and_then(|snapshot| snapshot.summary.applied) {
        return Err(format!("it ends at {at:?}, before the newest snapshot"));
    }
    let state = wal.state();
    if at > state.last {
        return Err(format!("it ends at {at:?}, and the log already at {:?}", state.last));
    }
    if let Some(at) = at {
        compare(&applied, wal, history.sealed(), state.purged, at)?;
    }
    Ok(Some((machine, applied)))
}

/// Checks that every command in the log up to `at` matches the audit record at its index.
fn compare(
    applied: &AppliedStore,
    wal: &Wal,
    sealed: ChainPoint,
    purged: Option<LogPosition>,
    at: LogPosition,
) -> Result<(), String> {
    // Sealed records were compared before they were sealed.
    let mut next = purged.map_or(0, |purged| purged.index + 1).max(first_index_after(sealed));
    let mut audit = applied.audit(next);
    while next <= at.index {
        let to = at.index.saturating_add(1).min(next.saturating_add(COMPARE_BATCH));
        let entries = wal.read(next, to, COMPARE_BYTES).map_err(|error| error.to_string())?;
        if entries.is_empty() {
            return Err(format!("the log has no entry {next}"));
        }
        for entry in entries {
            let position = position::of_entry(&entry).map_err(|error| error.to_string())?;
            if position.index == at.index && position != at {
                return Err(format!("it ends at {at:?}, where the log has {position:?}"));
            }
            next = position.index + 1;
            let Some(Payload::Command(command)) = entry.payload else { continue };
            let record = audit.next().transpose().map_err(|error| error.to_string())?;
            let is_same = |record: v1::AuditRecord| {
                record.index == position.index && record.command_hash == sha256(&command).0.as_slice()
            };
            if !record.is_some_and(is_same) {
                return Err(format!("another command than the log's was applied at {}", position.index));
            }
        }
    }
    Ok(())
}

pub fn rebuild(
    dir: &Path,
    snapshot: Option<&SnapshotFile>,
    fatal: &FatalHandler,
) -> Result<(AppliedState, AppliedStore), StoreError> {
    if dir.exists() {
        fs::remove_dir_all(dir).map_err(|source| StoreError::io("remove", dir, source))?;
    }
    let applied = AppliedStore::open(dir, fatal.clone())
        .map_err(|reason| StoreError::Failed(format!("open {}: {reason}", dir.display())))?;
    let machine = match snapshot {
        Some(snapshot) => restore(&applied, &snapshot.path)?,
        None => AppliedState::default(),
    };
    Ok((machine, applied))
}

/// Ensures that a snapshot file covers everything purged from the log. If that snapshot was damaged and the stored
/// state is good, writes a new one before anything else happens.
fn cover_purged(
    machine: &AppliedState,
    applied: &AppliedStore,
    snapshots: &Snapshots,
    history: &History,
    snapshot: Option<SnapshotFile>,
    purged: Option<LogPosition>,
) -> Result<Option<SnapshotFile>, StoreError> {
    if snapshot.as_ref().and_then(|snapshot| snapshot.summary.applied) >= purged {
        return Ok(snapshot);
    }
    tracing::warn!(?purged, "no intact snapshot holds what was purged from the log; one is written");
    let base = history.base_of(&machine.summary.audit);
    let unsealed = applied
        .history(first_index_after(base))
        .map(|entry| entry.map(|entry| entry.redacted(&machine.cluster.erased)));
    snapshots.write(&machine.cluster, &machine.summary, base, unsealed).map(Some)
}

/// The first index that the history after `base` can have.
pub fn first_index_after(base: ChainPoint) -> u64 {
    if base.records == 0 { 0 } else { base.index.saturating_add(1) }
}
