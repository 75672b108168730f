//! Notifications of alerts and runs. They are sent alongside a run and never delay it. As with a step, the intent is
//! committed first, an agent executes it, and its outcome is committed.
//!
//! An alert begins when a condition of [`crate::alerts`] appears, ends when it is gone, and is replicated: so a new
//! leader, a restart or another check of the same problem notifies nobody again.
//!
//! A receiver that deduplicates by key (PagerDuty, Opsgenie) is sent a notification again if its delivery is unknown,
//! and is sent its resolution. Others are never sent a notification that may have arrived. A receiver with `repeat`
//! gets reminders until somebody acknowledges the alert: each is a separate notification, with its own number and key.
//!
//! An AWS Health event is shown nowhere else for long, so a notification whose delivery is unknown is sent again,
//! marked as a possible duplicate.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::alerts::{self, AlertCondition};
use crate::controller::engine::{AgentPresence, LeaderView};
use crate::manifest::{Notification, Receiver};
use crate::model::ids::{AgentId, IntentSeq, RegionId, ServiceId, StepId, Token};
use crate::model::text::format_duration;
use crate::model::time::Timestamp;
use crate::plan::job::Job;
use crate::plan::{Action, AlertPayload, Direction, RetryPolicy};
use crate::state::alert::{
    AlertKind, DriftPhase, REASSIGN_AFTER, RETRY_ROUND, intervals_elapsed, is_settled, parse_reminder_step,
    parse_resolve_step,
};
use crate::state::aws_event::{self, AwsEvent, NotificationAssignment};
use crate::state::{ClusterState, Command, Service};

pub use crate::state::alert::{
    Alert, Alerts, DeliveryState, RefusedAttempt, deduplicates, is_resolve_step, notification_for, notification_run_id,
};

/// After this time without success another agent, or the topic of another region, is tried.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// More attempts than fit into that time, so that a receiver that refuses at once does not exhaust them early.
const RETRY: RetryPolicy =
    RetryPolicy { attempts_max: 30, backoff_min: Duration::from_millis(250), backoff_max: Duration::from_secs(10) };
/// The limit for a test notification, since a person waits for the result.
const RETRY_TEST: RetryPolicy = RetryPolicy { attempts_max: 5, ..RETRY };
/// How long to wait for the outcome from an agent that was assigned a notification. After that, the agent is assumed gone.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(180);
/// Delivery is abandoned after an hour.
const ROUNDS_MAX: u64 = 12;

/// Agents that try one notification of a receiver other than SNS, each with its own attempts.
const AGENTS_MAX: usize = 4;
/// Notifications that an agent has at a time. It takes 64 intents, and the steps of runs need room as well.
const IN_FLIGHT_MAX: usize = 32;
/// The most notifications of one receiver that an agent has at a time, so that a hanging receiver delays no other
/// receiver.
const IN_FLIGHT_PER_CHANNEL_MAX: usize = 4;
/// A topic gets more than that while the agent has fewer notifications than this in all: SNS takes bursts, and a notification keeps its place
/// for two commits.
const BURST_MAX: usize = IN_FLIGHT_MAX / 2;
/// Notifications that are assigned in the commit of their event. Others get separate commits.
const INITIAL_ASSIGNMENTS_MAX: usize = 16;
/// The most earlier alerts of one kind that are still to be resolved at their receivers; the oldest are left to people.
const UNRESOLVED_MAX: usize = 8;
/// "Healthy again" is sent after this time, so that a service that flaps is not reported as healthy. Longer than
/// [`FLAP_WINDOW`], after which a new outage is committed and withdraws it.
const RECOVERED_AFTER: Duration = Duration::from_secs(90);

/// Replaces the last alert of the same kind. Its pending resolutions are still sent.
pub(crate) fn raise(service: &mut Service, kind: AlertKind, mut alert: Alert) {
    let manifest = &service.manifest;
    if let Some(last) = service.alerts.get(&kind).filter(|last| last.at != alert.at) {
        let pending = last
            .deliveries
            .iter()
            .filter(|(step, delivery)| parse_resolve_step(step).is_some() && !is_settled(delivery));
        let pending = pending.map(|(step, _)| step.clone());
        let open: BTreeSet<StepId> = pending.chain(last.pending_resolutions(manifest)).collect();
        let newest = open.into_iter().rev().take(UNRESOLVED_MAX);
        alert.deliveries.extend(newest.map(|step| (step, DeliveryState::Due)));
    }
    service.alerts.insert(kind, alert);
}

