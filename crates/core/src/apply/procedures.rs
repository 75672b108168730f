//! Procedures, and the steps that only they have: waits and approvals.
//!
//! A procedure may wait for days, so it never blocks a failover and runs alongside other runs. A run that moves the
//! service blocks it, because its remaining commands were written for the service's previous region.

use super::runs::log_event;
use super::steps::{check_can_open, work_mut};
use super::{ApplyResult, StateChange, conflict, invalid, precondition};
use crate::controller::engine;
use crate::manifest::Manifest;
use crate::manifest::steps::{ApprovalPrompt, OnFailure};
use crate::model::ids::{RunId, ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, PlanKind, Step};
use crate::policy::progress::approvals::ApprovalScope;
use crate::policy::progress::{due_steps, pending_prompts, predecessors_settled, timing};
use crate::state::run::{ExecutionState, RequiredAction, Run, RunState, StepExecution};
use crate::state::soak::{GateReport, GateResult};
use crate::state::{ClusterState, Entity, Refusal, Reply};

impl ClusterState {
    pub(super) fn finish_wait(&mut self, id: &RunId, step_id: &StepId) -> ApplyResult {
        let now = self.now;
        let ends_at =
            self.read_wait(id, step_id, |manifest, run, step| engine::wait_ends_at(manifest, run, step, now))?;
        self.check_may_finish(id, step_id)?;
        if ends_at > now {
            return Err(conflict(format!("step {step_id} of {id} waits until {ends_at}")));
        }
        let gates = &work_mut(self.live_run(id)?, step_id, Direction::Forward)?.gates;
        if gates.as_ref().is_some_and(|report| report.result != GateResult::Passing) {
            return Err(conflict(format!("the gates of step {step_id} of {id} do not pass")));
        }
        self.finish_step(id, step_id, "the time has passed")
    }

    pub(super) fn record_gates(
        &mut self,
        id: &RunId,
        step_id: &StepId,
        result: GateResult,
        detail: &str,
    ) -> ApplyResult {
        let now = self.now;
        let report = Some(GateReport { result, detail: detail.to_owned() });
        let detail = if detail.is_empty() { String::new() } else { format!(" ({detail})") };
        let is_preflight = self.live_run(id)?.plan.step(step_id).is_some_and(|step| step.action == Action::Preflight);
        if is_preflight && result == GateResult::Passing {
            self.check_may_finish(id, step_id)?;
            work_mut(self.live_run(id)?, step_id, Direction::Forward)?.gates = report;
            return self.finish_step(id, step_id, &format!("the preflight checks pass{detail}"));
        }
        let duration = self.read_wait(id, step_id, timing::soak)?.duration;
        let run = self.live_run(id)?;
        if !due_steps(run).any(|(step, _)| step.id == *step_id) {
            return Err(conflict(format!("step {step_id} of {id} does not wait now")));
        }
        let work = work_mut(run, step_id, Direction::Forward)?;
        let is_checkpoint = result == GateResult::Passing && work.soak.since.is_some();
        work.soak.record(result, duration, now);
        work.gates = report;
        let text = format!("{}{detail}", result.consequence());
        if !is_checkpoint {
            log_event(run, now, Some(step_id.clone()), text.clone());
        }
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Run(id.clone())], text: format!("{step_id}: {text}") })
    }

    fn read_wait<T>(
        &self,
        id: &RunId,
        step: &StepId,
        read: impl Fn(&Manifest, &Run, &Step) -> Option<T>,
    ) -> Result<T, Refusal> {
        let read = |run: &Run| read(&self.services.get(&run.plan.service)?.manifest, run, run.plan.step(step)?);
        self.runs.get(id).and_then(read).ok_or_else(|| invalid(format!("step {step} of {id} does not wait for a time")))
    }

    fn check_may_finish(&mut self, id: &RunId, step: &StepId) -> Result<(), Refusal> {
        let now = self.now;
        self.check_not_gated(id, step, Direction::Forward)?;
        check_can_open(self.live_run(id)?, step, Direction::Forward, now).map(drop)
    }

    fn finish_step(&mut self, id: &RunId, step_id: &StepId, text: &str) -> ApplyResult {
        let now = self.now;
        let run = self.live_run(id)?;
        let started_at =
            run.step(step_id).map(|(step, work)| engine::ready_at(run, step, Direction::Forward, &work.forward));
        let work = work_mut(run, step_id, Direction::Forward)?;
        (work.state, work.started_at, work.ended_at) = (ExecutionState::Done, started_at, Some(now));
        log_event(run, now, Some(step_id.clone()), text.to_owned());
        Ok(StateChange { reply: Reply::Ok, touched: self.advance_run(id), text: format!("{step_id}: {text}") })
    }

    /// Blocks the procedure of a service that moves, so that a person decides whether the remaining steps still make
    /// sense.
    pub(super) fn block_procedure(&mut self, service: &ServiceId, by: &RunId) -> Option<RunId> {
        let now = self.now;
        let id = self.services.get(service)?.procedure.clone()?;
        let run = self.runs.get_mut(&id)?;
        let direction = if run.rollback.is_some() { Direction::Undo } else { Direction::Forward };
        let is_remaining = |step: &&Step| run.work(&step.id, direction).is_some_and(|work| !work.state.is_settled());
        let step = run.plan.steps.iter().find(is_remaining).or(run.plan.steps.last())?.id.clone();
        let reason = format!(
            "{by} moves {service}: check whether the rest of the procedure is still right, then retry or abort it"
        );
        run.state = RunState::Blocked { reason: reason.clone(), need: RequiredAction::Decision { step } };
        log_event(run, now, None, format!("blocked: {reason}"));
        Some(id)
    }

    /// A procedure does not continue while its service moves.
    pub(super) fn check_not_moving(&self, id: &RunId) -> Result<(), Refusal> {
        let service = self.runs.get(id).filter(|run| run.plan.kind == PlanKind::Procedure);
        let service = service.and_then(|run| self.services.get(&run.plan.service));
        let moving = service.and_then(|service| self.runs.get(service.current_run.as_ref()?));
        let own = self.child_move(id);
        match moving.filter(|run| run.plan.kind.moves() && !run.has_moved() && own.as_ref() != Some(&run.id)) {
            Some(run) => Err(precondition(format!(
                "run {} is moving the service: `meshctl run watch {}`. Decide about {id} when it has ended",
                run.id, run.id
            ))),
            None => Ok(()),
        }
    }
}

