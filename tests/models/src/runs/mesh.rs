//! The mesh around one run, in steps of a clock that jumps to the next moment at which something is due.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::agent::execute::{self, NextAction};
use mesh_core::auth::{loss_subject, step_subject};
use mesh_core::controller::engine::child_runs::{self, ChildRunRequest};
use mesh_core::controller::engine::{self, AgentPresence, LeaderView};
use mesh_core::controller::leases::{LeaseTable, due};
use mesh_core::health::HealthStatus;
use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::rds::Rds;
use mesh_core::lease::{ClockReading, LeaseHolder};
use mesh_core::model::ids::{AgentId, Generation, Hash32, IntentSeq, KeyId, RegionId, RunId, StepId, Token};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::{CallResult, Job};
use mesh_core::plan::{Action, Direction, Plan, PlanKind, ResourceStep};
use mesh_core::planner::{self, LossEvidence};
use mesh_core::policy::guard::GuardHealth;
use mesh_core::state::evaluation::{DnsSyncState, DriftReadings};
use mesh_core::state::run::{Approval, Outcome, OutcomeResult, Run, RunCause, RunState};
use mesh_core::state::{ClusterState, Command, Reply, Service};

use super::agent::{Agent, Work};
use super::cloud::{Cloud, SECOND};
use super::fault::{CallOutcome, Fault, FaultPoint, InjectedFault, Recovery};

/// A model run that needs more turns goes round in a circle.
const TURNS_MAX: usize = 200_000;
const BEGIN: u64 = 1_000_000 * SECOND;
const ELECTION: u64 = 1_500;
const RESTART: u64 = SECOND;
/// Longer than an agent's permission and than a leader's patience with it.
const PAUSE: u64 = 30 * SECOND;
const SILENCE: Duration = Duration::from_secs(6);
const CALL_DEADLINE: u64 = 5 * SECOND;
/// After the pause, before a call's ten minutes are over.
const LATE: u64 = 500 * SECOND;
/// A notification, sent by an agent whose clock is right: its signature lives for five minutes.
const LATE_NOTIFICATION: u64 = 290 * SECOND;
/// In a switchover: from the old writer's last write until its replica has it. Longer than any step needs without a fault.
const CATCH_UP: u64 = 40 * SECOND;
const HEARTBEAT: u64 = SECOND;
/// When an agent of a lost region is up again.
const NEVER: u64 = u64::MAX / 4;
/// Two people who can give a region up.
const PEOPLE: [&str; 2] = ["ann", "bob"];

/// When a person ends the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Abort {
    /// Once this step is done.
    After(StepId),
    /// Once the first fault has struck.
    AfterFault,
}

#[derive(Clone, Debug)]
struct Arrival {
    at: u64,
    job: Job,
    before: String,
    signed: u64,
}

#[derive(Clone, Debug)]
pub struct Mesh {
    pub now: u64,
    pub cluster: ClusterState,
    pub run: RunId,
    pub agents: Vec<Agent>,
    pub cloud: Cloud,
    pub turns: usize,
    /// The turn in which a fault could have struck at a step first.
    pub reached: BTreeMap<StepId, usize>,
    pub faults: Vec<InjectedFault>,
    pub abort: Option<Abort>,
    leader_since: u64,
    last_seen: BTreeMap<AgentId, u64>,
    /// Commands of a leader that was paused, and when it continues.
    late_commands: Vec<(u64, Command)>,
    arrivals: Vec<Arrival>,
    /// The leader's and the agents' sides of the leases, if the service has any.
    lease_table: LeaseTable,
    holders: BTreeMap<AgentId, LeaseHolder>,
}

/// The run of a manifest's failover, just begun: its first region is left for its second.
///
/// # Panics
/// When the manifest has no such plan: it is the tests' own.
pub fn runbook(yaml: &str) -> Mesh {
    let mut mesh = idle_mesh(yaml);
    mesh.start(|service| {
        planner::plan_failover(service, other_region(service), &LossEvidence::default()).expect("a plan")
    });
    mesh
}

/// The same for its switchover, with a replica that needs a while for the last writes.
///
/// # Panics
/// When the manifest has no such plan.
pub fn switchover(yaml: &str) -> Mesh {
    let mut mesh = idle_mesh(yaml);
    mesh.cloud.catch_up = CATCH_UP;
    mesh.start(|service| planner::plan_switchover(service, other_region(service)).expect("a plan"));
    mesh
}

