//! DynamoDB global tables: is the replica here, and how far behind is it?

use std::time::Duration;

use mesh_core::diagnostics::Thing;
use mesh_core::kinds::Deed;
use mesh_core::kinds::dynamodb::{Does, DynamodbGlobalTable};
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::{Job, Observation};

use super::{Aws, Provided};
use crate::aws::cloudwatch::Latency;
use crate::aws::dynamodb::Dynamodb;
use crate::aws::error::ReadError;
use crate::aws::lists::{self, Listed};
use crate::clock::unix_now;

mod lag;
mod replica;
#[cfg(test)]
mod tests;

impl Provided for DynamodbGlobalTable {
    async fn observe(aws: &Aws, _: &Job, deed: &Deed<Self, Does>, _: Option<&str>) -> Result<Observation, ReadError> {
        let table = &deed.resource.table;
        let found = Dynamodb::new(&aws.config).table(table).await?;
        Ok(match deed.does {
            Does::Check => replica::observe(&found, table, &aws.region, &deed.from),
            Does::AwaitLag if found.is_strong => lag::strongly_consistent(),
            Does::AwaitLag => lag::observe(&latency(aws, table, &deed.from).await?, &deed.from, deed.lag_max),
        })
    }

    async fn discover(aws: &Aws) -> Result<Listed<Thing>, ReadError> {
        let Listed { items, more } = lists::dynamodb::tables(&aws.config).await?;
        let things = items.into_iter().filter(|(_, found)| !found.replicas.is_empty()).map(|(name, found)| {
            let regions = found.replicas.into_keys().filter_map(|region| RegionId::new(region).ok());
            let keys = Self { table: name.clone(), regions: regions.chain([aws.region.clone()]).collect() }.write();
            Thing { name, keys }
        });
        Ok(Listed { items: things.collect(), more })
    }

    /// `None`: nothing was published in the last ten minutes, because nothing was written. A strongly consistent table
    /// is never behind.
    async fn lag(
        &self,
        aws: &Aws,
        receiving: &RegionId,
        now: Timestamp,
    ) -> Result<Option<(Duration, Timestamp)>, ReadError> {
        let points = match aws.cloudwatch(&aws.region).replication_latency(&self.table, receiving, now).await? {
            Latency::Measured(points) => points,
            Latency::Unreachable(reason) => return Err(ReadError::Unreadable(reason)),
        };
        match points.last() {
            Some(point) => Ok(Some((point.lag, point.at))),
            None => Ok(Dynamodb::new(&aws.config).table(&self.table).await?.is_strong.then_some((Duration::ZERO, now))),
        }
    }

    /// Counts in the other region first, so that items written meanwhile do not appear to be missing here.
    async fn count(&self, aws: &Aws, from: &RegionId) -> Result<(u64, u64), ReadError> {
        let there = Dynamodb::elsewhere(&aws.config, from, aws.call_timeout).count(&self.table).await?;
        Ok((there, Dynamodb::new(&aws.config).count(&self.table).await?))
    }
}

/// Reads the replication latency, which only the sending region publishes. It tries twice, because one lost packet does
/// not mean that the region is down.
async fn latency(aws: &Aws, table: &str, from: &RegionId) -> Result<Latency, ReadError> {
    let (cloudwatch, now) = (aws.cloudwatch(from), unix_now());
    match cloudwatch.replication_latency(table, &aws.region, now).await? {
        measured @ Latency::Measured(_) => Ok(measured),
        Latency::Unreachable(_) => cloudwatch.replication_latency(table, &aws.region, now).await,
    }
}
