//! Where two policies decided differently about one recording.

use mesh_core::controller::evaluation::{Conclusion, JudgementRecord, RuleState};
use mesh_core::model::time::Timestamp;

use crate::recording::Moment;

/// The decision at one moment, reduced to what can differ between two policies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Nothing,
    /// The rules that block a failover.
    Blocked(Vec<String>),
    Notify(String),
    Act(String),
}

impl Decision {
    pub fn from_judgement(judged: &JudgementRecord) -> Self {
        match &judged.conclusion {
            Conclusion::Nothing { .. } => Self::Nothing,
            Conclusion::Blocked { .. } => {
                let stops =
                    judged.rules.iter().filter(|rule| matches!(rule.state, RuleState::Blocks | RuleState::Missing));
                Self::Blocked(stops.map(|rule| rule.rule.clone()).collect())
            }
            Conclusion::Notify { to, .. } => Self::Notify(to.to_string()),
            Conclusion::Act { to, .. } => Self::Act(to.to_string()),
        }
    }
}

/// A period in which the two policies decided differently, and neither decision changed.
#[derive(Clone, Debug)]
pub struct Difference {
    pub from: Timestamp,
    pub until: Timestamp,
    pub recorded: JudgementRecord,
    pub changed: JudgementRecord,
}

#[derive(Clone, Debug, Default)]
pub struct Replayed {
    pub moments: usize,
    pub from: Timestamp,
    pub until: Timestamp,
    /// The number of moments at which the recorded policy reproduces the leader's decision.
    pub agree: usize,
    /// First moment at which each would have acted.
    pub acts: Option<Timestamp>,
    pub acts_changed: Option<Timestamp>,
    pub differences: Vec<Difference>,
    /// Why it ends before the recording does.
    pub ends: Option<String>,
    /// Checks of the changed manifest that have no data in the recording.
    pub unseen: Vec<String>,
}

impl Replayed {
    pub fn note(&mut self, moment: &Moment, old: JudgementRecord, new: JudgementRecord) {
        self.moments += 1;
        self.until = moment.at;
        let (was, is) = (Decision::from_judgement(&old), Decision::from_judgement(&new));
        self.agree += usize::from(was == Decision::from_judgement(&moment.judgement));
        if matches!(was, Decision::Act(_)) {
            self.acts.get_or_insert(moment.at);
        }
        // Once a policy has acted, the rest of the recording no longer applies to it.
        let over = self.acts.is_some_and(|at| at < moment.at) || self.acts_changed.is_some_and(|at| at < moment.at);
        if matches!(is, Decision::Act(_)) {
            self.acts_changed.get_or_insert(moment.at);
        }
        if was == is || over {
            return;
        }
        match self.differences.last_mut() {
            Some(last)
                if (Decision::from_judgement(&last.recorded), Decision::from_judgement(&last.changed)) == (was, is) =>
            {
                last.until = moment.at;
            }
            _ => self.differences.push(Difference { from: moment.at, until: moment.at, recorded: old, changed: new }),
        }
    }
}
