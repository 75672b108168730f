//! How fast the copy is, and how long the rest will take.

use std::collections::VecDeque;
use std::time::Duration;

/// Long enough to be stable, short enough to track a change of capacity.
const WINDOW: Duration = Duration::from_secs(60);
const SAMPLES_MAX: usize = 240;

#[derive(Debug, Default)]
pub struct Throughput(VecDeque<(Duration, u64)>);

impl Throughput {
    /// `done` is everything so far.
    pub fn record(&mut self, now: Duration, done: u64) {
        self.0.push_back((now, done));
        while self.0.len() > SAMPLES_MAX || self.0.front().is_some_and(|(at, _)| *at + WINDOW < now) {
            self.0.pop_front();
        }
    }

    pub fn per_second(&self) -> Option<f64> {
        let ((from, before), (until, after)) = (self.0.front()?, self.0.back()?);
        let seconds = until.checked_sub(*from)?.as_secs_f64();
        (seconds > 0.0).then(|| to_f64(after.saturating_sub(*before)) / seconds)
    }

    pub fn remaining(&self, left: u64) -> Option<Duration> {
        let speed = self.per_second().filter(|speed| *speed > 0.0)?;
        Duration::try_from_secs_f64(to_f64(left) / speed).ok()
    }
}

/// Exact up to 2^53.
pub fn to_f64(count: u64) -> f64 {
    let high = u32::try_from(count >> 32).unwrap_or(u32::MAX);
    let low = u32::try_from(count & u64::from(u32::MAX)).unwrap_or(u32::MAX);
    f64::from(high) * 4_294_967_296.0 + f64::from(low)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_is_estimated_from_the_last_minute() {
        let mut speed = Throughput::default();
        assert_eq!(speed.remaining(100), None);
        for second in 0..100u64 {
            speed.record(Duration::from_secs(second), if second < 40 { 0 } else { (second - 39) * 10 });
        }
        assert_eq!(speed.remaining(600).map(|time| time.as_secs()), Some(60));
    }
}
