//! An agent: its leases (the core's `LeaseHolder`), and the intents that it carries out (the core's `execute`).

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use mesh_core::agent::emergency::LastKnownState;
use mesh_core::agent::execute::{self, IntentProgress, NextAction};
use mesh_core::controller::{engine, routing};
use mesh_core::lease::{ClockReading, LeaseAck, LeaseHolder};
use mesh_core::model::ids::{AgentId, Generation, IntentSeq};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::state::run::{Outcome, Stall, StallKind};
use mesh_core::state::{ClusterState, Command};

use crate::checker::Call;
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
    pub last_seen: u64,
    /// When a leader last answered that it had ruled out emergency orders.
    pub orders_ruled_out_at: Option<u64>,
    pub holders: [LeaseHolder; 3],
    /// The generation of the emergency order that it joined, and whether that order lets its region write.
    pub order: Option<(Generation, bool)>,
    /// The leader's last report about `orders`.
    pub snapshot: Option<Rc<LastKnownState>>,
    /// The leader's last report of where health checks lead, and its time.
    pub routing: Option<(routing::RoutingUpdate, u64)>,
    pub intents: Vec<Intent>,
    accepted: BTreeSet<(usize, IntentSeq)>,
}

/// An intent as the journal has it.
#[derive(Clone, Debug)]
pub struct Intent {
    pub job: Job,
    progress: IntentProgress,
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
            last_seen: 0,
            orders_ruled_out_at: None,
            holders: Default::default(),
            order: None,
            snapshot: None,
            routing: None,
            intents: Vec::new(),
            accepted: BTreeSet::new(),
        }
    }

    /// Leases do not survive the process.
    pub fn restart(&mut self, now: u64) {
        (self.killed, self.orders_ruled_out_at, self.routing) = (false, None, None);
        for holder in &mut self.holders {
            *holder = LeaseHolder::restarted(holder.record().clone(), stamp(now));
        }
    }

    pub fn offer(&mut self, job: impl FnOnce() -> Option<Job>, intent: (usize, IntentSeq), now: u64) {
        let Some(job) = self.accepted.insert(intent).then(job).flatten() else { return };
        self.holders[intent.0].revoke(job.token.generation);
        let progress = IntentProgress::default();
        self.intents.push(Intent { job, progress, offered_at: now, called_at: now, stall: None, outcome: None });
    }

    pub fn has_lease(&self, now: u64) -> bool {
        self.emergency_generation().is_some() || self.holders[ORDERS].active_lease(stamp(now)).is_some()
    }

    pub fn ack(&self, service: usize, now: u64) -> LeaseAck {
        let ack = self.holders[service].ack(stamp(now));
        LeaseAck { writes: ack.writes.max(self.emergency_generation().filter(|_| service == ORDERS)), ..ack }
    }

    /// The leader's last report, with the newest generation that the agent has from anywhere.
    pub fn snapshot(&self) -> Option<LastKnownState> {
        let snapshot = self.snapshot.as_deref()?;
        Some(LastKnownState {
            generation: snapshot.generation.max(self.holders[ORDERS].record().min_generation),
            ..snapshot.clone()
        })
    }

    fn emergency_generation(&self) -> Option<Generation> {
        let (generation, writes) = self.order?;
        (writes && generation >= self.holders[ORDERS].record().min_generation).then_some(generation)
    }
}

pub const fn stamp(now: u64) -> ClockReading {
    let now = Duration::from_millis(now);
    ClockReading { boottime: now, monotonic: now, realtime: now }
}

impl Simulation {
    /// Each running agent observes once for each of its intents, and calls or reports if that is due.
    pub fn run_agents(&mut self) {
        for agent in 0..self.agents.len() {
            for mut intent in std::mem::take(&mut self.agents[agent].intents) {
                if self.is_running(agent) && intent.outcome.is_none() {
                    self.execute_intent(agent, &mut intent);
                }
                if !self.report(agent, &intent) {
                    self.agents[agent].intents.push(intent);
                }
            }
        }
    }

