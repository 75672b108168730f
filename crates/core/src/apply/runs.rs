//! Starts runs, and detects that they have ended.

use super::steps::outstanding_calls;
use super::{ApplyResult, ENDED_RUNS_KEPT, StateChange, conflict, invalid, not_found, precondition};
use crate::auth;
use crate::controller::evaluation::RuleRecord;
use crate::model::ids::{Hash32, RegionId, RunId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Direction, Plan, PlanKind, PredictedLoss, StepRole};
use crate::policy::guard::writer::third_writer;
use crate::policy::progress::approvals::{loss_approval_keys, loss_approvals_missing};
use crate::policy::progress::fence::{fences_source, isolates_source, unanswered_fence, was_fence_skipped};
use crate::state::run::{
    Approval, ExecutionState, RequiredAction, Run, RunCause, RunState, TIMELINE_FIRST_KEPT, TIMELINE_MAX,
    TimelineEntry, run_id,
};
use crate::state::{ClusterState, Entity, Refusal, Reply, Service};

/// What the leader measured for a start.
#[derive(Clone, Copy)]
pub(super) struct StartMeasurements<'a> {
    pub loss: &'a PredictedLoss,
    pub safety: &'a [RuleRecord],
}

impl ClusterState {
    pub(super) fn start_run(
        &mut self,
        plan: &Plan,
        plan_hash: Hash32,
        by: &str,
        cause: &RunCause,
        measurements: StartMeasurements<'_>,
        approvals: &[Approval],
    ) -> ApplyResult {
        plan.check().map_err(invalid)?;
        if let Some(workflow) = &plan.workflow {
            if *cause != RunCause::Manual || !approvals.is_empty() {
                return Err(invalid(format!("a {} overrides neither a freeze nor a safety rule", workflow.name())));
            }
            return self.start_workflow(workflow, plan, plan_hash, by);
        }
        let id = &plan.service;
        let service =
            self.services.get(id).ok_or_else(|| not_found(format!("no service {id}: see `meshctl status`")))?;
        let blocking_procedure = service.procedure.as_ref().filter(|_| plan.kind == PlanKind::Procedure);
        if let Some(current) = blocking_procedure.or(service.current_run.as_ref()).and_then(|run| self.runs.get(run)) {
            let identity = |plan: &Plan| (plan.kind, plan.to.clone(), plan.procedure.clone(), plan.shares.clone());
            if current.rollback.is_none() && identity(&current.plan) == identity(plan) {
                let run = current.id.clone();
                let text = format!("run {run} is already doing this");
                return Ok(StateChange { reply: Reply::RunStarted { run, existing: true }, touched: Vec::new(), text });
            }
            let is_rollback = plan.kind == PlanKind::Shift && service.rollback_preempts(current);
            if !service.is_preemptible(current, plan.kind) && !is_rollback {
                return Err(conflict(current.conflict_message()));
            }
        }
        // `service enable` refuses a service without a standby, so the usual advice would lead in a circle.
        if !service.enabled && matches!(plan.kind, PlanKind::Reprotect | PlanKind::Rejoin) {
            return Err(precondition(format!(
                "{id} is not enabled, so the mesh cannot create a standby for it: run `meshctl service enable \
                 {id} --force`, then repeat this command"
            )));
        }
        check_enabled(service)?;
        if plan.kind.moves() && plan.to == service.active {
            return Err(precondition(format!("{id} is active in {} already: nothing to do", plan.to)));
        }
        if let Some((rollout, spec)) = service.active_rollout().filter(|_| plan.kind == PlanKind::Shift)
            && rollout.desired_shares(spec).as_ref() != Some(&plan.shares)
        {
            return Err(conflict(format!(
                "rollout {} of {id} controls its traffic. A rollback ends it: `{}`",
                rollout.name,
                rollout.rollback_command("manual shift")
            )));
        }
        if !service.manifest.regions.contains_key(&plan.to) {
            return Err(invalid(format!("{id} has no region {}", plan.to)));
        }
        check_current(service, plan)?;
        check_loss(plan, measurements.loss)?;
        super::synchronous::check_protection(service, plan)?;
        self.check_no_pending_fence(service, plan)?;
        if let Some(reason) = third_writer(service, &plan.from, &plan.to).filter(|_| plan.kind.moves()) {
            return Err(precondition(reason));
        }
        self.check_target(service, plan)?;
        self.check_start(service, plan, cause)?;
        let overrides = self.check_safety(service, plan, plan_hash, measurements.safety, approvals)?;
        let run = run_id(id, plan.generation).map_err(|error| invalid(error.to_string()))?;
        let preempted = self.preempt_workflows(&run, plan);
        let preempted_run = self.preempt(id, &run, plan);
        let blocks_procedure = plan.kind.moves() && !self.is_awaited(plan);
        let blocked = if blocks_procedure { self.block_procedure(id, &run) } else { None };
        let mut new_run = Run::new(run.clone(), plan, plan_hash, by, cause, self.now);
        new_run.loss = measurements.loss.clone();
        self.insert_run(new_run);
        self.notify_run_started(&run, plan, by, matches!(cause, RunCause::Automatic { .. }));
        self.notify_shift_started(&run, plan, by);
        for rule in overrides {
            self.record_override(&run, &rule);
        }
        let mut text = format!("{} of {id} from {} to {}, plan {}", plan.kind, plan.from, plan.to, plan_hash.short());
        if let RunCause::OverrideFreeze { reason } = cause {
            text.push_str(&format!(", despite the freeze: {reason}"));
        }
        let mut touched = vec![Entity::Service(id.clone()), Entity::Run(run.clone())];
        touched.extend(preempted);
        touched.extend(preempted_run);
        touched.extend(blocked.map(Entity::Run));
        if plan.kind == PlanKind::Procedure {
            touched.extend(self.advance_run(&run));
        }
        Ok(StateChange { reply: Reply::RunStarted { run, existing: false }, touched, text })
    }

