//! Notifications, with their receivers and delivery results.

use mesh_core::alerts::AlertKind;
use mesh_core::alerts::notification::{self, AlertEntry, DeliveryState};
use mesh_core::model::ids::{ServiceId, StepId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::Service;
use serde::Serialize;
use serde_json::{Value, json};

use crate::status::MeshStatus;

/// One notification to one receiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Delivery {
    pub at: Timestamp,
    pub service: ServiceId,
    pub kind: AlertKind,
    pub subject: String,
    pub channel: String,
    pub state: DeliveryStatus,
    /// Who sent it, or why it was not sent.
    pub detail: String,
    /// It was sent, marked as a possible duplicate.
    pub possible_duplicate: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DeliveryStatus {
    Waiting,
    Sent,
    /// A mail server refused some of the recipients.
    Partial,
    NotSent,
    /// It may have arrived, and is not repeated.
    Unknown,
}

impl DeliveryStatus {
    pub const fn label(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Sent => "sent",
            Self::Partial => "PARTIAL",
            Self::NotSent => "NOT SENT",
            Self::Unknown => "UNKNOWN",
        }
    }
}

/// The notifications of the wanted services, newest first.
pub fn all(view: &MeshStatus, filter: &dyn Fn(&ServiceId) -> bool) -> Vec<Delivery> {
    let services = view.services.iter().filter(|(id, _)| filter(id));
    let mut all: Vec<Delivery> = services.flat_map(|(_, service)| for_service(service, |_| true)).collect();
    all.extend(for_aws_events(view, filter));
    all.extend(sent_directly(view).filter(|delivery| filter(&delivery.service)));
    all.sort_by(|a, b| b.at.cmp(&a.at).then_with(|| a.channel.cmp(&b.channel)));
    all
}

/// Notifications that may not have arrived.
pub fn count_unknown(deliveries: &[Delivery]) -> usize {
    deliveries.iter().filter(|delivery| delivery.state == DeliveryStatus::Unknown).count()
}

/// Notifications that were marked as possible duplicates.
pub fn count_possible_duplicates(deliveries: &[Delivery]) -> usize {
    deliveries.iter().filter(|delivery| delivery.possible_duplicate).count()
}

/// The shape of `alert list --json`.
pub fn json(deliveries: &[Delivery]) -> Value {
    json!({ "notifications": deliveries, "unknown": count_unknown(deliveries), "possible_duplicate": count_possible_duplicates(deliveries) })
}

/// The notifications of one service, without AWS Health events.
pub fn for_service(service: &Service, filter: impl Fn(AlertKind) -> bool) -> Vec<Delivery> {
    let alerts = service.alerts.iter().filter(|(kind, _)| filter(**kind));
    let entry = alerts.map(|(kind, alert)| AlertEntry { service, kind: *kind, event: None, alert });
    entry.flat_map(for_alert).collect()
}

/// The lines of one alert. The end of an alert is not listed as a separate notification.
fn for_alert(entry: AlertEntry<'_>) -> Vec<Delivery> {
    let states = entry.alert.deliveries.iter().filter(|(step, _)| !notification::is_resolve_step(step));
    states.map(|(step, delivery_state)| delivery(&entry, step, delivery_state)).collect()
}

fn delivery(entry: &AlertEntry<'_>, step: &StepId, delivery_state: &DeliveryState) -> Delivery {
    let manifest = &entry.service.manifest;
    let channel = notification::notification_for(manifest, step)
        .map_or_else(|| step.to_string(), |notification| notification.label());
    let (state, mut detail) = result(delivery_state);
    let possible_duplicate =
        matches!(delivery_state, DeliveryState::Published { .. }) && entry.is_possible_duplicate(step);
    if possible_duplicate {
        detail.push_str("; marked as a possible duplicate");
    }
    if let Some(person) = &entry.alert.acknowledged_by {
        detail.push_str(&format!("; {person} acknowledged it"));
    }
    let (at, service, subject) = (entry.alert.at, manifest.service.clone(), entry.subject());
    Delivery { at, service, kind: entry.kind, subject, channel, state, detail, possible_duplicate }
}

fn result(delivery_state: &DeliveryState) -> (DeliveryStatus, String) {
    match delivery_state {
        DeliveryState::Due => (DeliveryStatus::Waiting, "not assigned to an agent yet".to_owned()),
        DeliveryState::Assigned { agent, .. } => (DeliveryStatus::Waiting, format!("{agent} sends it")),
        DeliveryState::Published { agent, rejected, .. } if rejected.is_empty() => {
            (DeliveryStatus::Sent, format!("by {agent}"))
        }
        DeliveryState::Published { agent, rejected, .. } => {
            (DeliveryStatus::Partial, format!("by {agent}; the mail server refused {}", rejected.join(", ")))
        }
        DeliveryState::Refused { reason } => (DeliveryStatus::NotSent, reason.clone()),
        DeliveryState::Failed { reason } => (DeliveryStatus::Unknown, reason.clone()),
    }
}

/// The notifications of AWS Health events for the receivers of the selected services.
fn for_aws_events<'v>(
    view: &'v MeshStatus,
    filter: &'v dyn Fn(&ServiceId) -> bool,
) -> impl Iterator<Item = Delivery> + 'v {
    view.aws_events.iter().flat_map(move |(id, event)| {
        let alerts = event.alerts.iter().filter(|(service, _)| filter(service));
        let entry = alerts.filter_map(|(service, alert)| {
            let service = view.services.get(service)?;
            Some(AlertEntry { service, kind: AlertKind::AwsHealth, event: Some((id.as_str(), event)), alert })
        });
        entry.flat_map(for_alert).collect::<Vec<_>>()
    })
}

/// Events of AWS Health that an agent notified people of itself, each under the first service.
fn sent_directly(view: &MeshStatus) -> impl Iterator<Item = Delivery> + '_ {
    let service = view.services.keys().next();
    view.aws_events.iter().filter_map(move |(_, event)| {
        let (sent_by, service) = (event.sent_by.as_ref()?, service?.clone());
        // The receivers that it missed have their own lines.
        let channel = if sent_by.missed.is_empty() && !sent_by.missed_all { "all" } else { "others" };
        let agent = &sent_by.agent;
        let detail = format!("by {agent} itself, while there was no quorum; its log has each receiver's result");
        let (at, subject, channel) = (event.at, event.details.subject(), channel.to_owned());
        Some(Delivery {
            at,
            service,
            kind: AlertKind::AwsHealth,
            subject,
            channel,
            state: DeliveryStatus::Sent,
            detail,
            possible_duplicate: false,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mail_that_one_receiver_did_not_get_is_not_shown_as_sent() {
        let sent = |rejected: Vec<String>| {
            let agent = "west-a".parse().expect("a name");
            result(&DeliveryState::Published { agent, topic: "mail (email)".to_owned(), rejected })
        };
        assert_eq!(sent(Vec::new()), (DeliveryStatus::Sent, "by west-a".to_owned()));
        let (state, detail) = sent(vec!["bob@example.com".to_owned()]);
        assert_eq!(state, DeliveryStatus::Partial);
        assert!(detail.contains("refused bob@example.com"), "{detail}");
    }
}
