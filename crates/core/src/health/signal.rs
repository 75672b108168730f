//! What agents report about the world. Soft state: it lives in the leader's memory only.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::ids::{AgentId, RegionId, ServiceId};
use crate::model::time::Timestamp;

/// Prefix of the subject of a DNS record check; the name of the traffic entry follows. No health check has such a name,
/// and these signals do not count for a health status.
pub const RECORDS_PREFIX: &str = "records/";

/// Prefix of the subject of a fence's state; the id of the step that applies the fence follows.
pub const FENCE_PREFIX: &str = "fence/";
/// Subjects that name a fault of synchronous replication. They are read like fences: "fenced" means that it is absent.
pub const COMMIT_FAULT_PREFIX: &str = "fence/commit";

/// One agent's present view of one subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signal {
    pub observer: AgentId,
    pub observer_region: RegionId,
    pub service: ServiceId,
    /// The region that it is about.
    pub region: RegionId,
    /// Name of the check, or of the resource whose lag it is.
    pub subject: String,
    pub reading: Reading,
    /// For a failure: the region answered, though with an error, so the observer is not cut off from it. A refused
    /// connection does not count, since a firewall on the path does the same.
    #[serde(default)]
    pub answered: bool,
    /// Wall time of the observation at the observer.
    pub at: Timestamp,
}

impl Signal {
    /// Is it about published records, and not about a region's health?
    pub fn is_dns_check(&self) -> bool {
        self.subject.starts_with(RECORDS_PREFIX)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "reading")]
pub enum Reading {
    Passing {
        latency: Duration,
    },
    Failing {
        reason: String,
        since: Timestamp,
    },
    ReplicaLag {
        lag: Duration,
    },
    /// A table was counted at both ends, `from` first.
    Items {
        from: RegionId,
        source_count: u64,
        target_count: u64,
    },
    /// The state of a fence in the observer's own region, whether or not that region is active.
    Fence {
        state: FenceState,
        /// How long the observer has seen it open or partial without interruption.
        unfenced_for: Duration,
    },
    /// A DNS name does not have the committed record sets.
    Drift {
        reason: String,
        /// See [`DnsDrift::points_to`].
        points_to: Option<RegionId>,
    },
    /// The observer could not determine a result.
    Unknown {
        reason: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FenceState {
    /// The resource accepts no writes: it is fenced, or a replica.
    Fenced,
    /// The fence is not intact, but the service's own clients may be unable to write.
    Partial,
    Unfenced,
    Unknown,
}

impl FenceState {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Fenced => "fenced",
            Self::Partial => "partial",
            Self::Unfenced => "unfenced",
            Self::Unknown => "unknown",
        }
    }

    /// Whether somebody can get past the fence.
    pub const fn allows_writes(self) -> bool {
        matches!(self, Self::Unfenced | Self::Partial)
    }
}

/// How a DNS name differs from its committed record sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsDrift {
    pub reason: String,
    /// The region whose record sets the name has, apart from their TTL. `None` if they are those of no region, or if a
    /// repair would not last.
    pub points_to: Option<RegionId>,
}

impl From<String> for DnsDrift {
    fn from(reason: String) -> Self {
        Self { reason, points_to: None }
    }
}
