//! The I/O half of every kind of resource. `KIND/provider.rs` implements [`Kind`]; the list at the end of this file routes
//! steps, resources and DNS names to it. Nothing here decides: providers observe and call.

#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants"))]

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::future::join_all;
use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::health::signal::{FenceState, NameDrift};
use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::postgres::Postgresql;
use mesh_core::kinds::rds::Rds;
use mesh_core::kinds::{ResourceSpec, ResourceStep};
use mesh_core::manifest::{Manifest, Steer, TrafficRecord};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::plan::job::{CallResult, Job, Observation};
use mesh_core::plan::{Action, Step};
use mesh_provider_api::config::{ProvidersConfig, SetupError};
use mesh_provider_api::probe::{Answer, Question, ResourceQuestion};
use mesh_provider_api::{Lag, Probes, Provider, Replica};
use mesh_providers::aws::Aws;
use mesh_providers::aws::error::ReadError;
use mesh_providers::common::{Common, fences};
use mesh_providers::dns::Resolver;
use mesh_providers::kind::{Context, Kind};
use mesh_providers::survey::{Discovery, Kinds, Scene};
use mesh_providers::trouble::Trouble;

mod api_gateway {
    pub(crate) mod provider;
}
mod aurora {
    pub(crate) mod provider;
}
mod auto_scaling {
    pub(crate) mod provider;
}
mod dns {
    pub(crate) mod provider;
}
mod dynamodb {
    pub(crate) mod provider;
}
mod ecs {
    pub(crate) mod provider;
}
mod eks {
    pub(crate) mod provider;
}
mod elasticache {
    pub(crate) mod provider;
}
mod lambda {
    pub(crate) mod provider;
}
mod mesh_dns {
    pub(crate) mod provider;
}
mod msk {
    pub(crate) mod provider;
}
mod postgres {
    pub(crate) mod provider;
}
mod rds {
    pub(crate) mod provider;
}
mod rfc2136 {
    pub(crate) mod provider;
}
mod route53 {
    pub(crate) mod provider;
}
#[cfg(test)]
mod tests;

/// For `tests/fuzz`.
#[doc(hidden)]
pub use postgres::provider::state::last_switch;

/// The pause before counting again. Counts may differ only because writes are still being replicated.
const RECOUNT_AFTER: Duration = Duration::from_secs(2);
/// A count that took longer than this is not repeated immediately.
const RECOUNT_WITHIN: Duration = Duration::from_secs(5);

#[async_trait]
impl Provider for Providers {
    async fn observe(&self, job: &Job, accepted: Option<&str>) -> Observation {
        match self.common.misplaced(job) {
            Some(reason) => Observation::blocked(reason),
            None => self.route_observe(job, accepted).await.unwrap_or_else(Observation::from),
        }
    }

    async fn call(&self, job: &Job, before: &str) -> CallResult {
        match self.common.misplaced(job) {
            Some(reason) => CallResult::Rejected { reason },
            None => self.route_call(job, before).await,
        }
    }
}

#[async_trait]
impl Probes for Providers {
    async fn ask(&self, question: &Question, about: &RegionId, timeout: Duration) -> Answer {
        let result = if let Question::Resource(question) = question {
            self.route_probe(question, about, timeout).await
        } else {
            self.common.probe(question, about, timeout).await
        };
        result.map_or_else(Answer::from, |latency| Answer::Passed { latency })
    }

    async fn lag(&self, replica: &Replica, timeout: Duration) -> Result<Option<Lag>, String> {
        self.route_lag(replica, timeout).await.map_err(ReadError::reason)
    }

    /// If the counts differ, counts once more after replication has had time to catch up.
    async fn count(&self, replica: &Replica, table: Option<&str>) -> Result<(u64, u64), String> {
        let began = Instant::now();
        let (there, here) = self.route_count(replica, table).await.map_err(ReadError::reason)?;
        if there == here || began.elapsed() > RECOUNT_WITHIN {
            return Ok((there, here));
        }
        tokio::time::sleep(RECOUNT_AFTER).await;
        self.route_count(replica, table).await.map_err(ReadError::reason)
    }

