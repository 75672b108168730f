//! The state that a server reports about itself.

use serde::Deserialize;

use super::connect::{ConnectError, Session};

/// The newest timeline that the server knows of. On a standby this is the maximum of several sources; a promotion
/// starts a timeline higher than all of them.
pub(super) const TIMELINE_SQL: &str = "CASE WHEN pg_is_in_recovery() THEN greatest(
    (SELECT timeline_id FROM pg_control_checkpoint()),
    (SELECT min_recovery_end_timeline FROM pg_control_recovery()),
    (SELECT received_tli FROM pg_stat_wal_receiver),
    (SELECT max(('x' || left(name, 8))::bit(32)::int) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{8}[.]history$'))
  ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int END";

/// Marks the `standby.signal` of a demoted server, and the `restore_command` of a demoted Patroni cluster.
pub(super) const FENCE_MARK: &str = "# fenced by the mesh";

const STATE_SQL: &str = "SELECT json_build_object(
  'in_recovery', pg_is_in_recovery(),
  'system_identifier', (SELECT system_identifier::text FROM pg_control_system()),
  'timeline', $TIMELINE$,
  'received_timeline', greatest(
    (SELECT timeline_id FROM pg_control_checkpoint()),
    (SELECT min_recovery_end_timeline FROM pg_control_recovery()),
    (SELECT received_tli FROM pg_stat_wal_receiver),
    (SELECT max(('x' || left(name, 8))::bit(32)::int) FROM pg_ls_waldir() WHERE pg_is_in_recovery() AND name ~ '^[0-9A-F]{24}$')),
  'replay_lsn', CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() - '0/0'::pg_lsn END,
  'receive_lsn', CASE WHEN pg_is_in_recovery() THEN pg_last_wal_receive_lsn() - '0/0'::pg_lsn END,
  'flush_lsn', CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_flush_lsn() - '0/0'::pg_lsn END,
  'streaming', coalesce((SELECT status = 'streaming' FROM pg_stat_wal_receiver), false),
  'source', (SELECT sender_host || ':' || sender_port FROM pg_stat_wal_receiver),
  'replayed_ago_ms', CASE WHEN pg_is_in_recovery()
    THEN round(extract(epoch FROM clock_timestamp() - pg_last_xact_replay_timestamp()) * 1000) END,
  'replay_paused', CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END,
  'apply_delay_ms', CASE WHEN pg_is_in_recovery()
    THEN (SELECT setting::bigint FROM pg_settings WHERE name = 'recovery_min_apply_delay') ELSE 0 END,
  'read_only', current_setting('default_transaction_read_only')::bool,
  'has_fence_table', to_regclass('mesh.fence') IS NOT NULL,
  'has_fence_mark', strpos(concat(pg_read_file('standby.signal', 0, 256, true), current_setting('restore_command')), '$MARK$') > 0
    AND (NOT pg_is_in_recovery() OR current_setting('primary_conninfo') = ''),
  'retry_interval_ms', (SELECT setting::int FROM pg_settings WHERE name = 'wal_retrieve_retry_interval'),
  'now_ms', round(extract(epoch FROM clock_timestamp()) * 1000))";

/// Positions are bytes from the beginning of all WAL.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct ServerState {
    pub in_recovery: bool,
    pub system_identifier: String,
    /// The newest timeline that the server knows of.
    pub timeline: u32,
    /// The newest timeline from which the server has certainly received WAL. Without a WAL receiver, only the names of
    /// its segments show that (`findings/postgres-standby-timeline.sh`).
    pub received_timeline: u32,
    pub replay_lsn: Option<u64>,
    pub receive_lsn: Option<u64>,
    /// On a primary: the flushed position, which covers every acknowledged write.
    pub flush_lsn: Option<u64>,
    pub streaming: bool,
    pub source: Option<String>,
    /// The age of the last replayed commit. It depends on both servers' clocks.
    pub replayed_ago_ms: Option<i64>,
    pub replay_paused: bool,
    /// How long a replica waits before it replays a commit.
    pub apply_delay_ms: u64,
    /// Whether new transactions are read-only by default.
    pub read_only: bool,
    /// The table `mesh.fence` exists in this database.
    pub has_fence_table: bool,
    /// The `demote` fence is in effect, or will be after a restart.
    pub has_fence_mark: bool,
    pub retry_interval_ms: u32,
    pub now_ms: u64,
}

impl ServerState {
    pub(super) async fn read(session: &Session) -> Result<Self, ConnectError> {
        session.json(&STATE_SQL.replace("$TIMELINE$", TIMELINE_SQL).replace("$MARK$", FENCE_MARK)).await
    }

    /// A fenced former primary: in recovery, but not a replica.
    pub(super) const fn is_demoted(&self) -> bool {
        self.in_recovery && self.has_fence_mark
    }

    /// The end of the WAL that a server in recovery has.
    pub(super) fn position(&self) -> Option<u64> {
        self.receive_lsn.max(self.replay_lsn)
    }

    /// The replica's lag in milliseconds; `None` while it cannot be measured.
    pub(super) fn lag_ms(&self) -> Option<u64> {
        if !self.streaming {
            return None;
        }
        let (received, replayed) = (self.receive_lsn?, self.replay_lsn?);
        if replayed >= received {
            return Some(0);
        }
        // The primary's clock may be ahead of ours.
        self.replayed_ago_ms.map(|ago| u64::try_from(ago).unwrap_or(0))
    }

    pub(super) fn lag_bytes(&self) -> Option<u64> {
        if !self.streaming {
            return None;
        }
        Some(self.receive_lsn?.saturating_sub(self.replay_lsn?))
    }
}

/// Where a promoted server left the timeline that it had followed: it has everything before, and nothing after. `None`
/// for a replica, and for a server that was never promoted.
pub(super) async fn timeline_switch_point(session: &Session, state: &ServerState) -> Result<Option<u64>, ConnectError> {
    if state.in_recovery || state.timeline <= 1 {
        return Ok(None);
    }
    let file = format!("SELECT pg_read_file('pg_wal/{:08X}.history', 0, 65536, true)", state.timeline);
    let text = session.run(&file).await?.into_iter().flatten().next().unwrap_or_default();
    Ok(last_switch(&text))
}

/// A timeline history holds a line `<timeline> TAB <position> TAB <reason>` for each timeline that was left.
pub fn last_switch(history: &str) -> Option<u64> {
    let line = history.lines().rev().find(|line| !line.trim().is_empty() && !line.starts_with('#'))?;
    parse_lsn(line.split_whitespace().nth(1)?)
}

/// Parses `16/B374D848`.
pub(super) fn parse_lsn(text: &str) -> Option<u64> {
    let (high, low) = text.split_once('/')?;
    let high = u64::from(u32::from_str_radix(high, 16).ok()?);
    Some((high << 32) | u64::from(u32::from_str_radix(low, 16).ok()?))
}
