//! An agent: its probes, its session and its write lease. The core's hysteresis and lease holder decide.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::agent::executor::MeshTime;
use mesh_core::agent::gate::CallGate;
use mesh_core::agent::journal::{self, JournalEntry, JournalState};
use mesh_core::health::{Isolation, SelfReport};
use mesh_core::lease::holder::{LeaseRecord, Promise};
use mesh_core::lease::{ClockReading, LeaseAck, LeaseHolder, LeaseUpdate, PromiseRefusal, PromiseRequest};
use mesh_core::model::ids::{Generation, IntentSeq, JournalId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;

use crate::clock::Clocks;
use crate::config::AGENTS_PER_REGION;
use crate::event::{AgentMessage, CoordinatorMessage, DiskWrite, Event, PeerMessage};
use crate::lifecycle::identity::journal_of;
use crate::net::{Component, Endpoint};
use crate::plant::Bug;
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

pub mod executor;
pub mod idle;
pub mod prober;

use executor::Task;
use idle::IdleSession;
use prober::Prober;

const TICK: Micros = SECOND;
const WELCOME_TIMEOUT: Micros = 3 * SECOND;
/// Another coordinator is tried after this long without a pong.
const SILENCE_MAX: Duration = Duration::from_secs(3);
const LEASE_CHECK_INTERVAL: Micros = 250 * MILLI;
const PROMISE_TIMEOUT: Micros = SECOND;
/// How long a timer delay is reported.
const TIMER_DELAY_SLOTS: usize = 10;
/// Redirections that are followed at once.
const REDIRECTS_MAX: u32 = 3;

/// What survives a crash.
pub struct Disk {
    /// The journal that the agent's name is bound to.
    pub journal: JournalId,
    pub state: JournalState,
    /// The service with leases.
    service: ServiceId,
    pub promise: Option<Promise>,
    promise_since: Micros,
}

impl Disk {
    fn empty(journal: JournalId, service: ServiceId) -> Self {
        Self { journal, state: JournalState::default(), service, promise: None, promise_since: 0 }
    }

    pub fn min_generation(&self) -> Generation {
        self.state.min_generation(&self.service)
    }

    fn raise_min_generation(&mut self, generation: Generation) {
        let event = journal::JournalEvent::MinGeneration { service: self.service.clone(), generation };
        self.state.apply(journal::JournalRecord { at: Timestamp::default(), event });
    }

    fn lease_record(&self) -> LeaseRecord {
        LeaseRecord { promise: self.promise.clone(), ..self.state.lease_record(&self.service) }
    }

    pub fn entry(&self, seq: IntentSeq) -> Option<&JournalEntry> {
        self.state.entries().find_map(|(intent, entry)| (intent.seq == seq).then_some(entry))
    }
}

pub struct AgentConnection {
    pub conn: usize,
    pub welcomed: bool,
    last_pong: ClockReading,
    sent: u64,
}

pub struct Agent {
    pub region: usize,
    pub alive: bool,
    pub paused: bool,
    pub resumes_at: Micros,
    pub epoch: u32,
    pub clocks: Clocks,
    pub dns_faults: u32,
    /// Questions for which it found no name server.
    pub failed_lookups: u64,
    /// Writes to its journal.
    pub writes: u64,
    pub probers: Vec<Prober>,
    published: u64,
    isolation: Isolation,
    timer_delays: [(u64, Duration); TIMER_DELAY_SLOTS],
    pub conn: Option<AgentConnection>,
    next_node: usize,
    redirects: u32,
    highest_term: u64,
    pub gate: CallGate,
    /// Who waits until no call of a run is out.
    pending_halts: Vec<(u64, RunId)>,
    pub holder: LeaseHolder,
    lease_check_scheduled: bool,
    /// As of its last turn that changed nothing: its session, and how far its leader had applied the log.
    quiescent_at: Option<(usize, usize)>,
    idle: Option<IdleSession>,
    pub disk: Disk,
    /// Disks that it had before.
    replaced_disks: u32,
    pub tasks: BTreeMap<IntentSeq, Task>,
    pub fsync: Micros,
    /// Notifications that were sent, by their keys, since the process began.
    pub published_at: BTreeMap<String, ClockReading>,
    pub mesh_time: MeshTime,
    /// The last lease update from a leader.
    last_lease_update: Option<LeaseUpdate>,
}

impl World {
    pub fn new_agent(&mut self, agent: usize) -> Agent {
        let region = agent / AGENTS_PER_REGION;
        let clocks = self.sample_clocks();
        let workloads = self.config.workloads;
        let mut probers: Vec<Prober> = (0..workloads).map(|target| self.new_prober(agent, target, false, 0)).collect();
        if region < workloads {
            probers.push(self.new_prober(agent, region, true, 0));
        }
        Agent {
            region,
            alive: true,
            paused: false,
            resumes_at: 0,
            epoch: 0,
            timer_delays: Default::default(),
            holder: LeaseHolder::restarted(LeaseRecord::default(), clocks.stamp(0)),
            clocks,
            dns_faults: 0,
            failed_lookups: 0,
            writes: 0,
            probers,
            published: 0,
            isolation: Isolation::default(),
            conn: None,
            next_node: region,
            redirects: 0,
            highest_term: 0,
            gate: CallGate::default(),
            pending_halts: Vec::new(),
            lease_check_scheduled: false,
            quiescent_at: None,
            idle: None,
            disk: Disk::empty(journal_of(agent, 0), self.names.service.clone()),
            replaced_disks: 0,
            tasks: BTreeMap::new(),
            fsync: self.config.fsync,
            published_at: BTreeMap::new(),
            mesh_time: MeshTime::default(),
            last_lease_update: None,
        }
    }

    /// Begins as a process does.
    pub fn start_agent(&mut self, agent: usize) {
        let now = self.now;
        let epoch = self.agents[agent].epoch;
        self.record_agent_start(agent);
        self.check_promises_kept(agent);
        for subject in 0..self.agents[agent].probers.len() {
            self.start_prober(agent, subject);
        }
        let tick = self.rng.below(TICK / 4) + 1;
        self.after(tick, Event::Tick { agent, epoch });
        let state = &mut self.agents[agent];
        state.alive = true;
        let stamp = state.clocks.stamp(now);
        state.timer_delays = Default::default();
        state.gate = CallGate::new(stamp);
        let record = state.disk.lease_record();
        self.agents[agent].holder = LeaseHolder::restarted(record, stamp);
        if self.bug(Bug::LeaseSurvivesRestart)
            && let Some(update) = self.agents[agent].last_lease_update.clone()
        {
            self.agents[agent].holder.handle_update(&update, stamp, stamp);
            self.check_lease(agent);
        }
        self.resume_work(agent);
        self.open_session(agent);
    }

    pub fn crash_agent(&mut self, agent: usize) {
        self.fast_forward_probers(agent);
        let (old, epoch) = (&self.agents[agent].probers, self.agents[agent].epoch + 1);
        let fresh: Vec<Prober> =
            old.iter().map(|prober| self.new_prober(agent, prober.region, prober.is_lag, epoch)).collect();
        let state = &mut self.agents[agent];
        state.alive = false;
        state.epoch += 1;
        state.probers = fresh;
        state.published = 0;
        state.isolation = Isolation::default();
        state.gate = CallGate::default();
        state.pending_halts.clear();
        state.tasks.clear();
        state.published_at.clear();
        state.mesh_time = MeshTime::default();
        state.lease_check_scheduled = false;
        let conn = state.conn.take();
        if let Some(conn) = conn {
            self.conns[conn.conn].ended = true;
        }
    }

    /// A new host, or a new volume.
    pub fn wipe_disk(&mut self, agent: usize) {
        let state = &mut self.agents[agent];
        state.replaced_disks += 1;
        state.disk = Disk::empty(journal_of(agent, state.replaced_disks), self.names.service.clone());
        self.checker.promised[agent].clear();
    }

    pub const fn agents_of(region: usize) -> Endpoint {
        Endpoint { region, component: Component::Agents }
    }

    pub fn stamp(&self, agent: usize) -> ClockReading {
        self.stamp_at(agent, self.now)
    }

    pub fn stamp_at(&self, agent: usize, at: Micros) -> ClockReading {
        perceived_stamp(self.agents[agent].clocks.stamp(at), self.planted_bug)
    }

    // Self-reports.

    /// As `agent/src/prober/delay.rs`: the greatest lateness of each of the last seconds.
    pub fn record_timer_delay(&mut self, agent: usize, delay: Duration) {
        if self.bug(Bug::SlipUnseen) {
            return;
        }
        let second = self.stamp(agent).monotonic.as_secs();
        let slots = &mut self.agents[agent].timer_delays;
        let slot = &mut slots[usize::try_from(second).unwrap_or_default() % TIMER_DELAY_SLOTS];
        let before = if slot.0 == second { slot.1 } else { Duration::ZERO };
        *slot = (second, before.max(delay));
    }

    fn self_report(&self, agent: usize) -> SelfReport {
        let (state, stamp) = (&self.agents[agent], self.stamp(agent));
        let second = stamp.monotonic.as_secs();
        let recent = state
            .timer_delays
            .iter()
            .filter(|(slot_second, _)| second.saturating_sub(*slot_second) < TIMER_DELAY_SLOTS as u64);
        let timer_delay = recent.map(|(_, delay)| *delay).max().unwrap_or_default();
        let (mut peers, mut peers_unreachable) = (0, 0);
        for prober in state.probers.iter().filter(|prober| !prober.is_lag) {
            peers += usize::from(prober.is_failing() || prober.is_passing());
            peers_unreachable += usize::from(prober.is_failing());
        }
        SelfReport { timer_delay, peers, peers_unreachable }
    }

    // The session.

    pub fn tick(&mut self, agent: usize, epoch: u32, delay: Micros) {
        if self.agents[agent].epoch != epoch {
            return;
        }
        self.record_timer_delay(agent, Duration::from_micros(delay));
        self.reseed(agent);
        let stamp = self.stamp(agent);
        let state = &self.agents[agent];
        let silent = state
            .conn
            .as_ref()
            .is_some_and(|conn| conn.welcomed && stamp.min_elapsed_since(conn.last_pong) >= SILENCE_MAX);
        if silent {
            self.lose_session(agent);
            self.open_session(agent);
        } else if let Some(conn) = state.conn.as_ref().filter(|conn| conn.welcomed).map(|conn| conn.conn) {
            self.ping(agent, conn);
            self.report_signals(agent);
            self.report_outcomes(agent, true);
        }
        self.schedule_lease_check(agent);
        self.schedule_next_tick(agent);
    }

    pub fn ping(&mut self, agent: usize, conn: usize) {
        let stamp = self.stamp(agent);
        let nonce = self.agents[agent].gate.ping(stamp);
        let (report, ack) = (self.self_report(agent), self.lease_ack(agent));
        self.send_to_node(conn, AgentMessage::Ping { nonce, report, ack });
    }

    /// Acknowledges only a minimum generation that is on disk.
    fn lease_ack(&self, agent: usize) -> LeaseAck {
        let state = &self.agents[agent];
        let mut ack = state.holder.ack(self.stamp(agent));
        if !self.bug(Bug::FloorToldEarly) {
            ack.min_generation = ack.min_generation.min(state.disk.min_generation());
        }
        ack
    }

    fn reseed(&mut self, agent: usize) {
        let rng = self.tick_rng(agent, self.now);
        if let Some(conn) = &self.agents[agent].conn {
            self.conns[conn.conn].rng = rng;
        }
    }

    fn lose_session(&mut self, agent: usize) {
        if let Some(conn) = self.agents[agent].conn.take() {
            self.conns[conn.conn].ended = true;
            self.counts.sessions_lost += 1;
        }
        self.agents[agent].next_node += 1;
        self.agents[agent].redirects = 0;
    }

    fn open_session(&mut self, agent: usize) {
        self.check_connect_rate(agent);
        let node = self.agents[agent].next_node % self.nodes.len();
        let conn = self.connect(agent, node);
        let last_pong = self.stamp(agent);
        self.agents[agent].conn = Some(AgentConnection { conn, welcomed: false, last_pong, sent: 0 });
        self.after(WELCOME_TIMEOUT, Event::WelcomeTimeout { agent, conn });
        self.send_to_node(conn, AgentMessage::Hello);
    }

    /// No Welcome in time: the next one.
    pub fn handle_welcome_timeout(&mut self, agent: usize, conn: usize) {
        let waits = self.agents[agent].conn.as_ref().is_some_and(|current| current.conn == conn && !current.welcomed);
        if waits && self.agents[agent].alive {
            self.lose_session(agent);
            self.open_session(agent);
        }
    }

    pub fn handle_coordinator_message(&mut self, conn: usize, message: CoordinatorMessage) {
        let agent = self.conns[conn].agent;
        if !self.agents[agent].alive || self.agents[agent].conn.as_ref().is_none_or(|current| current.conn != conn) {
            return;
        }
        match message {
            CoordinatorMessage::Welcome { term } => self.handle_welcome(agent, conn, term),
            CoordinatorMessage::NotLeader { leader } => self.redirect(agent, leader),
            CoordinatorMessage::Pong { nonce, paused, update } => self.handle_pong(agent, nonce, paused, update),
            CoordinatorMessage::Offer(job) => self.handle_offer(agent, *job),
            CoordinatorMessage::Revoked(min_generation) => {
                self.agents[agent].holder.revoke(min_generation);
                self.write(agent, DiskWrite::MinGeneration { generation: min_generation, notify_leader: true });
            }
            CoordinatorMessage::OutcomeAck(seq) => self.handle_outcome_ack(agent, seq),
            CoordinatorMessage::Halt { request_id, run } => self.handle_halt(agent, request_id, run),
        }
    }

    fn handle_welcome(&mut self, agent: usize, conn: usize, term: u64) {
        let stamp = self.stamp(agent);
        let state = &mut self.agents[agent];
        if term < state.highest_term {
            self.lose_session(agent);
            self.open_session(agent);
            return;
        }
        state.highest_term = term;
        state.gate.session_started();
        state.conn = Some(AgentConnection { conn, welcomed: true, last_pong: stamp, sent: 0 });
        state.redirects = 0;
        self.counts.sessions += 1;
        self.ping(agent, conn);
        self.report_signals(agent);
        self.report_outcomes(agent, true);
    }

    fn redirect(&mut self, agent: usize, leader: Option<usize>) {
        if let Some(conn) = self.agents[agent].conn.take() {
            self.conns[conn.conn].ended = true;
        }
        let state = &mut self.agents[agent];
        match leader.filter(|_| state.redirects < REDIRECTS_MAX) {
            Some(leader) => {
                state.next_node = leader;
                state.redirects += 1;
                self.open_session(agent);
            }
            None => {
                state.next_node += 1;
                state.redirects = 0;
                let backoff = if self.bug(Bug::NoRest) { 1 } else { self.rng.between(100, 1_000) * MILLI };
                let epoch = self.agents[agent].epoch;
                self.after(backoff, Event::WelcomeTimeout { agent, conn: usize::MAX });
                let _ = epoch;
            }
        }
    }

    /// The pause between two attempts is over.
    pub fn retry_session(&mut self, agent: usize) {
        if self.agents[agent].alive && self.agents[agent].conn.is_none() {
            self.open_session(agent);
        }
    }

    fn handle_pong(
        &mut self,
        agent: usize,
        nonce: u64,
        paused: std::collections::BTreeSet<RunId>,
        update: Option<LeaseUpdate>,
    ) {
        let stamp = self.stamp(agent);
        let early = self.bug(Bug::LeaseFromReply);
        let state = &mut self.agents[agent];
        if let (Some(sent), Some(update)) = (state.gate.ping_sent_at(nonce), update) {
            let sent = if early { stamp } else { sent };
            if self.planted_bug == Some(Bug::LeaseSurvivesRestart) {
                state.last_lease_update = Some(update.clone());
            }
            let raised = state.holder.handle_update(&update, sent, stamp);
            self.check_lease(agent);
            if raised {
                self.write(agent, DiskWrite::MinGeneration { generation: update.min_generation, notify_leader: false });
            }
        }
        let state = &mut self.agents[agent];
        if state.gate.pong(nonce, paused, stamp)
            && let Some(conn) = &mut state.conn
        {
            conn.last_pong = stamp;
        }
        self.wake_tasks(agent);
    }

    // The write lease.

    fn schedule_lease_check(&mut self, agent: usize) {
        if self.agents[agent].lease_check_scheduled || !self.needs_promises(agent) {
            return;
        }
        self.agents[agent].lease_check_scheduled = true;
        let epoch = self.agents[agent].epoch;
        self.after(LEASE_CHECK_INTERVAL, Event::LeaseCheck { agent, epoch });
    }

    fn needs_promises(&self, agent: usize) -> bool {
        let state = &self.agents[agent];
        let threshold = Duration::from_secs(self.lease_s()) / 2;
        state.alive
            && state.holder.can_request_extension()
            && state.holder.active_lease(self.stamp(agent)).is_none_or(|lease| lease.remaining <= threshold)
            && self.config.promises
    }

    pub fn extend_lease(&mut self, agent: usize, epoch: u32) {
        if self.agents[agent].epoch != epoch {
            return;
        }
        self.agents[agent].lease_check_scheduled = false;
        if !self.needs_promises(agent) {
            return;
        }
        self.schedule_lease_check(agent);
        let stamp = self.stamp(agent);
        let Some((request, peers)) = self.agents[agent].holder.request_extension(stamp) else { return };
        for peer in peers {
            let Some(to) = self.names.agent(&peer) else { continue };
            self.send_to_peer(agent, to, PeerMessage::PromiseRequest(request.clone()), PROMISE_TIMEOUT);
        }
    }

    pub fn handle_peer_message(&mut self, from: usize, to: usize, message: PeerMessage) {
        if !self.agents[to].alive {
            return;
        }
        let stamp = self.stamp(to);
        match message {
            PeerMessage::PromiseRequest(request) => self.handle_promise_request(from, to, request),
            PeerMessage::Promised { round } => {
                let peer = self.names.agents[from].clone();
                if self.agents[to].holder.record_promise(&peer, round, stamp) {
                    self.counts.lease_extensions += 1;
                    self.check_lease(to);
                }
            }
        }
    }

    fn handle_promise_request(&mut self, from: usize, to: usize, request: PromiseRequest) {
        let stamp = self.stamp(to);
        if self.bug(Bug::AnyGenerationIsPromised) {
            self.agents[to].holder.revoke(request.generation);
        }
        match self.agents[to].holder.promise(&request, stamp) {
            Ok(()) => {
                self.counts.promises += 1;
                let requested = Promise { generation: request.generation, length: request.length };
                // An earlier, longer promise is kept as well.
                let promise =
                    self.agents[to].holder.record().promise.clone().filter(|_| !self.bug(Bug::LastPromiseIsKept));
                let promise = promise.unwrap_or(requested);
                self.write(to, DiskWrite::Promise { promise, since: self.now, request, to: from });
            }
            Err(PromiseRefusal::Unreported(_)) => {
                self.record_coverage("a promise at an unreported generation was refused")
            }
            Err(_) => {}
        }
    }

    // The journal.

    pub fn write(&mut self, agent: usize, write: DiskWrite) {
        let state = &self.agents[agent];
        let (epoch, fsync) = (state.epoch, state.fsync);
        let delay = fsync / 2 + self.rng.below(fsync + 1);
        self.agents[agent].writes += 1;
        self.after(delay, Event::Disk { agent, epoch, write: Box::new(write) });
    }

    pub fn completed_write(&mut self, agent: usize, epoch: u32, completed_write: DiskWrite) {
        if self.agents[agent].epoch != epoch {
            return;
        }
        match completed_write {
            DiskWrite::MinGeneration { generation, notify_leader } => {
                self.agents[agent].disk.raise_min_generation(generation);
                if notify_leader && let Some(conn) = self.agents[agent].conn.as_ref().map(|conn| conn.conn) {
                    let ack = self.lease_ack(agent);
                    self.send_to_node(conn, AgentMessage::LeaseAck(ack));
                }
            }
            DiskWrite::Promise { promise, since, request, to } => {
                let forgets = self.bug(Bug::PromiseNotPersisted);
                let disk = &mut self.agents[agent].disk;
                if !forgets {
                    disk.raise_min_generation(request.generation);
                    // Two writes may end in the other order: the journal is one.
                    if since >= disk.promise_since {
                        (disk.promise, disk.promise_since) = (Some(promise), since);
                    }
                }
                self.record_promise(agent, &request);
                self.send_to_peer(agent, to, PeerMessage::Promised { round: request.round }, PROMISE_TIMEOUT);
            }
            DiskWrite::Work(seq, record) => self.handle_journal_write(agent, seq, record),
        }
    }
}

/// As the wire has it.
pub fn whole_millis(duration: Duration) -> Duration {
    Duration::from_millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

/// The clock reading as the process perceives it.
fn perceived_stamp(stamp: ClockReading, planted_bug: Option<Bug>) -> ClockReading {
    match planted_bug {
        Some(Bug::SuspendUnseen) => ClockReading { boottime: stamp.monotonic, realtime: stamp.monotonic, ..stamp },
        _ => stamp,
    }
}
