//! How a workflow starts, and how it ends early. In between it is a procedure like any other.
//!
//! A workflow gives no step to an agent, so it takes no generation: it neither makes a saved plan out of date, nor
//! disturbs the run in progress.

use std::time::Duration;

use super::child_runs::awaits;
use super::run_control::prepare_undo;
use super::runs::{check_current, check_enabled, log_event};
use super::{ApplyResult, StateChange, conflict, invalid, not_found, precondition};
use crate::controller::engine::switchover_rollback;
use crate::model::ids::{Hash32, IntentSeq, RunId, ServiceId};
use crate::model::text::excerpt;
use crate::plan::workflow::Workflow;
use crate::plan::{Plan, PlanKind};
use crate::state::run::{BY_MESH, ExecutionState, Rollback, Run, RunCause, RunState, workflow_id};
use crate::state::{ClusterState, Entity, Refusal, Reply, Service};

mod summary;

/// How far ahead a switchover may be scheduled. People would forget an older one.
const SCHEDULED_WITHIN: Duration = Duration::from_secs(30 * 24 * 3600);
/// How long a drill may wait before it leaves its region.
const DRILL_WITHIN: Duration = Duration::from_secs(24 * 3600);

impl ClusterState {
    pub(super) fn start_workflow(&mut self, workflow: &Workflow, plan: &Plan, hash: Hash32, by: &str) -> ApplyResult {
        let (name, now) = (&plan.service, self.now);
        let no_service = || not_found(format!("no service {name}: see `meshctl status`"));
        let service = self.services.get(name).ok_or_else(no_service)?;
        // The request may be a repeat of one whose reply was lost.
        if let Some(run) = self.workflows(service).find(|run| is_duplicate(run, plan)).map(|run| run.id.clone()) {
            let text = format!("run {run} is already doing this");
            return Ok(StateChange { reply: Reply::RunStarted { run, existing: true }, touched: Vec::new(), text });
        }
        check_enabled(service)?;
        check_current(service, plan)?;
        self.check_time(name, workflow)?;
        self.check_conflicts(service, workflow, plan)?;
        // The numbers of intents are never reused, not even after a restore or a removal.
        let number = IntentSeq(service.intent.0.saturating_add(1));
        let id = workflow_id(name, number).map_err(|error| invalid(error.to_string()))?;
        let is_replaced =
            |run: &Run| workflow.is_planned_move() && run.plan.workflow.as_ref().is_some_and(Workflow::is_planned_move);
        let mut touched = self.end_workflows(name, &format!("run {id} replaced it"), is_replaced);
        let service = self.services.get_mut(name).ok_or_else(no_service)?;
        service.intent = number;
        service.workflows.insert(id.clone());
        let mut run = Run::new(id.clone(), plan, hash, by, &RunCause::Manual, now);
        log_event(&mut run, now, None, format!("requested by {by}"));
        self.runs.insert(id.clone(), run);
        touched.extend([Entity::Service(name.clone()), Entity::Run(id.clone())]);
        let time = workflow.scheduled_at().map(|at| format!(" at {at}")).unwrap_or_default();
        let text = format!("{} of {name} to {}{time}, plan {}", workflow.name(), plan.to, hash.short());
        Ok(StateChange { reply: Reply::RunStarted { run: id, existing: false }, touched, text })
    }

    fn check_time(&self, service: &ServiceId, workflow: &Workflow) -> Result<(), Refusal> {
        let now = self.now;
        match (workflow, workflow.scheduled_at()) {
            (_, Some(at)) if at <= now => Err(invalid(format!("{at} is in the past: it is {now} now"))),
            (_, Some(at)) if at.since(now) > SCHEDULED_WITHIN => {
                Err(invalid("a switchover can be scheduled at most 30 days ahead"))
            }
            (Workflow::Drill { until, .. }, _) if *until <= now || until.since(now) > DRILL_WITHIN => {
                Err(invalid("a drill must start within the next 24 hours"))
            }
            (Workflow::Drill { .. } | Workflow::Failback { .. }, _) => self
                .active_freeze(service, now)
                .map_or(Ok(()), |freeze| Err(precondition(self.describe_freeze(service, freeze)))),
            (Workflow::Rollout { .. } | Workflow::ScheduledSwitchover { .. }, _) => Ok(()),
        }
    }

    fn check_conflicts(&self, service: &Service, workflow: &Workflow, plan: &Plan) -> Result<(), Refusal> {
        let id = &plan.service;
        let other = match workflow {
            Workflow::Rollout { .. } => {
                service.active_rollout().map(|(rollout, _)| &rollout.run).or(service.current_run.as_ref())
            }
            Workflow::Drill { .. } => {
                let workflows = service.workflows.iter().filter(|run| !service.has_missed(run));
                let fence_run = service.fence_runs.values().map(|fence_run| &fence_run.run);
                workflows.chain(&service.current_run).chain(&service.procedure).chain(fence_run).next()
            }
            Workflow::ScheduledSwitchover { .. } | Workflow::Failback { .. } => {
                self.moving_run(service).map(|run| &run.id)
            }
        };
        if let Some(Run { id: run, plan, .. }) = other.and_then(|run| self.runs.get(run)) {
            return Err(conflict(format!(
                "run {run} of {id} ({}) has not ended: `meshctl run watch {run}`",
                plan.label()
            )));
        }
        if plan.rollback_shares().is_some_and(|before| *before != service.current_shares()) {
            return Err(conflict(format!("the traffic of {id} has shifted since the plan was made: make it again")));
        }
        Ok(())
    }

