//! The mesh's assessment of a service, rule by rule. [`crate::controller::evaluation`] makes evaluations; a run keeps the record of its
//! own.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::manifest::AutomaticMode;
use crate::model::ids::{RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::health::RegionHealth;

pub mod record;

/// The mesh's current assessment of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailoverEvaluation {
    pub service: ServiceId,
    pub at: Timestamp,
    pub regions: BTreeMap<RegionId, RegionHealth>,
    pub readings: DriftReadings,
    /// In the order of evaluation.
    pub rules: Vec<RuleResult>,
    pub conclusion: Conclusion,
    /// When the evaluation could change without new evidence.
    pub next_evaluation_at: Option<Timestamp>,
}

/// What agents have read of fences and DNS names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DriftReadings {
    /// The resource that is fenced, although no run moves the service. Health checks can miss that.
    pub fenced: Option<String>,
    /// The other regions in which a database or a hook admits writes.
    pub writers: BTreeSet<RegionId>,
    /// Known only while the service has a run, and until that changes a name.
    pub dns: DnsSyncState,
}

/// What agents have read of the DNS names that people can edit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DnsSyncState {
    /// Some name has no current reading.
    #[default]
    Unknown,
    /// All had the committed answers, at this time or later.
    InSync(Timestamp),
    /// How a name differs.
    Drifted(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleResult {
    pub rule: &'static str,
    pub state: RuleState,
    /// The measurement, the limit that it is compared with, and what to do, as text for people.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RuleState {
    /// The rule blocks nothing.
    Passed,
    Blocking,
    /// The rule could not be evaluated, and blocks until it can.
    Missing,
    NotApplicable,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "conclusion")]
pub enum Conclusion {
    /// There is nothing to do, and why.
    NoAction {
        text: String,
    },
    /// The mesh would act, but `text` describes what blocks it.
    Blocked {
        text: String,
    },
    /// Mode `notify`: a person is notified.
    Notify {
        to: RegionId,
        text: String,
    },
    Failover {
        to: RegionId,
        mode: AutomaticMode,
    },
}
