//! The newest signal of each subject. Probes publish, the session reads.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::discriminant;
use std::sync::{Mutex, MutexGuard, PoisonError};

use mesh_core::health::hysteresis::SignalTiming;
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::health::{Isolation, SelfReport};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::model::time::duration_millis;
use mesh_proto::v1;
use tokio::sync::watch;

use crate::clock::ClockReading;

/// The number of lag measurements kept for each subject. A new leader learns from them what the lag was before an
/// outage. CloudWatch publishes one a minute, so they cover an hour.
const LAGS_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SignalKey {
    pub service: ServiceId,
    pub region: RegionId,
    /// Name of the check or of the resource.
    pub name: String,
}

/// At most one signal a probe, and its lags; probes are bounded by the prober.
#[derive(Default)]
pub struct SignalCache {
    state: Mutex<State>,
    changed: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    signals: BTreeMap<SignalKey, CachedSignal>,
    /// Counts what was published.
    published: u64,
    isolation: Isolation,
}

struct CachedSignal {
    signal: Signal,
    timing: SignalTiming,
    sequence: u64,
    /// Earlier measurements, the oldest first.
    lags: VecDeque<(Signal, SignalTiming)>,
}

impl SignalCache {
    /// Publishes a signal. A change of kind wakes the session, and so does every failure, since any one may make an
    /// outage long enough to count. So does an unfenced resource: the mesh fences a second writer when it has seen
    /// both. A new value of the same kind is sent with the next round.
    pub fn publish(&self, signal: Signal, timing: SignalTiming) {
        let subject =
            SignalKey { service: signal.service.clone(), region: signal.region.clone(), name: signal.subject.clone() };
        let mut state = self.lock();
        state.published = state.published.saturating_add(1);
        let sequence = state.published;
        let previous = state.signals.remove(&subject);
        let same =
            previous.as_ref().is_some_and(|it| discriminant(&it.signal.reading) == discriminant(&signal.reading));
        let failing = matches!(signal.reading, Reading::Failing { .. });
        let is_unfenced = matches!(signal.reading, Reading::Fence { state, .. } if state.allows_writes());
        let lags = previous.map(|previous| previous.lag_history(&signal)).unwrap_or_default();
        state.signals.insert(subject, CachedSignal { signal, timing, sequence, lags });
        let (peers, peers_unreachable) = state.peers();
        let isolated = SelfReport { peers, peers_unreachable, ..SelfReport::default() }.is_isolated();
        state.isolation.record(isolated, timing.at);
        drop(state);
        if failing || is_unfenced || !same {
            self.changed.send_replace(());
        }
    }

    /// Removes a subject that is no longer probed.
    pub fn remove(&self, subject: &SignalKey) {
        self.lock().signals.remove(subject);
    }

    pub fn current(&self) -> Vec<Signal> {
        self.lock().signals.values().map(|cached| cached.signal.clone()).collect()
    }

