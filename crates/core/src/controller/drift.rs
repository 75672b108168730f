//! Invariant FenceStays: fences and DNS answers are desired state.
//!
//! Agents keep reading the fences of their own region and the names of the active one, and report them as signals. From
//! these the leader decides what [`due`] returns: an alert for each kind of drift, and the run that corrects it where
//! that is safe. Nothing is remembered between two calls except what was committed, so a new leader continues.

use std::time::Duration;

use crate::health::signal::FENCE_PREFIX;
use crate::health::{self, Evidence, HealthStatus};
use crate::model::ids::{Generation, Hash32, RegionId};
use crate::model::role::StepRole;
use crate::plan::{Plan, Step, TargetSystem};
use crate::state::alert::{Alert, AlertKind, DriftPhase};
use crate::state::evaluation::DriftReadings;
use crate::state::run::Run;
use crate::state::{ClusterState, Command, Service};

mod dns;
mod fences;
mod readings;
mod regions;
mod synchronous;

pub(crate) use regions::fence_blocker;
pub use synchronous::watched_replication;

/// The time limit of one reading.
pub const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// What the leader proposes for the service now, in this order. `hash` names a plan, as in the log.
pub fn due(
    cluster: &ClusterState,
    service: &Service,
    evidence: &Evidence,
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Vec<Command> {
    let mut commands = fences::due(cluster, service, evidence);
    commands.extend(dns::due(cluster, service, evidence, hash));
    commands.extend(synchronous::due(cluster, service, evidence, hash));
    commands
}

pub(crate) fn readings(cluster: &ClusterState, service: &Service, evidence: &Evidence) -> DriftReadings {
    DriftReadings {
        fenced: fences::fenced_in_active(cluster, service, evidence),
        writers: fences::writers(cluster, service, evidence),
        dns: dns::sync_state(cluster, service, evidence),
    }
}

/// The fences that the agents of `region` read. Steps that only complete a fence, such as a reboot, have no state.
pub fn watched_fences(manifest: &crate::manifest::Manifest, region: &RegionId) -> Vec<Step> {
    let mut steps = crate::planner::fence_steps(manifest, region);
    steps.retain(|step| step.after.is_empty());
    steps
}

/// The subject of the signals about this fence.
pub fn subject(fence: &Step) -> String {
    format!("{FENCE_PREFIX}{}", fence.id)
}

pub fn read_interval(fence: &Step) -> Duration {
    fence.action.properties().fence_read_interval
}

/// The alert that this fence raises when it is open.
pub(crate) fn alert_kind(fence: &Step) -> AlertKind {
    let is_database = fence.action.role() == StepRole::Fence && fence.action.system() != TargetSystem::Hook;
    if is_database { AlertKind::SecondWriter } else { AlertKind::FenceDrift }
}

pub(crate) fn open_alert(service: &Service, kind: AlertKind) -> Option<&Alert> {
    service.alerts.get(&kind).filter(|alert| alert.resolved_at.is_none())
}

/// The command that begins or updates the alert, unless the alert already has this content.
fn record_drift(
    service: &Service,
    kind: AlertKind,
    region: &RegionId,
    phase: DriftPhase,
    text: String,
) -> Option<Command> {
    let is_same = |alert: &Alert| alert.is_in_phase(phase) && alert.to == *region && alert.text == text;
    let (id, region) = (service.manifest.service.clone(), region.clone());
    (!open_alert(service, kind).is_some_and(is_same)).then_some(Command::RecordDrift {
        service: id,
        kind,
        region,
        phase,
        text,
    })
}

fn resolve_alert(service: &Service, kind: AlertKind) -> Command {
    Command::ResolveAlert { service: service.manifest.service.clone(), kind }
}

/// Until its first run, the names and event sources of a service are as its owner left them.
fn has_run(service: &Service) -> bool {
    service.generation > Generation::default()
}

fn runs<'f>(cluster: &'f ClusterState, service: &'f Service) -> impl Iterator<Item = &'f Run> {
    cluster.runs.values().filter(|run| run.plan.service == service.manifest.service)
}

fn is_down(service: &Service, region: &RegionId, evidence: &Evidence) -> bool {
    health::assess(service, evidence).get(region).is_some_and(|health| health.health == HealthStatus::Down)
}
