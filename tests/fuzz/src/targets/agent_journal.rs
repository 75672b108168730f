//! An agent's memory, and the list of what it is to watch.

use std::fs;
use std::sync::LazyLock;

use mesh_agent::journal::frame::{self, Frame};
use mesh_agent::journal::{Journal, JournalEvent, JournalRecord, JournalState, record};
use mesh_agent::prober::spec::WatchedService;
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_proto::v1;
use prost::Message;

use super::{domain, values};
use crate::edits::{self, damage as damaged};
use crate::scratch;
use crate::target::{InputFormat, Target};

const MAGIC: &[u8] = b"meshjnl2";

pub fn target() -> Target {
    let description = "records of the agent's journal, and the book that they add up to";
    Target::new("journal", description, InputFormat::Messages, seeds, check)
        .inputs(10_000)
        .dictionary(domain::DICTIONARY)
}

pub fn damage() -> Target {
    let description = "a damaged journal of an agent, opened";
    Target::new("journal-damage", description, InputFormat::Edits, edits::seeds, check_corruption).inputs(5_000)
}

pub fn watchlist() -> Target {
    let description = "services that an agent is told to watch, and the questions they make it ask";
    let seeds = || {
        let manifests = super::mesh::EXAMPLES.iter().map(|(name, yaml)| mesh_manifest::parse(yaml, name));
        let manifests = manifests.map(|parsed| parsed.expect("an example is a manifest")).chain([values::manifest()]);
        let watched = |manifest: mesh_core::manifest::Manifest| v1::WatchedService {
            manifest: Some((&manifest).into()),
            active: "us-east-1".into(),
            ..Default::default()
        };
        manifests.map(|manifest| watched(manifest).encode_to_vec()).collect()
    };
    Target::new("watchlist", description, InputFormat::Message, seeds, watch)
        .dictionary(domain::DICTIONARY)
        .inputs(6_000)
}

fn golden() -> Vec<Vec<u8>> {
    let golden = domain::golden_files();
    golden.into_iter().filter(|(name, _)| name.starts_with("journal-")).map(|(_, bytes)| bytes).collect()
}

fn seeds() -> Vec<Vec<u8>> {
    let list = |records: &[Vec<u8>]| records.iter().flat_map(|record| crate::mutate::delimited(record)).collect();
    let mut all = golden();
    let mut seeds = vec![list(&all)];
    // Ends in the middle: accepted, called, not acknowledged.
    all.retain(|record| record::decode(record).is_ok());
    seeds.push(list(&all[..2]));
    seeds
}

fn check(input: &[u8]) -> bool {
    let (mut rest, mut state, mut accepted) = (input, JournalState::default(), false);
    while let Some(bytes) = super::apply::next(&mut rest) {
        let Ok(record) = record::decode(&bytes) else { continue };
        let written = record::encode(&record);
        assert_eq!(record::decode(&written), Ok(record.clone()), "what was accepted is another once it was stored");
        let framed = frame::encode(&written).expect("a record fits in a frame");
        assert_eq!(frame::decode(&framed), Frame::Complete { body: &written, rest: b"" });
        state.apply(record);
        accepted = true;
    }
    let mut compacted = JournalState::default();
    state.records(Timestamp::default()).into_iter().for_each(|record| compacted.apply(record));
    assert_eq!(compacted, state, "a journal says something else once it was compacted");
    accepted
}

/// The records of a journal, and its file.
static VALID: LazyLock<(Vec<Vec<u8>>, Vec<u8>)> = LazyLock::new(|| {
    let dir = scratch::dir();
    let mut journal = Journal::open(dir.path(), Timestamp::default()).expect("a new journal opens");
    let records = golden().into_iter().filter_map(|bytes| record::decode(&bytes).ok());
    let records: Vec<JournalRecord> =
        records.filter(|record| !matches!(record.event, JournalEvent::Identity(_))).collect();
    records.iter().for_each(|record| journal.append(record.clone()).expect("it can be written"));
    let file = fs::read(dir.path().join("journal")).expect("it was written");
    (records.iter().map(record::encode).collect(), file)
});

fn check_corruption(input: &[u8]) -> bool {
    let (records, valid) = &*VALID;
    let (file, in_place) = damaged(valid, input);
    let dir = scratch::dir();
    fs::write(dir.path().join("journal"), &file).expect("the journal can be written");
    let Ok(journal) = Journal::open(dir.path(), Timestamp::default()) else { return false };
    let kept = bodies(&file);
    assert!(kept.iter().all(|body| records.contains(body)), "a damaged record was accepted");
    if in_place {
        assert!(records.starts_with(&kept), "what stayed in its place is read in another order");
    }
    let mut state = JournalState::default();
    kept.iter().filter_map(|body| record::decode(body).ok()).for_each(|record| state.apply(record));
    assert_eq!(*journal.state(), state, "the book holds something else than the records");
    true
}

/// Without the journal's own name, which is made anew where it is damaged.
fn bodies(file: &[u8]) -> Vec<Vec<u8>> {
    let mut rest = file.strip_prefix(MAGIC).expect("a journal that was opened begins as one");
    let mut bodies = Vec::new();
    while let Frame::Complete { body, rest: remainder } = frame::decode(rest) {
        if !record::decode(body).is_ok_and(|record| matches!(record.event, JournalEvent::Identity(_))) {
            bodies.push(body.to_vec());
        }
        rest = remainder;
    }
    bodies
}

fn watch(input: &[u8]) -> bool {
    let Some(watched) = v1::WatchedService::decode(input).ok().and_then(|wire| WatchedService::try_from(wire).ok())
    else {
        return false;
    };
    for region in ["us-east-1", "us-west-2", "elsewhere"] {
        let probes = watched.probe_specs(&values::id::<RegionId>(region));
        assert!(probes.iter().all(|(_, probe)| !probe.interval.is_zero()), "asked without a pause");
    }
    true
}
