//! `meshctl emergency`: an agent of the target region conducts one failover in a state of its own.
//!
//! This takes the place of `agent/src/emergency`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use mesh_core::agent::emergency::{self, EmergencyError, EmergencyOrder, LastKnownState};
use mesh_core::alerts::stall;
use mesh_core::controller::engine::{self, LeaderView};
use mesh_core::model::time::duration_millis;
use mesh_core::plan::job::Job;
use mesh_core::policy::guard::GuardHealth;
use mesh_core::state::run::Approval;
use mesh_core::state::{AuthorityState, ClusterState, Command, Reply};

use crate::leader::{AGENT_SILENCE, hash, offer, presence};
use crate::setup::{ORDERS, region_id, region_of};
use crate::simulation::Simulation;

pub struct Emergency {
    pub cluster: ClusterState,
    executor: usize,
    order: EmergencyOrder,
    approvals: Vec<Approval>,
    /// From then on, no lease of the old region is alive.
    leases_end_at: u64,
}

impl Emergency {
    /// Whether the signers named this third region. Coordinators that they took for lost may still move the service there.
    pub fn approves_loss(&self, region: usize) -> bool {
        self.order.abandoned_regions.contains(&region_id(region))
    }
}

impl Simulation {
    /// `approves_loss`: the signers give up each third region in which no agent answers.
    pub fn order_emergency(&mut self, to: usize, approves_loss: bool) -> Result<(), String> {
        let executor = self.agents_of(to).find(|agent| self.is_running(*agent)).ok_or("no agent answers")?;
        let (agent, now) = (&self.agents[executor], self.now());
        let peers: Vec<usize> = (0..self.agents.len()).filter(|peer| self.is_peer(executor, *peer)).collect();
        let silence = duration_millis(emergency::LEADERLESS_MIN);
        if peers.iter().any(|peer| self.is_connected(*peer) || self.world.now - self.agents[*peer].last_seen < silence)
        {
            return Err("an agent hears a leader".to_owned());
        }
        if self.emergency.as_ref().is_some_and(|current| current.executor == executor) {
            return Err("the agent carries out an order already".to_owned());
        }
        let snapshot = agent.snapshot().ok_or("no leader has reported the service")?;
        let plan = emergency::plan(&snapshot, &region_id(to), now).map_err(|refused| refused.to_string())?;
        let reachable: BTreeSet<_> = peers.iter().map(|peer| region_id(self.agents[*peer].region)).collect();
        let third = emergency::third_regions(&snapshot.manifest, &plan);
        let abandoned_regions = third.filter(|region| approves_loss && !reachable.contains(region)).cloned().collect();
        let order = EmergencyOrder { plan_hash: hash(&plan), plan, created_at: now, abandoned_regions };
        emergency::check_third_regions(&snapshot.manifest, &order, &reachable)
            .map_err(|refused| refused.to_string())?;
        emergency::check(&snapshot, &order, false, now).map_err(|refused| refused.to_string())?;
        for snapshot in peers.iter().filter_map(|peer| self.agents[*peer].snapshot()) {
            emergency::check_current(&snapshot, &order.plan, false).map_err(|refused| refused.to_string())?;
        }
        self.check_own_regions(executor, &order).map_err(|refused| refused.to_string())?;
        let agents = self.agents.iter().map(|agent| (agent.id.clone(), region_id(agent.region))).collect();
        let cluster = emergency::initial_state("model", &snapshot, &order, &agents, &self.cluster.keys, now);
        let cluster = cluster.map_err(|refused| refused.to_string())?;
        let approvals = self.signatures(&order.subject().expect("a run's name"));
        let leases_end_at = self.world.now + duration_millis(emergency::leases_end_after(&snapshot.manifest));
        for region in order.abandoned_regions.iter().chain([&order.plan.from]) {
            self.world.regions[region_of(region)].loss_approved = true;
        }
        self.emergency = Some(Emergency { cluster, executor, order, approvals, leases_end_at });
        Ok(())
    }

