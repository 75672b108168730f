//! A fence that is open outside the region that writes: page, and reapply it.
//!
//! The mesh reapplies it only after it has seen the same resource of the writing region open at a later time. Otherwise
//! somebody may have moved the writer by hand, and the fence would stop the only one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::readings::{FenceReading, changed_at, fresh_for, is_incomplete, latest};
use super::regions::{claimed_by, fence_blocker, writer};
use super::{alert_kind, has_run, is_down, open_alert, record_drift, resolve_alert, watched_fences};
use crate::health::signal::{FenceState, Reading};
use crate::health::{Evidence, LEADER_WARMUP, Observation};
use crate::lease::FenceProof;
use crate::manifest::StandbyServes;
use crate::model::ids::{RegionId, RunId, StepId};
use crate::model::role::StepRole;
use crate::model::text::format_duration;
use crate::plan::{Direction, Step, TargetSystem};
use crate::state::alert::{AlertKind, DriftPhase};
use crate::state::run::{Run, RunState};
use crate::state::{AuthorityState, ClusterState, Command, Service};

const KINDS: [AlertKind; 2] = [AlertKind::SecondWriter, AlertKind::FenceDrift];
/// A failover accepts a standby that was promoted by hand, but not once it is fenced. People get this long to start one.
const ADOPT_WITHIN: Duration = Duration::from_secs(300);
/// A correction takes a second, and its cause remains. So the alert lasts this long, unless a person acknowledges it.
const ALERT_KEPT_FOR: Duration = Duration::from_secs(1800);

/// What the mesh does about one open fence.
enum DriftResponse {
    /// The next reading of the writing region decides.
    Wait,
    Fence,
    /// This run is reapplying it.
    Fencing(RunId),
    Blocked(String),
    NoWriter,
}

#[derive(Clone, Copy)]
struct FenceMonitor<'a> {
    cluster: &'a ClusterState,
    service: &'a Service,
    evidence: &'a Evidence,
    writer: &'a RegionId,
}

pub(super) fn due(cluster: &ClusterState, service: &Service, evidence: &Evidence) -> Vec<Command> {
    let (id, writer) = (&service.manifest.service, writer(cluster, service));
    let is_unfenced_elsewhere = |observation: &Observation| {
        observation.signal.region != *writer
            && matches!(observation.signal.reading, Reading::Fence { state, .. } if state.allows_writes())
    };
    let has_alert = KINDS.into_iter().any(|kind| open_alert(service, kind).is_some());
    if !has_alert && !evidence.for_service(id).iter().any(is_unfenced_elsewhere) {
        return Vec::new();
    }
    let monitor = FenceMonitor { cluster, service, evidence, writer };
    let fences = service.manifest.regions.keys().flat_map(|region| monitor.fences_of(region));
    let unfenced: Vec<(Step, DriftResponse)> =
        fences.filter_map(|fence| monitor.respond(&fence).map(|it| (fence, it))).collect();
    let mut commands: Vec<Command> = KINDS.into_iter().filter_map(|kind| monitor.alert(kind, &unfenced)).collect();
    let mut by_region: BTreeMap<RegionId, BTreeSet<StepId>> = BTreeMap::new();
    for (fence, _) in unfenced.into_iter().filter(|(_, response)| matches!(response, DriftResponse::Fence)) {
        by_region.entry(fence.region).or_default().insert(fence.id);
    }
    let generation = service.generation;
    let refence = |(region, steps)| Command::Refence { service: id.clone(), region, generation, steps };
    commands.extend(by_region.into_iter().map(refence));
    commands
}

/// The resource of the active region that agents see fenced, although no run moves the service.
pub(super) fn fenced_in_active(cluster: &ClusterState, service: &Service, evidence: &Evidence) -> Option<String> {
    let is_fenced_here = |observation: &Observation| {
        observation.signal.region == service.active
            && matches!(
                observation.signal.reading,
                Reading::Fence { state: FenceState::Fenced | FenceState::Partial, .. }
            )
    };
    let is_expected = cluster.moving_run(service).is_some() || service.awaits_writer();
    if is_expected || !evidence.for_service(&service.manifest.service).iter().any(is_fenced_here) {
        return None;
    }
    let is_fenced = |fence: &Step| {
        let partial_stops = fence.action.properties().partial_fence_stops_clients;
        let stops = |state| state == FenceState::Fenced || (state == FenceState::Partial && partial_stops);
        fence.action.role() == StepRole::Fence
            && latest(cluster, service, fence, evidence).is_some_and(|reading| stops(reading.state))
    };
    let fence = watched_fences(&service.manifest, &service.active).into_iter().find(is_fenced)?;
    Some(fence.action.resource(&fence.region))
}

