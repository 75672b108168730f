//! One agent's side of one service: its lease, its hold, the promises it gave, and its floor.
//!
//! Every method that changes the record reports that. The caller must write the record to disk before it sends or does
//! anything that depends on the change. One lock covers all of it, so that giving a promise and starting a call each
//! compare and write atomically.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Ack, Ask, AskList, News, Stamp, stretched};
use crate::model::ids::{AgentId, Generation};

/// What must survive a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Record {
    /// Highest generation that a leader reported, wanted or had acted on. Another agent cannot raise it.
    pub floor: Generation,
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
pub struct Holder {
    record: Record,
    /// When the record's promise began. After a restart, it runs for its full length again.
    promised_at: Stamp,
    lease: Option<Right>,
    hold: Option<Right>,
    asks: AskList,
    asking: Option<Asking>,
    rounds: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Right {
    generation: Generation,
    from: Stamp,
    length: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Asking {
    ask: Ask,
    at: Stamp,
    missing: BTreeSet<AgentId>,
}

/// The right to write that an agent has now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    pub generation: Generation,
    pub left: Duration,
    pub kind: StandingKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandingKind {
    Lease,
    Hold,
    /// Two people ordered the right while no coordinator answered. It lasts until the agent learns of a newer
    /// generation.
    Order,
}

/// Why a promise is not given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Refused {
    #[error("generation {0} is already known")]
    Newer(Generation),
    /// No leader has reported this generation yet. The asker must not raise the floor, because a floor that is too high
    /// ends every right permanently.
    #[error("no leader has reported generation {0}")]
    Unreported(Generation),
    #[error("no leader has reported that this service has leases")]
    UnknownService,
    #[error("the service does not run in the region that asks")]
    OtherRegion,
    #[error("a promise at generation {0} has not expired")]
    Promised(Generation),
    #[error("a call of generation {0} is in flight")]
    CallOpen(Generation),
}

/// Why a call that enables writes may not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoRight {
    #[error("generation {0} is already known")]
    Newer(Generation),
    #[error("a promise at generation {0} has not expired")]
    Promised(Generation),
    #[error("the call could outlast both the lease and the hold")]
    TooShort,
}

impl Holder {
    /// The state after a restart: the agent has no right to write, and its recorded promise runs again in full.
    pub fn restarted(record: Record, now: Stamp) -> Self {
        Self { record, promised_at: now, ..Self::default() }
    }

    pub const fn record(&self) -> &Record {
        &self.record
    }

    pub const fn asks(&self) -> &AskList {
        &self.asks
    }

    /// Records the leader's answer to a nonce that was sent at `sent`. Returns true if the record changed.
    pub fn hear(&mut self, news: &News, sent: Stamp, now: Stamp) -> bool {
        let raised = self.raise(news.floor);
        let Some(lease) = &news.lease else { return raised };
        if self.bars(lease.generation, now) {
            return raised;
        }
        let raised = self.raise(lease.generation) || raised;
        // Answers may arrive out of order. The answer to the later nonce gives the longer right.
        let older = self.lease.as_ref().is_none_or(|known| {
            known.generation < lease.generation || sent.certainly_since(known.from) > Duration::ZERO
        });
        if older {
            self.lease = Some(Right { generation: lease.generation, from: sent, length: lease.length });
        }
        if lease.asks.version > self.asks.version {
            self.asks = lease.asks.clone();
        }
        raised
    }

    /// Handles a revocation: gives up every right older than `wanted`. Returns true if the record changed.
    pub fn end(&mut self, wanted: Generation) -> bool {
        self.raise(wanted)
    }

    /// Gives a promise to an agent of another region, only at the generation that a leader last reported. The caller
    /// answers once the record is on disk.
    pub fn promise(&mut self, ask: &Ask, now: Stamp) -> Result<(), Refused> {
        if self.record.floor > ask.generation {
            return Err(Refused::Newer(self.record.floor));
        }
        if self.record.floor < ask.generation {
            return Err(Refused::Unreported(ask.generation));
        }
        if let Some(call) = self.record.open_call.filter(|call| *call > ask.generation) {
            return Err(Refused::CallOpen(call));
        }
        if let Some(older) = self.promised_below(ask.generation, now) {
            return Err(Refused::Promised(older));
        }
        // An earlier, longer promise at the same generation is kept as well.
        if self.promise_left(now) <= stretched(ask.length) {
            self.record.promise = Some(Promise { generation: ask.generation, length: ask.length });
            self.promised_at = now;
        }
        Ok(())
    }

    /// Would [`Self::ask`] ask anybody?
    pub fn may_ask(&self) -> bool {
        let has_lease = self.lease.as_ref().is_some_and(|lease| lease.generation >= self.record.floor);
        has_lease && !self.asks.members.is_empty()
    }

    /// Begins a round of asking for the generation that this agent last had a lease on. `None`: there is nothing to ask
    /// for, or nobody to ask.
    pub fn ask(&mut self, now: Stamp) -> Option<(Ask, BTreeSet<AgentId>)> {
        let lease = self.lease.as_ref().filter(|lease| lease.generation >= self.record.floor)?;
        if self.asks.members.is_empty() {
            return None;
        }
        self.rounds = self.rounds.wrapping_add(1);
        let ask = Ask { generation: lease.generation, length: lease.length, round: self.rounds };
        self.asking = Some(Asking { ask: ask.clone(), at: now, missing: self.asks.members.clone() });
        Some((ask, self.asks.members.clone()))
    }

