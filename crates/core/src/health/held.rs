//! The newest signal of one observer about one subject, and its earlier lags, dated by the leader's monotonic clock.
//!
//! An observer reports ages, never times. They become the mesh's time when they are read.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::Sight;
use crate::health::signal::{Reading, Signal};
use crate::lease::Mono;
use crate::model::time::Timestamp;

/// The most lag measurements that are kept besides the newest, each with a different time: about an hour of CloudWatch
/// data.
pub const LAGS_MAX: usize = 64;

/// A pass that arrives later than this may end a silence. A check is fresh for at least 3 s.
const AGAIN_WITHIN: Duration = Duration::from_secs(3);

/// The greatest age that the wire can carry.
const AGE_MAX: Duration = Duration::from_millis(u64::MAX);

/// How old a signal was when it was sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Age {
    pub seen: Duration,
    /// The time since the first of the current consecutive failures; zero if the last answer was a pass.
    pub failing: Option<Duration>,
    pub alternations: u32,
}

#[derive(Clone, Debug)]
pub struct Held {
    newest: Report,
    /// When the check was last seen not failing. No series of failures began before that.
    unbroken: Option<Moment>,
    /// Lags, in the order of their measurement; without the newest.
    lags: VecDeque<Report>,
}

#[derive(Clone, Debug)]
struct Report {
    signal: Arc<Signal>,
    observed: Moment,
    heard: Mono,
    /// The first of the current consecutive failures.
    failing_since: Option<Moment>,
    alternations: u32,
}

/// A reading of the monotonic clock plus [`AGE_MAX`]: an outage can be older than the leader's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Moment(Duration);

impl Held {
    pub fn new(signal: Arc<Signal>, age: Age, now: Mono) -> Self {
        let unbroken = is_unbroken(&signal, age).then(|| Moment::before(now, age.seen));
        let failing_since = failing_since(&signal, age, None, now);
        Self { newest: report(signal, age, now, failing_since), unbroken, lags: VecDeque::new() }
    }

    pub fn signal(&self) -> &Signal {
        &self.newest.signal
    }

    pub fn heard(&self) -> Mono {
        self.newest.heard
    }

    /// The time from the first to the last of the current consecutive failures.
    pub fn failed_for(&self) -> Duration {
        self.newest.failing_since.map_or(Duration::ZERO, |since| self.newest.observed.since(since))
    }

    /// Stores a new signal. Returns true if it may change a verdict at once, that is, unless it just repeats a recent
    /// pass.
    pub fn renew(&mut self, signal: Arc<Signal>, age: Age, now: Mono) -> bool {
        if is_lag(&signal) && is_lag(self.signal()) {
            self.measure(report(signal, age, now, None));
            return true;
        }
        let passes = |signal: &Signal| matches!(signal.reading, Reading::Passing { .. });
        let again = passes(&signal)
            && passes(self.signal())
            && self.newest.alternations == age.alternations
            && now.saturating_sub(self.newest.heard) < AGAIN_WITHIN;
        if is_unbroken(&signal, age) {
            let observed = Moment::before(now, age.seen);
            self.unbroken = Some(self.unbroken.map_or(observed, |before| before.max(observed)));
        }
        let same_row = matches!((&self.signal().reading, &signal.reading),
            (Reading::Failing { since: before, .. }, Reading::Failing { since, .. }) if before == since);
        let before = self.newest.failing_since.filter(|_| same_row);
        let since =
            failing_since(&signal, age, before, now).map(|since| self.unbroken.map_or(since, |it| since.max(it)));
        self.newest = report(signal, age, now, since);
        !again
    }

    /// Stores a lag measurement. Measurements may arrive late, and more than once.
    fn measure(&mut self, lag: Report) {
        if lag.signal.at == self.newest.signal.at {
            self.newest.heard = lag.heard;
            return;
        }
        let older = if lag.signal.at > self.newest.signal.at { std::mem::replace(&mut self.newest, lag) } else { lag };
        let place = self.lags.partition_point(|kept| kept.signal.at < older.signal.at);
        if self.lags.get(place).is_none_or(|kept| kept.signal.at != older.signal.at) {
            self.lags.insert(place, older);
        }
        while self.lags.len() > LAGS_MAX {
            self.lags.pop_front();
        }
    }

    /// The oldest first. `at` is the mesh's time of `now`.
    pub fn sights(&self, at: Timestamp, now: Mono) -> impl Iterator<Item = Sight> {
        let present = Moment::before(now, Duration::ZERO);
        let dated = move |moment: Moment| at.minus(present.since(moment));
        self.lags.iter().chain([&self.newest]).map(move |report| Sight {
            signal: Arc::clone(&report.signal),
            observed_at: dated(report.observed),
            failing_since: report.failing_since.map(dated),
            heard_at: at.minus(now.saturating_sub(report.heard)),
            alternations: report.alternations,
        })
    }
}

impl Moment {
    fn before(now: Mono, age: Duration) -> Self {
        Self(now.saturating_add(AGE_MAX).saturating_sub(age))
    }

    fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

fn report(signal: Arc<Signal>, age: Age, heard: Mono, failing_since: Option<Moment>) -> Report {
    Report { signal, observed: Moment::before(heard, age.seen), heard, failing_since, alternations: age.alternations }
}

fn is_lag(signal: &Signal) -> bool {
    matches!(signal.reading, Reading::ReplicaLag { .. })
}

/// Whether the check passes, or at least its last answer did.
fn is_unbroken(signal: &Signal, age: Age) -> bool {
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
fn failing_since(signal: &Signal, age: Age, before: Option<Moment>, now: Mono) -> Option<Moment> {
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
            service: fixtures::service("maip"),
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

    fn age(seen: u32, failing: u32) -> Age {
        Age { seen: seen * SECOND, failing: Some(failing * SECOND), alternations: 0 }
    }

    #[test]
    fn an_outage_can_be_older_than_the_leaders_clock() {
        let held = Held::new(failing(), age(5, 600), SECOND);
        let sight = held.sights(at(1_000), 2 * SECOND).next().expect("a sight");
        assert_eq!((sight.failing_since, sight.observed_at, sight.heard_at), (Some(at(399)), at(994), at(999)));
        assert_eq!(held.failed_for(), 595 * SECOND);
    }

    #[test]
    fn a_row_of_failures_begins_after_the_last_pass() {
        let mut held = Held::new(signal(Reading::Passing { latency: SECOND }, 0), Age::default(), 100 * SECOND);
        assert!(held.renew(failing(), age(0, 3_600), 104 * SECOND));
        assert_eq!(held.failed_for(), 4 * SECOND);
    }

    #[test]
    fn lags_that_come_late_or_twice_are_kept_once_and_in_order() {
        let lag = |second| signal(Reading::ReplicaLag { lag: SECOND }, second);
        let mut held = Held::new(lag(3), Age::default(), SECOND);
        for second in [1, 4, 2, 1, 4] {
            held.renew(lag(second), Age::default(), 2 * SECOND);
        }
        let measured: Vec<Timestamp> = held.sights(at(10), 2 * SECOND).map(|sight| sight.signal.at).collect();
        assert_eq!(measured, [1, 2, 3, 4].map(at));
    }
}
