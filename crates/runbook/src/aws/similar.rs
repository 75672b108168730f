//! Which known name was meant by an unknown one.

use std::collections::BTreeSet;

/// Services use these words for the same thing.
const SYNONYMS: [(&str, &[&str]); 2] = [
    ("count", &["capacity", "instances", "number", "replicas", "size", "tasks"]),
    (IDENTIFIER, &["arn", "arns", "id", "identifiers", "ids", "name", "names"]),
];
/// This word is too common to indicate similarity.
const IDENTIFIER: &str = "identifier";
/// Names of two words each must have one in common.
const SHARED_PERCENT_MIN: usize = 33;
/// More suggestions are no help.
const SUGGESTIONS_MAX: usize = 3;

#[derive(Debug, PartialEq, Eq)]
pub enum Suggestion {
    /// At most two letters are wrong.
    Typo(&'static str),
    /// The names that share the most words with it. May be empty.
    Similar(Vec<&'static str>),
}

impl Suggestion {
    pub fn for_name(actual: &str, names: &[&'static str]) -> Self {
        let bare = actual.replace('-', "");
        let distances = names.iter().map(|name| (edit_distance(&bare, &name.replace('-', "")), *name));
        // Two letters turn one short word into another.
        let typos = distances.filter(|(distance, _)| *distance <= if bare.len() > 4 { 2 } else { 1 });
        if let Some((_, name)) = typos.min() {
            return Self::Typo(name);
        }
        let best =
            names.iter().map(|name| shared_percent(actual, name)).max().filter(|best| *best >= SHARED_PERCENT_MIN);
        let similar = names.iter().copied().filter(|name| Some(shared_percent(actual, name)) == best);
        Self::Similar(similar.take(SUGGESTIONS_MAX).collect())
    }

    pub fn names(&self) -> &[&'static str] {
        match self {
            Self::Typo(name) => std::slice::from_ref(name),
            Self::Similar(names) => names,
        }
    }
}

/// The share of all their words that both names have.
fn shared_percent(left: &str, right: &str) -> usize {
    let (left, right) = (words(left), words(right));
    let shared: BTreeSet<_> = left.intersection(&right).collect();
    if shared.iter().all(|word| **word == IDENTIFIER) { 0 } else { 100 * shared.len() / left.union(&right).count() }
}

fn words(name: &str) -> BTreeSet<&str> {
    let common = |word| SYNONYMS.iter().find(|(_, others)| others.contains(&word)).map_or(word, |(common, _)| *common);
    name.split(['-', '_', '.']).map(common).collect()
}

/// How many letters must be changed, added or removed.
fn edit_distance(left: &str, right: &str) -> usize {
    if left.len().abs_diff(right.len()) > 2 {
        return usize::MAX;
    }
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (line, character) in left.bytes().enumerate() {
        let mut before = line;
        let mut last = line + 1;
        for (cell, against) in row.iter_mut().skip(1).zip(right.bytes()) {
            let new = (before + usize::from(character != against)).min(last + 1).min(*cell + 1);
            before = *cell;
            *cell = new;
            last = new;
        }
        if let Some(first) = row.first_mut() {
            *first = line + 1;
        }
    }
    row.last().copied().unwrap_or_default()
}
