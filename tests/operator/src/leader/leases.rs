//! The sessions of the agents: reports, write leases, and promises while no leader answers.

use std::rc::Rc;
use std::time::Duration;

use mesh_core::agent::emergency::{Known, SILENCE_MIN};
use mesh_core::controller::leases;
use mesh_core::controller::leases::continuity::Limits;
use mesh_core::lease::News;
use mesh_core::state::{Fleet, Service};

use super::{AGENT_SILENCE, Leader};
use crate::agent::stamp;
use crate::setup::{ORDERS, service_id};
use crate::simulation::Simulation;

pub const LIMITS: Limits = Limits { outage: SILENCE_MIN, agent_silence: AGENT_SILENCE };

impl Simulation {
    /// `previous`: the time of the previous round.
    pub fn renew_leases(&mut self, previous: u64) {
        let (connected, others): (Vec<usize>, Vec<usize>) =
            (0..self.agents.len()).partition(|agent| self.is_connected(*agent));
        self.answer_pings(&connected, previous);
        others.into_iter().for_each(|agent| self.ask_for_promises(agent));
    }

    fn answer_pings(&mut self, connected: &[usize], previous: u64) {
        let Some(Leader { ledger, continuity, since, .. }) = &mut self.leader else { return };
        let (now, id, fleet) = (self.world.now, service_id(ORDERS), &self.fleet);
        let (service, mono) = (&fleet.services[&id], Duration::from_millis(now));
        let is_leased = service.manifest.fence.is_leased();
        ledger.take_over(fleet.services.iter());
        for agent in connected.iter().map(|agent| &self.agents[*agent]) {
            if let Some((generation, _)) = agent.order {
                ledger.corroborate(&id, generation);
            }
            if is_leased || agent.order.is_some() {
                ledger.acknowledged(&id, &agent.id, agent.ack(ORDERS, now), mono);
            }
            // Between two rounds of one leader, the agent has pinged it every second.
            let ago = |at: u64| if at == previous && *since <= previous { 0 } else { now - at };
            continuity.note_report(
                &agent.id,
                agent.orders_ruled_out_at.map(ago).map(Duration::from_millis),
                LIMITS,
                mono,
            );
        }
        continuity.update(fleet, ledger, LIMITS, mono);
        for agent in connected {
            let agent = &mut self.agents[*agent];
            agent.heard_at = now;
            agent.orders_ruled_out_at = continuity.has_ruled_out_all().then_some(now).or(agent.orders_ruled_out_at);
            agent.known = Some(report(fleet, service, agent.known.take()));
            let may_lease = continuity.permits_lease(&id, &fleet.agents[&agent.id].region)
                && ledger.may_begin(&id, &agent.id, &fleet.agents, AGENT_SILENCE, mono);
            let news = match may_lease {
                true => ledger.news(&id, service, &agent.id, &fleet.agents, mono),
                false => is_leased.then(|| News { floor: leases::floor(service), lease: None }),
            };
            self.is_busy |= news.is_some_and(|news| agent.holders[ORDERS].hear(&news, stamp(now), stamp(now)));
        }
    }

    fn ask_for_promises(&mut self, asker: usize) {
        let now = stamp(self.world.now);
        let asked = self.is_running(asker).then(|| self.agents[asker].holders[ORDERS].ask(now)).flatten();
        let Some((ask, members)) = asked else { return };
        for giver in 0..self.agents.len() {
            let id = self.agents[giver].id.clone();
            let answers = members.contains(&id) && self.is_peer(asker, giver);
            if answers && self.agents[giver].holders[ORDERS].promise(&ask, now).is_ok() {
                self.agents[asker].holders[ORDERS].promised(&id, ask.round, now);
            }
        }
    }
}

/// What the leader reports about the service, for emergency orders.
fn report(fleet: &Fleet, service: &Service, last: Option<Rc<Known>>) -> Rc<Known> {
    let (version, generation, active) = (service.version, service.generation, service.active.clone());
    let plan = service.current_run.as_ref().map(|run| &fleet.runs[run].plan);
    let moving_to = plan.filter(|plan| plan.kind.moves() && plan.to != active).map(|plan| plan.to.clone());
    let is_current = |it: &Rc<Known>| {
        (it.version, it.generation, &it.active, &it.moving_to) == (version, generation, &active, &moving_to)
    };
    last.filter(is_current).unwrap_or_else(|| {
        Rc::new(Known { manifest: service.manifest.clone(), version, active, generation, moving_to })
    })
}
