//! Closes a region that lost its write authority without proof (invariant FenceOnReturn).
//!
//! With the consent of two people, another region is promoted although the old one may accept writes when it returns.
//! So the grant starts a second run, which repeats the skipped fence. That run has no time limit, and a freeze, a pause
//! or the end of the first run does not stop it. It ends only when the providers show the region closed, or two people
//! state that a database is gone.

use std::time::Duration;

use super::orders::{make_room, prepare_undo};
use super::runs::note;
use super::steps::{blocking_call, calls_left_open};
use super::{Change, Outcome, not_found, precondition};
use crate::lease::Proof;
use crate::model::ids::{Generation, Hash32, RegionId, RunId, ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Direction, Plan, PlanKind, Step};
use crate::planner::closing::{LOOK, closing_plan};
use crate::policy::progress::fence::{closing_steps, leaves_old_region, needs_a_proof};
use crate::state::alert::{DriftPhase, Kind};
use crate::state::run::{BY_MESH, Cause, Intent, OutcomeResult, Run, RunState, Unwind, Work, WorkState};
use crate::state::{AuthorityState, Closing, Entity, Fleet, Refusal, Reply, Service};

/// Longest pause after an attempt that failed at once: a refusal that lasts for days must not fill the log.
const AGAIN_MAX: Duration = Duration::from_secs(60);
/// The same, while agents see the region accept writes.
const AGAIN_MAX_WHILE_OPEN: Duration = Duration::from_secs(10);

impl Fleet {
    /// Call it when the grant of `failover` is applied.
    pub(super) fn close_on_return(&mut self, failover: &RunId) -> Vec<Entity> {
        let Some(run) = self.runs.get(failover) else { return Vec::new() };
        let Some(service) = self.services.get(&run.plan.service) else { return Vec::new() };
        let Some(id) = closing_id(failover) else { return Vec::new() };
        let (plan, hash) = (closing_plan(&run.plan), run.plan_hash);
        let closes_automatically = service.manifest.fence.is_leased() && service.manifest.fence.dead_man().is_some();
        if plan.steps.is_empty() && !closes_automatically {
            return Vec::new();
        }
        self.begin_closing(&id, &plan, hash)
    }

    /// The run continues until the region is seen closed.
    pub(super) fn begin_closing(&mut self, id: &RunId, plan: &Plan, hash: Hash32) -> Vec<Entity> {
        let (region, service) = (plan.from.clone(), plan.service.clone());
        let mut closing = Run::new(id.clone(), plan, hash, "mesh", &Cause::Asked, self.now);
        let text = format!("{region} may still accept writes: the mesh fences it as soon as anything there answers");
        note(&mut closing, self.now, None, text);
        self.runs.insert(id.clone(), closing);
        if let Some(service) = self.services.get_mut(&service) {
            service.closing.insert(region, Closing { run: id.clone(), since: self.now, again: false });
        }
        vec![Entity::Run(id.clone()), Entity::Service(service)]
    }

    /// `failover` was aborted, and its old region has write authority again at `generation`. Reopens everything that
    /// was closed there since the grant.
    pub(super) fn reopen(&mut self, failover: &RunId, generation: Generation) -> Vec<Entity> {
        let now = self.now;
        let Some(id) = closing_id(failover) else { return Vec::new() };
        let planned = self.runs.get(failover).into_iter().flat_map(|run| &run.plan.steps);
        let checks: Vec<Step> = planned.filter(|step| step.action.checks_replica()).cloned().collect();
        let Some(id) = self.run_to_unwind(id) else { return Vec::new() };
        let Some(run) = self.runs.get_mut(&id) else { return Vec::new() };
        // The guard reads the failover's target with these steps before it reopens anything.
        for check in checks {
            run.steps.entry(check.id.clone()).or_default();
            run.plan.steps.push(Step { after: Default::default(), ..check });
        }
        let (service, region) = (run.plan.service.clone(), run.plan.from.clone());
        let reason = format!("{region} has its write authority back");
        let open = calls_left_open(run, Direction::Forward, now);
        run.unwind = Some(Unwind { generation, by: "mesh".to_owned(), reason: reason.clone(), at: now });
        run.state = RunState::Unwinding;
        note(run, now, None, reason);
        prepare_undo(run, now);
        self.keep_open_calls(&service, open);
        if let Some(known) = self.services.get_mut(&service) {
            known.closing.insert(region, Closing { run: id.clone(), since: now, again: false });
        }
        let mut touched = self.settle(&id);
        touched.push(Entity::Service(service));
        touched
    }

