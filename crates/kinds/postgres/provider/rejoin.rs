//! A former primary becomes a replica again, by the cheapest method that is safe: it follows the source as it is, it is
//! rewound, or a base backup replaces it. Data with writes that the source lacks is copied first.
//!
//! The work runs in the background: a call only begins it. It is done when the replica has replayed a new commit of the
//! source, since a WAL receiver also reports `streaming` for a moment before each refusal.

use std::path::PathBuf;
use std::time::Duration;

use mesh_core::kinds::postgres::PostgresInstance;
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation, WARNINGS};
use mesh_provider_api::permit;
use mesh_providers::kind::{blocked, pending, satisfied};
use serde_json::{Value, json};

use super::connect::{ConnectError, OBSERVER_SESSION_NAME, SessionPool, literal};
use super::demote::not_applied;
use super::host::Host;
use super::state::ServerState;
use super::tasks::TaskProgress;
use super::{PostgresProvider, format_lsn, slots, synchronous};

mod cluster;
mod control;
mod copies;
pub(super) mod divergence;
mod host_files;
mod rebuild;
mod start_block;
mod upstream;

use copies::DirectoryCopies;
use rebuild::Rebuild;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The two ends of a rejoin.
#[derive(Clone)]
struct Replication {
    sessions: SessionPool,
    instance: PostgresInstance,
    region: RegionId,
    source: PostgresInstance,
}

impl PostgresProvider {
    pub(super) async fn observe_rejoin(
        &self,
        job: &Job,
        instance: &PostgresInstance,
        source: &PostgresInstance,
    ) -> Result<ResourceObservation, ConnectError> {
        self.sessions.find_leader(source).await?;
        let (source_state, host) = (self.state(source).await?, Host::new(&self.config, instance));
        let is_locked = host.as_ref().is_ok_and(Host::is_locked);
        match self.tasks.progress(job) {
            _ if is_locked => return Ok(pending("the data directory is being changed or copied")),
            Some(TaskProgress::Running) => return Ok(pending(NOT_REPLICATING)),
            Some(TaskProgress::Finished(read_back)) if !read_back.is_null() => {
                let Ok(host) = host else { return Ok(satisfied(&read_back)) };
                let copies = DirectoryCopies { directory: host.directory, timeline: source_state.timeline };
                return Ok(ResourceObservation::Satisfied { read_back: with_copies(&read_back, &copies) });
            }
            // The call reports the reason.
            Some(TaskProgress::Failed(_)) => return Ok(ResourceObservation::Ready { before: "{}".to_owned() }),
            Some(TaskProgress::Finished(_)) | None => {}
        }
        let local = self.state_if_up(instance).await?;
        let observed = observe(local.as_ref(), &source_state);
        if !matches!(observed, ResourceObservation::Ready { .. }) {
            return Ok(observed);
        }
        let replication = self.replication(job, instance, source);
        if instance.patroni.is_some() {
            return cluster::observe(job, &replication, &source_state, host).await;
        }
        let host = match self.own_host(instance, local.is_some()).await {
            Ok(host) => host,
            Err(reason) => return Ok(ResourceObservation::OtherHost { reason }),
        };
        let end = local.and_then(|local| local.flush_lsn.or(local.position()));
        Ok(Rebuild { host, replication }.preflight(&source_state, end).await.map_or_else(blocked, |()| observed))
    }

    pub(super) async fn rejoin(
        &self,
        job: &Job,
        instance: &PostgresInstance,
        source: &PostgresInstance,
    ) -> Result<String, CallResult> {
        if let Some(TaskProgress::Failed(reason)) = self.tasks.progress(job) {
            return Err(CallResult::Rejected { reason });
        }
        let (replication, host) = (self.replication(job, instance, source), Host::new(&self.config, instance));
        if instance.patroni.is_some() {
            return cluster::call(job, replication, host, &self.tasks).await;
        }
        let (host, timeout) = (host.map_err(|reason| CallResult::Rejected { reason })?, job.time_left);
        let lock = host.lock().map_err(not_applied)?;
        if !permit::is_valid() {
            return Err(not_applied(permit::PermitExpired.to_string()));
        }
        self.tasks.spawn(job, async move {
            let method = Rebuild { host, replication: replication.clone() }.run().await?;
            drop(lock);
            replication.confirm(method, timeout).await
        });
        Ok("begun".to_owned())
    }

    /// The server's host, if this agent runs there.
    pub(super) async fn own_host(&self, instance: &PostgresInstance, is_up: bool) -> Result<Host, String> {
        let host = Host::new(&self.config, instance)?;
        match is_up {
            true => host.check_identity(&*self.sessions.open(instance).await?).await?,
            // A directory with a database is identified by its control file. A running server may be another replica.
            false if host.directory.join("PG_VERSION").exists() && !host.is_running().await => {}
            false => self.check_local(&instance.host).await?,
        }
        Ok(host)
    }

