//! Operator commands for a run: pause, resume, abort, retry, approve.

use std::time::Duration;

use super::runs::{continue_if_loss_approved, log_event};
use super::steps::{CALL_LIFETIME, outstanding_calls};
use super::{ApplyResult, StateChange, not_found, precondition, refuse};
use crate::auth;
use crate::controller::engine::first_change;
use crate::model::ids::{RegionId, RunId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, PlanKind, Step, TargetSystem};
use crate::policy::progress::approvals::{ApprovalScope, approval_scope};
use crate::policy::progress::fence::unfences_target_hook;
use crate::policy::progress::{
    can_be_skipped, current_stall, has_essential_steps_left, point_of_no_return, predecessors_settled,
    was_observed_promoted,
};
use crate::policy::{guard, migration};
use crate::state::run::{
    Approval, BY_MESH, ExecutionState, Intent, Outcome as StepOutcome, OutcomeResult, Pause, RequiredAction, Rollback,
    Run, RunState, StepExecution,
};
use crate::state::{Authority, AuthorityState, ClusterState, Entity, Refusal, RefusalCode, Reply};

/// Attempts of a step that a retry keeps: enough to see what happened last.
const INTENTS_KEPT: usize = 8;

impl ClusterState {
    pub(super) fn pause(&mut self, id: &RunId, by: &str) -> ApplyResult {
        let now = self.now;
        let run = self.live_run(id)?;
        check_stoppable(run)?;
        if run.paused.is_none() {
            run.paused = Some(Pause { by: by.to_owned(), at: now });
            log_event(run, now, None, format!("paused by {by}"));
        }
        let children = self.apply_to_children(id, |_| true, |cluster, child| cluster.pause(child, by));
        Ok(changed(id, children, format!("run {id} paused")))
    }

    pub(super) fn resume(&mut self, id: &RunId, by: &str) -> ApplyResult {
        let now = self.now;
        let run = self.live_run(id)?;
        let pause = run.paused.take();
        if pause.is_none() {
            return Err(precondition(format!("run {id} is not paused")));
        }
        restart_timeouts(run, now);
        log_event(run, now, None, format!("resumed by {by}"));
        let children =
            self.apply_to_children(id, |child| child.paused == pause, |cluster, child| cluster.resume(child, by));
        Ok(changed(id, children, format!("run {id} resumed")))
    }

    /// Resumes the runs that were paused together with this procedure.
    pub(super) fn resume_children(&mut self, id: &RunId, by: &str) -> Vec<Entity> {
        let pause = self.runs.get(id).and_then(|run| run.paused.clone());
        self.apply_to_children(id, |child| child.paused == pause, |cluster, child| cluster.resume(child, by))
    }

    /// Forwards a command for a procedure to its child runs. Returns the changes of those that accept it.
    fn apply_to_children(
        &mut self,
        id: &RunId,
        applies: impl Fn(&Run) -> bool,
        operation: impl Fn(&mut Self, &RunId) -> ApplyResult,
    ) -> Vec<Entity> {
        let children = self.runs.get(id).into_iter().flat_map(Run::children);
        let children: Vec<RunId> =
            children.filter(|child| self.runs.get(*child).is_some_and(&applies)).cloned().collect();
        children.iter().filter_map(|child| operation(self, child).ok()).flat_map(|change| change.touched).collect()
    }

