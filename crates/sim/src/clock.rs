//! The clocks of one machine: they drift, the wall clock is stepped, a suspended machine's monotonic clock stops.

use std::time::Duration;

use mesh_core::lease::ClockReading;

use crate::Micros;

/// Of every machine at the beginning, so that nothing is at an epoch.
const INITIAL_UPTIME: Micros = 1_000_000 * 1_000_000;
const WALL_AT_START: Micros = 1_790_000_000 * 1_000_000;

#[derive(Clone, Debug, Default)]
pub struct Clocks {
    /// Parts in a million that it runs fast (or slow).
    drift_ppm: i64,
    /// Since when it does, and by how much it was off then.
    drift_from: Micros,
    drifted: i64,
    /// By how much the wall clock is off.
    pub wall_offset: i64,
    /// Time in which the machine was suspended: its monotonic clock was stopped.
    pub suspended: Micros,
    /// Time in which every clock was stopped.
    pub frozen: Micros,
}

impl Clocks {
    pub fn drifting(drift_ppm: i64, wall_offset: i64) -> Self {
        Self { drift_ppm, wall_offset, ..Self::default() }
    }

    pub fn stamp(&self, now: Micros) -> ClockReading {
        let awake = now.saturating_sub(self.frozen);
        let local = awake.saturating_add_signed(self.offset(awake));
        let realtime = (WALL_AT_START + local).saturating_add_signed(self.wall_offset);
        let micros = Duration::from_micros;
        ClockReading {
            boottime: micros(INITIAL_UPTIME + local),
            monotonic: micros(INITIAL_UPTIME + local - self.suspended),
            realtime: micros(realtime),
        }
    }

    /// From now on it runs faster (or slower) by this amount.
    pub fn drift(&mut self, now: Micros, more_ppm: i64) {
        let awake = now.saturating_sub(self.frozen);
        self.drifted = self.offset(awake);
        (self.drift_from, self.drift_ppm) = (awake, self.drift_ppm + more_ppm);
    }

    fn offset(&self, awake: Micros) -> i64 {
        let since = i64::try_from(awake.saturating_sub(self.drift_from)).unwrap_or(i64::MAX);
        self.drifted + since.saturating_mul(self.drift_ppm) / 1_000_000
    }
}