/// Schedules the next execution of a repeating command that has succeeded.
pub(super) fn schedule_repeat(work: &mut StepExecution, step: &Step, now: Timestamp) {
    let Some(repeat) = step.repeat().filter(|_| work.state == ExecutionState::Done) else { return };
    let until = now.plus(repeat.every);
    work.state = ExecutionState::Backoff { until, reason: "done; it will be repeated".to_owned() };
    // Each execution gets the step's full timeout.
    work.started_at = Some(until);
    super::run_control::prune_intents(work, now);
}

/// Schedules the first execution of each repeating step, one interval after its predecessors, and ends the repetition
/// when its `until` step has ended.
pub(super) fn update_repeats(run: &mut Run, now: Timestamp) {
    let changes = run.plan.steps.iter().filter_map(|step| {
        let repeat = step.repeat()?;
        let until = run.work(&repeat.until, Direction::Forward)?;
        let has_ended = matches!(until.state, ExecutionState::Done | ExecutionState::Skipped { .. });
        let state = &run.work(&step.id, Direction::Forward)?.state;
        match state {
            ExecutionState::Waiting | ExecutionState::Backoff { .. } if has_ended => Some((step.id.clone(), None)),
            ExecutionState::Waiting
                if run.rollback.is_none() && predecessors_settled(run, step, Direction::Forward) =>
            {
                Some((step.id.clone(), Some(now.plus(repeat.every))))
            }
            ExecutionState::Waiting
            | ExecutionState::Backoff { .. }
            | ExecutionState::Open
            | ExecutionState::Done
            | ExecutionState::Skipped { .. }
            | ExecutionState::Failed { .. } => None,
        }
    });
    let changes: Vec<(StepId, Option<Timestamp>)> = changes.collect();
    for (id, next) in changes {
        let Some(work) = run.steps.get_mut(&id).map(|step| &mut step.forward) else { continue };
        match next {
            Some(until) => {
                work.state = ExecutionState::Backoff { until, reason: "repeats at its interval".to_owned() };
                work.started_at = Some(until);
            }
            None => {
                work.state = ExecutionState::Done;
                work.ended_at = Some(now);
            }
        }
    }
}

/// Blocks a procedure for an approval, once all steps that need no approval have started.
pub(super) fn request_approval(run: &mut Run, now: Timestamp) {
    // A repeating step continues while people decide.
    let is_runnable = |(step, _): (&Step, &ExecutionState)| {
        !matches!(step.action, Action::Approve { .. } | Action::Wait { .. }) && step.repeat().is_none()
    };
    if run.state != RunState::Running || due_steps(run).any(is_runnable) {
        return;
    }
    let Some((step, question)) = pending_prompts(run).next().map(|(step, question)| (step.clone(), question.clone()))
    else {
        return;
    };
    let ApprovalPrompt { text, people, .. } = question;
    log_event(run, now, Some(step.clone()), format!("approval requested: {text}"));
    run.state = RunState::Blocked { reason: text, need: RequiredAction::Approval { step, people } };
}

/// Checks that this person may approve the step now.
pub(super) fn check_approver(run: &Run, id: &StepId, owner: &str) -> Result<(), Refusal> {
    let Some((_, question)) = pending_prompts(run).find(|(step, _)| *step == id) else {
        return Err(precondition(format!(
            "{} does not need an approval of {id} now: `meshctl run watch {}` shows what it is doing",
            run.id, run.id
        )));
    };
    if !question.by.is_empty() && !question.by.contains(owner) {
        return Err(precondition(format!(
            "{id} of {} needs an approval from {}, not from {owner}",
            run.id,
            question.describe_approvers()
        )));
    }
    Ok(())
}

/// Records a person's approval. The run continues once it has enough approvals.
pub(super) fn record_approval(run: &mut Run, id: &StepId, owner: &str, now: Timestamp) {
    let Some((_, question)) = pending_prompts(run).find(|(step, _)| *step == id) else { return };
    let required = usize::try_from(question.people).unwrap_or(usize::MAX);
    let approvals = crate::policy::progress::approvals::approving_keys(
        run,
        now,
        |what| matches!(what, ApprovalScope::Step { step } if step == id),
    )
    .len();
    log_event(run, now, Some(id.clone()), format!("approved by {owner}"));
    let Some(work) = run.steps.get_mut(id).filter(|_| approvals >= required) else { return };
    work.forward.state = ExecutionState::Done;
    work.forward.ended_at = Some(now);
    if matches!(&run.state, RunState::Blocked { need: RequiredAction::Approval { .. }, .. }) {
        run.state = RunState::Running;
    }
}

/// `on-failure: continue`.
pub(super) fn apply_failure_policy(step: &Step, state: ExecutionState) -> ExecutionState {
    match (state, &step.action) {
        (ExecutionState::Failed { reason }, Action::RunProgram { program })
            if program.on_failure == OnFailure::Continue =>
        {
            ExecutionState::Skipped { reason: format!("failed, and the run continues without it: {reason}") }
        }
        (state, _) => state,
    }
}
