use mesh_core::health;
use mesh_core::model::time::duration_millis;

use super::*;

fn signal(observer: &str, subject: &str, reading: Reading) -> Signal {
    Signal {
        observer: observer.parse().expect("an agent"),
        observer_region: "us-west-2".parse().expect("a region"),
        service: "shop".parse().expect("a service"),
        region: "us-east-1".parse().expect("a region"),
        subject: subject.to_owned(),
        reading,
        at: Timestamp::default(),
        answered: false,
    }
}

fn passing() -> Reading {
    Reading::Passing { latency: Duration::from_millis(3) }
}

fn failing(since: u64) -> Reading {
    Reading::Failing { reason: "refused".to_owned(), since: Timestamp::from_millis(since) }
}

fn age(seen_s: u64, failing_s: Option<u64>) -> SignalAge {
    SignalAge { observed: Duration::from_secs(seen_s), failing: failing_s.map(Duration::from_secs), flaps: 0 }
}

/// Seconds of this test, which begins at 1,000 on the mesh's clock.
struct Leader {
    signals: Signals,
    start: Instant,
}

impl Leader {
    fn new() -> Self {
        Self { signals: Signals::default(), start: Instant::now() }
    }

    fn receive(&self, second: u64, signal: Signal, age: SignalAge) {
        self.signals.record(signal, age, self.start + Duration::from_secs(second));
    }

    /// For each observation: its time and the start of its failure, in seconds.
    fn observations(&self, second: u64) -> Vec<(u64, Option<u64>)> {
        let service = "shop".parse().expect("a service");
        let at = Timestamp::from_millis((1_000 + second) * 1000);
        let seconds = |at: Timestamp| (at.as_millis() / 1000).saturating_sub(1_000);
        let observations = self.signals.observations(&service, at, self.start + Duration::from_secs(second));
        observations
            .iter()
            .map(|observation| (seconds(observation.observed_at), observation.failing_since.map(seconds)))
            .collect()
    }
}

#[test]
fn an_observation_is_dated_by_its_age_not_by_the_observers_clock() {
    let leader = Leader::new();
    let skewed = Signal { at: Timestamp::from_millis(u64::MAX), ..signal("usw2-a", "api", failing(1)) };
    leader.receive(100, skewed, age(2, Some(30)));
    assert_eq!(leader.observations(105), [(98, Some(70))]);
}

#[test]
fn a_clock_that_was_set_back_silences_no_observer() {
    let leader = Leader::new();
    leader.receive(
        1,
        Signal { at: Timestamp::from_millis(9_000_000), ..signal("usw2-a", "api", passing()) },
        age(0, None),
    );
    leader.receive(2, signal("usw2-a", "api", failing(7)), age(0, Some(0)));
    leader.receive(9, signal("usw2-a", "api", failing(7)), age(0, Some(7)));
    assert_eq!(leader.observations(9), [(9, Some(2))]);
}

#[test]
fn a_new_leader_needs_no_new_window() {
    let leader = Leader::new();
    leader.receive(100, signal("usw2-a", "api", failing(1)), age(1, Some(40)));
    assert_eq!(leader.observations(100), [(99, Some(60))]);
}

#[test]
fn a_failure_streak_never_starts_before_the_last_reported_success() {
    let leader = Leader::new();
    leader.receive(100, signal("usw2-a", "api", passing()), age(0, None));
    leader.receive(104, signal("usw2-a", "api", failing(1)), age(0, Some(3_600)));
    assert_eq!(leader.observations(104), [(104, Some(100))], "its clock jumped");
    leader.receive(110, signal("usw2-a", "api", failing(1)), age(0, Some(0)));
    assert_eq!(leader.observations(110), [(110, None)], "its last answer was a pass");
    leader.receive(114, signal("usw2-a", "api", failing(1)), age(0, Some(3_600)));
    assert_eq!(leader.observations(114), [(114, Some(110))]);
}

#[test]
fn a_failure_without_a_duration_starts_at_its_first_report() {
    let leader = Leader::new();
    leader.receive(10, signal("usw2-a", "api", failing(1)), age(0, None));
    leader.receive(20, signal("usw2-a", "api", failing(1)), age(0, None));
    assert_eq!(leader.observations(20), [(20, Some(10))]);
    leader.receive(30, signal("usw2-a", "api", failing(25)), age(0, None));
    assert_eq!(leader.observations(30), [(30, Some(30))], "a new failure streak");
}

