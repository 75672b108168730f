//! A DNS name that does not lead where the committed state sends clients: page, and repair it if that is safe.
//!
//! A name that leads to a fenced region only harms clients, so the mesh repairs it. Any other answer may be a person's
//! decision, such as a maintenance page, and stays.

use std::time::Duration;

use super::readings::latest;
use super::regions::stopped;
use super::{end, has_run, is_down, kind_of, note, open_alert, runs, watched};
use crate::health::signal::{FenceState, RECORDS, Reading};
use crate::health::{Evidence, Sight};
use crate::manifest::{StandbyServes, TrafficRecord};
use crate::model::ids::{Hash32, RegionId};
use crate::model::role::Role;
use crate::model::text::words;
use crate::model::time::Timestamp;
use crate::plan::{Plan, PlanKind};
use crate::planner::plan_traffic_repair;
use crate::state::alert::{DriftPhase, Kind};
use crate::state::evaluation::Names;
use crate::state::run::{BY_MESH, Cause, Run};
use crate::state::{Command, Fleet, Service};

/// Agents receive the record sets to compare with within this time after a change.
const KNOWN_WITHIN: Duration = Duration::from_secs(5);
/// An agent with many names reads each of them only every few minutes.
const FRESH_FOR: Duration = Duration::from_secs(600);
/// A repair relies on no older reading.
const REPAIR_FRESH_FOR: Duration = Duration::from_secs(60);
/// The guard relies on no older reading.
const GUARD_FRESH_FOR: Duration = Duration::from_secs(120);
/// A name that drifts again this soon is changed by a program, which would undo every repair.
const REPAIRS_APART: Duration = Duration::from_secs(900);

struct Drifted<'e> {
    reason: &'e str,
    leads_to: Option<&'e RegionId>,
    at: Timestamp,
}

pub(super) fn due(
    fleet: &Fleet,
    service: &Service,
    evidence: &Evidence,
    hash: &dyn Fn(&Plan) -> Hash32,
) -> Vec<Command> {
    let (id, alert) = (&service.manifest.service, open_alert(service, Kind::DnsDrift));
    let drifts = |sight: &Sight| matches!(sight.signal.reading, Reading::Drift { .. });
    let is_quiet = alert.is_none() && !evidence.of_service(id).iter().any(drifts);
    if is_quiet || !has_run(service) || service.awaits_writer() || fleet.changing(service).is_some() {
        return Vec::new();
    }
    let newest: Vec<Option<&Sight>> =
        service.manifest.traffic.iter().map(|name| newest(fleet, service, name, evidence)).collect();
    let drifted: Vec<Drifted<'_>> =
        newest.iter().copied().flatten().filter_map(|sight| drift(service, sight)).collect();
    let Some(first) = drifted.first() else {
        let is_over = alert.is_some() && newest.iter().all(Option::is_some);
        return is_over.then(|| end(service, Kind::DnsDrift)).into_iter().collect();
    };
    let more = if drifted.len() > 1 { " Other names differ, too." } else { "" };
    let found = format!("{}: `meshctl traffic repair {id}`.{more}", first.reason);
    let blocked = blocked(fleet, service, &drifted, evidence);
    let (phase, text) = match &blocked {
        Some(why) => (DriftPhase::Blocked, format!("{found} The mesh does not run that: {why}.")),
        None => {
            (DriftPhase::Correcting, format!("{found} The mesh runs that, since the name leads to a fenced region."))
        }
    };
    // People are paged first.
    if let Some(note) = note(service, Kind::DnsDrift, &service.active, phase, text) {
        return vec![note];
    }
    let is_fresh = drifted.iter().all(|name| evidence.now.since(name.at) <= REPAIR_FRESH_FOR);
    let plan = (blocked.is_none() && is_fresh).then(|| plan_traffic_repair(service).ok()).flatten();
    let start = |plan: Plan| Command::StartRun {
        plan_hash: hash(&plan),
        plan: Box::new(plan),
        by: BY_MESH.to_owned(),
        cause: Cause::Asked,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    plan.map(start).into_iter().collect()
}

/// What the guard needs to know before a shift, or before a migration removes a region.
pub(super) fn read(fleet: &Fleet, service: &Service, evidence: &Evidence) -> Names {
    let is_idle = service.procedure.is_none() && service.current_run.is_none();
    if is_idle || fleet.changing(service).is_some_and(has_touched_names) {
        return Names::Unknown;
    }
    let editable = service.manifest.traffic.iter().filter(|name| name.steer.is_editable());
    let readings: Vec<Option<&Sight>> = editable.map(|name| newest(fleet, service, name, evidence)).collect();
    if let Some(drifted) = readings.iter().flatten().find_map(|sight| drift(service, sight)) {
        return Names::Drifted(drifted.reason.to_owned());
    }
    // `None` is the minimum.
    let oldest = readings.iter().map(|sight| sight.map(|sight| sight.observed_at)).min().flatten();
    oldest.filter(|at| evidence.now.since(*at) <= GUARD_FRESH_FOR).map_or(Names::Unknown, Names::AsCommitted)
}

/// The newest reading of the name, by an agent of the active region that knew the present record sets.
fn newest<'e>(fleet: &Fleet, service: &Service, name: &TrafficRecord, evidence: &'e Evidence) -> Option<&'e Sight> {
    let ends = runs(fleet, service).filter(|run| has_touched_names(run));
    let changed_at = ends.map(last_change).fold(service.applied_at, Timestamp::max).plus(KNOWN_WITHIN);
    let counts = |sight: &&Sight| {
        let observer = evidence.observers.get(&sight.signal.observer);
        sight.signal.subject.strip_prefix(RECORDS) == Some(name.name.as_str())
            && sight.signal.region == service.active
            && observer.is_some_and(|observer| observer.region == service.active)
            && matches!(sight.signal.reading, Reading::Passing { .. } | Reading::Drift { .. })
            && sight.observed_at > changed_at
            && evidence.now.since(sight.observed_at) <= FRESH_FOR
    };
    evidence.of_service(&service.manifest.service).iter().filter(counts).max_by_key(|sight| sight.observed_at)
}