/// The state to commit for a notification whose delivery is unknown.
pub fn unknown_delivery(service: &Service, step: &StepId, reason: &str) -> DeliveryState {
    let deduplicates = notification_for(&service.manifest, step)
        .and_then(Notification::receiver)
        .is_some_and(Receiver::supports_dedup_key);
    match deduplicates {
        true => {
            DeliveryState::Refused { reason: format!("it may have arrived; sending it again does no harm: {reason}") }
        }
        false => DeliveryState::Failed { reason: reason.to_owned() },
    }
}

/// Begins and ends the alerts of the kinds that follow from the state. True if anything changed.
pub(crate) fn sync_derived_alerts(service: &mut Service, conditions: &[AlertCondition], now: Timestamp) -> bool {
    let mut changed = false;
    for kind in AlertKind::ALL.into_iter().filter(|kind| kind.is_derived()) {
        let condition = conditions.iter().find(|condition| condition.kind == kind);
        let existing = service.alerts.get_mut(&kind);
        match (condition, existing) {
            (Some(condition), Some(alert))
                if alert.has_subject(&condition.subject) && alert.is_active_or_recent(now) =>
            {
                changed |= alert.resolved_at.take().is_some();
            }
            (Some(condition), _) => {
                let text = condition.full_text();
                raise(
                    service,
                    kind,
                    Alert::new(kind, now, &condition.subject, &condition.to, &text, &service.manifest),
                );
                changed = true;
            }
            (None, Some(alert)) if alert.resolved_at.is_none() => {
                alert.resolved_at = Some(now);
                changed = true;
            }
            (None, _) => {}
        }
    }
    changed
}

/// Whether the job is a notification outside of any run. It carries its service's generation, but accepting it ends no older
/// lease, and no call waits for it. A notification that is a step of a run belongs to that run's generation.
pub fn is_standalone(job: &Job) -> bool {
    notification_run_id(&job.service).is_some_and(|name| name == job.run)
}

/// Whether the job is a notification about an AWS Health event.
pub fn is_for_aws_event(job: &Job) -> bool {
    is_standalone(job) && job.key.split('/').nth(1) == Some(AlertKind::AwsHealth.name())
}

/// An alert with the service whose receivers it is sent by.
#[derive(Clone, Copy)]
pub struct AlertEntry<'f> {
    pub service: &'f Service,
    pub kind: AlertKind,
    /// The event of AWS Health that it is about.
    pub event: Option<(&'f str, &'f AwsEvent)>,
    pub alert: &'f Alert,
}

/// Every alert of the mesh.
pub fn all_alerts(cluster: &ClusterState) -> impl Iterator<Item = AlertEntry<'_>> {
    cluster.services.values().flat_map(service_alerts).chain(event_alerts(cluster, cluster.events.iter()))
}

/// Every alert that may still have something to send. An event has no reminders and no end.
fn pending_alerts(cluster: &ClusterState) -> impl Iterator<Item = AlertEntry<'_>> {
    cluster.services.values().flat_map(service_alerts).chain(event_alerts(cluster, cluster.events.open()))
}

fn event_alerts<'f>(
    cluster: &'f ClusterState,
    events: impl Iterator<Item = (&'f String, &'f AwsEvent)>,
) -> impl Iterator<Item = AlertEntry<'f>> {
    events.flat_map(move |(name, event)| {
        event.alerts.iter().filter_map(move |(id, alert)| {
            let service = cluster.services.get(id)?;
            Some(AlertEntry { service, kind: AlertKind::AwsHealth, event: Some((name.as_str(), event)), alert })
        })
    })
}

/// The alerts that are about the service itself.
fn service_alerts(service: &Service) -> impl Iterator<Item = AlertEntry<'_>> {
    service.alerts.iter().map(move |(kind, alert)| AlertEntry { service, kind: *kind, event: None, alert })
}

