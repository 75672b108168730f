//! Changes that affect clients and that a run has not undone. The failover that preempts the run inherits them. If a
//! rollback ends without them, people are paged.

use std::collections::BTreeSet;

use super::run_control::may_have_had_effect;
use crate::alerts::notification;
use crate::model::ids::{RunId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Step, StepRole};
use crate::state::alert::{Alert, AlertKind};
use crate::state::run::{ExecutionState, Run, RunState};
use crate::state::{ClusterState, Service};

impl ClusterState {
    /// The steps that this run must undo on behalf of the moves that it ended, even if it never started them itself.
    /// Those moves fenced or redirected a region that now keeps the writer after all.
    pub(super) fn inherited_undo_steps(&self, id: &RunId) -> BTreeSet<StepId> {
        let Some(run) = self.runs.get(id) else { return BTreeSet::new() };
        let pending = self.pending_undo_before(run);
        let is_inherited = |step: &&Step| pending.iter().any(|old| has_same_undo(old, step));
        run.plan.steps.iter().filter(is_inherited).map(|step| step.id.clone()).collect()
    }

    /// Call it when a rollback has ended, or was abandoned.
    pub(super) fn alert_on_pending_undo(&mut self, id: &RunId) {
        let Some(run) = self.runs.get(id) else { return };
        let pending =
            self.pending_undo(run).into_iter().filter(|step| is_unmonitored(step) || step.action.transfers_writer());
        let mut resources: BTreeSet<String> = pending.map(|step| step.action.resource(&step.region)).collect();
        let Some(service) = self.services.get_mut(&run.plan.service).filter(|_| !resources.is_empty()) else { return };
        let (kind, active) = (AlertKind::RollbackIncomplete, &service.active);
        let open = service.alerts.get(&kind).filter(|alert| alert.resolved_at.is_none());
        resources.extend(open.into_iter().flat_map(Alert::subjects).map(str::to_owned));
        let subject = Alert::subject_of(&resources);
        let text = format!(
            "The rollback of run {id} has ended, and {subject} was not restored. {} is active in {active}, but may not \
             serve all requests or events there.",
            run.plan.service
        );
        let alert = Alert::new(kind, self.now, &subject, &run.plan.to, &text, &service.manifest);
        notification::raise(service, kind, alert);
    }

    fn pending_undo_before(&self, run: &Run) -> Vec<&Step> {
        let was_preempted = |old: &&Run| {
            old.plan.service == run.plan.service
                && old.plan.kind.moves()
                && old.plan.generation < run.plan.generation
                && matches!(old.state, RunState::Refused { .. })
                && old.ended_at == Some(run.started_at)
        };
        self.runs.values().find(was_preempted).map(|old| self.pending_undo(old)).unwrap_or_default()
    }

    /// The steps of this run, and of those that it preempted, whose changes may remain.
    fn pending_undo<'a>(&'a self, run: &'a Run) -> Vec<&'a Step> {
        let mut pending = self.pending_undo_before(run);
        for step in run.plan.steps.iter().filter(|step| step.undo.is_some() && affects_clients(step)) {
            let Some(work) = run.steps.get(&step.id) else { continue };
            match work.undo.as_ref().map(|undo| &undo.state) {
                Some(ExecutionState::Done | ExecutionState::Skipped { .. }) => {
                    pending.retain(|old| !has_same_undo(old, step));
                }
                None if !may_have_had_effect(step, &work.forward) => {}
                Some(_) | None => pending.push(step),
            }
        }
        pending
    }
}

impl Service {
    /// A completed move has set every resource in both of its regions.
    pub(super) fn resolve_incomplete_rollback_after(&mut self, run: &Run, now: Timestamp) {
        let is_complete = run.plan.kind.moves() && run.state == RunState::Done;
        if let Some(alert) = self.alerts.get_mut(&AlertKind::RollbackIncomplete).filter(|_| is_complete) {
            alert.resolved_at.get_or_insert(now);
        }
    }
}

fn affects_clients(step: &Step) -> bool {
    let role = step.action.role();
    is_unmonitored(step)
        || matches!(role, StepRole::Fence | StepRole::Traffic | StepRole::Quiesce | StepRole::Reconfigure)
}

/// Throttles, event sources and caches. Fences, DNS names and pools have alerts of their own.
fn is_unmonitored(step: &Step) -> bool {
    matches!(step.action.role(), StepRole::StopRequests | StepRole::Unfence)
}

/// Another plan may run the same undo from another region. The undo of a throttle, an event source or a cache restores
/// the old region whatever the plan's target was.
fn has_same_undo(first: &Step, second: &Step) -> bool {
    first.undo.as_ref().zip(second.undo.as_ref()).is_some_and(|(first_undo, second_undo)| {
        first_undo.resource(&first.region) == second_undo.resource(&second.region)
            && (first_undo == second_undo || (is_unmonitored(first) && first.id == second.id))
    })
}
