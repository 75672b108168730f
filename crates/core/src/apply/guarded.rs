//! How the decisions of [`crate::policy::guard`] change the state: rechecks, runs that wait for an approval to discard
//! writes, and the record of unreplicated writes.

use super::run_control::prune_intents;
use super::runs::log_event;
use super::{ApplyResult, StateChange, conflict, not_found};
use crate::auth::APPROVALS_NEEDED;
use crate::model::ids::{RegionId, RunId, StepId};
use crate::model::step_output::StepOutput;
use crate::model::time::Timestamp;
use crate::plan::shift::Shares;
use crate::plan::{Action, Direction, PlanKind, Step, StepRole};
use crate::policy::guard::{self, GuardDecision};
use crate::policy::progress::approvals::{ApprovalScope, approving_keys};
use crate::policy::progress::fence::{before_grant, was_fence_skipped};
use crate::policy::progress::{confirms_standby, successors, was_observed_promoted};
use crate::state::run::{ExecutionState, OutcomeResult, RequiredAction, Run, RunState, StepExecution};
use crate::state::{ClusterState, Entity, Reply, Service};

impl ClusterState {
    /// The guard's decision, as far as the replicated state shows it.
    pub(super) fn guard(&self, id: &RunId, step: &StepId, direction: Direction) -> GuardDecision {
        let target = self.runs.get(id).and_then(|run| Some((run, run.plan.step(step)?)));
        target.map_or(GuardDecision::Allow, |(run, step)| guard::check(self, run, step, direction, self.now, None))
    }

    /// Makes the reads due again that `guarded` depends on.
    pub(super) fn recheck(&mut self, id: &RunId, guarded: &StepId, direction: Direction) -> ApplyResult {
        let now = self.now;
        self.check_not_gated(id, guarded, direction)?;
        let decision = self.guard(id, guarded, direction);
        let run = self.live_run(id)?;
        super::steps::check_can_open(run, guarded, direction, now)?;
        let GuardDecision::Recheck(steps) = decision else {
            return Err(conflict(format!("step {guarded} of {id} needs no new read")));
        };
        for step in &steps {
            let works = run.steps.get_mut(step).ok_or_else(|| not_found(format!("run {id} has no step {step}")))?;
            let work = match direction {
                Direction::Forward => &mut works.forward,
                Direction::Undo => works.undo.get_or_insert_default(),
            };
            reschedule(work, Some(now), now);
            log_event(run, now, Some(step.clone()), format!("is read again before {guarded}"));
        }
        let text = format!("{guarded}: the other region's databases are read again");
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Run(id.clone())], text })
    }

    /// If the run is blocked because a step would destroy the only copy of writes, requests the approval of two people.
    pub(super) fn request_discard_approval(&mut self, id: &RunId) {
        let Some(run) = self.runs.get(id) else { return };
        let RunState::Blocked { need: RequiredAction::Decision { step }, .. } = &run.state else { return };
        let (step, direction) = (step.clone(), run.direction());
        let has_failed =
            run.work(&step, direction).is_some_and(|work| matches!(work.state, ExecutionState::Failed { .. }));
        if let (true, GuardDecision::OnlyCopy { reason, region, since }) =
            (has_failed, self.guard(id, &step, direction))
            && let Some(run) = self.runs.get_mut(id)
        {
            run.state = RunState::Blocked { reason, need: RequiredAction::Discard { step, region, since } };
        }
    }

    /// Discards the writes that block the run, if two people have approved that. Returns the changed entities.
    pub(super) fn discard_if_approved(&mut self, id: &RunId) -> Vec<Entity> {
        let now = self.now;
        let Some(run) = self.runs.get_mut(id) else { return Vec::new() };
        let RunState::Blocked { need: RequiredAction::Discard { region, .. }, .. } = &run.state else {
            return Vec::new();
        };
        let signers = approving_keys(run, now, |scope| *scope == ApprovalScope::Discard);
        let service = self.services.get_mut(&run.plan.service);
        let Some(service) = service.filter(|_| signers.len() >= APPROVALS_NEEDED) else { return Vec::new() };
        let by = signers.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ");
        let text = format!("the writes that only {region} has are discarded");
        service.unreplicated.remove(region);
        service.lost_writes.retain(|lost| lost.region != *region);
        let mut touched = vec![Entity::Service(run.plan.service.clone())];
        log_event(run, now, None, format!("{text} by {by}"));
        touched.extend(self.retry(id, &by).into_iter().flat_map(|change| change.touched));
        touched
    }

    /// Call it when `step` is done. Records that the run has replaced a database of its target, or has seen all of
    /// them as replicas. Returns the service if it has changed.
    pub(super) fn record_rejoined(&mut self, id: &RunId, step: &Step) -> Option<Entity> {
        let run = self.runs.get(id)?;
        let confirms_replica = |step: &Step| step.action.checks_replica() || confirms_standby(run, step);
        let is_replica = |step: &Step| {
            run.work(&step.id, Direction::Forward).is_some_and(|work| work.state == ExecutionState::Done)
                && !was_observed_promoted(run, &step.id, Direction::Forward)
        };
        let are_replicas =
            confirms_replica(step) && run.plan.steps.iter().filter(|it| confirms_replica(it)).all(is_replica);
        let is_replaced = step.action.role() == StepRole::Rebuild && run.rebuilding_region() == Some(&step.region);
        let (service, to) = (self.services.get_mut(&run.plan.service)?, &run.plan.to);
        let has_retained = (is_replaced || are_replicas) && service.retain_unfenced_writes(to);
        let has_rejoined = are_replicas && service.authority.contains_key(to) && service.rejoined.insert(to.clone());
        (has_retained || has_rejoined).then(|| Entity::Service(run.plan.service.clone()))
    }

    /// The service serves from the target of this run.
    pub(super) fn activate_target(&mut self, id: &RunId) {
        let Some(run) = self.runs.get(id) else { return };
        let Some(service) = self.services.get_mut(&run.plan.service) else { return };
        let procedure = service.procedure.as_ref().and_then(|procedure| self.runs.get(procedure));
        // A migration removes a whole region, and with it every copy that was kept there.
        let may_be_removed = procedure.is_some_and(|procedure| procedure.plan.is_migration()) && was_fence_skipped(run);
        let may_lose_writes = run.plan.kind == PlanKind::Failover && (service.manifest.copies_data() || may_be_removed);
        service.activate(&run.plan.to, may_lose_writes, self.now);
    }
}

