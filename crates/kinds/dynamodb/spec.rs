//! DynamoDB global tables. Every replica accepts writes, so nothing is fenced or promoted: traffic waits until the target's
//! replica is at most `objectives.rpo` behind.
//!
//! Only CloudWatch of the region that sends has the latency. If that region does not answer, the step does not wait.

use std::collections::{BTreeMap, BTreeSet};

use mesh_model::ids::RegionId;
use mesh_model::role::StepRole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::{Problems, check_regions, check_text};
use crate::shared::template;
use crate::{
    Arn, IamStatement, Permissions, PlanScope, ResourceKind, ServiceContext, StepInfo, TargetObject, Template,
    TemplateStep,
};

/// The table has the same name in all regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DynamodbGlobalTable {
    /// Table name.
    pub table: String,
    /// Regions with a replica.
    pub regions: BTreeSet<RegionId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DynamodbStep {
    Check,
    AwaitLag,
}

impl Template for DynamodbStep {
    const ALL: &'static [Self] = &[Self::Check, Self::AwaitLag];

    fn undo(self) -> Option<Self> {
        None
    }

    fn info(self) -> &'static StepInfo {
        match self {
            Self::Check => &StepInfo {
                name: "dynamodb-check",
                role: StepRole::Preflight,
                scope: PlanScope::Moves,
                title: "check the replica of {target}",
                details: "check that {target} is active here, and replicates with {from}; changes nothing",
                precondition: "none",
                read_back: "the table and its replica here are active",
            },
            Self::AwaitLag => &StepInfo {
                name: "dynamodb-await-lag",
                role: StepRole::AwaitLag,
                scope: PlanScope::Moves,
                title: "wait until {target} has the writes of {from}",
                details: "wait until replication of {target} from {from} is at most {lag_max} behind, unless {from} is \
                 unreachable",
                precondition: "none",
                read_back: "the newest latency, or that none can be read",
            },
        }
    }
}

impl ResourceKind for DynamodbGlobalTable {
    type Step = DynamodbStep;
    const KEY: &'static str = "dynamodb-global-table";
    const DOC: &'static str = "A DynamoDB global table.";
    const LAG_SOURCE: Option<&'static str> = Some("CloudWatch's ReplicationLatency");
    const NOUN: &'static str = "replica";
    const NOUN_WITH_ARTICLE: &'static str = "a DynamoDB table";
    const MULTI_WRITER: bool = true;

    fn names(&self) -> BTreeMap<&RegionId, String> {
        self.regions.iter().map(|region| (region, self.table.clone())).collect()
    }

    fn target_object(&self, _: DynamodbStep, region: &RegionId) -> Option<TargetObject> {
        self.regions.contains(region).then(|| TargetObject { system: "dynamodb", name: self.table.clone() })
    }

    fn item_count_permission(&self) -> Option<IamStatement> {
        let table = Arn { service: "dynamodb", region: "*".to_owned(), resource: format!("table/{}", self.table) };
        Some(IamStatement { name: "CountItemsForSafetyRules", actions: &["dynamodb:Scan"], resources: vec![table] })
    }

    fn templates(&self, from: &RegionId, to: &RegionId) -> Vec<Box<dyn TemplateStep>> {
        template::all(self, from, to)
    }

    fn check(&self, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
        check_text(&self.table, &format!("{path}.table"), problems);
        check_regions(context, self.regions.iter(), &format!("{path}.regions"), problems);
    }

    fn permissions(&self, _: &RegionId) -> Permissions {
        Permissions {
            reads: &["dynamodb:DescribeGlobalTable", "dynamodb:DescribeTable"],
            cross_region_reads: &["cloudwatch:GetMetricStatistics"],
            changes: Vec::new(),
        }
    }
}
