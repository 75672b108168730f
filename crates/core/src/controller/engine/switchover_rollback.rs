//! A switchover that does not complete in time returns the writer to the old region. This needs no person, because
//! everything before the promotion can be undone.

use crate::model::ids::StepId;
use crate::model::time::Timestamp;
use crate::plan::{Action, PlanKind};
use crate::planner::rollback_timeout;
use crate::policy::progress::fence::fences_source;
use crate::policy::progress::one_way_step_taken;
use crate::policy::progress::standby::was_promoted_manually;
use crate::state::Command;
use crate::state::run::{BY_MESH, RequiredAction, Run, RunState};

/// Whether the mesh may abort the run automatically, so that the old region continues to serve.
pub fn is_allowed(run: &Run) -> bool {
    let is_in_progress = matches!(run.state, RunState::Running | RunState::Blocked { .. });
    let is_before_move = run.rollback.is_none() && !run.has_moved();
    let is_reversible = one_way_step_taken(run).is_none() && !has_other_writer(run);
    run.plan.kind == PlanKind::Switchover && is_in_progress && is_before_move && is_reversible
}

/// Whether somebody has promoted the target after the run began to fence the old region. That region must stay fenced.
pub(crate) fn has_other_writer(run: &Run) -> bool {
    let mut fence_steps = run.plan.steps.iter().filter(|step| fences_source(&run.plan, step));
    let has_started =
        fence_steps.any(|step| run.steps.get(&step.id).is_some_and(|work| !work.forward.intents.is_empty()));
    has_started && was_promoted_manually(run)
}

/// When the old region is unfenced, if nothing is promoted by then.
pub fn deadline(run: &Run) -> Option<Timestamp> {
    let fence_steps = run.plan.steps.iter().filter(|step| fences_source(&run.plan, step));
    let started_at = fence_steps.filter_map(|step| run.steps.get(&step.id)?.forward.first_attempt_at()).min()?;
    Some(started_at.plus(rollback_timeout(&run.plan)?)).filter(|_| is_allowed(run))
}

/// The abort that is due, if any. A blocked run is aborted at once, since it would keep the writer fenced until a
/// person acts.
pub fn due(run: &Run, now: Timestamp) -> Option<Command> {
    if !is_allowed(run) || run.paused.is_some() {
        return None;
    }
    let reason = match &run.state {
        // The service has moved; only the notification failed.
        RunState::Blocked { need: RequiredAction::Decision { step }, .. } if is_notification(run, step) => return None,
        // Nothing is fenced yet.
        RunState::Blocked { need: RequiredAction::Discard { .. }, .. } => return None,
        RunState::Blocked { reason, .. } => reason.clone(),
        RunState::Running
        | RunState::RollingBack
        | RunState::Done
        | RunState::Compensated
        | RunState::Refused { .. } => {
            deadline(run).filter(|at| *at <= now)?;
            format!("{} has not taken over in time", run.plan.to)
        }
    };
    Some(Command::Abort { run: run.id.clone(), by: BY_MESH.to_owned(), reason })
}

fn is_notification(run: &Run, step: &StepId) -> bool {
    run.plan.step(step).is_some_and(|step| matches!(step.action, Action::SnsNotify { .. }))
}
