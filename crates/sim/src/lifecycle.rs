//! Long-term lifecycle activity: hosts of agents are replaced and their former names retired, a journal is lost, a
//! second process starts, people keep old plan files and change the length of leases, certificates are denied or
//! stolen, and one day every coordinator is lost and the mesh continues from a backup.
//!
//! All of it is drawn apart from the rest of a seed, which stays as it is.

use mesh_core::auth::AccessRole;
use mesh_core::auth::denied::Principal;
use mesh_core::model::ids::{AgentId, RunId};
use mesh_core::plan::PlanKind;
use mesh_core::state::Command;
use mesh_core::state::run::RunCause;

use crate::config::{AGENTS_PER_REGION, SimConfig};
use crate::event::{Event, Process};
use crate::fault::{Fault, ScheduledFault};
use crate::features::Features;
use crate::net::{Component, Endpoint, region_links};
use crate::people::actions::{BOB, CONTROL, START, commit};
use crate::people::{ANN, DAN, OperatorAction, PEOPLE, VIC};
use crate::plant::Bug;
use crate::rng::Rng;
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

pub mod identity;
pub mod restore;

/// The generator of long-term lifecycle activity, among those of one world.
const LIFECYCLE_STREAM: u64 = 1 << 60;
/// Before the faults of the seed are over.
const END_MARGIN: Micros = 60 * SECOND;
/// A person retires a former name once no lease and no promise of it can last.
const RETIRED_AFTER: Micros = 125 * SECOND;
const RETRY_INTERVAL: Micros = 30 * SECOND;
/// At the end of a seed everybody hurries.
const FAST_RETRY_INTERVAL: Micros = 10 * SECOND;
/// Agents that a mesh knows if those of a trial were never retired: more than a lease peer list has room for.
pub const REGISTERED_AGENTS: usize = 70;
/// Seconds of a lease, in turn. The difference is what a promise could be too short by.
const LEASE_LENGTHS_S: [u64; 2] = [15, 5];
const RETIRE: &str = "/mesh.v1.Operator/RetireAgent";
const DENY: &str = "/mesh.v1.Operator/DenyIdentity";
const APPLY: &str = "/mesh.v1.Operator/ApplyManifest";
const DIAGNOSE: &str = "/mesh.v1.Operator/Diagnose";
const ACKNOWLEDGE: &str = "/mesh.v1.Operator/Acknowledge";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lifecycle {
    /// The agents' hosts are replaced, one after the other.
    pub host_replacement: bool,
    /// Agents start without their journal, and second processes under their names.
    pub impostors: bool,
    /// The mesh knows [`REGISTERED_AGENTS`] agents, most of them of a trial that is over.
    pub stale_agents: bool,
    /// Somebody keeps a plan file; then the replica falls behind, and the active region is lost.
    pub plan_files: bool,
    /// The database closes for everybody, too: some of its clients do not pass the proxy. Only an agent can do that.
    pub two_fences: bool,
    /// A second fence closes automatically, later than the first.
    pub slow_fence: bool,
    /// The length of the lease changes again and again.
    pub lease_changes: bool,
    /// Certificates are denied while they are in use.
    pub denials: bool,
    /// Somebody has the key of an agent, and asks the others for promises.
    pub stolen_key: bool,
    /// Clients hold connections to the lease endpoint open, and viewers draft manifests that name any host.
    pub abusive_clients: bool,
    /// All coordinators are lost, and restored from an older backup.
    pub restored: bool,
    /// Operators switch healthy services over, and fail them back.
    pub switchovers: bool,
    /// Nobody ever retires the agents of the trial.
    pub never_retired: bool,
    /// After a data-loss approval, an operator starts a second move and aborts it.
    pub aborted_second_move: bool,
}

#[derive(Clone, Debug)]
pub enum LifecycleEvent {
    SavePlan,
    RunSavedPlan,
    Retire(AgentId),
    SecondProcess {
        agent: usize,
        copied: bool,
    },
    DenyExEmployee,
    ExEmployeeRequest,
    DenyAgent,
    /// The host of an agent whose certificate was denied gets another name.
    Rename {
        agent: usize,
        denied: AgentId,
    },
    Forge {
        agent: usize,
    },
    ChangeLeaseLength {
        lease_s: u64,
    },
    DiagnoseDraft,
    BackUp,
    LoseCoordinators,
    Restore,
    DeclareWriter,
    StartSecondMove,
    AbortSecondMove(RunId),
}