    fn record_override(&mut self, id: &RunId, rule: &str) {
        let now = self.now;
        if let Some(run) = self.runs.get_mut(id) {
            run.overrides.insert(rule.to_owned());
            log_event(run, now, None, format!("safety rule {rule} is overridden by two people"));
        }
    }

    fn insert_run(&mut self, mut run: Run) {
        let automatic = matches!(run.cause, RunCause::Automatic { .. });
        if let Some(service) = self.services.get_mut(&run.plan.service) {
            service.generation = run.plan.generation;
            if run.plan.kind == PlanKind::Procedure {
                service.procedure = Some(run.id.clone());
            } else {
                service.current_run = Some(run.id.clone());
            }
            service.update_failback_pending(&run);
            service.clear_protection_for(&run.plan);
            service.record_dns_written(run.plan.kind);
            if !run.plan.kind.moves() {
                service.advance_writer_generation(run.plan.generation);
            }
            if automatic {
                service.last_automatic_at = Some(self.now);
            }
        }
        let by = &run.requested_by;
        let message = match &run.cause {
            RunCause::Manual => format!("requested by {by}"),
            RunCause::OverrideFreeze { reason } => format!("requested by {by} despite the freeze: {reason}"),
            RunCause::Automatic { .. } => "started automatically".to_owned(),
        };
        log_event(&mut run, self.now, None, message);
        self.runs.insert(run.id.clone(), run);
    }

    /// Takes the oldest ended runs of the service of `started` out of the state.
    pub(super) fn retire_runs(&mut self, started: &RunId) -> Vec<Run> {
        let Some(started) = self.runs.get(started) else { return Vec::new() };
        // Workflows are counted apart: daily preflight drills must not displace the last move, which automatic
        // `reprotect` reads.
        let (service, is_workflow) = (started.plan.service.clone(), started.plan.workflow.is_some());
        // Keep the failovers of regions that are still fencing: the lost writes are measured against them.
        let fencing_failovers: Vec<RunId> = self
            .services
            .get(&service)
            .map(|service| {
                service.fence_runs.values().filter_map(|fence_run| super::parent_failover(&fence_run.run)).collect()
            })
            .unwrap_or_default();
        let is_retirable =
            |run: &&Run| run.plan.service == service && run.state.is_terminal() && !fencing_failovers.contains(&run.id);
        let mut ended: Vec<_> = self
            .runs
            .values()
            .filter(is_retirable)
            .filter(|run| run.plan.workflow.is_some() == is_workflow)
            .map(|run| (run.ended_at, run.plan.generation, run.id.clone()))
            .collect();
        ended.sort();
        let excess = ended.len().saturating_sub(ENDED_RUNS_KEPT);
        ended.into_iter().take(excess).filter_map(|(_, _, id)| self.runs.remove(&id)).collect()
    }

