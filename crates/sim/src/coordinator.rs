//! What a coordinator keeps in memory, and what it does while it leads: `coordinator/src/{driver,sessions}` as a small
//! model. The core decides what is due.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use mesh_core::controller::engine::{self, AgentPresence, LeaderView};
use mesh_core::controller::evaluation::loss_recheck;
use mesh_core::controller::late_calls::LateCalls;
use mesh_core::controller::leases::{LeaseTable, due};
use mesh_core::controller::proposals::{Proposals, subject};
use mesh_core::health::SelfReport;
use mesh_core::health::latest_signal::LatestSignal;
use mesh_core::lease::{LeaseAck, LeaseUpdate};
use mesh_core::model::ids::{AgentId, Generation, IntentSeq, RunId};
use mesh_core::model::time::{Timestamp, duration_millis};
use mesh_core::state::run::{RequiredAction, Run, RunState};
use mesh_core::state::{AppliedCommand, Authority, AuthorityState, ClusterState, Command, Reply};

use crate::config::{AGENTS_PER_REGION, Names, REGIONS_MAX};
use crate::consensus::Role;
use crate::event::{AgentMessage, CoordinatorMessage, Entry, Event, OutcomeReport};
use crate::lifecycle::Lifecycle;
use crate::people::OperatorRequest;
use crate::plant::Bug;
use crate::plant::inject::{hide_runs, unhide_runs};
use crate::signals::{CheckSignal, SentSignal};
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

mod evaluator;

pub const AGENT_SILENCE: Duration = Duration::from_secs(6);
const ROUND_INTERVAL: Micros = SECOND;
/// How late a call may be seen by the leader's own count.
const LATE_CALL_MARGIN: Duration = Duration::from_millis(200);
/// One in this many checks is made even though it could be skipped.
const FORCED_CHECK_PERIOD: u64 = 251;

/// An agent's session, as the leader has it. Times are of its steady clock.
pub struct Session {
    pub conn: usize,
    last_seen: Duration,
    /// The last answer to a ping that this leader gave.
    pub last_pong: Option<Duration>,
    offered: BTreeSet<IntentSeq>,
    reported: BTreeSet<Generation>,
}

#[derive(Default)]
pub struct LeaderState {
    pub term: u64,
    pub lease_table: LeaseTable,
    /// Since a quorum confirmed the term.
    pub leader_since: Option<Timestamp>,
    /// By agent.
    pub sessions: Vec<Option<Session>>,
    /// By agent: when one without a session was last seen.
    disconnected: Vec<Option<Duration>>,
    /// Agents whose hosts were replaced: their regions, and when they were last seen.
    replaced: BTreeMap<AgentId, (usize, Duration)>,
    /// By agent and region.
    checks: Vec<Option<CheckSignal>>,
    lags: Vec<Option<LatestSignal>>,
    reports: Vec<Option<SelfReport>>,
    /// The last log index that was checked, and whether its state needs no action.
    quiescent: (usize, bool),
    proposals: Proposals,
    /// The subjects of its own proposals, by the index at which they will be applied.
    proposed: BTreeMap<usize, String>,
    lost: BTreeMap<(RunId, IntentSeq), Command>,
    pending_outcomes: BTreeMap<usize, (usize, IntentSeq)>,
    /// What people wait for, by the index at which it will be applied.
    pub pending_requests: BTreeMap<usize, OperatorRequest>,
    late_calls: LateCalls,
    next_round: Micros,
    check_count: u64,
}

impl LeaderState {
    pub fn new(agents: usize) -> Self {
        let slots = agents * REGIONS_MAX;
        Self {
            sessions: (0..agents).map(|_| None).collect(),
            disconnected: vec![None; agents],
            checks: vec![None; slots],
            lags: vec![None; slots],
            reports: vec![None; agents],
            ..Self::default()
        }
    }

    fn session(&self, agent: usize) -> Option<&Session> {
        self.sessions[agent].as_ref()
    }