/// The notification that an agent has under this number.
pub fn find_assigned<'f>(
    cluster: &'f ClusterState,
    id: &ServiceId,
    number: IntentSeq,
) -> Option<(AlertEntry<'f>, &'f StepId, &'f DeliveryState)> {
    let is_assigned =
        |delivery: &DeliveryState| matches!(delivery, DeliveryState::Assigned { seq, .. } if *seq == number);
    let service = cluster.services.get(id)?;
    let events = event_alerts(cluster, cluster.events.open()).filter(|entry| entry.service.manifest.service == *id);
    service_alerts(service).chain(events).find_map(|entry| {
        let (step, delivery) = entry.alert.deliveries.iter().find(|(_, delivery)| is_assigned(delivery))?;
        Some((entry, step, delivery))
    })
}

/// The notifications that an agent has to publish now.
pub fn jobs(cluster: &ClusterState, now: Timestamp) -> Vec<(AgentId, Job)> {
    let alert_jobs = |entry: AlertEntry<'_>| {
        let open =
            entry.alert.deliveries.iter().filter_map(|(step, delivery)| job(cluster, entry, step, delivery, now));
        open.collect::<Vec<_>>()
    };
    pending_alerts(cluster).flat_map(alert_jobs).collect()
}

fn job(
    cluster: &ClusterState,
    entry: AlertEntry<'_>,
    step: &StepId,
    delivery: &DeliveryState,
    now: Timestamp,
) -> Option<(AgentId, Job)> {
    let DeliveryState::Assigned { agent, seq, topic, at, first_assigned_at } = delivery else { return None };
    let id = &entry.service.manifest.service;
    let job = Job {
        service: id.clone(),
        run: notification_run_id(id)?,
        step: step.clone(),
        direction: Direction::Forward,
        token: Token { generation: entry.service.generation, intent: *seq },
        key: entry.key(step),
        region: cluster.agents.get(agent)?.region.clone(),
        action: entry.action(step, topic),
        time_left: DELIVERY_TIMEOUT.saturating_sub(now.since(*at)),
        retry: if entry.kind == AlertKind::Test { RETRY_TEST } else { RETRY },
        maybe_sent_since: *first_assigned_at,
        mesh_time: Some(now),
        retried_by_person: false,
        evidence: BTreeMap::new(),
    };
    Some((agent.clone(), job))
}

/// The idempotency key of one notification of one alert of a service.
pub fn key(service: &ServiceId, kind: AlertKind, step: &StepId, alert: &Alert) -> String {
    format!("{service}/{}/{step}/{}", kind.name(), alert.at.as_millis())
}

impl AlertEntry<'_> {
    /// The idempotency key of one notification.
    fn key(&self, step: &StepId) -> String {
        let id = &self.service.manifest.service;
        match self.event {
            Some((event, _)) => format!("{id}/{}/{step}/{event}", self.kind.name()),
            None => key(id, self.kind, step, self.alert),
        }
    }

    fn action(&self, step: &StepId, topic: &str) -> Action {
        let id = &self.service.manifest.service;
        let notification = notification_for(&self.service.manifest, step);
        let subject = match parse_reminder_step(step) {
            Some((nth, _)) => format!("Reminder {nth}: {}", self.subject()),
            None => self.subject(),
        };
        let message = format!("{}{}", self.message(step), self.reminder_footer(notification));
        // A manifest that was applied meanwhile may name another receiver under this name, or none.
        let Some(receiver) = notification.and_then(Notification::receiver) else {
            return Action::SnsNotify {
                topic_arn: topic.to_owned(),
                subject,
                message,
                possible_repeat: self.is_possible_duplicate(step),
            };
        };
        let raised_at = parse_resolve_step(step).map_or(self.alert.at, |(raised_at, _)| raised_at);
        let key = match self.event {
            Some((event, _)) => aws_event::alert_key(event),
            None => format!("{id}/{}/{}", self.kind.name(), raised_at.as_millis()),
        };
        let (resolves, pages) = (parse_resolve_step(step).is_some(), self.kind.is_urgent() || self.alert.pages);
        Action::Notify {
            receiver: receiver.clone(),
            alert: AlertPayload { service: id.clone(), subject, message, key, resolves, pages },
        }
    }

    /// How to end the reminders, if the notification has any.
    fn reminder_footer(&self, notification: Option<&Notification>) -> String {
        let every = notification.and_then(|notification| notification.repeat).filter(|_| self.kind.is_urgent());
        let id = &self.service.manifest.service;
        every.map_or_else(String::new, |every| {
            format!("\nStop the reminders, which come every {}:\n  meshctl alert ack {id}", format_duration(every))
        })
    }

    /// What is wrong, short enough for a lock screen.
    pub fn subject(&self) -> String {
        match self.event {
            Some((_, event)) => event.details.subject(),
            None => subject(self.kind, &self.service.manifest.service, self.alert),
        }
    }

    /// Whether this notification is marked as a possible duplicate.
    pub fn is_possible_duplicate(&self, step: &StepId) -> bool {
        self.event
            .is_some_and(|(_, event)| event.details.possible_repeat || self.alert.unknown_deliveries.contains(step))
    }

    fn message(&self, step: &StepId) -> String {
        match self.event {
            Some((_, event)) if self.is_possible_duplicate(step) => event.details.marked_as_repeat().message(),
            Some((_, event)) => event.details.message(),
            None => message(self.kind, self.service, self.alert),
        }
    }
}