    /// The closing run itself while it is in progress. A finished run never changes (invariant Truthful), so a new run
    /// takes over the results of its steps.
    fn run_to_unwind(&mut self, closing: RunId) -> Option<RunId> {
        let run = self.runs.get(&closing).filter(|run| run.unwind.is_none())?;
        if !run.state.is_terminal() {
            return Some(closing);
        }
        let id = RunId::new(format!("{}-undo", begun_by(&closing)?)).ok().filter(|id| !self.runs.contains_key(id))?;
        let new = Run::new(id.clone(), &run.plan, run.plan_hash, BY_MESH, &Cause::Asked, self.now);
        self.runs.insert(id.clone(), Run { steps: run.steps.clone(), ..new });
        Some(id)
    }

    /// Agents see `region` open, so the failures that its closing run backs off from may be over. Returns that run.
    pub(super) fn end_backoff(&mut self, service: &ServiceId, region: &RegionId) -> Option<Entity> {
        let run = self.runs.get_mut(&self.services.get(service)?.closing.get(region)?.run)?;
        for step in run.steps.values_mut() {
            if let WorkState::Backoff { until, .. } = &mut step.forward.state {
                *until = self.now.min(*until);
            }
        }
        Some(Entity::Run(run.id.clone()))
    }

    /// If the fence shows that the region is closed, records that.
    pub(super) fn note_closed(&mut self, id: &RunId) {
        let now = self.now;
        let Some(run) = self.runs.get_mut(id) else { return };
        let Some(service) = self.services.get_mut(&run.plan.service) else { return };
        let region = run.plan.from.clone();
        let unproven = service.closing.get(&region).is_some_and(|closing| closing.run == *id && !closing.again)
            && service.authority.get(&region).is_some_and(|authority| authority.state.is_unproven());
        if run.state != RunState::Running || !unproven || !shows_closed(run) {
            return;
        }
        if let Some(authority) = service.authority.get_mut(&region) {
            authority.state = AuthorityState::Closed { run: id.clone() };
        }
        note(run, now, None, format!("{region} is closed: the provider shows its fence"));
    }

    /// Records the proof that the leases of a region with a dead-man fence have ended. Its closing run has no step.
    pub(super) fn prove_returned(&mut self, id: &RunId, region: &RegionId, proof: &Proof) -> Outcome {
        let run = self.live_run(id)?;
        let (service_id, now_known) = (run.plan.service.clone(), needs_a_proof(&run.plan) && run.plan.from == *region);
        let service =
            self.services.get_mut(&service_id).ok_or_else(|| not_found(format!("no service {service_id}")))?;
        let authority = service.authority.get_mut(region).filter(|authority| authority.state.is_unproven());
        let Some(authority) = authority.filter(|_| now_known && *proof != Proof::Accepted) else {
            return Err(precondition(format!("run {id} does not wait for {region} to be closed")));
        };
        authority.state = AuthorityState::Proven { run: id.clone(), proof: proof.clone() };
        let (now, text) = (self.now, format!("{region} is closed: {proof}"));
        note(self.live_run(id)?, now, None, text.clone());
        let mut touched = self.settle(id);
        touched.push(Entity::Service(service_id));
        Ok(Change { reply: Reply::Ok, touched, text })
    }