impl LifecycleEvent {
    pub const fn code(&self) -> u64 {
        match self {
            Self::SavePlan => 0,
            Self::RunSavedPlan => 10,
            Self::Retire(_) => 1,
            Self::SecondProcess { agent, .. } => 0x100 + *agent as u64,
            Self::DenyExEmployee => 2,
            Self::ExEmployeeRequest => 3,
            Self::DenyAgent => 4,
            Self::Forge { agent } => 0x200 + *agent as u64,
            Self::ChangeLeaseLength { lease_s } => 0x300 + *lease_s,
            Self::DiagnoseDraft => 5,
            Self::BackUp => 6,
            Self::LoseCoordinators => 7,
            Self::Restore => 8,
            Self::DeclareWriter => 9,
            Self::StartSecondMove => 11,
            Self::AbortSecondMove(_) => 12,
            Self::Rename { agent, .. } => 0x400 + *agent as u64,
        }
    }
}

impl Features {
    pub fn sample_lifecycle(&mut self, rng: &mut Rng) {
        let mut chance = |share| rng.per_mille(share);
        let (has_people, leased) = (self.people.is_some(), !self.no_lease_fence);
        self.lifecycle = Lifecycle {
            host_replacement: chance(120),
            impostors: chance(100),
            stale_agents: chance(30),
            plan_files: chance(80) && has_people && !self.region_outage,
            two_fences: chance(60) && has_people && leased,
            slow_fence: chance(100) && leased,
            lease_changes: chance(60) && leased && !self.lease_faults,
            denials: chance(100) && has_people,
            stolen_key: chance(80) && leased,
            abusive_clients: chance(80) && leased,
            restored: chance(40) && has_people && leased && !self.region_outage,
            switchovers: chance(300) && has_people,
            never_retired: false,
            aborted_second_move: chance(300) && has_people,
        };
        // A last loss has to be followed without people, and with the keys and the history that there were.
        self.final_outage &= !self.lifecycle.two_fences && !self.lifecycle.restored;
        self.cold_start &= !self.lifecycle.restored;
    }
}

impl World {
    /// After the faults of the seed are planned, which end at `last`.
    pub fn schedule_lifecycle(&mut self, faults_end: Micros) {
        let mut rng = Rng::for_stream(self.seed, LIFECYCLE_STREAM);
        let lifecycle = self.config.features.lifecycle.clone();
        if lifecycle.host_replacement {
            self.schedule_host_replacements(&mut rng, faults_end);
        }
        if lifecycle.impostors {
            self.schedule_impostors(&mut rng, faults_end);
        }
        if lifecycle.stale_agents {
            self.record_coverage("the mesh knows seventy agents");
        }
        if lifecycle.stale_agents && !(lifecycle.never_retired && rng.per_mille(500)) {
            let former = self.config.stale_agents(&self.names);
            for (index, agent) in (0..).zip(former) {
                self.at(180 * SECOND + index * SECOND, Event::Lifecycle(LifecycleEvent::Retire(agent)));
            }
        }
        if lifecycle.plan_files {
            self.schedule_stale_plan(&mut rng, faults_end);
        }
        if lifecycle.lease_changes {
            self.schedule_lease_changes(&mut rng, faults_end);
        }
        if lifecycle.denials {
            let denied = rng.between(60 * SECOND, faults_end - END_MARGIN);
            self.at(denied, Event::Lifecycle(LifecycleEvent::DenyExEmployee));
            self.at(30 * SECOND, Event::Lifecycle(LifecycleEvent::ExEmployeeRequest));
            let during = rng.between(60 * SECOND, faults_end - END_MARGIN);
            self.at(during, Event::Lifecycle(LifecycleEvent::DenyAgent));
        }
        if lifecycle.stolen_key {
            for _ in 0..rng.between(1, 4) {
                let (at, agent) = (rng.between(30 * SECOND, faults_end), rng.index(self.agents.len()));
                self.at(at, Event::Lifecycle(LifecycleEvent::Forge { agent }));
            }
        }
        if lifecycle.abusive_clients {
            let from = rng.between(30 * SECOND, faults_end - END_MARGIN);
            let until = from + rng.between(20, 50) * SECOND;
            self.schedule_fault(ScheduledFault { fault: Fault::SilentClients(0), from, until });
            self.at(from, Event::Lifecycle(LifecycleEvent::DiagnoseDraft));
        }
        if lifecycle.restored {
            self.schedule_restore(&mut rng, faults_end);
        }
    }

