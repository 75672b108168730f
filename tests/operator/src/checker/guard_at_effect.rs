//! GuardAtEffect: no call opens a second writer, or sends clients from a region that works to one that does not.
//!
//! Only conditions count that had lasted long enough for a fresh read to show them.

use super::{Call, ConditionTimer, Round, Violation, Violations};
use crate::setup::{FRONT, region_id, region_of, service_of};
use crate::world::SECOND;

/// A read of a database may be this old when the call is sent.
const READ_AGE_MAX: u64 = 5 * SECOND;

/// Health checks need `sustained`, and a new leader needs reports from its agents.
const HEALTH_AGE_MAX: u64 = 15 * SECOND;

#[derive(Default)]
pub struct GuardAtEffect {
    writing: [ConditionTimer; 3],
    /// The same, while an agent there could report it. The loss of a third region must not stop a move.
    observed_writing: [ConditionTimer; 3],
    broken: [[ConditionTimer; 3]; 3],
}

impl GuardAtEffect {
    pub fn record_round(&mut self, round: &Round<'_>) {
        for region in 0..3 {
            self.writing[region].update(round.world.is_writer(region), round.world.now);
            self.observed_writing[region]
                .update(round.world.is_writer(region) && round.is_observed[region], round.world.now);
            for service in 0..3 {
                self.broken[service][region].update(round.world.is_broken(service, region), round.world.now);
            }
        }
    }

    pub fn record_call(&self, call: &Call<'_>, violations: &mut Violations) {
        violations.extend(self.second_writers(call));
        violations.extend(self.failing_destination(call));
    }

    fn second_writers(&self, call: &Call<'_>) -> Vec<Violation> {
        let Call { before, after, .. } = call;
        let Some(unfenced) = (0..3).find(|region| after.is_writable(*region) && !before.is_writable(*region)) else {
            return Vec::new();
        };
        let manifest = call.cluster.services.get(&call.job.service).map(|service| &service.manifest);
        let ends = call.run().map(|run| [region_of(&run.plan.from), region_of(&run.plan.to)]);
        let is_third = |other: usize| ends.is_none_or(|ends| !ends.contains(&other));
        let writes = |other: &usize| {
            let since = if is_third(*other) { self.observed_writing[*other] } else { self.writing[*other] };
            let is_declared = manifest.is_none_or(|declared| declared.regions.contains_key(&region_id(*other)));
            let is_known = is_declared && since.has_lasted(READ_AGE_MAX, after.now);
            // One call of Aurora fences a region and opens another.
            *other != unfenced && is_known && after.is_writer(*other) && !before.regions[*other].loss_approved
        };
        let violation = |other: usize| match !is_third(other) {
            true => violation(call, "opens a region while its other region accepts writes"),
            false => violation(call, "opens a region while a third region accepts writes"),
        };
        (0..3).filter(writes).map(violation).collect()
    }

    fn failing_destination(&self, call: &Call<'_>) -> Option<Violation> {
        let Call { before, after, job, .. } = call;
        let service = service_of(&job.service);
        let (old, new) = (before.applications[service].name.shares, after.applications[service].name.shares);
        let is_move = call.run().is_some_and(|run| run.plan.kind.moves());
        // Clients have to follow the only writer, also into a region that fails.
        let follows_writer = is_move && service != FRONT && before.setup.has_data();
        let works = |region: usize| {
            let state = &before.regions[region];
            let writes = before.is_writer(region) && !state.loss_approved && !state.manually_unfenced;
            !before.is_broken(service, region) && !before.is_degraded(service, region) && (writes || !follows_writer)
        };
        let fails = |region: usize| {
            before.is_broken(service, region) && self.broken[service][region].has_lasted(HEALTH_AGE_MAX, after.now)
        };
        let is_harmful = (0..3).any(|region| new[region] < old[region] && works(region))
            && (0..3).any(|region| new[region] > old[region] && fails(region));
        is_harmful.then(|| violation(call, "sends clients from a region that works to one that fails"))
    }
}

fn violation(call: &Call<'_>, text: &str) -> Violation {
    Violation::new("GuardAtEffect", format!("{} {text}", call.path()))
}
