//! The record of writes that only a former primary has (invariant NothingDestroyed).
//!
//! An entry opens when a failover ends without proof that its target had every write, whoever started it. The run that
//! fences the old region later adds the amount and the snapshots. A rebuild of that region adds the data directories
//! that it kept; if it finds writes that no entry expects, it opens one.

use super::deferred_fence::{confirms_fenced, fence_run_id, parent_failover};
use super::{ApplyResult, StateChange, invalid, not_found, precondition};
use crate::model::ids::{RegionId, RunId};
use crate::model::time::Timestamp;
use crate::plan::{PlanKind, Step};
use crate::policy::progress::fence::source_fence_steps;
use crate::policy::progress::measured_loss::{diverged_bytes, retained_directories, retained_snapshot};
use crate::state::run::{ExecutionState, MeasuredLoss, Run, run_id};
use crate::state::{ClusterState, Entity, LostWrites, LostWritesResolution, Reply, Service, has_databases};

/// Longest note on what was done with lost writes.
const NOTE_MAX: usize = 1024;
/// The most entries that one service keeps. The audit chain has the older ones.
const LOST_WRITES_MAX: usize = 16;

impl ClusterState {
    /// Updates the record from the results of run `id`. Returns the service if its record has changed.
    pub(super) fn record_lost_writes(&mut self, id: &RunId) -> Option<Entity> {
        let run = self.runs.get(id)?;
        let service = self.services.get_mut(&run.plan.service)?;
        let before = service.lost_writes.clone();
        match run.plan.kind {
            PlanKind::Failover | PlanKind::Fence => {
                let failover =
                    if run.plan.kind == PlanKind::Fence { self.runs.get(&parent_failover(id)?)? } else { run };
                let fence_run = fence_run_id(&failover.id).and_then(|fence_run| self.runs.get(&fence_run));
                let computed = compute_lost_writes(service, failover, fence_run);
                service.replace_lost_writes(&failover.id, computed);
            }
            PlanKind::Reprotect | PlanKind::Rejoin => {
                let moved_away = |other: &&Run| {
                    other.plan.service == run.plan.service && other.plan.kind.moves() && other.plan.from == run.plan.to
                };
                let last_move = self.runs.values().filter(moved_away).max_by_key(|other| other.plan.generation);
                service.add_retained_directories(run, last_move.map(|other| &other.id), self.now);
            }
            PlanKind::Switchover
            | PlanKind::TrafficSetup
            | PlanKind::TrafficRepair
            | PlanKind::Replication
            | PlanKind::Shift
            | PlanKind::Procedure => {}
        }
        (service.lost_writes != before).then(|| Entity::Service(run.plan.service.clone()))
    }

    pub(super) fn resolve_lost_writes(&mut self, id: &RunId, text: &str, by: &str) -> ApplyResult {
        let now = self.now;
        if text.len() > NOTE_MAX {
            return Err(invalid(format!("a note has at most {NOTE_MAX} bytes")));
        }
        let mut entries = self
            .services
            .iter_mut()
            .flat_map(|(service, existing)| existing.lost_writes.iter_mut().map(|lost| (service.clone(), lost)));
        let Some((service, lost)) = entries.find(|(_, lost)| lost.run == *id) else {
            return Err(not_found(format!("run {id} has no lost writes: see `meshctl run resolve`")));
        };
        if let Some(existing) = &lost.resolution {
            return Err(precondition(format!("{} already resolved this entry at {}", existing.by, existing.at)));
        }
        lost.resolution = Some(LostWritesResolution { by: by.to_owned(), at: now, note: text.to_owned() });
        let text = format!("the lost writes of {id} in {} are resolved: {text}", lost.region);
        Ok(StateChange { reply: Reply::Ok, touched: vec![Entity::Service(service)], text })
    }
}

impl Service {
    /// The service leaves its active region by a move that the coordinators did not see, such as `meshctl emergency`.
    /// The entry is named after the current generation, which no run has.
    pub(super) fn record_external_move(&mut self) {
        let has_data = has_databases(self) || self.manifest.copies_data();
        if let Some(run) = run_id(&self.manifest.service, self.generation).ok().filter(|_| has_data) {
            self.add_lost_writes(unmeasured(run, self.active.clone()));
        }
    }

