//! The plans of rollouts, drills, scheduled switchovers and failbacks. Each is a sequence of steps.

use std::time::Duration;

use super::custom::coordinator_step;
use super::{PlanError, finish, invalid, move_builder};
use crate::manifest::drills::DrillKind;
use crate::model::ids::RegionId;
use crate::model::time::Timestamp;
use crate::plan::shift::{self, Shares};
use crate::plan::workflow::{FAILBACK, MOVE, PREFLIGHT, REPROTECT_SOURCE, REPROTECT_TARGET, SOAK, Workflow};
use crate::plan::{Action, Plan, PlanKind, PredictedLoss, Reversibility, Step};
use crate::policy::progress::timing;
use crate::state::rollout::stage_shares;
use crate::state::{Service, has_databases};

/// `to` is the target of a drill or of a scheduled switchover. The manifest determines that of the others.
pub fn plan_workflow(service: &Service, workflow: &Workflow, to: Option<&RegionId>) -> Result<Plan, PlanError> {
    let mut sequence = Sequence { service, steps: Vec::new() };
    let to = match workflow {
        Workflow::Rollout { name } => sequence.rollout(name)?,
        Workflow::Drill { kind, .. } => {
            let to = target(service, to)?;
            sequence.drill(*kind, to)?;
            to
        }
        Workflow::ScheduledSwitchover { at } => {
            let to = target(service, to)?;
            sequence.switchover(MOVE, to, Some(*at))?;
            to
        }
        Workflow::Failback { at, .. } => {
            let to = target(service, service.manifest.primary())?;
            sequence.reprotect(REPROTECT_TARGET, to)?;
            sequence.switchover(MOVE, to, *at)?;
            to
        }
    };
    let plan = finish(service, PlanKind::Procedure, to, sequence.steps, Vec::new(), PredictedLoss::Nothing)?;
    Ok(Plan { procedure: Some(workflow.name().to_owned()), workflow: Some(workflow.clone()), ..plan })
}

fn target<'s>(service: &'s Service, to: Option<&'s RegionId>) -> Result<&'s RegionId, PlanError> {
    let manifest = &service.manifest;
    let ambiguous = || invalid(format!("{} has several other regions: name one with `--to`", manifest.service));
    let to = to.or_else(|| manifest.sole_other_region(&service.active)).ok_or_else(ambiguous)?;
    move_builder(service, to).map(|_| to)
}

struct Sequence<'s> {
    service: &'s Service,
    steps: Vec<Step>,
}

impl<'s> Sequence<'s> {
    /// Returns the region that gets the traffic.
    fn rollout(&mut self, name: &str) -> Result<&'s RegionId, PlanError> {
        let Service { manifest, active, .. } = self.service;
        let (id, before) = (&manifest.service, self.service.current_shares());
        let rollout = manifest.rollout(name).and_then(|spec| Some((spec, manifest.region_of(&spec.to)?)));
        let (spec, to) = rollout.ok_or_else(|| invalid(format!("the manifest of {id} has no rollout {name:?}")))?;
        if before.sole_destination() == Some(spec.to.as_str()) {
            return Err(invalid(format!("all traffic of {id} goes to {} already: nothing to do", spec.to)));
        }
        if before.weights().keys().filter(|destination| **destination != spec.to).count() > 1 {
            return Err(invalid(format!(
                "the traffic of {id} goes to {before}, and a rollout can start from one destination only: send all \
                 traffic to one region first, with `meshctl traffic shift {id} {active}=100`"
            )));
        }
        let shift = |to: &RegionId, shares: Shares| Action::ChildRun { kind: PlanKind::Shift, to: to.clone(), shares };
        for (number, stage) in (1_u32..).zip(&spec.steps) {
            let shares = stage_shares(&before, &spec.to, stage.percent);
            shift::check(manifest, active, &shares).map_err(invalid)?;
            self.push(&format!("shift-{number}"), format!("shift the traffic to {shares}"), to, shift(to, shares))?;
            let soak = Action::Wait { duration: stage.soak, gates: spec.gates.clone() };
            self.push(&format!("soak-{number}"), format!("soak at {} %", stage.percent), to, soak)?;
        }
        // One shift undoes all stages.
        if let Some(first) = self.steps.first_mut() {
            (first.reversibility, first.undo) = (Reversibility::Reversible, Some(shift(active, before)));
        }
        Ok(to)
    }

    fn drill(&mut self, kind: DrillKind, to: &RegionId) -> Result<(), PlanError> {
        if kind == DrillKind::Preflight {
            return self.push(PREFLIGHT, format!("check whether a failover to {to} could run"), to, Action::Preflight);
        }
        let Service { manifest, active, .. } = self.service;
        let (id, soak) = (&manifest.service, timing::drill_soak(manifest, to));
        if soak.gates.is_empty() {
            return Err(invalid(format!(
                "no check of {id} covers {to}, so a drill could not show that it works there: add one under `checks`, \
                 or run `meshctl drill {id} --preflight`"
            )));
        }
        self.switchover(MOVE, to, None)?;
        self.reprotect(REPROTECT_SOURCE, active)?;
        let title = format!("wait until the checks of {to} have passed for the TTL and `drills.duration`");
        self.push(SOAK, title, to, Action::Wait { duration: soak.duration, gates: soak.gates })?;
        self.switchover(FAILBACK, active, None)?;
        self.reprotect(REPROTECT_TARGET, to)
    }

    fn switchover(&mut self, id: &str, to: &RegionId, at: Option<Timestamp>) -> Result<(), PlanError> {
        let time = at.map(|at| format!(" at {at}")).unwrap_or_default();
        self.push(id, format!("switch over to {to}{time}"), to, Action::child_run(PlanKind::Switchover, to))
    }

    fn reprotect(&mut self, id: &str, region: &RegionId) -> Result<(), PlanError> {
        if !has_databases(self.service) {
            return Ok(());
        }
        self.push(id, format!("make {region} a standby"), region, Action::child_run(PlanKind::Reprotect, region))
    }

    fn push(&mut self, id: &str, title: String, region: &RegionId, action: Action) -> Result<(), PlanError> {
        let after = self.steps.last().map(|last| last.id.clone()).into_iter().collect();
        self.steps.push(coordinator_step(id, title, region, action, Duration::ZERO, after)?);
        Ok(())
    }
}
