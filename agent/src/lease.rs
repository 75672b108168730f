//! The write leases of the agent's region, for each service with leases. `mesh_core::lease::LeaseHolder` decides; this
//! module stores the state and shares it between the session, the gate, the promises and the endpoint.
//!
//! A minimum generation or a promise is on disk before it is reported. The write leases themselves are kept only in
//! memory, so that an agent starts fenced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::controller::routing::WriterRegion;
use mesh_core::lease::{
    ActiveLease, Lease, LeaseError, LeaseHolder, LeaseSource, LeaseUpdate, PromiseRefusal, PromiseRequest,
};
use mesh_core::model::ids::{AgentId, Generation, RegionId, ServiceId};
use mesh_proto::v1;
use tokio::sync::watch;

use crate::clock::{Clock, ClockReading};
use crate::journal::{EmergencyRecord, JournalError, JournalEvent, JournalRecord, Log};

pub mod endpoint;
pub mod extension;
pub mod peers;
#[cfg(test)]
mod tests;

/// The most services whose write leases are kept: as many as a mesh can have.
pub const SERVICES_MAX: usize = 1_000;
/// The remaining time that is reported for the write lease from an emergency order, which has no end of its own.
const ORDER_LEASE_DURATION: Duration = mesh_core::lease::LEASE_MAX;
/// A call that enables writes must end within this fraction of a lease, so that renewals once a second always leave
/// room for it.
const CALL_DEADLINE_DIVISOR: u32 = 2;

pub struct Leases {
    clock: Arc<dyn Clock>,
    log: Arc<dyn Log>,
    region: RegionId,
    /// Longest time of any call.
    call_deadline: Duration,
    state: Mutex<BTreeMap<ServiceId, LeaseEntry>>,
    changed: watch::Sender<()>,
    /// Requests for an immediate renewal.
    renewal_requests: watch::Sender<u64>,
    /// When a leader last ruled out emergency orders that it does not know.
    orders_ruled_out: Mutex<Option<ClockReading>>,
}

#[derive(Default)]
struct LeaseEntry {
    holder: LeaseHolder,
    /// The emergency order that two people gave while no coordinator answered.
    ordered: Option<EmergencyRecord>,
    /// Whether the service has leases. If not, this module blocks nothing.
    leased: bool,
    duration: Duration,
    /// The regions that may write the service. If empty, the agent gives no promises.
    writers: BTreeSet<RegionId>,
    addresses: BTreeMap<AgentId, Option<String>>,
}

/// A service with leases, as the watchlist has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseSettings {
    pub duration: Duration,
    /// The regions that may write it.
    pub writers: BTreeSet<RegionId>,
}

/// The lease state that the endpoint reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteLease {
    pub service: ServiceId,
    pub region: RegionId,
    /// `None`: its region may not write.
    pub active_lease: Option<ActiveLease>,
}

/// A round of promise requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PromiseRound {
    pub service: ServiceId,
    pub request: PromiseRequest,
    pub peers: Vec<(AgentId, String)>,
}

impl Leases {
    /// Starts fenced, with the minimum generations and promises from the journal.
    pub fn start(log: Arc<dyn Log>, clock: Arc<dyn Clock>, region: RegionId, call_deadline: Duration) -> Arc<Self> {
        let now = clock.stamp();
        let mut state = BTreeMap::new();
        log.read(&mut |journal| {
            for service in journal.services() {
                let holder = LeaseHolder::restarted(journal.lease_record(service), now);
                let writers = journal.writers(service).cloned().unwrap_or_default();
                let ordered = journal.emergency_order(service);
                state.insert(service.clone(), LeaseEntry { holder, ordered, writers, ..LeaseEntry::default() });
            }
        });
        let (changed, renewal_requests) = (watch::Sender::new(()), watch::Sender::new(0));
        let (state, orders_ruled_out) = (Mutex::new(state), Mutex::default());
        Arc::new(Self { clock, log, region, call_deadline, state, changed, renewal_requests, orders_ruled_out })
    }

