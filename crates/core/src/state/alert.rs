//! The replicated record of problems and events that people are notified of, and the delivery state of each notification.
//! [`crate::alerts::notification`] decides who sends what next.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::manifest::{Channel, Manifest, Notification, Receiver, Severity};
use crate::model::ids::{AgentId, IntentSeq, RegionId, RunId, ServiceId, StepId};
use crate::model::time::{Timestamp, duration_millis};
use crate::plan::Action;

mod drift;

pub use drift::DriftPhase;

/// A restarted agent resumes its notification within this time.
pub(crate) const REASSIGN_AFTER: Duration = Duration::from_secs(20);
/// A FIFO topic drops repeats for five minutes. By clocks that may be wrong an agent repeats a notification for two
/// ([`crate::agent::execute::repeat`]), and waits for some seconds before it does.
const REASSIGN_WITHIN: Duration = Duration::from_secs(100);
/// A notification that every agent or topic refused is tried again after this time: a receiver may be down for longer than the attempts
/// of [`AGENTS_MAX`] agents take.
pub(crate) const RETRY_ROUND: Duration = Duration::from_secs(300);
/// A problem that returns within this time after its end is the same alert, so a flapping link pages only once.
const FLAP_WINDOW: Duration = Duration::from_secs(60);
/// The most reminders of one notification. If this many go unanswered, nobody reads the receiver.
const REMINDERS_MAX: u64 = 100;

/// In the order of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AlertKind {
    /// A database accepts writes outside the region that has write authority.
    SecondWriter,
    /// No region may write until a person designates the writer.
    WriterUnconfirmed,
    /// The old region is not proven fenced, and the run needs two people for it: now, or soon.
    LossApproval,
    /// A run of mode `fence` waits before its first step that cannot be undone.
    Approval,
    /// A step failed, and a person decides how the run continues.
    Decision,
    /// A region that lost its write authority without proof may still accept writes.
    Unfenced,
    /// Clients fail in a region that serves, whatever its health.
    Outage,
    /// Commits wait for a synchronous standby that is lost.
    CommitsBlocked,
    /// A rollout's rollback is due, and does not happen.
    RollbackBlocked,
    /// No agent has a result for a region that serves.
    NoHealthData,
    /// A hook, a throttle or an event source mapping is open in a region that is not active.
    FenceDrift,
    /// A DNS name does not lead where the committed state sends clients.
    DnsDrift,
    /// A run has left a connection pool paused, or pointed at another server than the writer.
    StalePool,
    /// A rollback has ended without restoring a throttle, an event source or a cache.
    RollbackIncomplete,
    /// The service is down, and a rule keeps the mesh from moving it.
    FailoverBlocked,
    /// Mode `notify`: the service is down, and a person moves it.
    FailoverRecommended,
    /// The service is down, and mode `off` leaves it to people.
    Down,
    /// A scheduled switchover did not start.
    SwitchoverMissed,
    /// The manifest asks for synchronous replication, and no standby is proven to have every confirmed commit.
    NotSynchronous,
    /// No standby could take over for longer than the manifest allows.
    StandbyOverdue,
    /// No standby could take over now.
    NotReady,
    /// A drill left the service in the other region, or none has passed in time.
    Drill,
    /// A run that moves the service has begun. People are notified; nobody has to act.
    Started,
    /// A run has moved the service. People are notified; nobody has to act.
    Moved,
    /// A run was abandoned, and its reversible steps were undone. People are notified; nobody has to act.
    RolledBack,
    /// Traffic is being moved back, by a rollout's rollback or out of a region that is down. Nobody has to act.
    TrafficReverted,
    /// The shares of the traffic have changed. People are notified; nobody has to act.
    Shifted,
    /// A standby could take over again. People are notified; nobody has to act.
    ReadinessRestored,
    /// The service is healthy again in the region that was down, and was not moved. Nobody has to act.
    Recovered,
    /// A coordinator had a different state from the others. It concerns no service: `status` shows it with the
    /// coordinators.
    StateDivergence,
    /// The mesh's certificate authority expires soon, or a program's certificate was not renewed. It concerns no
    /// service: `doctor` shows it.
    Certificate,
    /// AWS Health has an event. People are notified; nobody has to act.
    AwsHealth,
    /// A person tests every receiver.
    Test,
}