    /// The state that it has applied needs no action, and it leads.
    pub fn is_quiescent(&self, applied: usize) -> bool {
        self.quiescent == (applied, true) && self.leader_since.is_some()
    }

    /// Whether any agent's latest report reports that the region fails.
    pub fn has_failure_report(&self, region: usize) -> bool {
        self.checks.iter().skip(region).step_by(REGIONS_MAX).flatten().any(CheckSignal::is_failing)
    }

    pub fn record_contact(&mut self, agent: usize, now: Duration) {
        if let Some(session) = &mut self.sessions[agent] {
            session.last_seen = now;
        }
    }

    /// The agent that was known as `former` is gone permanently; another one begins in its place.
    pub fn forget(&mut self, agent: usize, former: AgentId) {
        let last_seen =
            self.sessions[agent].take().map(|session| session.last_seen).or_else(|| self.disconnected[agent].take());
        if let Some(last_seen) = last_seen {
            self.replaced.insert(former, (agent / AGENTS_PER_REGION, last_seen));
        }
        self.reports[agent] = None;
        for slot in agent * REGIONS_MAX..(agent + 1) * REGIONS_MAX {
            self.checks[slot] = None;
            self.lags[slot] = None;
        }
    }

    /// When the agent in this place was last seen.
    pub fn last_seen(&self, agent: usize) -> Option<Duration> {
        self.session(agent).map(|session| session.last_seen).or(self.disconnected[agent])
    }

    /// As [`Self::last_seen`], of one whose host was replaced.
    pub fn replaced_last_seen(&self, former: &AgentId) -> Option<Duration> {
        self.replaced.get(former).map(|(_, last_seen)| *last_seen)
    }

    /// Records an agent's signals. Returns true if a check starts or stops failing. Other changes wait for the next
    /// round, so that an idle session causes the same rounds as a simulated one.
    pub fn record_signals(&mut self, agent: usize, signals: Vec<SentSignal>, now: Duration) -> bool {
        let mut changed = false;
        for reported in signals {
            let slot = agent * REGIONS_MAX + reported.region;
            match (reported.is_lag(), &mut self.lags[slot], &mut self.checks[slot]) {
                (true, Some(lags), _) => {
                    lags.update(reported.signal, reported.age, now);
                }
                (true, lags @ None, _) => *lags = Some(LatestSignal::new(reported.signal, reported.age, now)),
                (false, _, Some(check)) => {
                    changed |= check.is_failing();
                    check.update(reported, now);
                    changed |= check.is_failing();
                }
                (false, _, check @ None) => {
                    changed = true;
                    *check = Some(CheckSignal::new(reported, now));
                }
            }
        }
        changed
    }

    /// Is this the newest lag that the agent has reported?
    pub fn has_lag(&self, agent: usize, reported: &SentSignal) -> bool {
        let latest = self.lags[agent * REGIONS_MAX + reported.region].as_ref();
        reported.is_lag() && latest.is_some_and(|latest| latest.signal().at == reported.signal.at)
    }

    pub fn begin(&mut self, term: u64, monotonic: Duration) {
        self.term = term;
        self.lease_table = LeaseTable::elected(monotonic);
        self.leader_since = None;
        self.proposals = Proposals::default();
        self.proposed.clear();
        self.lost.clear();
        self.pending_outcomes.clear();
        self.pending_requests.clear();
        self.next_round = 0;
        self.quiescent = (0, false);
    }
}

impl World {
    pub fn end_leadership(&mut self, node: usize) {
        self.nodes[node].leader_state.leader_since = None;
        for agent in 0..self.agents.len() {
            let Some(session) = self.nodes[node].leader_state.sessions[agent].take() else { continue };
            self.nodes[node].leader_state.disconnected[agent] = Some(session.last_seen);
            if self.nodes[node].alive {
                let leader = self.nodes[node].leader;
                self.send_to_agent(session.conn, CoordinatorMessage::NotLeader { leader });
            }
        }
    }

