//! What an agent does next with one intent: call, wait, or finish. Pure; the agent's executor is its shell.
//!
//! The loop is always the same: observe, decide, perhaps journal and call, observe again. Nothing is concluded from a
//! call's answer alone; only an observation makes a step done, and an unknown call is looked up before it is repeated.

use std::time::Duration;

pub mod repeat;

use crate::model::step_output::ONLY_STANDALONE;
use crate::plan::job::{CallResult, Job, Observation};
use crate::plan::{Retry, Role, System};
use crate::state::run::{Outcome, OutcomeResult};

/// What the executor has done so far with this intent, from its journal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Mutating calls journalled as started.
    pub calls: u32,
    /// Result of the last one; `None` with `calls > 0` after a crash between call and journal.
    pub last_call: Option<CallResult>,
    /// Time since the last call ended.
    pub since_call: Duration,
    /// Time since the intent was offered to this agent.
    pub elapsed: Duration,
    /// How long the last observation took.
    pub look_took: Duration,
    /// Observations without an answer, in a row.
    pub unreadable: u32,
    /// The provider's state before the first call that may have been applied.
    pub before: Option<String>,
    /// Reference of the newest accepted call.
    pub accepted: Option<String>,
    /// A call of this intent was accepted, or may have been applied: a later refusal proves nothing about that one.
    pub in_doubt: bool,
}

impl Progress {
    /// A call is about to be sent. From here on, until its end is recorded, it may have been applied.
    pub fn record_call_started(&mut self, before: &str) {
        self.in_doubt |= self.lost_a_call();
        self.calls = self.calls.saturating_add(1);
        self.last_call = None;
        // If no earlier call can have been applied, `before` is still the original state.
        if !self.in_doubt {
            self.before = Some(before.to_owned());
        }
    }

    pub fn record_call_ended(&mut self, result: CallResult) {
        match &result {
            CallResult::Accepted { reference } => {
                self.accepted = Some(reference.clone());
                self.in_doubt = true;
            }
            CallResult::Unknown { .. } => self.in_doubt = true,
            CallResult::NotApplied { .. } | CallResult::Rejected { .. } => {}
        }
        self.last_call = Some(result);
    }

