//! Probes: one prober for each target that an agent polls.
//!
//! A prober is *idle* while its result cannot change: no fault affects its link or target, its process runs, and it
//! passes. Its results are then computed instead of simulated, with the same random numbers, when they are read or
//! before anything changes. `tests/all/idle.rs` compares seeds with and without this optimization.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::health::hysteresis::{Hysteresis, SignalTiming};
use mesh_core::health::latest_signal::SignalAge;
use mesh_core::health::signal::{Reading, Signal};
use mesh_core::lease::ClockReading;
use mesh_core::model::time::Timestamp;

use super::{perceived_stamp, whole_millis};
use crate::config::AGENTS_PER_REGION;
use crate::event::{AgentMessage, Event, ProbeResult};
use crate::net::{Component, Endpoint};
use crate::plant::Bug;
use crate::rng::{Rng, scaled};
use crate::signals::SentSignal;
use crate::world::World;
use crate::{MILLI, Micros};

const LAGS_MAX: usize = 64;

pub struct Prober {
    pub region: usize,
    pub is_lag: bool,
    hysteresis: Hysteresis,
    pub signal: Arc<Signal>,
    timing: SignalTiming,
    /// Number of its last publication; 0: none.
    sequence: u64,
    lags: VecDeque<LagSample>,
    /// The origin of its schedule, and the offset of the last probe within its interval.
    anchor: Micros,
    offset: Micros,
    rng: Rng,
    /// Probes in flight.
    in_flight: u32,
    idle: Option<IdleSchedule>,
}

#[derive(Clone, Copy)]
struct IdleSchedule {
    /// When the pending probe completes.
    result_at: Option<Micros>,
    /// The time of the next probe.
    next: Micros,
}

struct LagSample {
    signal: Arc<Signal>,
    timing: SignalTiming,
}

impl Prober {
    pub fn is_failing(&self) -> bool {
        matches!(self.signal.reading, Reading::Failing { .. })
    }

    pub fn is_passing(&self) -> bool {
        matches!(self.signal.reading, Reading::Passing { .. })
    }

    pub const fn is_idle(&self) -> bool {
        self.idle.is_some()
    }

    /// Its last measurement.
    pub fn last_lag(&self, now: ClockReading) -> Option<SentSignal> {
        let lag = self.lags.back().filter(|_| self.is_lag)?;
        Some(self.sent_lag(lag, now))
    }

    fn sent_lag(&self, lag: &LagSample, now: ClockReading) -> SentSignal {
        let age = SignalAge { observed: whole_millis(lag.timing.age(now)), ..SignalAge::default() };
        SentSignal { signal: Arc::clone(&lag.signal), region: self.region, age }
    }

    /// `age`: how old it was when it was read.
    fn publish_lag(&mut self, (lag, age): (Duration, Duration), stamp: ClockReading) {
        if self.lags.len() >= LAGS_MAX {
            self.lags.pop_front();
        }
        let at = stamp.unix().minus(age);
        let signal = Arc::new(Signal { reading: Reading::ReplicaLag { lag }, at, ..(*self.signal).clone() });
        self.lags.push_back(LagSample { signal, timing: SignalTiming::measured(stamp, at) });
    }

    /// When it asks again, as `agent/src/prober/schedule.rs` has it: a turn's moment is drawn again each time.
    fn next_probe_at(&mut self, now: Micros, elapsed: Micros, interval: Micros, in_lockstep: bool) -> Micros {
        let period = (now - self.anchor.min(now)) / interval + 1;
        let spread = if in_lockstep { interval / 10 } else { (self.offset + interval / 2).min(interval / 10 * 9) };
        self.offset = scaled(self.rng.next_u64(), spread);
        (self.anchor + period * interval + self.offset).max(now + elapsed)
    }
}

