//! What an agent does next with one intent: call, wait, or finish. Pure; the agent's executor is its shell.
//!
//! The loop is always the same: observe, decide, perhaps journal and call, observe again. Nothing is concluded from a
//! call's answer alone; only an observation makes a step done, and an unknown call is looked up before it is repeated.

use std::time::Duration;

pub mod repeat;

use crate::model::step_output::{ONLY_STANDALONE, OTHER_HOST};
use crate::plan::job::{CallResult, Job, ResourceObservation};
use crate::plan::{RetryPolicy, StepRole, TargetSystem};
use crate::state::run::{Outcome, OutcomeResult};

/// What the executor has done so far with this intent, from its journal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IntentProgress {
    /// Mutating calls journalled as started.
    pub calls: u32,
    /// Result of the last one; `None` with `calls > 0` after a crash between call and journal.
    pub last_call: Option<CallResult>,
    /// Time since the last call ended.
    pub since_call: Duration,
    /// Time since the intent was offered to this agent.
    pub elapsed: Duration,
    /// How long the last observation took.
    pub observation_time: Duration,
    /// Observations without an answer, in a row.
    pub read_failures: u32,
    /// The provider's state before the first call that may have been applied.
    pub before: Option<String>,
    /// Reference of the newest accepted call.
    pub accepted: Option<String>,
    /// A call of this intent was accepted, or may have been applied: a later refusal proves nothing about that one.
    pub maybe_applied: bool,
}

impl IntentProgress {
    /// A call is about to be sent. From here on, until its end is recorded, it may have been applied.
    pub fn record_call_started(&mut self, before: &str) {
        self.maybe_applied |= self.has_unfinished_call();
        self.calls = self.calls.saturating_add(1);
        self.last_call = None;
        // If no earlier call can have been applied, `before` is still the original state.
        if !self.maybe_applied {
            self.before = Some(before.to_owned());
        }
    }

    pub fn record_call_ended(&mut self, result: CallResult) {
        match &result {
            CallResult::Accepted { reference } => {
                self.accepted = Some(reference.clone());
                self.maybe_applied = true;
            }
            CallResult::Unknown { .. } => self.maybe_applied = true,
            CallResult::NotApplied { .. } | CallResult::Rejected { .. } => {}
        }
        self.last_call = Some(result);
    }

