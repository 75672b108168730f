//! `policy.protect: automatic`: the region that a service has left becomes its standby again without a person, as soon as it is
//! back and closed.
//!
//! It is the run of `meshctl service reprotect`, once after each move: if it fails or is aborted, people take over. An RDS
//! instance is kept under another name. A PostgreSQL server is rebuilt in its place, so one that is known to have writes
//! of its own waits for a person: afterwards they are only in a copy of its data directory.

use crate::manifest::ProtectPolicy;
use crate::model::ids::{RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::PlanKind;
use crate::state::run::{MeasuredLoss, Run, RunState};
use crate::state::{Authority, Command, Fleet, Service, WAVE_SIZE, has_databases};

use super::{Cause, Looks, Protection, is_overdue};
use crate::state::alert::{Episode, Kind};

/// What is to be done about the region that the service has left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Again {
    /// The mesh begins to make it a standby.
    Begin { region: RegionId },
    /// Only a person can.
    Asks { why: String },
}

impl Protection {
    /// Adds to an "unprotected" report why the mesh leaves the repair to people.
    #[must_use]
    pub fn with(self, again: Option<&Again>) -> Self {
        match (self, again) {
            (Self::Unprotected { to, cause, text }, Some(Again::Asks { why })) => {
                Self::Unprotected { to, cause, text: format!("{why}. {text}") }
            }
            (protection, _) => protection,
        }
    }
}

/// `None` if there is nothing to do now. `looks`: the last checks, made while no run of the service was in progress.
pub fn again(fleet: &Fleet, id: &ServiceId, looks: &Looks, now: Timestamp) -> Option<Again> {
    let service = fleet.services.get(id).filter(|service| may_begin(fleet, service, now))?;
    let (region, left) = left_last(service)?;
    let is_closed = !left.state.may_write() && !left.state.is_unproven() && !service.closing.contains_key(region);
    // The checks say nothing about a region that is not back yet.
    let lacks_replica = looks.against(service, region).is_some_and(|obstacle| obstacle.cause == Cause::Replica);
    let moved = last_move(fleet, service);
    if !is_closed || !lacks_replica || was_tried(fleet, service, region, moved) {
        return None;
    }
    Some(match has_writes_of_its_own(service, region, moved) {
        true => Again::Asks {
            why: format!(
                "{region} may have writes that {active} lacks, which `meshctl run resolve` lists. \
                 `meshctl service reprotect {id}` keeps a copy of its data directory, and makes it a standby",
                active = service.active
            ),
        },
        false => Again::Begin { region: region.clone() },
    })
}

/// People wait for a standby that is being made, and it takes longer than the manifest allows. During a run, the mesh
/// does not check whether a standby could take over.
pub fn overdue(fleet: &Fleet, now: Timestamp) -> Vec<Command> {
    let due = fleet.services.iter().filter_map(|(id, service)| {
        let run = fleet.runs.get(service.current_run.as_ref()?).filter(|run| service.armed && is_standby_made(run))?;
        let open = |kind: Kind| service.episodes.get(&kind).filter(|episode: &&Episode| episode.ended.is_none());
        let moved = last_move(fleet, service).and_then(|run| run.ended_at).unwrap_or(run.started_at);
        let since = open(Kind::Unprotected).map_or(moved, |episode| episode.at);
        let is_new = open(Kind::Overdue).is_none() && is_overdue(service, since, now);
        is_new.then(|| Command::NoteUnprotected {
            service: id.clone(),
            to: run.plan.to.clone(),
            since,
            cause: Cause::Replica,
            text: format!("run {} makes {} a standby, and has not finished", run.id, run.plan.to),
        })
    });
    due.collect()
}

fn may_begin(fleet: &Fleet, service: &Service, now: Timestamp) -> bool {
    let going = fleet.live_runs().filter(|(_, run)| is_standby_made(run)).count();
    service.manifest.policy.protect == ProtectPolicy::Automatic
        && service.armed
        && !service.unconfirmed
        && has_databases(service)
        && service.current_run.is_none()
        && service.drill().is_none()
        && service.rolling().is_none()
        && fleet.frozen(&service.manifest.service, now).is_none()
        && going < WAVE_SIZE
}

fn is_standby_made(run: &Run) -> bool {
    matches!(run.plan.kind, PlanKind::Protect | PlanKind::Rejoin)
}

fn left_last(service: &Service) -> Option<(&RegionId, &Authority)> {
    let known = |region: &RegionId| *region != service.active && service.manifest.regions.contains_key(region);
    let left = service.authority.iter().filter(|(region, _)| known(region));
    left.max_by_key(|(_, authority)| authority.generation)
}

/// The last completed move to the active region, if it is still in the state.
fn last_move<'f>(fleet: &'f Fleet, service: &Service) -> Option<&'f Run> {
    let ended = fleet.runs.values().filter(|run| run.plan.service == service.manifest.service);
    let moves =
        ended.filter(|run| run.plan.kind.moves() && run.plan.to == service.active && run.state == RunState::Done);
    moves.max_by_key(|run| run.started_at)
}

/// Since the move, was the region made a standby, or did a person stop that?
fn was_tried(fleet: &Fleet, service: &Service, region: &RegionId, moved: Option<&Run>) -> bool {
    let of = fleet.runs.values().filter(|run| run.plan.service == service.manifest.service && is_standby_made(run));
    let mut since =
        of.filter(|run| run.plan.to == *region && moved.is_none_or(|moved| run.started_at > moved.started_at));
    since.any(|run| run.state == RunState::Done || run.unwind.is_some())
}

/// Could the server have writes that nobody else has, and that nobody has dealt with?
fn has_writes_of_its_own(service: &Service, region: &RegionId, moved: Option<&Run>) -> bool {
    if !service.manifest.databases().any(|database| database.rebuilds_in_place) {
        return false;
    }
    let left = || service.left_behind.iter().filter(|left| left.region == *region);
    let is_dealt_with = |run: &Run| left().any(|left| left.run == run.id && left.reconciled.is_some());
    let lost_nothing =
        |run: &Run| run.plan.kind == PlanKind::Switchover || matches!(run.measured, Some(MeasuredLoss::Nothing { .. }));
    left().any(|left| left.reconciled.is_none()) || !moved.is_some_and(|run| lost_nothing(run) || is_dealt_with(run))
}
