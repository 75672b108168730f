//! The runs that steps of a procedure wait for.

use crate::model::ids::{RegionId, RunId, StepId};
use crate::plan::shift::Shares;
use crate::plan::{Action, Direction, Plan, PlanKind};
use crate::policy::progress::predecessors_settled;
use crate::state::run::{ExecutionState, Run, RunState};

/// A step that is a run of its own, in the direction in which its procedure goes now.
pub(crate) struct ChildRunStep<'r> {
    pub step: &'r StepId,
    pub direction: Direction,
    pub kind: PlanKind,
    pub to: &'r RegionId,
    pub shares: &'r Shares,
    pub state: &'r ExecutionState,
    /// The last of its runs.
    pub run: Option<&'r RunId>,
}

impl ChildRunStep<'_> {
    /// Whether a run of this plan executes the step.
    pub fn matches(&self, plan: &Plan) -> bool {
        self.kind == plan.kind
            && if self.kind == PlanKind::Shift { *self.shares == plan.shares } else { *self.to == plan.to }
    }
}

/// The steps that start other runs and are ready or already have a run.
pub(crate) fn child_run_steps(run: &Run) -> impl Iterator<Item = ChildRunStep<'_>> {
    let direction = if run.rollback.is_some() { Direction::Undo } else { Direction::Forward };
    run.plan.steps.iter().filter_map(move |step| {
        let action = if direction == Direction::Undo { step.undo.as_ref()? } else { &step.action };
        let Action::ChildRun { kind, to, shares } = action else { return None };
        let work = run.work(&step.id, direction)?;
        let is_in_progress = matches!(run.state, RunState::Running | RunState::RollingBack);
        let is_due = match work.state {
            ExecutionState::Open => true,
            ExecutionState::Waiting | ExecutionState::Backoff { .. } => {
                is_in_progress && predecessors_settled(run, step, direction)
            }
            ExecutionState::Done | ExecutionState::Skipped { .. } | ExecutionState::Failed { .. } => false,
        };
        let (step, state, run) = (&step.id, &work.state, work.runs.last());
        is_due.then_some(ChildRunStep { step, direction, kind: *kind, to, shares, state, run })
    })
}
