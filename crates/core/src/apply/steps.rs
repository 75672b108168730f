//! Intents and their outcomes.

use std::collections::BTreeMap;

use super::runs::log_event;
use super::{ApplyResult, StateChange, conflict, invalid, not_found, precondition};
use crate::lease::FenceProof;
use crate::manifest::WriterMode;
use crate::model::ids::{AgentId, Generation, IntentSeq, RegionId, RunId, ServiceId, StepId};
use crate::model::time::Timestamp;
pub use crate::plan::CALL_LIFETIME;
use crate::plan::{Action, Direction, PlanKind, Step, TargetSystem};
use crate::policy::progress::fence::{is_fenced_by_promotion, was_fence_skipped};
use crate::policy::progress::{predecessors_settled, timing, write_pause};
use crate::policy::safety;
use crate::state::run::{
    ExecutionState, INTENTS_MAX, Intent, Outcome as StepOutcome, OutcomeResult, Run, RunState, Stall, StepExecution,
    effect_key,
};
use crate::state::{Authority, AuthorityState, ClusterState, Entity, OpenCall, Refusal, Reply};

impl ClusterState {
    pub(crate) fn open_intent(
        &mut self,
        id: &RunId,
        step_id: &StepId,
        direction: Direction,
        agent: &AgentId,
    ) -> ApplyResult {
        let now = self.now;
        self.check_not_gated(id, step_id, direction)?;
        let region = self.agents.get(agent).map(|record| record.region.clone());
        let decision = self.guard(id, step_id, direction);
        let run = self.live_run(id)?;
        let retries_forever = run.retries_forever(direction);
        if retries_forever {
            super::deferred_fence::prune_attempts(run, step_id, now);
        }
        let step = check_can_open(run, step_id, direction, now)?.clone();
        if region.as_ref() != Some(&step.region) {
            return Err(invalid(format!("agent {agent} is not in {}, where step {step_id} runs", step.region)));
        }
        if let Some(reason) = decision.reason() {
            return Err(precondition(format!("step {step_id} of {id} may not start: {reason}")));
        }
        let service_id = run.plan.service.clone();
        let action = action_of(&step, direction)?;
        if action.system() == TargetSystem::Mesh {
            return Err(invalid(format!("a {} is the coordinators' own step, not an agent's", action.name())));
        }
        let run = self.runs.get(id).ok_or_else(|| not_found(format!("no run {id}")))?;
        let service =
            self.services.get_mut(&service_id).ok_or_else(|| not_found(format!("no service {service_id}")))?;
        let generation = service.intent_generation(run, direction);
        if action.enables_writes() && !service.permits_writes(&step.region, generation) {
            return Err(precondition(format!("{} has no write authority at generation {generation}", step.region)));
        }
        let resource = action.resource(&step.region);
        // A region that may still accept writes is fenced at once, and checked again after the older call has expired.
        let must_wait = action.mutates() && !retries_forever;
        if let Some(open) = blocking_call(&service.open_calls, &resource, generation, now).filter(|_| must_wait) {
            return Err(precondition(format!("a call to {resource} may still arrive until {}", open.until)));
        }
        service.intent = IntentSeq(service.intent.0.saturating_add(1));
        let seq = service.intent;
        let intent = Intent {
            seq,
            key: effect_key(id, step_id, direction),
            generation,
            agent: agent.clone(),
            opened_at: now,
            finished_at: None,
            outcome: None,
        };
        let run = self.live_run(id)?;
        let work = work_mut(run, step_id, direction)?;
        work.started_at.get_or_insert(now);
        work.state = ExecutionState::Open;
        work.intents.push(intent);
        log_event(run, now, Some(step_id.clone()), format!("intent {seq} to {agent}"));
        super::procedures::request_approval(run, now);
        let text = format!("{step_id} ({}): intent {seq} to {agent}", action.name());
        let touched = vec![Entity::Service(service_id), Entity::Run(id.clone())];
        Ok(StateChange { reply: Reply::IntentOpened { seq }, touched, text })
    }