    /// All services with leases, as the watchlist has them.
    pub fn watch(self: &Arc<Self>, leased: &BTreeMap<ServiceId, LeaseSettings>) {
        let mut state = self.lock();
        for (service, settings) in leased {
            if let Some(entry) = entry_for(&mut state, service) {
                (entry.leased, entry.duration) = (true, settings.duration);
                entry.writers.clone_from(&settings.writers);
            }
        }
        for (_, entry) in state.iter_mut().filter(|(service, _)| !leased.contains_key(*service)) {
            entry.leased = false;
            entry.writers.clear();
        }
        drop(state);
        self.persist_writers(leased);
    }

    /// Records the leader's answer to a ping that was sent at `sent`.
    pub fn handle_updates(self: &Arc<Self>, updates: Vec<v1::LeaseUpdate>, sent: ClockReading) -> Result<(), String> {
        let now = self.clock.stamp();
        for update in updates {
            let (service, update, addresses) = decode_update(update)?;
            let raised = {
                let mut state = self.lock();
                let Some(entry) = entry_for(&mut state, &service) else { continue };
                entry.leased = true;
                if let Some(lease) = &update.lease {
                    entry.duration = lease.length;
                    entry.addresses = addresses;
                }
                entry.holder.handle_update(&update, sent, now)
            };
            if raised {
                self.persist_min_generation(service, update.min_generation);
            }
        }
        self.changed.send_replace(());
        Ok(())
    }

    /// Records that the answer to a ping, sent at `sent`, ruled out emergency orders.
    pub fn record_orders_ruled_out(&self, sent: ClockReading) {
        *self.orders_ruled_out.lock().unwrap_or_else(PoisonError::into_inner) = Some(sent);
    }

    pub fn orders_ruled_out_ago(&self) -> Option<Duration> {
        let at = *self.orders_ruled_out.lock().unwrap_or_else(PoisonError::into_inner);
        at.map(|at| self.clock.stamp().since(at))
    }

    /// Revokes all write leases older than `min_generation`. Returns when that is on disk, so that it may be
    /// acknowledged.
    pub async fn revoke_below(&self, service: &ServiceId, min_generation: Generation) -> Result<(), JournalError> {
        {
            let mut state = self.lock();
            let Some(entry) = entry_for(&mut state, service) else { return Ok(()) };
            entry.holder.revoke(min_generation);
        }
        self.changed.send_replace(());
        self.append(JournalEvent::MinGeneration { service: service.clone(), generation: min_generation }).await
    }

    /// Records an order of two people, which ends all older write leases. The order is on disk when this returns.
    pub async fn order(&self, service: &ServiceId, order: EmergencyRecord) -> Result<(), JournalError> {
        self.append(JournalEvent::EmergencyAccepted { service: service.clone(), order: order.clone() }).await?;
        if let Some(entry) = entry_for(&mut self.lock(), service) {
            entry.holder.revoke(order.generation);
            if order.supersedes(entry.ordered.as_ref()) {
                entry.ordered = Some(order);
            }
        }
        self.changed.send_replace(());
        Ok(())
    }

    /// The highest generation of the service that this agent has seen, and the emergency order, if any.
    pub fn latest_generation(&self, service: &ServiceId) -> (Generation, Option<EmergencyRecord>) {
        // For a service without leases, only the journal has the generations of the steps that this agent executed.
        let mut journalled = Generation::default();
        self.log.read(&mut |journal| journalled = journal.min_generation(service));
        let state = self.lock();
        let Some(entry) = state.get(service) else { return (journalled, None) };
        (entry.holder.record().min_generation.max(journalled), entry.ordered.clone())
    }

    /// Ends all write leases older than `generation`, before the agent acts at that generation.
    pub fn raise_min_generation(&self, service: &ServiceId, generation: Generation) {
        if let Some(entry) = self.lock().get_mut(service) {
            entry.holder.revoke(generation);
        }
        self.changed.send_replace(());
    }

