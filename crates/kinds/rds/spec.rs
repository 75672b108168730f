//! Amazon RDS: a primary DB instance and its cross-region read replicas.

use std::collections::{BTreeMap, BTreeSet};

use mesh_model::ids::RegionId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::{ITEMS_MAX, Problems, check_in_every_region, check_text};
use crate::terraform::TerraformResource;
use crate::writer::{DatabaseProperties, WriterResult};
use crate::{Arn, IamStatement, Permissions, ResourceKind, ServiceContext};

mod status;
mod step;
mod terraform;
mod writer;

pub use status::{BUSY_DURATION_TEXT, DbStatus};
pub use step::{FormerInstance, RETAINED_SUFFIX, RdsStep, SecurityGroupPurpose};

/// `reprotect` renames an old instance to NAME-retained-gN, and shortens a long name for that. This many characters of
/// the name are always kept.
const NAME_PREFIX_CHARS: usize = 40;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Rds {
    /// The instance in every region of the service.
    pub instances: BTreeMap<RegionId, RdsInstance>,
    /// Automated backups of a promoted instance. Failback needs them.
    #[schemars(range(min = 1, max = 35), extend("default" = 7))]
    pub backup_retention_days: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct RdsInstance {
    /// DB instance identifier.
    pub instance: String,
    /// The security groups of a writable instance. Unfencing restores them.
    pub security_groups: BTreeSet<String>,
    /// A security group without ingress rules. A fence replaces all others with it.
    pub fence_security_group: String,
    #[serde(flatten)]
    pub placement: ReplicaPlacement,
}

/// The settings of a new replica in its region, if there is no older instance to copy them from. They are not inherited
/// from a source in another region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct ReplicaPlacement {
    /// With it `meshctl service reprotect --in` can create the replica in a region that has no instance yet.
    pub subnet_group: Option<String>,
    /// The key of such a new replica, if the database is encrypted: keys are regional.
    pub kms_key: Option<String>,
    /// The parameter group of such a new replica: groups are regional.
    pub parameter_group: Option<String>,
}

impl ResourceKind for Rds {
    type Step = RdsStep;
    const KEY: &'static str = "rds";
    const DOC: &'static str = "A primary DB instance and its cross-region read replicas.";
    const LAG_SOURCE: Option<&'static str> = Some("CloudWatch's ReplicaLag");
    const NOUN: &'static str = "RDS instance";
    const HAS_STATUS: bool = true;
    const DATABASE: Option<DatabaseProperties> = Some(DatabaseProperties {
        fence_drops_packets: true,
        database_fence: false,
        rebuilds_in_place: false,
        counts_rows: false,
        slow_promotion: Some("RDS needs 5 to 10 minutes for a promotion"),
    });

    fn names(&self) -> BTreeMap<&RegionId, String> {
        self.instances.iter().map(|(region, instance)| (region, instance.instance.clone())).collect()
    }

    fn writer<'m>(&'m self, name: &'m str, from: &'m RegionId, to: &'m RegionId) -> Option<WriterResult<'m>> {
        Some(writer::build(self, name, from, to))
    }

    fn check(&self, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
        let Self { instances, backup_retention_days } = self;
        let field_path = format!("{path}.instances");
        check_in_every_region(context, instances, &field_path, problems);
        for (region, instance) in instances {
            let field_path = format!("{field_path}.{region}");
            check_text(&instance.instance, &format!("{field_path}.instance"), problems);
            check_text(&instance.fence_security_group, &format!("{field_path}.fence-security-group"), problems);
            for group in &instance.security_groups {
                check_text(group, &format!("{field_path}.security-groups"), problems);
            }
            let ReplicaPlacement { subnet_group, kms_key, parameter_group } = &instance.placement;
            for (key, text) in
                [("subnet-group", subnet_group), ("kms-key", kms_key), ("parameter-group", parameter_group)]
            {
                if let Some(text) = text {
                    check_text(text, &format!("{field_path}.{key}"), problems);
                }
            }
            problems.require(
                !instance.security_groups.is_empty() && instance.security_groups.len() <= ITEMS_MAX,
                &format!("{field_path}.security-groups"),
                "empty, or more than 16",
                "list the security groups of a writable instance: unfencing restores exactly these",
            );
            problems.require(
                !instance.security_groups.contains(&instance.fence_security_group),
                &format!("{field_path}.fence-security-group"),
                "is also in `security-groups`, so a fence would block nothing",
                "make a security group without ingress rules",
            );
        }
        problems.require(
            (1..=35).contains(backup_retention_days),
            &format!("{path}.backup-retention-days"),
            format!("{backup_retention_days} days"),
            "RDS keeps 1 to 35 days; failback needs at least 1",
        );
    }

    fn terraform(&self) -> Vec<TerraformResource> {
        self.instances.iter().flat_map(|(region, instance)| terraform::resources(region, instance)).collect()
    }

    fn permissions(&self, region: &RegionId) -> Permissions {
        Permissions {
            reads: &["rds:DescribeDBSnapshots", "rds:DescribeEvents", "cloudwatch:GetMetricStatistics"],
            cross_region_reads: &["rds:DescribeDBInstances"],
            changes: self.changes(region),
        }
    }
}

impl Rds {
    fn changes(&self, region: &RegionId) -> Vec<IamStatement> {
        let Some(local) = self.instances.get(region) else { return Vec::new() };
        let arn = |region: &RegionId, resource: &str| Arn {
            service: "rds",
            region: region.to_string(),
            resource: resource.to_owned(),
        };
        let database = |region: &RegionId, instance: &RdsInstance| {
            arn(region, &format!("db:{}*", name_prefix(&instance.instance)))
        };
        let snapshot = arn(region, &format!("snapshot:{}*-retained-*", name_prefix(&local.instance)));
        let sources = self.instances.iter().filter(|(other, _)| *other != region);
        vec![
            IamStatement {
                name: "FenceAndPromote",
                actions: &["rds:ModifyDBInstance", "rds:PromoteReadReplica", "rds:RebootDBInstance"],
                resources: vec![database(region, local)],
            },
            IamStatement {
                name: "SnapshotFormerPrimary",
                // With `CopyTagsToSnapshot`, RDS tags the snapshot in the caller's name.
                actions: &["rds:AddTagsToResource", "rds:CreateDBSnapshot"],
                resources: vec![database(region, local), snapshot],
            },
            IamStatement {
                name: "CreateReplica",
                actions: &["rds:AddTagsToResource", "rds:CreateDBInstanceReadReplica"],
                resources: vec![
                    database(region, local),
                    arn(region, "og:*"),
                    arn(region, "pg:*"),
                    arn(region, "subgrp:*"),
                ],
            },
            // RDS repeats the request in the source's region, so a condition on the region would refuse it ("Creating a read
            // replica in a different AWS Region").
            IamStatement {
                name: "CopyFromOtherRegions",
                actions: &["rds:CreateDBInstanceReadReplica"],
                resources: sources.map(|(other, instance)| database(other, instance)).collect(),
            },
            IamStatement {
                name: "SetReplicaParameterGroup",
                actions: &["rds:ModifyDBInstance"],
                resources: vec![arn(region, "pg:*")],
            },
        ]
    }
}

/// The beginning of an instance's name. It is in lower case, as RDS stores it, because IAM's comparison is
/// case-sensitive.
fn name_prefix(instance: &str) -> String {
    instance.to_lowercase().chars().take(NAME_PREFIX_CHARS).collect()
}
