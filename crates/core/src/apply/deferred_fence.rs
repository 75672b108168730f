//! Fences a region that lost its write authority without proof (invariant FenceOnReturn).
//!
//! With the approval of two people, another region is promoted although the old one may accept writes when it returns.
//! So the grant starts a second run, which repeats the skipped fence. That run has no time limit, and a freeze, a pause
//! or the end of the first run does not stop it. It ends only when the providers show the region fenced, or two people
//! state that a database is gone.

use std::time::Duration;

use super::run_control::{prepare_undo, prune_intents};
use super::runs::log_event;
use super::steps::{blocking_call, outstanding_calls};
use super::{ApplyResult, StateChange, not_found, precondition};
use crate::lease::FenceProof;
use crate::model::ids::{Generation, Hash32, RegionId, RunId, ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::plan::{Direction, Plan, PlanKind, Step};
use crate::planner::fence::{RETRY_FENCE, deferred_fence_plan};
use crate::policy::progress::fence::{isolates_source, needs_lease_expiry_proof, source_fence_steps};
use crate::state::alert::{AlertKind, DriftPhase};
use crate::state::run::{
    BY_MESH, ExecutionState, Intent, OutcomeResult, Rollback, Run, RunCause, RunState, StepExecution,
};
use crate::state::{AuthorityState, ClusterState, Entity, FenceRun, Refusal, Reply, Service};

/// Longest pause after an attempt that failed at once: a refusal that lasts for days must not fill the log.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The same, while agents see the region accept writes.
const BACKOFF_MAX_WHILE_WRITABLE: Duration = Duration::from_secs(10);

impl ClusterState {
    /// Call it when the grant of `failover` is applied.
    pub(super) fn start_deferred_fence(&mut self, failover: &RunId) -> Vec<Entity> {
        let Some(run) = self.runs.get(failover) else { return Vec::new() };
        let Some(service) = self.services.get(&run.plan.service) else { return Vec::new() };
        let Some(id) = fence_run_id(failover) else { return Vec::new() };
        let (plan, hash) = (deferred_fence_plan(&run.plan), run.plan_hash);
        let is_self_fencing =
            service.manifest.fence.is_leased() && service.manifest.fence.dead_man_reaction().is_some();
        if plan.steps.is_empty() && !is_self_fencing {
            return Vec::new();
        }
        self.start_fence_run(&id, &plan, hash)
    }

    /// The run continues until the region is seen fenced.
    pub(super) fn start_fence_run(&mut self, id: &RunId, plan: &Plan, hash: Hash32) -> Vec<Entity> {
        let (region, service) = (plan.from.clone(), plan.service.clone());
        let mut fence_run = Run::new(id.clone(), plan, hash, "mesh", &RunCause::Manual, self.now);
        let text = format!("{region} may still accept writes: the mesh fences it as soon as it is reachable");
        log_event(&mut fence_run, self.now, None, text);
        self.runs.insert(id.clone(), fence_run);
        if let Some(service) = self.services.get_mut(&service) {
            service.fence_runs.insert(region, FenceRun { run: id.clone(), since: self.now, is_refence: false });
        }
        vec![Entity::Run(id.clone()), Entity::Service(service)]
    }

    /// `failover` was aborted, and its old region has write authority again at `generation`. Unfences everything that
    /// was fenced there since the grant.
    pub(super) fn roll_back_deferred_fence(&mut self, failover: &RunId, generation: Generation) -> Vec<Entity> {
        let now = self.now;
        let Some(id) = fence_run_id(failover) else { return Vec::new() };
        let planned = self.runs.get(failover).into_iter().flat_map(|run| &run.plan.steps);
        let checks: Vec<Step> = planned.filter(|step| step.action.checks_replica()).cloned().collect();
        let Some(id) = self.run_to_roll_back(id) else { return Vec::new() };
        let Some(run) = self.runs.get_mut(&id) else { return Vec::new() };
        // The guard reads the failover's target with these steps before it unfences anything.
        for check in checks {
            run.steps.entry(check.id.clone()).or_default();
            run.plan.steps.push(Step { after: Default::default(), ..check });
        }
        let (service, region) = (run.plan.service.clone(), run.plan.from.clone());
        let reason = format!("{region} has its write authority back");
        let open = outstanding_calls(run, Direction::Forward, now);
        run.rollback = Some(Rollback { generation, by: "mesh".to_owned(), reason: reason.clone(), at: now });
        run.state = RunState::RollingBack;
        log_event(run, now, None, reason);
        prepare_undo(run, now);
        self.track_open_calls(&service, open);
        if let Some(existing) = self.services.get_mut(&service) {
            existing.fence_runs.insert(region, FenceRun { run: id.clone(), since: now, is_refence: false });
        }
        let mut touched = self.advance_run(&id);
        touched.push(Entity::Service(service));
        touched
    }

    /// The fence run itself while it is in progress. A finished run never changes (invariant Truthful), so a new run
    /// takes over the results of its steps.
    fn run_to_roll_back(&mut self, fence_run: RunId) -> Option<RunId> {
        let run = self.runs.get(&fence_run).filter(|run| run.rollback.is_none())?;
        if !run.state.is_terminal() {
            return Some(fence_run);
        }
        let id = RunId::new(format!("{}-undo", parent_failover(&fence_run)?))
            .ok()
            .filter(|id| !self.runs.contains_key(id))?;
        let new = Run::new(id.clone(), &run.plan, run.plan_hash, BY_MESH, &RunCause::Manual, self.now);
        self.runs.insert(id.clone(), Run { steps: run.steps.clone(), ..new });
        Some(id)
    }

    /// Agents see `region` open, so the failures that its fence run backs off from may be over. Returns that run.
    pub(super) fn end_backoff(&mut self, service: &ServiceId, region: &RegionId) -> Option<Entity> {
        let run = self.runs.get_mut(&self.services.get(service)?.fence_runs.get(region)?.run)?;
        for step in run.steps.values_mut() {
            if let ExecutionState::Backoff { until, .. } = &mut step.forward.state {
                *until = self.now.min(*until);
            }
        }
        Some(Entity::Run(run.id.clone()))
    }

    /// If the fence shows that the region is fenced, records that.
    pub(super) fn record_fenced(&mut self, id: &RunId) {
        let now = self.now;
        let Some(run) = self.runs.get_mut(id) else { return };
        let Some(service) = self.services.get_mut(&run.plan.service) else { return };
        let region = run.plan.from.clone();
        let unproven =
            service.fence_runs.get(&region).is_some_and(|fence_run| fence_run.run == *id && !fence_run.is_refence)
                && service.authority.get(&region).is_some_and(|authority| authority.state.is_unproven());
        if run.state != RunState::Running || !unproven || !confirms_fenced(run) {
            return;
        }
        if let Some(authority) = service.authority.get_mut(&region) {
            authority.state = AuthorityState::Fenced { run: id.clone() };
        }
        log_event(run, now, None, format!("{region} is fenced: confirmed by the provider"));
    }

    /// Records the proof that the leases of a region with a dead-man fence have ended. Its fence run has no step.
    pub(super) fn prove_deferred_fence(&mut self, id: &RunId, region: &RegionId, proof: &FenceProof) -> ApplyResult {
        let run = self.live_run(id)?;
        let (service_id, awaits_proof) =
            (run.plan.service.clone(), needs_lease_expiry_proof(&run.plan) && run.plan.from == *region);
        let service =
            self.services.get_mut(&service_id).ok_or_else(|| not_found(format!("no service {service_id}")))?;
        let authority = service.authority.get_mut(region).filter(|authority| authority.state.is_unproven());
        let Some(authority) =
            authority.filter(|_| awaits_proof && !matches!(proof, FenceProof::Accepted | FenceProof::Synchronous))
        else {
            return Err(precondition(format!("run {id} does not wait for {region} to be fenced")));
        };
        authority.state = AuthorityState::Proven { run: id.clone(), proof: proof.clone() };
        let (now, text) = (self.now, format!("{region} is fenced: {proof}"));
        log_event(self.live_run(id)?, now, None, text.clone());
        let mut touched = self.advance_run(id);
        touched.push(Entity::Service(service_id));
        Ok(StateChange { reply: Reply::Ok, touched, text })
    }

    /// Refuses a run that involves a region which is being fenced or unfenced: a rebuild, which would overwrite data
    /// that only this region has, or a failover to or from it.
    pub(super) fn check_no_pending_fence(&self, service: &Service, plan: &Plan) -> Result<(), Refusal> {
        let fence_run_of = |region: &RegionId| {
            self.runs.get(&service.fence_runs.get(region).filter(|fence_run| !fence_run.is_refence)?.run)
        };
        let blocking_run = |region: &RegionId| match (plan.kind, fence_run_of(region)) {
            (PlanKind::Rejoin | PlanKind::Reprotect, Some(run)) => Some(run),
            (PlanKind::Failover | PlanKind::Switchover, Some(run)) => {
                let is_unfenced = service.unfenced_regions().any(|(unfenced, _)| unfenced == region);
                Some(run).filter(|run| is_unfenced || run.state != RunState::Running)
            }
            (
                PlanKind::TrafficSetup
                | PlanKind::TrafficRepair
                | PlanKind::Replication
                | PlanKind::Shift
                | PlanKind::Fence
                | PlanKind::Procedure,
                _,
            )
            | (_, None) => None,
        };
        let Some(run) = [&plan.to, &plan.from].into_iter().find_map(blocking_run) else { return Ok(()) };
        let region = &run.plan.from;
        let reason = match run.state {
            RunState::Running if service.unfenced_regions().any(|(unfenced, _)| unfenced == region) => {
                format!("{region} may still accept writes (not proven fenced since {})", run.started_at)
            }
            RunState::Running => format!("the snapshot of the writes that only {region} has is not finished"),
            RunState::RollingBack
            | RunState::Blocked { .. }
            | RunState::Done
            | RunState::Compensated
            | RunState::Refused { .. } => format!("{region} is being unfenced"),
        };
        Err(precondition(format!("{reason}: try again when run {} is done (`meshctl run watch {}`)", run.id, run.id)))
    }
}

/// Whether all steps that fence the region are done, and at least one is a proof. A throttle alone proves nothing.
pub(super) fn confirms_fenced(run: &Run) -> bool {
    let mut fence_steps = run.plan.steps.iter().filter(|step| isolates_source(&run.plan, step));
    let done =
        |step: &Step| run.work(&step.id, Direction::Forward).is_some_and(|work| work.state == ExecutionState::Done);
    source_fence_steps(&run.plan).next().is_some() && fence_steps.all(done)
}

pub(super) fn fence_run_id(failover: &RunId) -> Option<RunId> {
    RunId::new(format!("{failover}-fence")).ok()
}

/// The failover whose approval began the fence run `id`.
pub fn parent_failover(id: &RunId) -> Option<RunId> {
    RunId::new(id.as_str().strip_suffix("-fence")?).ok()
}

/// The state of a step after an attempt. Fence steps are retried without limit; a snapshot is not. No call since the
/// generation at which the region lost its authority unfences it.
pub(super) fn state_after(
    work: &StepExecution,
    step: &Step,
    intent: &Intent,
    service: &Service,
    revoked_at: Generation,
    now: Timestamp,
) -> ExecutionState {
    let Some(outcome) = &intent.outcome else { return ExecutionState::Open };
    let has_drift = |kind| {
        service
            .open_alert(kind)
            .is_some_and(|alert| alert.to == step.region && !alert.is_in_phase(DriftPhase::Corrected))
    };
    let is_writable = has_drift(AlertKind::SecondWriter) || has_drift(AlertKind::FenceDrift);
    let backoff = |reason: &str| {
        let times = u32::try_from(work.intents.len().saturating_sub(1)).unwrap_or(u32::MAX).min(16);
        let pause = RETRY_FENCE.backoff_min.saturating_mul(1 << times).min(if is_writable {
            BACKOFF_MAX_WHILE_WRITABLE
        } else {
            BACKOFF_MAX
        });
        // An attempt that lasted minutes needs no further backoff.
        ExecutionState::Backoff { until: intent.opened_at.plus(pause).max(now), reason: reason.to_owned() }
    };
    let resource = step.action.resource(&step.region);
    let pending_unfence = blocking_call(&service.open_calls, &resource, revoked_at, now);
    // Agents keep reading a fence that is restored, so its reboot need not wait for the older call.
    let is_watched = service.fence_runs.get(&step.region).is_some_and(|fence_run| fence_run.is_refence);
    match (outcome.result, pending_unfence.filter(|_| !is_watched)) {
        // An older call that unfences the region may still arrive: check once more after that.
        (OutcomeResult::Done, Some(call)) if step.action.mutates() => ExecutionState::Backoff {
            until: call.until,
            reason: format!("an older call to {resource} may still arrive until {}", call.until),
        },
        (OutcomeResult::Done, _) => ExecutionState::Done,
        (OutcomeResult::Refused { retry: false }, _) if step.action.snapshot().is_some() => {
            ExecutionState::Skipped { reason: format!("no snapshot: {}", outcome.detail) }
        }
        (OutcomeResult::Refused { .. } | OutcomeResult::Unknown, _) => backoff(&outcome.detail),
    }
}

/// Drops attempts that no longer matter, since unlimited retries would fill the list.
pub(super) fn prune_attempts(run: &mut Run, step: &StepId, now: Timestamp) {
    if let Some(work) = run.steps.get_mut(step) {
        prune_intents(&mut work.forward, now);
    }
}
