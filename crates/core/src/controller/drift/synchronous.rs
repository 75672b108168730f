//! Keeps a synchronous standby: chooses one, replaces a lost one, and alerts people while there is none.
//!
//! Readings only start runs and end the protection. Only the steps of a run establish it.

use std::time::Duration;

use super::regions::{halt_reason, writer};
use super::{open_alert, readings, record_drift, resolve_alert, runs};
use crate::health::Evidence;
use crate::health::loss::{self, Onset};
use crate::health::signal::FenceState;
use crate::manifest::Manifest;
use crate::model::ids::{Hash32, RegionId};
use crate::model::text::excerpt;
use crate::plan::{Plan, PlanKind, Step};
use crate::planner::synchronous::{plan, stall_watch, standby_watch};
use crate::state::alert::{AlertKind, DriftPhase};
use crate::state::run::{BY_MESH, Run, RunCause, RunState};
use crate::state::{ClusterState, Command, Service};

/// Commits wait while a new synchronous standby catches up, so its lag plus the age of that reading is at most this.
const LAG_MAX: Duration = Duration::from_secs(5);
/// The pause before a failed or aborted change is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// The same for a release, for which commits wait.
const RELEASE_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Agents report within this time of a new manifest or the end of a run.
const ALERT_DELAY: Duration = Duration::from_secs(10);

/// What the agents of the active region read like fences. Empty without `synchronous`.
pub fn watched_replication(manifest: &Manifest, active: &RegionId) -> Vec<Step> {
    let standbys = manifest.regions.keys().filter(|region| *region != active);
    standbys
        .filter_map(|standby| standby_watch(manifest, active, standby))
        .chain(stall_watch(manifest, active))
        .collect()
}

pub(super) fn due(
    cluster: &ClusterState,
    service: &Service,
    evidence: &Evidence,
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Vec<Command> {
    let (manifest, active) = (&service.manifest, &service.active);
    let resolve = |kind| open_alert(service, kind).map(|_| resolve_alert(service, kind));
    let raise = |kind, text| record_drift(service, kind, active, DriftPhase::Blocked, text);
    let Some(stalls) = stall_watch(manifest, active) else {
        return [AlertKind::NotSynchronous, AlertKind::CommitsBlocked].into_iter().filter_map(resolve).collect();
    };
    let read = |step: &Step| readings::latest(cluster, service, step, evidence);
    let stall = read(&stalls);
    let is_stalled =
        stall.is_some_and(|it| it.state == FenceState::Partial && it.at.since(it.since) >= manifest.policy.sustained);
    let blocked = match is_stalled {
        true => raise(AlertKind::CommitsBlocked, format!("commits in {active} wait for a standby that confirms none")),
        false => stall.filter(|it| it.state == FenceState::Fenced).and_then(|_| resolve(AlertKind::CommitsBlocked)),
    };
    // Commits wait whether or not the mesh may act.
    if !service.enabled {
        return blocked.into_iter().chain(resolve(AlertKind::NotSynchronous)).collect();
    }
    if let Some(standby) = &service.synchronous_standby
        && writer(cluster, service) == active
        && standby_watch(manifest, active, standby)
            .and_then(|step| read(&step))
            .is_some_and(|it| it.state.allows_writes())
    {
        let text =
            format!("{active} can commit without {standby}: a setting has changed, or another standby has its name");
        return Vec::from_iter(raise(AlertKind::NotSynchronous, text));
    }
    // Without a reading the primary may be lost, and a change would only end the protection.
    if let Some(plan) = stall.and_then(|_| next_change(cluster, service, evidence, is_stalled)) {
        return vec![Command::StartRun {
            plan_hash: hash(&plan),
            plan: Box::new(plan),
            by: BY_MESH.to_owned(),
            cause: RunCause::Manual,
            loss: None,
            safety: Vec::new(),
            approvals: Vec::new(),
            parent: None,
        }];
    }
    if cluster
        .mutating_run(service)
        .is_some_and(|run| run.plan.kind == PlanKind::Replication && cluster.halt_reason(run, evidence.now).is_none())
    {
        return Vec::new();
    }
    let asynchronous =
        asynchronous_text(cluster, service, evidence).and_then(|text| raise(AlertKind::NotSynchronous, text));
    blocked.into_iter().chain(asynchronous).collect()
}

fn next_change(cluster: &ClusterState, service: &Service, evidence: &Evidence, is_stalled: bool) -> Option<Plan> {
    let (manifest, active, now) = (&service.manifest, &service.active, evidence.now);
    // If somebody has promoted the standby, the waiting commits are all that prevents two writers.
    let has_second_writer =
        open_alert(service, AlertKind::SecondWriter).is_some_and(|alert| !alert.is_in_phase(DriftPhase::Corrected));
    let is_needed = is_stalled || service.synchronous_standby.is_none();
    if !is_needed
        || has_second_writer
        || cluster.mutating_run(service).is_some()
        || halt_reason(cluster, service, now).is_some()
    {
        return None;
    }
    let has_failed = |to: &RegionId, pause: Duration| {
        let mut failed = changes(cluster, service).filter(|run| run.plan.to == *to && run.state != RunState::Done);
        failed.any(|run| run.ended_at.is_some_and(|at| now.since(at) < pause))
    };
    let changed_at = runs(cluster, service).filter_map(|run| run.ended_at).max().unwrap_or_default();
    let samples = loss::samples(service, evidence, Onset::now(now));
    let current = samples.iter().filter(|sample| {
        manifest.promoted().any(|name| *name == *sample.resource)
            && sample.at > changed_at
            && sample.lag.saturating_add(now.since(sample.at)) <= LAG_MAX
    });
    let candidates = current.map(|sample| &sample.region).filter(|to| {
        *to != active
            && !service.is_protected_by(to)
            && !manifest.share_fate(to, active)
            && !has_failed(to, RETRY_PAUSE)
    });
    let release = (is_stalled && !has_failed(active, RELEASE_RETRY_PAUSE)).then_some(active);
    plan(service, candidates.min_by_key(|to| manifest.rank(to)).or(release)?).ok()
}

fn asynchronous_text(cluster: &ClusterState, service: &Service, evidence: &Evidence) -> Option<String> {
    let others = runs(cluster, service).filter(|run| run.plan.kind != PlanKind::Replication);
    let changed_at = others.filter_map(|run| run.ended_at).fold(service.applied_at, Ord::max);
    if service.synchronous_standby.is_some() || evidence.now.since(changed_at) < ALERT_DELAY {
        return None;
    }
    let last = changes(cluster, service).max_by_key(|run| run.plan.generation).and_then(Run::failed_step);
    let cause = halt_reason(cluster, service, evidence.now).or_else(|| last.map(|(_, reason)| excerpt(reason)));
    Some(format!(
        "{} has no synchronous standby, so a failover could lose commits: {}",
        service.active,
        cause.as_deref().unwrap_or("no standby is ready. After a move, run `meshctl service reprotect`")
    ))
}

fn changes<'c>(cluster: &'c ClusterState, service: &'c Service) -> impl Iterator<Item = &'c Run> {
    runs(cluster, service).filter(|run| run.plan.kind == PlanKind::Replication && run.plan.from == service.active)
}
