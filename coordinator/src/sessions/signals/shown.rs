//! Selects the signals to show when there are too many for one answer: the same number for each subject, unhealthy ones
//! first.

use mesh_core::health::held::Held;
use mesh_core::health::signal::{Reading, Signal};

use super::{Signals, Subject};

struct Views<'a> {
    ailing: Vec<&'a Held>,
    well: Vec<&'a Held>,
}

impl Signals {
    /// Returns at most `max` signals, and the number of signals left out.
    pub fn shown(&self, max: usize) -> (Vec<Signal>, usize) {
        let state = self.lock();
        if state.total <= max {
            drop(state);
            return (self.all(), 0);
        }
        let subjects: Vec<Views<'_>> = state.subjects().map(Views::from_subject).collect();
        let each = (max / subjects.len().max(1)).max(1);
        let views = subjects.iter().flat_map(|views| views.ailing.iter().chain(&views.well).take(each));
        let shown: Vec<Signal> = views.take(max).map(|held| held.signal().clone()).collect();
        let left_out = state.total.saturating_sub(shown.len());
        (shown, left_out)
    }
}

impl<'a> Views<'a> {
    fn from_subject(subject: &'a Subject) -> Self {
        let ails = |held: &&Held| {
            matches!(held.signal().reading, Reading::Failing { .. } | Reading::Drift { .. } | Reading::Unknown { .. })
        };
        let (ailing, well) = subject.by_observer.values().partition(ails);
        Self { ailing, well }
    }
}
