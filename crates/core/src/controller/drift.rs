//! Invariant FenceStays: fences and DNS answers are desired state.
//!
//! Agents keep reading the fences of their own region and the names of the active one, and report them as signals. From
//! these the leader decides what [`due`] returns: an alert for each kind of drift, and the run that corrects it where
//! that is safe. Nothing is remembered between two calls except what was committed, so a new leader continues.

use std::time::Duration;

use crate::health::signal::FENCES;
use crate::health::{self, Evidence, Verdict};
use crate::model::ids::{Generation, Hash32, RegionId};
use crate::model::role::Role;
use crate::plan::{Plan, Step, System};
use crate::state::alert::{DriftPhase, Episode, Kind};
use crate::state::evaluation::Readings;
use crate::state::run::Run;
use crate::state::{Command, Fleet, Service};

mod fences;
mod names;
mod readings;
mod regions;

pub(crate) use regions::obstacle;

/// The time limit of one reading.
pub const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// What the leader proposes for the service now, in this order. `hash` names a plan, as in the log.
pub fn due(fleet: &Fleet, service: &Service, evidence: &Evidence, hash: &dyn Fn(&Plan) -> Hash32) -> Vec<Command> {
    let mut commands = fences::due(fleet, service, evidence);
    commands.extend(names::due(fleet, service, evidence, hash));
    commands
}

pub(crate) fn readings(fleet: &Fleet, service: &Service, evidence: &Evidence) -> Readings {
    Readings {
        fenced: fences::closed_in_active(fleet, service, evidence),
        writers: fences::writers(fleet, service, evidence),
        names: names::read(fleet, service, evidence),
    }
}

/// The fences that the agents of `region` read. Steps that only complete a fence, such as a reboot, have no state.
pub fn watched(manifest: &crate::manifest::Manifest, region: &RegionId) -> Vec<Step> {
    let mut steps = crate::planner::fence_steps(manifest, region);
    steps.retain(|step| step.after.is_empty());
    steps
}

/// The subject of the signals about this fence.
pub fn subject(fence: &Step) -> String {
    format!("{FENCES}{}", fence.id)
}

pub fn read_every(fence: &Step) -> Duration {
    fence.action.properties().fence_read_interval
}

/// The alert that this fence raises when it is open.
pub(crate) fn kind_of(fence: &Step) -> Kind {
    let is_database = fence.action.role() == Role::Fence && fence.action.system() != System::Hook;
    if is_database { Kind::SecondWriter } else { Kind::Unfenced }
}

pub(crate) fn open_alert(service: &Service, kind: Kind) -> Option<&Episode> {
    service.episodes.get(&kind).filter(|episode| episode.ended.is_none())
}

/// The command that begins or updates the alert, unless the alert already has this content.
fn note(service: &Service, kind: Kind, region: &RegionId, phase: DriftPhase, text: String) -> Option<Command> {
    let is_same = |alert: &Episode| alert.is_in(phase) && alert.to == *region && alert.text == text;
    let (id, region) = (service.manifest.service.clone(), region.clone());
    (!open_alert(service, kind).is_some_and(is_same)).then_some(Command::NoteDrift {
        service: id,
        kind,
        region,
        phase,
        text,
    })
}

fn end(service: &Service, kind: Kind) -> Command {
    Command::EndEpisode { service: service.manifest.service.clone(), kind }
}

/// Until its first run, the names and event sources of a service are as its owner left them.
fn has_run(service: &Service) -> bool {
    service.generation > Generation::default()
}

fn runs<'f>(fleet: &'f Fleet, service: &'f Service) -> impl Iterator<Item = &'f Run> {
    fleet.runs.values().filter(|run| run.plan.service == service.manifest.service)
}

fn is_down(service: &Service, region: &RegionId, evidence: &Evidence) -> bool {
    health::assess(service, evidence).get(region).is_some_and(|health| health.verdict == Verdict::Down)
}
