//! The steps of a run that close the old region, and what they have shown.

use std::collections::BTreeSet;

use crate::manifest::{Fence, Fencing};
use crate::model::ids::{RegionId, StepId};
use crate::plan::{Action, Direction, Plan, PlanKind, Role, Step, System};
use crate::state::run::{Run, Stall, StallKind, WorkState};

/// Was the old region, or the last of its writes, given up without proof?
pub(crate) fn was_given_up(run: &Run) -> bool {
    run.plan.steps.iter().filter(|step| closes_old_region(&run.plan, step)).any(|step| {
        run.work(&step.id, Direction::Forward).is_some_and(|work| matches!(work.state, WorkState::Skipped { .. }))
    })
}

/// Is the step part of the proof that the old region writes no more?
pub fn closes_old_region(plan: &Plan, step: &crate::plan::Step) -> bool {
    (plan.kind.moves() || plan.kind == PlanKind::Fence) && step.action.role().closes()
}

/// Is it carried out to close the old region, whether or not that is a proof? With the region it is given up.
pub(crate) fn leaves_old_region(plan: &Plan, step: &crate::plan::Step) -> bool {
    closes_old_region(plan, step) || stops_requests(plan, step)
}

/// Whether the step throttles requests. API Gateway enforces that on a best-effort basis, so it proves nothing.
pub(crate) fn stops_requests(plan: &Plan, step: &crate::plan::Step) -> bool {
    (plan.kind.moves() || plan.kind == PlanKind::Fence) && step.action.role() == Role::StopRequests
}

/// Whether the step opens a hook in the target of a move. Its undo closes the hook, and reads it back.
pub(crate) fn opens_target_hook(plan: &Plan, step: &Step) -> bool {
    plan.kind.moves()
        && step.region == plan.to
        && (step.action.role(), step.action.system()) == (Role::Admit, System::Hook)
}

/// A failover's fence step that gets no answer from the old region, and so cannot succeed before the region is back.
/// Steps of a closing run do not count, since no consent ends those.
pub fn unanswered_fence(run: &Run) -> Option<(&Step, &Stall)> {
    let closing =
        run.plan.steps.iter().filter(|step| step.region == run.plan.from && closes_old_region(&run.plan, step));
    let closing = closing.filter(|_| run.plan.kind == PlanKind::Failover);
    let mut unanswered = closing.filter_map(|step| {
        let work = &run.steps.get(&step.id)?.forward;
        let stall = work.stall.as_ref().filter(|stall| stall.kind == StallKind::Unanswered)?;
        (work.state == WorkState::Open).then_some((step, stall))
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

/// Whether all steps before the fence and the grant are done. No right is revoked for a target that cannot serve.
pub(crate) fn looks_done(run: &Run) -> bool {
    if run.plan.steps.iter().all(|step| step.action != Action::Grant) {
        return false;
    }
    let before = before_grant(&run.plan);
    // Steps after a fence do not count as checks: the right is revoked while the fence is in progress.
    let mut closing = BTreeSet::new();
    for step in &run.plan.steps {
        if leaves_old_region(&run.plan, step) || step.after.iter().any(|id| closing.contains(id)) {
            closing.insert(&step.id);
        }
    }
    let looks = run.plan.steps.iter().filter(|step| before.contains(&step.id) && !closing.contains(&step.id));
    looks.into_iter().all(|step| is_finished(run, &step.id))
}

/// Is every step that closes the old region there done, and read back? Without such steps nothing was seen.
pub(crate) fn fence_seen(run: &Run) -> bool {
    closing_steps(&run.plan)
        .all(|(id, _)| run.work(&id, Direction::Forward).is_some_and(|work| work.state == WorkState::Done))
}

/// Whether every fence in the manifest's list that needs an agent is closed. Database steps that the list does not name
/// are ignored, because the dead-man fence is in front of the database.
pub(crate) fn declared_fences_seen(run: &Run, fencing: &Fencing) -> bool {
    let is_listed = |step: &Step| {
        step.action.system() == System::Hook
            || (step.action.properties().active_fence && fencing.fences.contains(&Fence::PostgresqlReadOnly))
    };
    let declared = |step: &&Step| step.action.role() == Role::Fence && is_listed(step);
    let mut steps = run.plan.steps.iter().filter(|step| step.region == run.plan.from).filter(declared);
    steps.all(|step| run.work(&step.id, Direction::Forward).is_some_and(|work| work.state == WorkState::Done))
}

/// The steps that close the old region, carried out there.
pub(crate) fn closing_steps(plan: &Plan) -> impl Iterator<Item = (StepId, RegionId)> + '_ {
    plan.steps
        .iter()
        .filter(|step| closes_old_region(plan, step) && step.region == plan.from)
        .map(|step| (step.id.clone(), step.region.clone()))
}

fn is_finished(run: &Run, id: &StepId) -> bool {
    let state = run.work(id, Direction::Forward).map(|work| &work.state);
    matches!(state, Some(WorkState::Done | WorkState::Skipped { .. }))
}

/// Has the closing run no step that could show the region closed? Then only the end of its leases does: a throttle proves nothing.
pub(crate) fn needs_a_proof(plan: &Plan) -> bool {
    plan.kind == PlanKind::Fence && closing_steps(plan).next().is_none()
}
