//! OneWriter: at most one region may write, by the replicated state, by the leases, and at the servers.

use std::collections::BTreeMap;

use mesh_core::apply::writers;
use mesh_core::state::AuthorityState;

use crate::world::World;

impl World {
    pub fn judge_authority(&mut self) {
        let authority = &self.judge.fleet.services[&self.names.service].authority;
        let writing = writers(authority).len();
        if writing > 1 {
            let text = format!("{}: {:?} are granted at once", self.names.service, writers(authority));
            self.violated("OneWriter", text);
        }
    }

    /// People accepted that nobody proved it closed: two of them in a run, or the one who said after a restore which region
    /// writes, where only steps close the others.
    fn is_consented(&self, region: usize) -> bool {
        let authority = &self.judge.fleet.services[&self.names.service].authority;
        let known = authority.get(&self.names.regions[region]);
        known.is_some_and(|authority| matches!(authority.state, AuthorityState::ClosedByConsent { .. }))
    }

    /// An agent has a right that it may not have had before.
    pub fn judge_right(&mut self, agent: usize) {
        let Some(own) = self.agents[agent].holder.standing(self.stamp(agent)) else { return };
        let region = self.agents[agent].region;
        if self.is_consented(region) {
            return;
        }
        for other in 0..self.agents.len() {
            let it = &self.agents[other];
            if it.region == region || !it.alive || self.is_consented(it.region) {
                continue;
            }
            if let Some(theirs) = self.standing_of(other) {
                let (one, another) = (&self.names.agents[agent], &self.names.agents[other]);
                let text = format!("{one} may write ({own:?}), and so may {another} ({theirs:?})");
                self.violated("OneWriter", text);
            }
        }
        let others = (0..self.cloud.servers.len()).filter(|other| *other != region && !self.is_consented(*other));
        for other in others.collect::<Vec<_>>() {
            let server = &self.cloud.servers[other];
            if server.proxy_open && server.primary && !server.fenced {
                let (one, open) = (&self.names.agents[agent], &self.names.regions[other]);
                let text = format!("{one} may write ({own:?}) while clients reach the primary of {open}");
                self.violated("OneWriter", text);
            }
        }
    }

    /// A server of `to` takes writes from now on: where clients can pass the proxy, the others' databases are closed too.
    pub fn judge_second_fence(&mut self, to: usize) {
        let is_open = |region: &usize| {
            let server = &self.cloud.servers[*region];
            *region != to && server.primary && !server.fenced && !self.is_consented(*region)
        };
        let open = (0..self.cloud.servers.len()).find(is_open).filter(|_| self.set.mix.life.two_fences);
        if let Some(region) = open {
            let [to, region] = [to, region].map(|region| &self.names.regions[region]);
            let text = format!("{to} was promoted while the database of {region} is not read-only");
            self.violated("OneWriter", text);
        }
    }

    pub fn judge_writers(&mut self, what: &str) {
        let writing: Vec<usize> =
            (0..self.cloud.servers.len()).filter(|region| self.cloud.primary_writes(*region)).collect();
        let unproven = writing.iter().any(|region| self.is_consented(*region));
        self.judge_open_secret(&writing);
        if writing.len() > 1 && !unproven {
            let mut timelines = BTreeMap::new();
            for region in &writing {
                timelines.insert(*region, self.cloud.servers[*region].timeline);
            }
            self.violated("OneWriter", format!("{what}: both take writes, with timelines {timelines:?}"));
        }
        self.judge_wrote();
        if writing.iter().any(|region| *region != 0) && self.judge.first_write.is_none() {
            self.judge.first_write = Some(self.now);
        }
    }
}
