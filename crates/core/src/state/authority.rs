//! Which regions of a service may write, and at which generation.

use std::collections::BTreeSet;

use crate::lease::{FenceProof, LEASE_MAX, LeaseTerms};
use crate::model::ids::{AgentId, Generation, RegionId};
use crate::plan::{Direction, PlanKind};
use crate::state::run::Run;
use crate::state::{AuthorityState, FenceRun, LostWrites, Service};

impl AuthorityState {
    /// Is the region not fenced?
    pub const fn may_write(&self) -> bool {
        match self {
            Self::Granted | Self::Revoking { .. } => true,
            Self::Fenced { .. } | Self::AssumedFenced { .. } | Self::Proven { .. } => false,
        }
    }
}

impl Service {
    /// The terms of the longest lease that an agent of the writing region can still have.
    pub fn lease_terms(&self) -> LeaseTerms {
        let fencing = &self.manifest.fence;
        let peers_unknown = self.merged_lease_peers.as_ref().is_some_and(|merged| merged.peers_unknown);
        let longest = if peers_unknown { LEASE_MAX } else { self.longest_lease };
        LeaseTerms { length: fencing.length.max(longest), margin: fencing.margin }
    }

    /// Can this agent have a lease of its region? Only with one may it let the region write.
    pub(crate) fn may_lease(&self, agent: &AgentId) -> bool {
        !self.manifest.fence.is_leased() || self.lease_peers.last().is_none_or(|list| list.members.contains(agent))
    }

    /// Where there are leases: may a step that lets `region` write be opened at this generation?
    pub(crate) fn permits_writes(&self, region: &RegionId, generation: Generation) -> bool {
        !self.manifest.fence.is_leased()
            || self.authority.get(region).is_some_and(|authority| {
                authority.state == AuthorityState::Granted && authority.generation == generation
            })
    }

    /// A region whose write lease was revoked, but is not yet proven to have ended.
    pub(crate) fn revoking_region(&self) -> Option<&RegionId> {
        let mut revoking =
            self.authority.iter().filter(|(_, authority)| matches!(authority.state, AuthorityState::Revoking { .. }));
        revoking.next().map(|(region, _)| region)
    }
}

impl AuthorityState {
    /// Was the authority taken without proof that the region accepts no more writes?
    pub const fn is_unproven(&self) -> bool {
        match self {
            Self::AssumedFenced { .. } | Self::Proven { proof: FenceProof::Accepted | FenceProof::Synchronous, .. } => {
                true
            }
            Self::Proven { proof: FenceProof::Fenced { .. } | FenceProof::LeaseExpired { .. }, .. }
            | Self::Granted
            | Self::Revoking { .. }
            | Self::Fenced { .. } => false,
        }
    }
}

impl Service {
    /// Whether a failover to `standby` loses no confirmed commit.
    pub fn is_protected_by(&self, standby: &RegionId) -> bool {
        self.synchronous_standby.as_ref() == Some(standby)
    }

    /// Regions that may still accept writes.
    pub fn unfenced_regions(&self) -> impl Iterator<Item = (&RegionId, &FenceRun)> {
        let unproven = |region: &RegionId| self.authority.get(region).is_some_and(|it| it.state.is_unproven());
        self.fence_runs.iter().filter(move |(region, fence_run)| !fence_run.is_refence && unproven(region))
    }

    /// Lost writes that no person has resolved yet.
    pub fn unresolved_lost_writes(&self) -> impl Iterator<Item = &LostWrites> {
        self.lost_writes.iter().filter(|lost| lost.resolution.is_none())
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
    /// Whether a person has designated the active region as the writer, and it may not write yet.
    pub fn is_writer_designated(&self) -> bool {
        self.unconfirmed && self.writer_designated
    }

    /// Whether `meshctl service enable --writer` has something to decide.
    pub fn awaits_writer(&self) -> bool {
        self.unconfirmed || self.missing_reports.as_ref().is_some_and(|missing| !missing.ruled_out)
    }

    /// Every region but the active one that may have had the authority to write.
    pub fn other_regions(&self) -> BTreeSet<RegionId> {
        let regions = self.manifest.regions.keys().chain(self.authority.keys());
        regions.filter(|region| **region != self.active).cloned().collect()
    }

    /// The generation for which the write leases of all other regions are being revoked, if it is the same for all.
    pub fn others_revoked_at(&self) -> Option<Generation> {
        let revoking = |region: &RegionId| match self.authority.get(region)?.state {
            AuthorityState::Revoking { next_generation } => Some(next_generation),
            AuthorityState::Granted
            | AuthorityState::Fenced { .. }
            | AuthorityState::AssumedFenced { .. }
            | AuthorityState::Proven { .. } => None,
        };
        let revoking: BTreeSet<Option<Generation>> = self.other_regions().iter().map(revoking).collect();
        match revoking.len() {
            0 => Some(self.generation),
            1 => revoking.into_iter().next().flatten(),
            _ => None,
        }
    }
}
