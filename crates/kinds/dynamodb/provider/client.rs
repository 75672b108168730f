//! The DynamoDB API for global tables, and their metric.

use std::collections::BTreeMap;
use std::time::Duration;

use aws_config::SdkConfig;
use aws_sdk_dynamodb::Client;
use aws_sdk_dynamodb::types::{MultiRegionConsistency, ReplicaDescription, Select};
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_providers::aws::cloudwatch::{CloudWatch, LagMetric, LagReading};
use mesh_providers::aws::error::{ErrorCodes, ReadError};

/// A page is at most a megabyte, which costs 256 read units: a larger table is not counted.
const COUNT_PAGES_MAX: u32 = 32;
/// At most two pages a second of one table are read.
const PAGE_INTERVAL: Duration = Duration::from_millis(500);
/// Global tables of this version, the first one, do not name their replicas with the table.
const LEGACY_VERSION: &str = "2017.11.29";

#[derive(Clone, Debug)]
pub(crate) struct DynamodbClient(Client);

/// What DescribeTable shows of one table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Table {
    pub status: String,
    /// Status of the replicas in other regions, and of this region's own where DynamoDB lists it.
    pub replicas: BTreeMap<String, String>,
    /// Multi-region strong consistency: a write is in another region before it returns, and no latency is published.
    pub is_strongly_consistent: bool,
}

impl DynamodbClient {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self(Client::new(config))
    }

    /// The items of a table, by reading all of it: the number that DescribeTable gives is up to six hours old.
    pub(crate) async fn count(&self, name: &str) -> Result<u64, ReadError> {
        let (mut items, mut start) = (0u64, None);
        for _ in 0..COUNT_PAGES_MAX {
            let page = self.0.scan().table_name(name).select(Select::Count).consistent_read(true);
            let page = page.set_exclusive_start_key(start).send().await;
            let page = page.map_err(|error| ReadError::from_sdk(&ErrorCodes::NONE, "dynamodb:Scan", &error))?;
            items = items.saturating_add(u64::try_from(page.count()).unwrap_or(0));
            start = page.last_evaluated_key().cloned();
            if start.is_none() {
                return Ok(items);
            }
            tokio::time::sleep(PAGE_INTERVAL).await;
        }
        Err(ReadError::Unreadable(format!("{name} is larger than {COUNT_PAGES_MAX} MB, and so is not counted")))
    }

    pub(crate) async fn table(&self, name: &str) -> Result<Table, ReadError> {
        let operation = "dynamodb:DescribeTable";
        let output = self
            .0
            .describe_table()
            .table_name(name)
            .send()
            .await
            .map_err(|error| ReadError::from_sdk(&ErrorCodes::NONE, operation, &error))?;
        let description = output
            .table()
            .ok_or_else(|| ReadError::Unreadable(format!("{operation}: the response contains no table")))?;
        let mut replicas = status_by_region(description.replicas(), "");
        if replicas.is_empty() && description.global_table_version() == Some(LEGACY_VERSION) {
            replicas = self.legacy_replicas(name).await?;
        }
        let status = description.table_status().map(|status| status.as_str().to_owned()).unwrap_or_default();
        let is_strongly_consistent = description.multi_region_consistency() == Some(&MultiRegionConsistency::Strong);
        Ok(Table { status, replicas, is_strongly_consistent })
    }

    async fn legacy_replicas(&self, name: &str) -> Result<BTreeMap<String, String>, ReadError> {
        let result = self.0.describe_global_table().global_table_name(name).send().await;
        let output =
            result.map_err(|error| ReadError::from_sdk(&ErrorCodes::NONE, "dynamodb:DescribeGlobalTable", &error))?;
        let description = output.global_table_description();
        // The replicas have no status of their own in this answer.
        Ok(status_by_region(
            description.map(|description| description.replication_group()).unwrap_or_default(),
            "ACTIVE",
        ))
    }
}

/// The latency of replication to `receiving`, as DynamoDB publishes it in the region of `cloudwatch`.
pub(super) async fn replication_latency(
    cloudwatch: &CloudWatch,
    table: &str,
    receiving: &RegionId,
    now: Timestamp,
) -> Result<LagReading, ReadError> {
    let metric = LagMetric { namespace: "AWS/DynamoDB", name: "ReplicationLatency", units_per_second: 1000.0 };
    cloudwatch.lag(&metric, &[("TableName", table), ("ReceivingRegion", receiving.as_str())], now).await
}

/// Status by region; `default_status` for replicas without one.
fn status_by_region(replicas: &[ReplicaDescription], default_status: &str) -> BTreeMap<String, String> {
    let read = |replica: &ReplicaDescription| {
        let status = replica.replica_status().map_or(default_status, |status| status.as_str());
        Some((replica.region_name()?.to_owned(), status.to_owned()))
    };
    replicas.iter().filter_map(read).collect()
}
