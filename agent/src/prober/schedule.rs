//! Schedules the ticks of a probe. Each tick is computed from the first, not from the end of the previous one, so a
//! slow probe loses ticks but delays no others. The moment within a tick is random each time. Otherwise a region that
//! fails periodically, in step with the interval, could fail at every probe of every observer.

use std::time::Duration;

use rand::Rng;

/// The fraction of the interval in which a tick's probe is run. The rest allows for waiting for a slot.
const JITTER_FRACTION: f64 = 0.9;
/// How much later in its tick a probe may be than the previous one, as a fraction of the interval. So two probes are at
/// most one and a half intervals apart, which `mesh_core::health` relies on.
const OFFSET_INCREASE_MAX: f64 = 0.5;
/// The fraction of the interval in which the first probe is run: soon, but not all at once.
const INITIAL_DELAY_FRACTION: f64 = 0.5;

/// Times are from the monotonic clock.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// The start of the first tick on the grid. One extra tick precedes it, so that the first answer comes early.
    anchor: Duration,
    interval: Duration,
    first: Option<Duration>,
    /// Ticks on the grid that were given out or lost.
    ticks: u64,
    /// The last probe's offset within its tick, as a fraction of the interval.
    offset: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tick {
    pub at: Duration,
    /// The earliest time of the next probe.
    pub ends_at: Duration,
}

impl Schedule {
    pub fn new(now: Duration, interval: Duration, rng: &mut impl Rng) -> Self {
        let interval = interval.max(Duration::from_millis(1));
        let phase = interval.mul_f64(rng.random_range(0.0..1.0));
        let anchor = now.saturating_add(phase).saturating_add(interval.mul_f64(INITIAL_DELAY_FRACTION));
        Self {
            anchor,
            interval,
            first: Some(now.saturating_add(phase.mul_f64(INITIAL_DELAY_FRACTION))),
            ticks: 0,
            offset: 0.0,
        }
    }

    /// The next tick that is not over, and how many were lost before it.
    pub fn next(&mut self, now: Duration, rng: &mut impl Rng) -> (Tick, u64) {
        if let Some(at) = self.first.take() {
            return (Tick { at, ends_at: self.anchor }, 0);
        }
        let started = now.checked_sub(self.anchor).map_or(0, |elapsed| {
            let ticks = elapsed.as_nanos() / self.interval.as_nanos().max(1);
            u64::try_from(ticks).unwrap_or(u64::MAX).saturating_add(1)
        });
        // A tick that has already begun can still be used, if nothing was run in it.
        let tick = self.ticks.max(started.saturating_sub(1));
        let skipped = tick.saturating_sub(self.ticks);
        self.ticks = tick.saturating_add(1);
        self.offset = rng.random_range(0.0..(self.offset + OFFSET_INCREASE_MAX).min(JITTER_FRACTION));
        let at = self.tick_start(tick).saturating_add(self.interval.mul_f64(self.offset)).max(now);
        (Tick { at, ends_at: self.tick_start(self.ticks) }, skipped)
    }

