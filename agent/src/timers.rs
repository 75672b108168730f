//! Measures whether this process wakes up on time. If it does not, its timeouts are no evidence about others.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mesh_runtime::systemd;

use crate::clock::{Clock, ClockReading};

const SLEEP: Duration = Duration::from_millis(250);
/// How long a delay is reported. The affected probe results have been replaced by then.
const WINDOW: Duration = Duration::from_secs(10);
/// Delays up to this length are normal and are not recorded.
const TOLERANCE: Duration = Duration::from_millis(50);

/// The recent delays, at most one for each sleep.
#[derive(Default)]
pub struct TimerMonitor(Mutex<VecDeque<(ClockReading, Duration)>>);

impl TimerMonitor {
    pub async fn run(self: Arc<Self>, clock: Arc<dyn Clock>) {
        loop {
            systemd::heartbeat("timers");
            let before = clock.stamp();
            clock.sleep(SLEEP).await;
            self.record(before, clock.stamp());
        }
    }

    /// The greatest recent delay.
    pub fn recent_max(&self, now: ClockReading) -> Duration {
        let delays = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        delays.iter().filter(|(at, _)| elapsed(*at, now) < WINDOW).map(|(_, delay)| *delay).max().unwrap_or_default()
    }

    fn record(&self, before: ClockReading, now: ClockReading) {
        let delay = elapsed(before, now).saturating_sub(SLEEP);
        let mut delays = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        delays.retain(|(at, _)| elapsed(*at, now) < WINDOW);
        if delay > TOLERANCE {
            delays.push_back((now, delay));
        }
    }
}

/// A sleep of the whole machine counts, a clock that was set does not.
fn elapsed(from: ClockReading, to: ClockReading) -> Duration {
    to.boottime.saturating_sub(from.boottime).max(to.monotonic.saturating_sub(from.monotonic))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64, wall: u64) -> ClockReading {
        let steady = Duration::from_millis(millis);
        ClockReading { boottime: steady, monotonic: steady, realtime: Duration::from_secs(wall) }
    }

    #[test]
    fn a_late_timer_is_reported_until_its_probe_results_are_replaced() {
        let timers = TimerMonitor::default();
        timers.record(at(0, 0), at(260, 0));
        assert_eq!(timers.recent_max(at(260, 0)), Duration::ZERO, "the everyday");
        timers.record(at(260, 0), at(20_510, 0));
        assert_eq!(timers.recent_max(at(21_000, 0)), Duration::from_secs(20), "it was stopped for twenty seconds");
        assert_eq!(timers.recent_max(at(30_600, 0)), Duration::ZERO);
    }

    #[test]
    fn a_clock_that_is_set_is_no_late_timer() {
        let timers = TimerMonitor::default();
        timers.record(at(0, 0), at(250, 100_000));
        assert_eq!(timers.recent_max(at(250, 0)), Duration::ZERO);
    }

    #[test]
    fn a_machine_that_slept_was_late() {
        let timers = TimerMonitor::default();
        let slept = ClockReading { boottime: Duration::from_secs(60), ..at(250, 0) };
        timers.record(at(0, 0), slept);
        assert!(timers.recent_max(slept) > Duration::from_secs(59));
    }
}
