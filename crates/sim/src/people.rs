//! People: they look at a coordinator's state, ask for something by the RPC that is for it, and wait for the answer.
//! What a coordinator does with it is modelled after `coordinator/src/operator`: the role is asked for, a node that does not
//! lead passes it on once, the leader asks a quorum before it answers, and a pause is answered once nobody calls any more.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_core::agent::gate::PERMIT_FOR;
use mesh_core::auth::{self, Role};
use mesh_core::health::loss;
use mesh_core::model::ids::{KeyId, RegionId, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{Direction, Plan, PlanKind};
use mesh_core::policy::safety;
use mesh_core::state::run::{Approval, Cause, Run};
use mesh_core::state::{Applied, Command, Fleet, Reply, Service};
use mesh_core::{health, planner};

use crate::consensus::{Role as Office, coordinator};
use crate::coordinator::running;
use crate::event::{Event, Heard};
use crate::plant::Bug;
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

pub mod deeds;

pub use deeds::{ANN, DAN, VIC};

/// How long a pause waits for the agents to confirm it.
const HALT_WITHIN: Micros = 3 * SECOND;
/// A person gives up after this long without an answer.
const PATIENCE: Micros = 30 * SECOND;
const APPLY: &str = "/mesh.v1.Operator/ApplyManifest";
/// From a person to any coordinator, one way.
const FAR: Micros = 40 * MILLI;

/// One who asks, what their certificate says, and whose keys they hold.
#[derive(Clone, Copy, Debug)]
pub struct Person {
    pub name: &'static str,
    pub role: Role,
    pub keys: &'static [&'static str],
}

pub const PEOPLE: [Person; 6] = [
    Person { name: "ann", role: Role::Admin, keys: &["ann-1", "ann-2"] },
    Person { name: "bob", role: Role::Admin, keys: &["bob-1"] },
    Person { name: "cyd", role: Role::Approver, keys: &["cyd-1"] },
    Person { name: "vic", role: Role::Viewer, keys: &[] },
    // Has a certificate, and signs in others' names.
    Person { name: "mal", role: Role::Approver, keys: &["mal-1"] },
    // Leaves the company, and keeps the certificate.
    Person { name: "dan", role: Role::Admin, keys: &[] },
];

#[derive(Clone, Debug)]
pub enum Deed {
    Commit(Box<Command>),
    Move {
        service: ServiceId,
        to: RegionId,
        kind: PlanKind,
        approvals: Vec<Approval>,
        despite: bool,
    },
    Read {
        stale: bool,
    },
    /// Agents look at what a draft names.
    Survey,
    Abuse,
}

#[derive(Clone, Debug)]
pub struct Asking {
    pub id: u64,
    pub person: usize,
    pub path: &'static str,
    pub deed: Deed,
    passed_on: bool,
}

/// The answer to a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sight {
    /// Entries that the answer reflects.
    pub index: usize,
    pub digest: u64,
    pub stale: bool,
}

#[derive(Clone, Debug)]
pub enum Step {
    Act,
    Arrive { node: usize, epoch: u32, asking: Asking },
    Confirmed { node: usize, epoch: u32, term: u64, asking: Asking },
    HaltOver { node: usize, epoch: u32, id: u64 },
    Answered { id: u64, sight: Option<Sight> },
}

impl Step {
    pub const fn node(&self) -> Option<usize> {
        match self {
            Self::Arrive { node, .. } | Self::Confirmed { node, .. } | Self::HaltOver { node, .. } => Some(*node),
            Self::Act | Self::Answered { .. } => None,
        }
    }

    /// Moving a service reads the agents' reports; all other requests involve only people and coordinators.
    pub fn relies_on_agents(&self) -> bool {
        match self {
            Self::Confirmed { asking, .. } => !matches!(asking.deed, Deed::Read { .. } | Deed::Abuse),
            Self::Act | Self::Arrive { .. } | Self::HaltOver { .. } | Self::Answered { .. } => false,
        }
    }

    pub const fn code(&self) -> u64 {
        match self {
            Self::Act => 0,
            Self::Arrive { node, asking, .. } => 0x10_0000 + asking.id * 8 + *node as u64,
            Self::Confirmed { node, asking, .. } => 0x20_0000 + asking.id * 8 + *node as u64,
            Self::HaltOver { id, .. } => 0x30_0000 + *id,
            Self::Answered { id, .. } => 0x40_0000 + *id,
        }
    }
}

