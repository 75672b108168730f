//! One intent from its offer to its outcome.

use std::sync::Arc;
use std::time::Duration;

use mesh_core::agent::execute::{NextAction, POLL_MIN};
use mesh_core::agent::executor::{CallConditions, IntentExecutor};
use mesh_core::agent::gate::PERMIT_FOR;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, PROGRAM_LEADERLESS_TIMEOUT};
use mesh_core::state::run::Outcome;
use mesh_provider_api::permit::while_permitted;
use mesh_runtime::telemetry::runs::{self, SpanKey};
use tracing::{Instrument, Span};

use super::{Shared, Task};
use crate::journal::{IntentId, JournalEntry, JournalError, JournalEvent};

/// How often an agent that runs a program checks whether it still has leader contact.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A leader offers all open intents as soon as a session begins. An intent that is missing for longer was finished.
const OFFER_TIMEOUT: Duration = Duration::from_secs(10);

struct Worker<'a> {
    shared: &'a Shared,
    intent: IntentId,
    work: IntentExecutor,
}

pub async fn execute(shared: &Shared, job: Job, task: &Task) -> Result<(), JournalError> {
    let intent = IntentId::from(&job);
    if entry(shared, &intent).is_none() {
        shared.append(JournalEvent::Accepted(Box::new(job.clone()))).await?;
    }
    let Some(entry) = entry(shared, &intent) else { return Ok(()) };
    let work = IntentExecutor::new(job, &entry, shared.clock.stamp());
    Worker { shared, intent, work }.run(task).await
}

