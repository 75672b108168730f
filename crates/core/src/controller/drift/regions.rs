//! Which region writes, and when the mesh must leave the fences of another one alone.

use crate::controller::engine::blocked_until;
use crate::model::ids::RegionId;
use crate::model::time::Timestamp;
use crate::plan::{Direction, Step};
use crate::state::run::{ExecutionState, Run, RunState};
use crate::state::{ClusterState, Service};

/// The region whose databases are meant to accept writes. A move changes it with its last promotion, which can be hours
/// before the service is active there.
pub(super) fn writer<'f>(cluster: &'f ClusterState, service: &'f Service) -> &'f RegionId {
    cluster.moving_run(service).filter(|run| has_promoted(run)).map_or(&service.active, |run| &run.plan.to)
}

/// The run that may unfence or rebuild `region`. Until its promotions are done, a move can end in either of its
/// regions.
pub(super) fn claimed_by<'f>(cluster: &'f ClusterState, service: &Service, region: &RegionId) -> Option<&'f Run> {
    cluster.mutating_run(service).filter(|run| {
        // A rebuild is often blocked because the database is unfenced.
        let is_blocked = matches!(run.state, RunState::Blocked { .. });
        let rebuilds = run.rebuilding_region() == Some(region);
        let is_involved = run.plan.from == *region || run.plan.to == *region;
        (run.plan.kind.moves() && is_involved && !has_promoted(run))
            || (rebuilds && !is_blocked && !awaits_older_call(cluster, service, run))
    })
}

/// Why the mesh may not fence `region` now. It is checked when the fence is proposed, when it is committed, and after
/// every later change of the service.
pub(crate) fn fence_blocker(
    cluster: &ClusterState,
    service: &Service,
    region: &RegionId,
    now: Timestamp,
) -> Option<String> {
    if region == writer(cluster, service) {
        return Some(format!("{region} is the region that writes"));
    }
    let claimed = || {
        let run = &claimed_by(cluster, service, region)?.id;
        Some(format!("run {run} may need {region} (`meshctl run watch {run}`)"))
    };
    halt_reason(cluster, service, now).or_else(claimed)
}

/// Why people allow no change of the service now (invariant HumanWins).
pub(super) fn halt_reason(cluster: &ClusterState, service: &Service, now: Timestamp) -> Option<String> {
    let id = &service.manifest.service;
    if service.awaits_writer() {
        return Some(format!("the writer of {id} is not confirmed (`meshctl service enable {id} --writer REGION`)"));
    }
    if !service.enabled {
        return Some(format!("{id} is not enabled (`meshctl service enable {id}`)"));
    }
    if cluster.active_freeze(id, now).is_some() {
        let is_own = service.freeze.as_ref().is_some_and(|freeze| freeze.until > now);
        return Some(match is_own {
            true => format!("{id} is frozen (`meshctl unfreeze {id}`)"),
            false => "the mesh is frozen (`meshctl unfreeze`)".to_owned(),
        });
    }
    let run = &cluster.runs.get(service.current_run.as_ref()?).filter(|run| run.paused.is_some())?.id;
    Some(format!("run {run} is paused (`meshctl run resume {run}`)"))
}

/// Whether the run has changed nothing in its target, and cannot for up to ten minutes.
fn awaits_older_call(cluster: &ClusterState, service: &Service, run: &Run) -> bool {
    let mut changes = run.plan.steps.iter().filter(|step| step.region == run.plan.to && step.action.mutates());
    let is_unstarted = |step: &Step| run.work(&step.id, Direction::Forward).is_some_and(|work| work.intents.is_empty());
    let is_blocked =
        |step: &Step| blocked_until(service, run, step, Direction::Forward).is_some_and(|until| until > cluster.now);
    changes.clone().all(is_unstarted) && changes.any(is_blocked)
}

fn has_promoted(run: &Run) -> bool {
    // Without a database, the steps that unfence the target take the place of its promotion.
    let has_database = run.plan.steps.iter().any(|step| step.action.is_promotion());
    let enables_writes =
        |step: &&Step| if has_database { step.action.is_promotion() } else { step.action.enables_writes() };
    let mut promotions = run.plan.steps.iter().filter(enables_writes).peekable();
    let is_done =
        |step: &Step| run.work(&step.id, Direction::Forward).is_some_and(|work| work.state == ExecutionState::Done);
    run.rollback.is_none() && promotions.peek().is_some() && promotions.all(is_done)
}