    /// A rollout is rolled back. A planned move aborts its switchover, or refuses if that can only go forward. A
    /// failback also aborts its own `reprotect`, if that is still possible. So does a paused drill with its switchover.
    /// Any other run in progress continues.
    pub(super) fn abort_workflow(&mut self, id: &RunId, by: &str, reason: &str) -> ApplyResult {
        let child_move =
            self.child_move(id).filter(|child| self.runs.get(child).is_some_and(|it| it.rollback.is_none()));
        let is_reversible =
            child_move.as_ref().and_then(|child| self.runs.get(child)).is_some_and(switchover_rollback::is_allowed);
        let run = self.live_run(id)?;
        if by == BY_MESH && (!run.plan.is_rollout() || run.paused.is_some() || run.rollback.is_some()) {
            return Err(precondition(format!("only a person can abort run {id} now")));
        }
        if run.rollback.is_some() {
            return self.abandon_rollback(id, by, reason);
        }
        if run.plan.is_rollout() || run.started_runs().next().is_none() && !run.plan.is_drill() {
            return self.undo_workflow(id, by, reason);
        }
        let child_move = child_move.filter(|_| !run.plan.is_drill() || (run.paused.is_some() && is_reversible));
        let child = run.children().next().cloned();
        let aborted = match child_move {
            Some(child) => Some(self.abort(&child, by, reason)?),
            None => self.child_reprotect(id).and_then(|child| self.abort(&child, by, reason).ok()),
        };
        let suffix = child.filter(|_| aborted.is_none()).map(|child| format!("; run {child} is not aborted"));
        let mut touched = aborted.map(|change| change.touched).unwrap_or_default();
        let text = format!("aborted by {by}: {reason}{}", suffix.unwrap_or_default());
        touched.extend(self.end_workflow(id, &text));
        Ok(StateChange { reply: Reply::Ok, touched, text })
    }

    /// The `reprotect` that a failback waits for, unless it is older or somebody else has requested it.
    fn child_reprotect(&self, id: &RunId) -> Option<RunId> {
        let run = self.runs.get(id).filter(|run| matches!(run.plan.workflow, Some(Workflow::Failback { .. })))?;
        let child = self.runs.get(run.children().next()?)?;
        let is_own = child.requested_by == run.requested_by && child.started_at >= run.started_at;
        (is_own && child.plan.kind == PlanKind::Reprotect && child.rollback.is_none()).then(|| child.id.clone())
    }

    fn undo_workflow(&mut self, id: &RunId, by: &str, reason: &str) -> ApplyResult {
        let now = self.now;
        let run = self.live_run(id)?;
        let generation = run.plan.generation;
        run.rollback = Some(Rollback { generation, by: by.to_owned(), reason: reason.to_owned(), at: now });
        (run.state, run.paused) = (RunState::RollingBack, None);
        log_event(run, now, None, format!("aborted by {by}: {reason}"));
        prepare_undo(run, now);
        let name = run.plan.service.clone();
        self.summarize(id);
        if let Some(service) = self.services.get_mut(&name)
            && let Some(rollout) = service.rollout.clone().filter(|rollout| rollout.run == *id)
        {
            let (before, reason) = (&rollout.before, excerpt(&rollout.note));
            let text =
                format!("Rollout {} of {name} is being rolled back to {before}. Reason: {reason}.", rollout.name);
            service.notify_traffic_reverted(before, &text, by == BY_MESH, now);
        }
        let mut touched = self.advance_run(id);
        touched.push(Entity::Service(name));
        Ok(StateChange { reply: Reply::Ok, touched, text: format!("run {id} aborted: {reason}") })
    }

    /// A move ends the workflows that do not wait for it: they were planned for the region that it leaves.
    pub(super) fn preempt_workflows(&mut self, by: &RunId, plan: &Plan) -> Vec<Entity> {
        let (now, reason) = (self.now, format!("the {} {by} to {} preempted it", plan.kind, plan.to));
        self.end_workflows(&plan.service, &reason, |run| plan.kind.moves() && !awaits(run, plan, now))
    }

    pub(super) fn end_workflows(
        &mut self,
        service: &ServiceId,
        reason: &str,
        ends: impl Fn(&Run) -> bool,
    ) -> Vec<Entity> {
        self.workflow_ids(service, ends).iter().flat_map(|id| self.end_workflow(id, reason)).collect()
    }

    /// Ends the workflow without an undo. Its pause ends with it: a paused switchover may have fenced the only writer.
    pub(super) fn end_workflow(&mut self, id: &RunId, reason: &str) -> Vec<Entity> {
        let now = self.now;
        let mut touched = self.resume_children(id, BY_MESH);
        let Ok(run) = self.live_run(id) else { return touched };
        let works = run.steps.values_mut().flat_map(|step| std::iter::once(&mut step.forward).chain(&mut step.undo));
        for work in works.filter(|work| work.state == ExecutionState::Open) {
            (work.state, work.ended_at) = (ExecutionState::Skipped { reason: reason.to_owned() }, Some(now));
        }
        (run.state, run.paused) = (RunState::Refused { reason: reason.to_owned() }, None);
        log_event(run, now, None, reason.to_owned());
        touched.extend([Entity::Run(id.clone()), self.end_run(id, None)]);
        touched
    }

    fn workflow_ids(&self, service: &ServiceId, predicate: impl Fn(&Run) -> bool) -> Vec<RunId> {
        let runs = self.services.get(service).into_iter().flat_map(|service| self.workflows(service));
        runs.filter(|run| predicate(run)).map(|run| run.id.clone()).collect()
    }
}

fn is_duplicate(run: &Run, plan: &Plan) -> bool {
    let is_same = match (&run.plan.workflow, &plan.workflow) {
        (Some(Workflow::Drill { kind, .. }), Some(Workflow::Drill { kind: requested, .. })) => kind == requested,
        (running, requested) => running == requested,
    };
    is_same && run.plan.to == plan.to && run.state == RunState::Running
}