    pub fn monotonic(&self, node: usize) -> Duration {
        self.nodes[node].clocks.stamp(self.now).monotonic
    }

    pub fn is_leader(&self, node: usize) -> bool {
        self.nodes[node].alive && self.nodes[node].role == Role::Leader
    }

    pub fn wake(&mut self, node: usize, delay: Micros) {
        let (at, now) = (self.now + delay, self.now);
        let state = &mut self.nodes[node];
        if state.leader_state.next_round > now && state.leader_state.next_round <= at {
            return;
        }
        state.leader_state.next_round = at;
        let epoch = state.epoch;
        self.after(delay, Event::Round { node, epoch });
    }

    /// An entry was applied here.
    pub fn handle_applied(&mut self, node: usize, index: usize, entry: &Rc<Entry>, applied: Option<AppliedCommand>) {
        if !self.is_leader(node) {
            return;
        }
        if entry.term == self.nodes[node].term && self.nodes[node].leader_state.leader_since.is_none() {
            let now = self.nodes[node].mesh_time(self.now);
            self.nodes[node].leader_state.leader_since = Some(now);
        }
        let now = self.monotonic(node);
        let leader_state = &mut self.nodes[node].leader_state;
        if let Some(subject) = leader_state.proposed.remove(&index) {
            if let Some(AppliedCommand { reply: Reply::Refused(_), .. }) = &applied {
                leader_state.proposals.record_failure(subject, now);
            } else {
                leader_state.proposals.record_success(&subject);
            }
        }
        let (pending_outcome, pending_request) =
            (leader_state.pending_outcomes.remove(&index), leader_state.pending_requests.remove(&index));
        if let Some(Command::DenyIdentity { .. } | Command::RetireAgent { .. }) = &entry.command {
            self.end_denied_sessions(node);
        }
        if let Some((conn, seq)) = pending_outcome {
            self.send_to_agent(conn, CoordinatorMessage::OutcomeAck(seq));
        }
        if let Some(request) = pending_request {
            self.handle_request_committed(node, index, request, applied);
        }
        self.wake(node, 1);
    }

    // Messages from agents.

    pub fn handle_agent_message(&mut self, conn: usize, message: AgentMessage) {
        let (agent, node) = (self.conns[conn].agent, self.conns[conn].node);
        if !self.nodes[node].alive || self.conns[conn].epoch != self.nodes[node].epoch {
            return;
        }
        if let AgentMessage::Hello = message {
            self.handle_hello(conn, node);
            return;
        }
        let now = self.monotonic(node);
        let leader_state = &mut self.nodes[node].leader_state;
        let Some(session) = leader_state.sessions[agent].as_mut().filter(|session| session.conn == conn) else {
            return;
        };
        if now.saturating_sub(session.last_seen) >= AGENT_SILENCE {
            self.end_session(node, agent);
            return;
        }
        session.last_seen = now;
        match message {
            AgentMessage::Hello => {}
            AgentMessage::Ping { nonce, report, ack } => {
                leader_state.reports[agent] = Some(report);
                self.handle_ack(node, agent, ack);
                if let Some(elapsed) = self.read_index_for(conn, node) {
                    let (epoch, term) = (self.nodes[node].epoch, self.nodes[node].term);
                    self.after(elapsed, Event::ReadIndexed { node, epoch, term, conn, nonce: Some(nonce) });
                }
            }
            AgentMessage::LeaseAck(ack) => self.handle_ack(node, agent, ack),
            AgentMessage::Halted { request_id, run } => self.handle_halted(node, agent, request_id, &run),
            AgentMessage::Signals(signals) => self.handle_signals(node, agent, signals, now),
            AgentMessage::Outcome(report) => self.handle_outcome(node, conn, *report),
        }
    }

    fn read_index_for(&mut self, conn: usize, node: usize) -> Option<Micros> {
        let mut rng = self.conns[conn].rng.clone();
        let elapsed = self.read_index(node, &mut rng);
        self.conns[conn].rng = rng;
        elapsed
    }

