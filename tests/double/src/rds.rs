//! RDS: instances with their statuses, security groups and events. What is stored in them is in [`data`].

pub mod change;
pub mod create;
pub mod data;
pub mod describe;
pub mod events;
pub mod global;
pub mod publication;
pub mod rename;
pub mod replication;
pub mod shape;
pub mod snapshot;
pub mod writing;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use crate::error::ApiError;
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InstanceKey {
    pub region: String,
    pub id: String,
}

impl fmt::Display for InstanceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.region, self.id)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceStatus {
    Creating,
    Available,
    Modifying,
    Rebooting,
    Renaming,
    BackingUp,
    /// Only shown: see [`Instance::optimizing_storage`].
    StorageOptimization,
}

impl InstanceStatus {
    pub fn name(self) -> &'static str {
        match self {
            Self::Creating => "creating",
            Self::Available => "available",
            Self::Modifying => "modifying",
            Self::Rebooting => "rebooting",
            Self::Renaming => "renaming",
            Self::BackingUp => "backing-up",
            Self::StorageOptimization => "storage-optimization",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attachment {
    Adding,
    Active,
    Removing,
}

impl Attachment {
    pub fn name(self) -> &'static str {
        match self {
            Self::Adding => "adding",
            Self::Active => "active",
            Self::Removing => "removing",
        }
    }
}

#[derive(Clone, Debug)]
pub struct Write {
    pub id: String,
    pub at_ms: u64,
}

#[derive(Clone, Debug)]
pub struct Instance {
    pub key: InstanceKey,
    pub engine: String,
    pub shape: shape::InstanceConfig,
    /// Another parameter group takes effect with the next reboot.
    pub group_pending: bool,
    /// Its identifier from the end of a rename on.
    pub renamed_to: Option<InstanceKey>,
    pub resource_id: String,
    pub created_ms: u64,
    /// Where somebody listens for it, once somebody does.
    pub address: Option<SocketAddr>,
    pub status: InstanceStatus,
    /// Until then, describing it still shows `available`.
    pub status_hidden_until_ms: u64,
    /// It serves, is modified and rebooted, and is not promoted. It shows that in place of `available`.
    pub optimizing_storage: bool,
    pub groups: Vec<(String, Attachment)>,
    pub groups_generation: u64,
    pub backup_retention: u32,
    pub pending_backup_retention: Option<u32>,
    pub source: Option<InstanceKey>,
    pub read_only: bool,
    pub promoting: bool,
    /// False while the server process is down.
    pub serving: bool,
    /// One higher with each start of the server; sessions belong to one start.
    pub boot: u64,
    pub writes: Vec<Write>,
    /// How many of the source's writes have been taken over.
    pub cursor: usize,
    /// The moment of the source that this replica has reached.
    pub applied_through_ms: u64,
    pub link_lost: Option<replication::LinkLost>,
    /// What it replicated until its promotion.
    pub promoted_from: Option<InstanceKey>,
}

impl Instance {
    pub fn reported_status(&self, now_ms: u64) -> InstanceStatus {
        let reported = if now_ms < self.status_hidden_until_ms { InstanceStatus::Available } else { self.status };
        if self.optimizing_storage && reported == InstanceStatus::Available {
            InstanceStatus::StorageOptimization
        } else {
            reported
        }
    }
}

#[derive(Clone, Debug)]
pub struct SecurityGroup {
    pub region: String,
    pub open: bool,
}

#[derive(Debug, Default)]
pub struct Rds {
    pub instances: BTreeMap<InstanceKey, Instance>,
    pub groups: BTreeMap<String, SecurityGroup>,
    pub events: Vec<events::Event>,
    pub snapshots: Vec<snapshot::Snapshot>,
    /// Replicas whose source restarted at this time, and whose lag was not published since they reached it.
    pub unpublished: BTreeMap<InstanceKey, u64>,
    pub writing: writing::WriteLog,
    /// Aurora's, by identifier.
    pub globals: BTreeMap<String, global::GlobalCluster>,
    pub cluster_snapshots: Vec<global::ClusterSnapshot>,
}

impl Instance {
    /// As RDS names it, in the account's own part of the region's domain.
    pub fn endpoint(&self) -> String {
        format!("{}.double.{}.rds.amazonaws.com", self.key.id, self.key.region)
    }

    pub fn port(&self) -> u16 {
        self.address.map_or(0, |address| address.port())
    }
}

impl Rds {
    pub fn find(&self, region: &str, id: &str) -> Result<&Instance, ApiError> {
        self.instances.get(&key(region, id)).ok_or_else(|| not_found(id))
    }

