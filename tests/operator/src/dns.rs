//! Names that follow the agents' answers instead of a call: `mesh-dns` and `route53-health`.

use std::time::Duration;

use mesh_core::controller::engine;
use mesh_core::controller::routing::{self, HealthCheckResponse, LeaseValidity};
use mesh_core::plan::StepRole;
use mesh_core::state::run::Run;

use crate::checker::Call;
use crate::providers::answers;
use crate::setup::{ORDERS, region_id};
use crate::simulation::Simulation;
use crate::world::DnsName;

impl Simulation {
    /// The leader reports the committed routing to its agents, and the name follows their answers.
    pub fn publish_name(&mut self) {
        let name = self.world.applications[ORDERS].name;
        let published = match self.world.setup.routing(ORDERS) {
            "mesh-dns" => self.served_by_agents(),
            "route53-health" => Some((self.chosen_by_health_checks(), name.ttl)).filter(|_| !name.edited),
            _ => None,
        };
        let Some((shares, ttl)) = published.filter(|answer| *answer != (name.shares, name.ttl)) else { return };
        let before = self.world.clone();
        let changed_at = if shares == name.shares { name.changed_at } else { self.world.now };
        self.world.applications[ORDERS].name = DnsName { shares, ttl, changed_at, ..name };
        self.is_busy = true;
        self.trace(|| format!("the name answers {shares:?}"));
        // The commit of an intent takes the place of its call.
        let job = self.current_run().and_then(|run| {
            let mut opened = run.open_intents().filter(|(_, _, intent)| intent.opened_at == self.now());
            let (step, direction, _) = opened.find(|(step, ..)| step.action.role() == StepRole::Traffic)?;
            engine::job(&self.cluster, &run.id, &step.id, direction, self.now())
        });
        if let Some(job) = &job {
            self.checkers.record_call(&Call { job, cluster: &self.cluster, before: &before, after: &self.world });
        }
    }

    fn served_by_agents(&self) -> Option<([u32; 3], u64)> {
        (0..self.agents.len()).find(|agent| self.is_connected(*agent))?;
        let served = routing::served_names(self.orders(), self.current_run()).pop()?;
        (!served.sets.is_empty()).then(|| answers(&served.sets))
    }

    /// Route 53 answers the SECONDARY only while it is healthy and the PRIMARY is not.
    fn chosen_by_health_checks(&mut self) -> [u32; 3] {
        let update = routing::routing_update(self.orders(), self.current_run());
        for agent in 0..self.agents.len() {
            if let Some(update) = update.clone().filter(|_| self.is_connected(agent)) {
                self.agents[agent].routing = Some((update, self.world.now));
            }
        }
        if !self.passes_health_check(0) && self.passes_health_check(1) { [0, 100, 0] } else { [100, 0, 0] }
    }

    fn passes_health_check(&self, region: usize) -> bool {
        let now = self.world.now;
        let mut agents =
            self.agents_of(region).filter(|agent| self.is_running(*agent)).map(|index| &self.agents[index]);
        let is_reachable = self.world.is_up(region) && !self.world.regions[region].blocks_health_checks;
        is_reachable
            && agents.any(|agent| {
                let update = agent.routing.as_ref().map(|(update, at)| (update, Duration::from_millis(now - at)));
                let lease = match update.is_some_and(|(update, _)| update.leased) {
                    true if agent.has_lease(now) => LeaseValidity::Valid,
                    true => LeaseValidity::Expired,
                    false => LeaseValidity::NotNeeded,
                };
                routing::health_check_response(&region_id(region), update, lease) == HealthCheckResponse::Healthy
            })
    }

    fn current_run(&self) -> Option<&Run> {
        self.cluster.runs.get(self.orders().current_run.as_ref()?)
    }
}