impl World {
    /// A number of its own for a prober in each life of its process.
    pub fn new_prober(&self, agent: usize, region: usize, is_lag: bool, epoch: u32) -> Prober {
        let gap = Duration::from_micros(self.config.interval * 3 + self.config.timeout);
        let signal = Signal {
            observer: self.names.agents[agent].clone(),
            observer_region: self.names.regions[agent / AGENTS_PER_REGION].clone(),
            service: self.names.service.clone(),
            region: self.names.regions[region].clone(),
            subject: if is_lag { self.config.database() } else { self.config.check() }.to_owned(),
            reading: Reading::Unknown { reason: String::new() },
            at: Timestamp::default(),
            answered: false,
        };
        let stream = ((u64::from(epoch) << 8 | agent as u64) << 8 | region as u64) << 1 | u64::from(is_lag);
        Prober {
            region,
            is_lag,
            hysteresis: Hysteresis::new(self.config.failure_threshold, self.config.success_threshold, gap),
            signal: Arc::new(signal),
            timing: SignalTiming::default(),
            sequence: 0,
            lags: VecDeque::new(),
            anchor: 0,
            offset: 0,
            rng: Rng::for_stream(self.seed, stream),
            in_flight: 0,
            idle: None,
        }
    }

    pub fn start_prober(&mut self, agent: usize, subject: usize) {
        let interval = self.config.probe_interval(self.agents[agent].probers[subject].is_lag);
        let epoch = self.agents[agent].epoch;
        let now = self.now;
        let prober = &mut self.agents[agent].probers[subject];
        prober.anchor = now + prober.rng.below(interval) + 1;
        let anchor = prober.anchor;
        self.at(anchor, Event::Probe { agent, subject, epoch });
    }

    pub fn probe(&mut self, agent: usize, subject: usize, epoch: u32, due: Micros) {
        if self.agents[agent].epoch != epoch {
            return;
        }
        self.record_timer_delay(agent, Duration::from_micros(self.now - due));
        self.counts.probes += 1;
        let (elapsed, result) = self.run_probe(agent, subject);
        let interval = self.config.probe_interval(self.agents[agent].probers[subject].is_lag);
        let (now, in_lockstep) = (self.now, self.bug(Bug::InStep));
        let next = self.agents[agent].probers[subject].next_probe_at(now, elapsed, interval, in_lockstep);
        // To a process that was paused, an older answer may come after the question.
        if self.agents[agent].probers[subject].in_flight == 0 && self.may_idle(agent, subject) {
            let result_at = Some(now + elapsed);
            self.agents[agent].probers[subject].idle = Some(IdleSchedule { result_at, next });
            return;
        }
        self.at(next, Event::Probe { agent, subject, epoch });
        self.agents[agent].probers[subject].in_flight += 1;
        self.after(elapsed, Event::ProbeResult { agent, subject, epoch, result });
    }

    /// How long it takes, and what it is answered.
    fn run_probe(&mut self, agent: usize, subject: usize) -> (Micros, ProbeResult) {
        let timeout = self.config.timeout;
        let state = &mut self.agents[agent];
        if state.dns_faults > 0 {
            state.failed_lookups += 1;
            return (timeout / 2, ProbeResult::Unknown);
        }
        let prober = &mut state.probers[subject];
        let from = Self::agents_of(state.region);
        let to = Endpoint { region: prober.region, component: Component::Workload };
        let elapsed = self.net.round_trip(from, to, timeout, &mut prober.rng);
        let response_time = if prober.is_lag {
            self.cloud.lag_response_time(prober.region)
        } else {
            self.cloud.response_time(prober.region, &mut prober.rng)
        };
        match (elapsed, response_time) {
            (Some(elapsed), Some(delay)) if elapsed + delay <= timeout => (elapsed + delay, ProbeResult::Passed),
            // Refused at once, or no answer in time.
            (Some(elapsed), None) => (elapsed, ProbeResult::Failed),
            _ => (timeout, ProbeResult::Failed),
        }
    }

    /// Whether the current probe and all later ones pass until a fault begins.
    fn may_idle(&self, agent: usize, subject: usize) -> bool {
        let state = &self.agents[agent];
        let prober = &state.probers[subject];
        let to = Endpoint { region: prober.region, component: Component::Workload };
        self.skips_idle
            && !state.paused
            && state.dns_faults == 0
            // While the agent is isolated, each result updates the duration of the isolation.
            && !self.self_report(agent).is_isolated()
            && (prober.is_lag || prober.hysteresis.is_steady())
            && self.cloud.servers[prober.region].is_fault_free()
            && self.net.is_fault_free(Self::agents_of(state.region), to)
    }

