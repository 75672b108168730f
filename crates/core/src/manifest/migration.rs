//! A permanent move to another region: what a team does in each phase, over weeks.
//!
//! The cutover itself is not part of it: that is the service's own switchover.

use std::collections::BTreeSet;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Manifest;
use super::steps::ProcedureStep;
use crate::model::ids::{Name, RegionId};

/// Resolvers keep an answer for its old TTL. No runbook has a longer one than a day.
pub const TTL_LEAD_TIME_DEFAULT: Duration = Duration::from_secs(24 * 3600);
/// A whole day has every peak and every nightly job.
pub const WATCH_DEFAULT: Duration = Duration::from_secs(24 * 3600);
/// A whole week has every weekly job.
pub const RETAIN_SOURCE_DEFAULT: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Migration {
    /// People who may approve the cutover and, two of them together, the removal of the old region. Default: everybody
    /// with an enrolled key.
    #[serde(default)]
    #[schemars(with = "BTreeSet<Name>")]
    pub approvers: BTreeSet<String>,
    /// Checklist before anything is built, in any order.
    #[serde(default)]
    pub prepare: Vec<ProcedureStep>,
    /// Steps that create the new region, one after the other.
    #[serde(default)]
    pub build: Vec<ProcedureStep>,
    /// Data that nothing else replicates. It is copied after `build`, and the last changes during the cutover.
    #[serde(default)]
    pub data: Vec<DataCopy>,
    /// Steps that test the new region, one after the other.
    #[serde(default)]
    pub test: Vec<ProcedureStep>,
    /// How long before the cutover the DNS records get the TTLs of this manifest: at least as long as their former TTL.
    #[schemars(extend("default" = TTL_LEAD_TIME_DEFAULT))]
    pub ttl_lead_time: Duration,
    /// How long the `gates` must pass after the cutover.
    #[schemars(extend("default" = WATCH_DEFAULT))]
    pub watch: Duration,
    /// Checks that must pass during `watch`. If one fails, the migration is blocked.
    #[serde(default)]
    #[schemars(with = "Vec<Name>")]
    pub gates: Vec<String>,
    /// How long the old region is kept after the cutover, so that you can return.
    #[schemars(extend("default" = RETAIN_SOURCE_DEFAULT))]
    pub retain_source: Duration,
    /// Steps that remove the old region, one after the other. Begin with backups.
    #[serde(default)]
    pub cleanup: Vec<ProcedureStep>,
}

/// Data that is copied from the region that serves to the other one. Each command can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct DataCopy {
    /// Its name: 1 to 32 of a-z, 0-9, '-', '.', '_'. Steps of a plan are named after it.
    #[schemars(with = "Name")]
    pub name: String,
    /// A command that ends when {target} has everything that {source} had when it started. It runs in {target}, and
    /// again every 6 hours until the cutover.
    pub copy: String,
    /// A command that fails unless both sides are equal. It runs during the cutover, while nobody writes.
    pub verify: Option<String>,
    /// As `copy`, but from the new region to the old one. It starts at the cutover and runs every 6 hours until the
    /// migration ends. Without it, `copy` is used in both directions.
    pub reverse_copy: Option<String>,
    /// Time limit for `copy`, 1s to 24h.
    #[schemars(extend("default" = "24h"))]
    pub timeout: Duration,
}

impl DataCopy {
    /// The command that copies to this region.
    pub fn command_for(&self, manifest: &Manifest, region: &RegionId) -> &str {
        let reverse_copy = self.reverse_copy.as_ref().filter(|_| manifest.primary() == Some(region));
        reverse_copy.unwrap_or(&self.copy)
    }
}

impl Manifest {
    /// Data that a planned move has to copy.
    pub fn data_copies(&self) -> &[DataCopy] {
        self.migration.as_ref().map_or(&[], |migration| &migration.data)
    }

    pub fn copies_data(&self) -> bool {
        !self.data_copies().is_empty()
    }

    /// The region that a migration of the service most likely leads to, if there is only one other.
    pub fn sole_other_region(&self, active: &RegionId) -> Option<&RegionId> {
        let mut others = self.regions.keys().filter(|region| *region != active);
        others.next().filter(|_| others.next().is_none())
    }
}
