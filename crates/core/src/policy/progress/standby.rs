//! Whether a run can switch to another target.

use crate::manifest::{AutomaticMode, LossPolicy};
use crate::model::ids::RegionId;
use crate::plan::{Direction, PlanKind, PredictedLoss, Step, StepRole};
use crate::state::Service;
use crate::state::run::{ExecutionState, Run, RunState};

/// Has nothing been done yet that gives the target the writer, or clients, by the run or by hand?
pub(crate) fn may_change_target(run: &Run) -> bool {
    let goes_forward = match run.state {
        RunState::Running | RunState::Blocked { .. } => run.rollback.is_none() && run.paused.is_none(),
        RunState::RollingBack | RunState::Done | RunState::Compensated | RunState::Refused { .. } => false,
    };
    let activates_target = |step: &&Step| step.action.role().is_essential() || step.action.enables_writes();
    let is_pending = |step: &Step| {
        run.work(&step.id, Direction::Forward)
            .is_some_and(|it| it.intents.is_empty() && it.state != ExecutionState::Done)
    };
    run.plan.kind == PlanKind::Failover
        && goes_forward
        && run.plan.steps.iter().filter(activates_target).all(is_pending)
        && !was_promoted_manually(run)
}

/// Clients may write in the target already, though it has no write authority: with another region there would be two writers.
pub(crate) fn was_promoted_manually(run: &Run) -> bool {
    let reads_target = |step: &&Step| matches!(step.action.role(), StepRole::TargetPreflight | StepRole::CatchUp);
    run.plan
        .steps
        .iter()
        .filter(reads_target)
        .any(|step| super::was_observed_promoted(run, &step.id, Direction::Forward))
}

/// Whether the run may lose this much without a new approval. Mode `fence` requires an approval before the promotion.
pub(crate) fn is_loss_acceptable(service: &Service, run: &Run, loss: &PredictedLoss) -> bool {
    let manifest = &service.manifest;
    run.cause.mode() == Some(AutomaticMode::Fence)
        || manifest.policy.loss == LossPolicy::Accept
        || loss.is_within(manifest.objectives.rpo)
        || !loss.exceeds(&run.loss)
}

/// Regions that the service could move to.
pub fn targets(service: &Service) -> impl Iterator<Item = &RegionId> {
    service.manifest.regions.keys().filter(|region| **region != service.active)
}

/// Whether the run could switch to another region if its target fails.
pub(crate) fn has_next_standby(service: &Service, run: &Run) -> bool {
    let is_remaining = |region: &&RegionId| **region != run.plan.to && !run.former_targets.contains_key(*region);
    targets(service).any(|region| is_remaining(&region)) && may_change_target(run)
}
