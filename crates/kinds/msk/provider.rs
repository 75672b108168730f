//! MSK clusters: checks that this region's cluster is active.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic, DiscoveredResource};
use mesh_core::kinds::msk::{Msk, MskStep};
use mesh_core::kinds::{ResourceKind, StepParams};
use mesh_core::model::aws::states::{Availability, of_msk_cluster};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{Job, ResourceObservation};
use mesh_provider_api::probe::ResourceProbe;
use mesh_providers::aws::Aws;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listing;
use mesh_providers::diagnostics::{DiagnosticContext, Discovery, preflight};
use mesh_providers::kind::{ProviderContext, ResourceProvider, blocked, not_in_manifest, pending, satisfied};
use mesh_providers::probe::aws_status;
use mesh_providers::probe_error::ProbeError;
use serde_json::json;

use client::{Cluster, KafkaClient};

pub(crate) mod client;

pub(crate) struct MskProvider {
    aws: Arc<Aws>,
}

#[async_trait]
impl ResourceProvider for MskProvider {
    type Resource = Msk;
    type Step = StepParams<Msk, MskStep>;

    async fn new(context: &ProviderContext) -> Self {
        Self { aws: Arc::clone(&context.aws) }
    }

    async fn observe(
        &self,
        _: &Job,
        params: &StepParams<Msk, MskStep>,
        _: Option<&str>,
    ) -> Result<ResourceObservation, ReadError> {
        let name = params.resource.clusters.get(&params.to).ok_or_else(|| not_in_manifest("cluster", &params.to))?;
        Ok(decide(name, &KafkaClient::new(&self.aws.config).cluster(name).await?))
    }

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
        preflight::check_resources(context, request, Msk::KEY).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        discovery.add(Msk::KEY, discover_resources(&self.aws)).await;
    }

    async fn probe(
        &self,
        resource: &Self::Resource,
        _: &ResourceProbe,
        region: &RegionId,
        timeout: Duration,
    ) -> Result<Duration, ProbeError> {
        let read = async {
            let name = resource.clusters.get(region).ok_or_else(|| not_in_manifest("cluster", region))?;
            let cluster = KafkaClient::new(&self.aws.probe_config(region)).cluster(name).await?;
            let text = format!("the cluster is {}", cluster.state);
            Ok(match of_msk_cluster(&cluster.state) {
                Some(Availability::Serving) => Ok(()),
                Some(Availability::Transient | Availability::Stuck) => Err(ProbeError::Target(text)),
                None => Err(ProbeError::prober(format!("{text}, and this agent does not know that state"))),
            })
        };
        aws_status::probe(region, timeout, read).await
    }
}

async fn discover_resources(aws: &Aws) -> Result<Listing<DiscoveredResource>, ReadError> {
    let Listing { items, truncated } = KafkaClient::new(&aws.config).names().await?;
    let to_resource = |name: String| DiscoveredResource {
        keys: Msk { clusters: [(aws.region.clone(), name.clone())].into() }.to_fields(),
        name,
    };
    Ok(Listing { items: items.into_iter().map(to_resource).collect(), truncated })
}

fn decide(name: &str, cluster: &Cluster) -> ResourceObservation {
    match of_msk_cluster(&cluster.state) {
        Some(Availability::Serving) => satisfied(&json!({ "arn": cluster.arn, "state": cluster.state })),
        Some(Availability::Transient) | None => pending(format!("the cluster is {}", cluster.state)),
        Some(Availability::Stuck) => {
            blocked(format!("cluster {name} is {}, and will not recover automatically", cluster.state))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_serving_cluster_passes_and_a_failed_one_blocks() {
        for (state, expected) in [
            ("ACTIVE", "satisfied"),
            ("HEALING", "satisfied"),
            ("CREATING", "pending"),
            ("REBOOTING_BROKER", "satisfied"),
            ("A_STATE_OF_NEXT_YEAR", "pending"),
            ("FAILED", "blocked"),
            ("DELETING", "blocked"),
        ] {
            let observation = decide("shop", &Cluster { arn: "arn".to_owned(), state: state.to_owned() });
            assert_eq!(crate::tests::test_jobs::kind(&observation), expected, "{state}");
        }
    }
}
