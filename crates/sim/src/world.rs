//! The world: its parts, its time, what is in flight.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use mesh_core::state::{ClusterState, Reply};

use crate::agent::Agent;
use crate::checker::Checker;
use crate::clock::Clocks;
use crate::cloud::Cloud;
use crate::config::{AGENTS_PER_REGION, Names, SimConfig, offset_intent_seqs};
use crate::consensus::{BOOTSTRAP_TERM, Node, coordinator};
use crate::event::{AgentMessage, CoordinatorMessage, Entry, Event, Log, PeerMessage, Process};
use crate::fault::ScheduledFault;
use crate::net::{Endpoint, Net};
use crate::people::People;
use crate::plant::Bug;
use crate::plant::inject::inject_at_bootstrap;
use crate::queue::{Item, Queue};
use crate::rng::Rng;
use crate::trace::Trace;
use crate::zone::Zone;
use crate::{MILLI, Micros, SECOND};

/// A connection on which nothing passes for this long is closed by the kernels at its ends.
const STUCK_MAX: Micros = 20 * SECOND;
/// What a kernel sends before it wants to know that something arrived.
const UNACKNOWLEDGED_MAX: Micros = 4 * SECOND;
const FLUSH_EVERY: Micros = 400 * MILLI;

/// One session between an agent and a coordinator, in order in each direction.
pub struct Connection {
    pub agent: usize,
    pub node: usize,
    /// Of the coordinator's process.
    pub epoch: u32,
    pub ended: bool,
    stuck: VecDeque<Message>,
    stuck_since: Micros,
    unacknowledged: Option<Micros>,
    last: [Micros; 2],
    pub rng: Rng,
}

enum Message {
    ToCoordinator(AgentMessage),
    ToAgent(CoordinatorMessage),
}

/// What happened, counted.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    pub events: u64,
    pub probes: u64,
    pub elections: u64,
    pub sessions: u64,
    pub sessions_lost: u64,
    pub evaluations: u64,
    pub promises: u64,
    pub lease_extensions: u64,
    pub calls: u64,
    pub unknown_calls: u64,
    pub replies_lost: u64,
    pub calls_late: u64,
    pub provider_errors: u64,
    pub promotions: u64,
    pub failovers: u64,
    /// Times a fault was where it fires, by kind: what it touched, it changed.
    pub faults: BTreeMap<&'static str, u64>,
    /// Committed commands by kind.
    pub decisions: BTreeMap<String, u64>,
}

pub struct World {
    pub now: Micros,
    queue: Queue,
    /// Whether idle probers are skipped. A test disables this.
    pub skips_idle: bool,
    /// Agents that are idle now.
    pub idle_agents: usize,
    /// Links that flap now.
    pub flapping: u32,
    pub seed: u64,
    pub config: SimConfig,
    pub names: Names,
    pub rng: Rng,
    pub net: Net,
    pub nodes: Vec<Node>,
    pub agents: Vec<Agent>,
    pub conns: Vec<Connection>,
    pub cloud: Cloud,
    pub zone: Zone,
    pub people: People,
    /// What was committed when somebody took a backup.
    pub backup: Option<Vec<Rc<Entry>>>,
    /// All of them are lost, and none can start.
    pub no_coordinators: bool,
    pub faults: Vec<ScheduledFault>,
    /// The last faults are over.
    pub heals_at: Micros,
    pub hits_before: Vec<u64>,
    /// Did it fire, by the number of the fault?
    pub fired: Vec<bool>,
    /// Faults that wait for their moment.
    pub pending_crashes: Vec<usize>,
    /// What was put off because its process was paused.
    pub deferred: Vec<u64>,
    /// Flapping links that are cut now, by the number of the fault.
    pub flapped: BTreeSet<usize>,
    pub checker: Checker,
    pub trace: Trace,
    /// Every health status of the active region, with its time.
    pub health_trace: Trace,
    pub counts: Counts,
    pub planted_bug: Option<Bug>,
}

/// What was committed before the world begins, and the state that it makes.
fn bootstrap(config: &SimConfig, names: &Names, planted_bug: Option<Bug>) -> (Log, ClusterState) {
    let mut cluster = ClusterState::default();
    let mut log = Vec::new();
    for command in config.bootstrap_commands(names) {
        let at = mesh_core::model::time::Timestamp::from_millis(1_780_000_000_000);
        let applied = cluster.apply(at, &command);
        assert!(!matches!(applied.reply, Reply::Refused(_)), "{:?}", applied.reply);
        log.push(Rc::new(Entry { term: BOOTSTRAP_TERM, at, command: Some(command) }));
    }
    offset_intent_seqs(&mut cluster, names);
    inject_at_bootstrap(planted_bug, &mut cluster);
    (Rc::new(log), cluster)
}

