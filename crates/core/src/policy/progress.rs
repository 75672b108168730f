//! How far a run has got, and what may still be done with it. These rules only read; [`crate::apply`] and the modules that
//! decide what is due ask the same ones.

use self::fence::closes_old_region;
use crate::manifest::steps::Question;
use crate::model::ids::StepId;
use crate::model::step_output::Findings;
use crate::plan::{Action, Direction, LAST_COPY, PlanKind, Reversibility, Role, Step};
use crate::policy::safety;
use crate::state::Fleet;
use crate::state::run::{OutcomeResult, Run, RunState, Stall, WorkState};

pub mod consent;
pub mod fence;
pub(crate) mod measured;
pub(crate) mod other_runs;
pub mod standby;
pub mod timing;
pub(crate) mod write_pause;
mod yields;

/// Does a person's approval that is still wanted, or a safety rule, hold the step back?
pub(crate) fn is_held_back(fleet: &Fleet, run: &Run, step: &Step, direction: Direction) -> bool {
    direction == Direction::Forward && (run.awaits_release(step) || safety::gate(fleet, run, step).is_some())
}

/// Forward: all of the step's predecessors are done. Undo: no forward intent is open, and all of its successors are
/// undone.
pub(crate) fn predecessors_settled(run: &Run, step: &Step, direction: Direction) -> bool {
    let finished = |state: &WorkState| matches!(state, WorkState::Done | WorkState::Skipped { .. });
    match direction {
        Direction::Forward => {
            step.after.iter().all(|id| run.steps.get(id).is_some_and(|work| finished(&work.forward.state)))
        }
        Direction::Undo if step.is_recheck(direction) => true,
        Direction::Undo => {
            let later = successors(run, &step.id);
            run.steps.get(&step.id).is_some_and(|work| work.forward.open_intent().is_none())
                && later.iter().all(|id| {
                    run.steps.get(id).is_some_and(|work| {
                        work.forward.open_intent().is_none()
                            && work.undo.as_ref().is_none_or(|undo| finished(&undo.state))
                    })
                })
        }
    }
}

/// All steps that wait for `id`, directly or not.
pub(crate) fn successors(run: &Run, id: &StepId) -> Vec<StepId> {
    let mut found = vec![id.clone()];
    for step in &run.plan.steps {
        if step.after.iter().any(|before| found.contains(before)) {
            found.push(step.id.clone());
        }
    }
    found.remove(0);
    found
}

/// Whether `abort` would be accepted for this held run, as far as the run itself shows.
pub(crate) fn abort_is_accepted(run: &Run) -> bool {
    let busy = run.open_intents().next().is_some();
    match (&run.unwind, one_way_step_taken(run)) {
        (Some(_), _) => !busy,
        (None, Some(_)) => !busy && !essential_left(run),
        (None, None) => true,
    }
}

/// Is a writer, a promotion or traffic still to be moved?
pub(crate) fn essential_left(run: &Run) -> bool {
    run.plan.steps.iter().any(|step| {
        let essential = step.action.role().is_essential();
        let state = run.steps.get(&step.id).map(|work| &work.forward.state);
        essential && !matches!(state, Some(WorkState::Done | WorkState::Skipped { .. }))
    })
}

