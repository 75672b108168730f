//! Ages that a decision waits for: monotonic time, plus what passed before a restart by the wall clock.

use std::time::Duration;

use crate::lease::ClockReading;
use crate::model::time::Timestamp;

#[derive(Clone, Copy, Debug)]
pub struct Stopwatch {
    before_restart: Duration,
    started_at: Duration,
}

impl Stopwatch {
    pub const fn now(now: ClockReading) -> Self {
        Self { before_restart: Duration::ZERO, started_at: now.monotonic }
    }

    /// Since a time in the journal.
    pub fn journalled(at: Timestamp, now: ClockReading) -> Self {
        Self { before_restart: now.unix().since(at), started_at: now.monotonic }
    }

    pub fn age(self, now: ClockReading) -> Duration {
        self.before_restart.saturating_add(now.monotonic.saturating_sub(self.started_at))
    }
}
