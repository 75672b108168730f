//! Where two policies decided differently about one recording.

use mesh_core::controller::evaluation::{Conclusion, EvaluationRecord, RuleState};
use mesh_core::model::time::Timestamp;

use crate::recording::Sample;

/// The decision at one moment, reduced to what can differ between two policies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyDecision {
    NoAction,
    /// The rules that block a failover.
    Blocked(Vec<String>),
    Notify(String),
    Failover(String),
}

impl PolicyDecision {
    pub fn from_evaluation(evaluation: &EvaluationRecord) -> Self {
        match &evaluation.conclusion {
            Conclusion::NoAction { .. } => Self::NoAction,
            Conclusion::Blocked { .. } => {
                let blocking = evaluation
                    .rules
                    .iter()
                    .filter(|rule| matches!(rule.state, RuleState::Blocking | RuleState::Missing));
                Self::Blocked(blocking.map(|rule| rule.rule.clone()).collect())
            }
            Conclusion::Notify { to, .. } => Self::Notify(to.to_string()),
            Conclusion::Failover { to, .. } => Self::Failover(to.to_string()),
        }
    }
}

/// A period in which the two policies decided differently, and neither decision changed.
#[derive(Clone, Debug)]
pub struct Difference {
    pub from: Timestamp,
    pub until: Timestamp,
    pub recorded: EvaluationRecord,
    pub changed: EvaluationRecord,
}

#[derive(Clone, Debug, Default)]
pub struct ReplayResult {
    pub samples: usize,
    pub from: Timestamp,
    pub until: Timestamp,
    /// The number of moments at which the recorded policy reproduces the leader's decision.
    pub matching_samples: usize,
    /// First moment at which each would have acted.
    pub recorded_failover_at: Option<Timestamp>,
    pub changed_failover_at: Option<Timestamp>,
    pub differences: Vec<Difference>,
    /// Why it ends before the recording does.
    pub end_reason: Option<String>,
    /// Checks of the changed manifest that have no data in the recording.
    pub unrecorded_checks: Vec<String>,
}

impl ReplayResult {
    pub fn record(&mut self, sample: &Sample, old: EvaluationRecord, new: EvaluationRecord) {
        self.samples += 1;
        self.until = sample.at;
        let (old_decision, new_decision) =
            (PolicyDecision::from_evaluation(&old), PolicyDecision::from_evaluation(&new));
        self.matching_samples += usize::from(old_decision == PolicyDecision::from_evaluation(&sample.evaluation));
        if matches!(old_decision, PolicyDecision::Failover(_)) {
            self.recorded_failover_at.get_or_insert(sample.at);
        }
        // Once a policy has acted, the rest of the recording no longer applies to it.
        let has_failed_over = self.recorded_failover_at.is_some_and(|at| at < sample.at)
            || self.changed_failover_at.is_some_and(|at| at < sample.at);
        if matches!(new_decision, PolicyDecision::Failover(_)) {
            self.changed_failover_at.get_or_insert(sample.at);
        }
        if old_decision == new_decision || has_failed_over {
            return;
        }
        match self.differences.last_mut() {
            Some(last)
                if (
                    PolicyDecision::from_evaluation(&last.recorded),
                    PolicyDecision::from_evaluation(&last.changed),
                ) == (old_decision, new_decision) =>
            {
                last.until = sample.at;
            }
            _ => self.differences.push(Difference { from: sample.at, until: sample.at, recorded: old, changed: new }),
        }
    }
}
