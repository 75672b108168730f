//! Invariant FenceStays: the alerts about drift, and the runs that restore a fence. [`crate::controller::drift`]
//! decides what is due.

use std::collections::BTreeSet;
use std::time::Duration;

use super::deferred_fence::parent_failover;
use super::notifications::changed;
use super::preemption::STOPS_WITHIN;
use super::runs::log_event;
use super::{ApplyResult, StateChange, conflict, invalid, not_found, precondition};
use crate::alerts::notification;
use crate::controller::drift::{alert_kind, fence_blocker, open_alert};
use crate::model::ids::{Generation, Hash32, IntentSeq, RegionId, RunId, ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::plan::shift::Shares;
use crate::plan::{Plan, PlanKind, PredictedLoss, Step, TargetSystem};
use crate::planner::fence_steps;
use crate::state::alert::{Alert, AlertKind, DriftPhase};
use crate::state::run::{BY_MESH, ExecutionState, Run, RunCause, RunState};
use crate::state::{ClusterState, Entity, FenceRun, LostWrites, Refusal, Reply, Service};

/// A fence that a program keeps removing pages people at most this often.
const PAGE_INTERVAL_MIN: Duration = Duration::from_secs(60);

impl ClusterState {
    /// Begins the alert, or updates the open one without a new notification.
    pub(super) fn record_drift(
        &mut self,
        id: &ServiceId,
        kind: AlertKind,
        region: &RegionId,
        phase: DriftPhase,
        text: &str,
    ) -> ApplyResult {
        if !matches!(
            kind,
            AlertKind::SecondWriter
                | AlertKind::FenceDrift
                | AlertKind::DnsDrift
                | AlertKind::CommitsBlocked
                | AlertKind::NotSynchronous
        ) {
            return Err(invalid(format!("{} is not an alert about drift", kind.name())));
        }
        let now = self.now;
        let is_recorded = self.is_recorded_by_run(id, region, phase);
        let service = self.service_mut(id)?;
        let is_corrected = phase == DriftPhase::Corrected;
        let is_new = |alert: &Alert| {
            let has_recurred = alert.is_in_phase(DriftPhase::Corrected) && !is_corrected;
            has_recurred && (alert.acknowledged_by.is_some() || now.since(alert.at) >= PAGE_INTERVAL_MIN)
        };
        match service.alerts.get_mut(&kind).filter(|alert| alert.resolved_at.is_none() && !is_new(alert)) {
            Some(alert) => {
                (alert.subject, alert.to, alert.text) = (phase.name().to_owned(), region.clone(), text.to_owned())
            }
            None if is_corrected => return Err(conflict(format!("{id}: {} is already resolved", kind.name()))),
            None => {
                notification::raise(service, kind, Alert::new(kind, now, phase.name(), region, text, &service.manifest))
            }
        }
        let has_data =
            kind == AlertKind::SecondWriter || (kind == AlertKind::FenceDrift && service.manifest.copies_data());
        let is_listed = |lost: &LostWrites| lost.region == *region && lost.fenced_at.is_none();
        if has_data && !is_recorded && (!is_corrected || service.unresolved_lost_writes().any(is_listed)) {
            service.record_unfenced_writes(region, is_corrected.then_some(now));
        }
        let mut change = changed(id, text.to_owned());
        if kind == AlertKind::NotSynchronous {
            change.touched.extend(self.revoke_protection(id));
        }
        if matches!(kind, AlertKind::SecondWriter | AlertKind::FenceDrift) && !is_corrected {
            change.touched.extend(self.end_backoff(id, region));
        }
        Ok(change)
    }

    /// Whether the run that fences the region lists its writes. The fence after a restore or an emergency lists none.
    fn is_recorded_by_run(&self, id: &ServiceId, region: &RegionId, phase: DriftPhase) -> bool {
        let mut unfenced = self.services.get(id).into_iter().flat_map(Service::unfenced_regions);
        match unfenced.find(|(unfenced, _)| *unfenced == region) {
            Some((_, fence_run)) => {
                parent_failover(&fence_run.run).is_some_and(|failover| self.runs.contains_key(&failover))
            }
            None => phase == DriftPhase::Correcting,
        }
    }

    /// Repeats these fence steps, and those that follow them. If a run is already fencing the region, it gets the
    /// steps.
    pub(super) fn refence(
        &mut self,
        id: &ServiceId,
        region: &RegionId,
        generation: Generation,
        drifted_steps: &BTreeSet<StepId>,
    ) -> ApplyResult {
        let now = self.now;
        let steps = self.steps_to_repeat(id, region, generation, drifted_steps)?;
        let service = self.service_mut(id)?;
        let has_data = steps.iter().any(|step| guards_data(service, step));
        let is_unproven = service.unfenced_regions().any(|(unfenced, _)| unfenced == region);
        let (run_id, reply) = match service.fence_runs.get(region).map(|fence_run| fence_run.run.clone()) {
            Some(run) => (run, Reply::Ok),
            None => {
                let run = new_run(service, region, now)?;
                let run_id = run.id.clone();
                self.runs.insert(run_id.clone(), run);
                (run_id.clone(), Reply::RunStarted { run: run_id, existing: false })
            }
        };
        let run = self.live_run(&run_id)?;
        for step in steps {
            let work = &mut run.steps.entry(step.id.clone()).or_default().forward;
            if work.state.is_settled() {
                (work.state, work.ended_at) = (ExecutionState::Waiting, None);
            }
            if run.plan.step(&step.id).is_none() {
                run.plan.steps.push(step);
            }
        }
        let text = format!("agents found a fence of {region} open: the mesh fences it again");
        log_event(run, now, None, text.clone());
        // The fence of a region that was abandoned records its writes itself.
        if has_data && !is_unproven {
            self.service_mut(id)?.record_fence_drift(&run_id, region, None);
        }
        Ok(StateChange { reply, touched: vec![Entity::Run(run_id), Entity::Service(id.clone())], text })
    }

    fn steps_to_repeat(
        &self,
        id: &ServiceId,
        region: &RegionId,
        generation: Generation,
        drifted_steps: &BTreeSet<StepId>,
    ) -> Result<Vec<Step>, Refusal> {
        let service = self.services.get(id).ok_or_else(|| not_found(format!("no service {id}")))?;
        if generation != service.generation {
            return Err(conflict(format!("{id} has changed since the fence of {region} was seen open")));
        }
        if let Some(blocker) = fence_blocker(self, service, region, self.now) {
            return Err(precondition(blocker));
        }
        let fence_run = service.fence_runs.get(region).map(|fence_run| self.runs.get(&fence_run.run));
        if fence_run.is_some_and(|run| run.is_none_or(|run| run.state != RunState::Running)) {
            return Err(conflict(format!("{region} is being unfenced")));
        }
        let mut steps = fence_steps(&service.manifest, region);
        let is_fence = |id: &StepId| steps.iter().any(|step| step.id == *id && step.after.is_empty());
        if drifted_steps.is_empty() || !drifted_steps.iter().all(is_fence) {
            return Err(invalid(format!("these steps are not fences of {id} in {region}")));
        }
        steps.retain(|step| drifted_steps.contains(&step.id) || !step.after.is_disjoint(drifted_steps));
        // The fence removes the evidence, so a leader that is lost after it could not page anybody.
        if steps.iter().any(|step| open_alert(service, alert_kind(step)).is_none()) {
            return Err(precondition(format!("the alert about the open fence of {region} is not committed yet")));
        }
        Ok(steps)
    }

    /// Call it when a run is done. A database that it fenced again accepted writes until now.
    pub(super) fn record_refenced(&mut self, id: &RunId) {
        let now = self.now;
        let Some(run) = self.runs.get(id) else { return };
        let Some(service) = self.services.get_mut(&run.plan.service) else { return };
        let region = &run.plan.from;
        let is_refence =
            service.fence_runs.get(region).is_some_and(|fence_run| fence_run.is_refence && fence_run.run == *id);
        if is_refence && run.plan.steps.iter().any(|step| guards_data(service, step)) {
            service.record_fence_drift(id, region, Some(now));
        }
    }

    /// Ends the runs that restore a fence and may no longer do so. A run that only waited would act on an old reading
    /// later. The leader starts a new one if the fence is still open then.
    pub(super) fn end_blocked_fences(&mut self, id: &ServiceId) -> Vec<Entity> {
        let now = self.now;
        let Some(service) = self.services.get(id) else { return Vec::new() };
        let blocked = |(region, fence_run): (&RegionId, &FenceRun)| {
            let run = self.runs.get(&fence_run.run).filter(|_| fence_run.is_refence)?;
            let is_outdated = run.plan.manifest_version != service.version;
            let reason = fence_blocker(self, service, region, now)
                .or_else(|| is_outdated.then(|| "the manifest has changed".to_owned()))?;
            Some((run.id.clone(), reason))
        };
        let blocked: Vec<(RunId, String)> = service.fence_runs.iter().filter_map(blocked).collect();
        let mut touched = Vec::new();
        for (run_id, reason) in blocked {
            let Some(run) = self.runs.get_mut(&run_id) else { continue };
            let in_flight: Vec<String> =
                run.open_intents().map(|(step, _, _)| step.action.resource(&step.region)).collect();
            log_event(run, now, None, format!("ended: {reason}"));
            run.state = RunState::Refused { reason };
            touched.extend([self.end_run(&run_id, None), Entity::Run(run_id)]);
            let calls = self.services.get_mut(id).into_iter().flat_map(|service| &mut service.open_calls);
            for call in calls.filter(|call| in_flight.contains(&call.resource)) {
                call.until = call.until.plus(STOPS_WITHIN);
            }
        }
        touched
    }
}

/// Whether writes behind this fence stay in its region: it is a database's, or a hook in front of data that is copied.
fn guards_data(service: &Service, fence: &Step) -> bool {
    alert_kind(fence) == AlertKind::SecondWriter
        || (fence.action.system() == TargetSystem::Hook && service.manifest.copies_data())
}

/// A run without steps that fences `region`. It takes no generation, so its id has the number of an intent.
fn new_run(service: &mut Service, region: &RegionId, now: Timestamp) -> Result<Run, Refusal> {
    let number = IntentSeq(service.intent.0.saturating_add(1));
    let id = RunId::new(format!("{}-refence-{number}", service.manifest.service))
        .map_err(|error| invalid(error.to_string()))?;
    let plan = Plan {
        service: service.manifest.service.clone(),
        kind: PlanKind::Fence,
        from: region.clone(),
        to: region.clone(),
        manifest_version: service.version,
        generation: service.generation,
        steps: Vec::new(),
        warnings: Vec::new(),
        loss: PredictedLoss::Nothing,
        shares: Shares::default(),
        procedure: None,
        workflow: None,
    };
    service.intent = number;
    service.fence_runs.insert(region.clone(), FenceRun { run: id.clone(), since: now, is_refence: true });
    Ok(Run::new(id, &plan, Hash32::default(), BY_MESH, &RunCause::Manual, now))
}
