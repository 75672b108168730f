//! A migration: a procedure that takes weeks and has the service's own switchover as one step.
//!
//! Its steps are named after their phases, `build.network`: [`crate::policy::migration`] reads a run by them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::copies::{copy, periodic_copy};
use super::custom::{PlanRegions, coordinator_step, format_duration, procedure_step};
use super::{PlanError, finish, invalid, move_builder, plan_switchover};
use crate::manifest::migration::Migration;
use crate::manifest::steps::{ApprovalPrompt, ProcedureStep};
use crate::manifest::{Manifest, RecordData, promotes};
use crate::model::ids::{RegionId, StepId};
use crate::plan::{Action, MIGRATION, Plan, PlanKind, PredictedLoss, Reversibility, STEPS_MAX, Step};
use crate::policy::migration::{BUILD, CLEANUP, CUTOVER, FINISH, MOVE};
use crate::state::Service;

/// Removing a region needs two people.
const FINISH_APPROVALS: u32 = 2;
/// Clients may take this long to follow a cutover.
const TTL_MAX_SECONDS: u32 = 60;
const PREPARE: &str = "prepare";

pub fn plan_migration(service: &Service, to: &RegionId) -> Result<Plan, PlanError> {
    let (manifest, from) = (&service.manifest, &service.active);
    if manifest.migration.is_none() {
        return Err(PlanError::NoMigration { service: manifest.service.clone() });
    }
    move_builder(service, to)?;
    if manifest.primary() != Some(from) {
        let reason = format!("{from} is not the primary region: write `{from}: primary` in the manifest, and apply it");
        return Err(PlanError::Invalid { reason });
    }
    // A switchover that cannot be planned now would also fail in two weeks.
    plan_switchover(service, to)?;
    let steps = migration_steps(manifest, from, to)?;
    let mut plan = finish(service, PlanKind::Procedure, to, steps, warnings(manifest, from), PredictedLoss::Nothing)?;
    plan.procedure = Some(MIGRATION.to_owned());
    Ok(plan)
}

/// Why the migration to some region cannot be planned. This is checked when the manifest is applied, not weeks later.
pub fn migration_error(manifest: &Manifest) -> Option<String> {
    let from = manifest.primary()?;
    let others = manifest.regions.keys().filter(|region| *region != from);
    others.into_iter().find_map(|to| match migration_steps(manifest, from, to) {
        Ok(steps) if steps.len() > STEPS_MAX => Some(format!(
            "it has {} steps, at most {STEPS_MAX} are allowed: put several commands into a script",
            steps.len()
        )),
        Ok(_) => None,
        Err(PlanError::Invalid { reason }) => Some(reason),
        Err(error) => Some(error.to_string()),
    })
}

/// None if the manifest has no migration.
pub(super) fn migration_steps(manifest: &Manifest, from: &RegionId, to: &RegionId) -> Result<Vec<Step>, PlanError> {
    let Some(migration) = &manifest.migration else { return Ok(Vec::new()) };
    let regions = PlanRegions { source: from, target: Some(to) };
    let mut phases = Phases { regions, saved: BTreeMap::new(), steps: Vec::new() };
    let prepared = phases.add_parallel(PREPARE, &migration.prepare)?;
    let settled = if manifest.traffic.is_empty() {
        prepared.clone()
    } else {
        phases.lower_ttl(&prepared, from, migration.ttl_lead_time)?
    };
    let built = phases.add_sequential(BUILD, &migration.build, prepared)?;
    let copied = phases.copy(manifest, (from, to), built)?;
    let mut ready = phases.add_sequential("test", &migration.test, copied)?;
    ready.extend(settled);
    let moved = phases.cut_over(manifest, migration, ready, from, to)?;
    let ended = phases.watch(manifest, migration, &moved, from, to)?;
    phases.add_sequential(CLEANUP, &migration.cleanup, ended)?;
    Ok(phases.steps)
}

struct Phases<'a> {
    regions: PlanRegions<'a>,
    saved: BTreeMap<String, StepId>,
    steps: Vec<Step>,
}

