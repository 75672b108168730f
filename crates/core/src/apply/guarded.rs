//! What the decisions of [`crate::policy::guard`] change in the state: repeated reads, runs that wait for two people to give up
//! writes, and the record of which region has writes of its own.

use super::orders::make_room;
use super::runs::note;
use super::{Change, Outcome, conflict, not_found};
use crate::auth::APPROVALS_NEEDED;
use crate::model::ids::{RegionId, RunId, StepId};
use crate::model::step_output::Findings;
use crate::model::time::Timestamp;
use crate::plan::shift::Shares;
use crate::plan::{Action, Direction, PlanKind, Role, Step};
use crate::policy::guard::{self, Decision};
use crate::policy::progress::consent::{Approved, keys};
use crate::policy::progress::fence::{before_grant, was_given_up};
use crate::policy::progress::{shows_standby, successors, was_seen_promoted};
use crate::state::run::{Need, OutcomeResult, Run, RunState, Work, WorkState};
use crate::state::{Entity, Fleet, Reply, Service};

impl Fleet {
    /// The guard's decision, as far as the replicated state shows it.
    pub(super) fn guard(&self, id: &RunId, step: &StepId, direction: Direction) -> Decision {
        let found = self.runs.get(id).and_then(|run| Some((run, run.plan.step(step)?)));
        found.map_or(Decision::Allow, |(run, step)| guard::check(self, run, step, direction, self.now, None))
    }

    /// Makes the reads due again that `guarded` depends on.
    pub(super) fn recheck(&mut self, id: &RunId, guarded: &StepId, direction: Direction) -> Outcome {
        let now = self.now;
        self.refuse_held_back(id, guarded, direction)?;
        let decision = self.guard(id, guarded, direction);
        let run = self.live_run(id)?;
        super::steps::may_open(run, guarded, direction, now)?;
        let Decision::Recheck(steps) = decision else {
            return Err(conflict(format!("step {guarded} of {id} needs no new read")));
        };
        for step in &steps {
            let works = run.steps.get_mut(step).ok_or_else(|| not_found(format!("run {id} has no step {step}")))?;
            let work = match direction {
                Direction::Forward => &mut works.forward,
                Direction::Undo => works.undo.get_or_insert_default(),
            };
            make_due(work, Some(now), now);
            note(run, now, Some(step.clone()), format!("is read again before {guarded}"));
        }
        let text = format!("{guarded}: the other region's databases are read again");
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Run(id.clone())], text })
    }

    /// If the run is held because a step would destroy the only copy of writes, asks two people for them.
    pub(super) fn ask_to_discard(&mut self, id: &RunId) {
        let Some(run) = self.runs.get(id) else { return };
        let RunState::Held { need: Need::Decision { step }, .. } = &run.state else { return };
        let (step, direction) = (step.clone(), run.direction());
        let has_failed = run.work(&step, direction).is_some_and(|work| matches!(work.state, WorkState::Failed { .. }));
        if let (true, Decision::OnlyCopy { reason, region, since }) = (has_failed, self.guard(id, &step, direction))
            && let Some(run) = self.runs.get_mut(id)
        {
            run.state = RunState::Held { reason, need: Need::Discard { step, region, since } };
        }
    }

    /// Gives up the writes that the run waits for, if two people have approved that. Returns the changed entities.
    pub(super) fn discard_if_approved(&mut self, id: &RunId) -> Vec<Entity> {
        let now = self.now;
        let Some(run) = self.runs.get_mut(id) else { return Vec::new() };
        let RunState::Held { need: Need::Discard { region, .. }, .. } = &run.state else { return Vec::new() };
        let signed = keys(run, now, |what| *what == Approved::Discard);
        let service = self.services.get_mut(&run.plan.service);
        let Some(service) = service.filter(|_| signed.len() >= APPROVALS_NEEDED) else { return Vec::new() };
        let by = signed.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ");
        let text = format!("the writes that only {region} has are given up");
        service.unreplicated.remove(region);
        service.left_behind.retain(|lost| lost.region != *region);
        let mut touched = vec![Entity::Service(run.plan.service.clone())];
        note(run, now, None, format!("{text} by {by}"));
        touched.extend(self.retry(id, &by).into_iter().flat_map(|change| change.touched));
        touched
    }

    /// Call it when `step` is done. Returns the service if the run has now seen all databases of a former writer as replicas.
    pub(super) fn record_rejoined(&mut self, id: &RunId, step: &Step) -> Option<Entity> {
        let run = self.runs.get(id)?;
        let shows_replica = |step: &Step| step.action.checks_replica() || shows_standby(run, step);
        let is_replica = |step: &Step| {
            run.work(&step.id, Direction::Forward).is_some_and(|work| work.state == WorkState::Done)
                && !was_seen_promoted(run, &step.id, Direction::Forward)
        };
        let are_replicas = shows_replica(step) && run.plan.steps.iter().filter(|it| shows_replica(it)).all(is_replica);
        let service = self.services.get_mut(&run.plan.service).filter(|_| are_replicas)?;
        let is_new = service.authority.contains_key(&run.plan.to) && service.rejoined.insert(run.plan.to.clone());
        is_new.then(|| Entity::Service(run.plan.service.clone()))
    }

    /// The service serves from the target of this run.
    pub(super) fn activate_target(&mut self, id: &RunId) {
        let Some(run) = self.runs.get(id) else { return };
        let Some(service) = self.services.get_mut(&run.plan.service) else { return };
        let procedure = service.procedure.as_ref().and_then(|procedure| self.runs.get(procedure));
        // A migration removes a whole region, and with it every copy that was kept there.
        let may_be_removed = procedure.is_some_and(|procedure| procedure.plan.is_migration()) && was_given_up(run);
        let leaves_writes = run.plan.kind == PlanKind::Failover && (service.manifest.copies_data() || may_be_removed);
        service.activate(&run.plan.to, leaves_writes, self.now);
    }
}

