//! A rollback that is due and does not happen, whatever prevents it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::gate::{self, GateStatus};
use super::{Rollout, RolloutPhase};
use crate::health::Evidence;
use crate::model::ids::RegionId;
use crate::model::text::{excerpt, format_duration};
use crate::plan::StepRole;
use crate::state::health::{HealthStatus, RegionHealth};
use crate::state::run::RunState;
use crate::state::{ClusterState, Service};

/// Route 53 usually publishes a change within a minute.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(90);

/// Why the rollback is due, and what blocks it. `None` if none is due, or if it makes progress.
pub(crate) fn reason(
    cluster: &ClusterState,
    service: &Service,
    health: &BTreeMap<RegionId, RegionHealth>,
    evidence: &Evidence,
) -> Option<String> {
    let (rollout, spec) = service.active_rollout()?;
    let cause = match gate::first_failure(service, spec, &spec.rollback, evidence) {
        _ if rollout.phase == RolloutPhase::RollingBack => rollout.note.clone(),
        GateStatus::Failing(cause) => cause,
        GateStatus::Passing | GateStatus::Unknown(_) => return None,
    };
    Some(format!(
        "The rollback of rollout {} of {} is BLOCKED: {}. Traffic still goes to {}. Reason for the rollback: {}.",
        rollout.name,
        service.manifest.service,
        blocker(cluster, service, rollout, health, evidence)?,
        service.current_shares(),
        excerpt(&cause)
    ))
}

fn blocker(
    cluster: &ClusterState,
    service: &Service,
    rollout: &Rollout,
    health: &BTreeMap<RegionId, RegionHealth>,
    evidence: &Evidence,
) -> Option<String> {
    let (id, now) = (&service.manifest.service, evidence.now);
    if let Some(pause) = &rollout.paused {
        return Some(format!("the rollout is paused by {}", pause.by));
    }
    if let Some(freeze) = cluster.active_freeze(id, now) {
        return Some(cluster.describe_freeze(id, freeze));
    }
    if !service.enabled {
        return Some(format!("{id} is not enabled"));
    }
    if rollout.blocked {
        return Some(format!("run {} is blocked", rollout.run));
    }
    let mut destinations = rollout.before.weights().keys().filter_map(|name| service.manifest.region_of(name));
    let failing = destinations.find_map(|region| {
        let status = health.get(region)?.health;
        matches!(status, HealthStatus::Down | HealthStatus::Suspect)
            .then(|| format!("its destination {region} is {}", status.name()))
    });
    let Some(run) = cluster.mutating_run(service) else {
        return Some(failing.unwrap_or_else(|| "its run could not be started".to_owned()));
    };
    if run.plan.shares != rollout.before {
        return Some(failing.unwrap_or_else(|| format!("run {} ({}) has not ended", run.id, run.plan.kind)));
    }
    if let RunState::Blocked { reason, .. } = &run.state {
        return Some(format!("run {} is blocked: {}", run.id, excerpt(reason)));
    }
    let mut dns_steps = run.plan.steps.iter().filter(|step| step.action.role() == StepRole::Traffic);
    let has_started =
        dns_steps.any(|step| run.steps.get(&step.id).is_some_and(|work| !work.forward.intents.is_empty()));
    let elapsed = now.since(run.started_at);
    let late = (elapsed >= ROLLBACK_TIMEOUT)
        .then(|| format!("run {} has not ended after {}", run.id, format_duration(elapsed)));
    cluster.halt_reason(run, now).or(failing.filter(|_| !has_started)).or(late)
}
