//! Runs one probe on every tick.

use std::sync::Arc;
use std::time::Duration;

use mesh_core::controller::routing::is_agent_routed;
use mesh_core::health::hysteresis::{Hysteresis, SignalTiming};
use mesh_core::health::signal::{DnsDrift, FenceState, Reading, Signal};
use mesh_core::manifest::TrafficRecord;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Step;
use mesh_core::policy::safety::ITEM_COUNT_AGE_MAX;
use mesh_provider_api::probe::ProbeResult;
use mesh_provider_api::{Lag, Probes, Replica};
use rand::rngs::StdRng;

use super::delay::ProbeDelay;
use super::schedule::{Schedule, Tick};
use super::signal_cache::SignalCache;
use super::slots::{Slot, Slots};
use super::spec::{ProbeSpec, ProbeTarget};
use crate::clock::{Clock, ClockReading};

/// If a failure took this much longer than its timeout, the agent's own process was stalled.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);
/// The pause after a count, as a multiple of the time that the count took.
const COUNT_PAUSE_FACTOR: u32 = 10;
/// The delay that is recorded when a tick finds no slot. It costs this agent its vote (`core/health`).
const MISSED_TICK_DELAY: Duration = Duration::from_secs(1);

pub(super) struct ProbeWorker {
    pub signal: Signal,
    pub spec: ProbeSpec,
    pub probes: Arc<dyn Probes>,
    pub signal_cache: Arc<SignalCache>,
    pub clock: Arc<dyn Clock>,
    pub slots: Arc<Slots>,
    pub probe_delay: Arc<ProbeDelay>,
    pub rng: StdRng,
    /// Why the lag could not be read, as it was last logged.
    pub last_error: String,
    pub count: CountTiming,
    /// When an unfenced resource or DNS drift was first observed in the current series, by the monotonic clock.
    pub detected_at: Option<Duration>,
}

/// The times of a table's counts, by the monotonic clock.
#[derive(Default)]
pub(super) struct CountTiming {
    paused_until: Duration,
    last: Option<Duration>,
}

impl ProbeWorker {
    pub async fn run(mut self) {
        let gap_max = self.spec.interval.saturating_mul(3).saturating_add(self.spec.timeout);
        let mut hysteresis = Hysteresis::new(self.spec.failure_threshold, self.spec.success_threshold, gap_max);
        let mut schedule = Schedule::new(self.now(), self.spec.interval, &mut self.rng);
        loop {
            let (tick, missed) = schedule.next(self.now(), &mut self.rng);
            if missed > 0 {
                tracing::debug!(subject = self.signal.subject, region = %self.signal.region, missed, "probes were skipped");
            }
            self.clock.sleep(tick.at.saturating_sub(self.now())).await;
            let Some(slot) = self.acquire_slot(tick).await else { continue };
            let result = self.probe(&mut hysteresis).await;
            drop(slot);
            if let Some((reading, at, timing)) = result {
                self.signal_cache.publish(Signal { reading, at, ..self.signal.clone() }, timing);
            }
        }
    }

    fn now(&self) -> Duration {
        self.clock.stamp().monotonic
    }

    /// Waits for a slot. A tick without one is lost: its signal ages, and that check loses this agent's vote. A late
    /// start, or a lack of slots although the region's share has room, counts against the agent as a whole.
    async fn acquire_slot(&self, tick: Tick) -> Option<Slot> {
        let started_at = self.clock.stamp();
        self.probe_delay.record(started_at.monotonic.saturating_sub(tick.at), started_at);
        let share = self.until_tick_ends(tick, self.slots.acquire_region_permit(&self.signal.region)).await?;
        let wait_started_at = self.clock.stamp();
        let slot = self.until_tick_ends(tick, self.slots.acquire(share)).await;
        let now = self.clock.stamp();
        let waited = now.monotonic.saturating_sub(wait_started_at.monotonic);
        self.probe_delay.record(if slot.is_some() { waited } else { waited.max(MISSED_TICK_DELAY) }, now);
        slot
    }

