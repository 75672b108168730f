//! A switchover that does not complete in time returns the writer to the old region. This needs no person, because
//! everything before the promotion can be undone.

use crate::model::ids::StepId;
use crate::model::time::Timestamp;
use crate::plan::{Action, PlanKind};
use crate::planner::reopens_within;
use crate::policy::progress::fence::closes_old_region;
use crate::policy::progress::one_way_step_taken;
use crate::policy::progress::standby::was_promoted_by_hand;
use crate::state::Command;
use crate::state::run::{BY_MESH, Need, Run, RunState};

/// Whether the mesh may abort the run automatically, so that the old region continues to serve.
pub fn may(run: &Run) -> bool {
    let is_going = matches!(run.state, RunState::Running | RunState::Held { .. });
    let is_ahead = run.unwind.is_none() && !run.has_moved();
    let is_reversible = one_way_step_taken(run).is_none() && !has_other_writer(run);
    run.plan.kind == PlanKind::Switchover && is_going && is_ahead && is_reversible
}

/// Whether somebody has promoted the target after the run began to fence the old region. That region must stay fenced.
pub(crate) fn has_other_writer(run: &Run) -> bool {
    let mut closing = run.plan.steps.iter().filter(|step| closes_old_region(&run.plan, step));
    let has_begun = closing.any(|step| run.steps.get(&step.id).is_some_and(|work| !work.forward.intents.is_empty()));
    has_begun && was_promoted_by_hand(run)
}

/// When the old region is opened again, if nothing is promoted by then.
pub fn at(run: &Run) -> Option<Timestamp> {
    let closing = run.plan.steps.iter().filter(|step| closes_old_region(&run.plan, step));
    let begun = closing.filter_map(|step| run.steps.get(&step.id)?.forward.first_attempt_at()).min()?;
    Some(begun.plus(reopens_within(&run.plan)?)).filter(|_| may(run))
}

/// The abort that is due, if any. A held run is aborted at once, since it would keep the writer closed until a person
/// acts.
pub fn due(run: &Run, now: Timestamp) -> Option<Command> {
    if !may(run) || run.paused.is_some() {
        return None;
    }
    let reason = match &run.state {
        // The service has moved; only the notification failed.
        RunState::Held { need: Need::Decision { step }, .. } if is_notice(run, step) => return None,
        // Nothing is fenced yet.
        RunState::Held { need: Need::Discard { .. }, .. } => return None,
        RunState::Held { reason, .. } => reason.clone(),
        RunState::Running | RunState::Unwinding | RunState::Done | RunState::Compensated | RunState::Refused { .. } => {
            at(run).filter(|at| *at <= now)?;
            format!("{} has not taken over in time", run.plan.to)
        }
    };
    Some(Command::Abort { run: run.id.clone(), by: BY_MESH.to_owned(), reason })
}

fn is_notice(run: &Run, step: &StepId) -> bool {
    run.plan.step(step).is_some_and(|step| matches!(step.action, Action::SnsNotify { .. }))
}