    /// Gives a promise to an agent of the requesting region. The promise is on disk when this returns.
    pub async fn promise(
        &self,
        service: &ServiceId,
        requester: &RegionId,
        request: &PromiseRequest,
    ) -> Result<Result<(), PromiseRefusal>, JournalError> {
        let now = self.clock.stamp();
        let promise = {
            let mut state = self.lock();
            let entry = state.get_mut(service).filter(|entry| !entry.writers.is_empty());
            let Some(entry) = entry else { return Ok(Err(PromiseRefusal::UnknownService)) };
            if !entry.writers.contains(requester) {
                return Ok(Err(PromiseRefusal::OtherRegion));
            }
            if let Err(refused) = entry.holder.promise(request, now) {
                return Ok(Err(refused));
            }
            entry.holder.record().promise.clone()
        };
        // The promise to record may be an earlier, longer one.
        if let Some(promise) = promise {
            self.append(JournalEvent::Promised { service: service.clone(), promise }).await?;
        }
        Ok(Ok(()))
    }

    /// The rounds of promise requests to send now, for services whose write lease is expiring without renewal. Distant
    /// agents may answer after the next poll, so a round stays the same until then.
    pub fn rounds(&self) -> Vec<PromiseRound> {
        let now = self.clock.stamp();
        let mut rounds = Vec::new();
        for (service, entry) in self.lock().iter_mut().filter(|(_, entry)| entry.leased) {
            let is_fresh = entry.active_lease(now).is_some_and(|active| active.remaining > entry.duration / 2);
            let addresses: Option<Vec<(AgentId, String)>> =
                entry.addresses.iter().map(|(agent, at)| Some((agent.clone(), at.clone()?))).collect();
            let Some(addresses) = addresses.filter(|_| !is_fresh) else { continue };
            let round = entry
                .holder
                .pending_promises(extension::RESPONSE_TIMEOUT, now)
                .or_else(|| entry.holder.request_extension(now));
            if let Some((request, members)) = round {
                let peers = addresses.into_iter().filter(|(agent, _)| members.contains(agent)).collect();
                rounds.push(PromiseRound { service: service.clone(), request, peers });
            }
        }
        rounds
    }

    /// Returns true once all have promised. The region may then write for the length of a promise, counted from the
    /// request.
    pub fn record_promise(&self, service: &ServiceId, peer: &AgentId, round: u64) -> bool {
        let now = self.clock.stamp();
        let is_extended =
            self.lock().get_mut(service).is_some_and(|entry| entry.holder.record_promise(peer, round, now));
        if is_extended {
            self.changed.send_replace(());
        }
        is_extended
    }

    /// Whether this region may write. `None` if this agent knows of no leases for the service.
    pub fn write_lease(&self, service: &ServiceId) -> Option<WriteLease> {
        let now = self.clock.stamp();
        let state = self.lock();
        let entry = state.get(service).filter(|entry| entry.leased)?;
        Some(WriteLease {
            service: service.clone(),
            region: self.region.clone(),
            active_lease: entry.active_lease(now),
        })
    }

    /// Whether clients may be directed to the writer's region. An agent can rule that out only for its own region.
    pub fn may_route_to(&self, writer: &WriterRegion) -> bool {
        writer.region != self.region
            || self.write_lease(&writer.service).is_some_and(|lease| lease.active_lease.is_some())
    }

    /// As [`Self::write_lease`], of every service with leases.
    pub fn write_leases(&self) -> Vec<WriteLease> {
        let now = self.clock.stamp();
        let state = self.lock();
        let leased = state.iter().filter(|(_, entry)| entry.leased);
        let lease = |(service, entry): (&ServiceId, &LeaseEntry)| WriteLease {
            service: service.clone(),
            region: self.region.clone(),
            active_lease: entry.active_lease(now),
        };
        leased.map(lease).collect()
    }

