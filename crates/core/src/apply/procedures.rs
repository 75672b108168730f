//! Procedures, and the steps that only they have: waits and approvals.
//!
//! A procedure may wait for days, so it never blocks a failover and runs alongside other runs. A run that moves the
//! service holds it, because its remaining commands were written for the service's previous region.

use super::runs::note;
use super::steps::{may_open, work_mut};
use super::{Change, Outcome, conflict, invalid, precondition};
use crate::controller::engine;
use crate::manifest::Manifest;
use crate::manifest::steps::{OnFailure, Question};
use crate::model::ids::{RunId, ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, PlanKind, Step};
use crate::policy::progress::consent::Approved;
use crate::policy::progress::{due, predecessors_settled, questions, timing};
use crate::state::run::{Need, Run, RunState, Work, WorkState};
use crate::state::soak::{GateReport, GateResult};
use crate::state::{Entity, Fleet, Refusal, Reply};

impl Fleet {
    pub(super) fn finish_wait(&mut self, id: &RunId, step_id: &StepId) -> Outcome {
        let now = self.now;
        let ends = self.read_wait(id, step_id, |manifest, run, step| engine::wait_ends_at(manifest, run, step, now))?;
        self.check_may_finish(id, step_id)?;
        if ends > now {
            return Err(conflict(format!("step {step_id} of {id} waits until {ends}")));
        }
        let gates = &work_mut(self.live_run(id)?, step_id, Direction::Forward)?.gates;
        if gates.as_ref().is_some_and(|report| report.result != GateResult::Passing) {
            return Err(conflict(format!("the gates of step {step_id} of {id} do not pass")));
        }
        self.finish_step(id, step_id, "the time has passed")
    }

