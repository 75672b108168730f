//! Whether a standby could take over, and what prevents it. [`crate::controller::readiness`] evaluates it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::model::ids::RegionId;
use crate::plan::Action;
use crate::state::health::HealthStatus;

/// The subject of a "not ready" alert after a run has made a standby, until a check has a result.
pub const RECHECK: &str = "recheck";

/// The kind of obstacle, which decides the recommended command. The variants are in reporting order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NotReadyCause {
    /// The region lost its write authority without proof, and has not been fenced since.
    Unfenced,
    /// There is no replica of the database, or it does not replicate.
    Replica,
    /// The replica is further behind than the loss objective allows.
    Lag,
    /// Nodes, pods, tasks or brokers.
    Capacity,
    /// The DNS records cannot be changed.
    Dns,
    /// The manifest has no way to move the service there.
    Manifest,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadinessBlocker {
    pub cause: NotReadyCause,
    /// What is wrong, and often what to do.
    pub text: String,
}

/// Could this region take over?
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StandbyReadiness {
    Ready,
    NotReady(ReadinessBlocker),
    Unknown(String),
}

impl NotReadyCause {
    pub const ALL: [Self; 6] = [Self::Unfenced, Self::Replica, Self::Lag, Self::Capacity, Self::Dns, Self::Manifest];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Unfenced => "unfenced",
            Self::Replica => "replica",
            Self::Lag => "lag",
            Self::Capacity => "capacity",
            Self::Dns => "dns",
            Self::Manifest => "manifest",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|cause| cause.name() == name)
    }

    /// The cause to report when this check fails.
    pub(crate) fn from_preflight(action: &Action) -> Self {
        if action.is_replica_preflight() {
            Self::Replica
        } else if action.is_dns_preflight() {
            Self::Dns
        } else {
            // The planner's other checks concern nodes, pods, tasks and brokers.
            Self::Capacity
        }
    }
}

/// One round of checks of the regions that a service could move to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadinessChecks {
    /// The manifest version and the active region at the time of the checks.
    pub version: u64,
    pub active: RegionId,
    pub regions: BTreeMap<RegionId, StandbyReadiness>,
}

impl StandbyReadiness {
    /// A lost region cannot be checked, so its observed health counts there. A standby whose checks pass may be down
    /// only because it is idle.
    #[must_use]
    pub fn with_health(self, region: &RegionId, health: Option<HealthStatus>) -> Self {
        match self {
            Self::Unknown(text) if health == Some(HealthStatus::Down) => Self::NotReady(ReadinessBlocker {
                cause: NotReadyCause::Capacity,
                text: format!("{region} is DOWN: {text}"),
            }),
            Self::Ready | Self::NotReady(_) | Self::Unknown(_) => self,
        }
    }
}