impl Worker<'_> {
    /// Ends early when the intent was finished without this agent, which removes its entry. A call is not interrupted
    /// for that.
    async fn run(&mut self, task: &Task) -> Result<(), JournalError> {
        loop {
            let Some(entry) = entry(self.shared, &self.intent) else { return Ok(()) };
            if let Some(outcome) = self.work.abandon(&entry, self.is_stale(&entry), task.withdrawn.is_cancelled()) {
                return self.finish(outcome).await;
            }
            self.work.start_observation(self.shared.gate.permits(self.job()), self.shared.clock.stamp());
            task.stall_detector().record_observation_start(self.shared.clock.stamp());
            let observation = tokio::select! {
                biased;
                observation = self.observe(&entry) => observation,
                () = task.cancelled.cancelled() => return Ok(()),
                () = task.withdrawn.cancelled() => continue,
            };
            let now = self.shared.clock.stamp();
            task.stall_detector().record_observation(&observation, now);
            let checks =
                CallConditions { permitted: self.shared.gate.permits(self.job()), stale: self.is_stale(&entry) };
            let next = self.work.next(&entry, &observation, checks, now);
            let permitted = self.work.may_call(&entry, checks.permitted);
            tracing::debug!(run = %self.job().run, step = %self.job().step, ?observation, ?next, permitted, "looked");
            match next {
                NextAction::Finish(outcome) => return self.finish(outcome).await,
                NextAction::Wait(pause) => tokio::select! {
                    () = self.pause(pause, permitted) => {}
                    () = task.cancelled.cancelled() => return Ok(()),
                    () = task.withdrawn.cancelled() => {}
                },
                NextAction::Call { before } => self.call(&entry, &before, task).await?,
            }
        }
    }

    const fn job(&self) -> &Job {
        self.work.job()
    }

    fn is_stale(&self, entry: &JournalEntry) -> bool {
        let mut stale = false;
        self.shared.log.read(&mut |state| stale = self.work.is_stale(entry, state));
        stale
    }

    async fn observe(&self, entry: &JournalEntry) -> ResourceObservation {
        let job = self.provider_job(entry);
        let observing = self.shared.provider.observe(&job, entry.progress.accepted.as_deref());
        tokio::select! {
            biased;
            observation = observing.instrument(self.span(&tracing::info_span!("observe", step = %job.step))) => observation,
            () = self.shared.clock.sleep(self.shared.settings.observe_deadline) => ResourceObservation::Unreadable {
                reason: format!("no answer within {:?}", self.shared.settings.observe_deadline),
            },
        }
    }

    async fn pause(&self, pause: Duration, permitted: bool) {
        let sleep = self.shared.clock.sleep(pause);
        if permitted {
            return sleep.await;
        }
        tokio::select! {
            () = sleep => {}
            () = self.shared.gate.until_permitted(self.job()) => {}
        }
    }

    async fn call(&mut self, entry: &JournalEntry, before: &str, task: &Task) -> Result<(), JournalError> {
        let Some(in_flight) = self.shared.gate.begin_call(self.job()) else {
            self.shared.clock.sleep(POLL_MIN).await;
            return Ok(());
        };
        // Checked after `begin`: a newer generation that is accepted from now on waits for this call.
        if self.is_stale(entry) || task.withdrawn.is_cancelled() {
            return Ok(());
        }
        self.shared
            .append(JournalEvent::CallStarted { intent: self.intent.clone(), before: before.to_owned() })
            .await?;
        let result = if self.shared.gate.permits(self.job()) && !self.is_stale(entry) {
            self.send(entry, before, task).await
        } else {
            CallResult::NotApplied { reason: "permission ended before it was sent".to_owned() }
        };
        self.work.record_call_ended(&result, self.shared.clock.stamp());
        tracing::info!(run = %self.job().run, step = %self.job().step, intent = %self.job().token, ?result, "call ended");
        self.shared.append(JournalEvent::CallEnded { intent: self.intent.clone(), result }).await?;
        drop(in_flight);
        Ok(())
    }

    /// Rechecks the permission just before a request is signed, since the process may have been suspended until after
    /// it expired.
    fn permit(&self) -> Arc<dyn Fn() -> bool + Send + Sync> {
        let (gate, job) = (Arc::clone(&self.shared.gate), self.job().clone());
        Arc::new(move || gate.permits(&job))
    }

    async fn send(&self, entry: &JournalEntry, before: &str, task: &Task) -> CallResult {
        let job = self.provider_job(entry);
        tracing::info!(run = %job.run, step = %job.step, intent = %job.token, "calling");
        if let Action::RunProgram { program } = &job.action {
            // The program gets the rest of the step's time.
            let spent = self.work.elapsed(self.shared.clock.stamp());
            let job = Job { time_left: job.time_left.saturating_sub(spent), ..job.clone() };
            // The program may take hours. Reporting it as pending lets two people continue without it.
            let running = ResourceObservation::Pending { note: "the command is running".to_owned() };
            task.stall_detector().record_observation(&running, self.shared.clock.stamp());
            let calling = while_permitted(self.permit(), self.shared.provider.call(&job, before));
            return tokio::select! {
                biased;
                result = calling.instrument(self.span(&tracing::info_span!("call", step = %job.step))) => result,
                // The program ends with the future that waits for it.
                () = task.withdrawn.cancelled() => CallResult::Unknown {
                    reason: "it was stopped: the run continues without it".to_owned(),
                },
                reason = self.until_ownership_lost(program.repeatable) => CallResult::Unknown { reason },
            };
        }
        let extra_time =
            if let Action::Notify { receiver, .. } = &job.action { receiver.extra_timeout() } else { Duration::ZERO };
        let deadline_max = self.shared.settings.call_deadline + extra_time;
        let deadline = self.shared.gate.call_deadline(&job).map_or(deadline_max, |leased| leased.min(deadline_max));
        let calling = while_permitted(self.permit(), self.shared.provider.call(&job, before));
        tokio::select! {
            biased;
            result = calling.instrument(self.span(&tracing::info_span!("call", step = %job.step))) => result,
            () = self.shared.clock.sleep(deadline) => CallResult::Unknown {
                reason: format!("no answer within {deadline:?}"),
            },
        }
    }

    /// In the trace of the run, below this attempt.
    fn span(&self, span: &Span) -> Span {
        runs::set_parent(span, &SpanKey::Intent(&self.job().run, self.job().token.intent));
        span.clone()
    }

    /// Returns when another agent may be given the step or may have it already, with the reason to end the program here.
    async fn until_ownership_lost(&self, repeatable: bool) -> String {
        let (mut confirmed, mut missing) = (self.shared.clock.stamp(), None);
        loop {
            self.shared.clock.sleep(LEADER_CHECK_INTERVAL).await;
            let now = self.shared.clock.stamp();
            missing = match self.shared.gate.is_offered(self.job()) {
                Some(true) => {
                    confirmed = now;
                    None
                }
                Some(false) => missing.or(Some(now)),
                None => None,
            };
            if missing.is_some_and(|since| now.since(since) >= OFFER_TIMEOUT) {
                return "it was stopped: the leader abandoned the step while this agent was disconnected, and another \
                 agent may run it"
                    .to_owned();
            }
            if !repeatable && now.since(confirmed) >= PROGRAM_LEADERLESS_TIMEOUT.saturating_sub(PERMIT_FOR) {
                return format!(
                    "it was stopped: no leader was reachable for {PROGRAM_LEADERLESS_TIMEOUT:?}, and another \
                     agent may run it"
                );
            }
        }
    }

    fn provider_job(&self, entry: &JournalEntry) -> Job {
        self.shared.mesh_time().for_provider(entry, self.shared.clock.stamp())
    }

    async fn finish(&self, outcome: Outcome) -> Result<(), JournalError> {
        let outcome = self.work.finish(outcome, self.shared.clock.stamp());
        tracing::info!(
            run = %self.job().run, step = %self.job().step, intent = %self.job().token,
            result = ?outcome.result, detail = outcome.detail, calls = outcome.calls, "intent ended"
        );
        self.shared.append(JournalEvent::Outcome { intent: self.intent.clone(), outcome }).await?;
        self.shared.gate.record_finished(self.job());
        self.shared.outcomes.send_replace(());
        Ok(())
    }
}

fn entry(shared: &Shared, intent: &IntentId) -> Option<JournalEntry> {
    let mut entry = None;
    shared.log.read(&mut |state| entry = state.entry(intent).cloned());
    entry
}
