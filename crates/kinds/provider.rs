//! The I/O half of every kind of resource. `KIND/provider.rs` implements [`ResourceProvider`]; the list at the end of this file routes
//! steps, resources and DNS names to it. Nothing here decides: providers observe and call.

#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants"))]

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::future::join_all;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::health::signal::{DnsDrift, FenceState};
use mesh_core::kinds::dns::DnsStep;
use mesh_core::kinds::postgres::Postgresql;
use mesh_core::kinds::rds::Rds;
use mesh_core::kinds::{ResourceSpec, ResourceStep};
use mesh_core::manifest::{Manifest, Routing, TrafficRecord};
use mesh_core::model::ids::{RegionId, ServiceId};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, Step};
use mesh_provider_api::config::{ProvidersConfig, SetupError};
use mesh_provider_api::probe::{ProbeRequest, ProbeResult, ResourceProbe};
use mesh_provider_api::{Lag, Probes, Provider, Replica};
use mesh_providers::aws::Aws;
use mesh_providers::aws::error::ReadError;
use mesh_providers::common::{CommonProvider, fences};
use mesh_providers::diagnostics::{DiagnosticContext, Discovery, ProviderRegistry};
use mesh_providers::dns::Resolver;
use mesh_providers::kind::{ProviderContext, ResourceProvider};
use mesh_providers::probe_error::ProbeError;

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
const RECOUNT_DELAY: Duration = Duration::from_secs(2);
/// A count that took longer than this is not repeated immediately.
const RECOUNT_DURATION_MAX: Duration = Duration::from_secs(5);

#[async_trait]
impl Provider for Providers {
    async fn observe(&self, job: &Job, accepted: Option<&str>) -> ResourceObservation {
        match self.common.placement_error(job) {
            Some(reason) => ResourceObservation::blocked(reason),
            None => self.route_observe(job, accepted).await.unwrap_or_else(ResourceObservation::from),
        }
    }

    async fn call(&self, job: &Job, before: &str) -> CallResult {
        match self.common.placement_error(job) {
            Some(reason) => CallResult::Rejected { reason },
            None => self.route_call(job, before).await,
        }
    }
}

#[async_trait]
impl Probes for Providers {
    async fn probe(&self, probe: &ProbeRequest, region: &RegionId, timeout: Duration) -> ProbeResult {
        let result = if let ProbeRequest::Resource(probe) = probe {
            self.route_probe(probe, region, timeout).await
        } else {
            self.common.probe(probe, region, timeout).await
        };
        result.map_or_else(ProbeResult::from, |latency| ProbeResult::Passed { latency })
    }

    async fn lag(&self, replica: &Replica, timeout: Duration) -> Result<Option<Lag>, String> {
        self.route_lag(replica, timeout).await.map_err(ReadError::reason)
    }

    /// If the counts differ, counts once more after replication has had time to catch up.
    async fn count(&self, replica: &Replica, table: Option<&str>) -> Result<(u64, u64), String> {
        let started_at = Instant::now();
        let (active_count, replica_count) = self.route_count(replica, table).await.map_err(ReadError::reason)?;
        if active_count == replica_count || started_at.elapsed() > RECOUNT_DURATION_MAX {
            return Ok((active_count, replica_count));
        }
        tokio::time::sleep(RECOUNT_DELAY).await;
        self.route_count(replica, table).await.map_err(ReadError::reason)
    }

    async fn record_drift(&self, traffic: &TrafficRecord, active: &RegionId) -> Result<Option<DnsDrift>, String> {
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
            common: CommonProvider,
            $( $kind: $kind::provider::$Type, )+
        }

        impl Providers {
            /// Reads the AWS environment; sends nothing.
            pub async fn new(config: ProvidersConfig) -> Result<Arc<Self>, SetupError> {
                config.aws.check()?;
                let aws = Arc::new(Aws::load(&config).await);
                let context = ProviderContext { resolver: Resolver::new(config.nameservers.clone()), aws, config };
                Ok(Arc::new(Self { common: CommonProvider::new(&context), $( $kind: ResourceProvider::new(&context).await, )+ }))
            }

            async fn route_observe(&self, job: &Job, accepted: Option<&str>) -> Result<ResourceObservation, ReadError> {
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
                question: &ResourceProbe,
                region: &RegionId,
                timeout: Duration,
            ) -> Result<Duration, ProbeError> {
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

            async fn route_drift(&self, name: &TrafficRecord, active: &RegionId) -> Result<Option<DnsDrift>, ReadError> {
                match name.routing { $($( $names => self.$kind.drift(name, active).await, )?)+ }
            }
        }

        #[async_trait]
        impl ProviderRegistry for Providers {
            fn calls_aws(&self, manifest: &Manifest) -> bool {
                #[expect(unused_variables, reason = "the patterns bind the resource")]
                let for_resources = manifest.resources.iter().any(|it| match &it.kind {
                    $($( $resources => $kind::provider::$Type::CALLS_AWS, )?)+
                });
                let for_names = manifest.traffic.iter().any(|name| match name.routing {
                    $($( $names => $kind::provider::$Type::CALLS_AWS, )?)+
                });
                for_resources || for_names || manifest.fence.throttled().next().is_some()
            }

            async fn diagnose(&self, scene: &DiagnosticContext<'_>, examination: &DiagnoseParams) -> Vec<Diagnostic> {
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
    rds::RdsProvider { steps: Action::Resource(ResourceStep::Rds(step)), resources: ResourceSpec::Rds(Rds { instances: resource, .. }) }
    postgres::PostgresProvider { steps: Action::Resource(ResourceStep::Postgresql(step)), resources: ResourceSpec::Postgresql(Postgresql { instances: resource, .. }) }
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
    api_gateway::ApiGatewayProvider { steps: Action::Resource(ResourceStep::ApiGateway(step)) }
    rfc2136::Rfc2136Provider {
        steps: Action::Resource(ResourceStep::Dns(step @ (DnsStep::DnsCheck { .. } | DnsStep::DnsReplace { .. } | DnsStep::DnsCreateToken { .. }))),
        names: Routing::Rfc2136
    }
    mesh_dns::MeshDnsProvider {
        steps: Action::Resource(ResourceStep::Dns(step @ (DnsStep::MeshDnsCheck { .. } | DnsStep::MeshDnsAnswer { .. }))),
        names: Routing::MeshDns
    }
    route53::Route53Provider { steps: Action::Resource(ResourceStep::Dns(step)), names: Routing::Route53Records | Routing::Route53Health }
}
