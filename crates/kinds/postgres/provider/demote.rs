//! The `demote` fence: the server restarts as a standby without a primary.
//!
//! A server in recovery accepts no write from any role or background worker. Nothing of the fence replicates, and the
//! server still sends its last WAL to its replicas, even after a crash.
//!
//! The fence is the file `standby.signal`, which contains the intent's token. It is written before the restart, so any
//! later start is in standby mode. The unfence removes the file, and the server keeps its timeline.

use std::time::Duration;

use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep};
use mesh_core::model::ids::Token;
use mesh_core::model::step_output::StepOutput;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_provider_api::permit;
use mesh_providers::kind::pending;
use mesh_providers::probe_error::ProbeError;
use serde_json::{Value, json};

use super::call::Call;
use super::connect::{ConnectError, Session};
use super::host::config::{self, STANDBY_SIGNAL};
use super::host::{Host, files};
use super::state::{FENCE_MARK, ServerState};
use super::tasks::TaskProgress;
use super::{PostgresProvider, clients, fence_record, format_lsn, slots, step_output};

/// They keep the fenced server from following a newer timeline, which would stop it if it has diverged.
pub(super) const OVERRIDES: [(&str, &str); 2] = [("primary_conninfo", ""), ("restore_command", "")];
/// The `before` of a call that restarts the server. Other calls of the same step only send SQL.
pub(super) const RESTART: &str = r#"{"method":"restart"}"#;
/// After a checkpoint, a fast shutdown takes longer only if it waits for something that is lost.
const STOP_PATIENCE: Duration = Duration::from_secs(5);
/// A server of the agent's own region that takes longer counts as not answering.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Whether recovery has replayed all WAL that the server has, and waits for more.
const IS_IDLE_SQL: &str = "SELECT to_json(EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'startup'
  AND wait_event IN ('RecoveryRetrieveRetryInterval', 'RecoveryWalStream')))";

/// The content of `standby.signal`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Signal {
    Absent,
    Fence(Token),
    Replica,
}

impl Signal {
    fn read(host: &Host) -> Self {
        let Ok(text) = std::fs::read_to_string(host.directory.join(STANDBY_SIGNAL)) else { return Self::Absent };
        text.strip_prefix(FENCE_MARK)
            .and_then(|token| serde_json::from_str(token).ok())
            .map_or(Self::Replica, Self::Fence)
    }
}

impl PostgresProvider {
    /// `None`: the rules of the `connection-limit` fence apply, because the server is an ordinary replica or no agent
    /// can restart it.
    pub(super) async fn observe_demotion(
        &self,
        job: &Job,
        instance: &PostgresInstance,
        is_outside_move: bool,
    ) -> Result<Option<ResourceObservation>, ConnectError> {
        let state = self.state_if_up(instance).await?;
        // Such a dry run asks whether the server accepts writes, which is unknown.
        if state.is_none() && is_outside_move && job.is_dry_run() {
            return Ok(None);
        }
        if let Some(state) = &state {
            let session = self.sessions.open(instance).await?;
            if state.is_demoted() {
                return Ok(Some(observe_position(final_state(&session).await?.as_ref())));
            }
            if state.in_recovery {
                return Ok(None);
            }
        }
        let observed = self.observe_restart(job, instance, state.is_some()).await;
        // Only a switchover checks the host. It promises that nothing is lost, so it accepts no weaker fence.
        let may_fall_back = job.is_declined_by_all()
            && (state.is_some() || !is_outside_move)
            && step_output::<Value>(job, PostgresStep::CHECK_HOST).is_none();
        Ok((!(may_fall_back && matches!(observed, ResourceObservation::OtherHost { .. }))).then_some(observed))
    }

    /// The agents of a region that returns connect one after the other. The first sets the connection limit at once, and
    /// leaves the step open for a while.
    pub(super) async fn awaits_host_agent(&self, instance: &PostgresInstance) -> Result<bool, ConnectError> {
        let is_recent = "SELECT clock_timestamp() - ended_before < interval '20 s' FROM mesh.fence";
        Ok(self.sessions.open(instance).await?.value(is_recent).await? == "t")
    }

