//! Places the steps of declared kinds in a plan, by their roles.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Builder, PlanError, RETRY, step_id};
use crate::kinds::{PlanScope, ResourceSpec, StepDraft, StepInfo, TemplateStep};
use crate::manifest::{Policy, Resource, WriterMode};
use crate::model::ids::{RegionId, StepId};
use crate::plan::{Action, StepRole};

impl Builder<'_> {
    /// The result of each check is committed. It shows whether the target can serve, and what an undo has to restore.
    pub(super) fn preflight_resources(&mut self) -> Result<Vec<StepId>, PlanError> {
        self.add(PlanScope::Moves, &[StepRole::TargetPreflight, StepRole::Preflight], &BTreeSet::new(), "")
    }

    /// Adds capacity in the target, and waits for data to arrive there. Traffic waits for these steps and the
    /// promotions.
    pub(super) fn prepare_target(&mut self, preflight: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        let added = self.add(PlanScope::Moves, &[StepRole::Capacity, StepRole::AwaitLag], preflight, "")?;
        Ok(preflight.iter().cloned().chain(added).collect())
    }

    /// The waits before the old writer is fenced. `prefix` distinguishes a second wait from the first.
    pub(super) fn await_resource_lag(
        &mut self,
        after: &BTreeSet<StepId>,
        prefix: &str,
    ) -> Result<Vec<StepId>, PlanError> {
        self.add(PlanScope::Switchovers, &[StepRole::AwaitLag], after, prefix)
    }

    /// The fence, then the wait until the target has every write of the fenced region.
    pub(super) fn fence_resources(&mut self, preflight: &BTreeSet<StepId>) -> Result<Vec<StepId>, PlanError> {
        let fenced = self.add(PlanScope::Moves, &[StepRole::Fence], preflight, "")?;
        if fenced.is_empty() {
            return Ok(fenced);
        }
        let caught_up = self.add(PlanScope::Moves, &[StepRole::CatchUp], &fenced.iter().cloned().collect(), "")?;
        Ok(if caught_up.is_empty() { fenced } else { caught_up })
    }

    pub(super) fn stop_resources(&mut self, preflight: &BTreeSet<StepId>) -> Result<Vec<StepId>, PlanError> {
        self.add(PlanScope::Moves, &[StepRole::StopRequests], preflight, "")
    }

    pub(super) fn promote_resources(&mut self, grant: &StepId) -> Result<Vec<StepId>, PlanError> {
        self.add(PlanScope::Moves, &[StepRole::Promote], &BTreeSet::from([grant.clone()]), "")
    }

    pub(super) fn unfence_resources(&mut self, promoted: &BTreeSet<StepId>) -> Result<Vec<StepId>, PlanError> {
        self.add(PlanScope::Moves, &[StepRole::Unfence], promoted, "")
    }

    /// For a `multi` service, which has no grant: moves the resources that are active in one region only, once the
    /// target is ready. The old region is stopped first.
    pub(super) fn move_single_region_resources(&mut self, ready: &BTreeSet<StepId>) -> Result<Vec<StepId>, PlanError> {
        if self.manifest.writer == WriterMode::Single {
            return Ok(Vec::new());
        }
        let mut after = ready.clone();
        after.extend(self.stop_resources(ready)?);
        let mut steps: Vec<StepId> = after.difference(ready).cloned().collect();
        steps.extend(self.unfence_resources(&after)?);
        Ok(steps)
    }

    /// Waits for databases that their provider turns into replicas automatically.
    pub(super) fn await_managed_replicas(&mut self) -> Result<(), PlanError> {
        self.add(PlanScope::Reprotect, &[StepRole::AwaitLag], &BTreeSet::new(), "").map(|_| ())
    }

    /// The steps with these roles of every resource that has something in the region where they are carried out. The
    /// changes of one resource run in the order of their declaration. Returns the steps that no other one of them waits for.
    fn add(
        &mut self,
        part_of: PlanScope,
        roles: &[StepRole],
        after: &BTreeSet<StepId>,
        prefix: &str,
    ) -> Result<Vec<StepId>, PlanError> {
        let manifest = self.manifest;
        let mut added = Vec::new();
        for (name, spec) in manifest.resource_specs() {
            let fits = |info: &StepInfo| info.scope == part_of && roles.contains(&info.role);
            let mut changed: Option<StepId> = None;
            for step in
                spec.templates(self.from, self.to).iter().filter(|step| fits(step.info()) && step.has_target_object())
            {
                let StepDraft { title, action, undo } = self.draft(&**step, name, spec)?;
                let (action, undo) = (Action::from(action), undo.map(Action::from));
                let id = step_id(&format!("{prefix}{}", action.name()), name)?;
                let (region, timeout) = (step.region().clone(), timeout(&manifest.policy, step.info()));
                let before = if action.mutates() { changed.replace(id.clone()) } else { None };
                added.retain(|other| Some(other) != before.as_ref());
                let after = before.map_or_else(|| after.clone(), |before| BTreeSet::from([before]));
                added.push(self.push(id, title, region, action, after, timeout, RETRY, undo));
            }
        }
        Ok(added)
    }

    /// Capacity is restored to what the preflight check of the same object recorded. Data may be as far behind as the
    /// objective allows.
    fn draft(&self, step: &dyn TemplateStep, name: &str, spec: &ResourceSpec) -> Result<StepDraft, PlanError> {
        let StepInfo { role, scope, .. } = *step.info();
        let mut checks = spec.checks(self.from, self.to).into_iter();
        let preflight = checks
            .find(|check| role == StepRole::Capacity && check.target_object(self.to) == step.target_object(self.to));
        let baseline_step = preflight.map(|preflight| step_id(preflight.info().name, name)).transpose()?;
        let awaits_data = (role, scope) == (StepRole::AwaitLag, PlanScope::Moves);
        Ok(step.draft(baseline_step, if awaits_data { self.manifest.objectives.rpo } else { Duration::ZERO }))
    }
}

/// The warning about a resource's settings, if any.
pub(super) fn warning(Resource { name, kind: spec }: &Resource, to: &RegionId) -> Option<String> {
    if !spec.names().contains_key(to) {
        return Some(format!("{name}: the manifest names no {} in {to}, so nothing is done for it there", spec.noun()));
    }
    spec.warning(to).map(|warning| format!("{name}: {warning}"))
}

/// AWS makes a replica of many terabytes in another region within hours.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

fn timeout(policy: &Policy, info: &StepInfo) -> Duration {
    match (info.role, info.scope) {
        (_, PlanScope::Reprotect) => REPLICA_TIMEOUT,
        (StepRole::AwaitLag, PlanScope::Moves) => policy.gate_timeout,
        (StepRole::TargetPreflight | StepRole::Fence | StepRole::StopRequests, _) => policy.fence_timeout,
        (StepRole::CatchUp | StepRole::AwaitLag, _) => policy.catch_up_timeout,
        (StepRole::Promote | StepRole::Unfence | StepRole::Rebuild, _) => policy.promote_timeout,
        (StepRole::Capacity, _) => policy.scale_timeout,
        (StepRole::Traffic, _) => policy.traffic_timeout,
        (
            StepRole::Preflight
            | StepRole::Grant
            | StepRole::Verify
            | StepRole::Quiesce
            | StepRole::Reconfigure
            | StepRole::Drain
            | StepRole::Notify
            | StepRole::Custom
            | StepRole::CustomCheck
            | StepRole::Pause,
            _,
        ) => policy.gate_timeout,
    }
}

#[cfg(test)]
mod tests;