    /// Refuses a run that involves a region which is being closed or reopened: a rebuild, which would overwrite data
    /// that only this region has, or a failover to or from it.
    pub(super) fn check_closed(&self, service: &Service, plan: &Plan) -> Result<(), Refusal> {
        let closes =
            |region: &RegionId| self.runs.get(&service.closing.get(region).filter(|closing| !closing.again)?.run);
        let in_the_way = |region: &RegionId| match (plan.kind, closes(region)) {
            (PlanKind::Rejoin | PlanKind::Protect, Some(run)) => Some(run),
            (PlanKind::Failover | PlanKind::Switchover, Some(run)) => {
                let open = service.unclosed().any(|(unclosed, _)| unclosed == region);
                Some(run).filter(|run| open || run.state != RunState::Running)
            }
            (
                PlanKind::TrafficSetup
                | PlanKind::TrafficRepair
                | PlanKind::Shift
                | PlanKind::Fence
                | PlanKind::Procedure,
                _,
            )
            | (_, None) => None,
        };
        let Some(run) = [&plan.to, &plan.from].into_iter().find_map(in_the_way) else { return Ok(()) };
        let region = &run.plan.from;
        let why = match run.state {
            RunState::Running if service.unclosed().any(|(unclosed, _)| unclosed == region) => {
                format!("{region} may still accept writes (not proven closed since {})", run.started_at)
            }
            RunState::Running => format!("the snapshot of the writes that only {region} has is not finished"),
            RunState::Unwinding
            | RunState::Held { .. }
            | RunState::Done
            | RunState::Compensated
            | RunState::Refused { .. } => format!("{region} is being reopened"),
        };
        Err(precondition(format!("{why}: try again when run {} is done (`meshctl run watch {}`)", run.id, run.id)))
    }
}

/// Whether all steps that close the region are done, and at least one is a proof. A throttle alone proves nothing.
pub(super) fn shows_closed(run: &Run) -> bool {
    let mut closing = run.plan.steps.iter().filter(|step| leaves_old_region(&run.plan, step));
    let done = |step: &Step| run.work(&step.id, Direction::Forward).is_some_and(|work| work.state == WorkState::Done);
    closing_steps(&run.plan).next().is_some() && closing.all(done)
}

pub(super) fn closing_id(failover: &RunId) -> Option<RunId> {
    RunId::new(format!("{failover}-fence")).ok()
}

/// The failover whose consent began the closing run `id`.
pub fn begun_by(id: &RunId) -> Option<RunId> {
    RunId::new(id.as_str().strip_suffix("-fence")?).ok()
}

/// The state of a step after an attempt. Steps that close the region are retried without limit; a snapshot is not.
/// `begun` is the generation at which the region lost its authority: no call since then opens it.
pub(super) fn state_after(
    work: &Work,
    step: &Step,
    intent: &Intent,
    service: &Service,
    begun: Generation,
    now: Timestamp,
) -> WorkState {
    let Some(outcome) = &intent.outcome else { return WorkState::Open };
    let is_seen_open = |kind| {
        service.open_alert(kind).is_some_and(|alert| alert.to == step.region && !alert.is_in(DriftPhase::Corrected))
    };
    let is_open = is_seen_open(Kind::SecondWriter) || is_seen_open(Kind::Unfenced);
    let again = |reason: &str| {
        let times = u32::try_from(work.intents.len().saturating_sub(1)).unwrap_or(u32::MAX).min(16);
        let pause =
            LOOK.backoff_min.saturating_mul(1 << times).min(if is_open { AGAIN_MAX_WHILE_OPEN } else { AGAIN_MAX });
        // An attempt that lasted minutes needs no further backoff.
        WorkState::Backoff { until: intent.opened_at.plus(pause).max(now), reason: reason.to_owned() }
    };
    let resource = step.action.resource(&step.region);
    let reopened = blocking_call(&service.open_calls, &resource, begun, now);
    // Agents keep reading a fence that is closed again, so its reboot need not wait for the older call.
    let is_watched = service.closing.get(&step.region).is_some_and(|closing| closing.again);
    match (outcome.result, reopened.filter(|_| !is_watched)) {
        // An older call that opens the region again may still arrive: check once more after that.
        (OutcomeResult::Done, Some(call)) if step.action.mutates() => WorkState::Backoff {
            until: call.until,
            reason: format!("an older call to {resource} may still arrive until {}", call.until),
        },
        (OutcomeResult::Done, _) => WorkState::Done,
        (OutcomeResult::Refused { retry: false }, _) if step.action.snapshot().is_some() => {
            WorkState::Skipped { reason: format!("no snapshot: {}", outcome.detail) }
        }
        (OutcomeResult::Refused { .. } | OutcomeResult::Unknown, _) => again(&outcome.detail),
    }
}

/// Drops attempts that no longer matter, since unlimited retries would fill the list.
pub(super) fn forget_attempts(run: &mut Run, step: &StepId, now: Timestamp) {
    if let Some(work) = run.steps.get_mut(step) {
        make_room(&mut work.forward, now);
    }
}
