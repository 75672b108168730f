//! The history that has left the state: sealed segments, `history/<number>.seg`.
//!
//! The audit chain and the ended runs grow for ever; the state, its snapshots and the time to start must not. So the
//! chain is cut into segments by its content ([`SegmentLimits`]), never by when a node takes a snapshot: the same
//! records make the same files on every coordinator. A snapshot holds only what follows the last segment, and records
//! where that is ([`ChainPoint`]). A node that lacks a segment, or finds one damaged, fetches it from another
//! coordinator: each segment's end is the beginning of the next, up to a point that is recorded in the state.
//!
//! At start only the headers are read. A segment is verified as a whole each time it is read, and once in the
//! background after a start; a damaged one is never served.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use mesh_core::model::ids::{RunId, ServiceId};
use mesh_proto::{ChainHead, v1};

use super::StoreError;
use super::snapshot::sync_dir;
pub use point::ChainPoint;
use segment::Segment;

mod point;
mod scrub;
pub mod segment;

/// The limits of a segment, which ends with the command that reaches one of them. They are part of the format: all
/// coordinators must cut at the same records, even if their versions word texts and timelines differently.
#[derive(Clone, Copy, Debug)]
pub struct SegmentLimits {
    pub records: u64,
    pub command_bytes: u64,
}

/// About a hundred runs of a runbook's size; read and verified in well under a second.
pub const SEGMENT_LIMITS: SegmentLimits = SegmentLimits { records: 4_096, command_bytes: 16 * 1024 * 1024 };

/// An audit record, and the runs that its command retired.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryEntry {
    pub audit: v1::AuditRecord,
    pub retired: Vec<v1::Run>,
}

#[derive(Debug)]
pub struct History {
    dir: PathBuf,
    segment_limits: SegmentLimits,
    slots: RwLock<Vec<Slot>>,
    /// Caches the segment that was read last, because an export reads one page at a time.
    cache: Mutex<Option<Arc<Segment>>>,
}

#[derive(Clone, Debug, Default)]
struct Slot {
    before: Option<ChainPoint>,
    after: Option<ChainPoint>,
    /// Why the segment cannot be read; `None` if it is good.
    problem: Option<String>,
}

impl History {
    /// Reads the headers. Segments that are missing or do not fit their neighbours are listed by [`History::unavailable_segments`].
    pub fn open(dir: &Path, segment_limits: SegmentLimits) -> Result<Self, StoreError> {
        let failed = |source| StoreError::io("open the history in", dir, source);
        let numbers = list(dir).map_err(failed)?;
        let count = numbers.last().map_or(0, |last| last + 1);
        let mut slots = Vec::new();
        for number in 0..count {
            let slot = match numbers.binary_search(&number) {
                Err(_) => Slot { problem: Some("missing".to_owned()), ..Slot::default() },
                Ok(_) => slot(&path(dir, number), number, slots.last())?,
            };
            slots.push(slot);
        }
        Ok(Self { dir: dir.to_owned(), segment_limits, slots: RwLock::new(slots), cache: Mutex::default() })
    }

    /// Records that the state refers to `point`, so all segments up to it exist, though perhaps only on other nodes.
    pub fn expect_up_to(&self, point: ChainPoint) {
        let Some(last) = point.segments.checked_sub(1) else { return };
        let mut slots = self.slots.write().unwrap_or_else(PoisonError::into_inner);
        let (last, count) = (slot_index(last), slot_index(point.segments));
        if slots.len() < count {
            slots.resize(count, Slot { problem: Some("missing".to_owned()), ..Slot::default() });
        }
        if let Some(slot) = slots.get_mut(last) {
            if slot.after.is_some_and(|after| after != point) {
                slot.problem = Some("its end does not match the state".to_owned());
            }
            slot.after = Some(point);
        }
        if let Some(next) = slots.get_mut(count) {
            if next.before.is_some_and(|before| before != point) {
                next.problem = Some("its start does not match the state".to_owned());
            }
            next.before = Some(point);
        }
    }