/// The failover is done, and the run that makes the first region a standby again has just begun. The new writer has no
/// backups.
///
/// # Panics
/// When the failover does not end as done.
pub fn reprotect(yaml: &str) -> Mesh {
    let mut mesh = runbook(yaml);
    mesh.simulate().expect("it ends");
    assert_eq!(mesh.main_run().state, RunState::Done, "{:#?}", mesh.main_run().timeline);
    mesh.cloud.effects.clear();
    for resource_state in mesh.cloud.resources.values_mut() {
        resource_state.values.remove("retention");
    }
    mesh.start(|service| planner::plan_reprotect(service, None).expect("a plan"));
    mesh
}

/// The manifest's migration to its second region, just begun.
///
/// # Panics
/// When the manifest has no such plan.
pub fn migration(yaml: &str) -> Mesh {
    let mut mesh = idle_mesh(yaml);
    mesh.start(|service| planner::plan_migration(service, other_region(service)).expect("a plan"));
    mesh
}

fn other_region(service: &Service) -> &RegionId {
    service.manifest.regions.keys().find(|region| **region != service.active).expect("a second region")
}

fn idle_mesh(yaml: &str) -> Mesh {
    let manifest = Box::new(mesh_manifest::parse(yaml, "runbook.yaml").expect("the tests' manifest is valid"));
    let service = manifest.service.clone();
    let regions: Vec<RegionId> = manifest.regions.keys().cloned().collect();
    let mut mesh = Mesh {
        now: BEGIN,
        cluster: ClusterState::default(),
        run: RunId::new("none").expect("a name"),
        agents: Vec::new(),
        cloud: Cloud::default(),
        turns: 0,
        reached: BTreeMap::new(),
        faults: Vec::new(),
        abort: None,
        leader_since: BEGIN,
        last_seen: BTreeMap::new(),
        late_commands: Vec::new(),
        arrivals: Vec::new(),
        lease_table: LeaseTable::elected(Duration::from_millis(BEGIN)),
        holders: BTreeMap::new(),
    };
    mesh.apply(&Command::NameMesh { mesh: "model".to_owned() });
    let (source, by) = (yaml.to_owned(), "admin".to_owned());
    mesh.apply(&Command::ApplyManifest { manifest, source, by: by.clone(), expected_version: 0 });
    mesh.apply(&Command::SetEnabled { service: service.clone(), enabled: true, writer: None, by });
    for region in &regions {
        for letter in ["a", "b"] {
            let id = AgentId::new(format!("{region}-{letter}")).expect("a name");
            mesh.apply(&Command::RegisterAgent { agent: id.clone(), region: region.clone() });
            mesh.agents.push(Agent::new(id, region.clone()));
        }
    }
    for (nth, owner) in (1..).zip(PEOPLE) {
        let (key, owner) = (KeyId::new(owner).expect("a name"), owner.to_owned());
        let by = "admin".to_owned();
        mesh.apply(&Command::EnrollKey { key, owner, public_key: vec![nth; 32], approvals: Vec::new(), by });
    }
    mesh.adopt_traffic(&service);
    mesh
}

impl Mesh {
    fn start(&mut self, plan: impl FnOnce(&Service) -> Plan) {
        match self.request_run("operator".to_owned(), plan) {
            Reply::RunStarted { run, .. } => self.run = run,
            other => panic!("the run does not start: {other:?}"),
        }
    }

    fn request_run(&mut self, by: String, plan: impl FnOnce(&Service) -> Plan) -> Reply {
        let service = self.cluster.services.values().next().expect("the manifest's service");
        let start = Command::StartRun {
            plan: Box::new(plan(service)),
            plan_hash: Hash32([7; 32]),
            by,
            cause: RunCause::Manual,
            loss: None,
            safety: Vec::new(),
            approvals: Vec::new(),
            parent: None,
        };
        self.apply(&start)
    }