/// The kinds that follow from the state keep their commands in the text: those that were accepted when it was written.
fn message(kind: AlertKind, service: &Service, alert: &Alert) -> String {
    let remediations = alerts::recorded_remediations(kind, service, alert);
    // These must reach every receiver, however late (invariant NoSilentOutage).
    if matches!(kind, AlertKind::Started | AlertKind::RolledBack) && is_followed_by(service, alert, AlertKind::Moved) {
        let (id, active) = (&service.manifest.service, &service.active);
        let text = format!("{} This notification was delayed: {id} has since moved to {active}.", alert.text);
        return alerts::full_text(&text, &remediations);
    }
    alerts::full_text(&alert.text, &remediations)
}

fn subject(kind: AlertKind, service: &ServiceId, alert: &Alert) -> String {
    match kind {
        AlertKind::WriterUnconfirmed => format!("{service}: no region may write until you designate the writer"),
        AlertKind::LossApproval => format!("{service} needs two approvals to move to {}", alert.to),
        AlertKind::Approval => format!("{service} needs an approval to move to {}", alert.to),
        AlertKind::Decision => format!("{service}: a run is blocked and needs a decision"),
        AlertKind::SecondWriter if alert.is_in_phase(DriftPhase::NoWriter) => {
            format!("{service}: a database accepts writes outside the active region")
        }
        AlertKind::SecondWriter if alert.is_in_phase(DriftPhase::Corrected) => {
            format!("{service}: a database accepted writes outside the active region")
        }
        AlertKind::SecondWriter => format!("{service}: two databases accept writes"),
        AlertKind::FenceDrift => format!("{service}: a fence in {} was found open", alert.to),
        AlertKind::CommitsBlocked => format!("{service}: commits are BLOCKED by a lost standby"),
        AlertKind::NotSynchronous => format!("{service}: a failover could lose commits"),
        AlertKind::DnsDrift => format!("{service}: a DNS name does not point to {}", alert.to),
        AlertKind::RollbackIncomplete => format!("{service}: a rollback is incomplete"),
        AlertKind::StalePool => format!("{service}: a connection pool may not lead to the writer"),
        AlertKind::Unfenced => format!("{service}: the old region may still accept writes"),
        AlertKind::Outage => format!("{service} is FAILING in {}", alert.subject),
        AlertKind::RollbackBlocked => format!("{service}: a rollback is BLOCKED"),
        AlertKind::NoHealthData => format!("{service}: no health data for {}", alert.subject),
        AlertKind::TrafficReverted => format!("{service}: traffic is being moved back to {}", alert.to),
        AlertKind::Shifted => format!("{service}: traffic was shifted"),
        AlertKind::FailoverBlocked => format!("{service} is down and is not moved"),
        AlertKind::FailoverRecommended => format!("{service} should be moved to {}", alert.to),
        AlertKind::Drill => format!("{service}: a drill needs attention"),
        AlertKind::Down => format!("{service} is DOWN, and only a person can move it"),
        AlertKind::SwitchoverMissed => format!("{service}: the scheduled switchover to {} did not start", alert.to),
        AlertKind::StandbyOverdue => format!("{service} is still NOT READY for failover"),
        AlertKind::NotReady => format!("{service} is NOT READY: no standby could take over"),
        AlertKind::Started => format!("{service} is being moved to {}", alert.to),
        AlertKind::ReadinessRestored => format!("{service} is ready for failover again"),
        AlertKind::Recovered => format!("{service} is healthy again in {}", alert.to),
        AlertKind::Certificate if alert.subject.is_empty() => "mesh: the CA expires soon".to_owned(),
        AlertKind::Certificate => "mesh: a certificate was not renewed, and expires soon".to_owned(),
        AlertKind::StateDivergence => {
            format!("mesh: the state of coordinator {} diverged from the others", alert.subject)
        }
        AlertKind::Moved => format!("{service} now runs in {}", alert.to),
        AlertKind::RolledBack => format!("{service} was not moved to {}", alert.to),
        AlertKind::AwsHealth => "AWS Health".to_owned(),
        AlertKind::Test => format!("{service}: a test, nothing is wrong"),
    }
}