    /// Undoes the reversible steps, at a new generation. After a promotion, the run cannot be undone.
    pub(super) fn abort(&mut self, id: &RunId, by: &str, reason: &str) -> ApplyResult {
        let now = self.now;
        if self.runs.get(id).is_some_and(|run| run.plan.workflow.is_some()) {
            return self.abort_workflow(id, by, reason);
        }
        self.check_not_moving(id)?;
        let child_move = self.child_move(id);
        let inherited_undo = self.inherited_undo_steps(id);
        let is_before_first_change = |(service, run)| first_change::is_pending(service, run) && run.id == *id;
        let may_roll_back = |run: &Run| crate::controller::engine::switchover_rollback::is_allowed(run);
        if by == BY_MESH
            && !self.live_runs().any(is_before_first_change)
            && !self.runs.get(id).is_some_and(may_roll_back)
        {
            return Err(precondition(format!("run {id} has begun to change something")));
        }
        let one_way = self.runs.get(id).and_then(|run| point_of_no_return(self.services.get(&run.plan.service)?, run));
        let unexpected_region = self.unexpected_active_region(id);
        let run = self.live_run(id)?;
        if run.has_moved() {
            let text = format!("{by} stopped waiting for clients to drain: {reason}");
            let touched = self.stop_draining(id, &text);
            return Ok(StateChange { reply: Reply::Ok, touched, text });
        }
        if run.rollback.is_some() {
            return self.abandon_rollback(id, by, reason);
        }
        check_stoppable(run)?;
        if let Some(step) = one_way {
            return self.abandon(id, by, reason, &step);
        }
        if let Some(active) = unexpected_region {
            return self.end_without_rollback(id, by, reason, &active);
        }
        let open_calls = outstanding_calls(run, Direction::Forward, now);
        let has_unfenced_target = run.plan.steps.iter().any(|step| {
            let work = run.work(&step.id, Direction::Forward);
            step.action.enables_writes() && work.is_some_and(|work| may_have_had_effect(step, work))
        });
        let (service_id, from, to, kind) =
            (run.plan.service.clone(), run.plan.from.clone(), run.plan.to.clone(), run.plan.kind);
        let service =
            self.services.get_mut(&service_id).ok_or_else(|| not_found(format!("no service {service_id}")))?;
        // A run that continues alongside a procedure keeps its generation.
        if kind != PlanKind::Procedure || service.current_run.is_none() {
            service.generation = service.generation.next();
        }
        let generation = service.generation;
        if by == BY_MESH && kind == PlanKind::Failover {
            // It changed nothing, so no cooldown begins.
            service.last_automatic_at = None;
        }
        if kind.moves() && has_unfenced_target && service.manifest.copies_data() {
            service.record_unfenced_writes(&to, None);
        }
        let leased = service.manifest.fence.is_leased();
        if !kind.moves() && (kind != PlanKind::Procedure || service.current_run.is_none()) {
            service.advance_writer_generation(generation);
        }
        if kind.moves() && service.authority.contains_key(&from) {
            let granted = service.authority.get_mut(&to).filter(|to| to.state == AuthorityState::Granted);
            match granted {
                // Its agents may hold leases: the old region gets its authority back once they are proven to have ended.
                Some(authority) if leased => authority.state = AuthorityState::Revoking { next_generation: generation },
                // This run has not promoted the target; the guard reads that nobody else has before it unfences
                // anything. The old region gets its authority back at the new generation. A state of `to` that an
                // earlier run left is not changed.
                granted => {
                    if let Some(authority) = granted {
                        authority.state = AuthorityState::Fenced { run: id.clone() };
                    }
                    service.authority.insert(from.clone(), Authority { generation, state: AuthorityState::Granted });
                }
            }
        }
        self.track_open_calls(&service_id, open_calls);
        let is_dead_man = self.services.get(&service_id).is_some_and(|it| it.manifest.fence.is_self_fencing());
        let mut unfenced = Vec::new();
        let regained = |service: &crate::state::Service| {
            service.authority.get(&from).is_some_and(|authority| authority.state == AuthorityState::Granted)
        };
        if kind.moves() && self.services.get(&service_id).is_some_and(regained) {
            unfenced = self.roll_back_deferred_fence(id, generation);
        }
        // The undo waits for the runs that were paused with this one.
        let resumed = self.resume_children(id, by);
        let run = self.live_run(id)?;
        run.rollback = Some(Rollback { generation, by: by.to_owned(), reason: reason.to_owned(), at: now });
        run.state = RunState::RollingBack;
        run.paused = None;
        log_event(run, now, None, format!("aborted by {by}: {reason}"));
        prepare_undo(run, now);
        if !is_dead_man {
            fence_target_hooks(run);
        }
        for step in &inherited_undo {
            if let Some(work) = run.steps.get_mut(step) {
                work.undo.get_or_insert_default();
            }
        }
        // First abort the move that this procedure started. If the move can only go forward, it is awaited and then
        // reversed.
        let stopped = child_move.and_then(|other| self.abort(&other, by, reason).ok());
        let mut touched = self.advance_run(id);
        touched.extend(stopped.into_iter().flat_map(|change| change.touched));
        touched.extend(unfenced);
        touched.extend(resumed);
        touched.push(Entity::Service(service_id));
        let text = format!("run {id} aborted, rolling back at generation {generation}: {reason}");
        Ok(StateChange { reply: Reply::Ok, touched, text })
    }