impl Service {
    /// `may_lose_writes`: the region that served until now may have writes that `region` lacks.
    pub(super) fn activate(&mut self, region: &RegionId, may_lose_writes: bool, now: Timestamp) {
        self.shares = Shares::default();
        if self.active == *region {
            return;
        }
        let previous = std::mem::replace(&mut self.active, region.clone());
        self.synchronous_standby = None;
        self.unreplicated.remove(region);
        self.adopt_writes(region);
        if may_lose_writes {
            self.unreplicated.insert(previous, now);
        }
    }
}

/// Acts on the result of a recheck. Call it when an intent of `step` has finished.
pub(super) fn after_recheck(run: &mut Run, step: &Step, direction: Direction, now: Timestamp) {
    match direction {
        Direction::Forward if guard::writer::is_fence(run, step) => repeat_catch_up(run, step, now),
        Direction::Forward if run.plan.kind == PlanKind::Switchover => require_catch_up(run, step),
        Direction::Undo if step.action.checks_replica() => require_replica(run, step),
        Direction::Forward | Direction::Undo => {}
    }
}

/// A fence that had to be restored may have let writes in. The steps that bring them to the target are repeated.
fn repeat_catch_up(run: &mut Run, fence: &Step, now: Timestamp) {
    if !run.work(&fence.id, Direction::Forward).is_some_and(was_refenced) {
        return;
    }
    let (before, later) = (before_grant(&run.plan), successors(run, &fence.id));
    let repeats = |step: &&Step| {
        let is_repeatable = matches!(&step.action, Action::RunProgram { program } if program.repeatable);
        before.contains(&step.id) && later.contains(&step.id) && (step.action.role().is_fence_proof() || is_repeatable)
    };
    let repeated: Vec<StepId> = run.plan.steps.iter().filter(repeats).map(|step| step.id.clone()).collect();
    for id in repeated {
        let work = run.steps.get_mut(&id).map(|step| &mut step.forward);
        work.into_iter().filter(|work| work.state == ExecutionState::Done).for_each(|work| reschedule(work, None, now));
    }
    log_event(run, now, Some(fence.id.clone()), format!("{} was open again, and is fenced again", run.plan.from));
}

/// Whether the fence is done, and has needed a call since it was done before.
fn was_refenced(fence: &StepExecution) -> bool {
    let outcomes: Vec<_> = fence.intents.iter().filter_map(|intent| intent.outcome.as_ref()).collect();
    let Some((_, earlier)) = outcomes.split_last().filter(|_| fence.state == ExecutionState::Done) else {
        return false;
    };
    let Some(done) = earlier.iter().rposition(|outcome| outcome.result == OutcomeResult::Done) else { return false };
    outcomes.iter().skip(done + 1).any(|outcome| outcome.calls > 0 || outcome.result == OutcomeResult::Unknown)
}

/// A check accepts a target that was promoted by hand. The old region must then stay fenced.
fn require_replica(run: &mut Run, check: &Step) {
    let Some(work) = run.steps.get_mut(&check.id).and_then(|step| step.undo.as_mut()) else { return };
    refuse_standalone(work, check);
}

/// RDS does not show which writes a promoted instance lacks. A failover adopts it and lists the loss; a switchover accepts
/// no loss.
fn require_catch_up(run: &mut Run, step: &Step) {
    let is_catch_up = step.action.role() == StepRole::CatchUp && step.action.properties().catch_up_accepts_standalone;
    let Some(work) = run.steps.get_mut(&step.id).map(|step| &mut step.forward).filter(|_| is_catch_up) else { return };
    refuse_standalone(work, step);
}

fn refuse_standalone(work: &mut StepExecution, step: &Step) {
    let last = work.intents.last().and_then(|intent| intent.outcome.as_ref());
    if work.state == ExecutionState::Done && last.is_some_and(|last| StepOutput::parse(&last.read_back).standalone) {
        work.state = ExecutionState::Failed { reason: format!("the database in {} accepts writes", step.region) };
    }
}

fn reschedule(work: &mut StepExecution, started_at: Option<Timestamp>, now: Timestamp) {
    (work.state, work.started_at, work.ended_at) = (ExecutionState::Waiting, started_at, None);
    prune_intents(work, now);
}
