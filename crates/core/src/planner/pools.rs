//! Places the steps on connection pools.
//!
//! A switchover pauses them before the fence, and repoints them before the grant. So after the promotion only the resume
//! is left, which needs no particular agent.

use std::collections::BTreeSet;

use super::switchover::switchover_steps;
use super::{Builder, PlanError, custom};
use crate::kinds::StepDraft;
use crate::kinds::writer::PoolSteps;
use crate::manifest::Manifest;
use crate::model::ids::{RegionId, StepId};
use crate::plan::STEPS_MAX;

/// Why a service with pools could not move. A switchover is its longest plan.
pub(super) fn size_error(manifest: &Manifest) -> Option<String> {
    let from = manifest.primary()?;
    let count_steps = |to: &RegionId| {
        let builder = Builder { manifest, from, to, target_is_new: true, steps: Vec::new() };
        if builder.pools().is_empty() {
            return None;
        }
        let mut steps = switchover_steps(builder).ok()?;
        custom::insert(manifest, from, to, &mut steps).ok()?;
        custom::append_drains(manifest, from, to, &mut steps).ok()?;
        Some(steps.len())
    };
    let count = manifest.regions.keys().filter(|to| *to != from).filter_map(count_steps).max()?;
    (count > STEPS_MAX).then(|| format!("a switchover would have {count} steps, at most {STEPS_MAX} are allowed"))
}

impl Builder<'_> {
    pub(super) fn check_pools(&mut self) -> Result<BTreeSet<StepId>, PlanError> {
        self.add_for_pools(&BTreeSet::new(), |pool| pool.check)
    }

    /// Returns the new steps together with `after`.
    pub(super) fn pause_pools(&mut self, after: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        Ok(after | &self.add_for_pools(after, |pool| pool.pause)?)
    }

    pub(super) fn repoint_pools(&mut self, paused: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        self.add_for_pools(paused, |pool| pool.repoint)
    }

    pub(super) fn resume_pools(&mut self, writable: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        self.add_for_pools(writable, |pool| pool.resume)
    }

    /// Returns the last steps in the target's region. Nothing waits for other pools, since they may be lost.
    pub(super) fn fail_pools_over(&mut self, writable: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        let mut awaited = BTreeSet::new();
        for PoolSteps { name, region, timeout, force_repoint, resume, pause, .. } in self.pools() {
            let repointed = self.add_step(&name, force_repoint, &region, writable.clone(), timeout)?;
            // If this run is aborted, it inherits the undo of a pause from the switchover that it has ended.
            let resume = StepDraft { undo: pause.undo, ..resume };
            let resumed = self.add_step(&name, resume, &region, BTreeSet::from([repointed]), timeout)?;
            awaited.extend((region == *self.to).then_some(resumed));
        }
        Ok(awaited)
    }

    /// Points the pools of a region that has returned at the active region's databases.
    pub(super) fn repair_pools(&mut self) -> Result<(), PlanError> {
        for PoolSteps { name, region, timeout, repair, resume, .. } in self.pools() {
            if region == *self.to {
                let repointed = self.add_step(&name, repair, &region, BTreeSet::new(), timeout)?;
                self.add_step(&name, resume, &region, BTreeSet::from([repointed]), timeout)?;
            }
        }
        Ok(())
    }

    fn add_for_pools(
        &mut self,
        after: &BTreeSet<StepId>,
        draft: fn(PoolSteps) -> StepDraft,
    ) -> Result<BTreeSet<StepId>, PlanError> {
        let mut added = BTreeSet::new();
        for pool in self.pools() {
            let (name, region, timeout) = (pool.name.clone(), pool.region.clone(), pool.timeout);
            added.insert(self.add_step(&name, draft(pool), &region, after.clone(), timeout)?);
        }
        Ok(added)
    }

    fn pools(&self) -> Vec<PoolSteps> {
        let writers = self.writers().unwrap_or_default();
        writers.iter().flat_map(|writer| writer.pools()).collect()
    }
}
