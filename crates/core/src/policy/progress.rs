//! The progress of a run, and the operations that it still allows. These rules only read; [`crate::apply`] and the
//! controllers share them.

use self::fence::fences_source;
use crate::manifest::steps::ApprovalPrompt;
use crate::model::ids::StepId;
use crate::model::step_output::StepOutput;
use crate::plan::{Action, Direction, FINAL_COPY, PlanKind, Reversibility, Step, StepRole};
use crate::policy::safety;
use crate::state::alert::AlertKind;
use crate::state::run::{ExecutionState, OutcomeResult, Run, RunCause, RunState, Stall, StepExecution};
use crate::state::{ClusterState, Service};

pub mod approvals;
pub(crate) mod child_runs;
pub mod fence;
pub(crate) mod measured_loss;
mod preemption;
pub mod standby;
pub mod timing;
pub(crate) mod write_pause;

/// Whether a pending approval or a safety rule blocks the step.
pub(crate) fn is_gated(cluster: &ClusterState, run: &Run, step: &Step, direction: Direction) -> bool {
    direction == Direction::Forward
        && (run.awaits_promotion_approval(step) || safety::gate(cluster, run, step).is_some())
}

/// Forward: all of the step's predecessors are done. Undo: no forward intent is open, and all of its successors are
/// undone.
pub(crate) fn predecessors_settled(run: &Run, step: &Step, direction: Direction) -> bool {
    let finished = |state: &ExecutionState| matches!(state, ExecutionState::Done | ExecutionState::Skipped { .. });
    match direction {
        Direction::Forward => {
            step.after.iter().all(|id| run.steps.get(id).is_some_and(|work| finished(&work.forward.state)))
        }
        Direction::Undo if step.is_recheck(direction) => true,
        Direction::Undo => {
            let later = successors(run, &step.id);
            run.steps.get(&step.id).is_some_and(|work| work.forward.open_intent().is_none())
                && later.iter().chain(writer_transfers_before(run, step)).all(|id| {
                    run.steps.get(id).is_some_and(|work| {
                        work.forward.open_intent().is_none()
                            && work.undo.as_ref().is_none_or(|undo| finished(&undo.state))
                    })
                })
        }
    }
}

/// The managed switchovers that are reversed before the undo of `step` opens the old region: until then, the target has
/// the writer.
fn writer_transfers_before<'r>(run: &'r Run, step: &'r Step) -> impl Iterator<Item = &'r StepId> {
    let opens = !step.action.transfers_writer() && step.undo.as_ref().is_some_and(Action::enables_writes);
    let transfers = run.plan.steps.iter().filter(move |other| opens && other.action.transfers_writer());
    transfers.map(|transfer| &transfer.id).filter(|transfer| !successors(run, transfer).contains(&step.id))
}

/// All steps that wait for `id`, directly or not.
pub(crate) fn successors(run: &Run, id: &StepId) -> Vec<StepId> {
    let mut successors = vec![id.clone()];
    for step in &run.plan.steps {
        if step.after.iter().any(|before| successors.contains(before)) {
            successors.push(step.id.clone());
        }
    }
    successors.remove(0);
    successors
}

/// Whether `abort` is certain to be accepted for this blocked run, as far as the run itself shows.
pub(crate) fn can_abort(run: &Run) -> bool {
    let busy = run.open_intents().next().is_some();
    match (&run.rollback, one_way_step_taken(run).or_else(|| traffic_step_taken(run))) {
        (Some(_), _) => !busy,
        (None, Some(_)) => !busy && !has_essential_steps_left(run),
        (None, None) => true,
    }
}

/// The step after which an abort no longer rolls back. A failover with only hooks has no one-way step, but its undo would
/// send clients from a region that writes to one that has failed.
pub(crate) fn point_of_no_return(service: &Service, run: &Run) -> Option<String> {
    one_way_step_taken(run).or_else(|| traffic_step_taken(run).filter(|_| was_source_failing(service, run)))
}

/// A step of a failover that may have sent clients to a target whose hooks are unfenced.
fn traffic_step_taken(run: &Run) -> Option<String> {
    let is_taken = |step: &&Step| run.work(&step.id, Direction::Forward).is_some_and(may_have_been_applied);
    let mut taken = run.plan.steps.iter().filter(is_taken);
    let has_opened = taken.clone().any(|step| fence::unfences_target_hook(&run.plan, step));
    let traffic = taken.find(|step| step.action.role() == StepRole::Traffic)?;
    (run.plan.kind == PlanKind::Failover && has_opened).then(|| traffic.id.to_string())
}

/// Whether the old region failed before the run began, so that the run's fence is not the cause.
fn was_source_failing(service: &Service, run: &Run) -> bool {
    let mut alerts =
        AlertKind::REGION_DOWN.iter().chain([&AlertKind::Outage]).filter_map(|kind| service.alerts.get(kind));
    matches!(run.cause, RunCause::Automatic { .. })
        || alerts.any(|alert| alert.at <= run.started_at && alert.resolved_at.is_none_or(|end| end >= run.started_at))
}

