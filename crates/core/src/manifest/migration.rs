//! A permanent move to another region: what a team does in each phase, over weeks.
//!
//! The cutover itself is not part of it: that is the service's own switchover.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Manifest;
use super::steps::ProcedureStep;
use crate::model::ids::RegionId;

/// Resolvers keep an answer for its old TTL. No runbook has a longer one than a day.
pub const TTL_AHEAD_DEFAULT: Duration = Duration::from_secs(24 * 3600);
/// A whole day has every peak and every nightly job.
pub const WATCH_DEFAULT: Duration = Duration::from_secs(24 * 3600);
/// A whole week has every weekly job.
pub const KEEP_OLD_DEFAULT: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The people who decide about the cutover and the end. If empty, anyone with an enrolled key.
    pub decided_by: BTreeSet<String>,
    /// Steps that run before anything is built, in any order and in parallel.
    pub prepare: Vec<ProcedureStep>,
    /// Steps that build the new region, in sequence.
    pub build: Vec<ProcedureStep>,
    /// Data that is not replicated and has to be copied.
    pub data: Vec<Copied>,
    /// Steps that show that the new region is ready, in sequence.
    pub test: Vec<ProcedureStep>,
    /// How long the names have the TTLs of the manifest before the cutover.
    pub ttl_ahead: Duration,
    /// How long the new region is watched after the cutover.
    pub watch: Duration,
    /// Checks that must pass all that time.
    pub gates: Vec<String>,
    /// How long the old region is kept after the cutover.
    pub keep_old: Duration,
    /// Steps that remove the old region, in sequence.
    pub clean_up: Vec<ProcedureStep>,
}

/// Data that is copied from the region that serves to the other one. Each command can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copied {
    pub name: String,
    /// Ends when the target has everything that was written before it began.
    pub copy: String,
    /// Succeeds only if both sides are equal. It runs while nobody writes.
    pub verify: Option<String>,
    /// As `copy`, from the new region to the old one. It begins while both sides are equal. None: `copy` works in both directions.
    pub back: Option<String>,
    /// Bound on one `copy` while clients write.
    pub timeout: Duration,
}

impl Copied {
    /// The command that copies to this region.
    pub fn to(&self, manifest: &Manifest, region: &RegionId) -> &str {
        let back = self.back.as_ref().filter(|_| manifest.primary() == Some(region));
        back.unwrap_or(&self.copy)
    }
}

impl Manifest {
    /// Data that a planned move has to copy.
    pub fn copied(&self) -> &[Copied] {
        self.migration.as_ref().map_or(&[], |migration| &migration.data)
    }

    pub fn copies_data(&self) -> bool {
        !self.copied().is_empty()
    }

    /// The region that a migration of the service most likely leads to, if there is only one other.
    pub fn only_other(&self, active: &RegionId) -> Option<&RegionId> {
        let mut others = self.regions.keys().filter(|region| *region != active);
        others.next().filter(|_| others.next().is_none())
    }
}
