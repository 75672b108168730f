//! The health of a region of a service, and the observers' reports behind it. [`crate::health`] evaluates it.

use serde::{Deserialize, Serialize};

use crate::model::ids::{AgentId, RegionId};
use crate::model::time::Timestamp;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HealthStatus {
    Healthy,
    Suspect,
    Down,
    /// No fresh data: never `Down`.
    Unknown,
}

impl HealthStatus {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Suspect => "suspect",
            Self::Down => "down",
            Self::Unknown => "unknown",
        }
    }
}

/// The symptoms of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailurePattern {
    Healthy,
    /// It fails for those outside.
    Outage,
    /// It fails for its own region alone.
    LocalOnly,
    /// It fails for those outside and passes for its own region.
    OutsideOnly,
    /// It fails for some outside and passes for others: a link between regions.
    Asymmetric,
    /// Some of its checks fail and others pass, or its requests fail and its probes pass.
    GrayFailure,
    /// It flaps: it has to fail for longer than usual before it counts as down.
    Flapping,
    /// No outside observer has a result.
    NoData,
    /// Most regions of the service appear dead, which suggests a fault of the observers. No region counts as down.
    MostRegionsDown,
}

impl FailurePattern {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Outage => "outage",
            Self::LocalOnly => "local-only",
            Self::OutsideOnly => "outside-only",
            Self::Asymmetric => "asymmetric",
            Self::GrayFailure => "gray-failure",
            Self::Flapping => "flapping",
            Self::NoData => "no-data",
            Self::MostRegionsDown => "most-regions-down",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionHealth {
    pub health: HealthStatus,
    pub pattern: FailurePattern,
    /// For a failure: when the needed number of observers (or all, if fewer) had begun to see it.
    pub since: Option<Timestamp>,
    /// The quorum of the deciding check.
    pub quorum: Quorum,
    /// How many more observers must see the region fail for the whole period before it is down. `None` if it does not
    /// fail, or is down. Only the leader uses this, to schedule its next check.
    #[serde(skip)]
    pub observers_missing: Option<usize>,
    /// At most [`OBSERVER_REPORTS_MAX`], those that fail first.
    pub reports: Vec<ObserverReport>,
    /// What is still missing for `down`, as text. Empty if the region is down, or if nothing fails.
    pub missing: Vec<String>,
}

/// Counts of the observers outside the region, for one check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorum {
    pub needed: usize,
    /// The observers that have a vote.
    pub fresh: usize,
    /// The observers that see the check fail now, regardless of for how long.
    pub failing: usize,
    /// The number of regions of the failing observers.
    pub regions_failing: usize,
    pub regions_needed: usize,
}

/// What one observer sees of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObserverReport {
    pub observer: AgentId,
    /// The observer's region.
    pub region: RegionId,
    pub subject: String,
    pub result: ObservedResult,
    /// Does it have a vote on whether the region is down?
    pub has_vote: bool,
    /// Why it counts or not.
    pub reason: String,
}

/// The wire has only the text of `reason`, so a replay recovers two facts from its first words.
impl ObserverReport {
    pub(crate) const DEGRADED: &str = "the observer is degraded";
    pub(crate) const RECOVERING: &str = "fresh; its last answer was a pass";

    pub fn is_degraded(&self) -> bool {
        self.reason.starts_with(Self::DEGRADED)
    }

    /// Whether the check counts as failing although its last answer was a pass.
    pub fn is_recovering(&self) -> bool {
        self.reason.starts_with(Self::RECOVERING)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "result")]
pub enum ObservedResult {
    Passing,
    Failing { since: Timestamp, reason: String },
    Unknown { reason: String },
}
