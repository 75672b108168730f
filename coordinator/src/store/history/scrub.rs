//! Removes erased content from the sealed history.

use std::path::PathBuf;

use mesh_core::state::ErasedHistory;
use mesh_proto::v1;

use super::super::StoreError;
use super::super::erasure::is_erased;
use super::{History, HistoryEntry, segment};

impl History {
    /// The path of the file that records how many erased records were removed from this disk.
    pub fn scrub_marker_path(&self) -> PathBuf {
        self.dir.join("scrubbed")
    }

    /// Rewrites each segment that has erased content. Its start and end points do not change, because they are hashes.
    pub fn scrub(&self, erased: &ErasedHistory) -> Result<(), StoreError> {
        for number in 0..self.count() {
            let path = self.path(number);
            if !segment::header(&path).is_ok_and(|header| may_contain(&header, erased)) {
                continue;
            }
            // A damaged segment is fetched from another coordinator instead.
            let Ok(segment) = self.segment(number) else { continue };
            let entries: Vec<HistoryEntry> =
                segment.entries.iter().cloned().map(|entry| entry.redacted(erased)).collect();
            if entries != segment.entries {
                let part = path.with_extension("part");
                segment::write(&part, segment.before, &entries)?;
                self.rename_durably(&part, &path)?;
            }
        }
        Ok(())
    }
}

fn may_contain(header: &v1::SegmentHeader, erased: &ErasedHistory) -> bool {
    let index = |point: &Option<v1::ChainPoint>| point.as_ref().map_or(0, |point| point.index);
    let range = index(&header.before)..=index(&header.after);
    erased.records.iter().any(|record| range.contains(record))
        || header.retired.iter().any(|run| is_erased(&erased.runs, &run.run))
}