/// How many notifications each agent has, by receiver.
#[derive(Default)]
struct InFlight(BTreeMap<AgentId, BTreeMap<String, usize>>);

impl InFlight {
    fn count(cluster: &ClusterState) -> Self {
        let mut in_flight = Self::default();
        for AlertEntry { service, alert, .. } in pending_alerts(cluster) {
            for (step, delivery) in &alert.deliveries {
                if let DeliveryState::Assigned { agent, topic, .. } = delivery {
                    in_flight.add(agent, channel(notification_for(&service.manifest, step), topic));
                }
            }
        }
        in_flight
    }

    fn add(&mut self, agent: &AgentId, channel: String) {
        let count = self.0.entry(agent.clone()).or_default().entry(channel).or_default();
        *count = count.saturating_add(1);
    }

    pub(crate) fn total(&self, agent: &AgentId) -> usize {
        self.0.get(agent).map_or(0, |channels| channels.values().sum())
    }

    fn has_capacity(&self, agent: &AgentId, channel: &str) -> bool {
        let channel_count = self.0.get(agent).and_then(|channels| channels.get(channel)).copied().unwrap_or_default();
        channel_count < IN_FLIGHT_PER_CHANNEL_MAX && self.total(agent) < IN_FLIGHT_MAX
    }

    fn has_topic_capacity(&self, agent: &AgentId, topic: &str) -> bool {
        self.total(agent) < BURST_MAX || self.has_capacity(agent, topic)
    }
}

/// The key of a receiver's endpoint, which may hang as a whole. Receivers of several services can share a name and
/// still have different endpoints.
fn channel(notification: Option<&Notification>, topic: &str) -> String {
    let receiver = notification.and_then(Notification::receiver);
    receiver.map_or_else(|| topic.to_owned(), |receiver| format!("{} {}", receiver.name(), receiver.secret()))
}

/// The commands that assign notifications to agents, or give up on an agent. A notification that no agent has room for stays due.
pub fn due(cluster: &ClusterState, view: &LeaderView) -> Vec<Command> {
    due_with(cluster, view, &mut InFlight::count(cluster))
}

/// Assigns the notifications of an event that is not committed yet. Notifications that are already due get capacity
/// first.
pub(crate) fn initial_assignments(
    cluster: &ClusterState,
    view: &LeaderView,
    event_alerts: &BTreeMap<ServiceId, Alert>,
) -> Vec<NotificationAssignment> {
    let mut in_flight = InFlight::count(cluster);
    due_with(cluster, view, &mut in_flight);
    let notifications =
        event_alerts.iter().flat_map(|(id, alert)| alert.deliveries.keys().map(move |step| (id, alert, step)));
    let assignments = notifications.filter_map(|(id, alert, step)| {
        let (topic, agent) = select_route(cluster.services.get(id)?, alert, step, view, &mut in_flight)?;
        Some(NotificationAssignment { service: id.clone(), step: step.clone(), topic, agent })
    });
    assignments.take(INITIAL_ASSIGNMENTS_MAX).collect()
}