    /// May a call that lets this region write start now? Always, where there are no leases.
    pub fn permits_call(&self, service: &ServiceId, generation: Generation) -> Result<(), LeaseError> {
        let now = self.clock.stamp();
        match self.lock().get(service).filter(|entry| entry.leased) {
            Some(entry) => entry.permits_call(generation, entry.deadline(self.call_deadline), now),
            None => Ok(()),
        }
    }

    /// Like [`Self::permits_call`]. If it returns true, the call is open until [`Self::end_call`]; the journal records
    /// it as the call's start.
    pub fn begin_call(&self, service: &ServiceId, generation: Generation) -> bool {
        let now = self.clock.stamp();
        let mut state = self.lock();
        let Some(entry) = state.get_mut(service).filter(|entry| entry.leased) else { return true };
        let deadline = entry.deadline(self.call_deadline);
        // An order ends with a minimum generation, and that is on disk already.
        entry.holder.begin_call(generation, deadline, now).is_ok()
            || entry.permits_call(generation, deadline, now).is_ok()
    }

    pub fn end_call(&self, service: &ServiceId) {
        if let Some(entry) = self.lock().get_mut(service) {
            entry.holder.end_call();
        }
    }

    /// Ends a call from before a restart, once the journal has its outcome.
    pub fn end_earlier_call(&self, service: &ServiceId) {
        let mut open = None;
        self.log.read(&mut |journal| open = journal.lease_record(service).open_call);
        if open.is_none() {
            self.end_call(service);
        }
    }

    /// How long such a call may take: less than the lease that permits it.
    pub fn call_deadline(&self, service: &ServiceId) -> Duration {
        let deadline_max = self.call_deadline;
        self.lock().get(service).filter(|entry| entry.leased).map_or(deadline_max, |entry| entry.deadline(deadline_max))
    }

    /// The lease statuses to report to the leader. They include only minimum generations that are on disk.
    pub fn statuses(&self) -> Vec<v1::LeaseStatus> {
        let now = self.clock.stamp();
        let mut on_disk = BTreeMap::new();
        self.log.read(&mut |journal| {
            on_disk = journal.services().map(|service| (service.clone(), journal.min_generation(service))).collect();
        });
        let state = self.lock();
        // A leader must also learn of emergency orders for services without leases.
        let reported = state.iter().filter(|(_, entry)| entry.leased || entry.ordered.is_some());
        reported
            .map(|(service, entry)| {
                let mut ack = entry.holder.ack(now);
                // Reporting the order's write lease keeps writes going if a person names this region as the writer.
                ack.writes = ack.writes.max(entry.order_lease().map(|active| active.generation));
                ack.min_generation = ack.min_generation.min(on_disk.get(service).copied().unwrap_or_default());
                let ordered = entry.ordered.iter().filter(|order| order.generation == ack.min_generation);
                let order = ordered.flat_map(|order| &order.approvals).map(Into::into).collect();
                v1::LeaseStatus { order, ..mesh_proto::lease_standing(service.to_string(), &ack) }
            })
            .collect()
    }

    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Length of the shortest lease.
    pub fn shortest_duration(&self) -> Option<Duration> {
        self.lock().values().filter(|entry| entry.leased).map(|entry| entry.duration).min()
    }

    /// Requests a renewal now, instead of with the next ping.
    pub fn request_renewal(&self) {
        self.renewal_requests.send_modify(|count| *count = count.wrapping_add(1));
    }

    pub fn renewal_requests(&self) -> watch::Receiver<u64> {
        self.renewal_requests.subscribe()
    }

    /// Writes the minimum generation in the background. No lease status reports it until it is on disk.
    fn persist_min_generation(self: &Arc<Self>, service: ServiceId, generation: Generation) {
        let leases = Arc::clone(self);
        tokio::spawn(async move {
            // The journal has already signalled any failure.
            let _ = leases.append(JournalEvent::MinGeneration { service, generation }).await;
        });
    }

