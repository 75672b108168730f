//! RDS instances of this region, as plain values.

use std::collections::{BTreeMap, BTreeSet};

use aws_config::SdkConfig;
use aws_sdk_rds::Client;
use aws_sdk_rds::operation::RequestId;
use aws_sdk_rds::types::{DbInstance, SourceType};
use mesh_core::model::resource_id::ResourceId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::CallResult;
use mesh_providers::aws::cloudwatch::{CloudWatch, LagMetric, LagPoint};
use mesh_providers::aws::date::{ResponseDate, date_time, timestamp};
use mesh_providers::aws::error::{ErrorCodes, ReadError, call_failure};

mod replicas;

pub(crate) use replicas::InstanceSettings;

pub(crate) const ERROR_CODES: ErrorCodes = ErrorCodes {
    not_found: &[
        "DBInstanceNotFound",
        "DBInstanceNotFoundFault",
        "DBSnapshotNotFound",
        "DBSnapshotNotFoundFault",
        "DBClusterNotFoundFault",
        "GlobalClusterNotFoundFault",
    ],
    // The instance or cluster is in a temporary state. It is observed again before the call is repeated.
    transient: &[
        "InvalidDBInstanceState",
        "InvalidDBInstanceStateFault",
        "InvalidDBClusterStateFault",
        "InvalidGlobalClusterStateFault",
    ],
    ..ErrorCodes::NONE
};

/// Maximum number of pages of 100 events to read. An instance with more events during one run is unhealthy.
const EVENT_PAGES_MAX: usize = 10;

#[derive(Clone, Debug)]
pub(crate) struct RdsClient(pub Client);

/// What DescribeDBInstances shows of one instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Instance {
    pub id: ResourceId,
    /// Distinguishes this instance from an earlier one with the same name.
    pub resource_id: String,
    pub engine: String,
    /// The DB cluster that it is a member of: Aurora's, or a Multi-AZ one.
    pub db_cluster: Option<String>,
    pub status: String,
    /// VPC security group id and its state: `active`, `adding`, `removing`.
    pub security_groups: BTreeMap<String, String>,
    /// What it replicates from, if it is a replica: an ARN, or the name of an instance in the same region.
    pub source: Option<String>,
    pub replication: Vec<ReplicationStatus>,
    pub backup_retention_days: u32,
    pub backup_retention_pending: bool,
    /// The provider's time when it answered, in whole seconds.
    pub observed_at: Timestamp,
}

impl Instance {
    /// The source of this replica. Also `None` if the source cannot be parsed; the instance then counts as no replica.
    pub(crate) fn source_id(&self) -> Option<ResourceId> {
        self.id.resolve(self.source.as_deref()?)
    }

