//! One agent's side of one service: its lease, its lease extension, the promises it gave, and its minimum generation.
//!
//! Every method that changes the record reports that. The caller must write the record to disk before it sends or does
//! anything that depends on the change. One lock covers all of it, so that giving a promise and starting a call each
//! compare and write atomically.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{ClockReading, LeaseAck, LeasePeers, LeaseUpdate, PromiseRequest, plus_drift};
use crate::model::ids::{AgentId, Generation};

/// What must survive a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeaseRecord {
    /// Highest generation that a leader reported, wanted or had acted on. Another agent cannot raise it.
    pub min_generation: Generation,
    pub promise: Option<Promise>,
    /// The generation of a call that enables writes and may be in flight.
    pub open_call: Option<Generation>,
}

/// A promise to holders of `generation`: the agent accepts nothing newer for `length`, plus an allowance for drift.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Promise {
    pub generation: Generation,
    pub length: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeaseHolder {
    record: LeaseRecord,
    /// When the record's promise began. After a restart, it runs for its full length again.
    promised_at: ClockReading,
    lease: Option<LeaseWindow>,
    extension: Option<LeaseWindow>,
    peers: LeasePeers,
    pending_round: Option<ExtensionRound>,
    rounds: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LeaseWindow {
    generation: Generation,
    from: ClockReading,
    length: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ExtensionRound {
    request: PromiseRequest,
    at: ClockReading,
    missing: BTreeSet<AgentId>,
}

/// The write lease that an agent has now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveLease {
    pub generation: Generation,
    pub remaining: Duration,
    pub kind: LeaseSource,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseSource {
    Leader,
    Extension,
    /// Two people ordered the write lease while no coordinator answered. It lasts until the agent learns of a newer
    /// generation.
    EmergencyOrder,
}

/// Why a promise is not given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum PromiseRefusal {
    #[error("generation {0} is already known")]
    Newer(Generation),
    /// No leader has reported this generation yet. The requester must not raise the minimum generation, because a
    /// minimum generation that is too high ends every write lease permanently.
    #[error("no leader has reported generation {0}")]
    Unreported(Generation),
    #[error("no leader has reported that this service has leases")]
    UnknownService,
    #[error("the service does not run in the requesting region")]
    OtherRegion,
    #[error("a promise at generation {0} has not expired")]
    Promised(Generation),
    #[error("a call of generation {0} is in flight")]
    CallInFlight(Generation),
}

/// Why a call that enables writes may not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseError {
    #[error("generation {0} is already known")]
    Newer(Generation),
    #[error("a promise at generation {0} has not expired")]
    Promised(Generation),
    #[error("the call could outlast both the lease and its extension")]
    TooShort,
}

impl LeaseHolder {
    /// The state after a restart: the agent has no write lease, and its recorded promise runs again in full.
    pub fn restarted(record: LeaseRecord, now: ClockReading) -> Self {
        Self { record, promised_at: now, ..Self::default() }
    }

    pub const fn record(&self) -> &LeaseRecord {
        &self.record
    }

    pub const fn peers(&self) -> &LeasePeers {
        &self.peers
    }

    /// Records the leader's answer to a nonce that was sent at `sent`. Returns true if the record changed.
    pub fn handle_update(&mut self, update: &LeaseUpdate, sent_at: ClockReading, now: ClockReading) -> bool {
        let raised = self.raise_min_generation(update.min_generation);
        let Some(lease) = &update.lease else { return raised };
        if self.rejects(lease.generation, now) {
            return raised;
        }
        let raised = self.raise_min_generation(lease.generation) || raised;
        // Answers may arrive out of order. The answer to the later nonce gives the longer write lease.
        let older = self.lease.as_ref().is_none_or(|current| {
            current.generation < lease.generation || sent_at.min_elapsed_since(current.from) > Duration::ZERO
        });
        if older {
            self.lease = Some(LeaseWindow { generation: lease.generation, from: sent_at, length: lease.length });
        }
        if lease.peers.version > self.peers.version {
            self.peers = lease.peers.clone();
        }
        raised
    }

