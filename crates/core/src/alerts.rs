//! The conditions that need a person now, most urgent first: the one source for `status`, `watch`, `why`, `doctor` and
//! notifications.
//!
//! Every condition is derived from the replicated state, so all coordinators and each new leader report the same ones.
//! What only a leader can observe (health, lag) is committed first, as an [`crate::state::alert::Alert`], and shown
//! from there. A new kind is one variant of [`AlertKind`] and one function that detects it.

use serde::{Deserialize, Serialize};

use crate::model::ids::{RegionId, RunId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::alert::Alert;
use crate::state::readiness::RECHECK;
use crate::state::run::Run;
use crate::state::{ClusterState, Service};

pub mod aws_events;
mod blocked;
mod drift;
pub mod drills;
mod missed;
mod not_ready;
pub mod notification;
mod outage;
pub mod stall;
#[cfg(test)]
mod tests;
mod unconfirmed;
mod unfenced;
pub mod wait;

pub use crate::state::alert::AlertKind;
pub use blocked::{blocked_run, migration_region_mismatch};
pub use wait::{WaitingStep, waits};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertCondition {
    pub kind: AlertKind,
    pub service: ServiceId,
    /// The run or the step that it is about: the same kind with another subject is another alert.
    pub subject: String,
    /// The region that the service moves to, or should move to.
    pub to: RegionId,
    pub since: Timestamp,
    /// What is wrong, and the consequence.
    pub text: String,
    /// The most useful first.
    pub remediations: Vec<Remediation>,
}

/// A command that works as it is printed, and what it does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remediation {
    pub description: String,
    pub command: String,
}

impl Remediation {
    pub fn new(description: impl Into<String>, command: impl Into<String>) -> Self {
        Self { description: description.into(), command: command.into() }
    }
}

impl AlertCondition {
    /// The text and the commands, as they appear in a notification.
    pub fn full_text(&self) -> String {
        full_text(&self.text, &self.remediations)
    }
}

pub(crate) fn full_text(text: &str, remediations: &[Remediation]) -> String {
    let remediations =
        remediations.iter().map(|Remediation { description, command }| format!("\n{description}:\n  {command}"));
    std::iter::once(text.to_owned()).chain(remediations).collect()
}

/// The conditions of all services, by urgency and then by age.
pub fn conditions(cluster: &ClusterState, now: Timestamp) -> Vec<AlertCondition> {
    let mut conditions: Vec<AlertCondition> =
        cluster.services.keys().flat_map(|service| service_conditions(cluster, service, now)).collect();
    conditions.sort_by(|a, b| (a.kind, a.since, &a.service).cmp(&(b.kind, b.since, &b.service)));
    conditions
}

/// The conditions of one service, most urgent first.
pub fn service_conditions(cluster: &ClusterState, id: &ServiceId, now: Timestamp) -> Vec<AlertCondition> {
    let Some(service) = cluster.services.get(id) else { return Vec::new() };
    let mut conditions = derived_conditions(cluster, service, now);
    for (kind, alert) in &service.alerts {
        if !kind.is_derived() && kind.is_actionable() && alert.resolved_at.is_none() && !alert.has_subject(RECHECK) {
            conditions.push(AlertCondition {
                kind: *kind,
                service: id.clone(),
                subject: alert.subject.clone(),
                to: alert.to.clone(),
                since: alert.at,
                text: alert.text.clone(),
                remediations: recorded_remediations(*kind, service, alert),
            });
        }
    }
    // `StandbyOverdue` includes the text of `NotReady`, plus its duration.
    if conditions.iter().any(|condition| condition.kind == AlertKind::StandbyOverdue) {
        conditions.retain(|condition| condition.kind != AlertKind::NotReady);
    }
    conditions.sort_by_key(|condition| (condition.kind, condition.since));
    conditions
}

/// The conditions that are derived from the replicated state alone.
pub(crate) fn derived_conditions(cluster: &ClusterState, service: &Service, now: Timestamp) -> Vec<AlertCondition> {
    // An abort rolls back a deferred fence. That run can be blocked, too.
    let fence_runs = service.fence_runs.values().map(|fence_run| &fence_run.run);
    // A missed switchover has a condition of its own.
    let workflows = service.workflows.iter().filter(|run| !service.has_missed(run));
    let runs = service.current_run.iter().chain(fence_runs).chain(&service.procedure).chain(workflows);
    let runs = runs.filter_map(|run| cluster.runs.get(run));
    let mut conditions: Vec<AlertCondition> =
        runs.filter_map(|run| blocked::condition(cluster, service, run, now)).collect();
    conditions.extend(unfenced::conditions(cluster, service, now));
    conditions.extend(unconfirmed::condition(service, now));
    conditions.extend(missed::condition(service, now));
    conditions.extend(drills::condition(service, now));
    for condition in &mut conditions {
        let existing = service.alerts.get(&condition.kind).filter(|alert| alert.has_subject(&condition.subject));
        condition.since = existing.map_or(now, |alert| alert.at);
    }
    conditions
}