    pub(super) fn check_not_gated(&self, id: &RunId, step: &StepId, direction: Direction) -> Result<(), Refusal> {
        let Some(run) = self.runs.get(id) else { return Ok(()) };
        if let Some(reason) = self.halt_reason(run, self.now) {
            return Err(precondition(reason));
        }
        let Some(step) = run.plan.step(step).filter(|_| direction == Direction::Forward) else { return Ok(()) };
        if let Some((rule, first)) = safety::gate(self, run, step) {
            return Err(precondition(format!(
                "safety rule {} (`{}`) blocks {} until {} is done",
                rule.name, rule.rule, step.id, first.id
            )));
        }
        let call = self.services.get(&run.plan.service).and_then(|it| write_pause::awaited_by(it, run, step, self.now));
        if let Some(call) = call.filter(|call| call.until > self.now) {
            return Err(precondition(format!("a call to {} may still arrive until {}", call.resource, call.until)));
        }
        if run.awaits_promotion_approval(step) {
            return Err(precondition(format!("{} waits for an approval: `meshctl run approve {id}`", step.id)));
        }
        Ok(())
    }

    pub(super) fn finish_intent(
        &mut self,
        id: &RunId,
        step_id: &StepId,
        direction: Direction,
        seq: IntentSeq,
        outcome: &StepOutcome,
    ) -> ApplyResult {
        let now = self.now;
        let run = self.runs.get_mut(id).ok_or_else(|| not_found(format!("no run {id}")))?;
        let step = run.plan.step(step_id).ok_or_else(|| not_found(format!("run {id} has no step {step_id}")))?.clone();
        let terminal = run.state.is_terminal();
        let retries_forever = run.retries_forever(direction);
        let (service, run_generation) = (self.services.get(&run.plan.service), run.plan.generation);
        let is_procedure = run.plan.kind == PlanKind::Procedure;
        let work = work_mut(run, step_id, direction)?;
        let last = work.intents.last().map(|intent| intent.seq);
        let intent = work
            .intents
            .iter_mut()
            .find(|intent| intent.seq == seq)
            .ok_or_else(|| not_found(format!("step {step_id} of {id} has no intent {seq}")))?;
        // A leader that lost the agent finished the intent as unknown. The agent's report replaces that, unless a
        // newer intent exists.
        let supersedes = intent.outcome.as_ref().is_some_and(|old| {
            old.result == OutcomeResult::Unknown && outcome.result != OutcomeResult::Unknown && last == Some(seq)
        });
        if intent.outcome.is_some() && (!supersedes || terminal) {
            return Ok(StateChange {
                reply: Reply::Ok,
                touched: Vec::new(),
                text: format!("intent {seq} of {id} has already finished"),
            });
        }
        // An agent refuses a procedure's intent if another run has begun meanwhile. The next one has the new generation.
        let is_outdated = is_procedure && service.is_some_and(|service| intent.generation < service.generation);
        let outcome = &match outcome.result {
            OutcomeResult::Refused { .. } if is_outdated && outcome.calls == 0 => {
                StepOutcome { result: OutcomeResult::Refused { retry: true }, ..outcome.clone() }
            }
            OutcomeResult::Done | OutcomeResult::Refused { .. } | OutcomeResult::Unknown => outcome.clone(),
        };
        intent.finished_at = Some(now);
        intent.outcome = Some(outcome.clone());
        let (agent, intent) = (intent.agent.clone(), intent.clone());
        if last == Some(seq) {
            work.stall = None;
        }
        let advances = !work.state.is_settled();
        if advances {
            work.state = match service.filter(|_| retries_forever) {
                Some(service) => super::deferred_fence::state_after(work, &step, &intent, service, run_generation, now),
                None => state_after(work, &step, outcome, now),
            };
            work.state = super::procedures::apply_failure_policy(&step, std::mem::take(&mut work.state));
            super::procedures::schedule_repeat(work, &step, now);
            work.ended_at = work.state.is_settled().then_some(now);
        }
        let label = match outcome.result {
            OutcomeResult::Done => "done",
            OutcomeResult::Refused { .. } => "refused",
            OutcomeResult::Unknown => "unknown",
        };
        let text = format!("{step_id}: intent {seq} by {agent} {label}: {}", outcome.detail);
        log_event(run, now, Some(step_id.clone()), format!("{label} by {agent}: {}", outcome.detail));
        let is_aborted = run.rollback.is_some() && direction == Direction::Forward;
        if advances && !is_aborted && !terminal && !retries_forever {
            super::guarded::after_recheck(run, &step, direction, now);
        }
        if is_aborted && !terminal {
            super::run_control::drop_unneeded_undo(run, &step);
        }
        let late = outstanding_calls(run, direction, now);
        let (service, resource) = (run.plan.service.clone(), step.action.resource(&step.region));
        let mut touched = Vec::new();
        if terminal && outcome.result != OutcomeResult::Unknown && outcome.calls <= 1 {
            // The run was overridden while an agent worked on this step. The agent's call is no longer in flight.
            self.end_open_call(&service, &resource, intent.generation, &late);
            touched.push(Entity::Service(service.clone()));
        }
        if is_aborted {
            // The call whose outcome was unknown at the abort now has a result, so the undo need not wait for it.
            self.end_open_call(&service, &resource, intent.generation, &late);
            self.track_open_calls(&service, late);
            touched.push(Entity::Service(service));
        }
        touched.extend(self.advance_run(id));
        if advances && direction == Direction::Forward && outcome.result == OutcomeResult::Done {
            touched.extend(self.record_rejoined(id, &step));
        }
        Ok(StateChange { reply: Reply::Ok, touched, text })
    }

