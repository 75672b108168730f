//! A failover switches to another region because its target cannot take over.
//!
//! It stays the same run at the same generation, so whatever has fenced the old region counts for the new target too.
//! Only a run whose target has no write authority yet may do this: no second region can have been made a writer
//! (invariant OneWriter).

use std::collections::BTreeMap;

use super::leases::skip_remaining_fence_steps;
use super::run_control::{prune_intents, restart_timeouts};
use super::runs::log_event;
use super::steps::outstanding_calls;
use super::{ApplyResult, StateChange, conflict, invalid, not_found, precondition};
use crate::controller::evaluation::RuleRecord;
use crate::lease::FenceProof;
use crate::manifest::LossPolicy;
use crate::model::ids::{AgentId, Hash32, IntentSeq, RunId, ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Direction, Plan, Step, StepRole};
use crate::policy::progress::standby::{is_loss_acceptable, may_change_target};
use crate::state::run::{ExecutionState, Intent, Run, RunCause, RunState, StepExecution, StepRun};
use crate::state::{AuthorityState, ClusterState, Entity, Refusal, Reply, Service};

impl ClusterState {
    pub(super) fn change_target(
        &mut self,
        id: &RunId,
        plan: &Plan,
        plan_hash: Hash32,
        safety: &[RuleRecord],
        reason: &str,
    ) -> ApplyResult {
        let now = self.now;
        plan.check().map_err(invalid)?;
        let run = self.runs.get(id).ok_or_else(|| not_found(format!("no run {id}")))?;
        let service =
            self.services.get(&plan.service).ok_or_else(|| not_found(format!("no service {}", plan.service)))?;
        self.check_change(service, run, plan)?;
        self.check_safety(service, plan, plan_hash, safety, &[])?;
        if let Some((busy, _)) = in_flight_mutations(run, plan).next() {
            return Err(precondition(format!("{} of {id} is running in {}", busy.id, busy.region)));
        }
        let proof = service.authority.get(&plan.from).and_then(|authority| {
            if let AuthorityState::Proven { run: by, proof } = &authority.state
                && by == id
            {
                Some(proof.clone())
            } else {
                None
            }
        });
        let steps = carried_over(run, plan, proof.is_some(), now);
        let is_loss_acceptable =
            service.manifest.policy.loss == LossPolicy::Accept || plan.loss.is_within(service.manifest.objectives.rpo);
        let dropped = Run { plan: Plan { steps: dropped_steps(run, plan), ..run.plan.clone() }, ..run.clone() };
        self.track_open_calls(&plan.service, outstanding_calls(&dropped, Direction::Forward, now));

        let run = self.live_run(id)?;
        let text = format!("{} cannot take over ({reason}): the run switches to {}", run.plan.to, plan.to);
        run.former_targets.insert(run.plan.to.clone(), reason.to_owned());
        (run.plan, run.plan_hash, run.loss, run.steps) = (plan.clone(), plan_hash, plan.loss.clone(), steps);
        // The promotion approval and the overrides apply only to the previous plan.
        run.promotion_approval = None;
        run.overrides.clear();
        run.state = RunState::Running;
        log_event(run, now, None, text.clone());
        if let Some(text) = not_undone(&dropped) {
            log_event(run, now, None, text);
        }
        if let Some(proof) = proof {
            skip_remaining_fence_steps(
                run,
                matches!(proof, FenceProof::Fenced { .. }),
                is_loss_acceptable,
                &proof.to_string(),
                now,
            );
        }
        restart_timeouts(run, now);
        let (by, is_automatic) = (run.requested_by.clone(), matches!(run.cause, RunCause::Automatic { .. }));
        self.notify_run_started(id, plan, &by, is_automatic);
        let mut touched = self.advance_run(id);
        touched.push(Entity::Service(plan.service.clone()));
        Ok(StateChange { reply: Reply::Ok, touched, text })
    }

