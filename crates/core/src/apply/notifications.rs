//! Alerts: when they begin and end, and who publishes their notifications.

use super::{ApplyResult, StateChange, conflict, invalid, not_found, precondition};
use crate::alerts::notification::{self, Alert, DeliveryState};
use crate::alerts::{self, AlertKind};
use crate::manifest::AutomaticMode;
use crate::model::ids::{AgentId, IntentSeq, RegionId, RunId, ServiceId, StepId};
use crate::model::text::{excerpt, format_duration};
use crate::model::time::Timestamp;
use crate::plan::Plan;
use crate::state::run::{BY_MESH, RunCause, RunState};
use crate::state::{ClusterState, Entity, Refusal, Service, alert};

impl ClusterState {
    /// Starts and ends the alerts that follow from the state, after every change. Returns true if any started or
    /// ended.
    pub(super) fn sync_alerts(&mut self, id: &ServiceId) -> bool {
        let now = self.now;
        let Some(service) = self.services.get(id) else { return false };
        let conditions = alerts::derived_conditions(self, service, now);
        let (is_moving, is_disabled) = (self.moving_run(service).is_some(), !service.enabled);
        let Some(service) = self.services.get_mut(id) else { return false };
        let mut changed = notification::sync_derived_alerts(service, &conditions, now);
        // A run that moves the service ends the alerts that called for it, and `Started` ends with that run. A service
        // that is only observed is not monitored for these conditions.
        let resolutions = [
            (AlertKind::FailoverBlocked, is_moving),
            (AlertKind::FailoverRecommended, is_moving),
            (AlertKind::Down, is_moving || is_disabled),
            (AlertKind::StandbyOverdue, is_disabled),
            (AlertKind::NotReady, is_disabled),
            (AlertKind::Started, !is_moving),
        ];
        for (kind, is_resolved) in resolutions {
            let alert = service.alerts.get_mut(&kind).filter(|alert| is_resolved && alert.resolved_at.is_none());
            if let Some(alert) = alert {
                alert.resolved_at = Some(now);
                changed = true;
            }
        }
        changed
    }

    pub(super) fn record_failover_needed(&mut self, id: &ServiceId, to: &RegionId, text: &str) -> ApplyResult {
        let now = self.now;
        let service = self.service_mut(id)?;
        let kind = match service.manifest.policy.automatic {
            AutomaticMode::Notify => AlertKind::FailoverRecommended,
            AutomaticMode::Fence | AutomaticMode::Full => AlertKind::FailoverBlocked,
            AutomaticMode::Off if service.enabled => AlertKind::Down,
            AutomaticMode::Off => {
                return Err(precondition(format!("{id} is not enabled, so the mesh does not move it")));
            }
        };
        let text = match kind == AlertKind::FailoverBlocked {
            true => format!("{} is down, and {id} is not moved: {text}", service.active),
            false => text.to_owned(),
        };
        if service.alerts.get(&kind).is_some_and(|alert| alert.is_active_or_recent(now)) {
            return Err(conflict(format!("people were already notified of this about {id}")));
        }
        // The recovery notification has not been sent yet, and is no longer true.
        if service.alerts.get(&AlertKind::Recovered).is_some_and(Alert::is_unsent) {
            service.alerts.remove(&AlertKind::Recovered);
        }
        notification::raise(service, kind, Alert::new(kind, now, "", to, &text, &service.manifest));
        Ok(changed(id, text))
    }