    fn replication(&self, job: &Job, instance: &PostgresInstance, source: &PostgresInstance) -> Replication {
        Replication {
            sessions: self.sessions.clone(),
            instance: instance.clone(),
            region: job.region.clone(),
            source: source.clone(),
        }
    }
}

const NOT_REPLICATING: &str =
    "the replica has not replayed a new commit of the source yet. If it does not connect, its log has the cause";

impl Replication {
    /// Waits until the server replicates, and returns the step's read-back.
    async fn confirm(&self, method: &str, timeout: Duration) -> Result<Value, String> {
        let replayed = async {
            self.until(|local| local.streaming).await;
            let source = self.sessions.connect(&self.source, OBSERVER_SESSION_NAME).await?;
            let timeline = ServerState::read(&source).await?.timeline;
            // A transaction with an id writes a commit record.
            let before: u64 = source.json("SELECT pg_current_wal_insert_lsn() - '0/0'::pg_lsn, txid_current()").await?;
            let local = self
                .until(|local| {
                    local.streaming && local.received_timeline == timeline && local.replay_lsn > Some(before)
                })
                .await;
            Ok::<_, String>((source, local))
        };
        let (source, local) = tokio::time::timeout(timeout, replayed).await.map_err(|_| NOT_REPLICATING)??;
        let reserved = literal(&slots::reserved_for(&self.region));
        if self
            .sessions
            .open(&self.instance)
            .await?
            .value(&format!("SELECT current_setting('primary_slot_name') = {reserved}"))
            .await?
            == "f"
        {
            source.value(&slots::drop_idle_sql(&format!("slot_name = {reserved}"))).await?;
        }
        let warnings = Vec::from_iter(synchronous::restore(&source).await?);
        Ok(json!({ "timeline": local.timeline, "source": local.source, "how": method, WARNINGS: warnings }))
    }

    /// The caller limits the time.
    async fn until(&self, condition: impl Fn(&ServerState) -> bool) -> ServerState {
        loop {
            if let Some(state) = self.local_state().await.filter(&condition) {
                return state;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn local_state(&self) -> Option<ServerState> {
        let read = async { ServerState::read(&*self.sessions.open(&self.instance).await?).await };
        tokio::time::timeout(super::OBSERVE_TIMEOUT, read).await.ok()?.ok()
    }
}

/// Adds the copies as the disk has them, so that they are reported also after a restart of the agent.
fn with_copies(read_back: &Value, copies: &DirectoryCopies) -> String {
    let to_strings = |paths: Vec<PathBuf>| paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>();
    let (retained, replaced) = (to_strings(copies.retained()), to_strings(copies.replaced()));
    let retained_warnings = retained.iter().map(|path| {
        Problem::new(
            format!("the server may have had writes that the source lacks: they are kept in {path}"),
            "see `meshctl run resolve`",
        )
    });
    let replaced_warnings = replaced
        .iter()
        .map(|path| Problem::new("a base backup replaced the data directory", format!("delete the old one, {path}")));
    let mut read_back = read_back.as_object().cloned().unwrap_or_default();
    let earlier = read_back.get(WARNINGS).and_then(Value::as_array).cloned().unwrap_or_default();
    read_back.insert(
        WARNINGS.to_owned(),
        retained_warnings.chain(replaced_warnings).map(|warning| json!(warning)).chain(earlier).collect(),
    );
    mesh_providers::read_back::encode(
        &StepOutput { retained_directories: retained, ..StepOutput::default() },
        read_back.into(),
    )
}

/// Whether the server may become a replica of the source. `local` is `None` while it does not answer.
pub(super) fn observe(local: Option<&ServerState>, source: &ServerState) -> ResourceObservation {
    if source.in_recovery {
        return blocked("the source is a replica itself, and not the writer");
    }
    if let Some(local) = local {
        if local.system_identifier != source.system_identifier {
            return blocked(format!(
                "the server's system identifier is {}, the source's {}: they were never one database",
                local.system_identifier, source.system_identifier
            ));
        }
        if local.timeline >= source.timeline && !local.in_recovery {
            return blocked(format!(
                "the server has written timeline {}, and the source's is {}: it may be the newer one. If it is not needed, \
                 stop it, move its data directory away and retry",
                local.timeline, source.timeline
            ));
        }
    }
    let before = json!({
        "answers": local.is_some(),
        "in_recovery": local.map(|state| state.in_recovery),
        "timeline": local.map(|state| state.timeline),
        "last_lsn": local.and_then(|state| state.flush_lsn.or(state.position())).map(format_lsn),
    });
    ResourceObservation::Ready { before: before.to_string() }
}