    pub(super) fn record_gates(&mut self, id: &RunId, step_id: &StepId, result: GateResult, detail: &str) -> Outcome {
        let now = self.now;
        let report = Some(GateReport { result, detail: detail.to_owned() });
        let detail = if detail.is_empty() { String::new() } else { format!(" ({detail})") };
        let is_rehearsal = self.live_run(id)?.plan.step(step_id).is_some_and(|step| step.action == Action::Rehearse);
        if is_rehearsal && result == GateResult::Passing {
            self.check_may_finish(id, step_id)?;
            work_mut(self.live_run(id)?, step_id, Direction::Forward)?.gates = report;
            return self.finish_step(id, step_id, &format!("the preflight checks pass{detail}"));
        }
        let lasting = self.read_wait(id, step_id, timing::soak)?.lasting;
        let run = self.live_run(id)?;
        if !due(run).any(|(step, _)| step.id == *step_id) {
            return Err(conflict(format!("step {step_id} of {id} does not wait now")));
        }
        let work = work_mut(run, step_id, Direction::Forward)?;
        let is_checkpoint = result == GateResult::Passing && work.soak.since.is_some();
        work.soak.record(result, lasting, now);
        work.gates = report;
        let text = format!("{}{detail}", result.consequence());
        if !is_checkpoint {
            note(run, now, Some(step_id.clone()), text.clone());
        }
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Run(id.clone())], text: format!("{step_id}: {text}") })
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
        self.refuse_held_back(id, step, Direction::Forward)?;
        may_open(self.live_run(id)?, step, Direction::Forward, now).map(drop)
    }

    fn finish_step(&mut self, id: &RunId, step_id: &StepId, text: &str) -> Outcome {
        let now = self.now;
        let run = self.live_run(id)?;
        let began =
            run.step(step_id).map(|(step, work)| engine::ready_at(run, step, Direction::Forward, &work.forward));
        let work = work_mut(run, step_id, Direction::Forward)?;
        (work.state, work.started_at, work.ended_at) = (WorkState::Done, began, Some(now));
        note(run, now, Some(step_id.clone()), text.to_owned());
        Ok(Change { reply: Reply::Ok, touched: self.settle(id), text: format!("{step_id}: {text}") })
    }

    /// Holds the procedure of a service that moves, so that a person decides whether the remaining steps still make
    /// sense.
    pub(super) fn hold_procedure(&mut self, service: &ServiceId, by: &RunId) -> Option<RunId> {
        let now = self.now;
        let id = self.services.get(service)?.procedure.clone()?;
        let run = self.runs.get_mut(&id)?;
        let direction = if run.unwind.is_some() { Direction::Undo } else { Direction::Forward };
        let is_left = |step: &&Step| run.work(&step.id, direction).is_some_and(|work| !work.state.is_settled());
        let step = run.plan.steps.iter().find(is_left).or(run.plan.steps.last())?.id.clone();
        let reason = format!(
            "{by} moves {service}: check whether the rest of the procedure is still right, then retry or abort it"
        );
        run.state = RunState::Held { reason: reason.clone(), need: Need::Decision { step } };
        note(run, now, None, format!("held: {reason}"));
        Some(id)
    }

    /// A procedure does not continue while its service moves.
    pub(super) fn check_not_moving(&self, id: &RunId) -> Result<(), Refusal> {
        let service = self.runs.get(id).filter(|run| run.plan.kind == PlanKind::Procedure);
        let service = service.and_then(|run| self.services.get(&run.plan.service));
        let moving = service.and_then(|service| self.runs.get(service.current_run.as_ref()?));
        let own = self.own_move(id);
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
pub(super) fn begin_again(work: &mut Work, step: &Step, now: Timestamp) {
    let Some(again) = step.again().filter(|_| work.state == WorkState::Done) else { return };
    let until = now.plus(again.every);
    work.state = WorkState::Backoff { until, reason: "done; it will be repeated".to_owned() };
    // Each execution gets the step's full timeout.
    work.started_at = Some(until);
    super::orders::make_room(work, now);
}

/// Schedules the first execution of each repeating step, one interval after its predecessors, and ends the repetition
/// when its `until` step has ended.
pub(super) fn keep_repeats(run: &mut Run, now: Timestamp) {
    let changes = run.plan.steps.iter().filter_map(|step| {
        let again = step.again()?;
        let until = run.work(&again.until, Direction::Forward)?;
        let is_over = matches!(until.state, WorkState::Done | WorkState::Skipped { .. });
        let state = &run.work(&step.id, Direction::Forward)?.state;
        match state {
            WorkState::Waiting | WorkState::Backoff { .. } if is_over => Some((step.id.clone(), None)),
            WorkState::Waiting if run.unwind.is_none() && predecessors_settled(run, step, Direction::Forward) => {
                Some((step.id.clone(), Some(now.plus(again.every))))
            }
            WorkState::Waiting
            | WorkState::Backoff { .. }
            | WorkState::Open
            | WorkState::Done
            | WorkState::Skipped { .. }
            | WorkState::Failed { .. } => None,
        }
    });
    let changes: Vec<(StepId, Option<Timestamp>)> = changes.collect();
    for (id, next) in changes {
        let Some(work) = run.steps.get_mut(&id).map(|step| &mut step.forward) else { continue };
        match next {
            Some(until) => {
                work.state = WorkState::Backoff { until, reason: "repeats at its interval".to_owned() };
                work.started_at = Some(until);
            }
            None => {
                work.state = WorkState::Done;
                work.ended_at = Some(now);
            }
        }
    }
}

/// Holds a procedure for an approval, once all steps that need no approval have started.
pub(super) fn ask(run: &mut Run, now: Timestamp) {
    // A repeating step continues while people decide.
    let is_ahead = |(step, _): (&Step, &WorkState)| {
        !matches!(step.action, Action::Approve { .. } | Action::Wait { .. }) && step.again().is_none()
    };
    if run.state != RunState::Running || due(run).any(is_ahead) {
        return;
    }
    let Some((step, question)) = questions(run).next().map(|(step, question)| (step.clone(), question.clone())) else {
        return;
    };
    let Question { text, people, .. } = question;
    note(run, now, Some(step.clone()), format!("asks: {text}"));
    run.state = RunState::Held { reason: text, need: Need::Approval { step, people } };
}

/// Checks that this person may answer the step's question now.
pub(super) fn check_asked(run: &Run, id: &StepId, owner: &str) -> Result<(), Refusal> {
    let Some((_, question)) = questions(run).find(|(step, _)| *step == id) else {
        return Err(precondition(format!(
            "{} does not ask for an answer to {id} now: `meshctl run watch {}` shows what it is doing",
            run.id, run.id
        )));
    };
    if !question.by.is_empty() && !question.by.contains(owner) {
        return Err(precondition(format!(
            "{id} of {} needs an answer from {}, not from {owner}",
            run.id,
            question.whom()
        )));
    }
    Ok(())
}

/// Records a person's answer. The run continues once enough people have answered.
pub(super) fn approved(run: &mut Run, id: &StepId, owner: &str, now: Timestamp) {
    let Some((_, question)) = questions(run).find(|(step, _)| *step == id) else { return };
    let wanted = usize::try_from(question.people).unwrap_or(usize::MAX);
    let answered =
        crate::policy::progress::consent::keys(run, now, |what| matches!(what, Approved::Step { step } if step == id))
            .len();
    note(run, now, Some(id.clone()), format!("approved by {owner}"));
    let Some(work) = run.steps.get_mut(id).filter(|_| answered >= wanted) else { return };
    work.forward.state = WorkState::Done;
    work.forward.ended_at = Some(now);
    if matches!(&run.state, RunState::Held { need: Need::Approval { .. }, .. }) {
        run.state = RunState::Running;
    }
}

/// `on-failure: continue`.
pub(super) fn failure_allowed(step: &Step, state: WorkState) -> WorkState {
    match (state, &step.action) {
        (WorkState::Failed { reason }, Action::RunProgram { program }) if program.on_failure == OnFailure::Continue => {
            WorkState::Skipped { reason: format!("failed, and the run continues without it: {reason}") }
        }
        (state, _) => state,
    }
}
