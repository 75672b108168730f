//! A small model of a bucket copy. It is killed between any two of its actions, again and again, while the source
//! changes. In the end the target is as the source, and no object of the copy's own was taken for somebody else's.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::object::{Begun, Copied, Deed, Held, Known, Object};

const SEEDS: u64 = 300;
const KEYS: u32 = 12;
const CHUNK: usize = 4;
const KILLS: usize = 6;
const SECOND_MS: u64 = 1000;

/// What is on disk.
#[derive(Clone, Default)]
struct Notes {
    list: BTreeMap<String, Copied>,
    next: BTreeMap<String, Copied>,
    after: String,
    begun: BTreeMap<String, Begun>,
    begun_ms: u64,
}

struct Site {
    seed: u64,
    rng: StdRng,
    now_ms: u64,
    /// How likely a kill is before each action. Without kills, nobody writes to the source either.
    kills: f64,
    source: BTreeMap<String, Object>,
    target: BTreeMap<String, Object>,
    /// By key: the ETag of the source's object whose content the target has.
    contents: BTreeMap<String, String>,
    notes: Notes,
}

impl Site {
    fn new(seed: u64) -> Self {
        Self {
            seed,
            rng: StdRng::seed_from_u64(seed),
            now_ms: 10 * SECOND_MS,
            kills: 0.05,
            source: BTreeMap::new(),
            target: BTreeMap::new(),
            contents: BTreeMap::new(),
            notes: Notes::default(),
        }
    }

    fn object(&self, etag: String, size: u64) -> Object {
        Object { etag, size, modified_ms: self.now_ms / SECOND_MS * SECOND_MS, storage_class: String::new() }
    }

    /// Time passes, and the source may change.
    fn wait(&mut self) {
        self.now_ms += self.rng.random_range(1..400);
        if self.kills == 0.0 || self.rng.random_bool(0.7) {
            return;
        }
        let (key, size) = (format!("key-{:02}", self.rng.random_range(0..KEYS)), self.rng.random_range(1..3));
        match self.rng.random_bool(0.7) {
            true => drop(self.source.insert(key, self.object(format!("source-{}", self.now_ms), size))),
            false => drop(self.source.remove(&key)),
        }
    }

    /// As S3 does it: only if both sides are as expected.
    fn copy(&mut self, key: &str, object: &Object, over: &Held) -> Option<Copied> {
        self.wait();
        let held = self.target.get(key).map_or(Held::Nothing, |held| Held::Object(held.etag.clone()));
        if held != *over || self.source.get(key).is_none_or(|now| now.etag != object.etag) {
            return None;
        }
        // What was copied in parts gets an ETag of its own.
        let is_whole = self.rng.random_bool(0.5);
        let etag = if is_whole { object.etag.clone() } else { format!("target-{}", self.now_ms) };
        self.target.insert(key.to_owned(), self.object(etag.clone(), object.size));
        self.contents.insert(key.to_owned(), object.etag.clone());
        Some(Copied::new(object, etag))
    }

    /// None: it was killed. Otherwise: was every object still as it had been listed?
    fn pass(&mut self) -> Option<bool> {
        let Notes { list, mut next, mut after, begun: unnoted, begun_ms: since_ms } = self.notes.clone();
        let mut is_settled = true;
        loop {
            self.wait();
            let source = self.source.clone();
            self.wait();
            let keys: BTreeSet<&String> = source.keys().chain(list.keys()).chain(unnoted.keys()).collect();
            let keys = keys.into_iter().filter(|key| **key > after).take(CHUNK);
            let known = |key: &String| Known {
                source: source.get(key).cloned(),
                target: self.target.get(key).cloned(),
                copied: list.get(key).cloned(),
            };
            let deeds: Vec<(String, Known, Deed)> = keys
                .map(|key| {
                    let (known, begun) = (known(key), unnoted.get(key).map(|begun| (begun, since_ms)));
                    let deed = known.deed(begun);
                    (key.clone(), known, deed)
                })
                .collect();
            let Some((last, ..)) = deeds.last().cloned() else { break };
            let ahead: Vec<_> = unnoted.iter().filter(|(key, _)| **key > last).collect();
            let now_ms = self.now_ms.saturating_sub(SECOND_MS) / SECOND_MS * SECOND_MS;
            let begun_ms = if ahead.is_empty() { now_ms } else { since_ms.min(now_ms) };
            let begun = deeds.iter().filter_map(|(key, known, deed)| Some((key.clone(), known.begun(deed)?)));
            let ahead = ahead.into_iter().map(|(key, begun)| (key.clone(), begun.clone()));
            let begun = begun.chain(ahead).collect();
            self.notes = Notes { list: list.clone(), next: next.clone(), after, begun, begun_ms };
            for (key, known, deed) in deeds {
                if self.rng.random_bool(self.kills) {
                    return None;
                }
                let copied = match (deed, &known.source) {
                    (Deed::Copy { over }, Some(object)) => {
                        let copied = self.copy(&key, object, &over);
                        is_settled &= copied.is_some();
                        copied.or_else(|| over.unchanged(known.copied))
                    }
                    (Deed::Delete { etag }, _) => {
                        let deleted = self.target.remove(&key).map(|held| held.etag);
                        assert_eq!(deleted, Some(etag), "seed {}: {key}", self.seed);
                        self.contents.remove(&key);
                        None
                    }
                    (Deed::Adopt(copied), _) => Some(copied),
                    (Deed::Forget, _) => None,
                    (Deed::Conflict(conflict), _) => {
                        panic!("seed {}: {key}: {conflict:?}, but nobody else writes there", self.seed)
                    }
                    (Deed::Leave | Deed::Copy { .. }, _) => known.copied,
                };
                next.extend(copied.map(|copied| (key, copied)));
            }
            after = last;
        }
        self.notes = Notes { list: next, ..Notes::default() };
        Some(is_settled)
    }
}

#[test]
fn a_copy_that_is_killed_again_and_again_ends_with_the_target_as_the_source() {
    for seed in 0..SEEDS {
        let mut site = Site::new(seed);
        for _ in 0..KILLS {
            while site.pass().is_some() {}
        }
        site.kills = 0.0;
        // The interrupted pass resumes where it stopped.
        site.pass();
        while site.pass() != Some(true) {}
        let wanted = site.source.iter().map(|(key, object)| (key, &object.etag));
        assert!(site.contents.iter().eq(wanted), "seed {seed}: {:?}, {:?}", site.source, site.contents);
    }
}
