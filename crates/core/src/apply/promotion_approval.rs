//! Approvals that determine how far a run may go, and with what loss: the data-loss approval for an unproven fence, the
//! promotion approval in mode `fence`, and the skipping of a step.

use super::policy::approvals_required;
use super::run_control::restart_timeouts;
use super::runs::log_event;
use crate::auth;
use crate::manifest::AutomaticMode;
use crate::model::ids::{KeyId, StepId};
use crate::model::time::Timestamp;
use crate::state::Service;
use crate::state::run::{ExecutionState, PromotionApproval, RequiredAction, Run, RunState};

use crate::plan::Direction;
use crate::policy::progress::approvals::{ApprovalScope, approving_keys};
use crate::policy::progress::predecessors_settled;

/// Keys that let a run of mode `fence` continue, if they are enough. A data-loss approval by two people also counts.
fn sufficient_keys(run: &Run, people: usize, now: Timestamp) -> Option<Vec<KeyId>> {
    let proceed =
        approving_keys(run, now, |scope| matches!(scope, ApprovalScope::Proceed { bound } if run.covers(Some(bound))));
    let loss_approval = crate::policy::progress::approvals::loss_approval_keys(run, now);
    [(proceed, people), (loss_approval, auth::APPROVALS_NEEDED)]
        .into_iter()
        .find(|(keys, needed)| keys.len() >= *needed)
        .map(|(keys, _)| keys)
}

/// Blocks a running run of mode `fence` before its first one-way step, once no other step can run.
pub(super) fn block_for_approval(run: &mut Run, service: Option<&Service>, now: Timestamp) {
    let Some((service, step)) = service.zip(step_awaiting_approval(run)).filter(|_| run.state == RunState::Running)
    else {
        return;
    };
    let people = approvals_required(service, &run.loss);
    if let Some(keys) = sufficient_keys(run, people, now) {
        record_approval(run, keys, now);
        return;
    }
    let cause = match service.manifest.policy.automatic {
        AutomaticMode::Full => "no drill has passed recently (`drills.required-within`)",
        AutomaticMode::Off | AutomaticMode::Notify | AutomaticMode::Fence => "`policy.automatic: fence`",
    };
    let reason = format!(
        "{cause}: {step} cannot be undone, and waits for the approval of {people}; expected loss: {}",
        run.loss.describe()
    );
    let people = u32::try_from(people).unwrap_or(u32::MAX);
    run.state =
        RunState::Blocked { reason: reason.clone(), need: RequiredAction::Approval { step: step.clone(), people } };
    log_event(run, now, Some(step), format!("blocked: {reason}"));
}

/// Resumes a run that was blocked on approval, if it now has enough approvals.
pub(super) fn resume_if_approved(run: &mut Run, service: Option<&Service>, now: Timestamp) {
    let blocked = matches!(&run.state, RunState::Blocked { need: RequiredAction::Approval { .. }, .. });
    let Some(service) = service.filter(|_| blocked) else { return };
    if let Some(keys) = sufficient_keys(run, approvals_required(service, &run.loss), now) {
        record_approval(run, keys, now);
        run.state = RunState::Running;
        restart_timeouts(run, now);
    }
}

fn record_approval(run: &mut Run, keys: Vec<KeyId>, now: Timestamp) {
    let names: Vec<&str> = keys.iter().map(KeyId::as_str).collect();
    log_event(run, now, None, format!("approved to continue by {}", names.join(" and ")));
    run.promotion_approval = Some(PromotionApproval { keys, at: now });
}

/// The step that waits for an approval, if all that can be done without it is done.
fn step_awaiting_approval(run: &Run) -> Option<StepId> {
    let ready = |step: &&crate::plan::Step| predecessors_settled(run, step, Direction::Forward);
    let waiting = |step: &&crate::plan::Step| {
        run.steps.get(&step.id).is_some_and(|work| work.forward.state == ExecutionState::Waiting)
    };
    let first = run.plan.steps.iter().filter(waiting).filter(ready).find(|step| run.awaits_promotion_approval(step))?;
    let busy =
        run.plan.steps.iter().filter(ready).any(|step| match run.steps.get(&step.id).map(|w| &w.forward.state) {
            Some(ExecutionState::Open | ExecutionState::Backoff { .. }) => true,
            Some(ExecutionState::Waiting) => !run.awaits_promotion_approval(step),
            Some(ExecutionState::Done | ExecutionState::Skipped { .. } | ExecutionState::Failed { .. }) | None => false,
        });
    (!busy).then(|| first.id.clone())
}
