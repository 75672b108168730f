//! Probe scheduling delay. A probe that starts late, or finds no slot, is evidence about this agent and not about its
//! target.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::clock::ClockReading;

/// How long a delay is reported. The affected probe results have been replaced by then.
const WINDOW_S: u64 = 10;
const SLOTS: usize = 10;

/// The greatest lateness of each of the last seconds.
#[derive(Debug, Default)]
pub struct ProbeDelay(Mutex<[(u64, Duration); SLOTS]>);

impl ProbeDelay {
    pub fn record(&self, delay: Duration, now: ClockReading) {
        let second = now.monotonic.as_secs();
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let index = usize::try_from(second % WINDOW_S).unwrap_or_default();
        if let Some(slot) = slots.get_mut(index) {
            let before = if slot.0 == second { slot.1 } else { Duration::ZERO };
            *slot = (second, before.max(delay));
        }
    }

    /// The greatest recent delay.
    pub fn recent_max(&self, now: ClockReading) -> Duration {
        let second = now.monotonic.as_secs();
        let slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = slots.iter().filter(|(slot_second, _)| second.saturating_sub(*slot_second) < WINDOW_S);
        recent.map(|(_, delay)| *delay).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> ClockReading {
        let steady = Duration::from_secs(second);
        ClockReading { boottime: steady, monotonic: steady, realtime: steady }
    }

    #[test]
    fn the_maximum_recent_delay_is_reported_and_then_expires() {
        let (probe_delay, second) = (ProbeDelay::default(), Duration::from_secs(1));
        probe_delay.record(second / 10, at(100));
        probe_delay.record(second * 3, at(100));
        probe_delay.record(second / 10, at(101));
        assert_eq!(probe_delay.recent_max(at(105)), second * 3);
        assert_eq!(probe_delay.recent_max(at(110)), second / 10);
        assert_eq!(probe_delay.recent_max(at(200)), Duration::ZERO);
    }
}
