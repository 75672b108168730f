//! Turns single probe results into a reading: one failed probe is not an outage, and one pass is not a recovery.
//!
//! Besides the reading, the leader gets what it decides by: the current series of failures, which any pass ends, timed
//! by the agent's monotonic clock. A flapping reading needs more passes to recover, and the flapping is reported to the
//! leader. Both effects end once the reading has been steady for [`WINDOW`] answers.

use std::collections::VecDeque;
use std::time::Duration;

use crate::health::signal::Reading;
use crate::lease::ClockReading;
use crate::model::time::Timestamp;

/// Answers after which a change is forgotten.
const WINDOW: u64 = 240;
/// Changes that are remembered; more make no difference.
pub(super) const FLAPS_MAX: usize = 8;
/// A flapping reading needs at most this many times the usual number of passes.
const FLAP_FACTOR_MAX: u32 = 4;

/// When a signal was observed, by clocks that cannot be set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SignalTiming {
    pub at: ClockReading,
    /// The first of the current consecutive failures.
    pub failing_since: Option<ClockReading>,
    /// How often the check recently began to fail.
    pub flaps: u32,
    /// The age that the measurement already had when it was observed.
    pub initial_age: Duration,
}

impl SignalTiming {
    /// For a measurement that another system made at wall-clock time `measured`.
    pub fn measured(now: ClockReading, measured: Timestamp) -> Self {
        Self { at: now, initial_age: now.unix().since(measured), ..Self::default() }
    }

    /// An upper bound on the signal's age: it includes time in which the machine was suspended.
    pub fn age(&self, now: ClockReading) -> Duration {
        let boottime = now.boottime.saturating_sub(self.at.boottime);
        boottime.max(now.monotonic.saturating_sub(self.at.monotonic)).saturating_add(self.initial_age)
    }

    /// A lower bound on the duration of the failure: nothing was observed while the machine was suspended.
    pub fn failing_for(&self, now: ClockReading) -> Duration {
        self.failing_since.map_or(Duration::ZERO, |from| now.monotonic.saturating_sub(from.monotonic))
    }
}

#[derive(Clone, Debug)]
pub struct Hysteresis {
    failure_threshold: u32,
    success_threshold: u32,
    /// A longer gap between two results ends a series of failures, since the state during the gap is unknown.
    gap_max: Duration,
    passes: u32,
    failures: u32,
    unknowns: u32,
    results: u64,
    /// The first of the current consecutive failures.
    streak_start: Option<ClockReading>,
    /// When the last result that counts arrived.
    last_result_at: Option<ClockReading>,
    /// The sequence numbers of the results at which the reading began to fail.
    flaps: VecDeque<u64>,
    reading: Reading,
}

impl Hysteresis {
    pub fn new(failure_threshold: u32, success_threshold: u32, gap_max: Duration) -> Self {
        Self {
            failure_threshold: failure_threshold.max(1),
            success_threshold: success_threshold.max(1),
            gap_max,
            passes: 0,
            failures: 0,
            unknowns: 0,
            results: 0,
            streak_start: None,
            last_result_at: None,
            flaps: VecDeque::new(),
            reading: Reading::Unknown { reason: "not enough results yet".to_owned() },
        }
    }

    pub fn record(&mut self, result: Result<Duration, String>, at: ClockReading) -> Reading {
        self.begin(at);
        match result {
            Ok(latency) => self.pass(latency),
            Err(reason) => self.fail(reason, at),
        }
        self.reading.clone()
    }

    /// The probe could not run: neither a pass nor a failure.
    pub fn record_unknown(&mut self, reason: String, at: ClockReading) -> Reading {
        self.unknowns = self.unknowns.saturating_add(1);
        if self.unknowns >= self.failure_threshold {
            (self.passes, self.failures, self.streak_start) = (0, 0, None);
            self.last_result_at = Some(at);
            self.reading = Reading::Unknown { reason };
        }
        self.reading.clone()
    }

    /// Whether the reading and its last result both pass, so that a further pass changes only counters.
    pub fn is_steady(&self) -> bool {
        matches!(self.reading, Reading::Passing { .. }) && self.failures == 0 && self.unknowns == 0
    }

    /// Records `passes` passes at once. The reading must be steady, and no gap between them may exceed `gap_max`.
    pub fn record_passes(&mut self, passes: u32, last: ClockReading) {
        assert!(self.is_steady(), "the answers in between would count");
        self.passes = self.passes.saturating_add(passes);
        self.results = self.results.saturating_add(u64::from(passes));
        let oldest = self.results.saturating_sub(WINDOW);
        self.flaps.retain(|result| *result > oldest);
        self.last_result_at = Some(last);
    }

