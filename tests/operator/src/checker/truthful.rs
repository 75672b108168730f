//! Truthful: "no loss", "done" and "passed" are true in the world, lost writes are listed, and the report of a finished run
//! does not change.

use std::collections::BTreeMap;

use mesh_core::controller::drill::{DrillKind, DrillOutcome, DrillStage};
use mesh_core::controller::rollout::RolloutPhase;
use mesh_core::model::ids::RunId;
use mesh_core::plan::PlanKind;
use mesh_core::plan::workflow::Workflow;
use mesh_core::state::run::{ExecutionState, MeasuredLoss, Run, RunState};
use mesh_core::state::{ClusterState, Command, Entity, LostWrites};

use super::{ConditionTimer, Round, Violation, Violations};
use crate::setup::{FRONT, SOAK, region_of, service_id, service_of};
use crate::world::{Gate, SECOND, World, Writes};

/// The leader detects a change of a gate within this time, also after an election.
const GATE_DELAY: u64 = 15 * SECOND;

/// Lost writes are listed this long after their region is back.
const LISTED_WITHIN: u64 = 300 * SECOND;

#[derive(Default)]
pub struct Truthful {
    /// The writes of the old region when each move got its grant, and whether an outsider had reopened its fence.
    at_grant: BTreeMap<RunId, (Writes, bool)>,
    finished: BTreeMap<RunId, (&'static str, Option<MeasuredLoss>)>,
    /// Moves that lost writes: the run, its service, its old region, and since when that region answers.
    unlisted: Vec<(Option<RunId>, usize, usize, ConditionTimer)>,
    /// The time for which the gate has passed in the present stage of the rollout, and in the migration's watch.
    soaked: [u64; 3],
    watched: [u64; 3],
    /// When the last finished move changed the name.
    moved_at: [u64; 3],
    /// The drill began its failback before the old DNS answers had expired.
    returned_early: [bool; 3],
}

impl Truthful {
    pub fn record_commit(
        &mut self,
        command: &Command,
        touched: &[Entity],
        cluster: &ClusterState,
        world: &World,
        violations: &mut Violations,
    ) {
        let mut report = |text: &str| violations.extend([Violation::new("Truthful", text)]);
        match command {
            Command::Restored { .. } => *self = Self::default(),
            Command::Grant { run, .. } => {
                let from = region_of(&cluster.runs[run].plan.from);
                self.at_grant.insert(run.clone(), (world.stored(from), world.regions[from].manually_unfenced));
            }
            // A repeated request changes only the time of the mesh.
            Command::StartRun { plan, .. } if plan.is_rollout() && touched != [Entity::Mesh] => {
                self.soaked[service_of(&plan.service)] = 0;
            }
            Command::FinishWait { run, .. } if cluster.runs[run].plan.is_rollout() => {
                let soaked = std::mem::take(&mut self.soaked[service_of(&cluster.runs[run].plan.service)]);
                if soaked + GATE_DELAY < SOAK * SECOND {
                    report("a stage of a rollout passes, and its gate did not pass for the soak time");
                }
            }
            Command::FinishWait { run, step } if step.as_str() == "watch.checks" => {
                let watched = self.watched[service_of(&cluster.runs[run].plan.service)];
                if watched + GATE_DELAY < SOAK * SECOND {
                    report("the watch of a migration passes, and its gate did not pass for that time");
                }
            }
            Command::StartRun { plan, .. } if plan.kind == PlanKind::Switchover => {
                let service = service_of(&plan.service);
                let name = &world.applications[service].name;
                let returns = cluster.services[&plan.service]
                    .drills
                    .last()
                    .is_some_and(|drill| drill.ended.is_none() && drill.stage == DrillStage::Failback);
                self.returned_early[service] = returns && world.now < self.moved_at[service] + name.ttl * SECOND;
            }
            _ => {}
        }
        for entity in touched {
            let Entity::Run(id) = entity else { continue };
            let Some(run) = cluster.runs.get(id) else { continue };
            let now = (run.state.name(), run.measured_loss.clone());
            match self.finished.get(id) {
                Some(existing) if *existing == now => {}
                Some(_) => report(&format!("the report of a finished {} changes", run.plan.kind)),
                None if run.ended_at.is_some() => {
                    self.finished.insert(id.clone(), now);
                    self.check_finished(run, cluster, world).into_iter().for_each(&mut report);
                }
                None => {}
            }
        }
    }

