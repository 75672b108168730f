//! FailoverDeadline: with everything else well and no other fault, a region that is lost permanently is followed by another that
//! accepts writes, within what its policy and its lease add up to.

use mesh_core::lease::LEASE_MAX;
use mesh_core::model::time::Timestamp;

use crate::world::World;
use crate::zone::TokenRecord;
use crate::{Micros, SECOND};

/// An election, and a new leader's wait for observers that have not reported yet.
const ELECTION_BUDGET: Micros = (3 + 6 + 6) * SECOND;
/// Preflight checks, fence timeouts, a promotion, an unresponsive agent, and network latency.
const STEPS_BUDGET: Micros = 60 * SECOND;

/// The number of recent answers in which an observer counts changes to failure.
const PROBE_HISTORY: u64 = 240;

pub struct FinalOutage {
    from: usize,
    started_at: Micros,
    deadline: Micros,
    first_write: Option<Micros>,
}

impl World {
    /// The region is lost now. Is there anything that keeps the service from moving?
    pub fn record_final_outage(&mut self, from: usize) {
        let Some(leader) = self.leader() else { return };
        let id = self.names.service.clone();
        let at: Timestamp = self.nodes[leader].latest_time(self.now);
        let service = &self.checker.cluster.services[&id];
        let frozen = service.freeze.iter().chain(&self.checker.cluster.freeze).any(|freeze| freeze.until > at);
        let cooldown = std::time::Duration::from_secs(self.config.cooldown_s);
        let in_cooldown = self.checker.flaps.is_in_cooldown(&id, at, cooldown + std::time::Duration::from_secs(60));
        let targets: Vec<usize> = (0..self.config.workloads).filter(|to| *to != from).collect();
        let ready = targets.iter().all(|to| {
            let server = &self.cloud.servers[*to];
            !server.primary && !server.promoting && !self.would_lose(from, *to) && !self.has_flapped(*to)
        });
        let writes = self.cloud.primary_writes(from);
        let guarded = self.zone.names.values().all(|name| matches!(name.token_record, TokenRecord::Valid(_)));
        let idle = service.current_run.is_none() && service.enabled;
        if frozen || in_cooldown || !ready || !writes || !guarded || !idle || self.config.features.needs_approval {
            self.record_coverage("a last loss that may not be followed");
            return;
        }
        // After a restore nobody knows how long the leases are that were given out since the backup.
        let is_known = service.merged_lease_peers.as_ref().is_none_or(|merged| !merged.peers_unknown);
        let longest = if is_known { service.longest_lease } else { LEASE_MAX };
        let (config, lease_s) = (&self.config, self.lease_s().max(longest.as_secs()));
        let detection_time = (u64::from(config.failure_threshold) + 2) * (config.interval + SECOND) + config.sustained;
        let fence_time = 2 * (lease_s * 102 / 100 + 3) * SECOND + config.slowest_reaction_s() * SECOND;
        let (started_at, deadline) =
            (self.now, self.now + ELECTION_BUDGET + detection_time + fence_time + STEPS_BUDGET);
        self.checker.final_outage = Some(FinalOutage { from, started_at, deadline, first_write: None });
        self.record_coverage("a last loss that must be followed");
    }

    /// What failed and recovered three times lately is no target for anybody who saw it.
    fn has_flapped(&self, region: usize) -> bool {
        let window_start = self.now.saturating_sub(PROBE_HISTORY * (self.config.interval + SECOND));
        let third = |agent: usize| self.checker.streaks[agent * self.checker.workloads + region].started_at[2];
        (0..self.agents.len()).filter_map(third).any(|started_at| started_at > window_start)
    }

    pub fn record_first_write(&mut self) {
        let now = self.now;
        let Some(outage) = &self.checker.final_outage else { return };
        if outage.first_write.is_some() {
            return;
        }
        let elsewhere = (0..self.config.workloads).any(|to| to != outage.from && self.cloud.primary_writes(to));
        if let Some(outage) = self.checker.final_outage.as_mut().filter(|_| elsewhere) {
            outage.first_write = Some(now);
        }
    }

    pub fn check_failover_deadline(&mut self) {
        let Some(FinalOutage { from, started_at, deadline, first_write }) = self.checker.final_outage.take() else {
            return;
        };
        if first_write.is_none_or(|first_write| first_write > deadline) {
            let bound = (deadline - started_at) / SECOND;
            let elapsed = first_write.map(|first_write| (first_write - started_at) / SECOND);
            self.record_violation(
                "FailoverDeadline",
                format!("region {from} was lost: {elapsed:?} s, where {bound} s are the bound"),
            );
        }
    }
}
