//! The orders that people give to a run: pause, resume, abort, retry, approve.

use std::time::Duration;

use super::runs::{go_on_by_consent, note};
use super::steps::{CALL_LIFETIME, calls_left_open};
use super::{Change, Outcome, not_found, precondition, refuse};
use crate::auth;
use crate::controller::engine::first_change;
use crate::model::ids::{RegionId, RunId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, PlanKind, Step, System};
use crate::policy::progress::consent::{Approved, approved};
use crate::policy::progress::fence::opens_target_hook;
use crate::policy::progress::{
    can_be_skipped, essential_left, one_way_step_taken, predecessors_settled, stalled, was_seen_promoted,
};
use crate::policy::{guard, migration};
use crate::state::run::{
    Approval, BY_MESH, Intent, Need, Outcome as StepOutcome, OutcomeResult, Pause, Run, RunState, Unwind, Work,
    WorkState,
};
use crate::state::{Authority, AuthorityState, Entity, Fleet, Refusal, RefusalCode, Reply};

/// Attempts of a step that a retry keeps: enough to see what happened last.
const INTENTS_KEPT: usize = 8;

impl Fleet {
    pub(super) fn pause(&mut self, id: &RunId, by: &str) -> Outcome {
        let now = self.now;
        let run = self.live_run(id)?;
        refuse_to_stop(run)?;
        if run.paused.is_none() {
            run.paused = Some(Pause { by: by.to_owned(), at: now });
            note(run, now, None, format!("paused by {by}"));
        }
        let children = self.order_children(id, |_| true, |fleet, child| fleet.pause(child, by));
        Ok(changed(id, children, format!("run {id} paused")))
    }

    pub(super) fn resume(&mut self, id: &RunId, by: &str) -> Outcome {
        let now = self.now;
        let run = self.live_run(id)?;
        let pause = run.paused.take();
        if pause.is_none() {
            return Err(precondition(format!("run {id} is not paused")));
        }
        begin_windows(run, now);
        note(run, now, None, format!("resumed by {by}"));
        let children = self.order_children(id, |child| child.paused == pause, |fleet, child| fleet.resume(child, by));
        Ok(changed(id, children, format!("run {id} resumed")))
    }

    /// Resumes the runs that were paused together with this procedure.
    pub(super) fn resume_children(&mut self, id: &RunId, by: &str) -> Vec<Entity> {
        let pause = self.runs.get(id).and_then(|run| run.paused.clone());
        self.order_children(id, |child| child.paused == pause, |fleet, child| fleet.resume(child, by))
    }

    /// Passes an order for a procedure on to the runs that it waits for. Returns the changes of those that accept it.
    fn order_children(
        &mut self,
        id: &RunId,
        applies: impl Fn(&Run) -> bool,
        order: impl Fn(&mut Self, &RunId) -> Outcome,
    ) -> Vec<Entity> {
        let children = self.runs.get(id).into_iter().flat_map(Run::children);
        let children: Vec<RunId> =
            children.filter(|child| self.runs.get(*child).is_some_and(&applies)).cloned().collect();
        children.iter().filter_map(|child| order(self, child).ok()).flat_map(|change| change.touched).collect()
    }

