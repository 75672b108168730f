//! Whether an emergency order may have moved a service without the leader's knowledge.
//!
//! The write lease from an order has no end, and only agents know of it. So after an outage of the coordinators that
//! was long enough for an order, a region gets no lease until one of these rules the order out:
//!
//! - every agent of the other regions that could have carried it out has reported, and knows nothing newer;
//! - the region that has write authority still writes, which an order would have ended;
//! - a person has confirmed the writer, with proof or with a second person.
//!
//! A new leader cannot determine how long the outage was. The agents report when a leader last ruled out all orders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::controller::leases::LeaseTable;
use crate::lease::MonotonicTime;
use crate::model::ids::{AgentId, RegionId, ServiceId};
use crate::state::{AuthorityState, ClusterState, Command, Service};

/// The most agents that are named to people.
const LISTED_MAX: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ContinuityTracker {
    /// No order can have begun before this time.
    ruled_out_until: MonotonicTime,
    /// When this leader began to answer agents without an outage, and when it last did.
    serving: Option<(MonotonicTime, MonotonicTime)>,
    reported: BTreeMap<AgentId, MonotonicTime>,
    /// The services that an order may have moved, each with the agents that would know and their regions.
    unverified: BTreeMap<ServiceId, BTreeMap<AgentId, RegionId>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ContinuityLimits {
    /// The shortest outage in which agents accept an order.
    pub outage: Duration,
    /// An older report of an agent is out of date.
    pub agent_timeout: Duration,
}

impl ContinuityTracker {
    /// Records an agent's ping, once the lease table has its lease reports. `ruled_out_ago`: the age of the last answer
    /// that the agent received from a leader for which [`Self::has_ruled_out_all`] was true.
    pub fn record_report(
        &mut self,
        agent: &AgentId,
        ruled_out_ago: Option<Duration>,
        limits: ContinuityLimits,
        now: MonotonicTime,
    ) {
        self.reported.insert(agent.clone(), now);
        if let Some(remaining) = ruled_out_ago.and_then(|ago| limits.outage.checked_sub(ago)) {
            self.ruled_out_until = self.ruled_out_until.max(now.saturating_add(remaining));
        }
    }

    /// Call this after each ReadIndex, before any lease is issued.
    pub fn update(
        &mut self,
        cluster: &ClusterState,
        lease_table: &LeaseTable,
        limits: ContinuityLimits,
        now: MonotonicTime,
    ) {
        let since = self.serving_since(limits, now);
        self.serving = Some((since.unwrap_or(now), now));
        let candidates: Vec<ServiceId> = match since {
            _ if now < self.ruled_out_until || !cluster.has_two_owners() => Vec::new(),
            Some(_) => self.unverified.keys().cloned().collect(),
            None => cluster.services.keys().cloned().collect(),
        };
        let unverified = candidates.into_iter().filter_map(|id| {
            let missing = self.missing_reports(cluster, lease_table, cluster.services.get(&id)?, limits, now);
            (!missing.is_empty()).then_some((id, missing))
        });
        self.unverified = unverified.collect();
        if self.unverified.is_empty() {
            self.ruled_out_until = now.saturating_add(limits.outage);
        }
    }

    pub fn has_ruled_out_all(&self) -> bool {
        self.serving.is_some() && self.unverified.is_empty()
    }

    /// An order that moved the service to `region` itself makes no second writer.
    pub fn permits_lease(&self, service: &ServiceId, region: &RegionId) -> bool {
        self.unverified.get(service).is_none_or(|missing| missing.values().all(|agent_region| agent_region == region))
    }

    /// The commands that show people which agents are awaited. Agents first get the time to reconnect.
    pub fn due(&self, cluster: &ClusterState, limits: ContinuityLimits, now: MonotonicTime) -> Vec<Command> {
        let Some(since) = self.serving_since(limits, now) else { return Vec::new() };
        let is_early = now < since.saturating_add(limits.agent_timeout);
        let command = |(id, service): (&ServiceId, &Service)| {
            let missing = self.unverified.get(id).filter(|_| !service.unconfirmed).into_iter().flat_map(BTreeMap::keys);
            let agents: BTreeSet<AgentId> = missing.take(LISTED_MAX).cloned().collect();
            let is_due = match &service.missing_reports {
                Some(recorded) => recorded.agents != agents && (agents.is_empty() || !is_early),
                None => !agents.is_empty() && !is_early,
            };
            is_due.then(|| Command::RecordMissingReports { service: id.clone(), agents })
        };
        cluster.services.iter().filter_map(command).collect()
    }

    /// A leader that loses its quorum can regain it in the same term.
    fn serving_since(&self, limits: ContinuityLimits, now: MonotonicTime) -> Option<MonotonicTime> {
        self.serving.filter(|(_, last)| now < last.saturating_add(limits.outage)).map(|(since, _)| since)
    }

    /// The agents whose reports are missing to rule out an order for the service.
    fn missing_reports(
        &self,
        cluster: &ClusterState,
        lease_table: &LeaseTable,
        service: &Service,
        limits: ContinuityLimits,
        now: MonotonicTime,
    ) -> BTreeMap<AgentId, RegionId> {
        let is_ruled_out = service.missing_reports.as_ref().is_some_and(|missing| missing.ruled_out);
        // An unconfirmed service gets no lease until a person has named its writer.
        if !service.manifest.fence.is_leased() || service.unconfirmed || is_ruled_out {
            return BTreeMap::new();
        }
        let mut missing = BTreeMap::new();
        for (agent, record) in cluster.agents.iter().filter(|(_, it)| service.manifest.regions.contains_key(&it.region))
        {
            let is_recent = self.reported.get(agent).is_some_and(|at| now < at.saturating_add(limits.agent_timeout));
            let ack = lease_table.last_ack(&service.manifest.service, agent).map(|acked| &acked.ack);
            let granted = service.authority.get(&record.region).filter(|it| it.state == AuthorityState::Granted);
            if is_recent && granted.zip(ack).is_some_and(|(granted, ack)| ack.writes == Some(granted.generation)) {
                return BTreeMap::new();
            }
            let has_reported = is_recent && ack.is_none_or(|ack| ack.newest() <= service.generation);
            if !has_reported && record.region != service.active {
                missing.insert(agent.clone(), record.region.clone());
            }
        }
        missing
    }
}
