//! The leader's current health checks, as far as the guard uses them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Decision;
use crate::fleet::Service;
use crate::ids::RegionId;
use crate::verdict::{Pattern, RegionVerdict, Verdict};

/// How long a step waits for a region to pass its checks before its run is held. New capacity, and a new leader's first
/// signals, need a few check intervals.
pub const WAIT_MAX: Duration = Duration::from_secs(20);

/// Whether each region of one service serves clients. A region without an entry has no current results.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health(BTreeMap<RegionId, bool>);

impl Health {
    pub fn from_verdicts(verdicts: &BTreeMap<RegionId, RegionVerdict>) -> Self {
        verdicts.iter().filter_map(|(region, verdict)| Some((region.clone(), serves(verdict)?))).collect()
    }

    /// Requires that the region serves. A service without a check of the region has declared no way to know that.
    pub(super) fn require(&self, service: &Service, region: &RegionId) -> Decision {
        let manifest = &service.manifest;
        let mut checks = manifest.checks.iter().filter(|check| !check.observe_only);
        if !checks.any(|check| check.regions(manifest).contains(&region)) {
            return Decision::Allow;
        }
        let state = match self.0.get(region) {
            Some(true) => return Decision::Allow,
            Some(false) => "fails its health checks",
            None => "has no current results of its health checks",
        };
        let id = &manifest.service;
        Decision::Unhealthy {
            reason: format!(
                "{region} {state}, and after this step clients would depend on it (`meshctl why-not {id}`)"
            ),
        }
    }
}

impl FromIterator<(RegionId, bool)> for Health {
    fn from_iter<I: IntoIterator<Item = (RegionId, bool)>>(regions: I) -> Self {
        Self(regions.into_iter().collect())
    }
}

/// A region that fails only some requests, or only for some observers, still serves: a rollback to it must stay possible.
const fn serves(verdict: &RegionVerdict) -> Option<bool> {
    match (verdict.verdict, verdict.pattern) {
        (Verdict::Healthy, _) => Some(true),
        (Verdict::Unknown, _) => None,
        (Verdict::Down, _)
        | (Verdict::Suspect, Pattern::Outage | Pattern::OutsideOnly | Pattern::MostRegionsDown | Pattern::Blind) => {
            Some(false)
        }
        (Verdict::Suspect, Pattern::Flapping) => Some(verdict.quorum.failing == 0),
        (Verdict::Suspect, Pattern::Well | Pattern::LocalOnly | Pattern::Asymmetric | Pattern::Grey) => Some(true),
    }
}
