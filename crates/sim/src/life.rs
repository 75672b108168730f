//! What a fleet goes through in months: hosts of agents are replaced and their former names retired, a journal is lost,
//! a second process starts, people keep old plan files and change the length of leases, certificates are denied or
//! stolen, and one day every coordinator is lost and the mesh continues from a backup.
//!
//! All of it is drawn apart from the rest of a seed, which stays as it is.

use mesh_core::auth::Role;
use mesh_core::auth::denied::Holder;
use mesh_core::model::ids::{AgentId, RunId};
use mesh_core::plan::PlanKind;
use mesh_core::state::Command;
use mesh_core::state::run::Cause;

use crate::event::{Event, Who};
use crate::fault::{Fault, Planned};
use crate::mix::Mix;
use crate::net::{Part, Place, around};
use crate::people::deeds::{BOB, CONTROL, START, commit};
use crate::people::{ANN, DAN, Deed, PEOPLE, VIC};
use crate::plant::Bug;
use crate::rng::Rng;
use crate::setting::{AGENTS_PER_REGION, Setting};
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

pub mod identity;
pub mod restore;

/// The generator of what a fleet goes through, among those of one world.
const OF_LIFE: u64 = 1 << 60;
/// Before the faults of the seed are over.
const REST: Micros = 60 * SECOND;
/// A person retires a former name once no lease and no promise of it can last.
const RETIRED_AFTER: Micros = 125 * SECOND;
const ASKED_AGAIN: Micros = 30 * SECOND;
/// At the end of a seed everybody hurries.
const ASKED_SOON: Micros = 10 * SECOND;
/// Agents that a mesh knows if those of a trial were never retired: more than an ask list has room for.
pub const KNOWN: usize = 70;
/// Seconds of a lease, in turn. The difference is what a promise could be too short by.
const TERMS: [u64; 2] = [15, 5];
const RETIRE: &str = "/mesh.v1.Operator/RetireAgent";
const DENY: &str = "/mesh.v1.Operator/DenyIdentity";
const APPLY: &str = "/mesh.v1.Operator/ApplyManifest";
const SURVEY: &str = "/mesh.v1.Operator/Survey";
const ACKNOWLEDGE: &str = "/mesh.v1.Operator/Acknowledge";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Life {
    /// The agents' hosts are replaced, one after the other.
    pub replaced: bool,
    /// Agents start without their journal, and second processes under their names.
    pub strangers: bool,
    /// The mesh knows [`KNOWN`] agents, most of them of a trial that is over.
    pub trial: bool,
    /// Somebody keeps a plan file; then the replica falls behind, and the active region is lost.
    pub plan_files: bool,
    /// The database closes for everybody, too: some of its clients do not pass the proxy. Only an agent can do that.
    pub two_fences: bool,
    /// A second fence closes automatically, later than the first.
    pub slow_fence: bool,
    /// The length of the lease changes again and again.
    pub terms: bool,
    /// Certificates are denied while they are in use.
    pub denials: bool,
    /// Somebody has the key of an agent, and asks the others for promises.
    pub stolen_key: bool,
    /// Clients hold connections to the lease endpoint open, and viewers draft manifests that name any host.
    pub nosy_clients: bool,
    /// All coordinators are lost, and restored from an older backup.
    pub restored: bool,
    /// People move services while all is well, and home again.
    pub planned: bool,
    /// Nobody ever retires the agents of the trial.
    pub forgotten: bool,
    /// The person who gave a region up begins to move the service once more, and thinks better of it.
    pub second_thoughts: bool,
}

#[derive(Clone, Debug)]
pub enum Step {
    KeepPlan,
    UsePlan,
    Retire(AgentId),
    SecondProcess {
        agent: usize,
        copied: bool,
    },
    DenyLeaver,
    LeaverActs,
    DenyAgent,
    /// The host of an agent whose certificate was denied gets another name.
    Rename {
        agent: usize,
        denied: AgentId,
    },
    Forge {
        agent: usize,
    },
    ChangeTerms {
        lease_s: u64,
    },
    Draft,
    BackUp,
    LoseCoordinators,
    Restore,
    NameWriter,
    MoveOnceMore,
    ThinkBetter(RunId),
}

impl Step {
    pub const fn code(&self) -> u64 {
        match self {
            Self::KeepPlan => 0,
            Self::UsePlan => 10,
            Self::Retire(_) => 1,
            Self::SecondProcess { agent, .. } => 0x100 + *agent as u64,
            Self::DenyLeaver => 2,
            Self::LeaverActs => 3,
            Self::DenyAgent => 4,
            Self::Forge { agent } => 0x200 + *agent as u64,
            Self::ChangeTerms { lease_s } => 0x300 + *lease_s,
            Self::Draft => 5,
            Self::BackUp => 6,
            Self::LoseCoordinators => 7,
            Self::Restore => 8,
            Self::NameWriter => 9,
            Self::MoveOnceMore => 11,
            Self::ThinkBetter(_) => 12,
            Self::Rename { agent, .. } => 0x400 + *agent as u64,
        }
    }
}

