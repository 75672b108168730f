//! With `automatic: full`, takes the share of a region that is down back to healthy regions. If the active region is
//! down, a failover replaces all shares instead.

use super::is_healthy;
use crate::controller::evaluation::FailoverEvaluation;
use crate::controller::rollout::RolloutPhase;
use crate::manifest::AutomaticMode;
use crate::model::ids::{Hash32, RegionId};
use crate::plan::shift::Shares;
use crate::plan::{Plan, PlanKind};
use crate::planner::plan_shift;
use crate::state::health::HealthStatus;
use crate::state::run::{BY_MESH, RunCause, RunState};
use crate::state::{ClusterState, Command, Service};

/// `failed`: the regions that have failed for `policy.sustained` while they served.
pub(super) fn shift_from_failed_region(
    cluster: &ClusterState,
    service: &Service,
    evaluation: &FailoverEvaluation,
    failed: &[&RegionId],
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Option<Command> {
    let (id, manifest, now) = (&evaluation.service, &service.manifest, evaluation.at);
    let (dead, since) = failed.iter().find_map(|region| {
        let health = evaluation.regions.get(*region).filter(|health| health.health == HealthStatus::Down)?;
        Some((*region, health.since.unwrap_or_default()))
    })?;
    let windows = &manifest.policy.windows;
    let may_act = service.enabled
        && manifest.policy.automatic == AutomaticMode::Full
        && cluster.active_freeze(id, now).is_none()
        && (windows.is_empty() || windows.iter().any(|window| window.contains(now)));
    if !may_act || !is_healthy(evaluation, &service.active) {
        return None;
    }
    let is_usable = |destination: &String| manifest.region_of(destination).is_some_and(|it| is_healthy(evaluation, it));
    if let Some((rollout, _)) = service.active_rollout() {
        let may_roll_back = rollout.paused.is_none() && rollout.phase != RolloutPhase::RollingBack;
        return (may_roll_back && rollout.before.weights().keys().all(is_usable)).then(|| Command::Abort {
            run: rollout.run.clone(),
            by: BY_MESH.to_owned(),
            reason: format!("{dead} is down"),
        });
    }
    // If a person has aborted the attempt of this outage, people take over.
    let was_aborted = cluster.runs.values().any(|run| {
        let is_automatic_shift =
            run.plan.service == *id && run.plan.kind == PlanKind::Shift && run.requested_by == BY_MESH;
        is_automatic_shift && run.started_at >= since && run.state != RunState::Done
    });
    if service.current_run.is_some() || was_aborted {
        return None;
    }
    let remaining = service.shares.weights().iter().filter(|(destination, _)| is_usable(destination));
    let remaining = Shares::new(remaining.map(|(destination, weight)| (destination.clone(), *weight))).ok();
    let remaining =
        remaining.map(|remaining| remaining.sole_destination().map_or_else(|| remaining.clone(), Shares::all_to));
    let mut candidates = remaining.into_iter().chain([Shares::all_to(service.active.as_str())]);
    let plan = candidates.find_map(|shares| plan_shift(service, &shares).ok())?;
    Some(Command::StartRun {
        plan_hash: hash(&plan),
        plan: Box::new(plan),
        by: BY_MESH.to_owned(),
        cause: RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    })
}
