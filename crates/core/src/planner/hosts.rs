//! The checks that prove, before any move, that each database can be fenced and rebuilt on its host.

use std::collections::BTreeSet;

use super::{Builder, PlanError};
use crate::manifest::Manifest;
use crate::model::ids::{Generation, RegionId};
use crate::plan::shift::Shares;
use crate::plan::{Plan, PlanKind, PredictedLoss};

/// One plan for each region, which is only checked and never run. That of the active region also checks that every
/// connection pool leads there.
pub fn plan_host_checks(manifest: &Manifest, active: &RegionId, generation: Generation) -> Vec<Plan> {
    let plan = |from: &RegionId| {
        let to = manifest.regions.keys().find(|other| *other != from)?;
        let mut builder = Builder { manifest, from, to, target_is_new: false, steps: Vec::new() };
        builder.check_hosts(from == active).ok()?;
        Some(Plan {
            service: manifest.service.clone(),
            kind: PlanKind::Switchover,
            from: from.clone(),
            to: to.clone(),
            manifest_version: 0,
            generation,
            steps: builder.steps,
            warnings: Vec::new(),
            loss: PredictedLoss::Nothing,
            shares: Shares::default(),
            procedure: None,
            workflow: None,
        })
    };
    manifest.regions.keys().filter_map(plan).collect()
}

impl Builder<'_> {
    fn check_hosts(&mut self, is_active: bool) -> Result<(), PlanError> {
        let writers = self.writers()?;
        let checks = writers.iter().filter_map(|writer| Some((writer.name(), writer.check_host()?)));
        self.add_steps(checks, self.from, &BTreeSet::new(), self.manifest.policy.fence_timeout)?;
        if is_active {
            self.check_pools()?;
        }
        Ok(())
    }
}