impl Phases<'_> {
    fn push(&mut self, step: Step) -> StepId {
        let id = step.id.clone();
        self.steps.push(step);
        id
    }

    fn add_custom(&mut self, phase: &str, spec: &ProcedureStep, after: BTreeSet<StepId>) -> Result<StepId, PlanError> {
        let mut step = procedure_step(&format!("{phase}.{}", spec.name), spec, self.regions, &self.saved, after)?;
        // Gates check the region of their step. From the start of the build, that is the new region.
        let has_gates = matches!(&step.action, Action::Wait { gates, .. } if !gates.is_empty());
        if let Some(target) = self.regions.target.filter(|_| has_gates && phase != PREPARE) {
            step.region = target.clone();
        }
        Ok(self.push(step))
    }

    /// No step of the list can use what another one saves.
    fn add_parallel(&mut self, phase: &str, specs: &[ProcedureStep]) -> Result<BTreeSet<StepId>, PlanError> {
        let mut saved = Vec::new();
        let mut done = BTreeSet::new();
        for spec in specs {
            let id = self.add_custom(phase, spec, BTreeSet::new())?;
            saved.extend(spec.task().and_then(|task| task.save.clone()).map(|name| (name, id.clone())));
            done.insert(id);
        }
        self.saved.extend(saved);
        Ok(done)
    }

    /// The steps that the next phase waits for.
    fn add_sequential(
        &mut self,
        phase: &str,
        specs: &[ProcedureStep],
        mut after: BTreeSet<StepId>,
    ) -> Result<BTreeSet<StepId>, PlanError> {
        for spec in specs {
            let id = self.add_custom(phase, spec, after)?;
            if let Some(name) = spec.task().and_then(|task| task.save.clone()) {
                self.saved.insert(name, id.clone());
            }
            after = BTreeSet::from([id]);
        }
        Ok(after)
    }

    fn copy(
        &mut self,
        manifest: &Manifest,
        regions: (&RegionId, &RegionId),
        after: BTreeSet<StepId>,
    ) -> Result<BTreeSet<StepId>, PlanError> {
        let mut done = BTreeSet::new();
        let cutover = StepId::new(CUTOVER).map_err(invalid)?;
        for data in manifest.data_copies() {
            let step = copy(&format!("copy.{}", data.name), data, manifest, regions, data.timeout, after.clone())?;
            let copied = BTreeSet::from([self.push(step)]);
            let name = format!("copy.again-{}", data.name);
            self.push(periodic_copy(&name, data, manifest, regions, copied.clone(), &cutover)?);
            done.extend(copied);
        }
        Ok(if done.is_empty() { after } else { done })
    }

    /// The records get the TTLs of the manifest, long enough before the cutover that no resolver has an older answer.
    fn lower_ttl(
        &mut self,
        after: &BTreeSet<StepId>,
        from: &RegionId,
        lead_time: Duration,
    ) -> Result<BTreeSet<StepId>, PlanError> {
        let title = "set the DNS records to the TTLs of the manifest".to_owned();
        let action = Action::child_run(PlanKind::TrafficRepair, from);
        let set = self.push(coordinator_step("ttl.records", title, from, action, Duration::ZERO, after.clone())?);
        let title = format!("wait {}, until the old TTLs expire", format_duration(lead_time));
        let action = Action::Wait { duration: lead_time, gates: Vec::new() };
        let wait = coordinator_step("ttl.wait", title, from, action, lead_time, BTreeSet::from([set]))?;
        Ok(BTreeSet::from([self.push(wait)]))
    }

    fn cut_over(
        &mut self,
        manifest: &Manifest,
        migration: &Migration,
        ready: BTreeSet<StepId>,
        from: &RegionId,
        to: &RegionId,
    ) -> Result<BTreeSet<StepId>, PlanError> {
        let text = format!("{to} is ready: move {} there now", manifest.service);
        let prompt = ApprovalPrompt { by: migration.approvers.clone(), ..ApprovalPrompt::new(text) };
        let title = format!("ask {} whether to move now", prompt.describe_approvers());
        let approval =
            coordinator_step(CUTOVER, title, from, Action::Approve { question: prompt }, Duration::ZERO, ready)?;
        let approval = self.push(approval);
        let title = format!("switch over from {from} to {to}, in a run of its own");
        let move_to = |region: &RegionId| Action::child_run(PlanKind::Switchover, region);
        let step = coordinator_step(MOVE, title, to, move_to(to), Duration::ZERO, BTreeSet::from([approval]))?;
        let step = Step { reversibility: Reversibility::Reversible, undo: Some(move_to(from)), ..step };
        Ok(BTreeSet::from([self.push(step)]))
    }

    /// The service can return to the old region until two people release it.
    fn watch(
        &mut self,
        manifest: &Manifest,
        migration: &Migration,
        moved: &BTreeSet<StepId>,
        from: &RegionId,
        to: &RegionId,
    ) -> Result<BTreeSet<StepId>, PlanError> {
        let mut prerequisites = BTreeSet::new();
        if promotes(manifest) {
            let title = format!("make the databases of {from} replicas again, in a run of its own");
            let action = Action::child_run(PlanKind::Reprotect, from);
            let step = coordinator_step("watch.way-back", title, from, action.clone(), Duration::ZERO, moved.clone())?;
            // A rollback needs this step first, whether or not it was done by then.
            let step = Step { reversibility: Reversibility::Reversible, undo: Some(action), ..step };
            prerequisites.insert(self.push(step));
        }
        let passes = match migration.gates.is_empty() {
            true => String::new(),
            false => format!(", in which {} must pass", migration.gates.join(", ")),
        };
        let title = format!("watch {to} for {}{passes}", format_duration(migration.watch));
        let action = Action::Wait { duration: migration.watch, gates: migration.gates.clone() };
        let watched = coordinator_step("watch.checks", title, to, action, migration.watch, moved.clone())?;
        prerequisites.insert(self.push(watched));
        let title = format!("keep {from} as it is for {}", format_duration(migration.retain_source));
        let action = Action::Wait { duration: migration.retain_source, gates: Vec::new() };
        let kept =
            coordinator_step("finish.retain-source", title, from, action, migration.retain_source, moved.clone())?;
        prerequisites.insert(self.push(kept));
        let finish = StepId::new(FINISH).map_err(invalid)?;
        let mut final_steps = BTreeSet::new();
        for data in migration.data.iter().filter(|data| data.reverse_copy.is_some()) {
            let name = format!("watch.back-{}", data.name);
            final_steps.insert(self.push(periodic_copy(&name, data, manifest, (to, from), moved.clone(), &finish)?));
        }
        let text = format!("{from} is no longer needed. After this, {} cannot go back", manifest.service);
        let prompt =
            ApprovalPrompt { by: migration.approvers.clone(), people: FINISH_APPROVALS, ..ApprovalPrompt::new(text) };
        let title = format!("ask {} whether {from} can be removed", prompt.describe_approvers());
        let ended =
            coordinator_step(FINISH, title, to, Action::Approve { question: prompt }, Duration::ZERO, prerequisites)?;
        // Nothing is removed while a copy is running.
        final_steps.insert(self.push(Step { reversibility: Reversibility::OneWay, ..ended }));
        Ok(final_steps)
    }
}

/// Warnings that matter weeks before the cutover.
fn warnings(manifest: &Manifest, from: &RegionId) -> Vec<String> {
    let slow = manifest.traffic.iter().filter(|record| {
        let mut sets = record.active.get(from).into_iter().flatten();
        sets.any(|set| matches!(&set.data, RecordData::Values { ttl_seconds, .. } if *ttl_seconds > TTL_MAX_SECONDS))
    });
    let slow = slow.map(|record| {
        format!(
            "{} has a TTL of more than {TTL_MAX_SECONDS} s in the manifest, and clients follow the cutover only after \
             that time. Set `ttl: {TTL_MAX_SECONDS}s`",
            record.record
        )
    });
    slow.collect()
}

#[cfg(test)]
mod tests;
