//! Records when a service loses its readiness, and when it is ready again.

use super::notifications::changed;
use super::{ApplyResult, conflict, precondition};
use crate::alerts::AlertKind;
use crate::alerts::notification::{self, Alert};
use crate::controller::readiness::{NotReadyCause, is_overdue};
use crate::model::ids::{RegionId, ServiceId};
use crate::model::text::format_duration;
use crate::model::time::Timestamp;
use crate::plan::PlanKind;
use crate::state::readiness::RECHECK;
use crate::state::run::{Run, RunState};
use crate::state::{ClusterState, Service};

impl ClusterState {
    /// People are notified when the service loses its readiness, and again when that has lasted longer than the
    /// manifest allows. A changed reason updates `status` without a notification.
    pub(super) fn record_not_ready(
        &mut self,
        id: &ServiceId,
        to: &RegionId,
        since: Timestamp,
        cause: NotReadyCause,
        reason: &str,
    ) -> ApplyResult {
        let now = self.now;
        let service = self.service_mut(id)?;
        if !service.enabled {
            return Err(precondition(format!("{id} is not enabled, so no failover can start")));
        }
        let existing = open_alert(service, AlertKind::NotReady);
        let is_same = existing.is_some_and(|alert| alert.has_subject(cause.name()));
        let since = existing.map_or(since.min(now), |alert| alert.at);
        let is_overdue = is_overdue(service, since, now);
        if is_same && (!is_overdue || open_alert(service, AlertKind::StandbyOverdue).is_some()) {
            return Err(conflict(format!("{id} is already recorded as not ready")));
        }
        if existing.is_none() {
            // The "ready again" notification has not been sent yet, and is no longer true.
            if service.alerts.get(&AlertKind::ReadinessRestored).is_some_and(Alert::is_unsent) {
                service.alerts.remove(&AlertKind::ReadinessRestored);
            }
        }
        let text = format!("NOT READY since {since}: no standby of {id} could take over now. {reason}.");
        upsert_alert(service, AlertKind::NotReady, since, (to, cause), &text);
        if is_overdue {
            let text = format!("{text} This has lasted for longer than `objectives.max-time-without-standby` allows.");
            upsert_alert(service, AlertKind::StandbyOverdue, now, (to, cause), &text);
        }
        Ok(changed(id, text))
    }
}

impl Service {
    /// A run that has made a standby makes the recorded obstacle obsolete. Only a check can show that the service is
    /// ready, so the alerts stay open at their receivers until then.
    pub(super) fn recheck_readiness_after(&mut self, run: &Run) {
        if run.state != RunState::Done || !matches!(run.plan.kind, PlanKind::Reprotect | PlanKind::Rejoin) {
            return;
        }
        let text = format!("run {} has made {} a standby, and no check has confirmed it yet", run.id, run.plan.to);
        let alerts =
            self.alerts.iter_mut().filter(|(kind, _)| matches!(kind, AlertKind::NotReady | AlertKind::StandbyOverdue));
        for (_, alert) in alerts.filter(|(_, alert)| alert.resolved_at.is_none()) {
            (alert.subject, alert.text) = (RECHECK.to_owned(), text.clone());
        }
    }
}

fn open_alert(service: &Service, kind: AlertKind) -> Option<&Alert> {
    service.alerts.get(&kind).filter(|alert| alert.resolved_at.is_none())
}

/// Starts the alert, or updates the open one.
fn upsert_alert(
    service: &mut Service,
    kind: AlertKind,
    at: Timestamp,
    (to, cause): (&RegionId, NotReadyCause),
    text: &str,
) {
    let mut alert = Alert::new(kind, at, cause.name(), to, text, &service.manifest);
    if let Some(existing) = open_alert(service, kind) {
        (alert.at, alert.deliveries, alert.refused) =
            (existing.at, existing.deliveries.clone(), existing.refused.clone());
        alert.unknown_deliveries = existing.unknown_deliveries.clone();
        alert.acknowledged_by = existing.acknowledged_by.clone();
    }
    notification::raise(service, kind, alert);
}

/// The service is ready again. If people were notified that it was not, they are notified of this, too.
pub(super) fn notify_readiness_restored(service: &mut Service, now: Timestamp) -> String {
    if let Some(overdue) =
        service.alerts.get_mut(&AlertKind::StandbyOverdue).filter(|alert| alert.resolved_at.is_none())
    {
        overdue.resolved_at = Some(now);
    }
    let id = &service.manifest.service;
    let Some(not_ready) = service.alerts.get(&AlertKind::NotReady) else {
        return format!("{id} is ready for failover again");
    };
    let duration = format_duration(now.since(not_ready.at));
    let text = format!("{id} is ready for failover again: a standby could take over now. None could for {duration}.");
    if !not_ready.is_unsent() {
        let mut restored = Alert::new(AlertKind::ReadinessRestored, now, "", &not_ready.to, &text, &service.manifest);
        restored.resolved_at = Some(now);
        notification::raise(service, AlertKind::ReadinessRestored, restored);
    }
    text
}