    /// After the promotion and the move of traffic, only checks and notifications are left to give up.
    fn abandon(&mut self, id: &RunId, by: &str, reason: &str, one_way: &str) -> ApplyResult {
        let now = self.now;
        let run = self.live_run(id)?;
        if has_essential_steps_left(run) {
            let next = match run.state {
                RunState::Blocked { .. } => format!("fix the cause, then run `meshctl run retry {id}`"),
                _ if run.paused.is_some() => format!("`meshctl run resume {id}` continues it"),
                RunState::Running
                | RunState::RollingBack
                | RunState::Done
                | RunState::Compensated
                | RunState::Refused { .. } => format!("`meshctl run watch {id}` follows it"),
            };
            return Err(precondition(format!(
                "step {one_way} of {id} cannot be undone, so the run can only go forward: {next}"
            )));
        }
        if let Some((step, ..)) = run.open_intents().find(|(step, ..)| step.action.mutates()) {
            return Err(precondition(format!("step {} of {id} is running: abort again when it has ended", step.id)));
        }
        for work in run.steps.values_mut().map(|step| &mut step.forward).filter(|work| work.open_intent().is_some()) {
            cancel_check(work, now);
            work.state = ExecutionState::Skipped { reason: "aborted".to_owned() };
        }
        let remaining: Vec<String> = run
            .plan
            .steps
            .iter()
            .filter(|step| run.steps.get(&step.id).is_some_and(|work| work.forward.state != ExecutionState::Done))
            .map(|step| step.id.to_string())
            .collect();
        let reason = format!("aborted by {by} after {one_way}: {reason}; not done: {}", remaining.join(", "));
        let to = run.plan.kind.moves().then(|| run.plan.to.clone());
        self.end_refused(id, to, reason)
    }

    /// The region to which another run has moved the service of this migration, before its cutover.
    fn unexpected_active_region(&self, id: &RunId) -> Option<RegionId> {
        let run = self.runs.get(id)?;
        let service = self.services.get(&run.plan.service)?;
        migration::was_moved_externally(run, &service.active).then(|| service.active.clone())
    }

    /// Ends a migration without its undo, which would remove a region that may serve now.
    fn end_without_rollback(&mut self, id: &RunId, by: &str, reason: &str, active: &RegionId) -> ApplyResult {
        let run = self.live_run(id)?;
        if let Some((step, ..)) = run.open_intents().next() {
            return Err(precondition(format!("step {} of {id} is running: abort again when it has ended", step.id)));
        }
        let reason =
            format!("ended by {by} without a rollback, because {active} serves {} now: {reason}", run.plan.service);
        self.end_refused(id, None, reason)
    }

    /// Lets a person abandon a rollback that cannot succeed (for example, its resource is gone), so that it does not
    /// block the service forever. The old region regained its authority with the abort.
    pub(super) fn abandon_rollback(&mut self, id: &RunId, by: &str, reason: &str) -> ApplyResult {
        let run = self.live_run(id)?;
        if !matches!(run.state, RunState::Blocked { .. }) || run.open_intents().next().is_some() {
            return Err(precondition(format!("run {id} is already rolling back")));
        }
        let service = run.plan.service.clone();
        if let Some(region) = self.services.get(&service).and_then(crate::state::Service::revoking_region) {
            return Err(precondition(format!("{region} is not proven fenced yet, and until then no region may write")));
        }
        let run = self.live_run(id)?;
        if let Some(check) = unanswered_recheck(run) {
            return Err(precondition(format!(
                "{} would stay fenced, and nobody could write. When {} answers, run `meshctl run retry {id}`. If you \
                 know that it accepts no writes, two people run `meshctl run approve {id} --skip {}`",
                run.plan.from, check.region, check.id
            )));
        }
        let remaining: Vec<String> = run
            .plan
            .steps
            .iter()
            .filter(|step| {
                let undo = run.work(&step.id, Direction::Undo);
                undo.is_some_and(|undo| !matches!(undo.state, ExecutionState::Done | ExecutionState::Skipped { .. }))
            })
            .map(|step| step.id.to_string())
            .collect();
        let reason = format!("{by} abandoned the rollback: {reason}; not undone: {}", remaining.join(", "));
        self.alert_on_pending_undo(id);
        self.end_refused(id, None, reason)
    }

