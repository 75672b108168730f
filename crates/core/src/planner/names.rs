//! Places the steps on DNS names. What a step does is in [`dns`].

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Builder, PlanError, RETRY, finish, unfit};
use crate::kinds::Draft;
use crate::kinds::dns;
use crate::manifest::TrafficRecord;
use crate::model::ids::StepId;
use crate::plan::{Plan, PlanKind, PredictedLoss, Role, Step};
use crate::state::Service;

/// A DNS control plane answers in less than a second. If it is silent for this long, it has an outage: then people
/// decide whether to close a writer for a move that no client would see.
const LOOK_TIMEOUT: Duration = Duration::from_secs(60);

/// The plan that prepares each name for moves, without changing its answers.
pub fn plan_traffic_setup(service: &Service) -> Result<Plan, PlanError> {
    let (steps, warnings) = set_up_then(service, |record| dns::adopt(record, || service.answers_now(record)))?;
    finish(service, PlanKind::TrafficSetup, &service.active, steps, warnings, PredictedLoss::Nothing)
}

/// A plan that restores the records of the active region, or of the current shift, after a skipped step, a controller
/// or a manual edit left others.
pub fn plan_traffic_repair(service: &Service) -> Result<Plan, PlanError> {
    let target = if service.shares.is_empty() { service.active.to_string() } else { service.shares.to_string() };
    let (steps, _) = set_up_then(service, |record| {
        let action = dns::replace(record, service.answers_now(record)?);
        Ok(Draft::new(format!("point {} at {target} again", record.record), action))
    })?;
    finish(service, PlanKind::TrafficRepair, &service.active, steps, Vec::new(), PredictedLoss::Nothing)
}

/// The setup of the names that health checks move, and one `draft` for each other name. Also returns the warnings.
fn set_up_then(
    service: &Service,
    draft: impl Fn(&TrafficRecord) -> Result<Draft, String>,
) -> Result<(Vec<Step>, Vec<String>), PlanError> {
    let (manifest, active) = (&service.manifest, &service.active);
    if manifest.traffic.is_empty() {
        return Err(PlanError::NoTraffic { service: manifest.service.clone() });
    }
    let timeout = manifest.policy.traffic_timeout;
    let mut builder = Builder { manifest, from: active, to: active, target_is_new: false, steps: Vec::new() };
    let mut warnings = Vec::new();
    for provider in dns::providers(&manifest.traffic) {
        let setup = provider.set_up(&manifest.context(), active).map_err(unfit)?;
        for (id, Draft { title, action, undo }, after) in setup.steps {
            builder.push(id, title, active.clone(), action.into(), after, timeout, RETRY, undo.map(Into::into));
        }
        warnings.extend(setup.warnings);
    }
    let changing = manifest.traffic.iter().filter(|record| record.steer.changes_records());
    builder.place_names(changing, draft, &BTreeSet::new(), timeout)?;
    Ok((builder.steps, warnings))
}

impl<'m> Builder<'m> {
    /// Nothing is fenced for a move that no client would see.
    pub(super) fn look_at_names(&mut self) -> Result<BTreeSet<StepId>, PlanError> {
        let (manifest, to) = (self.manifest, self.to);
        let look = |record: &TrafficRecord| dns::look(&manifest.context(), record, to);
        self.place_names(&manifest.traffic, look, &BTreeSet::new(), self.names_look_timeout())
    }

    pub(super) fn names_look_timeout(&self) -> Duration {
        self.manifest.policy.gate_timeout.min(LOOK_TIMEOUT)
    }

    /// Moves the names that clients share. Returns all traffic steps of the plan.
    pub(super) fn move_traffic(&mut self, after: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        self.point(self.manifest.shared_names(), after)?;
        Ok(self.steps.iter().filter(|step| step.action.role() == Role::Traffic).map(|step| step.id.clone()).collect())
    }

    /// Moves the names that answer with the address of the writer itself.
    pub(super) fn move_writer_names(&mut self, after: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        self.point(self.manifest.traffic.iter().filter(|record| record.follows_writer), after)
    }

    fn point(
        &mut self,
        names: impl Iterator<Item = &'m TrafficRecord>,
        after: &BTreeSet<StepId>,
    ) -> Result<BTreeSet<StepId>, PlanError> {
        let (from, to) = (self.from, self.to);
        self.place_names(names, |record| dns::point(record, from, to), after, self.manifest.policy.traffic_timeout)
    }

    /// Adds one step in the target region for each name.
    pub(super) fn place_names(
        &mut self,
        names: impl IntoIterator<Item = &'m TrafficRecord>,
        draft: impl Fn(&TrafficRecord) -> Result<Draft, String>,
        after: &BTreeSet<StepId>,
        timeout: Duration,
    ) -> Result<BTreeSet<StepId>, PlanError> {
        let place = |record: &TrafficRecord| {
            self.place(&record.name, draft(record).map_err(unfit)?, self.to, after.clone(), timeout)
        };
        names.into_iter().map(place).collect()
    }
}

#[cfg(test)]
mod tests;
