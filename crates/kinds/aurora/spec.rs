//! Aurora Global Database: one DB cluster accepts writes, and those of other regions replicate from it.
//!
//! AWS itself exchanges the roles of two clusters (SwitchoverGlobalCluster): the old writer stops accepting writes, the
//! other one catches up, and only then becomes writable. So this one call both fences and promotes. It is the fence of
//! every plan, and is rolled back by the reverse call. The promotion after the grant is then a no-op.
//!
//! The promotion calls FailoverGlobalCluster with AllowDataLoss only if the old region was abandoned (by a data-loss
//! approval, or by the proof of a dead-man fence). AWS then tries to stop writes in the old region "on a best-effort
//! basis", which proves nothing. When the region is back, AWS keeps a snapshot of the old volume, which has the lost
//! writes, and makes the cluster a replica again. That confirms the region is fenced (invariant FenceOnReturn). (AWS,
//! "Using switchover or failover in Amazon Aurora Global Database".)

use std::collections::BTreeMap;

use mesh_model::ids::RegionId;
use mesh_model::role::StepRole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::{Problems, check_in_every_region, check_text};
use crate::shared::template;
use crate::terraform::{ADDS_WRITER, DELETES_WRITER, PROMOTES, Selector, TerraformResource, TerraformType};
use crate::{
    Arn, IamStatement, Permissions, PlanScope, ResourceKind, ServiceContext, StepInfo, Template, TemplateStep,
    WriterMode,
};

/// The global cluster, and its DB cluster in each region of the service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Aurora {
    /// Identifier of the global cluster.
    pub global_cluster: String,
    /// Identifier of the DB cluster in every region of the service.
    pub clusters: BTreeMap<RegionId, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuroraStep {
    Check,
    AwaitLag,
    Switchover,
    SwitchBack,
    AwaitWriter,
    Promote,
    AwaitReplica,
}

impl Template for AuroraStep {
    const ALL: &'static [Self] = &[
        Self::Check,
        Self::AwaitLag,
        Self::Switchover,
        Self::SwitchBack,
        Self::AwaitWriter,
        Self::Promote,
        Self::AwaitReplica,
    ];

    fn undo(self) -> Option<Self> {
        match self {
            Self::Switchover => Some(Self::SwitchBack),
            Self::Check
            | Self::AwaitLag
            | Self::SwitchBack
            | Self::AwaitWriter
            | Self::Promote
            | Self::AwaitReplica => None,
        }
    }

    fn info(self) -> &'static StepInfo {
        match self {
            Self::Check => &StepInfo {
                name: "aurora-check",
                role: StepRole::TargetPreflight,
                scope: PlanScope::Moves,
                title: "check that {target} can be promoted",
                details: "check that {target} is a replica of {source} in the global cluster {all}, and has an instance; \
                 changes nothing",
                precondition: "none",
                read_back: "the cluster is available, and a member of the global cluster whose writer is the old region's",
            },
            Self::AwaitLag => &StepInfo {
                name: "aurora-await-lag",
                role: StepRole::AwaitLag,
                scope: PlanScope::Switchovers,
                title: "wait until {target} is less than a second behind",
                details: "wait until {target} is less than a second behind {source}; the switchover itself waits for \
                          the rest",
                precondition: "the cluster is a replica",
                read_back: "the latest lag reported by CloudWatch",
            },
            Self::Switchover => &StepInfo {
                name: "aurora-switchover",
                role: StepRole::Fence,
                scope: PlanScope::Moves,
                title: "switch {all} over from {source} to {target}",
                details: "SwitchoverGlobalCluster: {source} stops accepting writes, {target} catches up and becomes the \
                 writer",
                precondition: "both clusters are available, and no other switchover is in progress",
                read_back: "the old region's cluster is no longer the writer, and replicates from the new one",
            },
            Self::SwitchBack => &StepInfo {
                name: "aurora-switch-back",
                role: StepRole::Unfence,
                scope: PlanScope::Undo,
                title: "switch {all} back to {source}",
                details: "SwitchoverGlobalCluster: {source} becomes the writer again, with every write",
                precondition: "both clusters are available, and no other switchover is in progress",
                read_back: "the old region's cluster is the writer",
            },
            Self::AwaitWriter => &StepInfo {
                name: "aurora-await-writer",
                role: StepRole::CatchUp,
                scope: PlanScope::Moves,
                title: "check that {target} has every write of {source}",
                details: "check that {target} is the writer: AWS promotes it only once it has every write of {source}",
                precondition: "the switchover was done",
                read_back: "the new region's cluster is the writer",
            },
            Self::Promote => &StepInfo {
                name: "aurora-promote",
                role: StepRole::Promote,
                scope: PlanScope::Moves,
                title: "check that {target} is the writer, or fail {all} over",
                details: "nothing if the switchover was done; else FailoverGlobalCluster with AllowDataLoss: {target} becomes the \
                          writer without the writes that it lacks",
                precondition: "the region has write authority",
                read_back: "the cluster is available, and the writer of the global cluster",
            },
            Self::AwaitReplica => &StepInfo {
                name: "aurora-await-replica",
                role: StepRole::AwaitLag,
                scope: PlanScope::Reprotect,
                title: "wait until {target} replicates from {source} again",
                details: "wait until AWS has made {target} a replica of {source} again; changes nothing",
                precondition: "the cluster is a member of the global cluster",
                read_back: "the cluster is available, and replicates from the writer",
            },
        }
    }
}

