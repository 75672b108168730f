//! A thousand rounds of many probes on a simulated clock.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::prober::slots::{CONCURRENCY_MAX, REGION_CONCURRENCY_MAX};

const ROUNDS: u32 = 1_000;

/// Probes of `dead` last their whole time-out and fail; others answer after `takes`.
struct SlowProbes {
    clock: Arc<SimClock>,
    dead: Option<RegionId>,
    latency: Duration,
    start_times: Mutex<BTreeMap<String, Vec<Duration>>>,
    in_flight: AtomicUsize,
    peak_in_flight: AtomicUsize,
}

impl SlowProbes {
    fn new(clock: &Arc<SimClock>, dead: Option<&str>, latency: Duration) -> Self {
        Self {
            clock: Arc::clone(clock),
            dead: dead.map(region),
            latency,
            start_times: Mutex::default(),
            in_flight: AtomicUsize::new(0),
            peak_in_flight: AtomicUsize::new(0),
        }
    }

    fn start_times(&self) -> BTreeMap<String, Vec<Duration>> {
        self.start_times.lock().expect("no panic").clone()
    }
}

#[async_trait]
impl Probes for SlowProbes {
    async fn probe(&self, request: &probe::ProbeRequest, region: &RegionId, timeout: Duration) -> ProbeResult {
        let now = self.clock.now();
        self.start_times.lock().expect("no panic").entry(request.target()).or_default().push(now);
        let in_flight = self.in_flight.fetch_add(1, Ordering::SeqCst) + 1;
        self.peak_in_flight.fetch_max(in_flight, Ordering::SeqCst);
        let is_dead = self.dead.as_ref() == Some(region);
        self.clock.sleep(if is_dead { timeout } else { self.latency }).await;
        self.in_flight.fetch_sub(1, Ordering::SeqCst);
        if is_dead {
            ProbeResult::Failed { reason: "no answer".to_owned(), answered: false }
        } else {
            ProbeResult::Passed { latency: self.latency }
        }
    }
}

/// So many checks of one service, each about both regions.
fn with_checks(checks: u32, interval: Duration, timeout: Duration) -> WatchedService {
    let mut service = watched("us-east-1", "health");
    service.manifest.resources = Vec::new();
    let nth_check = |i: u32| Check { interval, timeout, ..check(&format!("c{i}"), http(&format!("c{i}"))) };
    service.manifest.checks = (0..checks).map(nth_check).collect();
    service
}

#[tokio::test]
async fn a_thousand_rounds_of_slow_probes_do_not_drift() {
    let (clock, interval) = (SimClock::new(), Duration::from_secs(10));
    let start_at = clock.now();
    let slow = SlowProbes::new(&clock, None, Duration::from_millis(8_500));
    let harness = start(clock, slow, vec![with_checks(3, interval, interval)]);
    harness.clock.advance(interval * ROUNDS).await;
    let start_times = harness.probes.start_times();
    assert_eq!(start_times.len(), 6);
    for (url, times) in start_times {
        let count = u32::try_from(times.len()).expect("small");
        assert!((ROUNDS - 2..=ROUNDS + 1).contains(&count), "{url} was asked {count} times in {ROUNDS} intervals");
        // A schedule that drifted by a thousandth of each tick would be one whole tick late by now.
        let last = *times.last().expect("a thousand") - start_at;
        assert!(last >= interval * (ROUNDS - 1), "{url} was asked last after {last:?}");
        let longest = times.windows(2).map(|pair| pair[1] - pair[0]).max().expect("a thousand");
        assert!(longest <= interval * 3 / 2, "{url} was not asked for {longest:?}");
    }
}

