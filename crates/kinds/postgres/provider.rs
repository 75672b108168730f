//! PostgreSQL servers: the observations and calls of each step.
//!
//! Every change to a server runs in a session named after its intent. That session first terminates the sessions of
//! older intents, then proves from the server's fence record (`mesh.fence`) or timeline that no newer intent has acted.
//! A statement whose client is gone ends with its session, so an older change never runs after a newer one.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use mesh_core::controller::drift::READ_TIMEOUT;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::health::signal::FenceState;
use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep, Postgresql};
use mesh_core::model::ids::{RegionId, StepId};
use mesh_core::model::time::duration_millis;
use mesh_core::plan::Direction;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_provider_api::config::PostgresConfig;
use mesh_provider_api::probe::ResourceProbe;
use mesh_provider_api::{Lag, Replica};
use mesh_providers::aws::error::ReadError;
use mesh_providers::diagnostics::DiagnosticContext;
use mesh_providers::dns::Resolver;
use mesh_providers::kind::{
    ProviderContext, ResourceProvider, blocked, no_call, not_in_manifest, pending, ready, satisfied,
};
use mesh_providers::probe_error::ProbeError;
use serde::Deserialize;
use serde_json::json;

mod auth_guard;
mod call;
mod caught_up;
mod check_replica;
mod clients;
mod connect;
mod count;
mod demote;
mod diagnose;
mod failback;
mod fence;
mod fence_record;
mod fence_state;
mod health;
mod host;
mod lag;
mod logins;
mod patroni;
mod patroni_api;
mod pgbouncer;
mod positions;
mod primary_info;
pub mod probe;
mod promote;
mod promotion_info;
mod quorum;
mod rejoin;
mod slots;
pub(crate) mod state;
mod synchronous;
mod tasks;
#[cfg(test)]
mod tests;
mod tls;
mod unanswered;
mod unfence;
mod unfenced_writers;
mod wal_digest;

use connect::{ConnectError, OBSERVER_SESSION_NAME, SessionPool};
use demote::not_applied;
use patroni::{ClusterRole, PatroniCluster};
use promotion_info::PromotionInfo;
use state::ServerState;
use tasks::TaskProgress;

/// A healthy replica in the agent's own region answers within this time.
const OBSERVE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct PostgresProvider {
    sessions: SessionPool,
    positions: positions::WalTracker,
    unanswered: unanswered::UnansweredQueries,
    config: PostgresConfig,
    tasks: tasks::Tasks,
    resolver: Resolver,
}

#[async_trait]
impl ResourceProvider for PostgresProvider {
    type Resource = BTreeMap<RegionId, PostgresInstance>;
    type Step = PostgresStep;

    const CALLS_AWS: bool = false;

    async fn new(ProviderContext { config, resolver, .. }: &ProviderContext) -> Self {
        Self {
            sessions: SessionPool::new(config.credentials_dir.clone(), resolver.clone()),
            positions: positions::WalTracker::default(),
            unanswered: unanswered::UnansweredQueries::default(),
            config: config.postgresql.clone(),
            tasks: tasks::Tasks::default(),
            resolver: resolver.clone(),
        }
    }

    async fn observe(
        &self,
        job: &Job,
        step: &Self::Step,
        accepted: Option<&str>,
    ) -> Result<ResourceObservation, ReadError> {
        self.observe_step(job, step, accepted).await.map_err(|error| ReadError::Unreadable(error.text()))
    }

