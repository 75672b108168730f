//! NoSilentOutage: if a region that has clients fails its health check, or is left fenced, a person is paged. An automatic failover is a
//! page too, and the rollback of a rollout is a notification.

use mesh_core::state::run::{BY_MESH, RunCause};
use mesh_core::state::{ClusterState, Command, Service};

use super::{ConditionTimer, Round, Violation, Violations};
use crate::setup::{ORDERS, region_of, service_of};
use crate::world::{SECOND, World};

/// Several times `sustained`, which is five seconds.
const PAGED_WITHIN: u64 = 60 * SECOND;

/// A move that makes progress may take this long before it is an outage: `objectives.rto`.
const RTO: u64 = 300 * SECOND;

#[derive(Default)]
pub struct NoSilentOutage {
    failing: [ConditionTimer; 3],
    online: [ConditionTimer; 3],
    failed_over_at: [Option<u64>; 3],
    rolled_back_at: [Option<u64>; 3],
}

impl NoSilentOutage {
    pub fn record_commit(&mut self, command: &Command, cluster: &ClusterState, world: &World) {
        match command {
            Command::StartRun { plan, cause: RunCause::Automatic { .. }, .. } => {
                self.failed_over_at[service_of(&plan.service)] = Some(world.now);
            }
            Command::Abort { run, by, .. } if by == BY_MESH && cluster.runs[run].plan.is_rollout() => {
                self.rolled_back_at[service_of(&cluster.runs[run].plan.service)] = Some(world.now);
            }
            Command::Restored { .. } | Command::RemoveService { .. } => *self = Self::default(),
            _ => {}
        }
    }

    pub fn record_round(&mut self, round: &Round<'_>, violations: &mut Violations) {
        let violation = |text: &str| Violation::new("NoSilentOutage", text);
        for (service, application) in round.world.applications.iter().enumerate() {
            let (enabled, now) = (round.enabled_service(service), round.world.now);
            // The health check of a fenced region can pass.
            let is_fenced = |region: usize| {
                let is_active =
                    enabled.is_some_and(|state| state.current_run.is_none() && region_of(&state.active) == region);
                let is_known = service == ORDERS && round.world.setup.has_data() && round.has_agent[region];
                is_active && is_known && !round.world.is_writable(region)
            };
            let fails = |region: &usize| {
                application.name.shares[*region] > 0
                    && (application.failing_since[*region].is_some() || is_fenced(*region))
            };
            // FenceStays checks a record that an outsider has moved.
            let failing = (0..3).find(fails).filter(|_| !application.name.edited).zip(enabled);
            let is_moving = |state: &Service| {
                state.current_run.as_ref().is_some_and(|run| round.cluster.runs[run].plan.kind.moves())
            };
            let since = self.failing[service].update(failing.is_some(), now);
            if let Some((since, (region, enabled))) = since.zip(failing)
                && round.is_overdue(since, PAGED_WITHIN + if is_moving(enabled) { RTO } else { 0 })
                && !round.is_paged(service, since)
            {
                violations.insert(match (&enabled.current_run, region_of(&enabled.active) == region) {
                    (Some(_), _) => violation("clients fail during a run, and nobody is paged"),
                    (None, true) => violation("clients fail in the active region, and nobody is paged"),
                    (None, false) => {
                        violation("clients fail in another region than the active one, and nobody is paged")
                    }
                });
            }
            let Some(online) = self.online[service].update(enabled.is_some(), now) else { continue };
            let is_due = |at: &mut u64| round.is_overdue(online.max(*at), PAGED_WITHIN);
            if self.failed_over_at[service].take_if(is_due).is_some_and(|at| !round.is_paged(service, at)) {
                violations.insert(violation("an automatic failover pages nobody"));
            }
            let is_notified = |at| {
                round.notifications.iter().any(|notification| notification.service == service && notification.at >= at)
            };
            if self.rolled_back_at[service].take_if(is_due).is_some_and(|at| !is_notified(at)) {
                violations.insert(violation("the rollback of a rollout notifies nobody"));
            }
        }
    }
}
