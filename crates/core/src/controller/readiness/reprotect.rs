//! `policy.reprotect: automatic`: the region that a service has left becomes its standby again without a person, as soon
//! as it is back and fenced.
//!
//! It is the run of `meshctl service reprotect`, once after each move: if it fails or is aborted, people take over. An RDS
//! instance is kept under another name. A PostgreSQL server is rebuilt in its place, so one that is known to have writes
//! of its own waits for a person: afterwards they are only in a copy of its data directory.

use crate::manifest::ReprotectPolicy;
use crate::model::ids::{RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::PlanKind;
use crate::state::run::{MeasuredLoss, Run, RunState};
use crate::state::{Authority, ClusterState, Command, Service, WAVE_SIZE, has_databases};

use super::{NotReadyCause, ReadinessChecks, ServiceReadiness, is_overdue};
use crate::state::alert::{Alert, AlertKind};

/// What is to be done about the region that the service has left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReprotectDecision {
    /// The mesh begins to make it a standby.
    Start { region: RegionId },
    /// Only a person can.
    NeedsOperator { reason: String },
}

impl ServiceReadiness {
    /// Adds to a "not ready" report why the mesh does not reprotect automatically.
    #[must_use]
    pub fn with_reprotect(self, decision: Option<&ReprotectDecision>) -> Self {
        match (self, decision) {
            (Self::NotReady { to, cause, text }, Some(ReprotectDecision::NeedsOperator { reason })) => {
                Self::NotReady { to, cause, text: format!("{reason}. {text}") }
            }
            (readiness, _) => readiness,
        }
    }
}

/// `None` if there is nothing to do now. `checks`: the last checks, made while no run of the service was in progress.
pub fn reprotect_decision(
    cluster: &ClusterState,
    id: &ServiceId,
    checks: &ReadinessChecks,
    now: Timestamp,
) -> Option<ReprotectDecision> {
    let service = cluster.services.get(id).filter(|service| may_start(cluster, service, now))?;
    let (region, former) = previous_primary(service)?;
    let is_fenced =
        !former.state.may_write() && !former.state.is_unproven() && !service.fence_runs.contains_key(region);
    // The checks prove nothing about a region that is not back yet.
    let lacks_replica = checks.blocker(service, region).is_some_and(|blocker| blocker.cause == NotReadyCause::Replica);
    let move_run = last_move(cluster, service);
    if !is_fenced || !lacks_replica || was_tried(cluster, service, region, move_run) {
        return None;
    }
    Some(match may_have_lost_writes(service, region, move_run) {
        true => ReprotectDecision::NeedsOperator {
            reason: format!(
                "{region} may have writes that {active} lacks, which `meshctl run resolve` lists. \
                 `meshctl service reprotect {id}` keeps a copy of its data directory, and makes it a standby",
                active = service.active
            ),
        },
        false => ReprotectDecision::Start { region: region.clone() },
    })
}

/// People wait for a standby that is being made, and it takes longer than the manifest allows. During a run, the mesh
/// does not check whether a standby could take over.
pub fn overdue(cluster: &ClusterState, now: Timestamp) -> Vec<Command> {
    let due = cluster.services.iter().filter_map(|(id, service)| {
        let run = cluster.runs.get(service.current_run.as_ref()?).filter(|run| service.enabled && is_reprotect(run))?;
        let open = |kind: AlertKind| service.alerts.get(&kind).filter(|alert: &&Alert| alert.resolved_at.is_none());
        let moved_at = last_move(cluster, service).and_then(|run| run.ended_at).unwrap_or(run.started_at);
        let since = open(AlertKind::NotReady).map_or(moved_at, |alert| alert.at);
        let is_new = open(AlertKind::StandbyOverdue).is_none() && is_overdue(service, since, now);
        is_new.then(|| Command::RecordNotReady {
            service: id.clone(),
            to: run.plan.to.clone(),
            since,
            cause: NotReadyCause::Replica,
            text: format!("run {} makes {} a standby, and has not finished", run.id, run.plan.to),
        })
    });
    due.collect()
}

fn may_start(cluster: &ClusterState, service: &Service, now: Timestamp) -> bool {
    let running = cluster.live_runs().filter(|(_, run)| is_reprotect(run)).count();
    service.manifest.policy.reprotect == ReprotectPolicy::Automatic
        && service.enabled
        && !service.unconfirmed
        && has_databases(service)
        && service.current_run.is_none()
        && service.drill().is_none()
        && service.active_rollout().is_none()
        && cluster.active_freeze(&service.manifest.service, now).is_none()
        && running < WAVE_SIZE
}

fn is_reprotect(run: &Run) -> bool {
    matches!(run.plan.kind, PlanKind::Reprotect | PlanKind::Rejoin)
}

fn previous_primary(service: &Service) -> Option<(&RegionId, &Authority)> {
    let is_standby = |region: &RegionId| *region != service.active && service.manifest.regions.contains_key(region);
    let former = service.authority.iter().filter(|(region, _)| is_standby(region));
    former.max_by_key(|(_, authority)| authority.generation)
}

/// The last completed move to the active region, if it is still in the state.
fn last_move<'f>(cluster: &'f ClusterState, service: &Service) -> Option<&'f Run> {
    let ended = cluster.runs.values().filter(|run| run.plan.service == service.manifest.service);
    let moves =
        ended.filter(|run| run.plan.kind.moves() && run.plan.to == service.active && run.state == RunState::Done);
    moves.max_by_key(|run| run.started_at)
}

/// Since the move, was the region made a standby, or did a person stop that?
fn was_tried(cluster: &ClusterState, service: &Service, region: &RegionId, move_run: Option<&Run>) -> bool {
    let reprotects =
        cluster.runs.values().filter(|run| run.plan.service == service.manifest.service && is_reprotect(run));
    let mut since = reprotects
        .filter(|run| run.plan.to == *region && move_run.is_none_or(|move_run| run.started_at > move_run.started_at));
    since.any(|run| run.state == RunState::Done || run.rollback.is_some())
}

/// Could the server have writes that nobody else has, and that nobody has dealt with?
fn may_have_lost_writes(service: &Service, region: &RegionId, move_run: Option<&Run>) -> bool {
    if !service.manifest.databases().any(|database| database.rebuilds_in_place) {
        return false;
    }
    let lost_writes = || service.lost_writes.iter().filter(|lost_writes| lost_writes.region == *region);
    let is_resolved =
        |run: &Run| lost_writes().any(|lost_writes| lost_writes.run == run.id && lost_writes.resolution.is_some());
    let lost_nothing = |run: &Run| {
        run.plan.kind == PlanKind::Switchover || matches!(run.measured_loss, Some(MeasuredLoss::Nothing { .. }))
    };
    lost_writes().any(|lost_writes| lost_writes.resolution.is_none())
        || !move_run.is_some_and(|run| lost_nothing(run) || is_resolved(run))
}
