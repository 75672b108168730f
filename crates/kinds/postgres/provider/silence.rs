//! Tracks how long a primary has not answered this agent. The agent queries it every second to measure the replica's
//! lag. So by the time a failover checks the replica, a dead primary has usually timed out already, and the failover
//! does not wait for it again.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mesh_core::kinds::postgres::PostgresInstance;

/// More than any manifest has.
const PRIMARIES_MAX: usize = 256;
/// A query lasts up to 3 s, and the next follows within 2 s. A longer gap means that the agent had stopped asking.
const ASKED_EVERY_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
struct Unanswered {
    first: Instant,
    last: Instant,
}

/// The unanswered queries since each primary's last answer.
#[derive(Default)]
pub(super) struct Silences(Mutex<BTreeMap<PostgresInstance, Unanswered>>);

impl Silences {
    pub(super) fn record_question(&self, primary: &PostgresInstance, now: Instant) {
        let mut all = self.lock();
        all.retain(|_, unanswered| now.saturating_duration_since(unanswered.last) <= ASKED_EVERY_MAX);
        if let Some(unanswered) = all.get_mut(primary) {
            unanswered.last = now;
        } else if all.len() < PRIMARIES_MAX {
            all.insert(primary.clone(), Unanswered { first: now, last: now });
        }
    }

    /// An error also counts as an answer, because it causes no waiting.
    pub(super) fn record_answer(&self, primary: &PostgresInstance) {
        self.lock().remove(primary);
    }

    /// How long the primary has been silent. Zero if it answered the last query or was not queried recently.
    pub(super) fn lasted(&self, primary: &PostgresInstance, now: Instant) -> Duration {
        let unanswered = self.lock().get(primary).copied();
        let recent = unanswered.filter(|unanswered| now.saturating_duration_since(unanswered.last) <= ASKED_EVERY_MAX);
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
        }
    }

    #[test]
    fn a_silence_lasts_from_the_first_unanswered_question_to_the_next_answer() {
        let (silences, primary, began) = (Silences::default(), server("pg.east"), Instant::now());
        for nth in 0..4 {
            silences.record_question(&primary, began + SECOND * 3 * nth);
        }
        assert_eq!(silences.lasted(&primary, began + SECOND * 10), SECOND * 10);
        assert_eq!(silences.lasted(&server("pg.west"), began + SECOND * 10), Duration::ZERO);
        silences.record_answer(&primary);
        assert_eq!(silences.lasted(&primary, began + SECOND * 10), Duration::ZERO);
    }

    #[test]
    fn time_in_which_nobody_asked_is_no_silence() {
        let (silences, primary, began) = (Silences::default(), server("pg.east"), Instant::now());
        silences.record_question(&primary, began);
        let later = began + SECOND * 60;
        assert_eq!(silences.lasted(&primary, later), Duration::ZERO);
        silences.record_question(&primary, later);
        assert_eq!(silences.lasted(&primary, later + SECOND), SECOND);
    }
}
