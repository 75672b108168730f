use std::time::Duration;

use tokio::time::Instant;

use crate::trouble::Trouble;

/// A probe's deadline, and its total time limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    started: Instant,
    timeout: Duration,
}

impl Deadline {
    pub(crate) fn after(timeout: Duration) -> Self {
        Self { started: Instant::now(), timeout }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn left(&self) -> Duration {
        self.timeout.saturating_sub(self.elapsed())
    }

    /// For texts.
    pub(crate) const fn millis(&self) -> u128 {
        self.timeout.as_millis()
    }

    /// Runs `step` until the deadline. `late` builds the timeout error, because the step in progress decides who is at
    /// fault.
    pub(crate) async fn bound<T, E>(
        &self,
        late: impl FnOnce(u128) -> E,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        tokio::time::timeout_at(self.started + self.timeout, step).await.unwrap_or_else(|_| Err(late(self.millis())))
    }

    /// Runs `step` within the deadline. A timeout counts against the target.
    pub(crate) async fn of_target<T>(
        &self,
        what: &str,
        step: impl Future<Output = Result<T, Trouble>>,
    ) -> Result<T, Trouble> {
        self.bound(|millis| Trouble::Target(format!("{what} within {millis} ms")), step).await
    }

    /// Runs `step` within the deadline. A timeout is no evidence about the target.
    pub(crate) async fn of_another<T>(
        &self,
        what: &str,
        step: impl Future<Output = Result<T, Trouble>>,
    ) -> Result<T, Trouble> {
        self.bound(|millis| Trouble::own(format!("{what} within {millis} ms")), step).await
    }
}
