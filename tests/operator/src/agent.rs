//! An agent: its leases (the core's `Holder`), and the intents that it carries out (the core's `execute`).

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use mesh_core::agent::emergency::Known;
use mesh_core::agent::execute::{self, Next, Progress};
use mesh_core::controller::{engine, routing};
use mesh_core::lease::{Ack, Holder, Stamp};
use mesh_core::model::ids::{AgentId, Generation, IntentSeq};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::{CallResult, Job, Observation};
use mesh_core::state::run::{Outcome, Stall, StallKind};
use mesh_core::state::{Command, Fleet};

use crate::judge::Call;
use crate::providers;
use crate::setup::{ORDERS, service_of};
use crate::simulation::Simulation;
use crate::world::SECOND;

/// An agent reports an intent that has made no progress for this long.
const STALLED_AFTER: u64 = 5 * SECOND;

/// The time that a call which opens a region may take. The lease must outlast it.
const CALL_DEADLINE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct Agent {
    pub id: AgentId,
    pub region: usize,
    pub killed: bool,
    /// When a leader last answered it.
    pub heard_at: u64,
    /// When a leader last answered that it had ruled out emergency orders.
    pub orders_ruled_out_at: Option<u64>,
    pub holders: [Holder; 3],
    /// The generation of the emergency order that it joined, and whether that order lets its region write.
    pub order: Option<(Generation, bool)>,
    /// The leader's last report about `orders`.
    pub known: Option<Rc<Known>>,
    /// The leader's last report of where health checks lead, and its time.
    pub routing: Option<(routing::News, u64)>,
    pub intents: Vec<Intent>,
    accepted: BTreeSet<(usize, IntentSeq)>,
}

/// An intent as the journal has it.
#[derive(Clone, Debug)]
pub struct Intent {
    pub job: Job,
    progress: Progress,
    offered_at: u64,
    called_at: u64,
    pub stall: Option<Stall>,
    outcome: Option<Outcome>,
}

/// What happens to the next mutating call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallFault {
    LoseReply,
    Reject,
    KillBefore,
    KillAfter,
}

impl Agent {
    pub fn new(name: &str, region: usize) -> Self {
        Self {
            id: AgentId::new(name).expect("a name"),
            region,
            killed: false,
            heard_at: 0,
            orders_ruled_out_at: None,
            holders: Default::default(),
            order: None,
            known: None,
            routing: None,
            intents: Vec::new(),
            accepted: BTreeSet::new(),
        }
    }

    /// Leases do not survive the process.
    pub fn restart(&mut self, now: u64) {
        (self.killed, self.orders_ruled_out_at, self.routing) = (false, None, None);
        for holder in &mut self.holders {
            *holder = Holder::restarted(holder.record().clone(), stamp(now));
        }
    }

    pub fn offer(&mut self, job: impl FnOnce() -> Option<Job>, intent: (usize, IntentSeq), now: u64) {
        let Some(job) = self.accepted.insert(intent).then(job).flatten() else { return };
        self.holders[intent.0].end(job.token.generation);
        let progress = Progress::default();
        self.intents.push(Intent { job, progress, offered_at: now, called_at: now, stall: None, outcome: None });
    }

    pub fn has_lease(&self, now: u64) -> bool {
        self.by_order().is_some() || self.holders[ORDERS].standing(stamp(now)).is_some()
    }

    pub fn ack(&self, service: usize, now: u64) -> Ack {
        let ack = self.holders[service].ack(stamp(now));
        Ack { writes: ack.writes.max(self.by_order().filter(|_| service == ORDERS)), ..ack }
    }

    /// The leader's last report, with the newest generation that the agent has from anywhere.
    pub fn known(&self) -> Option<Known> {
        let known = self.known.as_deref()?;
        Some(Known { generation: known.generation.max(self.holders[ORDERS].record().floor), ..known.clone() })
    }

    fn by_order(&self) -> Option<Generation> {
        let (generation, writes) = self.order?;
        (writes && generation >= self.holders[ORDERS].record().floor).then_some(generation)
    }
}

pub const fn stamp(now: u64) -> Stamp {
    let now = Duration::from_millis(now);
    Stamp { boottime: now, monotonic: now, realtime: now }
}

impl Simulation {
    /// Each running agent observes once for each of its intents, and calls or reports if that is due.
    pub fn run_agents(&mut self) {
        for agent in 0..self.agents.len() {
            for mut intent in std::mem::take(&mut self.agents[agent].intents) {
                if self.is_running(agent) && intent.outcome.is_none() {
                    self.carry_out(agent, &mut intent);
                }
                if !self.report(agent, &intent) {
                    self.agents[agent].intents.push(intent);
                }
            }
        }
    }

    /// The state that the job belongs to, if the agent can reach its store.
    fn authority(&self, agent: usize, job: &Job) -> Option<&Fleet> {
        match self.emergency_of(agent, job) {
            Some(fleet) => Some(fleet),
            None => self.is_connected(agent).then_some(&self.fleet),
        }
    }