    pub fn handle_lifecycle_event(&mut self, step: LifecycleEvent) {
        match step {
            LifecycleEvent::SavePlan => self.save_plan(),
            LifecycleEvent::RunSavedPlan => self.run_saved_plan(),
            LifecycleEvent::Retire(former) => self.retire(former),
            LifecycleEvent::SecondProcess { agent, copied } => self.start_second_process(agent, copied),
            LifecycleEvent::DenyExEmployee => self.deny_ex_employee(),
            LifecycleEvent::ExEmployeeRequest => self.send_ex_employee_request(),
            LifecycleEvent::DenyAgent => self.deny_agent(),
            LifecycleEvent::Rename { agent, denied } => self.rename_denied(agent, denied),
            LifecycleEvent::Forge { agent } => self.forge_promise_request(agent),
            LifecycleEvent::ChangeLeaseLength { lease_s } => self.apply_lease_length(lease_s),
            LifecycleEvent::DiagnoseDraft => {
                if let Some(leader) = self.leader() {
                    self.send_request(VIC, DIAGNOSE, OperatorAction::Diagnose, leader);
                    self.send_request(ANN, DIAGNOSE, OperatorAction::Diagnose, leader);
                }
            }
            LifecycleEvent::BackUp => self.back_up(),
            LifecycleEvent::LoseCoordinators => self.lose_coordinators(),
            LifecycleEvent::Restore => self.restore(),
            LifecycleEvent::DeclareWriter => self.declare_writer(),
            LifecycleEvent::StartSecondMove => self.start_second_move(),
            LifecycleEvent::AbortSecondMove(run) => {
                if let Some(leader) = self.leader() {
                    let (by, reason) = ("bob".to_owned(), "one move is enough".to_owned());
                    self.send_request(BOB, CONTROL, commit(Command::Abort { run, by, reason }), leader);
                }
            }
        }
    }

    /// One host after the other is replaced, as with a new image; with time, all of them more than once.
    fn schedule_host_replacements(&mut self, rng: &mut Rng, faults_end: Micros) {
        let mut agent = rng.index(self.agents.len());
        let mut from = rng.between(30, 200) * SECOND;
        loop {
            let until = from + rng.between(2, 30) * SECOND;
            if until + END_MARGIN > faults_end {
                return;
            }
            self.schedule_fault(ScheduledFault { fault: Fault::Replaced(agent), from, until });
            agent = (agent + 1) % self.agents.len();
            from = until + rng.between(10, 60) * SECOND;
        }
    }

    fn schedule_impostors(&mut self, rng: &mut Rng, faults_end: Micros) {
        for _ in 0..rng.between(1, 3) {
            let (agent, from) = (rng.index(self.agents.len()), rng.between(40 * SECOND, faults_end - END_MARGIN));
            let until = from + rng.between(10, 40) * SECOND;
            self.schedule_fault(ScheduledFault { fault: Fault::Wiped(agent), from, until });
            let (agent, copied) = (rng.index(self.agents.len()), rng.per_mille(500));
            let at = rng.between(30 * SECOND, faults_end - END_MARGIN);
            self.at(at, Event::Lifecycle(LifecycleEvent::SecondProcess { agent, copied }));
        }
    }

    /// A plan is made while the replica has everything, and used when it has not.
    fn schedule_stale_plan(&mut self, rng: &mut Rng, faults_end: Micros) {
        let saved_at = rng.between(40, 100) * SECOND;
        let behind = saved_at + rng.between(2, 20) * SECOND;
        let lost = behind + rng.between(90, 200) * SECOND;
        let until = (lost + rng.between(120, 240) * SECOND).min(faults_end);
        if lost + END_MARGIN > until {
            return;
        }
        let workload = |region| Endpoint { region, component: Component::Workload };
        let others = 1..self.config.workloads;
        let links = others.flat_map(|to| [(workload(0), workload(to)), (workload(to), workload(0))]).collect();
        self.at(saved_at, Event::Lifecycle(LifecycleEvent::SavePlan));
        self.at(lost + 20 * SECOND, Event::Lifecycle(LifecycleEvent::RunSavedPlan));
        self.schedule_fault(ScheduledFault { fault: Fault::Cut(links), from: behind, until });
        self.schedule_fault(ScheduledFault {
            fault: Fault::Cut(region_links(0, self.config.regions)),
            from: lost,
            until,
        });
    }

