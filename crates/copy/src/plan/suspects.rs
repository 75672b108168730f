//! Items whose state in the target is not yet explained by the stream.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// More are not remembered. Nothing is overwritten without them; only the search for another writer is weaker then.
const SUSPECTS_MAX: usize = 20_000;
/// Records carry whole seconds.
const SECOND_MS: u64 = 1000;

/// When each was seen, by its key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SuspectItems(BTreeMap<String, u64>);

impl SuspectItems {
    pub fn record(&mut self, key: String, observed_ms: u64) {
        if self.0.len() < SUSPECTS_MAX {
            self.0.entry(key).or_insert(observed_ms);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The item is in sync again.
    pub fn resolve(&mut self, key: &str) {
        self.0.remove(key);
    }

    /// Takes those that no record has explained, although every record up to the moment at which they were seen has been read. Somebody
    /// else wrote them.
    pub fn take_foreign(&mut self, through_ms: Option<u64>) -> Vec<String> {
        let Some(through_ms) = through_ms else { return Vec::new() };
        let is_foreign = |observed_ms: u64| observed_ms + SECOND_MS < through_ms;
        let foreign =
            self.0.iter().filter(|(_, observed_ms)| is_foreign(**observed_ms)).map(|(key, _)| key.clone()).collect();
        self.0.retain(|_, observed_ms| !is_foreign(*observed_ms));
        foreign
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_item_that_no_record_explains_is_a_foreign_write() {
        let mut suspects = SuspectItems::default();
        suspects.record("a".to_owned(), 10_000);
        suspects.record("b".to_owned(), 10_000);
        assert!(suspects.take_foreign(None).is_empty());
        assert!(suspects.take_foreign(Some(10_500)).is_empty(), "its record may still come");
        suspects.resolve("a");
        assert_eq!(suspects.take_foreign(Some(11_001)), ["b"]);
        assert!(suspects.take_foreign(Some(20_000)).is_empty(), "each is reported once");
    }
}
