//! The status of one region, across services.

use std::collections::BTreeMap;

use mesh_core::health::HealthStatus;

use super::{MeshStatus, is_unresponsive};
use crate::indicator::Indicator;

#[derive(Default)]
pub struct RegionView<'v> {
    pub active: Vec<&'v str>,
    pub standby_count: usize,
    pub down: Vec<&'v str>,
    pub suspect: Vec<&'v str>,
    pub is_unknown: bool,
    pub agents: usize,
    pub agents_missing: usize,
    pub coordinators: Vec<&'static str>,
}

impl<'v> RegionView<'v> {
    pub fn all(view: &'v MeshStatus) -> BTreeMap<&'v str, Self> {
        let mut regions: BTreeMap<&str, Self> = BTreeMap::new();
        for service_view in view.service_views() {
            regions.entry(service_view.service.active.as_str()).or_default().active.push(service_view.id.as_str());
            for name in service_view.service.manifest.regions.keys() {
                let region = regions.entry(name.as_str()).or_default();
                region.standby_count += usize::from(*name != service_view.service.active);
                match service_view.health(name).map(|health| health.health) {
                    Some(HealthStatus::Down) => region.down.push(service_view.id.as_str()),
                    Some(HealthStatus::Suspect) => region.suspect.push(service_view.id.as_str()),
                    Some(HealthStatus::Unknown) | None => region.is_unknown = true,
                    Some(HealthStatus::Healthy) => {}
                }
            }
        }
        for agent in &view.agents {
            let region = regions.entry(&agent.region).or_default();
            region.agents += 1;
            region.agents_missing += usize::from(!agent.connected);
        }
        for member in &view.membership.members {
            let state = match (member.id == view.membership.leader, is_unresponsive(member)) {
                (true, _) => "coordinator (leads)",
                (false, true) => "its coordinator does not answer",
                (false, false) => "coordinator",
            };
            regions.entry(&member.region).or_default().coordinators.push(state);
        }
        regions
    }

    pub fn indicator(&self) -> Indicator {
        if !self.down.is_empty() {
            Indicator::Critical
        } else if !self.suspect.is_empty() || self.agents_missing > 0 {
            Indicator::Warning
        } else if self.is_unknown {
            Indicator::Unknown
        } else {
            Indicator::Ok
        }
    }
}
