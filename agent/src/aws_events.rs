//! Events of AWS Health: from the region's queue to the mesh, and to the table that other consumers read.
//!
//! A message is deleted from the queue once the mesh has committed the event and the table has it. Until then it is
//! redelivered, so nothing here has to survive a crash. [`mesh_core::state::aws_event::intake`] decides what is done with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::alerts::notification;
use mesh_core::model::ids::{AgentId, RegionId};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
pub use mesh_core::state::aws_event::intake::DIRECT_DELIVERY_AFTER;
use mesh_core::state::aws_event::intake::{
    ABANDONED_AFTER, BACKFILL_INTERVAL, Intake, IntakeAction, IntakeAges, IntakeHistory, IntakeResult,
};
use mesh_core::state::aws_event::{self, AwsEventDetails, DirectDelivery};
use mesh_proto::v1;
use mesh_provider_api::Provider;
use mesh_provider_api::inbox::{Inbox, InboxMessage};
use mesh_runtime::backoff::Backoff;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::prober::spec::WatchedService;

#[cfg(test)]
mod tests;

/// The most events that are processed at a time. The others stay in the queue.
const IN_FLIGHT_MAX: usize = 200;
/// The agents of each further region wait this much longer: a global table shows a remote write after about a second.
const REGION_STAGGER: Duration = Duration::from_secs(5);
/// The backoff after the queue did not answer.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Events that this process remembers.
const TRACKED_MAX: usize = 10_000;

/// The events to report to the leader, by `communicationId`.
#[derive(Default)]
pub struct EventReports {
    pending: Mutex<BTreeMap<String, PendingReport>>,
    changed: watch::Sender<()>,
    leader_last_seen: Mutex<Option<Instant>>,
}

struct PendingReport {
    report: v1::AwsEventReport,
    reply: oneshot::Sender<ReportResult>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReportResult {
    Committed {
        duplicate: bool,
    },
    /// The report predates the current session.
    Outdated,
}

impl EventReports {
    /// Resolves when the mesh has committed the event. None: a newer message of the same event has taken its place, or the mesh has
    /// no room for it yet.
    async fn commit(&self, report: v1::AwsEventReport) -> Option<ReportResult> {
        let id = report.id.clone();
        // Dropped after the receiver, which it uses to distinguish its own entry from a newer one.
        let _guard = PendingGuard { reports: self, id: id.clone() };
        let (reply, receiver) = oneshot::channel();
        self.pending().insert(id, PendingReport { report, reply });
        self.changed.send_replace(());
        receiver.await.ok()
    }

    pub fn all(&self) -> Vec<v1::AwsEventReport> {
        self.pending().values().map(|pending| pending.report.clone()).collect()
    }

    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Marks the waiting reports as outdated: an agent may have notified people without the mesh since they were
    /// written.
    pub fn begin_session(&self) {
        self.record_leader_contact();
        for (_, pending) in std::mem::take(&mut *self.pending()) {
            // If the receiver is gone, the message is redelivered.
            let _ = pending.reply.send(ReportResult::Outdated);
        }
    }

    /// A leader has answered: it may take events from other agents, too.
    pub fn record_leader_contact(&self) {
        *self.leader_last_seen.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    fn leader_silence(&self) -> Duration {
        self.leader_last_seen.lock().unwrap_or_else(PoisonError::into_inner).map(|at| at.elapsed()).unwrap_or_default()
    }

    pub fn handle_ack(&self, ack: &v1::AwsEventAck) {
        let pending = self.pending().remove(&ack.id);
        if let Some(pending) = pending.filter(|_| !ack.retry_later) {
            // If the receiver is gone, the message is redelivered and then counts as a duplicate.
            let _ = pending.reply.send(ReportResult::Committed { duplicate: ack.duplicate });
        }
    }

    fn pending(&self) -> MutexGuard<'_, BTreeMap<String, PendingReport>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Removes a report when its sender stops waiting for the answer.
struct PendingGuard<'r> {
    reports: &'r EventReports,
    id: String,
}

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        let mut pending = self.reports.pending();
        if pending.get(&self.id).is_some_and(|pending| pending.reply.is_closed()) {
            pending.remove(&self.id);
        }
    }
}

