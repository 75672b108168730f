//! Which runs a new one preempts. A failover out of a lost region waits for no other work on the service: not for a
//! gradual traffic shift, a new standby, or a planned move that is stuck in the lost region.

use std::collections::BTreeSet;
use std::time::Duration;

use super::runs::log_event;
use crate::model::ids::{RunId, ServiceId};
use crate::plan::{Plan, Step};
use crate::state::run::{Run, RunState};
use crate::state::{ClusterState, Entity, Service};

/// How long an agent that has not learned of its step's end may still start a call: 5 s after its last answered ping,
/// plus a margin.
pub(super) const STOPS_WITHIN: Duration = Duration::from_secs(10);

impl ClusterState {
    /// Ends the current run without undoing it, if it yields to the new one. DNS names are safe: their providers refuse
    /// the old run's calls because its token is older. Calls that the new run also makes count as its own, and calls
    /// that only preserve or tune data block nothing. The new run waits for all other calls to expire.
    pub(super) fn preempt(&mut self, service: &ServiceId, by: &RunId, plan: &Plan) -> Vec<Entity> {
        let now = self.now;
        let Some(id) = self.services.get(service).and_then(|service| service.current_run.clone()) else {
            return Vec::new();
        };
        if self.runs.get(&id).is_some_and(Run::has_moved) {
            return self.stop_draining(&id, &format!("{by} begins"));
        }
        let is_preempted =
            |existing: &Service, run: &Run| existing.is_preemptible(run, plan.kind) || existing.rollback_preempts(run);
        let is_preempted = self
            .services
            .get(service)
            .zip(self.runs.get(&id))
            .is_some_and(|(existing, run)| is_preempted(existing, run));
        let Some(run) = self.runs.get_mut(&id).filter(|_| is_preempted) else { return Vec::new() };
        let reason = format!("the {} {by} preempts it", plan.kind);
        log_event(run, now, None, reason.clone());
        run.state = RunState::Refused { reason };
        run.paused = None;
        let (forward, newest) = (run.plan.generation, run.generation());
        let is_blocking = |step: &&Step| {
            let is_same = |new: &Step| new.region == step.region && new.action == step.action;
            !step.action.is_harmless_when_late() && !plan.steps.iter().any(is_same)
        };
        let blocking_resources: BTreeSet<String> =
            run.plan.steps.iter().filter(is_blocking).map(|step| step.action.resource(&step.region)).collect();
        let touched = vec![Entity::Run(id.clone()), self.end_run(&id, None)];
        let calls = self.services.get_mut(service).into_iter().flat_map(|service| &mut service.open_calls);
        for call in calls.filter(|call| call.generation == forward || call.generation == newest) {
            call.until = call.until.plus(STOPS_WITHIN);
            // An undo call may unfence the old region, so it is always waited out.
            if call.generation == forward && !blocking_resources.contains(&call.resource) {
                call.generation = plan.generation;
            }
        }
        touched
    }
}