impl AlertKind {
    pub const ALL: [Self; 33] = [
        Self::SecondWriter,
        Self::WriterUnconfirmed,
        Self::LossApproval,
        Self::Approval,
        Self::Decision,
        Self::Unfenced,
        Self::Outage,
        Self::CommitsBlocked,
        Self::RollbackBlocked,
        Self::NoHealthData,
        Self::FenceDrift,
        Self::DnsDrift,
        Self::StalePool,
        Self::RollbackIncomplete,
        Self::FailoverBlocked,
        Self::FailoverRecommended,
        Self::Down,
        Self::SwitchoverMissed,
        Self::NotSynchronous,
        Self::StandbyOverdue,
        Self::NotReady,
        Self::Drill,
        Self::Started,
        Self::Moved,
        Self::RolledBack,
        Self::TrafficReverted,
        Self::Shifted,
        Self::ReadinessRestored,
        Self::Recovered,
        Self::StateDivergence,
        Self::Certificate,
        Self::AwsHealth,
        Self::Test,
    ];

    /// The alerts about an active region whose health is "down", one for each `policy.automatic`.
    pub const REGION_DOWN: [Self; 3] = [Self::FailoverBlocked, Self::FailoverRecommended, Self::Down];

    pub const fn name(self) -> &'static str {
        match self {
            Self::WriterUnconfirmed => "writer-unconfirmed",
            Self::LossApproval => "loss-approval",
            Self::Approval => "approval",
            Self::Decision => "decision",
            Self::Unfenced => "unfenced",
            Self::Outage => "outage",
            Self::RollbackBlocked => "rollback-blocked",
            Self::NoHealthData => "no-health-data",
            Self::SecondWriter => "second-writer",
            Self::FenceDrift => "fence-drift",
            Self::DnsDrift => "dns-drift",
            Self::CommitsBlocked => "commits-blocked",
            Self::NotSynchronous => "not-synchronous",
            Self::StalePool => "stale-pool",
            Self::RollbackIncomplete => "rollback-incomplete",
            Self::FailoverBlocked => "failover-blocked",
            Self::FailoverRecommended => "failover-recommended",
            Self::Down => "down",
            Self::SwitchoverMissed => "switchover-missed",
            Self::StandbyOverdue => "standby-overdue",
            Self::NotReady => "not-ready",
            Self::Drill => "drill",
            Self::Started => "started",
            Self::Moved => "moved",
            Self::RolledBack => "rolled-back",
            Self::TrafficReverted => "traffic-reverted",
            Self::Shifted => "shifted",
            Self::ReadinessRestored => "readiness-restored",
            Self::Recovered => "recovered",
            Self::StateDivergence => "state-divergence",
            Self::Certificate => "certificate",
            Self::AwsHealth => "aws-health",
            Self::Test => "test",
        }
    }

    /// Whether this kind is derived from the replicated state alone. A leader's command begins and ends the other
    /// kinds.
    pub const fn is_derived(self) -> bool {
        match self {
            Self::WriterUnconfirmed
            | Self::LossApproval
            | Self::Approval
            | Self::Decision
            | Self::Unfenced
            | Self::SwitchoverMissed
            | Self::Drill => true,
            Self::SecondWriter
            | Self::FenceDrift
            | Self::DnsDrift
            | Self::CommitsBlocked
            | Self::NotSynchronous
            | Self::StalePool
            | Self::RollbackIncomplete
            | Self::FailoverBlocked
            | Self::Outage
            | Self::RollbackBlocked
            | Self::NoHealthData
            | Self::FailoverRecommended
            | Self::Down
            | Self::StandbyOverdue
            | Self::NotReady
            | Self::Started
            | Self::Moved
            | Self::RolledBack
            | Self::TrafficReverted
            | Self::Shifted
            | Self::ReadinessRestored
            | Self::Recovered
            | Self::StateDivergence
            | Self::Certificate
            | Self::AwsHealth
            | Self::Test => false,
        }
    }

    pub const fn is_actionable(self) -> bool {
        match self {
            Self::WriterUnconfirmed
            | Self::LossApproval
            | Self::Approval
            | Self::Decision
            | Self::Unfenced
            | Self::SecondWriter
            | Self::FenceDrift
            | Self::DnsDrift
            | Self::CommitsBlocked
            | Self::NotSynchronous
            | Self::StalePool
            | Self::RollbackIncomplete
            | Self::FailoverBlocked
            | Self::Outage
            | Self::RollbackBlocked
            | Self::NoHealthData
            | Self::FailoverRecommended
            | Self::Down
            | Self::SwitchoverMissed
            | Self::StandbyOverdue
            | Self::NotReady
            | Self::Drill => true,
            Self::Started
            | Self::Moved
            | Self::RolledBack
            | Self::TrafficReverted
            | Self::Shifted
            | Self::ReadinessRestored
            | Self::Recovered
            | Self::StateDivergence
            | Self::Certificate
            | Self::AwsHealth
            | Self::Test => false,
        }
    }

    /// An overdue drill waits for the morning: the service works.
    pub const fn is_urgent(self) -> bool {
        self.is_actionable() && !matches!(self, Self::Drill)
    }

    /// Whether this kind is also sent to receivers that accept only pages.
    pub const fn pages(self) -> bool {
        self.is_urgent() || matches!(self, Self::StateDivergence | Self::Certificate | Self::Test)
    }
}

