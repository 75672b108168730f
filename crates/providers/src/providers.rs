//! The one provider that an agent holds: it dispatches each action to the module that implements it.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesh_core::execute::{CallResult, Job, Observation};
use mesh_core::ids::RegionId;
use mesh_core::kinds::Declared;
use mesh_core::manifest::{PostgresInstance, Steer, TrafficRecord};
use mesh_core::plan::Action;
use mesh_core::time::Timestamp;

use crate::aws::apigateway::ApiGateway;
use crate::aws::cloudwatch::CloudWatch;
use crate::aws::rds::Rds;
use crate::aws::route53::Route53;
use crate::aws::sns::Sns;
use crate::aws::sts::{Caller, Sts};
use crate::clock::unix_now;
use crate::config::{ProvidersConfig, SetupError};
use crate::dns::Resolver;
use crate::gateway::Stages;
use crate::hook::Hooks;
use crate::outlets::Outlets;
use crate::postgres::Servers;
use crate::probe::files::Files;
use crate::probe::{self, Answer, Asker, Asks};
use crate::program::Programs;
use crate::rds::Databases;
use crate::rfc2136::{Fault, Zones};
use crate::route53::{Records, health};
use crate::sns::Notices;
use crate::trouble::Trouble;
use crate::verify::{self, Question};
use crate::{Provider, ServerSeen, aws, clients, kinds, mesh_dns, resolvers};

pub struct Providers {
    region: RegionId,
    call_timeout: Duration,
    asker: Asker,
    resolver: Resolver,
    sts: Sts,
    databases: Databases,
    records: Records,
    zones: Zones,
    served: mesh_dns::Zones,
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
            records: Records::new(
                Route53::new(&aws::config::for_route53(&regional, &config.region, &config.aws).await),
                config.route53_nameservers.clone(),
                resolver.clone(),
            )
            .answering_checks(config.answers_checks),
            served: mesh_dns::Zones(config.name_servers.clone()),
            zones: Zones::new(
                config.zones.clone(),
                Files { dir: config.credentials_dir.clone() },
                config.aws.call_timeout,
            ),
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
    pub async fn records_astray(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<String>, String> {
        match traffic.steer {
            Steer::Route53Records | Steer::Route53Health => {
                self.records.astray(traffic, active).await.map_err(aws::error::ReadError::reason)
            }
            Steer::Rfc2136 => self.zones.astray(traffic, active).await.map_err(Fault::reason),
            Steer::MeshDns => self.served.astray(traffic, active).await,
        }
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
            | Action::ApiGatewayClose { .. }
            | Action::ApiGatewayOpen { .. }
            | Action::Kind { .. }
            | Action::ResolversAnswer { .. }
            | Action::SnsNotify { .. } => job.region == self.region,
            Action::Grant | Action::Wait { .. } | Action::Approve { .. } | Action::OtherRun { .. } => {
                return Some(format!(
                    "a {} is committed by the coordinators; no agent carries it out",
                    job.action.name()
                ));
            }
            Action::Route53Check { .. }
            | Action::Route53Replace { .. }
            | Action::Route53CreateToken { .. }
            | Action::Route53HealthCheck { .. }
            | Action::Route53SetUp { .. }
            | Action::SteerCheck { .. }
            | Action::SteerMove { .. }
            | Action::DnsCheck { .. }
            | Action::DnsReplace { .. }
            | Action::DnsCreateToken { .. }
            | Action::MeshDnsCheck { .. }
            | Action::MeshDnsAnswer { .. }
            | Action::Notify { .. }
            | Action::ClientsLeave { .. }
            | Action::HttpVerify { .. } => true,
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
            Action::Route53Check { .. } => self.records.check(job).await,
            Action::Route53Replace { .. } | Action::Route53CreateToken { .. } => {
                self.records.observe(job, accepted).await
            }
            Action::Route53HealthCheck { url, passes, .. } => {
                self.records.observe_health_check(url, *passes, accepted).await
            }
            Action::Route53SetUp { .. } => match health::as_replace(job, unix_now()) {
                Ok(job) => self.records.observe(&job, accepted).await,
                Err(observation) => observation,
            },
            Action::SteerCheck { zone_id, record, sets } => self.records.look_at_steered(zone_id, record, sets).await,
            Action::SteerMove { record, sets, .. } => self.records.observe_steered(record, sets).await,
            Action::DnsCheck { .. } | Action::DnsReplace { .. } | Action::DnsCreateToken { .. } => {
                self.zones.observe(job).await
            }
            Action::MeshDnsCheck { .. } | Action::MeshDnsAnswer { .. } => self.served.observe(job).await,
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
            Action::ApiGatewayClose { .. } | Action::ApiGatewayOpen { .. } => self.stages.observe(job).await,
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
            Action::Route53Replace { .. } | Action::Route53CreateToken { .. } => self.records.call(job, before).await,
            Action::Route53HealthCheck { url, .. } => self.records.create_health_check(job, url).await,
            Action::Route53SetUp { .. } => match health::as_replace(job, unix_now()) {
                Ok(job) => self.records.call(&job, before).await,
                Err(_) => CallResult::Rejected { reason: "a health check of the name is not there".to_owned() },
            },
            Action::DnsReplace { .. } | Action::DnsCreateToken { .. } => self.zones.call(job, before).await,
            Action::SnsNotify { .. } => self.notices.call(job).await,
            Action::Notify { .. } => self.outlets.call(job).await,
            Action::Postgres(step) => self.servers.call(job, step).await,
            Action::HookFence { .. } | Action::HookUnfence { .. } => self.hooks.call(job).await,
            Action::ApiGatewayClose { .. } | Action::ApiGatewayOpen { .. } => self.stages.call(job, before).await,
            Action::RunProgram { program } => self.programs.call(job, program).await,
            Action::Kind { act } => self.kinds.call(job, act, before).await,
            Action::ClientsLeave { .. }
            | Action::ResolversAnswer { .. }
            | Action::Route53Check { .. }
            | Action::SteerCheck { .. }
            | Action::SteerMove { .. }
            | Action::DnsCheck { .. }
            | Action::MeshDnsCheck { .. }
            | Action::MeshDnsAnswer { .. }
            | Action::HttpVerify { .. }
            | Action::Wait { .. }
            | Action::Approve { .. }
            | Action::OtherRun { .. }
            | Action::Grant => {
                CallResult::Rejected { reason: format!("{} changes nothing, so it has no call", job.action.name()) }
            }
        }
    }
}
