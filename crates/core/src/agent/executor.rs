//! What an agent remembers about an intent beside its journal, and the decisions around each observation. The agent's
//! executor and the simulator's do the observing, journalling, calling and sleeping.
//!
//! ```text
//! Offered::Taken → journal → Work::new → ( give_up? → record_look → look → next → wait, or call → record_call_ended )* → finish
//! ```

use std::time::Duration;

use crate::agent::execute::{self, Next, Progress};
use crate::agent::journal::{Book, Entry};
use crate::alerts::notification;
use crate::lease::Stamp;
use crate::model::time::Timestamp;
use crate::plan::Action;
use crate::plan::job::{CallResult, Job, Observation};
use crate::state::run::{Outcome, OutcomeResult};

mod offer;
mod since;
#[cfg(test)]
mod tests;

pub use offer::{JOBS_MAX, Offered, Report};
pub use since::Since;

/// One intent, from its entry in the journal to its outcome.
#[derive(Clone, Debug)]
pub struct Work {
    job: Job,
    started: Since,
    last_call: Option<Since>,
    /// Time since the first accepted call, or since the resource was first seen changing.
    provider_wait: Option<Since>,
    /// The number of consecutive observations without an answer.
    unreadable: u32,
    look_began: Since,
    permitted_before_look: bool,
}

/// The state of the gate and the journal at the end of an observation.
#[derive(Clone, Copy, Debug)]
pub struct Checks {
    pub permitted: bool,
    /// See [`Work::is_stale`].
    pub stale: bool,
}

/// The mesh's time, as the last offer to this process reported it.
#[derive(Clone, Copy, Debug, Default)]
pub struct MeshTime(Option<(Timestamp, Since)>);

impl Work {
    /// After a restart, the ages continue from the times in `entry`.
    pub fn new(job: Job, entry: &Entry, now: Stamp) -> Self {
        Self {
            job,
            started: Since::journalled(entry.accepted_at, now),
            last_call: entry.last_call_at.map(|at| Since::journalled(at, now)),
            provider_wait: entry.provider_since.map(|at| Since::journalled(at, now)),
            unreadable: 0,
            look_began: Since::now(now),
            permitted_before_look: false,
        }
    }

    pub const fn job(&self) -> &Job {
        &self.job
    }

    /// Time since the intent was accepted.
    pub fn elapsed(&self, now: Stamp) -> Duration {
        self.started.age(now)
    }

    /// Whether a newer generation of the service, or a newer intent for the same effect, was accepted. An intent that
    /// only waits for a program's check changes nothing, so another run of the service does not end that wait.
    pub fn is_stale(&self, entry: &Entry, book: &Book) -> bool {
        let only_waits = matches!(
            &self.job.action,
            Action::RunProgram { program } if program.run.is_empty() || entry.progress.accepted.is_some()
        );
        let outlives = only_waits || notification::is_beside_runs(&self.job);
        let is_older = book.floor(&self.job.service) > self.job.token.generation;
        (is_older && !outlives) || book.is_replaced(&self.job)
    }

    /// The outcome, if the intent ends without another observation. A stale intent that has made a call looks for its
    /// effect first.
    pub fn give_up(&self, entry: &Entry, stale: bool, withdrawn: bool) -> Option<Outcome> {
        let reason = if stale && entry.progress.calls == 0 {
            "stale generation"
        } else if withdrawn {
            "the run continues without it"
        } else {
            return None;
        };
        Some(execute::give_up(&self.job, &entry.progress, reason))
    }

    /// Records the start of an observation. `permitted`: the gate permits a call now.
    pub const fn record_look(&mut self, permitted: bool, now: Stamp) {
        self.look_began = Since::now(now);
        self.permitted_before_look = permitted;
    }

    /// A call that may already have been sent is repeated only while it is recent. Its age is counted in the mesh's
    /// time, which comes with an offer. An observation that began before the offer, as after a restart, could not check
    /// that age.
    pub const fn may_call(&self, entry: &Entry, permitted: bool) -> bool {
        permitted && (self.permitted_before_look || entry.doubtful_since.is_none())
    }

    /// Decides what to do after an observation.
    pub fn next(&mut self, entry: &Entry, observation: &Observation, checks: Checks, now: Stamp) -> Next {
        self.record_observation(observation, now);
        let progress = Progress {
            since_call: self.last_call.map(|since| since.age(now)).unwrap_or_default(),
            elapsed: self.elapsed(now),
            look_took: self.look_began.age(now),
            unreadable: self.unreadable,
            ..entry.progress.clone()
        };
        let next = execute::next(&self.job, &progress, observation, self.may_call(entry, checks.permitted));
        if checks.stale && !matches!(next, Next::Finish(_)) {
            return Next::Finish(execute::give_up(&self.job, &progress, "stale generation: a newer one has started"));
        }
        next
    }

    pub fn record_call_ended(&mut self, result: &CallResult, now: Stamp) {
        self.last_call = Some(Since::now(now));
        if matches!(result, CallResult::Accepted { .. }) {
            self.provider_wait.get_or_insert(Since::now(now));
        }
    }

    /// The outcome as it is journalled: one that is done has the time that the provider took.
    pub fn finish(&self, mut outcome: Outcome, now: Stamp) -> Outcome {
        if outcome.result == OutcomeResult::Done {
            outcome.provider_wait = self.provider_wait.map(|since| since.age(now)).unwrap_or_default();
        }
        outcome
    }

    fn record_observation(&mut self, observation: &Observation, now: Stamp) {
        match observation {
            Observation::Unreadable { .. } => self.unreadable = self.unreadable.saturating_add(1),
            Observation::Pending { .. } => {
                self.unreadable = 0;
                self.provider_wait.get_or_insert(Since::now(now));
            }
            Observation::Satisfied { .. }
            | Observation::Ready { .. }
            | Observation::Blocked { .. }
            | Observation::Denied { .. }
            | Observation::WritesAlone { .. }
            | Observation::Superseded { .. }
            | Observation::Ambiguous { .. } => self.unreadable = 0,
        }
    }
}

impl MeshTime {
    pub const fn record_offer(&mut self, job: &Job, now: Stamp) {
        if let Some(at) = job.mesh_time {
            self.0 = Some((at, Since::now(now)));
        }
    }

    /// The entry's job as a provider gets it now.
    pub fn for_provider(self, entry: &Entry, now: Stamp) -> Job {
        entry.job.for_provider(entry.doubtful_since, self.0.map(|(at, since)| at.plus(since.age(now))))
    }
}
