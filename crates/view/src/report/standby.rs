//! How long the service had no standby after its move, against `objectives.max-time-without-standby`.

use std::time::Duration;

use mesh_core::alerts::AlertKind;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::PlanKind;
use mesh_core::state::run::{Run, RunState};
use mesh_core::state::{Service, has_databases};

use super::{Compliance, outage};
use crate::history::RunSummary;
use crate::text;

/// After a move the old region has stale data, until it replicates from the new writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StandbyGap {
    /// When the service had moved.
    pub since: Timestamp,
    /// When a standby could take over again. `None` if that has not happened yet.
    pub restored_at: Option<Timestamp>,
    /// The service moved once more before that.
    pub moved_at: Option<Timestamp>,
}

impl StandbyGap {
    pub fn duration(&self, now: Timestamp) -> Duration {
        self.restored_at.or(self.moved_at).unwrap_or(now).since(self.since)
    }

    pub fn compliance(&self, limit: Duration, now: Timestamp) -> Compliance {
        match (self.duration(now) <= limit, self.restored_at) {
            (false, _) => Compliance::Missed,
            (true, Some(_)) => Compliance::Met,
            (true, None) => Compliance::Unknown,
        }
    }

    pub fn describe(&self, now: Timestamp) -> String {
        let duration = text::duration(self.duration(now));
        match (self.restored_at, self.moved_at) {
            (Some(_), _) => format!("again after {duration}"),
            (None, Some(_)) => format!("none for {duration}, until the service moved again"),
            (None, None) => format!("none for {duration} so far"),
        }
    }
}

/// None: the run has moved nothing that another region would have to replicate. `runs`: those of the service.
pub fn standby_gap(run: &Run, service: &Service, runs: &[RunSummary]) -> Option<StandbyGap> {
    let has_moved = run.plan.kind.moves() && (run.state == RunState::Done || run.has_moved());
    if !has_moved || !has_databases(service) {
        return None;
    }
    let since = outage(run).and_then(|outage| outage.ended_at).or(run.ended_at)?;
    let completed_runs = |kinds: &[PlanKind], from: &str| {
        let is_kind = |line: &&RunSummary| kinds.iter().any(|kind| line.kind == kind.to_string());
        let later = runs.iter().filter(|line| line.started_at > run.started_at && line.state == RunState::Done.name());
        later.filter(is_kind).filter(|line| line.from == from).cloned().collect::<Vec<_>>()
    };
    let to = run.plan.to.as_str();
    let moves = completed_runs(&[PlanKind::Failover, PlanKind::Switchover], to);
    let moved_at = moves.iter().map(|line| line.started_at).min();
    let reprotected_at = completed_runs(&[PlanKind::Reprotect, PlanKind::Rejoin], to);
    let reprotected_at = reprotected_at.iter().filter_map(|line| line.ended_at).min();
    // Someone may have created a replica without the mesh. Then the time at which the checks found it counts.
    let not_ready = service.alerts.get(&AlertKind::NotReady).filter(|alert| alert.at >= run.started_at);
    let resolved_at = not_ready.and_then(|alert| alert.resolved_at);
    let restored_at = reprotected_at
        .into_iter()
        .chain(resolved_at)
        .min()
        .filter(|at| moved_at.is_none_or(|moved_at| *at <= moved_at));
    Some(StandbyGap { since, restored_at, moved_at })
}
