//! Chooses the coordinator that an agent tries next: the leader itself or, if that is unreachable, another coordinator
//! that forwards the session.
//!
//! Direct connections come first. If a leader does not respond although a coordinator names it or it responded before,
//! the agent tries via each other coordinator once, starting with that of its own region. Then it starts over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::model::ids::RegionId;

/// Hints followed in a row: two nodes that each name the other must not be asked for ever without a pause.
const HINTS_MAX: u32 = 3;
/// Addresses that are remembered: more than a mesh has coordinators.
const ADDRESSES_MAX: usize = 64;
/// How long the leader has to answer before a relayed session becomes direct again.
const STABLE_FOR_MIN: Duration = Duration::from_secs(5);
const STABLE_FOR_MAX: Duration = Duration::from_secs(5 * 60);
/// A direct session that lasts this long resets the backoff.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectTarget<A> {
    pub address: A,
    /// The leader to forward the session to.
    pub forward_to: Option<A>,
}

/// What to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reconnect {
    Immediately,
    /// All options have been tried.
    AfterBackoff,
}

/// `A`: a coordinator's address.
#[derive(Debug)]
pub struct LeaderLocator<A> {
    coordinators: Vec<A>,
    own_region: RegionId,
    regions: BTreeMap<A, RegionId>,
    cursor: usize,
    hint: Option<A>,
    hints: u32,
    /// Leaders that did not answer.
    unreachable: BTreeSet<A>,
    /// The leader to reach via another coordinator, and the coordinators that were already asked for that.
    forward_to: Option<A>,
    tried_forwarders: BTreeSet<A>,
}

impl<A: Ord + Clone> LeaderLocator<A> {
    pub const fn new(coordinators: Vec<A>, own_region: RegionId) -> Self {
        Self {
            coordinators,
            own_region,
            regions: BTreeMap::new(),
            cursor: 0,
            hint: None,
            hints: 0,
            unreachable: BTreeSet::new(),
            forward_to: None,
            tried_forwarders: BTreeSet::new(),
        }
    }

    /// `None` without any coordinator.
    pub fn target(&mut self) -> Option<ConnectTarget<A>> {
        let candidate = self.coordinators.get(self.cursor.checked_rem(self.coordinators.len())?).cloned();
        let direct = |address| ConnectTarget { address, forward_to: None };
        if let Some(hint) = self.hint.take() {
            return Some(direct(hint));
        }
        if let Some(leader) = self.forward_to.clone()
            && let Some(address) = self.next_forwarder()
        {
            return Some(ConnectTarget { address, forward_to: Some(leader) });
        }
        candidate.map(direct)
    }

    /// Records that the coordinator at `address` reported `region` as its own.
    pub fn record_region(&mut self, address: &A, region: RegionId) {
        if self.regions.len() < ADDRESSES_MAX || self.regions.contains_key(address) {
            self.regions.insert(address.clone(), region);
        }
    }

    /// The target is not the leader. It names the leader if it knows it.
    pub fn redirect(&mut self, target: &ConnectTarget<A>, leader: Option<A>) -> Reconnect {
        self.unreachable.remove(&target.address);
        match leader {
            Some(leader) if self.unreachable.contains(&leader) => self.start_forwarding(leader, target),
            Some(leader) if self.hints < HINTS_MAX => {
                self.hints = self.hints.saturating_add(1);
                // If that is a configured coordinator, the rotation continues from there.
                if let Some(cursor) = self.coordinators.iter().position(|address| *address == leader) {
                    self.cursor = cursor;
                }
                self.forward_to = None;
                self.hint = Some(leader);
                Reconnect::Immediately
            }
            _ if target.forward_to.is_some() => self.record_failure(target),
            // The target answered, but named no usable leader.
            _ => self.start_over(),
        }
    }

    /// Records that an established session ended or was refused. Either way, the coordinator is reachable.
    pub fn record_disconnect(&mut self, target: &ConnectTarget<A>) -> Reconnect {
        if target.forward_to.is_some() {
            return self.record_failure(target);
        }
        (self.hint, self.hints) = (None, 0);
        self.cursor = self.cursor.wrapping_add(1);
        Reconnect::AfterBackoff
    }

