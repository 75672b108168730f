//! The time for which checks have passed: of a rollout's step, of a `wait` with `gates`, and of a drill in the other
//! region (invariant Truthful).
//!
//! Only time in which a leader saw the checks pass counts. A failure resets the timer, and a missing result stops it.
//! The leader commits the elapsed time at checkpoints. A new leader discards the time since the last one, because it
//! cannot know for how long nobody evaluated the checks.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::time::Timestamp;

/// Bounds the log entries of one soak time. A new leader repeats at most this fraction of it.
const CHECKPOINTS_MAX: u32 = 100;
/// Keeps a short soak time from filling the log.
const CHECKPOINT_INTERVAL_MIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SoakTimer {
    /// The time that counted up to the last checkpoint.
    pub passed: Duration,
    /// The last checkpoint, if the checks have passed since. `None`: the timer is stopped.
    pub since: Option<Timestamp>,
}

/// The combined result of the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GateResult {
    Passing,
    Failing,
    Unknown,
    /// The leader has changed since the last checkpoint.
    Unobserved,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GateReport {
    pub result: GateResult,
    /// The check that does not pass, and why.
    pub detail: String,
}

impl SoakTimer {
    pub fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    pub fn remaining(&self, required: Duration, now: Timestamp) -> Duration {
        required.saturating_sub(self.passed).saturating_sub(self.since_checkpoint(now))
    }

    /// Whether the required time has passed, for a leader that has evaluated the checks from `observed_since` on.
    pub fn is_complete(&self, required: Duration, observed_since: Timestamp, now: Timestamp) -> bool {
        self.since.is_some_and(|since| since >= observed_since) && self.remaining(required, now).is_zero()
    }

    /// The result that such a leader has to commit, if `current` changes the timer or a checkpoint is due.
    pub fn due(
        &self,
        current: GateResult,
        required: Duration,
        observed_since: Timestamp,
        now: Timestamp,
    ) -> Option<GateResult> {
        match (current, self.since) {
            (GateResult::Failing, _) => (!self.is_unused()).then_some(current),
            (_, Some(since)) if since < observed_since => Some(GateResult::Unobserved),
            (GateResult::Passing, Some(since)) => {
                (self.passed < required && now.since(since) >= checkpoint_interval(required)).then_some(current)
            }
            (GateResult::Passing, None) | (GateResult::Unknown | GateResult::Unobserved, Some(_)) => Some(current),
            (GateResult::Unknown | GateResult::Unobserved, None) => None,
        }
    }

    pub(crate) fn record(&mut self, result: GateResult, required: Duration, now: Timestamp) {
        let elapsed = self.since_checkpoint(now);
        *self = match result {
            GateResult::Passing => Self { passed: self.passed.saturating_add(elapsed), since: Some(now) },
            // If the checks had passed for longer, there would be a later checkpoint.
            GateResult::Unknown => {
                Self { passed: self.passed.saturating_add(elapsed.min(checkpoint_interval(required))), since: None }
            }
            GateResult::Unobserved => Self { passed: self.passed, since: None },
            GateResult::Failing => Self::default(),
        };
    }

    fn since_checkpoint(&self, now: Timestamp) -> Duration {
        self.since.map_or(Duration::ZERO, |since| now.since(since))
    }
}

impl GateResult {
    /// For the audit and the timeline of a run.
    pub(crate) const fn consequence(self) -> &'static str {
        match self {
            Self::Passing => "the checks pass, and the time counts",
            Self::Failing => "a check fails, and the time starts again when it passes",
            Self::Unknown => "a check has no result, and the time does not count",
            Self::Unobserved => "the leader has changed, and the time since the last checkpoint does not count",
        }
    }
}

fn checkpoint_interval(required: Duration) -> Duration {
    (required / CHECKPOINTS_MAX).max(CHECKPOINT_INTERVAL_MIN)
}
