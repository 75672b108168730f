//! A place between two segments of the history.

use mesh_core::model::ids::Hash32;
use mesh_proto::{ChainHead, v1};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChainPoint {
    /// The number of segments before this point.
    pub segments: u64,
    /// The number of audit records in those segments.
    pub records: u64,
    /// The index of the last audit record before this point; 0 if there is no record.
    pub index: u64,
    pub hash: Hash32,
}

impl Default for ChainPoint {
    fn default() -> Self {
        let ChainHead { records, index, hash } = ChainHead::default();
        Self { segments: 0, records, index, hash }
    }
}

impl ChainPoint {
    /// The chain up to here.
    pub fn head(&self) -> ChainHead {
        ChainHead { records: self.records, index: self.index, hash: self.hash }
    }

    /// The point after the next segment, which ends with `head`.
    pub fn next(&self, head: &ChainHead) -> Self {
        let ChainHead { records, index, hash } = *head;
        Self { segments: self.segments + 1, records, index, hash }
    }
}

impl From<ChainPoint> for v1::ChainPoint {
    fn from(point: ChainPoint) -> Self {
        Self { segments: point.segments, records: point.records, index: point.index, hash: point.hash.0.to_vec() }
    }
}

impl TryFrom<v1::ChainPoint> for ChainPoint {
    type Error = String;

    fn try_from(point: v1::ChainPoint) -> Result<Self, String> {
        let hash = point.hash.as_slice().try_into().map_err(|_| "a hash does not have 32 bytes".to_owned())?;
        Ok(Self { segments: point.segments, records: point.records, index: point.index, hash: Hash32(hash) })
    }
}
