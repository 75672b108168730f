//! Invariant OneWriter at the moment of the call: a region is opened for writes only if the other region of the run was
//! just seen unable to write.
//!
//! Before a promotion, the fences of the old region are read again. Before the old region is reopened, the databases of the
//! target are read again, and must still be replicas. Each read is the plan's own step, carried out once more by an agent of
//! that region. A read without an answer holds the run.

use std::time::Duration;

use super::Decision;
use crate::manifest::WriterMode;
use crate::model::ids::{RegionId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, Step};
use crate::policy::progress::fence::{before_grant, closes_old_region};
use crate::state::alert::{DriftPhase, Kind};
use crate::state::run::{Run, Work, WorkState};
use crate::state::{AuthorityState, Service};

/// How long the result of a read counts. A switchover of PostgreSQL promotes well within this time of its fence, so it reads
/// nothing twice.
pub const READ_VALID_FOR: Duration = Duration::from_secs(5);

pub(super) fn only_writer(
    service: &Service,
    run: &Run,
    direction: Direction,
    region: &RegionId,
    now: Timestamp,
) -> Decision {
    if service.manifest.writer == WriterMode::Multi {
        return Decision::Allow;
    }
    if service.authority.get(region).is_none_or(|authority| authority.state != AuthorityState::Granted) {
        let reason = format!("{region} has no write authority");
        // With leases, the old region gets its authority back once the target's leases have ended.
        return if service.manifest.fence.is_leased() { Decision::Wait { reason } } else { Decision::Deny { reason } };
    }
    if let Some(reason) = third_writer(service, &run.plan.to, &run.plan.from) {
        return Decision::Deny { reason };
    }
    match direction {
        Direction::Forward => still_fenced(service, run, now),
        Direction::Undo => still_replicas(run, now),
    }
}

/// Why neither region may be opened: agents have seen a database accept writes in a region that a move between these two
/// does not fence.
pub(crate) fn third_writer(service: &Service, one: &RegionId, other: &RegionId) -> Option<String> {
    let alert = service.episodes.get(&Kind::SecondWriter)?;
    let is_open = alert.ended.is_none() && !alert.is_in(DriftPhase::Corrected);
    let (id, third) = (&service.manifest.service, &alert.to);
    (is_open && third != one && third != other).then(|| {
        format!(
            "a database in {third} accepts writes, and this move would not fence it: move {id} there, or stop that \
             database and run `meshctl alert ack {id}`"
        )
    })
}

fn still_fenced(service: &Service, run: &Run, now: Timestamp) -> Decision {
    let fencing = &service.manifest.fence;
    // A dead-man fence stays closed because its leases have ended, and nobody can renew them.
    if (fencing.is_leased() && fencing.closes_without_agents()) || is_promoted(run) {
        return Decision::Allow;
    }
    let before = before_grant(&run.plan);
    let works = run.plan.steps.iter().filter(|step| before.contains(&step.id));
    let works = works.filter_map(|step| Some((step, run.work(&step.id, Direction::Forward)?)));
    let decide = |(step, work): (&Step, &Work)| match &work.state {
        WorkState::Done if is_fence(run, step) && is_stale(work, now) => Decision::Recheck(vec![step.id.clone()]),
        WorkState::Done | WorkState::Skipped { .. } => Decision::Allow,
        WorkState::Waiting | WorkState::Open | WorkState::Backoff { .. } | WorkState::Failed { .. } => {
            Decision::Wait { reason: format!("step {} checks that {} is still fenced", step.id, run.plan.from) }
        }
    };
    combine(works.map(decide))
}

fn still_replicas(run: &Run, now: Timestamp) -> Decision {
    let decide = |step: &Step| match run.work(&step.id, Direction::Undo).map(|work| (&work.state, work)) {
        Some((WorkState::Done, work)) if !is_stale(work, now) => Decision::Allow,
        None | Some((WorkState::Done, _)) => Decision::Recheck(vec![step.id.clone()]),
        Some((WorkState::Skipped { .. }, _)) => Decision::Allow,
        Some((WorkState::Waiting | WorkState::Open | WorkState::Backoff { .. } | WorkState::Failed { .. }, _)) => {
            Decision::Wait { reason: format!("step {} checks that {} is still a replica", step.id, step.region) }
        }
    };
    combine(run.plan.steps.iter().filter(|step| step.action.checks_replica()).map(decide))
}

/// All stale reads are repeated together, and only when none is in progress.
fn combine(decisions: impl Iterator<Item = Decision>) -> Decision {
    let mut stale: Vec<StepId> = Vec::new();
    for decision in decisions {
        if let Decision::Recheck(steps) = decision {
            stale.extend(steps);
        } else if decision != Decision::Allow {
            return decision;
        }
    }
    if stale.is_empty() { Decision::Allow } else { Decision::Recheck(stale) }
}

/// Whether the step's read-back shows that the old region is fenced. A reboot only ends sessions.
pub(crate) fn is_fence(run: &Run, step: &Step) -> bool {
    closes_old_region(&run.plan, step)
        && (step.action.shows_writer() || matches!(step.action, Action::HookFence { .. }))
}

fn is_stale(work: &Work, now: Timestamp) -> bool {
    work.ended_at.is_none_or(|read| now.since(read) > READ_VALID_FOR)
}

/// Whether all databases of the target accept writes already.
fn is_promoted(run: &Run) -> bool {
    let mut promotions = run.plan.steps.iter().filter(|step| step.action.is_promotion()).peekable();
    let is_done =
        |step: &Step| run.work(&step.id, Direction::Forward).is_some_and(|work| work.state == WorkState::Done);
    promotions.peek().is_some() && promotions.all(is_done)
}
