//! The regions that clients depend on, and whether a failure there needs an alert of its own.

use std::collections::BTreeSet;

use crate::controller::routing;
use crate::health::{Evidence, Impact, SILENCE_MAX};
use crate::manifest::WriterMode;
use crate::model::ids::RegionId;
use crate::model::time::Timestamp;
use crate::plan::{Direction, PlanKind, Role, Step};
use crate::state::alert::Kind;
use crate::state::evaluation::Judgement;
use crate::state::run::{Run, RunState, Work, WorkState};
use crate::state::{Fleet, Service};

/// The active region and every region with a share of the traffic, including what a run in progress has changed.
pub fn serving<'f>(fleet: &'f Fleet, service: &'f Service) -> BTreeSet<&'f RegionId> {
    let region_of = |destination: &String| service.manifest.region_of(destination);
    let mut regions: BTreeSet<&RegionId> = service.shares.weights().keys().filter_map(region_of).collect();
    regions.insert(&service.active);
    let Some(run) = fleet.changing(service) else { return regions };
    let is_done = |step: &Step, way| run.work(&step.id, way).is_some_and(|work| work.state == WorkState::Done);
    let mut names = run.plan.steps.iter().filter(|step| step.action.role() == Role::Traffic);
    // A freeze can keep the result of a call unknown for hours.
    let is_in_doubt = |step: &Step| {
        let work = run.work(&step.id, Direction::Forward);
        work.is_some_and(|work| work.open_intent().is_some() || work.maybe_sent_since().is_some())
    };
    let may_have_changed =
        |step: &Step| (is_done(step, Direction::Forward) || is_in_doubt(step)) && !is_done(step, Direction::Undo);
    if !names.clone().any(may_have_changed) {
        return regions;
    }
    if run.plan.kind.moves() {
        let still_writes = service.authority.get(&run.plan.from).is_some_and(|old| old.state.may_write());
        if !still_writes && names.all(|step| is_done(step, Direction::Forward) && !is_done(step, Direction::Undo)) {
            regions.clear();
        }
        regions.insert(&run.plan.to);
    }
    regions.extend(run.plan.shares.weights().keys().filter_map(region_of));
    regions
}

/// The failure of a region that a move has fenced before a pause or a freeze stopped it. Health checks can miss that: a
/// fenced PostgreSQL server still answers the mesh's own user.
pub(super) fn left_fenced(fleet: &Fleet, service: &Service, region: &RegionId, now: Timestamp) -> Option<Impact> {
    let run = fleet.moving(service).filter(|run| run.plan.from == *region)?;
    let halted = fleet.halted(run, now)?;
    let done = |step: &Step, way| run.work(&step.id, way).filter(|work| work.state == WorkState::Done);
    let steps = |role| run.plan.steps.iter().filter(move |step| step.action.role() == role);
    let has_arrived = steps(Role::Promote).chain(steps(Role::Traffic)).all(|it| done(it, Direction::Forward).is_some());
    let fences = steps(Role::Fence).filter(|step| step.region == *region && done(step, Direction::Undo).is_none());
    // The result of a call that was sent just before the pause may not be recorded yet.
    let sent = fences.filter_map(|step| run.work(&step.id, Direction::Forward));
    let fenced_at = sent.filter_map(Work::first_attempt_at).min();
    let since = fenced_at.or(service.ending().map(|_| run.started_at)).filter(|_| !has_arrived)?;
    Some(Impact::Failing { since, reason: format!("its fence has begun, and the move has stopped ({halted})") })
}

/// The failure of an active region whose fence is closed: by hand, or by a run whose undo was given up.
pub(super) fn seen_fenced(service: &Service, region: &RegionId, judgement: &Judgement) -> Option<Impact> {
    let resource = judgement.readings.fenced.as_ref().filter(|_| *region == service.active && service.is_managed())?;
    let reason = format!("{resource} accepts no writes: it is fenced, or a replica. Open it, or move the service");
    Some(Impact::Failing { since: judgement.at, reason })
}

/// A region that keeps its clients only while its agents answer health checks, and has no connected agent. Its own checks
/// still pass, and nobody is left there to report that the name has drifted.
pub(super) fn failing_open(fleet: &Fleet, service: &Service, region: &RegionId, evidence: &Evidence) -> Option<Impact> {
    let is_target = routing::target(service, fleet.moving(service)) == region;
    if !is_target || !service.is_managed() || !routing::follows_health(&service.manifest) {
        return None;
    }
    let agents = evidence.observers.values().filter(|observer| observer.region == *region);
    let since = agents.filter_map(|agent| agent.heard_at).max();
    since.is_none_or(|at| evidence.now.since(at) >= SILENCE_MAX).then(|| Impact::Unobserved {
        since: since.unwrap_or(evidence.led_since),
        reason: format!(
            "no agent of {region} is connected. If none answers the DNS health checks, clients can be sent to the \
             other region. Start an agent in {region}"
        ),
    })
}

/// Whether people were already paged about the failure of `region` that began at `since`, or a move that makes progress
/// explains it.
pub(super) fn is_handled(
    fleet: &Fleet,
    service: &Service,
    region: &RegionId,
    since: Timestamp,
    evidence: &Evidence,
) -> bool {
    let Some(run) = fleet.moving(service) else {
        let is_paged = Kind::OF_VERDICT.into_iter().any(|kind| service.open_alert(kind).is_some());
        return *region == service.active && is_paged;
    };
    // A page from before the failure does not report it.
    let mut requests =
        [Kind::Consent, Kind::Approval, Kind::Decision].into_iter().filter_map(|kind| service.open_alert(kind));
    let is_paged = requests.any(|alert| alert.subject.split('/').next() == Some(run.id.as_str()) && alert.at >= since);
    let is_within_rto = evidence.now.since(since.max(run.started_at)) < service.manifest.objectives.rto;
    explains(service, run, region) && (is_paged || is_within_rto && makes_progress(fleet, run, evidence))
}

/// A failover leaves a region that fails. A move of the only writer interrupts both regions, from its first change on.
fn explains(service: &Service, run: &Run, region: &RegionId) -> bool {
    let interrupts = |step: &Step| {
        matches!(step.action.role(), Role::Fence | Role::StopRequests | Role::Traffic | Role::Promote)
            && run.work(&step.id, Direction::Forward).is_some_and(|work| !work.intents.is_empty())
    };
    let moves_writer = service.manifest.writer == WriterMode::Single
        && (service.ending().is_some() || run.plan.steps.iter().any(interrupts));
    match *region == run.plan.from {
        true => moves_writer || run.plan.kind == PlanKind::Failover,
        false => moves_writer && *region == run.plan.to,
    }
}

fn makes_progress(fleet: &Fleet, run: &Run, evidence: &Evidence) -> bool {
    let destination = if run.unwind.is_some() { &run.plan.from } else { &run.plan.to };
    let mut agents = evidence.observers.values().filter(|observer| observer.region == *destination);
    let mut work = run.steps.values().flat_map(|step| std::iter::once(&step.forward).chain(&step.undo));
    matches!(run.state, RunState::Running | RunState::Unwinding)
        && fleet.halted(run, evidence.now).is_none()
        && !work.any(|work| work.is_unanswered())
        && agents.any(|agent| agent.heard_at.is_some_and(|at| evidence.now.since(at) < SILENCE_MAX))
}
