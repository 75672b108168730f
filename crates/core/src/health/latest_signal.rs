//! The newest signal of one observer about one subject, and its earlier lags, dated by the leader's monotonic clock.
//!
//! An observer reports ages, never times. They become the mesh's time when they are read.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::Observation;
use crate::health::signal::{Reading, Signal};
use crate::lease::MonotonicTime;
use crate::model::time::Timestamp;

/// The most lag measurements that are kept besides the newest, each with a different time: about an hour of CloudWatch
/// data.
pub const LAGS_MAX: usize = 64;

/// A pass that arrives later than this may end a silence. A check is fresh for at least 3 s.
const REPEAT_WITHIN: Duration = Duration::from_secs(3);

/// The greatest age that the wire can carry.
const AGE_MAX: Duration = Duration::from_millis(u64::MAX);

/// How old a signal was when it was sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct SignalAge {
    pub observed: Duration,
    /// The time since the first of the current consecutive failures; zero if the last result was a pass.
    pub failing: Option<Duration>,
    pub flaps: u32,
}

#[derive(Clone, Debug)]
pub struct LatestSignal {
    newest: ReceivedSignal,
    /// When the check was last seen not failing. No series of failures began before that.
    last_pass: Option<Moment>,
    /// Lags, in the order of their measurement; without the newest.
    lags: VecDeque<ReceivedSignal>,
}

#[derive(Clone, Debug)]
struct ReceivedSignal {
    signal: Arc<Signal>,
    observed: Moment,
    received_at: MonotonicTime,
    /// The first of the current consecutive failures.
    failing_since: Option<Moment>,
    flaps: u32,
}

/// A reading of the monotonic clock plus [`AGE_MAX`]: an outage can be older than the leader's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Moment(Duration);

impl LatestSignal {
    pub fn new(signal: Arc<Signal>, age: SignalAge, now: MonotonicTime) -> Self {
        let last_pass = last_probe_passed(&signal, age).then(|| Moment::before(now, age.observed));
        let failing_since = failing_since(&signal, age, None, now);
        Self { newest: report(signal, age, now, failing_since), last_pass, lags: VecDeque::new() }
    }

    pub fn signal(&self) -> &Signal {
        &self.newest.signal
    }

    pub fn received_at(&self) -> MonotonicTime {
        self.newest.received_at
    }

    /// The time from the first to the last of the current consecutive failures.
    pub fn failed_for(&self) -> Duration {
        self.newest.failing_since.map_or(Duration::ZERO, |since| self.newest.observed.since(since))
    }

    /// Stores a new signal. Returns true if it may change a health status at once, that is, unless it just repeats a
    /// recent pass.
    pub fn update(&mut self, signal: Arc<Signal>, age: SignalAge, now: MonotonicTime) -> bool {
        if is_lag(&signal) && is_lag(self.signal()) {
            self.record_lag(report(signal, age, now, None));
            return true;
        }
        let passes = |signal: &Signal| matches!(signal.reading, Reading::Passing { .. });
        let is_repeat = passes(&signal)
            && passes(self.signal())
            && self.newest.flaps == age.flaps
            && now.saturating_sub(self.newest.received_at) < REPEAT_WITHIN;
        if last_probe_passed(&signal, age) {
            let observed = Moment::before(now, age.observed);
            self.last_pass = Some(self.last_pass.map_or(observed, |before| before.max(observed)));
        }
        let same_streak = matches!((&self.signal().reading, &signal.reading),
            (Reading::Failing { since: before, .. }, Reading::Failing { since, .. }) if before == since);
        let before = self.newest.failing_since.filter(|_| same_streak);
        let since =
            failing_since(&signal, age, before, now).map(|since| self.last_pass.map_or(since, |it| since.max(it)));
        self.newest = report(signal, age, now, since);
        !is_repeat
    }

    /// Stores a lag measurement. Measurements may arrive late, and more than once.
    fn record_lag(&mut self, lag: ReceivedSignal) {
        if lag.signal.at == self.newest.signal.at {
            self.newest.received_at = lag.received_at;
            return;
        }
        let older = if lag.signal.at > self.newest.signal.at { std::mem::replace(&mut self.newest, lag) } else { lag };
        let index = self.lags.partition_point(|kept| kept.signal.at < older.signal.at);
        if self.lags.get(index).is_none_or(|kept| kept.signal.at != older.signal.at) {
            self.lags.insert(index, older);
        }
        while self.lags.len() > LAGS_MAX {
            self.lags.pop_front();
        }
    }