    /// The evidence for the current reading.
    pub fn timing(&self, now: ClockReading) -> SignalTiming {
        let failing = matches!(self.reading, Reading::Failing { .. });
        SignalTiming {
            at: self.last_result_at.unwrap_or(now),
            failing_since: self.streak_start.filter(|_| failing),
            flaps: u32::try_from(self.flaps.len()).unwrap_or(u32::MAX),
            initial_age: Duration::ZERO,
        }
    }

    fn begin(&mut self, at: ClockReading) {
        if self.last_result_at.is_some_and(|before| at.since(before) > self.gap_max) {
            (self.passes, self.failures, self.streak_start) = (0, 0, None);
        }
        self.last_result_at = Some(at);
        self.unknowns = 0;
        self.results = self.results.saturating_add(1);
        let oldest = self.results.saturating_sub(WINDOW);
        self.flaps.retain(|result| *result > oldest);
    }

    fn pass(&mut self, latency: Duration) {
        (self.failures, self.streak_start) = (0, None);
        self.passes = self.passes.saturating_add(1);
        let passing = matches!(self.reading, Reading::Passing { .. });
        if passing || self.passes >= self.success_threshold.saturating_mul(self.flap_factor()) {
            self.reading = Reading::Passing { latency };
        }
    }

    fn fail(&mut self, reason: String, at: ClockReading) {
        self.passes = 0;
        self.failures = self.failures.saturating_add(1);
        let starts_streak = self.streak_start.is_none();
        let streak_start = *self.streak_start.get_or_insert(at);
        match &self.reading {
            Reading::Failing { since, .. } => {
                let since = *since;
                if starts_streak {
                    self.record_flap();
                }
                self.reading = Reading::Failing { reason, since };
            }
            Reading::Passing { .. }
            | Reading::ReplicaLag { .. }
            | Reading::Items { .. }
            | Reading::Fence { .. }
            | Reading::Drift { .. }
            | Reading::Unknown { .. } => {
                if self.failures >= self.failure_threshold {
                    if matches!(self.reading, Reading::Passing { .. }) {
                        self.record_flap();
                    }
                    self.reading = Reading::Failing { reason, since: wall(streak_start) };
                }
            }
        }
    }

    fn record_flap(&mut self) {
        if self.flaps.len() >= FLAPS_MAX {
            self.flaps.pop_front();
        }
        self.flaps.push_back(self.results);
    }

    fn flap_factor(&self) -> u32 {
        u32::try_from(self.flaps.len()).unwrap_or(FLAP_FACTOR_MAX).clamp(1, FLAP_FACTOR_MAX)
    }
}

