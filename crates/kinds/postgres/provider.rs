//! PostgreSQL servers: what is observed of one, for each action on it, and the calls.
//!
//! Every change to a server runs in a session named after its intent. That session first ends the sessions of older
//! intents, then proves from the server's notes (`mesh.fence`) or timeline that no newer intent has acted. A statement
//! whose client is gone ends with its session, so an older change never runs after a newer one.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use mesh_core::controller::drift::READ_TIMEOUT;
use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::health::signal::FenceState;
use mesh_core::kinds::StepSpec;
use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep, Postgresql};
use mesh_core::model::ids::{RegionId, StepId};
use mesh_core::model::time::duration_millis;
use mesh_core::plan::Direction;
use mesh_core::plan::job::{CallResult, Job, Observation};
use mesh_provider_api::probe::ResourceQuestion;
use mesh_provider_api::{Lag, Replica};
use mesh_providers::aws::error::ReadError;
use mesh_providers::dns::Resolver;
use mesh_providers::kind::{Context, Kind, unnamed};
use mesh_providers::survey::Scene;
use mesh_providers::trouble::Trouble;
use serde::Deserialize;

mod admission;
mod behind;
mod call;
mod caught_up;
mod check_replica;
mod clients;
mod connect;
mod count;
mod diagnose;
mod fence;
mod fence_state;
mod health;
mod logins;
mod notes;
mod origin;
mod positions;
pub mod probe;
mod promote;
mod prospect;
mod rejoin;
mod silence;
pub(crate) mod state;
mod synchronous;
#[cfg(test)]
mod tests;
mod tls;
mod unfence;
mod unfenced;

use connect::{ConnectError, Sessions};
use prospect::Prospect;
use state::State;

/// A healthy replica in the agent's own region answers within this time.
const LOOK_WITHIN: Duration = Duration::from_secs(5);

pub(crate) struct Servers {
    sessions: Sessions,
    positions: positions::Positions,
    silences: silence::Silences,
    rejoins: rejoin::Rejoins,
    resolver: Resolver,
}

#[async_trait]
impl Kind for Servers {
    type Resource = BTreeMap<RegionId, PostgresInstance>;
    type Step = PostgresStep;

    const CALLS_AWS: bool = false;

    async fn new(Context { config, resolver, .. }: &Context) -> Self {
        Self {
            sessions: Sessions::new(config.credentials_dir.clone(), resolver.clone()),
            positions: positions::Positions::default(),
            silences: silence::Silences::default(),
            rejoins: rejoin::Rejoins::new(&config.postgresql),
            resolver: resolver.clone(),
        }
    }

    async fn observe(&self, job: &Job, step: &Self::Step, accepted: Option<&str>) -> Result<Observation, ReadError> {
        self.look(job, step, accepted).await.map_err(|error| ReadError::Unreadable(error.text()))
    }

