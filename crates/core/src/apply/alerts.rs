//! The alerts of invariant NoSilentOutage, and the notifications about traffic that moves.

use std::collections::BTreeSet;

use super::notifications::changed;
use super::{ApplyResult, conflict, invalid};
use crate::alerts::drills::unrecorded;
use crate::alerts::notification;
use crate::model::ids::{RegionId, RunId, ServiceId};
use crate::model::text::{excerpt, format_duration};
use crate::model::time::Timestamp;
use crate::plan::shift::Shares;
use crate::plan::{Plan, PlanKind};
use crate::state::alert::{Alert, AlertKind};
use crate::state::run::{BY_MESH, RunState};
use crate::state::{ClusterState, Service};

impl ClusterState {
    /// Opens an alert. People are notified again only of a subject that the current alert does not have.
    pub(super) fn raise_alert(
        &mut self,
        id: &ServiceId,
        kind: AlertKind,
        subjects: &BTreeSet<String>,
        to: &RegionId,
        text: &str,
    ) -> ApplyResult {
        let now = self.now;
        if !matches!(kind, AlertKind::Outage | AlertKind::NoHealthData | AlertKind::RollbackBlocked) {
            return Err(invalid(format!("an alert of kind {} has a command of its own", kind.name())));
        }
        let service = self.service_mut(id)?;
        // The recovery notification has not been sent yet, and is no longer true.
        if service.alerts.get(&AlertKind::Recovered).is_some_and(Alert::is_unsent) {
            service.alerts.remove(&AlertKind::Recovered);
        }
        let subject = Alert::subject_of(subjects);
        let has_all = |existing: &Alert| subjects.iter().all(|new| existing.subjects().any(|old| old == new));
        match service.alerts.get_mut(&kind).filter(|existing| existing.is_active_or_recent(now) && has_all(existing)) {
            Some(existing) => {
                (existing.subject, existing.to, existing.text, existing.resolved_at) =
                    (subject, to.clone(), text.to_owned(), None)
            }
            None => notification::raise(service, kind, Alert::new(kind, now, &subject, to, text, &service.manifest)),
        }
        Ok(changed(id, text.to_owned()))
    }

    pub(super) fn record_overdue_drill(&mut self, id: &ServiceId) -> ApplyResult {
        if !unrecorded(self, self.now).contains(id) {
            return Err(conflict(format!("no drill of {id} is overdue, or people were notified already")));
        }
        // The alert is derived from the state, which is evaluated again after this change.
        Ok(changed(id, format!("a drill of {id} is overdue")))
    }

    /// Pages people if the mesh takes a share of the traffic back outside a rollout.
    pub(super) fn notify_shift_started(&mut self, run: &RunId, plan: &Plan, by: &str) {
        let now = self.now;
        let Some(service) = self.services.get_mut(&plan.service) else { return };
        if plan.kind != PlanKind::Shift || by != BY_MESH || service.active_rollout().is_some() {
            return;
        }
        let dropped = service.shares.weights().keys().filter(|name| !plan.shares.weights().contains_key(*name));
        let text = format!(
            "The checks of {} fail, and the mesh shifts the traffic of {} to {} automatically: run {run}.",
            dropped.map(String::as_str).collect::<Vec<_>>().join(" and "),
            plan.service,
            plan.shares
        );
        service.notify_traffic_reverted(&plan.shares, &text, true, now);
    }

    /// Reports a finished shift, and the rollback of a migration.
    pub(super) fn notify_shift_or_migration_ended(&mut self, run: &RunId) {
        let now = self.now;
        let Some(run) = self.runs.get(run) else { return };
        let Some(service) = self.services.get_mut(&run.plan.service) else { return };
        let (Plan { service: id, to, shares, .. }, manifest) = (&run.plan, &service.manifest);
        let event = |kind, text: String| Alert::event(kind, now, run.id.as_str(), to, &text, manifest);
        let (kind, alert) = match (&run.state, &run.rollback) {
            (RunState::Done, _) if run.plan.kind == PlanKind::Shift => {
                let mut alert = event(AlertKind::Shifted, format!("The traffic of {id} goes to {shares} now."));
                // A step of the run publishes it there.
                alert.remove_sns_deliveries(manifest);
                (AlertKind::Shifted, alert)
            }
            (RunState::Compensated, Some(rollback)) if run.plan.is_migration() => {
                let (reason, active) = (excerpt(&rollback.reason), &service.active);
                let text =
                    format!("The migration of {id} to {to} was rolled back: {reason}. {id} is active in {active}.");
                (AlertKind::RolledBack, event(AlertKind::RolledBack, text).for_every_receiver(manifest, false))
            }
            _ => return,
        };
        if !alert.deliveries.is_empty() {
            notification::raise(service, kind, alert);
        }
    }
}

impl Service {
    /// Notifies every receiver that traffic goes back to `shares`. It is a page unless a person requested it.
    pub(super) fn notify_traffic_reverted(&mut self, shares: &Shares, text: &str, automatic: bool, now: Timestamp) {
        let to = shares.weights().keys().find_map(|name| self.manifest.region_of(name)).unwrap_or(&self.active);
        let alert = Alert::event(AlertKind::TrafficReverted, now, "", to, text, &self.manifest);
        let alert = alert.for_every_receiver(&self.manifest, automatic);
        notification::raise(self, AlertKind::TrafficReverted, alert);
    }

    /// The outage is over. If people were notified of it, they are notified of its end.
    pub(super) fn notify_outage_resolved(&mut self, now: Timestamp) -> String {
        let (id, active) = (&self.manifest.service, &self.active);
        let outage =
            self.alerts.get(&AlertKind::Outage).filter(|_| self.is_managed() && !self.manifest.checks.is_empty());
        let Some(outage) = outage else { return format!("{id} is no longer monitored") };
        let duration = format_duration(now.since(outage.at));
        let text =
            format!("The checks of {id} pass in every region that serves, {duration} after people were notified.");
        if !outage.is_unsent() {
            let alert = Alert::event(AlertKind::Recovered, now, "", active, &text, &self.manifest);
            notification::raise(self, AlertKind::Recovered, alert);
        }
        text
    }
}