impl Connection {
    /// Nothing is held up on it.
    pub fn is_quiet(&self) -> bool {
        !self.ended && self.stuck.is_empty() && self.unacknowledged.is_none()
    }
}

impl World {
    pub fn new(config: SimConfig, seed: u64, planted_bug: Option<Bug>) -> Self {
        let names = Names::from_config(&config);
        let (log, cluster) = bootstrap(&config, &names, planted_bug);
        let processes = config.regions * (AGENTS_PER_REGION + 1);
        let mut world = Self {
            now: 0,
            queue: Queue::default(),
            skips_idle: config.input.is_none(),
            idle_agents: 0,
            flapping: 0,
            seed,
            net: Net::new(config.regions, config.latency),
            cloud: Cloud::new(config.workloads),
            zone: Zone::from_cluster(&cluster),
            people: People::default(),
            backup: None,
            no_coordinators: false,
            checker: Checker::new(&log, cluster.clone(), config.regions * AGENTS_PER_REGION, config.workloads),
            config,
            names,
            rng: Rng::new(seed),
            nodes: Vec::new(),
            agents: Vec::new(),
            conns: Vec::new(),
            faults: Vec::new(),
            heals_at: Micros::MAX,
            hits_before: Vec::new(),
            fired: Vec::new(),
            pending_crashes: Vec::new(),
            deferred: vec![0; processes],
            flapped: BTreeSet::new(),
            trace: Trace::default(),
            health_trace: Trace::default(),
            counts: Counts::default(),
            planted_bug,
        };
        for _ in 0..world.config.regions {
            let clocks = world.sample_clocks();
            let (fsync, nodes) = (world.config.fsync, world.config.regions);
            world.nodes.push(Node::new(clocks, Rc::clone(&log), cluster.clone(), fsync, nodes));
        }
        for agent in 0..world.config.regions * AGENTS_PER_REGION {
            let state = world.new_agent(agent);
            world.agents.push(state);
        }
        world
    }

    /// Everybody begins; `leader` leads.
    pub fn begin(&mut self, leader: usize) {
        self.become_leader(leader, 2);
        for agent in 0..self.agents.len() {
            self.start_agent(agent);
        }
        self.start_people();
        for region in 0..self.config.workloads {
            let first = self.rng.below(SECOND);
            self.after(first, Event::Proxy { region });
        }
    }

    pub fn sample_clocks(&mut self) -> Clocks {
        let drift = i64::try_from(self.rng.below(2 * self.config.drift_ppm + 1)).unwrap_or_default();
        let drift_ppm = drift - i64::try_from(self.config.drift_ppm).unwrap_or_default();
        let wall_offset =
            i64::try_from(self.rng.below(400 * MILLI) + self.config.week_offset).unwrap_or_default() - 200_000;
        Clocks::drifting(drift_ppm, wall_offset)
    }

    pub fn bug(&self, bug: Bug) -> bool {
        self.planted_bug == Some(bug)
    }

    pub fn at(&mut self, at: Micros, event: Event) {
        self.queue.push(at, at, event);
    }

    pub fn after(&mut self, delay: Micros, event: Event) {
        self.at(self.now + delay, event);
    }

    /// Everything up to `until`.
    pub fn run(&mut self, until: Micros) {
        loop {
            while let Some(item) = self.queue.pop(until) {
                self.step(item);
            }
            self.now = until;
            if self.idle_agents == 0 {
                self.fast_forward_all();
                return;
            }
            self.wake_sessions();
        }
    }

    fn step(&mut self, Item { at, due, code, event }: Item) {
        self.now = at;
        if self.idle_agents > 0 && self.affects_idle_agents(&event) {
            self.wake_sessions();
            self.queue.push(at, due, event);
            return;
        }
        if let Some(process) = event.process()
            && let Some(resumes_at) = self.paused_until(process)
        {
            let process_index = self.process_index(process);
            self.deferred[process_index] += 1;
            self.queue.push(resumes_at, due, event);
            return;
        }
        self.counts.events += 1;
        self.trace.record(at);
        self.trace.record(code);
        self.handle_event(event, due);
    }

    pub fn process_index(&self, process: Process) -> usize {
        match process {
            Process::Agent(agent) => agent,
            Process::Node(node) => self.agents.len() + node,
        }
    }

    fn paused_until(&self, process: Process) -> Option<Micros> {
        let (paused, resumes_at) = match process {
            Process::Agent(agent) => (self.agents[agent].paused, self.agents[agent].resumes_at),
            Process::Node(node) => (self.nodes[node].paused, self.nodes[node].resumes_at),
        };
        paused.then(|| resumes_at.max(self.now + 1))
    }