    fn check_change(&self, service: &Service, run: &Run, plan: &Plan) -> Result<(), Refusal> {
        let id = &run.id;
        if let Some(reason) = self.halt_reason(run, self.now) {
            return Err(precondition(reason));
        }
        if !may_change_target(run) {
            return Err(precondition(format!(
                "run {id} is not moving forward, or {} is already taking over",
                run.plan.to
            )));
        }
        let identity = |plan: &Plan| (plan.service.clone(), plan.kind, plan.from.clone(), plan.generation);
        let is_new = plan.to != run.plan.to && plan.to != plan.from && !run.former_targets.contains_key(&plan.to);
        let is_known = service.manifest.regions.contains_key(&plan.to) && plan.manifest_version == service.version;
        if identity(plan) != identity(&run.plan) || !is_new || !is_known {
            return Err(conflict(format!("run {id} cannot continue with this plan to {}", plan.to)));
        }
        if !has_preflight_before_grant(plan) {
            return Err(invalid(format!("{} would get write authority before it has been checked", plan.to)));
        }
        super::synchronous::check_protection(service, plan)?;
        if !is_loss_acceptable(service, run, &plan.loss) {
            return Err(precondition(format!(
                "{} would lose more than was accepted: {}",
                plan.to,
                plan.loss.describe()
            )));
        }
        self.check_no_pending_fence(service, plan)?;
        self.check_target(service, plan)
    }

    /// The open intents that change the run's current target, if only they keep the run from switching to this plan.
    pub(crate) fn intents_blocking_target_change(
        &self,
        id: &RunId,
        plan: &Plan,
        plan_hash: Hash32,
        safety: &[RuleRecord],
    ) -> Vec<(ServiceId, AgentId, IntentSeq)> {
        let Some((run, service)) = self.runs.get(id).zip(self.services.get(&plan.service)) else { return Vec::new() };
        let is_allowed = self.check_change(service, run, plan).is_ok()
            && self.check_safety(service, plan, plan_hash, safety, &[]).is_ok();
        let in_target = in_flight_mutations(run, plan).filter(|(step, _)| is_allowed && step.region == run.plan.to);
        in_target.map(|(_, intent)| (plan.service.clone(), intent.agent.clone(), intent.seq)).collect()
    }
}

/// Steps that the new plan does not have, while an agent may send their calls.
fn in_flight_mutations<'r>(run: &'r Run, plan: &'r Plan) -> impl Iterator<Item = (&'r Step, &'r Intent)> {
    let open = run.open_intents().filter(move |(step, ..)| step.action.mutates() && !contains_step(plan, step));
    open.map(|(step, _, intent)| (step, intent))
}

/// Whether the grant waits for all checks of the target. The fence may be done already, so the usual order of steps
/// would not delay the grant.
fn has_preflight_before_grant(plan: &Plan) -> bool {
    let is_awaited = |preflight: &Step| {
        let mut grants = plan.steps.iter().filter(|step| step.action.role() == StepRole::Grant);
        grants.all(|grant| grant.after.contains(&preflight.id))
    };
    plan.steps.iter().filter(|step| step.action.role() == StepRole::TargetPreflight).all(is_awaited)
}

/// The progress of the steps that both plans have. A data-loss approval applies only to the plan that people saw, so
/// steps skipped by approval are retried. A proof that the old region is fenced is valid for every target.
fn carried_over(run: &Run, plan: &Plan, is_proven: bool, now: Timestamp) -> BTreeMap<StepId, StepRun> {
    let work = |step: &Step| {
        let mut work = run.steps.get(&step.id).filter(|_| contains_step(&run.plan, step)).cloned().unwrap_or_default();
        if !is_proven && matches!(work.forward.state, ExecutionState::Skipped { .. }) {
            reset_for_retry(&mut work.forward, now);
        }
        work
    };
    plan.steps.iter().map(|step| (step.id.clone(), work(step))).collect()
}

/// Resets a step but keeps its attempts: one may still be open, and an abort has to undo their effects.
fn reset_for_retry(work: &mut StepExecution, now: Timestamp) {
    work.state = if work.open_intent().is_some() { ExecutionState::Open } else { ExecutionState::Waiting };
    (work.started_at, work.ended_at) = (None, None);
    prune_intents(work, now);
}

/// Steps of the run that the new plan does not have.
fn dropped_steps(run: &Run, plan: &Plan) -> Vec<Step> {
    run.plan.steps.iter().filter(|step| !contains_step(plan, step)).cloned().collect()
}

/// What the run leaves behind, such as capacity in its former target.
fn not_undone(dropped: &Run) -> Option<String> {
    let has_started = |step: &&Step| {
        let work = dropped.work(&step.id, Direction::Forward);
        step.action.mutates() && work.is_some_and(|work| !work.intents.is_empty())
    };
    let steps = dropped.plan.steps.iter().filter(has_started).map(|step| format!("{} in {}", step.id, step.region));
    let steps: Vec<String> = steps.collect();
    (!steps.is_empty()).then(|| format!("not undone: {}", steps.join(", ")))
}

fn contains_step(plan: &Plan, step: &Step) -> bool {
    plan.step(&step.id).is_some_and(|existing| existing.region == step.region && existing.action == step.action)
}
