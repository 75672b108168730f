//! A small model of a bucket copy. It is killed between any two of its actions, again and again, while the source
//! changes. In the end the target is as the source, and no object of the copy's own was taken for somebody else's.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::object::{CopyAction, CopyRecord, KeyState, Object, PendingAction, Precondition};

const SEEDS: u64 = 300;
const KEYS: u32 = 12;
const CHUNK: usize = 4;
const KILLS: usize = 6;
const SECOND_MS: u64 = 1000;

/// What is on disk.
#[derive(Clone, Default)]
struct Checkpoint {
    list: BTreeMap<String, CopyRecord>,
    next: BTreeMap<String, CopyRecord>,
    after: String,
    pending: BTreeMap<String, PendingAction>,
    pending_since_ms: u64,
}

struct Model {
    seed: u64,
    rng: StdRng,
    now_ms: u64,
    /// How likely a kill is before each action. Without kills, nobody writes to the source either.
    kill_probability: f64,
    source: BTreeMap<String, Object>,
    target: BTreeMap<String, Object>,
    /// By key: the ETag of the source's object whose content the target has.
    contents: BTreeMap<String, String>,
    checkpoint: Checkpoint,
}

impl Model {
    fn new(seed: u64) -> Self {
        Self {
            seed,
            rng: StdRng::seed_from_u64(seed),
            now_ms: 10 * SECOND_MS,
            kill_probability: 0.05,
            source: BTreeMap::new(),
            target: BTreeMap::new(),
            contents: BTreeMap::new(),
            checkpoint: Checkpoint::default(),
        }
    }

    fn object(&self, etag: String, size: u64) -> Object {
        Object { etag, size, modified_ms: self.now_ms / SECOND_MS * SECOND_MS, storage_class: String::new() }
    }

    /// Time passes, and the source may change.
    fn wait(&mut self) {
        self.now_ms += self.rng.random_range(1..400);
        if self.kill_probability == 0.0 || self.rng.random_bool(0.7) {
            return;
        }
        let (key, size) = (format!("key-{:02}", self.rng.random_range(0..KEYS)), self.rng.random_range(1..3));
        match self.rng.random_bool(0.7) {
            true => drop(self.source.insert(key, self.object(format!("source-{}", self.now_ms), size))),
            false => drop(self.source.remove(&key)),
        }
    }

    /// As S3 does it: only if both sides are as expected.
    fn copy(&mut self, key: &str, object: &Object, precondition: &Precondition) -> Option<CopyRecord> {
        self.wait();
        let existing =
            self.target.get(key).map_or(Precondition::Absent, |existing| Precondition::Object(existing.etag.clone()));
        if existing != *precondition || self.source.get(key).is_none_or(|now| now.etag != object.etag) {
            return None;
        }
        // What was copied in parts gets an ETag of its own.
        let is_single_part = self.rng.random_bool(0.5);
        let etag = if is_single_part { object.etag.clone() } else { format!("target-{}", self.now_ms) };
        self.target.insert(key.to_owned(), self.object(etag.clone(), object.size));
        self.contents.insert(key.to_owned(), object.etag.clone());
        Some(CopyRecord::new(object, etag))
    }

    /// None: it was killed. Otherwise: was every object still as it had been listed?
    fn pass(&mut self) -> Option<bool> {
        let Checkpoint { list, mut next, mut after, pending: unrecorded, pending_since_ms: since_ms } =
            self.checkpoint.clone();
        let mut is_settled = true;
        loop {
            self.wait();
            let source = self.source.clone();
            self.wait();
            let keys: BTreeSet<&String> = source.keys().chain(list.keys()).chain(unrecorded.keys()).collect();
            let keys = keys.into_iter().filter(|key| **key > after).take(CHUNK);
            let state = |key: &String| KeyState {
                source: source.get(key).cloned(),
                target: self.target.get(key).cloned(),
                copied: list.get(key).cloned(),
            };
            let actions: Vec<(String, KeyState, CopyAction)> = keys
                .map(|key| {
                    let (state, pending) = (state(key), unrecorded.get(key).map(|pending| (pending, since_ms)));
                    let action = state.action(pending);
                    (key.clone(), state, action)
                })
                .collect();
            let Some((last, ..)) = actions.last().cloned() else { break };
            let later_keys: Vec<_> = unrecorded.iter().filter(|(key, _)| **key > last).collect();
            let now_ms = self.now_ms.saturating_sub(SECOND_MS) / SECOND_MS * SECOND_MS;
            let pending_since_ms = if later_keys.is_empty() { now_ms } else { since_ms.min(now_ms) };
            let pending = actions.iter().filter_map(|(key, state, action)| Some((key.clone(), state.pending(action)?)));
            let later_keys = later_keys.into_iter().map(|(key, pending)| (key.clone(), pending.clone()));
            let pending = pending.chain(later_keys).collect();
            self.checkpoint = Checkpoint { list: list.clone(), next: next.clone(), after, pending, pending_since_ms };
            for (key, state, action) in actions {
                if self.rng.random_bool(self.kill_probability) {
                    return None;
                }
                let copied = match (action, &state.source) {
                    (CopyAction::Copy { precondition }, Some(object)) => {
                        let copied = self.copy(&key, object, &precondition);
                        is_settled &= copied.is_some();
                        copied.or_else(|| precondition.unchanged_record(state.copied))
                    }
                    (CopyAction::Delete { etag }, _) => {
                        let deleted = self.target.remove(&key).map(|existing| existing.etag);
                        assert_eq!(deleted, Some(etag), "seed {}: {key}", self.seed);
                        self.contents.remove(&key);
                        None
                    }
                    (CopyAction::Adopt(copied), _) => Some(copied),
                    (CopyAction::Forget, _) => None,
                    (CopyAction::Conflict(conflict), _) => {
                        panic!("seed {}: {key}: {conflict:?}, but nobody else writes there", self.seed)
                    }
                    (CopyAction::Skip | CopyAction::Copy { .. }, _) => state.copied,
                };
                next.extend(copied.map(|copied| (key, copied)));
            }
            after = last;
        }
        self.checkpoint = Checkpoint { list: next, ..Checkpoint::default() };
        Some(is_settled)
    }
}

#[test]
fn a_copy_that_is_killed_repeatedly_ends_with_the_target_equal_to_the_source() {
    for seed in 0..SEEDS {
        let mut model = Model::new(seed);
        for _ in 0..KILLS {
            while model.pass().is_some() {}
        }
        model.kill_probability = 0.0;
        // The interrupted pass resumes where it stopped.
        model.pass();
        while model.pass() != Some(true) {}
        let expected = model.source.iter().map(|(key, object)| (key, &object.etag));
        assert!(model.contents.iter().eq(expected), "seed {seed}: {:?}, {:?}", model.source, model.contents);
    }
}
