//! ReadyToServe: between runs, a region that has clients has its capacity and an open stage. The active one also has an
//! enabled event source and the primary of the cache. Otherwise a person is paged.

use super::{ConditionTimer, Round, Violation, Violations};
use crate::setup::{ORDERS, region_of};
use crate::world::{Resource, SECOND};

const PAGED_WITHIN: u64 = 60 * SECOND;

#[derive(Default)]
pub struct Checker {
    lacking: [ConditionTimer; Resource::ALL.len()],
    /// People have skipped a step, named a writer or restored a backup, so a region may serve without its steps.
    is_overruled: bool,
}

impl Checker {
    pub fn record_line(&mut self, line: &str) {
        self.is_overruled |= line.split(' ').any(|word| matches!(word, "--skip" | "--writer" | "restore"));
    }

    pub fn record_round(&mut self, round: &Round<'_>, violations: &mut Violations) {
        let (world, application) = (round.world, &round.world.applications[ORDERS]);
        if self.is_overruled || !world.setup.has_resources() {
            return;
        }
        // FenceStays checks a record that an outsider has moved.
        let service = round.enabled_service(ORDERS).filter(|it| it.current_run.is_none() && !application.name.edited);
        for (resource, name) in Resource::ALL.into_iter().filter(|(it, _)| world.setup.declares(it.option())) {
            let lacks = |region: usize| {
                let state = world.resource(resource, region);
                let is_needed = service.is_some_and(|it| match resource == Resource::Stage {
                    true => world.setup.has_stage(region),
                    false => resource.is_capacity() || region_of(&it.active) == region,
                });
                is_needed && application.name.shares[region] > 0 && state.size == 0 && !state.edited
            };
            let since = self.lacking[resource as usize].update((0..3).any(lacks), world.now);
            if since.is_some_and(|at| round.is_overdue(at, PAGED_WITHIN) && !round.is_paged(ORDERS, at)) {
                let text = format!("the mesh leaves a region that serves without its {name}, and nobody is paged");
                violations.insert(Violation::new("ReadyToServe", text));
            }
        }
    }
}
