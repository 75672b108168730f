//! Operators: they read a coordinator's state, send an RPC, and wait for the response. The handling is modelled after
//! `coordinator/src/operator`: the role is checked, a follower forwards the request once, the leader confirms its
//! quorum before it responds, and a pause is acknowledged once no agent makes calls.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::agent::gate::PERMIT_FOR;
use mesh_core::auth::{self, AccessRole};
use mesh_core::health::loss;
use mesh_core::model::ids::{KeyId, RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{Direction, Plan, PlanKind};
use mesh_core::policy::safety;
use mesh_core::state::run::{Approval, Run, RunCause};
use mesh_core::state::{AppliedCommand, ClusterState, Command, Reply, Service};
use mesh_core::{health, planner};

use crate::consensus::{Role as RaftRole, coordinator};
use crate::coordinator::running;
use crate::event::{CoordinatorMessage, Event};
use crate::plant::Bug;
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

pub mod actions;

pub use actions::{ANN, DAN, VIC};

/// How long a pause waits for the agents to confirm it.
const HALT_TIMEOUT: Micros = 3 * SECOND;
/// A person gives up after this long without an answer.
const REQUEST_TIMEOUT: Micros = 30 * SECOND;
const APPLY: &str = "/mesh.v1.Operator/ApplyManifest";
/// From a person to any coordinator, one way.
const CLIENT_LATENCY: Micros = 40 * MILLI;

/// A caller, with the identity in their certificate and the keys that they hold.
#[derive(Clone, Copy, Debug)]
pub struct Person {
    pub name: &'static str,
    pub role: AccessRole,
    pub keys: &'static [&'static str],
}

pub const PEOPLE: [Person; 6] = [
    Person { name: "ann", role: AccessRole::Admin, keys: &["ann-1", "ann-2"] },
    Person { name: "bob", role: AccessRole::Admin, keys: &["bob-1"] },
    Person { name: "cyd", role: AccessRole::Approver, keys: &["cyd-1"] },
    Person { name: "vic", role: AccessRole::Viewer, keys: &[] },
    // Has a certificate, and signs in others' names.
    Person { name: "mal", role: AccessRole::Approver, keys: &["mal-1"] },
    // Leaves the company, and keeps the certificate.
    Person { name: "dan", role: AccessRole::Admin, keys: &[] },
];

#[derive(Clone, Debug)]
pub enum OperatorAction {
    Commit(Box<Command>),
    Move {
        service: ServiceId,
        to: RegionId,
        kind: PlanKind,
        approvals: Vec<Approval>,
        override_freeze: bool,
    },
    Read {
        stale: bool,
    },
    /// Agents run diagnostics on the resources of a draft manifest.
    Diagnose,
    Unauthorized,
}

#[derive(Clone, Debug)]
pub struct OperatorRequest {
    pub id: u64,
    pub person: usize,
    pub path: &'static str,
    pub action: OperatorAction,
    forwarded: bool,
}

/// The answer to a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadResult {
    /// Entries that the answer reflects.
    pub index: usize,
    pub digest: u64,
    pub stale: bool,
}

#[derive(Clone, Debug)]
pub enum OperatorEvent {
    Act,
    Arrive { node: usize, epoch: u32, request: OperatorRequest },
    Confirmed { node: usize, epoch: u32, term: u64, request: OperatorRequest },
    HaltTimeout { node: usize, epoch: u32, id: u64 },
    Response { id: u64, read_result: Option<ReadResult> },
}

impl OperatorEvent {
    pub const fn node(&self) -> Option<usize> {
        match self {
            Self::Arrive { node, .. } | Self::Confirmed { node, .. } | Self::HaltTimeout { node, .. } => Some(*node),
            Self::Act | Self::Response { .. } => None,
        }
    }

