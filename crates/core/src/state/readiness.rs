//! Whether a standby could take over, and what prevents it. [`crate::controller::readiness`] finds that out.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::model::ids::RegionId;
use crate::plan::Action;
use crate::state::health::Verdict;

/// The subject of a "not protected" alert after a run has made a standby, until a check has a result.
pub const RECHECK: &str = "recheck";

/// The kind of obstacle, which decides the recommended command. The variants are in reporting order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// The region lost its write authority without proof, and has not been closed since.
    Unclosed,
    /// There is no replica of the database, or it does not replicate.
    Replica,
    /// The replica is further behind than the loss objective allows.
    Lag,
    /// Nodes, pods, tasks or brokers.
    Capacity,
    /// The DNS records cannot be changed.
    Names,
    /// The manifest has no way to move the service there.
    Manifest,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    pub cause: Cause,
    /// What is wrong, and often what to do.
    pub text: String,
}

/// Could this region take over?
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fitness {
    Fit,
    Unfit(Obstacle),
    Unknown(String),
}

impl Cause {
    pub const ALL: [Self; 6] = [Self::Unclosed, Self::Replica, Self::Lag, Self::Capacity, Self::Names, Self::Manifest];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Unclosed => "unclosed",
            Self::Replica => "replica",
            Self::Lag => "lag",
            Self::Capacity => "capacity",
            Self::Names => "names",
            Self::Manifest => "manifest",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|cause| cause.name() == name)
    }

    /// The cause to report when this check fails.
    pub(crate) fn of_look(action: &Action) -> Self {
        if action.looks_at_replica() {
            Self::Replica
        } else if action.looks_at_name() {
            Self::Names
        } else {
            // The planner's other checks concern nodes, pods, tasks and brokers.
            Self::Capacity
        }
    }
}

/// One round of checks of the regions that a service could move to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Looks {
    /// The manifest version and the active region at the time of the checks.
    pub version: u64,
    pub active: RegionId,
    pub regions: BTreeMap<RegionId, Fitness>,
}

impl Fitness {
    /// A lost region cannot be checked, so the observers' verdict counts there. A standby whose checks pass may be down
    /// only because it is idle.
    #[must_use]
    pub fn with_verdict(self, region: &RegionId, verdict: Option<Verdict>) -> Self {
        match self {
            Self::Unknown(text) if verdict == Some(Verdict::Down) => {
                Self::Unfit(Obstacle { cause: Cause::Capacity, text: format!("{region} is DOWN: {text}") })
            }
            Self::Fit | Self::Unfit(_) | Self::Unknown(_) => self,
        }
    }
}
