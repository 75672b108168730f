//! Pauses, repoints and resumes a PgBouncer (PgBouncer, "Process controlling commands").
//!
//! The pause is global: after `PAUSE db`, one new client makes the pool fail for `server_login_retry`. It outlasts the
//! admin connection, and PgBouncer forgets it in a restart, so it is never a fence. Each command gets a new connection,
//! since a PAUSE is answered only when the last transaction has ended.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use mesh_core::kinds::postgres::{PgBouncer, PoolAction};
use mesh_core::model::problem::Problem;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation, WARNINGS};
use mesh_provider_api::permit;
use mesh_providers::kind::{blocked, pending, ready, satisfied};
use rustix::fs::{Access, access};
use serde_json::json;

use super::PostgresProvider;
use super::connect::{ConnectError, OBSERVER_SESSION_NAME, Session, StatementError};
use super::demote::not_applied;
use super::host::files;
use super::tasks::TaskProgress;

mod ini;

/// PgBouncer has one SQLSTATE for all errors, and before 1.19 no other way to show a global pause.
const ALREADY_PAUSED: &str = "already suspended/paused";
const NOT_PAUSED: &str = "not paused";

type Row = BTreeMap<String, String>;

impl PostgresProvider {
    pub(super) async fn observe_pool(
        &self,
        job: &Job,
        pool: &PgBouncer,
        action: &PoolAction,
        accepted: bool,
    ) -> Result<ResourceObservation, ConnectError> {
        match self.tasks.progress(job) {
            Some(TaskProgress::Running) => return Ok(pending("open transactions are ending")),
            Some(TaskProgress::Finished(read_back)) => return Ok(satisfied(&read_back)),
            Some(TaskProgress::Failed(_)) | None => {}
        }
        let console = self.sessions.open(&pool.console()).await?;
        let entries = entries(&console, pool).await?;
        Ok(match action {
            PoolAction::Check { .. } if is_globally_paused(&console).await => {
                blocked(Problem::new("somebody has paused PgBouncer", "RESUME"))
            }
            PoolAction::Check { host, port } => {
                match check(&console.table("SHOW CONFIG").await?, &entries, pool, host, *port) {
                    Ok(()) => {
                        self.observe_file(pool, host, *port, satisfied(&json!({ "server": format!("{host}:{port}") })))
                            .await
                    }
                    Err(problem) => blocked(problem),
                }
            }
            PoolAction::Pause => ready(&json!({}), false),
            PoolAction::Repoint { host, port, .. } => {
                // An interrupted call may have changed the file without a reload.
                let is_saved = self
                    .pool_file(pool)
                    .await
                    .map_or(true, |old| ini::repoint(&old, &pool.databases, host, *port) == Ok(old));
                match is_saved && misdirected(&entries, pool, host, *port).is_none() {
                    true => satisfied(&json!({ "server": format!("{host}:{port}") })),
                    false => self.observe_file(pool, host, *port, ready(&json!({}), false)).await,
                }
            }
            PoolAction::Resume if accepted && !entries.iter().any(is_paused) => satisfied(&json!({ "paused": false })),
            PoolAction::Resume => ready(&json!({}), false),
        })
    }

    /// Returns `success` if this agent can point the pool's file at the server.
    async fn observe_file(
        &self,
        pool: &PgBouncer,
        host: &str,
        port: u16,
        success: ResourceObservation,
    ) -> ResourceObservation {
        match self.pool_file(pool).await {
            Ok(text) => ini::repoint(&text, &pool.databases, host, port)
                .map_or_else(|reason| blocked(format!("{}: {reason}", pool.config_file)), |_| success),
            Err(reason) => ResourceObservation::OtherHost { reason },
        }
    }

    /// The content of the pool's file, if this agent may rewrite it.
    async fn pool_file(&self, pool: &PgBouncer) -> Result<String, String> {
        let path = Path::new(&pool.config_file);
        // Two pools of a region usually have the same path.
        if !self.config.pgbouncer_files.iter().any(|listed| listed == path)
            || self.check_local(&pool.host).await.is_err()
        {
            return Err(format!(
                "an agent on {} needs {} in pgbouncer_files of its [postgresql]",
                pool.host, pool.config_file
            ));
        }
        let directory = path.parent().unwrap_or(path);
        access(directory, Access::WRITE_OK).map_err(|error| files::describe(directory, &error.into()))?;
        std::fs::read_to_string(path).map_err(|error| files::describe(path, &error))
    }

    pub(super) async fn call_pool(
        &self,
        job: &Job,
        pool: &PgBouncer,
        action: &PoolAction,
    ) -> Result<String, CallResult> {
        let console = self.sessions.connect(&pool.console(), OBSERVER_SESSION_NAME).await.map_err(not_applied)?;
        if !permit::is_valid() {
            return Err(not_applied(permit::PermitExpired.to_string()));
        }
        let unknown = |reason: String| CallResult::Unknown { reason };
        match action {
            PoolAction::Check { .. } => return Err(mesh_providers::kind::no_call(job)),
            PoolAction::Pause => self.tasks.spawn(job, pause(console, pool.drain_timeout)),
            PoolAction::Repoint { host, port, kill } => {
                let old = self.pool_file(pool).await.map_err(not_applied)?;
                let new = ini::repoint(&old, &pool.databases, host, *port).map_err(not_applied)?;
                files::replace(Path::new(&pool.config_file), new).map_err(unknown)?;
                for database in pool.databases.iter().filter(|_| *kill) {
                    console.value(&format!("KILL \"{database}\"")).await.map_err(|error| unknown(error.text()))?;
                }
                console.value("RELOAD").await.map_err(|error| unknown(error.text()))?;
            }
            PoolAction::Resume => resume(&console, pool).await.map_err(|error| unknown(error.text()))?,
        }
        Ok("sent".to_owned())
    }
}

