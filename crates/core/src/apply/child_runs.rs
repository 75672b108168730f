//! Steps that are runs of their own, such as the switchover of a migration.
//!
//! The state of such a step is derived from the service's runs: the step adopts the next run of its kind and target,
//! whether the leader or a person started it, and ends with that run. So a new leader starts nothing twice.

use std::collections::BTreeSet;

use super::runs::log_event;
use super::{conflict, precondition};
use crate::model::ids::{RunId, ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, Plan, PlanKind, STEPS_MAX};
use crate::policy::progress::child_runs::{ChildRunStep, child_run_steps};
use crate::policy::progress::timing;
use crate::state::run::{BY_MESH, ExecutionState, Run, RunState};
use crate::state::{ClusterState, Entity, Refusal, Service, drill};

/// Runs that one step remembers: enough to see what happened last.
const RUNS_KEPT: usize = 8;

/// A change in the run that a step follows.
enum ChildRunEvent {
    Started(RunId),
    /// The run would have nothing to do.
    Unneeded,
    Done,
    Failed(String),
    /// A person has aborted the run, and the workflow ends with it.
    Cancelled(String),
}

/// Whether the run would have nothing to do: the active region needs neither a switchover nor to become a replica.
fn is_satisfied(service: &Service, procedure: &Run, child: &ChildRunStep<'_>) -> bool {
    // Shares are stored when a shift is done. One that ended earlier may still have written the records.
    let may_differ = child.direction == Direction::Undo && procedure.started_runs().next().is_some();
    matches!(child.kind, PlanKind::Switchover | PlanKind::Reprotect) && service.active == *child.to
        || child.kind == PlanKind::Shift && !may_differ && service.current_shares() == *child.shares
}

/// Whether a step of the procedure would adopt a run of this plan.
pub(super) fn awaits(procedure: &Run, plan: &Plan, now: Timestamp) -> bool {
    child_run_steps(procedure)
        .any(|it| *it.state != ExecutionState::Open && it.matches(plan) && !timing::is_early(procedure, it.step, now))
}

/// The consequence for the procedure of a run that has ended without success.
fn after_failure(procedure: &Run, run: &Run) -> ChildRunEvent {
    let (outcome, reason) = drill::failure_outcome(run);
    let is_cancelled = match &procedure.plan.workflow {
        Some(workflow) if workflow.is_planned_move() => {
            run.rollback.as_ref().is_none_or(|rollback| rollback.by != BY_MESH)
        }
        Some(_) | None => procedure.plan.is_drill() && outcome == drill::DrillOutcome::EndedEarly,
    };
    if is_cancelled { ChildRunEvent::Cancelled(reason) } else { ChildRunEvent::Failed(reason) }
}

/// The steps of an aborted run that are runs of their own and have started. A step that prepares the way back is
/// included if the move before it has started.
pub(super) fn started_steps(run: &Run) -> BTreeSet<StepId> {
    let has_started = |id: &StepId| {
        let is_child_run = run.plan.step(id).is_some_and(|step| matches!(step.action, Action::ChildRun { .. }));
        let work = run.work(id, Direction::Forward).filter(|_| is_child_run);
        work.is_some_and(|work| !work.runs.is_empty() || work.state == ExecutionState::Done)
    };
    let children = run.plan.steps.iter().filter(|step| matches!(step.action, Action::ChildRun { .. }));
    children
        .filter(|step| has_started(&step.id) || step.after.iter().any(has_started))
        .map(|step| step.id.clone())
        .collect()
}

impl ClusterState {
    /// Invariant HumanWins: a person may have paused or aborted the procedure since the leader proposed its run.
    pub(super) fn check_parent(&self, parent: Option<&RunId>, plan: &Plan) -> Result<(), Refusal> {
        let Some(id) = parent else { return Ok(()) };
        let waits = |run: &&Run| !run.state.is_terminal() && child_run_steps(run).any(|step| step.matches(plan));
        let Some(run) = self.runs.get(id).filter(waits) else {
            return Err(conflict(format!("run {id} no longer waits for this {}", plan.kind)));
        };
        self.halt_reason(run, self.now).map_or(Ok(()), |why| Err(precondition(why)))
    }

    /// Whether a procedure of the service waits for this run. If so, the run does not block it.
    pub(super) fn is_awaited(&self, plan: &Plan) -> bool {
        let procedure = self.services.get(&plan.service).and_then(|service| self.runs.get(service.procedure.as_ref()?));
        procedure.is_some_and(|run| awaits(run, plan, self.now))
    }