    fn end_refused(&mut self, id: &RunId, active: Option<RegionId>, reason: String) -> ApplyResult {
        let now = self.now;
        let run = self.live_run(id)?;
        run.state = RunState::Refused { reason: reason.clone() };
        log_event(run, now, None, reason.clone());
        let touched = vec![Entity::Run(id.clone()), self.end_run(id, active)];
        Ok(StateChange { reply: Reply::Ok, touched, text: reason })
    }

    pub(super) fn retry(&mut self, id: &RunId, by: &str) -> ApplyResult {
        let now = self.now;
        self.check_not_moving(id)?;
        if self.runs.get(id).is_some_and(migration::has_cut_over) {
            self.check_in_target(id)?;
        }
        self.live_run(id)?;
        let mut touched = self.apply_to_children(id, |_| by != BY_MESH, |cluster, child| cluster.retry(child, by));
        let run = self.live_run(id)?;
        if !matches!(run.state, RunState::Blocked { .. }) {
            if !touched.is_empty() {
                return Ok(changed(id, touched, format!("the run that {id} waits for is retried")));
            }
            return Err(precondition(format!(
                "run {id} is {}, not blocked: there is nothing to retry",
                run.state.name()
            )));
        }
        let is_rolling_back = run.rollback.is_some();
        let components: Vec<StepId> = run
            .plan
            .steps
            .iter()
            .filter(|step| step.action.system() == TargetSystem::Program)
            .map(|step| step.id.clone())
            .collect();
        for (id, step) in &mut run.steps {
            let work = if is_rolling_back { step.undo.as_mut() } else { Some(&mut step.forward) };
            let Some(work) = work else { continue };
            if matches!(work.state, ExecutionState::Failed { .. }) {
                if by != BY_MESH
                    && (components.contains(id) || run.plan.workflow.is_some())
                    && !has_unreported_unknown_outcome(work)
                {
                    work.retried_at = Some(now);
                }
                work.state = ExecutionState::Waiting;
                work.ended_at = None;
                prune_intents(work, now);
            }
        }
        run.state = if is_rolling_back { RunState::RollingBack } else { RunState::Running };
        restart_timeouts(run, now);
        log_event(run, now, None, format!("retried by {by}"));
        touched.extend(self.advance_run(id));
        Ok(StateChange { reply: Reply::Ok, touched, text: format!("run {id} retried") })
    }

    /// After its cutover, a migration continues only while the service is in the new region.
    fn check_in_target(&self, id: &RunId) -> Result<(), Refusal> {
        let run = self.runs.get(id).filter(|run| !run.state.is_terminal());
        let decision = run.and_then(|run| Some(guard::check_finish(self.services.get(&run.plan.service)?, run)));
        decision.as_ref().and_then(guard::GuardDecision::reason).map_or(Ok(()), |reason| Err(precondition(reason)))
    }