    /// Ends an alert that a leader had committed, because the leader no longer sees the condition.
    pub(super) fn resolve_alert(&mut self, id: &ServiceId, kind: AlertKind) -> ApplyResult {
        let now = self.now;
        if kind.is_derived() {
            return Err(invalid("an alert of this kind resolves automatically"));
        }
        let service = self.service_mut(id)?;
        let alert = service.alerts.get_mut(&kind).filter(|alert| alert.resolved_at.is_none());
        let Some(alert) = alert else { return Err(conflict(format!("{id}: {} is already resolved", kind.name()))) };
        alert.resolved_at = Some(now);
        if kind == AlertKind::NotReady {
            return Ok(changed(id, super::readiness::notify_readiness_restored(service, now)));
        }
        if kind == AlertKind::Outage {
            return Ok(changed(id, service.notify_outage_resolved(now)));
        }
        if AlertKind::REGION_DOWN.contains(&kind) {
            return Ok(changed(id, notify_recovered(service, kind, now)));
        }
        Ok(changed(id, format!("{id}: {} is resolved", kind.name())))
    }

    /// A person acknowledges all open alerts of the service, which stops their reminders.
    pub(super) fn acknowledge_notifications(&mut self, id: &ServiceId, by: &str) -> ApplyResult {
        let now = self.now;
        let service = self.service_mut(id)?;
        let open = service.alerts.iter_mut().filter(|(kind, alert)| {
            kind.is_actionable() && alert.resolved_at.is_none() && alert.acknowledged_by.is_none()
        });
        let mut kinds = Vec::new();
        for (kind, alert) in open {
            alert.acknowledged_by = Some(short_name(by).to_owned());
            // The mesh cannot observe that a person has repaired these.
            if matches!(kind, AlertKind::StalePool | AlertKind::RollbackIncomplete) {
                alert.resolved_at = Some(now);
            }
            kinds.push(kind.name());
        }
        if kinds.is_empty() {
            return Err(precondition(format!("there are no reminders about {id}")));
        }
        Ok(changed(id, format!("{} acknowledged the notifications about {id}: {}", short_name(by), kinds.join(", "))))
    }

    /// Announces the start of a run that moves the service. An automatic run is a page. SNS topics are not notified of
    /// other runs: a person who started a run knows about it, and a step of the run publishes its end there.
    pub(super) fn notify_run_started(&mut self, run: &RunId, plan: &Plan, by: &str, automatic: bool) {
        let now = self.now;
        let Some(service) = self.services.get_mut(&plan.service) else { return };
        let text = match automatic {
            true => format!(
                "{} is down, and the mesh moves {} to {} automatically: run {run}.",
                plan.from, plan.service, plan.to
            ),
            false => format!("{} moves {} from {} to {}: run {run}.", short_name(by), plan.service, plan.from, plan.to),
        };
        let mut alert = Alert::new(AlertKind::Started, now, run.as_str(), &plan.to, &text, &service.manifest);
        if automatic {
            alert = alert.for_every_receiver(&service.manifest, true);
        } else {
            alert.remove_sns_deliveries(&service.manifest);
        }
        if !automatic && (alert.deliveries.is_empty() || !plan.kind.moves()) {
            return;
        }
        notification::raise(service, AlertKind::Started, alert);
    }

    /// How a run that moves a service ended.
    pub(super) fn notify_run_ended(&mut self, run: &RunId) {
        let now = self.now;
        let Some(run) = self.runs.get(run).filter(|run| run.plan.kind.moves()) else { return };
        let Some(service) = self.services.get_mut(&run.plan.service) else { return };
        let Plan { service: id, from, to, .. } = &run.plan;
        let (kind, text) = match run.state {
            RunState::Running if run.has_moved() => (AlertKind::Moved, format!("{id} was moved from {from} to {to}.")),
            RunState::Done => (AlertKind::Moved, format!("{id} was moved from {from} to {to}.")),
            RunState::Compensated => {
                let reason = run.rollback.as_ref().map(|rollback| format!(" Reason: {}.", excerpt(&rollback.reason)));
                let reason = reason.unwrap_or_default();
                (
                    AlertKind::RolledBack,
                    format!("{id} was not moved to {to}: every reversible step was undone.{reason}"),
                )
            }
            RunState::Running | RunState::RollingBack | RunState::Blocked { .. } | RunState::Refused { .. } => return,
        };
        let warning = service.stranded_rollout_warning(run);
        let text = warning.as_ref().map_or_else(|| text.clone(), |warning| format!("{text} {warning}"));
        let mut alert = Alert::event(kind, now, run.id.as_str(), to, &text, &service.manifest);
        if warning.is_some() || run.rollback.as_ref().is_some_and(|rollback| rollback.by == BY_MESH) {
            alert = alert.for_every_receiver(&service.manifest, true);
        } else if kind == AlertKind::Moved || !matches!(run.cause, RunCause::Automatic { .. }) {
            // A step of the run publishes the result there, or the run was manual and never announced there.
            alert.remove_sns_deliveries(&service.manifest);
        }
        if alert.deliveries.is_empty() {
            return;
        }
        notification::raise(service, kind, alert);
    }

