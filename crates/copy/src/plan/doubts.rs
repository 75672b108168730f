//! Items whose state in the target is not yet explained by the stream.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// More are not remembered. Nothing is overwritten without them; only the search for another writer is weaker then.
const DOUBTS_MAX: usize = 20_000;
/// Records carry whole seconds.
const SECOND_MS: u64 = 1000;

/// When each was seen, by its key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Doubts(BTreeMap<String, u64>);

impl Doubts {
    pub fn note(&mut self, key: String, seen_ms: u64) {
        if self.0.len() < DOUBTS_MAX {
            self.0.entry(key).or_insert(seen_ms);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The target follows the source again.
    pub fn settle(&mut self, key: &str) {
        self.0.remove(key);
    }

    /// Takes those that no record has explained, although every record up to the moment at which they were seen has been read. Somebody
    /// else wrote them.
    pub fn take_foreign(&mut self, through_ms: Option<u64>) -> Vec<String> {
        let Some(through_ms) = through_ms else { return Vec::new() };
        let is_foreign = |seen_ms: u64| seen_ms + SECOND_MS < through_ms;
        let foreign = self.0.iter().filter(|(_, seen_ms)| is_foreign(**seen_ms)).map(|(key, _)| key.clone()).collect();
        self.0.retain(|_, seen_ms| !is_foreign(*seen_ms));
        foreign
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_no_record_explains_is_somebody_else_s() {
        let mut doubts = Doubts::default();
        doubts.note("a".to_owned(), 10_000);
        doubts.note("b".to_owned(), 10_000);
        assert!(doubts.take_foreign(None).is_empty());
        assert!(doubts.take_foreign(Some(10_500)).is_empty(), "its record may still come");
        doubts.settle("a");
        assert_eq!(doubts.take_foreign(Some(11_001)), ["b"]);
        assert!(doubts.take_foreign(Some(20_000)).is_empty(), "each is told once");
    }
}