    pub(super) fn approve(&mut self, id: &RunId, approval: &Approval, by: &str) -> ApplyResult {
        let now = self.now;
        let run = self.runs.get(id).ok_or_else(|| not_found(format!("no run {id}")))?;
        let Some(summary) = approval_scope(run, &approval.subject) else {
            return Err(super::invalid(format!(
                "the approval is for {:?}, not for this run and plan",
                approval.subject
            )));
        };
        if run.plan.kind == PlanKind::Switchover
            && matches!(summary, ApprovalScope::Loss { .. } | ApprovalScope::Proceed { .. })
        {
            return Err(precondition(format!(
                "{id} is a switchover, which never accepts a loss: if it cannot finish, {} continues to serve. \
                 `meshctl failover` moves a service without its old region",
                run.plan.from
            )));
        }
        let bound = match &summary {
            ApprovalScope::Loss { bound } => Some(*bound),
            ApprovalScope::Proceed { bound } => Some(Some(*bound)),
            ApprovalScope::Skip { .. } | ApprovalScope::Step { .. } | ApprovalScope::Discard => None,
        };
        if bound.is_some_and(|bound| !run.covers(bound)) {
            return Err(precondition(format!(
                "the expected loss is now larger than the approval accepts: {}. Check it, then approve again",
                run.loss.describe()
            )));
        }
        let skipped = match &summary {
            ApprovalScope::Skip { step } => Some(step.clone()),
            ApprovalScope::Loss { .. }
            | ApprovalScope::Proceed { .. }
            | ApprovalScope::Step { .. }
            | ApprovalScope::Discard => None,
        };
        if let Some(step) = skipped.as_ref().filter(|step| !can_be_skipped(run, step)) {
            return Err(precondition(format!(
                "{id} cannot skip {step}: the step keeps a second region from writing, moves the service or its \
                 data, creates the standby, or is an approval; or the run is rolling back"
            )));
        }
        let owner = self.check_approval(approval)?;
        if let ApprovalScope::Step { step } = &summary {
            super::procedures::check_approver(run, step, &owner)?;
            if run.plan.is_migration() && step.as_str() == migration::FINISH {
                self.check_in_target(id)?;
            }
        }
        let keys = self.keys.clone();
        let run = self.live_run(id)?;
        let has_same_scope = |run: &Run, old: &Approval| {
            approval_scope(run, &old.subject).is_some_and(|old| old.has_same_scope(&summary))
        };
        let replaced = |run: &Run, old: &Approval| {
            has_same_scope(run, old) && keys.get(&old.key).is_none_or(|key| key.owner == owner)
        };
        let kept: Vec<Approval> = run
            .approvals
            .iter()
            .filter(|old| old.expires_at > now && keys.contains_key(&old.key) && !replaced(run, old))
            .cloned()
            .collect();
        run.approvals = kept;
        run.approvals.push(Approval { at: now, ..approval.clone() });
        log_event(run, now, None, format!("approved by {owner} with key {}", approval.key));
        continue_if_loss_approved(run, now);
        if let Some(step) = &skipped {
            skip_step(run, step, now);
        }
        if let ApprovalScope::Step { step } = &summary {
            super::procedures::record_approval(run, step, &owner, now);
        }
        let service = run.plan.service.clone();
        if let Some(run) = self.runs.get_mut(id) {
            super::promotion_approval::resume_if_approved(run, self.services.get(&service), now);
        }
        let mut touched = self.discard_if_approved(id);
        touched.extend(self.advance_run(id));
        let summary = match summary {
            ApprovalScope::Discard => "loss of uncopied writes accepted".to_owned(),
            ApprovalScope::Loss { .. } => "loss accepted".to_owned(),
            ApprovalScope::Proceed { .. } => "continuation accepted".to_owned(),
            ApprovalScope::Skip { step } => format!("continuation without {step} accepted"),
            ApprovalScope::Step { step } => format!("{step} approved"),
        };
        Ok(StateChange { reply: Reply::Ok, touched, text: format!("run {id}: {summary} by {owner} ({by})") })
    }

    /// Checks that an approval is still valid, and returns the owner of its key.
    pub(super) fn check_approval(&self, approval: &Approval) -> Result<String, crate::state::Refusal> {
        let key = self.keys.get(&approval.key).ok_or_else(|| {
            refuse(
                RefusalCode::NeedsApproval,
                format!("key {} is not enrolled: `meshctl admin key list`", approval.key),
            )
        })?;
        if approval.expires_at <= self.now {
            return Err(refuse(RefusalCode::NeedsApproval, format!("the approval by {} has expired", approval.key)));
        }
        if self.spent.refuses(approval) {
            let used = format!("the approval by {} was used before, and works only once: sign again", approval.key);
            return Err(refuse(RefusalCode::NeedsApproval, used));
        }
        Ok(key.owner.clone())
    }
}