    /// Advances the run to the state that its steps imply, and updates the service if the run has ended.
    pub(super) fn advance_run(&mut self, id: &RunId) -> Vec<Entity> {
        let now = self.now;
        let mut touched = vec![Entity::Run(id.clone())];
        self.record_fenced(id);
        let Some(run) = self.runs.get_mut(id) else { return touched };
        // A drill is a test: a failure is its result, and nobody has to decide about it.
        if let Some((_, reason)) = run.failed_step().filter(|_| run.plan.is_drill()) {
            let reason = reason.to_owned();
            return self.end_workflow(id, &reason);
        }
        // The leader tries again. A blocked run would keep it from releasing the commits.
        if let Some((_, reason)) =
            run.failed_step().filter(|_| run.plan.kind == PlanKind::Replication && run.state == RunState::Running)
        {
            run.state = RunState::Refused { reason: reason.to_owned() };
            touched.push(self.end_run(id, None));
            return touched;
        }
        let service = self.services.get(&run.plan.service);
        let unproven = run.plan.workflow.is_none() && service.and_then(Service::revoking_region).is_some();
        super::procedures::update_repeats(run, now);
        let unfenced =
            service.is_some_and(|service| service.unfenced_regions().any(|(_, fence_run)| fence_run.run == *id));
        crate::policy::progress::measured_loss::measure(run, service, now);
        let ended = match run.state {
            RunState::Running if unfenced && crate::policy::progress::fence::needs_lease_expiry_proof(&run.plan) => {
                false
            }
            RunState::Running => {
                let ended = advance_forward(run, unproven, now);
                super::promotion_approval::block_for_approval(run, service, now);
                super::procedures::request_approval(run, now);
                ended
            }
            // The old region gets its authority back with the proof that the other has none.
            RunState::RollingBack => !unproven && advance_undo(run, now),
            RunState::Blocked { .. } | RunState::Done | RunState::Compensated | RunState::Refused { .. } => false,
        };
        if ended {
            let active = (run.plan.kind.moves() && run.state == RunState::Done).then(|| run.plan.to.clone());
            let is_active = active.as_ref().is_some_and(|to| is_active_in(service, to));
            self.record_refenced(id);
            touched.push(self.end_run(id, active));
            if !is_active {
                self.notify_run_ended(id);
            }
            self.notify_shift_or_migration_ended(id);
        } else if run.has_moved() && !is_active_in(service, &run.plan.to) {
            touched.push(self.complete_move(id));
        }
        self.request_discard_approval(id);
        if self.runs.get(id).is_some_and(|run| run.plan.kind == PlanKind::Fence) {
            touched.extend(self.runs.get(id).map(|run| Entity::Service(run.plan.service.clone())));
        }
        touched.extend(self.record_lost_writes(id));
        touched
    }

    /// The service serves from its new region. The run continues while it watches clients.
    fn complete_move(&mut self, id: &RunId) -> Entity {
        let now = self.now;
        let Some(run) = self.runs.get_mut(id) else { return Entity::Run(id.clone()) };
        let (service_id, to) = (run.plan.service.clone(), run.plan.to.clone());
        log_event(run, now, None, format!("{service_id} serves from {to}; some clients still use the old region"));
        self.activate_target(id);
        self.notify_run_ended(id);
        Entity::Service(service_id)
    }

    /// Ends a run that has moved the service, although some clients still use the old region.
    pub(super) fn stop_draining(&mut self, id: &RunId, reason: &str) -> Vec<Entity> {
        let now = self.now;
        let Some(run) = self.runs.get_mut(id).filter(|run| run.has_moved()) else { return Vec::new() };
        for work in run.steps.values_mut().map(|step| &mut step.forward).filter(|work| !work.state.is_settled()) {
            let last_status =
                work.stall.as_ref().map(|stall| format!("; last seen: {}", stall.reason)).unwrap_or_default();
            work.state = ExecutionState::Skipped { reason: format!("{reason}{last_status}") };
            work.ended_at = Some(now);
        }
        run.state = RunState::Done;
        log_event(run, now, None, format!("done: {reason}"));
        vec![Entity::Run(id.clone()), self.end_run(id, None)]
    }

    /// The run gives up its claim on the service, and the service is active in `active`, if that is given.
    pub(super) fn end_run(&mut self, id: &RunId, active: Option<RegionId>) -> Entity {
        let now = self.now;
        let Some(run) = self.runs.get_mut(id) else { return Entity::Run(id.clone()) };
        run.ended_at = Some(now);
        let shifted = run.plan.kind == PlanKind::Shift && run.state == RunState::Done;
        let shares = shifted.then(|| run.plan.shares.clone());
        let mut open = outstanding_calls(run, Direction::Forward, now);
        open.extend(outstanding_calls(run, Direction::Undo, now));
        let service_id = run.plan.service.clone();
        self.track_open_calls(&service_id, open);
        if active.is_some() {
            self.activate_target(id);
        }
        if let Some(service) = self.services.get_mut(&service_id) {
            service.current_run.take_if(|current| current == id);
            service.procedure.take_if(|current| current == id);
            service.workflows.remove(id);
            service.fence_runs.retain(|_, fence_run| fence_run.run != *id);
            if let Some(shares) = shares {
                service.set_shares(shares);
            }
            if let Some(run) = self.runs.get(id) {
                service.update_failback_pending(run);
                service.recheck_readiness_after(run);
                service.record_protection(run, now);
                service.record_pools_after(run, now);
                service.resolve_incomplete_rollback_after(run, now);
            }
        }
        if self.runs.get(id).is_some_and(|run| run.state == RunState::Compensated) {
            self.alert_on_pending_undo(id);
        }
        self.summarize(id);
        Entity::Service(service_id)
    }

