//! ElastiCache Global Datastore: one replication group accepts writes, and those of other regions replicate from it.
//!
//! The replication is asynchronous, and the call that changes the primary (FailoverGlobalReplicationGroup) waits for
//! nothing, so the newest writes of a cache may be lost. The call proves nothing about the old region; it is made after
//! the grant and before traffic moves. AWS makes the old group a secondary automatically.

use std::collections::BTreeMap;

use mesh_model::ids::RegionId;
use mesh_model::role::StepRole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::{Problems, check_regions, check_text};
use crate::shared::template;
use crate::terraform::{ADDS_WRITER, DELETES_WRITER, PROMOTES, Selector, TerraformResource, TerraformType};
use crate::{
    Arn, IamStatement, Permissions, PlanScope, ResourceKind, ServiceContext, StepInfo, Template, TemplateStep,
};

/// The Global Datastore, and its replication group in each region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Elasticache {
    /// Identifier of the Global Datastore, with the prefix that AWS gave it: `ldgnf-shop`.
    pub global_datastore: String,
    /// Identifier of the replication group, by region.
    pub groups: BTreeMap<RegionId, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElasticacheStep {
    Check,
    Failover,
    Rollback,
}

impl Template for ElasticacheStep {
    const ALL: &'static [Self] = &[Self::Check, Self::Failover, Self::Rollback];

    fn undo(self) -> Option<Self> {
        match self {
            Self::Failover => Some(Self::Rollback),
            Self::Check | Self::Rollback => None,
        }
    }

    fn info(self) -> &'static StepInfo {
        match self {
            Self::Check => &StepInfo {
                name: "elasticache-check",
                role: StepRole::Preflight,
                scope: PlanScope::Moves,
                title: "check the cache {target}",
                details: "check that {target} is in the Global Datastore {all}; changes nothing",
                precondition: "none",
                read_back: "the replication group is a member of the datastore",
            },
            Self::Failover => &StepInfo {
                name: "elasticache-failover",
                role: StepRole::Unfence,
                scope: PlanScope::Moves,
                title: "make the cache {target} the primary",
                details: "FailoverGlobalReplicationGroup: {target} becomes the primary of {all}, and {source} replicates \
                 from it. The newest writes of the cache may be lost",
                precondition: "the datastore is available",
                read_back: "the replication group is the primary of the datastore, which is available",
            },
            Self::Rollback => &StepInfo {
                name: "elasticache-rollback",
                role: StepRole::StopRequests,
                scope: PlanScope::Undo,
                title: "make the cache {source} the primary again",
                details: "FailoverGlobalReplicationGroup: {source} becomes the primary of {all} again",
                precondition: "the datastore is available",
                read_back: "the old region's replication group is the primary of the datastore, which is available",
            },
        }
    }
}

impl ResourceKind for Elasticache {
    type Step = ElasticacheStep;
    const KEY: &'static str = "elasticache";
    const DOC: &'static str = "An ElastiCache Global Datastore.";

    fn names(&self) -> BTreeMap<&RegionId, String> {
        self.groups.iter().map(|(region, group)| (region, group.clone())).collect()
    }

    fn global_name(&self) -> Option<&str> {
        Some(&self.global_datastore)
    }

    fn templates(&self, from: &RegionId, to: &RegionId) -> Vec<Box<dyn TemplateStep>> {
        template::all(self, from, to)
    }

    fn check(&self, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
        check_text(&self.global_datastore, &format!("{path}.global-datastore"), problems);
        let field_path = format!("{path}.groups");
        check_regions(context, self.groups.keys(), &field_path, problems);
        for (region, group) in &self.groups {
            check_text(group, &format!("{field_path}.{region}"), problems);
        }
    }

    fn terraform(&self) -> Vec<TerraformResource> {
        const GLOBAL: TerraformType = TerraformType {
            protected: &[("primary_replication_group_id", PROMOTES)],
            ignore_changes: &["primary_replication_group_id"],
            on_delete: Some(PROMOTES),
            ..TerraformType::new("aws_elasticache_global_replication_group")
        };
        const GROUP: TerraformType = TerraformType {
            on_create: Some(ADDS_WRITER),
            replica_attribute: Some("global_replication_group_id"),
            on_delete: Some(DELETES_WRITER),
            ..TerraformType::new("aws_elasticache_replication_group")
        };
        let global = GLOBAL.select(None, Selector::generated("global_replication_group_id", &self.global_datastore));
        let groups = self
            .groups
            .iter()
            .map(|(region, name)| GROUP.select(Some(region), Selector::new("replication_group_id", name)));
        groups.chain([global]).collect()
    }

    fn permissions(&self, region: &RegionId) -> Permissions {
        let arn = |region: String, resource: String| Arn { service: "elasticache", region, resource };
        let groups = self.groups.iter().map(|(region, group)| {
            // AWS keeps these names in lower case.
            arn(region.to_string(), format!("replicationgroup:{}", group.to_lowercase()))
        });
        let global = arn(String::new(), format!("globalreplicationgroup:{}", self.global_datastore));
        let changes = self.groups.contains_key(region).then(|| IamStatement {
            name: "MoveTheGlobalDatastore",
            actions: &["elasticache:FailoverGlobalReplicationGroup"],
            resources: groups.chain([global]).collect(),
        });
        Permissions {
            reads: &["elasticache:DescribeGlobalReplicationGroups"],
            cross_region_reads: &[],
            changes: changes.into_iter().collect(),
        }
    }
}
