//! Files of a coordinator that a disk, a crash or a person has damaged: refused, or read as they were.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, mpsc};

use mesh_coordinator::store::fatal::FatalHandler;
use mesh_coordinator::store::history::segment::Segment;
use mesh_coordinator::store::position::{Ballot, LogPosition};
use mesh_coordinator::store::wal::watermark::{Watermark, WatermarkFile};
use mesh_coordinator::store::wal::{SyncCallback, Wal, WalState, watermark};
use mesh_coordinator::store::{StoreError, snapshot as snapshots};
use mesh_proto::v1;
use mesh_proto::v1::raft_entry::Payload;

use super::history::{sealed_segment, snapshot as snapshot_file};
use crate::edits::{damage, seeds};
use crate::scratch;
use crate::target::{InputFormat, Target};

const LAST: u64 = 12;
const BUFFERS: u64 = 16 * 1024 * 1024;

pub fn all() -> [Target; 4] {
    let target = |name, description, check| {
        Target::new(name, description, InputFormat::Edits, seeds, check).allocates(BUFFERS, 1024)
    };
    [
        target("snapshot-damage", "a damaged snapshot file", snapshot).inputs(2_000),
        target("segment-damage", "a damaged segment of the history", segment).inputs(3_000),
        target("wal-damage", "a damaged chunk of the write-ahead log, recovered", wal).inputs(150),
        target("reach-damage", "the damaged note of how far the log reached", watermark).inputs(400),
    ]
}

fn snapshot(input: &[u8]) -> bool {
    static VALID: LazyLock<Vec<u8>> = LazyLock::new(|| snapshot_file(None));
    refused_unless_intact(&VALID, input, |path| snapshots::load(path, |_| Ok(())).is_ok())
}

fn segment(input: &[u8]) -> bool {
    static VALID: LazyLock<Vec<u8>> = LazyLock::new(sealed_segment);
    refused_unless_intact(&VALID, input, |path| Segment::read(path).is_ok())
}

fn refused_unless_intact(valid: &[u8], input: &[u8], opens: impl FnOnce(&Path) -> bool) -> bool {
    let (damaged, _) = damage(valid, input);
    let accepted = scratch::with_file(&damaged, opens);
    assert_eq!(accepted, damaged == valid, "a file is accepted if and only if it is whole");
    accepted
}

struct Log {
    chunk: PathBuf,
    bytes: Vec<u8>,
    watermark: Vec<u8>,
    state: WalState,
}

static LOG: LazyLock<Log> = LazyLock::new(|| {
    let dir = scratch::dir();
    let log = dir.path().join("log");
    let wal = Wal::open(&log, false, fatal()).expect("an empty directory opens");
    durable(|synced| wal.save_vote(Ballot { term: 1, node: 1, committed: true }, synced));
    durable(|synced| wal.append((0..=LAST).map(entry).collect(), synced));
    durable(|synced| wal.truncate_after(Some(position(LAST - 2)), synced));
    durable(|synced| wal.append((LAST - 1..=LAST).map(entry).collect(), synced));
    durable(|synced| wal.save_vote(Ballot { term: 3, node: 2, committed: false }, synced));
    let state = wal.state();
    drop(wal);
    let mut chunks = fs::read_dir(&log).expect("the log").map(|entry| entry.expect("an entry").path());
    let chunk = chunks.find(|path| path.extension().is_some_and(|extension| extension == "wal")).expect("a chunk");
    let bytes = fs::read(&chunk).expect("the chunk");
    let watermark = fs::read(watermark::path(&log)).expect("how far it reached was noted");
    Log { chunk: PathBuf::from(chunk.file_name().expect("it has a name")), bytes, watermark, state }
});

fn fatal() -> FatalHandler {
    FatalHandler::new(|reason| panic!("a log that was opened or refused ends the process: {reason}"))
}

fn position(index: u64) -> LogPosition {
    LogPosition { term: 1, node: 1, index }
}

fn entry(index: u64) -> v1::RaftEntry {
    v1::RaftEntry {
        log_id: Some(position(index).into()),
        payload: Some(Payload::Command(vec![index.to_le_bytes()[0]; 40])),
    }
}

fn durable(write: impl FnOnce(SyncCallback) -> Result<(), StoreError>) {
    let (sender, receiver) = mpsc::channel::<()>();
    write(Box::new(move || sender.send(()).unwrap_or_default())).expect("the write is accepted");
    receiver.recv().expect("the write is acknowledged");
}

/// The first byte reports whether the note of its reach is there. With it, whatever opens is whole; without it, the end
/// may be missing, but nothing is another than it was.
fn wal(input: &[u8]) -> bool {
    let Some((has_watermark, edits)) = input.split_first() else { return false };
    let has_watermark = has_watermark % 2 == 0;
    let (damaged, _) = damage(&LOG.bytes, edits);
    let dir = scratch::dir();
    let log = dir.path().join("log");
    fs::create_dir(&log).expect("a directory can be made");
    fs::write(log.join(&LOG.chunk), &damaged).expect("the chunk can be written");
    if has_watermark {
        fs::write(watermark::path(&log), &LOG.watermark).expect("the note can be written");
    }
    let Ok(wal) = Wal::open(&log, true, fatal()) else { return false };
    let state = wal.state();
    let entries = wal.read(0, u64::MAX, usize::MAX).expect("a log that was opened can be read");
    for (actual, index) in entries.iter().zip(0..) {
        assert_eq!(*actual, entry(index), "a damaged entry was accepted");
    }
    let votes = [None, Some(Ballot { term: 1, node: 1, committed: true }), LOG.state.vote];
    assert!(votes.contains(&state.vote), "a vote that was never given: {:?}", state.vote);
    if has_watermark {
        assert_eq!((state.vote, state.last), (LOG.state.vote, LOG.state.last), "what was acknowledged is lost");
        assert_eq!(entries.len() as u64, LAST + 1, "what was acknowledged is lost");
    }
    true
}

fn watermark(input: &[u8]) -> bool {
    const SLOTS_BYTES: usize = 1024;
    static VALID: LazyLock<(Vec<u8>, [Watermark; 2])> = LazyLock::new(two_slots);
    let (valid, written) = &*VALID;
    let (damaged, _) = damage(valid, input);
    scratch::with_file(&damaged, |path| {
        let Ok((_, watermark)) = WatermarkFile::open(path, fatal()) else { return false };
        let is_new = damaged.len() < SLOTS_BYTES && watermark == Watermark::default();
        assert!(is_new || written.contains(&watermark), "it says what was never written: {watermark:?}");
        true
    })
}

fn two_slots() -> (Vec<u8>, [Watermark; 2]) {
    let at = |index| Watermark { vote: LOG.state.vote, last: Some(position(index)) };
    let dir = scratch::dir();
    let path = dir.path().join("log.reached");
    let (watermark_file, _) = WatermarkFile::open(&path, fatal()).expect("a new file opens");
    for index in [3, 7] {
        watermark_file.lower(at(index)).expect("it can be written");
    }
    drop(watermark_file);
    (fs::read(path).expect("it was written"), [at(3), at(7)])
}