/// The newest of each kind.
pub type Alerts = BTreeMap<AlertKind, Alert>;

/// Something that people are notified of once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    pub at: Timestamp,
    pub subject: String,
    /// The region that the service moves to, or should move to. Its agents are preferred.
    pub to: RegionId,
    /// What is wrong, and the consequence.
    pub text: String,
    /// The delivery state for each receiver of the manifest, keyed like the steps of a run.
    pub deliveries: BTreeMap<StepId, DeliveryState>,
    /// The attempts of the latest round that were refused.
    pub refused: BTreeSet<RefusedAttempt>,
    /// The notifications that may have arrived, and are sent again with a mark.
    pub unknown_deliveries: BTreeSet<StepId>,
    pub resolved_at: Option<Timestamp>,
    /// The person who acknowledged the alert, which stops the reminders.
    pub acknowledged_by: Option<String>,
    /// It is a page although its kind needs no person: the mesh has acted automatically.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pages: bool,
}

/// An agent could not send a notification.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RefusedAttempt {
    /// Counts from 0, at [`Alert::at`].
    pub round: u64,
    pub step: StepId,
    pub agent: AgentId,
    /// The SNS topic that refused it. Another topic is then tried; for any other receiver, another agent.
    pub topic: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "state")]
pub enum DeliveryState {
    Due,
    /// An agent may publish it.
    Assigned {
        agent: AgentId,
        seq: IntentSeq,
        topic: String,
        at: Timestamp,
        /// When the notification was first assigned to another agent, which is lost and may have published it.
        first_assigned_at: Option<Timestamp>,
    },
    Published {
        agent: AgentId,
        topic: String,
        /// The recipients of a mail that the server rejected.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        rejected: Vec<String>,
    },
    /// Certainly not published. The topic of another region is tried, if one is left.
    Refused {
        reason: String,
    },
    /// Nobody knows whether it was published; it is not tried again.
    Failed {
        reason: String,
    },
}

