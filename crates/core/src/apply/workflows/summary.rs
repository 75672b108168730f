//! Computes the summary of a workflow from its run. A service keeps it for `status`, and after the run has moved to the
//! history.

use crate::model::ids::{RunId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::workflow::{MOVE, PROTECT_SOURCE, REHEARSE, RETURN, STAY, Workflow};
use crate::plan::{Action, Step};
use crate::policy::progress::timing;
use crate::state::drill::{DRILLS_KEPT, Drill, Ended, Outcome, Stage};
use crate::state::rollout::{Phase, Rollout};
use crate::state::run::{BY_MESH, Run, RunState, Work, WorkState};
use crate::state::schedule::Scheduled;
use crate::state::soak::GateResult;
use crate::state::{Entity, Fleet, Service};

impl Fleet {
    pub(in crate::apply) fn summarize_workflows(&mut self, service: &ServiceId) -> Vec<Entity> {
        self.workflow_ids(service, |_| true).iter().filter_map(|run| self.summarize(run)).collect()
    }

    /// Returns the service if the run is a workflow whose summary has changed.
    pub(in crate::apply) fn summarize(&mut self, id: &RunId) -> Option<Entity> {
        let run = self.runs.get(id)?;
        let service = self.services.get_mut(&run.plan.service)?;
        let has_changed = match run.plan.workflow.as_ref()? {
            Workflow::Rollout { name } => {
                let summary = rollout(run, name, service.rollout.as_ref(), self.now);
                update(&mut service.rollout, summary)
            }
            Workflow::Drill { .. } => {
                let summary = drill(run, service)?;
                let former = service.drills.pop_if(|last| last.run == *id);
                forget_oldest(service);
                service.drills.push(summary);
                former.as_ref() != service.drills.last()
            }
            Workflow::ScheduledSwitchover { .. } | Workflow::Failback { .. } => {
                update(&mut service.scheduled, scheduled(run))
            }
        };
        has_changed.then(|| Entity::Service(run.plan.service.clone()))
    }
}

fn update<T: PartialEq>(stored: &mut T, new: T) -> bool {
    std::mem::replace(stored, new) != *stored
}

/// The first step that is not done, or else the last one.
fn current(run: &Run) -> Option<(&Step, &Work)> {
    let steps = || run.plan.steps.iter().filter_map(|step| Some((step, &run.steps.get(&step.id)?.forward)));
    steps().find(|(_, work)| work.state != WorkState::Done).or_else(|| steps().next_back())
}

fn note(run: &Run, work: &Work) -> String {
    match (&run.state, &run.unwind) {
        (RunState::Refused { reason }, _) | (RunState::Held { reason, .. }, None) => reason.clone(),
        (_, Some(unwind)) if unwind.by == BY_MESH => unwind.reason.clone(),
        (_, Some(unwind)) => format!("aborted by {}: {}", unwind.by, unwind.reason),
        (_, None) => work.gates.as_ref().map(|report| report.detail.clone()).unwrap_or_default(),
    }
}

fn rollout(run: &Run, name: &str, former: Option<&Rollout>, now: Timestamp) -> Option<Rollout> {
    let (step, work) = current(run)?;
    let phase = match (&run.state, work.gates.as_ref().map(|report| report.result)) {
        (RunState::Done, _) => Phase::Done,
        (RunState::Compensated, _) => Phase::RolledBack,
        (RunState::Refused { .. }, _) => Phase::Ended,
        _ if run.unwind.is_some() => Phase::RollingBack,
        _ if matches!(step.action, Action::OtherRun { .. }) => Phase::Shifting,
        (_, Some(GateResult::Passing) | None) => Phase::Soaking,
        (_, Some(GateResult::Failing)) => Phase::Failing,
        (_, Some(GateResult::Unknown | GateResult::Unobserved)) => Phase::Unknown,
    };
    let stage = u32::try_from(timing::stage(run, step)).ok()?;
    let unchanged = former.filter(|former| (&former.run, former.stage, former.phase) == (&run.id, stage, phase));
    Some(Rollout {
        run: run.id.clone(),
        name: name.to_owned(),
        by: run.requested_by.clone(),
        started_at: run.started_at,
        before: run.plan.rollback_shares()?.clone(),
        stage,
        phase,
        since: unchanged.map_or(now, |former| former.since),
        soak: work.soak,
        paused: run.paused.clone().filter(|_| !phase.has_ended()),
        held: matches!(run.state, RunState::Held { .. }),
        note: note(run, work),
    })
}

fn drill(run: &Run, service: &Service) -> Option<Drill> {
    let Some(Workflow::Drill { kind, until }) = run.plan.workflow else { return None };
    let (step, work) = current(run)?;
    let result = match run.failed_step() {
        Some(_) => Outcome::Failed,
        None if run.state == RunState::Done => Outcome::Passed,
        None => Outcome::EndedEarly,
    };
    let left_away = service.active == run.plan.to;
    Some(Drill {
        run: run.id.clone(),
        kind,
        home: run.plan.from.clone(),
        away: run.plan.to.clone(),
        by: run.requested_by.clone(),
        started_at: run.started_at,
        until,
        stage: match step.id.as_str() {
            REHEARSE => Stage::Look,
            MOVE => Stage::Out,
            PROTECT_SOURCE => Stage::FollowAway,
            STAY => Stage::Stay,
            RETURN => Stage::Home,
            _ => Stage::FollowHome,
        },
        runs: run.started_runs().cloned().collect(),
        ended: run.ended_at.map(|at| Ended { at, result, reason: note(run, work), left_away }),
    })
}

/// Drops the oldest drill, with two exceptions: the last one that passed, which may allow automatic failover, and the
/// last one that the manifest requires, from which the next is scheduled.
fn forget_oldest(service: &mut Service) {
    let (passed, wanted) = (service.drilled_at(), service.last_wanted_drill().map(|drill| drill.started_at));
    let is_needed = |drill: &Drill| passed.is_some() && drill.passed() == passed || Some(drill.started_at) == wanted;
    let forgotten = service.drills.iter().position(|drill| !is_needed(drill));
    if let Some(at) = forgotten.filter(|_| service.drills.len() >= DRILLS_KEPT) {
        service.drills.remove(at);
    }
}

/// `None` once the switchover has started.
fn scheduled(run: &Run) -> Option<Scheduled> {
    let at = run.plan.workflow.as_ref()?.scheduled_at()?;
    let (_, step) = run.steps.iter().find(|(id, _)| id.as_str() == MOVE)?;
    let missed = run.failed_step().map(|(_, reason)| reason.to_owned());
    let is_pending = !run.state.is_terminal() && step.forward.runs.is_empty();
    is_pending.then(|| Scheduled {
        run: run.id.clone(),
        to: run.plan.to.clone(),
        at,
        by: run.requested_by.clone(),
        missed,
    })
}
