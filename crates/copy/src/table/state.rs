//! The saved state of a copy.

use mesh_core::model::ids::RegionId;
use serde::{Deserialize, Serialize};

use super::ChangeMode;
use crate::aws::dynamodb::{Description, Table};
use crate::aws::streams::Stream;
use crate::error::CopyError;
use crate::plan::item::Item;
use crate::plan::shards::{RETENTION_MS, Shards};
use crate::plan::suspects::SuspectItems;
use crate::progress::Progress;

const FORMAT_VERSION: u32 = 1;
/// AWS advises one segment for each 2 GB of a table.
const SEGMENT_BYTES: u64 = 2 * 1024 * 1024 * 1024;
const SEGMENTS_MIN: u64 = 8;
const SEGMENTS_MAX: u64 = 4096;

/// Identifies a table, and distinguishes it from a recreated one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TableIdentity {
    region: RegionId,
    table: String,
    id: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct State {
    format: u32,
    source: TableIdentity,
    target: TableIdentity,
    pub stream: Option<String>,
    /// Changes since then count.
    pub since_ms: u64,
    pub segments: Vec<Segment>,
    pub shards: Shards,
    /// Everything that was written before this time was in the target when the stream was last read.
    pub through_ms: Option<u64>,
    pub copied: u64,
    pub changed: u64,
    pub deleted: u64,
    /// How many items the source has fewer than at its largest, by the records that were copied.
    #[serde(default)]
    pub shrinkage: u64,
    /// They outlast a kill: the records that raised them are not read again.
    #[serde(default)]
    pub suspects: SuspectItems,
    /// Keys of items that another writer wrote in the target.
    #[serde(default)]
    pub foreign: Vec<Item>,
    /// The last run did not end cleanly, so its requests may still be in flight.
    pub is_running: bool,
}

/// A part of the scan: which parts there are is fixed when the copy begins.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Segment {
    /// Everything up to this key is in the target.
    pub after: Option<Item>,
    pub has_ended: bool,
    pub items: u64,
}

impl TableIdentity {
    pub fn from_table(table: &Table, description: &Description) -> Self {
        Self { region: table.region().clone(), table: table.name.clone(), id: description.id().to_owned() }
    }
}

impl State {
    pub fn new(
        [source, target]: [TableIdentity; 2],
        stream: Option<&Stream>,
        since_ms: u64,
        changes: ChangeMode,
        description: &Description,
    ) -> Self {
        let segments = (description.size_bytes() / SEGMENT_BYTES).clamp(SEGMENTS_MIN, SEGMENTS_MAX);
        let segment = Segment { has_ended: changes == ChangeMode::Only, ..Segment::default() };
        Self {
            format: FORMAT_VERSION,
            source,
            target,
            stream: stream.map(|stream| stream.arn.clone()),
            since_ms,
            segments: vec![segment; usize::try_from(segments).unwrap_or(1)],
            shards: Shards::default(),
            through_ms: None,
            copied: 0,
            changed: 0,
            deleted: 0,
            shrinkage: 0,
            suspects: SuspectItems::default(),
            foreign: Vec::new(),
            is_running: true,
        }
    }

    /// The saved state must belong to these two tables.
    pub fn check(&self, [source, target]: &[TableIdentity; 2]) -> Result<(), CopyError> {
        if self.format == FORMAT_VERSION && self.source == *source && self.target == *target {
            return Ok(());
        }
        let TableIdentity { region, table, .. } = &self.source;
        let error =
            format!("the saved progress belongs to {table} in {region}, or to a table that has been recreated since");
        Err(CopyError::refused(error).hint("choose another directory with --state"))
    }

    /// DynamoDB may have forgotten changes that are not in the target yet.
    pub fn is_past_retention(&self, now_ms: u64) -> bool {
        self.stream.is_some() && self.through_ms.unwrap_or(self.since_ms) + RETENTION_MS < now_ms
    }

    pub fn is_scanned(&self) -> bool {
        self.segments.iter().all(|segment| segment.has_ended)
    }

    pub fn progress(&self, estimated_total: u64) -> Progress {
        let processed = self.segments.iter().map(|segment| segment.items).sum();
        Progress {
            processed,
            // The count is hours old.
            estimated_total: Some(if self.is_scanned() { processed } else { estimated_total.max(processed) })
                .filter(|estimated_total| *estimated_total > 0),
            copied: self.copied,
            changed: self.changed,
            deleted: self.deleted,
            in_sync_until_ms: self.through_ms.filter(|_| self.is_scanned()),
            ..Progress::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A copy lasts for weeks, and meshctl may be updated meanwhile.
    #[test]
    fn saved_state_of_this_format_can_be_read() {
        let text = r#"{"format":1,"source":{"region":"us-east-1","table":"t","id":"1"},
            "target":{"region":"us-west-2","table":"t","id":"2"},"stream":"arn","since_ms":5,
            "segments":[{"after":{"pk":{"S":"a"}},"has_ended":false,"items":7}],
            "shards":{"known":{"shard-1":{"parent":null,"position":{"after":"9"},"through_ms":8}}},
            "through_ms":8,"copied":7,"changed":1,"deleted":0,"is_running":true}"#;
        let state: State = serde_json::from_str(text).expect("it can be read");
        assert_eq!((state.progress(100).processed, state.progress(100).estimated_total), (7, Some(100)));
        assert_eq!(state.progress(100).in_sync_until_ms, None, "the scan has not ended");
        assert!(
            !state.is_past_retention(8 + RETENTION_MS) && state.is_past_retention(9 + RETENTION_MS),
            "the records since 8 may be gone"
        );
    }
}
