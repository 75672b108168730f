//! Tracks whether an open intent makes progress at its provider. Stalls are reported to the leader, so that people
//! learn that a region does not answer without waiting for the step's timeout.

use std::time::Duration;

use mesh_core::agent::executor::Stopwatch;
use mesh_core::plan::job::ResourceObservation;
use mesh_core::state::run::StallKind;

use crate::clock::ClockReading;

/// An AWS control plane normally answers within a second. Five seconds of silence are significant, and early enough to
/// report.
const STALL_THRESHOLD: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default)]
pub struct StallDetector {
    /// When the observation in progress began.
    observing_since: Option<Stopwatch>,
    /// When observations stopped being answered.
    unresponsive: Option<(Stopwatch, String)>,
    /// When the provider began to execute the change.
    pending: Option<(Stopwatch, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StallStatus {
    pub kind: StallKind,
    pub reason: String,
    pub duration: Duration,
}

impl StallDetector {
    pub fn record_observation_start(&mut self, now: ClockReading) {
        self.observing_since = Some(Stopwatch::now(now));
    }

    pub fn record_observation(&mut self, observation: &ResourceObservation, now: ClockReading) {
        let started_at = self.observing_since.take().unwrap_or(Stopwatch::now(now));
        match observation {
            ResourceObservation::Unreadable { reason } => {
                let since = self.unresponsive.take().map_or(started_at, |(since, _)| since);
                self.unresponsive = Some((since, reason.clone()));
            }
            ResourceObservation::Pending { note } => {
                self.unresponsive = None;
                let since = self.pending.take().map_or(started_at, |(since, _)| since);
                self.pending = Some((since, note.clone()));
            }
            ResourceObservation::Satisfied { .. }
            | ResourceObservation::Ready { .. }
            | ResourceObservation::Blocked { .. }
            | ResourceObservation::Denied { .. }
            | ResourceObservation::Standalone { .. }
            | ResourceObservation::Superseded { .. }
            | ResourceObservation::OtherHost { .. }
            | ResourceObservation::Ambiguous { .. } => (self.unresponsive, self.pending) = (None, None),
        }
    }

    pub fn stall(&self, now: ClockReading) -> Option<StallStatus> {
        let unanswered = match (&self.unresponsive, self.observing_since) {
            (Some((since, reason)), _) => Some((*since, reason.clone())),
            (None, Some(observing_since)) => Some((observing_since, "no answer yet".to_owned())),
            (None, None) => None,
        };
        let pending = self.pending.clone().map(|pending| (StallKind::Pending, pending));
        let all = unanswered.map(|unresponsive| (StallKind::Unanswered, unresponsive)).into_iter().chain(pending);
        let mut stall = all.map(|(kind, (since, reason))| StallStatus { kind, reason, duration: since.age(now) });
        stall.find(|stall| stall.duration >= STALL_THRESHOLD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> ClockReading {
        ClockReading { monotonic: Duration::from_secs(seconds), ..ClockReading::default() }
    }

    fn kind(detector: &StallDetector, second: u64) -> Option<StallKind> {
        detector.stall(at(second)).map(|stall| stall.kind)
    }

    #[test]
    fn an_unanswered_observation_is_reported_before_it_times_out() {
        let mut detector = StallDetector::default();
        detector.record_observation_start(at(0));
        assert_eq!((kind(&detector, 4), kind(&detector, 5)), (None, Some(StallKind::Unanswered)));
        detector.record_observation(&ResourceObservation::Ready { before: String::new() }, at(6));
        assert_eq!(kind(&detector, 60), None, "it answers");
    }

    #[test]
    fn observations_that_fail_fast_count_from_the_first() {
        let mut detector = StallDetector::default();
        for second in 0..6 {
            detector.record_observation_start(at(second));
            assert_eq!(kind(&detector, second).is_some(), second >= 5, "{second} s");
            detector.record_observation(&ResourceObservation::Unreadable { reason: "refused".to_owned() }, at(second));
        }
        assert_eq!(
            detector.stall(at(9)).map(|stall| (stall.reason, stall.duration.as_secs())),
            Some(("refused".to_owned(), 9))
        );
    }

    #[test]
    fn a_change_that_the_provider_carries_out_is_pending_between_and_during_observations() {
        let mut detector = StallDetector::default();
        for second in 0..8 {
            detector.record_observation_start(at(second));
            detector.record_observation(&ResourceObservation::Pending { note: "PENDING".to_owned() }, at(second));
        }
        detector.record_observation_start(at(8));
        assert_eq!(kind(&detector, 8), Some(StallKind::Pending));
        assert_eq!(kind(&detector, 14), Some(StallKind::Unanswered), "and then it falls silent");
    }
}
