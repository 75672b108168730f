//! The runs that steps of a procedure wait for.

use crate::model::ids::{RegionId, RunId, StepId};
use crate::plan::shift::Shares;
use crate::plan::{Action, Direction, Plan, PlanKind};
use crate::policy::progress::predecessors_settled;
use crate::state::run::{Run, RunState, WorkState};

/// A step that is a run of its own, in the direction in which its procedure goes now.
pub(crate) struct Wanted<'r> {
    pub step: &'r StepId,
    pub direction: Direction,
    pub kind: PlanKind,
    pub to: &'r RegionId,
    pub shares: &'r Shares,
    pub state: &'r WorkState,
    /// The last of its runs.
    pub run: Option<&'r RunId>,
}

impl Wanted<'_> {
    /// Whether a run of this plan carries the step out.
    pub fn matches(&self, plan: &Plan) -> bool {
        self.kind == plan.kind
            && if self.kind == PlanKind::Shift { *self.shares == plan.shares } else { *self.to == plan.to }
    }
}

/// The steps that start other runs and are ready or already have a run.
pub(crate) fn wanted(run: &Run) -> impl Iterator<Item = Wanted<'_>> {
    let direction = if run.unwind.is_some() { Direction::Undo } else { Direction::Forward };
    run.plan.steps.iter().filter_map(move |step| {
        let action = if direction == Direction::Undo { step.undo.as_ref()? } else { &step.action };
        let Action::OtherRun { kind, to, shares } = action else { return None };
        let work = run.work(&step.id, direction)?;
        let is_going = matches!(run.state, RunState::Running | RunState::Unwinding);
        let is_due = match work.state {
            WorkState::Open => true,
            WorkState::Waiting | WorkState::Backoff { .. } => is_going && predecessors_settled(run, step, direction),
            WorkState::Done | WorkState::Skipped { .. } | WorkState::Failed { .. } => false,
        };
        let (step, state, run) = (&step.id, &work.state, work.runs.last());
        is_due.then_some(Wanted { step, direction, kind: *kind, to, shares, state, run })
    })
}
