//! A region's write authority, as a lease that each of its agents holds individually.
//!
//! ```text
//! agent: nonce ──▶ leader: ReadIndex, then the lease ──▶ agent: counts L from the sending of the nonce
//! lease expired: the agent requests a promise from every lease peer; all together extend it by P from the request
//! revoke: "g ends, h wanted" is committed, sent, acknowledged on disk; fenced once nobody of the region can write at g
//! ```
//! The holder of a write lease counts the greatest advance of its clocks, from the earliest possible start. The side
//! that waits for the write lease to end counts the least advance, from the latest possible start, and adds
//! [`DRIFT_PERCENT`] and a margin. Nothing here reads a clock. [`LeaseHolder`] is an agent's side and
//! [`crate::controller::leases`] the leader's; `tests/models` drives exactly this code.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::ids::{AgentId, Generation};
use crate::model::time::{Timestamp, duration_millis};

pub mod holder;

pub use holder::{ActiveLease, LeaseError, LeaseHolder, LeaseRecord, LeaseSource, PromiseRefusal};

/// How much faster or slower than another one a clock may run. This is well above the rate at which the kernel slews a
/// clock (500 ppm, adjtimex(2)), and more than a quartz drifts.
pub const DRIFT_PERCENT: u32 = 1;
pub const LEASE_DEFAULT: Duration = Duration::from_secs(15);
/// The longest lease that a manifest may request. The successor of a dead region has to wait for the lease to end.
pub const LEASE_MAX: Duration = Duration::from_secs(60);
/// Covers pauses that stop every clock of a machine at once (`pause_max`), which the agent cannot detect, and drift
/// beyond [`DRIFT_PERCENT`].
pub const MARGIN_DEFAULT: Duration = Duration::from_secs(2);
/// The most lease peer lists of one service that a region may still use. Beyond that, the oldest are merged:
/// [`MergedLeasePeers`].
pub const PEER_LISTS_MAX: usize = 16;
/// Agents on one lease peer list: all of them are asked for each promise.
pub const LEASE_PEERS_MAX: usize = 64;
/// The most agents that are kept for the merged lease peer lists.
const MERGED_MEMBERS_MAX: usize = 256;
/// The most agents that a proof lists by name.
pub(crate) const PROOF_AGENTS_MAX: usize = 256;
/// The most agents on one lease peer list from a region that the service does not use. They only give promises. Two let
/// a region keep writing while the service's other regions are lost; each additional one would also have to answer.
pub const WITNESS_PEERS_MAX: usize = 2;

/// One reading of CLOCK_BOOTTIME, CLOCK_MONOTONIC and CLOCK_REALTIME.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ClockReading {
    pub boottime: Duration,
    pub monotonic: Duration,
    pub realtime: Duration,
}

impl ClockReading {
    /// The greatest time that any of the clocks has advanced since `earlier`. The holder of a write lease uses this.
    pub fn since(self, earlier: Self) -> Duration {
        let boottime = self.boottime.saturating_sub(earlier.boottime);
        let monotonic = self.monotonic.saturating_sub(earlier.monotonic);
        boottime.max(monotonic).max(self.realtime.saturating_sub(earlier.realtime))
    }

    /// The time that has certainly passed since `earlier`, used when waiting for another's write lease to end. Only the
    /// monotonic clock counts: it stops while the machine is suspended, and the wall clock proves nothing.
    pub fn min_elapsed_since(self, earlier: Self) -> Duration {
        self.monotonic.saturating_sub(earlier.monotonic)
    }
}

impl ClockReading {
    pub fn unix(self) -> Timestamp {
        Timestamp::from_millis(duration_millis(self.realtime))
    }
}

/// Extends `duration` so that it has passed on any clock that drifts within [`DRIFT_PERCENT`].
pub fn plus_drift(duration: Duration) -> Duration {
    duration.saturating_add(duration.saturating_mul(DRIFT_PERCENT) / 100)
}

/// The time that has certainly passed when another clock, drifting within [`DRIFT_PERCENT`], has advanced by
/// `duration`.
pub fn minus_drift(duration: Duration) -> Duration {
    duration.saturating_sub(duration.saturating_mul(DRIFT_PERCENT) / 100)
}

/// The length of a lease and of the promises that extend it, and the margin that is added when waiting for their end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaseTerms {
    pub length: Duration,
    pub margin: Duration,
}

impl LeaseTerms {
    /// The time from granting a lease until it has certainly ended.
    pub fn expiry_wait(self) -> Duration {
        plus_drift(self.length).saturating_add(self.margin)
    }
}

/// The agents that must all promise for a holder to get a lease extension. The list is committed. Agents of the
/// requester's own region are not asked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeasePeers {
    /// From 1, one higher with every change.
    pub version: u64,
    pub members: BTreeSet<AgentId>,
}

