//! A drill: a switchover and back, or a check of every step of a failover, with one result.
//!
//! A drill consists of ordinary runs. The replicated state says which run is due next. The drill adopts the next run of that kind
//! and target, started by the leader or by a person. So a new leader repeats nothing, and a person can take over at any point.
//! Any other run that moves the service ends the drill: a real outage is handled as always.

use std::time::Duration;

use crate::controller::rollout::gate::{self, Verdict};
use crate::health::{self, Evidence};
use crate::manifest::Manifest;
use crate::manifest::drills::STAY_DEFAULT;
use crate::model::ids::{RegionId, ServiceId};
use crate::model::text::words;
use crate::model::time::Timestamp;
use crate::plan::{PlanKind, clients};
use crate::state::run::BY_MESH;
use crate::state::soak::GateResult;
use crate::state::{Command, Fleet, Service, WAVE_SIZE};

pub use crate::manifest::drills::{DrillPolicy, Kind};
pub use crate::model::text::days;
pub use crate::state::drill::{DRILLS_KEPT, Drill, Ended, Outcome, Stage};

/// How long a drill may wait before it leaves its region.
pub const WITHIN_MAX: Duration = Duration::from_secs(24 * 3600);
/// How long a later run may be blocked, for example by a freeze. After that, people have to bring the service home.
pub const STAGE_WAIT_MAX: Duration = Duration::from_secs(30 * 60);

/// What the leader does next for a drill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Due {
    /// Agents check the plan of a failover to this region.
    Look {
        to: RegionId,
    },
    Start {
        kind: PlanKind,
        to: RegionId,
    },
    /// The next run could not start in time.
    GiveUp,
}

/// The drills that have a next step now, each with that step. One rehearsal at most, as the last: it takes some seconds, in
/// which people may end another drill, or a service may have to go home.
pub fn due(fleet: &Fleet, now: Timestamp) -> Vec<(ServiceId, Drill, Due)> {
    let due = fleet.services.iter().filter_map(|(id, service)| {
        let drill = service.drill()?;
        Some((id.clone(), drill.clone(), next(service, drill, now)?))
    });
    let (looks, mut due): (Vec<_>, Vec<_>) = due.partition(|(_, _, due)| matches!(due, Due::Look { .. }));
    due.extend(looks.into_iter().take(1));
    due
}

fn next(service: &Service, drill: &Drill, now: Timestamp) -> Option<Due> {
    let is_going = service.current_run.is_some() && service.current_run.as_ref() == drill.runs.last();
    let is_late = if drill.stage.is_first() { now > drill.until } else { now.since(drill.since) > STAGE_WAIT_MAX };
    match drill.wanted() {
        _ if is_going || drill.stage == Stage::Stay => None,
        _ if is_late => Some(Due::GiveUp),
        // Another run of the service is in progress.
        _ if service.current_run.is_some() => None,
        Some((kind, to)) => Some(Due::Start { kind, to: to.clone() }),
        None => Some(Due::Look { to: drill.away.clone() }),
    }
}

/// For how long the checks must pass in the other region: resolvers keep the old answer for the TTL.
pub fn stay_time(manifest: &Manifest) -> Duration {
    let stay = manifest.drills.as_ref().and_then(|policy| policy.stay);
    clients::ttl(manifest).saturating_add(stay.unwrap_or(STAY_DEFAULT))
}

/// The command that is due while the service's drill stays in the other region. Call it at least once a second.
pub fn stay(service: &Service, evidence: &Evidence) -> Option<Command> {
    let (now, observed_since) = (evidence.now, gate::observed_since(evidence));
    let drill = service.drill().filter(|drill| drill.stage == Stage::Stay && now >= observed_since)?;
    let (id, required) = (service.manifest.service.clone(), stay_time(&service.manifest));
    let checks: Vec<String> =
        health::decisive(&service.manifest, &drill.away).into_iter().map(|check| check.name.clone()).collect();
    let verdict = match checks.is_empty() {
        true => Verdict::Unknown("the manifest has no check for it".to_owned()),
        false => gate::ask_about(service, Some(&drill.away), &checks, evidence),
    };
    if verdict == Verdict::Passes && drill.soak.is_complete(required, observed_since, now) {
        return Some(Command::RecordDrillChecks { service: id, result: GateResult::Passing });
    }
    if now.since(drill.since) > required.saturating_add(STAGE_WAIT_MAX) {
        let cause = match verdict {
            Verdict::Fails(cause) | Verdict::Unknown(cause) => cause,
            Verdict::Passes => "they were interrupted".to_owned(),
        };
        let reason = format!("the checks of {} did not pass for {}: {cause}", drill.away, words(required));
        return Some(Command::EndDrill { service: id, result: Outcome::Failed, reason, by: BY_MESH.to_owned() });
    }
    let result = drill.soak.due(verdict.result(), required, observed_since, now)?;
    Some(Command::RecordDrillChecks { service: id, result })
}

/// The services whose manifest wants a drill now, with its kind and the end of its window. The service whose last drill
/// is oldest comes first.
pub fn scheduled(fleet: &Fleet, now: Timestamp) -> Vec<(ServiceId, Kind, Timestamp)> {
    let due = fleet.services.iter().filter_map(|(id, service)| {
        let policy = service.manifest.drills.as_ref().filter(|_| service.armed && service.drill().is_none())?;
        let closes = policy.window.as_ref()?.closes_after(now)?;
        let last = service.last_wanted_drill().map(|drill| drill.started_at);
        // No window is longer than the shortest `every`, a day. Counted to its end, a drill that began late in the last one does
        // not skip this one.
        let is_new = last.is_none_or(|last| closes.since(last) > policy.every);
        is_new.then(|| (last, (id.clone(), policy.kind, closes)))
    });
    let mut due: Vec<_> = due.collect();
    due.sort_by_key(|(last, _)| *last);
    due.into_iter().map(|(_, due)| due).collect()
}

/// May the mesh start another drill that moves a service? Manifests share a window, and while its databases follow, no other
/// region could take a service over (invariant BlastCap).
pub fn has_room(fleet: &Fleet) -> bool {
    let moving = fleet.services.values().filter_map(Service::drill).filter(|drill| drill.kind == Kind::Switchover);
    moving.count() < WAVE_SIZE
}