    /// One agent of the first region sleeps while the lease becomes shorter; then no agent there reaches a leader. They
    /// ask the others for promises of different lengths, and those die.
    fn schedule_lease_changes(&mut self, rng: &mut Rng, faults_end: Micros) {
        let mut at = 60 * SECOND;
        while at + 2 * END_MARGIN < faults_end {
            let [long, short] = LEASE_LENGTHS_S;
            self.at(at, Event::Lifecycle(LifecycleEvent::ChangeLeaseLength { lease_s: long }));
            let asleep = at + 20 * SECOND;
            let awake = asleep + 8 * SECOND;
            self.schedule_fault(ScheduledFault { fault: Fault::Pause(Process::Agent(0)), from: asleep, until: awake });
            self.at(asleep + SECOND, Event::Lifecycle(LifecycleEvent::ChangeLeaseLength { lease_s: short }));
            let isolated_at = awake - 2 * SECOND;
            let until = isolated_at + rng.between(20, 40) * SECOND;
            let agents = Endpoint { region: 0, component: Component::Agents };
            let links = self.links_to_coordinators(&[agents]);
            self.schedule_fault(ScheduledFault { fault: Fault::Cut(links), from: isolated_at, until });
            for agent in AGENTS_PER_REGION..self.agents.len() {
                let from = awake + rng.between(1_000, 12_000) * MILLI;
                let until = from + rng.between(100, 900) * MILLI;
                self.schedule_fault(ScheduledFault { fault: Fault::Crash(Process::Agent(agent)), from, until });
            }
            at = until + rng.between(20, 120) * SECOND;
        }
    }

    fn apply_lease_length(&mut self, lease_s: u64) {
        let Some(leader) = self.leader().filter(|_| !self.is_healing()) else { return };
        let manifest = SimConfig { lease_s, ..self.config.clone() }.manifest();
        let service = &self.nodes[leader].cluster.services[&self.names.service];
        let command = Command::ApplyManifest {
            manifest: Box::new(manifest),
            source: format!("{lease_s} s"),
            by: "ann".to_owned(),
            expected_version: service.version,
        };
        self.record_coverage("the length of the lease was changed");
        self.send_request(ANN, APPLY, OperatorAction::Commit(Box::new(command)), leader);
    }

    /// The length of a lease, by the manifest that is committed.
    pub fn lease_s(&self) -> u64 {
        match self.config.features.lifecycle.lease_changes {
            true => self.checker.cluster.services[&self.names.service].manifest.fence.length.as_secs(),
            false => self.config.lease_s,
        }
    }

    /// Every agent that is gone is retired, however long that takes: otherwise leases wait for it.
    fn retire(&mut self, former: AgentId) {
        if !self.checker.cluster.agents.contains_key(&former) {
            return;
        }
        if let Some(leader) = self.leader() {
            let command = Command::RetireAgent { agent: former.clone(), by: "ann".to_owned() };
            self.send_request(ANN, RETIRE, OperatorAction::Commit(Box::new(command)), leader);
        }
        let delay = if self.is_healing() { FAST_RETRY_INTERVAL } else { RETRY_INTERVAL };
        self.after(delay, Event::Lifecycle(LifecycleEvent::Retire(former)));
    }

    fn deny(&mut self, principal: Principal) {
        let Some(leader) = self.leader() else { return };
        let command =
            Command::DenyIdentity { principal, reason: "it is not in safe hands".to_owned(), by: "ann".to_owned() };
        self.send_request(ANN, DENY, OperatorAction::Commit(Box::new(command)), leader);
    }

    /// Somebody leaves the company.
    fn deny_ex_employee(&mut self) {
        let name = PEOPLE[DAN].name;
        if self.is_healing() || self.checker.denied.contains_key(name) {
            return;
        }
        self.deny(Principal { name: name.to_owned(), role: None });
        self.after(RETRY_INTERVAL, Event::Lifecycle(LifecycleEvent::DenyExEmployee));
    }

    fn send_ex_employee_request(&mut self) {
        if self.is_healing() {
            return;
        }
        if let Some(leader) = self.leader() {
            let command = Command::Acknowledge { service: self.names.service.clone(), by: PEOPLE[DAN].name.to_owned() };
            self.send_request(DAN, ACKNOWLEDGE, OperatorAction::Commit(Box::new(command)), leader);
        }
        self.after(RETRY_INTERVAL, Event::Lifecycle(LifecycleEvent::ExEmployeeRequest));
    }