/// The assignments whose agents have capacity. Events that are reported together choose their agents independently.
pub(crate) fn within_capacity<'a>(
    cluster: &ClusterState,
    assignments: &'a [NotificationAssignment],
) -> Vec<&'a NotificationAssignment> {
    if assignments.is_empty() {
        return Vec::new();
    }
    let mut in_flight = InFlight::count(cluster);
    let fits = |NotificationAssignment { service, step, topic, agent }: &&NotificationAssignment| {
        let notification = cluster.services.get(service).and_then(|service| notification_for(&service.manifest, step));
        let channel = channel(notification, topic);
        let has_capacity = match notification.and_then(Notification::topics) {
            Some(_) => in_flight.has_topic_capacity(agent, &channel),
            None => in_flight.has_capacity(agent, &channel),
        };
        if has_capacity {
            in_flight.add(agent, channel);
        }
        has_capacity
    };
    assignments.iter().filter(fits).collect()
}

fn due_with(cluster: &ClusterState, view: &LeaderView, in_flight: &mut InFlight) -> Vec<Command> {
    let mut commands = Vec::new();
    for entry in pending_alerts(cluster) {
        let AlertEntry { service, alert, .. } = entry;
        for (step, delivery) in &alert.deliveries {
            match delivery {
                DeliveryState::Due | DeliveryState::Refused { .. }
                    if !is_resolve_step(step) && is_obsolete(cluster, entry) => {}
                DeliveryState::Due | DeliveryState::Refused { .. } => {
                    commands.extend(assign(entry, step, view, in_flight))
                }
                DeliveryState::Assigned { agent, seq, at, .. } if has_timed_out(entry, step, (agent, *at), view) => {
                    let reason = format!("{agent} was sending it and did not report the result: it may have been sent");
                    let outcome = unknown_delivery(service, step, &reason);
                    let service = service.manifest.service.clone();
                    commands.push(Command::FinishNotification { service, seq: *seq, outcome });
                }
                DeliveryState::Assigned { .. } => commands.extend(reassign(entry, step, delivery, view, in_flight)),
                DeliveryState::Published { .. } | DeliveryState::Failed { .. } => {}
            }
        }
        let resolutions = alert.resolutions_due(&service.manifest, view.now);
        let more = resolutions.chain(alert.reminders_due(entry.kind, &service.manifest, view.now));
        commands.extend(more.filter_map(|step| assign(entry, &step, view, in_flight)));
    }
    commands
}

/// Whether an all-clear has become untrue while it waited for [`RECOVERED_AFTER`] or for its receiver.
fn is_obsolete(cluster: &ClusterState, entry: AlertEntry<'_>) -> bool {
    let AlertEntry { service, kind, alert, .. } = entry;
    if kind == AlertKind::Recovered {
        let mut contradicting = AlertKind::REGION_DOWN.into_iter().chain([AlertKind::Outage, AlertKind::Moved]);
        return alert.to != service.active
            || cluster.moving_run(service).is_some()
            || contradicting.any(|other| is_followed_by(service, alert, other));
    }
    kind == AlertKind::ReadinessRestored && is_followed_by(service, alert, AlertKind::NotReady)
}

fn is_followed_by(service: &Service, alert: &Alert, kind: AlertKind) -> bool {
    service.alerts.get(&kind).is_some_and(|other| other.at > alert.at)
}

/// Whether to stop waiting for the agent. If the receiver detects duplicates by key, that is as soon as the agent is
/// lost, and another one sends the notification.
fn has_timed_out(entry: AlertEntry<'_>, step: &StepId, (agent, at): (&AgentId, Timestamp), view: &LeaderView) -> bool {
    let receiver = notification_for(&entry.service.manifest, step).and_then(Notification::receiver);
    let deduplicates = receiver.is_some_and(Receiver::supports_dedup_key);
    // The agent may have waited for this leader to report that it sent the event. A repeat would then be needless, and late.
    if entry.event.is_some() && view.now.since(view.leader_since) < view.agent_timeout {
        return false;
    }
    let waited = view.now.since(at);
    waited >= OUTCOME_TIMEOUT || (deduplicates && waited >= REASSIGN_AFTER && is_lost(view, agent))
}

