//! The leader's memory of leases: when it last issued one for each region, and what the agents acknowledged.
//!
//! The lease table starts empty with each election. Every lease is assumed to have been renewed at the election, since
//! the previous leader answered no request that was sent later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::lease::{Lease, LeaseAck, LeasePeers, LeaseTerms, LeaseUpdate, MonotonicTime, minus_drift, plus_drift};
use crate::model::ids::{AgentId, Generation, RegionId, ServiceId};
use crate::state::{AgentRecord, AuthorityState, Service};

pub mod continuity;
pub mod due;
pub mod fence_proof;
pub mod writer_designation;

/// Higher than any generation that a mesh gives out, including after restores. An agent that reports a higher one is
/// broken, and its report ends no write leases.
const GENERATION_MAX: Generation = Generation(1 << 48);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeaseTable {
    elected_at: MonotonicTime,
    renewed_at: BTreeMap<ServiceId, BTreeMap<RegionId, MonotonicTime>>,
    acks: BTreeMap<ServiceId, BTreeMap<AgentId, AckRecord>>,
    /// The newest generation of each service that an agent has reported, and that agent. Consulted for every answer.
    newest: BTreeMap<ServiceId, (Generation, AgentId)>,
    /// The newest generation of each service for which there is more evidence than one agent's report: a second
    /// agent's report, or the signatures of an emergency order.
    corroborated: BTreeMap<ServiceId, Generation>,
    /// For each service that this leader has seen: the regions whose agents may have leases from before that.
    inherited: BTreeMap<ServiceId, BTreeSet<RegionId>>,
}

/// What an agent last acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AckRecord {
    /// The agent's report. Its times about promises are converted into `promises_expire_at`.
    pub ack: LeaseAck,
    /// When its promises have certainly run out.
    pub promises_expire_at: MonotonicTime,
    /// When the agent began to acknowledge this minimum generation and lost every older write lease.
    pub since: MonotonicTime,
}

impl LeaseTable {
    pub const fn elected(now: MonotonicTime) -> Self {
        Self {
            elected_at: now,
            renewed_at: BTreeMap::new(),
            acks: BTreeMap::new(),
            newest: BTreeMap::new(),
            corroborated: BTreeMap::new(),
            inherited: BTreeMap::new(),
        }
    }

