//! AWS Health events. Each is recorded once, whichever region receives it first.
//!
//! AWS sends an event to its own region and to a second one, with one `communicationId`. People are notified when the
//! first agent reports it; a later report only shows that delivery to the other region also works. It is evidence for
//! people and decides nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::manifest::{Channel, Manifest, Notification};
use crate::model::ids::{AgentId, Generation, IntentSeq, RegionId, ServiceId, StepId, Token};
use crate::model::time::Timestamp;
use crate::plan::job::Job;
use crate::plan::{Action, AlertPayload, Direction, RetryPolicy};
use crate::state::alert::{self, Alert, AlertKind, DeliveryState};

mod events;
pub mod intake;

pub use events::AwsEvents;

/// Longest `communicationId`, and longest word of the other facts.
pub const ID_LEN_MAX: usize = 256;
pub const FIELD_LEN_MAX: usize = 256;
/// Longest description that is kept.
pub const TEXT_LEN_MAX: usize = 2_000;
/// The first line of a notification that another agent may have sent, too.
pub const REPEAT_WARNING: &str = "You may get this twice: the mesh could not check whether another agent has already \
                        notified you.";
/// The most receivers in [`DirectDelivery::missed`].
pub const MISSED_MAX: usize = 64;
/// How long an event is remembered. SQS keeps a message for four days by default, so none is redelivered after this.
pub const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
/// The most events that are remembered; others wait in the queues. Events that people were notified of are dropped
/// early to make room.
pub const EVENTS_MAX: usize = 2_000;
/// After this time, the second region has also reported the event, or it receives no events.
const SECOND_REPORT_WITHIN: Duration = Duration::from_secs(3600);
/// The most services whose receivers carry one event. More do not fit in its record.
pub const NOTIFYING_SERVICES_MAX: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwsEvent {
    /// When the event was first reported to the mesh.
    pub at: Timestamp,
    /// The regions whose agents reported it.
    pub received_in: BTreeSet<RegionId>,
    pub details: AwsEventDetails,
    /// An agent notified people itself, while there was no quorum.
    pub sent_by: Option<DirectDelivery>,
    /// Keyed by the service whose receivers carry the event.
    pub alerts: BTreeMap<ServiceId, Alert>,
}

/// What the table and the mesh record of an agent that notified people itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectDelivery {
    pub agent: String,
    /// The receivers that did not confirm the notification. The mesh sends to those when it has a quorum again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed: Vec<MissedChannel>,
    /// More than [`MISSED_MAX`] receivers did not confirm it, so the mesh sends to all.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub missed_all: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedChannel {
    pub service: ServiceId,
    pub step: StepId,
}

impl DirectDelivery {
    /// Every receiver confirmed the notification.
    pub fn complete(agent: &str) -> Self {
        Self { agent: agent.to_owned(), ..Self::default() }
    }

    pub(crate) fn has_missed(&self, service: &ServiceId, step: &StepId) -> bool {
        self.missed_all || self.missed.iter().any(|channel| channel.service == *service && channel.step == *step)
    }
}

/// Who may send one notification of a new event. It is committed with the event, so that the notification needs no commit of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationAssignment {
    pub service: ServiceId,
    pub step: StepId,
    pub topic: String,
    pub agent: AgentId,
}

/// The event as AWS describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwsEventDetails {
    /// The affected region; `global` for some services.
    pub region: String,
    /// Like `RDS`.
    pub service: String,
    /// Like `AWS_RDS_OPERATIONAL_ISSUE`.
    pub code: String,
    /// `issue`, `investigation`, `accountNotification` or `scheduledChange`.
    pub category: String,
    /// `open`, `closed` or `upcoming`; empty if AWS gives none.
    pub status: String,
    pub text: String,
    /// AWS reports one event several times, each time under another `communicationId` and with this ARN.
    pub arn: String,
    /// Another agent may have notified people already. Every notification is then marked as a possible repeat.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub possible_repeat: bool,
}

impl AwsEventDetails {
    pub fn subject(&self) -> String {
        let Self { region, service, category, status, .. } = self;
        let label = match category.as_str() {
            "issue" => "issue",
            "investigation" => "investigation",
            "scheduledChange" => "scheduled change",
            _ => "notification",
        };
        let status = if status.is_empty() { String::new() } else { format!(" ({status})") };
        format!("AWS Health: {service} {label} in {region}{status}")
    }

    pub fn message(&self) -> String {
        let warning = if self.possible_repeat { format!("{REPEAT_WARNING}\n") } else { String::new() };
        format!("{}\n{warning}{}\nCheck your services:\n  meshctl status", self.code, self.text)
    }

    /// These facts, marked as a possible repeat.
    pub fn marked_as_repeat(&self) -> Self {
        Self { possible_repeat: true, ..self.clone() }
    }

