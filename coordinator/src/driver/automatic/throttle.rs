//! How long evaluation pauses after a pass, so that it uses a bounded share of a core at any load.

use std::time::Duration;

use tokio::time::Instant;

/// Signals that arrive within this time are evaluated in one pass.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// The pause lasts this many times as long as the pass, which limits evaluation to a tenth of one core.
const PAUSE_FACTOR: u32 = 9;
/// The minimum pause when a quorum may be complete.
const URGENT_PAUSE_MIN: Duration = Duration::from_millis(2);
/// The maximum budget for early passes, beyond the tenth of a core: enough for a few seconds of an outage. The budget
/// builds up while all regions are healthy.
const BURST_BUDGET_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct EvaluationThrottle {
    /// The remaining budget for early passes.
    budget: Duration,
    /// When the last pass ended.
    last_pass_end: Option<Instant>,
}

impl Default for EvaluationThrottle {
    fn default() -> Self {
        Self { budget: BURST_BUDGET_MAX, last_pass_end: None }
    }
}

impl EvaluationThrottle {
    /// For a pass that lasted `elapsed` and ends `now`, returns the full pause, and the minimum pause if a quorum may
    /// be complete.
    pub fn pauses_after(&mut self, elapsed: Duration, now: Instant) -> (Duration, Duration) {
        let full_pause = elapsed.saturating_mul(PAUSE_FACTOR).max(PAUSE_MIN);
        let since_last_pass =
            self.last_pass_end.map_or(Duration::ZERO, |last_pass_end| now.saturating_duration_since(last_pass_end));
        let refill = since_last_pass / (PAUSE_FACTOR + 1);
        self.budget = (self.budget + refill).min(BURST_BUDGET_MAX).saturating_sub(elapsed);
        self.last_pass_end = Some(now);
        let min_pause = if self.budget.is_zero() { full_pause } else { elapsed.max(URGENT_PAUSE_MIN).min(full_pause) };
        (full_pause, min_pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The number of passes, and their share of the time, under a constant stream of reports that may each complete a
    /// quorum.
    fn passes(throttle: &mut EvaluationThrottle, start: Instant, elapsed: Duration, span: Duration) -> (u32, Duration) {
        let (mut now, mut count, mut busy) = (start, 0, Duration::ZERO);
        while now < start + span {
            now += elapsed;
            let (_, min_pause) = throttle.pauses_after(elapsed, now);
            now += min_pause;
            (count, busy) = (count + 1, busy + elapsed);
        }
        (count, busy)
    }

    #[test]
    fn a_quorum_shortens_the_pause_after_any_pass() {
        let mut throttle = EvaluationThrottle::default();
        let (full_pause, min_pause) = throttle.pauses_after(40 * MS, Instant::now());
        assert_eq!((full_pause, min_pause), (360 * MS, 40 * MS));
    }

    #[test]
    fn evaluation_uses_a_tenth_of_a_core_plus_its_burst_budget() {
        let mut throttle = EvaluationThrottle::default();
        let minute = Duration::from_secs(60);
        let (_, busy) = passes(&mut throttle, Instant::now(), 30 * MS, minute);
        assert!(busy <= minute / 10 + BURST_BUDGET_MAX + 100 * MS, "{busy:?}");
        assert!(busy >= minute / 10, "{busy:?}");
    }

    #[test]
    fn the_burst_budget_refills_while_idle() {
        let (mut throttle, start) = (EvaluationThrottle::default(), Instant::now());
        let minute = Duration::from_secs(60);
        passes(&mut throttle, start, 30 * MS, minute);
        assert_eq!(throttle.pauses_after(30 * MS, start + minute + MS).1, 270 * MS, "nothing is saved");
        let later = start + 2 * minute;
        assert_eq!(throttle.pauses_after(30 * MS, later).1, 30 * MS);
    }

    #[test]
    fn a_short_pass_is_not_repeated_at_once() {
        let (full_pause, min_pause) = EvaluationThrottle::default().pauses_after(Duration::ZERO, Instant::now());
        assert_eq!((full_pause, min_pause), (PAUSE_MIN, URGENT_PAUSE_MIN));
    }
}
