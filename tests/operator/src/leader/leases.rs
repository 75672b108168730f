//! The sessions of the agents: reports, write leases, and promises while no leader answers.

use std::rc::Rc;
use std::time::Duration;

use mesh_core::agent::emergency::{LEADERLESS_MIN, LastKnownState};
use mesh_core::controller::leases;
use mesh_core::controller::leases::continuity::ContinuityLimits;
use mesh_core::lease::LeaseUpdate;
use mesh_core::state::{ClusterState, Service};

use super::{AGENT_SILENCE, Leader};
use crate::agent::stamp;
use crate::setup::{ORDERS, service_id};
use crate::simulation::Simulation;

pub const LIMITS: ContinuityLimits = ContinuityLimits { outage: LEADERLESS_MIN, agent_timeout: AGENT_SILENCE };

impl Simulation {
    /// `previous`: the time of the previous round.
    pub fn renew_leases(&mut self, previous: u64) {
        let (connected, others): (Vec<usize>, Vec<usize>) =
            (0..self.agents.len()).partition(|agent| self.is_connected(*agent));
        self.reply_to_pings(&connected, previous);
        others.into_iter().for_each(|agent| self.request_promises(agent));
    }

    fn reply_to_pings(&mut self, connected: &[usize], previous: u64) {
        let Some(Leader { lease_table, continuity, since, .. }) = &mut self.leader else { return };
        let (now, id, cluster) = (self.world.now, service_id(ORDERS), &self.cluster);
        let (service, mono) = (&cluster.services[&id], Duration::from_millis(now));
        let is_leased = service.manifest.fence.is_leased();
        lease_table.take_over(cluster.services.iter());
        for agent in connected.iter().map(|agent| &self.agents[*agent]) {
            if let Some((generation, _)) = agent.order {
                lease_table.corroborate(&id, generation);
            }
            if is_leased || agent.order.is_some() {
                lease_table.record_ack(&id, &agent.id, agent.ack(ORDERS, now), mono);
            }
            // Between two rounds of one leader, the agent has pinged it every second.
            let ago = |at: u64| if at == previous && *since <= previous { 0 } else { now - at };
            continuity.record_report(
                &agent.id,
                agent.orders_ruled_out_at.map(ago).map(Duration::from_millis),
                LIMITS,
                mono,
            );
        }
        continuity.update(cluster, lease_table, LIMITS, mono);
        for agent in connected {
            let agent = &mut self.agents[*agent];
            agent.last_seen = now;
            agent.orders_ruled_out_at = continuity.has_ruled_out_all().then_some(now).or(agent.orders_ruled_out_at);
            agent.snapshot = Some(report(cluster, service, agent.snapshot.take()));
            let may_lease = continuity.permits_lease(&id, &cluster.agents[&agent.id].region)
                && lease_table.may_start_writing(&id, &agent.id, &cluster.agents, AGENT_SILENCE, mono);
            let update = match may_lease {
                true => lease_table.lease_update(&id, service, &agent.id, &cluster.agents, mono),
                false => {
                    is_leased.then(|| LeaseUpdate { min_generation: leases::min_generation(service), lease: None })
                }
            };
            self.is_busy |=
                update.is_some_and(|update| agent.holders[ORDERS].handle_update(&update, stamp(now), stamp(now)));
        }
    }

    fn request_promises(&mut self, requester: usize) {
        let now = stamp(self.world.now);
        let pending =
            self.is_running(requester).then(|| self.agents[requester].holders[ORDERS].request_extension(now)).flatten();
        let Some((request, members)) = pending else { return };
        for peer in 0..self.agents.len() {
            let id = self.agents[peer].id.clone();
            let responds = members.contains(&id) && self.is_peer(requester, peer);
            if responds && self.agents[peer].holders[ORDERS].promise(&request, now).is_ok() {
                self.agents[requester].holders[ORDERS].record_promise(&id, request.round, now);
            }
        }
    }
}

/// What the leader reports about the service, for emergency orders.
fn report(cluster: &ClusterState, service: &Service, last: Option<Rc<LastKnownState>>) -> Rc<LastKnownState> {
    let (version, generation, active) = (service.version, service.generation, service.active.clone());
    let plan = service.current_run.as_ref().map(|run| &cluster.runs[run].plan);
    let moving_to = plan.filter(|plan| plan.kind.moves() && plan.to != active).map(|plan| plan.to.clone());
    let second_writer = mesh_core::controller::readiness::second_writer(service).cloned();
    let is_current = |snapshot: &Rc<LastKnownState>| {
        (snapshot.version, snapshot.generation, &snapshot.active, &snapshot.moving_to, &snapshot.second_writer)
            == (version, generation, &active, &moving_to, &second_writer)
    };
    last.filter(is_current).unwrap_or_else(|| {
        Rc::new(LastKnownState {
            manifest: service.manifest.clone(),
            version,
            active,
            generation,
            moving_to,
            second_writer,
        })
    })
}