/// The read of the target that an aborted run is blocked on, unless it has shown that the target accepts writes.
fn unanswered_recheck(run: &Run) -> Option<&Step> {
    let RunState::Blocked { need: RequiredAction::Decision { step }, .. } = &run.state else { return None };
    let check = run.plan.step(step).filter(|step| step.is_recheck(Direction::Undo))?;
    (!was_observed_promoted(run, step, Direction::Undo)).then_some(check)
}

/// Whether the last attempt was lost and no agent has since reported that the command may have run. A person who
/// retries now is unaware of that, so the outcome stays unknown: the next attempt resolves it or blocks the run.
fn has_unreported_unknown_outcome(work: &StepExecution) -> bool {
    let last = work.intents.last().and_then(|intent| intent.outcome.as_ref());
    last.is_some_and(|outcome| outcome.result == OutcomeResult::Unknown && outcome.calls == 0)
}

/// Skips a failed step once two people have approved that, so that the run that it blocked continues.
fn skip_step(run: &mut Run, id: &StepId, now: Timestamp) {
    let retries_forever = run.retries_forever(Direction::Forward) && run.state == RunState::Running;
    let is_waiting = retries_forever || current_stall(run, id).is_some();
    let blocked = is_waiting
        || matches!(&run.state, RunState::Blocked { need: RequiredAction::Decision { step }, .. } if step == id);
    let subject = auth::skip_subject(&run.id, id, &run.plan_hash);
    let keys: Vec<&str> = run
        .approvals
        .iter()
        .filter(|approval| approval.subject == subject && approval.expires_at > now)
        .map(|approval| approval.key.as_str())
        .collect();
    if !blocked || keys.len() < auth::APPROVALS_NEEDED {
        return;
    }
    let reason = format!("skipped with the approval of {}", keys.join(" and "));
    let direction = run.direction();
    let Ok(work) = super::steps::work_mut(run, id, direction) else { return };
    // A step that is still running is cancelled when all other steps are done.
    if work.open_intent().is_some() && !is_waiting {
        return;
    }
    work.state = ExecutionState::Skipped { reason: reason.clone() };
    work.ended_at = Some(now);
    run.state = if direction == Direction::Undo { RunState::RollingBack } else { RunState::Running };
    log_event(run, now, Some(id.clone()), reason);
    restart_timeouts(run, now);
}

/// Restarts the timeout of every ready step, so that the time that people took does not count against it.
pub(super) fn restart_timeouts(run: &mut Run, now: Timestamp) {
    let direction = if run.rollback.is_some() { Direction::Undo } else { Direction::Forward };
    let due: Vec<StepId> = run
        .plan
        .steps
        .iter()
        .filter(|step| {
            run.work(&step.id, direction).is_some_and(|work| !work.state.is_settled())
                // A wait step keeps counting while people decide.
                && !matches!(step.action, Action::Wait { .. })
                && predecessors_settled(run, step, direction)
        })
        .map(|step| step.id.clone())
        .collect();
    for id in due {
        let Some(step) = run.steps.get_mut(&id) else { continue };
        let work = match direction {
            Direction::Forward => Some(&mut step.forward),
            Direction::Undo => step.undo.as_mut(),
        };
        if let Some(work) = work {
            work.started_at = Some(now);
        }
    }
}

/// Drops attempts that no longer matter, so that a retry always has room. Keeps the first attempt (for
/// [`StepExecution::first_attempt_at`]), the latest ones, the first one with an unknown outcome (it shows since when a
/// call may have been sent), and all whose calls may still arrive.
pub(super) fn prune_intents(work: &mut StepExecution, now: Timestamp) {
    let has_unknown_outcome =
        |intent: &Intent| intent.outcome.as_ref().is_none_or(|outcome| outcome.result == OutcomeResult::Unknown);
    let first_unknown = work.intents.iter().find(|intent| has_unknown_outcome(intent)).map(|intent| intent.seq);
    let newest = work.intents.len().saturating_sub(INTENTS_KEPT);
    let mut position = 0;
    work.intents.retain(|intent| {
        position += 1;
        let settled = intent.finished_at.is_some_and(|at| at.plus(CALL_LIFETIME) <= now);
        position == 1 || position > newest || !settled || Some(intent.seq) == first_unknown
    });
}