    /// A database of `region` was seen to accept writes, and `run` fences it again. The amount is no longer known.
    pub(super) fn record_fence_drift(&mut self, run: &RunId, region: &RegionId, fenced_time: Option<Timestamp>) {
        let is_known =
            |lost: &&mut LostWrites| lost.run == *run || (lost.region == *region && lost.resolution.is_none());
        match self.lost_writes.iter_mut().rfind(is_known) {
            Some(lost) => (lost.fenced_at, lost.bytes, lost.resolution) = (fenced_time, None, None),
            None => {
                self.add_lost_writes(LostWrites { fenced_at: fenced_time, ..unmeasured(run.clone(), region.clone()) })
            }
        }
    }

    /// `region` has accepted writes although it is not active, and no run accounts for them.
    pub(super) fn record_unfenced_writes(&mut self, region: &RegionId, fenced_time: Option<Timestamp>) {
        if let Some(entry) = self.unfenced_entry_id(region) {
            self.record_fence_drift(&entry, region, fenced_time);
        }
    }

    /// The service has moved to `region`, with the writes that [`Self::record_unfenced_writes`] has listed there.
    pub(super) fn adopt_writes(&mut self, region: &RegionId) {
        let entry = self.unfenced_entry_id(region);
        let is_adopted = |lost: &LostWrites| Some(&lost.run) == entry.as_ref() && lost.data_directories.is_empty();
        self.lost_writes.retain(|lost| !is_adopted(lost));
    }

    /// The database that accepted those writes was replaced, so a move to its region no longer adopts them. Their entry
    /// gets a name of its own. Returns whether there was one.
    pub(super) fn retain_unfenced_writes(&mut self, region: &RegionId) -> bool {
        let (open, retained) = (self.unfenced_entry_id(region), self.entry_id(&format!("retained-{}", self.intent)));
        let entry = self.lost_writes.iter_mut().find(|lost| Some(&lost.run) == open.as_ref());
        let Some((lost, retained)) = entry.zip(retained) else { return false };
        lost.run = retained;
        true
    }

    fn unfenced_entry_id(&self, region: &RegionId) -> Option<RunId> {
        self.entry_id(&format!("open-{region}"))
    }

    fn entry_id(&self, suffix: &str) -> Option<RunId> {
        let name = format!("{}-{suffix}", self.manifest.service);
        // A name that is too long loses its beginning.
        let fits = |start: usize| RunId::new(name.get(start..)?).ok();
        (0..name.len()).find_map(fits)
    }

    fn replace_lost_writes(&mut self, failover: &RunId, computed: Option<LostWrites>) {
        let existing = self.lost_writes.iter_mut().find(|lost| lost.run == *failover);
        match (existing, computed) {
            (Some(existing), Some(computed)) => {
                // A person who resolved the entry before the region was fenced has not seen its last writes.
                let resolution =
                    existing.resolution.take().filter(|done| computed.fenced_at.is_none_or(|at| at <= done.at));
                let data_directories = std::mem::take(&mut existing.data_directories);
                *existing = LostWrites { data_directories, resolution, ..computed };
            }
            (None, Some(computed)) => self.add_lost_writes(computed),
            (_, None) => self.lost_writes.retain(|lost| lost.run != *failover || !lost.data_directories.is_empty()),
        }
    }

    /// `last_move`: the last run that left the region which `rebuild` makes a standby.
    fn add_retained_directories(&mut self, rebuild: &Run, last_move: Option<&RunId>, now: Timestamp) {
        let region = &rebuild.plan.to;
        let mut new = retained_directories(rebuild);
        new.retain(|path| {
            !self.lost_writes.iter().any(|lost| lost.region == *region && lost.data_directories.contains(path))
        });
        if new.is_empty() {
            return;
        }
        let matches_rebuild = |lost: &&mut LostWrites| {
            lost.run == rebuild.id || (Some(&lost.run) == last_move && lost.resolution.is_none())
        };
        match self.lost_writes.iter_mut().find(matches_rebuild) {
            Some(lost) => {
                lost.data_directories.extend(new);
                lost.resolution = None;
            }
            None => self.add_lost_writes(LostWrites {
                fenced_at: Some(now),
                data_directories: new,
                ..unmeasured(rebuild.id.clone(), region.clone())
            }),
        }
    }

