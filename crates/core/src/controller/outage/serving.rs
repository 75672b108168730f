//! The regions that clients depend on, and whether a failure there needs an alert of its own.

use std::collections::BTreeSet;

use crate::controller::routing;
use crate::health::{Evidence, Impact, OBSERVER_TIMEOUT};
use crate::manifest::WriterMode;
use crate::model::ids::RegionId;
use crate::model::time::Timestamp;
use crate::plan::{Direction, PlanKind, Step, StepRole};
use crate::state::alert::AlertKind;
use crate::state::evaluation::FailoverEvaluation;
use crate::state::run::{ExecutionState, Run, RunState, StepExecution};
use crate::state::{ClusterState, Service};

/// The active region and every region with a share of the traffic, including what a run in progress has changed.
pub fn serving_regions<'f>(cluster: &'f ClusterState, service: &'f Service) -> BTreeSet<&'f RegionId> {
    let region_of = |destination: &String| service.manifest.region_of(destination);
    let mut regions: BTreeSet<&RegionId> = service.shares.weights().keys().filter_map(region_of).collect();
    regions.insert(&service.active);
    let Some(run) = cluster.mutating_run(service) else { return regions };
    let is_done =
        |step: &Step, direction| run.work(&step.id, direction).is_some_and(|work| work.state == ExecutionState::Done);
    let mut dns_steps = run.plan.steps.iter().filter(|step| step.action.role() == StepRole::Traffic);
    // A freeze can keep the result of a call unknown for hours.
    let has_unknown_outcome = |step: &Step| {
        let work = run.work(&step.id, Direction::Forward);
        work.is_some_and(|work| work.open_intent().is_some() || work.maybe_sent_since().is_some())
    };
    let may_have_changed = |step: &Step| {
        (is_done(step, Direction::Forward) || has_unknown_outcome(step)) && !is_done(step, Direction::Undo)
    };
    if !dns_steps.clone().any(may_have_changed) {
        return regions;
    }
    if run.plan.kind.moves() {
        let still_writes = service.authority.get(&run.plan.from).is_some_and(|old| old.state.may_write());
        if !still_writes && dns_steps.all(|step| is_done(step, Direction::Forward) && !is_done(step, Direction::Undo)) {
            regions.clear();
        }
        regions.insert(&run.plan.to);
    }
    regions.extend(run.plan.shares.weights().keys().filter_map(region_of));
    regions
}

/// The failure of a region that a move has fenced or paused before it was halted or overdue. Health checks can miss that: a
/// fenced PostgreSQL server still answers the mesh's own user.
pub(super) fn halted_fence_impact(
    cluster: &ClusterState,
    service: &Service,
    region: &RegionId,
    now: Timestamp,
) -> Option<Impact> {
    let run = cluster.moving_run(service).filter(|run| run.plan.from == *region)?;
    let done = |step: &Step, direction| run.work(&step.id, direction).filter(|work| work.state == ExecutionState::Done);
    let steps = |role| run.plan.steps.iter().filter(move |step| step.action.role() == role);
    let pools = steps(StepRole::Reconfigure).filter(|step| !run.plan.is_post_move(step));
    let has_moved = steps(StepRole::Promote)
        .chain(steps(StepRole::Traffic))
        .chain(pools)
        .all(|it| done(it, Direction::Forward).is_some());
    let fences = steps(StepRole::Fence).filter(|step| step.region == *region).chain(steps(StepRole::Quiesce));
    let fences = fences.filter(|step| done(step, Direction::Undo).is_none());
    // The result of a call that was sent just before the pause may not be recorded yet.
    let sent = fences.filter_map(|step| run.work(&step.id, Direction::Forward));
    let fenced_at = sent.filter_map(StepExecution::first_attempt_at).min();
    let since = fenced_at.or(service.revoking_region().map(|_| run.started_at)).filter(|_| !has_moved)?;
    let is_overdue = run.plan.kind == PlanKind::Switchover
        && run.rollback.is_none()
        && now.since(since) >= service.manifest.objectives.rto
        && steps(StepRole::Promote)
            .any(|step| step.action.properties().database_fence && done(step, Direction::Forward).is_none());
    let halted =
        cluster.halt_reason(run, now).or_else(|| is_overdue.then(|| format!("{} has not taken over", run.plan.to)))?;
    Some(Impact::Failing { since, reason: format!("its fence has begun, and the move has stopped ({halted})") })
}

