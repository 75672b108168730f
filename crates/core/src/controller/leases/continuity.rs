//! Whether an emergency order may have moved a service without the leader's knowledge.
//!
//! The right from an order has no end, and only agents know of it. So after an outage of the coordinators that was long
//! enough for an order, a region gets no lease until one of these rules the order out:
//!
//! - every agent of the other regions that could have carried it out has reported, and knows nothing newer;
//! - the region that has write authority still writes, which an order would have ended;
//! - a person has confirmed the writer, with proof or with a second person.
//!
//! A new leader cannot tell how long the outage was. The agents report when a leader last ruled out all orders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::controller::leases::Ledger;
use crate::lease::Mono;
use crate::model::ids::{AgentId, RegionId, ServiceId};
use crate::state::{AuthorityState, Command, Fleet, Service};

/// The most agents that are named to people.
const NAMED_MAX: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Continuity {
    /// No order can have begun before this time.
    ruled_out_until: Mono,
    /// When this leader began to answer agents without an outage, and when it last did.
    answering: Option<(Mono, Mono)>,
    reported: BTreeMap<AgentId, Mono>,
    /// The services that an order may have moved, each with the agents that would know and their regions.
    doubted: BTreeMap<ServiceId, BTreeMap<AgentId, RegionId>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The shortest outage in which agents accept an order.
    pub outage: Duration,
    /// An older report of an agent is out of date.
    pub agent_silence: Duration,
}

impl Continuity {
    /// Records an agent's ping, once the ledger has its standings. `ruled_out_ago`: the age of the last answer that the
    /// agent received from a leader for which [`Self::has_ruled_out_all`] was true.
    pub fn note_report(&mut self, agent: &AgentId, ruled_out_ago: Option<Duration>, limits: Limits, now: Mono) {
        self.reported.insert(agent.clone(), now);
        if let Some(left) = ruled_out_ago.and_then(|ago| limits.outage.checked_sub(ago)) {
            self.ruled_out_until = self.ruled_out_until.max(now.saturating_add(left));
        }
    }

    /// Call this after each ReadIndex, before any lease is answered.
    pub fn update(&mut self, fleet: &Fleet, ledger: &Ledger, limits: Limits, now: Mono) {
        let since = self.answering_since(limits, now);
        self.answering = Some((since.unwrap_or(now), now));
        let candidates: Vec<ServiceId> = match since {
            _ if now < self.ruled_out_until || !fleet.has_two_owners() => Vec::new(),
            Some(_) => self.doubted.keys().cloned().collect(),
            None => fleet.services.keys().cloned().collect(),
        };
        let doubted = candidates.into_iter().filter_map(|id| {
            let unheard = self.unheard(fleet, ledger, fleet.services.get(&id)?, limits, now);
            (!unheard.is_empty()).then_some((id, unheard))
        });
        self.doubted = doubted.collect();
        if self.doubted.is_empty() {
            self.ruled_out_until = now.saturating_add(limits.outage);
        }
    }

    pub fn has_ruled_out_all(&self) -> bool {
        self.answering.is_some() && self.doubted.is_empty()
    }

    /// An order that moved the service to `region` itself makes no second writer.
    pub fn permits_lease(&self, service: &ServiceId, region: &RegionId) -> bool {
        self.doubted.get(service).is_none_or(|unheard| unheard.values().all(|there| there == region))
    }

    /// The commands that show people which agents are awaited. Agents first get the time to reconnect.
    pub fn due(&self, fleet: &Fleet, limits: Limits, now: Mono) -> Vec<Command> {
        let Some(since) = self.answering_since(limits, now) else { return Vec::new() };
        let is_early = now < since.saturating_add(limits.agent_silence);
        let note = |(id, service): (&ServiceId, &Service)| {
            let unheard = self.doubted.get(id).filter(|_| !service.unconfirmed).into_iter().flat_map(BTreeMap::keys);
            let agents: BTreeSet<AgentId> = unheard.take(NAMED_MAX).cloned().collect();
            let is_due = match &service.unheard {
                Some(noted) => noted.agents != agents && (agents.is_empty() || !is_early),
                None => !agents.is_empty() && !is_early,
            };
            is_due.then(|| Command::NoteUnheard { service: id.clone(), agents })
        };
        fleet.services.iter().filter_map(note).collect()
    }

    /// A leader that loses its quorum can regain it in the same term.
    fn answering_since(&self, limits: Limits, now: Mono) -> Option<Mono> {
        self.answering.filter(|(_, last)| now < last.saturating_add(limits.outage)).map(|(since, _)| since)
    }

    /// The agents whose reports are missing to rule out an order for the service.
    fn unheard(
        &self,
        fleet: &Fleet,
        ledger: &Ledger,
        service: &Service,
        limits: Limits,
        now: Mono,
    ) -> BTreeMap<AgentId, RegionId> {
        let is_ruled_out = service.unheard.as_ref().is_some_and(|unheard| unheard.ruled_out);
        // An unconfirmed service gets no lease until a person has named its writer.
        if !service.manifest.fence.is_leased() || service.unconfirmed || is_ruled_out {
            return BTreeMap::new();
        }
        let mut unheard = BTreeMap::new();
        for (agent, record) in fleet.agents.iter().filter(|(_, it)| service.manifest.regions.contains_key(&it.region)) {
            let is_recent = self.reported.get(agent).is_some_and(|at| now < at.saturating_add(limits.agent_silence));
            let ack = ledger.acked(&service.manifest.service, agent).map(|acked| &acked.ack);
            let granted = service.authority.get(&record.region).filter(|it| it.state == AuthorityState::Granted);
            if is_recent && granted.zip(ack).is_some_and(|(granted, ack)| ack.writes == Some(granted.generation)) {
                return BTreeMap::new();
            }
            let is_heard = is_recent && ack.is_none_or(|ack| ack.newest() <= service.generation);
            if !is_heard && record.region != service.active {
                unheard.insert(agent.clone(), record.region.clone());
            }
        }
        unheard
    }
}
