//! ReadyToServe: between runs, a region that has clients has its capacity and an open stage. The active one also has an
//! enabled event source and the primary of the cache. Otherwise a person is paged.
//!
//! A switchover or shift sends no clients to a region whose capacity, MSK cluster or replica of the global table has been
//! unusable since before the run. The mesh checks each of them once, so a later failure does not count.

use mesh_core::plan::{Direction, PlanKind};
use mesh_core::state::alert::AlertKind;

use super::{Call, ConditionTimer, Round, Violation, Violations};
use crate::setup::{ORDERS, region_of};
use crate::world::{Resource, SECOND, World};

const PAGED_WITHIN: u64 = 60 * SECOND;

/// `objectives.rpo`.
const RPO: u64 = 30 * SECOND;

#[derive(Default)]
pub struct Checker {
    lacking: [ConditionTimer; Resource::ALL.len()],
    unusable: [[ConditionTimer; Resource::ALL.len()]; 3],
    /// By source and target: the global table is too far behind, and the target can read that.
    lagging: [[ConditionTimer; 3]; 3],
    /// People have skipped a step, named a writer, restored a backup or claimed to have completed a rollback, so a region
    /// may serve without its steps.
    is_overruled: bool,
}

impl Checker {
    pub fn record_line(&mut self, line: &str) {
        self.is_overruled |= line.split(' ').any(|word| matches!(word, "--skip" | "--writer" | "restore"));
    }

    pub fn record_call(&self, call: &Call<'_>, violations: &mut Violations) {
        let Some(run) = call.run().filter(|_| !self.is_overruled && call.job.direction == Direction::Forward) else {
            return;
        };
        let (from, to) = (region_of(&run.plan.from), region_of(&run.plan.to));
        let share = |world: &World| world.applications[ORDERS].name.shares[to];
        let is_planned = matches!(run.plan.kind, PlanKind::Switchover | PlanKind::Shift);
        if !is_planned || from == to || share(call.after) <= share(call.before) {
            return;
        }
        let names = Resource::ALL.map(|(_, name)| name);
        for (timer, name) in self.unusable[to].into_iter().zip(names).chain([(self.lagging[from][to], "recent items")])
        {
            if timer.0.is_some_and(|since| since < run.started_at.as_millis()) {
                let text = format!("{} sends clients to a region without its {name}", call.path());
                violations.insert(Violation::new("ReadyToServe", text));
            }
        }
    }

    pub fn record_round(&mut self, round: &Round<'_>, violations: &mut Violations) {
        let (world, application) = (round.world, &round.world.applications[ORDERS]);
        let alert = round.enabled_service(ORDERS).and_then(|it| it.alerts.get(&AlertKind::RollbackIncomplete));
        self.is_overruled |= alert.is_some_and(|alert| alert.acknowledged_by.is_some());
        if self.is_overruled || !world.setup.has_resources() {
            return;
        }
        self.record_prerequisites(world);
        // FenceStays checks a record that an outsider has moved.
        let service = round.enabled_service(ORDERS).filter(|it| it.current_run.is_none() && !application.name.edited);
        for (resource, name) in Resource::ALL.into_iter().filter(|(it, _)| world.setup.declares(it.option())) {
            let lacks = |region: usize| {
                let state = world.resource(resource, region);
                let is_needed = service.is_some_and(|it| match resource == Resource::Stage {
                    true => world.setup.has_stage(region),
                    false => resource.is_capacity() || region_of(&it.active) == region,
                });
                // The signers of an emergency order have given the region up, and a cut-off leader cannot know that.
                let is_abandoned = world.regions[region].loss_approved && round.has_emergency;
                is_needed && !is_abandoned && application.name.shares[region] > 0 && state.size == 0 && !state.edited
            };
            let since = self.lacking[resource as usize].update((0..3).any(lacks), world.now);
            if since.is_some_and(|at| round.is_overdue(at, PAGED_WITHIN) && !round.is_paged(ORDERS, at)) {
                let text = format!("the mesh leaves a region that serves without its {name}, and nobody is paged");
                violations.insert(Violation::new("ReadyToServe", text));
            }
        }
    }

    fn record_prerequisites(&mut self, world: &World) {
        for (resource, _) in
            Resource::ALL.into_iter().filter(|(it, _)| it.is_prerequisite() && world.setup.declares(it.option()))
        {
            for (region, timers) in self.unusable.iter_mut().enumerate() {
                timers[resource as usize].update(!world.resource(resource, region).serves(), world.now);
            }
        }
        for (from, timers) in self.lagging.iter_mut().enumerate() {
            for (to, timer) in timers.iter_mut().enumerate() {
                timer.update(world.global_table_lag(to) > RPO && world.reaches(to, from), world.now);
            }
        }
    }
}