    /// Each agent that takes part checks this whenever it receives the order, until the grant.
    fn check_own_regions(&self, executor: usize, order: &EmergencyOrder) -> Result<(), EmergencyError> {
        (0..self.agents.len()).filter(|peer| self.is_peer(executor, *peer)).try_for_each(|peer| {
            let Some(snapshot) = self.agents[peer].snapshot() else { return Ok(()) };
            let region = region_id(self.agents[peer].region);
            emergency::check_own_region(&snapshot, order, &region, &self.own_signals(peer))
        })
    }

    pub fn run_emergency(&mut self) {
        let Some(executor) = self.emergency.as_ref().map(|emergency| emergency.executor) else { return };
        if self.is_connected(executor) || !self.is_running(executor) {
            self.emergency = None;
            return;
        }
        let joined: Vec<bool> =
            (0..self.agents.len()).map(|peer| self.is_peer(executor, peer) && !self.is_connected(peer)).collect();
        let (now, stalls) = (self.now(), self.stalls(|agent| joined[agent]));
        let Some(Emergency { cluster, order, approvals, leases_end_at, .. }) = &self.emergency else { return };
        let health =
            GuardHealth::from_signals(&cluster.services[&order.plan.service].manifest, &self.own_signals(executor));
        let (plan, mut agents) = (&order.plan, BTreeMap::new());
        let authority = cluster.services[&plan.service].authority.get(&plan.to);
        let leases_expired = self.world.now >= *leases_end_at;
        let is_granted = leases_expired && authority.is_some_and(|target| target.state == AuthorityState::Granted);
        if !is_granted && self.check_own_regions(executor, order).is_err() {
            self.emergency = None;
            return;
        }
        for (agent, _) in self.agents.iter_mut().zip(&joined).filter(|(_, joined)| **joined) {
            agent.order = agent.order.max(Some((plan.generation, is_granted && agent.region == region_of(&plan.to))));
            agent.holders[ORDERS].revoke(plan.generation);
            if let Some(snapshot) =
                agent.snapshot.as_mut().filter(|snapshot| is_granted && snapshot.generation < plan.generation)
            {
                let (active, generation) = (plan.to.clone(), plan.generation);
                *snapshot =
                    Rc::new(LastKnownState { active, generation, moving_to: None, ..LastKnownState::clone(snapshot) });
            }
            agents.insert(agent.id.clone(), presence(agent, self.world.now));
        }
        let view = LeaderView {
            now,
            agents,
            agent_timeout: AGENT_SILENCE,
            leader_since: order.created_at,
            active_health: BTreeMap::new(),
            health: BTreeMap::from([(plan.service.clone(), health)]),
        };
        let run = &cluster.runs[&order.run().expect("a run's name")];
        let mut due = if leases_expired { emergency::loss_approvals(run, order, approvals, now) } else { Vec::new() };
        due.extend(engine::next(cluster, &view));
        due.extend(stall::due(cluster, &stalls, now));
        due.iter().for_each(|command| self.commit_in_emergency(command));
        if let Some(emergency) = &self.emergency {
            offer(&emergency.cluster, &mut self.agents, &joined, self.world.now);
        }
    }

    pub fn commit_in_emergency(&mut self, command: &Command) {
        let now = self.now();
        let applied = self.emergency.as_mut().expect("an order is in progress").cluster.apply(now, command);
        self.is_busy |= !matches!(applied.reply, Reply::Refused(_));
        self.trace(|| format!("emergency: {}: {}", applied.summary.kind, applied.summary.text));
    }

    /// The state of the order that the job belongs to, if the agent takes part in it.
    pub fn emergency_of(&self, agent: usize, job: &Job) -> Option<&ClusterState> {
        let emergency = self.emergency.as_ref().filter(|emergency| emergency.cluster.runs.contains_key(&job.run))?;
        (self.is_peer(emergency.executor, agent) && !self.is_connected(agent)).then_some(&emergency.cluster)
    }
}
