//! Managed synchronous replication: the commits of the primary wait for exactly one named standby.
//!
//! `SHOW` proves nothing, since the checkpointer and each WAL sender reload the setting on their own. The proof has three
//! parts, in this order: a commit is seen waiting, no other sender can confirm, and the standby has all WAL up to then.

use std::time::Duration;

use mesh_core::controller::drift::READ_TIMEOUT;
use mesh_core::health::signal::FenceState;
use mesh_core::kinds::postgres::PostgresInstance;
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_providers::kind::{blocked, pending, ready, satisfied};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::call::Call;
use super::connect::{ConnectError, OBSERVER_SESSION_NAME, Session, SessionPool, literal};
use super::state::ServerState;
use super::synchronous::{MANAGED_PREFIX, SUSPENDED};
use super::tasks::TaskProgress;
use super::{PostgresProvider, fence_record, format_lsn};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A standby that confirms nothing new in this many polls is stalled. They take longer than any round trip.
const STALL_POLLS: u32 = 10;
/// A commit waits only if its transaction has written WAL. This one holds no lock meanwhile.
const PROBE_SQL: &str = "SET synchronous_commit = on; SELECT pg_logical_emit_message(true, 'mesh', '')";
/// Probes follow each other at once, because the wait for a nearby standby is short. They pause after this many.
const PROBES_IN_A_ROW: u32 = 20;
const NOT_PROVEN: &str = "a probe commit has not confirmed the new setting. A checkpoint or the standby may delay it";

/// The mesh's own sessions override `synchronous_commit`, so the server's value is read from its files.
const QUORUM_SQL: &str = "SELECT json_build_object(
  'setting', current_setting('synchronous_standby_names'),
  'flushed', pg_current_wal_flush_lsn() - '0/0'::pg_lsn,
  'senders', (SELECT coalesce(json_agg(json_build_object('name', lower(r.application_name),
      'is_physical', a.datid IS NULL, 'may_confirm', sync_priority > 0, 'flushed', flush_lsn - '0/0'::pg_lsn)), '[]')
    FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid)),
  'lowered_for', (SELECT min(scope) FROM (
      (SELECT 'the server' AS scope, setting FROM pg_file_settings WHERE lower(name) = 'synchronous_commit'
        ORDER BY seqno DESC LIMIT 1)
      UNION ALL SELECT coalesce('role ' || rolname, 'database ' || datname, 'all roles'), split_part(entry, '=', 2)
        FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase,
          unnest(setconfig) entry
        WHERE entry ILIKE 'synchronous_commit=%' AND rolname IS DISTINCT FROM current_user) AS settings
    WHERE lower(setting) NOT IN ('on', 'remote_apply', 'true', 'yes', '1')))";
const IS_NAMED_SQL: &str = "SELECT to_json(current_setting('synchronous_standby_names') = '' AND EXISTS (
  SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming' AND strpos(conninfo || ' ', ' application_name=$NAME$ ') > 0))";

#[derive(Deserialize)]
struct Quorum {
    setting: String,
    flushed: u64,
    senders: Vec<Sender>,
    /// The server, a role or a database whose commits do not wait for a flush on the standby.
    lowered_for: Option<String>,
}

#[derive(Deserialize)]
struct Sender {
    name: String,
    is_physical: bool,
    may_confirm: bool,
    flushed: Option<u64>,
}

impl PostgresProvider {
    pub(super) async fn observe_standby_name(
        &self,
        job: &Job,
        instance: &PostgresInstance,
    ) -> Result<ResourceObservation, ConnectError> {
        let session = self.sessions.open(instance).await?;
        let (state, name) = (ServerState::read(&session).await?, standby_name(&job.region));
        Ok(if !state.in_recovery || state.is_demoted() {
            blocked("the server is not a replica: run `meshctl service reprotect`")
        } else if session.json::<bool>(&IS_NAMED_SQL.replace("$NAME$", &name)).await? {
            satisfied(&json!({ "application_name": name }))
        } else if state.streaming {
            ready(&json!({}), false)
        } else {
            pending("the standby does not stream")
        })
    }

