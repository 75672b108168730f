//! The stream records of one item, and the resulting action on the target.

use std::collections::BTreeMap;

use super::item::Item;

/// An item as it was at some moment; None: there was none.
pub type Image = Option<Item>;

/// One record of a stream that has old and new images.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamRecord {
    pub key: Item,
    pub before: Image,
    pub after: Image,
}

/// All changes to one item in one batch of records.
#[derive(Clone, Debug, PartialEq)]
pub struct ItemChange {
    pub key: Item,
    /// The source's item before the first record, then after each. There are at least two.
    images: Vec<Image>,
}

/// What to do, given what the target holds.
#[derive(Clone, Debug, PartialEq)]
pub enum ChangeAction {
    /// The target is as the source was after the change.
    Done,
    /// The target is older: write [`ItemChange::after`], provided that it still holds this.
    Write { precondition: Image },
    /// The target's item matches none of these records. Either the scan or an earlier run has copied a newer state,
    /// which a later record will explain, or there is another writer.
    Unknown,
}

/// The changes of a batch, each item once: later states replace earlier ones.
pub fn merge(records: Vec<StreamRecord>) -> Vec<ItemChange> {
    let mut changes: Vec<ItemChange> = Vec::new();
    let mut indexes: BTreeMap<String, usize> = BTreeMap::new();
    for record in records {
        let index = *indexes.entry(record.key.to_string()).or_insert(changes.len());
        match changes.get_mut(index) {
            Some(change) => change.images.push(record.after),
            None => changes.push(ItemChange { key: record.key, images: vec![record.before, record.after] }),
        }
    }
    changes
}

impl ItemChange {
    /// The expected item in the target before the change, if it is in sync so far.
    pub fn before(&self) -> Option<&Item> {
        self.images.first().and_then(Option::as_ref)
    }

    pub fn after(&self) -> Option<&Item> {
        self.images.last().and_then(Option::as_ref)
    }

    /// An item that the target lacks was not scanned yet, or was removed early: its current state is written.
    pub fn next(&self, existing: Option<&Item>) -> ChangeAction {
        let is_existing = |image: &Image| image.as_ref() == existing;
        if self.images.last().is_some_and(is_existing) {
            return ChangeAction::Done;
        }
        if existing.is_none() || self.images.iter().any(is_existing) {
            return ChangeAction::Write { precondition: existing.cloned() };
        }
        ChangeAction::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::item::item;

    fn image(version: u32) -> Image {
        (version > 0).then(|| item!({"pk": {"S": "a"}, "v": {"N": version.to_string()}}))
    }

    fn record(before: u32, after: u32) -> StreamRecord {
        StreamRecord { key: item!({"pk": {"S": "a"}}), before: image(before), after: image(after) }
    }

    fn only(records: Vec<StreamRecord>) -> ItemChange {
        let mut changes = merge(records);
        assert_eq!(changes.len(), 1);
        changes.remove(0)
    }

    #[test]
    fn the_target_follows_from_any_state_in_the_records() {
        let change = only(vec![record(1, 2), record(2, 3), record(3, 4)]);
        for existing in [1, 2, 3] {
            assert_eq!(change.next(image(existing).as_ref()), ChangeAction::Write { precondition: image(existing) });
        }
        assert_eq!(change.next(image(4).as_ref()), ChangeAction::Done);
        assert_eq!(change.next(None), ChangeAction::Write { precondition: None }, "the scan has not been there yet");
        assert_eq!(change.next(image(9).as_ref()), ChangeAction::Unknown, "newer, or somebody else's");
    }

    #[test]
    fn an_item_that_was_created_and_deleted_is_deleted_where_the_scan_has_seen_it() {
        let change = only(vec![record(0, 1), record(1, 0)]);
        assert_eq!(change.next(image(1).as_ref()), ChangeAction::Write { precondition: image(1) });
        assert_eq!(change.next(None), ChangeAction::Done);
    }

    #[test]
    fn records_are_merged_into_one_change_per_item() {
        let other = StreamRecord { key: item!({"pk": {"S": "b"}}), before: None, after: image(1) };
        let changes = merge(vec![record(1, 2), other, record(2, 0)]);
        let keys: Vec<_> = changes.iter().map(|change| change.key.to_string()).collect();
        assert_eq!(keys, [r#"{"pk":{"S":"a"}}"#, r#"{"pk":{"S":"b"}}"#]);
        assert_eq!((changes[0].before(), changes[0].after()), (image(1).as_ref(), None));
    }
}
