//! DynamoDB global tables: the status and lag of this region's replica.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic, DiscoveredResource};
use mesh_core::kinds::dynamodb::{DynamodbGlobalTable, DynamodbStep};
use mesh_core::kinds::{ResourceKind, StepParams};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{Job, ResourceObservation};
use mesh_provider_api::{Lag, Replica};
use mesh_providers::aws::Aws;
use mesh_providers::aws::cloudwatch::LagReading;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listing;
use mesh_providers::clock::unix_now;
use mesh_providers::diagnostics::{DiagnosticContext, Discovery, preflight};
use mesh_providers::kind::{ProviderContext, ResourceProvider};

use client::{DynamodbClient, replication_latency};

pub(crate) mod client;
mod discover;
mod lag;
mod replica;
#[cfg(test)]
mod tests;

pub(crate) struct DynamodbProvider {
    aws: Arc<Aws>,
}

#[async_trait]
impl ResourceProvider for DynamodbProvider {
    type Resource = DynamodbGlobalTable;
    type Step = StepParams<DynamodbGlobalTable, DynamodbStep>;

    async fn new(context: &ProviderContext) -> Self {
        Self { aws: Arc::clone(&context.aws) }
    }

    async fn observe(
        &self,
        _: &Job,
        params: &StepParams<DynamodbGlobalTable, DynamodbStep>,
        _: Option<&str>,
    ) -> Result<ResourceObservation, ReadError> {
        let table = &params.resource.table;
        let description = DynamodbClient::new(&self.aws.config).table(table).await?;
        Ok(match params.step {
            DynamodbStep::Check => replica::observe(&description, table, &self.aws.region, &params.from),
            DynamodbStep::AwaitLag if description.is_strongly_consistent => lag::strongly_consistent(),
            DynamodbStep::AwaitLag => {
                lag::observe(&latency(&self.aws, table, &params.from).await?, &params.from, params.lag_max)
            }
        })
    }

    async fn diagnose(&self, context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
        preflight::check_resources(context, request, DynamodbGlobalTable::KEY).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        discovery.add(DynamodbGlobalTable::KEY, discover_resources(&self.aws)).await;
    }

    /// `None`: nothing was published in the last ten minutes, because nothing was written. A strongly consistent table
    /// is never behind.
    async fn lag(&self, resource: &Self::Resource, replica: &Replica, _: Duration) -> Result<Option<Lag>, ReadError> {
        let (aws, now) = (&self.aws, unix_now());
        let points =
            replication_latency(&aws.cloudwatch(&aws.region), &resource.table, &replica.region, now).await?.points()?;
        if let Some(point) = points.last() {
            return Ok(Some(Lag::Published(point.lag, point.at)));
        }
        let table = DynamodbClient::new(&aws.config).table(&resource.table).await?;
        Ok(table.is_strongly_consistent.then_some(Lag::Published(Duration::ZERO, now)))
    }

    /// Counts in the active region first, so that items written meanwhile do not appear to be missing here.
    async fn count(
        &self,
        resource: &Self::Resource,
        replica: &Replica,
        _: Option<&str>,
    ) -> Result<(u64, u64), ReadError> {
        let active_count = DynamodbClient::new(&self.aws.config(&replica.active)).count(&resource.table).await?;
        Ok((active_count, DynamodbClient::new(&self.aws.config).count(&resource.table).await?))
    }
}

async fn discover_resources(aws: &Aws) -> Result<Listing<DiscoveredResource>, ReadError> {
    let Listing { items, truncated } = discover::tables(&aws.config).await?;
    let resources =
        items.into_iter().filter(|(_, description)| !description.replicas.is_empty()).map(|(name, description)| {
            let regions = description.replicas.into_keys().filter_map(|region| RegionId::new(region).ok());
            let keys =
                DynamodbGlobalTable { table: name.clone(), regions: regions.chain([aws.region.clone()]).collect() }
                    .to_fields();
            DiscoveredResource { name, keys }
        });
    Ok(Listing { items: resources.collect(), truncated })
}

/// Reads the replication latency, which only the sending region publishes. It tries twice, because one lost packet does
/// not mean that the region is down.
async fn latency(aws: &Aws, table: &str, from: &RegionId) -> Result<LagReading, ReadError> {
    let (cloudwatch, now) = (aws.cloudwatch(from), unix_now());
    match replication_latency(&cloudwatch, table, &aws.region, now).await? {
        measured @ LagReading::Measured(_) => Ok(measured),
        LagReading::Unreachable(_) => replication_latency(&cloudwatch, table, &aws.region, now).await,
    }
}
