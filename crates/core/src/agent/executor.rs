//! What an agent remembers about an intent beside its journal, and the decisions around each observation. The agent's
//! executor and the simulator's do the observing, journalling, calling and sleeping.
//!
//! ```text
//! admit → journal → new → ( abandon? → start_observation → observe → next → wait or call )* → finish
//! ```

use std::time::Duration;

use crate::agent::execute::{self, IntentProgress, NextAction};
use crate::agent::journal::{JournalEntry, JournalState};
use crate::alerts::notification;
use crate::lease::ClockReading;
use crate::model::time::Timestamp;
use crate::plan::Action;
use crate::plan::job::{CallResult, Job, ResourceObservation};
use crate::state::run::{Outcome, OutcomeResult};

mod offer;
mod stopwatch;
#[cfg(test)]
mod tests;

pub use offer::{JOBS_MAX, OfferResult, OutcomeReport};
pub use stopwatch::Stopwatch;

/// One intent, from its entry in the journal to its outcome.
#[derive(Clone, Debug)]
pub struct IntentExecutor {
    job: Job,
    started: Stopwatch,
    last_call: Option<Stopwatch>,
    /// Time since the first accepted call, or since the resource was first seen changing.
    provider_wait: Option<Stopwatch>,
    /// The number of consecutive observations without an answer.
    read_failures: u32,
    observation_started: Stopwatch,
    permitted_before_observation: bool,
}

/// The state of the gate and the journal at the end of an observation.
#[derive(Clone, Copy, Debug)]
pub struct CallConditions {
    pub permitted: bool,
    /// See [`IntentExecutor::is_stale`].
    pub stale: bool,
}

/// The mesh's time, as the last offer to this process reported it.
#[derive(Clone, Copy, Debug, Default)]
pub struct MeshTime(Option<(Timestamp, Stopwatch)>);

impl IntentExecutor {
    /// After a restart, the ages continue from the times in `entry`.
    pub fn new(job: Job, entry: &JournalEntry, now: ClockReading) -> Self {
        Self {
            job,
            started: Stopwatch::journalled(entry.accepted_at, now),
            last_call: entry.last_call_at.map(|at| Stopwatch::journalled(at, now)),
            provider_wait: entry.provider_since.map(|at| Stopwatch::journalled(at, now)),
            read_failures: 0,
            observation_started: Stopwatch::now(now),
            permitted_before_observation: false,
        }
    }

    pub const fn job(&self) -> &Job {
        &self.job
    }

    /// Time since the intent was accepted.
    pub fn elapsed(&self, now: ClockReading) -> Duration {
        self.started.age(now)
    }

    /// Whether a newer generation of the service, or a newer intent for the same effect, was accepted. An intent that
    /// only waits for a program's check changes nothing, so another run of the service does not end that wait.
    pub fn is_stale(&self, entry: &JournalEntry, journal: &JournalState) -> bool {
        let only_waits = matches!(
            &self.job.action,
            Action::RunProgram { program } if program.run.is_empty() || entry.progress.accepted.is_some()
        );
        let outlives_generation = only_waits || notification::is_standalone(&self.job);
        let is_older = journal.min_generation(&self.job.service) > self.job.token.generation;
        (is_older && !outlives_generation) || journal.is_replaced(&self.job)
    }

    /// The outcome, if the intent ends without another observation. A stale intent that has made a call looks for its
    /// effect first.
    pub fn abandon(&self, entry: &JournalEntry, stale: bool, withdrawn: bool) -> Option<Outcome> {
        let reason = if stale && entry.progress.calls == 0 {
            "stale generation"
        } else if withdrawn {
            "the run continues without it"
        } else {
            return None;
        };
        Some(execute::abandon(&self.job, &entry.progress, reason))
    }

    /// Records the start of an observation. `permitted`: the gate permits a call now.
    pub const fn start_observation(&mut self, permitted: bool, now: ClockReading) {
        self.observation_started = Stopwatch::now(now);
        self.permitted_before_observation = permitted;
    }

    /// A call that may already have been sent is repeated only while it is recent. Its age is counted in the mesh's
    /// time, which comes with an offer. An observation that began before the offer, as after a restart, could not check
    /// that age.
    pub const fn may_call(&self, entry: &JournalEntry, permitted: bool) -> bool {
        permitted && (self.permitted_before_observation || entry.unknown_since.is_none())
    }

    /// Decides what to do after an observation.
    pub fn next(
        &mut self,
        entry: &JournalEntry,
        observation: &ResourceObservation,
        conditions: CallConditions,
        now: ClockReading,
    ) -> NextAction {
        self.record_observation(observation, now);
        let progress = IntentProgress {
            since_call: self.last_call.map(|since| since.age(now)).unwrap_or_default(),
            elapsed: self.elapsed(now),
            observation_time: self.observation_started.age(now),
            read_failures: self.read_failures,
            ..entry.progress.clone()
        };
        let next = execute::next(&self.job, &progress, observation, self.may_call(entry, conditions.permitted));
        if conditions.stale && !matches!(next, NextAction::Finish(_)) {
            return NextAction::Finish(execute::abandon(
                &self.job,
                &progress,
                "stale generation: a newer one has started",
            ));
        }
        next
    }

    pub fn record_call_ended(&mut self, result: &CallResult, now: ClockReading) {
        self.last_call = Some(Stopwatch::now(now));
        if matches!(result, CallResult::Accepted { .. }) {
            self.provider_wait.get_or_insert(Stopwatch::now(now));
        }
    }

    /// The outcome as it is journalled: one that is done has the time that the provider took.
    pub fn finish(&self, mut outcome: Outcome, now: ClockReading) -> Outcome {
        if outcome.result == OutcomeResult::Done {
            outcome.provider_wait = self.provider_wait.map(|since| since.age(now)).unwrap_or_default();
        }
        outcome
    }

    fn record_observation(&mut self, observation: &ResourceObservation, now: ClockReading) {
        match observation {
            ResourceObservation::Unreadable { .. } => self.read_failures = self.read_failures.saturating_add(1),
            ResourceObservation::Pending { .. } => {
                self.read_failures = 0;
                self.provider_wait.get_or_insert(Stopwatch::now(now));
            }
            ResourceObservation::Satisfied { .. }
            | ResourceObservation::Ready { .. }
            | ResourceObservation::Blocked { .. }
            | ResourceObservation::Denied { .. }
            | ResourceObservation::Standalone { .. }
            | ResourceObservation::Superseded { .. }
            | ResourceObservation::OtherHost { .. }
            | ResourceObservation::Ambiguous { .. } => self.read_failures = 0,
        }
    }
}

impl MeshTime {
    pub const fn record_offer(&mut self, job: &Job, now: ClockReading) {
        if let Some(at) = job.mesh_time {
            self.0 = Some((at, Stopwatch::now(now)));
        }
    }

    /// The entry's job as a provider gets it now.
    pub fn for_provider(self, entry: &JournalEntry, now: ClockReading) -> Job {
        entry.job.for_provider(entry.unknown_since, self.0.map(|(at, since)| at.plus(since.age(now))))
    }
}
