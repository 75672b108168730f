//! The WAL positions that a replica's primary had flushed, timed by this agent's clock. A replica that has replayed
//! such a position has everything that was acknowledged before the query was sent, regardless of either server's clock
//! and of whether anything was written.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use mesh_core::kinds::postgres::PostgresInstance;
use mesh_core::model::time::Timestamp;

use super::primary_info::PrimaryInfo;

/// Positions kept for each replica: several minutes' worth, at one per second.
const HISTORY_MAX: usize = 512;
/// Maximum number of replicas; more than any manifest has.
const REPLICAS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WalSample {
    /// The time just before the query was sent.
    pub queried_at: Instant,
    pub timestamp: Timestamp,
    pub timeline: u32,
    /// The position up to which the primary had flushed its WAL.
    pub flushed: u64,
}

/// Positions, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct WalHistory(VecDeque<WalSample>);

#[derive(Clone, Debug)]
struct PrimaryEntry {
    history: WalHistory,
    /// The primary's identity as of its last answer.
    primary: PrimaryInfo,
    /// The highest timeline and position that the replica was seen to have replayed.
    replayed: Option<(u32, u64)>,
}

impl WalHistory {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The newest position that a replica has reached if it replayed `timeline` up to `lsn`.
    pub(super) fn reached(&self, timeline: u32, lsn: u64) -> Option<&WalSample> {
        self.0.iter().rev().find(|entry| entry.timeline == timeline && entry.flushed <= lsn)
    }

    /// The primary's last known position on the timeline.
    pub(super) fn last(&self, timeline: u32) -> Option<&WalSample> {
        self.0.iter().rev().find(|entry| entry.timeline == timeline)
    }

    pub(super) fn record(&mut self, position: WalSample) {
        while self.0.len() >= HISTORY_MAX {
            self.0.pop_front();
        }
        self.0.push_back(position);
    }
}

/// The known positions of each replica's primary, keyed by replica.
#[derive(Default)]
pub(super) struct WalTracker(Mutex<BTreeMap<PostgresInstance, PrimaryEntry>>);

impl WalTracker {
    pub(super) fn history_of(&self, replica: &PostgresInstance) -> WalHistory {
        self.lock().get(replica).map(|entry| entry.history.clone()).unwrap_or_default()
    }

    /// The identity that the replica's primary last reported.
    pub(super) fn primary_info(&self, replica: &PostgresInstance) -> Option<PrimaryInfo> {
        self.lock().get(replica).map(|entry| entry.primary.clone())
    }

    pub(super) fn record(&self, replica: &PostgresInstance, position: WalSample, primary: PrimaryInfo) {
        let mut entries = self.lock();
        if entries.len() >= REPLICAS_MAX && !entries.contains_key(replica) {
            entries.clear();
        }
        let entry = entries
            .entry(replica.clone())
            .and_modify(|entry| entry.primary.clone_from(&primary))
            .or_insert_with(|| PrimaryEntry { history: WalHistory::default(), primary, replayed: None });
        entry.history.record(position);
    }

    pub(super) fn record_replayed(&self, replica: &PostgresInstance, timeline: u32, position: u64) {
        if let Some(entry) = self.lock().get_mut(replica) {
            // A replica that has caught up with its primary is right, whatever was seen before.
            let is_current =
                entry.history.0.back().is_some_and(|last| last.timeline == timeline && last.flushed <= position);
            entry.replayed = entry.replayed.filter(|_| !is_current).max(Some((timeline, position)));
        }
    }

    pub(super) fn replayed(&self, replica: &PostgresInstance) -> Option<(u32, u64)> {
        self.lock().get(replica)?.replayed
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PostgresInstance, PrimaryEntry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn history(samples: &[(u64, u32, u64)]) -> WalHistory {
        let (started_at, mut history) = (Instant::now(), WalHistory::default());
        for (second, timeline, flushed) in samples {
            history.record(WalSample {
                queried_at: started_at + Duration::from_secs(*second),
                timestamp: Timestamp::from_millis(second * 1000),
                timeline: *timeline,
                flushed: *flushed,
            });
        }
        history
    }

    #[test]
    fn a_replica_has_what_was_acknowledged_before_the_newest_position_that_it_replayed() {
        let history = history(&[(1, 1, 100), (2, 1, 200), (3, 1, 200), (4, 1, 900)]);
        let reached = |lsn| history.reached(1, lsn).map(|entry| entry.timestamp.as_millis());
        assert_eq!(reached(99), None);
        assert_eq!(reached(199), Some(1_000));
        assert_eq!(reached(200), Some(3_000), "nothing was written in between");
        assert_eq!(reached(u64::MAX), Some(4_000));
        assert_eq!(history.last(1).map(|entry| entry.flushed), Some(900));
    }

    #[test]
    fn positions_of_another_timeline_are_ignored() {
        let history = history(&[(1, 1, 100), (2, 2, 50)]);
        assert_eq!(history.reached(1, 500).map(|entry| entry.timestamp.as_millis()), Some(1_000));
        assert_eq!(history.reached(3, 500), None);
        assert!(history.last(3).is_none());
    }

    #[test]
    fn no_more_than_a_bounded_number_is_kept() {
        let samples: Vec<_> = (0..HISTORY_MAX as u64 + 10).map(|n| (n, 1, n)).collect();
        let history = history(&samples);
        assert_eq!(history.0.len(), HISTORY_MAX);
        assert_eq!(history.reached(1, 9), None, "the oldest are gone");
    }
}
