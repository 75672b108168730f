//! Which runs end to make way for a new one. A failover out of a lost region waits for no other work on the service:
//! not for a gradual traffic shift, a new standby, or a planned move that is stuck in the lost region.

use std::collections::BTreeSet;
use std::time::Duration;

use super::orders::may_have_had_effect;
use super::runs::note;
use crate::model::ids::{RunId, ServiceId, StepId};
use crate::plan::{Action, Plan, Role, Step};
use crate::state::run::{Run, RunState, WorkState};
use crate::state::{Entity, Fleet, Service};

/// How long an agent that has not learned of its step's end may still start a call: 5 s after its last answered ping,
/// plus a margin.
pub(super) const STOPS_WITHIN: Duration = Duration::from_secs(10);

impl Fleet {
    /// Ends the current run without undoing it, if it yields to the new one. DNS names are safe: their providers refuse
    /// the old run's calls because its token is older. Calls that the new run also makes count as its own, and calls
    /// that only preserve or tune data block nothing. The new run waits for all other calls to expire.
    pub(super) fn give_way(&mut self, service: &ServiceId, by: &RunId, plan: &Plan) -> Vec<Entity> {
        let now = self.now;
        let Some(id) = self.services.get(service).and_then(|service| service.current_run.clone()) else {
            return Vec::new();
        };
        if self.runs.get(&id).is_some_and(Run::has_moved) {
            return self.leave_clients(&id, &format!("{by} begins"));
        }
        let yields = |known: &Service, run: &Run| known.gives_up(run, plan.kind) || known.rolls_back_over(run);
        let yields = self.services.get(service).zip(self.runs.get(&id)).is_some_and(|(known, run)| yields(known, run));
        let Some(run) = self.runs.get_mut(&id).filter(|_| yields) else { return Vec::new() };
        let reason = format!("the {} {by} overrides it", plan.kind);
        note(run, now, None, reason.clone());
        run.state = RunState::Refused { reason };
        run.paused = None;
        let (forward, newest) = (run.plan.generation, run.generation());
        let holds_up = |step: &&Step| {
            let is_same = |new: &Step| new.region == step.region && new.action == step.action;
            !step.action.is_harmless_when_late() && !plan.steps.iter().any(is_same)
        };
        let holding_up: BTreeSet<String> =
            run.plan.steps.iter().filter(holds_up).map(|step| step.action.resource(&step.region)).collect();
        let touched = vec![Entity::Run(id.clone()), self.end_run(&id, None)];
        let calls = self.services.get_mut(service).into_iter().flat_map(|service| &mut service.open_calls);
        for call in calls.filter(|call| call.generation == forward || call.generation == newest) {
            call.until = call.until.plus(STOPS_WITHIN);
            // An undo call may reopen the old region, so it is always waited out.
            if call.generation == forward && !holding_up.contains(&call.resource) {
                call.generation = plan.generation;
            }
        }
        touched
    }

    /// The steps that this run must undo on behalf of the moves that it ended, even if it never started them itself.
    /// Those moves closed or redirected a region that now keeps the writer after all.
    pub(super) fn taken_over(&self, id: &RunId) -> BTreeSet<StepId> {
        let Some(run) = self.runs.get(id) else { return BTreeSet::new() };
        let left = self.left_undone_before(run);
        let is_left = |step: &&Step| undoing(step).is_some_and(|undoing| left.contains(&undoing));
        run.plan.steps.iter().filter(is_left).map(|step| step.id.clone()).collect()
    }

    fn left_undone_before(&self, run: &Run) -> Vec<(String, &Action)> {
        let made_way = |old: &&Run| {
            old.plan.service == run.plan.service
                && old.plan.kind.moves()
                && old.plan.generation < run.plan.generation
                && matches!(old.state, RunState::Refused { .. })
                && old.ended_at == Some(run.started_at)
        };
        let Some(old) = self.runs.values().find(made_way) else { return Vec::new() };
        let before = self.left_undone_before(old);
        let left = old.plan.steps.iter().filter_map(|step| {
            let (work, undoing) = (old.steps.get(&step.id)?, undoing(step)?);
            let is_left = match &work.undo {
                Some(undo) => !matches!(undo.state, WorkState::Done | WorkState::Skipped { .. }),
                None => may_have_had_effect(step, &work.forward) || before.contains(&undoing),
            };
            is_left.then_some(undoing)
        });
        left.collect()
    }
}

/// The resource and undo action of a step that affects clients. Another plan may run the same undo from another region.
fn undoing(step: &Step) -> Option<(String, &Action)> {
    let undo = step.undo.as_ref()?;
    let is_felt = matches!(step.action.role(), Role::Fence | Role::StopRequests | Role::Traffic);
    is_felt.then(|| (undo.resource(&step.region), undo))
}