fn is_lost(view: &LeaderView, agent: &AgentId) -> bool {
    view.agents.get(agent).is_none_or(|presence| view.now.since(presence.last_seen) >= view.agent_timeout)
}

fn assign(entry: AlertEntry<'_>, step: &StepId, view: &LeaderView, in_flight: &mut InFlight) -> Option<Command> {
    let AlertEntry { service, kind, alert, .. } = entry;
    // Skip a problem that a person resolved before anybody was notified. An automatic run may end just as quickly.
    if alert.resolved_at.is_some() && kind.is_actionable() && parse_resolve_step(step).is_none() {
        return None;
    }
    // A reminder that no agent could send is not tried again once somebody has acknowledged the problem.
    if alert.acknowledged_by.is_some() && parse_reminder_step(step).is_some() {
        return None;
    }
    if kind == AlertKind::Recovered && view.now.since(alert.at) < RECOVERED_AFTER {
        return None;
    }
    // A test gets one round, since a person waits for the result.
    let rounds = if kind == AlertKind::Test { 1 } else { ROUNDS_MAX };
    let was_refused = matches!(alert.deliveries.get(step), Some(DeliveryState::Refused { .. }));
    // An alert that stays open keeps paging people, so its resolution gets its own hour of retries.
    let due_at = alert.flap_window_end().filter(|_| parse_resolve_step(step).is_some()).unwrap_or(alert.at);
    if was_refused
        && intervals_elapsed(due_at, RETRY_ROUND, view.now) >= rounds
        && !alert.has_refusal_in_round(view.now)
    {
        return None;
    }
    let (topic, agent) = select_route(service, alert, step, view, in_flight)?;
    Some(assign_command(entry, step, topic, agent))
}

/// Chooses a topic and an agent: first in the service's target region, then in another, and last in the region that is
/// being left.
fn select_route(
    service: &Service,
    alert: &Alert,
    step: &StepId,
    view: &LeaderView,
    in_flight: &mut InFlight,
) -> Option<(String, AgentId)> {
    let notification = notification_for(&service.manifest, step)?;
    let (topic, agent) = match notification.topics() {
        Some(topics) => route_to_topic(topics, service, alert, view, in_flight)?,
        None => (notification.label(), select_agent(service, alert, (step, notification), view, in_flight)?),
    };
    in_flight.add(&agent, channel(Some(notification), &topic));
    Some((topic, agent))
}

fn assign_command(entry: AlertEntry<'_>, step: &StepId, topic: String, agent: AgentId) -> Command {
    let AlertEntry { service, kind, event, alert } = entry;
    Command::AssignNotification {
        service: service.manifest.service.clone(),
        kind,
        event: event.map(|(name, _)| name.to_owned()),
        step: step.clone(),
        at: alert.at,
        topic,
        agent,
    }
}

fn route_to_topic(
    topics: &BTreeMap<RegionId, String>,
    service: &Service,
    alert: &Alert,
    view: &LeaderView,
    in_flight: &InFlight,
) -> Option<(String, AgentId)> {
    let remaining = topics.iter().filter(|(_, topic)| !alert.was_refused_by(topic, view.now));
    let mut regions: Vec<&RegionId> = remaining.map(|(region, _)| region).collect();
    regions.sort_by_key(|region| (**region == service.active && **region != alert.to, **region != alert.to));
    // If none of them has room the notification waits: another region may be the one that is being left.
    let region = regions.into_iter().find(|region| connected_agents(view, region).next().is_some())?;
    let topic = topics.get(region)?;
    Some((topic.clone(), least_busy(region, topic, view, in_flight)?))
}

