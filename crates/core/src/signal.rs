//! What agents report about the world. Soft state: it lives in the leader's memory only.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::{AgentId, RegionId, ServiceId};
use crate::time::Timestamp;

/// Prefix of the subject of a DNS record check; the name of the traffic entry follows. No health check has such a name,
/// and these signals do not count for a verdict.
pub const RECORDS: &str = "records/";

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
    pub fn is_of_records(&self) -> bool {
        self.subject.starts_with(RECORDS)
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
        there: u64,
        here: u64,
    },
    /// The observer could not determine a result.
    Unknown {
        reason: String,
    },
}
