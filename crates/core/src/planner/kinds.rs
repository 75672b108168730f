//! Places the steps of declared kinds in a plan, by their roles.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Builder, PlanError, RETRY, step_id};
use crate::kinds::{Draft, PartOf, ResourceSpec, StepInfo, TemplateStep};
use crate::manifest::{Policy, Resource, WriterMode};
use crate::model::ids::{RegionId, StepId};
use crate::plan::{Action, Role};

impl Builder<'_> {
    /// The result of each check is committed. It shows whether the target can serve, and what an undo has to restore.
    pub(super) fn look_at_resources(&mut self) -> Result<Vec<StepId>, PlanError> {
        self.add(PartOf::Moves, &[Role::LookAtTarget, Role::Look], &BTreeSet::new(), "")
    }

    /// Adds capacity in the target, and waits for data to arrive there. Traffic waits for these steps and the
    /// promotions.
    pub(super) fn make_room(&mut self, looks: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        let added = self.add(PartOf::Moves, &[Role::Capacity, Role::AwaitLag], looks, "")?;
        Ok(looks.iter().cloned().chain(added).collect())
    }

    /// The waits before the old writer is closed. `nth` distinguishes a second wait from the first.
    pub(super) fn await_declared(&mut self, after: &BTreeSet<StepId>, nth: &str) -> Result<Vec<StepId>, PlanError> {
        self.add(PartOf::Switchovers, &[Role::AwaitLag], after, nth)
    }

    /// The fence, then the wait until the target has every write of the fenced region.
    pub(super) fn close_declared(&mut self, looks: &BTreeSet<StepId>) -> Result<Vec<StepId>, PlanError> {
        let fenced = self.add(PartOf::Moves, &[Role::Fence], looks, "")?;
        if fenced.is_empty() {
            return Ok(fenced);
        }
        let caught_up = self.add(PartOf::Moves, &[Role::CatchUp], &fenced.iter().cloned().collect(), "")?;
        Ok(if caught_up.is_empty() { fenced } else { caught_up })
    }

    pub(super) fn stop_declared(&mut self, looks: &BTreeSet<StepId>) -> Result<Vec<StepId>, PlanError> {
        self.add(PartOf::Moves, &[Role::StopRequests], looks, "")
    }

    pub(super) fn promote_declared(&mut self, grant: &StepId) -> Result<Vec<StepId>, PlanError> {
        self.add(PartOf::Moves, &[Role::Promote], &BTreeSet::from([grant.clone()]), "")
    }

    pub(super) fn open_declared(&mut self, written: &BTreeSet<StepId>) -> Result<Vec<StepId>, PlanError> {
        self.add(PartOf::Moves, &[Role::Admit], written, "")
    }

    /// For a `multi` service, which has no grant: moves the resources that are active in one region only, once the
    /// target is ready. The old region is stopped first.
    pub(super) fn open_everywhere(&mut self, ready: &BTreeSet<StepId>) -> Result<Vec<StepId>, PlanError> {
        if self.manifest.writer == WriterMode::Single {
            return Ok(Vec::new());
        }
        let mut after = ready.clone();
        after.extend(self.stop_declared(ready)?);
        let mut steps: Vec<StepId> = after.difference(ready).cloned().collect();
        steps.extend(self.open_declared(&after)?);
        Ok(steps)
    }

    /// Waits for databases that their provider turns into replicas automatically.
    pub(super) fn follow_again_by_itself(&mut self) -> Result<(), PlanError> {
        self.add(PartOf::Protection, &[Role::AwaitLag], &BTreeSet::new(), "").map(|_| ())
    }

    /// The steps with these roles of every resource that has something in the region where they are carried out. The
    /// changes of one resource run in the order of their declaration. Returns the steps that no other one of them waits for.
    fn add(
        &mut self,
        part_of: PartOf,
        roles: &[Role],
        after: &BTreeSet<StepId>,
        nth: &str,
    ) -> Result<Vec<StepId>, PlanError> {
        let manifest = self.manifest;
        let mut added = Vec::new();
        for (name, declared) in manifest.declared() {
            let fits = |info: &StepInfo| info.part_of == part_of && roles.contains(&info.role);
            let mut changed: Option<StepId> = None;
            for step in
                declared.templates(self.from, self.to).iter().filter(|step| fits(step.info()) && step.has_object())
            {
                let Draft { title, action, undo } = self.draft(&**step, name, declared)?;
                let (action, undo) = (Action::from(action), undo.map(Action::from));
                let id = step_id(&format!("{nth}{}", action.name()), name)?;
                let (region, timeout) = (step.region().clone(), timeout(&manifest.policy, step.info()));
                let before = if action.mutates() { changed.replace(id.clone()) } else { None };
                added.retain(|other| Some(other) != before.as_ref());
                let after = before.map_or_else(|| after.clone(), |before| BTreeSet::from([before]));
                added.push(self.push(id, title, region, action, after, timeout, RETRY, undo));
            }
        }
        Ok(added)
    }

    /// Capacity is restored to what the look at the same object recorded. Data may be as far behind as the objective allows.
    fn draft(&self, step: &dyn TemplateStep, name: &str, declared: &ResourceSpec) -> Result<Draft, PlanError> {
        let StepInfo { role, part_of, .. } = *step.info();
        let mut checks = declared.checks(self.from, self.to).into_iter();
        let look = checks.find(|check| role == Role::Capacity && check.object(self.to) == step.object(self.to));
        let as_of = look.map(|look| step_id(look.info().name, name)).transpose()?;
        let awaits_data = (role, part_of) == (Role::AwaitLag, PartOf::Moves);
        Ok(step.draft(as_of, if awaits_data { self.manifest.objectives.rpo } else { Duration::ZERO }))
    }
}

/// The warning about a resource's settings, if any.
pub(super) fn warning(Resource { name, kind: declared }: &Resource, to: &RegionId) -> Option<String> {
    if !declared.names().contains_key(to) {
        return Some(format!(
            "{name}: the manifest names no {} in {to}, so nothing is done for it there",
            declared.noun()
        ));
    }
    declared.warning(to).map(|warning| format!("{name}: {warning}"))
}

/// AWS makes a replica of many terabytes in another region within hours.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

fn timeout(policy: &Policy, info: &StepInfo) -> Duration {
    match (info.role, info.part_of) {
        (_, PartOf::Protection) => REPLICA_TIMEOUT,
        (Role::AwaitLag, PartOf::Moves) => policy.gate_timeout,
        (Role::LookAtTarget | Role::Fence | Role::StopRequests, _) => policy.fence_timeout,
        (Role::CatchUp | Role::AwaitLag, _) => policy.catch_up_timeout,
        (Role::Promote | Role::Admit | Role::Rebuild, _) => policy.promote_timeout,
        (Role::Capacity, _) => policy.scale_timeout,
        (Role::Traffic, _) => policy.traffic_timeout,
        (
            Role::Look
            | Role::Grant
            | Role::Verify
            | Role::Clients
            | Role::Notify
            | Role::Custom
            | Role::CustomCheck
            | Role::Pause,
            _,
        ) => policy.gate_timeout,
    }
}

#[cfg(test)]
mod tests;
