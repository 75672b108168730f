//! The leader's lease table, one for each term.

use std::sync::{Mutex, PoisonError};

use mesh_core::controller::leases::LeaseTable;
use mesh_core::controller::leases::continuity::ContinuityTracker;
use mesh_core::lease::MonotonicTime;
use tokio::time::Instant;

pub struct TermLeases {
    /// The origin of the lease table's clock, earlier than any election in this process.
    started: Instant,
    current: Mutex<(u64, LeaseTable, ContinuityTracker)>,
}

impl Default for TermLeases {
    fn default() -> Self {
        Self { started: Instant::now(), current: Mutex::default() }
    }
}

impl TermLeases {
    /// Runs `access` on the lease table of `term`; returns `None` if that term is over. A caller that also reads the
    /// state must do so inside `access`, so that any reader that sees a lease's revocation also sees the granted lease.
    pub fn with<T>(
        &self,
        term: u64,
        access: impl FnOnce(&mut LeaseTable, &mut ContinuityTracker, MonotonicTime) -> T,
    ) -> Option<T> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.started.elapsed();
        if term < current.0 {
            return None;
        }
        if term > current.0 {
            *current = (term, LeaseTable::elected(now), ContinuityTracker::default());
        }
        let (_, table, continuity) = &mut *current;
        Some(access(table, continuity, now))
    }
}