    /// Moving a service reads the agents' reports; all other requests involve only people and coordinators.
    pub fn relies_on_agents(&self) -> bool {
        match self {
            Self::Confirmed { request, .. } => {
                !matches!(request.action, OperatorAction::Read { .. } | OperatorAction::Unauthorized)
            }
            Self::Act | Self::Arrive { .. } | Self::HaltTimeout { .. } | Self::Response { .. } => false,
        }
    }

    pub const fn code(&self) -> u64 {
        match self {
            Self::Act => 0,
            Self::Arrive { node, request, .. } => 0x10_0000 + request.id * 8 + *node as u64,
            Self::Confirmed { node, request, .. } => 0x20_0000 + request.id * 8 + *node as u64,
            Self::HaltTimeout { id, .. } => 0x30_0000 + *id,
            Self::Response { id, .. } => 0x40_0000 + *id,
        }
    }
}

/// A pause or a freeze that is committed, and who may still call.
struct PendingHalt {
    node: usize,
    runs: Vec<RunId>,
    /// Until when, by the leader's steady clock.
    missing: BTreeMap<(usize, RunId), Duration>,
    request: OperatorRequest,
    index: usize,
}

#[derive(Default)]
pub struct People {
    request_count: u64,
    /// Since when, and the newest entry that any earlier answer reflected.
    waiting: BTreeMap<u64, (Micros, usize)>,
    halting: BTreeMap<u64, PendingHalt>,
    /// The newest entry that any answer reflected.
    newest_read_index: usize,
    /// How many of those that were asked for were answered.
    pub response_count: u64,
    /// A plan file that somebody keeps.
    pub saved_plan: Option<Plan>,
}

impl People {
    /// The mesh continues from an older history: answers about later entries no longer count.
    pub fn reset(&mut self, entries: usize) {
        self.waiting.clear();
        self.halting.clear();
        (self.newest_read_index, self.saved_plan) = (entries, None);
    }
}

impl World {
    pub fn start_people(&mut self) {
        if let Some(interval) = self.config.features.people {
            let first = 10 * SECOND + self.rng.below(interval);
            self.after(first, Event::People(Box::new(OperatorEvent::Act)));
        }
    }

    pub fn handle_operator_event(&mut self, step: OperatorEvent) {
        match step {
            OperatorEvent::Act => self.act(),
            OperatorEvent::Arrive { node, epoch, request } => self.handle_request(node, epoch, request),
            OperatorEvent::Confirmed { node, epoch, term, request } => self.serve_request(node, epoch, term, request),
            OperatorEvent::HaltTimeout { node, epoch, id } => {
                if self.nodes[node].epoch == epoch {
                    self.respond_to_halt(id);
                }
            }
            OperatorEvent::Response { id, read_result } => self.deliver_response(id, read_result),
        }
    }

    fn act(&mut self) {
        let Some(interval) = self.config.features.people else { return };
        // During healing, operators resume what they have stopped.
        let interval = if self.is_healing() { interval.min(8 * SECOND) } else { interval };
        let pause = interval / 4 + self.rng.below(interval * 3 / 2);
        self.after(pause, Event::People(Box::new(OperatorEvent::Act)));
        let now = self.now;
        self.people.waiting.retain(|_, (since, _)| now - *since < REQUEST_TIMEOUT);
        if self.now > self.operators_stop_at() {
            return;
        }
        let alive: Vec<usize> = (0..self.nodes.len()).filter(|node| self.nodes[*node].is_running()).collect();
        if alive.is_empty() {
            return;
        }
        let node = alive[self.rng.index(alive.len())];
        if let Some((person, path, action)) = self.sample_action(node) {
            self.send_request(person, path, action, node);
        }
    }

    pub fn send_request(&mut self, person: usize, path: &'static str, action: OperatorAction, node: usize) {
        self.people.request_count += 1;
        let id = self.people.request_count;
        let (now, newest_read_index) = (self.now, self.people.newest_read_index);
        self.people.waiting.insert(id, (now, newest_read_index));
        let epoch = self.nodes[node].epoch;
        let request = OperatorRequest { id, person, path, action, forwarded: false };
        self.after(CLIENT_LATENCY, Event::People(Box::new(OperatorEvent::Arrive { node, epoch, request })));
    }