impl DeliveryState {
    /// May another agent publish it again if the one that has it is lost?
    pub(crate) fn may_be_reassigned(&self, now: Timestamp) -> bool {
        let Self::Assigned { topic, at, first_assigned_at, .. } = self else { return false };
        let first = first_assigned_at.unwrap_or(*at);
        is_fifo(topic) && now.since(*at) >= REASSIGN_AFTER && now.since(first) < REASSIGN_WITHIN
    }
}

impl Alert {
    pub fn new(kind: AlertKind, at: Timestamp, subject: &str, to: &RegionId, text: &str, manifest: &Manifest) -> Self {
        let subscribed = manifest.notifications.iter().filter(|notification| is_subscribed(notification, kind));
        let deliveries = subscribed.filter_map(Notification::step).map(|step| (step, DeliveryState::Due)).collect();
        let (subject, text) = (subject.to_owned(), text.to_owned());
        Self {
            at,
            subject,
            to: to.clone(),
            text,
            deliveries,
            refused: BTreeSet::new(),
            unknown_deliveries: BTreeSet::new(),
            resolved_at: None,
            acknowledged_by: None,
            pages: false,
        }
    }

    /// Something that has happened, and so has no duration.
    pub(crate) fn event(
        kind: AlertKind,
        at: Timestamp,
        subject: &str,
        to: &RegionId,
        text: &str,
        manifest: &Manifest,
    ) -> Self {
        Self { resolved_at: Some(at), ..Self::new(kind, at, subject, to, text, manifest) }
    }

    /// Also notifies the receivers that take only pages.
    pub(crate) fn for_every_receiver(self, manifest: &Manifest, pages: bool) -> Self {
        let deliveries = manifest
            .notifications
            .iter()
            .filter_map(Notification::step)
            .map(|step| (step, DeliveryState::Due))
            .collect();
        Self { deliveries, pages, ..self }
    }

    /// The subject of an alert about several regions.
    pub(crate) fn subject_of(subjects: &BTreeSet<String>) -> String {
        subjects.iter().map(String::as_str).collect::<Vec<_>>().join(",")
    }

    /// The inverse of [`Self::subject_of`].
    pub fn subjects(&self) -> impl Iterator<Item = &str> {
        self.subject.split(',')
    }

    /// Removes the SNS notifications. Used if a step of the run publishes the news, or nobody else needs it.
    pub(crate) fn remove_sns_deliveries(&mut self, manifest: &Manifest) {
        self.deliveries.retain(|step, _| {
            notification_for(manifest, step).is_none_or(|notification| notification.topics().is_none())
        });
    }

    /// The delivery `step`, if it may be assigned to this agent and destination now.
    pub(crate) fn due_delivery(
        &mut self,
        kind: AlertKind,
        (step, topic): (&StepId, &str),
        agent: &AgentId,
        manifest: &Manifest,
        now: Timestamp,
    ) -> Option<&mut DeliveryState> {
        if self.was_refused_by(topic, now) || self.failed_agents(step, now).any(|failed| failed == agent) {
            return None;
        }
        if self.reminders_due(kind, manifest, now).any(|due| due == *step) {
            self.begin_reminder(step);
        }
        if self.resolutions_due(manifest, now).any(|due| due == *step) {
            self.deliveries.insert(step.clone(), DeliveryState::Due);
        }
        let delivery = self.deliveries.get_mut(step)?;
        let is_due = match &*delivery {
            DeliveryState::Due | DeliveryState::Refused { .. } => true,
            DeliveryState::Assigned { agent: last, topic: assigned_topic, .. } => {
                last != agent && assigned_topic == topic && delivery.may_be_reassigned(now)
            }
            DeliveryState::Published { .. } | DeliveryState::Failed { .. } => false,
        };
        is_due.then_some(delivery)
    }