    async fn call(&self, job: &Job, step: &Self::Step, before: &str) -> CallResult {
        self.call_step(job, step, before)
            .await
            .map_or_else(|failure| failure, |reference| CallResult::Accepted { reference })
    }

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
        join_all(
            request
                .manifest
                .resources_of(Postgresql::of)
                .map(|(_, Postgresql { instances, .. })| diagnose::check_server(context, request, instances)),
        )
        .await
        .concat()
    }

    async fn probe(
        &self,
        resource: &Self::Resource,
        probe: &ResourceProbe,
        region: &RegionId,
        timeout: Duration,
    ) -> Result<Duration, ProbeError> {
        let instance = server(resource, region).map_err(|error| ProbeError::prober(error.reason()))?;
        let &ResourceProbe { is_primary, lag_max, lag_bytes_max, .. } = probe;
        let probe = health::PostgresqlProbe { instance: instance.clone(), is_primary, lag_max, lag_bytes_max };
        probe.result(self.server_status(instance, timeout).await)
    }

    /// The primary is queried too: a replica may not know that it no longer receives anything.
    async fn lag(
        &self,
        resource: &Self::Resource,
        replica: &Replica,
        timeout: Duration,
    ) -> Result<Option<Lag>, ReadError> {
        let lag = self.replica_lag(server(resource, &replica.region)?, resource.get(&replica.active), timeout).await;
        Ok(lag.map_err(ReadError::Unreadable)?.map(Lag::Current))
    }

    async fn count(
        &self,
        resource: &Self::Resource,
        replica: &Replica,
        table: Option<&str>,
    ) -> Result<(u64, u64), ReadError> {
        let table = table.ok_or_else(|| not_in_manifest("table", &replica.region))?;
        let active_count = self.rows(server(resource, &replica.active)?, table).await.map_err(ReadError::Unreadable)?;
        Ok((active_count, self.rows(server(resource, &replica.region)?, table).await.map_err(ReadError::Unreadable)?))
    }

    async fn fence_state(&self, step: &Self::Step, _: Option<&Self::Step>) -> Result<Option<FenceState>, ReadError> {
        if let PostgresStep::RequireStandby { instance, region, .. } = step {
            return self.read_quorum(instance, Some(region)).await.map(Some).map_err(ReadError::Unreadable);
        }
        if let PostgresStep::ReleaseCommits { instance, .. } = step {
            return self.read_quorum(instance, None).await.map(Some).map_err(ReadError::Unreadable);
        }
        let PostgresStep::Fence { instance, .. } = step else { return Ok(None) };
        self.read_fence(instance, READ_TIMEOUT).await.map(Some).map_err(ReadError::Unreadable)
    }
}

