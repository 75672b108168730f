//! The signals about one fence that still count.

use std::time::Duration;

use super::{READ_TIMEOUT, read_interval, runs, subject};
use crate::health::signal::{FenceState, Reading};
use crate::health::{Evidence, Observation};
use crate::model::time::Timestamp;
use crate::plan::{Direction, PlanKind, Step};
use crate::state::run::{Run, RunState};
use crate::state::{ClusterState, Service};

/// Readings that may be missed before the last one is stale.
const MISSED_MAX: u32 = 3;
/// A signal that was delayed on its way appears more recent than it is. Without this margin, a reading from just before
/// the fence of a planned move could page people.
const DELAY_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct FenceReading {
    pub state: FenceState,
    pub at: Timestamp,
    /// If the fence is open or partial: since when.
    pub since: Timestamp,
}

pub(super) fn fresh_for(fence: &Step) -> Duration {
    read_interval(fence).saturating_mul(MISSED_MAX).saturating_add(READ_TIMEOUT)
}

/// The newest known state of the fence. Only agents of its own region count, and only for readings that began after the
/// mesh last changed it.
pub(super) fn latest(
    cluster: &ClusterState,
    service: &Service,
    fence: &Step,
    evidence: &Evidence,
) -> Option<FenceReading> {
    let (subject, changed_at) = (subject(fence), changed_at(cluster, service, fence));
    let is_relevant = |observation: &&Observation| {
        let observer = evidence.observers.get(&observation.signal.observer);
        observation.signal.subject == subject
            && observation.signal.region == fence.region
            && observer.is_some_and(|observer| observer.region == fence.region)
            && observation.observed_at > changed_at
            && evidence.now.since(observation.observed_at) <= fresh_for(fence)
    };
    let to_reading = |observation: &Observation| {
        let Reading::Fence { state, unfenced_for } = observation.signal.reading else { return None };
        let at = observation.observed_at;
        (state != FenceState::Unknown).then(|| FenceReading { state, at, since: at.minus(unfenced_for) })
    };
    let readings: Vec<FenceReading> =
        evidence.for_service(&service.manifest.service).iter().filter(is_relevant).filter_map(to_reading).collect();
    let newest = *readings.iter().max_by_key(|reading| reading.at)?;
    let since = readings.iter().filter(|reading| reading.state.allows_writes()).map(|reading| reading.since).min();
    let state = match newest.state == FenceState::Fenced && is_incomplete(cluster, service, fence) {
        true => FenceState::Unfenced,
        false => newest.state,
    };
    Some(FenceReading { state, since: since.unwrap_or(newest.at), ..newest })
}

/// Whether the last run that reapplied the fence was ended before the steps that complete it. Sessions outlive a
/// security group until the reboot, and no reading shows them.
pub(super) fn is_incomplete(cluster: &ClusterState, service: &Service, fence: &Step) -> bool {
    let resource = &fence.action.resource(&fence.region);
    let last_attempt = |run: &Run, step: &Step| {
        let work = run.steps.get(&step.id).filter(|_| step.action.mutates())?;
        let attempts = work.forward.intents.iter().chain(work.undo.iter().flat_map(|undo| &undo.intents));
        attempts.map(|intent| intent.seq).max().filter(|_| step.action.resource(&step.region) == *resource)
    };
    let is_interrupted = |run: &Run| {
        let is_pending = |step: &Step| {
            step.after.contains(&fence.id)
                && step.action.role().is_fence_proof()
                && run.work(&step.id, Direction::Forward).is_some_and(|work| !work.state.is_settled())
        };
        run.plan.kind == PlanKind::Fence
            && matches!(run.state, RunState::Refused { .. })
            && run.plan.steps.iter().any(is_pending)
    };
    if !runs(cluster, service).any(is_interrupted) {
        return false;
    }
    let attempts = runs(cluster, service)
        .flat_map(|run| run.plan.steps.iter().filter_map(move |step| Some((last_attempt(run, step)?, run))));
    attempts.max_by_key(|(seq, _)| *seq).is_some_and(|(_, run)| is_interrupted(run))
}

/// When the fence's resource was last changed by a step, or named by a manifest. A skipped fence counts too: the last
/// reading of a lost region must not page people about a second writer.
pub(super) fn changed_at(cluster: &ClusterState, service: &Service, fence: &Step) -> Timestamp {
    let resource = &fence.action.resource(&fence.region);
    let end_times = runs(cluster, service).flat_map(|run| {
        // Repeating a fence that was just repeated does no harm, and pages nobody again.
        let margin = if run.plan.kind == PlanKind::Fence { Duration::ZERO } else { DELAY_MAX };
        let changes = move |step: &&Step| step.action.mutates() && step.action.resource(&step.region) == *resource;
        let steps = run.plan.steps.iter().filter(changes).filter_map(|step| run.steps.get(&step.id));
        let executions = steps.flat_map(|step| std::iter::once(&step.forward).chain(&step.undo));
        executions.filter_map(move |work| Some(work.ended_at?.plus(margin)))
    });
    end_times.fold(service.applied_at, Timestamp::max)
}