/// Whether two people may skip the step. They cannot skip the steps that ensure one writer: the check of the replica,
/// the fence (which has its own consent), the grant and the promotion. Nor can they skip a question, the move of a
/// migration, the copy of a fenced region's last writes, or the purpose of a rebuild. Check this before suggesting a skip.
pub fn can_be_skipped(run: &Run, id: &StepId) -> bool {
    // Without one of its steps, the result of a workflow would be untrue.
    if run.plan.workflow.is_some() {
        return false;
    }
    // In a closing run, people state that the resource to be closed is gone.
    if run.is_endless(Direction::Forward) {
        return run.plan.step(id).is_some();
    }
    let Some(step) = run.plan.step(id) else { return false };
    // In an aborted run, people state that the target, which does not answer, accepts no writes.
    if run.unwind.is_some() {
        let is_due = run.work(id, Direction::Undo).is_some_and(|work| matches!(work.state, WorkState::Failed { .. }));
        let reads_target = step.action.checks_replica() || fence::opens_target_hook(&run.plan, step);
        return reads_target && is_due && !was_seen_promoted(run, id, Direction::Undo);
    }
    let keeps_one_writer = closes_old_region(&run.plan, step) || step.action.role().keeps_one_writer();
    let asks = matches!(step.action, Action::Approve { .. });
    let moves = matches!(step.action, Action::OtherRun { kind, .. } if kind.moves());
    let is_last = id.as_str().strip_prefix(LAST_COPY).is_some_and(|name| name.starts_with('-'));
    let is_last = is_last && run.plan.kind == PlanKind::Switchover;
    !(keeps_one_writer || asks || moves || is_last || shows_standby(run, step))
}

/// Whether the step shows that a rebuilt database replicates. Without it, the run would be done without a standby.
pub(crate) fn shows_standby(run: &Run, step: &Step) -> bool {
    let action = &step.action;
    matches!(run.plan.kind, PlanKind::Rejoin | PlanKind::Protect)
        && (action.role() == Role::AwaitLag || action.properties().rebuild_awaits_replication)
}

/// Whether the step's last result showed that the target's database accepts writes.
pub fn was_seen_promoted(run: &Run, id: &StepId, direction: Direction) -> bool {
    let intents = run.work(id, direction).into_iter().flat_map(|work| work.intents.iter().rev());
    let last = intents.filter_map(|intent| intent.outcome.as_ref()).find(|last| last.result != OutcomeResult::Unknown);
    last.is_some_and(|last| Findings::read(&last.read_back).standalone)
}

/// Why a step of a running run is stalled, so that two people need not wait for its timeout.
pub fn stalled<'a>(run: &'a Run, id: &StepId) -> Option<&'a Stall> {
    let work = &run.steps.get(id)?.forward;
    work.stall.as_ref().filter(|_| run.state == RunState::Running && work.state == WorkState::Open)
}

/// A one-way step that is done or may have been sent; or the answer after which nothing is taken back.
pub(crate) fn one_way_step_taken(run: &Run) -> Option<String> {
    run.plan.steps.iter().find_map(|step| {
        let is_answer = matches!(step.action, Action::Approve { .. });
        if step.reversibility != Reversibility::OneWay || !(step.action.lets_write() || is_answer) {
            return None;
        }
        let work = &run.steps.get(&step.id)?.forward;
        if is_answer {
            return (work.state == WorkState::Done).then(|| step.id.to_string());
        }
        let taken = work.intents.iter().any(|intent| {
            intent.outcome.as_ref().is_none_or(|outcome| match outcome.result {
                OutcomeResult::Done | OutcomeResult::Unknown => true,
                OutcomeResult::Refused { .. } => false,
            })
        });
        taken.then(|| step.id.to_string())
    })
}

/// The questions that are due. They can be answered in any order.
pub fn questions(run: &Run) -> impl Iterator<Item = (&StepId, &Question)> {
    due(run).filter_map(|(step, _)| {
        let Action::Approve { question } = &step.action else { return None };
        Some((&step.id, question))
    })
}

/// The steps that are due and have not started.
pub(crate) fn due(run: &Run) -> impl Iterator<Item = (&Step, &WorkState)> {
    let asks = run.unwind.is_none() && !run.state.is_terminal();
    let steps = run.plan.steps.iter().filter(move |_| asks);
    steps.filter_map(move |step| {
        let state = &run.work(&step.id, Direction::Forward)?.state;
        let waits = matches!(state, WorkState::Waiting | WorkState::Backoff { .. });
        (waits && predecessors_settled(run, step, Direction::Forward)).then_some((step, state))
    })
}