    /// The cluster, for an instance that PromoteReadReplica refuses.
    pub(crate) fn cluster(&self) -> Option<&str> {
        let is_aurora = self.engine.starts_with("aurora");
        self.db_cluster.as_deref().or(is_aurora.then_some("of Aurora"))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReplicationStatus {
    pub status: String,
    pub normal: bool,
    pub message: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub at: Timestamp,
    pub message: String,
}

impl RdsClient {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self(Client::new(config))
    }

    pub(crate) async fn describe(&self, instance: &str) -> Result<Instance, ReadError> {
        let operation = "rds:DescribeDBInstances";
        let date = ResponseDate::default();
        let output = self
            .0
            .describe_db_instances()
            .db_instance_identifier(instance)
            .customize()
            .interceptor(date.clone())
            .send()
            .await
            .map_err(|error| ReadError::from_sdk(&ERROR_CODES, operation, &error))?;
        let raw = output
            .db_instances()
            .iter()
            .find(|raw| raw.db_instance_identifier().is_some_and(|id| id.eq_ignore_ascii_case(instance)))
            .ok_or_else(|| ReadError::NotFound(format!("{operation}: there is no instance {instance}")))?;
        let observed_at =
            date.get().ok_or_else(|| ReadError::Unreadable(format!("{operation}: the response has no Date header")))?;
        let id = raw.db_instance_arn().and_then(ResourceId::from_arn);
        let id = id.ok_or_else(|| ReadError::Unreadable(format!("{operation}: the response contains no ARN")))?;
        Ok(convert_instance(raw, id, observed_at))
    }

    /// Events of the instance from `since` on, oldest first.
    pub(crate) async fn events(&self, instance: &str, since: Timestamp) -> Result<Vec<Event>, ReadError> {
        let operation = "rds:DescribeEvents";
        let mut events = Vec::new();
        let mut marker = None;
        for _ in 0..EVENT_PAGES_MAX {
            let output = self
                .0
                .describe_events()
                .source_type(SourceType::DbInstance)
                .source_identifier(instance)
                .start_time(date_time(since))
                .set_marker(marker)
                .send()
                .await
                .map_err(|error| ReadError::from_sdk(&ERROR_CODES, operation, &error))?;
            events.extend(output.events().iter().filter_map(|event| {
                let at = event.date().and_then(timestamp)?;
                Some(Event { at, message: event.message().unwrap_or_default().to_owned() })
            }));
            marker = output.marker().filter(|marker| !marker.is_empty()).map(str::to_owned);
            if marker.is_none() {
                events.sort_by_key(|event| event.at);
                return Ok(events);
            }
        }
        Err(ReadError::Unreadable(format!("{operation}: {instance} has more than {EVENT_PAGES_MAX} pages of events")))
    }

    /// RDS always changes security groups at once. `ApplyImmediately` would also start every change that waits for the
    /// maintenance window, such as an engine upgrade (RDS User Guide, "Modifying an Amazon RDS DB instance").
    pub(crate) async fn set_security_groups(&self, instance: &str, groups: &BTreeSet<String>) -> CallResult {
        let result = self
            .0
            .modify_db_instance()
            .db_instance_identifier(instance)
            .set_vpc_security_group_ids(Some(groups.iter().cloned().collect()))
            .send()
            .await;
        match result {
            Ok(output) => accepted(output.request_id()),
            Err(error) => call_failure(&ERROR_CODES, "rds:ModifyDBInstance", &error),
        }
    }

    pub(crate) async fn set_backup_retention(&self, instance: &str, days: u32) -> CallResult {
        let result = self
            .0
            .modify_db_instance()
            .db_instance_identifier(instance)
            .backup_retention_period(i32::try_from(days).unwrap_or(i32::MAX))
            .apply_immediately(true)
            .send()
            .await;
        match result {
            Ok(output) => accepted(output.request_id()),
            Err(error) => call_failure(&ERROR_CODES, "rds:ModifyDBInstance", &error),
        }
    }

    pub(crate) async fn reboot(&self, instance: &str) -> CallResult {
        match self.0.reboot_db_instance().db_instance_identifier(instance).send().await {
            Ok(output) => accepted(output.request_id()),
            Err(error) => call_failure(&ERROR_CODES, "rds:RebootDBInstance", &error),
        }
    }

    /// `None`: there is no snapshot of this name.
    pub(crate) async fn snapshot_status(&self, snapshot: &str) -> Result<Option<String>, ReadError> {
        let operation = "rds:DescribeDBSnapshots";
        let result = self.0.describe_db_snapshots().db_snapshot_identifier(snapshot).send().await;
        match result.map_err(|error| ReadError::from_sdk(&ERROR_CODES, operation, &error)) {
            Ok(output) => {
                let is_match = |id: &str| id.eq_ignore_ascii_case(snapshot);
                let raw =
                    output.db_snapshots().iter().find(|entry| entry.db_snapshot_identifier().is_some_and(is_match));
                Ok(raw.map(|entry| entry.status().unwrap_or_default().to_owned()))
            }
            Err(ReadError::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn snapshot(&self, instance: &str, snapshot: &str) -> CallResult {
        let call = self.0.create_db_snapshot().db_instance_identifier(instance).db_snapshot_identifier(snapshot);
        match call.send().await {
            Ok(output) => accepted(output.request_id()),
            Err(error) => call_failure(&ERROR_CODES, "rds:CreateDBSnapshot", &error),
        }
    }

    pub(crate) async fn promote(&self, instance: &str, backup_retention_days: u32) -> CallResult {
        let result = self
            .0
            .promote_read_replica()
            .db_instance_identifier(instance)
            .backup_retention_period(i32::try_from(backup_retention_days).unwrap_or(i32::MAX))
            .send()
            .await;
        match result {
            Ok(output) => accepted(output.request_id()),
            Err(error) => call_failure(&ERROR_CODES, "rds:PromoteReadReplica", &error),
        }
    }
}

fn convert_instance(raw: &DbInstance, id: ResourceId, observed_at: Timestamp) -> Instance {
    let text = |value: Option<&str>| value.unwrap_or_default().to_owned();
    let source = raw
        .read_replica_source_db_instance_identifier()
        .or_else(|| raw.read_replica_source_db_cluster_identifier())
        .filter(|source| !source.is_empty());
    Instance {
        id,
        resource_id: text(raw.dbi_resource_id()),
        engine: text(raw.engine()),
        db_cluster: raw.db_cluster_identifier().filter(|cluster| !cluster.is_empty()).map(str::to_owned),
        status: text(raw.db_instance_status()),
        security_groups: raw
            .vpc_security_groups()
            .iter()
            .map(|group| (text(group.vpc_security_group_id()), text(group.status())))
            .collect(),
        source: source.map(str::to_owned),
        replication: raw
            .status_infos()
            .iter()
            .map(|info| ReplicationStatus {
                status: text(info.status()),
                normal: info.normal().unwrap_or(true),
                message: text(info.message()),
            })
            .collect(),
        backup_retention_days: raw
            .backup_retention_period()
            .and_then(|days| u32::try_from(days).ok())
            .unwrap_or_default(),
        backup_retention_pending: raw
            .pending_modified_values()
            .is_some_and(|pending| pending.backup_retention_period().is_some()),
        observed_at,
    }
}

/// RDS returns no change id, so the reference is the request id, which AWS support and CloudTrail use for the call.
pub(crate) fn accepted(request_id: Option<&str>) -> CallResult {
    CallResult::Accepted { reference: request_id.unwrap_or("accepted").to_owned() }
}

/// The lag of a read replica over the last ten minutes, oldest first. Periods in which RDS reports -1, that it does not
/// replicate, are left out.
pub(super) async fn replica_lag(
    cloudwatch: &CloudWatch,
    instance: &str,
    now: Timestamp,
) -> Result<Vec<LagPoint>, ReadError> {
    let metric = LagMetric { namespace: "AWS/RDS", name: "ReplicaLag", units_per_second: 1.0 };
    cloudwatch.lag(&metric, &[("DBInstanceIdentifier", instance)], now).await?.points()
}