    /// The reminders that are due because the problem persists and nobody has acknowledged it.
    pub(crate) fn reminders_due<'a>(
        &'a self,
        kind: AlertKind,
        manifest: &'a Manifest,
        now: Timestamp,
    ) -> impl Iterator<Item = StepId> + 'a {
        let notifications = self.reminder_intervals(kind, manifest);
        notifications.filter_map(move |(notification, every)| {
            let nth = intervals_elapsed(self.at, every, now);
            let step = reminder_step(&notification.name, nth).filter(|_| (1..=REMINDERS_MAX).contains(&nth))?;
            let is_same = |existing: &StepId| match parse_reminder_step(existing) {
                Some((_, name)) => name == notification.name,
                None => notification.step().as_ref() == Some(existing),
            };
            let is_open =
                |delivery: &DeliveryState| matches!(delivery, DeliveryState::Due | DeliveryState::Assigned { .. });
            let mut earlier = self.deliveries.iter().filter(|(existing, _)| is_same(existing));
            let is_pending = earlier.any(|(existing, delivery)| *existing == step || is_open(delivery));
            (!is_pending).then_some(step)
        })
    }

    /// The notifications that are repeated now, and how often.
    pub(crate) fn reminder_intervals<'a>(
        &'a self,
        kind: AlertKind,
        manifest: &'a Manifest,
    ) -> impl Iterator<Item = (&'a Notification, Duration)> + 'a {
        let is_active = kind.is_urgent() && self.resolved_at.is_none() && self.acknowledged_by.is_none();
        let notifications =
            manifest.notifications.iter().filter(move |notification| is_active && is_subscribed(notification, kind));
        notifications
            .filter_map(|notification| Some((notification, notification.repeat.filter(|every| !every.is_zero())?)))
    }

    /// A reminder replaces the previous one.
    fn begin_reminder(&mut self, step: &StepId) {
        let notification = parse_reminder_step(step).map(|(_, name)| name);
        self.deliveries
            .retain(|existing, _| parse_reminder_step(existing).is_none_or(|(_, name)| Some(name) != notification));
        self.deliveries.insert(step.clone(), DeliveryState::Due);
    }

    /// If a notification was refused everywhere, each round tries all agents and topics again.
    pub(crate) fn round(&self, now: Timestamp) -> u64 {
        intervals_elapsed(self.at, RETRY_ROUND, now)
    }

    /// Was anything refused in this round?
    pub(crate) fn has_refusal_in_round(&self, now: Timestamp) -> bool {
        self.refused_in_round(now).next().is_some()
    }

    fn refused_in_round(&self, now: Timestamp) -> impl Iterator<Item = &RefusedAttempt> {
        let round = self.round(now);
        self.refused.iter().filter(move |attempt| attempt.round == round)
    }

    /// Also forgets the attempts of earlier rounds.
    pub(crate) fn record_refusal(&mut self, step: &StepId, agent: AgentId, topic: Option<String>, now: Timestamp) {
        let round = self.round(now);
        self.refused.retain(|attempt| attempt.round == round);
        self.refused.insert(RefusedAttempt { round, step: step.clone(), agent, topic });
    }

    /// Nobody knows whether this notification arrived. True if it is sent again, with a mark: to a FIFO topic always, since that drops
    /// early repeats; elsewhere once, since a receiver that always answers late would show every attempt.
    pub(crate) fn mark_possible_duplicate(&mut self, step: &StepId, topic: &str) -> bool {
        self.unknown_deliveries.insert(step.clone()) || is_fifo(topic)
    }

    pub(crate) fn was_refused_by(&self, topic: &str, now: Timestamp) -> bool {
        self.refused_in_round(now).any(|attempt| attempt.topic.as_deref() == Some(topic))
    }

    /// The agents that could not send this notification in this round, if its receiver is not a topic.
    pub(crate) fn failed_agents(&self, step: &StepId, now: Timestamp) -> impl Iterator<Item = &AgentId> {
        let attempts =
            self.refused_in_round(now).filter(move |attempt| attempt.topic.is_none() && attempt.step == *step);
        attempts.map(|attempt| &attempt.agent)
    }

    /// The resolutions that receivers have yet to be sent after the alert has ended.
    pub(crate) fn resolutions_due<'a>(
        &'a self,
        manifest: &'a Manifest,
        now: Timestamp,
    ) -> impl Iterator<Item = StepId> + 'a {
        let expired = self.flap_window_end().is_some_and(|expired| expired <= now);
        self.pending_resolutions(manifest).filter(move |_| expired)
    }

    pub(crate) fn pending_resolutions<'a>(&'a self, manifest: &'a Manifest) -> impl Iterator<Item = StepId> + 'a {
        let deduplicating = manifest
            .notifications
            .iter()
            .filter(|notification| notification.receiver().is_some_and(Receiver::supports_dedup_key));
        let sent = deduplicating.filter(|notification| {
            let delivery = notification.step().and_then(|step| self.deliveries.get(&step));
            delivery.is_some_and(|delivery| !matches!(delivery, DeliveryState::Due))
        });
        let steps = sent.filter_map(|notification| resolve_step(&notification.name, self.at));
        steps.filter(|step| !self.deliveries.contains_key(step))
    }

    /// Whether none of its notifications has been assigned to an agent yet.
    pub(crate) fn is_unsent(&self) -> bool {
        self.deliveries.values().all(|delivery| *delivery == DeliveryState::Due)
    }

    pub fn has_subject(&self, subject: &str) -> bool {
        self.subject == subject
    }

    /// Whether the alert is open, or ended so recently that the same problem would belong to it.
    pub fn is_active_or_recent(&self, now: Timestamp) -> bool {
        self.resolved_at.is_none_or(|resolved_at| now.since(resolved_at) < FLAP_WINDOW)
    }

    /// From when the same problem would start a new alert.
    pub fn flap_window_end(&self) -> Option<Timestamp> {
        self.resolved_at.map(|resolved_at| resolved_at.plus(FLAP_WINDOW))
    }

    /// Who was notified, as text for people.
    pub fn describe_deliveries(&self) -> String {
        let describe = |(step, delivery): (&StepId, &DeliveryState)| match delivery {
            DeliveryState::Due => format!("{step} is due"),
            DeliveryState::Assigned { agent, topic, .. } => format!("{agent} publishes it to {topic}"),
            DeliveryState::Published { agent, topic, rejected } if rejected.is_empty() => {
                format!("{agent} has published it to {topic}")
            }
            DeliveryState::Published { agent, topic, rejected } => {
                format!("{agent} has published it to {topic}, except to {}", rejected.join(", "))
            }
            DeliveryState::Refused { reason } | DeliveryState::Failed { reason } => format!("{step} failed: {reason}"),
        };
        let mut notifications =
            self.deliveries.iter().filter(|(step, _)| parse_resolve_step(step).is_none()).peekable();
        if notifications.peek().is_none() {
            return "nobody: the manifest has no `notifications`".to_owned();
        }
        notifications.map(describe).collect::<Vec<_>>().join("; ")
    }
}