    fn adopt_traffic(&mut self, service: &mesh_core::model::ids::ServiceId) {
        let service = &self.cluster.services[service];
        let active = service.active.clone();
        for record in &service.manifest.traffic {
            let (zone_id, name) = (record.zone_id.clone(), record.record.clone());
            let sets = record.active[&active].clone();
            let action = Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace {
                zone_id,
                record: name,
                sets: sets.clone(),
            }));
            let resource_state = self.cloud.resources.entry(action.resource(&active)).or_default();
            resource_state.values.insert("sets", format!("{sets:?}"));
            resource_state.token = Some(Token { generation: Generation(0), intent: IntentSeq(1) });
        }
        for resource in &service.manifest.resources {
            if let mesh_core::kinds::ResourceSpec::Rds(Rds { instances, .. }) = &resource.kind {
                for (region, instance) in instances {
                    let name = format!("rds/{region}/{}", instance.instance);
                    let groups = super::cloud::joined(&instance.security_groups);
                    self.cloud.resources.entry(name).or_default().values.insert("groups", groups);
                }
            }
        }
    }

    pub fn with(&self, faults: impl IntoIterator<Item = Fault>, abort: Option<Abort>) -> Self {
        let faults = faults.into_iter().map(InjectedFault::new).collect();
        Self { faults, abort, ..self.clone() }
    }

    /// The first region is lost, two people give it up, and the run goes to its end. Then the region is back: what is
    /// played from here on is the run that fences it.
    ///
    /// # Panics
    /// When data-loss approval does not let the run continue.
    pub fn after_region_returns(&self) -> Self {
        let mut mesh = self.clone();
        let from = mesh.main_run().plan.from.clone();
        let lost = |agent: &&mut Agent| agent.region == from;
        mesh.agents.iter_mut().filter(lost).for_each(|agent| agent.crash(NEVER));
        mesh.simulate().expect("it waits for people");
        for key in PEOPLE {
            let approval = Approval {
                key: KeyId::new(key).expect("a name"),
                subject: loss_subject(&mesh.run, &mesh.main_run().plan_hash, &mesh.main_run().loss),
                expires_at: Timestamp::from_millis(NEVER),
                signature: Vec::new(),
                at: Timestamp::default(),
            };
            mesh.apply(&Command::Approve { run: mesh.run.clone(), approval, by: key.to_owned() });
        }
        mesh.simulate().expect("it ends without the lost region");
        assert_eq!(mesh.main_run().state, RunState::Done, "{:#?}", mesh.main_run().timeline);
        let fencing = mesh.cluster.services.values().find_map(|service| service.fence_runs.get(&from));
        mesh.run = fencing.expect("a run closes the region").run.clone();
        mesh.cloud.effects.clear();
        let now = mesh.now;
        mesh.agents.iter_mut().filter(lost).for_each(|agent| (agent.up_at, agent.connected_at) = (now, now));
        mesh
    }

    /// People answer a question of the procedure, as many as it asks for.
    ///
    /// # Panics
    /// When it does not ask this now.
    pub fn approve(&mut self, step: &StepId) {
        let questions = mesh_core::policy::migration::pending_approvals(self.main_run());
        let people = questions.iter().find(|pending| pending.step == step).expect("it is asked").question.people;
        for (key, _) in PEOPLE.into_iter().zip(0..people) {
            let approval = Approval {
                key: KeyId::new(key).expect("a name"),
                subject: step_subject(&self.run, step, &self.main_run().plan_hash),
                expires_at: Timestamp::from_millis(self.now + PAUSE),
                signature: Vec::new(),
                at: Timestamp::default(),
            };
            let reply = self.apply(&Command::Approve { run: self.run.clone(), approval, by: key.to_owned() });
            assert_eq!(reply, Reply::Ok, "{step}");
        }
    }

    pub fn roll_back(&mut self) {
        let (run, by, reason) = (self.run.clone(), "operator".to_owned(), "as the test has it".to_owned());
        self.apply(&Command::Abort { run, by, reason });
    }

    /// The run, and the runs that are steps of it.
    fn runs(&self) -> impl Iterator<Item = &Run> {
        let has_steps_that_are_runs = self.main_run().plan.is_migration();
        self.cluster.runs.values().filter(move |run| has_steps_that_are_runs || run.id == self.run)
    }

    pub fn main_run(&self) -> &Run {
        &self.cluster.runs[&self.run]
    }

    fn apply(&mut self, command: &Command) -> Reply {
        self.cluster.apply(Timestamp::from_millis(self.now), command).reply
    }

    /// Plays until the run has ended or waits for a person, and every call that is in flight has arrived.
    ///
    /// # Errors
    /// A run that never comes to that.
    pub fn simulate(&mut self) -> Result<(), String> {
        self.simulate_with(&mut |_| ())
    }

    /// As [`Mesh::simulate`], for whoever wants to see how it stood before each turn.
    ///
    /// # Errors
    /// As there.
    pub fn simulate_with(&mut self, before: &mut dyn FnMut(&Self)) -> Result<(), String> {
        for _ in 0..TURNS_MAX {
            before(self);
            self.turn();
            self.turns += 1;
            let run = self.main_run();
            // A blocked switchover unfences its old region automatically.
            let rolls_back = engine::switchover_rollback::due(run, Timestamp::from_millis(self.now)).is_some();
            let is_settled = run.state.is_terminal() || (matches!(run.state, RunState::Blocked { .. }) && !rolls_back);
            let asleep = self.agents.iter().any(|agent| agent.up_at != NEVER && !agent.is_running(self.now));
            let is_busy = self.agents.iter().any(|agent| !agent.tasks.is_empty());
            let quiet = is_settled && !asleep && !is_busy && self.late_commands.is_empty();
            let arrives = self.arrivals.iter().map(|arrival| arrival.at).min();
            self.now = match (quiet, arrives) {
                (true, None) => return Ok(()),
                (true, Some(arrives)) => arrives,
                (false, _) => self.next_event_at(),
            };
        }
        Err(format!("no end after {TURNS_MAX} turns, at {} s: {:?}", self.seconds(), self.main_run().state))
    }

    pub const fn seconds(&self) -> u64 {
        (self.now - BEGIN) / SECOND
    }

    fn turn(&mut self) {
        self.deliver_calls();
        self.apply_late_commands();
        self.lead();
        for at in 0..self.agents.len() {
            self.sync_session(at);
            let due: Vec<IntentSeq> =
                self.agents[at].tasks.iter().filter(|(_, work)| work.due <= self.now).map(|(seq, _)| *seq).collect();
            for seq in due {
                if self.agents[at].is_running(self.now) {
                    self.work(at, seq);
                }
            }
        }
        self.abort_if_due();
    }

    fn next_event_at(&self) -> u64 {
        let tasks = self.agents.iter().flat_map(|agent| {
            let wakes = agent.up_at.max(agent.wakes_at);
            agent.tasks.values().map(move |work| work.due.max(wakes)).chain([wakes, agent.connected_at])
        });
        let arrivals = self.arrivals.iter().map(|arrival| arrival.at);
        let late = self.late_commands.iter().map(|(at, _)| *at);
        let heartbeat = self.now - self.now % HEARTBEAT + HEARTBEAT;
        let all = tasks.chain(arrivals).chain(late).chain([self.leader_since, heartbeat]);
        all.filter(|at| *at > self.now).min().unwrap_or(heartbeat)
    }

    // The leader.

    fn view(&self) -> LeaderView {
        let agents = self.agents.iter().filter_map(|agent| {
            let last_seen = Timestamp::from_millis(*self.last_seen.get(&agent.id)?);
            let load = u32::try_from(agent.tasks.len()).unwrap_or(u32::MAX);
            Some((agent.id.clone(), AgentPresence { region: agent.region.clone(), last_seen, load }))
        });
        // The region that a failover leaves stays down.
        let is_planned =
            matches!(self.main_run().plan.kind, PlanKind::Switchover | PlanKind::Reprotect | PlanKind::Procedure);
        let health = if is_planned { HealthStatus::Healthy } else { HealthStatus::Down };
        let healthy = |service: &mesh_core::state::Service| GuardHealth {
            serving: service.manifest.regions.keys().map(|region| (region.clone(), true)).collect(),
            readings: DriftReadings {
                dns: DnsSyncState::InSync(Timestamp::from_millis(self.now)),
                ..DriftReadings::default()
            },
        };
        LeaderView {
            now: Timestamp::from_millis(self.now),
            agents: agents.collect(),
            agent_timeout: SILENCE,
            leader_since: Timestamp::from_millis(self.leader_since),
            active_health: self.cluster.services.keys().map(|id| (id.clone(), health)).collect(),
            health: self.cluster.services.iter().map(|(id, service)| (id.clone(), healthy(service))).collect(),
        }
    }

    fn has_leader(&self) -> bool {
        self.now >= self.leader_since
    }

    fn lead(&mut self) {
        if !self.has_leader() {
            return;
        }
        for agent in self.agents.iter().filter(|agent| agent.is_connected(self.now)) {
            self.last_seen.insert(agent.id.clone(), self.now);
        }
        self.lease();
        for ChildRunRequest { kind, to, by, .. } in
            child_runs::startable(&self.cluster, Timestamp::from_millis(self.now))
        {
            // A refused one is asked for again in the next turn.
            self.request_run(by, |service| match kind == PlanKind::Switchover {
                true => planner::plan_switchover(service, &to).expect("a plan"),
                false => planner::plan_traffic_repair(service).expect("a plan"),
            });
        }
        for command in engine::next(&self.cluster, &self.view()) {
            if let Command::OpenIntent { step, direction, agent, .. } = &command {
                match self.fire_at(step, *direction, FaultPoint::BeforeIntent) {
                    None => {}
                    Some(Recovery::SameLeader) => continue,
                    Some(Recovery::NewLeader) => return self.elect(),
                    Some(Recovery::StaleExecutor) => {
                        self.late_commands.push((self.now + PAUSE, command));
                        return self.elect();
                    }
                }
                let (step, direction, agent) = (step.clone(), *direction, agent.clone());
                let opened = matches!(self.apply(&command), Reply::IntentOpened { .. });
                if let Some(recovery) =
                    opened.then(|| self.fire_at(&step, direction, FaultPoint::AfterIntent)).flatten()
                {
                    let at = self
                        .agents
                        .iter()
                        .position(|candidate| candidate.id == agent)
                        .expect("the engine's agents are these");
                    if recovery == Recovery::StaleExecutor {
                        self.sync_session(at);
                    }
                    self.inject(at, recovery);
                }
                continue;
            }
            self.apply(&command);
        }
    }

    /// Renewals and acknowledgements, then what follows from them.
    fn lease(&mut self) {
        let Some((id, service)) =
            self.cluster.services.iter().find(|(_, candidate)| candidate.manifest.fence.is_leased())
        else {
            return;
        };
        let mono = Duration::from_millis(self.now);
        let now = ClockReading { boottime: mono, monotonic: mono, realtime: mono };
        for agent in self.agents.iter().filter(|agent| agent.is_connected(self.now)) {
            let holder = self.holders.entry(agent.id.clone()).or_default();
            if let Some(update) = self.lease_table.lease_update(id, service, &agent.id, &self.cluster.agents, mono) {
                holder.handle_update(&update, now, now);
            }
            self.lease_table.record_ack(id, &agent.id, holder.ack(now), mono);
        }
        self.lease_table.take_over(self.cluster.services.iter());
        for command in due::due(&self.cluster, &self.view(), &self.lease_table, mono).commands {
            self.apply(&command);
        }
    }

    fn elect(&mut self) {
        self.leader_since = self.now + ELECTION;
        self.lease_table = LeaseTable::elected(Duration::from_millis(self.leader_since));
        self.last_seen.clear();
        for agent in &mut self.agents {
            agent.connected_at = agent.connected_at.max(self.leader_since + 100);
            agent.lose_session();
        }
    }

    fn apply_late_commands(&mut self) {
        let (due, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.late_commands).into_iter().partition(|(at, _)| *at <= self.now);
        self.late_commands = later;
        for (_, command) in due {
            self.apply(&command);
        }
    }

    fn abort_if_due(&mut self) {
        let due = match &self.abort {
            None => false,
            Some(Abort::AfterFault) => self.faults.iter().any(|injected| injected.fired && injected.called),
            Some(Abort::After(step)) => {
                let work = self.main_run().work(step, Direction::Forward);
                work.is_some_and(|work| work.state == mesh_core::state::run::ExecutionState::Done)
            }
        };
        if due && self.has_leader() {
            self.abort = None;
            self.roll_back();
        }
    }

    // Faults.

    fn fire_at(&mut self, step: &StepId, direction: Direction, point: FaultPoint) -> Option<Recovery> {
        if direction == Direction::Forward && !self.reached.contains_key(step) {
            self.reached.insert(step.clone(), self.turns);
        }
        let injected = self
            .faults
            .iter_mut()
            .find(|injected| !injected.fired && injected.fault.point == point && injected.is_at(step, direction))?;
        injected.fired = true;
        Some(injected.fault.recovery)
    }

    fn inject(&mut self, at: usize, recovery: Recovery) {
        match recovery {
            Recovery::SameLeader => self.agents[at].crash(self.now + RESTART),
            Recovery::NewLeader => {
                self.agents[at].crash(self.now + RESTART);
                self.elect();
            }
            Recovery::StaleExecutor => {
                self.agents[at].wakes_at = self.now + PAUSE;
                self.agents[at].connected_at = self.now + PAUSE + 100;
            }
        }
    }

    fn call_outcome(&mut self, job: &Job) -> CallOutcome {
        let injected =
            self.faults.iter_mut().find(|injected| !injected.called && injected.is_at(&job.step, job.direction));
        injected.map_or(CallOutcome::Accepted, |injected| {
            injected.called = true;
            injected.fault.call
        })
    }

    // The agents.

    /// The session: offers come, outcomes go.
    fn sync_session(&mut self, at: usize) {
        if !self.agents[at].is_connected(self.now) || !self.has_leader() {
            return;
        }
        self.agents[at].last_contact = Some(self.now);
        let id = self.agents[at].id.clone();
        let mut assigned: Vec<(RunId, StepId, Direction)> = Vec::new();
        for run in self.runs() {
            let open = run.open_intents().filter(|(_, _, intent)| intent.agent == id);
            assigned.extend(open.map(|(step, direction, _)| (run.id.clone(), step.id.clone(), direction)));
        }
        for (run, step, direction) in assigned {
            let open = self.cluster.runs[&run]
                .work(&step, direction)
                .and_then(mesh_core::state::run::StepExecution::open_intent);
            if let Some(seq) = open.map(|intent| intent.seq).filter(|seq| self.agents[at].journal.contains_key(seq)) {
                self.agents[at].offered.insert(seq);
                continue;
            }
            let job = engine::job(&self.cluster, &run, &step, direction, Timestamp::from_millis(self.now));
            if let Some(job) = job {
                self.agents[at].accept(job, self.now);
            }
        }
        self.report(at);
    }

    fn report(&mut self, at: usize) {
        let ended: Vec<(IntentSeq, Job, Outcome)> = {
            let entries = self.agents[at].journal.iter();
            let outcomes = entries.filter_map(|(seq, entry)| Some((seq, &entry.job, entry.outcome.as_ref()?)));
            outcomes.map(|(seq, job, outcome)| (*seq, job.clone(), outcome.clone())).collect()
        };
        for (seq, job, outcome) in ended {
            let (run, step, direction) = (job.run, job.step, job.direction);
            self.apply(&Command::FinishIntent { run, step, direction, seq, outcome });
            self.agents[at].journal.remove(&seq);
            self.agents[at].settled.insert(seq);
        }
    }

    fn work(&mut self, at: usize, seq: IntentSeq) {
        let now = self.now;
        let (Some(entry), Some(progress)) =
            (self.agents[at].journal.get(&seq).cloned(), self.agents[at].progress(seq, now))
        else {
            self.agents[at].tasks.remove(&seq);
            return;
        };
        if self.agents[at].tasks.get(&seq).is_some_and(|work| work.call_deadline.is_some()) {
            return self.call_ended(at, seq, CallResult::Unknown { reason: "no answer in time".to_owned() });
        }
        let job = entry.job;
        let accepted = progress.accepted.is_some();
        let observation = if let Action::SnsNotify { .. } = job.action {
            let unknown_since = entry.unknown_since.map(Timestamp::from_millis);
            let provider_job = job.for_provider(unknown_since, Some(Timestamp::from_millis(now)));
            self.cloud.observe(&provider_job, accepted, now)
        } else {
            self.cloud.observe(&job, accepted, now)
        };
        let permitted = self.agents[at].permits(seq, now);
        let stale = self.agents[at].is_stale(&job);
        match execute::next(&job, &progress, &observation, permitted) {
            NextAction::Finish(outcome) => self.finish(at, seq, outcome),
            NextAction::Wait(_) | NextAction::Call { .. } if stale => {
                let outcome = execute::abandon(&job, &progress, "a newer one is at work");
                self.finish(at, seq, outcome);
            }
            NextAction::Wait(pause) => {
                let pause = u64::try_from(pause.as_millis()).unwrap_or(SECOND).max(1);
                self.set_due(at, seq, now + pause);
            }
            NextAction::Call { before } => self.call(at, seq, &job, before),
        }
    }

    fn set_due(&mut self, at: usize, seq: IntentSeq, due: u64) {
        if let Some(work) = self.agents[at].tasks.get_mut(&seq) {
            work.due = due;
        }
    }

    fn call(&mut self, at: usize, seq: IntentSeq, job: &Job, before: String) {
        let now = self.now;
        if let Some(entry) = self.agents[at].journal.get_mut(&seq) {
            entry.progress.record_call_started(&before);
            entry.unknown_since.get_or_insert(now);
        }
        match self.fire_at(&job.step, job.direction, FaultPoint::AfterJournal) {
            None => {}
            Some(Recovery::StaleExecutor) => {
                // The agent was paused between its last permit check and the call, so the call is sent when it
                // resumes.
                let call_outcome = self.call_outcome(job);
                let wakes = now + PAUSE;
                self.send(job, before, call_outcome, wakes);
                self.await_timeout(at, seq, wakes + CALL_DEADLINE);
                return self.inject(at, Recovery::StaleExecutor);
            }
            Some(recovery) => return self.inject(at, recovery),
        }
        let call_outcome = self.call_outcome(job);
        let response = self.send(job, before, call_outcome, now);
        if let Some(recovery) = self.fire_at(&job.step, job.direction, FaultPoint::AfterCall) {
            self.await_timeout(at, seq, now + CALL_DEADLINE);
            return self.inject(at, recovery);
        }
        match response {
            Some(result) => self.call_ended(at, seq, result),
            None => self.await_timeout(at, seq, now + CALL_DEADLINE),
        }
    }

    fn await_timeout(&mut self, at: usize, seq: IntentSeq, until: u64) {
        let now = self.now;
        if let Some(work) = self.agents[at].tasks.get_mut(&seq) {
            *work = Work { last_call: Some(now), due: until, call_deadline: Some(until), ..work.clone() };
        }
    }

    /// The answer, if one comes.
    fn send(&mut self, job: &Job, before: String, call_outcome: CallOutcome, at: u64) -> Option<CallResult> {
        let signed = self.now;
        let mut deliver_at = |at| {
            self.arrivals.push(Arrival { at, job: job.clone(), before: before.clone(), signed });
            None
        };
        match call_outcome {
            CallOutcome::Error => Some(CallResult::NotApplied { reason: "throttled".to_owned() }),
            CallOutcome::TimeoutNotApplied => None,
            CallOutcome::TimeoutAppliedLate => deliver_at(signed + lateness(job)),
            CallOutcome::Accepted | CallOutcome::TimeoutApplied if at > signed => deliver_at(at),
            CallOutcome::Accepted => Some(self.cloud.execute(job, &before, signed, signed)),
            CallOutcome::TimeoutApplied => {
                self.cloud.execute(job, &before, signed, signed);
                None
            }
        }
    }

    fn call_ended(&mut self, at: usize, seq: IntentSeq, result: CallResult) {
        let now = self.now;
        let agent = &mut self.agents[at];
        if let Some(entry) = agent.journal.get_mut(&seq) {
            entry.progress.record_call_ended(result);
            entry.unknown_since = entry.unknown_since.filter(|_| entry.progress.maybe_applied);
        }
        if let Some(work) = agent.tasks.get_mut(&seq) {
            *work = Work { last_call: Some(now), due: now + 1, call_deadline: None, ..work.clone() };
        }
    }

    fn finish(&mut self, at: usize, seq: IntentSeq, outcome: Outcome) {
        let agent = &mut self.agents[at];
        agent.tasks.remove(&seq);
        let Some(entry) = agent.journal.get_mut(&seq) else { return };
        let (step, direction) = (entry.job.step.clone(), entry.job.direction);
        let done = outcome.result == OutcomeResult::Done;
        entry.outcome = Some(outcome);
        let fired = if done { self.fire_at(&step, direction, FaultPoint::AfterOutcome) } else { None };
        match fired {
            Some(recovery) => self.inject(at, recovery),
            None => self.sync_session(at),
        }
    }

    fn deliver_calls(&mut self) {
        let (due, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.arrivals).into_iter().partition(|arrival| arrival.at <= self.now);
        self.arrivals = later;
        for Arrival { job, before, signed, .. } in due {
            self.cloud.execute(&job, &before, signed, self.now);
        }
    }
}

fn lateness(job: &Job) -> u64 {
    if matches!(job.action, mesh_core::plan::Action::SnsNotify { .. }) { LATE_NOTIFICATION } else { LATE }
}