impl PostgresProvider {
    async fn observe_step(
        &self,
        job: &Job,
        step: &PostgresStep,
        accepted: Option<&str>,
    ) -> Result<ResourceObservation, ConnectError> {
        // This also finds the current leader, to which the sessions below connect.
        let cluster = self.cluster_of(step).await?;
        let cluster_role = cluster.as_ref().map(PatroniCluster::role);
        match step {
            PostgresStep::CheckReplica { instance, .. } if job.direction == Direction::Undo => {
                if cluster_role == Some(ClusterRole::Primary) {
                    return Ok(ResourceObservation::standalone("it is configured as a primary cluster"));
                }
                Ok(check_replica::check_still_replica(&self.state(instance).await?))
            }
            _ if let Some(refusal) = cluster.as_ref().and_then(|cluster| cluster.refusal(job)) => Ok(refusal),
            PostgresStep::CheckReplica { .. } | PostgresStep::CheckHost { .. }
                if let Some(cluster) = &cluster
                    && let Err(problem) = cluster.check().await =>
            {
                Ok(blocked(problem))
            }
            PostgresStep::CheckReplica { instance, source, promoted_ok, peers } => {
                if let Some(refusal) = self.lost_wal(instance).await?.filter(|_| !job.retried_by_person) {
                    return Ok(refusal);
                }
                Ok(check_replica::observe(&self.target_state(job, instance, source, peers).await?, *promoted_ok))
            }
            PostgresStep::CheckHost { instance } => match cluster {
                Some(cluster) => Ok(satisfied(&json!({ "members": cluster.final_states().await?.len() }))),
                None => self.check_host(instance).await,
            },
            PostgresStep::Checkpoint { .. } => Ok(match self.tasks.progress(job) {
                Some(TaskProgress::Running) => pending("the checkpoint is in progress"),
                Some(TaskProgress::Finished(read_back)) => satisfied(&read_back),
                Some(TaskProgress::Failed(_)) | None => ready(&json!({}), false),
            }),
            PostgresStep::Pool { pool, action } => self.observe_pool(job, pool, action, accepted.is_some()).await,
            PostgresStep::Fence { instance, replica_ok } => match cluster {
                Some(cluster) => Ok(self
                    .with_wal_digest(instance, cluster.observe_fence(*replica_ok, accepted.is_some()).await?)
                    .await),
                None => {
                    let observed =
                        clients::with_terminated(self.observe_fence(job, instance, *replica_ok).await?, accepted);
                    Ok(self.with_wal_digest(instance, observed).await)
                }
            },
            PostgresStep::Unfence { instance } => match cluster {
                Some(cluster) => cluster.observe_unfence(accepted.is_some()).await,
                None => self.observe_unfence(job, instance).await,
            },
            PostgresStep::AwaitCaughtUp { instance } => {
                let session = self.sessions.open(instance).await?;
                let state = ServerState::read(&session).await?;
                let switch_point = state::timeline_switch_point(&session, &state).await?;
                let observed = caught_up::observe(&state, switch_point, step_output(job, PostgresStep::FENCE).as_ref());
                Ok(self.compare_wal_digest(job, instance, observed).await)
            }
            PostgresStep::AwaitLag { instance, source, lag_max } => {
                let lag = self.replica_lag(instance, Some(source), OBSERVE_TIMEOUT).await;
                // Only a switchover has this step, and it promises that nothing is lost.
                let primary = self.positions.primary_info(instance).filter(|_| !source.demotes());
                let refusal = primary.and_then(|primary| primary.unfenced.warnings().into_iter().next());
                Ok(refusal.map_or_else(|| observe_lag(lag, *lag_max), ResourceObservation::blocked))
            }
            PostgresStep::Promote { instance, .. } => {
                let session = self.sessions.open(instance).await?;
                let state = ServerState::read(&session).await?;
                // Since the catch-up, Patroni may have elected a leader that is behind.
                if cluster_role == Some(ClusterRole::Standby)
                    && state.in_recovery
                    && step_output::<serde_json::Value>(job, "postgres-await-caught-up").is_some()
                    && let Some(fence) = step_output::<FenceOutput>(job, PostgresStep::FENCE)
                    && state.position() < Some(fence.last_lsn)
                {
                    return Ok(caught_up::observe(&state, None, Some(&fence)));
                }
                let promotion = if state.in_recovery { None } else { Some(PromotionInfo::read(&session).await?) };
                let preflight: Option<PreflightOutput> = step_output(job, PostgresStep::CHECK_REPLICA);
                let switch_point = match preflight
                    .as_ref()
                    .filter(|it| it.in_recovery && state.timeline > it.timeline.saturating_add(1))
                {
                    Some(preflight) => rejoin::divergence::fork(&session, &state, preflight.timeline).await,
                    None => state::timeline_switch_point(&session, &state).await?,
                };
                let observed = promote::PromotionState {
                    commits_hang: promotion
                        .and_then(|promotion| promotion.commits_would_hang())
                        .map(|problem| problem.to_string()),
                    cluster_role,
                    record: fence_record::read(&session, &state).await?,
                    switch_point,
                    preflight,
                    fence: step_output(job, PostgresStep::FENCE),
                    positions: self.positions.history_of(instance),
                    state,
                };
                Ok(promote::observe(&observed, job.token, accepted.is_some()))
            }
            PostgresStep::Clients { instance, source, percent } => {
                let on_source = tokio::time::timeout(OBSERVE_TIMEOUT, self.clients(source));
                let (local, on_source) = tokio::join!(self.clients(instance), on_source);
                if on_source.is_err() {
                    self.sessions.evict(source);
                }
                let terminated =
                    step_output::<clients::TerminatedClients>(job, PostgresStep::FENCE).map(|fence| fence.clients);
                let observed = clients::ClientSessions {
                    terminated,
                    on_source: on_source.ok().and_then(Result::ok),
                    on_target: local?,
                };
                Ok(clients::observe(&observed, &source.address(), &instance.address(), *percent))
            }
            PostgresStep::NameStandby { instance } => self.observe_standby_name(job, instance).await,
            PostgresStep::RequireStandby { instance, region, peers, .. } => {
                self.observe_quorum(job, instance, Some(region), peers).await
            }
            PostgresStep::ReleaseCommits { instance, peers } => self.observe_quorum(job, instance, None, peers).await,
            PostgresStep::Rejoin { instance, source } => {
                let observed = self.observe_rejoin(job, instance, source).await?;
                if job.is_dry_run() && matches!(observed, ResourceObservation::Ready { .. }) {
                    return Ok(self.preview_failback(instance, source).await);
                }
                Ok(observed)
            }
        }
    }

