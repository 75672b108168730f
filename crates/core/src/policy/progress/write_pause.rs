//! A switchover stops writes only when no call of an earlier run can delay the steps that restore them.

use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, PlanKind, Step, StepRole};
use crate::state::run::Run;
use crate::state::{AuthorityState, OpenCall, Service};

/// The last older call that the write pause waits for, or has waited for. Once writes have stopped, waiting would only
/// prolong the pause, so only expired calls count: timeouts start at their expiry.
pub(crate) fn awaited_call<'s>(service: &'s Service, run: &Run, now: Timestamp) -> Option<&'s OpenCall> {
    service
        .open_calls
        .iter()
        .filter(|call| resources(run).any(|resource| call.blocks(&resource, run.plan.generation)))
        .filter(|call| call.until <= now || !has_begun(service, run))
        .max_by_key(|call| call.until)
}

/// The same, if this step has to wait for it.
pub(crate) fn awaited_by<'s>(service: &'s Service, run: &Run, step: &Step, now: Timestamp) -> Option<&'s OpenCall> {
    awaited_call(service, run, now).filter(|_| must_wait(step))
}

/// The check of the lag waits too, so that its result is recent at the fence.
pub(crate) fn must_wait(step: &Step) -> bool {
    may_stop_writes(step) || step.action.role() == StepRole::AwaitLag
}

/// The resources that a switchover of the only writer changes until clients can write again. Empty for other runs.
pub(crate) fn resources(run: &Run) -> impl Iterator<Item = String> {
    let plan = &run.plan;
    let pauses = plan.kind == PlanKind::Switchover
        && run.rollback.is_none()
        && plan.steps.iter().any(|step| step.action == Action::Grant);
    plan.steps
        .iter()
        .filter(move |step| pauses && !plan.is_post_move(step))
        .filter(|step| step.action.mutates() && step.action.role() != StepRole::Notify)
        .map(|step| step.action.resource(&step.region))
}

/// A name that moves before the promotion sends writers to a replica.
fn may_stop_writes(step: &Step) -> bool {
    matches!(
        step.action.role(),
        StepRole::Quiesce | StepRole::Fence | StepRole::StopRequests | StepRole::Traffic | StepRole::Grant
    )
}

pub(crate) fn has_begun(service: &Service, run: &Run) -> bool {
    let was_tried = |step: &Step| run.work(&step.id, Direction::Forward).is_some_and(|work| !work.intents.is_empty());
    service.authority.get(&run.plan.from).is_some_and(|old| old.state != AuthorityState::Granted)
        || run.plan.steps.iter().any(|step| may_stop_writes(step) && was_tried(step))
}
