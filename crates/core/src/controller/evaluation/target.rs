//! Chooses the target of a failover. It must be healthy, have an agent that can act, not be a region that is being
//! left, and not share its fate with the active region.

use std::collections::BTreeMap;

use super::order::dependencies_in;
use crate::health::loss::{LagSample, Onset, expected, onset, samples};
use crate::health::{self, Evidence, OBSERVER_TIMEOUT, Observer};
use crate::manifest::RegionRole;
use crate::model::ids::RegionId;
use crate::model::text::format_duration;
use crate::plan::{PlanKind, PredictedLoss};
use crate::policy::progress::standby::targets;
use crate::state::health::{HealthStatus, RegionHealth};
use crate::state::readiness::ReadinessBlocker;
use crate::state::run::{Run, RunState};
use crate::state::{ClusterState, Service};

/// The reasons why a region is not ready as the target.
pub(super) fn blockers(
    cluster: &ClusterState,
    service: &Service,
    to: &RegionId,
    region_health: &BTreeMap<RegionId, RegionHealth>,
    evidence: &Evidence,
) -> Vec<String> {
    let mut reasons = Vec::new();
    if service.fence_runs.get(to).is_some_and(|fence_run| !fence_run.is_refence) {
        reasons.push("it was abandoned earlier, and is not proven fenced yet".to_owned());
    }
    let current = service.current_run.as_ref().and_then(|run| cluster.runs.get(run));
    if let Some(run) = current.filter(|run| run.rebuilding_region() == Some(to)) {
        reasons.push(format!("run {} is making it a standby, and its databases do not replicate yet", run.id));
    }
    reasons.extend(crate::policy::guard::writer::third_writer(service, &service.active, to));
    if service.manifest.share_fate(to, &service.active) {
        reasons.push(format!("it may be lost together with {} (`shares-fate-with`)", service.active));
    }
    match region_health.get(to) {
        Some(status) if status.health == HealthStatus::Healthy => {}
        Some(status) => reasons.push(format!(
            "it is {}, and only a healthy region can take over{}",
            status.health.name(),
            status.missing.first().map(|missing| format!(": {missing}")).unwrap_or_default()
        )),
        None => reasons.push("no data about it: does the service have a check for this region?".to_owned()),
    }
    if available_agents(to, evidence) == 0 {
        reasons.push(no_agents_reason(to, evidence));
    }
    let leaving = cluster.services.values().filter_map(|service| cluster.runs.get(service.current_run.as_ref()?));
    let mut leaving = leaving.filter(|run| run.plan.kind.moves() && run.plan.from == *to && !run.has_moved());
    if let Some(run) = leaving.find(|run| must_wait_for(cluster, service, run, evidence)) {
        reasons.push(format!("run {} is moving {} out of it", run.id, run.plan.service));
    }
    reasons
}

/// Whether a run that leaves a region keeps the service from moving there. The run of an unrelated service does so only
/// while it can proceed, and a switchover to the region that has failed cannot. A dependency may be fenced in the target
/// (invariant BlastCap).
fn must_wait_for(cluster: &ClusterState, service: &Service, run: &Run, evidence: &Evidence) -> bool {
    let is_stuck = run.state != RunState::Running
        || cluster.halt_reason(run, evidence.now).is_some()
        || (run.plan.kind == PlanKind::Switchover && run.plan.to == service.active);
    !is_stuck
        || run.plan.service == service.manifest.service
        || dependencies_in(cluster, service, &run.plan.from).contains(&run.plan.service)
}

fn no_agents_reason(region: &RegionId, evidence: &Evidence) -> String {
    let observers = evidence.observers.values().filter(|observer| observer.region == *region);
    let last_seen = observers.filter_map(|observer| observer.last_seen_at).max();
    match last_seen.map(|at| evidence.now.since(at)) {
        Some(silence) if silence < OBSERVER_TIMEOUT => {
            "all of its connected agents are degraded: check their logs".to_owned()
        }
        Some(silence) => {
            format!("none of its agents has answered for {}: start one, or check its log", format_duration(silence))
        }
        None => "none of its agents has answered this leader: start one, or check its log".to_owned(),
    }
}