    /// Quarantines the segments after `point`.
    pub fn quarantine_after(&self, point: ChainPoint) -> Result<(), StoreError> {
        let mut slots = self.slots.write().unwrap_or_else(PoisonError::into_inner);
        while slots.len() > slot_index(point.segments) {
            slots.pop();
            quarantine(&path(&self.dir, slots.len() as u64))?;
        }
        self.cache.lock().unwrap_or_else(PoisonError::into_inner).take();
        Ok(())
    }

    /// Quarantines trailing segments whose end point is unknown. Their records are sealed again from the last known
    /// point.
    pub fn quarantine_unverified_tail(&self) -> Result<(), StoreError> {
        let mut slots = self.slots.write().unwrap_or_else(PoisonError::into_inner);
        while slots.last().is_some_and(|slot| slot.after.is_none()) {
            slots.pop();
            let path = path(&self.dir, slots.len() as u64);
            tracing::warn!(path = %path.display(), "a segment of the history is damaged and quarantined; it will be rebuilt");
            quarantine(&path)?;
        }
        Ok(())
    }

    /// Where the last segment ends.
    pub fn sealed(&self) -> ChainPoint {
        let slots = self.slots.read().unwrap_or_else(PoisonError::into_inner);
        slots.iter().rev().find_map(|slot| slot.after).unwrap_or_default()
    }

    /// The last known end of a segment that is not beyond `head`.
    pub fn base_of(&self, head: &ChainHead) -> ChainPoint {
        let slots = self.slots.read().unwrap_or_else(PoisonError::into_inner);
        let points = slots.iter().rev().filter_map(|slot| slot.after);
        points.into_iter().find(|point| point.records <= head.records).unwrap_or_default()
    }

    /// Segments that are missing or damaged, with the reason.
    pub fn unavailable_segments(&self) -> Vec<(u64, String)> {
        let slots = self.slots.read().unwrap_or_else(PoisonError::into_inner);
        let numbered = slots.iter().zip(0..);
        numbered.filter_map(|(slot, number)| Some((number, slot.problem.clone()?))).collect()
    }

    pub fn count(&self) -> u64 {
        self.slots.read().unwrap_or_else(PoisonError::into_inner).len() as u64
    }

