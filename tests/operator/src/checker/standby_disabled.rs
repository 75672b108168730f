//! StandbyDisabled: between runs, a standby's event source and stage are disabled completely, or a person is paged.
//!
//! The mesh promises this for event sources from the first run on. For a stage, it does so only in a region that has been
//! active, and only if standbys serve nothing.

use mesh_core::manifest::StandbyServes;
use mesh_core::state::Service;

use super::{ConditionTimer, Round, Violation, Violations};
use crate::setup::{ORDERS, region_id};
use crate::world::{Resource, SECOND, World};

const PAGED_WITHIN: u64 = 60 * SECOND;

const RESOURCES: [(Resource, &str); 2] = [(Resource::EventSource, "event source"), (Resource::Stage, "stage")];

#[derive(Default)]
pub struct StandbyDisabled {
    enabled: [[ConditionTimer; 3]; RESOURCES.len()],
}

impl StandbyDisabled {
    pub fn record_round(&mut self, round: &Round<'_>, violations: &mut Violations) {
        let world = round.world;
        if !world.setup.has_resources() {
            return;
        }
        let service = round.enabled_service(ORDERS).filter(|it| it.current_run.is_none() && !it.unconfirmed);
        for ((resource, name), timers) in RESOURCES.into_iter().zip(&mut self.enabled) {
            for (region, timer) in timers.iter_mut().enumerate() {
                let state = world.resource(resource, region);
                let is_enabled = (state.size > 0 || state.is_partial) && state.transition.is_none();
                let is_drift = is_enabled
                    && round.has_agent[region]
                    && service.is_some_and(|it| must_be_disabled(it, world, resource, region));
                let since = timer.update(is_drift, world.now);
                if since.is_some_and(|at| round.is_overdue(at, PAGED_WITHIN) && !round.is_paged(ORDERS, at)) {
                    let text = format!("the {name} of a standby stays enabled, and nobody is paged");
                    violations.insert(Violation::new("StandbyDisabled", text));
                }
            }
        }
    }
}

fn must_be_disabled(service: &Service, world: &World, resource: Resource, region: usize) -> bool {
    let (id, manifest) = (region_id(region), &service.manifest);
    let is_promised = if resource == Resource::Stage {
        world.setup.has_stage(region)
            && service.authority.contains_key(&id)
            && manifest.standby_serves == StandbyServes::Nothing
    } else {
        world.setup.declares("events") && service.generation.0 > 0
    };
    is_promised && service.active != id && manifest.regions.contains_key(&id)
}