    pub fn probe_result(&mut self, agent: usize, subject: usize, epoch: u32, probe_result: ProbeResult, delay: Micros) {
        if self.agents[agent].epoch != epoch {
            return;
        }
        self.agents[agent].probers[subject].in_flight -= 1;
        // What was answered while the process was paused may have been a timeout to it.
        let result =
            if delay > self.config.timeout && self.rng.per_mille(500) { ProbeResult::Unknown } else { probe_result };
        let (now, stamp) = (self.now, self.stamp(agent));
        let region = self.agents[agent].probers[subject].region;
        if self.agents[agent].probers[subject].is_lag {
            if result == ProbeResult::Passed
                && let Some(lag) = self.lag_of(region, now)
            {
                let state = &mut self.agents[agent];
                state.published += 1;
                let prober = &mut state.probers[subject];
                prober.publish_lag(lag, stamp);
                prober.sequence = state.published;
            }
            return;
        }
        self.record_probe_result(agent, region, &result);
        let state = &mut self.agents[agent];
        let prober = &mut state.probers[subject];
        let previous = std::mem::discriminant(&prober.signal.reading);
        let reading = match result {
            ProbeResult::Passed => prober.hysteresis.record(Ok(Duration::from_millis(5)), stamp),
            ProbeResult::Failed => prober.hysteresis.record(Err("no answer".to_owned()), stamp),
            ProbeResult::Unknown => prober.hysteresis.record_unknown("no resolver".to_owned(), stamp),
        };
        prober.timing = prober.hysteresis.timing(stamp);
        // A reading that stays passing is the same signal, seen again.
        if !(result == ProbeResult::Passed && previous == std::mem::discriminant(&reading)) {
            prober.signal = Arc::new(Signal { reading, at: stamp.unix(), ..(*prober.signal).clone() });
        }
        state.published += 1;
        prober.sequence = state.published;
        let seen_at = prober.timing.at;
        let isolated = self.self_report(agent).is_isolated() && !self.bug(Bug::IsolationCounts);
        if isolated {
            self.fast_forward_probers(agent);
        }
        self.agents[agent].isolation.record(isolated, seen_at);
        if isolated {
            self.wake_probers_of(agent);
        }
        // A user's figures want what `agent/src/prober/signal_cache.rs` has: each failure is reported at once.
        let prober = &self.agents[agent].probers[subject];
        let is_urgent = self.config.input.is_some() && prober.is_failing();
        if is_urgent || previous != std::mem::discriminant(&prober.signal.reading) {
            self.report_signals(agent);
        }
    }

    // Idle probers.

    /// What their answers were up to now.
    pub fn fast_forward_probers(&mut self, agent: usize) {
        for subject in 0..self.agents[agent].probers.len() {
            self.fast_forward(agent, subject);
        }
    }

    pub fn fast_forward_all(&mut self) {
        (0..self.agents.len()).for_each(|agent| self.fast_forward_probers(agent));
    }

    fn fast_forward(&mut self, agent: usize, subject: usize) {
        if !self.agents[agent].probers[subject].is_idle() {
            return;
        }
        let interval = self.config.probe_interval(self.agents[agent].probers[subject].is_lag);
        let (now, in_lockstep, planted_bug) = (self.now, self.bug(Bug::InStep), self.planted_bug);
        let state = &mut self.agents[agent];
        let prober = &mut state.probers[subject];
        let stamp_at = |at| perceived_stamp(state.clocks.stamp(at), planted_bug);
        let Some(mut idle) = prober.idle else { return };
        let (from, to) =
            (Self::agents_of(state.region), Endpoint { region: prober.region, component: Component::Workload });
        let is_primary = self.cloud.servers[prober.region].primary;
        let delay = if prober.is_lag && is_primary { 0 } else { MILLI };
        let (mut passes, mut last) = (0, 0);
        loop {
            if let Some(at) = idle.result_at {
                if at > now {
                    break;
                }
                idle.result_at = None;
                (passes, last) = (passes + 1, at);
                if prober.is_lag
                    && let Some(lag) = self.cloud.lag(prober.region, at)
                {
                    prober.publish_lag((lag, Duration::ZERO), stamp_at(at));
                }
            }
            if idle.next > now {
                break;
            }
            let sent_at = idle.next;
            let elapsed = self.net.fault_free_round_trip(from, to, &mut prober.rng) + delay;
            idle.result_at = Some(sent_at + elapsed);
            idle.next = prober.next_probe_at(sent_at, elapsed, interval, in_lockstep);
            self.counts.probes += 1;
        }
        prober.idle = Some(idle);
        if passes == 0 || (prober.is_lag && is_primary) {
            return;
        }
        if !prober.is_lag {
            let stamp = stamp_at(last);
            prober.hysteresis.record_passes(passes, stamp);
            prober.timing = prober.hysteresis.timing(stamp);
        }
        state.published += u64::from(passes);
        prober.sequence = state.published;
    }