    fn handle_hello(&mut self, conn: usize, node: usize) {
        if self.nodes[node].role != Role::Leader {
            let leader = self.nodes[node].leader;
            self.send_to_agent(conn, CoordinatorMessage::NotLeader { leader });
            return;
        }
        if let Some(elapsed) = self.read_index_for(conn, node) {
            let (epoch, term) = (self.nodes[node].epoch, self.nodes[node].term);
            self.after(elapsed, Event::ReadIndexed { node, epoch, term, conn, nonce: None });
        }
    }

    pub fn handle_read_index(&mut self, node: usize, epoch: u32, term: u64, conn: usize, nonce: Option<u64>) {
        let state = &self.nodes[node];
        if state.epoch != epoch || state.term != term || state.role != Role::Leader {
            return;
        }
        let (agent, now) = (self.conns[conn].agent, self.monotonic(node));
        let Some(nonce) = nonce else {
            let session =
                Session { conn, last_seen: now, last_pong: None, offered: BTreeSet::new(), reported: BTreeSet::new() };
            if self.config.features.lifecycle != Lifecycle::default() && !self.admit(node, conn) {
                return;
            }
            let leader_state = &mut self.nodes[node].leader_state;
            leader_state.disconnected[agent] = None;
            leader_state.sessions[agent] = Some(session);
            self.send_to_agent(conn, CoordinatorMessage::Welcome { term });
            self.wake(node, 1);
            return;
        };
        if let Some((paused, update)) = self.pong(node, conn, self.now) {
            self.send_to_agent(conn, CoordinatorMessage::Pong { nonce, paused, update });
        }
    }

    /// The leader's response to a ping at `at`: the halted runs and the lease update.
    pub fn pong(&mut self, node: usize, conn: usize, at: Micros) -> Option<(BTreeSet<RunId>, Option<LeaseUpdate>)> {
        let agent = self.conns[conn].agent;
        let state = &mut self.nodes[node];
        let (mesh_now, now) = (state.mesh_time(at), state.clocks.stamp(at).monotonic);
        let session = state.leader_state.sessions[agent].as_mut().filter(|session| session.conn == conn)?;
        session.last_pong = Some(now);
        let id = &self.names.service;
        let service = &state.cluster.services[id];
        let update = state.leader_state.lease_table.lease_update(
            id,
            service,
            &self.names.agents[agent],
            &state.cluster.agents,
            now,
        );
        let mut paused: BTreeSet<RunId> = state.cluster.stopped_runs(mesh_now).cloned().collect();
        if self.planted_bug == Some(Bug::PauseUntold) {
            paused.clear();
        }
        Some((paused, update))
    }

    fn handle_ack(&mut self, node: usize, agent: usize, ack: LeaseAck) {
        let now = self.monotonic(node);
        let (service, id) = (&self.names.service, &self.names.agents[agent]);
        let lease_table = &mut self.nodes[node].leader_state.lease_table;
        let previous =
            lease_table.last_ack(service, id).map(|previous| (previous.ack.min_generation, previous.ack.writes));
        let changed = previous != Some((ack.min_generation, ack.writes));
        lease_table.record_ack(service, id, ack, now);
        if changed {
            self.wake(node, 1);
        }
    }

    fn handle_signals(&mut self, node: usize, agent: usize, signals: Vec<SentSignal>, now: Duration) {
        if self.nodes[node].leader_state.record_signals(agent, signals, now) {
            self.wake(node, self.config.evaluation_delay);
        }
    }

