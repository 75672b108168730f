//! `meshctl emergency`: an agent of the target region conducts one failover in a state of its own.
//!
//! This takes the place of `agent/src/emergency`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use mesh_core::agent::emergency::{self, Known, Order, Refused};
use mesh_core::alerts::stall;
use mesh_core::controller::engine::{self, View};
use mesh_core::model::time::duration_millis;
use mesh_core::plan::job::Job;
use mesh_core::policy::guard::Health;
use mesh_core::state::run::Approval;
use mesh_core::state::{AuthorityState, Command, Fleet, Reply};

use crate::leader::{AGENT_SILENCE, hash, offer, presence};
use crate::setup::{ORDERS, region_id, region_of};
use crate::simulation::Simulation;

pub struct Emergency {
    pub fleet: Fleet,
    conductor: usize,
    order: Order,
    approvals: Vec<Approval>,
    /// From then on, no lease of the old region is alive.
    leases_end_at: u64,
}

impl Emergency {
    /// Whether the signers named this third region. Coordinators that they took for lost may still move the service there.
    pub fn gives_up(&self, region: usize) -> bool {
        self.order.given_up.contains(&region_id(region))
    }
}

impl Simulation {
    /// `gives_up`: the signers give up each third region in which no agent answers.
    pub fn order_emergency(&mut self, to: usize, gives_up: bool) -> Result<(), String> {
        let conductor = self.agents_of(to).find(|agent| self.is_running(*agent)).ok_or("no agent answers")?;
        let (agent, now) = (&self.agents[conductor], self.now());
        let peers: Vec<usize> = (0..self.agents.len()).filter(|peer| self.is_peer(conductor, *peer)).collect();
        let silence = duration_millis(emergency::SILENCE_MIN);
        if peers.iter().any(|peer| self.is_connected(*peer) || self.world.now - self.agents[*peer].heard_at < silence) {
            return Err("an agent hears a leader".to_owned());
        }
        if self.emergency.as_ref().is_some_and(|known| known.conductor == conductor) {
            return Err("the agent carries out an order already".to_owned());
        }
        let known = agent.known().ok_or("no leader has reported the service")?;
        let plan = emergency::plan(&known, &region_id(to), now).map_err(|refused| refused.to_string())?;
        let answering: BTreeSet<_> = peers.iter().map(|peer| region_id(self.agents[*peer].region)).collect();
        let third = emergency::third_regions(&known.manifest, &plan);
        let given_up = third.filter(|region| gives_up && !answering.contains(region)).cloned().collect();
        let order = Order { plan_hash: hash(&plan), plan, made_at: now, given_up };
        emergency::check_third_regions(&known.manifest, &order, &answering).map_err(|refused| refused.to_string())?;
        emergency::check(&known, &order, false, now).map_err(|refused| refused.to_string())?;
        for known in peers.iter().filter_map(|peer| self.agents[*peer].known()) {
            emergency::check_current(&known, &order.plan, false).map_err(|refused| refused.to_string())?;
        }
        self.check_own_regions(conductor, &order).map_err(|refused| refused.to_string())?;
        let agents = self.agents.iter().map(|agent| (agent.id.clone(), region_id(agent.region))).collect();
        let fleet = emergency::begin("model", &known, &order, &agents, &self.fleet.keys, now);
        let fleet = fleet.map_err(|refused| refused.to_string())?;
        let approvals = self.signatures(&order.subject().expect("a run's name"));
        let leases_end_at = self.world.now + duration_millis(emergency::leases_end_after(&known.manifest));
        for region in order.given_up.iter().chain([&order.plan.from]) {
            self.world.regions[region_of(region)].given_up = true;
        }
        self.emergency = Some(Emergency { fleet, conductor, order, approvals, leases_end_at });
        Ok(())
    }

    /// Each agent that takes part checks this whenever it receives the order, until the grant.
    fn check_own_regions(&self, conductor: usize, order: &Order) -> Result<(), Refused> {
        (0..self.agents.len()).filter(|peer| self.is_peer(conductor, *peer)).try_for_each(|peer| {
            let Some(known) = self.agents[peer].known() else { return Ok(()) };
            let region = region_id(self.agents[peer].region);
            emergency::check_own_region(&known.manifest, order, &region, &self.own_signals(peer))
        })
    }

    pub fn conduct_emergency(&mut self) {
        let Some(conductor) = self.emergency.as_ref().map(|emergency| emergency.conductor) else { return };
        if self.is_connected(conductor) || !self.is_running(conductor) {
            self.emergency = None;
            return;
        }
        let joined: Vec<bool> =
            (0..self.agents.len()).map(|peer| self.is_peer(conductor, peer) && !self.is_connected(peer)).collect();
        let (now, stalls) = (self.now(), self.stalls(|agent| joined[agent]));
        let Some(Emergency { fleet, order, approvals, leases_end_at, .. }) = &self.emergency else { return };
        let health = Health::from_signals(&fleet.services[&order.plan.service].manifest, &self.own_signals(conductor));
        let (plan, mut agents) = (&order.plan, BTreeMap::new());
        let authority = fleet.services[&plan.service].authority.get(&plan.to);
        let is_over = self.world.now >= *leases_end_at;
        let is_granted = is_over && authority.is_some_and(|it| it.state == AuthorityState::Granted);
        if !is_granted && self.check_own_regions(conductor, order).is_err() {
            self.emergency = None;
            return;
        }
        for (agent, _) in self.agents.iter_mut().zip(&joined).filter(|(_, joined)| **joined) {
            agent.order = agent.order.max(Some((plan.generation, is_granted && agent.region == region_of(&plan.to))));
            agent.holders[ORDERS].end(plan.generation);
            if let Some(known) = agent.known.as_mut().filter(|known| is_granted && known.generation < plan.generation) {
                let (active, generation) = (plan.to.clone(), plan.generation);
                *known = Rc::new(Known { active, generation, moving_to: None, ..Known::clone(known) });
            }
            agents.insert(agent.id.clone(), presence(agent, self.world.now));
        }
        let view = View {
            now,
            agents,
            agent_silence: AGENT_SILENCE,
            led_since: order.made_at,
            active: BTreeMap::new(),
            health: BTreeMap::from([(plan.service.clone(), health)]),
        };
        let run = &fleet.runs[&order.run().expect("a run's name")];
        let mut due = if is_over { emergency::consent(run, order, approvals, now) } else { Vec::new() };
        due.extend(engine::next(fleet, &view));
        due.extend(stall::due(fleet, &stalls, now));
        due.iter().for_each(|command| self.commit_in_emergency(command));
        if let Some(emergency) = &self.emergency {
            offer(&emergency.fleet, &mut self.agents, &joined, self.world.now);
        }
    }

    pub fn commit_in_emergency(&mut self, command: &Command) {
        let now = self.now();
        let applied = self.emergency.as_mut().expect("an order is in progress").fleet.apply(now, command);
        self.is_busy |= !matches!(applied.reply, Reply::Refused(_));
        self.trace(|| format!("emergency: {}: {}", applied.note.kind, applied.note.text));
    }

    /// The state of the order that the job belongs to, if the agent takes part in it.
    pub fn emergency_of(&self, agent: usize, job: &Job) -> Option<&Fleet> {
        let emergency = self.emergency.as_ref().filter(|emergency| emergency.fleet.runs.contains_key(&job.run))?;
        (self.is_peer(emergency.conductor, agent) && !self.is_connected(agent)).then_some(&emergency.fleet)
    }
}