    /// Whether a call was started and its end was never recorded.
    pub fn has_unfinished_call(&self) -> bool {
        self.calls > 0 && self.last_call.is_none()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextAction {
    /// Journal, then make the call with this `before`.
    Call {
        before: String,
    },
    /// Observe again after this long.
    Wait(Duration),
    Finish(Outcome),
}

/// Shortest pause between observations; it grows with the time spent, to [`POLL_MAX`].
pub const POLL_MIN: Duration = Duration::from_millis(10);
/// A pause is the time already spent divided by this, so that a finished change is detected at most 1 % late.
const POLL_DIVISOR: u32 = 100;
/// A pause is at least this many times as long as the previous observation, so that a slow provider or machine is
/// polled less often. AWS answers in 50 to 200 ms, so it is polled at most a few times a second.
const POLL_LATENCY_FACTOR: u32 = 2;
/// One slow answer delays the next observation by at most this long.
const POLL_LATENCY_MAX: Duration = Duration::from_secs(1);
/// RDS and Route 53 state changes take seconds to minutes: polling more often would only use up API quota.
pub const POLL_MAX: Duration = Duration::from_secs(5);
/// An intent that unfences a region makes its call within this time or not at all, so that the guard decides again
/// after a pause or a slow provider. It is longer than [`SETTLE`] plus one observation.
pub const GUARD_VALID_FOR: Duration = Duration::from_secs(20);
/// A job that only waits for permission polls at least this often.
const UNPERMITTED_POLL_MAX: Duration = Duration::from_secs(1);

/// Decides after an observation. `permitted`: mutating calls are allowed at this moment (not paused, leader seen).
pub fn next(job: &Job, progress: &IntentProgress, observation: &ResourceObservation, permitted: bool) -> NextAction {
    let is_timed_out = progress.elapsed >= job.time_left;
    match observation {
        ResourceObservation::Satisfied { read_back } => {
            let detail = match progress.calls {
                0 if job.action.role() == StepRole::Drain => "clients have moved",
                0 => "already in the desired state",
                _ => "done",
            };
            finish(progress, OutcomeResult::Done, detail, read_back)
        }
        ResourceObservation::Blocked { .. }
        | ResourceObservation::Denied { .. }
        | ResourceObservation::Standalone { .. }
            if may_have_applied(job, progress) && !is_timed_out =>
        {
            NextAction::Wait(poll_interval(progress))
        }
        ResourceObservation::Blocked { reason } | ResourceObservation::Denied { reason } => {
            not_done(job, progress, &reason.to_string(), false)
        }
        ResourceObservation::Standalone { reason } => NextAction::Finish(Outcome {
            read_back: ONLY_STANDALONE.to_owned(),
            ..outcome_not_done(job, progress, &reason.to_string(), false)
        }),
        ResourceObservation::OtherHost { reason } if job.is_declined_by_all() => {
            not_done(job, progress, &format!("no agent of {} can carry it out: {reason}", job.region), false)
        }
        ResourceObservation::OtherHost { reason } => NextAction::Finish(Outcome {
            read_back: OTHER_HOST.to_owned(),
            ..outcome_not_done(job, progress, reason, true)
        }),
        // If a call consists of several requests, some may have been applied before the newer change arrived.
        ResourceObservation::Superseded { current }
            if may_have_applied(job, progress) && !job.action.is_provider_checked() =>
        {
            not_done(job, progress, &format!("a newer change was found: {current}"), false)
        }
        ResourceObservation::Superseded { current } => {
            let detail = format!("a newer change was found: {current}");
            finish(progress, OutcomeResult::Refused { retry: false }, &detail, "")
        }
        // This attempt has run nothing: a person decides whether another one may.
        ResourceObservation::Ambiguous { reason }
            if progress.calls == 0 && job.action.system() == TargetSystem::Program =>
        {
            finish(progress, OutcomeResult::Refused { retry: false }, reason, "")
        }
        ResourceObservation::Ambiguous { reason } => finish(progress, OutcomeResult::Unknown, reason, ""),
        ResourceObservation::Pending { note } if is_timed_out => not_done(job, progress, &timed_out(note), false),
        ResourceObservation::Pending { .. } => NextAction::Wait(poll_interval(progress)),
        ResourceObservation::Unreadable { reason } if is_timed_out => not_done(job, progress, &timed_out(reason), true),
        ResourceObservation::Unreadable { .. } => NextAction::Wait(backoff(progress.read_failures, job.retry)),
        ResourceObservation::Ready { .. } if is_timed_out => {
            let reason = match &progress.last_call {
                Some(CallResult::NotApplied { reason }) => timed_out(reason),
                _ => "timed out before the call succeeded".to_owned(),
            };
            not_done(job, progress, &reason, true)
        }
        ResourceObservation::Ready { before } => after_ready(job, progress, before, permitted),
    }
}

/// Gives a job up without observing further: `Refused` if nothing can have been changed by it, else `Unknown`.
pub fn abandon(job: &Job, progress: &IntentProgress, reason: &str) -> Outcome {
    outcome_not_done(job, progress, reason, false)
}

fn after_ready(job: &Job, progress: &IntentProgress, before: &str, permitted: bool) -> NextAction {
    let is_program = job.action.system() == TargetSystem::Program;
    let remaining_wait =
        |since: Duration, wait: Duration| wait.checked_sub(since).filter(|remaining| !remaining.is_zero());
    if let Some(CallResult::Rejected { reason }) = &progress.last_call {
        // The cause of the refusal may be an earlier call that was applied but is not visible yet.
        if let Some(remaining) = remaining_wait(progress.since_call, job.action.properties().settle_time)
            .filter(|_| may_have_applied(job, progress))
        {
            return NextAction::Wait(remaining.min(poll_interval(progress)));
        }
        if is_program {
            return program_failed(progress, reason);
        }
        return not_done(job, progress, &format!("the call was refused: {reason}"), false);
    }
    if progress.calls >= job.retry.attempts_max {
        let last = match &progress.last_call {
            Some(CallResult::NotApplied { reason } | CallResult::Unknown { reason }) => format!(": {reason}"),
            Some(CallResult::Accepted { .. } | CallResult::Rejected { .. }) | None => String::new(),
        };
        let reason = format!("gave up after {} calls{last}", progress.calls);
        // A program that has failed on every attempt will fail again.
        if is_program && matches!(progress.last_call, Some(CallResult::NotApplied { .. })) {
            return program_failed(progress, &reason);
        }
        return not_done(job, progress, &reason, !is_program);
    }
    let remaining = match (&progress.last_call, progress.calls) {
        // Another agent may have sent the same call a moment ago.
        (_, 0) if job.maybe_sent_since.is_some() => {
            remaining_wait(progress.elapsed, job.action.properties().settle_time)
        }
        (_, 0) => None,
        (Some(CallResult::NotApplied { .. }), calls) => {
            remaining_wait(progress.since_call, backoff(calls.saturating_sub(1), job.retry))
        }
        (Some(CallResult::Accepted { .. } | CallResult::Unknown { .. } | CallResult::Rejected { .. }) | None, _) => {
            remaining_wait(progress.since_call, job.action.properties().settle_time)
        }
    };
    if let Some(remaining) = remaining {
        return NextAction::Wait(remaining.min(poll_interval(progress)));
    }
    if !permitted {
        return NextAction::Wait(poll_interval(progress).min(UNPERMITTED_POLL_MAX));
    }
    if job.action.enables_writes()
        && !progress.maybe_applied
        && !progress.has_unfinished_call()
        && progress.elapsed > GUARD_VALID_FOR
    {
        return not_done(job, progress, "the other region must be read again before this call", true);
    }
    NextAction::Call { before: before.to_owned() }
}

/// Ends the intent of a program that this agent saw fail. The result of an earlier attempt does not matter then,
/// because a person checks before the program runs again.
fn program_failed(progress: &IntentProgress, reason: &str) -> NextAction {
    finish(progress, OutcomeResult::Refused { retry: false }, reason, "")
}

fn timed_out(cause: &str) -> String {
    format!("timed out: {cause}")
}

fn not_done(job: &Job, progress: &IntentProgress, reason: &str, retry: bool) -> NextAction {
    NextAction::Finish(outcome_not_done(job, progress, reason, retry))
}

fn outcome_not_done(job: &Job, progress: &IntentProgress, reason: &str, retry: bool) -> Outcome {
    let result =
        if may_have_applied(job, progress) { OutcomeResult::Unknown } else { OutcomeResult::Refused { retry } };
    outcome(progress, result, reason, "")
}

fn finish(progress: &IntentProgress, result: OutcomeResult, detail: &str, read_back: &str) -> NextAction {
    NextAction::Finish(outcome(progress, result, detail, read_back))
}

fn outcome(progress: &IntentProgress, result: OutcomeResult, detail: &str, read_back: &str) -> Outcome {
    Outcome {
        result,
        detail: detail.to_owned(),
        read_back: read_back.to_owned(),
        before: progress.before.clone().unwrap_or_default(),
        calls: progress.calls,
        provider_wait: Duration::ZERO,
    }
}

/// May a call for this effect, of this intent or of an earlier one, have been applied, now or later?
fn may_have_applied(job: &Job, progress: &IntentProgress) -> bool {
    progress.maybe_applied || progress.has_unfinished_call() || job.maybe_sent_since.is_some()
}

/// The pause between observations. It grows with the time spent, so that a ten-minute promotion is not polled twenty
/// times a second.
fn poll_interval(progress: &IntentProgress) -> Duration {
    let latency_pause = progress.observation_time.saturating_mul(POLL_LATENCY_FACTOR).min(POLL_LATENCY_MAX);
    (progress.elapsed / POLL_DIVISOR).max(latency_pause).clamp(POLL_MIN, POLL_MAX)
}

fn backoff(attempts: u32, retry: RetryPolicy) -> Duration {
    let factor = 1u32 << attempts.min(16);
    retry.backoff_min.saturating_mul(factor).clamp(retry.backoff_min, retry.backoff_max.max(retry.backoff_min))
}

#[cfg(test)]
mod tests;
