//! With `automatic: full`, takes the share of a region that is down back to healthy regions. If the active region is
//! down, a failover replaces all shares instead.

use super::is_healthy;
use crate::controller::evaluation::Judgement;
use crate::controller::rollout::Phase;
use crate::manifest::AutomaticMode;
use crate::model::ids::{Hash32, RegionId};
use crate::plan::shift::Shares;
use crate::plan::{Plan, PlanKind};
use crate::planner::plan_shift;
use crate::state::health::Verdict;
use crate::state::run::{BY_MESH, Cause, RunState};
use crate::state::{Command, Fleet, Service};

/// `failed`: the regions that have failed for `policy.sustained` while they served.
pub(super) fn take_back(
    fleet: &Fleet,
    service: &Service,
    judgement: &Judgement,
    failed: &[&RegionId],
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Option<Command> {
    let (id, manifest, now) = (&judgement.service, &service.manifest, judgement.at);
    let (dead, since) = failed.iter().find_map(|region| {
        let health = judgement.regions.get(*region).filter(|health| health.verdict == Verdict::Down)?;
        Some((*region, health.since.unwrap_or_default()))
    })?;
    let windows = &manifest.policy.windows;
    let may_act = service.armed
        && manifest.policy.automatic == AutomaticMode::Full
        && fleet.frozen(id, now).is_none()
        && (windows.is_empty() || windows.iter().any(|window| window.contains(now)));
    if !may_act || !is_healthy(judgement, &service.active) {
        return None;
    }
    let is_usable = |destination: &String| manifest.region_of(destination).is_some_and(|it| is_healthy(judgement, it));
    if let Some((rollout, _)) = service.rolling() {
        let may_go_back = rollout.paused.is_none() && rollout.phase != Phase::RollingBack;
        return (may_go_back && rollout.before.weights().keys().all(is_usable)).then(|| Command::Abort {
            run: rollout.run.clone(),
            by: BY_MESH.to_owned(),
            reason: format!("{dead} is down"),
        });
    }
    // If a person has aborted the attempt of this outage, people take over.
    let was_aborted = fleet.runs.values().any(|run| {
        let is_ours = run.plan.service == *id && run.plan.kind == PlanKind::Shift && run.requested_by == BY_MESH;
        is_ours && run.started_at >= since && run.state != RunState::Done
    });
    if service.current_run.is_some() || was_aborted {
        return None;
    }
    let left = service.shares.weights().iter().filter(|(destination, _)| is_usable(destination));
    let left = Shares::new(left.map(|(destination, weight)| (destination.clone(), *weight))).ok();
    let left = left.map(|left| left.sole().map_or_else(|| left.clone(), Shares::whole));
    let mut candidates = left.into_iter().chain([Shares::whole(service.active.as_str())]);
    let plan = candidates.find_map(|shares| plan_shift(service, &shares).ok())?;
    Some(Command::StartRun {
        plan_hash: hash(&plan),
        plan: Box::new(plan),
        by: BY_MESH.to_owned(),
        cause: Cause::Asked,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    })
}
