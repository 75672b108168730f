//! Idle sessions: while nothing changes, each tick of an agent only renews what the previous tick renewed.
//!
//! An agent is not simulated while all its probers are idle, its link to a quiescent leader is fault-free, and its last
//! ticks changed nothing. Before an event that could read or change its state, its last ticks are replayed, each at its
//! own time and with its own random numbers. Each tick overwrites the previous one, so the result equals that of a full
//! simulation. Only lag measurements accumulate; those are computed.

use mesh_core::health::latest_signal::LAGS_MAX;
use mesh_core::lease::ActiveLease;

use super::{Agent, AgentConnection, TICK};
use crate::Micros;
use crate::consensus::{Role, coordinator};
use crate::event::Event;
use crate::rng::Rng;
use crate::signals::SentSignal;
use crate::world::World;

/// Ticks replayed on wake-up: the response to the first has arrived, that to the last may be in flight.
const REPLAYED_TICKS: u64 = 2;

/// Since its last turn that was played.
pub struct IdleSession {
    next: Micros,
    /// The first turn that was not yet reported to the leader.
    unreported: Micros,
    /// The write lease that each turn renews.
    lease: Option<ActiveLease>,
}

impl Agent {
    pub const fn is_idle(&self) -> bool {
        self.idle.is_some()
    }
}

impl World {
    /// The write lease that an agent has now.
    pub fn lease_of(&self, agent: usize) -> Option<ActiveLease> {
        let state = &self.agents[agent];
        match &state.idle {
            Some(idle) => idle.lease,
            None => state.holder.active_lease(self.stamp(agent)),
        }
    }

    /// A turn is over.
    pub fn schedule_next_tick(&mut self, agent: usize) {
        let next = self.now + TICK;
        let lease = self.lease_of(agent);
        let quiescent_at = self.quiescent_state(agent);
        let state = &mut self.agents[agent];
        // What was answered since is of the same state.
        let is_unchanged = quiescent_at.is_some() && quiescent_at == state.quiescent_at;
        state.quiescent_at = quiescent_at.or(state.quiescent_at);
        if !is_unchanged {
            let epoch = state.epoch;
            self.at(next, Event::Tick { agent, epoch });
            return;
        }
        state.idle = Some(IdleSession { next, unreported: next, lease });
        self.idle_agents += 1;
    }

    /// The session and the leader's applied index, if the agent's next tick would change nothing.
    fn quiescent_state(&self, agent: usize) -> Option<(usize, usize)> {
        let conn = self.agents[agent].conn.as_ref().filter(|conn| conn.welcomed)?;
        let node = self.conns[conn.conn].node;
        self.is_session_quiescent(agent, conn, node).then_some((conn.conn, self.nodes[node].applied))
    }

    fn is_session_quiescent(&self, agent: usize, conn: &AgentConnection, node: usize) -> bool {
        let state = &self.agents[agent];
        self.skips_idle
            && self.planted_bug.is_none()
            && self.flapping == 0
            && !state.paused
            && !state.lease_check_scheduled
            && state.timer_delays.iter().all(|(_, late)| late.is_zero())
            && state.tasks.is_empty()
            && state.disk.state.entries().next().is_none()
            && state.probers.iter().all(super::prober::Prober::is_idle)
            && self.conns[conn.conn].is_quiet()
            && state.gate.unanswered_pings() <= 1
            && self.net.is_fault_free(Self::agents_of(state.region), coordinator(node))
            && self.is_leader_quiescent(node)
            && self.is_in_sync(agent, node)
    }

    fn is_leader_quiescent(&self, node: usize) -> bool {
        let state = &self.nodes[node];
        // Any other process that is down or cut off stays so until a fault ends, which wakes everybody.
        let following = (0..self.nodes.len()).filter(|other| {
            let peer = &self.nodes[*other];
            let follows = peer.is_running() && peer.voter && peer.role == Role::Follower && peer.term == state.term;
            *other != node && follows && self.net.is_fault_free(coordinator(node), coordinator(*other))
        });
        following.count() + 1 >= self.quorum()
            && self.nodes.iter().all(|peer| !peer.is_running() || peer.term <= state.term)
            && self.is_leader(node)
            && state.is_running()
            && state.clock_in_sync
            && state.log.len() == state.applied
            && state.leader_state.is_quiescent(state.applied)
    }