    async fn until_tick_ends<T>(&self, tick: Tick, future: impl Future<Output = Option<T>>) -> Option<T> {
        let remaining = tick.ends_at.saturating_sub(self.now());
        tokio::select! {
            biased;
            output = future => output,
            () = self.clock.sleep(remaining) => None,
        }
    }

    async fn probe(&mut self, hysteresis: &mut Hysteresis) -> Option<(Reading, Timestamp, SignalTiming)> {
        match self.spec.target.clone() {
            ProbeTarget::Health(request) => {
                let started_at = self.clock.stamp();
                let probing = self.probes.probe(&request, &self.signal.region, self.spec.timeout);
                let result = match self.with_timeout(probing).await {
                    Some(result) => self.discard_if_stalled(result, started_at),
                    None => ProbeResult::Unknown { reason: "the probe did not finish".into() },
                };
                Some(self.health(result, hysteresis))
            }
            ProbeTarget::Lag { replica } => {
                let result = self.with_timeout(self.probes.lag(&replica, self.spec.timeout)).await;
                self.lag(result)
            }
            ProbeTarget::Records { traffic } => Some(self.check_records(&traffic).await),
            ProbeTarget::Fence { step } => Some(self.check_fence(&step).await),
            ProbeTarget::Items { replica, table } => self.count(&replica, table.as_deref()).await,
        }
    }

    /// Dated at its start, so that the leader can tell whether it is from before a change.
    async fn check_records(&mut self, traffic: &TrafficRecord) -> (Reading, Timestamp, SignalTiming) {
        let started_at = self.clock.stamp();
        let result = self.with_timeout(self.probes.record_drift(traffic, &self.signal.region)).await;
        let now = self.clock.stamp();
        let differed = self.detected_at.is_some();
        self.detected_at = matches!(result, Some(Ok(Some(_)))).then_some(now.monotonic);
        let reading = match result {
            Some(Ok(None)) => Reading::Passing { latency: now.since(started_at) },
            // An agent that has just restarted answers differently for a moment.
            Some(Ok(Some(DnsDrift { reason, .. }))) if is_agent_routed(traffic) && !differed => {
                Reading::Unknown { reason }
            }
            Some(Ok(Some(DnsDrift { reason, points_to }))) => Reading::Drift { reason, points_to },
            Some(Err(reason)) => Reading::Unknown { reason },
            None => Reading::Unknown { reason: "the DNS provider did not answer".to_owned() },
        };
        (reading, started_at.unix(), SignalTiming::measured(started_at, started_at.unix()))
    }

    /// Dated at its start, like [`Self::check_records`].
    async fn check_fence(&mut self, step: &Step) -> (Reading, Timestamp, SignalTiming) {
        let started_at = self.clock.stamp();
        let result = self.with_timeout(self.probes.fence_state(&self.signal.service, step)).await;
        let (state, error) = match result {
            Some(Ok(state)) => (state, String::new()),
            Some(Err(reason)) => (FenceState::Unknown, reason),
            None => (FenceState::Unknown, format!("no answer within {:?}", self.spec.timeout)),
        };
        if !error.is_empty() && error != self.last_error {
            tracing::info!(fence = %step.id, reason = error, "the state of a fence is not known");
        }
        self.last_error = error;
        self.detected_at = state.allows_writes().then(|| self.detected_at.unwrap_or_else(|| self.now()));
        let unfenced_for = self.detected_at.map_or(Duration::ZERO, |at| started_at.monotonic.saturating_sub(at));
        (
            Reading::Fence { state, unfenced_for },
            started_at.unix(),
            SignalTiming::measured(started_at, started_at.unix()),
        )
    }

