//! FenceOnReturn: data-loss approval promotes the target, but does not fence the old region. After the faults end, that
//! region is fenced. Until then every view warns that it may accept writes.

use std::collections::BTreeSet;

use mesh_core::state::{AuthorityState, Service};

use crate::SECOND;
use crate::event::Event;
use crate::lifecycle::LifecycleEvent;
use crate::world::World;

impl World {
    /// Checks that a region with data-loss approval is really fenced once it counts as fenced.
    pub fn check_loss_approved_regions(&mut self) {
        let authority = &self.checker.cluster.services[&self.names.service].authority;
        let is_loss_approved = |state: &AuthorityState| matches!(state, AuthorityState::AssumedFenced { .. });
        let regions_where = |predicate: &dyn Fn(&AuthorityState) -> bool| -> BTreeSet<usize> {
            let matching = authority.iter().filter(|(_, authority)| predicate(&authority.state));
            matching.map(|(region, _)| self.names.region(region)).collect()
        };
        let (loss_approved, fenced) =
            (regions_where(&is_loss_approved), regions_where(&|state| matches!(state, AuthorityState::Fenced { .. })));
        let before = std::mem::replace(&mut self.checker.loss_approved, loss_approved);
        if self.config.features.lifecycle.aborted_second_move && !self.checker.loss_approved.is_subset(&before) {
            self.after(3 * SECOND, Event::Lifecycle(LifecycleEvent::StartSecondMove));
        }
        for region in before.intersection(&fenced) {
            let server = &self.cloud.servers[*region];
            if server.primary && !server.fenced {
                self.record_violation(
                    "FenceOnReturn",
                    format!("region {region} counts as fenced, but nothing has fenced it"),
                );
            }
        }
    }

    /// Two servers that both accept writes: is that on record?
    pub fn check_split_brain_reported(&mut self, writing: &[usize]) {
        let region = |server: &usize| &self.names.regions[*server];
        let service = &self.checker.cluster.services[&self.names.service];
        let reported = |server: &&usize| service.unfenced_regions().any(|(unfenced, _)| unfenced == region(server));
        let unreported = writing.iter().filter(|server| !reported(server)).count();
        if writing.len() > 1 && unreported > 1 {
            self.record_violation("FenceOnReturn", format!("{writing:?} accept writes, and no view reports it"));
        }
    }

    /// With the faults over.
    pub fn check_fence_on_return(&mut self) {
        let service = &self.checker.cluster.services[&self.names.service];
        let unfenced: Vec<String> =
            service.unfenced_regions().map(|(region, fencing)| format!("{region} ({})", fencing.run)).collect();
        if was_fenced(service) {
            self.record_coverage("a region that was given up is closed");
        }
        if !unfenced.is_empty() {
            self.record_violation(
                "FenceOnReturn",
                format!("{} may still accept writes at the end", unfenced.join(", ")),
            );
        }
        let writing: Vec<usize> =
            (0..self.cloud.servers.len()).filter(|region| self.cloud.primary_writes(*region)).collect();
        if writing.len() > 1 {
            self.record_violation("FenceOnReturn", format!("{writing:?} accept writes at the end"));
        }
    }
}

fn was_fenced(service: &Service) -> bool {
    service.lost_writes.iter().any(|lost| !lost.copies.is_empty() || lost.fenced_at.is_some())
}