fn has_touched_names(run: &Run) -> bool {
    let mut names = run.plan.steps.iter().filter(|step| step.action.role() == Role::Traffic);
    names.any(|step| run.steps.get(&step.id).is_some_and(|work| !work.forward.intents.is_empty()))
}

/// A run that still watches clients has not ended, but its steps on names have.
fn last_change(run: &Run) -> Timestamp {
    let steps = run.steps.values().filter_map(|step| step.forward.ended_at);
    run.ended_at.or_else(|| steps.max()).unwrap_or(run.started_at)
}

/// `None` if the name leads to the active region. Another TTL pages nobody.
fn drift<'e>(service: &Service, sight: &'e Sight) -> Option<Drifted<'e>> {
    let Reading::Drift { reason, leads_to } = &sight.signal.reading else { return None };
    let leads_to = leads_to.as_ref();
    (leads_to != Some(&service.active)).then_some(Drifted { reason, leads_to, at: sight.observed_at })
}

/// Why the repair is left to a person. It would change all names of the service, so each that drifted must allow it.
fn blocked(fleet: &Fleet, service: &Service, drifted: &[Drifted<'_>], evidence: &Evidence) -> Option<String> {
    let (active, now) = (&service.active, evidence.now);
    let states = |region: &RegionId| -> Vec<Option<FenceState>> {
        let fences =
            watched(&service.manifest, region).into_iter().filter(|fence| kind_of(fence) == Kind::SecondWriter);
        fences.map(|fence| latest(fleet, service, &fence, evidence).map(|seen| seen.state)).collect()
    };
    let is_fenced = |region: &RegionId| {
        service.authority.get(region).is_some_and(|authority| !authority.state.may_write())
            && service.manifest.standby_serves != StandbyServes::Everything
            && !states(region).into_iter().flatten().any(FenceState::admits)
    };
    let is_recent_repair = |run: &Run| {
        run.plan.kind == PlanKind::TrafficRepair
            && run.requested_by == BY_MESH
            && now.since(run.started_at) < REPAIRS_APART
    };
    if !drifted.iter().all(|name| name.leads_to.is_some_and(is_fenced)) {
        return Some("a person or a program may have chosen this answer".to_owned());
    }
    if states(active).into_iter().any(|state| state != Some(FenceState::Open)) || is_down(service, active, evidence) {
        return Some(format!("{active} is not seen to serve"));
    }
    if runs(fleet, service).any(is_recent_repair) {
        return Some(format!("it already changed the records in the last {}", words(REPAIRS_APART)));
    }
    if service.rolling().is_some() {
        return Some("a rollout is in progress".to_owned());
    }
    stopped(fleet, service, now)
}
