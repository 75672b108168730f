//! The signals about one fence that still count.

use std::time::Duration;

use super::{READ_TIMEOUT, read_every, runs, subject};
use crate::health::signal::{FenceState, Reading};
use crate::health::{Evidence, Sight};
use crate::model::time::Timestamp;
use crate::plan::{Direction, PlanKind, Step};
use crate::state::run::{Run, RunState};
use crate::state::{Fleet, Service};

/// Readings that may be missed before the last one is stale.
const MISSED_MAX: u32 = 3;
/// A signal that was delayed on its way appears more recent than it is. Without this margin, a reading from just before
/// the fence of a planned move could page people.
const DELAY_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct Latest {
    pub state: FenceState,
    pub at: Timestamp,
    /// If the fence is open or partial: since when.
    pub since: Timestamp,
}

pub(super) fn fresh_for(fence: &Step) -> Duration {
    read_every(fence).saturating_mul(MISSED_MAX).saturating_add(READ_TIMEOUT)
}

/// The newest known state of the fence. Only agents of its own region count, and only for readings that began after the
/// mesh last changed it.
pub(super) fn latest(fleet: &Fleet, service: &Service, fence: &Step, evidence: &Evidence) -> Option<Latest> {
    let (subject, changed_at) = (subject(fence), changed_at(fleet, service, fence));
    let counts = |sight: &&Sight| {
        let observer = evidence.observers.get(&sight.signal.observer);
        sight.signal.subject == subject
            && sight.signal.region == fence.region
            && observer.is_some_and(|observer| observer.region == fence.region)
            && sight.observed_at > changed_at
            && evidence.now.since(sight.observed_at) <= fresh_for(fence)
    };
    let known = |sight: &Sight| {
        let Reading::Fence { state, open_for } = sight.signal.reading else { return None };
        let at = sight.observed_at;
        (state != FenceState::Unknown).then(|| Latest { state, at, since: at.minus(open_for) })
    };
    let all: Vec<Latest> =
        evidence.of_service(&service.manifest.service).iter().filter(counts).filter_map(known).collect();
    let newest = *all.iter().max_by_key(|one| one.at)?;
    let since = all.iter().filter(|one| one.state.admits()).map(|one| one.since).min();
    let state = match newest.state == FenceState::Closed && is_incomplete(fleet, service, fence) {
        true => FenceState::Open,
        false => newest.state,
    };
    Some(Latest { state, since: since.unwrap_or(newest.at), ..newest })
}

/// Whether the last run that closed the fence again was ended before the steps that complete it. Sessions outlive a
/// security group until the reboot, and no reading shows them.
pub(super) fn is_incomplete(fleet: &Fleet, service: &Service, fence: &Step) -> bool {
    let resource = &fence.action.resource(&fence.region);
    let last_attempt = |run: &Run, step: &Step| {
        let work = run.steps.get(&step.id).filter(|_| step.action.mutates())?;
        let attempts = work.forward.intents.iter().chain(work.undo.iter().flat_map(|undo| &undo.intents));
        attempts.map(|intent| intent.seq).max().filter(|_| step.action.resource(&step.region) == *resource)
    };
    let is_interrupted = |run: &Run| {
        let is_left = |step: &Step| {
            step.after.contains(&fence.id)
                && step.action.role().closes()
                && run.work(&step.id, Direction::Forward).is_some_and(|work| !work.state.is_settled())
        };
        run.plan.kind == PlanKind::Fence
            && matches!(run.state, RunState::Refused { .. })
            && run.plan.steps.iter().any(is_left)
    };
    if !runs(fleet, service).any(is_interrupted) {
        return false;
    }
    let attempts = runs(fleet, service)
        .flat_map(|run| run.plan.steps.iter().filter_map(move |step| Some((last_attempt(run, step)?, run))));
    attempts.max_by_key(|(seq, _)| *seq).is_some_and(|(_, run)| is_interrupted(run))
}

/// When the fence's resource was last changed by a step, or named by a manifest.
fn changed_at(fleet: &Fleet, service: &Service, fence: &Step) -> Timestamp {
    let resource = &fence.action.resource(&fence.region);
    let ends = runs(fleet, service).flat_map(|run| {
        // Repeating a fence that was just repeated does no harm, and pages nobody again.
        let margin = if run.plan.kind == PlanKind::Fence { Duration::ZERO } else { DELAY_MAX };
        let changes = move |step: &&Step| step.action.mutates() && step.action.resource(&step.region) == *resource;
        let steps = run.plan.steps.iter().filter(changes).filter_map(|step| run.steps.get(&step.id));
        let works = steps.flat_map(|step| std::iter::once(&step.forward).chain(&step.undo));
        works.filter_map(move |work| Some(work.ended_at?.plus(margin)))
    });
    ends.fold(service.applied_at, Timestamp::max)
}
