//! The trait that every kind implements.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_model::ids::RegionId;

use crate::problems::Problems;
use crate::terraform::TerraformResource;
use crate::writer::{DatabaseProperties, WriterResult};
use crate::{IamStatement, Permissions, ServiceContext, TargetObject, TemplateStep};

/// The description of a kind.
pub trait ResourceKind {
    /// Its steps.
    type Step;
    /// Its name on the wire, and its key in a resource of the manifest.
    const KEY: &'static str;
    /// The description of that key.
    const DOC: &'static str = Self::KEY;
    /// The signal that shows how far a copy is behind its source, if there is one.
    const LAG_SOURCE: Option<&'static str> = None;
    /// How often agents measure the lag.
    const LAG_INTERVAL: Duration = Duration::from_secs(5);
    /// The noun that messages use for its part in one region.
    const NOUN: &'static str = Self::KEY;
    /// What a draft of `meshctl import` calls a resource of this kind that could not be read.
    const NOUN_WITH_ARTICLE: &'static str = Self::KEY;
    /// The name of its entry in such a draft. None: it follows from the name in AWS.
    const IMPORT_NAME: Option<&'static str> = None;
    /// Every region's copy accepts writes and sends them to the others. So its steps need a copy in both regions, and the region
    /// that sends measures the lag.
    const MULTI_WRITER: bool = false;
    /// A check of kind `aws-status` may name it.
    const HAS_STATUS: bool = false;
    /// Set by the kinds that have a [`Self::writer`].
    const DATABASE: Option<DatabaseProperties> = None;

    /// The regions that have it, each with the name that its provider knows it by.
    fn names(&self) -> BTreeMap<&RegionId, String>;

    /// The name that all regions share: one call about it changes all of them. None: each region has its own.
    fn global_name(&self) -> Option<&str> {
        None
    }

    /// The normalized name of each part. Two services may not move the same part.
    fn unique_ids(&self) -> Vec<(&RegionId, String)> {
        self.names().into_iter().map(|(region, name)| (region, name.to_ascii_lowercase())).collect()
    }

    /// Its steps that the planner orders by their roles, for a move between two regions.
    fn templates(&self, _from: &RegionId, _to: &RegionId) -> Vec<Box<dyn TemplateStep>> {
        Vec::new()
    }

    /// The database in a move between two regions, if the mesh fences and promotes it step by step.
    fn writer<'m>(&'m self, _name: &'m str, _from: &'m RegionId, _to: &'m RegionId) -> Option<WriterResult<'m>> {
        None
    }

    /// What a step acts on in a region. `None`: there is nothing, so no plan has the step.
    fn target_object(&self, _: Self::Step, region: &RegionId) -> Option<TargetObject> {
        self.names().remove(region).map(|name| TargetObject { system: Self::KEY, name })
    }

    /// More placeholders for the texts of its steps, with their values in the target region.
    fn placeholders(&self, _: &RegionId) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    /// A warning for plans that move the service to this region.
    fn warning(&self, _: &RegionId) -> Option<String> {
        None
    }

    /// The permission to count its items for a safety rule. `None`: it has no items.
    fn item_count_permission(&self) -> Option<IamStatement> {
        None
    }

    /// The Terraform resources whose changes could undo a failover.
    fn terraform(&self) -> Vec<TerraformResource> {
        Vec::new()
    }

    /// Rules beyond the types of the keys. `path` is that of the resource, with this kind's key.
    fn check(&self, context: &ServiceContext<'_>, path: &str, problems: &mut Problems);

    fn permissions(&self, region: &RegionId) -> Permissions;
}