/// A pause or a freeze that is committed, and who may still call.
struct Halting {
    node: usize,
    runs: Vec<RunId>,
    /// Until when, by the leader's steady clock.
    missing: BTreeMap<(usize, RunId), Duration>,
    asking: Asking,
    index: usize,
}

#[derive(Default)]
pub struct People {
    asked: u64,
    /// Since when, and the newest entry that any earlier answer reflected.
    waiting: BTreeMap<u64, (Micros, usize)>,
    halting: BTreeMap<u64, Halting>,
    /// The newest entry that any answer reflected.
    informed: usize,
    /// How many of those that were asked for were answered.
    pub answered: u64,
    /// A plan file that somebody keeps.
    pub kept: Option<Plan>,
}

impl People {
    /// The mesh continues from an older history: answers about later entries no longer count.
    pub fn start_over(&mut self, entries: usize) {
        self.waiting.clear();
        self.halting.clear();
        (self.informed, self.kept) = (entries, None);
    }
}

impl World {
    pub fn gather_people(&mut self) {
        if let Some(every) = self.set.mix.people {
            let first = 10 * SECOND + self.rng.below(every);
            self.after(first, Event::People(Box::new(Step::Act)));
        }
    }

    pub fn people_step(&mut self, step: Step) {
        match step {
            Step::Act => self.act(),
            Step::Arrive { node, epoch, asking } => self.hear_person(node, epoch, asking),
            Step::Confirmed { node, epoch, term, asking } => self.serve_person(node, epoch, term, asking),
            Step::HaltOver { node, epoch, id } => {
                if self.nodes[node].epoch == epoch {
                    self.answer_halt(id);
                }
            }
            Step::Answered { id, sight } => self.tell_person(id, sight),
        }
    }

    fn act(&mut self) {
        let Some(every) = self.set.mix.people else { return };
        // While it heals, people look after what they have stopped.
        let every = if self.heals() { every.min(8 * SECOND) } else { every };
        let pause = every / 4 + self.rng.below(every * 3 / 2);
        self.after(pause, Event::People(Box::new(Step::Act)));
        let now = self.now;
        self.people.waiting.retain(|_, (since, _)| now - *since < PATIENCE);
        if self.now > self.left_alone_from() {
            return;
        }
        let alive: Vec<usize> = (0..self.nodes.len()).filter(|node| self.nodes[*node].runs()).collect();
        if alive.is_empty() {
            return;
        }
        let node = alive[self.rng.index(alive.len())];
        if let Some((person, path, deed)) = self.some_deed(node) {
            self.ask(person, path, deed, node);
        }
    }

    pub fn ask(&mut self, person: usize, path: &'static str, deed: Deed, node: usize) {
        self.people.asked += 1;
        let id = self.people.asked;
        let (now, informed) = (self.now, self.people.informed);
        self.people.waiting.insert(id, (now, informed));
        let epoch = self.nodes[node].epoch;
        let asking = Asking { id, person, path, deed, passed_on: false };
        self.after(FAR, Event::People(Box::new(Step::Arrive { node, epoch, asking })));
    }

    fn hear_person(&mut self, node: usize, epoch: u32, asking: Asking) {
        if !self.nodes[node].alive || self.nodes[node].epoch != epoch {
            return;
        }
        let Person { name, role, .. } = PEOPLE[asking.person];
        if self.refuses(node, role, name) {
            self.reached("a denied certificate was refused");
            return self.answer_person(asking.id, None);
        }
        let allowed = auth::is_allowed(role, asking.path) || self.bug(Bug::NobodyAsksForRoles);
        self.judge_request(&asking, allowed);
        if !allowed {
            return self.answer_person(asking.id, None);
        }
        if let Deed::Read { stale: true } = asking.deed {
            let sight = self.sight(node, !self.bug(Bug::StaleReadSaysNothing));
            return self.answer_person(asking.id, Some(sight));
        }
        if self.nodes[node].role != Office::Leader {
            self.pass_on(node, asking);
            return;
        }
        let mut rng = self.rng.split();
        if let Some(took) = self.read_index(node, &mut rng) {
            let (epoch, term) = (self.nodes[node].epoch, self.nodes[node].term);
            self.after(took, Event::People(Box::new(Step::Confirmed { node, epoch, term, asking })));
        }
    }

