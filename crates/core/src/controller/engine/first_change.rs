//! An automatic run makes its first change only while the leader sees the region down.
//!
//! The decision can be old by then. The log keeps it until a quorum is back, and the region may have recovered meanwhile.

use std::time::Duration;

use super::LeaderView;
use crate::plan::Action;
use crate::state::health::HealthStatus;
use crate::state::run::{BY_MESH, ExecutionState, Run, RunCause, RunState, StepExecution};
use crate::state::{AuthorityState, Command, Service};

/// How long a run waits while the health status is neither down nor healthy. A new leader gets reports from its
/// observers within seconds.
const HEALTH_WAIT_MAX: Duration = Duration::from_secs(60);

/// Has an automatic run changed nothing yet, and has no person taken part in it?
pub fn is_pending(service: &Service, run: &Run) -> bool {
    let from = service.authority.get(&run.plan.from);
    matches!(run.cause, RunCause::Automatic { .. })
        && run.state == RunState::Running
        && run.approvals.is_empty()
        && run.overrides.is_empty()
        && from.is_none_or(|from| from.state == AuthorityState::Granted)
        && run.plan.steps.iter().all(|step| {
            let work = run.steps.get(&step.id).map(|step| &step.forward);
            work.is_none_or(|work| !(work.retried_by_person() || is_change(&step.action) && has_started(work)))
        })
}

fn has_started(work: &StepExecution) -> bool {
    !work.intents.is_empty() || work.state == ExecutionState::Done
}

/// Whether the action changes anything. Read-only checks may run at any time.
pub fn is_change(action: &Action) -> bool {
    action.mutates() || *action == Action::Grant
}

/// May the run make its first change now?
pub fn is_due(service: &Service, run: &Run, view: &LeaderView) -> bool {
    !is_pending(service, run) || view.active_health.get(&run.plan.service) == Some(&HealthStatus::Down)
}

/// Aborts a run that has changed nothing if its region is no longer down. If the region fails again, the mesh decides
/// again.
pub fn abort_if_recovered(service: &Service, run: &Run, view: &LeaderView) -> Option<Command> {
    if is_due(service, run, view) {
        return None;
    }
    let waits = view.now.since(run.started_at.max(view.leader_since)) < HEALTH_WAIT_MAX;
    let status = match view.active_health.get(&run.plan.service) {
        Some(HealthStatus::Healthy) => "is healthy again",
        Some(HealthStatus::Suspect | HealthStatus::Unknown | HealthStatus::Down) | None if waits => return None,
        Some(HealthStatus::Suspect | HealthStatus::Unknown | HealthStatus::Down) | None => "is no longer reported down",
    };
    Some(Command::Abort {
        run: run.id.clone(),
        by: BY_MESH.to_owned(),
        reason: format!("{} {status}, and nothing was changed", run.plan.from),
    })
}