    pub fn find_mut(&mut self, region: &str, id: &str) -> Result<&mut Instance, ApiError> {
        self.instances.get_mut(&key(region, id)).ok_or_else(|| not_found(id))
    }
}

impl Rds {
    /// Databases that nobody listens for yet.
    pub fn without_address(&self) -> Vec<InstanceKey> {
        let without = self.instances.values().filter(|instance| instance.address.is_none());
        without.map(|instance| instance.key.clone()).collect()
    }

    pub fn set_address(&mut self, key: &InstanceKey, address: SocketAddr) {
        if let Some(instance) = self.instances.get_mut(key) {
            instance.address = Some(address);
        }
    }

    /// The instance that has this endpoint.
    pub fn at_endpoint(&self, name: &str) -> Option<&Instance> {
        self.instances.values().find(|instance| instance.endpoint() == name)
    }
}

/// Identifiers are stored in lower case, and match in any.
fn key(region: &str, id: &str) -> InstanceKey {
    InstanceKey { region: region.to_owned(), id: id.to_lowercase() }
}

fn not_found(id: &str) -> ApiError {
    ApiError::new(404, "DBInstanceNotFound", format!("DBInstance {id} not found."))
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "DescribeDBInstances" => {
            check_supported(input, &["DBInstanceIdentifier", "Filters", "MaxRecords", "Marker"])?;
            describe::instances(world, region, input)
        }
        "DescribeEvents" => {
            let supported = ["SourceIdentifier", "SourceType", "StartTime", "EndTime", "Duration", "EventCategories"];
            check_supported(input, &[&supported[..], &["MaxRecords", "Marker"]].concat())?;
            events::describe(world, region, input)
        }
        "ModifyDBInstance" => {
            check_supported(
                input,
                &[
                    "DBInstanceIdentifier",
                    "VpcSecurityGroupIds",
                    "BackupRetentionPeriod",
                    "ApplyImmediately",
                    "NewDBInstanceIdentifier",
                    "DBParameterGroupName",
                ],
            )?;
            change::modify(world, region, input)
        }
        "RebootDBInstance" => {
            check_supported(input, &["DBInstanceIdentifier", "ForceFailover"])?;
            change::reboot(world, region, input)
        }
        "PromoteReadReplica" => {
            check_supported(input, &["DBInstanceIdentifier", "BackupRetentionPeriod", "PreferredBackupWindow"])?;
            change::promote(world, region, input)
        }
        "CreateDBSnapshot" => {
            check_supported(input, &["DBInstanceIdentifier", "DBSnapshotIdentifier"])?;
            snapshot::create(world, region, input)
        }
        "DescribeDBSnapshots" => {
            check_supported(input, &["DBInstanceIdentifier", "DBSnapshotIdentifier", "MaxRecords", "Marker"])?;
            snapshot::describe(world, region, input)
        }
        "CreateDBInstanceReadReplica" => {
            let supported =
                ["DBInstanceIdentifier", "SourceDBInstanceIdentifier", "DBInstanceClass", "VpcSecurityGroupIds"];
            let shape =
                ["DBSubnetGroupName", "DBParameterGroupName", "KmsKeyId", "MultiAZ", "DeletionProtection", "Tags"];
            let flags = ["PubliclyAccessible", "CopyTagsToSnapshot", "EnableIAMDatabaseAuthentication", "PreSignedUrl"];
            check_supported(input, &[&supported[..], &shape[..], &flags[..]].concat())?;
            create::read_replica(world, region, input)
        }
        "DescribeGlobalClusters" => {
            check_supported(input, &["GlobalClusterIdentifier", "MaxRecords", "Marker"])?;
            global::describe(world, region, input)
        }
        "DescribeDBClusters" => {
            check_supported(input, &["DBClusterIdentifier", "MaxRecords", "Marker"])?;
            global::clusters(world, region, input)
        }
        "DescribeDBClusterSnapshots" => {
            check_supported(input, &["DBClusterIdentifier", "SnapshotType", "MaxRecords", "Marker"])?;
            global::snapshots(world, region, input)
        }
        "SwitchoverGlobalCluster" => {
            check_supported(input, &["GlobalClusterIdentifier", "TargetDbClusterIdentifier"])?;
            global::switch_over(world, region, input)
        }
        "FailoverGlobalCluster" => {
            check_supported(input, &["GlobalClusterIdentifier", "TargetDbClusterIdentifier", "AllowDataLoss"])?;
            global::fail_over(world, region, input)
        }
        other => Err(ApiError::unsupported(format!("rds {other}"))),
    }
}

/// A parameter that is not modelled must not be taken as done.
pub(crate) fn check_supported(input: &Node, supported: &[&str]) -> Result<(), ApiError> {
    match input.keys().into_iter().find(|name| !["Action", "Version"].contains(name) && !supported.contains(name)) {
        Some(name) => Err(ApiError::unsupported(format!("the parameter {name}"))),
        None => Ok(()),
    }
}
