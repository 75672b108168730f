//! Drills that need a person: one is overdue, or left the service in another region.

use std::time::Duration;

use crate::alerts::{AlertCondition, Remediation};
use crate::manifest::drills::DrillKind;
use crate::model::ids::ServiceId;
use crate::model::text::format_days;
use crate::model::time::Timestamp;
use crate::state::alert::AlertKind;
use crate::state::{ClusterState, Service};

/// A window opens at least once a week, and the drill needs time to finish.
const WINDOW_WAIT: Duration = Duration::from_secs(8 * 24 * 3600);

/// The action that a person has to take: fail the service back, or start a drill.
pub(crate) fn condition(service: &Service, now: Timestamp) -> Option<AlertCondition> {
    failback_pending(service, now).or_else(|| overdue(service, now))
}

fn failback_pending(service: &Service, now: Timestamp) -> Option<AlertCondition> {
    let drill = service.drills.last()?;
    let ended = drill.ended.as_ref().filter(|ended| ended.failback_pending && service.active == drill.target)?;
    let (id, source) = (&service.manifest.service, &drill.source);
    let failback_command = match service.manifest.primary() == Some(source) {
        true => format!("meshctl failback {id}"),
        false => format!("meshctl switchover {id} --to {source}"),
    };
    Some(AlertCondition {
        kind: AlertKind::Drill,
        service: id.clone(),
        subject: format!("left-{}", drill.started_at.as_millis()),
        to: source.clone(),
        since: now,
        text: format!(
            "The drill of {id} {} before the service was back in {source}: {}. The service is now in {}.",
            ended.result.name(),
            ended.reason,
            service.active
        ),
        remediations: vec![Remediation::new(format!("Move it back to {source}"), failback_command)],
    })
}

fn overdue(service: &Service, now: Timestamp) -> Option<AlertCondition> {
    let policy = service.manifest.drills.as_ref().filter(|_| service.enabled && service.drill().is_none())?;
    let grace = if policy.window.is_some() { WINDOW_WAIT } else { Duration::ZERO };
    let passed_at = service.drill_passed_at();
    let since = passed_at.unwrap_or(service.applied_at);
    if now.since(since) <= policy.every.saturating_add(grace) {
        return None;
    }
    let id = &service.manifest.service;
    let last = match passed_at {
        Some(at) => format!("The last drill of {id} that passed ended {} ago", format_days(now.since(at))),
        None => format!("No drill of {id} has passed yet"),
    };
    let failed = service.drills.last().and_then(|drill| drill.ended.as_ref()).filter(|last| !last.reason.is_empty());
    let failed = failed.map(|last| format!(" The last one {}: {}.", last.result.name(), last.reason));
    let preflight_flag = if policy.kind == DrillKind::Preflight { " --preflight" } else { "" };
    Some(AlertCondition {
        kind: AlertKind::Drill,
        service: id.clone(),
        subject: format!("overdue-{}", since.as_millis()),
        to: service.active.clone(),
        since: now,
        text: format!(
            "{last}, but the manifest requires one every {}. A failover may not work.{}",
            format_days(policy.every),
            failed.unwrap_or_default()
        ),
        remediations: vec![
            Remediation::new("Start one", format!("meshctl drill {id}{preflight_flag}")),
            Remediation::new("See the earlier ones", format!("meshctl run list {id} --drills")),
        ],
    })
}

/// The services whose drill needs people who were not notified yet: time alone makes a drill overdue.
pub fn unrecorded(cluster: &ClusterState, now: Timestamp) -> Vec<ServiceId> {
    let is_new = |service: &Service| {
        let existing = service.alerts.get(&AlertKind::Drill).filter(|existing| existing.resolved_at.is_none());
        condition(service, now)
            .is_some_and(|condition| !existing.is_some_and(|existing| existing.has_subject(&condition.subject)))
    };
    cluster.services.iter().filter(|(_, service)| is_new(service)).map(|(id, _)| id.clone()).collect()
}
