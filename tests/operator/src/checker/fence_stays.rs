//! FenceStays: a former writer that accepts writes is fenced again. People are paged about a reopened fence, a replica
//! that was promoted by hand, and a name that does not answer what the mesh has committed.

use mesh_core::state::{ClusterState, Command, Service};

use super::{ConditionTimer, Round, Violation, Violations};
use crate::setup::{FRONT, ORDERS, REGIONS, region_of, service_of};
use crate::world::SECOND;

const FENCED_WITHIN: u64 = 60 * SECOND;

const PAGED_WITHIN: u64 = 60 * SECOND;

#[derive(Default)]
pub struct FenceStays {
    /// The mesh has moved the writer out of the region, and has not made it a replica or the writer since.
    former_writer: [bool; 3],
    unfenced: [ConditionTimer; 3],
    fenceable: [ConditionTimer; 3],
    drifted: [ConditionTimer; 3],
}

impl FenceStays {
    pub fn record_commit(&mut self, command: &Command, cluster: &ClusterState) {
        let Command::Grant { run, .. } = command else { return };
        let plan = &cluster.runs[run].plan;
        if service_of(&plan.service) != FRONT {
            (self.former_writer[region_of(&plan.from)], self.former_writer[region_of(&plan.to)]) = (true, false);
        }
    }

    pub fn record_round(&mut self, round: &Round<'_>, violations: &mut Violations) {
        let world = round.world;
        let violation = |text: &str| Violation::new("FenceStays", text);
        // While a run moves the service, its two regions change roles. GuardAtEffect checks that.
        let moves = |service: &Service| {
            service.current_run.as_ref().is_some_and(|run| round.cluster.runs[run].plan.kind.moves())
        };
        let orders = round.enabled_service(ORDERS).filter(|service| !moves(service));
        for (region, name) in REGIONS.iter().enumerate() {
            self.former_writer[region] &= world.regions[region].database.source.is_none();
            let is_standby = orders.is_some_and(|state| {
                state.active.as_str() != *name && state.manifest.regions.keys().any(|id| id.as_str() == *name)
            });
            let is_unfenced = is_standby && round.has_agent[region] && world.is_writable(region);
            let fenceable = self.fenceable[region]
                .update(is_unfenced && orders.is_some_and(|state| may_fence(state, round)), world.now);
            let Some(since) = self.unfenced[region].update(is_unfenced, world.now) else { continue };
            if self.former_writer[region] && fenceable.is_some_and(|since| round.is_overdue(since, FENCED_WITHIN)) {
                violations.insert(match world.regions[region].manually_unfenced {
                    true => violation("a reopened fence stays open"),
                    false => violation("a former writer that has returned is not fenced"),
                });
            } else if round.is_overdue(since, PAGED_WITHIN) && !round.is_paged(ORDERS, since) {
                violations.insert(violation("a standby accepts writes, and nobody is paged"));
            }
        }
        for service in 0..3 {
            // Only agents of the active region read a name. But their loss is what moves a name that follows them.
            let is_failing_open =
                world.setup.follows_health_checks(service) && !world.applications[service].name.edited;
            // Until its first run, the mesh has committed nothing about a name.
            let idle = round.enabled_service(service).filter(|state| {
                state.current_run.is_none()
                    && state.generation.0 > 0
                    && (round.has_agent[region_of(&state.active)] || is_failing_open)
            });
            let has_drifted =
                idle.is_some_and(|state| committed_shares(state) != world.applications[service].name.shares);
            let since = self.drifted[service].update(has_drifted, world.now);
            if since.is_some_and(|since| round.is_overdue(since, PAGED_WITHIN) && !round.is_paged(service, since)) {
                violations.insert(violation("a name does not answer what the mesh has committed, and nobody is paged"));
            }
        }
    }
}

/// People can stop every change. And unless the active region is seen open, a fence could stop the only writer.
fn may_fence(service: &Service, round: &Round<'_>) -> bool {
    let is_frozen =
        service.freeze.iter().chain(&round.cluster.freeze).any(|freeze| freeze.until.as_millis() > round.world.now);
    let is_paused = service.current_run.as_ref().is_some_and(|run| round.cluster.runs[run].paused.is_some());
    let active = region_of(&service.active);
    !is_frozen && !is_paused && round.has_agent[active] && round.world.is_writable(active)
}

fn committed_shares(service: &Service) -> [u32; 3] {
    let weights = service.shares.weights();
    let total: u32 = weights.values().sum();
    REGIONS.map(|region| match total {
        0 => 100 * u32::from(service.active.as_str() == region),
        _ => weights.get(region).map_or(0, |weight| weight * 100 / total),
    })
}
