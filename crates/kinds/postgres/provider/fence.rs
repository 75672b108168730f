//! The `connection-limit` fence: no database accepts a new session, new transactions are read-only, open sessions are terminated.
//!
//! It stops every role except superusers. It does not stop a superuser who starts a read-write transaction, a
//! background worker (a logical subscription, pg_cron), or a role with REPLICATION in a replication connection.
//!
//! Connection limits are catalog rows, so a session that is starting while they change can slip through and must be
//! found. Until it appears in pg_stat_activity it holds a virtual transaction in pg_locks. So locks are read first,
//! sessions second.

use mesh_core::kinds::postgres::PostgresInstance;
use mesh_core::model::ids::Token;
use mesh_core::model::problem::Problem;
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use serde::Deserialize;
use serde_json::json;

use super::call::{Call, TERMINATE_POLL_INTERVAL, TERMINATE_POLLS_MAX};
use super::connect::{ConnectError, Session, SessionPool, StatementError};
use super::fence_record::{self, FenceRecord, RecordedState};
use super::state::ServerState;
use super::{clients, format_lsn, slots};

/// Sessions that are being admitted at this moment.
const CONNECTING_SESSIONS_SQL: &str = "SELECT count(*) FROM pg_locks WHERE locktype = 'virtualxid' AND pid <> pg_backend_pid() \
                        AND pid NOT IN (SELECT pid FROM pg_stat_activity WHERE pid IS NOT NULL)";
/// SQLSTATE of a write in a transaction that is read-only.
const READ_ONLY: &str = "25006";

pub(super) struct FenceStatus {
    pub state: ServerState,
    pub record: Option<FenceRecord>,
    pub connecting: u64,
    pub sessions: SessionCounts,
    pub write_refused: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct SessionCounts {
    /// Sessions of roles that the fence stops.
    pub ordinary: u64,
    /// Superuser sessions that began before the fence ended all sessions.
    pub superuser_old: u64,
    /// Superuser sessions that began after the fence. They are read-only unless they override the default.
    pub superuser_new: u64,
    pub subscriptions: u64,
    pub prepared: u64,
}

fn session_counts_sql(ended_before: &str) -> String {
    let mesh_sessions = fence_record::mesh_sessions_sql();
    format!(
        "SELECT json_build_object(
  'ordinary', count(*) FILTER (WHERE NOT coalesce(r.rolsuper, false)),
  'superuser_old', count(*) FILTER (WHERE r.rolsuper AND a.backend_start < {ended_before}),
  'superuser_new', count(*) FILTER (WHERE r.rolsuper AND a.backend_start >= {ended_before}),
  'subscriptions', (SELECT count(*) FROM pg_subscription WHERE subenabled),
  'prepared', (SELECT count(*) FROM pg_prepared_xacts))
FROM pg_stat_activity a LEFT JOIN pg_roles r ON r.oid = a.usesysid
WHERE a.backend_type = 'client backend' AND a.pid <> pg_backend_pid() AND NOT {mesh_sessions}"
    )
}

pub(super) async fn read_status(session: &Session) -> Result<FenceStatus, ConnectError> {
    let connecting: u64 = session.json(CONNECTING_SESSIONS_SQL).await?;
    let ended_before = "coalesce((SELECT ended_before FROM mesh.fence), 'infinity')";
    let state = ServerState::read(session).await?;
    let record = fence_record::read(session, &state).await?;
    let sessions =
        session.json(&session_counts_sql(if state.has_fence_table { ended_before } else { "'infinity'" })).await?;
    let write_refused = state.has_fence_table && is_write_refused(session).await?;
    // Read the state last, so that its WAL position covers everything that the ended sessions wrote.
    let state = ServerState::read(session).await?;
    Ok(FenceStatus { state, record, connecting, sessions, write_refused })
}

