//! The leader's memory of leases: when it last answered one for each region, and what the agents acknowledged.
//!
//! The ledger starts empty with each election. Every lease is assumed to have been renewed at the election, since the
//! previous leader answered no request that was sent later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::lease::{Ack, AskList, Lease, Mono, News, Terms, shrunk, stretched};
use crate::model::ids::{AgentId, Generation, RegionId, ServiceId};
use crate::state::{AgentRecord, AuthorityState, Service};

pub mod closing;
pub mod continuity;
pub mod due;
pub mod naming;

/// Higher than any generation that a mesh gives out, including after restores. An agent that reports a higher one is
/// broken, and its report ends no rights.
const GENERATION_MAX: Generation = Generation(1 << 48);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Ledger {
    elected: Mono,
    answered: BTreeMap<ServiceId, BTreeMap<RegionId, Mono>>,
    acks: BTreeMap<ServiceId, BTreeMap<AgentId, Acked>>,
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
pub struct Acked {
    /// The agent's report. Its times about promises are converted into `free_at`.
    pub ack: Ack,
    /// When its promises have certainly run out.
    pub free_at: Mono,
    /// When the agent began to acknowledge this floor and lost every older right to write.
    pub since: Mono,
}

impl Ledger {
    pub const fn elected(now: Mono) -> Self {
        Self {
            elected: now,
            answered: BTreeMap::new(),
            acks: BTreeMap::new(),
            newest: BTreeMap::new(),
            corroborated: BTreeMap::new(),
            inherited: BTreeMap::new(),
        }
    }

    /// The leader has read the state with its quorum: leases of what was granted by then may have been answered. Call it before
    /// anything is proposed that follows from the ledger.
    pub fn take_over<'a>(&mut self, services: impl Iterator<Item = (&'a ServiceId, &'a Service)>) {
        for (id, service) in services {
            if !self.inherited.contains_key(id) {
                self.inherited.insert(id.clone(), may_have_leases(service));
            }
        }
    }

    /// May an agent of the region have got a lease since the region was closed last? A right that was granted after the election and
    /// that this leader answered to nobody was never used.
    pub fn is_written(&self, service: &ServiceId, region: &RegionId) -> bool {
        self.inherited.get(service).is_none_or(|regions| regions.contains(region))
            || self.answered.get(service).is_some_and(|regions| regions.contains_key(region))
    }

    /// Whether the agent may begin to write, if its region may. Two people may have moved the service while no
    /// coordinator answered, and the agents that know this may not have reported yet. So until all have, or `within`
    /// has passed since the election, only agents that already write may continue. This does not apply to grants that
    /// this leader made itself.
    pub fn may_begin(
        &self,
        service: &ServiceId,
        agent: &AgentId,
        agents: &BTreeMap<AgentId, AgentRecord>,
        within: Duration,
        now: Mono,
    ) -> bool {
        if now >= self.elected.saturating_add(within) {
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

    /// The answer to an agent's nonce. Call it after a ReadIndex that began when the nonce was here, with the state that
    /// is read then; that a lease is answered is noted before the state is used, so no revocation can miss it.
    pub fn news(
        &mut self,
        id: &ServiceId,
        service: &Service,
        agent: &AgentId,
        agents: &BTreeMap<AgentId, AgentRecord>,
        now: Mono,
    ) -> Option<News> {
        if !service.manifest.fence.is_leased() {
            return None;
        }
        self.forget_retired(id, agents);
        let region = &agents.get(agent)?.region;
        let floor = floor(service);
        let granted = service.authority.get(region).filter(|authority| authority.state == AuthorityState::Granted);
        let listed = service.asks.last().filter(|list| list.members.contains(agent));
        // It may have moved since the backup that it was restored from.
        let granted = granted.filter(|_| !service.unconfirmed);
        // An agent knows a generation that this mesh never gave out.
        let granted = granted.filter(|_| self.newer(id, service, agents).is_none());
        let (Some(authority), Some(list)) = (granted, listed) else { return Some(News { floor, lease: None }) };
        service_entry(&mut self.answered, id).insert(region.clone(), now);
        let members = elsewhere(list, region, agents);
        let lease = Lease {
            generation: authority.generation,
            length: service.manifest.fence.length,
            asks: AskList { version: list.version, members },
        };
        Some(News { floor, lease: Some(lease) })
    }

    /// A generation of the service that this mesh never gave out, and the agent that knows it. Agents that are retired do not
    /// count. One agent's report alone ends no lease: it counts only while the service has no confirmed writer anyway.
    pub fn newer(
        &self,
        id: &ServiceId,
        service: &Service,
        agents: &BTreeMap<AgentId, AgentRecord>,
    ) -> Option<(Generation, AgentId)> {
        let newest = self.newest.get(id).filter(|(reported, _)| *reported > service.generation)?;
        if !service.unconfirmed && self.corroborated.get(id).is_none_or(|known| *known <= service.generation) {
            return None;
        }
        if agents.contains_key(&newest.1) {
            return Some(newest.clone());
        }
        self.newest_of(id, agents).filter(|(reported, _)| *reported > service.generation)
    }

    fn newest_of(&self, id: &ServiceId, agents: &BTreeMap<AgentId, AgentRecord>) -> Option<(Generation, AgentId)> {
        let acks = self.acks.get(id)?.iter().filter(|(agent, _)| agents.contains_key(*agent));
        let reported = acks.map(|(agent, acked)| (acked.ack.newest(), agent.clone()));
        reported.filter(|(reported, _)| *reported <= GENERATION_MAX).max()
    }

    /// The newest generation of the service that one of these agents knows.
    pub fn newest(&self, id: &ServiceId, agents: &BTreeMap<AgentId, AgentRecord>) -> Option<Generation> {
        self.newest_of(id, agents).map(|(newest, _)| newest)
    }

    /// The generation at which agents of `region`, and of no other, write, if no agent knows a newer one.
    pub fn writes_at(
        &self,
        id: &ServiceId,
        region: &RegionId,
        agents: &BTreeMap<AgentId, AgentRecord>,
    ) -> Option<Generation> {
        let newest = self.newest(id, agents)?;
        let acks = self.acks.get(id)?.iter().filter(|(_, acked)| acked.ack.writes == Some(newest));
        let mut writing = acks.filter_map(|(agent, _)| Some(&agents.get(agent)?.region)).peekable();
        writing.peek()?;
        writing.all(|there| there == region).then_some(newest)
    }

    /// Forgets the generation that a retired agent reported.
    fn forget_retired(&mut self, id: &ServiceId, agents: &BTreeMap<AgentId, AgentRecord>) {
        if self.newest.get(id).is_none_or(|(_, agent)| agents.contains_key(agent)) {
            return;
        }
        match self.newest_of(id, agents) {
            Some(newest) => self.newest.insert(id.clone(), newest),
            None => self.newest.remove(id),
        };
    }

    /// An agent's report, as it arrives.
    pub fn acknowledged(&mut self, service: &ServiceId, agent: &AgentId, ack: Ack, now: Mono) {
        if let Some((newest, _)) = self.newest.get(service).filter(|(_, first)| first != agent) {
            self.corroborate(service, ack.newest().min(*newest));
        }
        let acks = service_entry(&mut self.acks, service);
        let writes_older = |ack: &Ack| ack.writes.is_some_and(|writes| writes < ack.floor);
        let known = acks.get(agent).filter(|known| known.ack.floor == ack.floor);
        let since = known.filter(|known| !writes_older(&known.ack)).map_or(now, |known| known.since);
        // An agent gives no more promises below its floor. So its earlier report about them stays true, even if they
        // run in full again after a restart.
        let free_at = now.saturating_add(stretched(ack.promise_left)).saturating_sub(shrunk(ack.free_for));
        let free_at = known.map_or(free_at, |known| known.free_at.min(free_at));
        let reported = ack.newest();
        if reported <= GENERATION_MAX && self.newest.get(service).is_none_or(|(newest, _)| reported > *newest) {
            self.newest.insert(service.clone(), (reported, agent.clone()));
        }
        let ack = Ack { promise_left: Duration::ZERO, free_for: Duration::ZERO, ..ack };
        acks.insert(agent.clone(), Acked { ack, free_at, since });
    }

    /// Records that the service has reached `generation`. Callers have verified the signatures of an emergency order
    /// ([`crate::agent::emergency::evidence`]).
    pub fn corroborate(&mut self, service: &ServiceId, generation: Generation) {
        if self.corroborated.get(service).is_none_or(|known| *known < generation) {
            self.corroborated.insert(service.clone(), generation);
        }
    }

    pub fn acked(&self, service: &ServiceId, agent: &AgentId) -> Option<&Acked> {
        self.acks.get(service)?.get(agent)
    }

    /// When the last lease that anyone can have answered for the region has certainly ended.
    pub fn lease_over(&self, service: &ServiceId, region: &RegionId, terms: Terms) -> Mono {
        let answered = self.answered.get(service).and_then(|of| of.get(region)).copied().unwrap_or_default();
        answered.max(self.elected).saturating_add(terms.waited_out())
    }

    /// Forgets removed services, except while they have leases.
    pub fn retain(&mut self, keep: impl Fn(&ServiceId) -> bool) {
        self.answered.retain(|service, _| keep(service));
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
    map.get_mut(id).expect("it is there now")
}

/// The regions that may write or were not proven closed. If the writing region is unknown, all of them.
fn may_have_leases(service: &Service) -> BTreeSet<RegionId> {
    let open = service
        .authority
        .iter()
        .filter(|(_, authority)| service.unconfirmed || authority.state.may_write() || authority.state.is_unproven());
    let others = service.manifest.regions.keys().filter(|_| service.unconfirmed);
    open.map(|(region, _)| region).chain(others).cloned().collect()
}

/// The highest generation that was granted or is wanted.
pub fn floor(service: &Service) -> Generation {
    let wanted = service.authority.values().map(|authority| match authority.state {
        AuthorityState::Ending { wanted } => wanted.max(authority.generation),
        AuthorityState::Granted
        | AuthorityState::Closed { .. }
        | AuthorityState::ClosedByConsent { .. }
        | AuthorityState::Proven { .. } => authority.generation,
    });
    wanted.max().unwrap_or_default()
}

/// The members of a list that agents of `region` ask: all of other regions.
pub fn elsewhere(
    list: &AskList,
    region: &RegionId,
    agents: &BTreeMap<AgentId, AgentRecord>,
) -> std::collections::BTreeSet<AgentId> {
    let is_elsewhere = |agent: &&AgentId| agents.get(*agent).is_none_or(|record| record.region != *region);
    list.members.iter().filter(is_elsewhere).cloned().collect()
}