    /// The leader has read the state with its quorum: leases of what was granted by then may have been issued. Call it
    /// before anything is proposed that follows from the lease table.
    pub fn take_over<'a>(&mut self, services: impl Iterator<Item = (&'a ServiceId, &'a Service)>) {
        for (id, service) in services {
            if !self.inherited.contains_key(id) {
                self.inherited.insert(id.clone(), possible_lease_regions(service));
            }
        }
    }

    /// Whether an agent of the region may have received a lease since the region was last fenced. A grant made after
    /// the election, for which this leader issued no lease, was never used.
    pub fn may_have_lease(&self, service: &ServiceId, region: &RegionId) -> bool {
        self.inherited.get(service).is_none_or(|regions| regions.contains(region))
            || self.renewed_at.get(service).is_some_and(|regions| regions.contains_key(region))
    }

    /// Whether the agent may begin to write, if its region may. Two people may have moved the service while no
    /// coordinator answered, and the agents that know this may not have reported yet. So until all have, or `within`
    /// has passed since the election, only agents that already write may continue. This does not apply to grants that
    /// this leader made itself.
    pub fn may_start_writing(
        &self,
        service: &ServiceId,
        agent: &AgentId,
        agents: &BTreeMap<AgentId, AgentRecord>,
        within: Duration,
        now: MonotonicTime,
    ) -> bool {
        if now >= self.elected_at.saturating_add(within) {
            return true;
        }
        let acks = self.acks.get(service);
        let writes = acks.and_then(|acks| acks.get(agent)).is_some_and(|acked| acked.ack.writes.is_some());
        let have_reported = acks.is_some_and(|acks| acks.len() >= agents.len());
        let granted_since = self
            .inherited
            .get(service)
            .is_some_and(|regions| agents.get(agent).is_some_and(|record| !regions.contains(&record.region)));
        writes || have_reported || granted_since
    }

    /// The answer to an agent's nonce. Call it after a ReadIndex that began when the nonce was here, with the state
    /// that is read then; that a lease is issued is noted before the state is used, so no revocation can miss it.
    pub fn lease_update(
        &mut self,
        id: &ServiceId,
        service: &Service,
        agent: &AgentId,
        agents: &BTreeMap<AgentId, AgentRecord>,
        now: MonotonicTime,
    ) -> Option<LeaseUpdate> {
        if !service.manifest.fence.is_leased() {
            return None;
        }
        self.forget_retired(id, agents);
        let region = &agents.get(agent)?.region;
        let min_generation = min_generation(service);
        let granted = service.authority.get(region).filter(|authority| authority.state == AuthorityState::Granted);
        let listed = service.lease_peers.last().filter(|list| list.members.contains(agent));
        // It may have moved since the backup that it was restored from.
        let granted = granted.filter(|_| !service.unconfirmed);
        // An agent knows a generation that this mesh never gave out.
        let granted = granted.filter(|_| self.newer_generation(id, service, agents).is_none());
        let (Some(authority), Some(list)) = (granted, listed) else {
            return Some(LeaseUpdate { min_generation, lease: None });
        };
        service_entry(&mut self.renewed_at, id).insert(region.clone(), now);
        let members = remote_peers(list, region, agents);
        let lease = Lease {
            generation: authority.generation,
            length: service.manifest.fence.length,
            peers: LeasePeers { version: list.version, members },
        };
        Some(LeaseUpdate { min_generation, lease: Some(lease) })
    }

    /// A generation of the service that this mesh never gave out, and the agent that knows it. Agents that are retired do not
    /// count. One agent's report alone ends no lease: it counts only while the service has no confirmed writer anyway.
    pub fn newer_generation(
        &self,
        id: &ServiceId,
        service: &Service,
        agents: &BTreeMap<AgentId, AgentRecord>,
    ) -> Option<(Generation, AgentId)> {
        let newest = self.newest.get(id).filter(|(reported, _)| *reported > service.generation)?;
        if !service.unconfirmed && self.corroborated.get(id).is_none_or(|previous| *previous <= service.generation) {
            return None;
        }
        if agents.contains_key(&newest.1) {
            return Some(newest.clone());
        }
        self.newest_report(id, agents).filter(|(reported, _)| *reported > service.generation)
    }

    fn newest_report(&self, id: &ServiceId, agents: &BTreeMap<AgentId, AgentRecord>) -> Option<(Generation, AgentId)> {
        let acks = self.acks.get(id)?.iter().filter(|(agent, _)| agents.contains_key(*agent));
        let reported = acks.map(|(agent, acked)| (acked.ack.newest(), agent.clone()));
        reported.filter(|(reported, _)| *reported <= GENERATION_MAX).max()
    }

    /// The newest generation of the service that one of these agents knows.
    pub fn newest_generation(&self, id: &ServiceId, agents: &BTreeMap<AgentId, AgentRecord>) -> Option<Generation> {
        self.newest_report(id, agents).map(|(newest, _)| newest)
    }

    /// The generation at which agents of `region`, and of no other, write, if no agent knows a newer one.
    pub fn writing_generation(
        &self,
        id: &ServiceId,
        region: &RegionId,
        agents: &BTreeMap<AgentId, AgentRecord>,
    ) -> Option<Generation> {
        let newest = self.newest_generation(id, agents)?;
        let acks = self.acks.get(id)?.iter().filter(|(_, acked)| acked.ack.writes == Some(newest));
        let mut writing = acks.filter_map(|(agent, _)| Some(&agents.get(agent)?.region)).peekable();
        writing.peek()?;
        writing.all(|writer_region| writer_region == region).then_some(newest)
    }

    /// Forgets the generation that a retired agent reported.
    fn forget_retired(&mut self, id: &ServiceId, agents: &BTreeMap<AgentId, AgentRecord>) {
        if self.newest.get(id).is_none_or(|(_, agent)| agents.contains_key(agent)) {
            return;
        }
        match self.newest_report(id, agents) {
            Some(newest) => self.newest.insert(id.clone(), newest),
            None => self.newest.remove(id),
        };
    }

    /// An agent's report, as it arrives.
    pub fn record_ack(&mut self, service: &ServiceId, agent: &AgentId, ack: LeaseAck, now: MonotonicTime) {
        if let Some((newest, _)) = self.newest.get(service).filter(|(_, first)| first != agent) {
            self.corroborate(service, ack.newest().min(*newest));
        }
        let acks = service_entry(&mut self.acks, service);
        let writes_older = |ack: &LeaseAck| ack.writes.is_some_and(|writes| writes < ack.min_generation);
        let previous = acks.get(agent).filter(|previous| previous.ack.min_generation == ack.min_generation);
        let since = previous.filter(|previous| !writes_older(&previous.ack)).map_or(now, |previous| previous.since);
        // An agent gives no more promises below its minimum generation. So its earlier report about them stays true,
        // even if they run in full again after a restart.
        let promises_expire_at =
            now.saturating_add(plus_drift(ack.promise_remaining)).saturating_sub(minus_drift(ack.promise_expired_for));
        let promises_expire_at =
            previous.map_or(promises_expire_at, |previous| previous.promises_expire_at.min(promises_expire_at));
        let reported = ack.newest();
        if reported <= GENERATION_MAX && self.newest.get(service).is_none_or(|(newest, _)| reported > *newest) {
            self.newest.insert(service.clone(), (reported, agent.clone()));
        }
        let ack = LeaseAck { promise_remaining: Duration::ZERO, promise_expired_for: Duration::ZERO, ..ack };
        acks.insert(agent.clone(), AckRecord { ack, promises_expire_at, since });
    }

    /// Records that the service has reached `generation`. Callers have verified the signatures of an emergency order
    /// ([`crate::agent::emergency::evidence`]).
    pub fn corroborate(&mut self, service: &ServiceId, generation: Generation) {
        if self.corroborated.get(service).is_none_or(|previous| *previous < generation) {
            self.corroborated.insert(service.clone(), generation);
        }
    }

    pub fn last_ack(&self, service: &ServiceId, agent: &AgentId) -> Option<&AckRecord> {
        self.acks.get(service)?.get(agent)
    }

    /// When the last lease that anyone can have issued for the region has certainly ended.
    pub fn lease_expires_at(&self, service: &ServiceId, region: &RegionId, terms: LeaseTerms) -> MonotonicTime {
        let renewed_at =
            self.renewed_at.get(service).and_then(|regions| regions.get(region)).copied().unwrap_or_default();
        renewed_at.max(self.elected_at).saturating_add(terms.expiry_wait())
    }

    /// Forgets removed services, except while they have leases.
    pub fn retain(&mut self, keep: impl Fn(&ServiceId) -> bool) {
        self.renewed_at.retain(|service, _| keep(service));
        self.inherited.retain(|service, _| keep(service));
        self.acks.retain(|service, _| keep(service));
        self.newest.retain(|service, _| keep(service));
        self.corroborated.retain(|service, _| keep(service));
    }
}