    /// Does it concern a region that the service uses?
    pub fn affects(&self, manifest: &Manifest) -> bool {
        manifest.regions.keys().any(|region| region.as_str() == self.region)
    }
}

impl AwsEvent {
    /// Whether a further report of the event contains anything new.
    pub fn is_new_report(&self, region: &RegionId, sent_by: Option<&DirectDelivery>) -> bool {
        !self.received_in.contains(region) || (self.sent_by.is_none() && sent_by.is_some())
    }

    /// The first report did not know that an agent had notified people. What that agent delivered is not sent any more, unless
    /// another agent is sending it already.
    pub(crate) fn record_sent_by(&mut self, sent_by: &DirectDelivery) {
        self.sent_by = Some(sent_by.clone());
        for (service, alert) in &mut self.alerts {
            let is_pending =
                |delivery: &DeliveryState| matches!(delivery, DeliveryState::Due | DeliveryState::Refused { .. });
            alert.deliveries.retain(|step, delivery| !is_pending(delivery) || sent_by.has_missed(service, step));
        }
    }

    /// Is nothing left to send?
    fn is_settled(&self) -> bool {
        self.alerts.values().flat_map(|alert| alert.deliveries.values()).all(alert::is_settled)
    }

    /// Whether the event may be dropped: people were notified, and it will not arrive again as a new one.
    fn is_evictable(&self, now: Timestamp) -> bool {
        let age = now.since(self.at);
        age >= RETENTION || ((self.received_in.len() > 1 || age >= SECOND_REPORT_WITHIN) && self.is_settled())
    }
}

/// The notifications that an agent sends itself when there is no quorum: one to each receiver, with SNS in its own
/// region. `repeated`: another agent may be sending them, too.
pub fn direct_jobs<'m>(
    manifests: impl Iterator<Item = &'m Manifest>,
    region: &RegionId,
    (id, details): (&str, &AwsEventDetails),
    repeated: bool,
) -> Vec<Job> {
    let details = if repeated { details.marked_as_repeat() } else { details.clone() };
    let channels = alert::channels(manifests, AlertKind::AwsHealth).into_iter();
    channels.filter_map(|(manifest, notification)| job(manifest, notification, region, id, &details)).collect()
}

/// `accepted`: the jobs of [`direct_jobs`] that were confirmed.
pub fn direct_delivery<'m>(
    agent: &str,
    manifests: impl Iterator<Item = &'m Manifest>,
    accepted: &[Job],
) -> DirectDelivery {
    let channels = alert::channels(manifests, AlertKind::AwsHealth).into_iter();
    let channels = channels.filter_map(|(manifest, notification)| Some((&manifest.service, notification.step()?)));
    let missed =
        channels.filter(|(service, step)| !accepted.iter().any(|job| job.service == **service && job.step == *step));
    let missed: Vec<_> = missed.map(|(service, step)| MissedChannel { service: service.clone(), step }).collect();
    match missed.len() > MISSED_MAX {
        true => DirectDelivery { missed_all: true, ..DirectDelivery::complete(agent) },
        false => DirectDelivery { missed, ..DirectDelivery::complete(agent) },
    }
}

fn job(
    manifest: &Manifest,
    notification: &Notification,
    region: &RegionId,
    id: &str,
    details: &AwsEventDetails,
) -> Option<Job> {
    let (service, subject, message) = (manifest.service.clone(), details.subject(), details.message());
    let action = match &notification.channel {
        Channel::Sns(topics) => Action::SnsNotify {
            topic_arn: topics.get(region)?.clone(),
            subject,
            message,
            possible_repeat: details.possible_repeat,
        },
        Channel::Receiver(receiver) => Action::Notify {
            receiver: receiver.clone(),
            alert: AlertPayload {
                service: service.clone(),
                subject,
                message,
                key: alert_key(id),
                resolves: false,
                pages: false,
            },
        },
    };
    let step = notification.step()?;
    Some(Job {
        run: alert::notification_run_id(&service)?,
        key: format!("{service}/{}/{step}/{id}", AlertKind::AwsHealth.name()),
        service,
        step,
        direction: Direction::Forward,
        token: Token { generation: Generation::default(), intent: IntentSeq::default() },
        region: region.clone(),
        action,
        time_left: Duration::from_secs(30),
        // Lasts a minute and a half, since the message is redelivered after two minutes.
        retry: RetryPolicy {
            attempts_max: 11,
            backoff_min: Duration::from_secs(1),
            backoff_max: Duration::from_secs(10),
        },
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    })
}

/// The key of its alert. All agents use the same one, so a receiver recognizes repeats.
pub fn alert_key(id: &str) -> String {
    format!("aws-health/{id}")
}