    /// `None`: no restart is needed, and only the fence record is left.
    pub(super) async fn observe_undemotion(
        &self,
        job: &Job,
        instance: &PostgresInstance,
    ) -> Result<Option<ResourceObservation>, ConnectError> {
        Ok(match self.state_if_up(instance).await? {
            Some(state) if !state.has_fence_mark => None,
            None if self.runs_as_primary(instance).await => Some(pending("the server runs, and does not answer yet")),
            state => Some(self.observe_restart(job, instance, state.is_some()).await),
        })
    }

    async fn runs_as_primary(&self, instance: &PostgresInstance) -> bool {
        let Ok(host) = self.restartable_host(instance, false).await else { return false };
        Signal::read(&host) == Signal::Absent && host.is_running().await
    }

    async fn observe_restart(&self, job: &Job, instance: &PostgresInstance, is_up: bool) -> ResourceObservation {
        match self.tasks.progress(job) {
            Some(TaskProgress::Running) => return pending("the server is restarting"),
            Some(TaskProgress::Finished(_)) if !is_up => {
                return pending("the server was started, and does not answer yet");
            }
            Some(TaskProgress::Failed(reason)) => return ResourceObservation::OtherHost { reason },
            Some(TaskProgress::Finished(_)) | None => {}
        }
        let host = match self.restartable_host(instance, is_up).await {
            Ok(host) => host,
            Err(reason) => return ResourceObservation::OtherHost { reason },
        };
        match Signal::read(&host) {
            _ if host.is_locked() => pending("another step is changing the server"),
            Signal::Fence(token) if token > job.token => ResourceObservation::Superseded { current: token.to_string() },
            Signal::Replica if !is_up => ResourceObservation::Unreadable {
                reason: format!("{} is configured as a replica, and does not answer", instance.address()),
            },
            Signal::Absent | Signal::Fence(_) | Signal::Replica => {
                ResourceObservation::Ready { before: RESTART.to_owned() }
            }
        }
    }

    async fn restartable_host(&self, instance: &PostgresInstance, is_up: bool) -> Result<Host, String> {
        let host = Host::new(&self.config, instance)?;
        if is_up {
            host.check_identity(&*self.sessions.open(instance).await?).await?;
            host.check_control().await.map_err(|problem| problem.to_string())?;
        } else if host.rewind_marker().exists() || !host.directory.join("PG_VERSION").exists() {
            return Err(format!(
                "{} does not answer, and {} has no complete database",
                instance.address(),
                host.directory.display()
            ));
        } else {
            host.check_supervision()?;
            self.check_local(&instance.host).await?;
        }
        Ok(host)
    }

    /// Without an answer from the server, only its address shows that a directory on this host can be its own.
    pub(super) async fn check_local(&self, name: &str) -> Result<(), String> {
        let addresses = self.resolver.addresses(name).await?;
        match addresses.iter().any(|address| std::net::UdpSocket::bind((*address, 0)).is_ok()) {
            true => Ok(()),
            false => Err(format!("the server does not answer, and {name} is not an address of this agent's host")),
        }
    }

    /// `None` if the server does not answer. A wrong password is an error, since the server may be healthy.
    pub(super) async fn state_if_up(&self, instance: &PostgresInstance) -> Result<Option<ServerState>, ConnectError> {
        match self.state_within(instance, READ_TIMEOUT).await {
            Err(error @ ProbeError::Prober(_)) => Err(ConnectError(error)),
            result => Ok(result.ok()),
        }
    }

