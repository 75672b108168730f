use std::time::Duration;

use tokio::time::Instant;

use crate::probe_error::ProbeError;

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

    pub(crate) fn remaining(&self) -> Duration {
        self.timeout.saturating_sub(self.elapsed())
    }

    /// For messages.
    pub(crate) const fn millis(&self) -> u128 {
        self.timeout.as_millis()
    }

    /// Runs `step` until the deadline. `timeout_error` builds the timeout error, because the step in progress decides who is at
    /// fault.
    pub(crate) async fn run<T, E>(
        &self,
        timeout_error: impl FnOnce(u128) -> E,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        tokio::time::timeout_at(self.started + self.timeout, step)
            .await
            .unwrap_or_else(|_| Err(timeout_error(self.millis())))
    }

    /// Runs `step` within the deadline. A timeout counts against the target.
    pub(crate) async fn run_on_target<T>(
        &self,
        description: &str,
        step: impl Future<Output = Result<T, ProbeError>>,
    ) -> Result<T, ProbeError> {
        self.run(|millis| ProbeError::Target(format!("{description} within {millis} ms")), step).await
    }

    /// Runs `step` within the deadline. A timeout is no evidence about the target.
    pub(crate) async fn run_on_dependency<T>(
        &self,
        description: &str,
        step: impl Future<Output = Result<T, ProbeError>>,
    ) -> Result<T, ProbeError> {
        self.run(|millis| ProbeError::prober(format!("{description} within {millis} ms")), step).await
    }
}