    fn tick_start(&self, tick: u64) -> Duration {
        let nanos = self.interval.as_nanos().saturating_mul(u128::from(tick));
        self.anchor.saturating_add(Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    const INTERVAL: Duration = Duration::from_secs(10);
    const START: Duration = Duration::from_secs(5_000);
    const ROUNDS: u32 = 1_000;

    fn rng(seed: u64) -> StdRng {
        StdRng::seed_from_u64(seed)
    }

    /// Ticks that are taken when each probe takes so long.
    fn simulate(probe_duration: impl Fn(u32) -> Duration) -> (Vec<Tick>, u64) {
        let (mut rng, mut now, mut skipped) = (rng(7), START, 0);
        let mut schedule = Schedule::new(now, INTERVAL, &mut rng);
        let mut ticks = Vec::new();
        for round in 0..ROUNDS {
            let (tick, missed) = schedule.next(now, &mut rng);
            skipped += missed;
            now = now.max(tick.at) + probe_duration(round);
            ticks.push(tick);
        }
        (ticks, skipped)
    }

    #[test]
    fn slow_probes_do_not_delay_later_ticks() {
        let (quick, none) = simulate(|_| Duration::from_millis(1));
        let (slow, also_none) = simulate(|_| Duration::from_millis(8_900));
        assert_eq!((none, also_none), (0, 0));
        let last = |ticks: &[Tick]| ticks.last().expect("a thousand").ends_at;
        assert_eq!(last(&quick), last(&slow), "the thousandth turn is when it was to be");
        assert!(last(&quick) <= START + INTERVAL * (ROUNDS + 1));
    }

    #[test]
    fn a_probe_longer_than_the_interval_skips_ticks_and_never_bursts() {
        let (ticks, skipped) = simulate(|round| if round % 10 == 3 { INTERVAL * 4 } else { Duration::from_millis(5) });
        assert!(skipped >= 200, "{skipped} turns were lost");
        for pair in ticks.windows(2).skip(1) {
            let [before, after] = pair else { continue };
            assert!(after.at >= before.ends_at, "two turns in one interval: {before:?} {after:?}");
        }
    }

    #[test]
    fn probes_do_not_synchronize_with_a_periodic_failure() {
        let down = |at: Duration, period: Duration| (at.as_nanos() / period.as_nanos()).is_multiple_of(2);
        for seed in 0..200 {
            let (mut rng, mut now) = (rng(seed), START);
            let mut schedule = Schedule::new(now, INTERVAL, &mut rng);
            let mut streaks = [0u32; 3];
            let mut longest = 0;
            for _ in 0..100 {
                now = schedule.next(now, &mut rng).0.at;
                for (streak, divisor) in streaks.iter_mut().zip([2, 4, 10]) {
                    *streak = if down(now, INTERVAL / divisor) { *streak + 1 } else { 0 };
                    longest = longest.max(*streak);
                }
            }
            assert!(longest < 40, "seed {seed}: {longest} questions in a row met the same half of a beat");
        }
    }

    #[test]
    fn a_process_that_was_stopped_resumes_at_the_current_tick() {
        let mut rng = rng(1);
        let mut schedule = Schedule::new(START, INTERVAL, &mut rng);
        let (first, _) = schedule.next(START, &mut rng);
        let (second, _) = schedule.next(first.at, &mut rng);
        let later = second.ends_at + INTERVAL * 50 + INTERVAL / 2;
        let (tick, skipped) = schedule.next(later, &mut rng);
        assert_eq!(skipped, 50);
        assert!(tick.at < tick.ends_at && later < tick.ends_at, "the present turn is still asked");
        let (next, skipped) = schedule.next(later, &mut rng);
        assert_eq!(skipped, 0);
        assert!(next.at >= tick.ends_at);
    }

    #[test]
    fn probes_that_begin_together_are_spread_over_the_interval() {
        let mut seeds = rng(3);
        let mut tenths = [0u32; 10];
        for _ in 0..ROUNDS {
            let mut schedule = Schedule::new(START, INTERVAL, &mut seeds);
            let (first, _) = schedule.next(START, &mut seeds);
            assert!(first.at <= START + INTERVAL.mul_f64(INITIAL_DELAY_FRACTION), "the first answer is early");
            let (second, _) = schedule.next(first.at, &mut seeds);
            let index = (second.at - START).as_secs() % INTERVAL.as_secs();
            if let Some(tenth) = usize::try_from(index).ok().and_then(|index| tenths.get_mut(index)) {
                *tenth += 1;
            }
        }
        assert!(tenths.iter().all(|count| (50..200).contains(count)), "{tenths:?}");
    }

    #[test]
    fn the_ticks_of_two_probes_do_not_stay_synchronized() {
        let (ticks, _) = simulate(|_| Duration::ZERO);
        let gaps: Vec<Duration> =
            ticks.windows(2).skip(1).filter_map(|pair| Some(pair.last()?.at - pair.first()?.at)).collect();
        assert!(gaps.iter().all(|gap| *gap <= INTERVAL * 3 / 2), "detection counts on it");
        let distinct: std::collections::BTreeSet<_> = gaps.iter().collect();
        assert!(distinct.len() > 900, "{} different gaps", distinct.len());
    }
}