    /// The certificate of an agent that has a step to carry out, if any has. Later its host gets another name.
    fn deny_agent(&mut self) {
        let busy = (0..self.agents.len()).find(|agent| !self.agents[*agent].tasks.is_empty());
        let agent = busy.unwrap_or_default();
        if busy.is_some() {
            self.record_coverage("the certificate of an agent was denied during a run");
        }
        let denied = self.names.agents[agent].clone();
        self.deny(Principal::with_role(AccessRole::Agent, &denied));
        self.after(20 * SECOND, Event::Lifecycle(LifecycleEvent::Rename { agent, denied }));
    }

    fn rename_denied(&mut self, agent: usize, denied: AgentId) {
        if self.names.agents[agent] != denied {
            return;
        }
        // Whatever has stopped it starts it again.
        if !self.agents[agent].alive {
            return self.after(5 * SECOND, Event::Lifecycle(LifecycleEvent::Rename { agent, denied }));
        }
        self.rename_agent(agent);
        self.crash_agent(agent);
        self.wipe_disk(agent);
        self.start_agent(agent);
        *self.counts.faults.entry("agent-replaced").or_default() += 1;
    }

    /// With one region given up, a person begins to move the service to a third one.
    fn start_second_move(&mut self) {
        if self.is_healing() || !self.has_unfenced_region() {
            return;
        }
        self.after(FAST_RETRY_INTERVAL, Event::Lifecycle(LifecycleEvent::StartSecondMove));
        let service = self.names.service.clone();
        let active = self.names.region(&self.checker.cluster.services[&service].active);
        let is_third =
            |to: &usize| *to != active && !self.checker.loss_approved.contains(to) && !self.cloud.servers[*to].primary;
        let third = (0..self.config.workloads).find(is_third);
        let (Some(leader), Some(third)) = (self.leader(), third) else { return };
        if self.checker.cluster.services[&service].current_run.is_none() {
            let (to, kind) = (self.names.regions[third].clone(), PlanKind::Failover);
            let action = OperatorAction::Move { service, to, kind, approvals: Vec::new(), override_freeze: false };
            self.send_request(ANN, START, action, leader);
        }
    }

    /// Schedules the abort of a run that an operator started by mistake.
    pub fn schedule_abort(&mut self, run: &RunId, cause: &RunCause) {
        let is_manual = matches!(cause, RunCause::Manual);
        if self.config.features.lifecycle.aborted_second_move && is_manual && self.has_unfenced_region() {
            self.after(1, Event::Lifecycle(LifecycleEvent::AbortSecondMove(run.clone())));
        }
    }

    /// Is a region given up that nobody has fenced yet?
    fn has_unfenced_region(&self) -> bool {
        self.checker.cluster.services[&self.names.service].unfenced_regions().next().is_some()
    }

    /// The host of an agent is another one from here on: its former name counts as gone from now on.
    pub fn rename_agent(&mut self, agent: usize) {
        let former = self.names.agents[agent].clone();
        // `us-east-1-a`, `us-east-1-a.1`, `us-east-1-a.2`: their order stays.
        let (first, times) = former.as_str().split_once('.').unwrap_or((former.as_str(), "0"));
        let times = times.parse::<u32>().unwrap_or_default() + 1;
        let name = AgentId::new(format!("{first}.{times}")).expect("a name");
        self.names.agents[agent] = name;
        for node in &mut self.nodes {
            node.leader_state.forget(agent, former.clone());
        }
        self.after(RETIRED_AFTER, Event::Lifecycle(LifecycleEvent::Retire(former)));
    }

    /// Planted bugs: what a leader does not propose though the core reports it.
    pub fn withholds(&self, node: usize, command: &Command) -> bool {
        match command {
            Command::RecordLoss { .. } => self.bug(Bug::PlanFileKnowsTheLoss),
            Command::RetireLeasePeers { .. } => self.bug(Bug::ListsAreKept),
            Command::ProveFenced { region, .. } if self.bug(Bug::GoneAreWaitedFor) => {
                let cluster = &self.nodes[node].cluster;
                let mut agents = cluster.agents.iter().chain(&cluster.retired);
                agents.any(|(id, record)| record.region == *region && self.names.agent(id).is_none())
            }
            _ => false,
        }
    }
}
