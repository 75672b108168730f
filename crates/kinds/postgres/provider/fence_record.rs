//! The fence record of a server: the table `mesh.fence`, with one row.
//!
//! The row holds the token of the newest mutation, so that older mutations are refused. It also holds the values that a
//! fence replaced, so that an unfence restores them exactly, on this server or, after a promotion, on the replica that
//! received the row.

use mesh_core::model::ids::{Generation, IntentSeq, Token};
use serde::Deserialize;
use serde_json::json;

use super::connect::{ConnectError, OBSERVER_SESSION_NAME, Session};
use super::state::ServerState;

/// SQLSTATE of a mutation that came after a newer one.
pub(super) const SQLSTATE_SUPERSEDED: &str = "ME001";
/// SQLSTATE of a mutation that arrived after its deadline.
pub(super) const SQLSTATE_EXPIRED: &str = "ME002";

/// The value that ALTER SYSTEM has set, if any.
const CURRENT_READ_ONLY_SQL: &str = "(SELECT setting FROM pg_file_settings WHERE name = 'default_transaction_read_only' \
                    AND sourcefile LIKE '%postgresql.auto.conf' ORDER BY seqno DESC LIMIT 1)";
/// Databases that allow connections; PostgreSQL marks a half-dropped one with -2.
pub(super) const DATABASES_SQL: &str = "FROM pg_database WHERE datallowconn AND datconnlimit > -2";

const CREATE_TABLE_SQL: &str = "CREATE SCHEMA IF NOT EXISTS mesh;
CREATE TABLE IF NOT EXISTS mesh.fence (
  one boolean PRIMARY KEY DEFAULT true CHECK (one),
  state text NOT NULL CHECK (state IN ('unfenced', 'fenced')),
  generation bigint NOT NULL,
  intent bigint NOT NULL,
  run text NOT NULL,
  sealed boolean NOT NULL DEFAULT false,
  ended_before timestamptz,
  limits jsonb NOT NULL DEFAULT '{}',
  read_only text);