impl Service {
    /// `leaves_writes`: the region that served until now may have writes that `region` lacks.
    pub(super) fn activate(&mut self, region: &RegionId, leaves_writes: bool, now: Timestamp) {
        self.shares = Shares::default();
        if self.active == *region {
            return;
        }
        let left = std::mem::replace(&mut self.active, region.clone());
        self.unreplicated.remove(region);
        self.adopt_writes(region);
        if leaves_writes {
            self.unreplicated.insert(left, now);
        }
    }
}

/// Acts on the result of a repeated read. Call it when an intent of `step` has been closed.
pub(super) fn after_recheck(run: &mut Run, step: &Step, direction: Direction, now: Timestamp) {
    match direction {
        Direction::Forward if guard::writer::is_fence(run, step) => catch_up_again(run, step, now),
        Direction::Forward if run.plan.kind == PlanKind::Switchover => require_catch_up(run, step),
        Direction::Undo if step.action.checks_replica() => require_replica(run, step),
        Direction::Forward | Direction::Undo => {}
    }
}

/// A fence that had to be closed again may have let writes in. The steps that bring them to the target are repeated.
fn catch_up_again(run: &mut Run, fence: &Step, now: Timestamp) {
    if !run.work(&fence.id, Direction::Forward).is_some_and(was_reopened) {
        return;
    }
    let (before, later) = (before_grant(&run.plan), successors(run, &fence.id));
    let repeats = |step: &&Step| {
        let is_repeatable = matches!(&step.action, Action::RunProgram { program } if program.repeatable);
        before.contains(&step.id) && later.contains(&step.id) && (step.action.role().closes() || is_repeatable)
    };
    let repeated: Vec<StepId> = run.plan.steps.iter().filter(repeats).map(|step| step.id.clone()).collect();
    for id in repeated {
        let work = run.steps.get_mut(&id).map(|step| &mut step.forward);
        work.into_iter().filter(|work| work.state == WorkState::Done).for_each(|work| make_due(work, None, now));
    }
    note(run, now, Some(fence.id.clone()), format!("{} was open again, and is fenced again", run.plan.from));
}

/// Whether the fence is done, and has needed a call since it was done before.
fn was_reopened(fence: &Work) -> bool {
    let outcomes: Vec<_> = fence.intents.iter().filter_map(|intent| intent.outcome.as_ref()).collect();
    let Some((_, earlier)) = outcomes.split_last().filter(|_| fence.state == WorkState::Done) else { return false };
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
    let is_catch_up = step.action.role() == Role::CatchUp && step.action.properties().catch_up_accepts_standalone;
    let Some(work) = run.steps.get_mut(&step.id).map(|step| &mut step.forward).filter(|_| is_catch_up) else { return };
    refuse_standalone(work, step);
}

fn refuse_standalone(work: &mut Work, step: &Step) {
    let last = work.intents.last().and_then(|intent| intent.outcome.as_ref());
    if work.state == WorkState::Done && last.is_some_and(|last| Findings::read(&last.read_back).standalone) {
        work.state = WorkState::Failed { reason: format!("the database in {} accepts writes", step.region) };
    }
}

fn make_due(work: &mut Work, started_at: Option<Timestamp>, now: Timestamp) {
    (work.state, work.started_at, work.ended_at) = (WorkState::Waiting, started_at, None);
    make_room(work, now);
}