    async fn call(&self, job: &Job, step: &Self::Step, _: &str) -> CallResult {
        match step {
            PostgresStep::Fence { instance, .. } => fence::call(&self.sessions, instance, job).await,
            PostgresStep::Unfence { instance } => unfence::call(&self.sessions, instance, job).await,
            PostgresStep::Promote { instance } => {
                let Some(looked) = evidence(job, PostgresStep::CHECK_REPLICA) else {
                    return CallResult::Rejected { reason: "the check of the replica left no record".to_owned() };
                };
                promote::call(&self.sessions, instance, job, &looked).await
            }
            PostgresStep::Rejoin { instance, source } => {
                self.rejoins.call(&self.sessions, instance, source, job.token).await
            }
            PostgresStep::CheckReplica { .. }
            | PostgresStep::AwaitCaughtUp { .. }
            | PostgresStep::AwaitLag { .. }
            | PostgresStep::Clients { .. } => {
                CallResult::Rejected { reason: format!("{} changes nothing, so it has no call", step.name()) }
            }
        }
    }

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
        join_all(
            examination
                .manifest
                .resources_of(Postgresql::of)
                .map(|(_, Postgresql { instances })| diagnose::server(scene, examination, instances)),
        )
        .await
        .concat()
    }

    async fn probe(
        &self,
        resource: &Self::Resource,
        question: &ResourceQuestion,
        region: &RegionId,
        timeout: Duration,
    ) -> Result<Duration, Trouble> {
        let instance = server(resource, region).map_err(|error| Trouble::own(error.reason()))?;
        let &ResourceQuestion { is_primary, lag_max, lag_bytes_max, .. } = question;
        let question = health::PostgresqlQuestion { instance: instance.clone(), is_primary, lag_max, lag_bytes_max };
        question.answer(self.seen(instance, timeout).await)
    }

    /// The primary is queried too: a replica may not know that it no longer receives anything.
    async fn lag(
        &self,
        resource: &Self::Resource,
        replica: &Replica,
        timeout: Duration,
    ) -> Result<Option<Lag>, ReadError> {
        let behind = self.behind(server(resource, &replica.region)?, resource.get(&replica.active), timeout).await;
        Ok(behind.map_err(ReadError::Unreadable)?.map(Lag::Current))
    }

    async fn count(
        &self,
        resource: &Self::Resource,
        replica: &Replica,
        table: Option<&str>,
    ) -> Result<(u64, u64), ReadError> {
        let table = table.ok_or_else(|| unnamed("table", &replica.region))?;
        let there = self.rows(server(resource, &replica.active)?, table).await.map_err(ReadError::Unreadable)?;
        Ok((there, self.rows(server(resource, &replica.region)?, table).await.map_err(ReadError::Unreadable)?))
    }

    async fn fence_state(&self, step: &Self::Step, _: Option<&Self::Step>) -> Result<Option<FenceState>, ReadError> {
        let PostgresStep::Fence { instance, .. } = step else { return Ok(None) };
        self.read_fence(instance, READ_TIMEOUT).await.map(Some).map_err(ReadError::Unreadable)
    }
}

impl Servers {
    async fn look(&self, job: &Job, step: &PostgresStep, accepted: Option<&str>) -> Result<Observation, ConnectError> {
        match step {
            PostgresStep::CheckReplica { instance, .. } if job.direction == Direction::Undo => {
                Ok(check_replica::still_replica(&self.state(instance).await?))
            }
            PostgresStep::CheckReplica { instance, source, promoted_ok } => {
                let (session, origin) = tokio::join!(self.sessions.open(instance), self.origin(instance, source));
                let session = session?;
                let prospect = Prospect::read_closely(&session).await?;
                let is_proven = origin.is_some() || self.names(prospect.follows.as_ref(), source).await;
                let seen = check_replica::Seen {
                    state: State::read(&session).await?,
                    prospect,
                    origin,
                    is_source: instance == source,
                    is_known: is_proven || instance == source || job.retried_by_person,
                };
                Ok(check_replica::observe(&seen, *promoted_ok))
            }
            PostgresStep::Fence { instance, replica_ok } => {
                let session = self.sessions.open(instance).await?;
                Ok(clients::with_ended(fence::observe(&fence::look(&session).await?, *replica_ok, job.token), accepted))
            }
            PostgresStep::Unfence { instance } => {
                let session = self.sessions.open(instance).await?;
                let state = State::read(&session).await?;
                let notes = notes::read(&session, &state).await?;
                Ok(unfence::observe(&state, &notes, job.token))
            }
            PostgresStep::AwaitCaughtUp { instance } => {
                let session = self.sessions.open(instance).await?;
                let state = State::read(&session).await?;
                let left = state::left_timeline_at(&session, &state).await?;
                Ok(caught_up::observe(&state, left, evidence(job, PostgresStep::FENCE).as_ref()))
            }
            PostgresStep::AwaitLag { instance, source, lag_max } => {
                let behind = self.behind(instance, Some(source), LOOK_WITHIN).await;
                // Only a switchover has this step, and it promises that nothing is lost.
                let refusal = self.positions.origin(instance).and_then(|origin| origin.unfenced.subscriptions());
                Ok(refusal.map_or_else(|| near(behind, *lag_max), Observation::blocked))
            }
            PostgresStep::Promote { instance } => {
                let session = self.sessions.open(instance).await?;
                let state = State::read(&session).await?;
                let prospect = if state.in_recovery { None } else { Some(Prospect::read(&session).await?) };
                let seen = promote::Seen {
                    commits_hang: prospect
                        .and_then(|prospect| prospect.commits_would_hang())
                        .map(|problem| problem.to_string()),
                    notes: notes::read(&session, &state).await?,
                    left: state::left_timeline_at(&session, &state).await?,
                    looked: evidence(job, PostgresStep::CHECK_REPLICA),
                    fenced: evidence(job, PostgresStep::FENCE),
                    positions: self.positions.history_of(instance),
                    state,
                };
                Ok(promote::observe(&seen, job.token, accepted.is_some()))
            }
            PostgresStep::Clients { instance, source, percent } => {
                let left = tokio::time::timeout(LOOK_WITHIN, self.clients(source));
                let (here, left) = tokio::join!(self.clients(instance), left);
                if left.is_err() {
                    self.sessions.forget(source);
                }
                let ended = evidence::<clients::Ended>(job, PostgresStep::FENCE).map(|fence| fence.clients);
                let seen = clients::Seen { ended, left: left.ok().and_then(Result::ok), here: here? };
                Ok(clients::observe(&seen, &source.address(), &instance.address(), *percent))
            }
            PostgresStep::Rejoin { instance, source } => {
                let (here, there) = (self.state(instance).await.ok(), self.state(source).await?);
                Ok(self.rejoins.observe(&self.sessions, (instance, here), (source, there), accepted.is_some()).await)
            }
        }
    }