/// This process's record of events that the mesh or the table could not accept.
#[derive(Default)]
pub struct DirectDeliveryState {
    /// Events that this agent is notifying people of itself. If a receiver hangs, this can last until the redelivery.
    notifying: BTreeSet<String>,
    /// Events that this agent has notified people of itself.
    sent: BTreeMap<String, DirectDelivery>,
    /// Events that another agent has claimed, and when this agent found that out.
    claimed: BTreeMap<String, Instant>,
    /// Events that the mesh committed while the table did not answer. The value is true once the table has the event.
    committed: BTreeMap<String, bool>,
}

impl DirectDeliveryState {
    fn history_of(&self, id: &str) -> IntakeHistory {
        let claimed = self.claimed.get(id).is_some_and(|at| at.elapsed() >= ABANDONED_AFTER);
        IntakeHistory { sent_by: self.sent.get(id).cloned(), claimed, is_committed: self.committed.contains_key(id) }
    }

    fn record_sent(&mut self, id: &str, sent_by: &DirectDelivery) {
        if self.sent.len() >= TRACKED_MAX {
            self.sent.clear();
        }
        self.sent.insert(id.to_owned(), sent_by.clone());
    }

    fn record_entry(&mut self, id: &str, is_inserted: bool) {
        if is_inserted && !self.committed.contains_key(id) {
            return;
        }
        if self.committed.len() >= TRACKED_MAX {
            self.committed.clear();
        }
        *self.committed.entry(id.to_owned()).or_default() |= is_inserted;
    }

    fn next_to_insert(&self) -> Option<String> {
        self.committed.iter().find(|(_, is_inserted)| !**is_inserted).map(|(id, _)| id.clone())
    }

    fn record_claim(&mut self, id: &str) {
        if self.claimed.len() >= TRACKED_MAX {
            self.claimed.clear();
        }
        self.claimed.entry(id.to_owned()).or_insert_with(Instant::now);
    }
}

/// Whether a receiver accepted a notification.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivery {
    Delivered,
    Unknown,
    Failed,
}

pub struct EventConsumer {
    pub agent: AgentId,
    pub region: RegionId,
    pub inbox: Arc<dyn Inbox>,
    pub provider: Arc<dyn Provider>,
    pub reports: Arc<EventReports>,
    pub watched: watch::Receiver<Arc<Vec<WatchedService>>>,
    pub direct_delivery: Mutex<DirectDeliveryState>,
    /// [`DIRECT_DELIVERY_AFTER`], except in tests.
    pub direct_delivery_after: Duration,
}

/// Reads the queue until `stop`.
pub async fn run(events: Arc<EventConsumer>, stop: CancellationToken) {
    let permits = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
    let mut backoff = Backoff::seeded_by_os(BACKOFF_MIN, BACKOFF_MAX);
    let mut tasks = JoinSet::new();
    let backfill = Arc::clone(&events);
    tasks.spawn(async move {
        loop {
            sleep(BACKFILL_INTERVAL).await;
            backfill.backfill_table().await;
        }
    });
    loop {
        while tasks.try_join_next().is_some() {}
        let received = tokio::select! {
            () = stop.cancelled() => return,
            received = events.inbox.receive() => received,
        };
        match received {
            Ok(messages) => {
                backoff.reset();
                let received = Instant::now();
                for mut message in messages {
                    let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
                    message.age = message.age.map(|age| age.saturating_add(received.elapsed()));
                    let events = Arc::clone(&events);
                    tasks.spawn(async move {
                        events.handle_message(message).await;
                        drop(permit);
                    });
                }
            }
            Err(reason) => {
                tracing::warn!(reason, "the queue of AWS Health events cannot be read");
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = sleep(backoff.next_delay()) => {}
                }
            }
        }
    }
}

