//! What a leader remembers between its checks, and when a result is committed to the log.

use crate::model::ids::ServiceId;
use crate::model::time::Timestamp;
use crate::state::{ClusterState, Command};

use super::{NotReadyCause, ServiceReadiness};
use crate::state::alert::{Alert, AlertKind};

/// The checks that must agree before anybody is notified, so that a restarting replica raises no alarm.
pub const FAILURE_THRESHOLD: u32 = 2;

/// This leader's check results for one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadinessTracker {
    /// When the service was last checked.
    pub at: Timestamp,
    pub readiness: ServiceReadiness,
    streak: Option<FailureStreak>,
}

/// Checks that found the service not ready, with no successful check between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FailureStreak {
    since: Timestamp,
    failures: u32,
    cause: NotReadyCause,
    /// Consecutive checks that found this cause.
    same_cause: u32,
}

impl ReadinessTracker {
    /// Records another check. An unknown result changes neither the count nor the start time.
    pub fn record(before: Option<&Self>, readiness: ServiceReadiness, at: Timestamp) -> Self {
        let previous = before.and_then(|before| before.streak);
        let streak = match &readiness {
            ServiceReadiness::Ready { .. } => None,
            ServiceReadiness::Unknown { .. } => previous,
            ServiceReadiness::NotReady { cause, .. } => Some(match previous {
                None => FailureStreak { since: at, failures: 1, cause: *cause, same_cause: 1 },
                Some(previous) => FailureStreak {
                    since: previous.since,
                    failures: previous.failures.saturating_add(1),
                    cause: *cause,
                    same_cause: if previous.cause == *cause { previous.same_cause.saturating_add(1) } else { 1 },
                },
            }),
        };
        Self { at, readiness, streak }
    }
}

/// The command to commit after the last check, if anything has changed.
pub fn due(cluster: &ClusterState, id: &ServiceId, tracker: &ReadinessTracker) -> Option<Command> {
    let service = cluster.services.get(id).filter(|service| service.enabled && service.current_run.is_none())?;
    let is_open = |alert: &&Alert| alert.resolved_at.is_none();
    let open = service.alerts.get(&AlertKind::NotReady).filter(is_open);
    match (&tracker.readiness, tracker.streak) {
        (ServiceReadiness::Ready { .. }, _) => {
            open.map(|_| Command::ResolveAlert { service: id.clone(), kind: AlertKind::NotReady })
        }
        (ServiceReadiness::NotReady { to, cause, text }, Some(streak)) => {
            let has_changed = match open {
                None => streak.failures >= FAILURE_THRESHOLD,
                Some(open) => {
                    let overdue = service.alerts.get(&AlertKind::StandbyOverdue).filter(is_open).is_none()
                        && super::is_overdue(service, open.at, tracker.at);
                    overdue || !open.has_subject(cause.name()) && streak.same_cause >= FAILURE_THRESHOLD
                }
            };
            has_changed.then(|| Command::RecordNotReady {
                service: id.clone(),
                to: to.clone(),
                since: streak.since,
                cause: *cause,
                text: crate::model::text::excerpt(text),
            })
        }
        (ServiceReadiness::NotReady { .. } | ServiceReadiness::Unknown { .. }, _) => None,
    }
}