    /// Sends a test notification through every receiver of a service.
    pub(super) fn test_notifications(&mut self, id: &ServiceId, by: &str) -> ApplyResult {
        let now = self.now;
        let service = self.service_mut(id)?;
        if service.manifest.notifications.is_empty() {
            return Err(precondition(format!("the manifest of {id} has no `notifications`: nobody would be notified")));
        }
        let text = format!("A test by {}: this receiver works. Nothing is wrong with {id}.", short_name(by));
        let to = service.active.clone();
        let mut alert = Alert::new(AlertKind::Test, now, by, &to, &text, &service.manifest);
        alert.resolved_at = Some(now);
        notification::raise(service, AlertKind::Test, alert);
        Ok(changed(id, format!("{by} sends a test notification about {id} to each receiver")))
    }

    pub(super) fn assign_notification(
        &mut self,
        id: &ServiceId,
        (kind, event, step): (AlertKind, Option<&str>, &StepId),
        raised_at: Timestamp,
        topic: &str,
        agent: &AgentId,
    ) -> ApplyResult {
        let now = self.now;
        if !self.agents.contains_key(agent) {
            return Err(not_found(format!("no agent {agent}")));
        }
        let service = self.service_mut(id)?;
        let Some(notification) = notification::notification_for(&service.manifest, step) else {
            return Err(invalid(format!("{id} has no notification {step}")));
        };
        if !alert::has_destination(notification, topic) {
            return Err(invalid(format!("{id} has no topic {topic}")));
        }
        let (seq, manifest) = (IntentSeq(service.intent.0.saturating_add(1)), service.manifest.clone());
        let assignment = self.update_alert(id, kind, event, |alert| {
            let alert = Some(alert).filter(|alert| alert.at == raised_at)?;
            let delivery = alert.due_delivery(kind, (step, topic), agent, &manifest, now)?;
            let first_assigned_at = match delivery {
                DeliveryState::Assigned { at, first_assigned_at, .. } => Some(first_assigned_at.unwrap_or(*at)),
                DeliveryState::Due
                | DeliveryState::Published { .. }
                | DeliveryState::Refused { .. }
                | DeliveryState::Failed { .. } => None,
            };
            *delivery = DeliveryState::Assigned {
                agent: agent.clone(),
                seq,
                topic: topic.to_owned(),
                at: now,
                first_assigned_at,
            };
            Some(())
        });
        assignment.flatten().ok_or_else(|| conflict(format!("{step} of {id} is not due")))?;
        self.service_mut(id)?.intent = seq;
        Ok(with_event(
            changed(id, format!("{agent} is assigned to publish a notification about {id} to {topic}")),
            event,
        ))
    }

