//! MSK clusters: a move checks that the target's is active, and changes nothing.

use std::collections::BTreeMap;

use mesh_model::ids::RegionId;
use mesh_model::role::Role;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::{Problems, check_regions, check_text};
use crate::shared::template;
use crate::{Context, PartOf, Permissions, ResourceKind, StepInfo, Template, TemplateStep};

/// One cluster in each region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Msk {
    /// Cluster name in each region.
    pub clusters: BTreeMap<RegionId, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Check,
}

impl Template for Step {
    const ALL: &'static [Self] = &[Self::Check];

    fn undo(self) -> Option<Self> {
        None
    }

    fn info(self) -> &'static StepInfo {
        match self {
            Self::Check => &StepInfo {
                name: "msk-check",
                role: Role::Look,
                part_of: PartOf::Moves,
                title: "look whether {target} is active",
                details: "see that {target} is active; changes nothing",
                precondition: "none",
                read_back: "the cluster is active",
            },
        }
    }
}

impl ResourceKind for Msk {
    type Step = Step;
    const KEY: &'static str = "msk";
    const DOC: &'static str = "MSK clusters.";
    const NOUN: &'static str = "cluster";
    const ONE: &'static str = "an MSK cluster";
    const DRAFTED_AS: Option<&'static str> = Some("kafka");
    const HAS_STATUS: bool = true;

    fn names(&self) -> BTreeMap<&RegionId, String> {
        self.clusters.iter().map(|(region, cluster)| (region, cluster.clone())).collect()
    }

    fn templates(&self, from: &RegionId, to: &RegionId) -> Vec<Box<dyn TemplateStep>> {
        template::all(self, from, to)
    }

    fn check(&self, context: &Context<'_>, path: &str, found: &mut Problems) {
        let at = format!("{path}.clusters");
        check_regions(context, self.clusters.keys(), &at, found);
        for (region, name) in &self.clusters {
            check_text(name, &format!("{at}.{region}"), found);
        }
    }

    fn permissions(&self, _: &RegionId) -> Permissions {
        Permissions { looks_elsewhere: &["kafka:ListClustersV2"], ..Permissions::default() }
    }
}