fn connected_agents<'v>(
    view: &'v LeaderView,
    region: &'v RegionId,
) -> impl Iterator<Item = (&'v AgentId, &'v AgentPresence)> {
    let agents = view.agents.iter().filter(move |(_, presence)| presence.region == *region);
    agents.filter(|(_, presence)| view.now.since(presence.last_seen) < view.agent_timeout)
}

/// The agent of the region that publishes to its topic.
fn least_busy(region: &RegionId, topic: &str, view: &LeaderView, in_flight: &InFlight) -> Option<AgentId> {
    let free = connected_agents(view, region).filter(|(agent, _)| in_flight.has_topic_capacity(agent, topic));
    free.min_by_key(|(agent, presence)| (presence.load, in_flight.total(agent), *agent)).map(|(agent, _)| agent.clone())
}

/// The agent that has the notification is lost: another one of its region publishes it again, where the topic drops repeats.
fn reassign(
    entry: AlertEntry<'_>,
    step: &StepId,
    delivery: &DeliveryState,
    view: &LeaderView,
    in_flight: &mut InFlight,
) -> Option<Command> {
    let DeliveryState::Assigned { agent: last, topic, .. } = delivery else { return None };
    if !delivery.may_be_reassigned(view.now) || !is_lost(view, last) {
        return None;
    }
    let topics = notification_for(&entry.service.manifest, step)?.topics()?;
    let (region, _) = topics.iter().find(|(_, existing)| *existing == topic)?;
    let agent = least_busy(region, topic, view, in_flight)?;
    in_flight.add(&agent, topic.clone());
    Some(assign_command(entry, step, topic.clone(), agent))
}

/// Chooses an agent for a receiver that any region can reach. After a failure it prefers another region, since the
/// whole region may be cut off.
fn select_agent(
    service: &Service,
    alert: &Alert,
    (step, notification): (&StepId, &Notification),
    view: &LeaderView,
    in_flight: &InFlight,
) -> Option<AgentId> {
    let tried: Vec<&AgentId> = alert.failed_agents(step, view.now).collect();
    if tried.len() >= AGENTS_MAX {
        return None;
    }
    let regions: BTreeSet<&RegionId> =
        view.agents.iter().filter(|(agent, _)| tried.contains(agent)).map(|(_, presence)| &presence.region).collect();
    let channel = channel(Some(notification), "");
    let connected_agents = view.agents.iter().filter(|(agent, presence)| {
        let is_connected = view.now.since(presence.last_seen) < view.agent_timeout;
        is_connected && !tried.contains(agent) && in_flight.has_capacity(agent, &channel)
    });
    let order = |(agent, presence): &(&AgentId, &AgentPresence)| {
        let is_source = presence.region == service.active && presence.region != alert.to;
        let load = (presence.load, in_flight.total(agent));
        (regions.contains(&presence.region), is_source, presence.region != alert.to, load, (*agent).clone())
    };
    connected_agents.min_by_key(order).map(|(agent, _)| agent.clone())
}

/// When `due` may return more commands without any new event.
pub fn next_wakeup(cluster: &ClusterState, now: Timestamp) -> Option<Timestamp> {
    let times = pending_alerts(cluster).flat_map(|AlertEntry { service, kind, alert, .. }| {
        let deadlines = alert.deliveries.values().filter_map(|delivery| match delivery {
            DeliveryState::Assigned { at, .. } => Some(at.plus(OUTCOME_TIMEOUT)),
            DeliveryState::Due
            | DeliveryState::Published { .. }
            | DeliveryState::Refused { .. }
            | DeliveryState::Failed { .. } => None,
        });
        let resolves_at =
            alert.flap_window_end().filter(|_| alert.pending_resolutions(&service.manifest).next().is_some());
        let reminders = alert.reminder_intervals(kind, &service.manifest).map(|(_, every)| {
            let next = u32::try_from(intervals_elapsed(alert.at, every, now).saturating_add(1)).unwrap_or(u32::MAX);
            alert.at.plus(every.saturating_mul(next))
        });
        let recovered = (kind == AlertKind::Recovered).then(|| alert.at.plus(RECOVERED_AFTER));
        deadlines.chain(resolves_at).chain(reminders).chain(recovered)
    });
    times.filter(|at| *at > now).min()
}