    fn handle_event(&mut self, event: Event, due: Micros) {
        let late = self.now - due;
        match event {
            Event::Probe { agent, subject, epoch } => self.probe(agent, subject, epoch, due),
            Event::ProbeResult { agent, subject, epoch, result: probe_result } => {
                self.probe_result(agent, subject, epoch, probe_result, late)
            }
            Event::Tick { agent, epoch } => self.tick(agent, epoch, late),
            Event::LeaseCheck { agent, epoch } => self.extend_lease(agent, epoch),
            Event::WelcomeTimeout { agent, conn: usize::MAX } => self.retry_session(agent),
            Event::WelcomeTimeout { agent, conn } => self.handle_welcome_timeout(agent, conn),
            Event::ToNode { conn, message: payload } => self.arrive_at_node(conn, payload),
            Event::ToAgent { conn, message: response } => self.arrive_at_agent(conn, response),
            Event::ToPeer { from, to, message } => self.handle_peer_message(from, to, *message),
            Event::Flush { conn } => self.flush(conn),
            Event::ReadIndexed { node, epoch, term, conn, nonce } => {
                self.handle_read_index(node, epoch, term, conn, nonce)
            }
            Event::Round { node, epoch } => self.round(node, epoch),
            Event::ElectionTimeout { node, epoch, election_timer } => {
                self.election_timeout(node, epoch, election_timer)
            }
            Event::Elected { node, epoch, term } => self.handle_elected(node, epoch, term),
            Event::StepDown { node, term, newer } => self.step_down(node, term, newer),
            Event::Append { to, from, term, log, commit } => self.append(to, from, term, log, commit),
            Event::Appended { to, from, term, len, announced } => {
                self.handle_append_reply(to, from, term, len, announced)
            }
            Event::Synced { node, epoch, len, reply } => self.handle_synced(node, epoch, len, reply),
            Event::Resend { node, term } => self.resend(node, term),
            Event::Disk { agent, epoch, write } => self.completed_write(agent, epoch, *write),
            Event::Work { agent, epoch, seq } => self.work(agent, epoch, seq),
            Event::Observed { agent, epoch, seq, observation } => {
                self.handle_observation(agent, epoch, seq, *observation)
            }
            Event::Effect(call) => self.apply_call(*call),
            Event::CallEnded { agent, epoch, seq, call, result } => {
                self.handle_call_ended(agent, epoch, seq, call, *result)
            }
            Event::Proxy { region } => self.poll_lease_endpoint(region),
            Event::Promoted { region, generation } => {
                self.with_fast_forward(|world| world.finish_promotion(region, generation))
            }
            Event::Restart { agent, epoch } => self.restart(agent, epoch),
            Event::Fault { index, begins } => self.with_fast_forward(|world| world.toggle_fault(index, begins)),
            Event::Flip { index, cut } => self.with_fast_forward(|world| world.flip(index, cut)),
            Event::People(step) if !step.relies_on_agents() => self.handle_operator_event(*step),
            Event::People(step) => self.with_fast_forward(|world| world.handle_operator_event(*step)),
            Event::Zone(step) => self.with_fast_forward(|world| world.handle_zone_event(step)),
            Event::Nemesis(step) => self.with_fast_forward(|world| world.handle_nemesis_event(step)),
            Event::Lifecycle(step) => self.with_fast_forward(|world| world.handle_lifecycle_event(step)),
        }
    }

    /// Applies a change that idle agents and probers depend on.
    fn with_fast_forward(&mut self, change: impl FnOnce(&mut Self)) {
        self.fast_forward_all();
        change(self);
        self.wake_probers();
    }

    // Connections.

    pub fn connect(&mut self, agent: usize, node: usize) -> usize {
        let epoch = self.nodes[node].epoch;
        let (stuck, last) = (VecDeque::new(), [0; 2]);
        self.conns.push(Connection {
            agent,
            node,
            epoch,
            ended: false,
            stuck,
            stuck_since: 0,
            unacknowledged: None,
            last,
            rng: Rng::for_stream(self.seed, 1 << 62 | self.conns.len() as u64),
        });
        self.conns.len() - 1
    }

    pub fn send_to_node(&mut self, conn: usize, payload: AgentMessage) {
        self.send(conn, Message::ToCoordinator(payload));
    }

    pub fn send_to_agent(&mut self, conn: usize, payload: CoordinatorMessage) {
        self.send(conn, Message::ToAgent(payload));
    }

    fn try_connect(&mut self, conn: usize) -> bool {
        let (agent, node) = (self.conns[conn].agent, self.conns[conn].node);
        self.net.try_connect(Self::agents_of(self.agents[agent].region), coordinator(node))
    }