    async fn clients(&self, instance: &PostgresInstance) -> Result<Vec<clients::Group>, ConnectError> {
        self.sessions.open(instance).await?.json(&clients::statement()).await
    }

    async fn state(&self, instance: &PostgresInstance) -> Result<State, ConnectError> {
        State::read(&*self.sessions.open(instance).await?).await
    }
}

fn server<'a>(
    instances: &'a BTreeMap<RegionId, PostgresInstance>,
    region: &RegionId,
) -> Result<&'a PostgresInstance, ReadError> {
    instances.get(region).ok_or_else(|| unnamed("server", region))
}

/// Observes whether the replica's lag is at most `lag_max`.
fn near(behind: Result<Option<Duration>, String>, lag_max: Duration) -> Observation {
    match behind {
        Ok(Some(lag)) if lag <= lag_max => {
            Observation::Satisfied { read_back: format!("{{\"lag_ms\":{}}}", duration_millis(lag)) }
        }
        Ok(Some(lag)) => Observation::Pending {
            note: format!("{} ms behind, {} ms are allowed", lag.as_millis(), lag_max.as_millis()),
        },
        Ok(None) => Observation::Pending { note: "the replica's lag cannot be measured now".to_owned() },
        Err(reason) => Observation::Unreadable { reason },
    }
}

/// The part of the replica check's read-back that the promotion uses.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct Looked {
    in_recovery: bool,
    timeline: u32,
    system_identifier: String,
}

/// The part of the fence's read-back that is used by steps that wait for its last WAL.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct Fenced {
    timeline: u32,
    system_identifier: String,
    last_lsn: u64,
}

/// The read-back of the step that did `action` to the same resource: step ids are `<action>-<resource>`.
fn evidence<T: for<'a> Deserialize<'a>>(job: &Job, action: &str) -> Option<T> {
    let resource = job.step.as_str().strip_prefix(job.action.name())?;
    let step = StepId::new(format!("{action}{resource}")).ok()?;
    serde_json::from_str(job.evidence.get(&step)?).ok()
}

/// Formats a WAL position as PostgreSQL does: `16/B374D848`.
fn lsn(position: u64) -> String {
    mesh_core::model::step_output::Lsn(position).to_string()
}