    /// If the list is full, drops the oldest resolved entry, or else the oldest.
    fn add_lost_writes(&mut self, lost: LostWrites) {
        if self.lost_writes.len() >= LOST_WRITES_MAX {
            let oldest = self.lost_writes.iter().position(|old| old.resolution.is_some()).unwrap_or_default();
            self.lost_writes.remove(oldest);
        }
        self.lost_writes.push(lost);
    }
}

const fn unmeasured(run: RunId, region: RegionId) -> LostWrites {
    LostWrites {
        run,
        region,
        replicated_through: None,
        fenced_at: None,
        bytes: None,
        copies: Vec::new(),
        data_directories: Vec::new(),
        resolution: None,
    }
}

/// The writes that `failover` may have lost. `fence_run` is the run that fences its old region afterwards. `None` if
/// the failover has not moved the writer, or if the target is proven to have every write.
fn compute_lost_writes(service: &Service, failover: &Run, fence_run: Option<&Run>) -> Option<LostWrites> {
    let fenced = fence_run.filter(|fence_run| confirms_fenced(fence_run));
    let writes_again = service.authority.get(&failover.plan.from).is_none_or(|old| old.state.may_write());
    let (replicated_through, fenced_time) = match &failover.measured_loss {
        _ if failover.rollback.is_some() && writes_again => return None,
        None if fenced.is_none() => return None,
        Some(MeasuredLoss::Nothing { .. } | MeasuredLoss::Bytes { lost: 0, .. }) => return None,
        Some(MeasuredLoss::Time { lost, .. }) if lost.is_zero() => return None,
        Some(MeasuredLoss::After { replicated_through, fenced_at: fence_time, .. }) => {
            (Some(*replicated_through), *fence_time)
        }
        Some(MeasuredLoss::Time { .. } | MeasuredLoss::Bytes { .. } | MeasuredLoss::Unknown { .. }) | None => {
            (failover.loss.replicated_through(), fenced_at(failover))
        }
    };
    let bytes = fenced.and_then(|fence_run| diverged_bytes(fence_run, failover));
    let copies = fenced.map(snapshots).unwrap_or_default();
    // Positions of PostgreSQL's log prove nothing about data that is copied.
    if bytes == Some(0) && copies.is_empty() && !service.manifest.copies_data() {
        return None;
    }
    Some(LostWrites {
        replicated_through,
        fenced_at: fenced.and_then(fenced_at).or(fenced_time),
        bytes: bytes.filter(|bytes| *bytes > 0),
        copies,
        ..unmeasured(failover.id.clone(), failover.plan.from.clone())
    })
}

/// When the last fence step in the old region ended, if all of them are done.
fn fenced_at(run: &Run) -> Option<Timestamp> {
    let ended = source_fence_steps(&run.plan).map(|(step, _)| {
        let work = &run.steps.get(&step)?.forward;
        work.ended_at.filter(|_| work.state == ExecutionState::Done)
    });
    ended.collect::<Option<Vec<Timestamp>>>()?.into_iter().max()
}

/// The snapshots of a fence run, or the reason why one does not exist.
fn snapshots(run: &Run) -> Vec<String> {
    let describe = |step: &Step| match step.action.snapshot() {
        Some(snapshot) => match &run.steps.get(&step.id)?.forward.state {
            ExecutionState::Done => Some(format!("snapshot {snapshot} in {}", step.region)),
            ExecutionState::Skipped { reason } => Some(reason.clone()),
            ExecutionState::Waiting
            | ExecutionState::Open
            | ExecutionState::Backoff { .. }
            | ExecutionState::Failed { .. } => {
                Some(format!("snapshot {snapshot} in {}, not yet available", step.region))
            }
        },
        // A snapshot that the provider took automatically, as named in the fence's read-back.
        None => retained_snapshot(run, step).map(|retained| format!("snapshot {retained} in {}", step.region)),
    };
    run.plan.steps.iter().filter_map(describe).collect()
}
