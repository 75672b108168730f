//! Chooses the coordinator that an agent tries next: the leader itself or, if that is unreachable, another coordinator
//! that passes the session on.
//!
//! Direct connections come first. If a leader does not answer although a coordinator names it or it was heard before,
//! the agent tries via each other coordinator once, starting with that of its own region. Then it starts over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::model::ids::RegionId;

/// Hints followed in a row: two nodes that each name the other must not be asked for ever without a pause.
const HINTS_MAX: u32 = 3;
/// Addresses that are remembered: more than a mesh has coordinators.
const KNOWN_MAX: usize = 64;
/// How long the leader has to answer before a relayed session becomes direct again.
const STEADY_MIN: Duration = Duration::from_secs(5);
const STEADY_MAX: Duration = Duration::from_secs(5 * 60);
/// A direct session that lasts this long resets the backoff.
const LASTED: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target<A> {
    pub address: A,
    /// The leader that it is to pass the session on to.
    pub pass_on_to: Option<A>,
}

/// What to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    AtOnce,
    /// All options have been tried.
    AfterAPause,
}

/// `A`: a coordinator's address.
#[derive(Debug)]
pub struct Seeker<A> {
    coordinators: Vec<A>,
    own_region: RegionId,
    regions: BTreeMap<A, RegionId>,
    turn: usize,
    hint: Option<A>,
    hints: u32,
    /// Leaders that did not answer.
    unreached: BTreeSet<A>,
    /// The leader to reach via another coordinator, and the coordinators that were already asked for that.
    beyond: Option<A>,
    asked: BTreeSet<A>,
}

impl<A: Ord + Clone> Seeker<A> {
    pub const fn new(coordinators: Vec<A>, own_region: RegionId) -> Self {
        Self {
            coordinators,
            own_region,
            regions: BTreeMap::new(),
            turn: 0,
            hint: None,
            hints: 0,
            unreached: BTreeSet::new(),
            beyond: None,
            asked: BTreeSet::new(),
        }
    }

    /// `None` without any coordinator.
    pub fn target(&mut self) -> Option<Target<A>> {
        let in_turn = self.coordinators.get(self.turn.checked_rem(self.coordinators.len())?).cloned();
        let direct = |address| Target { address, pass_on_to: None };
        if let Some(hint) = self.hint.take() {
            return Some(direct(hint));
        }
        if let Some(leader) = self.beyond.clone()
            && let Some(address) = self.passer_on()
        {
            return Some(Target { address, pass_on_to: Some(leader) });
        }
        in_turn.map(direct)
    }

    /// Records that the coordinator at `address` reported `region` as its own.
    pub fn learn(&mut self, address: &A, region: RegionId) {
        if self.regions.len() < KNOWN_MAX || self.regions.contains_key(address) {
            self.regions.insert(address.clone(), region);
        }
    }

    /// The target is not the leader. It names the leader if it knows it.
    pub fn redirect(&mut self, target: &Target<A>, leader: Option<A>) -> Next {
        self.unreached.remove(&target.address);
        match leader {
            Some(leader) if self.unreached.contains(&leader) => self.go_beyond(leader, target),
            Some(leader) if self.hints < HINTS_MAX => {
                self.hints = self.hints.saturating_add(1);
                // If that is a configured coordinator, the rotation continues from there.
                if let Some(turn) = self.coordinators.iter().position(|ours| *ours == leader) {
                    self.turn = turn;
                }
                self.beyond = None;
                self.hint = Some(leader);
                Next::AtOnce
            }
            _ if target.pass_on_to.is_some() => self.failed(target),
            // The target answered, but named no usable leader.
            _ => self.give_up(),
        }
    }

    /// Records that an established session ended or was refused. Either way, the coordinator is reachable.
    pub fn lost(&mut self, target: &Target<A>) -> Next {
        if target.pass_on_to.is_some() {
            return self.failed(target);
        }
        (self.hint, self.hints) = (None, 0);
        self.turn = self.turn.wrapping_add(1);
        Next::AfterAPause
    }

    /// The target was not reached.
    pub fn failed(&mut self, target: &Target<A>) -> Next {
        let by_hint = self.hints > 0;
        self.hint = None;
        if target.pass_on_to.is_some() {
            self.asked.insert(target.address.clone());
            return self.next_beyond();
        }
        if self.unreached.len() < KNOWN_MAX {
            self.unreached.insert(target.address.clone());
        }
        if by_hint {
            self.hints = 0;
            self.beyond = Some(target.address.clone());
            self.asked.clear();
            return self.next_beyond();
        }
        self.turn = self.turn.wrapping_add(1);
        Next::AfterAPause
    }

    /// The leader was heard at `target` and is now silent, possibly only to this agent.
    pub fn fell_silent(&mut self, target: &Target<A>) -> Next {
        match &target.pass_on_to {
            Some(_) => {
                self.asked.insert(target.address.clone());
            }
            None => {
                self.unreached.insert(target.address.clone());
                self.beyond = Some(target.address.clone());
                self.asked.clear();
            }
        }
        self.next_beyond()
    }

    /// The target accepted the session, so paths that failed before may work again.
    pub fn welcomed(&mut self, target: &Target<A>) {
        self.hints = 0;
        self.asked.clear();
        if target.pass_on_to.is_none() {
            self.beyond = None;
            self.unreached.clear();
        }
    }

    fn go_beyond(&mut self, leader: A, target: &Target<A>) -> Next {
        if self.beyond.as_ref() != Some(&leader) {
            self.beyond = Some(leader);
            self.asked.clear();
        }
        // The target was asked to pass the session on, and cannot.
        if target.pass_on_to.is_some() {
            self.asked.insert(target.address.clone());
        }
        self.next_beyond()
    }

    fn next_beyond(&mut self) -> Next {
        if self.passer_on().is_some() {
            return Next::AtOnce;
        }
        self.unreached.clear();
        self.give_up()
    }

    /// The next in turn is tried directly, after a pause.
    fn give_up(&mut self) -> Next {
        (self.hint, self.hints, self.beyond) = (None, 0, None);
        self.asked.clear();
        self.turn = self.turn.wrapping_add(1);
        Next::AfterAPause
    }

    /// The next coordinator to ask to pass the session on.
    fn passer_on(&self) -> Option<A> {
        let may = |address: &&A| {
            self.beyond.as_ref().is_some_and(|leader| leader != *address) && !self.asked.contains(*address)
        };
        let is_near = |address: &&A| self.regions.get(*address).is_some_and(|region| *region == self.own_region);
        let left = || self.coordinators.iter().filter(may);
        let reached = || left().filter(|address| !self.unreached.contains(*address));
        left().find(is_near).or_else(|| reached().next()).or_else(|| left().next()).cloned()
    }
}

/// How long the leader has to answer before the direct link counts as repaired. This grows each time a direct session
/// ends early, so that the agent does not flap between the two paths.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    pub steady: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        Self { steady: STEADY_MIN }
    }
}

impl Patience {
    /// Records how long a direct session lasted after the return from a relayed one.
    pub fn note(&mut self, lasted: Duration) {
        self.steady = if lasted < LASTED { self.steady.saturating_mul(2).min(STEADY_MAX) } else { STEADY_MIN };
    }
}

#[cfg(test)]
mod tests;
