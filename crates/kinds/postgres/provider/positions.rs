//! The WAL positions that a replica's primary had flushed, timed by this agent's clock. A replica that has replayed
//! such a position has everything that was acknowledged before the query was sent, regardless of either server's clock
//! and of whether anything was written.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use mesh_core::kinds::postgres::PostgresInstance;
use mesh_core::model::time::Timestamp;

use super::origin::Origin;

/// Positions kept for each replica: several minutes' worth, at one per second.
const KEPT: usize = 512;
/// Maximum number of replicas; more than any manifest has.
const REPLICAS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    /// The time just before the query was sent.
    pub asked: Instant,
    pub asked_at: Timestamp,
    pub timeline: u32,
    /// The position up to which the primary had flushed its WAL.
    pub flushed: u64,
}

/// Positions, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct History(VecDeque<Position>);

#[derive(Clone, Debug)]
struct Known {
    history: History,
    /// The primary's identity as of its last answer.
    origin: Origin,
}

impl History {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The newest position that a replica has reached if it replayed `timeline` up to `lsn`.
    pub(super) fn reached(&self, timeline: u32, lsn: u64) -> Option<&Position> {
        self.0.iter().rev().find(|known| known.timeline == timeline && known.flushed <= lsn)
    }

    /// The primary's last known position on the timeline.
    pub(super) fn last(&self, timeline: u32) -> Option<&Position> {
        self.0.iter().rev().find(|known| known.timeline == timeline)
    }

    pub(super) fn note(&mut self, position: Position) {
        while self.0.len() >= KEPT {
            self.0.pop_front();
        }
        self.0.push_back(position);
    }
}

/// The known positions of each replica's primary, keyed by replica.
#[derive(Default)]
pub(super) struct Positions(Mutex<BTreeMap<PostgresInstance, Known>>);

impl Positions {
    pub(super) fn history_of(&self, replica: &PostgresInstance) -> History {
        self.lock().get(replica).map(|known| known.history.clone()).unwrap_or_default()
    }

    /// The identity that the replica's primary last reported.
    pub(super) fn origin(&self, replica: &PostgresInstance) -> Option<Origin> {
        self.lock().get(replica).map(|known| known.origin.clone())
    }

    pub(super) fn note(&self, replica: &PostgresInstance, position: Position, origin: Origin) {
        let mut all = self.lock();
        if all.len() >= REPLICAS_MAX && !all.contains_key(replica) {
            all.clear();
        }
        let known = all
            .entry(replica.clone())
            .and_modify(|known| known.origin.clone_from(&origin))
            .or_insert_with(|| Known { history: History::default(), origin });
        known.history.note(position);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PostgresInstance, Known>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn history(known: &[(u64, u32, u64)]) -> History {
        let (began, mut history) = (Instant::now(), History::default());
        for (second, timeline, flushed) in known {
            history.note(Position {
                asked: began + Duration::from_secs(*second),
                asked_at: Timestamp::from_millis(second * 1000),
                timeline: *timeline,
                flushed: *flushed,
            });
        }
        history
    }

    #[test]
    fn a_replica_has_what_was_acknowledged_before_the_newest_position_that_it_replayed() {
        let history = history(&[(1, 1, 100), (2, 1, 200), (3, 1, 200), (4, 1, 900)]);
        let reached = |lsn| history.reached(1, lsn).map(|known| known.asked_at.as_millis());
        assert_eq!(reached(99), None);
        assert_eq!(reached(199), Some(1_000));
        assert_eq!(reached(200), Some(3_000), "nothing was written in between");
        assert_eq!(reached(u64::MAX), Some(4_000));
        assert_eq!(history.last(1).map(|known| known.flushed), Some(900));
    }

    #[test]
    fn positions_of_another_timeline_say_nothing() {
        let history = history(&[(1, 1, 100), (2, 2, 50)]);
        assert_eq!(history.reached(1, 500).map(|known| known.asked_at.as_millis()), Some(1_000));
        assert_eq!(history.reached(3, 500), None);
        assert!(history.last(3).is_none());
    }

    #[test]
    fn no_more_than_a_bounded_number_is_kept() {
        let known: Vec<_> = (0..KEPT as u64 + 10).map(|n| (n, 1, n)).collect();
        let history = history(&known);
        assert_eq!(history.0.len(), KEPT);
        assert_eq!(history.reached(1, 9), None, "the oldest are gone");
    }
}