    fn handle_outcome(&mut self, node: usize, conn: usize, report: OutcomeReport) {
        let OutcomeReport { run, step, direction, seq, mut outcome } = report;
        if self.bug(Bug::UnknownIsFailed) && outcome.result == mesh_core::state::run::OutcomeResult::Unknown {
            outcome.result = mesh_core::state::run::OutcomeResult::Refused { retry: false };
        }
        if self.bug(Bug::UnknownIsDone) && outcome.result == mesh_core::state::run::OutcomeResult::Unknown {
            outcome.result = mesh_core::state::run::OutcomeResult::Done;
        }
        let index = self.propose(node, Some(Command::FinishIntent { run, step, direction, seq, outcome }));
        self.nodes[node].leader_state.pending_outcomes.insert(index, (conn, seq));
    }

    /// As `coordinator/src/denials.rs`.
    fn end_denied_sessions(&mut self, node: usize) {
        for agent in 0..self.agents.len() {
            if self.refuses_agent(node, agent) {
                self.end_session(node, agent);
            }
        }
    }

    fn end_session(&mut self, node: usize, agent: usize) {
        let leader_state = &mut self.nodes[node].leader_state;
        if let Some(session) = leader_state.sessions[agent].take() {
            leader_state.disconnected[agent] = Some(session.last_seen);
            self.conns[session.conn].ended = true;
        }
    }

    // The leader's own actions.

    pub fn round(&mut self, node: usize, epoch: u32) {
        let state = &self.nodes[node];
        if state.epoch != epoch || !self.is_leader(node) || state.leader_state.next_round != self.now {
            return;
        }
        self.nodes[node].leader_state.next_round = 0;
        self.wake(node, ROUND_INTERVAL);
        let Some(leader_since) = self.nodes[node].leader_state.leader_since else { return };
        if let Some(pause) = self.nodes[node].leader_state.proposals.until_retry(self.monotonic(node)) {
            self.wake(node, (duration_millis(pause) + 1) * MILLI);
        }
        self.readmit_all(node);
        let state = &mut self.nodes[node];
        state.leader_state.lease_table.take_over(state.cluster.services.iter());
        if self.idle_agents > 0 && self.will_evaluate(node) {
            self.deliver_pending_reports();
        }
        let now = self.nodes[node].mesh_time(self.now);
        if self.has_nothing_due(node, now) {
            self.evaluate_failovers(node, now, leader_since);
            return;
        }
        let (all, connected) = self.views(node, now, leader_since);
        let busy = running(&self.nodes[node].cluster).next().is_some();
        if busy {
            self.engine(node, &all, &connected);
            self.offer(node, now);
        }
        self.leases(node, &all);
        if self.bug(Bug::NoWaves) {
            let hidden = hide_runs(&mut self.nodes[node].cluster);
            self.evaluate_failovers(node, now, leader_since);
            unhide_runs(&mut self.nodes[node].cluster, hidden);
        } else {
            self.evaluate_failovers(node, now, leader_since);
        }
        if busy && let Some(at) = engine::next_wakeup(&self.nodes[node].cluster, &all) {
            self.wake(node, duration_millis(at.since(now)).max(1) * MILLI);
        }
    }

    /// An idle agent counts as just seen by its leader.
    fn last_seen(&self, node: usize, agent: usize, session: &Session, monotonic: Duration) -> Duration {
        let is_idle =
            self.agents[agent].is_idle() && self.conns[session.conn].node == node && !self.conns[session.conn].ended;
        if is_idle { monotonic } else { session.last_seen }
    }

    fn all_agents_connected(&self, node: usize, monotonic: Duration) -> bool {
        (0..).zip(&self.nodes[node].leader_state.sessions).all(|(agent, session)| {
            session.as_ref().is_some_and(|session| {
                monotonic.saturating_sub(self.last_seen(node, agent, session, monotonic)) < AGENT_SILENCE
            })
        })
    }