    /// Does it come through? While only the way back is cut, it does for as long as nobody misses the acknowledgements.
    fn can_deliver(&mut self, conn: usize, message: &Message) -> bool {
        if self.try_connect(conn) {
            self.conns[conn].unacknowledged = None;
            return true;
        }
        let (from, to, _) = self.route(conn, message);
        let since = *self.conns[conn].unacknowledged.get_or_insert(self.now);
        self.net.passes(from, to) && self.now - since < UNACKNOWLEDGED_MAX
    }

    fn route(&self, conn: usize, message: &Message) -> (Endpoint, Endpoint, usize) {
        let (agent, node) = (self.conns[conn].agent, self.conns[conn].node);
        let (agents, coordinator) = (Self::agents_of(self.agents[agent].region), coordinator(node));
        match message {
            Message::ToCoordinator(_) => (agents, coordinator, 0),
            Message::ToAgent(_) => (coordinator, agents, 1),
        }
    }

    fn send(&mut self, conn: usize, message: Message) {
        if self.conns[conn].ended {
            return;
        }
        if self.conns[conn].stuck.is_empty() && self.can_deliver(conn, &message) {
            self.dispatch(conn, message);
            return;
        }
        if self.conns[conn].stuck.is_empty() {
            self.conns[conn].stuck_since = self.now;
            let delay = FLUSH_EVERY / 2 + self.rng.below(FLUSH_EVERY);
            self.after(delay, Event::Flush { conn });
        }
        self.conns[conn].stuck.push_back(message);
    }

    fn flush(&mut self, conn: usize) {
        if self.conns[conn].ended || self.now - self.conns[conn].stuck_since > STUCK_MAX {
            self.conns[conn].ended = true;
            self.conns[conn].stuck.clear();
            return;
        }
        if !self.try_connect(conn) {
            let delay = FLUSH_EVERY + self.rng.below(FLUSH_EVERY);
            self.after(delay, Event::Flush { conn });
            return;
        }
        for message in std::mem::take(&mut self.conns[conn].stuck) {
            self.dispatch(conn, message);
        }
    }

    fn dispatch(&mut self, conn: usize, message: Message) {
        let (from, to, direction) = self.route(conn, &message);
        let delay = match message {
            // Whether there is any news changes nothing for what follows.
            Message::ToCoordinator(AgentMessage::Signals(..)) => {
                let mut rng = self.signals_rng(self.conns[conn].agent, self.now);
                self.net.delay(from, to, &mut rng)
            }
            _ => self.net.delay(from, to, &mut self.conns[conn].rng),
        };
        let connection = &mut self.conns[conn];
        let at = (self.now + delay).max(connection.last[direction] + 1);
        connection.last[direction] = at;
        let event = match message {
            Message::ToCoordinator(payload) => Event::ToNode { conn, message: payload },
            Message::ToAgent(reply) => Event::ToAgent { conn, message: reply },
        };
        self.at(at, event);
    }

    fn arrive_at_node(&mut self, conn: usize, payload: AgentMessage) {
        match self.paused_until(Process::Node(self.conns[conn].node)) {
            Some(resumes_at) => self.at(resumes_at, Event::ToNode { conn, message: payload }),
            None => self.handle_agent_message(conn, payload),
        }
    }

    fn arrive_at_agent(&mut self, conn: usize, payload: CoordinatorMessage) {
        match self.paused_until(Process::Agent(self.conns[conn].agent)) {
            Some(resumes_at) => self.at(resumes_at, Event::ToAgent { conn, message: payload }),
            None => self.handle_coordinator_message(conn, payload),
        }
    }

    pub fn send_to_peer(&mut self, from: usize, to: usize, message: PeerMessage, timeout: Micros) {
        let (a, b) = (Self::agents_of(self.agents[from].region), Self::agents_of(self.agents[to].region));
        if !self.net.try_connect(a, b) {
            return;
        }
        let delay = self.net.delay(a, b, &mut self.rng) + self.net.reorder_delay(a, b, &mut self.rng);
        if delay <= timeout {
            self.after(delay, Event::ToPeer { from, to, message: Box::new(message.clone()) });
        }
        if let Some(later) = self.net.duplicate_delay(a, b, &mut self.rng) {
            self.after(delay + later, Event::ToPeer { from, to, message: Box::new(message) });
        }
    }

    /// The node that leads, as far as a quorum agrees: of those that believe it, the one of the newest term.
    pub fn leader(&self) -> Option<usize> {
        let leaders = (0..self.nodes.len())
            .filter(|node| self.is_leader(*node) && self.nodes[*node].leader_state.leader_since.is_some());
        leaders.max_by_key(|node| self.nodes[*node].term)
    }
}
