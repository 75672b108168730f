//! When the leader rolls a rollout back. Its stages are steps of a procedure ([`crate::plan::workflow`]).

use crate::health::Evidence;
use crate::model::text::excerpt;
use crate::state::health::ObservedResult;
use crate::state::run::{BY_MESH, Run};
use crate::state::{Command, Service};

pub(crate) mod blocked;
pub mod gate;

use gate::GateStatus;

pub use crate::manifest::rollouts::{RolloutSpec, RolloutStage};
pub use crate::state::rollout::{Rollout, RolloutPhase};

/// The abort that is due if `run` is a rollout, and one of its `rollback` checks fails.
pub(crate) fn rollback(service: &Service, run: &Run, evidence: &Evidence) -> Option<Command> {
    let (_, spec) = service.active_rollout().filter(|_| run.plan.is_rollout() && run.rollback.is_none())?;
    let GateStatus::Failing(reason) = gate::first_failure(service, spec, &spec.rollback, evidence) else { return None };
    Some(Command::Abort { run: run.id.clone(), by: BY_MESH.to_owned(), reason: excerpt(&reason) })
}

/// Describes a failing check for people.
fn reason_of(result: &ObservedResult) -> &str {
    match result {
        ObservedResult::Passing => "",
        ObservedResult::Failing { reason, .. } | ObservedResult::Unknown { reason } => reason,
    }
}
