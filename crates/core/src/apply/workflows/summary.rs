//! Computes the summary of a workflow from its run. A service keeps it for `status`, and after the run has moved to the
//! history.

use crate::model::ids::{RunId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::workflow::{FAILBACK, MOVE, PREFLIGHT, REPROTECT_SOURCE, SOAK, Workflow};
use crate::plan::{Action, Step};
use crate::policy::progress::timing;
use crate::state::drill::{DRILLS_KEPT, Drill, DrillEnd, DrillOutcome, DrillStage};
use crate::state::rollout::{Rollout, RolloutPhase};
use crate::state::run::{BY_MESH, ExecutionState, Run, RunState, StepExecution};
use crate::state::schedule::ScheduledMove;
use crate::state::soak::GateResult;
use crate::state::{ClusterState, Entity, Service};

impl ClusterState {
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
                let previous = service.drills.pop_if(|last| last.run == *id);
                prune_drills(service);
                service.drills.push(summary);
                previous.as_ref() != service.drills.last()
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
fn current(run: &Run) -> Option<(&Step, &StepExecution)> {
    let steps = || run.plan.steps.iter().filter_map(|step| Some((step, &run.steps.get(&step.id)?.forward)));
    steps().find(|(_, work)| work.state != ExecutionState::Done).or_else(|| steps().next_back())
}

fn status_message(run: &Run, work: &StepExecution) -> String {
    match (&run.state, &run.rollback) {
        (RunState::Refused { reason }, _) | (RunState::Blocked { reason, .. }, None) => reason.clone(),
        (_, Some(rollback)) if rollback.by == BY_MESH => rollback.reason.clone(),
        (_, Some(rollback)) => format!("aborted by {}: {}", rollback.by, rollback.reason),
        (_, None) => work.gates.as_ref().map(|report| report.detail.clone()).unwrap_or_default(),
    }
}

fn rollout(run: &Run, name: &str, previous: Option<&Rollout>, now: Timestamp) -> Option<Rollout> {
    let (step, work) = current(run)?;
    let phase = match (&run.state, work.gates.as_ref().map(|report| report.result)) {
        (RunState::Done, _) => RolloutPhase::Done,
        (RunState::Compensated, _) => RolloutPhase::RolledBack,
        (RunState::Refused { .. }, _) => RolloutPhase::Ended,
        _ if run.rollback.is_some() => RolloutPhase::RollingBack,
        _ if matches!(step.action, Action::ChildRun { .. }) => RolloutPhase::Shifting,
        (_, Some(GateResult::Passing) | None) => RolloutPhase::Soaking,
        (_, Some(GateResult::Failing)) => RolloutPhase::Failing,
        (_, Some(GateResult::Unknown | GateResult::Unobserved)) => RolloutPhase::Unknown,
    };
    let stage = u32::try_from(timing::stage(run, step)).ok()?;
    let unchanged =
        previous.filter(|previous| (&previous.run, previous.stage, previous.phase) == (&run.id, stage, phase));
    Some(Rollout {
        run: run.id.clone(),
        name: name.to_owned(),
        by: run.requested_by.clone(),
        started_at: run.started_at,
        before: run.plan.rollback_shares()?.clone(),
        stage,
        phase,
        since: unchanged.map_or(now, |previous| previous.since),
        soak: work.soak,
        paused: run.paused.clone().filter(|_| !phase.has_ended()),
        blocked: matches!(run.state, RunState::Blocked { .. }),
        note: status_message(run, work),
    })
}

fn drill(run: &Run, service: &Service) -> Option<Drill> {
    let Some(Workflow::Drill { kind, until }) = run.plan.workflow else { return None };
    let (step, work) = current(run)?;
    let result = match run.failed_step() {
        Some(_) => DrillOutcome::Failed,
        None if run.state == RunState::Done => DrillOutcome::Passed,
        None => DrillOutcome::EndedEarly,
    };
    let failback_pending = service.active == run.plan.to;
    Some(Drill {
        run: run.id.clone(),
        kind,
        source: run.plan.from.clone(),
        target: run.plan.to.clone(),
        by: run.requested_by.clone(),
        started_at: run.started_at,
        until,
        stage: match step.id.as_str() {
            PREFLIGHT => DrillStage::Preflight,
            MOVE => DrillStage::Switchover,
            REPROTECT_SOURCE => DrillStage::ReprotectSource,
            SOAK => DrillStage::Soak,
            FAILBACK => DrillStage::Failback,
            _ => DrillStage::ReprotectTarget,
        },
        runs: run.started_runs().cloned().collect(),
        ended: run.ended_at.map(|at| DrillEnd { at, result, reason: status_message(run, work), failback_pending }),
    })
}

/// Drops the oldest drill, with two exceptions: the last one that passed, which may allow automatic failover, and the
/// last one that the manifest requires, from which the next is scheduled.
fn prune_drills(service: &mut Service) {
    let (passed, required) = (service.drill_passed_at(), service.last_required_drill().map(|drill| drill.started_at));
    let is_needed =
        |drill: &Drill| passed.is_some() && drill.passed_at() == passed || Some(drill.started_at) == required;
    let evicted = service.drills.iter().position(|drill| !is_needed(drill));
    if let Some(at) = evicted.filter(|_| service.drills.len() >= DRILLS_KEPT) {
        service.drills.remove(at);
    }
}

/// `None` once the switchover has started.
fn scheduled(run: &Run) -> Option<ScheduledMove> {
    let at = run.plan.workflow.as_ref()?.scheduled_at()?;
    let (_, step) = run.steps.iter().find(|(id, _)| id.as_str() == MOVE)?;
    let missed = run.failed_step().map(|(_, reason)| reason.to_owned());
    let is_pending = !run.state.is_terminal() && step.forward.runs.is_empty();
    is_pending.then(|| ScheduledMove {
        run: run.id.clone(),
        to: run.plan.to.clone(),
        at,
        by: run.requested_by.clone(),
        missed,
    })
}
