//! Selects the signals to show when there are too many for one answer: the same number for each subject, unhealthy ones
//! first.

use mesh_core::health::latest_signal::LatestSignal;
use mesh_core::health::signal::{Reading, Signal};

use super::{Signals, Subject};

struct SubjectSignals<'a> {
    unhealthy: Vec<&'a LatestSignal>,
    healthy: Vec<&'a LatestSignal>,
}

impl Signals {
    /// Returns at most `max` signals, and the number of signals left out.
    pub fn sample(&self, max: usize) -> (Vec<Signal>, usize) {
        let state = self.lock();
        if state.total <= max {
            drop(state);
            return (self.all(), 0);
        }
        let subjects: Vec<SubjectSignals<'_>> = state.subjects().map(SubjectSignals::from_subject).collect();
        let per_subject = (max / subjects.len().max(1)).max(1);
        let signals =
            subjects.iter().flat_map(|signals| signals.unhealthy.iter().chain(&signals.healthy).take(per_subject));
        let sample: Vec<Signal> = signals.take(max).map(|latest| latest.signal().clone()).collect();
        let omitted = state.total.saturating_sub(sample.len());
        (sample, omitted)
    }
}

impl<'a> SubjectSignals<'a> {
    fn from_subject(subject: &'a Subject) -> Self {
        let is_unhealthy = |latest: &&LatestSignal| {
            matches!(latest.signal().reading, Reading::Failing { .. } | Reading::Drift { .. } | Reading::Unknown { .. })
        };
        let (unhealthy, healthy) = subject.by_observer.values().partition(is_unhealthy);
        Self { unhealthy, healthy }
    }
}
