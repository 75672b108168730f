//! Places the steps on DNS names. What a step does is in [`dns`].

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Builder, PlanError, RETRY, finish, invalid};
use crate::kinds::StepDraft;
use crate::kinds::dns;
use crate::manifest::TrafficRecord;
use crate::model::ids::StepId;
use crate::plan::{Plan, PlanKind, PredictedLoss, Step, StepRole};
use crate::state::Service;

/// A DNS control plane answers in less than a second. If it is silent for this long, it has an outage: then people
/// decide whether to fence a writer for a move that no client would see.
const PREFLIGHT_TIMEOUT: Duration = Duration::from_secs(60);

/// The plan that prepares each name for moves, without changing its answers.
pub fn plan_traffic_setup(service: &Service) -> Result<Plan, PlanError> {
    let (steps, warnings) = setup_steps(service, |record| dns::adopt(record, || service.current_answers(record)))?;
    finish(service, PlanKind::TrafficSetup, &service.active, steps, warnings, PredictedLoss::Nothing)
}

/// A plan that restores the records of the active region, or of the current shift, after a skipped step, a controller
/// or a manual edit left others.
pub fn plan_traffic_repair(service: &Service) -> Result<Plan, PlanError> {
    let target = if service.shares.is_empty() { service.active.to_string() } else { service.shares.to_string() };
    let (steps, _) = setup_steps(service, |record| {
        let action = dns::replace(record, service.current_answers(record)?);
        Ok(StepDraft::new(format!("point {} at {target} again", record.record), action))
    })?;
    finish(service, PlanKind::TrafficRepair, &service.active, steps, Vec::new(), PredictedLoss::Nothing)
}

/// The setup of the names that health checks move, and one `draft` for each other name. Also returns the warnings.
fn setup_steps(
    service: &Service,
    draft: impl Fn(&TrafficRecord) -> Result<StepDraft, String>,
) -> Result<(Vec<Step>, Vec<String>), PlanError> {
    let (manifest, active) = (&service.manifest, &service.active);
    if manifest.traffic.is_empty() {
        return Err(PlanError::NoTraffic { service: manifest.service.clone() });
    }
    let timeout = manifest.policy.traffic_timeout;
    let mut builder = Builder { manifest, from: active, to: active, target_is_new: false, steps: Vec::new() };
    let mut warnings = Vec::new();
    for provider in dns::providers(&manifest.traffic) {
        let setup = provider.set_up(&manifest.context(), active).map_err(invalid)?;
        for (id, StepDraft { title, action, undo }, after) in setup.steps {
            builder.push(id, title, active.clone(), action.into(), after, timeout, RETRY, undo.map(Into::into));
        }
        warnings.extend(setup.warnings);
    }
    let changing = manifest.traffic.iter().filter(|record| record.routing.changes_records());
    builder.add_dns_steps(changing, draft, &BTreeSet::new(), timeout)?;
    Ok((builder.steps, warnings))
}

impl<'m> Builder<'m> {
    /// Nothing is fenced for a move that no client would see.
    pub(super) fn preflight_dns(&mut self) -> Result<BTreeSet<StepId>, PlanError> {
        let (manifest, to) = (self.manifest, self.to);
        let preflight = |record: &TrafficRecord| dns::preflight(&manifest.context(), record, to);
        self.add_dns_steps(&manifest.traffic, preflight, &BTreeSet::new(), self.dns_preflight_timeout())
    }

    pub(super) fn dns_preflight_timeout(&self) -> Duration {
        self.manifest.policy.gate_timeout.min(PREFLIGHT_TIMEOUT)
    }

    /// Moves the names that clients share. Returns all traffic steps of the plan.
    pub(super) fn move_traffic(&mut self, after: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        self.point_at_target(self.manifest.shared_names(), after)?;
        Ok(self
            .steps
            .iter()
            .filter(|step| step.action.role() == StepRole::Traffic)
            .map(|step| step.id.clone())
            .collect())
    }

    /// Moves the names that answer with the address of the writer itself.
    pub(super) fn move_writer_names(&mut self, after: &BTreeSet<StepId>) -> Result<BTreeSet<StepId>, PlanError> {
        self.point_at_target(self.manifest.traffic.iter().filter(|record| record.tracks_writer), after)
    }

    fn point_at_target(
        &mut self,
        names: impl Iterator<Item = &'m TrafficRecord>,
        after: &BTreeSet<StepId>,
    ) -> Result<BTreeSet<StepId>, PlanError> {
        let (from, to) = (self.from, self.to);
        self.add_dns_steps(names, |record| dns::route_to(record, from, to), after, self.manifest.policy.traffic_timeout)
    }

    /// Adds one step in the target region for each name.
    pub(super) fn add_dns_steps(
        &mut self,
        names: impl IntoIterator<Item = &'m TrafficRecord>,
        draft: impl Fn(&TrafficRecord) -> Result<StepDraft, String>,
        after: &BTreeSet<StepId>,
        timeout: Duration,
    ) -> Result<BTreeSet<StepId>, PlanError> {
        let add = |record: &TrafficRecord| {
            self.add_step(&record.name, draft(record).map_err(invalid)?, self.to, after.clone(), timeout)
        };
        names.into_iter().map(add).collect()
    }
}

#[cfg(test)]
mod tests;
