//! Global clusters of Aurora, and their DB clusters.

use aws_sdk_rds::operation::RequestId;
use mesh_core::model::resource_id::ResourceId;
use mesh_core::plan::job::CallResult;
use mesh_providers::aws::error::{ReadError, call_failure};

use crate::rds::provider::client::{ERROR_CODES, RdsClient, accepted};

/// Maximum number of pages of 100 global clusters or snapshots. No account seen so far fills one page.
const PAGES_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GlobalCluster {
    pub name: String,
    pub status: String,
    pub engine_version: String,
    pub members: Vec<GlobalClusterMember>,
    /// The operation in progress: `switching-over` or `failing-over`.
    pub failover_status: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GlobalClusterMember {
    pub arn: String,
    pub id: ResourceId,
    pub is_writer: bool,
    /// `connected`, `pending-resync`.
    pub synchronization: Option<String>,
}

/// A DB cluster of one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DbCluster {
    pub status: String,
    pub engine_version: String,
    pub instances: usize,
}

impl RdsClient {
    pub(crate) async fn global_cluster(&self, name: &str) -> Result<GlobalCluster, ReadError> {
        let operation = "rds:DescribeGlobalClusters";
        let result = self.0.describe_global_clusters().global_cluster_identifier(name).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, operation, &error))?;
        let mut cluster = output.global_clusters().iter().filter_map(convert_global_cluster);
        let cluster = cluster.find(|cluster| cluster.name.eq_ignore_ascii_case(name));
        cluster.ok_or_else(|| ReadError::NotFound(format!("{operation}: there is no global cluster {name}")))
    }

    /// Lists the global clusters. The flag is `false` if the list is incomplete.
    pub(crate) async fn global_clusters(&self) -> Result<(Vec<GlobalCluster>, bool), ReadError> {
        let (mut clusters, mut marker) = (Vec::new(), None);
        for _ in 0..PAGES_MAX {
            let result = self.0.describe_global_clusters().set_marker(marker).send().await;
            let output =
                result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, "rds:DescribeGlobalClusters", &error))?;
            clusters.extend(output.global_clusters().iter().filter_map(convert_global_cluster));
            marker = output.marker().filter(|marker| !marker.is_empty()).map(str::to_owned);
            if marker.is_none() {
                return Ok((clusters, true));
            }
        }
        Ok((clusters, false))
    }

    pub(crate) async fn db_cluster(&self, name: &str) -> Result<DbCluster, ReadError> {
        let operation = "rds:DescribeDBClusters";
        let result = self.0.describe_db_clusters().db_cluster_identifier(name).send().await;
        let output = result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, operation, &error))?;
        let cluster = output.db_clusters().first();
        let cluster =
            cluster.ok_or_else(|| ReadError::NotFound(format!("{operation}: there is no DB cluster {name}")))?;
        Ok(DbCluster {
            status: cluster.status().unwrap_or_default().to_owned(),
            engine_version: cluster.engine_version().unwrap_or_default().to_owned(),
            instances: cluster.db_cluster_members().len(),
        })
    }

    /// Names of the snapshots that AWS made of a DB cluster automatically.
    pub(crate) async fn system_snapshots(&self, cluster: &str) -> Result<Vec<String>, ReadError> {
        let (mut snapshots, mut marker) = (Vec::new(), None);
        for _ in 0..PAGES_MAX {
            let request = self.0.describe_db_cluster_snapshots().db_cluster_identifier(cluster);
            let result = request.snapshot_type("automated").set_marker(marker).send().await;
            let output =
                result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, "rds:DescribeDBClusterSnapshots", &error))?;
            let names =
                output.db_cluster_snapshots().iter().filter_map(|snapshot| snapshot.db_cluster_snapshot_identifier());
            snapshots.extend(names.map(str::to_owned));
            marker = output.marker().filter(|marker| !marker.is_empty()).map(str::to_owned);
            if marker.is_none() {
                return Ok(snapshots);
            }
        }
        Err(ReadError::Unreadable(format!("{cluster} has more than {PAGES_MAX} pages of snapshots")))
    }

    /// Switches over without data loss. AWS accepts this call in the region of the current writer.
    pub(crate) async fn switch_over(&self, global: &str, target_arn: &str) -> CallResult {
        let call = self.0.switchover_global_cluster().global_cluster_identifier(global);
        match call.target_db_cluster_identifier(target_arn).send().await {
            Ok(output) => accepted(output.request_id()),
            Err(error) => call_failure(&ERROR_CODES, "rds:SwitchoverGlobalCluster", &error),
        }
    }

    /// Fails over, losing the writes that the target lacks. AWS accepts this call in the region of the target.
    pub(crate) async fn fail_over(&self, global: &str, target_arn: &str) -> CallResult {
        let call = self.0.failover_global_cluster().global_cluster_identifier(global).allow_data_loss(true);
        match call.target_db_cluster_identifier(target_arn).send().await {
            Ok(output) => accepted(output.request_id()),
            Err(error) => call_failure(&ERROR_CODES, "rds:FailoverGlobalCluster", &error),
        }
    }
}

/// Returns `None` for a cluster without a name, which no manifest can refer to.
fn convert_global_cluster(cluster: &aws_sdk_rds::types::GlobalCluster) -> Option<GlobalCluster> {
    let text = |value: Option<&str>| value.unwrap_or_default().to_owned();
    let member = |member: &aws_sdk_rds::types::GlobalClusterMember| {
        let arn = member.db_cluster_arn()?;
        Some(GlobalClusterMember {
            arn: arn.to_owned(),
            id: ResourceId::from_arn(arn)?,
            is_writer: member.is_writer().unwrap_or_default(),
            synchronization: member.synchronization_status().map(|status| status.as_str().to_owned()),
        })
    };
    Some(GlobalCluster {
        name: cluster.global_cluster_identifier()?.to_owned(),
        status: text(cluster.status()),
        engine_version: text(cluster.engine_version()),
        members: cluster.global_cluster_members().iter().filter_map(member).collect(),
        failover_status: cluster
            .failover_state()
            .and_then(|state| state.status())
            .map(|status| status.as_str().to_owned()),
    })
}