    fn check_finished(&mut self, run: &Run, cluster: &ClusterState, world: &World) -> Option<&'static str> {
        let (plan, service) = (&run.plan, cluster.services.get(&run.plan.service)?);
        let index = service_of(&plan.service);
        if plan.kind.moves() {
            self.moved_at[index] = world.applications[index].name.changed_at;
        }
        if plan.procedure.as_deref() == Some("migration") {
            // If the service has returned since, two people can end the migration without its cleanup.
            let mut cleanup = run.steps.iter().filter(|(id, _)| id.as_str().starts_with("cleanup."));
            let has_cleaned_up = cleanup.any(|(_, step)| step.forward.state == ExecutionState::Done);
            let is_untrue = run.state == RunState::Done && has_cleaned_up && service.active != plan.to;
            return is_untrue.then_some("a migration is done, and the service has not moved");
        }
        if plan.workflow.as_ref().is_some_and(Workflow::is_planned_move) {
            let is_untrue = run.state == RunState::Done && service.active != plan.to;
            return is_untrue.then_some("a failback or a scheduled switchover is done, and the service has not moved");
        }
        let drill = service
            .drills
            .last()
            .filter(|drill| drill.kind == DrillKind::Switchover && drill.runs.last() == Some(&run.id));
        let has_passed =
            drill.and_then(|drill| drill.ended.as_ref()).is_some_and(|ended| ended.result == DrillOutcome::Passed);
        if has_passed && self.returned_early[index] {
            return Some("a drill passes, although it moved home before the TTL had expired");
        }
        let (at_grant, was_reopened) = self.at_grant.remove(&run.id)?;
        let missing = at_grant - world.stored(region_of(&plan.to)) - world.discarded;
        if index == FRONT || run.state != RunState::Done || missing.is_empty() {
            return None;
        }
        match run.measured_loss {
            // The report is about the writes up to the fence. Later ones must be listed, under any name.
            _ if was_reopened => {
                self.unlisted.push((None, index, region_of(&plan.from), ConditionTimer::default()));
                None
            }
            _ if plan.kind == PlanKind::Switchover => Some("a switchover is done, and its target lacks writes"),
            Some(MeasuredLoss::Nothing { .. } | MeasuredLoss::Bytes { lost: 0, .. }) => {
                Some("a failover reports no loss, and its target lacks writes")
            }
            _ => {
                self.unlisted.push((Some(run.id.clone()), index, region_of(&plan.from), ConditionTimer::default()));
                None
            }
        }
    }

    pub fn record_time(&mut self, elapsed: u64, cluster: &ClusterState, world: &World) {
        for (index, application) in world.applications.iter().enumerate() {
            let Some(service) = cluster.services.get(&service_id(index)) else { continue };
            let passed = if application.gate == Gate::Passes { elapsed } else { 0 };
            if service.rollout.as_ref().is_some_and(|rollout| rollout.phase != RolloutPhase::Shifting) {
                self.soaked[index] += passed;
            }
            let procedure = service.procedure.as_ref().map(|run| &cluster.runs[run]);
            let mut steps = procedure.into_iter().flat_map(|run| &run.steps);
            let has_moved = steps.any(|(id, step)| id.as_str() == "cutover.move" && step.forward.ended_at.is_some());
            self.watched[index] = if has_moved { self.watched[index] + passed } else { 0 };
        }
    }

    pub fn record_round(&mut self, round: &Round<'_>, violations: &mut Violations) {
        self.unlisted.retain_mut(|(run, service, region, since)| {
            let Some(service) = round.cluster.services.get(&service_id(*service)) else { return false };
            let database = &round.world.regions[*region].database;
            let is_reachable = round.has_agent[*region] && !database.stopped;
            let is_about =
                |lost: &LostWrites| run.as_ref().map_or(region_of(&lost.region) == *region, |run| lost.run == *run);
            let is_listed = service.lost_writes.iter().any(is_about);
            if !is_listed
                && since.update(is_reachable, round.world.now).is_some_and(|at| round.is_overdue(at, LISTED_WITHIN))
            {
                violations.insert(Violation::new("Truthful", "a failover lost writes, and they are not listed"));
            }
            !is_listed
        });
    }
}