    /// The run that a step of this procedure waits for, if it moves the service.
    pub(super) fn child_move(&self, procedure: &RunId) -> Option<RunId> {
        let run = self.runs.get(procedure)?;
        let children =
            child_run_steps(run).filter(|child| *child.state == ExecutionState::Open).filter_map(|child| child.run);
        let moves = |id: &&RunId| {
            self.runs
                .get(*id)
                .is_some_and(|other| other.plan.kind.moves() && !other.state.is_terminal() && !other.has_moved())
        };
        children.into_iter().find(moves).cloned()
    }

    /// Brings the steps of the service's procedures up to date with the service's other runs.
    pub(super) fn sync_child_runs(&mut self, service: &ServiceId) -> Vec<Entity> {
        let mut touched = Vec::new();
        // Each round settles a step.
        for _ in 0..STEPS_MAX {
            let Some((procedure, step, direction, event)) = self.next_child_run_event(service) else { break };
            touched.extend(self.apply_child_run_event(&procedure, &step, direction, event));
        }
        touched
    }

    fn next_child_run_event(&self, id: &ServiceId) -> Option<(RunId, StepId, Direction, ChildRunEvent)> {
        let service = self.services.get(id)?;
        let procedures = service.procedure.iter().chain(&service.workflows).filter_map(|run| self.runs.get(run));
        procedures.filter(|run| !run.state.is_terminal()).find_map(|procedure| {
            child_run_steps(procedure).find_map(|child| {
                let event = self.child_run_event(service, procedure, &child)?;
                Some((procedure.id.clone(), child.step.clone(), child.direction, event))
            })
        })
    }

    fn child_run_event(&self, service: &Service, procedure: &Run, child: &ChildRunStep<'_>) -> Option<ChildRunEvent> {
        // A drill passes only if each of its runs was executed to its end, including the drain of clients.
        let is_drill = procedure.plan.is_drill();
        if *child.state != ExecutionState::Open {
            return match self.mutating_run(service) {
                _ if timing::is_early(procedure, child.step, self.now) => None,
                Some(run) => {
                    (child.matches(&run.plan) && run.rollback.is_none()).then(|| ChildRunEvent::Started(run.id.clone()))
                }
                None => (!is_drill && is_satisfied(service, procedure, child)).then_some(ChildRunEvent::Unneeded),
            };
        }
        let Some(run) = child.run.and_then(|run| self.runs.get(run)) else {
            return Some(ChildRunEvent::Failed("its run is no longer known".to_owned()));
        };
        match &run.state {
            RunState::Done => Some(ChildRunEvent::Done),
            RunState::Running if run.has_moved() && !is_drill => Some(ChildRunEvent::Done),
            RunState::Compensated | RunState::Refused { .. } => Some(after_failure(procedure, run)),
            RunState::Running | RunState::RollingBack | RunState::Blocked { .. } => None,
        }
    }

    fn apply_child_run_event(
        &mut self,
        procedure: &RunId,
        step: &StepId,
        direction: Direction,
        event: ChildRunEvent,
    ) -> Vec<Entity> {
        let now = self.now;
        let Some(run) = self.runs.get_mut(procedure) else { return Vec::new() };
        let Ok(work) = super::steps::work_mut(run, step, direction) else { return Vec::new() };
        let text = match event {
            ChildRunEvent::Cancelled(reason) => return self.end_workflow(procedure, &reason),
            ChildRunEvent::Started(other) => {
                work.started_at = Some(now);
                work.state = ExecutionState::Open;
                let text = format!("started as run {other}");
                work.runs.push(other);
                let older = work.runs.len().saturating_sub(RUNS_KEPT);
                work.runs.drain(..older);
                text
            }
            ChildRunEvent::Unneeded => {
                work.state = ExecutionState::Done;
                "its run would have nothing to do".to_owned()
            }
            ChildRunEvent::Done => {
                work.state = ExecutionState::Done;
                "its run is done".to_owned()
            }
            ChildRunEvent::Failed(reason) => {
                work.state = ExecutionState::Failed { reason: reason.clone() };
                format!("failed: {reason}")
            }
        };
        work.ended_at = work.state.is_settled().then_some(now);
        log_event(run, now, Some(step.clone()), text);
        self.advance_run(procedure)
    }
}