    fn pass_on(&mut self, node: usize, asking: Asking) {
        if let Deed::Read { stale: false } = asking.deed
            && self.bug(Bug::FollowerReads)
        {
            let sight = self.sight(node, false);
            return self.answer_person(asking.id, Some(sight));
        }
        let leader = self.nodes[node].leader.filter(|leader| *leader != node && !asking.passed_on);
        let Some(leader) = leader else { return };
        if !self.net.joined(coordinator(node), coordinator(leader)) {
            return;
        }
        let delay = self.net.delay(coordinator(node), coordinator(leader), &mut self.rng);
        let epoch = self.nodes[leader].epoch;
        let asking = Asking { passed_on: true, ..asking };
        self.after(delay, Event::People(Box::new(Step::Arrive { node: leader, epoch, asking })));
    }

    /// A quorum has answered that this node leads.
    fn serve_person(&mut self, node: usize, epoch: u32, term: u64, asking: Asking) {
        let it = &self.nodes[node];
        if it.epoch != epoch || it.term != term || it.role != Office::Leader {
            return;
        }
        self.judge_denied(node, PEOPLE[asking.person].name);
        let command = match asking.deed.clone() {
            Deed::Survey => {
                let may_apply = auth::is_allowed(PEOPLE[asking.person].role, APPLY) || self.bug(Bug::ViewersProbe);
                self.reached("a viewer drafted a manifest");
                self.judge_survey(asking.person, may_apply);
                return self.answer_person(asking.id, None);
            }
            Deed::Commit(command) if !self.may_retire(node, &command) => return self.answer_person(asking.id, None),
            Deed::Read { .. } => {
                let sight = self.sight(node, false);
                return self.answer_person(asking.id, Some(sight));
            }
            Deed::Abuse => return self.answer_person(asking.id, None),
            Deed::Commit(command) => Some(*command),
            Deed::Move { service, to, kind, approvals, despite } => {
                self.planned(node, asking.person, &service, &to, kind, approvals, despite)
            }
        };
        let Some(mut command) = command.filter(|command| self.signatures_hold(node, command)) else {
            return self.answer_person(asking.id, None);
        };
        if let (Command::Approve { run, approval, .. }, true) = (&mut command, self.bug(Bug::AnyPlanApproved))
            && let Some(run) = self.nodes[node].fleet.runs.get(run)
        {
            let other = mesh_core::model::ids::Hash32([9; 32]).to_string();
            approval.subject = approval.subject.replace(&other, &run.plan_hash.to_string());
        }
        let index = self.propose(node, Some(command));
        self.strike_leader_of_person(node);
        if self.bug(Bug::AnsweredBeforeCommit) {
            let sight = Sight { index, digest: 0, stale: false };
            self.answer_person(asking.id, Some(sight));
        }
        self.nodes[node].office.asked.insert(index, asking);
    }

    /// What `meshctl failover`, `switchover`, `service reprotect` start: a plan that the leader makes of its state and evidence.
    #[expect(clippy::too_many_arguments, reason = "a request's fields")]
    fn planned(
        &self,
        node: usize,
        person: usize,
        service: &ServiceId,
        to: &RegionId,
        kind: PlanKind,
        approvals: Vec<Approval>,
        despite: bool,
    ) -> Option<Command> {
        let led_since = self.nodes[node].office.led_since?;
        let fleet = &self.nodes[node].fleet;
        let known = &fleet.services[service];
        let evidence = self.evidence(node, fleet.now.max(led_since), led_since);
        let seen = planner::Evidence::of(known, &evidence);
        let verdicts = health::assess(known, &evidence);
        let active = verdicts.get(&known.active).map(|active| active.verdict);
        planner::advice(kind, service, &known.active, to, active).ok()?;
        let plan = match kind {
            PlanKind::Failover => planner::plan_failover(known, to, &seen),
            PlanKind::Switchover => planner::plan_switchover(known, to),
            PlanKind::Rejoin => planner::plan_rejoin(known, to),
            PlanKind::Protect => planner::plan_protect(known, Some(to)),
            PlanKind::TrafficSetup
            | PlanKind::TrafficRepair
            | PlanKind::Shift
            | PlanKind::Fence
            | PlanKind::Procedure => return None,
        };
        let plan = self.with_old_plan(known, plan.ok()?);
        let safety = match kind.moves() {
            true => safety::evaluate(fleet, known, to, seen.onset, &verdicts, &evidence),
            false => Vec::new(),
        };
        let plan_hash = mesh_proto::plan_hash(&plan);
        // A person who overrides a rule has seen this plan.
        let signed = |approval: Approval| {
            let subject = auth::override_subject("fresh", service, &plan_hash);
            deeds::signed(approval.key.as_str(), subject, approval.expires_at, deeds::signer(&approval))
        };
        let approvals = approvals.into_iter().map(signed).collect();
        let cause = match despite {
            true => Cause::DespiteFreeze { reason: "it cannot wait".to_owned() },
            false => Cause::Asked,
        };
        let by = PEOPLE[person].name.to_owned();
        let is_measured = kind == PlanKind::Failover && self.set.mix.life.plan_files;
        let measures = is_measured && !self.bug(Bug::PlanFileKnowsTheLoss);
        let loss = measures.then(|| loss::expected(&known.manifest, to, seen.onset, &seen.lag));
        Some(Command::StartRun { plan: Box::new(plan), plan_hash, by, cause, loss, safety, approvals, parent: None })
    }

