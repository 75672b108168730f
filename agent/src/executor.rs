//! Executes intents: one task each, a bounded number. It decides nothing; [`mesh_core::agent::executor`] does.
//!
//! Order of every effect: accepted in the journal, observed, permitted, call started in the journal, call, call ended in
//! the journal, observed until terminal, outcome in the journal, reported until acknowledged.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesh_core::agent::executor::MeshTime;
use mesh_core::model::ids::{RegionId, RunId};
use mesh_core::plan::job::Job;
use mesh_provider_api::Provider;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::gate::CallGate;
use crate::journal::{IntentId, JournalError, JournalEvent, JournalRecord, Log};

pub use mesh_core::agent::executor::{OfferResult, OutcomeReport};
use stall_detector::StallDetector;
pub use stall_detector::StallStatus;

pub mod check;
mod stall_detector;
#[cfg(test)]
mod tests;
mod work;

#[derive(Clone, Debug)]
pub struct ExecutorSettings {
    pub region: RegionId,
    /// A call without an answer for this long is unknown.
    pub call_deadline: Duration,
    pub observe_deadline: Duration,
}

pub struct Executor {
    shared: Arc<Shared>,
    tasks: Mutex<JoinSet<()>>,
}

struct Shared {
    log: Arc<dyn Log>,
    gate: Arc<CallGate>,
    provider: Arc<dyn Provider>,
    clock: Arc<dyn Clock>,
    settings: ExecutorSettings,
    /// Intents with a task.
    running: Mutex<BTreeMap<IntentId, Task>>,
    mesh_time: Mutex<MeshTime>,
    outcomes: watch::Sender<()>,
}

/// The state that is shared with an intent's task.
#[derive(Clone, Default)]
struct Task {
    /// Ends the task without an outcome, when none is expected any more.
    cancelled: CancellationToken,
    /// Ends the task with an outcome before its next call, since the run continues without the intent. Stops a running
    /// program.
    withdrawn: CancellationToken,
    stall_detector: Arc<Mutex<StallDetector>>,
}

impl Executor {
    /// Resumes the intents that the journal lists as unfinished.
    pub fn start(
        log: Arc<dyn Log>,
        gate: Arc<CallGate>,
        provider: Arc<dyn Provider>,
        clock: Arc<dyn Clock>,
        settings: ExecutorSettings,
    ) -> Self {
        let shared = Arc::new(Shared {
            log,
            gate,
            provider,
            clock,
            settings,
            running: Mutex::default(),
            mesh_time: Mutex::default(),
            outcomes: watch::Sender::new(()),
        });
        let executor = Self { shared, tasks: Mutex::default() };
        let mut unfinished = Vec::new();
        executor.shared.log.read(&mut |state| {
            unfinished =
                state.entries().filter(|(_, e)| e.outcome.is_none()).map(|(_, e)| e.job.clone()).collect::<Vec<_>>();
        });
        for job in unfinished {
            tracing::info!(run = %job.run, step = %job.step, intent = %job.token, "resuming after a restart");
            executor.spawn(job);
        }
        executor
    }

    /// Accepts the job, unless it is already known.
    pub fn offer(&self, job: Job) -> OfferResult {
        let intent = IntentId::from(&job);
        let (mut result, mut entries) = (None, 0);
        self.shared.log.read(&mut |state| {
            result = OfferResult::precheck(&job, state, &self.shared.settings.region);
            entries = state.entries().count();
        });
        if let Some(result) = result {
            return result;
        }
        self.shared.mesh_time().record_offer(&job, self.shared.clock.stamp());
        self.shared.gate.record_offer(intent.clone());
        self.shared.gate.record_accepted(&job);
        let running = self.shared.running();
        let offered = OfferResult::admit(&job, running.contains_key(&intent), running.len(), entries);
        drop(running);
        if offered == OfferResult::Accepted {
            self.spawn(job);
        }
        offered
    }

    /// After this returns, no mutating call of the run is in flight or can start.
    pub async fn halt(&self, run: &RunId) {
        self.shared.gate.halt(run).await;
    }

    /// The outcome is committed, or the intent was finished without this agent, so it may be forgotten.
    pub async fn acknowledge(&self, intent: &IntentId) -> Result<(), JournalError> {
        let mut exists = false;
        self.shared.log.read(&mut |state| exists = state.entry(intent).is_some());
        if !exists {
            return Ok(());
        }
        self.shared.gate.forget(intent);
        if let Some(task) = self.shared.running().get(intent) {
            task.cancelled.cancel();
        }
        self.shared.append(JournalEvent::Acknowledged { intent: intent.clone() }).await
    }

    /// Withdraws an intent that the run no longer needs: makes no further call, stops a running program, and reports
    /// the outcome.
    pub fn withdraw(&self, intent: &IntentId) {
        if let Some(task) = self.shared.running().get(intent) {
            task.withdrawn.cancel();
        }
    }

    /// The intents that make no progress at their provider.
    pub fn stalls(&self) -> Vec<(IntentId, StallStatus)> {
        let now = self.shared.clock.stamp();
        let running = self.shared.running();
        let stall =
            running.iter().filter_map(|(intent, task)| Some((intent.clone(), task.stall_detector().stall(now)?)));
        stall.collect()
    }

    /// Outcomes that are not acknowledged yet.
    pub fn unacknowledged(&self) -> Vec<OutcomeReport> {
        let mut reports = Vec::new();
        self.shared.log.read(&mut |state| {
            reports = state
                .entries()
                .filter_map(|(_, e)| Some(OutcomeReport { job: e.job.clone(), outcome: e.outcome.clone()? }))
                .collect();
        });
        reports
    }

    /// Every intent of the journal that is not acknowledged.
    pub fn unfinished(&self) -> Vec<IntentId> {
        let mut intents = Vec::new();
        self.shared.log.read(&mut |state| intents = state.entries().map(|(intent, _)| intent.clone()).collect());
        intents
    }

    /// Changes whenever a new outcome is in the journal.
    pub fn outcomes(&self) -> watch::Receiver<()> {
        self.shared.outcomes.subscribe()
    }

    fn spawn(&self, job: Job) {
        let task = Task::default();
        let intent = IntentId::from(&job);
        self.shared.running().insert(intent.clone(), task.clone());
        let shared = Arc::clone(&self.shared);
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move {
            if let Err(error) = work::execute(&shared, job, &task).await {
                // The journal has already signalled its failure. Without a record, nothing is called or reported.
                tracing::error!(error = &error as &dyn std::error::Error, %intent, "an intent stopped");
            }
            shared.running().remove(&intent);
        });
    }
}

impl Task {
    fn stall_detector(&self) -> MutexGuard<'_, StallDetector> {
        self.stall_detector.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    async fn append(&self, event: JournalEvent) -> Result<(), JournalError> {
        self.log.append(JournalRecord { at: self.clock.stamp().unix(), event }).await
    }

    fn mesh_time(&self) -> MutexGuard<'_, MeshTime> {
        self.mesh_time.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<IntentId, Task>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
