//! The steps of a run that fence the old region, and what they have shown.

use std::collections::BTreeSet;

use crate::manifest::{Fence, Fencing};
use crate::model::ids::{RegionId, StepId};
use crate::plan::{Action, Direction, Plan, PlanKind, Step, StepRole, TargetSystem};
use crate::state::Service;
use crate::state::run::{ExecutionState, Run, Stall, StallKind};

/// Was the old region, or the last of its writes, given up without proof?
pub(crate) fn was_fence_skipped(run: &Run) -> bool {
    run.plan.steps.iter().filter(|step| fences_source(&run.plan, step)).any(|step| {
        run.work(&step.id, Direction::Forward).is_some_and(|work| matches!(work.state, ExecutionState::Skipped { .. }))
    })
}

/// Whether the promotion itself stops the old region from confirming commits, so that the grant needs no fence. A service
/// with leases still waits for their end.
pub(crate) fn is_fenced_by_promotion(service: &Service, run: &Run) -> bool {
    run.plan.kind == PlanKind::Failover
        && run.rollback.is_none()
        && service.is_protected_by(&run.plan.to)
        && !service.manifest.fence.is_leased()
}

/// Whether such a run waits for its fence or its catch-up, and for no check.
pub(crate) fn may_defer_fence(service: &Service, run: &Run) -> bool {
    let is_remaining = |step: &Step| fences_source(&run.plan, step) && !is_finished(run, &step.id);
    is_fenced_by_promotion(service, run)
        && service.authority.get(&run.plan.from).is_some_and(|old| old.state.may_write())
        && is_preflight_done(run)
        && run.plan.steps.iter().any(is_remaining)
}

/// Is the step part of the proof that the old region writes no more?
pub fn fences_source(plan: &Plan, step: &crate::plan::Step) -> bool {
    (plan.kind.moves() || plan.kind == PlanKind::Fence) && step.action.role().is_fence_proof()
}

/// Whether the step isolates the old region, with or without proof. It is skipped if the region is abandoned.
pub(crate) fn isolates_source(plan: &Plan, step: &crate::plan::Step) -> bool {
    fences_source(plan, step) || stops_requests(plan, step)
}

/// Whether the step throttles requests. API Gateway enforces that on a best-effort basis, so it proves nothing.
pub(crate) fn stops_requests(plan: &Plan, step: &crate::plan::Step) -> bool {
    (plan.kind.moves() || plan.kind == PlanKind::Fence) && step.action.role() == StepRole::StopRequests
}

/// Whether the step unfences a hook in the target of a move. Its undo fences the hook, and reads it back.
pub(crate) fn unfences_target_hook(plan: &Plan, step: &Step) -> bool {
    plan.kind.moves()
        && step.region == plan.to
        && (step.action.role(), step.action.system()) == (StepRole::Unfence, TargetSystem::Hook)
}

/// A failover's fence step that gets no answer from the old region, and so cannot succeed before the region is back.
/// Steps of a fence run do not count, since no approval ends those.
pub fn unanswered_fence(run: &Run) -> Option<(&Step, &Stall)> {
    let fences = run.plan.steps.iter().filter(|step| step.region == run.plan.from && fences_source(&run.plan, step));
    let fences = fences.filter(|_| run.plan.kind == PlanKind::Failover);
    let mut unanswered = fences.filter_map(|step| {
        let work = &run.steps.get(&step.id)?.forward;
        let stall = work.stall.as_ref().filter(|stall| stall.kind == StallKind::Unanswered)?;
        (work.state == ExecutionState::Open).then_some((step, stall))
    });
    unanswered.next()
}

/// The steps that the grant waits for, directly or not.
pub(crate) fn before_grant(plan: &Plan) -> BTreeSet<&StepId> {
    let mut before = BTreeSet::new();
    for step in plan.steps.iter().rev() {
        if step.action == Action::Grant || before.contains(&step.id) {
            before.extend(&step.after);
        }
    }
    before
}

/// Whether all steps before the fence and the grant are done. No write lease is revoked for a target that cannot serve.
pub(crate) fn is_preflight_done(run: &Run) -> bool {
    if run.plan.steps.iter().all(|step| step.action != Action::Grant) {
        return false;
    }
    let before = before_grant(&run.plan);
    // Steps after a fence do not count as checks: the write lease is revoked while the fence is in progress.
    let mut fences = BTreeSet::new();
    for step in &run.plan.steps {
        if isolates_source(&run.plan, step) || step.after.iter().any(|id| fences.contains(id)) {
            fences.insert(&step.id);
        }
    }
    let preflights = run.plan.steps.iter().filter(|step| before.contains(&step.id) && !fences.contains(&step.id));
    preflights.into_iter().all(|step| is_finished(run, &step.id))
}

/// Is every step that fences the old region there done, and read back? Without such steps nothing was seen.
pub(crate) fn is_fence_confirmed(run: &Run) -> bool {
    source_fence_steps(&run.plan)
        .all(|(id, _)| run.work(&id, Direction::Forward).is_some_and(|work| work.state == ExecutionState::Done))
}

/// Whether the old region has only databases to fence, and all of them were read back in recovery.
pub(crate) fn is_source_demoted(run: &Run) -> bool {
    let is_demoted = |step: &Step| super::measured_loss::step_output(run, step).is_some_and(|output| output.demoted);
    let mut fences = source_fence_steps(&run.plan).peekable();
    fences.peek().is_some()
        && is_fence_confirmed(run)
        && fences.all(|(id, _)| run.plan.step(&id).is_some_and(is_demoted))
}

/// Whether every fence in the manifest's list that needs an agent is confirmed. Database steps that the list does not
/// name are ignored, because the dead-man fence is in front of the database.
pub(crate) fn are_declared_fences_confirmed(run: &Run, fencing: &Fencing) -> bool {
    let is_listed = |step: &Step| {
        step.action.system() == TargetSystem::Hook
            || (step.action.properties().database_fence && fencing.fences.contains(&Fence::PostgresqlReadOnly))
    };
    let declared = |step: &&Step| step.action.role() == StepRole::Fence && is_listed(step);
    let mut steps = run.plan.steps.iter().filter(|step| step.region == run.plan.from).filter(declared);
    steps.all(|step| run.work(&step.id, Direction::Forward).is_some_and(|work| work.state == ExecutionState::Done))
}

/// The steps that fence the old region, executed there.
pub(crate) fn source_fence_steps(plan: &Plan) -> impl Iterator<Item = (StepId, RegionId)> + '_ {
    plan.steps
        .iter()
        .filter(|step| fences_source(plan, step) && step.region == plan.from)
        .map(|step| (step.id.clone(), step.region.clone()))
}

fn is_finished(run: &Run, id: &StepId) -> bool {
    let state = run.work(id, Direction::Forward).map(|work| &work.state);
    matches!(state, Some(ExecutionState::Done | ExecutionState::Skipped { .. }))
}

/// Has the fence run no step that could show the region fenced? Then only the end of its leases does: a throttle proves
/// nothing.
pub(crate) fn needs_lease_expiry_proof(plan: &Plan) -> bool {
    plan.kind == PlanKind::Fence && source_fence_steps(plan).next().is_none()
}