/// Returns the read-back when no transaction is open, or after the timeout. The fence then ends the others.
async fn pause(console: Session, drain_timeout: Duration) -> Result<serde_json::Value, String> {
    const POLL_INTERVAL: Duration = Duration::from_millis(10);
    /// Even without a wait, the command must be sent.
    const TIMEOUT_MIN: Duration = Duration::from_millis(100);
    let drain = async {
        command(&console, "PAUSE", ALREADY_PAUSED).await?;
        // Only the first PAUSE waits. It closes each server connection after its transaction.
        while !console.table("SHOW SERVERS").await?.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(json!({ "drained": true }))
    };
    let warning = Problem::new(
        format!("transactions were still open after {drain_timeout:?}, and the fence ends them"),
        "raise `drain-timeout` to wait longer",
    );
    let result = tokio::time::timeout(drain_timeout.max(TIMEOUT_MIN), drain).await;
    result.unwrap_or_else(|_| Ok(json!({ "drained": false, WARNINGS: [warning] })))
}

/// Each RESUME undoes only its own kind of pause, and KILL pauses one database.
async fn resume(console: &Session, pool: &PgBouncer) -> Result<(), ConnectError> {
    command(console, "RESUME", NOT_PAUSED).await?;
    for entry in entries(console, pool).await? {
        if is_paused(&entry) {
            command(console, &format!("RESUME \"{}\"", cell(&entry, "name")), NOT_PAUSED).await?;
        }
    }
    Ok(())
}

/// `no_op`: part of the error with which PgBouncer reports that it has the desired state already.
async fn command(console: &Session, command: &str, no_op: &str) -> Result<(), ConnectError> {
    match console.run(command).await {
        Err(StatementError::Refused { message, .. }) if message.contains(no_op) => Ok(()),
        result => Ok(result.map(drop)?),
    }
}

/// Releases before 1.19 do not show it.
async fn is_globally_paused(console: &Session) -> bool {
    let state = console.table("SHOW STATE").await.unwrap_or_default();
    state.iter().any(|row| (cell(row, "key"), cell(row, "value")) == ("paused", "yes"))
}

async fn entries(console: &Session, pool: &PgBouncer) -> Result<Vec<Row>, ConnectError> {
    let mut entries = console.table("SHOW DATABASES").await?;
    entries.retain(|entry| pool.databases.iter().any(|name| name == cell(entry, "name")));
    Ok(entries)
}

fn check(config: &[Row], entries: &[Row], pool: &PgBouncer, host: &str, port: u16) -> Result<(), Problem> {
    let setting = |key| config.iter().find(|row| cell(row, "key") == key).map_or("", |row| cell(row, "value"));
    if let Some(name) = misdirected(entries, pool, host, port) {
        let hint = format!("set `{name} = host={host} port={port}` in {}, then RELOAD", pool.config_file);
        return Err(Problem::new(format!("PgBouncer's database {name} does not lead to the writer"), hint));
    }
    if !setting("admin_users").split([',', ' ']).any(|user| user == pool.user) {
        return Err(Problem::new(format!("{} may not pause PgBouncer", pool.user), "add it to admin_users"));
    }
    if setting("server_login_retry").parse() != Ok(0.0) {
        return Err(Problem::new(
            "a pause that interrupts a login would fail PgBouncer's clients",
            "set server_login_retry = 0",
        ));
    }
    let modes = entries.iter().map(|entry| entry.get("pool_mode").map_or(setting("pool_mode"), String::as_str));
    if modes.into_iter().any(|mode| mode == "session") {
        return Err(Problem::new(
            "in session mode, a pause waits until every client disconnects",
            "set pool_mode = transaction",
        ));
    }
    if setting("so_reuseport") == "1" {
        return Err(Problem::new(
            "with so_reuseport, a command may reach another process",
            "give each process its own address",
        ));
    }
    match entries.iter().find(|entry| is_paused(entry)).map(|entry| cell(entry, "name")) {
        Some(name) => {
            Err(Problem::new(format!("somebody has paused PgBouncer's database {name}"), format!("RESUME {name}")))
        }
        None => Ok(()),
    }
}

/// A database of the manifest that is missing, or that leads to another server.
fn misdirected<'p>(entries: &[Row], pool: &'p PgBouncer, host: &str, port: u16) -> Option<&'p String> {
    let is_at_server = |entry: &&Row| cell(entry, "host") == host && cell(entry, "port").parse() == Ok(port);
    pool.databases.iter().find(|name| !entries.iter().filter(is_at_server).any(|entry| cell(entry, "name") == *name))
}

fn is_paused(entry: &Row) -> bool {
    cell(entry, "paused") == "1"
}

fn cell<'r>(row: &'r Row, column: &str) -> &'r str {
    row.get(column).map_or("", String::as_str)
}