fn service_entry<'a, K, V>(map: &'a mut BTreeMap<ServiceId, BTreeMap<K, V>>, id: &ServiceId) -> &'a mut BTreeMap<K, V> {
    if !map.contains_key(id) {
        map.insert(id.clone(), BTreeMap::new());
    }
    map.get_mut(id).expect("the entry was just inserted")
}

/// The regions that may write or were not proven fenced. If the writing region is unknown, all of them.
fn possible_lease_regions(service: &Service) -> BTreeSet<RegionId> {
    let unfenced = service
        .authority
        .iter()
        .filter(|(_, authority)| service.unconfirmed || authority.state.may_write() || authority.state.is_unproven());
    let others = service.manifest.regions.keys().filter(|_| service.unconfirmed);
    unfenced.map(|(region, _)| region).chain(others).cloned().collect()
}

/// The highest generation that was granted or is wanted.
pub fn min_generation(service: &Service) -> Generation {
    let generations = service.authority.values().map(|authority| match authority.state {
        AuthorityState::Revoking { next_generation: generations } => generations.max(authority.generation),
        AuthorityState::Granted
        | AuthorityState::Fenced { .. }
        | AuthorityState::AssumedFenced { .. }
        | AuthorityState::Proven { .. } => authority.generation,
    });
    generations.max().unwrap_or_default()
}

/// The lease peers that agents of `region` request promises from: those of other regions.
pub fn remote_peers(
    list: &LeasePeers,
    region: &RegionId,
    agents: &BTreeMap<AgentId, AgentRecord>,
) -> std::collections::BTreeSet<AgentId> {
    let is_remote = |agent: &&AgentId| agents.get(*agent).is_none_or(|record| record.region != *region);
    list.members.iter().filter(is_remote).cloned().collect()
}
