//! One call to a server. It has its own session, ends older sessions first, and checks its permission before every
//! change.

use std::time::{Duration, Instant};

use mesh_core::kinds::postgres::PostgresInstance;
use mesh_core::model::ids::Token;
use mesh_core::plan::job::{CallResult, Job};
use mesh_provider_api::permit;

use super::connect::{CALL_SESSION_PREFIX, ConnectError, Session, SessionPool, StatementError};
use super::fence_record::{self, FenceRecord, SQLSTATE_EXPIRED, SQLSTATE_SUPERSEDED};
use super::promotion_info::PromotionInfo;
use super::slots;
use super::state::ServerState;

/// A statement that reaches the server later than this after its session began does nothing.
const CALL_BUDGET: Duration = Duration::from_secs(2);
/// How many times to check whether a terminated session has ended.
pub(super) const TERMINATE_POLLS_MAX: u32 = 40;
pub(super) const TERMINATE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// SQLSTATE of a permanent refusal: the mesh's user lacks the privilege.
const INSUFFICIENT_PRIVILEGE: &str = "42501";

pub(super) struct Call {
    session: Session,
    pub token: Token,
    pub run: String,
    /// The call's deadline, by the server's clock.
    pub deadline_ms: u64,
    started_at: Instant,
    /// Whether this call has already changed something.
    applied: bool,
}

impl Call {
    /// Connects, and ends the sessions of older calls, which discards any statements that they still have in flight.
    pub(super) async fn begin(
        sessions: &SessionPool,
        instance: &PostgresInstance,
        job: &Job,
    ) -> Result<Self, CallResult> {
        let not_applied = |error: ConnectError| CallResult::NotApplied { reason: error.text() };
        let started_at = Instant::now();
        let session = sessions.call(instance, job.token).await.map_err(not_applied)?;
        let state = ServerState::read(&session).await.map_err(not_applied)?;
        let deadline_ms = state.now_ms.saturating_add(mesh_core::model::time::duration_millis(CALL_BUDGET));
        let (token, run) = (job.token, job.run.to_string());
        let mut call = Self { session, token, run, deadline_ms, started_at, applied: false };
        call.terminate_older_sessions().await?;
        Ok(call)
    }

    pub(super) async fn terminate_older_sessions(&mut self) -> Result<(), CallResult> {
        let (generation, intent) = (self.token.generation.0, self.token.intent.0);
        let numbers = format!("regexp_match(application_name, '^{CALL_SESSION_PREFIX} ([0-9]+)[.]([0-9]+)$')");
        let older = format!(
            "FROM pg_stat_activity, LATERAL {numbers} AS n WHERE usename = current_user AND pid <> pg_backend_pid() \
             AND (n[1]::bigint, n[2]::bigint) <= ({generation}, {intent})"
        );
        for _ in 0..TERMINATE_POLLS_MAX {
            let remaining = self.query(&format!("SELECT count(pg_terminate_backend(pid)) {older}")).await?;
            if remaining == "0" {
                return Ok(());
            }
            tokio::time::sleep(TERMINATE_POLL_INTERVAL).await;
        }
        Err(CallResult::NotApplied { reason: "the session of an older call did not terminate".to_owned() })
    }

    /// Runs a statement that makes no change that the mesh must account for, and returns its single value.
    pub(super) async fn query(&self, statement: &str) -> Result<String, CallResult> {
        match self.session.run(statement).await {
            Ok(rows) => Ok(rows.into_iter().flatten().next().unwrap_or_default()),
            Err(error) => Err(self.interrupted(error.text())),
        }
    }

    /// Runs a statement that changes something, and returns its single value.
    pub(super) async fn execute(&mut self, statement: &str) -> Result<String, CallResult> {
        if !permit::is_valid() {
            return Err(self.interrupted(permit::PermitExpired.to_string()));
        }
        if self.started_at.elapsed() > CALL_BUDGET {
            return Err(self.interrupted("its deadline passed before it was sent".to_owned()));
        }
        match self.session.run(statement).await {
            Ok(rows) => {
                self.applied = true;
                Ok(rows.into_iter().flatten().next().unwrap_or_default())
            }
            Err(StatementError::ConnectionLost(reason)) => Err(CallResult::Unknown { reason }),
            Err(StatementError::Refused { code, message }) => Err(self.refused(&code, message)),
        }
    }

    fn refused(&self, code: &str, message: String) -> CallResult {
        if self.applied {
            return CallResult::Unknown { reason: message };
        }
        match code {
            INSUFFICIENT_PRIVILEGE => {
                CallResult::Rejected { reason: format!("{message}: the mesh's user has to be a superuser") }
            }
            SQLSTATE_SUPERSEDED | SQLSTATE_EXPIRED => CallResult::NotApplied { reason: message },
            code => CallResult::NotApplied { reason: format!("{message} (SQLSTATE {code})") },
        }
    }

    /// The result of a call that stops early: unknown if it already changed something, otherwise not applied.
    fn interrupted(&self, reason: String) -> CallResult {
        if self.applied { CallResult::Unknown { reason } } else { CallResult::NotApplied { reason } }
    }

    pub(super) async fn state(&self) -> Result<ServerState, CallResult> {
        ServerState::read(&self.session).await.map_err(|error| self.interrupted(error.text()))
    }

    pub(super) async fn promotion_info(&self) -> Result<PromotionInfo, CallResult> {
        PromotionInfo::read(&self.session).await.map_err(|error| self.interrupted(error.text()))
    }

    pub(super) async fn fence_record(&self) -> Result<Option<FenceRecord>, CallResult> {
        let state = self.state().await?;
        fence_record::read(&self.session, &state).await.map_err(|error| self.interrupted(error.text()))
    }

    /// Restores the settings and limits that the fence recorded. Idempotent.
    pub(super) async fn unfence(&mut self) -> Result<(), CallResult> {
        let write_token = fence_record::write_token_sql(self.token, &self.run, self.deadline_ms);
        self.execute(&write_token).await?;
        let record = self.fence_record().await?;
        if let Some(statement) = record.as_ref().and_then(fence_record::restore_setting_sql) {
            self.execute(statement).await?;
        }
        // Reload even if the setting was already restored: the earlier attempt may have stopped before the reload.
        self.execute("SELECT pg_reload_conf()").await?;
        self.execute(&slots::drop_idle_sql(&format!("slot_name = '{}'", slots::REWIND))).await?;
        let unfence = fence_record::unfence_sql(self.token, self.deadline_ms);
        self.execute(&unfence).await?;
        Ok(())
    }
}
