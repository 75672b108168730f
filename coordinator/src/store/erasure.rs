//! Content that two people agreed to erase from the history ([`ErasedHistory`] in the state).
//!
//! Erased content is no longer returned by reads, and is left out of every new snapshot, segment and backup. Existing
//! files keep it until this coordinator restarts and rewrites them.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use mesh_core::model::ids::RunId;
use mesh_core::state::ErasedHistory;
use mesh_proto::audit::erase_content;

use super::StoreError;
use super::fatal::FatalHandler;
use super::history::{History, HistoryEntry};
use super::identity;
use super::recover::{self, RecoveredState};
use super::snapshot::Snapshots;
use super::wal::{Wal, WalState};

impl HistoryEntry {
    pub fn redacted(mut self, erased: &ErasedHistory) -> Self {
        if erased.records.contains(&self.audit.index) {
            erase_content(&mut self.audit);
        }
        self.retired.retain(|run| !is_erased(&erased.runs, &run.id));
        self
    }
}

pub fn is_erased(runs: &BTreeSet<RunId>, id: &str) -> bool {
    runs.iter().any(|run| run.as_str() == id)
}

/// Removes erased content from the sealed history, the snapshots, the stored state and the log, unless that was already
/// done.
pub fn scrub(
    state: &Path,
    wal: &Wal,
    snapshots: &Snapshots,
    history: &History,
    recovered: RecoveredState,
    fatal: &FatalHandler,
) -> Result<RecoveredState, StoreError> {
    let erased = &recovered.machine.cluster.erased;
    let marker = format!("{}\n", erased.records.len());
    if erased.records.is_empty()
        || fs::read_to_string(history.scrub_marker_path()).is_ok_and(|contents| contents == marker)
    {
        return Ok(recovered);
    }
    tracing::info!(records = erased.records.len(), "erased content was removed from this disk");
    let summary = &recovered.machine.summary;
    let base = history.base_of(&summary.audit);
    let unsealed = recovered
        .applied
        .history(recover::first_index_after(base))
        .map(|entry| entry.map(|entry| entry.redacted(erased)));
    let written =
        history.scrub(erased).and_then(|()| snapshots.write(&recovered.machine.cluster, summary, base, unsealed));
    let snapshot = match written {
        Ok(snapshot) => snapshot,
        Err(error) => {
            tracing::warn!(%error, "erased content is still on this disk; the next start tries again");
            return Ok(recovered);
        }
    };
    snapshots.keep_only(&snapshot.path).map_err(|source| StoreError::io("clear", &snapshot.path, source))?;
    if let Some(applied) = summary.applied.filter(|applied| wal.state().last >= Some(*applied)) {
        wal.erase_up_to(applied)?;
    }
    drop(recovered);
    let (machine, applied) = recover::rebuild(state, Some(&snapshot), fatal)?;
    for dir in [history.dir(), snapshot.path.parent().unwrap_or(state)] {
        remove_damaged(dir).map_err(|source| StoreError::io("remove damaged files in", dir, source))?;
    }
    let WalState { last, purged, .. } = wal.state();
    if last == purged {
        identity::write_file(&history.scrub_marker_path(), marker.as_bytes())?;
    } else {
        // The last entries are not known to be committed, so the file that holds them must stay.
        tracing::warn!("erased content may still be in the log, beside its last entries; the next start tries again");
    }
    Ok(RecoveredState { machine, applied, snapshot: Some(snapshot) })
}

/// Removes damaged files that were quarantined for inspection, because they may hold erased content.
fn remove_damaged(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "damaged") {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