    /// Whether a call was started and its end was never recorded.
    pub fn lost_a_call(&self) -> bool {
        self.calls > 0 && self.last_call.is_none()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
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
/// A pause is the time already spent divided by this, so that a finished change is noticed at most 1 % late.
const POLL_SHARE: u32 = 100;
/// A pause is at least this many times as long as the previous observation, so that a slow provider or machine is
/// polled less often. AWS answers in 50 to 200 ms, so it is polled at most a few times a second.
const POLL_LOOKS: u32 = 2;
/// One slow answer delays the next observation by at most this long.
const POLL_LOOKS_MAX: Duration = Duration::from_secs(1);
/// RDS and Route 53 state changes take seconds to minutes: polling more often would only use up API quota.
pub const POLL_MAX: Duration = Duration::from_secs(5);
/// An intent that opens a region for writes makes its call within this time or not at all, so that the guard decides again
/// after a pause or a slow provider. It is longer than [`SETTLE`] plus one observation.
pub const GUARD_VALID_FOR: Duration = Duration::from_secs(20);
/// A job that only waits for permission polls at least this often.
const UNPERMITTED_POLL_MAX: Duration = Duration::from_secs(1);

/// Decides after an observation. `permitted`: mutating calls are allowed at this moment (not paused, leader heard).
pub fn next(job: &Job, progress: &Progress, observation: &Observation, permitted: bool) -> Next {
    let out_of_time = progress.elapsed >= job.time_left;
    match observation {
        Observation::Satisfied { read_back } => {
            let detail = match progress.calls {
                0 if job.action.role() == Role::Clients => "clients have moved",
                0 => "already as wanted",
                _ => "done",
            };
            finish(progress, OutcomeResult::Done, detail, read_back)
        }
        Observation::Blocked { .. } | Observation::Denied { .. } | Observation::WritesAlone { .. }
            if in_doubt(job, progress) && !out_of_time =>
        {
            Next::Wait(poll(progress))
        }
        Observation::Blocked { reason } | Observation::Denied { reason } => {
            not_done(job, progress, &reason.to_string(), false)
        }
        Observation::WritesAlone { reason } => Next::Finish(Outcome {
            read_back: ONLY_STANDALONE.to_owned(),
            ..outcome_not_done(job, progress, &reason.to_string(), false)
        }),
        // If a call consists of several requests, some may have been applied before the newer change arrived.
        Observation::Superseded { found } if in_doubt(job, progress) && !job.action.provider_checked() => {
            not_done(job, progress, &format!("a newer change was found: {found}"), false)
        }
        Observation::Superseded { found } => {
            let detail = format!("a newer change was found: {found}");
            finish(progress, OutcomeResult::Refused { retry: false }, &detail, "")
        }
        // This attempt has run nothing: a person decides whether another one may.
        Observation::Ambiguous { reason } if progress.calls == 0 && job.action.system() == System::Program => {
            finish(progress, OutcomeResult::Refused { retry: false }, reason, "")
        }
        Observation::Ambiguous { reason } => finish(progress, OutcomeResult::Unknown, reason, ""),
        Observation::Pending { note } if out_of_time => not_done(job, progress, &timed_out(note), false),
        Observation::Pending { .. } => Next::Wait(poll(progress)),
        Observation::Unreadable { reason } if out_of_time => not_done(job, progress, &timed_out(reason), true),
        Observation::Unreadable { .. } => Next::Wait(backoff(progress.unreadable, job.retry)),
        Observation::Ready { .. } if out_of_time => {
            let reason = match &progress.last_call {
                Some(CallResult::NotApplied { reason }) => timed_out(reason),
                _ => "out of time before the call succeeded".to_owned(),
            };
            not_done(job, progress, &reason, true)
        }
        Observation::Ready { before } => after_ready(job, progress, before, permitted),
    }
}

/// Gives a job up without observing further: `Refused` if nothing can have been changed by it, else `Unknown`.
pub fn give_up(job: &Job, progress: &Progress, reason: &str) -> Outcome {
    outcome_not_done(job, progress, reason, false)
}

fn after_ready(job: &Job, progress: &Progress, before: &str, permitted: bool) -> Next {
    let is_program = job.action.system() == System::Program;
    let settle_rest = |since: Duration, wait: Duration| wait.checked_sub(since).filter(|rest| !rest.is_zero());
    if let Some(CallResult::Rejected { reason }) = &progress.last_call {
        // The cause of the refusal may be an earlier call that was applied but is not visible yet.
        if let Some(rest) =
            settle_rest(progress.since_call, job.action.properties().settle).filter(|_| in_doubt(job, progress))
        {
            return Next::Wait(rest.min(poll(progress)));
        }
        if is_program {
            return program_failed(progress, reason);
        }
        return not_done(job, progress, &format!("the provider refused: {reason}"), false);
    }
    if progress.calls >= job.retry.attempts_max {
        let last = match &progress.last_call {
            Some(CallResult::NotApplied { reason } | CallResult::Unknown { reason }) => format!(": {reason}"),
            Some(CallResult::Accepted { .. } | CallResult::Rejected { .. }) | None => String::new(),
        };
        let reason = format!("{} calls without success{last}", progress.calls);
        // A program that has failed on every attempt will fail again.
        if is_program && matches!(progress.last_call, Some(CallResult::NotApplied { .. })) {
            return program_failed(progress, &reason);
        }
        return not_done(job, progress, &reason, !is_program);
    }
    let rest = match (&progress.last_call, progress.calls) {
        // Another agent may have sent the same call a moment ago.
        (_, 0) if job.maybe_sent_since.is_some() => settle_rest(progress.elapsed, job.action.properties().settle),
        (_, 0) => None,
        (Some(CallResult::NotApplied { .. }), calls) => {
            settle_rest(progress.since_call, backoff(calls.saturating_sub(1), job.retry))
        }
        (Some(CallResult::Accepted { .. } | CallResult::Unknown { .. } | CallResult::Rejected { .. }) | None, _) => {
            settle_rest(progress.since_call, job.action.properties().settle)
        }
    };
    if let Some(rest) = rest {
        return Next::Wait(rest.min(poll(progress)));
    }
    if !permitted {
        return Next::Wait(poll(progress).min(UNPERMITTED_POLL_MAX));
    }
    if job.action.lets_write() && !progress.in_doubt && !progress.lost_a_call() && progress.elapsed > GUARD_VALID_FOR {
        return not_done(job, progress, "the other region must be read again before this call", true);
    }
    Next::Call { before: before.to_owned() }
}

/// Ends the intent of a program that this agent saw fail. The result of an earlier attempt does not matter then,
/// because a person checks before the program runs again.
fn program_failed(progress: &Progress, reason: &str) -> Next {
    finish(progress, OutcomeResult::Refused { retry: false }, reason, "")
}

fn timed_out(cause: &str) -> String {
    format!("out of time: {cause}")
}

fn not_done(job: &Job, progress: &Progress, reason: &str, retry: bool) -> Next {
    Next::Finish(outcome_not_done(job, progress, reason, retry))
}

fn outcome_not_done(job: &Job, progress: &Progress, reason: &str, retry: bool) -> Outcome {
    let result = if in_doubt(job, progress) { OutcomeResult::Unknown } else { OutcomeResult::Refused { retry } };
    outcome(progress, result, reason, "")
}

fn finish(progress: &Progress, result: OutcomeResult, detail: &str, read_back: &str) -> Next {
    Next::Finish(outcome(progress, result, detail, read_back))
}

fn outcome(progress: &Progress, result: OutcomeResult, detail: &str, read_back: &str) -> Outcome {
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
fn in_doubt(job: &Job, progress: &Progress) -> bool {
    progress.in_doubt || progress.lost_a_call() || job.maybe_sent_since.is_some()
}

/// The pause between observations. It grows with the time spent, so that a ten-minute promotion is not polled twenty
/// times a second.
fn poll(progress: &Progress) -> Duration {
    let looks = progress.look_took.saturating_mul(POLL_LOOKS).min(POLL_LOOKS_MAX);
    (progress.elapsed / POLL_SHARE).max(looks).clamp(POLL_MIN, POLL_MAX)
}

fn backoff(times: u32, retry: Retry) -> Duration {
    let factor = 1u32 << times.min(16);
    retry.backoff_min.saturating_mul(factor).clamp(retry.backoff_min, retry.backoff_max.max(retry.backoff_min))
}

#[cfg(test)]
mod tests;
