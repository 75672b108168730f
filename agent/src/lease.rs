//! The agent's right to let its region write, for each service with leases. `mesh_core::lease::Holder` decides; this
//! module stores the state and shares it between the session, the gate, the promises and the endpoint.
//!
//! A floor or a promise is on disk before it is reported. The rights themselves are kept only in memory, so that an
//! agent starts fenced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::controller::routing::Writer;
use mesh_core::lease::{Ask, Holder, Lease, News, NoRight, Refused, Standing, StandingKind};
use mesh_core::model::ids::{AgentId, Generation, RegionId, ServiceId};
use mesh_proto::v1;
use tokio::sync::watch;

use crate::clock::{Clock, Stamp};
use crate::journal::{Event, JournalError, Log, Ordered, Record};

pub mod asking;
pub mod endpoint;
pub mod peers;
#[cfg(test)]
mod tests;

/// The most services whose rights are kept: as many as a mesh can have.
pub const SERVICES_MAX: usize = 1_000;
/// The remaining time that is reported for the right from an emergency order, which has no end of its own.
const ORDER_LASTS: Duration = mesh_core::lease::LEASE_MAX;
/// A call that lets somebody write must end within this share of a lease, so that renewals once a second always leave
/// room for it.
const CALL_SHARE: u32 = 2;

pub struct Leases {
    clock: Arc<dyn Clock>,
    log: Arc<dyn Log>,
    region: RegionId,
    /// Longest time of any call.
    call_deadline: Duration,
    state: Mutex<BTreeMap<ServiceId, Kept>>,
    changed: watch::Sender<()>,
    /// A renewal is wanted now.
    wanted: watch::Sender<u64>,
    /// When a leader last ruled out emergency orders that it does not know.
    orders_ruled_out: Mutex<Option<Stamp>>,
}

#[derive(Default)]
struct Kept {
    holder: Holder,
    /// The emergency order that two people gave while no coordinator answered.
    ordered: Option<Ordered>,
    /// Whether the service has leases. If not, this module blocks nothing.
    leased: bool,
    length: Duration,
    /// The regions that may write the service. If empty, the agent gives no promises.
    writers: BTreeSet<RegionId>,
    addresses: BTreeMap<AgentId, Option<String>>,
}

/// A service with leases, as the watchlist has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leased {
    pub length: Duration,
    /// The regions that may write it.
    pub writers: BTreeSet<RegionId>,
}

/// What the endpoint says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Right {
    pub service: ServiceId,
    pub region: RegionId,
    /// `None`: its region may not write.
    pub standing: Option<Standing>,
}

/// A round of asking for promises.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    pub service: ServiceId,
    pub ask: Ask,
    pub givers: Vec<(AgentId, String)>,
}

impl Leases {
    /// Starts fenced, with the floors and promises from the journal.
    pub fn start(log: Arc<dyn Log>, clock: Arc<dyn Clock>, region: RegionId, call_deadline: Duration) -> Arc<Self> {
        let now = clock.stamp();
        let mut state = BTreeMap::new();
        log.read(&mut |book| {
            for service in book.services() {
                let holder = Holder::restarted(book.lease_record(service), now);
                let writers = book.writers(service).cloned().unwrap_or_default();
                let ordered = book.order(service);
                state.insert(service.clone(), Kept { holder, ordered, writers, ..Kept::default() });
            }
        });
        let (changed, wanted) = (watch::Sender::new(()), watch::Sender::new(0));
        let (state, orders_ruled_out) = (Mutex::new(state), Mutex::default());
        Arc::new(Self { clock, log, region, call_deadline, state, changed, wanted, orders_ruled_out })
    }

    /// All services with leases, as the watchlist has them.
    pub fn watch(self: &Arc<Self>, leased: &BTreeMap<ServiceId, Leased>) {
        let mut state = self.lock();
        for (service, listed) in leased {
            if let Some(kept) = kept(&mut state, service) {
                (kept.leased, kept.length) = (true, listed.length);
                kept.writers.clone_from(&listed.writers);
            }
        }
        for (_, kept) in state.iter_mut().filter(|(service, _)| !leased.contains_key(*service)) {
            kept.leased = false;
            kept.writers.clear();
        }
        drop(state);
        self.write_writers(leased);
    }