    pub(super) fn live_run(&mut self, id: &RunId) -> Result<&mut Run, Refusal> {
        let run = self.runs.get_mut(id).ok_or_else(|| not_found(format!("no run {id}: see `meshctl run list`")))?;
        if run.state.is_terminal() {
            return Err(precondition(format!("run {id} has ended: {}", run.state.name())));
        }
        Ok(run)
    }
}

pub(super) fn check_enabled(service: &Service) -> Result<(), Refusal> {
    let id = &service.manifest.service;
    if !service.enabled {
        return Err(precondition(format!(
            "{id} is not enabled, so the mesh only observes it: check `meshctl doctor {id}`, then run `meshctl \
             service enable {id}`"
        )));
    }
    Ok(())
}

pub(super) fn check_current(service: &Service, plan: &Plan) -> Result<(), Refusal> {
    let id = &plan.service;
    if plan.manifest_version != service.version
        || plan.generation != service.generation.next()
        || plan.from != service.active
    {
        return Err(conflict(format!(
            "the plan is out of date: it was made for version {} and generation {} of {id}, and now it would be \
             version {} and generation {}. Make the plan again",
            plan.manifest_version,
            plan.generation,
            service.version,
            service.generation.next()
        )));
    }
    Ok(())
}

/// People decide based on the loss in the plan, so that loss must not be smaller than the leader expects.
fn check_loss(plan: &Plan, expected: &PredictedLoss) -> Result<(), Refusal> {
    if !expected.exceeds_tolerance(&plan.loss) {
        return Ok(());
    }
    Err(conflict(format!(
        "the loss in the plan is too small: {}. Expected now: {}. Make the plan again, and check its loss",
        plan.loss.describe(),
        expected.describe()
    )))
}

fn is_active_in(service: Option<&Service>, region: &RegionId) -> bool {
    service.is_some_and(|service| service.active == *region)
}

/// Skips failed notifications and client steps. The service has moved, so they need no decision from a person.
fn skip_failed_optional_steps(run: &mut Run, now: Timestamp) {
    let optional =
        run.plan.steps.iter().filter(|step| step.action.role() == StepRole::Notify || run.plan.is_post_move(step));
    for (id, role) in optional.map(|step| (step.id.clone(), step.action.role())).collect::<Vec<(StepId, StepRole)>>() {
        let Some(work) = run.steps.get_mut(&id).map(|step| &mut step.forward) else { continue };
        if let ExecutionState::Failed { reason } = &work.state {
            let reason = if role == StepRole::Drain {
                format!("no longer waited for ({reason})")
            } else if role == StepRole::Reconfigure {
                format!("the pool may be paused, or lead to another server: {reason}")
            } else if role == StepRole::Notify {
                format!("nobody may have been notified: {reason}")
            } else {
                format!("clients may still be connected to {}: {reason}", run.plan.from)
            };
            work.state = ExecutionState::Skipped { reason: reason.clone() };
            log_event(run, now, Some(id), reason);
        }
    }
}

fn advance_forward(run: &mut Run, unproven: bool, now: Timestamp) -> bool {
    skip_failed_optional_steps(run, now);
    let failed = run.failed_step().map(|(step, reason)| (step.clone(), reason.to_owned()));
    if let Some((step, reason)) = failed {
        block(run, &step, &reason, unproven, now);
        return false;
    }
    // A step skipped by approval may still have an open intent. If the run ended now, its call could arrive at any
    // time.
    let all_done = run.steps.values().all(|step| {
        matches!(step.forward.state, ExecutionState::Done | ExecutionState::Skipped { .. })
            && step.forward.open_intent().is_none()
    });
    if all_done {
        run.state = RunState::Done;
        log_event(run, now, None, "done".to_owned());
    }
    all_done
}

