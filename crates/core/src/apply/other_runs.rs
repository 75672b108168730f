//! Steps that are runs of their own, such as the switchover of a migration.
//!
//! The state of such a step is derived from the service's runs: the step adopts the next run of its kind and target,
//! whether the leader or a person started it, and ends with that run. So a new leader starts nothing twice.

use std::collections::BTreeSet;

use super::runs::note;
use super::{conflict, precondition};
use crate::model::ids::{RunId, ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, Plan, PlanKind, STEPS_MAX};
use crate::policy::progress::other_runs::{Wanted, wanted};
use crate::policy::progress::timing;
use crate::state::run::{BY_MESH, Run, RunState, WorkState};
use crate::state::{Entity, Fleet, Refusal, Service, drill};

/// Runs that one step remembers: enough to see what happened last.
const RUNS_KEPT: usize = 8;

/// A change in the run that a step follows.
enum News {
    Begins(RunId),
    /// The run would have nothing to do.
    Needless,
    Done,
    Failed(String),
    /// A person has aborted the run, and the workflow ends with it.
    Cancelled(String),
}

/// Whether the run would have nothing to do: the active region needs neither a switchover nor to become a replica.
fn is_there(service: &Service, procedure: &Run, wanted: &Wanted<'_>) -> bool {
    // Shares are stored when a shift is done. One that ended earlier may still have written the records.
    let may_differ = wanted.direction == Direction::Undo && procedure.started_runs().next().is_some();
    matches!(wanted.kind, PlanKind::Switchover | PlanKind::Protect) && service.active == *wanted.to
        || wanted.kind == PlanKind::Shift && !may_differ && service.shares_now() == *wanted.shares
}

/// Whether a step of the procedure would adopt a run of this plan.
pub(super) fn awaits(procedure: &Run, plan: &Plan, now: Timestamp) -> bool {
    wanted(procedure)
        .any(|it| *it.state != WorkState::Open && it.matches(plan) && !timing::is_early(procedure, it.step, now))
}

/// The consequence for the procedure of a run that has ended without success.
fn after_failure(procedure: &Run, run: &Run) -> News {
    let (outcome, reason) = drill::why_not_done(run);
    let is_cancelled = match &procedure.plan.workflow {
        Some(workflow) if workflow.is_planned_move() => run.unwind.as_ref().is_none_or(|unwind| unwind.by != BY_MESH),
        Some(_) | None => procedure.plan.is_drill() && outcome == drill::Outcome::EndedEarly,
    };
    if is_cancelled { News::Cancelled(reason) } else { News::Failed(reason) }
}

/// The steps of an aborted run that are runs of their own and have started. A step that prepares the way back is
/// included if the move before it has started.
pub(super) fn begun(run: &Run) -> BTreeSet<StepId> {
    let began = |id: &StepId| {
        let is_other = run.plan.step(id).is_some_and(|step| matches!(step.action, Action::OtherRun { .. }));
        let work = run.work(id, Direction::Forward).filter(|_| is_other);
        work.is_some_and(|work| !work.runs.is_empty() || work.state == WorkState::Done)
    };
    let others = run.plan.steps.iter().filter(|step| matches!(step.action, Action::OtherRun { .. }));
    others.filter(|step| began(&step.id) || step.after.iter().any(began)).map(|step| step.id.clone()).collect()
}

impl Fleet {
    /// Invariant HumanWins: a person may have paused or aborted the procedure since the leader proposed its run.
    pub(super) fn check_parent(&self, parent: Option<&RunId>, plan: &Plan) -> Result<(), Refusal> {
        let Some(id) = parent else { return Ok(()) };
        let waits = |run: &&Run| !run.state.is_terminal() && wanted(run).any(|step| step.matches(plan));
        let Some(run) = self.runs.get(id).filter(waits) else {
            return Err(conflict(format!("run {id} no longer waits for this {}", plan.kind)));
        };
        self.halted(run, self.now).map_or(Ok(()), |why| Err(precondition(why)))
    }

