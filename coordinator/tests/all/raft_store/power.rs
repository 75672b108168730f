//! The power fails while large commands are written. What was acknowledged is there afterwards, and the log opens.
//!
//! Only some sectors of unsynced writes reach the disk; the others keep their old content.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use mesh_coordinator::store::wal::{self, Wal};
use mesh_proto::v1;
use mesh_proto::v1::raft_entry::Payload;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::fixture::{TestDisk, entry, position};
use super::manual_sync::ManualSync;

const CUTS: &str = "MESH_SOAK_LOG_CUTS";
const CUTS_DEFAULT: u64 = 60;
const SEED: &str = "MESH_TEST_SEED";
/// Of a manifest that fills a file.
const COMMAND_BYTES: usize = 100 * 1024;
const SECTOR: usize = 512;
/// A chunk is purged as a whole.
const PURGED_EVERY: u64 = 20;

fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

fn large(index: u64, random: &mut StdRng) -> v1::RaftEntry {
    let bytes = (0..random.random_range(1..=COMMAND_BYTES)).map(|_| random.random_range(b' '..=b'~')).collect();
    match index {
        0 => entry(0),
        _ => v1::RaftEntry { payload: Some(Payload::Command(bytes)), ..entry(index) },
    }
}

fn lengths(disk: &TestDisk) -> BTreeMap<PathBuf, usize> {
    let length = |path: PathBuf| match fs::metadata(&path) {
        // raft-log deletes a purged chunk after it has reported the sync.
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        metadata => Some((path, usize::try_from(metadata.expect("a chunk").len()).expect("small"))),
    };
    disk.files("log", "wal").into_iter().filter_map(length).collect()
}

/// Sectors that are lost, of what was written beyond `synced`.
fn tear(chunk: &Path, synced: usize, random: &mut StdRng) -> u64 {
    let mut bytes = fs::read(chunk).expect("a chunk");
    let written = bytes.len();
    let survives = [0.0, 0.5, 0.99][random.random_range(0..3)];
    let mut lost = 0;
    for sector in (synced / SECTOR * SECTOR..written).step_by(SECTOR) {
        if !random.random_bool(survives) {
            bytes[sector.max(synced)..(sector + SECTOR).min(written)].fill(0);
            lost += 1;
        }
    }
    let length = if random.random_bool(0.5) { written } else { random.random_range(synced.min(written)..=written) };
    fs::write(chunk, &bytes[..length]).expect("written");
    lost
}

#[test]
fn a_power_cut_takes_nothing_that_was_acknowledged_and_leaves_a_log_that_opens() {
    let (cuts, seed) = (number(CUTS, CUTS_DEFAULT), number(SEED, 7));
    println!("repeat it: {SEED}={seed} {CUTS}={cuts} cargo test -p mesh-coordinator --test all raft_store::power::");
    let mut random = StdRng::seed_from_u64(seed);
    let disk = TestDisk::new();
    let acknowledged = Arc::new(AtomicU64::new(0));
    let (mut lost, mut dropped) = (0, 0);
    for cut in 0..cuts {
        let scheduler = Arc::new(ManualSync::default());
        let syncs = Some(Arc::clone(&scheduler) as Arc<dyn wal::SyncScheduler>);
        let opened = Wal::open_on(&disk.path("log"), cut > 0, disk.fatal.clone(), syncs);
        let wal = opened.unwrap_or_else(|error| panic!("after {cut} cuts a healthy disk is refused: {error}"));
        let mut next = wal.state().last.map_or(0, |last| last.index + 1);
        let acked = acknowledged.load(Ordering::SeqCst);
        assert!(next >= acked, "after {cut} cuts: {acked} entries were acknowledged, {next} are there");
        let mut synced = lengths(&disk);
        let sync = || {
            while scheduler.pending() > 0 {
                scheduler.sync();
            }
            lengths(&disk)
        };
        if cut % PURGED_EVERY == PURGED_EVERY - 1 {
            wal.purge(position(next - 1), Box::new(|| {})).expect("written");
            synced = sync();
        }
        for _ in 0..random.random_range(1..5) {
            let upto = next + random.random_range(1..4);
            let counter = Arc::clone(&acknowledged);
            let entries = (next..upto).map(|index| large(index, &mut random)).collect();
            let on_synced = Box::new(move || {
                counter.fetch_max(upto, Ordering::SeqCst);
            });
            wal.append(entries, on_synced).expect("written");
            next = upto;
            if random.random_bool(0.5) {
                synced = sync();
            }
        }
        // The process ends with the power: what it had written is in the files, and of the rest nothing.
        drop(wal);
        scheduler.fail();
        dropped += next - acknowledged.load(Ordering::SeqCst);
        // A chunk is synced before the next one is written to.
        if let Some((newest, written)) = lengths(&disk).pop_last() {
            let synced = synced.get(&newest).copied().unwrap_or_default();
            if written > synced {
                lost += tear(&newest, synced, &mut random);
            }
        }
    }
    disk.assert_no_fatal_error();
    assert!(lost > cuts && dropped > 0, "{lost} sectors and {dropped} entries were at stake: this showed nothing");
}