impl EventConsumer {
    async fn handle_message(&self, message: InboxMessage) {
        let (id, details) = match message.event {
            Ok(event) => event,
            Err(reason) => {
                tracing::warn!(reason, "a message in the queue of AWS Health events is dropped");
                return self.delete_message(&message.receipt).await;
            }
        };
        if self.direct_delivery().notifying.contains(&id) {
            // The message is redelivered later, when it is known whether people were notified.
            return;
        }
        let (received_at, age) = (Instant::now(), message.age.unwrap_or(Duration::MAX));
        let deadline = received_at + self.direct_delivery_after + self.region_delay();
        let ages = || IntakeAges {
            event: age.saturating_add(received_at.elapsed()),
            leader_silence: self.reports.leader_silence(),
        };
        let (mut intake, mut action) = Intake::begin(self.inbox.has_table(), self.history(&id), ages());
        loop {
            let input = match action {
                IntakeAction::Lookup => IntakeResult::Lookup(table_result(&id, self.inbox.lookup(&id).await)),
                IntakeAction::Report { sent_by, repeated } => {
                    let details = if repeated { details.marked_as_repeat() } else { details.clone() };
                    self.report(&id, &details, sent_by, deadline).await
                }
                IntakeAction::Insert => IntakeResult::Inserted(self.insert(&id).await),
                IntakeAction::Claim => {
                    IntakeResult::Claimed(table_result(&id, self.inbox.claim(&id, self.agent.as_str()).await))
                }
                IntakeAction::Notify { repeated } => {
                    IntakeResult::Notified(self.notify_directly(&id, &details, repeated).await)
                }
                IntakeAction::Confirm { sent_by } => {
                    table_result(&id, self.inbox.confirm(&id, &sent_by).await);
                    IntakeResult::Settled
                }
                IntakeAction::ReleaseClaim => {
                    table_result(&id, self.inbox.release(&id, self.agent.as_str()).await);
                    IntakeResult::Settled
                }
                IntakeAction::Delete => return self.delete_message(&message.receipt).await,
                IntakeAction::Requeue { claimed } => {
                    if claimed {
                        self.direct_delivery().record_claim(&id);
                    }
                    return;
                }
            };
            action = intake.next(input, ages());
        }
    }

    /// Enters the event in the table. Returns false if the table did not answer.
    async fn insert(&self, id: &str) -> bool {
        let is_inserted = table_result(id, self.inbox.record(id).await).is_some();
        self.direct_delivery().record_entry(id, is_inserted);
        is_inserted
    }

    /// Enters the events that the table missed, and stops if it does not answer. Their messages are redelivered anyway.
    async fn backfill_table(&self) {
        loop {
            let Some(id) = self.direct_delivery().next_to_insert() else { return };
            if self.inbox.record(&id).await.is_err() {
                return;
            }
            self.direct_delivery().record_entry(&id, true);
        }
    }

    async fn report(
        &self,
        id: &str,
        details: &AwsEventDetails,
        sent_by: Option<DirectDelivery>,
        deadline: Instant,
    ) -> IntakeResult {
        let report =
            v1::AwsEventReport { id: id.to_owned(), details: Some(details.into()), sent_by: sent_by.map(Into::into) };
        match timeout_at(deadline, self.reports.commit(report)).await {
            Ok(None) => IntakeResult::Replaced,
            Ok(Some(ReportResult::Outdated)) => IntakeResult::Outdated,
            Ok(Some(ReportResult::Committed { duplicate })) => {
                tracing::info!(event = id, duplicate, "AWS event");
                IntakeResult::Committed
            }
            Err(_) => {
                let has_channels = !self.jobs(id, details, false).is_empty();
                tracing::warn!(event = id, has_channels, "no quorum to commit an AWS Health event");
                IntakeResult::Timeout { has_channels }
            }
        }
    }