    /// Records a stall. A fence that gets no answer will need the approval of two people; if they have already signed,
    /// the run continues.
    pub(super) fn record_stall(
        &mut self,
        id: &RunId,
        step_id: &StepId,
        direction: Direction,
        seq: IntentSeq,
        stall: Option<&Stall>,
    ) -> ApplyResult {
        let now = self.now;
        let run = self.live_run(id)?;
        let work = work_mut(run, step_id, direction)?;
        if work.open_intent().map(|intent| intent.seq) != Some(seq) {
            return Err(conflict(format!("step {step_id} of {id} has no open intent {seq}")));
        }
        work.stall = stall.map(|stall| Stall { since: stall.since.min(now), ..stall.clone() });
        let text = stall.map_or_else(|| "makes progress again".to_owned(), |stall| stall.reason.clone());
        log_event(run, now, Some(step_id.clone()), text.clone());
        super::runs::continue_if_loss_approved(run, now);
        let touched = self.advance_run(id);
        Ok(StateChange { reply: Reply::Ok, touched, text: format!("{step_id}: {text}") })
    }

    /// Records calls that may still arrive after their run has ended. An expired call is kept while a step counts its
    /// timeout from that expiry.
    pub(super) fn track_open_calls(&mut self, service: &ServiceId, calls: Vec<OpenCall>) {
        let (now, due) = (self.now, self.due_changes(service));
        let Some(service) = self.services.get_mut(service) else { return };
        service.open_calls.retain(|call| {
            let is_needed = call.until > now || due.iter().any(|(resource, at)| call.blocks(resource, *at));
            is_needed && !calls.iter().any(|new| new.resource == call.resource && new.generation == call.generation)
        });
        service.open_calls.extend(calls);
    }

    /// Ends the wait for a call whose outcome an agent has reported. `late` has the run's other calls that may still
    /// arrive.
    fn end_open_call(&mut self, service: &ServiceId, resource: &str, generation: Generation, late: &[OpenCall]) {
        let now = self.now;
        let Some(service) = self.services.get_mut(service) else { return };
        let other = late.iter().find(|call| call.resource == resource && call.generation == generation);
        let until = other.map_or(now, |call| call.until);
        for call in &mut service.open_calls {
            if call.resource == resource && call.generation == generation {
                call.until = call.until.min(until);
            }
        }
    }

    /// The resources that the ready steps change or wait for, each with the generation of its calls.
    fn due_changes(&self, service: &ServiceId) -> Vec<(String, Generation)> {
        let Some(service) = self.services.get(service) else { return Vec::new() };
        let fence_runs = service.fence_runs.values().map(|fence_runs| &fence_runs.run);
        let runs = service.current_run.iter().chain(&service.procedure).chain(fence_runs);
        let mut due = Vec::new();
        for run in runs.filter_map(|run| self.runs.get(run)).filter(|run| !run.state.is_terminal()) {
            let direction = if run.rollback.is_some() { Direction::Undo } else { Direction::Forward };
            let generation = service.intent_generation(run, direction);
            due.extend(write_pause::resources(run).map(|resource| (resource, generation)));
            for step in &run.plan.steps {
                let is_remaining = run.work(&step.id, direction).is_some_and(|work| !work.state.is_settled());
                let Ok(action) = action_of(step, direction) else { continue };
                if is_remaining && action.mutates() && predecessors_settled(run, step, direction) {
                    due.push((action.resource(&step.region), generation));
                }
            }
        }
        due
    }

