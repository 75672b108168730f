//! How far a copy is, for those who watch it.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::plan::speed::Speed;

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Progress {
    /// Items or objects of the source that were processed.
    pub seen: u64,
    /// About how many there are, where that is known.
    pub about: Option<u64>,
    /// New in the target.
    pub copied: u64,
    /// Changed in the source during the copy, and written again.
    pub changed: u64,
    pub deleted: u64,
    /// The target has everything that was written before: Unix milliseconds, by AWS's clock.
    pub in_sync_until_ms: Option<u64>,
    /// The current rate, per second.
    pub a_second: Option<f64>,
    pub remaining_s: Option<u64>,
}

pub struct Report {
    started: Instant,
    inner: Mutex<(Progress, Speed)>,
}

impl Default for Report {
    fn default() -> Self {
        Self { started: Instant::now(), inner: Mutex::default() }
    }
}

impl Report {
    pub fn progress(&self) -> Progress {
        self.lock().0.clone()
    }

    pub(crate) fn set(&self, progress: Progress) {
        let mut inner = self.lock();
        let (known, speed) = &mut *inner;
        speed.record(self.started.elapsed(), progress.seen);
        let left = progress.about.map(|about| about.saturating_sub(progress.seen)).filter(|left| *left > 0);
        let remaining = left.and_then(|left| speed.remaining(left)).as_ref().map(Duration::as_secs);
        *known = Progress { a_second: speed.a_second(), remaining_s: remaining, ..progress };
    }

    fn lock(&self) -> MutexGuard<'_, (Progress, Speed)> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