fn advance_undo(run: &mut Run, now: Timestamp) -> bool {
    let failed = run.plan.steps.iter().find_map(|step| match &run.steps.get(&step.id)?.undo.as_ref()?.state {
        ExecutionState::Failed { reason } => Some((step.id.clone(), reason.clone())),
        ExecutionState::Waiting
        | ExecutionState::Open
        | ExecutionState::Backoff { .. }
        | ExecutionState::Done
        | ExecutionState::Skipped { .. } => None,
    });
    if let Some((step, reason)) = failed {
        run.state = RunState::Blocked { reason: reason.clone(), need: RequiredAction::Decision { step: step.clone() } };
        log_event(run, now, Some(step), format!("blocked: {reason}"));
        return false;
    }
    let all_undone = run.steps.values().all(|step| {
        step.forward.open_intent().is_none()
            && step
                .undo
                .as_ref()
                .is_none_or(|undo| matches!(undo.state, ExecutionState::Done | ExecutionState::Skipped { .. }))
    });
    if all_undone {
        run.state = RunState::Compensated;
        log_event(run, now, None, "rolled back: every reversible step was undone".to_owned());
    }
    all_undone
}

/// Blocks a running run on a failed step, unless two people have already approved continuing without it.
pub(super) fn block(run: &mut Run, step: &StepId, reason: &str, unproven: bool, now: Timestamp) {
    let approval_expired = was_fence_skipped(run) && loss_approvals_missing(run, now) > 0;
    let is_grant =
        |step: &crate::plan::Step| (unproven || approval_expired) && step.action == crate::plan::Action::Grant;
    // Nobody is asked to accept a loss for a switchover: its old region continues to serve.
    let can_lose = run.plan.kind != PlanKind::Switchover;
    let needs_loss_approval =
        can_lose && run.plan.step(step).is_some_and(|step| fences_source(&run.plan, step) || is_grant(step));
    if needs_loss_approval && loss_approval_keys(run, now).len() >= auth::APPROVALS_NEEDED {
        skip_fence_by_approval(run, now);
        return;
    }
    let need = if needs_loss_approval {
        RequiredAction::LossApproval { region: run.plan.from.clone() }
    } else {
        RequiredAction::Decision { step: step.clone() }
    };
    run.state = RunState::Blocked { reason: reason.to_owned(), need };
    log_event(run, now, Some(step.clone()), format!("blocked: {reason}"));
}

/// Continues without the proof if two people have accepted that, and the run waits for it: it is blocked on their
/// approval, or its fence gets no answer. A fence that works is never skipped.
pub(super) fn continue_if_loss_approved(run: &mut Run, now: Timestamp) {
    let is_waiting = match &run.state {
        RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. } => true,
        RunState::Running => unanswered_fence(run).is_some(),
        RunState::Blocked { .. }
        | RunState::RollingBack
        | RunState::Done
        | RunState::Compensated
        | RunState::Refused { .. } => false,
    };
    if is_waiting && loss_approvals_missing(run, now) == 0 {
        skip_fence_by_approval(run, now);
    }
}

/// Two people accept what the fence could not prove: its unfinished steps are skipped and the run continues.
fn skip_fence_by_approval(run: &mut Run, now: Timestamp) {
    let keys: Vec<String> = loss_approval_keys(run, now).iter().map(ToString::to_string).collect();
    let reason = format!("skipped with the data-loss approval of {}", keys.join(" and "));
    let fence_steps: Vec<StepId> =
        run.plan.steps.iter().filter(|step| isolates_source(&run.plan, step)).map(|step| step.id.clone()).collect();
    for id in fence_steps {
        let Some(work) = run.steps.get_mut(&id).map(|step| &mut step.forward) else { continue };
        if work.state != ExecutionState::Done {
            work.state = ExecutionState::Skipped { reason: reason.clone() };
            work.ended_at = Some(now);
        }
    }
    super::leases::retry_grant(run);
    run.state = RunState::Running;
    log_event(run, now, None, reason);
}

pub(super) fn log_event(run: &mut Run, at: Timestamp, step: Option<StepId>, text: String) {
    run.timeline.push(TimelineEntry { at, step, text });
    if run.timeline.len() <= TIMELINE_MAX {
        return;
    }
    // One line replaces the events between the first and the newest ones. The first time, it replaces two.
    let removed = run.timeline.remove(TIMELINE_FIRST_KEPT + 1);
    run.events_omitted = run.events_omitted.max(1).saturating_add(1);
    if let Some(gap) = run.timeline.get_mut(TIMELINE_FIRST_KEPT) {
        (gap.step, gap.text) = (None, format!("{} events up to {} are left out here", run.events_omitted, removed.at));
    }
}
