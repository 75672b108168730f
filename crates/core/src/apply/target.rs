//! A failover switches to another region because its target cannot take over.
//!
//! It stays the same run at the same generation, so whatever has closed the old region counts for the new target too. Only a
//! run whose target has no write authority yet may do this: no second region can have been made a writer (invariant OneWriter).

use std::collections::BTreeMap;

use super::leases::go_on_without_fence;
use super::orders::{begin_windows, make_room};
use super::runs::note;
use super::steps::calls_left_open;
use super::{Change, Outcome, conflict, invalid, not_found, precondition};
use crate::controller::evaluation::RuleRecord;
use crate::lease::Proof;
use crate::manifest::LossPolicy;
use crate::model::ids::{AgentId, Hash32, IntentSeq, RunId, ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Direction, Plan, Role, Step};
use crate::policy::progress::standby::{bears, may_change_target};
use crate::state::run::{Cause, Intent, Run, RunState, StepRun, Work, WorkState};
use crate::state::{AuthorityState, Entity, Fleet, Refusal, Reply, Service};

impl Fleet {
    pub(super) fn change_target(
        &mut self,
        id: &RunId,
        plan: &Plan,
        plan_hash: Hash32,
        safety: &[RuleRecord],
        reason: &str,
    ) -> Outcome {
        let now = self.now;
        plan.check().map_err(invalid)?;
        let run = self.runs.get(id).ok_or_else(|| not_found(format!("no run {id}")))?;
        let service =
            self.services.get(&plan.service).ok_or_else(|| not_found(format!("no service {}", plan.service)))?;
        self.check_change(service, run, plan)?;
        self.check_safety(service, plan, plan_hash, safety, &[])?;
        if let Some((busy, _)) = still_changing(run, plan).next() {
            return Err(precondition(format!("{} of {id} is being carried out in {}", busy.id, busy.region)));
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
        let is_bearable =
            service.manifest.policy.loss == LossPolicy::Accept || plan.loss.within(service.manifest.objectives.rpo);
        let dropped = Run { plan: Plan { steps: left_out(run, plan), ..run.plan.clone() }, ..run.clone() };
        self.keep_open_calls(&plan.service, calls_left_open(&dropped, Direction::Forward, now));

        let run = self.live_run(id)?;
        let text = format!("{} cannot take over ({reason}): the run switches to {}", run.plan.to, plan.to);
        run.former_targets.insert(run.plan.to.clone(), reason.to_owned());
        (run.plan, run.plan_hash, run.loss, run.steps) = (plan.clone(), plan_hash, plan.loss.clone(), steps);
        // People approved the release and the overrides only for the previous plan.
        run.released = None;
        run.overrides.clear();
        run.state = RunState::Running;
        note(run, now, None, text.clone());
        if let Some(text) = not_undone(&dropped) {
            note(run, now, None, text);
        }
        if let Some(proof) = proof {
            go_on_without_fence(run, matches!(proof, Proof::Fenced { .. }), is_bearable, &proof.to_string(), now);
        }
        begin_windows(run, now);
        let (by, is_automatic) = (run.requested_by.clone(), matches!(run.cause, Cause::Automatic { .. }));
        self.note_began(id, plan, &by, is_automatic);
        let mut touched = self.settle(id);
        touched.push(Entity::Service(plan.service.clone()));
        Ok(Change { reply: Reply::Ok, touched, text })
    }

    fn check_change(&self, service: &Service, run: &Run, plan: &Plan) -> Result<(), Refusal> {
        let id = &run.id;
        if let Some(why) = self.halted(run, self.now) {
            return Err(precondition(why));
        }
        if !may_change_target(run) {
            return Err(precondition(format!(
                "run {id} is not moving forward, or {} is already taking over",
                run.plan.to
            )));
        }
        let is_of_run = |plan: &Plan| (plan.service.clone(), plan.kind, plan.from.clone(), plan.generation);
        let is_new = plan.to != run.plan.to && plan.to != plan.from && !run.former_targets.contains_key(&plan.to);
        let is_known = service.manifest.regions.contains_key(&plan.to) && plan.manifest_version == service.version;
        if is_of_run(plan) != is_of_run(&run.plan) || !is_new || !is_known {
            return Err(conflict(format!("run {id} cannot continue with this plan to {}", plan.to)));
        }
        if !looks_before_the_grant(plan) {
            return Err(invalid(format!("{} would get write authority before it has been checked", plan.to)));
        }
        if !bears(service, run, &plan.loss) {
            return Err(precondition(format!(
                "{} would lose more than was accepted: {}",
                plan.to,
                plan.loss.in_words()
            )));
        }
        self.check_closed(service, plan)?;
        self.check_target(service, plan)
    }

    /// The open intents that change the run's current target, if only they keep the run from switching to this plan.
    pub(crate) fn holds_target(
        &self,
        id: &RunId,
        plan: &Plan,
        plan_hash: Hash32,
        safety: &[RuleRecord],
    ) -> Vec<(ServiceId, AgentId, IntentSeq)> {
        let Some((run, service)) = self.runs.get(id).zip(self.services.get(&plan.service)) else { return Vec::new() };
        let fits = self.check_change(service, run, plan).is_ok()
            && self.check_safety(service, plan, plan_hash, safety, &[]).is_ok();
        let there = still_changing(run, plan).filter(|(step, _)| fits && step.region == run.plan.to);
        there.map(|(_, intent)| (plan.service.clone(), intent.agent.clone(), intent.seq)).collect()
    }
}

/// Steps that the new plan does not have, while an agent may send their calls.
fn still_changing<'r>(run: &'r Run, plan: &'r Plan) -> impl Iterator<Item = (&'r Step, &'r Intent)> {
    let open = run.open_intents().filter(move |(step, ..)| step.action.mutates() && !is_in(plan, step));
    open.map(|(step, _, intent)| (step, intent))
}

