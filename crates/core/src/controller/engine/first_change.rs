//! An automatic run makes its first change only while the leader sees the region down.
//!
//! The decision can be old by then. The log keeps it until a quorum is back, and the region may have recovered meanwhile.

use std::time::Duration;

use super::View;
use crate::plan::Action;
use crate::state::health::Verdict;
use crate::state::run::{BY_MESH, Cause, Run, RunState, Work, WorkState};
use crate::state::{AuthorityState, Command, Service};

/// How long a run waits while the verdict is neither down nor healthy. A new leader hears its observers within seconds.
const PATIENCE: Duration = Duration::from_secs(60);

/// Has an automatic run changed nothing yet, and has no person taken part in it?
pub fn is_ahead(service: &Service, run: &Run) -> bool {
    let from = service.authority.get(&run.plan.from);
    matches!(run.cause, Cause::Automatic { .. })
        && run.state == RunState::Running
        && run.approvals.is_empty()
        && run.overrides.is_empty()
        && from.is_none_or(|from| from.state == AuthorityState::Granted)
        && run.plan.steps.iter().all(|step| {
            let work = run.steps.get(&step.id).map(|step| &step.forward);
            work.is_none_or(|work| !(work.retried_by_person() || changes(&step.action) && has_begun(work)))
        })
}

fn has_begun(work: &Work) -> bool {
    !work.intents.is_empty() || work.state == WorkState::Done
}

/// Whether the action changes anything. Read-only checks may run at any time.
pub fn changes(action: &Action) -> bool {
    action.mutates() || *action == Action::Grant
}

/// May the run make its first change now?
pub fn is_due(service: &Service, run: &Run, view: &View) -> bool {
    !is_ahead(service, run) || view.active.get(&run.plan.service) == Some(&Verdict::Down)
}

/// Aborts a run that has changed nothing if its region is no longer down. If the region fails again, the mesh decides
/// again.
pub fn withdrawn(service: &Service, run: &Run, view: &View) -> Option<Command> {
    if is_due(service, run, view) {
        return None;
    }
    let waits = view.now.since(run.started_at.max(view.led_since)) < PATIENCE;
    let seen = match view.active.get(&run.plan.service) {
        Some(Verdict::Healthy) => "is healthy again",
        Some(Verdict::Suspect | Verdict::Unknown | Verdict::Down) | None if waits => return None,
        Some(Verdict::Suspect | Verdict::Unknown | Verdict::Down) | None => "is no longer seen down",
    };
    Some(Command::Abort {
        run: run.id.clone(),
        by: BY_MESH.to_owned(),
        reason: format!("{} {seen}, and nothing was changed", run.plan.from),
    })
}
