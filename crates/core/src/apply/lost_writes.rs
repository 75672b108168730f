//! The record of writes that only a former primary has (invariant NothingDestroyed).
//!
//! An entry opens when a failover ends without proof that its target had every write, whoever started it. The run that
//! fences the old region later adds the amount and the snapshots. A rebuild of that region adds the data directories
//! that it kept; if it finds writes that no entry expects, it opens one.

use super::returns::{begun_by, closing_id, shows_closed};
use super::{Change, Outcome, invalid, not_found, precondition};
use crate::model::ids::{RegionId, RunId};
use crate::model::time::Timestamp;
use crate::plan::{PlanKind, Step};
use crate::policy::progress::fence::closing_steps;
use crate::policy::progress::measured::{bytes_beyond, kept, kept_directories};
use crate::state::run::{MeasuredLoss, Run, WorkState, run_id};
use crate::state::{Entity, Fleet, LeftBehind, Reconciled, Reply, Service, has_databases};

/// Longest note on what was done with lost writes.
const NOTE_MAX: usize = 1024;
/// The most entries that one service keeps. The audit chain has the older ones.
const LEFT_BEHIND_MAX: usize = 16;

impl Fleet {
    /// Updates the record from the results of run `id`. Returns the service if its record has changed.
    pub(super) fn record_lost_writes(&mut self, id: &RunId) -> Option<Entity> {
        let run = self.runs.get(id)?;
        let service = self.services.get_mut(&run.plan.service)?;
        let before = service.left_behind.clone();
        match run.plan.kind {
            PlanKind::Failover | PlanKind::Fence => {
                let failover = if run.plan.kind == PlanKind::Fence { self.runs.get(&begun_by(id)?)? } else { run };
                let closing = closing_id(&failover.id).and_then(|closing| self.runs.get(&closing));
                let found = lost_by(service, failover, closing);
                service.replace_lost_writes(&failover.id, found);
            }
            PlanKind::Protect | PlanKind::Rejoin => {
                let left = |other: &&Run| {
                    other.plan.service == run.plan.service && other.plan.kind.moves() && other.plan.from == run.plan.to
                };
                let last_move = self.runs.values().filter(left).max_by_key(|other| other.plan.generation);
                service.add_kept_directories(run, last_move.map(|other| &other.id), self.now);
            }
            PlanKind::Switchover
            | PlanKind::TrafficSetup
            | PlanKind::TrafficRepair
            | PlanKind::Shift
            | PlanKind::Procedure => {}
        }
        (service.left_behind != before).then(|| Entity::Service(run.plan.service.clone()))
    }

    pub(super) fn reconcile(&mut self, id: &RunId, text: &str, by: &str) -> Outcome {
        let now = self.now;
        if text.len() > NOTE_MAX {
            return Err(invalid(format!("a note has at most {NOTE_MAX} bytes")));
        }
        let mut entries = self
            .services
            .iter_mut()
            .flat_map(|(service, known)| known.left_behind.iter_mut().map(|left| (service.clone(), left)));
        let Some((service, left)) = entries.find(|(_, left)| left.run == *id) else {
            return Err(not_found(format!("run {id} left no writes behind: see `meshctl run resolve`")));
        };
        if let Some(known) = &left.reconciled {
            return Err(precondition(format!("{} already closed this entry at {}", known.by, known.at)));
        }
        left.reconciled = Some(Reconciled { by: by.to_owned(), at: now, note: text.to_owned() });
        let text = format!("what {id} left behind in {} was dealt with: {text}", left.region);
        Ok(Change { reply: Reply::Ok, touched: vec![Entity::Service(service)], text })
    }
}

impl Service {
    /// The service leaves its active region by a move that the coordinators did not see, such as `meshctl emergency`.
    /// The entry is named after the current generation, which no run has.
    pub(super) fn record_unseen_move(&mut self) {
        let has_data = has_databases(self) || self.manifest.copies_data();
        if let Some(run) = run_id(&self.manifest.service, self.generation).ok().filter(|_| has_data) {
            self.add_lost_writes(unmeasured(run, self.active.clone()));
        }
    }

    /// A database of `region` was seen to accept writes, and `run` fences it again. The amount is no longer known.
    pub(super) fn record_reopened(&mut self, run: &RunId, region: &RegionId, closed_at: Option<Timestamp>) {
        let is_known =
            |left: &&mut LeftBehind| left.run == *run || (left.region == *region && left.reconciled.is_none());
        match self.left_behind.iter_mut().rfind(is_known) {
            Some(left) => (left.closed_at, left.bytes, left.reconciled) = (closed_at, None, None),
            None => self.add_lost_writes(LeftBehind { closed_at, ..unmeasured(run.clone(), region.clone()) }),
        }
    }

    /// `region` has accepted writes although it is not active, and no run accounts for them.
    pub(super) fn record_open(&mut self, region: &RegionId, closed_at: Option<Timestamp>) {
        if let Some(entry) = self.open_entry(region) {
            self.record_reopened(&entry, region, closed_at);
        }
    }

    /// The service has moved to `region`, with the writes that [`Self::record_open`] has listed there.
    pub(super) fn adopt_writes(&mut self, region: &RegionId) {
        let entry = self.open_entry(region);
        let is_adopted = |left: &LeftBehind| Some(&left.run) == entry.as_ref() && left.data_directories.is_empty();
        self.left_behind.retain(|left| !is_adopted(left));
    }

