//! How far the table's stream has been read.
//!
//! The records of an item lie in one shard at a time, in their order. A shard ends after some hours, and its children
//! take over: they are read once it has been read to its end. So each item's records are applied in their order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

/// DynamoDB keeps records for 24 hours. What was not read within this time may be gone.
pub const RETENTION_MS: u64 = 24 * 3600 * 1000 - 600_000;
/// An empty response does not prove that a shard has no records: "it might take multiple calls to get to a portion of
/// the shard that contains stream records" (GetRecords). This many empty answers in a row count as proof.
const EMPTY_RESPONSES_MIN: usize = 4;
/// A record appears this long after its write, at most. AWS says "near real time".
const RECORD_DELAY_MS: u64 = 2000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ShardPosition {
    /// From the first record since the copy began.
    Start,
    /// Everything up to this sequence number is in the target.
    After(String),
    /// Read to its end.
    Ended,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Shard {
    parent: Option<String>,
    position: ShardPosition,
    /// What was written before is in the target, as far as it was in this shard.
    through_ms: u64,
    /// The request times of the last responses, if all of them were empty.
    #[serde(skip)]
    empty: VecDeque<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shards {
    known: BTreeMap<String, Shard>,
    /// Shards are listed again after each start.
    #[serde(skip)]
    is_listed: bool,
}

/// A shard's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardResponse {
    /// Of the last record, once all of them are in the target: its sequence number, and when it was written.
    pub last: Option<(String, u64)>,
    /// There will be no more.
    pub ended: bool,
    pub requested_ms: u64,
}

impl Shards {
    /// All shards that the stream has now, each with its parent. `since_ms` is when the copy began.
    pub fn update(&mut self, listed: Vec<(String, Option<String>)>, since_ms: u64) {
        // The last record of a shard that is no longer listed is more than a day old.
        let ids: BTreeSet<&String> = listed.iter().map(|(id, _)| id).collect();
        self.known.retain(|shard_id, _| ids.contains(shard_id));
        for (id, parent) in listed {
            let before = parent.as_ref().and_then(|parent| self.known.get(parent));
            let before = before.filter(|parent| parent.position == ShardPosition::Ended);
            let through_ms = before.map_or(since_ms, |parent| parent.through_ms);
            let new = Shard { parent, position: ShardPosition::Start, through_ms, empty: VecDeque::new() };
            self.known.entry(id).or_insert(new);
        }
        self.is_listed = true;
    }

    /// A shard that has ended has children, which may not have been listed yet.
    pub fn needs_listing(&self) -> bool {
        let parents: BTreeSet<&String> = self.known.values().filter_map(|shard| shard.parent.as_ref()).collect();
        let mut ended = self.known.iter().filter(|(_, shard)| shard.position == ShardPosition::Ended);
        !self.is_listed || ended.any(|(id, _)| !parents.contains(id))
    }

    /// The shards that can be read now.
    pub fn readable(&self) -> Vec<(String, ShardPosition)> {
        self.due().map(|(id, shard)| (id.clone(), shard.position.clone())).collect()
    }

    fn due(&self) -> impl Iterator<Item = (&String, &Shard)> {
        let is_read =
            |parent: &String| self.known.get(parent).is_none_or(|parent| parent.position == ShardPosition::Ended);
        let is_due =
            move |shard: &Shard| shard.position != ShardPosition::Ended && shard.parent.as_ref().is_none_or(is_read);
        self.known.iter().filter(move |(_, shard)| is_due(shard))
    }

    pub fn record(&mut self, id: &str, response: ShardResponse) {
        let Some(shard) = self.known.get_mut(id) else { return };
        if response.ended {
            shard.position = ShardPosition::Ended;
            let through_ms = shard.through_ms;
            let children = self.known.values_mut().filter(|shard| shard.parent.as_deref() == Some(id));
            children.for_each(|child| child.through_ms = child.through_ms.max(through_ms));
            return;
        }
        match response.last {
            Some((sequence, written_ms)) => {
                shard.position = ShardPosition::After(sequence);
                shard.empty.clear();
                // AWS rounds down to the second, and more records of that second may follow.
                shard.through_ms = shard.through_ms.max(written_ms.saturating_sub(1));
            }
            None => {
                shard.empty.push_back(response.requested_ms);
                if shard.empty.len() >= EMPTY_RESPONSES_MIN
                    && let Some(first_ms) = shard.empty.pop_front()
                {
                    shard.through_ms = shard.through_ms.max(first_ms.saturating_sub(RECORD_DELAY_MS));
                }
            }
        }
    }

    /// Everything that was written before this time is in the target. None: it is not known yet. A shard whose parent
    /// is still read has only later records than that.
    pub fn through_ms(&self) -> Option<u64> {
        self.due().map(|(_, shard)| shard.through_ms).min().filter(|_| !self.needs_listing())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(pairs: &[(&str, Option<&str>)]) -> Vec<(String, Option<String>)> {
        pairs.iter().map(|(id, parent)| ((*id).to_owned(), parent.map(str::to_owned))).collect()
    }

    fn ids(shards: &Shards) -> Vec<String> {
        shards.readable().into_iter().map(|(id, _)| id).collect()
    }

    fn empty(requested_ms: u64) -> ShardResponse {
        ShardResponse { last: None, ended: false, requested_ms }
    }

    fn ended() -> ShardResponse {
        ShardResponse { last: None, ended: true, requested_ms: 0 }
    }

    #[test]
    fn children_are_read_after_their_parent() {
        let mut shards = Shards::default();
        shards.update(listed(&[("a", None), ("a1", Some("a")), ("a2", Some("a")), ("b", Some("long-gone"))]), 0);
        assert_eq!(ids(&shards), ["a", "b"]);
        shards.record("a", ended());
        assert_eq!(ids(&shards), ["a1", "a2", "b"]);
        assert!(!shards.needs_listing());
        shards.record("b", ended());
        assert!(shards.needs_listing(), "its children are not known");
    }

    #[test]
    fn one_empty_response_is_no_proof() {
        let mut shards = Shards::default();
        shards.update(listed(&[("a", None)]), 1000);
        for requested_ms in [10_000, 11_000, 12_000] {
            shards.record("a", empty(requested_ms));
            assert_eq!(shards.through_ms(), Some(1000));
        }
        shards.record("a", empty(13_000));
        assert_eq!(shards.through_ms(), Some(10_000 - RECORD_DELAY_MS));
        shards.record("a", empty(14_000));
        assert_eq!(shards.through_ms(), Some(11_000 - RECORD_DELAY_MS), "each row has four");
        shards.record("a", ShardResponse { last: Some(("7".to_owned(), 13_000)), ended: false, requested_ms: 14_000 });
        assert_eq!(shards.through_ms(), Some(12_999));
        shards.record("a", empty(15_000));
        assert_eq!(shards.through_ms(), Some(12_999), "the row of empty answers begins anew");
    }

    #[test]
    fn the_slowest_shard_counts_and_unknown_children_do_too() {
        let mut shards = Shards::default();
        shards.update(listed(&[("a", None), ("b", None)]), 1000);
        shards.record("a", ShardResponse { last: Some(("7".to_owned(), 9000)), ended: false, requested_ms: 9000 });
        assert_eq!(shards.through_ms(), Some(1000));
        shards.record("b", ended());
        assert_eq!(shards.through_ms(), None, "its children are not known");
        shards.update(listed(&[("a", None), ("b", None)]), 1000);
        assert_eq!(shards.through_ms(), None, "they may be listed late");
        shards.update(listed(&[("a", None), ("b", None), ("b1", Some("b"))]), 1000);
        assert_eq!(shards.through_ms(), Some(1000));
    }

    #[test]
    fn a_child_does_not_count_before_its_parent_is_read() {
        let mut shards = Shards::default();
        shards.update(listed(&[("a", None), ("a1", Some("a"))]), 1000);
        shards.record("a", ShardResponse { last: Some(("7".to_owned(), 9000)), ended: false, requested_ms: 9000 });
        assert_eq!(shards.through_ms(), Some(8999));
        shards.record("a", ended());
        assert_eq!(shards.through_ms(), Some(8999), "it goes on where its parent ended");
    }

    #[test]
    fn a_restart_resumes_where_the_records_were_applied() {
        let mut shards = Shards::default();
        shards.update(listed(&[("a", None)]), 1000);
        shards.record("a", ShardResponse { last: Some(("7".to_owned(), 9000)), ended: false, requested_ms: 9000 });
        let text = serde_json::to_string(&shards).expect("it can be written");
        let restored: Shards = serde_json::from_str(&text).expect("it can be read");
        assert_eq!(restored.readable(), [("a".to_owned(), ShardPosition::After("7".to_owned()))]);
        assert!(restored.needs_listing());
    }
}
