//! Tracks how long a primary has not answered this agent. The agent queries it every second to measure the replica's
//! lag. So by the time a failover checks the replica, a dead primary has usually timed out already, and the failover
//! does not wait for it again.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mesh_core::kinds::postgres::PostgresInstance;

/// More than any manifest has.
const PRIMARIES_MAX: usize = 256;
/// A query lasts up to 3 s, and the next follows within 2 s. A longer gap means that the agent had stopped polling.
const QUERY_GAP_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
struct Unanswered {
    first: Instant,
    last: Instant,
}

/// The unanswered queries since each primary's last answer.
#[derive(Default)]
pub(super) struct UnansweredQueries(Mutex<BTreeMap<PostgresInstance, Unanswered>>);

impl UnansweredQueries {
    pub(super) fn record_query(&self, primary: &PostgresInstance, now: Instant) {
        let mut entries = self.lock();
        entries.retain(|_, unanswered| now.saturating_duration_since(unanswered.last) <= QUERY_GAP_MAX);
        if let Some(unanswered) = entries.get_mut(primary) {
            unanswered.last = now;
        } else if entries.len() < PRIMARIES_MAX {
            entries.insert(primary.clone(), Unanswered { first: now, last: now });
        }
    }

    /// An error also counts as an answer, because it causes no waiting.
    pub(super) fn record_response(&self, primary: &PostgresInstance) {
        self.lock().remove(primary);
    }

    /// How long the primary has been silent. Zero if it answered the last query or was not queried recently.
    pub(super) fn unresponsive_for(&self, primary: &PostgresInstance, now: Instant) -> Duration {
        let unanswered = self.lock().get(primary).copied();
        let recent = unanswered.filter(|unanswered| now.saturating_duration_since(unanswered.last) <= QUERY_GAP_MAX);
        recent.map_or(Duration::ZERO, |unanswered| now.saturating_duration_since(unanswered.first))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PostgresInstance, Unanswered>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn server(host: &str) -> PostgresInstance {
        PostgresInstance {
            host: host.to_owned(),
            port: 5432,
            database: "orders".to_owned(),
            user: "mesh".to_owned(),
            password_file: None,
            ca_file: None,
            data_directory: None,
            fence: None,
            patroni: None,
        }
    }

    #[test]
    fn a_primary_is_unresponsive_from_the_first_unanswered_query_to_the_next_response() {
        let (queries, primary, started_at) = (UnansweredQueries::default(), server("pg.east"), Instant::now());
        for nth in 0..4 {
            queries.record_query(&primary, started_at + SECOND * 3 * nth);
        }
        assert_eq!(queries.unresponsive_for(&primary, started_at + SECOND * 10), SECOND * 10);
        assert_eq!(queries.unresponsive_for(&server("pg.west"), started_at + SECOND * 10), Duration::ZERO);
        queries.record_response(&primary);
        assert_eq!(queries.unresponsive_for(&primary, started_at + SECOND * 10), Duration::ZERO);
    }

    #[test]
    fn time_without_queries_does_not_count_as_unresponsive() {
        let (queries, primary, started_at) = (UnansweredQueries::default(), server("pg.east"), Instant::now());
        queries.record_query(&primary, started_at);
        let later = started_at + SECOND * 60;
        assert_eq!(queries.unresponsive_for(&primary, later), Duration::ZERO);
        queries.record_query(&primary, later);
        assert_eq!(queries.unresponsive_for(&primary, later + SECOND), SECOND);
    }
}