    /// With no run, one complete lease peer list and all agents recently seen, nothing is due. A sample of checks still
    /// runs.
    fn has_nothing_due(&mut self, node: usize, now: Timestamp) -> bool {
        let monotonic = self.monotonic(node);
        let state = &mut self.nodes[node];
        if state.leader_state.quiescent.0 != state.applied {
            state.leader_state.quiescent = (state.applied, is_quiescent(&state.cluster, &self.names));
        }
        // The log does not record that an agent has seen a newer generation.
        let has_newer_generation = || {
            let mut services = state.cluster.services.iter();
            services.any(|(id, service)| {
                state.leader_state.lease_table.newer_generation(id, service, &state.cluster.agents).is_some()
            })
        };
        if !state.leader_state.quiescent.1 || has_newer_generation() || !self.all_agents_connected(node, monotonic) {
            return false;
        }
        if (self.nodes[node].leader_state.check_count + 1).is_multiple_of(FORCED_CHECK_PERIOD)
            && self.planted_bug.is_none()
        {
            let leader_since = self.nodes[node].leader_state.leader_since.unwrap_or_default();
            let (all, connected) = self.views(node, now, leader_since);
            let state = &self.nodes[node];
            let due = due::due(&state.cluster, &all, &state.leader_state.lease_table, monotonic);
            let all: Vec<Command> = due.commands.into_iter().chain(engine::next(&state.cluster, &connected)).collect();
            assert!(all.is_empty(), "seed {}: nothing was due, but {all:?}", self.seed);
        }
        true
    }

    fn views(&self, node: usize, now: Timestamp, leader_since: Timestamp) -> (LeaderView, LeaderView) {
        let monotonic = self.monotonic(node);
        let leader_state = &self.nodes[node].leader_state;
        let mut loads = vec![0; self.agents.len()];
        for (_, _, intent) in running(&self.nodes[node].cluster).flat_map(Run::open_intents) {
            if let Some(agent) = self.names.agent(&intent.agent) {
                loads[agent] += 1;
            }
        }
        let presence = |agent: usize, seen_at: Duration| {
            let region = self.names.regions[agent / AGENTS_PER_REGION].clone();
            let last_seen = now.minus(monotonic.saturating_sub(seen_at));
            (self.names.agents[agent].clone(), AgentPresence { region, last_seen, load: loads[agent] })
        };
        let connected: BTreeMap<AgentId, AgentPresence> = (0..)
            .zip(&leader_state.sessions)
            .filter_map(|(agent, session)| {
                Some(presence(agent, self.last_seen(node, agent, session.as_ref()?, monotonic)))
            })
            .collect();
        let mut agents: BTreeMap<AgentId, AgentPresence> = (0..)
            .zip(&leader_state.disconnected)
            .filter_map(|(agent, seen_at)| Some(presence(agent, (*seen_at)?)))
            .collect();
        agents.extend(connected.clone());
        agents.extend(leader_state.replaced.iter().map(|(id, (region, seen_at))| {
            let last_seen = now.minus(monotonic.saturating_sub(*seen_at));
            (id.clone(), AgentPresence { region: self.names.regions[*region].clone(), last_seen, load: 0 })
        }));
        let active = self.active_health(node, now, leader_since);
        let health = self.health(node, now, leader_since);
        let view = |agents| LeaderView {
            now,
            agents,
            agent_timeout: AGENT_SILENCE,
            leader_since,
            active_health: active.clone(),
            health: health.clone(),
        };
        (view(agents), view(connected))
    }

    fn engine(&mut self, node: usize, all: &LeaderView, connected: &LeaderView) {
        let monotonic = self.monotonic(node);
        let state = &mut self.nodes[node];
        state.leader_state.late_calls.update(&state.cluster, monotonic.saturating_add(LATE_CALL_MARGIN));
        let (cluster, late_calls) = (&state.cluster, &state.leader_state.late_calls);
        let opens = |command: &Command| matches!(command, Command::OpenIntent { .. });
        let mut due: Vec<Command> = engine::next(cluster, all).into_iter().filter(|command| !opens(command)).collect();
        due.extend(engine::next(cluster, connected).into_iter().filter(opens));
        due.retain(|command| !late_calls.blocks(cluster, command, monotonic));
        for command in self.expire_lost_intents(node, due) {
            self.propose_once(node, command);
        }
    }