    pub(super) fn fail_step(
        &mut self,
        id: &RunId,
        step_id: &StepId,
        direction: Direction,
        reason: &str,
    ) -> ApplyResult {
        let now = self.now;
        let is_multi_writer = self.runs.get(id).and_then(|run| self.services.get(&run.plan.service));
        let is_multi_writer = is_multi_writer.is_some_and(|service| service.manifest.writer == WriterMode::Multi);
        let is_denied = self.guard(id, step_id, direction).is_final();
        let run = self.live_run(id)?;
        require_in_progress(run, step_id, direction)?;
        if run.retries_forever(direction) {
            return Err(precondition(format!("run {id} continues until {} is fenced", run.plan.from)));
        }
        if timing::window(run, step_id).is_some_and(|(_, window_end)| now <= window_end) {
            return Err(conflict(format!("step {step_id} of {id} can still start")));
        }
        let step = run.plan.step(step_id).cloned();
        let is_dns_preflight = step.as_ref().is_some_and(|step| step.action.is_dns_preflight());
        // For a `multi` service, a failure to stop requests in the lost region must not keep clients without service.
        let is_lost = is_multi_writer && run.plan.kind == PlanKind::Failover && direction == Direction::Forward;
        let is_skippable = is_lost
            && step.as_ref().is_some_and(|step| crate::policy::progress::fence::stops_requests(&run.plan, step));
        let work = work_mut(run, step_id, direction)?;
        let is_unanswered = is_dns_preflight && work.is_unanswered();
        match work.state {
            ExecutionState::Waiting | ExecutionState::Backoff { .. } => {}
            ExecutionState::Open if is_unanswered => {}
            ExecutionState::Open => return Err(conflict(format!("step {step_id} of {id} has an open intent"))),
            ExecutionState::Done | ExecutionState::Skipped { .. } | ExecutionState::Failed { .. } => {
                return Err(conflict(format!("step {step_id} of {id} is {} already", work.state.name())));
            }
        }
        let (state, label) = match is_unanswered || is_skippable {
            true => (ExecutionState::Skipped { reason: reason.to_owned() }, "skipped"),
            false => (ExecutionState::Failed { reason: reason.to_owned() }, "failed"),
        };
        work.state = match &step {
            // `on-failure: continue` is for a command that fails, not for one that the guard has stopped.
            Some(step) if !is_denied => super::procedures::apply_failure_policy(step, state),
            Some(_) | None => state,
        };
        work.ended_at = Some(now);
        work.soak = Default::default();
        log_event(run, now, Some(step_id.clone()), format!("{label}: {reason}"));
        let touched = self.advance_run(id);
        Ok(StateChange { reply: Reply::Ok, touched, text: format!("{step_id}: {label}: {reason}") })
    }

    /// Invariant OneWriter: the target gets authority once every other region that had it is fenced.
    pub(super) fn grant(&mut self, id: &RunId, step_id: &StepId) -> ApplyResult {
        let now = self.now;
        self.check_not_gated(id, step_id, Direction::Forward)?;
        let run = self.live_run(id)?;
        if check_can_open(run, step_id, Direction::Forward, now)?.action != Action::Grant {
            return Err(invalid(format!("step {step_id} of {id} is not a grant")));
        }
        let (service_id, from, to, generation) =
            (run.plan.service.clone(), run.plan.from.clone(), run.plan.to.clone(), run.plan.generation);
        let service = self.services.get(&service_id).ok_or_else(|| not_found(format!("no service {service_id}")))?;
        let leased = service.manifest.fence.is_leased();
        let run = self.runs.get(id).ok_or_else(|| not_found(format!("no run {id}")))?;
        let fenced_state = match is_fenced_by_promotion(service, run) && was_fence_skipped(run) {
            true => AuthorityState::Proven { run: id.clone(), proof: FenceProof::Synchronous },
            false => fence_proof(run, service.authority.get(&from).filter(|_| leased), now)?,
        };
        let has_fence =
            leased || run.plan.steps.iter().any(|step| crate::policy::progress::fence::fences_source(&run.plan, step));
        let service =
            self.services.get_mut(&service_id).ok_or_else(|| not_found(format!("no service {service_id}")))?;
        if !has_fence
            && from != to
            && service.authority.get(&from).is_some_and(|old| old.state == AuthorityState::Granted)
        {
            return Err(precondition(format!("{from} has write authority and the plan has no step that fences it")));
        }
        for (region, authority) in &service.authority {
            if authority.state.may_write() && *region != to && *region != from {
                return Err(precondition(format!("{region} has write authority and no step fenced it")));
            }
        }
        if let Some(authority) = service.authority.get_mut(&from) {
            authority.state = fenced_state;
        }
        service.authority.insert(to.clone(), Authority { generation, state: AuthorityState::Granted });
        service.rejoined.remove(&from);
        service.reset_leases();
        let unproven = service.authority.get(&from).is_some_and(|old| old.state.is_unproven());
        let run = self.live_run(id)?;
        let work = work_mut(run, step_id, Direction::Forward)?;
        work.state = ExecutionState::Done;
        work.started_at.get_or_insert(now);
        work.ended_at = Some(now);
        log_event(run, now, Some(step_id.clone()), format!("{to} has write authority at generation {generation}"));
        let mut touched = if unproven { self.start_deferred_fence(id) } else { Vec::new() };
        touched.extend(self.advance_run(id));
        touched.push(Entity::Service(service_id));
        Ok(StateChange {
            reply: Reply::Ok,
            touched,
            text: format!("{to} has write authority at generation {generation}"),
        })
    }
}