    /// Resumes the simulation of probers that can no longer be idle.
    pub fn wake_probers(&mut self) {
        (0..self.agents.len()).for_each(|agent| self.wake_probers_of(agent));
    }

    fn wake_probers_of(&mut self, agent: usize) {
        for subject in 0..self.agents[agent].probers.len() {
            let Some(idle) = self.agents[agent].probers[subject].idle else { continue };
            if self.may_idle(agent, subject) {
                continue;
            }
            let prober = &mut self.agents[agent].probers[subject];
            prober.idle = None;
            let refused = prober.is_lag && self.cloud.servers[prober.region].primary;
            let result = if refused { ProbeResult::Failed } else { ProbeResult::Passed };
            let epoch = self.agents[agent].epoch;
            if let Some(at) = idle.result_at {
                self.agents[agent].probers[subject].in_flight += 1;
                self.at(at, Event::ProbeResult { agent, subject, epoch, result });
            }
            self.at(idle.next, Event::Probe { agent, subject, epoch });
        }
    }

    pub fn report_signals(&mut self, agent: usize) {
        let Some(mut signals) = self.take_unreported_signals(agent) else { return };
        if self.planted_bug == Some(Bug::FailsAtFirst) {
            let active = self.names.region(&self.checker.cluster.services[&self.names.service].active);
            signals.iter_mut().filter(|reported| reported.region == active).for_each(fake_failure);
        }
        if let Some(conn) = self.agents[agent].conn.as_ref().map(|conn| conn.conn) {
            self.send_to_node(conn, AgentMessage::Signals(signals));
        }
    }

    /// What was not reported yet in this session.
    pub fn take_unreported_signals(&mut self, agent: usize) -> Option<Vec<SentSignal>> {
        self.fast_forward_probers(agent);
        let stamp = self.stamp(agent);
        let state = &mut self.agents[agent];
        let conn = state.conn.as_mut().filter(|conn| conn.welcomed)?;
        let mut signals = Vec::new();
        let includes_unprobed = self.planted_bug == Some(Bug::FailsAtFirst);
        for prober in state
            .probers
            .iter()
            .filter(|prober| prober.sequence > conn.sent || includes_unprobed && prober.sequence == 0)
        {
            if prober.is_lag {
                let from = if conn.sent == 0 { 0 } else { prober.lags.len().saturating_sub(1) };
                signals.extend(prober.lags.range(from..).map(|lag| prober.sent_lag(lag, stamp)));
            } else {
                let age = SignalAge {
                    observed: whole_millis(prober.timing.age(stamp)),
                    failing: prober
                        .is_failing()
                        .then(|| whole_millis(state.isolation.failing_for(&prober.timing, stamp))),
                    flaps: prober.timing.flaps,
                };
                signals.push(SentSignal { signal: Arc::clone(&prober.signal), region: prober.region, age });
            }
        }
        conn.sent = state.published;
        (!signals.is_empty()).then_some(signals)
    }
}

fn fake_failure(reported: &mut SentSignal) {
    if let Reading::Unknown { .. } = reported.signal.reading {
        let reading = Reading::Failing { reason: String::new(), since: Timestamp::default() };
        reported.signal = Arc::new(Signal { reading, ..(*reported.signal).clone() });
        (reported.age.failing, reported.age.observed) = (Some(Duration::from_secs(180)), Duration::ZERO);
    }
}
