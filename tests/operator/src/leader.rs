//! The leader's round: it passes state and evidence to the core, and commits what the core returns.
//!
//! This takes the place of `coordinator/src/driver`. Consensus is not modelled: a command is committed at once.

mod evidence;
mod leases;
mod timers;

use std::collections::BTreeMap;

use std::time::Duration;

use mesh_core::alerts::stall;
use mesh_core::controller::evaluation::{self, FailoverEvaluation, loss_recheck};
use mesh_core::health::{self, Evidence};

use mesh_core::alerts::notification::{self, DeliveryState};
use mesh_core::controller::drift;
use mesh_core::controller::engine::{self, AgentPresence, LeaderView, procedures};
use mesh_core::controller::leases::LeaseTable;
use mesh_core::controller::leases::continuity::ContinuityTracker;
use mesh_core::controller::outage::OutageMonitor;
use mesh_core::model::ids::{Hash32, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{Action, Plan};
use mesh_core::policy::guard::GuardHealth;
use mesh_core::state::{ClusterState, Command};

use crate::agent::Agent;
use crate::plant::Bug;
use crate::setup::{region_id, service_of};
use crate::simulation::Simulation;
use crate::world::Notification;

pub const AGENT_SILENCE: Duration = Duration::from_secs(6);

/// The soft state of one term.
pub struct Leader {
    pub region: usize,
    pub since: u64,
    lease_table: LeaseTable,
    continuity: ContinuityTracker,
    monitor: OutageMonitor,
    evaluations: BTreeMap<ServiceId, FailoverEvaluation>,
    timers: timers::Timers,
}

/// Plans differ in their generation or their target, and the model forges none.
pub fn hash(plan: &Plan) -> Hash32 {
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&plan.generation.0.to_be_bytes());
    hash[8] = plan.to.as_str().bytes().fold(0, u8::wrapping_add);
    Hash32(hash)
}

impl Simulation {
    pub fn elect(&mut self) {
        let up: Vec<usize> = (0..3).filter(|region| self.world.is_up(*region)).collect();
        let has_quorum = up.len() >= 2 && !self.coordinators_stopped;
        self.leader.take_if(|leader| !has_quorum || !up.contains(&leader.region));
        if has_quorum && self.leader.is_none() {
            let (since, lease_table) = (self.world.now, LeaseTable::elected(Duration::from_millis(self.world.now)));
            let (continuity, monitor, evaluations, timers) = Default::default();
            self.leader = Some(Leader { region: up[0], since, lease_table, continuity, monitor, evaluations, timers });
            self.is_busy = true;
        }
    }

    pub fn lead(&mut self) {
        if self.leader.is_none() {
            return;
        }
        let evidence = self.evidence();
        self.evaluate(&evidence);
        let mut view = self.view();
        self.plant_in_view(&mut view);
        let mut due = engine::next(&self.cluster, &view);
        // The leader opens intents only for agents that have a session.
        due.retain(|command| match command {
            Command::OpenIntent { agent, .. } => view.agents[agent].last_seen == view.now,
            _ => true,
        });
        due.extend(stall::due(&self.cluster, &self.stalls(|agent| self.is_connected(agent)), view.now));
        let leader = self.leader.as_ref().expect("it leads");
        let mut leases = mesh_core::controller::leases::due::due(
            &self.cluster,
            &view,
            &leader.lease_table,
            Duration::from_millis(self.world.now),
        );
        loss_recheck::check(&self.cluster, &evidence, &mut leases);
        due.extend(leases.commands);
        due.extend(leader.continuity.due(&self.cluster, leases::LIMITS, Duration::from_millis(self.world.now)));
        due.extend(notification::due(&self.cluster, &view));
        due.into_iter().for_each(|command| self.propose(command));
        self.run_timers(&evidence);
        let connected: Vec<bool> = (0..self.agents.len()).map(|agent| self.is_connected(agent)).collect();
        offer(&self.cluster, &mut self.agents, &connected, self.world.now);
        self.notify();
    }

