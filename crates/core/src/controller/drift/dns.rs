//! A DNS name that does not lead where the committed state sends clients: page, and repair it if that is safe.
//!
//! A name that leads to a fenced region only harms clients, so the mesh repairs it. Any other answer may be a person's
//! decision, such as a maintenance page, and stays.

use std::time::Duration;

use super::readings::latest;
use super::regions::halt_reason;
use super::{alert_kind, has_run, is_down, open_alert, record_drift, resolve_alert, runs, watched_fences};
use crate::health::signal::{FenceState, RECORDS_PREFIX, Reading};
use crate::health::{Evidence, Observation};
use crate::manifest::{StandbyServes, TrafficRecord};
use crate::model::ids::{Hash32, RegionId};
use crate::model::role::StepRole;
use crate::model::text::format_duration;
use crate::model::time::Timestamp;
use crate::plan::{Plan, PlanKind};
use crate::planner::plan_traffic_repair;
use crate::state::alert::{AlertKind, DriftPhase};
use crate::state::evaluation::DnsSyncState;
use crate::state::run::{BY_MESH, Run, RunCause};
use crate::state::{ClusterState, Command, Service};

/// Agents receive the record sets to compare with within this time after a change.
const PROPAGATION_DELAY: Duration = Duration::from_secs(5);
/// An agent with many names reads each of them only every few minutes.
const FRESH_FOR: Duration = Duration::from_secs(600);
/// A repair relies on no older reading.
const REPAIR_FRESH_FOR: Duration = Duration::from_secs(60);
/// The guard relies on no older reading.
const GUARD_FRESH_FOR: Duration = Duration::from_secs(120);
/// A name that drifts again this soon is changed by a program, which would undo every repair.
const REPAIR_INTERVAL_MIN: Duration = Duration::from_secs(900);

struct DriftedName<'e> {
    reason: &'e str,
    points_to: Option<&'e RegionId>,
    at: Timestamp,
}

pub(super) fn due(
    cluster: &ClusterState,
    service: &Service,
    evidence: &Evidence,
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Vec<Command> {
    let (id, alert) = (&service.manifest.service, open_alert(service, AlertKind::DnsDrift));
    let drifts = |observation: &Observation| matches!(observation.signal.reading, Reading::Drift { .. });
    let is_quiet = alert.is_none() && !evidence.for_service(id).iter().any(drifts);
    if is_quiet || !has_run(service) || service.awaits_writer() || cluster.mutating_run(service).is_some() {
        return Vec::new();
    }
    let newest: Vec<Option<&Observation>> =
        service.manifest.traffic.iter().map(|name| newest(cluster, service, name, evidence)).collect();
    let drifted: Vec<DriftedName<'_>> =
        newest.iter().copied().flatten().filter_map(|observation| drift(service, observation)).collect();
    let Some(first) = drifted.first() else {
        let is_resolved = alert.is_some() && newest.iter().all(Option::is_some);
        return is_resolved.then(|| resolve_alert(service, AlertKind::DnsDrift)).into_iter().collect();
    };
    let suffix = if drifted.len() > 1 { " Other DNS names have drifted, too." } else { "" };
    let summary = format!("{}: `meshctl traffic repair {id}`.{suffix}", first.reason);
    let blocked = blocked_reason(cluster, service, &drifted, evidence);
    let (phase, text) = match &blocked {
        Some(reason) => (DriftPhase::Blocked, format!("{summary} The mesh does not run that: {reason}.")),
        None => {
            (DriftPhase::Correcting, format!("{summary} The mesh runs that, since the name leads to a fenced region."))
        }
    };
    // People are paged first.
    if let Some(command) = record_drift(service, AlertKind::DnsDrift, &service.active, phase, text) {
        return vec![command];
    }
    let is_fresh = drifted.iter().all(|name| evidence.now.since(name.at) <= REPAIR_FRESH_FOR);
    let plan = (blocked.is_none() && is_fresh).then(|| plan_traffic_repair(service).ok()).flatten();
    let start = |plan: Plan| Command::StartRun {
        plan_hash: hash(&plan),
        plan: Box::new(plan),
        by: BY_MESH.to_owned(),
        cause: RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    plan.map(start).into_iter().collect()
}

/// What the guard needs to know before a shift, or before a migration removes a region.
pub(super) fn sync_state(cluster: &ClusterState, service: &Service, evidence: &Evidence) -> DnsSyncState {
    let is_idle = service.procedure.is_none() && service.current_run.is_none();
    if is_idle || cluster.mutating_run(service).is_some_and(has_changed_dns) {
        return DnsSyncState::Unknown;
    }
    let editable = service.manifest.traffic.iter().filter(|name| name.routing.is_editable());
    let readings: Vec<Option<&Observation>> = editable.map(|name| newest(cluster, service, name, evidence)).collect();
    if let Some(drifted) = readings.iter().flatten().find_map(|observation| drift(service, observation)) {
        return DnsSyncState::Drifted(drifted.reason.to_owned());
    }
    // `None` is the minimum.
    let oldest =
        readings.iter().map(|observation| observation.map(|observation| observation.observed_at)).min().flatten();
    oldest.filter(|at| evidence.now.since(*at) <= GUARD_FRESH_FOR).map_or(DnsSyncState::Unknown, DnsSyncState::InSync)
}

/// The newest reading of the name, by an agent of the active region that knew the present record sets.
fn newest<'e>(
    cluster: &ClusterState,
    service: &Service,
    name: &TrafficRecord,
    evidence: &'e Evidence,
) -> Option<&'e Observation> {
    let dns_runs = runs(cluster, service).filter(|run| has_changed_dns(run));
    let changed_at = dns_runs.map(last_change).fold(service.applied_at, Timestamp::max).plus(PROPAGATION_DELAY);
    let is_relevant = |observation: &&Observation| {
        let observer = evidence.observers.get(&observation.signal.observer);
        observation.signal.subject.strip_prefix(RECORDS_PREFIX) == Some(name.name.as_str())
            && observation.signal.region == service.active
            && observer.is_some_and(|observer| observer.region == service.active)
            && matches!(observation.signal.reading, Reading::Passing { .. } | Reading::Drift { .. })
            && observation.observed_at > changed_at
            && evidence.now.since(observation.observed_at) <= FRESH_FOR
    };
    evidence
        .for_service(&service.manifest.service)
        .iter()
        .filter(is_relevant)
        .max_by_key(|observation| observation.observed_at)
}