#[test]
fn a_repeated_signal_adds_nothing() {
    let leader = Leader::new();
    for _ in 0..3 {
        leader.receive(10, signal("usw2-a", "api", passing()), age(1, None));
    }
    leader.receive(10, signal("usw2-b", "api", passing()), age(5, None));
    assert_eq!(leader.observations(10), [(9, None), (5, None)]);
    assert_eq!(leader.signals.all().len(), 2);
}

#[test]
fn earlier_lags_are_kept_in_measurement_order() {
    let leader = Leader::new();
    let lag = |minute: u64| Signal {
        at: Timestamp::from_millis(minute * 60_000),
        ..signal("usw2-a", "database", Reading::ReplicaLag { lag: Duration::from_secs(minute) })
    };
    for minute in [70, 1, 3, 2, 3, 70] {
        leader.receive(4_200, lag(minute), age(4_200 - minute * 60, None));
    }
    let observed: Vec<u64> = leader.observations(4_200).iter().map(|(observed, _)| observed / 60).collect();
    assert_eq!(observed, [1, 2, 3, 70]);
    assert_eq!(leader.signals.all(), [lag(70)], "people see the newest");
    for minute in 71..200 {
        leader.receive(12_000, lag(minute), age(12_000 - minute * 60, None));
    }
    assert_eq!(leader.observations(12_000).len(), 65);
}

#[test]
fn a_change_is_reported_once() {
    let leader = Leader::new();
    let mut changes = leader.signals.changes();
    assert!(!changes.has_changed().expect("the sender lives"));
    leader.receive(1, signal("usw2-a", "api", passing()), age(0, None));
    assert!(changes.has_changed().expect("the sender lives"));
    changes.mark_unchanged();
    let changed: Vec<String> = leader.signals.take_changed().iter().map(ToString::to_string).collect();
    assert_eq!(changed, ["shop"]);
    assert!(leader.signals.take_changed().is_empty());
}

#[test]
fn a_repeated_healthy_signal_is_not_a_change() {
    let leader = Leader::new();
    let has_changed = |leader: &Leader| !leader.signals.take_changed().is_empty();
    leader.receive(1, signal("usw2-a", "api", passing()), age(0, None));
    assert!(has_changed(&leader), "it was not known before");
    for second in 2..10 {
        leader.receive(second, signal("usw2-a", "api", passing()), age(0, None));
        assert!(!has_changed(&leader));
    }
    leader.receive(10, signal("usw2-a", "api", failing(1)), age(0, Some(0)));
    assert!(has_changed(&leader));
    leader.receive(11, signal("usw2-a", "api", failing(1)), age(0, Some(1)));
    assert!(has_changed(&leader), "a continuing failure may change the health");
    leader.receive(12, signal("usw2-a", "api", passing()), age(0, None));
    assert!(has_changed(&leader));
    leader.receive(20, signal("usw2-a", "api", passing()), age(0, None));
    assert!(has_changed(&leader), "nothing was known of it for a while");
}

#[test]
fn a_sample_covers_subjects_equally_with_unhealthy_signals_first() {
    let leader = Leader::new();
    for n in 0..100 {
        let reading = if n == 99 { failing(1) } else { passing() };
        leader.receive(1, signal(&format!("agent-{n}"), "api", reading), age(0, None));
        leader.receive(1, signal(&format!("agent-{n}"), "web", passing()), age(0, None));
    }
    let (all, none) = leader.signals.sample(200);
    assert_eq!((all.len(), none), (200, 0));
    let (sample, omitted) = leader.signals.sample(10);
    assert_eq!((sample.len(), omitted), (10, 190));
    assert_eq!(sample.iter().filter(|signal| signal.subject == "web").count(), 5);
    assert!(sample.iter().any(|signal| matches!(signal.reading, Reading::Failing { .. })));
}

#[test]
fn an_observer_stays_degraded_until_its_next_report() {
    let (signals, observer) = (Signals::default(), "usw2-a".parse().expect("an agent"));
    let degradation = |signals: &Signals| signals.degraded_observers().get(&observer).copied();
    assert_eq!(degradation(&signals), None);
    signals.record_self_report(
        &observer,
        SelfReport { timer_delay: Duration::from_secs(9), peers: 2, peers_unreachable: 0 },
    );
    assert_eq!(degradation(&signals), Some(health::Degradation::TimersLate));
    signals.record_self_report(&observer, SelfReport::default());
    assert_eq!(degradation(&signals), None);
}

