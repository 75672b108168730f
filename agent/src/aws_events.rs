//! Events of AWS Health: from the region's queue to the mesh, and to the table that other consumers read.
//!
//! A message is deleted from the queue once the mesh has committed the event and the table has it. Until then it is
//! redelivered, so nothing here has to survive a crash. [`mesh_core::state::aws_event::intake`] decides what is done with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::alerts::notification;
use mesh_core::model::ids::{AgentId, RegionId};
use mesh_core::plan::job::{CallResult, Job, Observation};
pub use mesh_core::state::aws_event::intake::ALONE_AFTER;
use mesh_core::state::aws_event::intake::{ABANDONED_AFTER, Act, Ages, FILL_EVERY, Heard, Intake, Memory};
use mesh_core::state::aws_event::{self, AwsFacts, SentBy};
use mesh_proto::v1;
use mesh_provider_api::Provider;
use mesh_provider_api::inbox::{Inbox, Received};
use mesh_runtime::backoff::Backoff;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::prober::watched::Watched;

#[cfg(test)]
mod tests;

/// The most events that are processed at a time. The others stay in the queue.
const OPEN_MAX: usize = 200;
/// The agents of each further region wait this much longer: a global table shows a remote write after about a second.
const REGION_APART: Duration = Duration::from_secs(5);
/// The backoff after the queue did not answer.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Events that this process remembers.
const REMEMBERED_MAX: usize = 10_000;

/// The events to report to the leader, by `communicationId`.
#[derive(Default)]
pub struct Reports {
    waiting: Mutex<BTreeMap<String, Waiting>>,
    changed: watch::Sender<()>,
    leader_heard: Mutex<Option<Instant>>,
}

struct Waiting {
    report: v1::AwsEventReport,
    answer: oneshot::Sender<Answer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Committed {
        duplicate: bool,
    },
    /// The report predates the current session.
    Outdated,
}

impl Reports {
    /// Resolves when the mesh has committed the event. None: a newer message of the same event has taken its place, or the mesh has
    /// no room for it yet.
    async fn commit(&self, report: v1::AwsEventReport) -> Option<Answer> {
        let id = report.id.clone();
        // Dropped after the receiver, which it uses to distinguish its own entry from a newer one.
        let _forgotten = Forget { reports: self, id: id.clone() };
        let (answer, answered) = oneshot::channel();
        self.waiting().insert(id, Waiting { report, answer });
        self.changed.send_replace(());
        answered.await.ok()
    }

    pub fn all(&self) -> Vec<v1::AwsEventReport> {
        self.waiting().values().map(|waiting| waiting.report.clone()).collect()
    }

    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Marks the waiting reports as outdated: an agent may have notified people without the mesh since they were
    /// written.
    pub fn begin_session(&self) {
        self.note_leader();
        for (_, waiting) in std::mem::take(&mut *self.waiting()) {
            // If the receiver is gone, the message is redelivered.
            let _ = waiting.answer.send(Answer::Outdated);
        }
    }

    /// A leader has answered: it may take events from other agents, too.
    pub fn note_leader(&self) {
        *self.leader_heard.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    fn leader_silence(&self) -> Duration {
        self.leader_heard.lock().unwrap_or_else(PoisonError::into_inner).map(|at| at.elapsed()).unwrap_or_default()
    }

    pub fn hear(&self, noted: &v1::AwsEventNoted) {
        let waiting = self.waiting().remove(&noted.id);
        if let Some(waiting) = waiting.filter(|_| !noted.later) {
            // If the receiver is gone, the message is redelivered and then counts as a duplicate.
            let _ = waiting.answer.send(Answer::Committed { duplicate: noted.duplicate });
        }
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeMap<String, Waiting>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Removes a report when its sender stops waiting for the answer.
struct Forget<'r> {
    reports: &'r Reports,
    id: String,
}

impl Drop for Forget<'_> {
    fn drop(&mut self) {
        let mut waiting = self.reports.waiting();
        if waiting.get(&self.id).is_some_and(|waiting| waiting.answer.is_closed()) {
            waiting.remove(&self.id);
        }
    }
}

/// This process's record of events that the mesh or the table could not accept.
#[derive(Default)]
pub struct Alone {
    /// Events that this agent is notifying people of itself. If a channel hangs, this can last until the redelivery.
    notifying: BTreeSet<String>,
    /// Events that this agent has notified people of itself.
    sent: BTreeMap<String, SentBy>,
    /// Events that another agent has claimed, and when this agent found that out.
    claimed: BTreeMap<String, Instant>,
    /// Events that the mesh committed while the table did not answer. The value is true once the table has the event.
    committed: BTreeMap<String, bool>,
}

impl Alone {
    fn memory_of(&self, id: &str) -> Memory {
        let claimed = self.claimed.get(id).is_some_and(|at| at.elapsed() >= ABANDONED_AFTER);
        Memory { sent_by: self.sent.get(id).cloned(), claimed, is_committed: self.committed.contains_key(id) }
    }