    /// The round that began less than `within` ago, and the agents that have not promised yet. They can be asked again;
    /// the hold still counts from the start of the round.
    pub fn unanswered(&self, within: Duration, now: Stamp) -> Option<(Ask, BTreeSet<AgentId>)> {
        let asking = self.asking.as_ref().filter(|asking| now.since(asking.at) < within)?;
        Some((asking.ask.clone(), asking.missing.clone()))
    }

    /// Records the promise of `giver`. Returns true once all have promised; the hold counts from the start of the
    /// round.
    pub fn promised(&mut self, giver: &AgentId, round: u64, now: Stamp) -> bool {
        let Some(asking) = self.asking.as_mut().filter(|asking| asking.ask.round == round) else { return false };
        asking.missing.remove(giver);
        if !asking.missing.is_empty() {
            return false;
        }
        let Some(Asking { ask, at, .. }) = self.asking.take() else { return false };
        if self.bars(ask.generation, now) {
            return false;
        }
        self.hold = Some(Right { generation: ask.generation, from: at, length: ask.length });
        true
    }

    /// The generation at which the agent may write now, and for how long: the longer of lease and hold.
    pub fn standing(&self, now: Stamp) -> Option<Standing> {
        let standing = |right: &Option<Right>, kind| {
            let right = right.as_ref().filter(|right| right.generation >= self.record.floor)?;
            let left = right.length.checked_sub(now.since(right.from)).filter(|left| !left.is_zero())?;
            Some(Standing { generation: right.generation, left, kind })
        };
        let (lease, hold) = (standing(&self.lease, StandingKind::Lease), standing(&self.hold, StandingKind::Hold));
        match (lease, hold) {
            (Some(lease), Some(hold)) if hold.left > lease.left => Some(hold),
            (lease, hold) => lease.or(hold),
        }
    }

    /// Starts a call that enables writes at `generation` and takes at most `deadline`, if that is allowed now. The call
    /// is then open in the record, which must be on disk before the call is sent.
    pub fn begin_call(&mut self, generation: Generation, deadline: Duration, now: Stamp) -> Result<(), NoRight> {
        self.permits_call(generation, deadline, now)?;
        self.raise(generation);
        self.record.open_call = Some(generation);
        Ok(())
    }

    /// As [`Self::begin_call`], changing nothing.
    pub fn permits_call(&self, generation: Generation, deadline: Duration, now: Stamp) -> Result<(), NoRight> {
        if self.record.floor > generation {
            return Err(NoRight::Newer(self.record.floor));
        }
        if let Some(older) = self.promised_below(generation, now) {
            return Err(NoRight::Promised(older));
        }
        let lasts = self.standing(now).is_some_and(|own| own.generation == generation && own.left > deadline);
        if lasts { Ok(()) } else { Err(NoRight::TooShort) }
    }

    /// Records that the call has ended and can no longer arrive at the provider.
    pub const fn end_call(&mut self) {
        self.record.open_call = None;
    }

    pub fn ack(&self, now: Stamp) -> Ack {
        let held = self.standing(now).map(|own| own.generation);
        Ack {
            floor: self.record.floor,
            promise_left: self
                .promised_below(self.record.floor, now)
                .map_or(Duration::ZERO, |_| self.promise_left(now)),
            free_for: self.free_for(now),
            writes: held.max(self.record.open_call),
            asks: self.asks.version,
        }
    }

    /// Raises the floor to `generation` and ends all older rights.
    fn raise(&mut self, generation: Generation) -> bool {
        if generation <= self.record.floor {
            return false;
        }
        self.record.floor = generation;
        // An ask list is valid for one generation. The next lease brings its own, whose version may be lower: a
        // restored mesh restarts the numbering.
        self.asks = AskList::default();
        let ended = |right: &Right| right.generation < generation;
        self.lease.take_if(|right| ended(right));
        self.hold.take_if(|right| ended(right));
        self.asking.take_if(|asking| asking.ask.generation < generation);
        true
    }

    /// Whether a right at `generation` must be refused now.
    fn bars(&self, generation: Generation, now: Stamp) -> bool {
        self.record.floor > generation || self.promised_below(generation, now).is_some()
    }

    /// The generation of a promise that is older than `generation` and has not run out.
    fn promised_below(&self, generation: Generation, now: Stamp) -> Option<Generation> {
        let promise = self.record.promise.as_ref().filter(|promise| promise.generation < generation)?;
        (!self.promise_left(now).is_zero()).then_some(promise.generation)
    }

    /// The time since the last promise to any agent expired.
    fn free_for(&self, now: Stamp) -> Duration {
        let Some(promise) = &self.record.promise else { return Duration::MAX };
        now.certainly_since(self.promised_at).saturating_sub(stretched(promise.length))
    }

    fn promise_left(&self, now: Stamp) -> Duration {
        let Some(promise) = &self.record.promise else { return Duration::ZERO };
        stretched(promise.length).saturating_sub(now.certainly_since(self.promised_at))
    }
}