    /// Neither has news for the other.
    fn is_in_sync(&self, agent: usize, node: usize) -> bool {
        let (state, leader_state) = (&self.agents[agent], &self.nodes[node].leader_state);
        let service = &self.nodes[node].cluster.services[&self.names.service];
        let min_generation = state.holder.record().min_generation;
        let reported = leader_state.lease_table.last_ack(&self.names.service, &self.names.agents[agent]);
        let newest = service.lease_peers.last().map(|list| list.version);
        let reported_all = reported.is_some_and(|reported| {
            reported.ack.min_generation == min_generation
                && (!state.holder.can_request_extension() || Some(reported.ack.peers_version) == newest)
        });
        reported_all
            && state.disk.min_generation() == min_generation
            && state.holder.ack(self.stamp(agent)).promise_remaining.is_zero()
            && self.nodes[node]
                .cluster
                .services
                .values()
                .all(|other| !leader_state.has_failure_report(self.names.region(&other.active)))
    }

    /// Whether the event changes or reads state that an idle agent would have updated.
    pub fn affects_idle_agents(&self, event: &Event) -> bool {
        match event {
            Event::Probe { .. }
            | Event::ProbeResult { .. }
            | Event::Tick { .. }
            | Event::LeaseCheck { .. }
            | Event::WelcomeTimeout { .. }
            | Event::ToNode { .. }
            | Event::ToAgent { .. }
            | Event::Flush { .. }
            | Event::ReadIndexed { .. }
            | Event::Resend { .. }
            | Event::Round { .. }
            | Event::Proxy { .. } => false,
            Event::ToPeer { to, .. } => self.agents[*to].is_idle(),
            Event::ElectionTimeout { node, epoch, election_timer: timer } => self.may_be_elected(*node, *epoch, *timer),
            Event::Append { to, from, term, .. } => !self.follows(*to, *from, *term),
            Event::Appended { to, from, .. } => self.may_commit(*to, *from),
            Event::Synced { node, .. } => self.is_leader(*node),
            Event::People(step) => step.relies_on_agents(),
            Event::Elected { .. }
            | Event::StepDown { .. }
            | Event::Disk { .. }
            | Event::Work { .. }
            | Event::Observed { .. }
            | Event::Effect(_)
            | Event::CallEnded { .. }
            | Event::Promoted { .. }
            | Event::Restart { .. }
            | Event::Zone(_)
            | Event::Nemesis(_)
            | Event::Lifecycle(_)
            | Event::Fault { .. }
            | Event::Flip { .. } => true,
        }
    }

    /// Their last turns are played before anything else.
    pub fn wake_sessions(&mut self) {
        for agent in 0..self.agents.len() {
            let Some(IdleSession { next, unreported, .. }) = self.agents[agent].idle.take() else { continue };
            let ticks = self.now.checked_sub(next).map_or(0, |elapsed| elapsed / TICK + 1);
            let first = next + ticks.saturating_sub(REPLAYED_TICKS) * TICK;
            self.deliver_skipped_ticks(agent, unreported, first);
            if first > next {
                self.renew(agent, first);
            }
            let epoch = self.agents[agent].epoch;
            self.at(first, Event::Tick { agent, epoch });
        }
        self.idle_agents = 0;
    }

    /// The reports that the leader has received so far are about to be read.
    pub fn deliver_pending_reports(&mut self) {
        for agent in 0..self.agents.len() {
            let Some(IdleSession { next, unreported, .. }) = self.agents[agent].idle else { continue };
            let Some(elapsed) = self.now.checked_sub(next) else { continue };
            // Of all turns but the last everything has arrived.
            let last = next + elapsed / TICK * TICK;
            self.deliver_skipped_ticks(agent, unreported, last);
            let reported = unreported <= last && self.deliver_if_arrived(agent, last);
            if let Some(idle) = &mut self.agents[agent].idle {
                idle.unreported = if reported { last + TICK } else { unreported.max(last) };
            }
        }
    }

    /// Applies the tick before `first`: its lease renewal and both last-seen times.
    fn renew(&mut self, agent: usize, first: Micros) {
        let state = &mut self.agents[agent];
        let (sent, now) = (state.clocks.stamp(first - TICK), state.clocks.stamp(first));
        let Some(conn) = &mut state.conn else { return };
        conn.last_pong = now;
        let node = &mut self.nodes[self.conns[conn.conn].node];
        let (id, service) = (&self.names.service, &node.cluster.services[&self.names.service]);
        let answered = node.clocks.stamp(first - TICK).monotonic;
        let update = node.leader_state.lease_table.lease_update(
            id,
            service,
            &self.names.agents[agent],
            &node.cluster.agents,
            answered,
        );
        if let Some(update) = update {
            state.holder.handle_update(&update, sent, now);
        }
        node.leader_state.record_contact(agent, node.clocks.stamp(first).monotonic);
    }