#[test]
fn one_agent_cannot_fill_the_memory() {
    let leader = Leader::new();
    let named = |n: u64| signal("usw2-a", &format!("check-{n}"), passing());
    for n in 0..2 * SIGNALS_PER_AGENT_MAX as u64 {
        leader.receive(n, named(n), age(0, None));
    }
    let kept = leader.observations(2_000);
    assert_eq!(kept.len(), SIGNALS_PER_AGENT_MAX);
    assert!(kept.iter().all(|(observed, _)| *observed >= SIGNALS_PER_AGENT_MAX as u64), "the oldest go first");
    leader.receive(2_000, signal("usw2-b", "api", passing()), age(0, None));
    assert_eq!(leader.signals.all().len(), SIGNALS_PER_AGENT_MAX + 1, "others have room");
}

#[test]
fn stale_signals_are_evicted_when_the_table_is_full() {
    let leader = Leader::new();
    let agents = SIGNALS_MAX / SIGNALS_PER_AGENT_MAX;
    for agent in 0..agents {
        for n in 0..SIGNALS_PER_AGENT_MAX {
            leader.receive(1, signal(&format!("agent-{agent}"), &format!("check-{n}"), passing()), age(0, None));
        }
    }
    leader.receive(2, signal("late", "api", passing()), age(0, None));
    assert_eq!(leader.signals.all().len(), SIGNALS_MAX, "there is no room for another agent");
    leader.receive(1 + duration_millis(RETENTION) / 1000, signal("late", "api", passing()), age(0, None));
    assert_eq!(leader.signals.all().len(), 1);
}

#[tokio::test]
async fn only_a_report_that_may_complete_a_quorum_wakes_the_evaluator() {
    let leader = Leader::new();
    let (service, region) = ("shop".parse().expect("a service"), "us-east-1".parse().expect("a region"));
    let wait = pending_quorum::QuorumWait { sustained: Duration::from_secs(30), missing: 2 };
    leader.signals.pending_quorum.set(&service, BTreeMap::from([(region, wait)]));
    let complete = || futures::FutureExt::now_or_never(leader.signals.pending_quorum.complete()).is_some();
    leader.receive(100, signal("usw2-a", "api", passing()), age(0, None));
    leader.receive(100, signal("usw2-b", "api", failing(1)), age(0, Some(29)));
    leader.receive(100, signal("usw2-c", "api", failing(1)), age(2, Some(31)));
    leader.receive(
        100,
        Signal { region: "us-west-2".parse().expect("a region"), ..signal("usw2-d", "api", failing(1)) },
        age(0, Some(90)),
    );
    let alternating = SignalAge { flaps: 3, ..age(0, Some(60)) };
    leader.receive(100, signal("usw2-e", "api", failing(1)), alternating);
    leader.receive(100, signal("usw2-f", "api", failing(1)), age(0, Some(30)));
    assert!(!complete(), "one of two has seen it for the whole of the time");
    leader.receive(101, signal("usw2-b", "api", failing(1)), age(0, Some(30)));
    assert!(complete());
    leader.receive(101, signal("usw2-g", "api", failing(1)), age(0, Some(30)));
    assert!(!complete(), "the next pass says whether more are missing");
    leader.signals.pending_quorum.set(&service, BTreeMap::new());
    leader.receive(102, signal("usw2-h", "api", failing(1)), age(0, Some(30)));
    assert!(!complete(), "nothing is waited for");
}

#[test]
fn evicted_subjects_leak_no_memory() {
    let leader = Leader::new();
    for n in 0..3 * SIGNALS_PER_AGENT_MAX as u64 {
        leader.receive(n, signal("usw2-a", &format!("check-{n}"), passing()), age(0, None));
    }
    let state = leader.signals.lock();
    assert_eq!((state.subjects().count(), state.total), (SIGNALS_PER_AGENT_MAX, SIGNALS_PER_AGENT_MAX));
    let keys = state.by_observer.values().map(|entry| entry.keys.len()).sum::<usize>();
    assert_eq!(keys, SIGNALS_PER_AGENT_MAX);
}
