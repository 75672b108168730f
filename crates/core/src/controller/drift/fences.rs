//! A fence that is open outside the region that writes: page, and close it again.
//!
//! The mesh closes it only after it has seen the same resource of the writing region open at a later time. Otherwise
//! somebody may have moved the writer by hand, and the fence would stop the only one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::readings::{Latest, fresh_for, is_incomplete, latest};
use super::regions::{claimed_by, obstacle, writer};
use super::{end, has_run, is_down, kind_of, note, open_alert, watched};
use crate::health::signal::{FenceState, Reading};
use crate::health::{Evidence, SETTLE, Sight};
use crate::manifest::StandbyServes;
use crate::model::ids::{RegionId, RunId, StepId};
use crate::model::role::Role;
use crate::model::text::words;
use crate::plan::{Direction, Step, System};
use crate::state::alert::{DriftPhase, Kind};
use crate::state::run::{Run, RunState};
use crate::state::{Command, Fleet, Service};

const KINDS: [Kind; 2] = [Kind::SecondWriter, Kind::Unfenced];
/// A failover accepts a standby that was promoted by hand, but not once it is fenced. People get this long to start one.
const ADOPT_WITHIN: Duration = Duration::from_secs(300);
/// A correction takes a second, and its cause remains. So the alert lasts this long, unless a person acknowledges it.
const ALERT_KEPT_FOR: Duration = Duration::from_secs(1800);

/// What the mesh does about one open fence.
enum Response {
    /// The next reading of the writing region decides.
    Wait,
    Fence,
    /// This run is closing it.
    Fencing(RunId),
    Blocked(String),
    NoWriter,
}

#[derive(Clone, Copy)]
struct Watch<'a> {
    fleet: &'a Fleet,
    service: &'a Service,
    evidence: &'a Evidence,
    writer: &'a RegionId,
}

pub(super) fn due(fleet: &Fleet, service: &Service, evidence: &Evidence) -> Vec<Command> {
    let (id, writer) = (&service.manifest.service, writer(fleet, service));
    let is_open_elsewhere = |sight: &Sight| {
        sight.signal.region != *writer && matches!(sight.signal.reading, Reading::Fence { state, .. } if state.admits())
    };
    let has_alert = KINDS.into_iter().any(|kind| open_alert(service, kind).is_some());
    if !has_alert && !evidence.of_service(id).iter().any(is_open_elsewhere) {
        return Vec::new();
    }
    let watch = Watch { fleet, service, evidence, writer };
    let fences = service.manifest.regions.keys().flat_map(|region| watch.fences_of(region));
    let open: Vec<(Step, Response)> = fences.filter_map(|fence| watch.respond(&fence).map(|it| (fence, it))).collect();
    let mut commands: Vec<Command> = KINDS.into_iter().filter_map(|kind| watch.alert(kind, &open)).collect();
    let mut by_region: BTreeMap<RegionId, BTreeSet<StepId>> = BTreeMap::new();
    for (fence, _) in open.into_iter().filter(|(_, response)| matches!(response, Response::Fence)) {
        by_region.entry(fence.region).or_default().insert(fence.id);
    }
    let generation = service.generation;
    let again = |(region, steps)| Command::FenceAgain { service: id.clone(), region, generation, steps };
    commands.extend(by_region.into_iter().map(again));
    commands
}

/// The resource of the active region that agents see fenced, although no run moves the service.
pub(super) fn closed_in_active(fleet: &Fleet, service: &Service, evidence: &Evidence) -> Option<String> {
    let is_closed_here = |sight: &Sight| {
        sight.signal.region == service.active
            && matches!(sight.signal.reading, Reading::Fence { state: FenceState::Closed | FenceState::Partial, .. })
    };
    let is_expected = fleet.moving(service).is_some() || service.awaits_writer();
    if is_expected || !evidence.of_service(&service.manifest.service).iter().any(is_closed_here) {
        return None;
    }
    let is_closed = |fence: &Step| {
        let partial_stops = fence.action.properties().partial_fence_stops_clients;
        let stops = |state| state == FenceState::Closed || (state == FenceState::Partial && partial_stops);
        fence.action.role() == Role::Fence
            && latest(fleet, service, fence, evidence).is_some_and(|seen| stops(seen.state))
    };
    let fence = watched(&service.manifest, &service.active).into_iter().find(is_closed)?;
    Some(fence.action.resource(&fence.region))
}