    pub fn path(&self, number: u64) -> PathBuf {
        path(&self.dir, number)
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The size of all segments on disk.
    pub fn bytes(&self) -> io::Result<u64> {
        fs::read_dir(&self.dir)?.try_fold(0, |bytes: u64, entry| Ok(bytes.saturating_add(entry?.metadata()?.len())))
    }

    /// Writes every whole segment that `entries` holds; they follow [`History::sealed`]. Durable when it returns.
    pub fn seal(&self, entries: impl Iterator<Item = Result<HistoryEntry, StoreError>>) -> Result<(), StoreError> {
        let mut before = self.sealed();
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for entry in entries {
            let entry = entry?;
            bytes += command_bytes(&entry);
            batch.push(entry);
            if self.segment_limits.is_full(batch.len(), bytes) {
                before = self.write(before, &batch)?;
                (batch, bytes) = (Vec::new(), 0);
            }
        }
        Ok(())
    }

    fn write(&self, before: ChainPoint, batch: &[HistoryEntry]) -> Result<ChainPoint, StoreError> {
        let path = path(&self.dir, before.segments);
        let part = path.with_extension("part");
        let after = segment::write(&part, before, batch)?;
        self.rename_durably(&part, &path)?;
        let slot = Slot { before: Some(before), after: Some(after), problem: None };
        self.slots.write().unwrap_or_else(PoisonError::into_inner).push(slot);
        tracing::info!(number = before.segments, records = batch.len(), up_to = after.index, "history sealed");
        Ok(after)
    }

    /// Installs a segment from another coordinator, if it is exactly the segment with that number.
    pub fn install_segment(&self, number: u64, part: &Path) -> Result<(), StoreError> {
        let segment = Segment::read(part)?;
        let corrupt = |reason: &str| StoreError::SnapshotCorrupt { path: part.to_owned(), reason: reason.to_owned() };
        {
            let slots = self.slots.read().unwrap_or_else(PoisonError::into_inner);
            let slot = slots.get(slot_index(number)).ok_or_else(|| corrupt("no such segment is known"))?;
            let previous = match number.checked_sub(1) {
                None => Some(ChainPoint::default()),
                Some(previous) => slots.get(slot_index(previous)).and_then(|slot| slot.after),
            };
            let next = slots.get(slot_index(number) + 1).and_then(|slot| slot.before);
            // A segment's final hash covers everything before it, so if the end point is known, it alone identifies the
            // segment.
            let is_contiguous = match (slot.after.or(next), previous.or(slot.before)) {
                (Some(ends), _) => ends == segment.after,
                (None, Some(begins)) => begins == segment.before,
                (None, None) => return Err(corrupt("this node has no record that could verify it")),
            };
            if !is_contiguous || (number == 0 && segment.before != ChainPoint::default()) {
                return Err(corrupt("it does not fit the segments before and after it"));
            }
        }
        // The sender may still have erased content, so the next start must scrub again.
        let _ = fs::remove_file(self.scrub_marker_path());
        self.rename_durably(part, &path(&self.dir, number))?;
        let mut slots = self.slots.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(previous) = number.checked_sub(1).and_then(|previous| slots.get_mut(slot_index(previous)))
            && previous.after != Some(segment.before)
        {
            let problem = previous.problem.take().or(Some("it does not end where the next one begins".to_owned()));
            *previous = Slot { before: None, after: Some(segment.before), problem };
        }
        if let Some(slot) = slots.get_mut(slot_index(number)) {
            *slot = Slot { before: Some(segment.before), after: Some(segment.after), problem: None };
        }
        Ok(())
    }

    fn rename_durably(&self, part: &Path, path: &Path) -> Result<(), StoreError> {
        let failed = |source| StoreError::io("finish a segment of the history in", &self.dir, source);
        fs::rename(part, path).map_err(failed)?;
        sync_dir(&self.dir).map_err(failed)
    }

    /// Reads and verifies a whole segment. A damaged one is remembered as such.
    pub fn segment(&self, number: u64) -> Result<Arc<Segment>, StoreError> {
        let path = path(&self.dir, number);
        let expected = {
            let slots = self.slots.read().unwrap_or_else(PoisonError::into_inner);
            slots.get(slot_index(number)).cloned().unwrap_or_default()
        };
        if let Some(reason) = expected.problem {
            return Err(StoreError::HistoryDamaged { path, reason });
        }
        let reason = match Segment::read(&path) {
            Ok(segment) if Some(segment.before) == expected.before && Some(segment.after) == expected.after => {
                return Ok(Arc::new(segment));
            }
            Ok(_) => "it is not the segment that was found at startup".to_owned(),
            Err(StoreError::SnapshotCorrupt { reason, .. }) => reason,
            Err(error) => error.to_string(),
        };
        tracing::error!(
            path = %path.display(), reason,
            "a segment of the history is damaged; it is not served, and will be fetched from another coordinator"
        );
        let mut slots = self.slots.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(slot) = slots.get_mut(slot_index(number)) {
            slot.problem = Some(reason.clone());
        }
        Err(StoreError::HistoryDamaged { path, reason })
    }

    /// At most `limit` audit records with an index of at least `from`, and where to continue after the last segment.
    pub fn audit(&self, from: u64, limit: usize) -> Result<Vec<v1::AuditRecord>, StoreError> {
        let mut records = Vec::new();
        for number in self.numbers_from(from) {
            let segment = self.cached(number)?;
            let matching = segment.entries.iter().map(|entry| &entry.audit).filter(|record| record.index >= from);
            records.extend(matching.take(limit.saturating_sub(records.len())).cloned());
            let is_exhausted = records.last().is_some_and(|last| last.index == segment.after.index);
            if is_exhausted {
                self.cache.lock().unwrap_or_else(PoisonError::into_inner).take();
            }
            if records.len() >= limit {
                break;
            }
        }
        Ok(records)
    }

    fn cached(&self, number: u64) -> Result<Arc<Segment>, StoreError> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        match cache.as_ref() {
            Some(segment) if segment.before.segments == number => Ok(Arc::clone(segment)),
            _ => {
                let segment = self.segment(number)?;
                cache.replace(Arc::clone(&segment));
                Ok(segment)
            }
        }
    }