    /// Handles a revocation: gives up every write lease older than `wanted`. Returns true if the record changed.
    pub fn revoke(&mut self, next_generation: Generation) -> bool {
        self.raise_min_generation(next_generation)
    }

    /// Gives a promise to an agent of another region, only at the generation that a leader last reported. The caller
    /// answers once the record is on disk.
    pub fn promise(&mut self, request: &PromiseRequest, now: ClockReading) -> Result<(), PromiseRefusal> {
        if self.record.min_generation > request.generation {
            return Err(PromiseRefusal::Newer(self.record.min_generation));
        }
        if self.record.min_generation < request.generation {
            return Err(PromiseRefusal::Unreported(request.generation));
        }
        if let Some(call) = self.record.open_call.filter(|call| *call > request.generation) {
            return Err(PromiseRefusal::CallInFlight(call));
        }
        if let Some(older) = self.promised_below(request.generation, now) {
            return Err(PromiseRefusal::Promised(older));
        }
        // An earlier, longer promise at the same generation is kept as well.
        if self.promise_remaining(now) <= plus_drift(request.length) {
            self.record.promise = Some(Promise { generation: request.generation, length: request.length });
            self.promised_at = now;
        }
        Ok(())
    }

    /// Whether [`Self::request_extension`] would send a request.
    pub fn can_request_extension(&self) -> bool {
        let has_lease = self.lease.as_ref().is_some_and(|lease| lease.generation >= self.record.min_generation);
        has_lease && !self.peers.members.is_empty()
    }

    /// Begins a round of promise requests for the generation of this agent's last lease. `None` without such a lease,
    /// or without peers.
    pub fn request_extension(&mut self, now: ClockReading) -> Option<(PromiseRequest, BTreeSet<AgentId>)> {
        let lease = self.lease.as_ref().filter(|lease| lease.generation >= self.record.min_generation)?;
        if self.peers.members.is_empty() {
            return None;
        }
        self.rounds = self.rounds.wrapping_add(1);
        let request = PromiseRequest { generation: lease.generation, length: lease.length, round: self.rounds };
        self.pending_round =
            Some(ExtensionRound { request: request.clone(), at: now, missing: self.peers.members.clone() });
        Some((request, self.peers.members.clone()))
    }

    /// The round that began less than `within` ago, and the agents that have not promised yet. They can be asked again;
    /// the extension still counts from the start of the round.
    pub fn pending_promises(&self, within: Duration, now: ClockReading) -> Option<(PromiseRequest, BTreeSet<AgentId>)> {
        let pending_round = self.pending_round.as_ref().filter(|pending_round| now.since(pending_round.at) < within)?;
        Some((pending_round.request.clone(), pending_round.missing.clone()))
    }

    /// Records the promise of `giver`. Returns true once all have promised; the extension counts from the start of the
    /// round.
    pub fn record_promise(&mut self, peer: &AgentId, round: u64, now: ClockReading) -> bool {
        let Some(pending_round) =
            self.pending_round.as_mut().filter(|pending_round| pending_round.request.round == round)
        else {
            return false;
        };
        pending_round.missing.remove(peer);
        if !pending_round.missing.is_empty() {
            return false;
        }
        let Some(ExtensionRound { request, at, .. }) = self.pending_round.take() else { return false };
        if self.rejects(request.generation, now) {
            return false;
        }
        self.extension = Some(LeaseWindow { generation: request.generation, from: at, length: request.length });
        true
    }

    /// The generation at which the agent may write now, and for how long: the longer of lease and extension.
    pub fn active_lease(&self, now: ClockReading) -> Option<ActiveLease> {
        let active_lease = |window: &Option<LeaseWindow>, kind| {
            let window = window.as_ref().filter(|window| window.generation >= self.record.min_generation)?;
            let remaining =
                window.length.checked_sub(now.since(window.from)).filter(|remaining| !remaining.is_zero())?;
            Some(ActiveLease { generation: window.generation, remaining, kind })
        };
        let (lease, extension) =
            (active_lease(&self.lease, LeaseSource::Leader), active_lease(&self.extension, LeaseSource::Extension));
        match (lease, extension) {
            (Some(lease), Some(extension)) if extension.remaining > lease.remaining => Some(extension),
            (lease, extension) => lease.or(extension),
        }
    }

