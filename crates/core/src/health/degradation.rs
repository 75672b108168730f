//! When an observer should distrust its own observations.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::hysteresis::SignalTiming;
use crate::lease::ClockReading;

/// If an observer's timers are late by this much, its timeouts are no evidence about other regions.
pub const TIMER_DELAY_MAX: Duration = Duration::from_secs(1);
/// The fewest regions needed for a comparison. With fewer, a region that appears down may really be dead.
pub const PEERS_MIN: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "cause")]
pub enum Degradation {
    TimersLate,
    /// `dead` of the `of` regions that the observer probes appear down.
    PeersUnreachable {
        unreachable: usize,
        total: usize,
    },
}

impl fmt::Display for Degradation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TimersLate => f.write_str("its timers run late"),
            Self::PeersUnreachable { unreachable, total } => {
                write!(f, "{unreachable} of {total} regions appear down from there")
            }
        }
    }
}

/// What an observer reports about itself with every ping.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelfReport {
    /// The worst recent delay of a timer.
    pub timer_delay: Duration,
    /// The number of regions that the observer probes, including its own.
    pub peers: usize,
    /// The number of those regions in which no check passes.
    pub peers_unreachable: usize,
}

impl SelfReport {
    pub fn degradation(&self) -> Option<Degradation> {
        if self.timer_delay >= TIMER_DELAY_MAX {
            return Some(Degradation::TimersLate);
        }
        self.is_isolated()
            .then_some(Degradation::PeersUnreachable { unreachable: self.peers_unreachable, total: self.peers })
    }

    pub const fn is_isolated(&self) -> bool {
        self.peers >= PEERS_MIN && self.peers_unreachable > self.peers / 2
    }
}

/// When most regions last appeared down to an observer. The observer itself may have been isolated, so failures count
/// only from the end of that period. Otherwise, as soon as one region answered again, its old failures would count
/// against all others.
#[derive(Clone, Copy, Debug, Default)]
pub struct Isolation {
    is_isolated: bool,
    last_isolated_at: Option<ClockReading>,
}

impl Isolation {
    /// Records whether the isolation lasts, as of the newest result at `at`. A probe that could not be sent has the
    /// time of the previous result.
    pub fn record(&mut self, is_isolated: bool, at: ClockReading) {
        if self.is_isolated || is_isolated {
            let later = self.last_isolated_at.filter(|previous| previous.monotonic > at.monotonic);
            self.last_isolated_at = Some(later.unwrap_or(at));
        }
        self.is_isolated = is_isolated;
    }

    /// For how long something has failed while other regions answered.
    pub fn failing_for(&self, timing: &SignalTiming, now: ClockReading) -> Duration {
        let since = self.last_isolated_at.map(|end| now.monotonic.saturating_sub(end.monotonic));
        since.map_or(timing.failing_for(now), |since| timing.failing_for(now).min(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_of_an_isolation_count_from_its_end_on() {
        let at = |secs| ClockReading { monotonic: Duration::from_secs(secs), ..ClockReading::default() };
        let timing = SignalTiming { failing_since: Some(at(10)), at: at(30), ..SignalTiming::default() };
        let failing_for = |isolation: &Isolation, now| isolation.failing_for(&timing, at(now)).as_secs();
        let mut isolation = Isolation::default();
        assert_eq!(failing_for(&isolation, 31), 21, "never isolated");
        isolation.record(true, at(12));
        isolation.record(true, at(29));
        isolation.record(true, at(20));
        assert_eq!(failing_for(&isolation, 30), 1, "it lasts");
        isolation.record(false, at(30));
        assert_eq!(failing_for(&isolation, 31), 1, "the answer that ends it is its end");
        isolation.record(false, at(40));
        assert_eq!(failing_for(&isolation, 45), 15, "and no answer after it");
        let later = SignalTiming { failing_since: Some(at(35)), at: at(44), ..SignalTiming::default() };
        assert_eq!(isolation.failing_for(&later, at(45)).as_secs(), 10, "a row that began after it is whole");
    }

    #[test]
    fn an_observer_is_degraded_when_its_timers_are_late_or_most_regions_are_unreachable() {
        let degradation = |delay_ms, peers_unreachable, peers| {
            SelfReport { timer_delay: Duration::from_millis(delay_ms), peers, peers_unreachable }.degradation()
        };
        assert_eq!(degradation(0, 0, 0), None);
        assert_eq!(degradation(999, 1, 2), None, "half is not most");
        assert_eq!(degradation(1000, 0, 3), Some(Degradation::TimersLate));
        assert_eq!(degradation(0, 2, 2), Some(Degradation::PeersUnreachable { unreachable: 2, total: 2 }));
        assert_eq!(degradation(0, 2, 3), Some(Degradation::PeersUnreachable { unreachable: 2, total: 3 }));
        assert_eq!(degradation(0, 1, 1), None, "the only one may be dead");
    }
}