    /// What the skipped turns would have reported: the lags that are kept, and the last value of everything else.
    fn deliver_skipped_ticks(&mut self, agent: usize, next: Micros, first: Micros) {
        let has_lag = self.agents[agent].probers.iter().any(|prober| prober.is_lag);
        // Between two answers of one prober there are at most an interval and a half.
        let interval = self.config.interval.div_ceil(TICK);
        let probe_gap = (interval * 3 / 2 + 2) * TICK;
        let retention = if has_lag { (LAGS_MAX as u64 + 1) * interval * TICK + probe_gap } else { probe_gap };
        let mut at = if first.saturating_sub(next) > retention { first - retention } else { next };
        while at < first {
            let reported =
                if first - at > probe_gap { self.lag_at_tick(agent, at) } else { self.signals_at_tick(agent, at) };
            if reported.is_some() || at + TICK >= first {
                let (ping, signals_at) = self.arrival_times(agent, at);
                self.receive_tick(agent, ping, signals_at, reported);
            }
            at += TICK;
        }
    }

    /// As far as it is there by now. True: all of it.
    fn deliver_if_arrived(&mut self, agent: usize, at: Micros) -> bool {
        let (ping, signals_at) = self.arrival_times(agent, at);
        let arrived = signals_at <= self.now;
        if ping <= self.now {
            let reported = if arrived { self.signals_at_tick(agent, at) } else { None };
            self.receive_tick(agent, ping, signals_at, reported);
        }
        arrived
    }

    fn signals_at_tick(&mut self, agent: usize, at: Micros) -> Option<Vec<SentSignal>> {
        let now = std::mem::replace(&mut self.now, at);
        let reported = self.take_unreported_signals(agent);
        self.now = now;
        reported
    }

    fn lag_at_tick(&mut self, agent: usize, at: Micros) -> Option<Vec<SentSignal>> {
        let now = std::mem::replace(&mut self.now, at);
        self.fast_forward_probers(agent);
        self.now = now;
        let stamp = self.stamp_at(agent, at);
        let lag = self.agents[agent].probers.iter().find_map(|prober| prober.last_lag(stamp));
        Some(lag.into_iter().collect())
    }

    /// When the ping of a turn arrives, and what the agent reports after that.
    fn arrival_times(&mut self, agent: usize, at: Micros) -> (Micros, Micros) {
        let state = &self.agents[agent];
        let Some(conn) = &state.conn else { return (at, at) };
        let (from, to) = (Self::agents_of(state.region), coordinator(self.conns[conn.conn].node));
        let ping = at + self.net.delay(from, to, &mut self.tick_rng(agent, at));
        let signals_at = at + self.net.delay(from, to, &mut self.signals_rng(agent, at));
        (ping, signals_at.max(ping + 1))
    }

    /// Delivers a tick's messages to the leader.
    fn receive_tick(&mut self, agent: usize, ping: Micros, signals_at: Micros, reported: Option<Vec<SentSignal>>) {
        let Some(conn) = &self.agents[agent].conn else { return };
        let state = &mut self.nodes[self.conns[conn.conn].node];
        let monotonic = state.clocks.stamp(if reported.is_some() { signals_at } else { ping }).monotonic;
        state.leader_state.record_contact(agent, monotonic);
        if let Some(mut signals) = reported {
            // A session that is played reports each lag once.
            signals.retain(|reported| !state.leader_state.has_lag(agent, reported));
            state.leader_state.record_signals(agent, signals, monotonic);
        }
    }

    /// A generator per tick, so that message delays do not depend on earlier messages.
    pub const fn tick_rng(&self, agent: usize, at: Micros) -> Rng {
        Rng::for_stream(self.seed, 1 << 63 | (agent as u64) << 48 | at)
    }

    pub const fn signals_rng(&self, agent: usize, at: Micros) -> Rng {
        Rng::for_stream(self.seed, 1 << 61 | (agent as u64) << 48 | at)
    }
}