    /// Returns the reference of an accepted call.
    async fn call_step(&self, job: &Job, step: &PostgresStep, before: &str) -> Result<String, CallResult> {
        let cluster = self.cluster_of(step).await.map_err(not_applied)?;
        let configured = |()| "Patroni's configuration is changed".to_owned();
        match (step, cluster) {
            (PostgresStep::Fence { .. }, Some(cluster)) => cluster.fence(job).await.map(configured),
            (PostgresStep::Fence { instance, replica_ok }, None) if before == demote::RESTART => {
                self.demote(job, instance, *replica_ok).await
            }
            (PostgresStep::Fence { instance, .. }, None) => fence::call(&self.sessions, instance, job).await,
            (PostgresStep::Unfence { .. } | PostgresStep::Promote { .. }, Some(cluster))
                if cluster.role() != ClusterRole::Primary =>
            {
                cluster.promote(job).await.map(configured)
            }
            (PostgresStep::Unfence { instance }, None) if before == demote::RESTART => {
                self.undemote(job, instance).await
            }
            (PostgresStep::Unfence { instance }, _) | (PostgresStep::Promote { instance, .. }, Some(_)) => {
                call::Call::begin(&self.sessions, instance, job).await?.unfence().await.map(|()| "unfenced".to_owned())
            }
            (PostgresStep::Promote { instance, standbys }, None) => {
                let missing = || CallResult::Rejected { reason: "the replica check recorded no result".to_owned() };
                let preflight = step_output(job, PostgresStep::CHECK_REPLICA).ok_or_else(missing)?;
                promote::call(&self.sessions, instance, job, &preflight, standbys).await
            }
            (PostgresStep::NameStandby { instance }, _) => self.name_standby(job, instance).await,
            (PostgresStep::RequireStandby { instance, standby, region, .. }, _) => {
                self.set_quorum(job, instance, Some((region.clone(), standby.clone()))).await
            }
            (PostgresStep::ReleaseCommits { instance, .. }, _) => self.set_quorum(job, instance, None).await,
            (PostgresStep::Checkpoint { instance }, _) => self.checkpoint(job, instance).await,
            (PostgresStep::Pool { pool, action }, _) => self.call_pool(job, pool, action).await,
            (PostgresStep::Rejoin { instance, source }, _) => self.rejoin(job, instance, source).await,
            (
                PostgresStep::CheckReplica { .. }
                | PostgresStep::CheckHost { .. }
                | PostgresStep::AwaitCaughtUp { .. }
                | PostgresStep::AwaitLag { .. }
                | PostgresStep::Clients { .. },
                _,
            ) => Err(no_call(job)),
        }
    }

    async fn cluster_of(&self, step: &PostgresStep) -> Result<Option<PatroniCluster>, ConnectError> {
        let Some(instance) = step.instance().filter(|instance| instance.patroni.is_some()) else { return Ok(None) };
        PatroniCluster::read(&self.sessions, instance).await.map(Some)
    }

    async fn target_state(
        &self,
        job: &Job,
        instance: &PostgresInstance,
        source: &PostgresInstance,
        peers: &[PostgresInstance],
    ) -> Result<check_replica::TargetState, ConnectError> {
        let (session, primary, peer_ahead) = tokio::join!(
            self.sessions.open(instance),
            self.primary_info(instance, source),
            self.peer_ahead(instance, source, peers)
        );
        let session = session?;
        let promotion = PromotionInfo::read_for_preflight(&session).await?;
        let is_proven = primary.is_some() || self.is_upstream(promotion.upstream.as_ref(), source).await;
        Ok(check_replica::TargetState {
            state: ServerState::read(&session).await?,
            promotion,
            primary,
            is_source: instance == source,
            is_upstream_verified: is_proven || instance == source || job.retried_by_person,
            topology: check_replica::Topology {
                source_demotes: source.demotes(),
                has_patroni: instance.patroni.is_some(),
                known_standbys: source.members().len() + peers.len(),
                peer_ahead,
                is_retried: job.retried_by_person,
            },
        })
    }

    async fn check_host(&self, instance: &PostgresInstance) -> Result<ResourceObservation, ConnectError> {
        let session = self.sessions.open(instance).await?;
        if let Some(problem) = PromotionInfo::read(&session).await?.foreign_manager() {
            return Ok(blocked(problem));
        }
        Ok(match self.own_host(instance, true).await {
            Ok(host) => host.check(&session).await.map_or_else(blocked, |read_back| satisfied(&read_back)),
            Err(reason) => ResourceObservation::OtherHost { reason },
        })
    }