    /// The oldest first. `at` is the mesh's time of `now`.
    pub fn observations(&self, at: Timestamp, now: MonotonicTime) -> impl Iterator<Item = Observation> {
        let present = Moment::before(now, Duration::ZERO);
        let to_timestamp = move |moment: Moment| at.minus(present.since(moment));
        self.lags.iter().chain([&self.newest]).map(move |report| Observation {
            signal: Arc::clone(&report.signal),
            observed_at: to_timestamp(report.observed),
            failing_since: report.failing_since.map(to_timestamp),
            received_at: at.minus(now.saturating_sub(report.received_at)),
            flaps: report.flaps,
        })
    }
}

impl Moment {
    fn before(now: MonotonicTime, age: Duration) -> Self {
        Self(now.saturating_add(AGE_MAX).saturating_sub(age))
    }

    fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

fn report(
    signal: Arc<Signal>,
    age: SignalAge,
    received_at: MonotonicTime,
    failing_since: Option<Moment>,
) -> ReceivedSignal {
    ReceivedSignal {
        signal,
        observed: Moment::before(received_at, age.observed),
        received_at,
        failing_since,
        flaps: age.flaps,
    }
}

fn is_lag(signal: &Signal) -> bool {
    matches!(signal.reading, Reading::ReplicaLag { .. })
}

/// Whether the check passes, or at least its last result did.
fn last_probe_passed(signal: &Signal, age: SignalAge) -> bool {
    match signal.reading {
        Reading::Passing { .. } => true,
        Reading::Failing { .. } => age.failing == Some(Duration::ZERO),
        Reading::ReplicaLag { .. }
        | Reading::Items { .. }
        | Reading::Fence { .. }
        | Reading::Drift { .. }
        | Reading::Unknown { .. } => false,
    }
}

/// `before` is the known start of the same series of failures, used if the observer does not report a duration.
fn failing_since(signal: &Signal, age: SignalAge, before: Option<Moment>, now: MonotonicTime) -> Option<Moment> {
    match (&signal.reading, age.failing) {
        (Reading::Failing { .. }, Some(Duration::ZERO)) => None,
        (Reading::Failing { .. }, Some(failing)) => Some(Moment::before(now, failing)),
        (Reading::Failing { .. }, None) => Some(before.unwrap_or(Moment::before(now, Duration::ZERO))),
        (
            Reading::Passing { .. }
            | Reading::ReplicaLag { .. }
            | Reading::Items { .. }
            | Reading::Fence { .. }
            | Reading::Drift { .. }
            | Reading::Unknown { .. },
            _,
        ) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{self, at};

    const SECOND: Duration = Duration::from_secs(1);

    fn signal(reading: Reading, second: u64) -> Arc<Signal> {
        Arc::new(Signal {
            observer: fixtures::agent("west-a"),
            observer_region: fixtures::region(fixtures::WEST),
            service: fixtures::service("shop"),
            region: fixtures::region(fixtures::EAST),
            subject: "api".to_owned(),
            reading,
            at: at(second),
            answered: false,
        })
    }

    fn failing() -> Arc<Signal> {
        signal(Reading::Failing { reason: "refused".to_owned(), since: at(0) }, 0)
    }

    fn age(observed: u32, failing: u32) -> SignalAge {
        SignalAge { observed: observed * SECOND, failing: Some(failing * SECOND), flaps: 0 }
    }

    #[test]
    fn an_outage_can_be_older_than_the_leaders_clock() {
        let latest = LatestSignal::new(failing(), age(5, 600), SECOND);
        let observation = latest.observations(at(1_000), 2 * SECOND).next().expect("a sight");
        assert_eq!(
            (observation.failing_since, observation.observed_at, observation.received_at),
            (Some(at(399)), at(994), at(999))
        );
        assert_eq!(latest.failed_for(), 595 * SECOND);
    }

    #[test]
    fn a_failure_streak_begins_after_the_last_pass() {
        let mut latest =
            LatestSignal::new(signal(Reading::Passing { latency: SECOND }, 0), SignalAge::default(), 100 * SECOND);
        assert!(latest.update(failing(), age(0, 3_600), 104 * SECOND));
        assert_eq!(latest.failed_for(), 4 * SECOND);
    }

    #[test]
    fn lags_that_come_late_or_twice_are_kept_once_and_in_order() {
        let lag = |second| signal(Reading::ReplicaLag { lag: SECOND }, second);
        let mut latest = LatestSignal::new(lag(3), SignalAge::default(), SECOND);
        for second in [1, 4, 2, 1, 4] {
            latest.update(lag(second), SignalAge::default(), 2 * SECOND);
        }
        let measured: Vec<Timestamp> =
            latest.observations(at(10), 2 * SECOND).map(|observation| observation.signal.at).collect();
        assert_eq!(measured, [1, 2, 3, 4].map(at));
    }
}