/// The receivers that subscribe to this kind, each once, however many services share it. A receiver that also reaches
/// other people counts as a different one: some people may be notified twice, but nobody is left out.
pub(crate) fn channels<'m>(
    manifests: impl Iterator<Item = &'m Manifest>,
    kind: AlertKind,
) -> Vec<(&'m Manifest, &'m Notification)> {
    let mut covered = BTreeSet::new();
    let notifications =
        manifests.flat_map(|manifest| manifest.notifications.iter().map(move |notification| (manifest, notification)));
    let subscribed = notifications.filter(|(_, notification)| is_subscribed(notification, kind));
    subscribed
        .filter(|(_, notification)| {
            let destinations = destinations(notification);
            let is_new = destinations.iter().any(|destination| !covered.contains(destination));
            covered.extend(destinations);
            is_new
        })
        .collect()
}

/// Whether the notification subscribes to this kind.
pub(crate) fn is_subscribed(notification: &Notification, kind: AlertKind) -> bool {
    notification.severity == Severity::Info || kind.pages()
}

pub(crate) fn is_settled(delivery: &DeliveryState) -> bool {
    matches!(delivery, DeliveryState::Published { .. } | DeliveryState::Failed { .. })
}

/// The step that resolves, at its receiver, the alert raised at `raised_at`.
fn resolve_step(notification: &str, raised_at: Timestamp) -> Option<StepId> {
    StepId::new(format!("close-{:013}-{notification}", raised_at.as_millis())).ok()
}