    /// Where somebody has kept a plan of this move that still fits, it is that one.
    fn with_old_plan(&self, service: &Service, made: Plan) -> Plan {
        let same = |kept: &&Plan| {
            let next = (made.kind, &made.to, made.generation, made.manifest_version);
            next == (kept.kind, &kept.to, kept.generation, kept.manifest_version)
                && planner::is_genuine(service, kept).unwrap_or(false)
        };
        let kept = self.people.kept.as_ref().filter(|kept| kept.service == made.service).filter(same);
        kept.cloned().unwrap_or(made)
    }

    /// Somebody makes a plan and keeps it for another day.
    pub fn keep_plan(&mut self) {
        let Some(node) = self.leader() else { return };
        let service = self.names.service.clone();
        let active = self.names.region(&self.nodes[node].fleet.services[&service].active);
        let to = self.names.regions[(active + 1) % self.set.workloads].clone();
        self.people.kept = None;
        let made = self.planned(node, ANN, &service, &to, PlanKind::Failover, Vec::new(), false);
        if let Some(Command::StartRun { plan, .. }) = made {
            self.people.kept = Some(*plan);
            self.reached("a plan was kept");
        }
    }

    pub fn use_plan(&mut self) {
        let (Some(leader), Some(kept)) = (self.leader(), &self.people.kept) else { return };
        let (service, to) = (kept.service.clone(), kept.to.clone());
        let kind = PlanKind::Failover;
        let movement = Deed::Move { service, to, kind, approvals: Vec::new(), despite: false };
        self.ask(ANN, "/mesh.v1.Operator/StartRun", movement, leader);
    }

    /// As `coordinator/src/operator/approvals.rs` verifies each of them.
    fn signatures_hold(&self, node: usize, command: &Command) -> bool {
        if self.bug(Bug::SignaturesUnchecked) {
            return true;
        }
        let keys = &self.nodes[node].fleet.keys;
        let holds = |approval: &Approval| {
            let by = PEOPLE.get(deeds::signer(approval));
            let theirs = by.is_some_and(|person| person.keys.contains(&approval.key.as_str()));
            theirs && keys.contains_key(&approval.key) && deeds::covers(approval)
        };
        match command {
            Command::Approve { approval, .. } => holds(approval),
            Command::StartRun { approvals, .. }
            | Command::EnrollKey { approvals, .. }
            | Command::RevokeKey { approvals, .. }
            | Command::NoteMembership { approvals, .. } => approvals.iter().all(holds),
            _ => true,
        }
    }

    /// The entry was applied here, by the leader that proposed it.
    pub fn committed(&mut self, node: usize, index: usize, asking: Asking, applied: Option<Applied>) {
        let refused = applied.is_none_or(|applied| matches!(applied.reply, Reply::Refused(_)));
        if refused && matches!(asking.deed, Deed::Move { .. }) && self.people.kept.take().is_some() {
            self.reached("an old plan was refused");
        }
        let sight = Sight { index, digest: self.digest(node), stale: false };
        let runs = if refused { Vec::new() } else { halts(&self.nodes[node].fleet, &asking.deed) };
        if runs.is_empty() {
            return self.answer_person(asking.id, Some(sight));
        }
        self.halt(node, runs, asking, index);
    }