    /// Counts the items of a table. A full read costs the table's owner money, so it takes at most one part in
    /// [`COUNT_PAUSE_FACTOR`] of the time. While the other region is unreachable, the last count stays in effect and ages.
    async fn count(&mut self, replica: &Replica, table: Option<&str>) -> Option<(Reading, Timestamp, SignalTiming)> {
        let started_at = self.clock.stamp();
        if started_at.monotonic < self.count.paused_until {
            return None;
        }
        let result = self.with_timeout(self.probes.count(replica, table)).await;
        let now = self.clock.stamp();
        let elapsed = now.monotonic.saturating_sub(started_at.monotonic);
        self.count.paused_until = now.monotonic.saturating_add(elapsed.saturating_mul(COUNT_PAUSE_FACTOR));
        let reason = match result {
            Some(Ok((source_items, target_items))) => {
                self.count.last = Some(started_at.monotonic);
                // Dated at the start of the count: later writes may be missing here.
                return Some((
                    Reading::Items {
                        from: replica.active.clone(),
                        source_count: source_items,
                        target_count: target_items,
                    },
                    started_at.unix(),
                    SignalTiming::measured(now, started_at.unix()),
                ));
            }
            Some(Err(reason)) => reason,
            None => format!("no count within {:?}", self.spec.timeout),
        };
        let is_fresh = self.count.last.is_some_and(|last| now.monotonic.saturating_sub(last) < ITEM_COUNT_AGE_MAX);
        (!is_fresh).then(|| (Reading::Unknown { reason }, now.unix(), SignalTiming::measured(now, now.unix())))
    }

    /// A second timeout, for a probe that fails to enforce its own.
    async fn with_timeout<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let time_limit = self.spec.timeout.saturating_mul(2);
        tokio::select! {
            biased;
            result = future => Some(result),
            () = self.clock.sleep(time_limit) => None,
        }
    }

    /// Turns a very late failure into unknown: a process that was suspended finds all its timeouts expired when it
    /// resumes.
    fn discard_if_stalled(&self, result: ProbeResult, started_at: ClockReading) -> ProbeResult {
        let elapsed = self.clock.stamp().since(started_at);
        match result {
            ProbeResult::Failed { reason, .. } if elapsed > self.spec.timeout.saturating_add(STALL_THRESHOLD) => {
                let reason = format!("this agent was stalled for {} ms; {reason}", elapsed.as_millis());
                ProbeResult::Unknown { reason: reason.into() }
            }
            other @ (ProbeResult::Passed { .. } | ProbeResult::Failed { .. } | ProbeResult::Unknown { .. }) => other,
        }
    }

    fn health(&mut self, result: ProbeResult, hysteresis: &mut Hysteresis) -> (Reading, Timestamp, SignalTiming) {
        let now = self.clock.stamp();
        let (reading, answered) = match result {
            ProbeResult::Passed { latency } => (hysteresis.record(Ok(latency), now), true),
            ProbeResult::Failed { reason, answered } => (hysteresis.record(Err(reason), now), answered),
            ProbeResult::Unknown { reason } => (hysteresis.record_unknown(reason.to_string(), now), false),
        };
        self.signal.answered = answered && matches!(reading, Reading::Failing { .. });
        (reading, now.unix(), hysteresis.timing(now))
    }

    /// The lag, dated at its measurement. If it cannot be read, the last measurement stays in effect and ages, since
    /// the expected loss is computed from it.
    fn lag(&mut self, result: Option<Result<Option<Lag>, String>>) -> Option<(Reading, Timestamp, SignalTiming)> {
        let error = match result {
            Some(Ok(Some(lag))) => {
                let (lag, at) = match lag {
                    Lag::Current(lag) => (lag, self.clock.stamp().unix()),
                    Lag::Published(lag, at) => (lag, at),
                };
                self.last_error.clear();
                return Some((Reading::ReplicaLag { lag }, at, SignalTiming::measured(self.clock.stamp(), at)));
            }
            Some(Ok(None)) => "no lag was measured recently".to_owned(),
            Some(Err(reason)) => reason,
            None => format!("no answer within {:?}", self.spec.timeout),
        };
        if error != self.last_error {
            tracing::info!(service = %self.signal.service, replica = self.signal.subject, reason = error, "replica lag is not known");
            self.last_error = error;
        }
        None
    }
}