/// The regions besides the writing one in which agents see a database or a hook open. Only the guard of a run needs them.
pub(super) fn writers(fleet: &Fleet, service: &Service, evidence: &Evidence) -> BTreeSet<RegionId> {
    if service.current_run.is_none() && service.procedure.is_none() {
        return BTreeSet::new();
    }
    let watch = Watch { fleet, service, evidence, writer: writer(fleet, service) };
    let is_open = |sight: &&Sight| matches!(sight.signal.reading, Reading::Fence { state: FenceState::Open, .. });
    let sights = evidence.of_service(&service.manifest.service).iter().filter(is_open);
    let alerted = open_alert(service, Kind::SecondWriter).map(|alert| &alert.to);
    let suspects: BTreeSet<&RegionId> = sights.map(|sight| &sight.signal.region).chain(alerted).collect();
    let is_writing = |fence: &Step| {
        fence.action.role() == Role::Fence && watch.latest(fence).is_some_and(|seen| seen.state == FenceState::Open)
    };
    let others = suspects.into_iter().filter(|region| *region != watch.writer);
    others.filter(|region| watch.fences_of(region).iter().any(is_writing)).cloned().collect()
}

impl Watch<'_> {
    /// The fences of `region` that have to be closed.
    fn fences_of(&self, region: &RegionId) -> Vec<Step> {
        let service = self.service;
        // The mesh closes hooks and stages only in a region that it leaves.
        let was_left = service.authority.contains_key(region);
        let is_desired = |fence: &Step| {
            let (system, stops_all) = (fence.action.system(), fence.action.properties().stops_all_requests);
            kind_of(fence) == Kind::SecondWriter
                || (system == System::Resource && !stops_all && has_run(service))
                || (system == System::Hook && was_left)
                || (stops_all && was_left && service.manifest.standby_serves == StandbyServes::Nothing)
        };
        watched(&service.manifest, region)
            .into_iter()
            .filter(|fence| region != self.writer && is_desired(fence))
            .collect()
    }

    /// `None` if the fence is not seen open, or a run may have opened it.
    fn respond(&self, fence: &Step) -> Option<Response> {
        let Self { fleet, service, evidence, writer } = *self;
        let seen = self.latest(fence).filter(|seen| seen.state.admits())?;
        let claimed = claimed_by(fleet, service, &fence.region);
        let is_at_work =
            |run: &Run| !matches!(run.state, RunState::Held { .. }) && fleet.halted(run, evidence.now).is_none();
        if claimed.is_some_and(is_at_work) {
            return None;
        }
        if let Some(counterpart) = watched(&service.manifest, writer).iter().find(|other| other.id == fence.id) {
            match self.latest(counterpart) {
                Some(there) if there.at < seen.since => return Some(Response::Wait),
                Some(there) if there.state == FenceState::Open => {}
                None if evidence.now.since(evidence.led_since) < SETTLE => return Some(Response::Wait),
                // The region may be the right writer, and people are already asked about that.
                Some(_) | None if claimed.is_some() || service.awaits_writer() => return None,
                Some(_) | None => return Some(self.closing(fence).unwrap_or(Response::NoWriter)),
            }
        }
        let blocked = || self.blocked(fence, seen).map(Response::Blocked);
        Some(self.closing(fence).or_else(blocked).unwrap_or(Response::Fence))
    }

    fn closing(&self, fence: &Step) -> Option<Response> {
        let run = self.fleet.runs.get(&self.service.closing.get(&fence.region)?.run)?;
        let is_open = run.unwind.is_none() && !run.work(&fence.id, Direction::Forward)?.state.is_settled();
        is_open.then(|| Response::Fencing(run.id.clone()))
    }

    fn blocked(&self, fence: &Step, seen: Latest) -> Option<String> {
        let (Self { fleet, service, evidence, writer }, region) = (*self, &fence.region);
        if let Some(obstacle) = obstacle(fleet, service, region, evidence.now) {
            return Some(obstacle);
        }
        if kind_of(fence) != Kind::SecondWriter {
            return None;
        }
        if fence.action.properties().managed_handover {
            return Some(
                "AWS has no fence for a cluster that has left its global cluster. Stop that cluster".to_owned(),
            );
        }
        let id = &service.manifest.service;
        let may_be_adopted = !service.authority.contains_key(region)
            && (evidence.now.since(seen.since) < ADOPT_WITHIN || is_down(service, writer, evidence));
        may_be_adopted.then(|| {
            format!(
                "it was promoted by hand, and `meshctl failover {id} --to {region}` can still adopt it. The mesh fences it \
                 after {}, unless {writer} is down",
                words(ADOPT_WITHIN)
            )
        })
    }

    fn alert(&self, kind: Kind, open: &[(Step, Response)]) -> Option<Command> {
        let open: Vec<&(Step, Response)> = open.iter().filter(|(fence, _)| kind_of(fence) == kind).collect();
        if open.is_empty() {
            return self.resolve(kind);
        }
        let described =
            open.into_iter().filter_map(|(fence, response)| Some((self.describe(fence, response)?, &fence.region)));
        let described: BTreeSet<((DriftPhase, String), &RegionId)> = described.collect();
        let ((phase, text), region) = described.first()?;
        let more = if described.len() > 1 { " Other fences are open, too." } else { "" };
        note(self.service, kind, region, *phase, format!("{text}{more}"))
    }

    fn describe(&self, fence: &Step, response: &Response) -> Option<(DriftPhase, String)> {
        let (writer, resource) = (self.writer, fence.action.resource(&fence.region));
        let is_database = kind_of(fence) == Kind::SecondWriter;
        let open = match is_database {
            true => format!("{resource} accepts writes, although {writer} is the region that writes."),
            false => format!("{resource} is open, although {writer} is the region that serves."),
        };
        let both = if is_database { format!("Now two databases accept writes: {open}") } else { open.clone() };
        Some(match response {
            Response::Wait => return None,
            Response::Fence => (DriftPhase::Correcting, format!("{both} The mesh fences it again.")),
            Response::Fencing(run) => {
                (DriftPhase::Correcting, format!("{both} The mesh fences it again: `meshctl run watch {run}`."))
            }
            Response::Blocked(why) => (DriftPhase::Blocked, format!("{both} The mesh does not fence it now: {why}.")),
            Response::NoWriter => (
                DriftPhase::NoWriter,
                format!(
                    "{open} The mesh fences it as soon as it sees {writer} open: now that could stop the service. To \
                     keep it open: `meshctl service disable {}`.",
                    self.service.manifest.service
                ),
            ),
        })
    }

    /// The next state of an alert whose fences are no longer seen open. Without readings, only a person can end it.
    fn resolve(&self, kind: Kind) -> Option<Command> {
        let Self { service, evidence, writer, .. } = *self;
        let alert = open_alert(service, kind)?;
        let region = &alert.to;
        let mut fences = self.fences_of(region);
        fences.retain(|fence| kind_of(fence) == kind);
        let Some(longest) = fences.iter().map(fresh_for).max() else { return Some(end(service, kind)) };
        let is_closing = service.closing.get(region).is_some_and(|closing| closing.again);
        if is_closing || fences.iter().any(|fence| is_incomplete(self.fleet, service, fence)) {
            return None;
        }
        let is_acknowledged = alert.acknowledged.is_some();
        if alert.is_in(DriftPhase::Corrected) {
            return (is_acknowledged || evidence.now.since(alert.at) >= ALERT_KEPT_FOR).then(|| end(service, kind));
        }
        if !fences.iter().all(|fence| self.latest(fence).is_some_and(|seen| seen.state == FenceState::Closed)) {
            return (is_acknowledged && evidence.now.since(evidence.led_since) >= longest).then(|| end(service, kind));
        }
        let was = match (kind == Kind::SecondWriter, alert.is_in(DriftPhase::NoWriter)) {
            (true, false) => format!("For a time, two databases accepted writes: in {region} and in {writer}."),
            (true, true) => {
                format!("A database in {region} accepted writes, although {writer} is the region that writes.")
            }
            (false, _) => format!("A fence in {region} was open, although {writer} is the region that serves."),
        };
        let text = format!("{was} {region} is fenced now. Find out what opened it, or it may open again.");
        note(service, kind, region, DriftPhase::Corrected, text)
    }

    fn latest(&self, fence: &Step) -> Option<Latest> {
        latest(self.fleet, self.service, fence, self.evidence)
    }
}