/// Old lease peer lists that were merged to make room for newer ones. A region may still use each of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MergedLeasePeers {
    /// Higher than the versions of the merged lists, and not used by any list.
    pub version: u64,
    /// The agents that are on any of the merged lists.
    pub members: BTreeSet<AgentId>,
    /// The agents that are on every merged list. No list gives a lease extension without their promises.
    pub common: BTreeSet<AgentId>,
    /// Any single agent of the mesh may have made up such a list, with a lease of any length. Set after a restore, when
    /// the earlier lists are unknown, or if there were too many agents to keep. Both sets are then empty.
    pub peers_unknown: bool,
}

impl MergedLeasePeers {
    /// Merges one more list into `merged`. The result has the given `version`.
    pub fn merge(merged: Option<Self>, members: BTreeSet<AgentId>, version: u64) -> Self {
        let Some(older) = merged else {
            return Self { version, common: members.clone(), members, peers_unknown: false };
        };
        let all: BTreeSet<AgentId> = older.members.union(&members).cloned().collect();
        if older.peers_unknown || all.len() > MERGED_MEMBERS_MAX {
            return Self::unknown(version);
        }
        let common = older.common.intersection(&members).cloned().collect();
        Self { version, members: all, common, peers_unknown: false }
    }

    pub fn unknown(version: u64) -> Self {
        Self { version, peers_unknown: true, ..Self::default() }
    }
}

/// What the leader reports to one agent about one service, after ReadIndex.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseUpdate {
    /// The highest generation that was granted or is wanted: nothing older may write any more.
    pub min_generation: Generation,
    pub lease: Option<Lease>,
}

/// A lease for the agent that receives it, counted from when that agent sent its nonce.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    pub generation: Generation,
    pub length: Duration,
    /// The agents to ask when no leader answers: the lease peer list without the agents of the holder's region.
    pub peers: LeasePeers,
}

/// An agent's lease report, on disk before it is sent. With `min_generation` at the pending generation, it acknowledges
/// the revocation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseAck {
    pub min_generation: Generation,
    /// How long its promises to holders of generations below `min_generation` still run, by its own clock.
    pub promise_remaining: Duration,
    /// How long ago the agent's last promise expired, by its own clock; [`Duration::MAX`] if it never gave one.
    pub promise_expired_for: Duration,
    /// The generation at which the agent may write, or has a call in flight that enables writes.
    pub writes: Option<Generation>,
    /// Newest lease peer list that it knows; 0 without one.
    pub peers_version: u64,
}

impl LeaseAck {
    /// The newest generation that the agent knows, or acts on.
    pub fn newest(&self) -> Generation {
        self.writes.unwrap_or_default().max(self.min_generation)
    }
}

/// A request for a promise to accept nothing newer than `generation` for `length`, counted from when it is given.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PromiseRequest {
    pub generation: Generation,
    pub length: Duration,
    /// The requester's number for this round: answers to another one do not count.
    pub round: u64,
}

/// Why a region counts as fenced.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "proof")]
pub enum FenceProof {
    /// These agents, all those of the region that could write, have durably given up their write lease, and the fence
    /// was seen.
    Fenced { agents: BTreeSet<AgentId> },
    /// The region's leases have ended, the agents in `promises` no longer extend them, and the dead-man fence has had
    /// time to react.
    LeaseExpired { waited: Duration, promises: BTreeSet<AgentId> },
    /// The manifest specifies `unfenced: accepted`.
    Accepted,
    /// Only the target can confirm the region's commits, and its promotion ends that. The region is fenced on its return.
    Synchronous,
}

impl std::fmt::Display for FenceProof {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names = |agents: &BTreeSet<AgentId>| agents.iter().map(AgentId::as_str).collect::<Vec<_>>().join(", ");
        match self {
            Self::Fenced { agents } if agents.is_empty() => f.write_str("its fence was confirmed"),
            Self::Fenced { agents } => write!(f, "{} released its lease and its fence was confirmed", names(agents)),
            Self::LeaseExpired { waited, promises } => {
                write!(f, "its lease ended {:.1} s after the last renewal", waited.as_secs_f64())?;
                if promises.is_empty() {
                    Ok(())
                } else {
                    write!(f, ", and its extension by {} has ended", names(promises))
                }
            }
            Self::Synchronous => f.write_str("it cannot confirm a commit once its synchronous standby is promoted"),
            Self::Accepted => f.write_str("not confirmed: the manifest sets `unfenced: accepted`"),
        }
    }
}

/// The leader's monotonic clock: the time since a fixed moment before its election.
pub type MonotonicTime = Duration;

#[cfg(test)]
mod tests;