    /// As `coordinator/src/operator/control.rs` has it.
    fn halt(&mut self, node: usize, runs: Vec<RunId>, asking: Asking, index: usize) {
        let (id, committed) = (asking.id, self.steady(node));
        let fleet = &self.nodes[node].fleet;
        let mut executors = BTreeSet::new();
        for run in runs.iter().filter_map(|run| fleet.runs.get(run)) {
            let agents = run.open_intents().filter_map(|(_, _, intent)| self.names.agent(&intent.agent));
            executors.extend(agents.map(|agent| (agent, run.id.clone())));
        }
        let mut missing = BTreeMap::new();
        let mut informed = Vec::new();
        for (agent, run) in executors {
            let session = self.nodes[node].office.sessions[agent].as_ref();
            let ponged = session.and_then(|session| session.ponged).unwrap_or(committed).min(committed);
            if let Some(session) = session {
                informed.push((session.conn, run.clone()));
            }
            missing.insert((agent, run), ponged + PERMIT_FOR);
        }
        for (conn, run) in informed {
            self.say_to_agent(conn, Heard::Halt { asking: id, run });
        }
        let over = missing.is_empty() || self.bug(Bug::PauseAnsweredAtOnce);
        if over {
            missing.clear();
        }
        self.people.halting.insert(id, Halting { node, runs, missing, asking, index });
        if over {
            return self.answer_halt(id);
        }
        let epoch = self.nodes[node].epoch;
        self.after(HALT_WITHIN, Event::People(Box::new(Step::HaltOver { node, epoch, id })));
    }

    pub fn hear_halted(&mut self, node: usize, agent: usize, asking: u64, run: &RunId) {
        let Some(halting) = self.people.halting.get_mut(&asking).filter(|halting| halting.node == node) else { return };
        halting.missing.remove(&(agent, run.clone()));
        if halting.missing.is_empty() {
            self.answer_halt(asking);
        }
    }

    fn answer_halt(&mut self, id: u64) {
        let Some(halting) = self.people.halting.remove(&id) else { return };
        let now = self.steady(halting.node);
        let silent = halting.missing.values().map(|until| until.saturating_sub(now)).max().unwrap_or_default();
        self.judge_halted(&halting.runs, &halting.asking.deed, silent, halting.index);
        let sight = Sight { index: halting.index, digest: 0, stale: false };
        self.answer_person(id, Some(sight));
    }

    fn answer_person(&mut self, id: u64, sight: Option<Sight>) {
        self.after(FAR, Event::People(Box::new(Step::Answered { id, sight })));
    }

    fn tell_person(&mut self, id: u64, sight: Option<Sight>) {
        let Some((_, before)) = self.people.waiting.remove(&id) else { return };
        self.people.answered += 1;
        let Some(sight) = sight else { return };
        self.judge_sight(before, sight);
        if !sight.stale {
            self.people.informed = self.people.informed.max(sight.index);
        }
    }

    pub fn sight(&self, node: usize, stale: bool) -> Sight {
        Sight { index: self.nodes[node].applied, digest: self.digest(node), stale }
    }

    pub fn digest(&self, node: usize) -> u64 {
        digest_of(&self.nodes[node].fleet)
    }
}

/// Enough of the state that two states that differ in what people ask for differ here.
pub fn digest_of(fleet: &Fleet) -> u64 {
    let mut digest = fleet.now.as_millis();
    for service in fleet.services.values() {
        let frozen = service.freeze.as_ref().map_or(0, |freeze| freeze.until.as_millis());
        for value in [service.generation.0, service.intent.0, frozen, u64::from(service.armed)] {
            digest = digest.rotate_left(7) ^ value.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        }
    }
    digest ^ (fleet.keys.len() as u64) << 56
}

/// The runs that a pause or a freeze stops.
fn halts(fleet: &Fleet, deed: &Deed) -> Vec<RunId> {
    let Deed::Commit(command) = deed else { return Vec::new() };
    match command.as_ref() {
        Command::Pause { run, .. } => vec![run.clone()],
        Command::Freeze { service, .. } => {
            let meant = |run: &&Run| service.as_ref().is_none_or(|service| run.plan.service == *service);
            // Nothing stops what closes a region that may still accept writes.
            let stops = |run: &&Run| run.unwind.is_some() || !run.is_endless(Direction::Forward);
            running(fleet).filter(meant).filter(stops).map(|run| run.id.clone()).collect()
        }
        _ => Vec::new(),
    }
}

pub fn key(name: &str) -> KeyId {
    KeyId::new(name).expect("a name")
}

/// A moment that a person names, from what they see.
pub fn later(fleet: &Fleet, seconds: u64) -> Timestamp {
    fleet.now.plus(Duration::from_secs(seconds))
}