    /// Writes the writer regions in the background. An agent that restarts before that gives no promises until a leader
    /// reports them again.
    fn persist_writers(self: &Arc<Self>, leased: &BTreeMap<ServiceId, LeaseSettings>) {
        let mut updates = Vec::new();
        self.log.read(&mut |journal| {
            let changed =
                leased.iter().filter(|(service, settings)| journal.writers(service) != Some(&settings.writers));
            updates = changed.map(|(service, settings)| (service.clone(), settings.writers.clone())).collect();
        });
        if updates.is_empty() {
            return;
        }
        let leases = Arc::clone(self);
        tokio::spawn(async move {
            for (service, regions) in updates {
                // The journal has already signalled any failure.
                if leases.append(JournalEvent::Writers { service, regions }).await.is_err() {
                    return;
                }
            }
        });
    }

    async fn append(&self, event: JournalEvent) -> Result<(), JournalError> {
        self.log.append(JournalRecord { at: self.clock.stamp().unix(), event }).await
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ServiceId, LeaseEntry>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LeaseEntry {
    fn active_lease(&self, now: ClockReading) -> Option<ActiveLease> {
        self.order_lease().or_else(|| self.holder.active_lease(now))
    }

    fn order_lease(&self) -> Option<ActiveLease> {
        let order = self
            .ordered
            .as_ref()
            .filter(|order| order.writes && order.generation >= self.holder.record().min_generation)?;
        Some(ActiveLease {
            generation: order.generation,
            remaining: ORDER_LEASE_DURATION,
            kind: LeaseSource::EmergencyOrder,
        })
    }

    fn permits_call(&self, generation: Generation, deadline: Duration, now: ClockReading) -> Result<(), LeaseError> {
        match self.holder.permits_call(generation, deadline, now) {
            Err(LeaseError::TooShort) if self.order_lease().is_some_and(|active| active.generation == generation) => {
                Ok(())
            }
            permitted => permitted,
        }
    }

    fn deadline(&self, deadline: Duration) -> Duration {
        deadline.min(self.duration / CALL_DEADLINE_DIVISOR)
    }
}

impl WriteLease {
    pub fn state(&self) -> &'static str {
        match self.active_lease.map(|active_lease| active_lease.kind) {
            Some(LeaseSource::Leader) => "lease",
            Some(LeaseSource::Extension) => "extension",
            Some(LeaseSource::EmergencyOrder) => "order",
            None => "none",
        }
    }
}

fn entry_for<'a>(state: &'a mut BTreeMap<ServiceId, LeaseEntry>, service: &ServiceId) -> Option<&'a mut LeaseEntry> {
    if state.len() >= SERVICES_MAX && !state.contains_key(service) {
        return None;
    }
    Some(state.entry(service.clone()).or_default())
}

type DecodedUpdate = (ServiceId, LeaseUpdate, BTreeMap<AgentId, Option<String>>);

fn decode_update(wire: v1::LeaseUpdate) -> Result<DecodedUpdate, String> {
    let invalid = |error: mesh_core::model::ids::NameError| format!("invalid lease: {error}");
    let service = ServiceId::new(wire.service).map_err(invalid)?;
    let mut addresses = BTreeMap::new();
    let lease = match wire.lease {
        None => None,
        Some(offer) => {
            for peer in offer.peers.into_iter().take(mesh_core::lease::LEASE_PEERS_MAX) {
                addresses.insert(AgentId::new(peer.agent).map_err(invalid)?, peer.address);
            }
            let members: BTreeSet<AgentId> = addresses.keys().cloned().collect();
            Some(Lease {
                generation: Generation(offer.generation),
                length: Duration::from_millis(offer.length_ms),
                peers: mesh_core::lease::LeasePeers { version: offer.peers_version, members },
            })
        }
    };
    Ok((service, LeaseUpdate { min_generation: Generation(wire.min_generation), lease }, addresses))
}