    fn note_sent(&mut self, id: &str, sent_by: &SentBy) {
        if self.sent.len() >= REMEMBERED_MAX {
            self.sent.clear();
        }
        self.sent.insert(id.to_owned(), sent_by.clone());
    }

    fn note_entry(&mut self, id: &str, is_entered: bool) {
        if is_entered && !self.committed.contains_key(id) {
            return;
        }
        if self.committed.len() >= REMEMBERED_MAX {
            self.committed.clear();
        }
        *self.committed.entry(id.to_owned()).or_default() |= is_entered;
    }

    fn next_to_enter(&self) -> Option<String> {
        self.committed.iter().find(|(_, is_entered)| !**is_entered).map(|(id, _)| id.clone())
    }

    fn note_claim(&mut self, id: &str) {
        if self.claimed.len() >= REMEMBERED_MAX {
            self.claimed.clear();
        }
        self.claimed.entry(id.to_owned()).or_insert_with(Instant::now);
    }
}

/// Did a channel take a notice?
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sent {
    Yes,
    Perhaps,
    No,
}

pub struct Events {
    pub agent: AgentId,
    pub region: RegionId,
    pub inbox: Arc<dyn Inbox>,
    pub provider: Arc<dyn Provider>,
    pub reports: Arc<Reports>,
    pub watched: watch::Receiver<Arc<Vec<Watched>>>,
    pub alone: Mutex<Alone>,
    /// [`ALONE_AFTER`], except in tests.
    pub alone_after: Duration,
}

/// Reads the queue until `stop`.
pub async fn run(events: Arc<Events>, stop: CancellationToken) {
    let room = Arc::new(Semaphore::new(OPEN_MAX));
    let mut backoff = Backoff::seeded_by_os(PAUSE_MIN, PAUSE_MAX);
    let mut open = JoinSet::new();
    let filling = Arc::clone(&events);
    open.spawn(async move {
        loop {
            sleep(FILL_EVERY).await;
            filling.fill_table().await;
        }
    });
    loop {
        while open.try_join_next().is_some() {}
        let received = tokio::select! {
            () = stop.cancelled() => return,
            received = events.inbox.receive() => received,
        };
        match received {
            Ok(messages) => {
                backoff.reset();
                let received = Instant::now();
                for mut message in messages {
                    let Ok(place) = Arc::clone(&room).acquire_owned().await else { return };
                    message.age = message.age.map(|age| age.saturating_add(received.elapsed()));
                    let events = Arc::clone(&events);
                    open.spawn(async move {
                        events.take(message).await;
                        drop(place);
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

impl Events {
    async fn take(&self, message: Received) {
        let (id, facts) = match message.event {
            Ok(event) => event,
            Err(reason) => {
                tracing::warn!(reason, "a message in the queue of AWS Health events is dropped");
                return self.done(&message.receipt).await;
            }
        };
        if self.alone().notifying.contains(&id) {
            // The message is redelivered later, when it is known whether people were notified.
            return;
        }
        let (taken, age) = (Instant::now(), message.age.unwrap_or(Duration::MAX));
        let deadline = taken + self.alone_after + self.turn();
        let ages =
            || Ages { event: age.saturating_add(taken.elapsed()), leader_silence: self.reports.leader_silence() };
        let (mut intake, mut act) = Intake::begin(self.inbox.has_table(), self.memory(&id), ages());
        loop {
            let heard = match act {
                Act::LookUp => Heard::Known(of_table(&id, self.inbox.known(&id).await)),
                Act::Report { sent_by, repeated } => {
                    let facts = if repeated { facts.repeated() } else { facts.clone() };
                    self.report(&id, &facts, sent_by, deadline).await
                }
                Act::Enter => Heard::Entered(self.enter(&id).await),
                Act::Claim => Heard::Claimed(of_table(&id, self.inbox.claim(&id, self.agent.as_str()).await)),
                Act::Notify { repeated } => Heard::Notified(self.notify_alone(&id, &facts, repeated).await),
                Act::Confirm { sent_by } => {
                    of_table(&id, self.inbox.confirm(&id, &sent_by).await);
                    Heard::Settled
                }
                Act::TakeBack => {
                    of_table(&id, self.inbox.take_back(&id, self.agent.as_str()).await);
                    Heard::Settled
                }
                Act::Delete => return self.done(&message.receipt).await,
                Act::Leave { claimed } => {
                    if claimed {
                        self.alone().note_claim(&id);
                    }
                    return;
                }
            };
            act = intake.next(heard, ages());
        }
    }

    /// Enters the event in the table. Returns false if the table did not answer.
    async fn enter(&self, id: &str) -> bool {
        let is_entered = of_table(id, self.inbox.enter(id).await).is_some();
        self.alone().note_entry(id, is_entered);
        is_entered
    }

    /// Enters the events that the table missed, and stops if it does not answer. Their messages are redelivered anyway.
    async fn fill_table(&self) {
        loop {
            let Some(id) = self.alone().next_to_enter() else { return };
            if self.inbox.enter(&id).await.is_err() {
                return;
            }
            self.alone().note_entry(&id, true);
        }
    }

    async fn report(&self, id: &str, facts: &AwsFacts, sent_by: Option<SentBy>, deadline: Instant) -> Heard {
        let report =
            v1::AwsEventReport { id: id.to_owned(), facts: Some(facts.into()), sent_by: sent_by.map(Into::into) };
        match timeout_at(deadline, self.reports.commit(report)).await {
            Ok(None) => Heard::Replaced,
            Ok(Some(Answer::Outdated)) => Heard::Outdated,
            Ok(Some(Answer::Committed { duplicate })) => {
                tracing::info!(event = id, duplicate, "AWS event");
                Heard::Committed
            }
            Err(_) => {
                let knows_channels = !self.jobs(id, facts, false).is_empty();
                tracing::warn!(event = id, knows_channels, "no quorum commits an AWS Health event");
                Heard::Silence { knows_channels }
            }
        }
    }

    /// `None` if the notice certainly reached nobody.
    async fn notify_alone(&self, id: &str, facts: &AwsFacts, repeated: bool) -> Option<SentBy> {
        let jobs = self.jobs(id, facts, repeated);
        tracing::warn!(event = id, channels = jobs.len(), repeated, "no quorum: this agent notifies people itself");
        self.alone().notifying.insert(id.to_owned());
        let sent = futures::future::join_all(jobs.iter().map(|job| self.send(job))).await;
        let mut alone = self.alone();
        alone.notifying.remove(id);
        if sent.iter().all(|sent| *sent == Sent::No) {
            tracing::warn!(event = id, "no channel took the notice: another agent has to notify people");
            return None;
        }
        let accepted: Vec<Job> =
            jobs.into_iter().zip(sent).filter_map(|(job, sent)| (sent == Sent::Yes).then_some(job)).collect();
        let watched = Arc::clone(&self.watched.borrow());
        let sent_by =
            aws_event::sent_by(self.agent.as_str(), watched.iter().map(|watched| &watched.manifest), &accepted);
        alone.note_sent(id, &sent_by);
        Some(sent_by)
    }

    fn jobs(&self, id: &str, facts: &AwsFacts, repeated: bool) -> Vec<Job> {
        let watched = Arc::clone(&self.watched.borrow());
        let manifests = watched.iter().map(|watched| &watched.manifest);
        aws_event::alone(manifests, &self.region, (id, facts), repeated)
    }

    /// Sends a notice. One that may have been sent already is repeated only if the receiver detects duplicates.
    async fn send(&self, job: &Job) -> Sent {
        let (mut pause, mut sent) = (job.retry.backoff_min, Sent::No);
        for _ in 0..job.retry.attempts_max {
            let result = match self.provider.observe(job, None).await {
                Observation::Ready { before } => self.provider.call(job, &before).await,
                other @ (Observation::Satisfied { .. }
                | Observation::Pending { .. }
                | Observation::Blocked { .. }
                | Observation::Denied { .. }
                | Observation::WritesAlone { .. }
                | Observation::Superseded { .. }
                | Observation::Ambiguous { .. }
                | Observation::Unreadable { .. }) => CallResult::NotApplied { reason: format!("{other:?}") },
            };
            tracing::info!(service = %job.service, step = %job.step, ?result, "notice sent without the mesh");
            match result {
                CallResult::Accepted { .. } => return Sent::Yes,
                CallResult::Rejected { .. } => return sent,
                CallResult::Unknown { .. } if !notification::drops_repeats(&job.action) => return Sent::Perhaps,
                CallResult::Unknown { .. } => sent = Sent::Perhaps,
                CallResult::NotApplied { .. } => {}
            }
            sleep(pause).await;
            pause = pause.saturating_mul(2).min(job.retry.backoff_max);
        }
        sent
    }

    async fn done(&self, receipt: &str) {
        if let Err(reason) = self.inbox.delete(receipt).await {
            tracing::info!(reason, "a message stays in the queue of AWS Health events: it will be redelivered");
        }
    }

    /// This region's extra delay, so that regions act one after another.
    fn turn(&self) -> Duration {
        let watched = Arc::clone(&self.watched.borrow());
        let regions: BTreeSet<&RegionId> = watched.iter().flat_map(|one| one.manifest.regions.keys()).collect();
        let before = regions.into_iter().filter(|region| **region < self.region).count();
        REGION_APART.saturating_mul(u32::try_from(before).unwrap_or(u32::MAX))
    }

    fn memory(&self, id: &str) -> Memory {
        self.alone().memory_of(id)
    }

    fn alone(&self) -> MutexGuard<'_, Alone> {
        self.alone.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The table's answer, or `None` if it gave none. A missing entry is added when the message is redelivered.
fn of_table<T>(event: &str, answer: Result<T, String>) -> Option<T> {
    answer.inspect_err(|reason| tracing::warn!(event, reason, "the table of AWS Health events does not answer")).ok()
}