    /// `None` if the notification certainly reached nobody.
    async fn notify_directly(&self, id: &str, details: &AwsEventDetails, repeated: bool) -> Option<DirectDelivery> {
        let jobs = self.jobs(id, details, repeated);
        tracing::warn!(
            event = id,
            channels = jobs.len(),
            repeated,
            "no quorum: this agent sends the notification directly"
        );
        self.direct_delivery().notifying.insert(id.to_owned());
        let sent = futures::future::join_all(jobs.iter().map(|job| self.send(job))).await;
        let mut direct_delivery = self.direct_delivery();
        direct_delivery.notifying.remove(id);
        if sent.iter().all(|sent| *sent == Delivery::Failed) {
            tracing::warn!(event = id, "no receiver accepted the notification: another agent must send it");
            return None;
        }
        let accepted: Vec<Job> =
            jobs.into_iter().zip(sent).filter_map(|(job, sent)| (sent == Delivery::Delivered).then_some(job)).collect();
        let watched = Arc::clone(&self.watched.borrow());
        let sent_by =
            aws_event::direct_delivery(self.agent.as_str(), watched.iter().map(|watched| &watched.manifest), &accepted);
        direct_delivery.record_sent(id, &sent_by);
        Some(sent_by)
    }

    fn jobs(&self, id: &str, details: &AwsEventDetails, repeated: bool) -> Vec<Job> {
        let watched = Arc::clone(&self.watched.borrow());
        let manifests = watched.iter().map(|watched| &watched.manifest);
        aws_event::direct_jobs(manifests, &self.region, (id, details), repeated)
    }

    /// Sends a notification. One that may have been sent already is repeated only if the receiver detects duplicates.
    async fn send(&self, job: &Job) -> Delivery {
        let (mut backoff, mut sent) = (job.retry.backoff_min, Delivery::Failed);
        for _ in 0..job.retry.attempts_max {
            let result = match self.provider.observe(job, None).await {
                ResourceObservation::Ready { before } => self.provider.call(job, &before).await,
                other @ (ResourceObservation::Satisfied { .. }
                | ResourceObservation::Pending { .. }
                | ResourceObservation::Blocked { .. }
                | ResourceObservation::Denied { .. }
                | ResourceObservation::Standalone { .. }
                | ResourceObservation::Superseded { .. }
                | ResourceObservation::OtherHost { .. }
                | ResourceObservation::Ambiguous { .. }
                | ResourceObservation::Unreadable { .. }) => CallResult::NotApplied { reason: format!("{other:?}") },
            };
            tracing::info!(service = %job.service, step = %job.step, ?result, "notification sent without the mesh");
            match result {
                CallResult::Accepted { .. } => return Delivery::Delivered,
                CallResult::Rejected { .. } => return sent,
                CallResult::Unknown { .. } if !notification::deduplicates(&job.action) => return Delivery::Unknown,
                CallResult::Unknown { .. } => sent = Delivery::Unknown,
                CallResult::NotApplied { .. } => {}
            }
            sleep(backoff).await;
            backoff = backoff.saturating_mul(2).min(job.retry.backoff_max);
        }
        sent
    }

    async fn delete_message(&self, receipt: &str) {
        if let Err(reason) = self.inbox.delete(receipt).await {
            tracing::info!(reason, "a message stays in the queue of AWS Health events: it will be redelivered");
        }
    }

    /// This region's extra delay, so that regions act one after another.
    fn region_delay(&self) -> Duration {
        let watched = Arc::clone(&self.watched.borrow());
        let regions: BTreeSet<&RegionId> = watched.iter().flat_map(|service| service.manifest.regions.keys()).collect();
        let before = regions.into_iter().filter(|region| **region < self.region).count();
        REGION_STAGGER.saturating_mul(u32::try_from(before).unwrap_or(u32::MAX))
    }

    fn history(&self, id: &str) -> IntakeHistory {
        self.direct_delivery().history_of(id)
    }

    fn direct_delivery(&self) -> MutexGuard<'_, DirectDeliveryState> {
        self.direct_delivery.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The table's answer, or `None` if it gave none. A missing entry is added when the message is redelivered.
fn table_result<T>(event: &str, reply: Result<T, String>) -> Option<T> {
    reply.inspect_err(|reason| tracing::warn!(event, reason, "the table of AWS Health events does not answer")).ok()
}