    /// Undoes the reversible steps, at a new generation. After a promotion, the run cannot be undone.
    pub(super) fn abort(&mut self, id: &RunId, by: &str, reason: &str) -> Outcome {
        let now = self.now;
        if self.runs.get(id).is_some_and(|run| run.plan.workflow.is_some()) {
            return self.abort_workflow(id, by, reason);
        }
        self.check_not_moving(id)?;
        let own_move = self.own_move(id);
        let taken_over = self.taken_over(id);
        let is_ahead = |(service, run)| first_change::is_ahead(service, run) && run.id == *id;
        let gives_back = |run: &Run| crate::controller::engine::gives_back::may(run);
        if by == BY_MESH && !self.live_runs().any(is_ahead) && !self.runs.get(id).is_some_and(gives_back) {
            return Err(precondition(format!("run {id} has begun to change something")));
        }
        let displaced = self.displaced_to(id);
        let run = self.live_run(id)?;
        if run.has_moved() {
            let text = format!("{by} ended the watch on clients: {reason}");
            let touched = self.leave_clients(id, &text);
            return Ok(Change { reply: Reply::Ok, touched, text });
        }
        if run.unwind.is_some() {
            return self.give_up_unwinding(id, by, reason);
        }
        refuse_to_stop(run)?;
        if let Some(step) = one_way_step_taken(run) {
            return self.abandon(id, by, reason, &step);
        }
        if let Some(active) = displaced {
            return self.end_displaced(id, by, reason, &active);
        }
        let open_calls = calls_left_open(run, Direction::Forward, now);
        let has_opened_target = run.plan.steps.iter().any(|step| {
            let work = run.work(&step.id, Direction::Forward);
            step.action.lets_write() && work.is_some_and(|work| may_have_had_effect(step, work))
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
            // It changed nothing, so no cool-down begins.
            service.automatic_at = None;
        }
        if kind.moves() && has_opened_target && service.manifest.copies_data() {
            service.record_open(&to, None);
        }
        let leased = service.manifest.fence.is_leased();
        if !kind.moves() && (kind != PlanKind::Procedure || service.current_run.is_none()) {
            service.write_on_at(generation);
        }
        if kind.moves() && service.authority.contains_key(&from) {
            let granted = service.authority.get_mut(&to).filter(|to| to.state == AuthorityState::Granted);
            match granted {
                // Its agents may hold leases: the old region gets its authority back once they are proven to have ended.
                Some(authority) if leased => authority.state = AuthorityState::Ending { wanted: generation },
                // This run has not promoted the target; the guard reads that nobody else has before it reopens anything.
                // The old region gets its authority back at the new generation. A state of `to` that an earlier run left
                // is not changed.
                granted => {
                    if let Some(authority) = granted {
                        authority.state = AuthorityState::Closed { run: id.clone() };
                    }
                    service.authority.insert(from.clone(), Authority { generation, state: AuthorityState::Granted });
                }
            }
        }
        self.keep_open_calls(&service_id, open_calls);
        let is_dead_man = self.services.get(&service_id).is_some_and(|it| it.manifest.fence.closes_without_agents());
        let mut reopened = Vec::new();
        let regained = |service: &crate::state::Service| {
            service.authority.get(&from).is_some_and(|authority| authority.state == AuthorityState::Granted)
        };
        if kind.moves() && self.services.get(&service_id).is_some_and(regained) {
            reopened = self.reopen(id, generation);
        }
        // The undo waits for the runs that were paused with this one.
        let resumed = self.resume_children(id, by);
        let run = self.live_run(id)?;
        run.unwind = Some(Unwind { generation, by: by.to_owned(), reason: reason.to_owned(), at: now });
        run.state = RunState::Unwinding;
        run.paused = None;
        note(run, now, None, format!("aborted by {by}: {reason}"));
        prepare_undo(run, now);
        if !is_dead_man {
            close_target_hooks(run);
        }
        for step in &taken_over {
            if let Some(work) = run.steps.get_mut(step) {
                work.undo.get_or_insert_default();
            }
        }
        // First abort the move that this procedure started. If the move can only go forward, it is awaited and then
        // reversed.
        let stopped = own_move.and_then(|other| self.abort(&other, by, reason).ok());
        let mut touched = self.settle(id);
        touched.extend(stopped.into_iter().flat_map(|change| change.touched));
        touched.extend(reopened);
        touched.extend(resumed);
        touched.push(Entity::Service(service_id));
        let text = format!("run {id} aborted, unwinding at generation {generation}: {reason}");
        Ok(Change { reply: Reply::Ok, touched, text })
    }

    /// After the promotion and the move of traffic, only checks and notices are left to give up.
    fn abandon(&mut self, id: &RunId, by: &str, reason: &str, one_way: &str) -> Outcome {
        let now = self.now;
        let run = self.live_run(id)?;
        if essential_left(run) {
            let next = match run.state {
                RunState::Held { .. } => format!("fix the cause, then run `meshctl run retry {id}`"),
                _ if run.paused.is_some() => format!("`meshctl run resume {id}` continues it"),
                RunState::Running
                | RunState::Unwinding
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
            give_up_looking(work, now);
            work.state = WorkState::Skipped { reason: "aborted".to_owned() };
        }
        let left: Vec<String> = run
            .plan
            .steps
            .iter()
            .filter(|step| run.steps.get(&step.id).is_some_and(|work| work.forward.state != WorkState::Done))
            .map(|step| step.id.to_string())
            .collect();
        let reason = format!("aborted by {by} after {one_way}: {reason}; not done: {}", left.join(", "));
        let to = run.plan.kind.moves().then(|| run.plan.to.clone());
        self.end_refused(id, to, reason)
    }

    /// The region to which another run has moved the service of this migration, before its cutover.
    fn displaced_to(&self, id: &RunId) -> Option<RegionId> {
        let run = self.runs.get(id)?;
        let service = self.services.get(&run.plan.service)?;
        migration::is_displaced(run, &service.active).then(|| service.active.clone())
    }

    /// Ends a migration without its undo, which would remove a region that may serve now.
    fn end_displaced(&mut self, id: &RunId, by: &str, reason: &str, active: &RegionId) -> Outcome {
        let run = self.live_run(id)?;
        if let Some((step, ..)) = run.open_intents().next() {
            return Err(precondition(format!("step {} of {id} is running: abort again when it has ended", step.id)));
        }
        let reason =
            format!("ended by {by} without an undo, because {active} serves {} now: {reason}", run.plan.service);
        self.end_refused(id, None, reason)
    }

    /// Lets a person give up an undo that cannot succeed (its resource is gone, say), so that it does not hold the
    /// service forever. The old region got its authority back with the abort, and the new one never had a writer.
    pub(super) fn give_up_unwinding(&mut self, id: &RunId, by: &str, reason: &str) -> Outcome {
        let run = self.live_run(id)?;
        if !matches!(run.state, RunState::Held { .. }) || run.open_intents().next().is_some() {
            return Err(precondition(format!("run {id} is already being undone")));
        }
        let service = run.plan.service.clone();
        if let Some(region) = self.services.get(&service).and_then(crate::state::Service::ending) {
            return Err(precondition(format!("{region} is not proven closed yet, and until then nobody may write")));
        }
        let run = self.live_run(id)?;
        if let Some(check) = unanswered_recheck(run) {
            return Err(precondition(format!(
                "{} would stay fenced, and nobody could write. When {} answers, run `meshctl run retry {id}`. If you \
                 know that it accepts no writes, two people run `meshctl run approve {id} --skip {}`",
                run.plan.from, check.region, check.id
            )));
        }
        let left: Vec<String> = run
            .plan
            .steps
            .iter()
            .filter(|step| {
                let undo = run.work(&step.id, Direction::Undo);
                undo.is_some_and(|undo| !matches!(undo.state, WorkState::Done | WorkState::Skipped { .. }))
            })
            .map(|step| step.id.to_string())
            .collect();
        let reason = format!("{by} ended the undo: {reason}; not undone: {}", left.join(", "));
        self.end_refused(id, None, reason)
    }

    fn end_refused(&mut self, id: &RunId, active: Option<RegionId>, reason: String) -> Outcome {
        let now = self.now;
        let run = self.live_run(id)?;
        run.state = RunState::Refused { reason: reason.clone() };
        note(run, now, None, reason.clone());
        let touched = vec![Entity::Run(id.clone()), self.end_run(id, active)];
        Ok(Change { reply: Reply::Ok, touched, text: reason })
    }

    pub(super) fn retry(&mut self, id: &RunId, by: &str) -> Outcome {
        let now = self.now;
        self.check_not_moving(id)?;
        if self.runs.get(id).is_some_and(migration::has_cut_over) {
            self.check_in_target(id)?;
        }
        self.live_run(id)?;
        let mut touched = self.order_children(id, |_| by != BY_MESH, |fleet, child| fleet.retry(child, by));
        let run = self.live_run(id)?;
        if !matches!(run.state, RunState::Held { .. }) {
            if !touched.is_empty() {
                return Ok(changed(id, touched, format!("the run that {id} waits for is retried")));
            }
            return Err(precondition(format!("run {id} is {}, not held: there is nothing to retry", run.state.name())));
        }
        let unwinding = run.unwind.is_some();
        let programs: Vec<StepId> = run
            .plan
            .steps
            .iter()
            .filter(|step| step.action.system() == System::Program)
            .map(|step| step.id.clone())
            .collect();
        for (id, step) in &mut run.steps {
            let work = if unwinding { step.undo.as_mut() } else { Some(&mut step.forward) };
            let Some(work) = work else { continue };
            if matches!(work.state, WorkState::Failed { .. }) {
                if by != BY_MESH && (programs.contains(id) || run.plan.workflow.is_some()) && !hides_a_doubt(work) {
                    work.retried_at = Some(now);
                }
                work.state = WorkState::Waiting;
                work.ended_at = None;
                make_room(work, now);
            }
        }
        run.state = if unwinding { RunState::Unwinding } else { RunState::Running };
        begin_windows(run, now);
        note(run, now, None, format!("retried by {by}"));
        touched.extend(self.settle(id));
        Ok(Change { reply: Reply::Ok, touched, text: format!("run {id} retried") })
    }

    /// After its cutover, a migration continues only while the service is in the new region.
    fn check_in_target(&self, id: &RunId) -> Result<(), Refusal> {
        let run = self.runs.get(id).filter(|run| !run.state.is_terminal());
        let decision = run.and_then(|run| Some(guard::check_finish(self.services.get(&run.plan.service)?, run)));
        decision.as_ref().and_then(guard::Decision::reason).map_or(Ok(()), |reason| Err(precondition(reason)))
    }

    pub(super) fn approve(&mut self, id: &RunId, approval: &Approval, by: &str) -> Outcome {
        let now = self.now;
        let run = self.runs.get(id).ok_or_else(|| not_found(format!("no run {id}")))?;
        let Some(what) = approved(run, &approval.subject) else {
            return Err(super::invalid(format!(
                "the approval is for {:?}, not for this run and plan",
                approval.subject
            )));
        };
        if run.plan.kind == PlanKind::Switchover && matches!(what, Approved::Loss { .. } | Approved::Proceed { .. }) {
            return Err(precondition(format!(
                "{id} is a switchover, which never accepts a loss: if it cannot finish, {} continues to serve. \
                 `meshctl failover` moves a service without its old region",
                run.plan.from
            )));
        }
        let bound = match &what {
            Approved::Loss { bound } => Some(*bound),
            Approved::Proceed { bound } => Some(Some(*bound)),
            Approved::Skip { .. } | Approved::Step { .. } | Approved::Discard => None,
        };
        if bound.is_some_and(|bound| !run.covers(bound)) {
            return Err(precondition(format!(
                "the expected loss is now larger than the approval accepts: {}. Check it, then approve again",
                run.loss.in_words()
            )));
        }
        let skipped = match &what {
            Approved::Skip { step } => Some(step.clone()),
            Approved::Loss { .. } | Approved::Proceed { .. } | Approved::Step { .. } | Approved::Discard => None,
        };
        if let Some(step) = skipped.as_ref().filter(|step| !can_be_skipped(run, step)) {
            return Err(precondition(format!(
                "{id} cannot skip {step}: the step keeps a second region from writing, moves the service or its data, \
                 makes the standby, or asks people; or the run is being undone"
            )));
        }
        let owner = self.check_approval(approval)?;
        if let Approved::Step { step } = &what {
            super::procedures::check_asked(run, step, &owner)?;
            if run.plan.is_migration() && step.as_str() == migration::FINISH {
                self.check_in_target(id)?;
            }
        }
        let keys = self.keys.clone();
        let run = self.live_run(id)?;
        let of_same = |run: &Run, old: &Approval| approved(run, &old.subject).is_some_and(|old| old.is_as(&what));
        let replaced =
            |run: &Run, old: &Approval| of_same(run, old) && keys.get(&old.key).is_none_or(|key| key.owner == owner);
        let kept: Vec<Approval> = run
            .approvals
            .iter()
            .filter(|old| old.expires_at > now && keys.contains_key(&old.key) && !replaced(run, old))
            .cloned()
            .collect();
        run.approvals = kept;
        run.approvals.push(Approval { at: now, ..approval.clone() });
        note(run, now, None, format!("approved by {owner} with key {}", approval.key));
        go_on_by_consent(run, now);
        if let Some(step) = &skipped {
            skip_step(run, step, now);
        }
        if let Approved::Step { step } = &what {
            super::procedures::approved(run, step, &owner, now);
        }
        let service = run.plan.service.clone();
        if let Some(run) = self.runs.get_mut(id) {
            super::release::proceed(run, self.services.get(&service), now);
        }
        let mut touched = self.discard_if_approved(id);
        touched.extend(self.settle(id));
        let what = match what {
            Approved::Discard => "loss of uncopied writes accepted".to_owned(),
            Approved::Loss { .. } => "loss accepted".to_owned(),
            Approved::Proceed { .. } => "continuation accepted".to_owned(),
            Approved::Skip { step } => format!("continuation without {step} accepted"),
            Approved::Step { step } => format!("{step} approved"),
        };
        Ok(Change { reply: Reply::Ok, touched, text: format!("run {id}: {what} by {owner} ({by})") })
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

/// The read of the target that an aborted run is held for, unless it has shown that the target accepts writes.
fn unanswered_recheck(run: &Run) -> Option<&Step> {
    let RunState::Held { need: Need::Decision { step }, .. } = &run.state else { return None };
    let check = run.plan.step(step).filter(|step| step.is_recheck(Direction::Undo))?;
    (!was_seen_promoted(run, step, Direction::Undo)).then_some(check)
}

/// Whether the last attempt was lost and no agent has since reported that the command may have run. A person who
/// retries now is unaware of that, so the doubt is kept: the next attempt resolves it or asks.
fn hides_a_doubt(work: &Work) -> bool {
    let last = work.intents.last().and_then(|intent| intent.outcome.as_ref());
    last.is_some_and(|outcome| outcome.result == OutcomeResult::Unknown && outcome.calls == 0)
}

/// Skips a failed step once two people have approved that, so that the run that it held continues.
fn skip_step(run: &mut Run, id: &StepId, now: Timestamp) {
    let endless = run.is_endless(Direction::Forward) && run.state == RunState::Running;
    let waits = endless || stalled(run, id).is_some();
    let held = waits || matches!(&run.state, RunState::Held { need: Need::Decision { step }, .. } if step == id);
    let subject = auth::skip_subject(&run.id, id, &run.plan_hash);
    let keys: Vec<&str> = run
        .approvals
        .iter()
        .filter(|approval| approval.subject == subject && approval.expires_at > now)
        .map(|approval| approval.key.as_str())
        .collect();
    if !held || keys.len() < auth::APPROVALS_NEEDED {
        return;
    }
    let reason = format!("skipped by consent of {}", keys.join(" and "));
    let direction = run.direction();
    let Ok(work) = super::steps::work_mut(run, id, direction) else { return };
    // The agent of a step that is still being carried out is asked to give it up when all other steps are done.
    if work.open_intent().is_some() && !waits {
        return;
    }
    work.state = WorkState::Skipped { reason: reason.clone() };
    work.ended_at = Some(now);
    run.state = if direction == Direction::Undo { RunState::Unwinding } else { RunState::Running };
    note(run, now, Some(id.clone()), reason);
    begin_windows(run, now);
}

/// Restarts the timeout of every ready step, so that the time that people took does not count against it.
pub(super) fn begin_windows(run: &mut Run, now: Timestamp) {
    let direction = if run.unwind.is_some() { Direction::Undo } else { Direction::Forward };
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
/// [`Work::first_attempt_at`]), the latest ones, the first doubtful one (it shows since when a call may have been sent), and
/// all whose calls may still arrive.
pub(super) fn make_room(work: &mut Work, now: Timestamp) {
    let doubtful =
        |intent: &Intent| intent.outcome.as_ref().is_none_or(|outcome| outcome.result == OutcomeResult::Unknown);
    let first_doubtful = work.intents.iter().find(|intent| doubtful(intent)).map(|intent| intent.seq);
    let newest = work.intents.len().saturating_sub(INTENTS_KEPT);
    let mut position = 0;
    work.intents.retain(|intent| {
        position += 1;
        let settled = intent.closed_at.is_some_and(|at| at.plus(CALL_LIFETIME) <= now);
        position == 1 || position > newest || !settled || Some(intent.seq) == first_doubtful
    });
}

/// Refuses to pause or abort a run that closes a region which may still accept writes.
fn refuse_to_stop(run: &Run) -> Result<(), Refusal> {
    if run.is_endless(Direction::Forward) {
        return Err(precondition(format!(
            "run {} closes {}, which may still accept writes, so it cannot be paused or aborted. If a database there \
             is gone for good, two people can skip its step: `meshctl run approve {} --skip STEP`",
            run.id, run.plan.from, run.id
        )));
    }
    Ok(())
}

fn changed(id: &RunId, mut touched: Vec<Entity>, text: String) -> Change {
    touched.push(Entity::Run(id.clone()));
    Change { reply: Reply::Ok, touched, text }
}

/// Schedules an undo for every reversible step that may have had an effect, and drops the rest. A check that is still
/// in progress changes nothing, so nothing waits for it.
pub(super) fn prepare_undo(run: &mut Run, now: Timestamp) {
    let others = super::other_runs::begun(run);
    for step in &run.plan.steps {
        let Some(work) = run.steps.get_mut(&step.id) else { continue };
        if !step.action.mutates() {
            give_up_looking(&mut work.forward, now);
        }
        let is_to_undo = others.contains(&step.id) || may_have_had_effect(step, &work.forward);
        if step.undo.is_some() && is_to_undo {
            work.undo = Some(Work::default());
        }
        if !work.forward.state.is_settled() && work.forward.open_intent().is_none() {
            work.forward.state = WorkState::Skipped { reason: "aborted".to_owned() };
        }
    }
}

/// After the grant, a person may have opened the target in the run's place. Without a database that the guard could read,
/// its hooks are closed before the old region is reopened.
fn close_target_hooks(run: &mut Run) {
    let is_granted = |step: &Step| {
        step.action == Action::Grant
            && run.work(&step.id, Direction::Forward).is_some_and(|it| it.state == WorkState::Done)
    };
    if !run.plan.steps.iter().any(is_granted) || run.plan.steps.iter().any(|step| step.action.checks_replica()) {
        return;
    }
    for step in run.plan.steps.iter().filter(|step| step.undo.is_some() && opens_target_hook(&run.plan, step)) {
        run.steps.entry(step.id.clone()).or_default().undo.get_or_insert_default();
    }
}

/// Called when the attempt that was open at the abort has ended. If it never ran its command, there is nothing to undo.
pub(super) fn forget_needless_undo(run: &mut Run, step: &Step) {
    let Some(work) = run.steps.get_mut(&step.id) else { return };
    let is_ahead = work.undo.as_ref().is_some_and(|undo| undo.state == WorkState::Waiting);
    if is_ahead && step.action.system() == System::Program && !may_have_had_effect(step, &work.forward) {
        work.undo = None;
    }
}

pub(super) fn may_have_had_effect(step: &Step, forward: &Work) -> bool {
    let is_program = step.action.system() == System::Program;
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

fn give_up_looking(work: &mut Work, now: Timestamp) {
    let Some(intent) = work.intents.last_mut().filter(|intent| intent.outcome.is_none()) else { return };
    intent.closed_at = Some(now);
    intent.outcome = Some(StepOutcome {
        result: OutcomeResult::Refused { retry: false },
        detail: "the run was aborted".to_owned(),
        read_back: String::new(),
        before: String::new(),
        calls: 0,
        provider_wait: Duration::ZERO,
    });
}
