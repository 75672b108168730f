//! NoFlap: one automatic transition of a service in a cooldown, unless a person has acknowledged it.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Plan;
use mesh_core::state::run::RunCause;

use crate::world::World;

/// When each service last moved automatically, and when a person last acknowledged a move.
#[derive(Default)]
pub struct Flaps {
    moved_at: BTreeMap<ServiceId, Timestamp>,
    acknowledged_at: BTreeMap<ServiceId, Timestamp>,
}

impl Flaps {
    pub fn record_acknowledgement(&mut self, service: &ServiceId, at: Timestamp) {
        self.acknowledged_at.insert(service.clone(), at);
    }

    /// A run that was withdrawn before it changed anything moved nothing.
    pub fn record_withdrawal(&mut self, service: Option<ServiceId>) {
        if let Some(service) = service {
            self.moved_at.remove(&service);
        }
    }

    /// Does the last automatic move bar the next one at this time?
    pub fn is_in_cooldown(&self, service: &ServiceId, at: Timestamp, cooldown: Duration) -> bool {
        let Some(moved_at) = self.moved_at.get(service) else { return false };
        let acknowledged_at =
            self.acknowledged_at.get(service).is_some_and(|acknowledged_at| acknowledged_at >= moved_at);
        !acknowledged_at && at.since(*moved_at) < cooldown
    }
}

impl World {
    pub fn check_start(&mut self, plan: &Plan, cause: &RunCause, at: Timestamp) {
        self.counts.failovers += 1;
        let now = self.now;
        self.checker.starts.push(now);
        if !matches!(cause, RunCause::Automatic { .. }) {
            self.record_coverage("people moved a service");
            return;
        }
        let cooldown = Duration::from_secs(self.config.cooldown_s);
        if self.checker.flaps.is_in_cooldown(&plan.service, at, cooldown) {
            self.record_violation("NoFlap", format!("a second automatic move of {} within {cooldown:?}", plan.service));
        }
        if self.checker.flaps.moved_at.insert(plan.service.clone(), at).is_some() {
            self.record_coverage("a second automatic move, after the cooldown");
        }
        self.check_rpo(plan);
        self.check_cold_start();
    }
}