/// Whether the grant waits for all checks of the target. The fence may be done already, so the usual order of steps
/// would not delay the grant.
fn looks_before_the_grant(plan: &Plan) -> bool {
    let is_awaited = |look: &Step| {
        let mut grants = plan.steps.iter().filter(|step| step.action.role() == Role::Grant);
        grants.all(|grant| grant.after.contains(&look.id))
    };
    plan.steps.iter().filter(|step| step.action.role() == Role::LookAtTarget).all(is_awaited)
}

/// The progress of the steps that both plans have. A consent applies only to the plan that people saw, so steps skipped
/// by consent are retried. A proof that the old region is closed is valid for every target.
fn carried_over(run: &Run, plan: &Plan, is_proven: bool, now: Timestamp) -> BTreeMap<StepId, StepRun> {
    let work = |step: &Step| {
        let mut work = run.steps.get(&step.id).filter(|_| is_in(&run.plan, step)).cloned().unwrap_or_default();
        if !is_proven && matches!(work.forward.state, WorkState::Skipped { .. }) {
            try_again(&mut work.forward, now);
        }
        work
    };
    plan.steps.iter().map(|step| (step.id.clone(), work(step))).collect()
}

/// Resets a step but keeps its attempts: one may still be open, and an abort has to undo their effects.
fn try_again(work: &mut Work, now: Timestamp) {
    work.state = if work.open_intent().is_some() { WorkState::Open } else { WorkState::Waiting };
    (work.started_at, work.ended_at) = (None, None);
    make_room(work, now);
}

/// Steps of the run that the new plan does not have.
fn left_out(run: &Run, plan: &Plan) -> Vec<Step> {
    run.plan.steps.iter().filter(|step| !is_in(plan, step)).cloned().collect()
}

/// What the run leaves behind, such as capacity in its former target.
fn not_undone(dropped: &Run) -> Option<String> {
    let has_begun = |step: &&Step| {
        let work = dropped.work(&step.id, Direction::Forward);
        step.action.mutates() && work.is_some_and(|work| !work.intents.is_empty())
    };
    let steps = dropped.plan.steps.iter().filter(has_begun).map(|step| format!("{} in {}", step.id, step.region));
    let steps: Vec<String> = steps.collect();
    (!steps.is_empty()).then(|| format!("not undone: {}", steps.join(", ")))
}

fn is_in(plan: &Plan, step: &Step) -> bool {
    plan.step(&step.id).is_some_and(|known| known.region == step.region && known.action == step.action)
}