/// The wall-clock time, for display only. No decision depends on it.
fn wall(stamp: ClockReading) -> Timestamp {
    stamp.unix()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAP: Duration = Duration::from_secs(5);

    fn at(second: u64) -> ClockReading {
        let second = Duration::from_secs(second);
        ClockReading { boottime: second, monotonic: second, realtime: second }
    }

    /// Answers a second apart: `+` passed, `-` failed, `?` unknown, `.` none.
    fn replay(hysteresis: &mut Hysteresis, results: &str) -> Vec<String> {
        let start = hysteresis.last_result_at.map_or(1, |stamp| stamp.monotonic.as_secs() + 1);
        let results = results.chars().zip(start..).filter(|(result, _)| *result != '.');
        results
            .map(|(result, second)| {
                let reading = match result {
                    '+' => hysteresis.record(Ok(Duration::from_millis(5)), at(second)),
                    '-' => hysteresis.record(Err("refused".to_owned()), at(second)),
                    _ => hysteresis.record_unknown("no resolver".to_owned(), at(second)),
                };
                match reading {
                    Reading::Passing { .. } => "up".to_owned(),
                    Reading::Failing { since, .. } => format!("down@{}", since.as_millis() / 1000),
                    Reading::ReplicaLag { .. }
                    | Reading::Items { .. }
                    | Reading::Fence { .. }
                    | Reading::Drift { .. } => "lag".to_owned(),
                    Reading::Unknown { .. } => "?".to_owned(),
                }
            })
            .collect()
    }

    fn readings(results: &str) -> Vec<String> {
        replay(&mut Hysteresis::new(3, 2, GAP), results)
    }

    /// Second at which the streak began.
    fn streak_start(hysteresis: &Hysteresis) -> Option<u64> {
        hysteresis.timing(at(0)).failing_since.map(|stamp| stamp.monotonic.as_secs())
    }

    #[test]
    fn a_single_failed_probe_is_not_an_outage() {
        assert_eq!(readings("++-+--+"), ["?", "up", "up", "up", "up", "up", "up"]);
    }

    #[test]
    fn batched_passes_equal_individual_passes() {
        for passes in [1, 2, 100, 239, 240, 241] {
            let mut each = Hysteresis::new(2, 1, GAP);
            replay(&mut each, "++--++--+++--++++++++++");
            assert!(each.is_steady());
            let (mut at_once, last) =
                (each.clone(), each.last_result_at.map_or(0, |at| at.monotonic.as_secs()) + passes);
            replay(&mut each, &"+".repeat(usize::try_from(passes).expect("few")));
            at_once.record_passes(u32::try_from(passes).expect("few"), at(last));
            assert_eq!(format!("{each:?}"), format!("{at_once:?}"), "{passes} passes");
        }
    }

    #[test]
    fn a_recent_failure_is_not_steady() {
        for results in ["++-", "++--", "++--+", "?", "++?"] {
            let mut hysteresis = Hysteresis::new(2, 2, GAP);
            replay(&mut hysteresis, results);
            assert!(!hysteresis.is_steady(), "{results}");
        }
    }

    #[test]
    fn an_outage_starts_at_the_first_failure_of_its_streak() {
        assert_eq!(readings("++---"), ["?", "up", "up", "up", "down@3"]);
    }

    #[test]
    fn a_single_passed_probe_is_no_recovery() {
        assert_eq!(readings("---+-++"), ["?", "?", "down@1", "down@1", "down@1", "down@1", "up"]);
    }

    #[test]
    fn any_pass_ends_the_failure_streak() {
        let mut hysteresis = Hysteresis::new(3, 2, GAP);
        replay(&mut hysteresis, "++---");
        assert_eq!(streak_start(&hysteresis), Some(3));
        replay(&mut hysteresis, "+");
        assert_eq!(streak_start(&hysteresis), None, "the last answer was a pass");
        replay(&mut hysteresis, "--");
        assert_eq!(streak_start(&hysteresis), Some(7));
    }

    #[test]
    fn a_gap_between_results_ends_the_failure_streak() {
        let mut hysteresis = Hysteresis::new(3, 2, GAP);
        replay(&mut hysteresis, "---");
        replay(&mut hysteresis, ".....-");
        assert_eq!(streak_start(&hysteresis), Some(9), "nobody looked for six seconds");
    }

    #[test]
    fn a_wall_clock_jump_never_lengthens_a_failure_streak() {
        let mut hysteresis = Hysteresis::new(2, 2, GAP);
        let hour = Duration::from_secs(3600);
        let stamp = |second: u64, wall: Duration| ClockReading { realtime: wall, ..at(second) };
        hysteresis.record(Err("refused".to_owned()), stamp(1, hour));
        hysteresis.record(Err("refused".to_owned()), stamp(2, Duration::ZERO));
        assert_eq!(streak_start(&hysteresis), Some(1), "set back");
        hysteresis.record(Err("refused".to_owned()), stamp(3, hour * 2));
        assert_eq!(streak_start(&hysteresis), Some(3), "set forward: it may have been suspended");
    }

    #[test]
    fn a_probe_that_cannot_run_is_unknown_and_not_a_failure() {
        let mut hysteresis = Hysteresis::new(3, 2, GAP);
        assert_eq!(replay(&mut hysteresis, "++--?"), ["?", "up", "up", "up", "up"]);
        let before = hysteresis.timing(at(9));
        assert_eq!(before.at, at(4), "it does not make the last answer younger");
        assert_eq!(replay(&mut hysteresis, "??"), ["up", "?"]);
        assert_eq!(replay(&mut hysteresis, "--"), ["?", "?"], "the row began anew");
    }

    #[test]
    fn a_flapping_reading_needs_more_passes_until_it_is_steady() {
        let mut hysteresis = Hysteresis::new(1, 1, GAP);
        assert_eq!(replay(&mut hysteresis, "+-+-+"), ["up", "down@2", "up", "down@4", "down@4"], "two passes now");
        assert_eq!(replay(&mut hysteresis, "+-+++"), ["up", "down@7", "down@7", "down@7", "up"], "three");
        assert_eq!(hysteresis.timing(at(0)).flaps, 3);
        replay(&mut hysteresis, &"+".repeat(240));
        assert_eq!(hysteresis.timing(at(0)).flaps, 0);
        assert_eq!(replay(&mut hysteresis, "-+"), ["down@251", "up"]);
    }
}