impl Mix {
    pub fn draw_life(&mut self, rng: &mut Rng) {
        let mut often = |share| rng.per_mille(share);
        let (peopled, leased) = (self.people.is_some(), !self.bare);
        self.life = Life {
            replaced: often(120),
            strangers: often(100),
            trial: often(30),
            plan_files: often(80) && peopled && !self.lost,
            two_fences: often(60) && peopled && leased,
            slow_fence: often(100) && leased,
            terms: often(60) && leased && !self.leases,
            denials: often(100) && peopled,
            stolen_key: often(80) && leased,
            nosy_clients: often(80) && leased,
            restored: often(40) && peopled && leased && !self.lost,
            planned: often(300) && peopled,
            forgotten: false,
            second_thoughts: often(300) && peopled,
        };
        // A last loss has to be followed without people, and with the keys and the history that there were.
        self.finale &= !self.life.two_fences && !self.life.restored;
        self.cold &= !self.life.restored;
    }
}

impl World {
    /// After the faults of the seed are planned, which end at `last`.
    pub fn live(&mut self, last: Micros) {
        let mut rng = Rng::for_stream(self.seed, OF_LIFE);
        let life = self.set.mix.life.clone();
        if life.replaced {
            self.renew_the_fleet(&mut rng, last);
        }
        if life.strangers {
            self.send_strangers(&mut rng, last);
        }
        if life.trial {
            self.reached("the mesh knows seventy agents");
        }
        if life.trial && !(life.forgotten && rng.per_mille(500)) {
            let former = self.set.trial(&self.names);
            for (nth, agent) in (0..).zip(former) {
                self.at(180 * SECOND + nth * SECOND, Event::Life(Step::Retire(agent)));
            }
        }
        if life.plan_files {
            self.lose_after_a_plan(&mut rng, last);
        }
        if life.terms {
            self.change_terms(&mut rng, last);
        }
        if life.denials {
            let denied = rng.between(60 * SECOND, last - REST);
            self.at(denied, Event::Life(Step::DenyLeaver));
            self.at(30 * SECOND, Event::Life(Step::LeaverActs));
            let during = rng.between(60 * SECOND, last - REST);
            self.at(during, Event::Life(Step::DenyAgent));
        }
        if life.stolen_key {
            for _ in 0..rng.between(1, 4) {
                let (at, agent) = (rng.between(30 * SECOND, last), rng.index(self.agents.len()));
                self.at(at, Event::Life(Step::Forge { agent }));
            }
        }
        if life.nosy_clients {
            let from = rng.between(30 * SECOND, last - REST);
            let until = from + rng.between(20, 50) * SECOND;
            self.plan(Planned { fault: Fault::SilentClients(0), from, until });
            self.at(from, Event::Life(Step::Draft));
        }
        if life.restored {
            self.lose_every_coordinator(&mut rng, last);
        }
    }

    pub fn live_step(&mut self, step: Step) {
        match step {
            Step::KeepPlan => self.keep_plan(),
            Step::UsePlan => self.use_plan(),
            Step::Retire(former) => self.retire(former),
            Step::SecondProcess { agent, copied } => self.start_second_process(agent, copied),
            Step::DenyLeaver => self.deny_leaver(),
            Step::LeaverActs => self.leaver_acts(),
            Step::DenyAgent => self.deny_agent(),
            Step::Rename { agent, denied } => self.rename_denied(agent, denied),
            Step::Forge { agent } => self.forge(agent),
            Step::ChangeTerms { lease_s } => self.apply_terms(lease_s),
            Step::Draft => {
                if let Some(leader) = self.leader() {
                    self.ask(VIC, SURVEY, Deed::Survey, leader);
                    self.ask(ANN, SURVEY, Deed::Survey, leader);
                }
            }
            Step::BackUp => self.back_up(),
            Step::LoseCoordinators => self.lose_coordinators(),
            Step::Restore => self.restore(),
            Step::NameWriter => self.name_writer(),
            Step::MoveOnceMore => self.move_once_more(),
            Step::ThinkBetter(run) => {
                if let Some(leader) = self.leader() {
                    let (by, reason) = ("bob".to_owned(), "one move is enough".to_owned());
                    self.ask(BOB, CONTROL, commit(Command::Abort { run, by, reason }), leader);
                }
            }
        }
    }