    async fn checkpoint(&self, job: &Job, instance: &PostgresInstance) -> Result<String, CallResult> {
        let session = self.sessions.connect(instance, OBSERVER_SESSION_NAME).await.map_err(not_applied)?;
        let timeout = format!("SET statement_timeout = {}", duration_millis(job.time_left));
        self.tasks.spawn(job, async move {
            session.value(&timeout).await?;
            session.value("CHECKPOINT").await?;
            Ok(json!({ "redo_lsn": session.value("SELECT redo_lsn FROM pg_control_checkpoint()").await? }))
        });
        Ok("begun".to_owned())
    }

    async fn observe_fence(
        &self,
        job: &Job,
        instance: &PostgresInstance,
        replica_ok: bool,
    ) -> Result<ResourceObservation, ConnectError> {
        if instance.demotes()
            && let Some(observed) = self.observe_demotion(job, instance, replica_ok).await?
        {
            return Ok(observed);
        }
        let status = fence::read_status(&*self.sessions.open(instance).await?).await?;
        let observed = fence::observe(&status, replica_ok, job.token);
        let is_fallback = job.is_declined_by_all()
            && !status.state.in_recovery
            && matches!(observed, ResourceObservation::Satisfied { .. });
        if is_fallback && replica_ok && !job.is_dry_run() && self.awaits_host_agent(instance).await? {
            let reason =
                "the server refuses sessions now, and waits for the agent on its host to restart it".to_owned();
            return Ok(ResourceObservation::OtherHost { reason });
        }
        Ok(observed)
    }

    async fn observe_unfence(
        &self,
        job: &Job,
        instance: &PostgresInstance,
    ) -> Result<ResourceObservation, ConnectError> {
        if instance.demotes()
            && let Some(observed) = self.observe_undemotion(job, instance).await?
        {
            return Ok(observed);
        }
        let session = self.sessions.open(instance).await?;
        let state = ServerState::read(&session).await?;
        Ok(unfence::observe(&state, &fence_record::read(&session, &state).await?, job.token))
    }

    async fn clients(&self, instance: &PostgresInstance) -> Result<Vec<clients::ClientGroup>, ConnectError> {
        self.sessions.open(instance).await?.json(&clients::statement()).await
    }

    async fn state(&self, instance: &PostgresInstance) -> Result<ServerState, ConnectError> {
        ServerState::read(&*self.sessions.open(instance).await?).await
    }
}

fn server<'a>(
    instances: &'a BTreeMap<RegionId, PostgresInstance>,
    region: &RegionId,
) -> Result<&'a PostgresInstance, ReadError> {
    instances.get(region).ok_or_else(|| not_in_manifest("server", region))
}

/// Observes whether the replica's lag is at most `lag_max`.
fn observe_lag(measurement: Result<Option<Duration>, String>, lag_max: Duration) -> ResourceObservation {
    match measurement {
        Ok(Some(lag)) if lag <= lag_max => {
            ResourceObservation::Satisfied { read_back: format!("{{\"lag_ms\":{}}}", duration_millis(lag)) }
        }
        Ok(Some(lag)) => ResourceObservation::Pending {
            note: format!("{} ms behind, {} ms are allowed", lag.as_millis(), lag_max.as_millis()),
        },
        Ok(None) => ResourceObservation::Pending { note: "the replica's lag cannot be measured now".to_owned() },
        Err(reason) => ResourceObservation::Unreadable { reason },
    }
}

/// The part of the replica check's read-back that the promotion uses.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct PreflightOutput {
    in_recovery: bool,
    timeline: u32,
    system_identifier: String,
}

/// The part of the fence's read-back that is used by steps that wait for its last WAL.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct FenceOutput {
    timeline: u32,
    system_identifier: String,
    last_lsn: u64,
}

/// The read-back of the step that did `action` to the same resource: step ids are `<action>-<resource>`.
fn step_output<T: for<'a> Deserialize<'a>>(job: &Job, action: &str) -> Option<T> {
    let resource = job.step.as_str().strip_prefix(job.action.name())?;
    let step = StepId::new(format!("{action}{resource}")).ok()?;
    serde_json::from_str(job.evidence.get(&step)?).ok()
}

/// Formats a WAL position as PostgreSQL does: `16/B374D848`.
fn format_lsn(position: u64) -> String {
    mesh_core::model::step_output::Lsn(position).to_string()
}