    /// Intents of agents that were silent for too long: their sessions end first.
    fn expire_lost_intents(&mut self, node: usize, due: Vec<Command>) -> Vec<Command> {
        let (mut others, now) = (Vec::new(), self.monotonic(node));
        for command in due {
            if self.bug(Bug::LostIntentsKept) && matches!(command, Command::FinishIntent { .. }) {
                continue;
            }
            if self.bug(Bug::ForgetsTheReturned) && self.is_fence_retry(node, &command) {
                continue;
            }
            let Command::FinishIntent { run, seq, .. } = &command else {
                others.push(command);
                continue;
            };
            let key = (run.clone(), *seq);
            let Some(id) = agent_of(&self.nodes[node].cluster, &key) else { continue };
            let Some(agent) = self.names.agent(&id) else {
                // It has no session, and never will.
                self.nodes[node].leader_state.lost.insert(key, command);
                continue;
            };
            let session = self.nodes[node].leader_state.session(agent);
            if session.is_none_or(|session| now.saturating_sub(session.last_seen) >= AGENT_SILENCE) {
                self.end_session(node, agent);
                self.nodes[node].leader_state.lost.insert(key, command);
            }
        }
        let state = &mut self.nodes[node];
        let cluster = &state.cluster;
        state.leader_state.lost.retain(|key, _| agent_of(cluster, key).is_some());
        state.leader_state.lost.values().cloned().chain(others).collect()
    }

    pub fn propose_once(&mut self, node: usize, command: Command) {
        self.propose_about(node, subject(&command), command);
    }

    pub fn propose_about(&mut self, node: usize, subject: String, command: Command) {
        let now = self.monotonic(node);
        if self.withholds(node, &command) || !self.nodes[node].leader_state.proposals.begin(&subject, now) {
            return;
        }
        let command = self.inject_into_proposal(&self.nodes[node].cluster, command);
        self.check_proposal(node, &command);
        let index = self.propose(node, Some(command));
        self.nodes[node].leader_state.proposed.insert(index, subject);
    }

    fn offer(&mut self, node: usize, now: Timestamp) {
        let cluster = &self.nodes[node].cluster;
        let mut offers = Vec::new();
        for run in running(cluster).filter(|run| run.paused.is_none()) {
            for (step, direction, intent) in run.open_intents() {
                if self.nodes[node].leader_state.lost.contains_key(&(run.id.clone(), intent.seq)) {
                    continue;
                }
                let Some(mut agent) = self.names.agent(&intent.agent) else { continue };
                if self.bug(Bug::OffersToAnyone) {
                    agent ^= 1;
                }
                let Some(session) = self.nodes[node].leader_state.session(agent) else { continue };
                if session.offered.contains(&intent.seq) {
                    continue;
                }
                let job = engine::job(cluster, &run.id, &step.id, direction, now);
                if let Some(job) = job.filter(|job| job.token.intent == intent.seq) {
                    offers.push((agent, session.conn, job));
                }
            }
        }
        for (agent, conn, job) in offers {
            if let Some(session) = &mut self.nodes[node].leader_state.sessions[agent] {
                session.offered.insert(job.token.intent);
            }
            self.send_to_agent(conn, CoordinatorMessage::Offer(Box::new(job)));
        }
    }

    fn leases(&mut self, node: usize, view: &LeaderView) {
        self.notify_revoked(node);
        let now = self.monotonic(node);
        let state = &self.nodes[node];
        let mut due = due::due(&state.cluster, view, &state.leader_state.lease_table, now);
        if !loss_recheck::services(&state.cluster, &due).is_empty() && !self.bug(Bug::PlanFileKnowsTheLoss) {
            loss_recheck::check(&state.cluster, &self.evidence(node, view.now, view.leader_since), &mut due);
        }
        due.commands.retain(|command| !state.leader_state.late_calls.blocks(&state.cluster, command, now));
        for command in due.commands {
            self.propose_once(node, command);
        }
        if self.bug(Bug::NoLeaseWait) {
            self.prove_without_waiting(node);
        }
        if let Some(delay) = due.recheck_in {
            self.wake(node, u64::try_from(delay.as_micros()).unwrap_or(SECOND).max(MILLI));
        }
    }

