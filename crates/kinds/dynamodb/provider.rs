//! DynamoDB global tables: is the replica here, and how far behind is it?

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use mesh_core::diagnostics::{Examination, Finding, Thing};
use mesh_core::kinds::dynamodb::{DynamodbGlobalTable, Step};
use mesh_core::kinds::{ResourceKind, StepParams};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::job::{Job, Observation};
use mesh_provider_api::{Lag, Replica};
use mesh_providers::aws::Aws;
use mesh_providers::aws::cloudwatch::Latency;
use mesh_providers::aws::error::ReadError;
use mesh_providers::aws::lists::Listed;
use mesh_providers::clock::unix_now;
use mesh_providers::kind::{Context, Kind};
use mesh_providers::survey::{Discovery, Scene, preflight};

use client::{Dynamodb, replication_latency};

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
impl Kind for DynamodbProvider {
    type Resource = DynamodbGlobalTable;
    type Step = StepParams<DynamodbGlobalTable, Step>;

    async fn new(context: &Context) -> Self {
        Self { aws: Arc::clone(&context.aws) }
    }

    async fn observe(
        &self,
        _: &Job,
        params: &StepParams<DynamodbGlobalTable, Step>,
        _: Option<&str>,
    ) -> Result<Observation, ReadError> {
        let table = &params.resource.table;
        let found = Dynamodb::new(&self.aws.config).table(table).await?;
        Ok(match params.step {
            Step::Check => replica::observe(&found, table, &self.aws.region, &params.from),
            Step::AwaitLag if found.is_strong => lag::strongly_consistent(),
            Step::AwaitLag => {
                lag::observe(&latency(&self.aws, table, &params.from).await?, &params.from, params.lag_max)
            }
        })
    }

    async fn diagnose(&self, scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
        preflight::declared(scene, examination, DynamodbGlobalTable::KEY).await
    }

    async fn discover(&self, discovery: &Discovery<'_>) {
        discovery.add(DynamodbGlobalTable::KEY, things(&self.aws)).await;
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
        let table = Dynamodb::new(&aws.config).table(&resource.table).await?;
        Ok(table.is_strong.then_some(Lag::Published(Duration::ZERO, now)))
    }

    /// Counts in the active region first, so that items written meanwhile do not appear to be missing here.
    async fn count(
        &self,
        resource: &Self::Resource,
        replica: &Replica,
        _: Option<&str>,
    ) -> Result<(u64, u64), ReadError> {
        let there = Dynamodb::new(&self.aws.config(&replica.active)).count(&resource.table).await?;
        Ok((there, Dynamodb::new(&self.aws.config).count(&resource.table).await?))
    }
}

async fn things(aws: &Aws) -> Result<Listed<Thing>, ReadError> {
    let Listed { items, more } = discover::tables(&aws.config).await?;
    let things = items.into_iter().filter(|(_, found)| !found.replicas.is_empty()).map(|(name, found)| {
        let regions = found.replicas.into_keys().filter_map(|region| RegionId::new(region).ok());
        let keys =
            DynamodbGlobalTable { table: name.clone(), regions: regions.chain([aws.region.clone()]).collect() }.write();
        Thing { name, keys }
    });
    Ok(Listed { items: things.collect(), more })
}

/// Reads the replication latency, which only the sending region publishes. It tries twice, because one lost packet does
/// not mean that the region is down.
async fn latency(aws: &Aws, table: &str, from: &RegionId) -> Result<Latency, ReadError> {
    let (cloudwatch, now) = (aws.cloudwatch(from), unix_now());
    match replication_latency(&cloudwatch, table, &aws.region, now).await? {
        measured @ Latency::Measured(_) => Ok(measured),
        Latency::Unreachable(_) => replication_latency(&cloudwatch, table, &aws.region, now).await,
    }
}