    fn handle_request(&mut self, node: usize, epoch: u32, request: OperatorRequest) {
        if !self.nodes[node].alive || self.nodes[node].epoch != epoch {
            return;
        }
        let Person { name, role, .. } = PEOPLE[request.person];
        if self.refuses(node, role, name) {
            self.record_coverage("a denied certificate was refused");
            return self.respond(request.id, None);
        }
        let allowed = auth::is_allowed(role, request.path) || self.bug(Bug::NobodyAsksForRoles);
        self.check_request(&request, allowed);
        if !allowed {
            return self.respond(request.id, None);
        }
        if let OperatorAction::Read { stale: true } = request.action {
            let read_result = self.read_result(node, !self.bug(Bug::StaleReadSaysNothing));
            return self.respond(request.id, Some(read_result));
        }
        if self.nodes[node].role != RaftRole::Leader {
            self.forward(node, request);
            return;
        }
        let mut rng = self.rng.split();
        if let Some(elapsed) = self.read_index(node, &mut rng) {
            let (epoch, term) = (self.nodes[node].epoch, self.nodes[node].term);
            self.after(elapsed, Event::People(Box::new(OperatorEvent::Confirmed { node, epoch, term, request })));
        }
    }

    fn forward(&mut self, node: usize, request: OperatorRequest) {
        if let OperatorAction::Read { stale: false } = request.action
            && self.bug(Bug::FollowerReads)
        {
            let read_result = self.read_result(node, false);
            return self.respond(request.id, Some(read_result));
        }
        let leader = self.nodes[node].leader.filter(|leader| *leader != node && !request.forwarded);
        let Some(leader) = leader else { return };
        if !self.net.try_connect(coordinator(node), coordinator(leader)) {
            return;
        }
        let delay = self.net.delay(coordinator(node), coordinator(leader), &mut self.rng);
        let epoch = self.nodes[leader].epoch;
        let request = OperatorRequest { forwarded: true, ..request };
        self.after(delay, Event::People(Box::new(OperatorEvent::Arrive { node: leader, epoch, request })));
    }

    /// A quorum has answered that this node leads.
    fn serve_request(&mut self, node: usize, epoch: u32, term: u64, request: OperatorRequest) {
        let state = &self.nodes[node];
        if state.epoch != epoch || state.term != term || state.role != RaftRole::Leader {
            return;
        }
        self.check_denied(node, PEOPLE[request.person].name);
        let command = match request.action.clone() {
            OperatorAction::Diagnose => {
                let may_apply = auth::is_allowed(PEOPLE[request.person].role, APPLY) || self.bug(Bug::ViewersProbe);
                self.record_coverage("a viewer drafted a manifest");
                self.check_diagnostics(request.person, may_apply);
                return self.respond(request.id, None);
            }
            OperatorAction::Commit(command) if !self.may_retire(node, &command) => {
                return self.respond(request.id, None);
            }
            OperatorAction::Read { .. } => {
                let read_result = self.read_result(node, false);
                return self.respond(request.id, Some(read_result));
            }
            OperatorAction::Unauthorized => return self.respond(request.id, None),
            OperatorAction::Commit(command) => Some(*command),
            OperatorAction::Move { service, to, kind, approvals, override_freeze } => {
                self.start_run_command(node, request.person, &service, &to, kind, approvals, override_freeze)
            }
        };
        let Some(mut command) = command.filter(|command| self.verify_signatures(node, command)) else {
            return self.respond(request.id, None);
        };
        if let (Command::Approve { run, approval, .. }, true) = (&mut command, self.bug(Bug::AnyPlanApproved))
            && let Some(run) = self.nodes[node].cluster.runs.get(run)
        {
            let other = mesh_core::model::ids::Hash32([9; 32]).to_string();
            approval.subject = approval.subject.replace(&other, &run.plan_hash.to_string());
        }
        let index = self.propose(node, Some(command));
        self.isolate_leader_after_proposal(node);
        if self.bug(Bug::AnsweredBeforeCommit) {
            let read_result = ReadResult { index, digest: 0, stale: false };
            self.respond(request.id, Some(read_result));
        }
        self.nodes[node].leader_state.pending_requests.insert(index, request);
    }