    /// One host after the other is replaced, as with a new image; with time, all of them more than once.
    fn renew_the_fleet(&mut self, rng: &mut Rng, last: Micros) {
        let mut agent = rng.index(self.agents.len());
        let mut from = rng.between(30, 200) * SECOND;
        loop {
            let until = from + rng.between(2, 30) * SECOND;
            if until + REST > last {
                return;
            }
            self.plan(Planned { fault: Fault::Replaced(agent), from, until });
            agent = (agent + 1) % self.agents.len();
            from = until + rng.between(10, 60) * SECOND;
        }
    }

    fn send_strangers(&mut self, rng: &mut Rng, last: Micros) {
        for _ in 0..rng.between(1, 3) {
            let (agent, from) = (rng.index(self.agents.len()), rng.between(40 * SECOND, last - REST));
            let until = from + rng.between(10, 40) * SECOND;
            self.plan(Planned { fault: Fault::Wiped(agent), from, until });
            let (agent, copied) = (rng.index(self.agents.len()), rng.per_mille(500));
            let at = rng.between(30 * SECOND, last - REST);
            self.at(at, Event::Life(Step::SecondProcess { agent, copied }));
        }
    }

    /// A plan is made while the replica has everything, and used when it has not.
    fn lose_after_a_plan(&mut self, rng: &mut Rng, last: Micros) {
        let kept = rng.between(40, 100) * SECOND;
        let behind = kept + rng.between(2, 20) * SECOND;
        let lost = behind + rng.between(90, 200) * SECOND;
        let until = (lost + rng.between(120, 240) * SECOND).min(last);
        if lost + REST > until {
            return;
        }
        let workload = |region| Place { region, part: Part::Workload };
        let others = 1..self.set.workloads;
        let ways = others.flat_map(|to| [(workload(0), workload(to)), (workload(to), workload(0))]).collect();
        self.at(kept, Event::Life(Step::KeepPlan));
        self.at(lost + 20 * SECOND, Event::Life(Step::UsePlan));
        self.plan(Planned { fault: Fault::Cut(ways), from: behind, until });
        self.plan(Planned { fault: Fault::Cut(around(0, self.set.regions)), from: lost, until });
    }

    /// One agent of the first region sleeps while the lease becomes shorter; then no agent there hears a leader. They ask the
    /// others for promises of different lengths, and those die.
    fn change_terms(&mut self, rng: &mut Rng, last: Micros) {
        let mut at = 60 * SECOND;
        while at + 2 * REST < last {
            let [long, short] = TERMS;
            self.at(at, Event::Life(Step::ChangeTerms { lease_s: long }));
            let asleep = at + 20 * SECOND;
            let awake = asleep + 8 * SECOND;
            self.plan(Planned { fault: Fault::Pause(Who::Agent(0)), from: asleep, until: awake });
            self.at(asleep + SECOND, Event::Life(Step::ChangeTerms { lease_s: short }));
            let alone = awake - 2 * SECOND;
            let until = alone + rng.between(20, 40) * SECOND;
            let agents = Place { region: 0, part: Part::Agents };
            let ways = self.ways_to_coordinators(&[agents]);
            self.plan(Planned { fault: Fault::Cut(ways), from: alone, until });
            for agent in AGENTS_PER_REGION..self.agents.len() {
                let from = awake + rng.between(1_000, 12_000) * MILLI;
                let until = from + rng.between(100, 900) * MILLI;
                self.plan(Planned { fault: Fault::Crash(Who::Agent(agent)), from, until });
            }
            at = until + rng.between(20, 120) * SECOND;
        }
    }

    fn apply_terms(&mut self, lease_s: u64) {
        let Some(leader) = self.leader().filter(|_| !self.heals()) else { return };
        let manifest = Setting { lease_s, ..self.set.clone() }.manifest();
        let service = &self.nodes[leader].fleet.services[&self.names.service];
        let command = Command::ApplyManifest {
            manifest: Box::new(manifest),
            source: format!("{lease_s} s"),
            by: "ann".to_owned(),
            expected_version: service.version,
        };
        self.reached("the length of the lease was changed");
        self.ask(ANN, APPLY, Deed::Commit(Box::new(command)), leader);
    }

    /// The length of a lease, by the manifest that is committed.
    pub fn lease_s(&self) -> u64 {
        match self.set.mix.life.terms {
            true => self.judge.fleet.services[&self.names.service].manifest.fence.length.as_secs(),
            false => self.set.lease_s,
        }
    }

    /// Every agent that is gone is retired, however long that takes: otherwise leases wait for it.
    fn retire(&mut self, former: AgentId) {
        if !self.judge.fleet.agents.contains_key(&former) {
            return;
        }
        if let Some(leader) = self.leader() {
            let command = Command::RetireAgent { agent: former.clone(), by: "ann".to_owned() };
            self.ask(ANN, RETIRE, Deed::Commit(Box::new(command)), leader);
        }
        let again = if self.heals() { ASKED_SOON } else { ASKED_AGAIN };
        self.after(again, Event::Life(Step::Retire(former)));
    }

