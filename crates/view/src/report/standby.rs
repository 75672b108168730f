//! How long the service had no standby after its move, against `objectives.protected-again`.

use std::time::Duration;

use mesh_core::alerts::Kind;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::PlanKind;
use mesh_core::state::run::{Run, RunState};
use mesh_core::state::{Service, has_databases};

use super::{Compliance, outage};
use crate::history::RunLine;
use crate::text;

/// After a move the region that was left holds old data, until it follows the new writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standby {
    /// When the service had moved.
    pub since: Timestamp,
    /// When a standby could take over again. `None` if that has not happened yet.
    pub again: Option<Timestamp>,
    /// The service moved once more before that.
    pub moved: Option<Timestamp>,
}

impl Standby {
    pub fn lacked(&self, now: Timestamp) -> Duration {
        self.again.or(self.moved).unwrap_or(now).since(self.since)
    }

    pub fn against(&self, limit: Duration, now: Timestamp) -> Compliance {
        match (self.lacked(now) <= limit, self.again) {
            (false, _) => Compliance::Missed,
            (true, Some(_)) => Compliance::Met,
            (true, None) => Compliance::Unknown,
        }
    }

    pub fn describe(&self, now: Timestamp) -> String {
        let lacked = text::duration(self.lacked(now));
        match (self.again, self.moved) {
            (Some(_), _) => format!("again after {lacked}"),
            (None, Some(_)) => format!("none for {lacked}, until the service moved again"),
            (None, None) => format!("none for {lacked} so far"),
        }
    }
}

/// None: the run has moved nothing, or nothing that another region would have to follow. `runs`: those of the service.
pub fn standby(run: &Run, service: &Service, runs: &[RunLine]) -> Option<Standby> {
    let has_moved = run.plan.kind.moves() && (run.state == RunState::Done || run.has_moved());
    if !has_moved || !has_databases(service) {
        return None;
    }
    let since = outage(run).and_then(|outage| outage.ended).or(run.ended_at)?;
    let done = |kinds: &[PlanKind], from: &str| {
        let is_kind = |line: &&RunLine| kinds.iter().any(|kind| line.kind == kind.to_string());
        let later = runs.iter().filter(|line| line.started_at > run.started_at && line.state == RunState::Done.name());
        later.filter(is_kind).filter(|line| line.from == from).cloned().collect::<Vec<_>>()
    };
    let to = run.plan.to.as_str();
    let moves = done(&[PlanKind::Failover, PlanKind::Switchover], to);
    let moved = moves.iter().map(|line| line.started_at).min();
    let made = done(&[PlanKind::Protect, PlanKind::Rejoin], to);
    let made = made.iter().filter_map(|line| line.ended_at).min();
    // Someone may have created a replica without the mesh. Then the time at which the checks found it counts.
    let noted = service.episodes.get(&Kind::Unprotected).filter(|episode| episode.at >= run.started_at);
    let found = noted.and_then(|episode| episode.ended);
    let again = made.into_iter().chain(found).min().filter(|at| moved.is_none_or(|moved| *at <= moved));
    Some(Standby { since, again, moved })
}
