//! Managed synchronous replication (`tests/models/tests/synchronous.rs`).
//!
//! Exactly one standby can confirm commits. So it has all of them, and its promotion, which stops its WAL receiver and
//! replays what that has flushed, leaves the old primary unable to confirm another. Before the promotion nothing is
//! changed, so an abort has nothing to reattach.

use super::leases::skip_remaining_fence_steps;
use super::runs::log_event;
use super::{ApplyResult, StateChange, conflict, precondition};
use crate::lease::FenceProof;
use crate::manifest::Manifest;
use crate::model::ids::{RegionId, RunId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::{Plan, PlanKind, PredictedLoss};
use crate::policy::progress::fence::{may_defer_fence, source_fence_steps};
use crate::state::alert::AlertKind;
use crate::state::run::{ExecutionState, Run, RunState};
use crate::state::{ClusterState, Entity, Refusal, Reply, Service};

impl ClusterState {
    /// Skips the fence and the catch-up. The grant checks the protection again, and starts the fence run.
    pub(super) fn defer_fence(&mut self, id: &RunId, region: &RegionId) -> ApplyResult {
        let now = self.now;
        let is_allowed = self.live_runs().any(|(service, run)| {
            run.id == *id
                && run.plan.from == *region
                && may_defer_fence(service, run)
                && self.halt_reason(run, now).is_none()
        });
        if !is_allowed {
            return Err(precondition(format!("run {id} may not continue without the fence of {region}")));
        }
        let (run, text) = (self.live_run(id)?, format!("{region} is fenced later: {}", FenceProof::Synchronous));
        // Even a fence that is done: the promotion would require its last WAL.
        for (step, _) in source_fence_steps(&run.plan) {
            if let Some(work) = run.steps.get_mut(&step) {
                work.forward.state = ExecutionState::Skipped { reason: text.clone() };
            }
        }
        skip_remaining_fence_steps(run, false, true, &text, now);
        log_event(run, now, None, text.clone());
        Ok(StateChange { reply: Reply::Ok, touched: self.advance_run(id), text })
    }

    /// Commits may have succeeded without the standby. Returns the failover that had expected no loss.
    pub(super) fn revoke_protection(&mut self, id: &ServiceId) -> Option<Entity> {
        let service = self.services.get_mut(id)?;
        let standby = service.synchronous_standby.take()?;
        let run = self.runs.get_mut(service.current_run.as_ref()?)?;
        (run.plan.kind == PlanKind::Failover && run.plan.to == standby).then(|| {
            run.loss = PredictedLoss::Unknown;
            Entity::Run(run.id.clone())
        })
    }
}

impl Service {
    /// Call it when a run starts, before any of its intents.
    pub(super) fn clear_protection_for(&mut self, plan: &Plan) {
        let rebuilds = matches!(plan.kind, PlanKind::Reprotect | PlanKind::Rejoin) && self.is_protected_by(&plan.to);
        self.synchronous_standby.take_if(|_| rebuilds || plan.kind == PlanKind::Replication);
    }

    /// Call it when a run ends. A step that people have skipped proves nothing.
    pub(super) fn record_protection(&mut self, run: &Run, now: Timestamp) {
        let is_proven = run.plan.kind == PlanKind::Replication
            && run.plan.to != self.active
            && run.state == RunState::Done
            && run.steps.values().all(|step| step.forward.state == ExecutionState::Done);
        if is_proven {
            self.synchronous_standby = Some(run.plan.to.clone());
            if let Some(alert) = self.alerts.get_mut(&AlertKind::NotSynchronous) {
                alert.resolved_at.get_or_insert(now);
            }
        }
    }
}

/// The protection can end between a plan and its commit without a new generation.
pub(super) fn check_protection(service: &Service, plan: &Plan) -> Result<(), Refusal> {
    let expects_no_loss = plan.kind == PlanKind::Failover && plan.loss == PredictedLoss::Nothing;
    if expects_no_loss && service.manifest.is_synchronous() && !service.is_protected_by(&plan.to) {
        return Err(conflict(format!("{} is no longer the synchronous standby: make the plan again", plan.to)));
    }
    Ok(())
}

/// Without `synchronous`, the mesh would neither release the waiting commits nor report them.
pub(super) fn check_no_blocked_commits(service: &Service, manifest: &Manifest) -> Result<(), Refusal> {
    if service.open_alert(AlertKind::CommitsBlocked).is_some() && !manifest.is_synchronous() {
        return Err(precondition(format!(
            "commits in {} wait for a standby, and removing `synchronous` would not release them: first restore the \
             standby, or set `on-standby-loss: continue` with the service enabled",
            service.active
        )));
    }
    Ok(())
}