    /// What `meshctl failover`, `switchover`, `service reprotect` start: a plan that the leader makes of its state and evidence.
    #[expect(clippy::too_many_arguments, reason = "a request's fields")]
    fn start_run_command(
        &self,
        node: usize,
        person: usize,
        service: &ServiceId,
        to: &RegionId,
        kind: PlanKind,
        approvals: Vec<Approval>,
        override_freeze: bool,
    ) -> Option<Command> {
        let leader_since = self.nodes[node].leader_state.leader_since?;
        let cluster = &self.nodes[node].cluster;
        let state = &cluster.services[service];
        let evidence = self.evidence(node, cluster.now.max(leader_since), leader_since);
        let plan_evidence = planner::LossEvidence::from_health(state, &evidence);
        let region_health = health::assess(state, &evidence);
        let active = region_health.get(&state.active).map(|active| active.health);
        planner::advice(kind, service, &state.active, to, active).ok()?;
        let plan = match kind {
            PlanKind::Failover => planner::plan_failover(state, to, &plan_evidence),
            PlanKind::Switchover => planner::plan_switchover(state, to),
            PlanKind::Rejoin => planner::plan_rejoin(state, to),
            PlanKind::Reprotect => planner::plan_reprotect(state, Some(to)),
            PlanKind::TrafficSetup
            | PlanKind::TrafficRepair
            | PlanKind::Replication
            | PlanKind::Shift
            | PlanKind::Fence
            | PlanKind::Procedure => return None,
        };
        let plan = self.prefer_saved_plan(state, plan.ok()?);
        let safety = match kind.moves() {
            true => safety::evaluate(cluster, state, to, plan_evidence.onset, &region_health, &evidence),
            false => Vec::new(),
        };
        let plan_hash = mesh_proto::plan_hash(&plan);
        // A person who overrides a rule has seen this plan.
        let signed = |approval: Approval| {
            let subject = auth::override_subject("fresh", service, &plan_hash);
            actions::signed(approval.key.as_str(), subject, approval.expires_at, actions::signer(&approval))
        };
        let approvals = approvals.into_iter().map(signed).collect();
        let cause = match override_freeze {
            true => RunCause::OverrideFreeze { reason: "it cannot wait".to_owned() },
            false => RunCause::Manual,
        };
        let by = PEOPLE[person].name.to_owned();
        let is_measured = kind == PlanKind::Failover && self.config.features.lifecycle.plan_files;
        let measures = is_measured && !self.bug(Bug::PlanFileKnowsTheLoss);
        let loss = measures.then(|| loss::expected(state, to, plan_evidence.onset, &plan_evidence.lag));
        Some(Command::StartRun { plan: Box::new(plan), plan_hash, by, cause, loss, safety, approvals, parent: None })
    }

    /// Where somebody has kept a plan of this move that still fits, it is that one.
    fn prefer_saved_plan(&self, service: &Service, fresh: Plan) -> Plan {
        let same = |saved_plan: &&Plan| {
            let next = (fresh.kind, &fresh.to, fresh.generation, fresh.manifest_version);
            next == (saved_plan.kind, &saved_plan.to, saved_plan.generation, saved_plan.manifest_version)
                && planner::is_reproducible(service, saved_plan).unwrap_or(false)
        };
        let saved_plan =
            self.people.saved_plan.as_ref().filter(|saved_plan| saved_plan.service == fresh.service).filter(same);
        saved_plan.cloned().unwrap_or(fresh)
    }

