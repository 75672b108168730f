//! DNS names: sends each step to Route 53, to the zone's own server, or to the agents that answer the name.

use aws_config::SdkConfig;
use mesh_core::health::signal::NameDrift;
use mesh_core::manifest::{Steer, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::DnsStep;
use mesh_core::plan::job::{CallResult, Job, Observation};

use crate::aws::config::for_route53;
use crate::aws::error::ReadError;
use crate::aws::route53::Route53;
use crate::clock::unix_now;
use crate::config::ProvidersConfig;
use crate::dns::Resolver;
use crate::kinds::no_call;
use crate::mesh_dns;
use crate::probe::files::Files;
use crate::rfc2136::{Fault, Zones};
use crate::route53::{Records, health};

pub(crate) struct Names {
    records: Records,
    zones: Zones,
    served: mesh_dns::Zones,
}

impl Names {
    pub(crate) async fn new(config: &ProvidersConfig, regional: &SdkConfig, resolver: Resolver) -> Self {
        let route53 = Route53::new(&for_route53(regional, &config.region, &config.aws).await);
        let records = Records::new(route53, config.route53_nameservers.clone(), resolver);
        let keys = Files { dir: config.credentials_dir.clone() };
        Self {
            records: records.answering_checks(config.answers_checks),
            zones: Zones::new(config.zones.clone(), keys, config.aws.call_timeout),
            served: mesh_dns::Zones(config.name_servers.clone()),
        }
    }

    pub(crate) async fn astray(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<NameDrift>, String> {
        match traffic.steer {
            Steer::Route53Records | Steer::Route53Health => {
                self.records.astray(traffic, active).await.map_err(ReadError::reason)
            }
            Steer::Rfc2136 => self.zones.astray(traffic, active).await.map_err(Fault::reason),
            Steer::MeshDns => self.served.astray(traffic, active).await,
        }
    }

    pub(crate) async fn observe(&self, job: &Job, step: &DnsStep, accepted: Option<&str>) -> Observation {
        match step {
            DnsStep::Route53Check { .. } => self.records.check(job).await,
            DnsStep::Route53Replace { .. } | DnsStep::Route53CreateToken { .. } => {
                self.records.observe(job, accepted).await
            }
            DnsStep::Route53HealthCheck { url, passes, .. } => {
                self.records.observe_health_check(url, *passes, accepted).await
            }
            DnsStep::Route53SetUp { .. } => match health::as_replace(job, unix_now()) {
                Ok(job) => self.records.observe(&job, accepted).await,
                Err(observation) => observation,
            },
            DnsStep::SteerCheck { zone_id, record, sets } => self.records.look_at_steered(zone_id, record, sets).await,
            DnsStep::SteerMove { record, sets, .. } => self.records.observe_steered(record, sets).await,
            DnsStep::DnsCheck { .. } | DnsStep::DnsReplace { .. } | DnsStep::DnsCreateToken { .. } => {
                self.zones.observe(job).await
            }
            DnsStep::MeshDnsCheck { .. } | DnsStep::MeshDnsAnswer { .. } => self.served.observe(job).await,
        }
    }

    pub(crate) async fn call(&self, job: &Job, step: &DnsStep, before: &str) -> CallResult {
        match step {
            DnsStep::Route53Replace { .. } | DnsStep::Route53CreateToken { .. } => self.records.call(job, before).await,
            DnsStep::Route53HealthCheck { url, .. } => self.records.create_health_check(job, url).await,
            DnsStep::Route53SetUp { .. } => match health::as_replace(job, unix_now()) {
                Ok(job) => self.records.call(&job, before).await,
                Err(_) => CallResult::Rejected { reason: "a health check of the name is not there".to_owned() },
            },
            DnsStep::DnsReplace { .. } | DnsStep::DnsCreateToken { .. } => self.zones.call(job, before).await,
            DnsStep::Route53Check { .. }
            | DnsStep::SteerCheck { .. }
            | DnsStep::SteerMove { .. }
            | DnsStep::DnsCheck { .. }
            | DnsStep::MeshDnsCheck { .. }
            | DnsStep::MeshDnsAnswer { .. } => no_call(job),
        }
    }
}