    fn carry_out(&mut self, agent: usize, intent: &mut Intent) {
        let (now, job) = (self.world.now, &intent.job);
        intent.progress.elapsed = Duration::from_millis(now - intent.offered_at);
        intent.progress.since_call = Duration::from_millis(now - intent.called_at);
        let observation = providers::observe(&self.world, job, intent.progress.accepted.is_some());
        let observation = self.plant_in_observation(job, observation);
        intent.stall = stall(&observation, intent.called_at, now);
        let is_stale = self.agents[agent].holders[service_of(&job.service)].record().floor > job.token.generation;
        let is_withdrawn = self.authority(agent, job).is_some_and(|fleet| is_withdrawn(fleet, job));
        match execute::next(job, &intent.progress, &observation, self.is_permitted(agent, job)) {
            Next::Finish(outcome) => intent.outcome = Some(outcome),
            _ if is_stale || is_withdrawn => {
                intent.outcome = Some(execute::give_up(job, &intent.progress, "withdrawn"))
            }
            Next::Wait(_) => {}
            Next::Call { before } => {
                intent.progress.record_call_started(&before);
                intent.called_at = now;
                if let Some(result) = self.call(agent, job) {
                    intent.progress.record_call_ended(result);
                }
            }
        }
    }

    fn is_permitted(&self, agent: usize, job: &Job) -> bool {
        let Some(fleet) = self.authority(agent, job) else { return false };
        let is_going = fleet.runs.get(&job.run).is_some_and(|run| fleet.halted(run, self.now()).is_none());
        let is_leased = fleet.services.get(&job.service).is_some_and(|service| service.manifest.fence.is_leased());
        let (agent, generation) = (&self.agents[agent], job.token.generation);
        let has_right = || {
            agent.by_order() == Some(generation)
                || agent.holders[ORDERS].permits_call(generation, CALL_DEADLINE, stamp(self.world.now)).is_ok()
        };
        is_going && (!is_leased || !job.action.lets_write() || has_right())
    }

    /// `None`: the agent was killed before it recorded a result.
    fn call(&mut self, agent: usize, job: &Job) -> Option<CallResult> {
        let fault = self.call_fault.take();
        self.is_busy = true;
        self.trace(|| format!("{} calls {} {fault:?}", self.agents[agent].id, job.key));
        if fault.is_some() {
            self.coverage.count_fault();
        }
        self.agents[agent].killed |= matches!(fault, Some(CallFault::KillBefore | CallFault::KillAfter));
        match fault {
            Some(CallFault::KillBefore) => return None,
            Some(CallFault::Reject) => return Some(CallResult::Rejected { reason: "access denied".to_owned() }),
            _ => {}
        }
        let before = self.world.clone();
        let result = providers::call(&mut self.world, job);
        self.plant_after_call(job, &before);
        let fleet = self.emergency.as_ref().map(|order| &order.fleet).filter(|fleet| fleet.runs.contains_key(&job.run));
        self.judges.record_call(&Call {
            job,
            fleet: fleet.unwrap_or(&self.fleet),
            before: &before,
            after: &self.world,
        });
        for region in 0..3 {
            if self.world.is_open(region) != before.is_open(region) {
                let is_given_up = self.emergency.as_ref().is_some_and(|emergency| emergency.gives_up(region));
                let region = &mut self.world.regions[region];
                (region.opened_by_hand, region.given_up) = (false, is_given_up);
            }
        }
        match fault {
            Some(CallFault::KillAfter) => None,
            Some(CallFault::LoseReply) => Some(CallResult::Unknown { reason: "timeout".to_owned() }),
            _ => Some(result),
        }
    }

    /// Returns true once the outcome is committed.
    fn report(&mut self, agent: usize, intent: &Intent) -> bool {
        let job = &intent.job;
        let Some(outcome) = intent.outcome.clone().filter(|_| self.authority(agent, job).is_some()) else {
            return false;
        };
        let (run, step, direction, seq) = (job.run.clone(), job.step.clone(), job.direction, job.token.intent);
        let command = Command::CloseIntent { run, step, direction, seq, outcome };
        match self.emergency_of(agent, job) {
            Some(_) => self.commit_in_emergency(&command),
            None => self.propose(command),
        }
        true
    }
}

fn is_withdrawn(fleet: &Fleet, job: &Job) -> bool {
    let open = fleet.runs.get(&job.run).and_then(|run| run.work(&job.step, job.direction)?.open_intent());
    open.is_none_or(|open| open.seq != job.token.intent)
        || engine::needless(fleet).iter().any(|(service, _, seq)| *service == job.service && *seq == job.token.intent)
}

fn stall(observation: &Observation, since: u64, now: u64) -> Option<Stall> {
    let (kind, reason) = match observation {
        Observation::Unreadable { reason } => (StallKind::Unanswered, reason),
        Observation::Pending { note } => (StallKind::Pending, note),
        _ => return None,
    };
    (now - since >= STALLED_AFTER).then(|| Stall { kind, reason: reason.clone(), since: Timestamp::from_millis(since) })
}