    /// The signals published after number `after`, with their ages at `now`, and the newest number. If `after` is 0,
    /// returns everything, including earlier lags.
    pub fn signals_since(&self, after: u64, now: ClockReading) -> (Vec<v1::Signal>, u64) {
        let state = self.lock();
        let newer = state.signals.values().filter(|cached| cached.sequence > after);
        let signals = newer.flat_map(|cached| {
            let earlier = cached.lags.iter().filter(|_| after == 0);
            earlier.map(|(signal, timing)| (signal, timing)).chain([(&cached.signal, &cached.timing)])
        });
        (
            signals.map(|(signal, timing)| encode_signal(signal, timing, &state.isolation, now)).collect(),
            state.published,
        )
    }

    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// The number of probed regions, and how many of them appear down: something fails, and nothing passes or responds.
    pub fn peers(&self) -> (usize, usize) {
        self.lock().peers()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn peers(&self) -> (usize, usize) {
        let (mut alive, mut failing) = (BTreeSet::new(), BTreeSet::new());
        for CachedSignal { signal, .. } in self.signals.values() {
            match signal.reading {
                Reading::Passing { .. } => alive.insert(&signal.region),
                // An agent that gets an answer is not cut off. A standby may fail its checks because it is idle.
                Reading::Failing { .. } if signal.answered => alive.insert(&signal.region),
                Reading::Failing { .. } => failing.insert(&signal.region),
                Reading::ReplicaLag { .. }
                | Reading::Items { .. }
                | Reading::Fence { .. }
                | Reading::Drift { .. }
                | Reading::Unknown { .. } => false,
            };
        }
        (alive.union(&failing).count(), failing.difference(&alive).count())
    }
}

impl CachedSignal {
    /// The earlier lags to keep when `next` arrives, each with a different time of measurement.
    fn lag_history(self, next: &Signal) -> VecDeque<(Signal, SignalTiming)> {
        let is_lag = |signal: &Signal| matches!(signal.reading, Reading::ReplicaLag { .. });
        let mut lags = self.lags;
        if is_lag(&self.signal) && is_lag(next) && self.signal.at != next.at {
            lags.push_back((self.signal, self.timing));
        }
        while lags.len() >= LAGS_MAX {
            lags.pop_front();
        }
        lags
    }
}

fn encode_signal(signal: &Signal, timing: &SignalTiming, isolation: &Isolation, now: ClockReading) -> v1::Signal {
    let failing = matches!(signal.reading, Reading::Failing { .. });
    v1::Signal {
        age_ms: duration_millis(timing.age(now)),
        failing_for_ms: failing.then(|| duration_millis(isolation.failing_for(timing, now))),
        alternations: timing.flaps,
        ..v1::Signal::from(signal)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mesh_core::model::ids::AgentId;
    use mesh_core::model::time::Timestamp;

    use super::*;

    fn signal(subject: &str, region: &str, reading: Reading) -> Signal {
        Signal {
            observer: AgentId::new("usw2-a").expect("a name"),
            observer_region: RegionId::new("us-west-2").expect("a name"),
            service: ServiceId::new("shop").expect("a name"),
            region: RegionId::new(region).expect("a name"),
            subject: subject.to_owned(),
            reading,
            at: Timestamp::default(),
            answered: false,
        }
    }

    fn passing(millis: u64) -> Reading {
        Reading::Passing { latency: Duration::from_millis(millis) }
    }

    fn failing() -> Reading {
        Reading::Failing { reason: "refused".to_owned(), since: Timestamp::default() }
    }

    fn stamp(monotonic: u64, boottime: u64, wall: u64) -> ClockReading {
        let [monotonic, boottime, realtime] = [monotonic, boottime, wall].map(Duration::from_secs);
        ClockReading { boottime, monotonic, realtime }
    }

    #[test]
    fn a_change_of_kind_and_every_failure_wake_the_session_and_every_round_has_the_new_signals() {
        let (cache, now) = (SignalCache::default(), ClockReading::default());
        let mut changes = cache.changes();
        let mut woken = || {
            let woken = changes.has_changed().expect("the board lives");
            changes.mark_unchanged();
            woken
        };
        cache.publish(signal("api", "us-east-1", passing(1)), SignalTiming::default());
        assert!(woken());
        let (_, sequence) = cache.signals_since(0, now);
        cache.publish(signal("api", "us-east-1", passing(2)), SignalTiming::default());
        assert!(!woken());
        let (signals, sequence) = cache.signals_since(sequence, now);
        assert_eq!(signals.len(), 1);
        assert_eq!(cache.signals_since(sequence, now).0.len(), 0, "nothing was seen since");
        assert_eq!(cache.signals_since(0, now).0.len(), 1);
        for _ in 0..2 {
            cache.publish(signal("api", "us-east-1", failing()), SignalTiming::default());
            assert!(woken());
        }
        assert!(!woken());
    }

    #[test]
    fn age_and_duration_come_from_monotonic_clocks() {
        let cache = SignalCache::default();
        let from = stamp(100, 100, 5_000);
        let timing = SignalTiming { at: stamp(110, 110, 90_000), failing_since: Some(from), ..SignalTiming::default() };
        cache.publish(signal("api", "us-east-1", failing()), timing);
        let reported = |now| cache.signals_since(0, now).0.first().map(|signal| (signal.age_ms, signal.failing_for_ms));
        assert_eq!(reported(stamp(112, 112, 0)), Some((2_000, Some(12_000))), "a clock set back");
        assert_eq!(reported(stamp(112, 112, 900_000)), Some((2_000, Some(12_000))), "a clock set forward");
        assert_eq!(
            reported(stamp(112, 712, 0)),
            Some((602_000, Some(12_000))),
            "a machine that slept: old, and no longer"
        );
        assert_eq!(reported(stamp(0, 0, 0)), Some((0, Some(0))), "clocks that ran backwards");
    }

    #[test]
    fn failures_during_isolation_are_not_a_long_outage_once_one_region_responds() {
        let cache = SignalCache::default();
        let at = |secs| SignalTiming {
            at: stamp(secs, secs, secs),
            failing_since: Some(stamp(10, 10, 10)),
            ..SignalTiming::default()
        };
        cache.publish(signal("api", "us-east-1", failing()), at(40));
        cache.publish(signal("api", "us-west-2", failing()), at(40));
        cache.publish(signal("api", "us-west-2", passing(3)), at(41));
        let reported = |secs| {
            let (signals, _) = cache.signals_since(0, stamp(secs, secs, secs));
            signals.iter().find_map(|signal| signal.failing_for_ms)
        };
        assert_eq!(reported(42), Some(1_000));
        cache.publish(signal("api", "us-east-1", failing()), at(50));
        assert_eq!(reported(50), Some(9_000), "it still fails, and the other region answers");
    }

    #[test]
    fn a_new_session_receives_the_lag_history() {
        let cache = SignalCache::default();
        for minute in 0..70 {
            let lag = Reading::ReplicaLag { lag: Duration::from_secs(minute) };
            let signal = Signal { at: Timestamp::from_millis(minute * 60_000), ..signal("database", "us-west-2", lag) };
            for poll in 0..12 {
                let now = stamp(minute * 60 + poll * 5, minute * 60 + poll * 5, minute * 60 + poll * 5);
                cache.publish(signal.clone(), SignalTiming::measured(now, signal.at));
            }
        }
        let now = stamp(70 * 60, 70 * 60, 70 * 60);
        let (signals, sequence) = cache.signals_since(0, now);
        let ages: Vec<u64> = signals.iter().map(|signal| signal.age_ms / 60_000).collect();
        assert_eq!(ages, (1..=64).rev().collect::<Vec<u64>>(), "one a measurement, the oldest first");
        assert!(cache.signals_since(sequence, now).0.is_empty());
    }

    #[test]
    fn a_region_counts_as_dead_if_no_check_passes() {
        let cache = SignalCache::default();
        cache.publish(
            signal("database", "us-east-1", Reading::ReplicaLag { lag: Duration::ZERO }),
            SignalTiming::default(),
        );
        assert_eq!(cache.peers(), (0, 0), "a lag says nothing of that");
        cache.publish(signal("api", "us-east-1", failing()), SignalTiming::default());
        cache.publish(signal("api", "us-west-2", failing()), SignalTiming::default());
        cache.publish(signal("web", "us-west-2", passing(3)), SignalTiming::default());
        assert_eq!(cache.peers(), (2, 1));
    }
    #[test]
    fn an_unhealthy_region_that_responds_does_not_count_as_dead() {
        let cache = SignalCache::default();
        let idle = Signal { answered: true, ..signal("api", "us-west-2", failing()) };
        cache.publish(idle, SignalTiming::default());
        cache.publish(signal("api", "us-east-1", failing()), SignalTiming::default());
        assert_eq!(cache.peers(), (2, 1), "the primary is dead, its idle standby is not, and we are not cut off");
    }
}
