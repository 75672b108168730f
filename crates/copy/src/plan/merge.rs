//! Three sorted lists read side by side, a page at a time: the source's keys, the target's, and those that were copied. S3
//! lists keys in the order of their bytes, which is that of Rust's strings.

use std::collections::VecDeque;

use super::object::{CopyRecord, KeyState, Object};

/// A list of which only the next part is held.
#[derive(Debug)]
pub struct Cursor<T> {
    buffered: VecDeque<(String, T)>,
    has_ended: bool,
}

#[derive(Debug, Default)]
pub struct Merge {
    pub source: Cursor<Object>,
    pub target: Cursor<Object>,
    pub copied: Cursor<CopyRecord>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listing {
    Source,
    Target,
    Copied,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "there is one at a time, and nearly each is a key")]
pub enum MergeStep {
    /// This side must be given its next page first.
    NeedsPage(Listing),
    Key(String, KeyState),
    End,
}

impl<T> Default for Cursor<T> {
    fn default() -> Self {
        Self { buffered: VecDeque::new(), has_ended: false }
    }
}

impl<T> Cursor<T> {
    pub fn add(&mut self, page: impl IntoIterator<Item = (String, T)>, is_last: bool) {
        self.buffered.extend(page);
        self.has_ended = is_last;
    }

    fn needs_page(&self) -> bool {
        self.buffered.is_empty() && !self.has_ended
    }

    fn first(&self) -> Option<&String> {
        self.buffered.front().map(|(key, _)| key)
    }

    fn take(&mut self, key: &str) -> Option<T> {
        self.first().filter(|first| *first == key)?;
        self.buffered.pop_front().map(|(_, value)| value)
    }
}

impl Merge {
    pub fn step(&mut self) -> MergeStep {
        if self.source.needs_page() {
            return MergeStep::NeedsPage(Listing::Source);
        }
        if self.target.needs_page() {
            return MergeStep::NeedsPage(Listing::Target);
        }
        if self.copied.needs_page() {
            return MergeStep::NeedsPage(Listing::Copied);
        }
        let firsts = [self.source.first(), self.target.first(), self.copied.first()];
        let Some(key) = firsts.into_iter().flatten().min().cloned() else { return MergeStep::End };
        let state =
            KeyState { source: self.source.take(&key), target: self.target.take(&key), copied: self.copied.take(&key) };
        MergeStep::Key(key, state)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    const SEEDS: u64 = 200;

    /// Some keys with two alphabets, so that bytes and letters are ordered differently.
    fn keys(rng: &mut StdRng) -> BTreeSet<String> {
        let letters = ["a", "B", "é", "/", "\u{10000}", "\u{ffff}"];
        let word = |rng: &mut StdRng| (0..3).map(|_| letters[rng.random_range(0..letters.len())]).collect::<String>();
        (0..rng.random_range(0..60)).map(|_| word(rng)).collect()
    }

    fn object() -> Object {
        Object { etag: String::new(), size: 0, modified_ms: 0, storage_class: String::new() }
    }

    fn feed<T>(cursor: &mut Cursor<T>, rest: &mut Vec<String>, rng: &mut StdRng, make: impl Fn() -> T) {
        let count = rng.random_range(0..=rest.len().min(7));
        let page: Vec<_> = rest.drain(..count).map(|key| (key, make())).collect();
        cursor.add(page, rest.is_empty());
    }

    #[test]
    fn every_key_comes_once_in_order_with_what_each_side_has() {
        for seed in 0..SEEDS {
            let mut rng = StdRng::seed_from_u64(seed);
            let sets = [keys(&mut rng), keys(&mut rng), keys(&mut rng)];
            let mut rests = sets.clone().map(|set| set.into_iter().collect::<Vec<_>>());
            let (mut merge, mut merged) = (Merge::default(), Vec::new());
            let make = || CopyRecord { source: String::new(), size: 0, modified_ms: 0, target: String::new() };
            loop {
                match merge.step() {
                    MergeStep::NeedsPage(Listing::Source) => feed(&mut merge.source, &mut rests[0], &mut rng, object),
                    MergeStep::NeedsPage(Listing::Target) => feed(&mut merge.target, &mut rests[1], &mut rng, object),
                    MergeStep::NeedsPage(Listing::Copied) => feed(&mut merge.copied, &mut rests[2], &mut rng, make),
                    MergeStep::Key(key, state) => {
                        let has = [state.source.is_some(), state.target.is_some(), state.copied.is_some()];
                        assert_eq!(has, [0, 1, 2].map(|at: usize| sets[at].contains(&key)), "seed {seed}: {key}");
                        merged.push(key);
                    }
                    MergeStep::End => break,
                }
            }
            let all: Vec<String> = sets.iter().flatten().collect::<BTreeSet<_>>().into_iter().cloned().collect();
            assert_eq!(merged, all, "seed {seed}");
        }
    }
}