#[tokio::test]
async fn a_dead_region_takes_no_more_than_its_share_and_the_others_are_probed_as_usual() {
    let (clock, second) = (SimClock::new(), Duration::from_secs(1));
    let dead = SlowProbes::new(&clock, Some("us-east-1"), Duration::from_millis(10));
    let checks = u32::try_from(REGION_CONCURRENCY_MAX).expect("small") + 100;
    let harness = start(clock, dead, vec![with_checks(checks, second, second)]);
    harness.clock.advance(second * 20).await;
    let peak = harness.probes.peak_in_flight.load(Ordering::SeqCst);
    assert!(peak >= REGION_CONCURRENCY_MAX, "the bound was reached: {peak}");
    let start_times = harness.probes.start_times();
    let healthy: Vec<usize> =
        start_times.iter().filter(|(url, _)| url.contains("us-west-2")).map(|(_, times)| times.len()).collect();
    assert_eq!(healthy.len(), REGION_CONCURRENCY_MAX + 100);
    assert!(healthy.iter().all(|count| *count >= 18), "each of the living is asked in every turn: {healthy:?}");
    assert!(peak <= REGION_CONCURRENCY_MAX + healthy.len(), "{peak}");
    let failing = |signal: &Signal| matches!(signal.reading, Reading::Failing { .. });
    let healthy_signals =
        harness.signal_cache.current().into_iter().filter(|signal| signal.region == region("us-west-2"));
    assert!(healthy_signals.clone().count() > 0 && !healthy_signals.clone().any(|signal| failing(&signal)));
}

#[tokio::test]
async fn a_probe_that_finds_no_slot_is_this_agents_delay_and_no_failure_of_its_target() {
    let (clock, second) = (SimClock::new(), Duration::from_secs(1));
    // All answer, but so late that three regions' shares are more than there are slots.
    let late = SlowProbes::new(&clock, None, Duration::from_millis(900));
    let mut service = with_checks(u32::try_from(REGION_CONCURRENCY_MAX).expect("small"), second, second);
    for check in &mut service.manifest.checks {
        let Probe::Http { urls, .. } = &mut check.probe else { continue };
        urls.insert(region("eu-central-1"), format!("http://eu-central-1/{}", check.name));
    }
    let harness = start(clock, late, vec![service]);
    harness.clock.advance(second * 6).await;
    let failing =
        harness.signal_cache.current().into_iter().filter(|signal| matches!(signal.reading, Reading::Failing { .. }));
    assert_eq!(failing.count(), 0);
    assert!(harness.probe_delay.recent_max(harness.clock.stamp()) >= second, "it knows that it is overloaded");
    assert_eq!(harness.probes.peak_in_flight.load(Ordering::SeqCst), CONCURRENCY_MAX);
}

#[tokio::test]
async fn an_agent_with_free_slots_has_no_probe_delay() {
    let (clock, second) = (SimClock::new(), Duration::from_secs(1));
    let dead = SlowProbes::new(&clock, Some("us-east-1"), Duration::from_millis(10));
    let harness = start(clock, dead, vec![with_checks(100, second * 10, second)]);
    harness.clock.advance(second * 100).await;
    assert_eq!(harness.probe_delay.recent_max(harness.clock.stamp()), Duration::ZERO);
    let failing =
        harness.signal_cache.current().into_iter().filter(|signal| matches!(signal.reading, Reading::Failing { .. }));
    assert_eq!(failing.count(), 100, "and it sees the dead region");
}

#[tokio::test]
async fn a_failure_seen_by_an_agent_that_was_stalled_is_no_evidence() {
    struct Stopped(Arc<SimClock>);
    #[async_trait]
    impl Probes for Stopped {
        async fn probe(&self, _: &probe::ProbeRequest, _: &RegionId, timeout: Duration) -> ProbeResult {
            self.0.jump(timeout * 30);
            ProbeResult::Failed { reason: "no answer in time".to_owned(), answered: false }
        }
    }
    let clock = SimClock::new();
    let harness = start(Arc::clone(&clock), Stopped(Arc::clone(&clock)), vec![watched("us-east-1", "health")]);
    let is_stalled =
        |signal: &Signal| matches!(&signal.reading, Reading::Unknown { reason } if reason.contains("was stalled"));
    harness.wait_for("it says so", |harness| harness.readings("health").values().any(is_stalled)).await;
    assert!(!harness.readings("health").values().any(|signal| matches!(signal.reading, Reading::Failing { .. })));
}
