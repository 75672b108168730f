//! What the stream says of one item, and what follows for the target.

use std::collections::BTreeMap;

use super::item::Item;

/// An item as it was at some moment; None: there was none.
pub type Image = Option<Item>;

/// One record of a stream that has old and new images.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    pub key: Item,
    pub before: Image,
    pub after: Image,
}

/// All that one batch of records says of one item.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    pub key: Item,
    /// The source's item before the first record, then after each. There are at least two.
    images: Vec<Image>,
}

/// What to do, given what the target holds.
#[derive(Clone, Debug, PartialEq)]
pub enum Next {
    /// The target is as the source was after the change.
    Done,
    /// The target is older: write [`Change::after`], provided that it still holds this.
    Write { over: Image },
    /// The target holds something that these records do not know. The scan or an earlier run has brought a newer state,
    /// and a later record will explain it; or somebody else writes there.
    Unknown,
}

/// The changes of a batch, each item once: later states replace earlier ones.
pub fn merge(records: Vec<Record>) -> Vec<Change> {
    let mut changes: Vec<Change> = Vec::new();
    let mut places: BTreeMap<String, usize> = BTreeMap::new();
    for record in records {
        let place = *places.entry(record.key.to_string()).or_insert(changes.len());
        match changes.get_mut(place) {
            Some(change) => change.images.push(record.after),
            None => changes.push(Change { key: record.key, images: vec![record.before, record.after] }),
        }
    }
    changes
}

impl Change {
    /// What the target should hold before the change, if it has followed so far.
    pub fn before(&self) -> Option<&Item> {
        self.images.first().and_then(Option::as_ref)
    }

    pub fn after(&self) -> Option<&Item> {
        self.images.last().and_then(Option::as_ref)
    }

    /// An item that the target lacks was not scanned yet, or went before its time: it is written as it is now.
    pub fn next(&self, held: Option<&Item>) -> Next {
        let is_held = |image: &Image| image.as_ref() == held;
        if self.images.last().is_some_and(is_held) {
            return Next::Done;
        }
        if held.is_none() || self.images.iter().any(is_held) {
            return Next::Write { over: held.cloned() };
        }
        Next::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::item::item;

    fn image(version: u32) -> Image {
        (version > 0).then(|| item!({"pk": {"S": "a"}, "v": {"N": version.to_string()}}))
    }

    fn record(before: u32, after: u32) -> Record {
        Record { key: item!({"pk": {"S": "a"}}), before: image(before), after: image(after) }
    }

    fn only(records: Vec<Record>) -> Change {
        let mut changes = merge(records);
        assert_eq!(changes.len(), 1);
        changes.remove(0)
    }

    #[test]
    fn the_target_follows_from_any_state_that_the_records_know() {
        let change = only(vec![record(1, 2), record(2, 3), record(3, 4)]);
        for held in [1, 2, 3] {
            assert_eq!(change.next(image(held).as_ref()), Next::Write { over: image(held) });
        }
        assert_eq!(change.next(image(4).as_ref()), Next::Done);
        assert_eq!(change.next(None), Next::Write { over: None }, "the scan has not been there yet");
        assert_eq!(change.next(image(9).as_ref()), Next::Unknown, "newer, or somebody else's");
    }

    #[test]
    fn an_item_that_came_and_went_is_deleted_where_the_scan_has_seen_it() {
        let change = only(vec![record(0, 1), record(1, 0)]);
        assert_eq!(change.next(image(1).as_ref()), Next::Write { over: image(1) });
        assert_eq!(change.next(None), Next::Done);
    }

    #[test]
    fn items_keep_apart_and_each_is_named_once() {
        let other = Record { key: item!({"pk": {"S": "b"}}), before: None, after: image(1) };
        let changes = merge(vec![record(1, 2), other, record(2, 0)]);
        let keys: Vec<_> = changes.iter().map(|change| change.key.to_string()).collect();
        assert_eq!(keys, [r#"{"pk":{"S":"a"}}"#, r#"{"pk":{"S":"b"}}"#]);
        assert_eq!((changes[0].before(), changes[0].after()), (image(1).as_ref(), None));
    }
}
