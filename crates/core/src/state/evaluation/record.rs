//! An evaluation as it is stored with the run that it started.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::model::ids::{RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::evaluation::{Conclusion, FailoverEvaluation, RuleResult, RuleState};
use crate::state::health::RegionHealth;

/// Views kept of each region: a bound on the log entry. Those that count come first.
pub const OBSERVER_REPORTS_KEPT: usize = 32;
/// The longest text that is stored in any field.
pub const TEXT_LEN_MAX: usize = 512;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvaluationRecord {
    pub service: ServiceId,
    pub at: Timestamp,
    pub regions: BTreeMap<RegionId, RegionHealth>,
    pub rules: Vec<RuleRecord>,
    pub conclusion: Conclusion,
    pub next_evaluation_at: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleRecord {
    pub rule: String,
    pub state: RuleState,
    pub text: String,
}

impl From<&RuleResult> for RuleRecord {
    fn from(result: &RuleResult) -> Self {
        Self { rule: result.rule.to_owned(), state: result.state, text: truncate_text(&result.text) }
    }
}

impl From<&FailoverEvaluation> for EvaluationRecord {
    fn from(evaluation: &FailoverEvaluation) -> Self {
        let truncated = |(region, health): (&RegionId, &RegionHealth)| (region.clone(), truncate_health(health));
        Self {
            service: evaluation.service.clone(),
            at: evaluation.at,
            regions: evaluation.regions.iter().map(truncated).collect(),
            rules: evaluation.rules.iter().map(Into::into).collect(),
            conclusion: evaluation.conclusion.clone(),
            next_evaluation_at: evaluation.next_evaluation_at,
        }
    }
}

fn truncate_health(health: &RegionHealth) -> RegionHealth {
    let mut truncated = health.clone();
    truncated.reports.sort_by_key(|report| !report.has_vote);
    truncated.reports.truncate(OBSERVER_REPORTS_KEPT);
    truncated.missing.truncate(OBSERVER_REPORTS_KEPT);
    truncated
}

/// Shortens the text to [`TEXT_LEN_MAX`] bytes. A command in backticks is kept whole or left out.
pub(crate) fn truncate_text(text: &str) -> String {
    if text.len() <= TEXT_LEN_MAX {
        return text.to_owned();
    }
    let truncated = (0..=TEXT_LEN_MAX - '…'.len_utf8()).rev().find_map(|end| text.get(..end)).unwrap_or_default();
    let is_in_command = truncated.matches('`').count() % 2 == 1;
    let truncated = truncated.rsplit_once('`').filter(|_| is_in_command).map_or(truncated, |(before, _)| before);
    format!("{truncated}…")
}

#[cfg(test)]
mod tests {
    use super::{TEXT_LEN_MAX, truncate_text};

    #[test]
    fn a_clipped_text_has_its_whole_command_or_none_of_it() {
        let command = "`meshctl unfreeze shop`";
        for before in 0..TEXT_LEN_MAX {
            let clipped = truncate_text(&format!("{}{command}{}", "é".repeat(before), "x".repeat(TEXT_LEN_MAX)));
            assert!(clipped.len() <= TEXT_LEN_MAX && clipped.ends_with('…'), "{clipped}");
            assert_eq!(clipped.contains('`'), clipped.contains(command), "{clipped}");
            assert!(before > 200 || clipped.contains(command), "{clipped}");
        }
    }
}