    /// Records the leader's answer to a ping that was sent at `sent`.
    pub fn hear(self: &Arc<Self>, news: Vec<v1::LeaseNews>, sent: Stamp) -> Result<(), String> {
        let now = self.clock.stamp();
        for news in news {
            let (service, news, addresses) = heard(news)?;
            let raised = {
                let mut state = self.lock();
                let Some(kept) = kept(&mut state, &service) else { continue };
                kept.leased = true;
                if let Some(lease) = &news.lease {
                    kept.length = lease.length;
                    kept.addresses = addresses;
                }
                kept.holder.hear(&news, sent, now)
            };
            if raised {
                self.write_floor(service, news.floor);
            }
        }
        self.changed.send_replace(());
        Ok(())
    }

    /// Records that the answer to a ping, sent at `sent`, ruled out emergency orders.
    pub fn note_orders_ruled_out(&self, sent: Stamp) {
        *self.orders_ruled_out.lock().unwrap_or_else(PoisonError::into_inner) = Some(sent);
    }

    pub fn orders_ruled_out_ago(&self) -> Option<Duration> {
        let at = *self.orders_ruled_out.lock().unwrap_or_else(PoisonError::into_inner);
        at.map(|at| self.clock.stamp().since(at))
    }

    /// Revokes all rights older than `wanted`. Returns when that is on disk, so that it may be acknowledged.
    pub async fn end(&self, service: &ServiceId, wanted: Generation) -> Result<(), JournalError> {
        {
            let mut state = self.lock();
            let Some(kept) = kept(&mut state, service) else { return Ok(()) };
            kept.holder.end(wanted);
        }
        self.changed.send_replace(());
        self.append(Event::Floor { service: service.clone(), generation: wanted }).await
    }

    /// Records an order of two people, which ends all older rights. The order is on disk when this returns.
    pub async fn order(&self, service: &ServiceId, order: Ordered) -> Result<(), JournalError> {
        self.append(Event::Ordered { service: service.clone(), order: order.clone() }).await?;
        if let Some(kept) = kept(&mut self.lock(), service) {
            kept.holder.end(order.generation);
            if order.supersedes(kept.ordered.as_ref()) {
                kept.ordered = Some(order);
            }
        }
        self.changed.send_replace(());
        Ok(())
    }

    /// The highest generation of the service that this agent has heard of, and what was ordered.
    pub fn newest(&self, service: &ServiceId) -> (Generation, Option<Ordered>) {
        // For a service without leases, only the journal has the generations of the steps that this agent carried out.
        let mut journalled = Generation::default();
        self.log.read(&mut |book| journalled = book.floor(service));
        let state = self.lock();
        let Some(kept) = state.get(service) else { return (journalled, None) };
        (kept.holder.record().floor.max(journalled), kept.ordered.clone())
    }

    /// Ends all rights older than `generation`, before the agent acts at that generation.
    pub fn raise(&self, service: &ServiceId, generation: Generation) {
        if let Some(kept) = self.lock().get_mut(service) {
            kept.holder.end(generation);
        }
        self.changed.send_replace(());
    }

    /// Gives a promise to an agent of the region `asker`. The promise is on disk when this returns.
    pub async fn promise(
        &self,
        service: &ServiceId,
        asker: &RegionId,
        ask: &Ask,
    ) -> Result<Result<(), Refused>, JournalError> {
        let now = self.clock.stamp();
        let promise = {
            let mut state = self.lock();
            let kept = state.get_mut(service).filter(|kept| !kept.writers.is_empty());
            let Some(kept) = kept else { return Ok(Err(Refused::UnknownService)) };
            if !kept.writers.contains(asker) {
                return Ok(Err(Refused::OtherRegion));
            }
            if let Err(refused) = kept.holder.promise(ask, now) {
                return Ok(Err(refused));
            }
            kept.holder.record().promise.clone()
        };
        // The promise to record may be an earlier, longer one.
        if let Some(promise) = promise {
            self.append(Event::Promised { service: service.clone(), promise }).await?;
        }
        Ok(Ok(()))
    }

    /// The rounds of promise requests to send now, for services whose right is expiring without renewal. Distant agents
    /// may answer after the next poll, so a round stays the same until then.
    pub fn rounds(&self) -> Vec<Round> {
        let now = self.clock.stamp();
        let mut rounds = Vec::new();
        for (service, kept) in self.lock().iter_mut().filter(|(_, kept)| kept.leased) {
            let plenty = kept.standing(now).is_some_and(|own| own.left > kept.length / 2);
            let addresses: Option<Vec<(AgentId, String)>> =
                kept.addresses.iter().map(|(agent, at)| Some((agent.clone(), at.clone()?))).collect();
            let Some(addresses) = addresses.filter(|_| !plenty) else { continue };
            let round = kept.holder.unanswered(asking::ANSWER_WITHIN, now).or_else(|| kept.holder.ask(now));
            if let Some((ask, members)) = round {
                let givers = addresses.into_iter().filter(|(agent, _)| members.contains(agent)).collect();
                rounds.push(Round { service: service.clone(), ask, givers });
            }
        }
        rounds
    }

