//! Steps that are runs of their own, such as the switchover of a migration.
//!
//! The state of such a step is derived from the service's runs: the step adopts the next run of its kind and target,
//! whether the leader or a person started it, and ends with that run. So a new leader starts nothing twice.

use std::collections::BTreeSet;

use super::runs::note;
use crate::model::ids::{RegionId, RunId, ServiceId, StepId};
use crate::plan::{Action, Direction, Plan, PlanKind, STEPS_MAX};
use crate::policy::progress::other_runs::{Wanted, wanted};
use crate::state::run::{Run, RunState, WorkState};
use crate::state::{Entity, Fleet, Service, drill};

/// Runs that one step remembers: enough to see what happened last.
const RUNS_KEPT: usize = 8;

/// A change in the run that a step follows.
enum News {
    Begins(RunId),
    /// The service is already active in the target.
    Needless,
    Done,
    Failed(String),
}

/// Whether the run would have nothing to do: the active region needs neither a switchover nor to become a replica.
fn is_there(service: &Service, kind: PlanKind, to: &RegionId) -> bool {
    matches!(kind, PlanKind::Switchover | PlanKind::Protect) && service.active == *to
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
    /// Does a procedure of the service wait for this run? Then the run does not hold it.
    pub(super) fn is_awaited(&self, plan: &Plan) -> bool {
        let procedure = self.services.get(&plan.service).and_then(|service| self.runs.get(service.procedure.as_ref()?));
        let wants =
            |wanted: Wanted<'_>| *wanted.state != WorkState::Open && (wanted.kind, wanted.to) == (plan.kind, &plan.to);
        procedure.is_some_and(|run| wanted(run).any(wants))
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

    /// Brings the steps of the service's procedure up to date with the service's other runs.
    pub(super) fn follow_other_runs(&mut self, service: &ServiceId) -> Vec<Entity> {
        let mut touched = Vec::new();
        // Each round settles a step.
        for _ in 0..STEPS_MAX {
            let Some((procedure, step, direction, news)) = self.news_of_other_runs(service) else { break };
            self.take_news(&procedure, &step, direction, news);
            touched.extend(self.settle(&procedure));
        }
        touched
    }

    fn news_of_other_runs(&self, id: &ServiceId) -> Option<(RunId, StepId, Direction, News)> {
        let service = self.services.get(id)?;
        let procedure = self.runs.get(service.procedure.as_ref()?).filter(|run| !run.state.is_terminal())?;
        let changing = self.changing(service);
        wanted(procedure)
            .find_map(|wanted| {
                let news = if *wanted.state == WorkState::Open {
                    let Some(run) = wanted.run.and_then(|run| self.runs.get(run)) else {
                        return Some((
                            wanted.step.clone(),
                            wanted.direction,
                            News::Failed("its run is no longer known".to_owned()),
                        ));
                    };
                    match &run.state {
                        RunState::Done => News::Done,
                        RunState::Running if run.has_moved() => News::Done,
                        RunState::Compensated | RunState::Refused { .. } => News::Failed(drill::why_not_done(run).1),
                        RunState::Running | RunState::Unwinding | RunState::Held { .. } => return None,
                    }
                } else {
                    match changing {
                        Some(run)
                            if (run.plan.kind, &run.plan.to) == (wanted.kind, wanted.to) && run.unwind.is_none() =>
                        {
                            News::Begins(run.id.clone())
                        }
                        Some(_) => return None,
                        None if is_there(service, wanted.kind, wanted.to) => News::Needless,
                        None => return None,
                    }
                };
                Some((wanted.step.clone(), wanted.direction, news))
            })
            .map(|(step, direction, news)| (procedure.id.clone(), step, direction, news))
    }

    fn take_news(&mut self, procedure: &RunId, step: &StepId, direction: Direction, news: News) {
        let now = self.now;
        let Some(run) = self.runs.get_mut(procedure) else { return };
        let Ok(work) = super::steps::work_mut(run, step, direction) else { return };
        let text = match news {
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
                "the service is already in the target region".to_owned()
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
    }
}