/// The remediations for the kinds of alert that are committed with their text.
pub(crate) fn recorded_remediations(kind: AlertKind, state: &Service, alert: &Alert) -> Vec<Remediation> {
    let (service, to) = (&state.manifest.service, &alert.to);
    let explain = || Remediation::new("See which rule blocks it", format!("meshctl why {service}"));
    let failover = || Remediation::new(format!("Move it to {to}"), format!("meshctl failover {service} --to {to}"));
    match kind {
        AlertKind::Outage => outage::remediations(state, alert),
        AlertKind::RollbackBlocked => outage::blocked_rollback_remediations(state),
        AlertKind::NoHealthData => {
            vec![Remediation::new("Check the agents and their probes", format!("meshctl doctor {service}"))]
        }
        AlertKind::TrafficReverted | AlertKind::Shifted => {
            vec![Remediation::new("See where the traffic goes", format!("meshctl traffic shift {service}"))]
        }
        AlertKind::RollbackIncomplete => {
            let acknowledge =
                Remediation::new("When you have restored it by hand", format!("meshctl alert ack {service}"));
            let complete = Remediation::new("Or complete the move", format!("meshctl switchover {service} --to {to}"));
            std::iter::once(acknowledge).chain((*to != state.active).then_some(complete)).collect()
        }
        AlertKind::StalePool => {
            let repair = |region: &str| {
                Remediation::new(
                    format!("Repair it when {region} is reachable"),
                    format!("meshctl service reprotect {service} --in {region}"),
                )
            };
            let acknowledge =
                Remediation::new("If you have repointed and resumed it", format!("meshctl alert ack {service}"));
            alert
                .subjects()
                .filter(|region| *region != state.active.as_str())
                .map(repair)
                .chain([acknowledge])
                .collect()
        }
        AlertKind::CommitsBlocked | AlertKind::NotSynchronous => {
            vec![Remediation::new("Check the standbys", format!("meshctl doctor {service}"))]
        }
        AlertKind::FailoverBlocked => vec![explain(), failover()],
        AlertKind::FailoverRecommended | AlertKind::Down => vec![failover(), explain()],
        AlertKind::StateDivergence => {
            vec![Remediation::new("See which coordinators differ, and how to fix it", "meshctl doctor")]
        }
        AlertKind::Certificate => vec![Remediation::new("See how to renew it", "meshctl doctor")],
        AlertKind::StandbyOverdue | AlertKind::NotReady => not_ready::remediations(service, &alert.subject),
        AlertKind::SecondWriter | AlertKind::FenceDrift | AlertKind::DnsDrift => {
            drift::remediations(kind, service, alert)
        }
        AlertKind::Started => vec![
            Remediation::new("Follow it", format!("meshctl run watch {}", alert.subject)),
            Remediation::new("See the reason", format!("meshctl why {}", alert.subject)),
        ],
        AlertKind::Moved | AlertKind::RolledBack => {
            vec![Remediation::new(
                "See what was done, and what was lost",
                format!("meshctl run show {}", alert.subject),
            )]
        }
        AlertKind::ReadinessRestored | AlertKind::Recovered => {
            vec![Remediation::new("Check your services", "meshctl status")]
        }
        AlertKind::Test => {
            vec![Remediation::new("See the result for each receiver", format!("meshctl alert list {service}"))]
        }
        AlertKind::AwsHealth
        | AlertKind::WriterUnconfirmed
        | AlertKind::LossApproval
        | AlertKind::Approval
        | AlertKind::Decision
        | AlertKind::Unfenced
        | AlertKind::SwitchoverMissed
        | AlertKind::Drill => Vec::new(),
    }
}

/// The conditions of run `id` that need a person.
pub fn run_conditions(cluster: &ClusterState, id: &RunId, now: Timestamp) -> Vec<AlertCondition> {
    let service = cluster.runs.get(id).and_then(|run: &Run| cluster.services.get(&run.plan.service));
    let conditions = service.map(|service| derived_conditions(cluster, service, now)).unwrap_or_default();
    let is_service_wide = |condition: &AlertCondition| {
        matches!(
            condition.kind,
            AlertKind::Unfenced | AlertKind::WriterUnconfirmed | AlertKind::SwitchoverMissed | AlertKind::Drill
        )
    };
    let is_for_run = |condition: &AlertCondition| {
        !is_service_wide(condition) && condition.subject.split('/').next() == Some(id.as_str())
    };
    conditions.into_iter().filter(is_for_run).collect()
}
