//! How long the steps of a procedure wait, and when they may start.

use std::time::Duration;

use crate::health;
use crate::manifest::Manifest;
use crate::manifest::drills::DURATION_DEFAULT;
use crate::manifest::steps::Soak;
use crate::model::ids::{RegionId, StepId};
use crate::model::time::Timestamp;
use crate::plan::workflow::{MOVE, START_DELAY_MAX, Workflow};
use crate::plan::{Action, Step, clients};
use crate::state::run::Run;

/// The time and the gates of a step that waits. A workflow takes them from the current manifest, so that people can
/// correct a gate in the middle of a long rollout.
pub(crate) fn soak(manifest: &Manifest, run: &Run, step: &Step) -> Option<Soak> {
    let Action::Wait { duration, gates } = &step.action else { return None };
    match &run.plan.workflow {
        Some(Workflow::Rollout { name }) => {
            let spec = manifest.rollout(name)?;
            Some(Soak { duration: spec.steps.get(stage(run, step))?.soak, gates: spec.gates.clone() })
        }
        Some(Workflow::Drill { .. }) => Some(drill_soak(manifest, &step.region)),
        Some(Workflow::ScheduledSwitchover { .. } | Workflow::Failback { .. }) | None => {
            Some(Soak { duration: *duration, gates: gates.clone() })
        }
    }
}

/// Whether the step waits for its [`crate::state::soak`] timer, rather than for the clock.
pub(crate) const fn has_timer(run: &Run, step: &Step) -> bool {
    matches!(&step.action, Action::Wait { gates, .. } if !gates.is_empty() || run.plan.workflow.is_some())
}

/// The stage of a rollout that the step belongs to, from 0.
pub(crate) fn stage(run: &Run, step: &Step) -> usize {
    let earlier = run.plan.steps.iter().take_while(|other| other.id != step.id);
    earlier.filter(|other| matches!(other.action, Action::Wait { .. })).count()
}

/// The checks that must pass while a drill stays in `region`.
pub(crate) fn drill_soak(manifest: &Manifest, region: &RegionId) -> Soak {
    let gates = health::decisive_checks(manifest, region).into_iter().map(|check| check.name.clone()).collect();
    Soak { duration: drill_soak_time(manifest), gates }
}

/// For how long the checks must pass in the other region: resolvers keep the old answer for the TTL.
pub fn drill_soak_time(manifest: &Manifest) -> Duration {
    let duration = manifest.drills.as_ref().and_then(|policy| policy.duration);
    clients::ttl(manifest).saturating_add(duration.unwrap_or(DURATION_DEFAULT))
}

/// The earliest and the latest start of a scheduled step.
pub(crate) fn window(run: &Run, step: &StepId) -> Option<(Timestamp, Timestamp)> {
    move_window(run).filter(|_| step.as_str() == MOVE)
}

/// The window of the run's scheduled switchover. A retry of any step opens it again.
pub(crate) fn move_window(run: &Run) -> Option<(Timestamp, Timestamp)> {
    let at = run.plan.workflow.as_ref()?.scheduled_at()?;
    let retried_at = run.steps.values().filter_map(|step| step.forward.retried_at).max().unwrap_or_default();
    Some((at, at.max(retried_at).plus(START_DELAY_MAX)))
}

pub(crate) fn is_early(run: &Run, step: &StepId, now: Timestamp) -> bool {
    window(run, step).is_some_and(|(opens, _)| now < opens)
}
