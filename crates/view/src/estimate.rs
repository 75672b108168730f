//! Estimates a plan's duration from an earlier run of its steps, or else from their time limits.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::model::ids::{RunId, StepId};
use mesh_core::plan::{Plan, Step};
use mesh_core::state::run::{ExecutionState, Run};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DurationEstimate {
    /// Each step is assumed to take as long as in this run.
    FromRun { run: RunId, duration: Duration },
    /// The sum of the time limits along the longest chain of steps.
    AtMost(Duration),
}

/// `previous`: an earlier completed run of the service.
pub fn estimate_duration(plan: &Plan, previous: Option<&Run>) -> DurationEstimate {
    let from_history = previous.and_then(|run| {
        let duration = critical_path(plan, |step| step_duration(run, &step.id))?;
        Some(DurationEstimate::FromRun { run: run.id.clone(), duration })
    });
    let limits = || critical_path(plan, |step| Some(step.timeout)).unwrap_or_default();
    from_history.unwrap_or_else(|| DurationEstimate::AtMost(limits()))
}

pub fn step_duration(run: &Run, step: &StepId) -> Option<Duration> {
    let execution = &run.steps.get(step)?.forward;
    let (start, end) = (execution.started_at?, execution.ended_at?);
    (execution.state == ExecutionState::Done).then(|| end.since(start))
}

/// The steps up to the end of the move. Steps that only follow the clients are left out.
fn move_steps(plan: &Plan) -> impl Iterator<Item = &Step> {
    plan.steps.iter().filter(|step| !plan.is_post_move(step))
}

/// The duration of the longest chain of steps; `None` if the duration of a step is unknown.
pub fn critical_path(plan: &Plan, length: impl Fn(&Step) -> Option<Duration>) -> Option<Duration> {
    let mut ends: BTreeMap<&StepId, Duration> = BTreeMap::new();
    for step in move_steps(plan) {
        let start = step.after.iter().filter_map(|id| ends.get(id)).max().copied().unwrap_or_default();
        ends.insert(&step.id, start + length(step)?);
    }
    ends.into_values().max()
}