    /// The target was not reached.
    pub fn record_failure(&mut self, target: &ConnectTarget<A>) -> Reconnect {
        let by_hint = self.hints > 0;
        self.hint = None;
        if target.forward_to.is_some() {
            self.tried_forwarders.insert(target.address.clone());
            return self.try_next_forwarder();
        }
        if self.unreachable.len() < ADDRESSES_MAX {
            self.unreachable.insert(target.address.clone());
        }
        if by_hint {
            self.hints = 0;
            self.forward_to = Some(target.address.clone());
            self.tried_forwarders.clear();
            return self.try_next_forwarder();
        }
        self.cursor = self.cursor.wrapping_add(1);
        Reconnect::AfterBackoff
    }

    /// The leader was seen at `target` and is now silent, possibly only to this agent.
    pub fn record_timeout(&mut self, target: &ConnectTarget<A>) -> Reconnect {
        match &target.forward_to {
            Some(_) => {
                self.tried_forwarders.insert(target.address.clone());
            }
            None => {
                self.unreachable.insert(target.address.clone());
                self.forward_to = Some(target.address.clone());
                self.tried_forwarders.clear();
            }
        }
        self.try_next_forwarder()
    }

    /// The target accepted the session, so paths that failed before may work again.
    pub fn record_connected(&mut self, target: &ConnectTarget<A>) {
        self.hints = 0;
        self.tried_forwarders.clear();
        if target.forward_to.is_none() {
            self.forward_to = None;
            self.unreachable.clear();
        }
    }

    fn start_forwarding(&mut self, leader: A, target: &ConnectTarget<A>) -> Reconnect {
        if self.forward_to.as_ref() != Some(&leader) {
            self.forward_to = Some(leader);
            self.tried_forwarders.clear();
        }
        // The target was asked to forward the session, and cannot.
        if target.forward_to.is_some() {
            self.tried_forwarders.insert(target.address.clone());
        }
        self.try_next_forwarder()
    }

    fn try_next_forwarder(&mut self) -> Reconnect {
        if self.next_forwarder().is_some() {
            return Reconnect::Immediately;
        }
        self.unreachable.clear();
        self.start_over()
    }

    /// The next in turn is tried directly, after a pause.
    fn start_over(&mut self) -> Reconnect {
        (self.hint, self.hints, self.forward_to) = (None, 0, None);
        self.tried_forwarders.clear();
        self.cursor = self.cursor.wrapping_add(1);
        Reconnect::AfterBackoff
    }

    /// The next coordinator to ask to forward the session.
    fn next_forwarder(&self) -> Option<A> {
        let is_candidate = |address: &&A| {
            self.forward_to.as_ref().is_some_and(|leader| leader != *address)
                && !self.tried_forwarders.contains(*address)
        };
        let is_local = |address: &&A| self.regions.get(*address).is_some_and(|region| *region == self.own_region);
        let candidates = || self.coordinators.iter().filter(is_candidate);
        let reachable = || candidates().filter(|address| !self.unreachable.contains(*address));
        candidates().find(is_local).or_else(|| reachable().next()).or_else(|| candidates().next()).cloned()
    }
}

/// How long the leader has to answer before the direct link counts as repaired. This grows each time a direct session
/// ends early, so that the agent does not flap between the two paths.
#[derive(Clone, Copy, Debug)]
pub struct DirectLinkBackoff {
    pub stable_for: Duration,
}

impl Default for DirectLinkBackoff {
    fn default() -> Self {
        Self { stable_for: STABLE_FOR_MIN }
    }
}

impl DirectLinkBackoff {
    /// Records how long a direct session lasted after the return from a relayed one.
    pub fn record_session(&mut self, duration: Duration) {
        self.stable_for = if duration < BACKOFF_RESET_AFTER {
            self.stable_for.saturating_mul(2).min(STABLE_FOR_MAX)
        } else {
            STABLE_FOR_MIN
        };
    }
}

#[cfg(test)]
mod tests;