fn has_changed_dns(run: &Run) -> bool {
    let mut names = run.plan.steps.iter().filter(|step| step.action.role() == StepRole::Traffic);
    names.any(|step| run.steps.get(&step.id).is_some_and(|work| !work.forward.intents.is_empty()))
}

/// A run that still watches clients has not ended, but its steps on names have.
fn last_change(run: &Run) -> Timestamp {
    let steps = run.steps.values().filter_map(|step| step.forward.ended_at);
    run.ended_at.or_else(|| steps.max()).unwrap_or(run.started_at)
}

/// `None` if the name leads to the active region. Another TTL pages nobody.
fn drift<'e>(service: &Service, observation: &'e Observation) -> Option<DriftedName<'e>> {
    let Reading::Drift { reason, points_to } = &observation.signal.reading else { return None };
    let points_to = points_to.as_ref();
    (points_to != Some(&service.active)).then_some(DriftedName { reason, points_to, at: observation.observed_at })
}

/// Why the repair is left to a person. It would change all names of the service, so each that drifted must allow it.
fn blocked_reason(
    cluster: &ClusterState,
    service: &Service,
    drifted: &[DriftedName<'_>],
    evidence: &Evidence,
) -> Option<String> {
    let (active, now) = (&service.active, evidence.now);
    let states = |region: &RegionId| -> Vec<Option<FenceState>> {
        let fences = watched_fences(&service.manifest, region)
            .into_iter()
            .filter(|fence| alert_kind(fence) == AlertKind::SecondWriter);
        fences.map(|fence| latest(cluster, service, &fence, evidence).map(|reading| reading.state)).collect()
    };
    let is_fenced = |region: &RegionId| {
        service.authority.get(region).is_some_and(|authority| !authority.state.may_write())
            && service.manifest.standby_serves != StandbyServes::Everything
            && !states(region).into_iter().flatten().any(FenceState::allows_writes)
    };
    let is_recent_repair = |run: &Run| {
        run.plan.kind == PlanKind::TrafficRepair
            && run.requested_by == BY_MESH
            && now.since(run.started_at) < REPAIR_INTERVAL_MIN
    };
    if !drifted.iter().all(|name| name.points_to.is_some_and(is_fenced)) {
        return Some("a person or a program may have chosen this answer".to_owned());
    }
    if states(active).into_iter().any(|state| state != Some(FenceState::Unfenced)) || is_down(service, active, evidence)
    {
        return Some(format!("{active} is not known to be serving"));
    }
    if runs(cluster, service).any(is_recent_repair) {
        return Some(format!("it already changed the records in the last {}", format_duration(REPAIR_INTERVAL_MIN)));
    }
    if service.active_rollout().is_some() {
        return Some("a rollout is in progress".to_owned());
    }
    halt_reason(cluster, service, now)
}
