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

/// Shortens the text to [`TEXT_KEPT`] bytes. A command in backticks is kept whole or left out.
pub(crate) fn clip(text: &str) -> String {
    if text.len() <= TEXT_KEPT {
        return text.to_owned();
    }
    let kept = (0..=TEXT_KEPT - '…'.len_utf8()).rev().find_map(|end| text.get(..end)).unwrap_or_default();
    let is_in_command = kept.matches('`').count() % 2 == 1;
    let kept = kept.rsplit_once('`').filter(|_| is_in_command).map_or(kept, |(before, _)| before);
    format!("{kept}…")
}

#[cfg(test)]
mod tests {
    use super::{TEXT_KEPT, clip};

    #[test]
    fn a_clipped_text_has_its_whole_command_or_none_of_it() {
        let command = "`meshctl unfreeze maip`";
        for before in 0..TEXT_KEPT {
            let clipped = clip(&format!("{}{command}{}", "é".repeat(before), "x".repeat(TEXT_KEPT)));
            assert!(clipped.len() <= TEXT_KEPT && clipped.ends_with('…'), "{clipped}");
            assert_eq!(clipped.contains('`'), clipped.contains(command), "{clipped}");
            assert!(before > 200 || clipped.contains(command), "{clipped}");
        }
    }
}