    /// A late call does no harm: the name never changes, and only a replica accepts it.
    pub(super) async fn name_standby(&self, job: &Job, instance: &PostgresInstance) -> Result<String, CallResult> {
        let mut call = Call::begin(&self.sessions, instance, job).await?;
        let conninfo = call.query("SELECT current_setting('primary_conninfo') WHERE pg_is_in_recovery()").await?;
        if conninfo.is_empty() {
            return Err(CallResult::Rejected { reason: "the server is not a streaming replica".to_owned() });
        }
        let name = standby_name(&job.region);
        // The connection string may contain a password.
        call.query(
            "SET log_statement = none; SET log_min_duration_statement = -1; SET log_min_error_statement = panic",
        )
        .await?;
        call.execute(&format!("ALTER SYSTEM SET primary_conninfo = {}", literal(&with_name(&conninfo, &name)))).await?;
        // A value from its time as the primary would delay the first commit after a promotion.
        call.execute("ALTER SYSTEM SET synchronous_standby_names = ''").await?;
        call.execute("SELECT pg_reload_conf()").await?;
        Ok(name)
    }

    /// Every intent makes its call even if the setting is right, since only its token stops older calls.
    pub(super) async fn observe_quorum(
        &self,
        job: &Job,
        instance: &PostgresInstance,
        standby: Option<&RegionId>,
        peers: &[PostgresInstance],
    ) -> Result<ResourceObservation, ConnectError> {
        match self.tasks.progress(job) {
            Some(TaskProgress::Running) => return Ok(pending(NOT_PROVEN)),
            Some(TaskProgress::Finished(read_back)) => return Ok(satisfied(&read_back)),
            Some(TaskProgress::Failed(reason)) => return Ok(blocked(reason)),
            None => {}
        }
        let session = self.sessions.open(instance).await?;
        let state = ServerState::read(&session).await?;
        if state.in_recovery {
            return Ok(blocked("the server is not a primary"));
        }
        if let Some(newer) = fence_record::read(&session, &state).await?.filter(|record| record.token() > job.token) {
            return Ok(ResourceObservation::Superseded { current: newer.token().to_string() });
        }
        // The waiting commits may be all that prevents two writers, and a promoted standby may have no agent to report it.
        let fences = futures::future::join_all(peers.iter().map(|peer| self.read_fence(peer, READ_TIMEOUT))).await;
        if let Some((peer, _)) =
            peers.iter().zip(fences).find(|(_, fence)| fence.as_ref().is_ok_and(|it| *it != FenceState::Fenced))
        {
            return Ok(blocked(format!("somebody has promoted {}: stop it, or fail over to it", peer.address())));
        }
        let quorum: Quorum = session.json(QUORUM_SQL).await?;
        if let Some(problem) = standby.and_then(|region| quorum.problem(region)) {
            return Ok(blocked(problem));
        }
        Ok(match standby.is_none_or(|region| quorum.senders.iter().any(|sender| sender.name == standby_name(region))) {
            true => ready(&json!({ "synchronous_standby_names": quorum.setting }), false),
            false => pending("the standby does not stream directly from this server"),
        })
    }

    pub(super) async fn set_quorum(
        &self,
        job: &Job,
        instance: &PostgresInstance,
        standby: Option<(RegionId, PostgresInstance)>,
    ) -> Result<String, CallResult> {
        let setting = standby.as_ref().map(|(region, _)| setting_for(region)).unwrap_or_default();
        let mut call = Call::begin(&self.sessions, instance, job).await?;
        let write_token = fence_record::write_token_sql(call.token, &call.run, call.deadline_ms);
        call.execute(&write_token).await?;
        // ALTER SYSTEM cannot check the token, and an older call may have passed its check since this one began.
        call.terminate_older_sessions().await?;
        call.execute(&format!("SET {SUSPENDED} = ''")).await?;
        call.execute(&format!("ALTER SYSTEM RESET {SUSPENDED}")).await?;
        call.execute(&format!("ALTER SYSTEM SET synchronous_standby_names = {}", literal(&setting))).await?;
        call.execute("SELECT pg_reload_conf()").await?;
        let (proof, time_left) = (prove(self.sessions.clone(), instance.clone(), standby), job.time_left);
        self.tasks
            .spawn(job, async move { timeout(time_left, proof).await.unwrap_or_else(|_| Err(NOT_PROVEN.to_owned())) });
        Ok("reloaded".to_owned())
    }

    /// With `standby`, the state is open if a commit can succeed without its confirmation.
    /// With `None`, the state is partial if commits are blocked.
    pub(super) async fn read_quorum(
        &self,
        instance: &PostgresInstance,
        standby: Option<&RegionId>,
    ) -> Result<FenceState, String> {
        let read = async { read_state(&*self.sessions.open_detached(instance).await?, standby).await };
        let Ok(state) = timeout(READ_TIMEOUT, read).await else {
            self.sessions.evict(instance);
            return Err(format!("{} does not answer", instance.address()));
        };
        state.map_err(ConnectError::text)
    }
}