    fn open_entry(&self, region: &RegionId) -> Option<RunId> {
        let name = format!("{}-open-{region}", self.manifest.service);
        // A name that is too long loses its beginning.
        let fits = |start: usize| RunId::new(name.get(start..)?).ok();
        (0..name.len()).find_map(fits)
    }

    fn replace_lost_writes(&mut self, failover: &RunId, found: Option<LeftBehind>) {
        let known = self.left_behind.iter_mut().find(|left| left.run == *failover);
        match (known, found) {
            (Some(known), Some(found)) => {
                // A person who closed the entry before the region was fenced has not seen its last writes.
                let reconciled = known.reconciled.take().filter(|done| found.closed_at.is_none_or(|at| at <= done.at));
                let data_directories = std::mem::take(&mut known.data_directories);
                *known = LeftBehind { data_directories, reconciled, ..found };
            }
            (None, Some(found)) => self.add_lost_writes(found),
            (_, None) => self.left_behind.retain(|left| left.run != *failover || !left.data_directories.is_empty()),
        }
    }

    /// `last_move`: the last run that left the region which `rebuild` makes a standby.
    fn add_kept_directories(&mut self, rebuild: &Run, last_move: Option<&RunId>, now: Timestamp) {
        let region = &rebuild.plan.to;
        let mut new = kept_directories(rebuild);
        new.retain(|path| {
            !self.left_behind.iter().any(|left| left.region == *region && left.data_directories.contains(path))
        });
        if new.is_empty() {
            return;
        }
        let expects = |left: &&mut LeftBehind| {
            left.run == rebuild.id || (Some(&left.run) == last_move && left.reconciled.is_none())
        };
        match self.left_behind.iter_mut().find(expects) {
            Some(left) => {
                left.data_directories.extend(new);
                left.reconciled = None;
            }
            None => self.add_lost_writes(LeftBehind {
                closed_at: Some(now),
                data_directories: new,
                ..unmeasured(rebuild.id.clone(), region.clone())
            }),
        }
    }

    /// If the list is full, drops the oldest reconciled entry, or else the oldest.
    fn add_lost_writes(&mut self, left: LeftBehind) {
        if self.left_behind.len() >= LEFT_BEHIND_MAX {
            let oldest = self.left_behind.iter().position(|old| old.reconciled.is_some()).unwrap_or_default();
            self.left_behind.remove(oldest);
        }
        self.left_behind.push(left);
    }
}

const fn unmeasured(run: RunId, region: RegionId) -> LeftBehind {
    LeftBehind {
        run,
        region,
        through: None,
        closed_at: None,
        bytes: None,
        copies: Vec::new(),
        data_directories: Vec::new(),
        reconciled: None,
    }
}

/// The writes that `failover` may have lost. `closing` is the run that fences its old region afterwards. `None` if the
/// failover has not moved the writer, or if the target is proven to have every write.
fn lost_by(service: &Service, failover: &Run, closing: Option<&Run>) -> Option<LeftBehind> {
    let fenced = closing.filter(|closing| shows_closed(closing));
    let writes_again = service.authority.get(&failover.plan.from).is_none_or(|old| old.state.may_write());
    let (through, closed_at) = match &failover.measured {
        _ if failover.unwind.is_some() && writes_again => return None,
        None if fenced.is_none() => return None,
        Some(MeasuredLoss::Nothing { .. } | MeasuredLoss::Bytes { lost: 0, .. }) => return None,
        Some(MeasuredLoss::Time { lost, .. }) if lost.is_zero() => return None,
        Some(MeasuredLoss::After { through, closed, .. }) => (Some(*through), *closed),
        Some(MeasuredLoss::Time { .. } | MeasuredLoss::Bytes { .. } | MeasuredLoss::Unknown { .. }) | None => {
            (failover.loss.through(), fenced_at(failover))
        }
    };
    let bytes = fenced.and_then(|closing| bytes_beyond(closing, failover));
    let copies = fenced.map(snapshots).unwrap_or_default();
    // Positions of PostgreSQL's log prove nothing about data that is copied.
    if bytes == Some(0) && copies.is_empty() && !service.manifest.copies_data() {
        return None;
    }
    Some(LeftBehind {
        through,
        closed_at: fenced.and_then(fenced_at).or(closed_at),
        bytes: bytes.filter(|bytes| *bytes > 0),
        copies,
        ..unmeasured(failover.id.clone(), failover.plan.from.clone())
    })
}

/// When the last fence step in the old region ended, if all of them are done.
fn fenced_at(run: &Run) -> Option<Timestamp> {
    let ended = closing_steps(&run.plan).map(|(step, _)| {
        let work = &run.steps.get(&step)?.forward;
        work.ended_at.filter(|_| work.state == WorkState::Done)
    });
    ended.collect::<Option<Vec<Timestamp>>>()?.into_iter().max()
}

/// The snapshots of a closing run, or the reason why one does not exist.
fn snapshots(run: &Run) -> Vec<String> {
    let of = |step: &Step| match step.action.snapshot() {
        Some(snapshot) => match &run.steps.get(&step.id)?.forward.state {
            WorkState::Done => Some(format!("snapshot {snapshot} in {}", step.region)),
            WorkState::Skipped { reason } => Some(reason.clone()),
            WorkState::Waiting | WorkState::Open | WorkState::Backoff { .. } | WorkState::Failed { .. } => {
                Some(format!("snapshot {snapshot} in {}, not yet available", step.region))
            }
        },
        // A snapshot that the provider took automatically, as named in the fence's read-back.
        None => kept(run, step).map(|kept| format!("snapshot {kept} in {}", step.region)),
    };
    run.plan.steps.iter().filter_map(of).collect()
}