    /// Returns true once all have promised. The region may then write for the length of a promise, counted from the
    /// request.
    pub fn promised(&self, service: &ServiceId, giver: &AgentId, round: u64) -> bool {
        let now = self.clock.stamp();
        let held = self.lock().get_mut(service).is_some_and(|kept| kept.holder.promised(giver, round, now));
        if held {
            self.changed.send_replace(());
        }
        held
    }

    /// Whether this region may write. `None` if this agent knows of no leases for the service.
    pub fn right(&self, service: &ServiceId) -> Option<Right> {
        let now = self.clock.stamp();
        let state = self.lock();
        let kept = state.get(service).filter(|kept| kept.leased)?;
        Some(Right { service: service.clone(), region: self.region.clone(), standing: kept.standing(now) })
    }

    /// Whether clients may be directed to the writer's region. An agent can rule that out only for its own region.
    pub fn may_lead_to(&self, writer: &Writer) -> bool {
        writer.region != self.region || self.right(&writer.service).is_some_and(|right| right.standing.is_some())
    }

    /// As [`Self::right`], of every service with leases.
    pub fn rights(&self) -> Vec<Right> {
        let now = self.clock.stamp();
        let state = self.lock();
        let leased = state.iter().filter(|(_, kept)| kept.leased);
        let right = |(service, kept): (&ServiceId, &Kept)| Right {
            service: service.clone(),
            region: self.region.clone(),
            standing: kept.standing(now),
        };
        leased.map(right).collect()
    }

    /// May a call that lets this region write start now? Always, where there are no leases.
    pub fn permits_call(&self, service: &ServiceId, generation: Generation) -> Result<(), NoRight> {
        let now = self.clock.stamp();
        match self.lock().get(service).filter(|kept| kept.leased) {
            Some(kept) => kept.permits_call(generation, kept.deadline(self.call_deadline), now),
            None => Ok(()),
        }
    }

    /// Like [`Self::permits_call`]. If it returns true, the call is open until [`Self::end_call`]; the journal records
    /// it as the call's start.
    pub fn begin_call(&self, service: &ServiceId, generation: Generation) -> bool {
        let now = self.clock.stamp();
        let mut state = self.lock();
        let Some(kept) = state.get_mut(service).filter(|kept| kept.leased) else { return true };
        let deadline = kept.deadline(self.call_deadline);
        // An order ends with a floor, and that is on disk already.
        kept.holder.begin_call(generation, deadline, now).is_ok()
            || kept.permits_call(generation, deadline, now).is_ok()
    }

    pub fn end_call(&self, service: &ServiceId) {
        if let Some(kept) = self.lock().get_mut(service) {
            kept.holder.end_call();
        }
    }

    /// Ends a call from before a restart, once the journal has its outcome.
    pub fn end_earlier_call(&self, service: &ServiceId) {
        let mut open = None;
        self.log.read(&mut |book| open = book.lease_record(service).open_call);
        if open.is_none() {
            self.end_call(service);
        }
    }

    /// How long such a call may take: less than the lease that permits it.
    pub fn call_deadline(&self, service: &ServiceId) -> Duration {
        let longest = self.call_deadline;
        self.lock().get(service).filter(|kept| kept.leased).map_or(longest, |kept| kept.deadline(longest))
    }

    /// The standings to report to the leader. They include only floors that are on disk.
    pub fn standings(&self) -> Vec<v1::LeaseStanding> {
        let now = self.clock.stamp();
        let mut on_disk = BTreeMap::new();
        self.log.read(&mut |book| {
            on_disk = book.services().map(|service| (service.clone(), book.floor(service))).collect();
        });
        let state = self.lock();
        // A leader must also learn of emergency orders for services without leases.
        let reported = state.iter().filter(|(_, kept)| kept.leased || kept.ordered.is_some());
        reported
            .map(|(service, kept)| {
                let mut ack = kept.holder.ack(now);
                // Reporting the order's right keeps writes going if a person names this region as the writer.
                ack.writes = ack.writes.max(kept.by_order().map(|own| own.generation));
                ack.floor = ack.floor.min(on_disk.get(service).copied().unwrap_or_default());
                let ordered = kept.ordered.iter().filter(|order| order.generation == ack.floor);
                let order = ordered.flat_map(|order| &order.approvals).map(Into::into).collect();
                v1::LeaseStanding { order, ..mesh_proto::lease_standing(service.to_string(), &ack) }
            })
            .collect()
    }

    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Length of the shortest lease.
    pub fn shortest(&self) -> Option<Duration> {
        self.lock().values().filter(|kept| kept.leased).map(|kept| kept.length).min()
    }