LOCK TABLE mesh.fence IN EXCLUSIVE MODE;";

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct FenceRecord {
    pub state: RecordedState,
    pub generation: u64,
    pub intent: u64,
    /// The fence left no session, and a later commit is on disk.
    pub sealed: bool,
    /// What ALTER SYSTEM had set before the fence.
    pub read_only: Option<String>,
    /// The value that ALTER SYSTEM has set now, on this server.
    pub current_read_only: Option<String>,
    /// Databases whose limit is not 0.
    pub admitting: u64,
    /// Databases whose limit is not what it was before the fence.
    pub differing: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum RecordedState {
    Unfenced,
    Fenced,
}

impl FenceRecord {
    pub(super) fn token(&self) -> Token {
        Token { generation: Generation(self.generation), intent: IntentSeq(self.intent) }
    }

    /// Is the default of new transactions on this server what it was before the fence?
    pub(super) fn is_setting_restored(&self) -> bool {
        is_on(self.current_read_only.as_deref()) == is_on(self.read_only.as_deref())
    }

    pub(super) fn describe(&self) -> String {
        json!({
            "state": if self.state == RecordedState::Unfenced { "unfenced" } else { "fenced" },
            "token": self.token().to_string(),
            "databases_admitting": self.admitting,
            "default_transaction_read_only": self.current_read_only,
        })
        .to_string()
    }
}

pub(super) fn is_on(setting: Option<&str>) -> bool {
    setting.is_some_and(|value| matches!(value.to_ascii_lowercase().as_str(), "on" | "true" | "yes" | "1"))
}

/// Returns `None` if the mesh never changed anything on this server.
pub(super) async fn read(session: &Session, state: &ServerState) -> Result<Option<FenceRecord>, ConnectError> {
    if !state.has_fence_table {
        return Ok(None);
    }
    let statement = format!(
        "SELECT coalesce((SELECT json_build_object('state', state, 'generation', generation, 'intent', intent, \
         'sealed', sealed, 'read_only', read_only, 'current_read_only', {CURRENT_READ_ONLY_SQL}, \
         'admitting', (SELECT count(*) {DATABASES_SQL} AND datconnlimit <> 0), \
         'differing', (SELECT count(*) FROM pg_database d, jsonb_each_text(limits) l \
         WHERE d.datname = l.key AND d.datconnlimit <> l.value::int)) FROM mesh.fence), 'null'::json)"
    );
    session.json(&statement).await
}

/// The SQL that begins every change. It refuses a change that is late or has an older token.
fn guard_sql(token: Token, deadline_ms: u64) -> String {
    let (generation, intent) = (token.generation.0, token.intent.0);
    format!(
        "IF clock_timestamp() > to_timestamp({deadline_ms} / 1000.0) THEN
    RAISE EXCEPTION 'it came too late' USING ERRCODE = '{SQLSTATE_EXPIRED}';
  END IF;
  SELECT * INTO was FROM mesh.fence;
  known := FOUND;
  IF known AND (was.generation, was.intent) > ({generation}, {intent}) THEN
    RAISE EXCEPTION 'generation % intent % was here', was.generation, was.intent USING ERRCODE = '{SQLSTATE_SUPERSEDED}';
  END IF;"
    )
}

/// One transaction that records the current settings and blocks new sessions to every database.
pub(super) fn fence_sql(token: Token, run: &str, deadline_ms: u64) -> String {
    let (generation, intent) = (token.generation.0, token.intent.0);
    let guard = guard_sql(token, deadline_ms);
    format!(
        "BEGIN READ WRITE;
{CREATE_TABLE_SQL}
DO $mesh$ DECLARE was mesh.fence%ROWTYPE; known boolean; present jsonb; db name;
BEGIN
  {guard}
  SELECT coalesce(jsonb_object_agg(datname, datconnlimit), '{{}}') INTO present {DATABASES_SQL};
  IF known AND was.state = 'fenced' THEN
    UPDATE mesh.fence SET generation = {generation}, intent = {intent}, run = '{run}', sealed = false,
      ended_before = NULL, limits = present || was.limits;
  ELSE
    DELETE FROM mesh.fence;
    INSERT INTO mesh.fence (state, generation, intent, run, limits, read_only)
      VALUES ('fenced', {generation}, {intent}, '{run}', present, {CURRENT_READ_ONLY_SQL});
  END IF;
  FOR db IN SELECT datname {DATABASES_SQL} AND datconnlimit <> 0 LOOP
    EXECUTE format('ALTER DATABASE %I CONNECTION LIMIT 0', db);
  END LOOP;
END $mesh$;
COMMIT"
    )
}

/// Records that every session that could write had ended by the server's time `ended_before`. This commit reaches the
/// disk after all of theirs.
pub(super) fn seal_sql(token: Token, ended_before: &str) -> String {
    let (generation, intent) = (token.generation.0, token.intent.0);
    format!(
        "BEGIN READ WRITE; UPDATE mesh.fence SET sealed = true, ended_before = to_timestamp({ended_before}) \
         WHERE state = 'fenced' AND generation = {generation} AND intent = {intent}; COMMIT"
    )
}

/// Writes the token, so that nothing older is accepted from here on.
pub(super) fn write_token_sql(token: Token, run: &str, deadline_ms: u64) -> String {
    let (generation, intent) = (token.generation.0, token.intent.0);
    let guard = guard_sql(token, deadline_ms);
    format!(
        "BEGIN READ WRITE;
{CREATE_TABLE_SQL}
DO $mesh$ DECLARE was mesh.fence%ROWTYPE; known boolean;
BEGIN
  {guard}
  IF known THEN
    UPDATE mesh.fence SET generation = {generation}, intent = {intent}, run = '{run}', sealed = false;
  ELSE
    INSERT INTO mesh.fence (state, generation, intent, run) VALUES ('unfenced', {generation}, {intent}, '{run}');
  END IF;
END $mesh$;
COMMIT"
    )
}

/// One transaction that restores every database's former connection limit.
pub(super) fn unfence_sql(token: Token, deadline_ms: u64) -> String {
    let guard = guard_sql(token, deadline_ms);
    format!(
        "BEGIN READ WRITE;
LOCK TABLE mesh.fence IN EXCLUSIVE MODE;
DO $mesh$ DECLARE was mesh.fence%ROWTYPE; known boolean; db name; former int;
BEGIN
  {guard}
  IF was.state = 'fenced' THEN
    FOR db, former IN SELECT d.datname, l.value::int FROM pg_database d, jsonb_each_text(was.limits) l
      WHERE d.datname = l.key AND d.datconnlimit <> l.value::int LOOP
      EXECUTE format('ALTER DATABASE %I CONNECTION LIMIT %s', db, former);
    END LOOP;
    UPDATE mesh.fence SET state = 'unfenced';
  END IF;
END $mesh$;
COMMIT"
    )
}

/// The ALTER SYSTEM statement that restores the value from before the fence; `None` if it is already restored.
pub(super) fn restore_setting_sql(record: &FenceRecord) -> Option<&'static str> {
    if record.is_setting_restored() {
        return None;
    }
    Some(match record.read_only.as_deref() {
        None => "ALTER SYSTEM RESET default_transaction_read_only",
        former if is_on(former) => SET_READ_ONLY_SQL,
        Some(_) => "ALTER SYSTEM SET default_transaction_read_only = off",
    })
}

pub(super) const SET_READ_ONLY_SQL: &str = "ALTER SYSTEM SET default_transaction_read_only = on";

/// The SQL condition for the mesh's own sessions: those with its user and one of its application names.
pub(super) fn mesh_sessions_sql() -> String {
    format!(
        "(a.usename = current_user AND (a.application_name = '{OBSERVER_SESSION_NAME}' OR a.application_name LIKE 'mesh-call %'))"
    )
}