    async fn records_astray(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<NameDrift>, String> {
        self.route_drift(traffic, active).await.map_err(ReadError::reason)
    }

    async fn fence_state(&self, service: &ServiceId, fence: &Step) -> Result<FenceState, String> {
        match self.route_fence_state(fence).await.map_err(ReadError::reason)? {
            Some(state) => Ok(state),
            None => fences::observed_state(self, service, fence).await,
        }
    }
}

/// Declares [`Providers`] from one entry for each kind: its module and type, and the patterns of what it handles. The
/// patterns bind the two names that precede the list.
macro_rules! kinds {
    (|$step:ident, $resource:ident| $(
        $kind:ident::$Type:ident { steps: $steps:pat $(, resources: $resources:pat)? $(, names: $names:pat)? }
    )+) => {
        /// The providers of one agent.
        pub struct Providers {
            common: Common,
            $( $kind: $kind::provider::$Type, )+
        }

        impl Providers {
            /// Reads the AWS environment; sends nothing.
            pub async fn new(config: ProvidersConfig) -> Result<Arc<Self>, SetupError> {
                config.aws.check()?;
                let aws = Arc::new(Aws::load(&config).await);
                let context = Context { resolver: Resolver::new(config.nameservers.clone()), aws, config };
                Ok(Arc::new(Self { common: Common::new(&context), $( $kind: Kind::new(&context).await, )+ }))
            }

            async fn route_observe(&self, job: &Job, accepted: Option<&str>) -> Result<Observation, ReadError> {
                $( if let $steps = &job.action {
                    return self.$kind.observe(job, $step, accepted).await;
                } )+
                Ok(self.common.observe(job, accepted).await)
            }

            async fn route_call(&self, job: &Job, before: &str) -> CallResult {
                $( if let $steps = &job.action {
                    return self.$kind.call(job, $step, before).await;
                } )+
                self.common.call(job).await
            }

            async fn route_fence_state(&self, fence: &Step) -> Result<Option<FenceState>, ReadError> {
                $( if let $steps = &fence.action {
                    let undo = if let Some($steps) = &fence.undo { Some($step) } else { None };
                    return self.$kind.fence_state($step, undo).await;
                } )+
                Ok(None)
            }

            async fn route_probe(
                &self,
                question: &ResourceQuestion,
                region: &RegionId,
                timeout: Duration,
            ) -> Result<Duration, Trouble> {
                match &question.resource {
                    $($( $resources => self.$kind.probe($resource, question, region, timeout).await, )?)+
                }
            }

            async fn route_lag(&self, replica: &Replica, timeout: Duration) -> Result<Option<Lag>, ReadError> {
                match &replica.resource { $($( $resources => self.$kind.lag($resource, replica, timeout).await, )?)+ }
            }

            async fn route_count(&self, replica: &Replica, table: Option<&str>) -> Result<(u64, u64), ReadError> {
                match &replica.resource { $($( $resources => self.$kind.count($resource, replica, table).await, )?)+ }
            }

            async fn route_drift(&self, name: &TrafficRecord, active: &RegionId) -> Result<Option<NameDrift>, ReadError> {
                match name.steer { $($( $names => self.$kind.drift(name, active).await, )?)+ }
            }
        }

        #[async_trait]
        impl Kinds for Providers {
            fn calls_aws(&self, manifest: &Manifest) -> bool {
                #[expect(unused_variables, reason = "the patterns bind the resource")]
                let for_resources = manifest.resources.iter().any(|it| match &it.kind {
                    $($( $resources => $kind::provider::$Type::CALLS_AWS, )?)+
                });
                let for_names = manifest.traffic.iter().any(|name| match name.steer {
                    $($( $names => $kind::provider::$Type::CALLS_AWS, )?)+
                });
                for_resources || for_names || manifest.fence.throttled().next().is_some()
            }

            async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
                join_all([$( self.$kind.diagnose(scene, examination), )+]).await.concat()
            }

            async fn discover(&self, discovery: &Discovery<'_>) {
                join_all([$( self.$kind.discover(discovery), )+]).await;
            }
        }
    };
}

// The first entry whose pattern matches a step gets it.
kinds! { |step, resource|
    rds::Databases { steps: Action::Resource(ResourceStep::Rds(step)), resources: ResourceSpec::Rds(Rds { instances: resource, .. }) }
    postgres::Servers { steps: Action::Resource(ResourceStep::Postgresql(step)), resources: ResourceSpec::Postgresql(Postgresql { instances: resource }) }
    dynamodb::DynamodbProvider {
        steps: Action::Resource(ResourceStep::DynamodbGlobalTable(step)),
        resources: ResourceSpec::DynamodbGlobalTable(resource)
    }
    eks::EksProvider {
        steps: Action::Resource(ResourceStep::Eks(step)),
        resources: ResourceSpec::Eks(resource)
    }
    ecs::EcsProvider {
        steps: Action::Resource(ResourceStep::Ecs(step)),
        resources: ResourceSpec::Ecs(resource)
    }
    msk::MskProvider {
        steps: Action::Resource(ResourceStep::Msk(step)),
        resources: ResourceSpec::Msk(resource)
    }
    aurora::AuroraProvider {
        steps: Action::Resource(ResourceStep::Aurora(step)),
        resources: ResourceSpec::Aurora(resource)
    }
    elasticache::ElasticacheProvider {
        steps: Action::Resource(ResourceStep::Elasticache(step)),
        resources: ResourceSpec::Elasticache(resource)
    }
    auto_scaling::AutoScalingProvider {
        steps: Action::Resource(ResourceStep::AutoScaling(step)),
        resources: ResourceSpec::AutoScaling(resource)
    }
    lambda::LambdaProvider {
        steps: Action::Resource(ResourceStep::LambdaEventSource(step)),
        resources: ResourceSpec::LambdaEventSource(resource)
    }
    api_gateway::Stages { steps: Action::Resource(ResourceStep::ApiGateway(step)) }
    rfc2136::Zones {
        steps: Action::Resource(ResourceStep::Dns(step @ (DnsStep::DnsCheck { .. } | DnsStep::DnsReplace { .. } | DnsStep::DnsCreateToken { .. }))),
        names: Steer::Rfc2136
    }
    mesh_dns::NameServers {
        steps: Action::Resource(ResourceStep::Dns(step @ (DnsStep::MeshDnsCheck { .. } | DnsStep::MeshDnsAnswer { .. }))),
        names: Steer::MeshDns
    }
    route53::Records { steps: Action::Resource(ResourceStep::Dns(step)), names: Steer::Route53Records | Steer::Route53Health }
}