/// Refuses to pause or abort a run that fences a region which may still accept writes.
fn check_stoppable(run: &Run) -> Result<(), Refusal> {
    if run.retries_forever(Direction::Forward) {
        return Err(precondition(format!(
            "run {} fences {}, which may still accept writes, so it cannot be paused or aborted. If a database \
             there is gone permanently, two people can skip its step: `meshctl run approve {} --skip STEP`",
            run.id, run.plan.from, run.id
        )));
    }
    Ok(())
}

fn changed(id: &RunId, mut touched: Vec<Entity>, text: String) -> StateChange {
    touched.push(Entity::Run(id.clone()));
    StateChange { reply: Reply::Ok, touched, text }
}

/// Schedules an undo for every reversible step that may have had an effect, and drops the rest. A check that is still
/// in progress changes nothing, so nothing waits for it.
pub(super) fn prepare_undo(run: &mut Run, now: Timestamp) {
    let child_steps = super::child_runs::started_steps(run);
    for step in &run.plan.steps {
        let Some(work) = run.steps.get_mut(&step.id) else { continue };
        if !step.action.mutates() {
            cancel_check(&mut work.forward, now);
        }
        let needs_undo = child_steps.contains(&step.id) || may_have_had_effect(step, &work.forward);
        if step.undo.is_some() && needs_undo {
            work.undo = Some(StepExecution::default());
        }
        if !work.forward.state.is_settled() && work.forward.open_intent().is_none() {
            work.forward.state = ExecutionState::Skipped { reason: "aborted".to_owned() };
        }
    }
}

/// After the grant, a person may have unfenced the target in the run's place. Without a database that the guard could
/// read, its hooks are fenced before the old region is unfenced.
fn fence_target_hooks(run: &mut Run) {
    let is_granted = |step: &Step| {
        step.action == Action::Grant
            && run.work(&step.id, Direction::Forward).is_some_and(|it| it.state == ExecutionState::Done)
    };
    if !run.plan.steps.iter().any(is_granted) || run.plan.steps.iter().any(|step| step.action.checks_replica()) {
        return;
    }
    for step in run.plan.steps.iter().filter(|step| step.undo.is_some() && unfences_target_hook(&run.plan, step)) {
        run.steps.entry(step.id.clone()).or_default().undo.get_or_insert_default();
    }
}

/// Called when the attempt that was open at the abort has ended. If it never ran its command, there is nothing to undo.
pub(super) fn drop_unneeded_undo(run: &mut Run, step: &Step) {
    let Some(work) = run.steps.get_mut(&step.id) else { return };
    let is_pending = work.undo.as_ref().is_some_and(|undo| undo.state == ExecutionState::Waiting);
    if is_pending && step.action.system() == TargetSystem::Program && !may_have_had_effect(step, &work.forward) {
        work.undo = None;
    }
}

pub(super) fn may_have_had_effect(step: &Step, forward: &StepExecution) -> bool {
    let is_program = step.action.system() == TargetSystem::Program;
    forward.intents.iter().any(|intent| {
        intent.outcome.as_ref().is_none_or(|outcome| match outcome.result {
            OutcomeResult::Unknown => true,
            // If the check of a program passes at once, the program is not run: its effect existed before the run.
            OutcomeResult::Done => !is_program || outcome.calls > 0,
            // A program that failed may have done part of its work.
            OutcomeResult::Refused { .. } => is_program && outcome.calls > 0,
        })
    })
}

fn cancel_check(work: &mut StepExecution, now: Timestamp) {
    let Some(intent) = work.intents.last_mut().filter(|intent| intent.outcome.is_none()) else { return };
    intent.finished_at = Some(now);
    intent.outcome = Some(StepOutcome {
        result: OutcomeResult::Refused { retry: false },
        detail: "the run was aborted".to_owned(),
        read_back: String::new(),
        before: String::new(),
        calls: 0,
        provider_wait: Duration::ZERO,
    });
}