    /// Starts a call that enables writes at `generation` and takes at most `deadline`, if that is allowed now. The call
    /// is then open in the record, which must be on disk before the call is sent.
    pub fn begin_call(
        &mut self,
        generation: Generation,
        deadline: Duration,
        now: ClockReading,
    ) -> Result<(), LeaseError> {
        self.permits_call(generation, deadline, now)?;
        self.raise_min_generation(generation);
        self.record.open_call = Some(generation);
        Ok(())
    }

    /// As [`Self::begin_call`], changing nothing.
    pub fn permits_call(
        &self,
        generation: Generation,
        deadline: Duration,
        now: ClockReading,
    ) -> Result<(), LeaseError> {
        if self.record.min_generation > generation {
            return Err(LeaseError::Newer(self.record.min_generation));
        }
        if let Some(older) = self.promised_below(generation, now) {
            return Err(LeaseError::Promised(older));
        }
        let outlasts_call =
            self.active_lease(now).is_some_and(|active| active.generation == generation && active.remaining > deadline);
        if outlasts_call { Ok(()) } else { Err(LeaseError::TooShort) }
    }

    /// Records that the call has ended and can no longer arrive at the provider.
    pub const fn end_call(&mut self) {
        self.record.open_call = None;
    }

    pub fn ack(&self, now: ClockReading) -> LeaseAck {
        let lease_generation = self.active_lease(now).map(|active| active.generation);
        LeaseAck {
            min_generation: self.record.min_generation,
            promise_remaining: self
                .promised_below(self.record.min_generation, now)
                .map_or(Duration::ZERO, |_| self.promise_remaining(now)),
            promise_expired_for: self.promise_expired_for(now),
            writes: lease_generation.max(self.record.open_call),
            peers_version: self.peers.version,
        }
    }

    /// Raises the minimum generation to `generation` and ends all older write leases.
    fn raise_min_generation(&mut self, generation: Generation) -> bool {
        if generation <= self.record.min_generation {
            return false;
        }
        self.record.min_generation = generation;
        // A lease peer list is valid for one generation. The next lease brings its own, whose version may be lower: a
        // restored mesh restarts the numbering.
        self.peers = LeasePeers::default();
        let ended = |window: &LeaseWindow| window.generation < generation;
        self.lease.take_if(|window| ended(window));
        self.extension.take_if(|window| ended(window));
        self.pending_round.take_if(|pending_round| pending_round.request.generation < generation);
        true
    }

    /// Whether a write lease at `generation` must be refused now.
    fn rejects(&self, generation: Generation, now: ClockReading) -> bool {
        self.record.min_generation > generation || self.promised_below(generation, now).is_some()
    }

    /// The generation of a promise that is older than `generation` and has not run out.
    fn promised_below(&self, generation: Generation, now: ClockReading) -> Option<Generation> {
        let promise = self.record.promise.as_ref().filter(|promise| promise.generation < generation)?;
        (!self.promise_remaining(now).is_zero()).then_some(promise.generation)
    }

    /// The time since the last promise to any agent expired.
    fn promise_expired_for(&self, now: ClockReading) -> Duration {
        let Some(promise) = &self.record.promise else { return Duration::MAX };
        now.min_elapsed_since(self.promised_at).saturating_sub(plus_drift(promise.length))
    }

    fn promise_remaining(&self, now: ClockReading) -> Duration {
        let Some(promise) = &self.record.promise else { return Duration::ZERO };
        plus_drift(promise.length).saturating_sub(now.min_elapsed_since(self.promised_at))
    }
}
