//! The one provider that an agent holds: it dispatches each action to the module that implements it.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesh_core::health::signal::NameDrift;
use mesh_core::kinds::Declared;
use mesh_core::manifest::{PostgresInstance, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Action;
use mesh_core::plan::job::{CallResult, Job, Observation};

use crate::aws::apigateway::ApiGateway;
use crate::aws::cloudwatch::CloudWatch;
use crate::aws::rds::Rds;
use crate::aws::sns::Sns;
use crate::aws::sts::{Caller, Sts};
use crate::clock::unix_now;
use crate::config::{ProvidersConfig, SetupError};
use crate::dns::Resolver;
use crate::hook::Hooks;
use crate::kinds::api_gateway::Stages;
use crate::names::Names;
use crate::outlets::Outlets;
use crate::postgres::Servers;
use crate::probe::{self, Answer, Asker, Asks};
use crate::program::Programs;
use crate::rds::Databases;
use crate::sns::Notices;
use crate::trouble::Trouble;
use crate::verify::{self, Question};
use crate::{Provider, ServerSeen, aws, clients, kinds, resolvers};

mod fences;

pub struct Providers {
    region: RegionId,
    call_timeout: Duration,
    asker: Asker,
    resolver: Resolver,
    sts: Sts,
    databases: Databases,
    names: Names,
    notices: Notices,
    outlets: Outlets,
    pub(crate) servers: Servers,
    hooks: Hooks,
    programs: Programs,
    stages: Stages,
    pub(crate) kinds: kinds::Aws,
}

impl Providers {
    /// Reads the AWS environment; sends nothing.
    pub async fn new(config: ProvidersConfig) -> Result<Arc<Self>, SetupError> {
        config.aws.check()?;
        let resolver = Resolver::new(config.nameservers.clone());
        let regional = aws::config::load(&config.region, &config.aws).await;
        let asker = Asker::new(&config, regional.clone(), resolver.clone());
        Ok(Arc::new(Self {
            call_timeout: config.aws.call_timeout,
            sts: Sts::new(&regional),
            databases: Databases::new(Rds::new(&regional), CloudWatch::new(&regional, config.aws.cloudwatch_period_s)),
            names: Names::new(&config, &regional, resolver.clone()).await,
            notices: Notices::new(Sns::new(&regional), config.region.clone()),
            outlets: Outlets::new(asker.dialer().clone(), config.aws.call_timeout),
            servers: Servers::new(config.credentials_dir.clone(), &config.postgresql, resolver.clone()),
            hooks: Hooks(config.hooks.clone()),
            programs: Programs::new(&config),
            stages: Stages(ApiGateway::new(&regional)),
            kinds: kinds::Aws::new(&regional, &config.region, config.aws.call_timeout, config.aws.cloudwatch_period_s),
            asker,
            resolver,
            region: config.region,
        }))
    }

    /// Whose AWS credentials these are.
    pub async fn caller(&self) -> Result<Caller, String> {
        self.sts.caller().await.map_err(aws::error::ReadError::reason)
    }

    /// The replication lag of a read replica of this region, as last published, and the time of that measurement.
    /// `None`: nothing was published in the last ten minutes, or it does not replicate.
    pub async fn rds_lag(&self, instance: &str) -> Result<Option<(Duration, Timestamp)>, String> {
        self.databases.lag(instance, unix_now()).await.map_err(aws::error::ReadError::reason)
    }

    /// How far the copy of a resource in `region` is behind, as last published here, and the time of that measurement.
    pub async fn declared_lag(
        &self,
        resource: &Declared,
        region: &RegionId,
    ) -> Result<Option<(Duration, Timestamp)>, String> {
        self.kinds.lag(resource, region, unix_now()).await.map_err(aws::error::ReadError::reason)
    }

    /// Describes the mismatch, if a name does not answer what the manifest says for the active region.
    pub async fn records_astray(
        &self,
        traffic: &TrafficRecord,
        active: &RegionId,
    ) -> Result<Option<NameDrift>, String> {
        self.names.astray(traffic, active).await
    }

    /// How far a PostgreSQL replica is behind its primary, which may be dead. `None` if that cannot be determined now.
    pub async fn postgres_lag(
        &self,
        replica: &PostgresInstance,
        primary: Option<&PostgresInstance>,
        timeout: Duration,
    ) -> Result<Option<Duration>, String> {
        self.servers.behind(replica, primary, timeout).await
    }

    /// The current state of a PostgreSQL server in any region.
    pub async fn postgres_look(&self, instance: &PostgresInstance, timeout: Duration) -> Result<ServerSeen, Trouble> {
        self.servers.seen(instance, timeout).await
    }

    /// Why this agent may not carry out `job`, if so: databases, clusters, tables and topics are reached with its own
    /// region's role.
    fn misplaced(&self, job: &Job) -> Option<String> {
        let here = match &job.action {
            Action::Rds(_)
            | Action::Postgres(_)
            | Action::HookFence { .. }
            | Action::HookUnfence { .. }
            | Action::RunProgram { .. }
            | Action::ApiGateway(_)
            | Action::Kind { .. }
            | Action::ResolversAnswer { .. }
            | Action::SnsNotify { .. } => job.region == self.region,
            Action::Grant | Action::Wait { .. } | Action::Approve { .. } | Action::OtherRun { .. } => {
                return Some(format!(
                    "a {} is committed by the coordinators; no agent carries it out",
                    job.action.name()
                ));
            }
            Action::Dns(_) | Action::Notify { .. } | Action::ClientsLeave { .. } | Action::HttpVerify { .. } => true,
        };
        (!here).then(|| format!("the step is for {}, and this agent acts in {}", job.region, self.region))
    }
}

#[async_trait]
impl Asks for Providers {
    async fn ask(&self, question: &probe::Question, about: &RegionId, timeout: Duration) -> Answer {
        self.asker.ask(question, about, timeout, unix_now(), &self.servers).await
    }
}

#[async_trait]
impl Provider for Providers {
    async fn observe(&self, job: &Job, accepted: Option<&str>) -> Observation {
        if let Some(reason) = self.misplaced(job) {
            return Observation::Blocked { reason };
        }
        match &job.action {
            Action::Rds(step) => self.databases.observe(job, step, accepted).await,
            Action::Dns(step) => self.names.observe(job, step, accepted).await,
            Action::SnsNotify { .. } => self.notices.observe(job, accepted, unix_now()).await,
            Action::Notify { .. } => self.outlets.observe(job, accepted).await,
            Action::HttpVerify { url, expect_status, body_contains, consecutive } => {
                let question = Question {
                    url,
                    expect_status: *expect_status,
                    body_contains: body_contains.as_deref(),
                    consecutive: *consecutive,
                };
                verify::observe(job, &question, self.call_timeout, self.asker.dialer()).await
            }
            Action::Postgres(step) => self.servers.observe(job, step, accepted).await,
            Action::ClientsLeave { from, balancers, percent } => {
                clients::observe(&self.asker.cloudwatch_of(from), from, balancers, *percent, unix_now()).await
            }
            Action::ResolversAnswer { names } => resolvers::observe(&self.resolver, names).await,
            Action::HookFence { .. } | Action::HookUnfence { .. } => self.hooks.observe(job).await,
            Action::ApiGateway(step) => self.stages.observe(job, step).await,
            Action::RunProgram { program } => self.programs.observe(job, program, accepted).await,
            Action::Kind { act } => self.kinds.observe(job, act, accepted).await,
            Action::Grant | Action::Wait { .. } | Action::Approve { .. } | Action::OtherRun { .. } => {
                Observation::Blocked { reason: format!("a {} is committed, not carried out", job.action.name()) }
            }
        }
    }

    async fn call(&self, job: &Job, before: &str) -> CallResult {
        if let Some(reason) = self.misplaced(job) {
            return CallResult::Rejected { reason };
        }
        match &job.action {
            Action::Rds(step) => self.databases.call(job, step, before).await,
            Action::Dns(step) => self.names.call(job, step, before).await,
            Action::SnsNotify { .. } => self.notices.call(job).await,
            Action::Notify { .. } => self.outlets.call(job).await,
            Action::Postgres(step) => self.servers.call(job, step).await,
            Action::HookFence { .. } | Action::HookUnfence { .. } => self.hooks.call(job).await,
            Action::ApiGateway(step) => self.stages.call(step, before).await,
            Action::RunProgram { program } => self.programs.call(job, program).await,
            Action::Kind { act } => self.kinds.call(job, act, before).await,
            Action::ClientsLeave { .. }
            | Action::ResolversAnswer { .. }
            | Action::HttpVerify { .. }
            | Action::Wait { .. }
            | Action::Approve { .. }
            | Action::OtherRun { .. }
            | Action::Grant => kinds::no_call(job),
        }
    }
}