impl Quorum {
    fn problem(&self, region: &RegionId) -> Option<String> {
        let name = standby_name(region);
        let named: Vec<&Sender> = self.senders.iter().filter(|sender| sender.name == name).collect();
        if named.len() > 1 || named.iter().any(|sender| !sender.is_physical) {
            return Some(format!("another replication client has the application_name {name}: rename it"));
        }
        Some(format!("synchronous_commit is lowered for {}: set it to `on`", self.lowered_for.as_ref()?))
    }

    fn requires(&self, region: &RegionId) -> bool {
        self.setting == setting_for(region)
            && self.problem(region).is_none()
            && self.senders.iter().all(|sender| !sender.may_confirm || sender.name == standby_name(region))
    }

    fn confirmed(&self) -> Option<u64> {
        self.senders.iter().filter(|sender| sender.may_confirm).filter_map(|sender| sender.flushed).max()
    }
}

async fn read_state(primary: &Session, standby: Option<&RegionId>) -> Result<FenceState, ConnectError> {
    let first: Quorum = primary.json(QUORUM_SQL).await?;
    if let Some(region) = standby {
        return Ok(if first.requires(region) { FenceState::Fenced } else { FenceState::Unfenced });
    }
    if first.setting.is_empty() || first.confirmed() >= Some(first.flushed) {
        return Ok(FenceState::Fenced);
    }
    // After a partition, a sender is listed as streaming until wal_sender_timeout.
    for _ in 0..STALL_POLLS {
        sleep(POLL_INTERVAL).await;
        if primary.json::<Quorum>(QUORUM_SQL).await?.confirmed() > first.confirmed() {
            return Ok(FenceState::Fenced);
        }
    }
    Ok(FenceState::Partial)
}

/// Returns the step's read-back. The caller limits the time.
async fn prove(
    sessions: SessionPool,
    instance: PostgresInstance,
    standby: Option<(RegionId, PostgresInstance)>,
) -> Result<Value, String> {
    let probe = sessions.connect(&instance, OBSERVER_SESSION_NAME).await?;
    let Some((region, standby)) = standby else {
        probe.value(PROBE_SQL).await?;
        return Ok(json!({ "synchronous_standby_names": "" }));
    };
    let primary = sessions.connect(&instance, OBSERVER_SESSION_NAME).await?;
    let pid: u32 = probe.json("SELECT pg_backend_pid()").await?;
    while !(sees_waiting(&primary, &probe, pid).await? && primary.json::<Quorum>(QUORUM_SQL).await?.requires(&region)) {
        sleep(POLL_INTERVAL).await;
    }
    let source = ServerState::read(&primary).await?;
    let position = source.flush_lsn.ok_or("the server is not a primary")?;
    // Query the standby directly: any replication client can claim its `application_name`.
    let standby = sessions.open(&standby).await?;
    loop {
        let state = ServerState::read(&standby).await?;
        let follows = state.system_identifier == source.system_identifier && state.received_timeline == source.timeline;
        if follows && state.streaming && state.position() >= Some(position) {
            return Ok(
                json!({ "synchronous_standby_names": setting_for(&region), "flushed_lsn": format_lsn(position) }),
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn sees_waiting(primary: &Session, probe: &Session, pid: u32) -> Result<bool, ConnectError> {
    let is_waiting = format!("SELECT wait_event FROM pg_stat_get_activity({pid})");
    let watch = async {
        while primary.value(&is_waiting).await? != "SyncRep" {}
        Ok::<_, ConnectError>(true)
    };
    let commit = async {
        for _ in 0..PROBES_IN_A_ROW {
            probe.value(PROBE_SQL).await?;
        }
        Ok::<_, ConnectError>(false)
    };
    tokio::select! {
        seen = watch => seen,
        seen = commit => seen,
    }
}

fn standby_name(region: &RegionId) -> String {
    format!("{MANAGED_PREFIX}{region}")
}

fn setting_for(region: &RegionId) -> String {
    format!("ANY 1 (\"{}\")", standby_name(region))
}

/// In both forms of a connection string, the last value of a parameter counts.
fn with_name(conninfo: &str, name: &str) -> String {
    let is_uri = conninfo.starts_with("postgresql://") || conninfo.starts_with("postgres://");
    let separator = match is_uri {
        true if conninfo.contains('?') => '&',
        true => '?',
        false => ' ',
    };
    let parameter = format!("{separator}application_name={name}");
    format!("{}{parameter}", conninfo.trim_end_matches(parameter.as_str()))
}
