//! The part of a manifest that a kind may read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesh_model::ids::{RegionId, ServiceId};

use crate::dns::TrafficRecord;
use crate::problems::Problems;
use crate::{RegionRole, Risk, WriterMode};

/// The settings of the service that a resource belongs to.
#[derive(Clone, Copy, Debug)]
pub struct ServiceContext<'m> {
    pub service: &'m ServiceId,
    pub regions: &'m BTreeMap<RegionId, RegionRole>,
    pub writer: WriterMode,
    pub rpo: Duration,
    pub fence_timeout: Duration,
    pub promote_timeout: Duration,
    pub traffic: &'m [TrafficRecord],
    pub accepted_risks: &'m BTreeSet<Risk>,
}

impl ServiceContext<'_> {
    /// Reports a problem at `path` unless the manifest accepts the risk. `alternative` avoids the risk.
    pub fn require_accepted(&self, risk: Risk, path: &str, impact: &str, alternative: &str, problems: &mut Problems) {
        problems.require(
            self.accepted_risks.contains(&risk),
            path,
            impact,
            format!("{alternative}, or {}", risk.acceptance_hint()),
        );
    }
}
