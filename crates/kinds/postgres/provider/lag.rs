//! Measures a replica's lag. If the primary can be queried, the lag is derived from what the primary had flushed at
//! known times, because a replica whose stream was cut believes for a minute that it is up to date. Otherwise the
//! replica's own report is used.

use std::time::{Duration, Instant};

use mesh_core::kinds::postgres::PostgresInstance;
use mesh_core::plan::job::ResourceObservation;
use mesh_providers::clock::unix_now;
use mesh_providers::kind::{blocked, pending};
use serde::Deserialize;

use super::PostgresProvider;
use super::connect::ConnectError;
use super::demote::final_state;
use super::logins::LOGINS_SQL;
use super::positions::WalSample;
use super::primary_info::{LOGICAL_SLOTS_SQL, PrimaryInfo, SETTINGS_SQL};
use super::state::ServerState;
use super::unfenced_writers::UNFENCED_WRITERS_SQL;

/// The primary may be dead, so the wait is limited. Connecting to a distant primary takes seven round trips.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(3);
/// The WAL that the primary just reported may still be in transit, so the replica is queried up to this many times.
const POLLS_MAX: u32 = 6;
const POLL_INTERVAL: Duration = Duration::from_millis(40);
const FLUSH_POSITION_SQL: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN 'null' ELSE json_build_object(
  'timeline', ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int,
  'system_identifier', (SELECT system_identifier::text FROM pg_control_system()),
  'settings', $SETTINGS$,
  'logical_slots', $SLOTS$,
  'logins', $LOGINS$,
  'unfenced', $UNFENCED$,
  'synchronous_standby_names', current_setting('synchronous_standby_names'),
  'standbys', (SELECT coalesce(json_agg(concat(application_name, ' (', host(client_addr), ')')), '[]')
    FROM pg_stat_activity WHERE backend_type = 'walsender' AND datid IS NULL),
  'flushed', pg_current_wal_flush_lsn() - '0/0'::pg_lsn)::text END";

#[derive(Deserialize)]
struct FlushPosition {
    #[serde(flatten)]
    info: PrimaryInfo,
    flushed: u64,
}

impl PostgresProvider {
    /// Returns the replica's lag, or `None` if it cannot be determined.
    pub(crate) async fn replica_lag(
        &self,
        replica: &PostgresInstance,
        primary: Option<&PostgresInstance>,
        timeout: Duration,
    ) -> Result<Option<Duration>, String> {
        if let Some(primary) = primary {
            self.query_primary(replica, primary).await;
        }
        let history = self.positions.history_of(replica);
        let mut state = self.replica_state(replica, timeout).await?;
        for _ in 1..POLLS_MAX {
            let newest = history.last(state.received_timeline);
            if newest.is_none_or(|newest| state.replay_lsn >= Some(newest.flushed)) || !state.streaming {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            state = self.replica_state(replica, timeout).await?;
        }
        self.positions.record_replayed(replica, state.received_timeline, state.replay_lsn.unwrap_or_default());
        let reached = state.replay_lsn.and_then(|replayed| history.reached(state.received_timeline, replayed));
        Ok(match reached {
            Some(reached) => Some(reached.queried_at.elapsed()),
            None => self_reported_lag(&state, history.is_empty()),
        })
    }

    /// Stops a replica that has less WAL than this agent saw there before, and receives none. Its last lag, and its
    /// confirmations of commits, are void.
    pub(super) async fn lost_wal(
        &self,
        replica: &PostgresInstance,
    ) -> Result<Option<ResourceObservation>, ConnectError> {
        let (seen, session) = (self.positions.replayed(replica), self.sessions.open(replica).await?);
        let last = final_state(&session).await?;
        let is_final = last.is_some();
        let state = match last {
            Some(state) => state,
            None => ServerState::read(&session).await?,
        };
        let is_behind = !state.streaming
            && !state.replay_paused
            && state.position().is_some_and(|at| Some((state.received_timeline, at)) < seen);
        let reason = "the replica has lost WAL that it had replayed: it may have been restored from a backup. `meshctl run retry` accepts the loss";
        Ok(is_behind.then(|| if is_final { blocked(reason) } else { pending("the replica is replaying its WAL") }))
    }

    async fn replica_state(&self, replica_state: &PostgresInstance, timeout: Duration) -> Result<ServerState, String> {
        let state = self.state_within(replica_state, timeout).await?;
        if !state.in_recovery {
            return Err("it is not in recovery".to_owned());
        }
        if state.is_demoted() {
            return Err("it is a fenced former primary".to_owned());
        }
        Ok(state)
    }

    pub(super) async fn query_primary(&self, replica: &PostgresInstance, primary: &PostgresInstance) {
        let (queried_at, timestamp) = (Instant::now(), unix_now());
        let parts = [
            ("$SETTINGS$", SETTINGS_SQL),
            ("$SLOTS$", LOGICAL_SLOTS_SQL),
            ("$LOGINS$", LOGINS_SQL),
            ("$UNFENCED$", UNFENCED_WRITERS_SQL),
        ];
        let query = parts.iter().fold(FLUSH_POSITION_SQL.to_owned(), |text, (name, part)| text.replace(name, part));
        let response = tokio::time::timeout(PRIMARY_TIMEOUT, async {
            self.sessions.open(primary).await?.json::<Option<FlushPosition>>(&query).await
        });
        self.unanswered.record_query(primary, queried_at);
        let response = response.await;
        if response.is_ok() {
            self.unanswered.record_response(primary);
        }
        match response {
            Ok(Ok(Some(FlushPosition { info, flushed }))) => {
                let position = WalSample { queried_at, timestamp, timeline: info.timeline, flushed };
                self.positions.record(replica, position, info);
            }
            Ok(Ok(None) | Err(_)) => {}
            Err(_) => self.sessions.evict(primary),
        }
    }
}

/// The lag that the replica reports. Zero is trusted only if the primary was never queried, because a replica may not
/// have detected that its stream was cut.
fn self_reported_lag(state: &ServerState, never_queried: bool) -> Option<Duration> {
    let lag_ms = state.lag_ms().filter(|lag| never_queried || *lag > 0);
    lag_ms.map(Duration::from_millis)
}