/// The failure of an active region whose fence is applied: by hand, or by a run whose undo was given up.
pub(super) fn observed_fence_impact(
    service: &Service,
    region: &RegionId,
    evaluation: &FailoverEvaluation,
) -> Option<Impact> {
    let resource = evaluation.readings.fenced.as_ref().filter(|_| *region == service.active && service.is_managed())?;
    let reason = format!("{resource} accepts no writes: it is fenced, or a replica. Unfence it, or move the service");
    Some(Impact::Failing { since: evaluation.at, reason })
}

/// A region that keeps its clients only while its agents answer health checks, and has no connected agent. Its own checks
/// still pass, and nobody is left there to report that the name has drifted.
pub(super) fn fail_open_impact(
    cluster: &ClusterState,
    service: &Service,
    region: &RegionId,
    evidence: &Evidence,
) -> Option<Impact> {
    let is_target = routing::target(service, cluster.moving_run(service)) == region;
    if !is_target || !service.is_managed() || !routing::is_health_routed(&service.manifest) {
        return None;
    }
    let agents = evidence.observers.values().filter(|observer| observer.region == *region);
    let since = agents.filter_map(|agent| agent.last_seen_at).max();
    since.is_none_or(|at| evidence.now.since(at) >= OBSERVER_TIMEOUT).then(|| Impact::Unobserved {
        since: since.unwrap_or(evidence.leader_since),
        reason: format!(
            "no agent of {region} is connected. If none answers the DNS health checks, clients can be sent to the \
             other region. Start an agent in {region}"
        ),
    })
}

/// Whether people were already paged about the failure of `region` that began at `since`, or a move that makes progress
/// explains it.
pub(super) fn is_handled(
    cluster: &ClusterState,
    service: &Service,
    region: &RegionId,
    since: Timestamp,
    evidence: &Evidence,
) -> bool {
    let Some(run) = cluster.moving_run(service) else {
        let is_paged = AlertKind::REGION_DOWN.into_iter().any(|kind| service.open_alert(kind).is_some());
        return *region == service.active && is_paged;
    };
    // A page from before the failure does not report it.
    let mut requests = [AlertKind::LossApproval, AlertKind::Approval, AlertKind::Decision]
        .into_iter()
        .filter_map(|kind| service.open_alert(kind));
    let is_paged = requests.any(|alert| alert.subject.split('/').next() == Some(run.id.as_str()) && alert.at >= since);
    let is_within_rto = evidence.now.since(since.max(run.started_at)) < service.manifest.objectives.rto;
    explains(service, run, region) && (is_paged || is_within_rto && makes_progress(cluster, run, evidence))
}

/// A failover leaves a region that fails. A move of the only writer interrupts both regions, from its first change on.
fn explains(service: &Service, run: &Run, region: &RegionId) -> bool {
    let interrupts = |step: &Step| {
        matches!(
            step.action.role(),
            StepRole::Quiesce | StepRole::Fence | StepRole::StopRequests | StepRole::Traffic | StepRole::Promote
        ) && run.work(&step.id, Direction::Forward).is_some_and(|work| !work.intents.is_empty())
    };
    let moves_writer = service.manifest.writer == WriterMode::Single
        && (service.revoking_region().is_some() || run.plan.steps.iter().any(interrupts));
    match *region == run.plan.from {
        true => moves_writer || run.plan.kind == PlanKind::Failover,
        false => moves_writer && *region == run.plan.to,
    }
}

fn makes_progress(cluster: &ClusterState, run: &Run, evidence: &Evidence) -> bool {
    let destination = if run.rollback.is_some() { &run.plan.from } else { &run.plan.to };
    let mut agents = evidence.observers.values().filter(|observer| observer.region == *destination);
    let mut work = run.steps.values().flat_map(|step| std::iter::once(&step.forward).chain(&step.undo));
    matches!(run.state, RunState::Running | RunState::RollingBack)
        && cluster.halt_reason(run, evidence.now).is_none()
        && !work.any(|work| work.is_unanswered())
        && agents.any(|agent| agent.last_seen_at.is_some_and(|at| evidence.now.since(at) < OBSERVER_TIMEOUT))
}