/// Agents of the region that can act now.
pub(super) fn available_agents(region: &RegionId, evidence: &Evidence) -> usize {
    let observers = evidence.observers.values().filter(|observer| observer.region == *region);
    let can_act = |observer: &&Observer| {
        observer.degradation.is_none()
            && observer.last_seen_at.is_some_and(|at| evidence.now.since(at) < OBSERVER_TIMEOUT)
    };
    observers.filter(can_act).count()
}

/// Why a region could not take over, according to its last check. That may be minutes old, so it only decides which
/// region a new run tries first; each run checks again before it changes anything. A run in progress does not switch to
/// such a region.
pub(super) fn readiness_blocker<'e>(
    service: &Service,
    to: &RegionId,
    evidence: &'e Evidence,
) -> Option<&'e ReadinessBlocker> {
    evidence.readiness_checks.get(&service.manifest.service)?.blocker(service, to)
}

/// The best of these regions: by readiness, then by the rank in the manifest, then by the expected loss.
pub(super) fn choose<'r>(
    cluster: &ClusterState,
    service: &Service,
    onset: Onset,
    region_health: &BTreeMap<RegionId, RegionHealth>,
    evidence: &Evidence,
    samples: &[LagSample],
    candidates: impl Iterator<Item = &'r RegionId>,
) -> Option<RegionId> {
    candidates
        .min_by_key(|region| {
            let loss: PredictedLoss = expected(service, region, onset, samples);
            let total = loss.total();
            (
                blockers(cluster, service, region, region_health, evidence).len(),
                !service.is_protected_by(region),
                readiness_blocker(service, region, evidence).is_some(),
                service.manifest.rank(region),
                total.is_none(),
                total,
            )
        })
        .cloned()
}

/// The target to suggest from health statuses alone: preferably a healthy region that does not share its fate with the
/// active one, then by the rank in the manifest. `None` if every other region is down.
pub fn suggest_target<'s>(
    service: &'s Service,
    region_health: &BTreeMap<RegionId, RegionHealth>,
) -> Option<&'s RegionId> {
    let health_of = |region: &RegionId| region_health.get(region).map(|status| status.health);
    let candidates = targets(service).filter(|region| health_of(region) != Some(HealthStatus::Down));
    candidates.min_by_key(|region| {
        let is_healthy = health_of(region) == Some(HealthStatus::Healthy);
        let is_independent = !service.manifest.share_fate(region, &service.active);
        (!(is_healthy && is_independent), !service.is_protected_by(region), service.manifest.rank(region))
    })
}

/// The target of a manual failover that names no region. The error explains why no region can be recommended.
pub fn recommended(cluster: &ClusterState, service: &Service, evidence: &Evidence) -> Result<RegionId, String> {
    let region_health = health::assess(service, evidence);
    let is_down =
        |region: &RegionId| region_health.get(region).is_some_and(|status| status.health == HealthStatus::Down);
    let has_moved = service.manifest.regions.get(&service.active) != Some(&RegionRole::Primary);
    if has_moved && !is_down(&service.active) {
        let active = &service.active;
        return Err(format!(
            "it has already moved to {active}, and {active} is not down. To move it again, name a region with `--to`"
        ));
    }
    let active = region_health.get(&service.active);
    let onset = active.map_or(Onset::now(evidence.now), |active| onset(service, active, evidence.now));
    let samples = samples(service, evidence, onset);
    let others: Vec<&RegionId> = targets(service).collect();
    let chosen = choose(cluster, service, onset, &region_health, evidence, &samples, others.iter().copied());
    let chosen = chosen.ok_or_else(|| "the service has no other region".to_owned())?;
    let reasons_for = |region: &RegionId| {
        let mut region_blockers = blockers(cluster, service, region, &region_health, evidence);
        region_blockers.extend(readiness_blocker(service, region, evidence).map(|blocker| blocker.text.clone()));
        region_blockers
    };
    // A sole standby is chosen unless it is down. The plan then shows any obstacle.
    if (others.len() == 1 && !is_down(&chosen)) || reasons_for(&chosen).is_empty() {
        return Ok(chosen);
    }
    let reasons: Vec<String> =
        others.iter().map(|region| format!("{region}: {}", reasons_for(region).join("; "))).collect();
    Err(format!("no standby is ready to take over ({}). `--to REGION` moves it anyway", reasons.join(". ")))
}
