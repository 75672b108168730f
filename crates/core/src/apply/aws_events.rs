//! An event of AWS Health: the first report notifies people, every other one is a duplicate.

use std::collections::BTreeMap;

use super::replicas::notifying_services;
use super::{ApplyResult, StateChange, conflict, invalid, precondition};
use crate::alerts::AlertKind;
use crate::alerts::notification::{self, Alert};
use crate::controller::engine::LeaderView;
use crate::model::ids::{RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::state::aws_event::{
    AwsEvent, AwsEventDetails, DirectDelivery, EVENTS_MAX, FIELD_LEN_MAX, ID_LEN_MAX, NOTIFYING_SERVICES_MAX,
    NotificationAssignment, TEXT_LEN_MAX,
};
use crate::state::{ClusterState, Command, Entity, Refusal, Reply};

/// What the leader proposes when an agent of `region` reports an event.
pub fn aws_event_command(
    cluster: &ClusterState,
    view: &LeaderView,
    region: RegionId,
    (id, details): (String, AwsEventDetails),
    sent_by: Option<DirectDelivery>,
) -> Command {
    let assignments = match cluster.events.contains_key(&id) {
        true => Vec::new(),
        false => {
            notification::initial_assignments(cluster, view, &event_alerts(cluster, &id, sent_by.as_ref(), view.now))
        }
    };
    Command::RecordAwsEvent { id, region, details, sent_by, assignments }
}

impl ClusterState {
    pub(super) fn record_aws_event(
        &mut self,
        id: &str,
        region: &RegionId,
        details: &AwsEventDetails,
        sent_by: Option<&DirectDelivery>,
        assignments: &[NotificationAssignment],
    ) -> ApplyResult {
        let now = self.now;
        check(id, details)?;
        if let Some(existing) = self.events.get(id) {
            if !existing.is_new_report(region, sent_by) {
                return Err(conflict(format!("{region} has reported the AWS event {id} already")));
            }
            self.events.update(id, |existing| {
                existing.received_in.insert(region.clone());
                if let Some(sent_by) = sent_by.filter(|_| existing.sent_by.is_none()) {
                    existing.record_sent_by(sent_by);
                }
            });
            let text = format!("{region} also received the AWS event {id}: nobody is notified again");
            return Ok(changed(vec![id.to_owned()], text));
        }
        let mut touched = self.evict_events()?;
        let event = AwsEvent {
            at: now,
            received_in: [region.clone()].into(),
            details: details.clone(),
            sent_by: sent_by.cloned(),
            alerts: event_alerts(self, id, sent_by, now),
        };
        self.events.insert(id.to_owned(), event);
        touched.push(id.to_owned());
        let mut change = changed(touched, format!("{region} reports: {}", details.subject()));
        for NotificationAssignment { service, step, topic, agent } in notification::within_capacity(self, assignments) {
            if let Ok(assigned) =
                self.assign_notification(service, (AlertKind::AwsHealth, Some(id), step), now, topic, agent)
            {
                change.touched.extend(assigned.touched);
                change.text = format!("{}; {}", change.text, assigned.text);
            }
        }
        Ok(change)
    }

    /// Removes events that are too old to be reported again. If there is still no room, removes the oldest event that
    /// people were already notified of.
    fn evict_events(&mut self) -> Result<Vec<String>, Refusal> {
        let mut evicted = self.events.expired(self.now);
        if evicted.is_empty() && self.events.len() >= EVENTS_MAX {
            evicted.push(self.events.eviction_candidate(self.now).cloned().ok_or_else(|| {
                precondition(format!(
                    "{EVENTS_MAX} other AWS events still wait for their notifications: this one has to wait"
                ))
            })?);
        }
        for id in &evicted {
            self.events.remove(id);
        }
        Ok(evicted)
    }
}

/// The notifications of a new event. Every receiver gets one, however many services share it.
fn event_alerts(
    cluster: &ClusterState,
    id: &str,
    sent_by: Option<&DirectDelivery>,
    now: Timestamp,
) -> BTreeMap<ServiceId, Alert> {
    let mut event_alerts = BTreeMap::new();
    for (service_id, mut steps) in
        notifying_services(cluster, AlertKind::AwsHealth).into_iter().take(NOTIFYING_SERVICES_MAX)
    {
        steps.retain(|step| sent_by.is_none_or(|sent_by| sent_by.has_missed(&service_id, step)));
        let Some(service) = cluster.services.get(&service_id).filter(|_| !steps.is_empty()) else { continue };
        let mut alert = Alert::new(AlertKind::AwsHealth, now, id, &service.active, "", &service.manifest);
        alert.deliveries.retain(|step, _| steps.contains(step));
        event_alerts.insert(service_id, alert);
    }
    event_alerts
}

fn check(id: &str, details: &AwsEventDetails) -> Result<(), Refusal> {
    let AwsEventDetails { region, service, code, category, status, text, arn, possible_repeat: _ } = details;
    let is_valid_field =
        |field: &str, max: usize| field.len() <= max && field.chars().all(|c| c.is_ascii_graphic() || c == ' ');
    if id.is_empty() || id.contains(' ') || !is_valid_field(id, ID_LEN_MAX) {
        return Err(invalid("this is not a communicationId"));
    }
    let fields = [region, service, code, category, status, arn];
    if !fields.into_iter().all(|field| is_valid_field(field, FIELD_LEN_MAX)) || text.len() > TEXT_LEN_MAX {
        return Err(invalid(format!("the AWS event {id} has a field that is too long")));
    }
    Ok(())
}

fn changed(events: Vec<String>, text: String) -> StateChange {
    StateChange { reply: Reply::Ok, touched: events.into_iter().map(Entity::AwsEvent).collect(), text }
}