    fn deny(&mut self, holder: Holder) {
        let Some(leader) = self.leader() else { return };
        let command =
            Command::DenyIdentity { holder, reason: "it is not in safe hands".to_owned(), by: "ann".to_owned() };
        self.ask(ANN, DENY, Deed::Commit(Box::new(command)), leader);
    }

    /// Somebody leaves the company.
    fn deny_leaver(&mut self) {
        let name = PEOPLE[DAN].name;
        if self.heals() || self.judge.denied.contains_key(name) {
            return;
        }
        self.deny(Holder { name: name.to_owned(), role: None });
        self.after(ASKED_AGAIN, Event::Life(Step::DenyLeaver));
    }

    fn leaver_acts(&mut self) {
        if self.heals() {
            return;
        }
        if let Some(leader) = self.leader() {
            let command = Command::Acknowledge { service: self.names.service.clone(), by: PEOPLE[DAN].name.to_owned() };
            self.ask(DAN, ACKNOWLEDGE, Deed::Commit(Box::new(command)), leader);
        }
        self.after(ASKED_AGAIN, Event::Life(Step::LeaverActs));
    }

    /// The certificate of an agent that has a step to carry out, if any has. Later its host gets another name.
    fn deny_agent(&mut self) {
        let busy = (0..self.agents.len()).find(|agent| !self.agents[*agent].works.is_empty());
        let agent = busy.unwrap_or_default();
        if busy.is_some() {
            self.reached("the certificate of an agent was denied during a run");
        }
        let denied = self.names.agents[agent].clone();
        self.deny(Holder::of_role(Role::Agent, &denied));
        self.after(20 * SECOND, Event::Life(Step::Rename { agent, denied }));
    }

    fn rename_denied(&mut self, agent: usize, denied: AgentId) {
        if self.names.agents[agent] != denied {
            return;
        }
        // Whatever has stopped it starts it again.
        if !self.agents[agent].alive {
            return self.after(5 * SECOND, Event::Life(Step::Rename { agent, denied }));
        }
        self.rename_agent(agent);
        self.crash_agent(agent);
        self.empty_disk(agent);
        self.start_agent(agent);
        *self.counts.faults.entry("agent-replaced").or_default() += 1;
    }

    /// With one region given up, a person begins to move the service to a third one.
    fn move_once_more(&mut self) {
        if self.heals() || !self.waits_for_a_region() {
            return;
        }
        self.after(ASKED_SOON, Event::Life(Step::MoveOnceMore));
        let service = self.names.service.clone();
        let active = self.names.region(&self.judge.fleet.services[&service].active);
        let is_third =
            |to: &usize| *to != active && !self.judge.given_up.contains(to) && !self.cloud.servers[*to].primary;
        let third = (0..self.set.workloads).find(is_third);
        let (Some(leader), Some(third)) = (self.leader(), third) else { return };
        if self.judge.fleet.services[&service].current_run.is_none() {
            let (to, kind) = (self.names.regions[third].clone(), PlanKind::Failover);
            let movement = Deed::Move { service, to, kind, approvals: Vec::new(), despite: false };
            self.ask(ANN, START, movement, leader);
        }
    }

    /// A run has begun. Did a person begin it who had better not?
    pub fn think_better(&mut self, run: &RunId, cause: &Cause) {
        let is_asked = matches!(cause, Cause::Asked);
        if self.set.mix.life.second_thoughts && is_asked && self.waits_for_a_region() {
            self.after(1, Event::Life(Step::ThinkBetter(run.clone())));
        }
    }

    /// Is a region given up that nobody has closed yet?
    fn waits_for_a_region(&self) -> bool {
        self.judge.fleet.services[&self.names.service].unclosed().next().is_some()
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
            node.office.forget(agent, former.clone());
        }
        self.after(RETIRED_AFTER, Event::Life(Step::Retire(former)));
    }

    /// Planted bugs: what a leader does not propose though the core says so.
    pub fn withholds(&self, node: usize, command: &Command) -> bool {
        match command {
            Command::NoteLoss { .. } => self.bug(Bug::PlanFileKnowsTheLoss),
            Command::RetireAskLists { .. } => self.bug(Bug::ListsAreKept),
            Command::ProveClosed { region, .. } if self.bug(Bug::GoneAreWaitedFor) => {
                let fleet = &self.nodes[node].fleet;
                let mut agents = fleet.agents.iter().chain(&fleet.retired);
                agents.any(|(id, record)| record.region == *region && self.names.agent(id).is_none())
            }
            _ => false,
        }
    }
}
