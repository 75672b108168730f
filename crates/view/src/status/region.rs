//! The status of one region, across services.

use std::collections::BTreeMap;

use mesh_core::health::Verdict;

use super::{View, is_silent};
use crate::mark::Mark;

#[derive(Default)]
pub struct RegionView<'v> {
    pub active: Vec<&'v str>,
    pub standing_by: usize,
    pub down: Vec<&'v str>,
    pub suspect: Vec<&'v str>,
    pub is_unknown: bool,
    pub agents: usize,
    pub agents_missing: usize,
    pub coordinators: Vec<&'static str>,
}

impl<'v> RegionView<'v> {
    pub fn all(view: &'v View) -> BTreeMap<&'v str, Self> {
        let mut regions: BTreeMap<&str, Self> = BTreeMap::new();
        for it in view.service_views() {
            regions.entry(it.service.active.as_str()).or_default().active.push(it.id.as_str());
            for name in it.service.manifest.regions.keys() {
                let region = regions.entry(name.as_str()).or_default();
                region.standing_by += usize::from(*name != it.service.active);
                match it.health(name).map(|health| health.verdict) {
                    Some(Verdict::Down) => region.down.push(it.id.as_str()),
                    Some(Verdict::Suspect) => region.suspect.push(it.id.as_str()),
                    Some(Verdict::Unknown) | None => region.is_unknown = true,
                    Some(Verdict::Healthy) => {}
                }
            }
        }
        for agent in &view.agents {
            let region = regions.entry(&agent.region).or_default();
            region.agents += 1;
            region.agents_missing += usize::from(!agent.connected);
        }
        for member in &view.membership.members {
            let state = match (member.id == view.membership.leader, is_silent(member)) {
                (true, _) => "coordinator (leads)",
                (false, true) => "its coordinator does not answer",
                (false, false) => "coordinator",
            };
            regions.entry(&member.region).or_default().coordinators.push(state);
        }
        regions
    }

    pub fn mark(&self) -> Mark {
        if !self.down.is_empty() {
            Mark::Bad
        } else if !self.suspect.is_empty() || self.agents_missing > 0 {
            Mark::Watch
        } else if self.is_unknown {
            Mark::Unknown
        } else {
            Mark::Good
        }
    }
}
