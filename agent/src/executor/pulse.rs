//! Tracks whether an open intent makes progress at its provider. Stalls are reported to the leader, so that people
//! learn that a region does not answer without waiting for the step's timeout.

use std::time::Duration;

use mesh_core::agent::executor::Since;
use mesh_core::plan::job::Observation;
use mesh_core::state::run::StallKind;

use crate::clock::Stamp;

/// An AWS control plane normally answers within a second. Five seconds of silence are significant, and early enough to
/// report.
const STALLS_AFTER: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default)]
pub struct Pulse {
    /// When the observation in progress began.
    looking: Option<Since>,
    /// When observations stopped being answered.
    silent: Option<(Since, String)>,
    /// When the provider began to carry out the change.
    pending: Option<(Since, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stalled {
    pub kind: StallKind,
    pub reason: String,
    pub lasted: Duration,
}

impl Pulse {
    pub fn record_look(&mut self, now: Stamp) {
        self.looking = Some(Since::now(now));
    }

    pub fn record_observation(&mut self, observation: &Observation, now: Stamp) {
        let began = self.looking.take().unwrap_or(Since::now(now));
        match observation {
            Observation::Unreadable { reason } => {
                let since = self.silent.take().map_or(began, |(since, _)| since);
                self.silent = Some((since, reason.clone()));
            }
            Observation::Pending { note } => {
                self.silent = None;
                let since = self.pending.take().map_or(began, |(since, _)| since);
                self.pending = Some((since, note.clone()));
            }
            Observation::Satisfied { .. }
            | Observation::Ready { .. }
            | Observation::Blocked { .. }
            | Observation::Denied { .. }
            | Observation::WritesAlone { .. }
            | Observation::Superseded { .. }
            | Observation::Ambiguous { .. } => (self.silent, self.pending) = (None, None),
        }
    }

    pub fn stalled(&self, now: Stamp) -> Option<Stalled> {
        let unanswered = match (&self.silent, self.looking) {
            (Some((since, reason)), _) => Some((*since, reason.clone())),
            (None, Some(looking)) => Some((looking, "no answer yet".to_owned())),
            (None, None) => None,
        };
        let pending = self.pending.clone().map(|pending| (StallKind::Pending, pending));
        let all = unanswered.map(|silent| (StallKind::Unanswered, silent)).into_iter().chain(pending);
        let mut stalled = all.map(|(kind, (since, reason))| Stalled { kind, reason, lasted: since.age(now) });
        stalled.find(|stalled| stalled.lasted >= STALLS_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Stamp {
        Stamp { monotonic: Duration::from_secs(seconds), ..Stamp::default() }
    }

    fn kind(pulse: &Pulse, second: u64) -> Option<StallKind> {
        pulse.stalled(at(second)).map(|stalled| stalled.kind)
    }

    #[test]
    fn a_look_without_an_answer_is_reported_before_it_is_given_up() {
        let mut pulse = Pulse::default();
        pulse.record_look(at(0));
        assert_eq!((kind(&pulse, 4), kind(&pulse, 5)), (None, Some(StallKind::Unanswered)));
        pulse.record_observation(&Observation::Ready { before: String::new() }, at(6));
        assert_eq!(kind(&pulse, 60), None, "it answers");
    }

    #[test]
    fn looks_that_fail_fast_count_from_the_first() {
        let mut pulse = Pulse::default();
        for second in 0..6 {
            pulse.record_look(at(second));
            assert_eq!(kind(&pulse, second).is_some(), second >= 5, "{second} s");
            pulse.record_observation(&Observation::Unreadable { reason: "refused".to_owned() }, at(second));
        }
        assert_eq!(
            pulse.stalled(at(9)).map(|stalled| (stalled.reason, stalled.lasted.as_secs())),
            Some(("refused".to_owned(), 9))
        );
    }

    #[test]
    fn a_change_that_the_provider_carries_out_is_pending_between_and_during_looks() {
        let mut pulse = Pulse::default();
        for second in 0..8 {
            pulse.record_look(at(second));
            pulse.record_observation(&Observation::Pending { note: "PENDING".to_owned() }, at(second));
        }
        pulse.record_look(at(8));
        assert_eq!(kind(&pulse, 8), Some(StallKind::Pending));
        assert_eq!(kind(&pulse, 14), Some(StallKind::Unanswered), "and then it falls silent");
    }
}