    /// Somebody makes a plan and keeps it for another day.
    pub fn save_plan(&mut self) {
        let Some(node) = self.leader() else { return };
        let service = self.names.service.clone();
        let active = self.names.region(&self.nodes[node].cluster.services[&service].active);
        let to = self.names.regions[(active + 1) % self.config.workloads].clone();
        self.people.saved_plan = None;
        let fresh = self.start_run_command(node, ANN, &service, &to, PlanKind::Failover, Vec::new(), false);
        if let Some(Command::StartRun { plan, .. }) = fresh {
            self.people.saved_plan = Some(*plan);
            self.record_coverage("a plan was kept");
        }
    }

    pub fn run_saved_plan(&mut self) {
        let (Some(leader), Some(saved_plan)) = (self.leader(), &self.people.saved_plan) else { return };
        let (service, to) = (saved_plan.service.clone(), saved_plan.to.clone());
        let kind = PlanKind::Failover;
        let action = OperatorAction::Move { service, to, kind, approvals: Vec::new(), override_freeze: false };
        self.send_request(ANN, "/mesh.v1.Operator/StartRun", action, leader);
    }

    /// As `coordinator/src/operator/approvals.rs` verifies each of them.
    fn verify_signatures(&self, node: usize, command: &Command) -> bool {
        if self.bug(Bug::SignaturesUnchecked) {
            return true;
        }
        let keys = &self.nodes[node].cluster.keys;
        let is_valid = |approval: &Approval| {
            let by = PEOPLE.get(actions::signer(approval));
            let owns_key = by.is_some_and(|person| person.keys.contains(&approval.key.as_str()));
            owns_key && keys.contains_key(&approval.key) && actions::covers(approval)
        };
        match command {
            Command::Approve { approval, .. } => is_valid(approval),
            Command::StartRun { approvals, .. }
            | Command::EnrollKey { approvals, .. }
            | Command::RevokeKey { approvals, .. }
            | Command::RecordMembership { approvals, .. } => approvals.iter().all(is_valid),
            _ => true,
        }
    }

    /// The entry was applied here, by the leader that proposed it.
    pub fn handle_request_committed(
        &mut self,
        node: usize,
        index: usize,
        request: OperatorRequest,
        applied: Option<AppliedCommand>,
    ) {
        let refused = applied.is_none_or(|applied| matches!(applied.reply, Reply::Refused(_)));
        if refused && matches!(request.action, OperatorAction::Move { .. }) && self.people.saved_plan.take().is_some() {
            self.record_coverage("an old plan was refused");
        }
        let read_result = ReadResult { index, digest: self.digest(node), stale: false };
        let runs = if refused { Vec::new() } else { halts(&self.nodes[node].cluster, &request.action) };
        if runs.is_empty() {
            return self.respond(request.id, Some(read_result));
        }
        self.halt(node, runs, request, index);
    }

    /// As `coordinator/src/operator/control.rs` has it.
    fn halt(&mut self, node: usize, runs: Vec<RunId>, request: OperatorRequest, index: usize) {
        let (id, committed) = (request.id, self.monotonic(node));
        let cluster = &self.nodes[node].cluster;
        let mut executors = BTreeSet::new();
        for run in runs.iter().filter_map(|run| cluster.runs.get(run)) {
            let agents = run.open_intents().filter_map(|(_, _, intent)| self.names.agent(&intent.agent));
            executors.extend(agents.map(|agent| (agent, run.id.clone())));
        }
        let mut missing = BTreeMap::new();
        let mut recipients = Vec::new();
        for (agent, run) in executors {
            let session = self.nodes[node].leader_state.sessions[agent].as_ref();
            let last_pong = session.and_then(|session| session.last_pong).unwrap_or(committed).min(committed);
            if let Some(session) = session {
                recipients.push((session.conn, run.clone()));
            }
            missing.insert((agent, run), last_pong + PERMIT_FOR);
        }
        for (conn, run) in recipients {
            self.send_to_agent(conn, CoordinatorMessage::Halt { request_id: id, run });
        }
        let is_done = missing.is_empty() || self.bug(Bug::PauseAnsweredAtOnce);
        if is_done {
            missing.clear();
        }
        self.people.halting.insert(id, PendingHalt { node, runs, missing, request, index });
        if is_done {
            return self.respond_to_halt(id);
        }
        let epoch = self.nodes[node].epoch;
        self.after(HALT_TIMEOUT, Event::People(Box::new(OperatorEvent::HaltTimeout { node, epoch, id })));
    }

