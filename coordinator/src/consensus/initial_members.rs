//! After a restore: one node has the state, and brings in the other initial members of the new group.
//!
//! They begin with empty disks and new ids, so each joins like any new node: first as a learner that receives the
//! snapshot and the history, then as a voter. The marker stays on this node's disk until the last one has joined; after
//! that the bootstrap list is ignored again.

use std::sync::Arc;
use std::time::Duration;

use super::{Consensus, ConsensusError, NodeInfo};
use crate::store::backup;
use crate::store::snapshot::sync_dir;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The wait is logged once in this many rounds.
const ROUNDS_PER_LOG_LINE: u64 = 10;

pub async fn add_after_restore(consensus: Arc<Consensus>) {
    let marker = backup::restore_marker_path(&consensus.config.data_dir);
    if !marker.exists() {
        return;
    }
    tracing::warn!(
        initial_members = consensus.config.bootstrap.len(),
        "this group was restored from a backup: all services are disabled until an operator enables them; adding \
         the other initial members"
    );
    let mut leadership = consensus.leadership();
    for round in 0_u64.. {
        if leadership.wait_for(|now| now.leader.is_some()).await.is_err() {
            return;
        }
        match add_missing(&consensus).await {
            Ok(None) => break,
            Ok(Some(waiting)) if round.is_multiple_of(ROUNDS_PER_LOG_LINE) => {
                tracing::info!(waiting, "adding the initial members");
            }
            Err(error) if round.is_multiple_of(ROUNDS_PER_LOG_LINE) => {
                tracing::info!(%error, "adding the initial members");
            }
            Ok(Some(_)) | Err(_) => {}
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    let removed = std::fs::remove_file(&marker).and_then(|()| sync_dir(&consensus.config.data_dir));
    match removed {
        Ok(()) => tracing::info!("all initial members of the restored group have joined"),
        Err(error) => {
            tracing::warn!(%error, path = %marker.display(), "the marker of a restored group could not be removed")
        }
    }
}

/// Tries to add and promote every initial member that is not a voter yet. Returns what is still being waited for, if
/// anything.
async fn add_missing(consensus: &Consensus) -> Result<Option<String>, ConsensusError> {
    let members = consensus.membership().members;
    let is_voter = |node: &&NodeInfo| members.iter().any(|member| member.id == node.id && member.voter);
    let mut waiting = None;
    for node in consensus.config.bootstrap.iter().filter(|node| !is_voter(node)) {
        let NodeInfo { id, address, region } = node.clone();
        let result = match consensus.add_learner(id, address, region).await {
            Ok(()) => consensus.promote(id).await,
            Err(error) => Err(error),
        };
        match result {
            Ok(()) => {}
            Err(ConsensusError::NotLeader { .. }) => return Ok(Some("another node leads".to_owned())),
            Err(error) => waiting = Some(format!("node {id}: {error}")),
        }
    }
    Ok(waiting)
}