impl ResourceKind for Aurora {
    type Step = AuroraStep;
    const KEY: &'static str = "aurora";
    const DOC: &'static str = "An Aurora Global Database.";
    const LAG_SOURCE: Option<&'static str> = Some("CloudWatch's AuroraGlobalDBRPOLag");

    fn names(&self) -> BTreeMap<&RegionId, String> {
        self.clusters.iter().map(|(region, cluster)| (region, cluster.clone())).collect()
    }

    fn global_name(&self) -> Option<&str> {
        Some(&self.global_cluster)
    }

    fn templates(&self, from: &RegionId, to: &RegionId) -> Vec<Box<dyn TemplateStep>> {
        template::all(self, from, to)
    }

    fn check(&self, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
        check_text(&self.global_cluster, &format!("{path}.global-cluster"), problems);
        let field_path = format!("{path}.clusters");
        check_in_every_region(context, &self.clusters, &field_path, problems);
        for (region, cluster) in &self.clusters {
            check_text(cluster, &format!("{field_path}.{region}"), problems);
        }
        problems.require(
            context.writer == WriterMode::Single,
            path,
            "a global cluster accepts writes in one region, but `writer` specifies all regions",
            "set `writer: single`",
        );
    }

    fn terraform(&self) -> Vec<TerraformResource> {
        const GLOBAL: TerraformType = TerraformType {
            protected: &[("global_cluster_identifier", "make the next failover fail")],
            on_delete: Some(PROMOTES),
            ..TerraformType::new("aws_rds_global_cluster")
        };
        const CLUSTER: TerraformType = TerraformType {
            name: "aws_rds_cluster",
            protected: &[("global_cluster_identifier", PROMOTES), ("replication_source_identifier", PROMOTES)],
            ignore_changes: &["global_cluster_identifier", "replication_source_identifier"],
            on_create: Some(ADDS_WRITER),
            replica_attribute: Some("global_cluster_identifier"),
            on_delete: Some(DELETES_WRITER),
        };
        // Any instance of the active cluster can be its writer when the plan is applied.
        const INSTANCE: TerraformType =
            TerraformType { on_delete: Some(DELETES_WRITER), ..TerraformType::new("aws_rds_cluster_instance") };
        let regional = self.clusters.iter().flat_map(|(region, name)| {
            [&CLUSTER, &INSTANCE].map(|rules| rules.select(Some(region), Selector::new("cluster_identifier", name)))
        });
        regional
            .chain([GLOBAL.select(None, Selector::new("global_cluster_identifier", &self.global_cluster))])
            .collect()
    }

    fn permissions(&self, region: &RegionId) -> Permissions {
        let cluster = |region: &RegionId, name: &str| Arn {
            service: "rds",
            region: region.to_string(),
            resource: format!("cluster:{}", name.to_lowercase()),
        };
        // AWS keeps these names in lower case.
        let name = self.global_cluster.to_lowercase();
        let global = Arn { service: "rds", region: String::new(), resource: format!("global-cluster:{name}") };
        let clusters = self.clusters.iter().map(|(region, name)| cluster(region, name));
        let has_cluster = self.clusters.contains_key(region);
        let changes = has_cluster.then(|| IamStatement {
            name: "MoveTheGlobalDatabase",
            actions: &["rds:FailoverGlobalCluster", "rds:SwitchoverGlobalCluster"],
            resources: clusters.chain([global]).collect(),
        });
        Permissions {
            reads: &["cloudwatch:GetMetricData", "rds:DescribeDBClusterSnapshots", "rds:DescribeDBClusters"],
            cross_region_reads: &["rds:DescribeGlobalClusters"],
            changes: changes.into_iter().collect(),
        }
    }
}
