//! AWS's time: taken from its answers, and advanced with the local clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

/// AWS reports whole seconds, rounded down.
const SECOND_MS: u64 = 1000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct AwsClock {
    /// The time of that response.
    pub at_start_ms: u64,
    started: Duration,
}

impl AwsClock {
    /// `now_ms` was in a response that has just come.
    pub fn new(now_ms: Option<u64>) -> Self {
        let local = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() * SECOND_MS;
        Self { at_start_ms: now_ms.unwrap_or_else(local), started: since_boot() }
    }

    /// A lower bound of AWS's time.
    pub fn now_ms(&self) -> u64 {
        let elapsed = since_boot().saturating_sub(self.started);
        self.at_start_ms + u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
    }

    /// An upper bound of AWS's time.
    pub fn latest_ms(&self) -> u64 {
        self.now_ms() + SECOND_MS
    }
}

/// Keeps running while the machine sleeps, as a laptop does in the middle of a copy.
fn since_boot() -> Duration {
    let time = clock_gettime(ClockId::Boottime);
    let (seconds, nanos) = (u64::try_from(time.tv_sec), u32::try_from(time.tv_nsec));
    Duration::new(seconds.unwrap_or_default(), nanos.unwrap_or_default())
}