    /// The state that the job belongs to, if the agent can reach its store.
    fn authority(&self, agent: usize, job: &Job) -> Option<&ClusterState> {
        match self.emergency_of(agent, job) {
            Some(cluster) => Some(cluster),
            None => self.is_connected(agent).then_some(&self.cluster),
        }
    }

    fn execute_intent(&mut self, agent: usize, intent: &mut Intent) {
        let (now, job) = (self.world.now, &intent.job);
        intent.progress.elapsed = Duration::from_millis(now - intent.offered_at);
        intent.progress.since_call = Duration::from_millis(now - intent.called_at);
        let observation =
            providers::observe(&self.world, job, intent.progress.accepted.is_some(), self.has_host(agent));
        let observation = self.plant_in_observation(job, observation);
        intent.stall = stall(&observation, intent.called_at, now);
        let is_stale =
            self.agents[agent].holders[service_of(&job.service)].record().min_generation > job.token.generation;
        let is_withdrawn = self.authority(agent, job).is_some_and(|cluster| is_withdrawn(cluster, job));
        match execute::next(job, &intent.progress, &observation, self.is_permitted(agent, job)) {
            NextAction::Finish(outcome) => intent.outcome = Some(outcome),
            _ if is_stale || is_withdrawn => {
                intent.outcome = Some(execute::abandon(job, &intent.progress, "withdrawn"))
            }
            NextAction::Wait(_) => {}
            NextAction::Call { before } => {
                intent.progress.record_call_started(&before);
                intent.called_at = now;
                if let Some(result) = self.call(agent, job) {
                    intent.progress.record_call_ended(result);
                }
            }
        }
    }

    fn is_permitted(&self, agent: usize, job: &Job) -> bool {
        let Some(cluster) = self.authority(agent, job) else { return false };
        let is_active = cluster.runs.get(&job.run).is_some_and(|run| cluster.halt_reason(run, self.now()).is_none());
        let is_leased = cluster.services.get(&job.service).is_some_and(|service| service.manifest.fence.is_leased());
        let (agent, generation) = (&self.agents[agent], job.token.generation);
        let has_lease = || {
            agent.emergency_generation() == Some(generation)
                || agent.holders[ORDERS].permits_call(generation, CALL_DEADLINE, stamp(self.world.now)).is_ok()
        };
        is_active && (!is_leased || !job.action.enables_writes() || has_lease())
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
        let has_host = self.has_host(agent);
        let result = providers::call(&mut self.world, job, has_host);
        self.plant_after_call(job, &before);
        let cluster =
            self.emergency.as_ref().map(|order| &order.cluster).filter(|cluster| cluster.runs.contains_key(&job.run));
        self.checkers.record_call(&Call {
            job,
            cluster: cluster.unwrap_or(&self.cluster),
            before: &before,
            after: &self.world,
        });
        for region in 0..3 {
            if self.world.is_writable(region) != before.is_writable(region) {
                let is_loss_approved = self.emergency.as_ref().is_some_and(|emergency| emergency.approves_loss(region));
                let region = &mut self.world.regions[region];
                (region.manually_unfenced, region.loss_approved) = (false, is_loss_approved);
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
        let command = Command::FinishIntent { run, step, direction, seq, outcome };
        match self.emergency_of(agent, job) {
            Some(_) => self.commit_in_emergency(&command),
            None => self.propose(command),
        }
        true
    }
}

fn is_withdrawn(cluster: &ClusterState, job: &Job) -> bool {
    let open = cluster.runs.get(&job.run).and_then(|run| run.work(&job.step, job.direction)?.open_intent());
    open.is_none_or(|open| open.seq != job.token.intent)
        || engine::cancellable_intents(cluster)
            .iter()
            .any(|(service, _, seq)| *service == job.service && *seq == job.token.intent)
}

fn stall(observation: &ResourceObservation, since: u64, now: u64) -> Option<Stall> {
    let (kind, reason) = match observation {
        ResourceObservation::Unreadable { reason } => (StallKind::Unanswered, reason),
        ResourceObservation::Pending { note } => (StallKind::Pending, note),
        _ => return None,
    };
    (now - since >= STALLED_AFTER).then(|| Stall { kind, reason: reason.clone(), since: Timestamp::from_millis(since) })
}
