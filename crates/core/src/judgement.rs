//! The mesh's assessment of a service, rule by rule. [`crate::decide`] makes judgements; a run keeps the record of its
//! own.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::guard::Readings;
use crate::ids::{RegionId, ServiceId};
use crate::manifest::AutomaticMode;
use crate::time::Timestamp;
use crate::verdict::RegionVerdict;

pub mod record;

/// The mesh's current assessment of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judgement {
    pub service: ServiceId,
    pub at: Timestamp,
    pub regions: BTreeMap<RegionId, RegionVerdict>,
    pub readings: Readings,
    /// In the order of evaluation.
    pub rules: Vec<RuleResult>,
    pub conclusion: Conclusion,
    /// When the judgement could change without new evidence.
    pub next_look: Option<Timestamp>,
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
    /// The rule holds and blocks nothing.
    Held,
    Blocks,
    /// The rule could not be evaluated, and blocks until it can.
    Missing,
    NotApplicable,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "conclusion")]
pub enum Conclusion {
    /// There is nothing to do, and why.
    Nothing {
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
    Act {
        to: RegionId,
        mode: AutomaticMode,
    },
}
