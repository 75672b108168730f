//! Which regions of a service may write, and at which generation.

use std::collections::BTreeSet;

use crate::lease::{LEASE_MAX, Proof, Terms};
use crate::model::ids::{AgentId, Generation, RegionId};
use crate::plan::{Direction, PlanKind};
use crate::state::run::Run;
use crate::state::{AuthorityState, Closing, LeftBehind, Service};

impl AuthorityState {
    /// Is the region not closed?
    pub const fn may_write(&self) -> bool {
        match self {
            Self::Granted | Self::Ending { .. } => true,
            Self::Closed { .. } | Self::ClosedByConsent { .. } | Self::Proven { .. } => false,
        }
    }
}

impl Service {
    /// The terms of the longest lease that an agent of the writing region can still have.
    pub fn lease_terms(&self) -> Terms {
        let fencing = &self.manifest.fence;
        let of_anybody = self.merged_asks.as_ref().is_some_and(|merged| merged.anybody);
        let longest = if of_anybody { LEASE_MAX } else { self.lease_longest };
        Terms { length: fencing.length.max(longest), margin: fencing.margin }
    }

    /// Can this agent have a lease of its region? Only with one may it let the region write.
    pub(crate) fn may_lease(&self, agent: &AgentId) -> bool {
        !self.manifest.fence.is_leased() || self.asks.last().is_none_or(|list| list.members.contains(agent))
    }

    /// Where there are leases: may a step that lets `region` write be opened at this generation?
    pub(crate) fn lets_write(&self, region: &RegionId, generation: Generation) -> bool {
        !self.manifest.fence.is_leased()
            || self.authority.get(region).is_some_and(|authority| {
                authority.state == AuthorityState::Granted && authority.generation == generation
            })
    }

    /// A region whose right to write was revoked, but is not yet proven to have ended.
    pub(crate) fn ending(&self) -> Option<&RegionId> {
        let mut ending =
            self.authority.iter().filter(|(_, authority)| matches!(authority.state, AuthorityState::Ending { .. }));
        ending.next().map(|(region, _)| region)
    }
}

impl AuthorityState {
    /// Was the authority taken without proof that the region accepts no more writes?
    pub const fn is_unproven(&self) -> bool {
        match self {
            Self::ClosedByConsent { .. } | Self::Proven { proof: Proof::Accepted, .. } => true,
            Self::Proven { proof: Proof::Fenced { .. } | Proof::LeaseEnded { .. }, .. }
            | Self::Granted
            | Self::Ending { .. }
            | Self::Closed { .. } => false,
        }
    }
}

impl Service {
    /// Regions that may still accept writes.
    pub fn unclosed(&self) -> impl Iterator<Item = (&RegionId, &Closing)> {
        let unproven = |region: &RegionId| self.authority.get(region).is_some_and(|it| it.state.is_unproven());
        self.closing.iter().filter(move |(region, closing)| !closing.again && unproven(region))
    }

    /// Writes that a failover left behind, and that no person has resolved yet.
    pub fn unreconciled(&self) -> impl Iterator<Item = &LeftBehind> {
        self.left_behind.iter().filter(|left| left.reconciled.is_none())
    }

    /// The generation of an intent that is opened now. A fence that was given up is repeated at the newest one, so that
    /// no agent refuses it as outdated.
    pub fn intent_generation(&self, run: &Run, direction: Direction) -> Generation {
        match (run.plan.kind, direction) {
            (PlanKind::Fence, Direction::Forward) => self.generation,
            // Agents refuse what is older than a run that began later.
            (PlanKind::Procedure, _) => self.generation,
            (_, Direction::Forward) => run.plan.generation,
            (_, Direction::Undo) => run.generation(),
        }
    }
}

impl Service {
    /// Whether a person has named the active region as the writer, and it may not write yet.
    pub fn is_named(&self) -> bool {
        self.unconfirmed && self.named
    }

    /// Whether `meshctl service enable --writer` has something to decide.
    pub fn awaits_writer(&self) -> bool {
        self.unconfirmed || self.unheard.as_ref().is_some_and(|unheard| !unheard.ruled_out)
    }

    /// Every region but the active one that may have had the authority to write.
    pub fn others(&self) -> BTreeSet<RegionId> {
        let known = self.manifest.regions.keys().chain(self.authority.keys());
        known.filter(|region| **region != self.active).cloned().collect()
    }

    /// The generation for which the rights of all other regions are ending, if it is the same for all.
    pub fn others_end_at(&self) -> Option<Generation> {
        let ending = |region: &RegionId| match self.authority.get(region)?.state {
            AuthorityState::Ending { wanted } => Some(wanted),
            AuthorityState::Granted
            | AuthorityState::Closed { .. }
            | AuthorityState::ClosedByConsent { .. }
            | AuthorityState::Proven { .. } => None,
        };
        let ending: BTreeSet<Option<Generation>> = self.others().iter().map(ending).collect();
        match ending.len() {
            0 => Some(self.generation),
            1 => ending.into_iter().next().flatten(),
            _ => None,
        }
    }
}
