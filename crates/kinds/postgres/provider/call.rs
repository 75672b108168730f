//! One call to a server. It has its own session, ends older sessions first, and checks its permission before every
//! change.

use std::time::{Duration, Instant};

use mesh_core::kinds::postgres::PostgresInstance;
use mesh_core::model::ids::Token;
use mesh_core::plan::job::{CallResult, Job};
use mesh_provider_api::permit;

use super::connect::{CALLING, ConnectError, Session, Sessions, StatementError};
use super::notes::{self, LATE, NEWER, Notes};
use super::state::State;

/// A statement that reaches the server later than this after its session began does nothing.
const CALL_BUDGET: Duration = Duration::from_secs(2);
/// How many times to check whether a terminated session has ended.
pub(super) const END_TRIES: u32 = 40;
pub(super) const END_EVERY: Duration = Duration::from_millis(5);

/// SQLSTATE of a permanent refusal: the mesh's user lacks the privilege.
const NOT_PERMITTED: &str = "42501";

pub(super) struct Call {
    session: Session,
    pub token: Token,
    pub run: String,
    /// The call's deadline, by the server's clock.
    pub deadline_ms: u64,
    began: Instant,
    /// Whether this call has already changed something.
    applied: bool,
}

impl Call {
    /// Connects, and ends the sessions of older calls, which discards any statements that they still have in flight.
    pub(super) async fn begin(sessions: &Sessions, at: &PostgresInstance, job: &Job) -> Result<Self, CallResult> {
        let nothing = |error: ConnectError| CallResult::NotApplied { reason: error.text() };
        let began = Instant::now();
        let session = sessions.call(at, job.token).await.map_err(nothing)?;
        let state = State::read(&session).await.map_err(nothing)?;
        let deadline_ms = state.now_ms.saturating_add(mesh_core::model::time::duration_millis(CALL_BUDGET));
        let (token, run) = (job.token, job.run.to_string());
        let mut call = Self { session, token, run, deadline_ms, began, applied: false };
        call.end_older().await?;
        Ok(call)
    }

    async fn end_older(&mut self) -> Result<(), CallResult> {
        let (generation, intent) = (self.token.generation.0, self.token.intent.0);
        let numbers = format!("regexp_match(application_name, '^{CALLING} ([0-9]+)[.]([0-9]+)$')");
        let older = format!(
            "FROM pg_stat_activity, LATERAL {numbers} AS n WHERE usename = current_user AND pid <> pg_backend_pid() \
             AND (n[1]::bigint, n[2]::bigint) <= ({generation}, {intent})"
        );
        for _ in 0..END_TRIES {
            let left = self.ask(&format!("SELECT count(pg_terminate_backend(pid)) {older}")).await?;
            if left == "0" {
                return Ok(());
            }
            tokio::time::sleep(END_EVERY).await;
        }
        Err(CallResult::NotApplied { reason: "the session of an older call does not end".to_owned() })
    }

    /// Runs a statement that makes no change that the mesh must account for, and returns its single value.
    pub(super) async fn ask(&self, statement: &str) -> Result<String, CallResult> {
        match self.session.run(statement).await {
            Ok(rows) => Ok(rows.into_iter().flatten().next().unwrap_or_default()),
            Err(error) => Err(self.ended(error.text())),
        }
    }

    /// Runs a statement that changes something, and returns its single value.
    pub(super) async fn change(&mut self, statement: &str) -> Result<String, CallResult> {
        if !permit::holds() {
            return Err(self.ended(permit::PermissionEnded.to_string()));
        }
        if self.began.elapsed() > CALL_BUDGET {
            return Err(self.ended("its deadline passed before it was sent".to_owned()));
        }
        match self.session.run(statement).await {
            Ok(rows) => {
                self.applied = true;
                Ok(rows.into_iter().flatten().next().unwrap_or_default())
            }
            Err(StatementError::Lost(reason)) => Err(CallResult::Unknown { reason }),
            Err(StatementError::Refused { code, message }) => Err(self.refused(&code, message)),
        }
    }

    fn refused(&self, code: &str, message: String) -> CallResult {
        if self.applied {
            return CallResult::Unknown { reason: message };
        }
        match code {
            NOT_PERMITTED => {
                CallResult::Rejected { reason: format!("{message}: the mesh's user has to be a superuser") }
            }
            NEWER | LATE => CallResult::NotApplied { reason: message },
            code => CallResult::NotApplied { reason: format!("{message} (SQLSTATE {code})") },
        }
    }

    /// The result of a call that stops early: unknown if it already changed something, otherwise not applied.
    fn ended(&self, reason: String) -> CallResult {
        if self.applied { CallResult::Unknown { reason } } else { CallResult::NotApplied { reason } }
    }

    pub(super) async fn state(&self) -> Result<State, CallResult> {
        State::read(&self.session).await.map_err(|error| self.ended(error.text()))
    }

    pub(super) async fn notes(&self) -> Result<Option<Notes>, CallResult> {
        let state = self.state().await?;
        notes::read(&self.session, &state).await.map_err(|error| self.ended(error.text()))
    }

    /// Puts the server's settings and limits back to what the fence noted. Repeats safely.
    pub(super) async fn open(&mut self) -> Result<(), CallResult> {
        let mark = notes::mark(self.token, &self.run, self.deadline_ms);
        self.change(&mark).await?;
        let noted = self.notes().await?;
        if let Some(statement) = noted.as_ref().and_then(notes::restore_setting) {
            self.change(statement).await?;
        }
        // Reload even if the setting was already restored: the earlier attempt may have stopped before the reload.
        self.change("SELECT pg_reload_conf()").await?;
        let open = notes::open(self.token, self.deadline_ms);
        self.change(&open).await?;
        Ok(())
    }
}
