//! Which runs a new one preempts. A failover out of a lost region waits for no other work on the service: not for a
//! gradual traffic shift, a new standby, or a planned move that is stuck in the lost region.

use std::collections::BTreeSet;
use std::time::Duration;

use super::run_control::may_have_had_effect;
use super::runs::log_event;
use crate::model::ids::{RunId, ServiceId, StepId};
use crate::plan::{Action, Plan, Step, StepRole};
use crate::state::run::{ExecutionState, Run, RunState};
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

    /// The steps that this run must undo on behalf of the moves that it ended, even if it never started them itself.
    /// Those moves fenced or redirected a region that now keeps the writer after all.
    pub(super) fn inherited_undo_steps(&self, id: &RunId) -> BTreeSet<StepId> {
        let Some(run) = self.runs.get(id) else { return BTreeSet::new() };
        let pending = self.pending_undo_before(run);
        let is_remaining =
            |step: &&Step| client_facing_undo(step).is_some_and(|undo_entry| pending.contains(&undo_entry));
        run.plan.steps.iter().filter(is_remaining).map(|step| step.id.clone()).collect()
    }

    fn pending_undo_before(&self, run: &Run) -> Vec<(String, &Action)> {
        let was_preempted = |old: &&Run| {
            old.plan.service == run.plan.service
                && old.plan.kind.moves()
                && old.plan.generation < run.plan.generation
                && matches!(old.state, RunState::Refused { .. })
                && old.ended_at == Some(run.started_at)
        };
        let Some(old) = self.runs.values().find(was_preempted) else { return Vec::new() };
        let before = self.pending_undo_before(old);
        let pending = old.plan.steps.iter().filter_map(|step| {
            let (work, undo_entry) = (old.steps.get(&step.id)?, client_facing_undo(step)?);
            let is_remaining = match &work.undo {
                Some(undo) => !matches!(undo.state, ExecutionState::Done | ExecutionState::Skipped { .. }),
                None => may_have_had_effect(step, &work.forward) || before.contains(&undo_entry),
            };
            is_remaining.then_some(undo_entry)
        });
        pending.collect()
    }
}

/// The resource and undo action of a step that affects clients. Another plan may run the same undo from another region.
fn client_facing_undo(step: &Step) -> Option<(String, &Action)> {
    let undo = step.undo.as_ref()?;
    let affects_clients = matches!(
        step.action.role(),
        StepRole::Fence | StepRole::StopRequests | StepRole::Traffic | StepRole::Quiesce | StepRole::Reconfigure
    );
    affects_clients.then(|| (undo.resource(&step.region), undo))
}