    pub(super) fn finish_notification(
        &mut self,
        id: &ServiceId,
        number: IntentSeq,
        outcome: &DeliveryState,
    ) -> ApplyResult {
        let now = self.now;
        let service = self.services.get(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        let assigned_topic =
            notification::find_assigned(self, id, number).and_then(|(entry, step, delivery)| match delivery {
                DeliveryState::Assigned { topic, agent, .. } => {
                    let event = entry.event.map(|(event, _)| event.to_owned());
                    Some((entry.kind, event, step.clone(), topic.clone(), agent.clone()))
                }
                DeliveryState::Due
                | DeliveryState::Published { .. }
                | DeliveryState::Refused { .. }
                | DeliveryState::Failed { .. } => None,
            });
        let Some((kind, event, step, assigned_topic, by)) = assigned_topic else {
            return Err(conflict(format!("no agent has a notification about {id} under number {number}")));
        };
        let text = match outcome {
            DeliveryState::Published { agent, topic, .. } => {
                format!("{agent} has published a notification about {id} to {topic}")
            }
            DeliveryState::Refused { reason } => {
                format!("a notification about {id} was refused by {assigned_topic}: {reason}")
            }
            DeliveryState::Failed { reason } => format!("a notification about {id} failed: {reason}"),
            DeliveryState::Due | DeliveryState::Assigned { .. } => {
                return Err(invalid("this is not a valid outcome of a notification"));
            }
        };
        let by_topic = notification::notification_for(&service.manifest, &step)
            .is_none_or(|notification| notification.topics().is_some());
        self.update_alert(id, kind, event.as_deref(), |alert| {
            let outcome = if let DeliveryState::Failed { reason } = outcome
                && event.is_some()
                && alert.mark_possible_duplicate(&step, &assigned_topic)
            {
                DeliveryState::Refused { reason: reason.clone() }
            } else {
                outcome.clone()
            };
            if matches!(outcome, DeliveryState::Refused { .. }) {
                alert.record_refusal(&step, by, by_topic.then_some(assigned_topic), now);
            }
            alert.deliveries.insert(step, outcome);
        });
        Ok(with_event(changed(id, text), event.as_deref()))
    }

    /// Applies `change` to the alert and returns its result, or `None` if there is no such alert.
    fn update_alert<T>(
        &mut self,
        id: &ServiceId,
        kind: AlertKind,
        event: Option<&str>,
        change: impl FnOnce(&mut Alert) -> T,
    ) -> Option<T> {
        match event {
            Some(event) => self.events.update(event, |event| event.alerts.get_mut(id).map(change))?,
            None => self.services.get_mut(id)?.alerts.get_mut(&kind).map(change),
        }
    }

    pub(super) fn service_mut(&mut self, id: &ServiceId) -> Result<&mut Service, Refusal> {
        self.services.get_mut(id).ok_or_else(|| not_found(format!("no service {id}: see `meshctl status`")))
    }
}

/// The region that was down is healthy, and the service has not moved. If people were notified of the outage, they are
/// notified of the recovery.
fn notify_recovered(service: &mut Service, kind: AlertKind, now: Timestamp) -> String {
    let (id, active) = (&service.manifest.service, service.active.clone());
    let Some(outage) = service.alerts.get(&kind) else { return format!("{id} is healthy again in {active}") };
    let duration = format_duration(now.since(outage.at));
    let text = format!("{active} is healthy again, {duration} after people were notified. {id} was not moved.");
    if !outage.is_unsent() {
        let mut recovery = Alert::new(AlertKind::Recovered, now, "", &active, &text, &service.manifest);
        recovery.resolved_at = Some(now);
        notification::raise(service, AlertKind::Recovered, recovery);
    }
    text
}

pub(super) fn changed(id: &ServiceId, text: String) -> StateChange {
    StateChange { reply: crate::state::Reply::Ok, touched: vec![Entity::Service(id.clone())], text }
}

/// The name in `spiffe://MESH/region/REGION/ROLE/NAME`.
fn short_name(by: &str) -> &str {
    by.rsplit('/').next().unwrap_or(by)
}

fn with_event(mut change: StateChange, event: Option<&str>) -> StateChange {
    change.touched.extend(event.map(|event| Entity::AwsEvent(event.to_owned())));
    change
}