    /// `may_have_diverged`: another server has been promoted already.
    pub(super) async fn demote(
        &self,
        job: &Job,
        instance: &PostgresInstance,
        may_have_diverged: bool,
    ) -> Result<String, CallResult> {
        let host = Host::new(&self.config, instance).map_err(not_applied)?;
        let lock = host.lock().map_err(not_applied)?;
        let mut clients = String::new();
        if let Ok(Ok(call)) = tokio::time::timeout(READ_TIMEOUT, Call::begin(&self.sessions, instance, job)).await {
            check_token(call.fence_record().await?.as_ref().map(fence_record::FenceRecord::token), job)?;
            clients = call.query(&clients::statement()).await.unwrap_or_default();
            if may_have_diverged {
                drop(call.query(&slots::create_sql(slots::REWIND)).await);
            }
        }
        check_current(&host, job)?;
        config::clear_recovery_target(&host.directory).map_err(not_applied)?;
        config::edit(&host.directory, is_override, &OVERRIDES).map_err(not_applied)?;
        let signal = format!("{FENCE_MARK}{}\n", json!(job.token));
        files::replace(&host.directory.join(STANDBY_SIGNAL), signal)
            .map_err(|reason| CallResult::Unknown { reason })?;
        self.tasks.spawn(job, async move {
            let _lock = lock;
            host.stop(STOP_PATIENCE).await?;
            host.start().await.map(|()| Value::Null)
        });
        Ok(clients::reference("all", &clients))
    }

    pub(super) async fn undemote(&self, job: &Job, instance: &PostgresInstance) -> Result<String, CallResult> {
        let host = Host::new(&self.config, instance).map_err(not_applied)?;
        let lock = host.lock().map_err(not_applied)?;
        check_current(&host, job)?;
        // If the fence has failed before its restart, the server still serves, even if it is too busy to answer.
        let is_primary = match Signal::read(&host) {
            Signal::Absent => host.is_running().await,
            Signal::Fence(_) => matches!(self.state_if_up(instance).await, Ok(Some(state)) if !state.in_recovery),
            Signal::Replica => return Err(not_applied("the server has become a replica")),
        };
        if !is_primary {
            host.stop(READ_TIMEOUT).await.map_err(not_applied)?;
        }
        check_current(&host, job)?;
        config::edit(&host.directory, is_override, &[]).map_err(not_applied)?;
        files::remove(&host.directory.join(STANDBY_SIGNAL)).map_err(|reason| CallResult::Unknown { reason })?;
        if !is_primary {
            self.tasks.spawn(job, async move {
                let _lock = lock;
                host.start().await.map(|()| Value::Null)
            });
        }
        Ok("restarted as the primary".to_owned())
    }
}

pub(super) fn is_override(name: &str, value: &str) -> bool {
    OVERRIDES.contains(&(name, value))
}

fn check_current(host: &Host, job: &Job) -> Result<(), CallResult> {
    if let Signal::Fence(token) = Signal::read(host) {
        check_token(Some(token), job)?;
    }
    if permit::is_valid() { Ok(()) } else { Err(not_applied(permit::PermitExpired.to_string())) }
}

pub(super) fn check_token(current: Option<Token>, job: &Job) -> Result<(), CallResult> {
    match current.filter(|current| *current > job.token) {
        Some(newer) => Err(CallResult::Rejected { reason: format!("a newer change was found: {newer}") }),
        None => Ok(()),
    }
}

pub(super) fn not_applied(reason: impl Into<String>) -> CallResult {
    CallResult::NotApplied { reason: reason.into() }
}

/// The state of a server in recovery once it has replayed all of its WAL. It accepts sessions before that.
pub(super) async fn final_state(session: &Session) -> Result<Option<ServerState>, ConnectError> {
    let is_idle: bool = session.json(IS_IDLE_SQL).await?;
    Ok(Some(ServerState::read(session).await?).filter(|state| is_idle && state.in_recovery))
}

/// The fence's read-back for the [`final_state`] of a demoted server.
pub(super) fn observe_position(state: Option<&ServerState>) -> ResourceObservation {
    let Some((state, last_lsn)) = state.and_then(|state| Some((state, state.replay_lsn?))) else {
        return pending("the server is a standby, and replays its last WAL");
    };
    let output = StepOutput {
        timeline: Some(state.received_timeline),
        last_lsn: Some(last_lsn),
        demoted: true,
        ..StepOutput::default()
    };
    let read_back = json!({
        "system_identifier": state.system_identifier,
        "last_lsn_text": format_lsn(last_lsn),
        "provider_time_ms": state.now_ms,
    });
    ResourceObservation::Satisfied { read_back: mesh_providers::read_back::encode(&output, read_back) }
}