/// The regions besides the writing one in which agents see a database or a hook open. Only the guard of a run needs them.
pub(super) fn writers(cluster: &ClusterState, service: &Service, evidence: &Evidence) -> BTreeSet<RegionId> {
    if service.current_run.is_none() && service.procedure.is_none() {
        return BTreeSet::new();
    }
    let monitor = FenceMonitor { cluster, service, evidence, writer: writer(cluster, service) };
    let is_unfenced = |observation: &&Observation| {
        matches!(observation.signal.reading, Reading::Fence { state: FenceState::Unfenced, .. })
    };
    let observations = evidence.for_service(&service.manifest.service).iter().filter(is_unfenced);
    let alerted = open_alert(service, AlertKind::SecondWriter).map(|alert| &alert.to);
    let suspects: BTreeSet<&RegionId> =
        observations.map(|observation| &observation.signal.region).chain(alerted).collect();
    let is_writing = |fence: &Step| {
        fence.action.role() == StepRole::Fence
            && monitor.latest(fence).is_some_and(|reading| reading.state == FenceState::Unfenced)
    };
    let others = suspects.into_iter().filter(|region| *region != monitor.writer);
    others.filter(|region| monitor.fences_of(region).iter().any(is_writing)).cloned().collect()
}

impl FenceMonitor<'_> {
    /// The fences that must be applied in `region`.
    fn fences_of(&self, region: &RegionId) -> Vec<Step> {
        if region == self.writer {
            return Vec::new();
        }
        let service = self.service;
        // The mesh fences hooks and stages only in a region that it leaves.
        let was_active = service.authority.contains_key(region);
        let is_desired = |fence: &Step| {
            let (system, stops_all) = (fence.action.system(), fence.action.properties().stops_all_requests);
            alert_kind(fence) == AlertKind::SecondWriter
                || (system == TargetSystem::Resource && !stops_all && has_run(service))
                || (system == TargetSystem::Hook && was_active)
                || (stops_all && was_active && service.manifest.standby_serves == StandbyServes::Nothing)
        };
        watched_fences(&service.manifest, region).into_iter().filter(is_desired).collect()
    }

    /// `None` if the fence is not seen open, or a run may have opened it.
    fn respond(&self, fence: &Step) -> Option<DriftResponse> {
        let Self { cluster, service, evidence, writer } = *self;
        let reading = self.latest(fence).filter(|reading| reading.state.allows_writes())?;
        let claiming_run = claimed_by(cluster, service, &fence.region);
        let is_progressing = |run: &Run| {
            !matches!(run.state, RunState::Blocked { .. }) && cluster.halt_reason(run, evidence.now).is_none()
        };
        if claiming_run.is_some_and(is_progressing) {
            return None;
        }
        if let Some(counterpart) = watched_fences(&service.manifest, writer).iter().find(|other| other.id == fence.id) {
            match self.latest(counterpart) {
                Some(writer_reading) if writer_reading.at < reading.since => return Some(DriftResponse::Wait),
                Some(writer_reading) if writer_reading.state == FenceState::Unfenced => {}
                None if evidence.now.since(evidence.leader_since) < LEADER_WARMUP => return Some(DriftResponse::Wait),
                // The region may be the right writer, and people are already asked about that.
                Some(_) | None if claiming_run.is_some() || service.awaits_writer() => return None,
                Some(_) | None => return Some(self.fence_in_progress(fence).unwrap_or(DriftResponse::NoWriter)),
            }
        }
        let blocked = || self.blocked_reason(fence, reading).map(DriftResponse::Blocked);
        Some(self.fence_in_progress(fence).or_else(blocked).unwrap_or(DriftResponse::Fence))
    }

    fn fence_in_progress(&self, fence: &Step) -> Option<DriftResponse> {
        let run = self.cluster.runs.get(&self.service.fence_runs.get(&fence.region)?.run)?;
        let is_pending = run.rollback.is_none() && !run.work(&fence.id, Direction::Forward)?.state.is_settled();
        is_pending.then(|| DriftResponse::Fencing(run.id.clone()))
    }

    fn blocked_reason(&self, fence: &Step, reading: FenceReading) -> Option<String> {
        let (Self { cluster, service, evidence, writer }, region) = (*self, &fence.region);
        if let Some(blocker) = fence_blocker(cluster, service, region, evidence.now) {
            return Some(blocker);
        }
        if alert_kind(fence) != AlertKind::SecondWriter {
            return None;
        }
        if fence.action.properties().managed_switchover {
            return Some(
                "AWS has no fence for a cluster that has left its global cluster. Stop that cluster".to_owned(),
            );
        }
        let id = &service.manifest.service;
        let may_be_adopted = !service.authority.contains_key(region)
            && (evidence.now.since(reading.since) < ADOPT_WITHIN || is_down(service, writer, evidence));
        may_be_adopted.then(|| {
            format!(
                "it was promoted by hand, and `meshctl failover {id} --to {region}` can still adopt it. The mesh fences it \
                 after {}, unless {writer} is down",
                format_duration(ADOPT_WITHIN)
            )
        })
    }

    fn alert(&self, kind: AlertKind, unfenced: &[(Step, DriftResponse)]) -> Option<Command> {
        let unfenced: Vec<&(Step, DriftResponse)> =
            unfenced.iter().filter(|(fence, _)| alert_kind(fence) == kind).collect();
        if unfenced.is_empty() {
            return self.resolve(kind);
        }
        let descriptions =
            unfenced.into_iter().filter_map(|(fence, response)| Some((self.describe(fence, response)?, &fence.region)));
        let descriptions: BTreeSet<((DriftPhase, String), &RegionId)> = descriptions.collect();
        let ((phase, text), region) = descriptions.first()?;
        let suffix = if descriptions.len() > 1 { " Other fences are open, too." } else { "" };
        record_drift(self.service, kind, region, *phase, format!("{text}{suffix}"))
    }

    fn describe(&self, fence: &Step, response: &DriftResponse) -> Option<(DriftPhase, String)> {
        let (writer, resource) = (self.writer, fence.action.resource(&fence.region));
        let is_database = alert_kind(fence) == AlertKind::SecondWriter;
        let unfenced = match is_database {
            true => format!("{resource} accepts writes, although {writer} is the region that writes."),
            false => format!("{resource} is open, although {writer} is the region that serves."),
        };
        let summary = match is_database {
            true if self.was_left_by_lease(&fence.region) => {
                format!("{unfenced} Its lease has expired, so only clients that bypass the lease fence can write.")
            }
            true => format!("Now two databases accept writes: {unfenced}"),
            false => unfenced.clone(),
        };
        Some(match response {
            DriftResponse::Wait => return None,
            DriftResponse::Fence => (DriftPhase::Correcting, format!("{summary} The mesh fences it again.")),
            DriftResponse::Fencing(run) => {
                (DriftPhase::Correcting, format!("{summary} The mesh fences it again: `meshctl run watch {run}`."))
            }
            DriftResponse::Blocked(reason) => {
                (DriftPhase::Blocked, format!("{summary} The mesh does not fence it now: {reason}."))
            }
            DriftResponse::NoWriter => (
                DriftPhase::NoWriter,
                format!(
                    "{unfenced} The mesh fences it as soon as it observes {writer} unfenced: fencing it now \
                     could stop the service. To keep it unfenced: `meshctl service disable {}`.",
                    self.service.manifest.service
                ),
            ),
        })
    }

    /// The next state of an alert whose fences are no longer seen open. Without readings, only a person can end it.
    fn resolve(&self, kind: AlertKind) -> Option<Command> {
        let Self { service, evidence, writer, .. } = *self;
        let alert = open_alert(service, kind)?;
        let region = &alert.to;
        let mut fences = self.fences_of(region);
        fences.retain(|fence| alert_kind(fence) == kind);
        let Some(longest) = fences.iter().map(fresh_for).max() else { return Some(resolve_alert(service, kind)) };
        let is_refencing = service.fence_runs.get(region).is_some_and(|fence_run| fence_run.is_refence);
        if is_refencing || fences.iter().any(|fence| is_incomplete(self.cluster, service, fence)) {
            return None;
        }
        let is_acknowledged = alert.acknowledged_by.is_some();
        if alert.is_in_phase(DriftPhase::Corrected) {
            return (is_acknowledged || evidence.now.since(alert.at) >= ALERT_KEPT_FOR)
                .then(|| resolve_alert(service, kind));
        }
        if !fences.iter().all(|fence| self.latest(fence).is_some_and(|reading| reading.state == FenceState::Fenced)) {
            // A new leader and a step on the resource both discard the readings, and agents need time for new ones.
            let changes = fences.iter().map(|fence| changed_at(self.cluster, service, fence));
            let discarded_at = changes.fold(evidence.leader_since, Ord::max);
            return (is_acknowledged && evidence.now.since(discarded_at) >= longest)
                .then(|| resolve_alert(service, kind));
        }
        let summary = match (kind == AlertKind::SecondWriter, alert.is_in_phase(DriftPhase::NoWriter)) {
            (true, false) => format!("For a time, two databases accepted writes: in {region} and in {writer}."),
            (true, true) => {
                format!("A database in {region} accepted writes, although {writer} is the region that writes.")
            }
            (false, _) => format!("A fence in {region} was open, although {writer} is the region that serves."),
        };
        let advice = match kind == AlertKind::SecondWriter && self.was_left_by_lease(region) {
            true => {
                "This is expected once after a failover by lease. Only clients that bypass the lease fence could write."
            }
            false
                if self.service.manifest.is_synchronous()
                    && !self.service.rejoined.contains(region)
                    && self.service.authority.contains_key(region) =>
            {
                "This is expected once when a former primary returns after a failover. Otherwise, find out what opened it."
            }
            false => "Find out what opened it, or it may open again.",
        };
        let text = format!("{summary} {region} is fenced now. {advice}");
        record_drift(service, kind, region, DriftPhase::Corrected, text)
    }

    /// Such a failover stops the region's clients, and leaves its database open until the region returns.
    fn was_left_by_lease(&self, region: &RegionId) -> bool {
        let state = self.service.authority.get(region).map(|authority| &authority.state);
        matches!(state, Some(AuthorityState::Proven { proof: FenceProof::LeaseExpired { .. }, .. }))
            && !self.service.rejoined.contains(region)
    }

    fn latest(&self, fence: &Step) -> Option<FenceReading> {
        latest(self.cluster, self.service, fence, self.evidence)
    }
}
