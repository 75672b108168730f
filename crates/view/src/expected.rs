//! Estimates a plan's duration from an earlier run of its steps, or else from their time limits.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::model::ids::{RunId, StepId};
use mesh_core::plan::{Plan, Step};
use mesh_core::state::run::{Run, WorkState};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    /// Each step is assumed to take as long as in this run.
    AsIn { run: RunId, took: Duration },
    /// The sum of the time limits along the longest chain of steps.
    AtMost(Duration),
}

/// `former`: an earlier run of the service that was done.
pub fn expected(plan: &Plan, former: Option<&Run>) -> Expected {
    let as_before = former.and_then(|run| {
        let took = critical_path(plan, |step| took(run, &step.id))?;
        Some(Expected::AsIn { run: run.id.clone(), took })
    });
    let limits = || critical_path(plan, |step| Some(step.timeout)).unwrap_or_default();
    as_before.unwrap_or_else(|| Expected::AtMost(limits()))
}

pub fn took(run: &Run, step: &StepId) -> Option<Duration> {
    let work = &run.steps.get(step)?.forward;
    let (start, end) = (work.started_at?, work.ended_at?);
    (work.state == WorkState::Done).then(|| end.since(start))
}

/// The steps up to the end of the move. Steps that only follow the clients are left out.
fn awaited(plan: &Plan) -> impl Iterator<Item = &Step> {
    plan.steps.iter().filter(|step| !plan.follows_move(step))
}

/// The duration of the longest chain of steps; `None` if the duration of a step is unknown.
pub fn critical_path(plan: &Plan, length: impl Fn(&Step) -> Option<Duration>) -> Option<Duration> {
    let mut ends: BTreeMap<&StepId, Duration> = BTreeMap::new();
    for step in awaited(plan) {
        let begins = step.after.iter().filter_map(|id| ends.get(id)).max().copied().unwrap_or_default();
        ends.insert(&step.id, begins + length(step)?);
    }
    ends.into_values().max()
}