    /// Does a procedure of the service wait for this run? Then the run does not hold it.
    pub(super) fn is_awaited(&self, plan: &Plan) -> bool {
        let procedure = self.services.get(&plan.service).and_then(|service| self.runs.get(service.procedure.as_ref()?));
        procedure.is_some_and(|run| awaits(run, plan, self.now))
    }

    /// The run that a step of this procedure waits for, if it moves the service.
    pub(super) fn own_move(&self, procedure: &RunId) -> Option<RunId> {
        let run = self.runs.get(procedure)?;
        let others = wanted(run).filter(|wanted| *wanted.state == WorkState::Open).filter_map(|wanted| wanted.run);
        let moves = |id: &&RunId| {
            self.runs
                .get(*id)
                .is_some_and(|other| other.plan.kind.moves() && !other.state.is_terminal() && !other.has_moved())
        };
        others.into_iter().find(moves).cloned()
    }

    /// Brings the steps of the service's procedures up to date with the service's other runs.
    pub(super) fn follow_other_runs(&mut self, service: &ServiceId) -> Vec<Entity> {
        let mut touched = Vec::new();
        // Each round settles a step.
        for _ in 0..STEPS_MAX {
            let Some((procedure, step, direction, news)) = self.news_of_other_runs(service) else { break };
            touched.extend(self.take_news(&procedure, &step, direction, news));
        }
        touched
    }

    fn news_of_other_runs(&self, id: &ServiceId) -> Option<(RunId, StepId, Direction, News)> {
        let service = self.services.get(id)?;
        let procedures = service.procedure.iter().chain(&service.workflows).filter_map(|run| self.runs.get(run));
        procedures.filter(|run| !run.state.is_terminal()).find_map(|procedure| {
            wanted(procedure).find_map(|wanted| {
                let news = self.news_of_step(service, procedure, &wanted)?;
                Some((procedure.id.clone(), wanted.step.clone(), wanted.direction, news))
            })
        })
    }

    fn news_of_step(&self, service: &Service, procedure: &Run, wanted: &Wanted<'_>) -> Option<News> {
        // A drill passes only if each of its runs was carried out to its end, including the drain of clients.
        let is_drill = procedure.plan.is_drill();
        if *wanted.state != WorkState::Open {
            return match self.changing(service) {
                _ if timing::is_early(procedure, wanted.step, self.now) => None,
                Some(run) => (wanted.matches(&run.plan) && run.unwind.is_none()).then(|| News::Begins(run.id.clone())),
                None => (!is_drill && is_there(service, procedure, wanted)).then_some(News::Needless),
            };
        }
        let Some(run) = wanted.run.and_then(|run| self.runs.get(run)) else {
            return Some(News::Failed("its run is no longer known".to_owned()));
        };
        match &run.state {
            RunState::Done => Some(News::Done),
            RunState::Running if run.has_moved() && !is_drill => Some(News::Done),
            RunState::Compensated | RunState::Refused { .. } => Some(after_failure(procedure, run)),
            RunState::Running | RunState::Unwinding | RunState::Held { .. } => None,
        }
    }

    fn take_news(&mut self, procedure: &RunId, step: &StepId, direction: Direction, news: News) -> Vec<Entity> {
        let now = self.now;
        let Some(run) = self.runs.get_mut(procedure) else { return Vec::new() };
        let Ok(work) = super::steps::work_mut(run, step, direction) else { return Vec::new() };
        let text = match news {
            News::Cancelled(reason) => return self.end_workflow(procedure, &reason),
            News::Begins(other) => {
                work.started_at = Some(now);
                work.state = WorkState::Open;
                let text = format!("run {other} does it");
                work.runs.push(other);
                let older = work.runs.len().saturating_sub(RUNS_KEPT);
                work.runs.drain(..older);
                text
            }
            News::Needless => {
                work.state = WorkState::Done;
                "its run would have nothing to do".to_owned()
            }
            News::Done => {
                work.state = WorkState::Done;
                "its run is done".to_owned()
            }
            News::Failed(reason) => {
                work.state = WorkState::Failed { reason: reason.clone() };
                format!("failed: {reason}")
            }
        };
        work.ended_at = work.state.is_settled().then_some(now);
        note(run, now, Some(step.clone()), text);
        self.settle(procedure)
    }
}
