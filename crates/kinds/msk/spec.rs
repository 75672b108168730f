//! MSK clusters: a move checks that the target's is active, and changes nothing.

use std::collections::BTreeMap;

use mesh_model::ids::RegionId;
use mesh_model::role::StepRole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::{Problems, check_regions, check_text};
use crate::shared::template;
use crate::{Permissions, PlanScope, ResourceKind, ServiceContext, StepInfo, Template, TemplateStep};

/// One cluster in each region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Msk {
    /// Cluster name in each region.
    pub clusters: BTreeMap<RegionId, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MskStep {
    Check,
}

impl Template for MskStep {
    const ALL: &'static [Self] = &[Self::Check];

    fn undo(self) -> Option<Self> {
        None
    }

    fn info(self) -> &'static StepInfo {
        match self {
            Self::Check => &StepInfo {
                name: "msk-check",
                role: StepRole::Preflight,
                scope: PlanScope::Moves,
                title: "check that {target} is active",
                details: "check that {target} is active; changes nothing",
                precondition: "none",
                read_back: "the cluster is active",
            },
        }
    }
}

impl ResourceKind for Msk {
    type Step = MskStep;
    const KEY: &'static str = "msk";
    const DOC: &'static str = "MSK clusters.";
    const NOUN: &'static str = "cluster";
    const NOUN_WITH_ARTICLE: &'static str = "an MSK cluster";
    const IMPORT_NAME: Option<&'static str> = Some("kafka");
    const HAS_STATUS: bool = true;

    fn names(&self) -> BTreeMap<&RegionId, String> {
        self.clusters.iter().map(|(region, cluster)| (region, cluster.clone())).collect()
    }

    fn templates(&self, from: &RegionId, to: &RegionId) -> Vec<Box<dyn TemplateStep>> {
        template::all(self, from, to)
    }

    fn check(&self, context: &ServiceContext<'_>, path: &str, problems: &mut Problems) {
        let field_path = format!("{path}.clusters");
        check_regions(context, self.clusters.keys(), &field_path, problems);
        for (region, name) in &self.clusters {
            check_text(name, &format!("{field_path}.{region}"), problems);
        }
    }

    fn permissions(&self, _: &RegionId) -> Permissions {
        Permissions { cross_region_reads: &["kafka:ListClustersV2"], ..Permissions::default() }
    }
}
