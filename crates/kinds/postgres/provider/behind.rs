//! Measures a replica's lag. If the primary can be queried, the lag is derived from what the primary had flushed at
//! known times, because a replica whose stream was cut believes for a minute that it is up to date. Otherwise the
//! replica's own report is used.

use std::time::{Duration, Instant};

use mesh_core::kinds::postgres::PostgresInstance;
use mesh_providers::clock::unix_now;
use serde::Deserialize;

use super::Servers;
use super::logins::LOGINS;
use super::origin::{Origin, SETTINGS, SLOTS};
use super::positions::Position;
use super::state::State;
use super::unfenced::UNFENCED;

/// The primary may be dead, so the wait is limited. Connecting to a distant primary takes seven round trips.
const PRIMARY_WITHIN: Duration = Duration::from_secs(3);
/// The WAL that the primary just reported may still be in transit, so the replica is queried up to this many times.
const LOOKS: u32 = 6;
const LOOK_EVERY: Duration = Duration::from_millis(40);
const FLUSHED: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN 'null' ELSE json_build_object(
  'timeline', ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int,
  'system_identifier', (SELECT system_identifier::text FROM pg_control_system()),
  'settings', $SETTINGS$,
  'logical_slots', $SLOTS$,
  'logins', $LOGINS$,
  'unfenced', $UNFENCED$,
  'flushed', pg_current_wal_flush_lsn() - '0/0'::pg_lsn)::text END";

#[derive(Deserialize)]
struct Flushed {
    #[serde(flatten)]
    origin: Origin,
    flushed: u64,
}

impl Servers {
    /// Returns the replica's lag, or `None` if it cannot be determined.
    pub(crate) async fn behind(
        &self,
        replica: &PostgresInstance,
        primary: Option<&PostgresInstance>,
        timeout: Duration,
    ) -> Result<Option<Duration>, String> {
        if let Some(primary) = primary {
            self.ask_primary(replica, primary).await;
        }
        let known = self.positions.history_of(replica);
        let mut state = self.replica(replica, timeout).await?;
        for _ in 1..LOOKS {
            let newest = known.last(state.followed);
            if newest.is_none_or(|newest| state.replay_lsn >= Some(newest.flushed)) || !state.streaming {
                break;
            }
            tokio::time::sleep(LOOK_EVERY).await;
            state = self.replica(replica, timeout).await?;
        }
        let reached = state.replay_lsn.and_then(|replayed| known.reached(state.followed, replayed));
        Ok(match reached {
            Some(reached) => Some(reached.asked.elapsed()),
            None => by_its_own_word(&state, known.is_empty()),
        })
    }

    async fn replica(&self, replica: &PostgresInstance, timeout: Duration) -> Result<State, String> {
        let state = self.state_within(replica, timeout).await?;
        if !state.in_recovery {
            return Err("it is not in recovery".to_owned());
        }
        Ok(state)
    }

    pub(super) async fn ask_primary(&self, replica: &PostgresInstance, primary: &PostgresInstance) {
        let (asked, asked_at) = (Instant::now(), unix_now());
        let parts = [("$SETTINGS$", SETTINGS), ("$SLOTS$", SLOTS), ("$LOGINS$", LOGINS), ("$UNFENCED$", UNFENCED)];
        let question = parts.iter().fold(FLUSHED.to_owned(), |text, (name, part)| text.replace(name, part));
        let answer = tokio::time::timeout(PRIMARY_WITHIN, async {
            self.sessions.open(primary).await?.json::<Option<Flushed>>(&question).await
        });
        self.silences.record_question(primary, asked);
        let answer = answer.await;
        if answer.is_ok() {
            self.silences.record_answer(primary);
        }
        match answer {
            Ok(Ok(Some(Flushed { origin, flushed }))) => {
                let position = Position { asked, asked_at, timeline: origin.timeline, flushed };
                self.positions.note(replica, position, origin);
            }
            Ok(Ok(None) | Err(_)) => {}
            Err(_) => self.sessions.forget(primary),
        }
    }
}

/// The lag that the replica reports. Zero is believed only if the primary was never asked, because a replica may not
/// know that its stream was cut.
fn by_its_own_word(state: &State, never_asked: bool) -> Option<Duration> {
    let behind = state.lag_ms().filter(|lag| never_asked || *lag > 0);
    behind.map(Duration::from_millis)
}
