//! This node's status in its group, for monitoring only. No decision depends on it.

use std::time::Duration;

use openraft::ServerState;
use openraft::metrics::RaftMetrics;

use super::Consensus;
use super::types::Types;

/// The number of entries that a ready follower may lag behind: what a leader commits in one round.
const LAG_MAX: u64 = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    pub term: u64,
    /// This node leads, and a majority answered it within an election timeout. False for a leader that is cut off.
    pub is_leader: bool,
    /// The highest index that this node knows to be committed.
    pub committed: u64,
    pub applied: u64,
}

impl Consensus {
    pub fn raft_status(&self) -> RaftStatus {
        let metrics = self.metrics();
        RaftStatus {
            term: metrics.current_term,
            is_leader: is_leader(&metrics, self.config.election_max),
            committed: metrics.cluster_committed.map_or(0, |last| last.index),
            applied: metrics.last_applied.map_or(0, |last| last.index),
        }
    }

    /// Checks that this node is in a group with a leader and has applied the committed entries. The error explains why
    /// not.
    pub fn ready(&self) -> Result<(), String> {
        if self.admission.group().is_none() {
            let new = || "this coordinator is in no mesh yet: see `meshctl admin cluster init` and `add`".to_owned();
            return Err(self.admission.lost_disk_reason().unwrap_or_else(new));
        }
        let raft_status = self.raft_status();
        if !raft_status.is_leader && !self.leader_contact.is_within(self.config.election_max) {
            return Err("no leader: too few coordinators run, or they do not reach this one".to_owned());
        }
        match raft_status.committed.saturating_sub(raft_status.applied) {
            lag if lag > LAG_MAX => Err(format!("{lag} committed entries are not applied yet")),
            _ => Ok(()),
        }
    }
}

fn is_leader(metrics: &RaftMetrics<Types>, within: Duration) -> bool {
    let quorum_ack_age = metrics.last_quorum_acked.as_ref().map(|at| openraft::Instant::elapsed(&**at));
    metrics.state == ServerState::Leader && quorum_ack_age.is_some_and(|ago| ago <= within)
}