/// Requires that all fence steps are done, or skipped by a data-loss approval of two people that is still valid. A
/// region with leases must be proven fenced by this run, or accepted by two people.
fn fence_proof(run: &Run, leased: Option<&Authority>, now: Timestamp) -> Result<AuthorityState, Refusal> {
    let mut unproven = leased.is_some_and(|old| old.state.may_write());
    let mut needs_approval = unproven;
    for step in run.plan.steps.iter().filter(|step| crate::policy::progress::fence::fences_source(&run.plan, step)) {
        match run.steps.get(&step.id).map(|work| &work.forward.state) {
            Some(ExecutionState::Done) => {}
            Some(ExecutionState::Skipped { .. }) => {
                needs_approval = true;
                // The old region is fenced even if the wait for its last writes in the new region was skipped.
                unproven |= step.region == run.plan.from;
            }
            Some(
                ExecutionState::Waiting
                | ExecutionState::Open
                | ExecutionState::Backoff { .. }
                | ExecutionState::Failed { .. },
            )
            | None => {
                return Err(precondition(format!("{} is not fenced yet: step {} is not done", run.plan.from, step.id)));
            }
        }
    }
    if let Some(proven @ AuthorityState::Proven { run: by, .. }) = leased.map(|old| &old.state)
        && *by == run.id
    {
        return Ok(proven.clone());
    }
    if needs_approval {
        let keys = crate::policy::progress::approvals::loss_approval_keys(run, now);
        if keys.len() < crate::auth::APPROVALS_NEEDED {
            return Err(precondition(format!(
                "the approval to treat {} as fenced has expired or was withdrawn: two people must approve {} \
                 again",
                run.plan.from, run.id
            )));
        }
        if unproven {
            return Ok(AuthorityState::AssumedFenced { run: run.id.clone(), keys });
        }
    }
    Ok(AuthorityState::Fenced { run: run.id.clone() })
}

/// May an intent for this direction of this step be opened now? Order rules are enforced here, not by convention.
pub(super) fn check_can_open<'r>(
    run: &'r Run,
    step_id: &StepId,
    direction: Direction,
    now: Timestamp,
) -> Result<&'r Step, Refusal> {
    require_in_progress(run, step_id, direction)?;
    if let Some(pause) = &run.paused {
        return Err(precondition(format!("run {} is paused by {}", run.id, pause.by)));
    }
    let (step, _) = run.step(step_id).ok_or_else(|| not_found(format!("run {} has no step {step_id}", run.id)))?;
    let work = run
        .work(step_id, direction)
        .ok_or_else(|| invalid(format!("step {step_id} of {} has nothing to undo", run.id)))?;
    match &work.state {
        ExecutionState::Waiting => {}
        ExecutionState::Backoff { until, .. } if *until <= now => {}
        ExecutionState::Backoff { until, .. } => {
            return Err(precondition(format!("step {step_id} of {} waits until {until}", run.id)));
        }
        state @ (ExecutionState::Open
        | ExecutionState::Done
        | ExecutionState::Skipped { .. }
        | ExecutionState::Failed { .. }) => {
            return Err(conflict(format!("step {step_id} of {} is {} already", run.id, state.name())));
        }
    }
    if work.intents.len() >= INTENTS_MAX {
        return Err(precondition(format!("step {step_id} of {} has used its {INTENTS_MAX} intents", run.id)));
    }
    if !predecessors_settled(run, step, direction) {
        return Err(precondition(format!("step {step_id} of {} waits for another step", run.id)));
    }
    Ok(step)
}