    /// A renewal is wanted now, not with the next ping.
    pub fn want_renewal(&self) {
        self.wanted.send_modify(|count| *count = count.wrapping_add(1));
    }

    pub fn renewals_wanted(&self) -> watch::Receiver<u64> {
        self.wanted.subscribe()
    }

    /// Writes the floor in the background. No standing reports it until it is on disk.
    fn write_floor(self: &Arc<Self>, service: ServiceId, generation: Generation) {
        let leases = Arc::clone(self);
        tokio::spawn(async move {
            // The journal has already signalled any failure.
            let _ = leases.append(Event::Floor { service, generation }).await;
        });
    }

    /// Writes the writer regions in the background. An agent that restarts before that gives no promises until a leader
    /// reports them again.
    fn write_writers(self: &Arc<Self>, leased: &BTreeMap<ServiceId, Leased>) {
        let mut news = Vec::new();
        self.log.read(&mut |book| {
            let changed = leased.iter().filter(|(service, listed)| book.writers(service) != Some(&listed.writers));
            news = changed.map(|(service, listed)| (service.clone(), listed.writers.clone())).collect();
        });
        if news.is_empty() {
            return;
        }
        let leases = Arc::clone(self);
        tokio::spawn(async move {
            for (service, regions) in news {
                // The journal has already signalled any failure.
                if leases.append(Event::Writers { service, regions }).await.is_err() {
                    return;
                }
            }
        });
    }

    async fn append(&self, event: Event) -> Result<(), JournalError> {
        self.log.append(Record { at: self.clock.stamp().unix(), event }).await
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ServiceId, Kept>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Kept {
    fn standing(&self, now: Stamp) -> Option<Standing> {
        self.by_order().or_else(|| self.holder.standing(now))
    }

    fn by_order(&self) -> Option<Standing> {
        let order =
            self.ordered.as_ref().filter(|order| order.writes && order.generation >= self.holder.record().floor)?;
        Some(Standing { generation: order.generation, left: ORDER_LASTS, kind: StandingKind::Order })
    }

    fn permits_call(&self, generation: Generation, deadline: Duration, now: Stamp) -> Result<(), NoRight> {
        match self.holder.permits_call(generation, deadline, now) {
            Err(NoRight::TooShort) if self.by_order().is_some_and(|own| own.generation == generation) => Ok(()),
            permitted => permitted,
        }
    }

    fn deadline(&self, deadline: Duration) -> Duration {
        deadline.min(self.length / CALL_SHARE)
    }
}

impl Right {
    pub fn state(&self) -> &'static str {
        match self.standing.map(|standing| standing.kind) {
            Some(StandingKind::Lease) => "lease",
            Some(StandingKind::Hold) => "hold",
            Some(StandingKind::Order) => "order",
            None => "none",
        }
    }
}

fn kept<'a>(state: &'a mut BTreeMap<ServiceId, Kept>, service: &ServiceId) -> Option<&'a mut Kept> {
    if state.len() >= SERVICES_MAX && !state.contains_key(service) {
        return None;
    }
    Some(state.entry(service.clone()).or_default())
}

type Heard = (ServiceId, News, BTreeMap<AgentId, Option<String>>);

fn heard(wire: v1::LeaseNews) -> Result<Heard, String> {
    let said = |error: mesh_core::model::ids::NameError| format!("invalid lease: {error}");
    let service = ServiceId::new(wire.service).map_err(said)?;
    let mut addresses = BTreeMap::new();
    let lease = match wire.lease {
        None => None,
        Some(offer) => {
            for asked in offer.asks.into_iter().take(mesh_core::lease::ASK_MEMBERS_MAX) {
                addresses.insert(AgentId::new(asked.agent).map_err(said)?, asked.address);
            }
            let members: BTreeSet<AgentId> = addresses.keys().cloned().collect();
            Some(Lease {
                generation: Generation(offer.generation),
                length: Duration::from_millis(offer.length_ms),
                asks: mesh_core::lease::AskList { version: offer.asks_version, members },
            })
        }
    };
    Ok((service, News { floor: Generation(wire.floor), lease }, addresses))
}
