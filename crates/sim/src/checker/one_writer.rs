//! OneWriter: at most one region may write, by the replicated state, by the leases, and at the servers.

use std::collections::BTreeMap;

use mesh_core::apply::writers;
use mesh_core::state::AuthorityState;

use crate::world::World;

impl World {
    pub fn check_authority(&mut self) {
        let authority = &self.checker.cluster.services[&self.names.service].authority;
        let writing = writers(authority).len();
        if writing > 1 {
            let text = format!("{}: {:?} are granted at once", self.names.service, writers(authority));
            self.record_violation("OneWriter", text);
        }
    }

    /// Whether people accepted an unverified fence: two approvers of a run, or the person who designated the writer
    /// after a restore, where only steps fence the other regions.
    fn is_loss_approved(&self, region: usize) -> bool {
        let authority = &self.checker.cluster.services[&self.names.service].authority;
        let existing = authority.get(&self.names.regions[region]);
        existing.is_some_and(|authority| matches!(authority.state, AuthorityState::AssumedFenced { .. }))
    }

    /// An agent has a write lease that it may not have had before.
    pub fn check_lease(&mut self, agent: usize) {
        let Some(lease) = self.agents[agent].holder.active_lease(self.stamp(agent)) else { return };
        let region = self.agents[agent].region;
        if self.is_loss_approved(region) {
            return;
        }
        for other in 0..self.agents.len() {
            let state = &self.agents[other];
            if state.region == region || !state.alive || self.is_loss_approved(state.region) {
                continue;
            }
            if let Some(other_lease) = self.lease_of(other) {
                let (name, other_name) = (&self.names.agents[agent], &self.names.agents[other]);
                let text = format!("{name} may write ({lease:?}), and so may {other_name} ({other_lease:?})");
                self.record_violation("OneWriter", text);
            }
        }
        let others = (0..self.cloud.servers.len()).filter(|other| *other != region && !self.is_loss_approved(*other));
        for other in others.collect::<Vec<_>>() {
            let server = &self.cloud.servers[other];
            if server.proxy_open && server.primary && !server.fenced {
                let (name, unfenced) = (&self.names.agents[agent], &self.names.regions[other]);
                let text = format!("{name} may write ({lease:?}) while clients reach the primary of {unfenced}");
                self.record_violation("OneWriter", text);
            }
        }
    }

    /// A server of `to` accepts writes from now on: where clients can pass the proxy, the others' databases are fenced
    /// too.
    pub fn check_second_fence(&mut self, to: usize) {
        let is_unfenced = |region: &usize| {
            let server = &self.cloud.servers[*region];
            *region != to && server.primary && !server.fenced && !self.is_loss_approved(*region)
        };
        let unfenced =
            (0..self.cloud.servers.len()).find(is_unfenced).filter(|_| self.config.features.lifecycle.two_fences);
        if let Some(region) = unfenced {
            let [to, region] = [to, region].map(|region| &self.names.regions[region]);
            let text = format!("{to} was promoted while the database of {region} is not read-only");
            self.record_violation("OneWriter", text);
        }
    }

    pub fn check_writers(&mut self, description: &str) {
        let writing: Vec<usize> =
            (0..self.cloud.servers.len()).filter(|region| self.cloud.primary_writes(*region)).collect();
        let unproven = writing.iter().any(|region| self.is_loss_approved(*region));
        self.check_split_brain_reported(&writing);
        if writing.len() > 1 && !unproven {
            let mut timelines = BTreeMap::new();
            for region in &writing {
                timelines.insert(*region, self.cloud.servers[*region].timeline);
            }
            self.record_violation(
                "OneWriter",
                format!("{description}: both accept writes, with timelines {timelines:?}"),
            );
        }
        self.record_first_write();
        if writing.iter().any(|region| *region != 0) && self.checker.first_write.is_none() {
            self.checker.first_write = Some(self.now);
        }
    }
}