    fn notify_revoked(&mut self, node: usize) {
        let service = &self.nodes[node].cluster.services[&self.names.service];
        let min_generation = service.authority.values().filter_map(|authority| match authority.state {
            AuthorityState::Revoking { next_generation: min_generation } => Some(min_generation),
            AuthorityState::Granted
            | AuthorityState::Fenced { .. }
            | AuthorityState::AssumedFenced { .. }
            | AuthorityState::Proven { .. } => None,
        });
        let Some(min_generation) = min_generation.max() else { return };
        let mut reported = Vec::new();
        for session in self.nodes[node].leader_state.sessions.iter_mut().flatten() {
            if session.reported.insert(min_generation) {
                reported.push(session.conn);
            }
        }
        for conn in reported {
            self.send_to_agent(conn, CoordinatorMessage::Revoked(min_generation));
        }
    }

    fn is_fence_retry(&self, node: usize, command: &Command) -> bool {
        let Command::OpenIntent { run, direction, .. } = command else { return false };
        self.nodes[node].cluster.runs.get(run).is_some_and(|run| run.retries_forever(*direction))
    }

    fn prove_without_waiting(&mut self, node: usize) {
        let cluster = &self.nodes[node].cluster;
        let service = &cluster.services[&self.names.service];
        let Some(run) = service.current_run.as_ref().and_then(|run| cluster.runs.get(run)) else { return };
        let ending = service.authority.get(&run.plan.from).map(|authority| &authority.state);
        if matches!(ending, Some(AuthorityState::Revoking { .. })) {
            let proof =
                mesh_core::lease::FenceProof::LeaseExpired { waited: Duration::ZERO, promises: BTreeSet::new() };
            let (run, region) = (run.id.clone(), run.plan.from.clone());
            self.propose_once(node, Command::ProveFenced { run, region, proof });
        }
    }
}

/// Runs that have not ended.
pub fn running(cluster: &ClusterState) -> impl Iterator<Item = &Run> {
    cluster.live_runs().map(|(_, run)| run)
}

/// Nothing is under way that a leader would have to see to.
fn is_quiescent(cluster: &ClusterState, names: &Names) -> bool {
    let leased = &cluster.services[&names.service];
    // One whose host was replaced leaves the list after a while.
    let has_all = |members: &BTreeSet<AgentId>| {
        members.len() == names.agents.len() && names.agents.iter().all(|agent| members.contains(agent))
    };
    let ending = |authority: &Authority| matches!(authority.state, AuthorityState::Revoking { .. });
    // A run that waits for data-loss approval continues automatically once its old region is reachable.
    let waits = |run: &Run| match &run.state {
        RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. } => false,
        // The mesh rolls back to the old region, if it may.
        RunState::Blocked { .. } => {
            run.open_intents().next().is_none() && !engine::switchover_rollback::is_allowed(run)
        }
        _ => false,
    };
    // What waits may wait for an older call; nothing else does.
    let no_call_in_flight = || cluster.services.values().all(|service| service.open_calls.is_empty());
    (running(cluster).next().is_none() || running(cluster).all(waits) && no_call_in_flight())
        && matches!(leased.lease_peers.as_slice(), [list] if has_all(&list.members))
        && !leased.authority.values().any(ending)
        && leased.merged_lease_peers.is_none()
        && !leased.is_writer_designated()
}

fn agent_of(cluster: &ClusterState, (run, seq): &(RunId, IntentSeq)) -> Option<AgentId> {
    let mut open = cluster.runs.get(run)?.open_intents();
    open.find(|(_, _, intent)| intent.seq == *seq).map(|(_, _, intent)| intent.agent.clone())
}
