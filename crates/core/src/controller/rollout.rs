//! When the leader rolls a rollout back. Its stages are steps of a procedure ([`crate::plan::workflow`]).

use crate::health::Evidence;
use crate::model::text::quoted;
use crate::state::health::Sees;
use crate::state::run::{BY_MESH, Run};
use crate::state::{Command, Service};

pub(crate) mod blocked;
pub mod gate;

use gate::Verdict;

pub use crate::manifest::rollouts::{RolloutSpec, Stage};
pub use crate::state::rollout::{Phase, Rollout};

/// The abort that is due if `run` is a rollout, and one of its `rollback` checks fails.
pub(crate) fn rollback(service: &Service, run: &Run, evidence: &Evidence) -> Option<Command> {
    let (_, spec) = service.rolling().filter(|_| run.plan.is_rollout() && run.unwind.is_none())?;
    let Verdict::Fails(reason) = gate::ask_any(service, spec, &spec.rollback, evidence) else { return None };
    Some(Command::Abort { run: run.id.clone(), by: BY_MESH.to_owned(), reason: quoted(&reason) })
}

/// Describes a failing check for people.
fn reason_of(sees: &Sees) -> &str {
    match sees {
        Sees::Passing => "",
        Sees::Failing { reason, .. } | Sees::Unknown { reason } => reason,
    }
}
