//! Invariant OneWriter at the moment of the call: a region is opened for writes only if the other region of the run was
//! just seen unable to write.
//!
//! Before a promotion, the fences of the old region are read again. Before the old region is unfenced, the databases of
//! the target are read again, and must still be replicas. Each read is the plan's own step, executed once more by an
//! agent of that region. A read without an answer blocks the run.

use std::time::Duration;

use super::GuardDecision;
use crate::manifest::WriterMode;
use crate::model::ids::{RegionId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, Step};
use crate::policy::progress::fence::{before_grant, fences_source};
use crate::state::alert::{AlertKind, DriftPhase};
use crate::state::run::{ExecutionState, Run, StepExecution};
use crate::state::{AuthorityState, Service};

/// How long the result of a read counts. A switchover of PostgreSQL promotes well within this time of its fence, so it reads
/// nothing twice.
pub const READ_VALID_FOR: Duration = Duration::from_secs(5);

pub(super) fn require_single_writer(
    service: &Service,
    run: &Run,
    direction: Direction,
    region: &RegionId,
    now: Timestamp,
) -> GuardDecision {
    if service.manifest.writer == WriterMode::Multi {
        return GuardDecision::Allow;
    }
    if service.authority.get(region).is_none_or(|authority| authority.state != AuthorityState::Granted) {
        let reason = format!("{region} has no write authority");
        // With leases, the old region gets its authority back once the target's leases have ended.
        return if service.manifest.fence.is_leased() {
            GuardDecision::Wait { reason }
        } else {
            GuardDecision::Deny { reason }
        };
    }
    if let Some(reason) = third_writer(service, &run.plan.to, &run.plan.from) {
        return GuardDecision::Deny { reason };
    }
    match direction {
        Direction::Forward => require_still_fenced(service, run, now),
        Direction::Undo => require_still_replicas(run, now),
    }
}

/// Why neither region may be opened: agents have seen a database accept writes in a region that a move between these two
/// does not fence.
pub(crate) fn third_writer(service: &Service, first: &RegionId, second: &RegionId) -> Option<String> {
    let alert = service.alerts.get(&AlertKind::SecondWriter)?;
    let is_open = alert.resolved_at.is_none() && !alert.is_in_phase(DriftPhase::Corrected);
    let (id, third) = (&service.manifest.service, &alert.to);
    (is_open && third != first && third != second).then(|| {
        format!(
            "a database in {third} accepts writes, and this move would not fence it: move {id} there, or stop that \
             database and run `meshctl alert ack {id}`"
        )
    })
}

fn require_still_fenced(service: &Service, run: &Run, now: Timestamp) -> GuardDecision {
    let fencing = &service.manifest.fence;
    // A dead-man fence stays engaged because its leases have ended, and nobody can renew them.
    if (fencing.is_leased() && fencing.is_self_fencing()) || is_promoted(run) {
        return GuardDecision::Allow;
    }
    let before = before_grant(&run.plan);
    let works = run.plan.steps.iter().filter(|step| before.contains(&step.id));
    let works = works.filter_map(|step| Some((step, run.work(&step.id, Direction::Forward)?)));
    let decide = |(step, work): (&Step, &StepExecution)| match &work.state {
        ExecutionState::Done if is_fence(run, step) && is_stale(work, now) => {
            GuardDecision::Recheck(vec![step.id.clone()])
        }
        ExecutionState::Done | ExecutionState::Skipped { .. } => GuardDecision::Allow,
        ExecutionState::Waiting
        | ExecutionState::Open
        | ExecutionState::Backoff { .. }
        | ExecutionState::Failed { .. } => {
            GuardDecision::Wait { reason: format!("step {} checks that {} is still fenced", step.id, run.plan.from) }
        }
    };
    combine(works.map(decide))
}

fn require_still_replicas(run: &Run, now: Timestamp) -> GuardDecision {
    let decide = |step: &Step| match run.work(&step.id, Direction::Undo).map(|work| (&work.state, work)) {
        Some((ExecutionState::Done, work)) if !is_stale(work, now) => GuardDecision::Allow,
        None | Some((ExecutionState::Done, _)) => GuardDecision::Recheck(vec![step.id.clone()]),
        Some((ExecutionState::Skipped { .. }, _)) => GuardDecision::Allow,
        Some((
            ExecutionState::Waiting
            | ExecutionState::Open
            | ExecutionState::Backoff { .. }
            | ExecutionState::Failed { .. },
            _,
        )) => {
            GuardDecision::Wait { reason: format!("step {} checks that {} is still a replica", step.id, step.region) }
        }
    };
    combine(run.plan.steps.iter().filter(|step| step.action.checks_replica()).map(decide))
}

/// All stale reads are repeated together, and only when none is in progress.
fn combine(decisions: impl Iterator<Item = GuardDecision>) -> GuardDecision {
    let mut stale: Vec<StepId> = Vec::new();
    for decision in decisions {
        if let GuardDecision::Recheck(steps) = decision {
            stale.extend(steps);
        } else if decision != GuardDecision::Allow {
            return decision;
        }
    }
    if stale.is_empty() { GuardDecision::Allow } else { GuardDecision::Recheck(stale) }
}

/// Whether the step's read-back shows that the old region is fenced. A reboot only ends sessions.
pub(crate) fn is_fence(run: &Run, step: &Step) -> bool {
    fences_source(&run.plan, step) && (step.action.detects_writer() || matches!(step.action, Action::HookFence { .. }))
}

fn is_stale(work: &StepExecution, now: Timestamp) -> bool {
    work.ended_at.is_none_or(|read| now.since(read) > READ_VALID_FOR)
}

/// Whether all databases of the target accept writes already.
fn is_promoted(run: &Run) -> bool {
    let mut promotions = run.plan.steps.iter().filter(|step| step.action.is_promotion()).peekable();
    let is_done =
        |step: &Step| run.work(&step.id, Direction::Forward).is_some_and(|work| work.state == ExecutionState::Done);
    promotions.peek().is_some() && promotions.all(is_done)
}