fn require_in_progress(run: &Run, step: &StepId, direction: Direction) -> Result<(), Refusal> {
    let repeats = run.plan.step(step).is_some_and(|step| step.repeat().is_some()) && run.only_awaits_approval();
    if repeats && direction == Direction::Forward {
        return Ok(());
    }
    let is_allowed = match (&run.state, direction) {
        (RunState::Running, Direction::Forward) | (RunState::RollingBack, Direction::Undo) => true,
        (RunState::Running | RunState::RollingBack, _)
        | (RunState::Blocked { .. } | RunState::Done | RunState::Compensated | RunState::Refused { .. }, _) => false,
    };
    if is_allowed { Ok(()) } else { Err(precondition(format!("run {} is {}", run.id, run.state.name()))) }
}

fn state_after(work: &StepExecution, step: &Step, outcome: &StepOutcome, now: Timestamp) -> ExecutionState {
    let backoff = |reason: &str| {
        let times = u32::try_from(work.intents.len().saturating_sub(1)).unwrap_or(u32::MAX).min(16);
        let pause = step.retry.backoff_min.saturating_mul(1 << times).min(step.retry.backoff_max);
        ExecutionState::Backoff { until: now.plus(pause), reason: reason.to_owned() }
    };
    match outcome.result {
        OutcomeResult::Done => ExecutionState::Done,
        OutcomeResult::Refused { retry: false } => ExecutionState::Failed { reason: outcome.detail.clone() },
        OutcomeResult::Refused { retry: true } | OutcomeResult::Unknown if work.intents.len() >= INTENTS_MAX => {
            ExecutionState::Failed { reason: format!("{INTENTS_MAX} attempts failed: {}", outcome.detail) }
        }
        OutcomeResult::Refused { retry: true } if outcome.is_declined() => ExecutionState::Waiting,
        OutcomeResult::Refused { retry: true } | OutcomeResult::Unknown => backoff(&outcome.detail),
    }
}

/// A call of an older generation that may still arrive, where the provider would not refuse it.
pub(crate) fn blocking_call<'c>(
    calls: &'c [OpenCall],
    resource: &str,
    generation: crate::model::ids::Generation,
    now: Timestamp,
) -> Option<&'c OpenCall> {
    calls.iter().find(|call| call.blocks(resource, generation) && call.until > now)
}

/// Calls of the run's forward direction that may still arrive after it is over, for providers that cannot refuse them.
pub(super) fn outstanding_calls(run: &Run, direction: Direction, now: Timestamp) -> Vec<OpenCall> {
    let mut open: BTreeMap<String, OpenCall> = BTreeMap::new();
    for step in &run.plan.steps {
        let Some(work) = run.work(&step.id, direction) else { continue };
        let Ok(action) = action_of(step, direction) else { continue };
        if !action.mutates() || action.is_provider_checked() {
            continue;
        }
        // After a repeated call, the outcome of the first one stays unknown even when the step is done.
        let unknown_outcomes = work.intents.iter().filter(|intent| {
            intent.outcome.as_ref().is_none_or(|outcome| outcome.result == OutcomeResult::Unknown || outcome.calls > 1)
        });
        for intent in unknown_outcomes {
            let until = intent.finished_at.unwrap_or(now).plus(action.call_lifetime());
            let resource = action.resource(&step.region);
            let call = OpenCall { resource: resource.clone(), generation: intent.generation, until };
            let kept = open.entry(resource).or_insert_with(|| call.clone());
            kept.until = kept.until.max(until);
        }
    }
    open.into_values().filter(|call| call.until > now).collect()
}

pub(crate) fn action_of(step: &Step, direction: Direction) -> Result<&Action, Refusal> {
    step.action_in(direction).ok_or_else(|| invalid(format!("step {} has nothing to undo", step.id)))
}

pub(super) fn work_mut<'r>(
    run: &'r mut Run,
    step: &StepId,
    direction: Direction,
) -> Result<&'r mut StepExecution, Refusal> {
    let id = run.id.clone();
    let missing = || not_found(format!("run {id} has no step {step} to execute in that direction"));
    let steps = run.steps.get_mut(step).ok_or_else(missing)?;
    match direction {
        Direction::Forward => Ok(&mut steps.forward),
        Direction::Undo => steps.undo.as_mut().ok_or_else(missing),
    }
}

/// The regions that may write now, for checks of invariant OneWriter.
pub fn writers(authority: &BTreeMap<RegionId, Authority>) -> Vec<&RegionId> {
    authority
        .iter()
        .filter(|(_, authority)| authority.state == AuthorityState::Granted)
        .map(|(region, _)| region)
        .collect()
}
