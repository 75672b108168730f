//! What the mesh makes of a service, rule by rule. [`crate::decide`] makes judgements; a run keeps the record of its own.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{RegionId, ServiceId};
use crate::manifest::AutomaticMode;
use crate::time::Timestamp;
use crate::verdict::RegionVerdict;

pub mod record;

/// What the mesh makes of one service now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judgement {
    pub service: ServiceId,
    pub at: Timestamp,
    pub regions: BTreeMap<RegionId, RegionVerdict>,
    /// In the order in which they were asked.
    pub rules: Vec<RuleResult>,
    pub conclusion: Conclusion,
    /// When it could change without any news.
    pub next_look: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleResult {
    pub rule: &'static str,
    pub state: RuleState,
    /// What was measured, against what, and what to do: for a person at three in the morning.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RuleState {
    /// It holds: nothing is in the way.
    Held,
    Blocks,
    /// It could not be evaluated: blocks, until it can.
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