/// When the alert that `step` resolves was raised, and the name of the receiver.
pub(crate) fn parse_resolve_step(step: &StepId) -> Option<(Timestamp, &str)> {
    let (raised_at, notification) = step.as_str().strip_prefix("close-")?.split_once('-')?;
    Some((Timestamp::from_millis(raised_at.parse().ok()?), notification))
}

/// How many times `every` has passed since `start`.
pub(crate) fn intervals_elapsed(start: Timestamp, every: Duration, now: Timestamp) -> u64 {
    duration_millis(now.since(start)).checked_div(duration_millis(every)).unwrap_or_default()
}

fn reminder_step(notification: &str, nth: u64) -> Option<StepId> {
    StepId::new(format!("again-{nth:03}-{notification}")).ok()
}

/// The number of the reminder that `step` sends, and the name of the notification.
pub(crate) fn parse_reminder_step(step: &StepId) -> Option<(u64, &str)> {
    let (nth, notification) = step.as_str().strip_prefix("again-")?.split_once('-')?;
    Some((nth.parse().ok()?, notification))
}

/// Whether `step` only resolves an alert.
pub fn is_resolve_step(step: &StepId) -> bool {
    parse_resolve_step(step).is_some()
}

/// The notification of the manifest that `step` sends or resolves.
pub fn notification_for<'m>(manifest: &'m Manifest, step: &StepId) -> Option<&'m Notification> {
    if let Some((_, name)) = parse_reminder_step(step) {
        return manifest.notifications.iter().find(|notification| notification.name == name);
    }
    let resolved = parse_resolve_step(step).map(|(_, name)| name);
    manifest.notifications.iter().find(|notification| match resolved {
        Some(name) => notification.name == name && notification.receiver().is_some_and(Receiver::supports_dedup_key),
        None => notification.step().as_ref() == Some(step),
    })
}

/// The destination, as far as the manifest shows it. Two notifications with the same destination reach the same people.
pub(crate) fn destinations(notification: &Notification) -> Vec<String> {
    match &notification.channel {
        Channel::Sns(topics) => topics.values().cloned().collect(),
        Channel::Receiver(Receiver::Webhook { payload, secret }) => vec![format!("{} {secret}", payload.name())],
        Channel::Receiver(Receiver::Email { to, .. }) => to.iter().map(|address| format!("email {address}")).collect(),
    }
}

pub(crate) fn has_destination(notification: &Notification, topic: &str) -> bool {
    match notification.topics() {
        Some(topics) => topics.values().any(|existing| existing == topic),
        None => notification.label() == topic,
    }
}

/// Whether the receiver detects a repeat of this notification by its key.
pub fn deduplicates(action: &Action) -> bool {
    matches!(action, Action::SnsNotify { topic_arn, .. } if is_fifo(topic_arn))
        || matches!(action, Action::Notify { receiver, .. } if receiver.supports_dedup_key())
}

fn is_fifo(topic: &str) -> bool {
    topic.ends_with(".fifo")
}

/// The run id under which agents know a service's notifications. No real run has it, since their ids end in a generation.
pub fn notification_run_id(service: &ServiceId) -> Option<RunId> {
    RunId::new(format!("{service}-note")).ok()
}