/// Tries a write that matches no rows. A read-only server refuses it before looking for rows; otherwise it changes
/// nothing.
async fn is_write_refused(session: &Session) -> Result<bool, ConnectError> {
    match session.run("UPDATE mesh.fence SET intent = intent WHERE false").await {
        Err(StatementError::Refused { code, .. }) if code == READ_ONLY => Ok(true),
        Ok(_) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn observe(status: &FenceStatus, replica_ok: bool, token: Token) -> ResourceObservation {
    let FenceStatus { state, record, connecting, sessions, write_refused } = status;
    if state.in_recovery && replica_ok {
        let read_back = json!({ "in_recovery": true, "timeline": state.timeline, "provider_time_ms": state.now_ms });
        return ResourceObservation::Satisfied { read_back: read_back.to_string() };
    }
    if state.in_recovery {
        return ResourceObservation::blocked(Problem::new(
            "the server is a replica, not a primary: somebody made it one",
            "find out which server it replicates from",
        ));
    }
    let Some(record) = record else {
        return ResourceObservation::Ready {
            before: json!({ "state": "unfenced", "read_only": state.read_only }).to_string(),
        };
    };
    if record.token() > token {
        return ResourceObservation::Superseded { current: record.token().to_string() };
    }
    let is_fenced = record.state == RecordedState::Fenced && record.sealed && record.admitting == 0 && state.read_only;
    let is_drained = *connecting == 0 && sessions.ordinary == 0 && sessions.superuser_old == 0;
    let last_lsn = state
        .flush_lsn
        .filter(|_| is_fenced && is_drained && *write_refused && record.token().generation == token.generation);
    let Some(last_lsn) = last_lsn else {
        return ResourceObservation::Ready { before: record.describe() };
    };
    let output = StepOutput {
        timeline: Some(state.timeline),
        last_lsn: Some(last_lsn),
        unfenced_writers: sessions.subscriptions + sessions.superuser_new > 0,
        ..StepOutput::default()
    };
    let read_back = json!({
        "system_identifier": state.system_identifier,
        "last_lsn_text": format_lsn(last_lsn),
        "sessions": 0,
        "superuser_sessions": sessions.superuser_new,
        "prepared_transactions": sessions.prepared,
        "subscriptions_not_stopped": sessions.subscriptions,
        "provider_time_ms": state.now_ms,
    });
    ResourceObservation::Satisfied { read_back: mesh_providers::read_back::encode(&output, read_back) }
}

pub(super) async fn call(sessions: &SessionPool, instance: &PostgresInstance, job: &Job) -> Result<String, CallResult> {
    let mut call = Call::begin(sessions, instance, job).await?;
    let statement = fence_record::fence_sql(call.token, &call.run, call.deadline_ms);
    call.execute(&statement).await?;
    if instance.data_directory.is_some() {
        // Without the slot, the rejoin may need a base backup.
        drop(call.query(&slots::create_sql(slots::REWIND)).await);
    }
    call.execute(fence_record::SET_READ_ONLY_SQL).await?;
    call.execute("SELECT pg_reload_conf()").await?;
    let mesh_sessions = fence_record::mesh_sessions_sql();
    let others = format!(
        "FROM pg_stat_activity a WHERE a.backend_type = 'client backend' AND a.pid <> pg_backend_pid() AND NOT {mesh_sessions}"
    );
    // The list of clients is only information for people, so a failure to read it does not stop the fence.
    let clients = call.query(&clients::statement()).await.unwrap_or_default();
    let ended_before = call.query("SELECT extract(epoch FROM clock_timestamp())").await?;
    let mut terminated = call.execute(&format!("SELECT count(pg_terminate_backend(a.pid)) {others}")).await?;
    for _ in 0..TERMINATE_POLLS_MAX {
        let connecting = call.query(CONNECTING_SESSIONS_SQL).await?;
        let remaining =
            call.query(&format!("SELECT count(*) {others} AND a.backend_start < to_timestamp({ended_before})")).await?;
        if connecting == "0" && remaining == "0" {
            // A session that was still starting when the others were ended is visible by now.
            let late = call.execute(&terminate_ordinary_sql()).await?;
            if late == "0" {
                let seal = fence_record::seal_sql(call.token, &ended_before);
                call.execute(&seal).await?;
                return Ok(clients::reference(&terminated, &clients));
            }
            terminated = format!("{terminated}+{late}");
        }
        tokio::time::sleep(TERMINATE_POLL_INTERVAL).await;
    }
    Ok(clients::reference(&terminated, &clients))
}

fn terminate_ordinary_sql() -> String {
    let mesh_sessions = fence_record::mesh_sessions_sql();
    format!(
        "SELECT count(pg_terminate_backend(a.pid)) FROM pg_stat_activity a LEFT JOIN pg_roles r ON r.oid = a.usesysid \
         WHERE a.backend_type = 'client backend' AND a.pid <> pg_backend_pid() AND NOT coalesce(r.rolsuper, false) \
         AND NOT {mesh_sessions}"
    )
}