    pub fn handle_halted(&mut self, node: usize, agent: usize, request_id: u64, run: &RunId) {
        let Some(halting) = self.people.halting.get_mut(&request_id).filter(|halting| halting.node == node) else {
            return;
        };
        halting.missing.remove(&(agent, run.clone()));
        if halting.missing.is_empty() {
            self.respond_to_halt(request_id);
        }
    }

    fn respond_to_halt(&mut self, id: u64) {
        let Some(halting) = self.people.halting.remove(&id) else { return };
        let now = self.monotonic(halting.node);
        let silent = halting.missing.values().map(|until| until.saturating_sub(now)).max().unwrap_or_default();
        self.record_halt(&halting.runs, &halting.request.action, silent, halting.index);
        let read_result = ReadResult { index: halting.index, digest: 0, stale: false };
        self.respond(id, Some(read_result));
    }

    fn respond(&mut self, id: u64, read_result: Option<ReadResult>) {
        self.after(CLIENT_LATENCY, Event::People(Box::new(OperatorEvent::Response { id, read_result })));
    }

    fn deliver_response(&mut self, id: u64, read_result: Option<ReadResult>) {
        let Some((_, before)) = self.people.waiting.remove(&id) else { return };
        self.people.response_count += 1;
        let Some(read_result) = read_result else { return };
        self.check_linearizable(before, read_result);
        if !read_result.stale {
            self.people.newest_read_index = self.people.newest_read_index.max(read_result.index);
        }
    }

    pub fn read_result(&self, node: usize, stale: bool) -> ReadResult {
        ReadResult { index: self.nodes[node].applied, digest: self.digest(node), stale }
    }

    pub fn digest(&self, node: usize) -> u64 {
        digest_of(&self.nodes[node].cluster)
    }
}

/// Enough of the state that two states that differ in what people ask for differ here.
pub fn digest_of(cluster: &ClusterState) -> u64 {
    let mut digest = cluster.now.as_millis();
    for service in cluster.services.values() {
        let frozen = service.freeze.as_ref().map_or(0, |freeze| freeze.until.as_millis());
        for value in [service.generation.0, service.intent.0, frozen, u64::from(service.enabled)] {
            digest = digest.rotate_left(7) ^ value.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        }
    }
    digest ^ (cluster.keys.len() as u64) << 56
}

/// The runs that a pause or a freeze stops.
fn halts(cluster: &ClusterState, action: &OperatorAction) -> Vec<RunId> {
    let OperatorAction::Commit(command) = action else { return Vec::new() };
    match command.as_ref() {
        Command::Pause { run, .. } => vec![run.clone()],
        Command::Freeze { service, .. } => {
            let is_in_scope = |run: &&Run| service.as_ref().is_none_or(|service| run.plan.service == *service);
            // Nothing stops what fences a region that may still accept writes.
            let stops = |run: &&Run| run.rollback.is_some() || !run.retries_forever(Direction::Forward);
            running(cluster).filter(is_in_scope).filter(stops).map(|run| run.id.clone()).collect()
        }
        _ => Vec::new(),
    }
}

pub fn key(name: &str) -> KeyId {
    KeyId::new(name).expect("a name")
}

/// A moment that a person names, from what they see.
pub fn later(cluster: &ClusterState, seconds: u64) -> Timestamp {
    cluster.now.plus(Duration::from_secs(seconds))
}
