//! A judgement as it is stored with the run that it started.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::model::ids::{RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::evaluation::{Conclusion, Judgement, RuleResult, RuleState};
use crate::state::health::RegionVerdict;

/// Views kept of each region: a bound on the log entry. Those that count come first.
pub const VIEWS_KEPT: usize = 32;
/// The longest text that is stored in any field.
pub const TEXT_KEPT: usize = 512;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JudgementRecord {
    pub service: ServiceId,
    pub at: Timestamp,
    pub regions: BTreeMap<RegionId, RegionVerdict>,
    pub rules: Vec<RuleRecord>,
    pub conclusion: Conclusion,
    pub next_look: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleRecord {
    pub rule: String,
    pub state: RuleState,
    pub text: String,
}

impl From<&RuleResult> for RuleRecord {
    fn from(result: &RuleResult) -> Self {
        Self { rule: result.rule.to_owned(), state: result.state, text: clip(&result.text) }
    }
}

impl From<&Judgement> for JudgementRecord {
    fn from(judgement: &Judgement) -> Self {
        let kept = |(region, verdict): (&RegionId, &RegionVerdict)| (region.clone(), shortened(verdict));
        Self {
            service: judgement.service.clone(),
            at: judgement.at,
            regions: judgement.regions.iter().map(kept).collect(),
            rules: judgement.rules.iter().map(Into::into).collect(),
            conclusion: judgement.conclusion.clone(),
            next_look: judgement.next_look,
        }
    }
}

fn shortened(verdict: &RegionVerdict) -> RegionVerdict {
    let mut kept = verdict.clone();
    kept.views.sort_by_key(|view| !view.counts);
    kept.views.truncate(VIEWS_KEPT);
    kept.missing.truncate(VIEWS_KEPT);
    kept
}

pub(crate) fn clip(text: &str) -> String {
    if text.len() <= TEXT_KEPT {
        return text.to_owned();
    }
    text.chars().take(TEXT_KEPT / 4).chain(std::iter::once('…')).collect()
}