    /// Segments that may hold records of at least `from`.
    fn numbers_from(&self, from: u64) -> Vec<u64> {
        let slots = self.slots.read().unwrap_or_else(PoisonError::into_inner);
        let next = slots.iter().skip(1).map(|slot| slot.before).chain([None]);
        let ends = slots.iter().zip(next).map(|(slot, next)| slot.after.or(next));
        // A segment whose end is unknown may hold such records.
        ends.zip(0..).filter(|(end, _)| end.is_none_or(|end| end.index >= from)).map(|(_, number)| number).collect()
    }

    /// The runs in sealed segments, most recently retired first.
    pub fn retired(&self, service: Option<&ServiceId>, limit: usize) -> Result<Vec<v1::RunSummary>, StoreError> {
        let mut runs = Vec::new();
        for number in (0..self.count()).rev() {
            if runs.len() >= limit {
                break;
            }
            let path = path(&self.dir, number);
            // An unreadable segment hides its runs from the list; a request for one of them reports why.
            let Ok(header) = segment::header(&path) else { continue };
            let matches_filter = |run: &v1::RunSummary| service.is_none_or(|service| run.service == service.as_str());
            runs.extend(header.retired.into_iter().rev().filter(matches_filter));
        }
        runs.truncate(limit);
        Ok(runs)
    }

    pub fn find_run(&self, id: &RunId) -> Result<Option<v1::Run>, StoreError> {
        for number in (0..self.count()).rev() {
            let may_contain = match segment::header(&path(&self.dir, number)) {
                Ok(header) => header.retired.iter().any(|run| run.run == id.as_str()),
                // A segment with an unreadable header may hold the run.
                Err(_) => true,
            };
            if may_contain {
                let segment = self.segment(number)?;
                let mut runs = segment.entries.iter().flat_map(|entry| &entry.retired);
                if let Some(run) = runs.find(|run| run.id == id.as_str()) {
                    return Ok(Some(run.clone()));
                }
            }
        }
        Ok(None)
    }
}

fn slot(path: &Path, number: u64, previous: Option<&Slot>) -> Result<Slot, StoreError> {
    let damaged = |reason: String| {
        tracing::error!(path = %path.display(), reason, "a segment of the history is damaged; it is not served");
        Slot { problem: Some(reason), ..Slot::default() }
    };
    let points = segment::header(path).and_then(|header| segment::points(path, &header));
    let (before, after) = match points {
        Ok(points) => points,
        Err(StoreError::SnapshotCorrupt { reason, .. }) => return Ok(damaged(reason)),
        Err(error @ StoreError::UnsupportedFormat { .. }) => return Err(error),
        Err(error) => return Ok(damaged(error.to_string())),
    };
    let is_contiguous = match previous {
        None => before == ChainPoint::default(),
        Some(previous) => previous.after.is_none_or(|after| after == before),
    };
    Ok(match is_contiguous && before.segments == number {
        true => Slot { before: Some(before), after: Some(after), problem: None },
        false => damaged("it does not follow the segment before it".to_owned()),
    })
}

/// Lists the segment numbers in order, and removes unfinished files.
fn list(dir: &Path) -> io::Result<Vec<u64>> {
    fs::create_dir_all(dir)?;
    let mut numbers = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("part") => fs::remove_file(&path)?,
            Some("seg") => numbers.extend(path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok())),
            _ => {}
        }
    }
    sync_dir(dir)?;
    numbers.sort_unstable();
    Ok(numbers)
}

fn quarantine(path: &Path) -> Result<(), StoreError> {
    match fs::rename(path, path.with_extension("damaged")) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(StoreError::io("quarantine", path, error)),
        _ => Ok(()),
    }
}

fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:010}.seg"))
}

impl SegmentLimits {
    pub fn is_full(&self, records: usize, command_bytes: u64) -> bool {
        records as u64 >= self.records || command_bytes >= self.command_bytes
    }
}

pub fn command_bytes(entry: &HistoryEntry) -> u64 {
    mesh_proto::audit::command_bytes(&entry.audit)
}

fn slot_index(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