/// Whether the target still lacks its writer, its traffic, or a resource that must be unfenced.
pub(crate) fn has_essential_steps_left(run: &Run) -> bool {
    run.plan.steps.iter().any(|step| {
        let essential = step.action.role().is_essential() || step.action.enables_writes();
        let state = run.steps.get(&step.id).map(|work| &work.forward.state);
        essential && !matches!(state, Some(ExecutionState::Done | ExecutionState::Skipped { .. }))
    })
}

/// Whether two people may skip the step. They cannot skip the steps that ensure one writer: the check of the replica,
/// the fence (which has its own data-loss approval), the grant and the promotion. Nor can they skip an approval step,
/// the move of a migration, the copy of a fenced region's last writes, or the purpose of a rebuild. Check this before
/// suggesting a skip.
pub fn can_be_skipped(run: &Run, id: &StepId) -> bool {
    // Without one of its steps, the result of a workflow would be untrue.
    if run.plan.workflow.is_some() {
        return false;
    }
    // In a fence run, people state that the resource to be fenced is gone.
    if run.retries_forever(Direction::Forward) {
        return run.plan.step(id).is_some();
    }
    let Some(step) = run.plan.step(id) else { return false };
    // In an aborted run, people state that the target, which does not answer, accepts no writes.
    if run.rollback.is_some() {
        let is_due =
            run.work(id, Direction::Undo).is_some_and(|work| matches!(work.state, ExecutionState::Failed { .. }));
        let reads_target = step.action.checks_replica() || fence::unfences_target_hook(&run.plan, step);
        return reads_target && is_due && !was_observed_promoted(run, id, Direction::Undo);
    }
    let keeps_one_writer = fences_source(&run.plan, step) || step.action.role().ensures_one_writer();
    let is_approval = matches!(step.action, Action::Approve { .. });
    let moves = matches!(step.action, Action::ChildRun { kind, .. } if kind.moves());
    let is_final_copy = id.as_str().strip_prefix(FINAL_COPY).is_some_and(|name| name.starts_with('-'));
    let is_final_copy = is_final_copy && run.plan.kind == PlanKind::Switchover;
    !(keeps_one_writer || is_approval || moves || is_final_copy || confirms_standby(run, step))
}

/// Whether the step shows that a rebuilt database replicates. Without it, the run would be done without a standby.
pub(crate) fn confirms_standby(run: &Run, step: &Step) -> bool {
    let action = &step.action;
    matches!(run.plan.kind, PlanKind::Rejoin | PlanKind::Reprotect)
        && (action.role() == StepRole::AwaitLag || action.properties().rebuild_awaits_replication)
}

/// Whether the step's last result showed that the target's database accepts writes.
pub fn was_observed_promoted(run: &Run, id: &StepId, direction: Direction) -> bool {
    let intents = run.work(id, direction).into_iter().flat_map(|work| work.intents.iter().rev());
    let last = intents.filter_map(|intent| intent.outcome.as_ref()).find(|last| last.result != OutcomeResult::Unknown);
    last.is_some_and(|last| StepOutput::parse(&last.read_back).standalone)
}

/// Why a step of a running run is stalled, so that two people need not wait for its timeout.
pub fn current_stall<'a>(run: &'a Run, id: &StepId) -> Option<&'a Stall> {
    let work = &run.steps.get(id)?.forward;
    work.stall.as_ref().filter(|_| run.state == RunState::Running && work.state == ExecutionState::Open)
}

/// A one-way step that is done or may have been sent, or the approval after which no rollback is possible.
pub(crate) fn one_way_step_taken(run: &Run) -> Option<String> {
    run.plan.steps.iter().find_map(|step| {
        let is_approval = matches!(step.action, Action::Approve { .. });
        if step.reversibility != Reversibility::OneWay || !(step.action.enables_writes() || is_approval) {
            return None;
        }
        let work = &run.steps.get(&step.id)?.forward;
        if is_approval {
            return (work.state == ExecutionState::Done).then(|| step.id.to_string());
        }
        may_have_been_applied(work).then(|| step.id.to_string())
    })
}

fn may_have_been_applied(work: &StepExecution) -> bool {
    work.intents.iter().any(|intent| {
        intent.outcome.as_ref().is_none_or(|outcome| match outcome.result {
            OutcomeResult::Done | OutcomeResult::Unknown => true,
            OutcomeResult::Refused { .. } => false,
        })
    })
}

/// The approval prompts that are due. They can be approved in any order.
pub fn pending_prompts(run: &Run) -> impl Iterator<Item = (&StepId, &ApprovalPrompt)> {
    due_steps(run).filter_map(|(step, _)| {
        let Action::Approve { question } = &step.action else { return None };
        Some((&step.id, question))
    })
}

/// The steps that are due and have not started.
pub(crate) fn due_steps(run: &Run) -> impl Iterator<Item = (&Step, &ExecutionState)> {
    let is_active = run.rollback.is_none() && !run.state.is_terminal();
    let steps = run.plan.steps.iter().filter(move |_| is_active);
    steps.filter_map(move |step| {
        let state = &run.work(&step.id, Direction::Forward)?.state;
        let is_waiting = matches!(state, ExecutionState::Waiting | ExecutionState::Backoff { .. });
        (is_waiting && predecessors_settled(run, step, Direction::Forward)).then_some((step, state))
    })
}
