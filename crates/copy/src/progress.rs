//! Progress reporting for a copy.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::plan::throughput::Throughput;

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Progress {
    /// Items or objects of the source that were processed.
    pub processed: u64,
    /// About how many there are, where that is known.
    pub estimated_total: Option<u64>,
    /// New in the target.
    pub copied: u64,
    /// Changed in the source during the copy, and written again.
    pub changed: u64,
    pub deleted: u64,
    /// The target has everything that was written before: Unix milliseconds, by AWS's clock.
    pub in_sync_until_ms: Option<u64>,
    /// The current rate, per second.
    pub per_second: Option<f64>,
    pub remaining_s: Option<u64>,
}

pub struct ProgressTracker {
    started: Instant,
    inner: Mutex<(Progress, Throughput)>,
}

impl Default for ProgressTracker {
    fn default() -> Self {
        Self { started: Instant::now(), inner: Mutex::default() }
    }
}

impl ProgressTracker {
    pub fn progress(&self) -> Progress {
        self.lock().0.clone()
    }

    pub(crate) fn set(&self, progress: Progress) {
        let mut inner = self.lock();
        let (current, speed) = &mut *inner;
        speed.record(self.started.elapsed(), progress.processed);
        let left = progress
            .estimated_total
            .map(|estimated_total| estimated_total.saturating_sub(progress.processed))
            .filter(|left| *left > 0);
        let remaining = left.and_then(|left| speed.remaining(left)).as_ref().map(Duration::as_secs);
        *current = Progress { per_second: speed.per_second(), remaining_s: remaining, ..progress };
    }

    fn lock(&self) -> MutexGuard<'_, (Progress, Throughput)> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