    fn evaluate(&mut self, evidence: &Evidence) {
        let evaluate =
            |(id, service)| evaluation::evaluate(&self.cluster, id, &health::assess(service, evidence), evidence);
        let evaluations: Vec<FailoverEvaluation> = self.cluster.services.iter().map(evaluate).collect();
        let acting: Vec<&FailoverEvaluation> =
            evaluations.iter().filter(|result| evaluation::may_command(&self.cluster, result)).collect();
        let mut due = evaluation::commands(&self.cluster, &acting, evidence, &hash);
        due.extend(procedures::due(&self.cluster, evidence, &hash));
        let leader = self.leader.as_mut().expect("it leads");
        for (evaluation, service) in evaluations.iter().zip(self.cluster.services.values()) {
            due.extend(leader.monitor.due(&self.cluster, evaluation, evidence, &hash));
            due.extend(drift::due(&self.cluster, service, evidence, &hash));
        }
        leader.evaluations = evaluations.into_iter().map(|result| (result.service.clone(), result)).collect();
        due.into_iter().for_each(|command| self.propose(command));
    }

    pub fn view(&self) -> LeaderView {
        let leader = self.leader.as_ref().expect("it leads");
        let connected = self.agents.iter().filter(|agent| agent.last_seen >= leader.since);
        let active = leader.evaluations.iter().filter_map(|(id, evaluation)| {
            Some((id.clone(), evaluation.regions.get(&self.cluster.services.get(id)?.active)?.health))
        });
        LeaderView {
            now: self.now(),
            agents: connected.map(|agent| (agent.id.clone(), presence(agent, agent.last_seen))).collect(),
            agent_timeout: AGENT_SILENCE,
            leader_since: Timestamp::from_millis(leader.since),
            active_health: active.collect(),
            health: leader
                .evaluations
                .iter()
                .map(|(id, result)| (id.clone(), GuardHealth::from_evaluation(result)))
                .collect(),
        }
    }

    pub fn stalls(&self, reports: impl Fn(usize) -> bool) -> stall::StallReports {
        let agents = self.agents.iter().enumerate().filter(|(at, agent)| !agent.intents.is_empty() && reports(*at));
        let agent_stalls = |(_, agent): (usize, &Agent)| {
            let intents = agent.intents.iter();
            let stalls = intents.filter_map(|intent| {
                Some(((intent.job.service.clone(), intent.job.token.intent), intent.stall.clone()?))
            });
            (agent.id.clone(), stalls.collect())
        };
        agents.map(agent_stalls).collect()
    }

    /// Connected agents deliver the notifications that they were assigned.
    fn notify(&mut self) {
        for (agent, job) in notification::jobs(&self.cluster, self.now()) {
            let is_connected = (0..self.agents.len()).any(|at| self.agents[at].id == agent && self.is_connected(at));
            let pending =
                notification::find_assigned(&self.cluster, &job.service, job.token.intent).filter(|_| is_connected);
            let (Some((entry, _, DeliveryState::Assigned { topic, .. })), Action::Notify { alert, .. }) =
                (pending, &job.action)
            else {
                continue;
            };
            let (kind, outcome) =
                (entry.kind.name(), DeliveryState::Published { agent, topic: topic.clone(), rejected: Vec::new() });
            if alert.resolves {
                self.notifications.iter_mut().for_each(|existing| existing.resolved |= existing.key == alert.key);
            } else if self.bug != Some(Bug::PagesAreDropped) {
                let (service, key, at) = (service_of(&job.service), alert.key.clone(), self.world.now);
                self.notifications.push(Notification { service, kind, key, at, pages: alert.pages, resolved: false });
            }
            self.propose(Command::FinishNotification { service: job.service, seq: job.token.intent, outcome });
        }
    }
}

pub fn presence(agent: &Agent, last_seen: u64) -> AgentPresence {
    let load = u32::try_from(agent.intents.len()).expect("few intents");
    AgentPresence { region: region_id(agent.region), last_seen: Timestamp::from_millis(last_seen), load }
}

/// Offers the open intents of `cluster` to those of their agents that are `reached`.
pub fn offer(cluster: &ClusterState, agents: &mut [Agent], reached: &[bool], now: u64) {
    for (_, run) in cluster.live_runs().filter(|(_, run)| run.paused.is_none()) {
        for (step, direction, intent) in run.open_intents() {
            let mut agents = agents.iter_mut().zip(reached);
            let Some((agent, true)) = agents.find(|(agent, _)| agent.id == intent.agent) else { continue };
            let job = || engine::job(cluster, &run.id, &step.id, direction, Timestamp::from_millis(now));
            agent.offer(job, (service_of(&run.plan.service), intent.seq), now);
        }
    }
}
