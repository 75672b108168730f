//! A disk that each release wrote, and what the present version makes of it: `releases/VERSION`.
//!
//! Versions N and N-1 work in one mesh, and N starts on the disk of N-1. So the present version applies the log of a release
//! with the same hashes, opens its snapshot and its sealed history, and writes what the release can read.
//!
//! `MESH_RELEASE=VERSION cargo test -p mesh-coordinator --test all releases::` records the disk of a new release.

#![allow(clippy::panic, clippy::indexing_slicing, reason = "helpers of tests fail by panicking")]

mod recording;
#[path = "../../../proto/tests/wire/values.rs"]
#[allow(dead_code, reason = "shared with the tests of the wire format")]
mod values;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_coordinator::store::fatal::FatalHandler;
use mesh_coordinator::store::history::SegmentLimits;
use mesh_coordinator::store::machine::{self, AppliedState, Changes};
use mesh_coordinator::store::snapshot::{self, Snapshots};
use mesh_coordinator::store::wal::Wal;
use mesh_coordinator::store::{Store, StoreOptions};
use mesh_proto::v1;
use mesh_proto::v1::raft_entry::Payload;
use tempfile::TempDir;

/// A line for each command: its index, its kind, and the beginning of the hashes after it.
const CHECKSUMS_FILE: &str = "marks";
const HASH_DIGITS: usize = 16;
/// Small segments, so that a short log has some. Recordings are read with the same.
const OPTIONS: StoreOptions =
    StoreOptions { snapshots_kept: 2, segment_limits: SegmentLimits { records: 25, command_bytes: 1 << 20 } };

struct Disk {
    dir: TempDir,
    checksums: String,
}

impl Disk {
    /// A copy: opening a disk writes to it.
    fn copy_of(recorded: &Path) -> Self {
        let dir = TempDir::new().expect("a directory");
        copy(recorded, dir.path());
        let checksums = fs::read_to_string(recorded.join(CHECKSUMS_FILE)).expect("the marks of the recording");
        Self { dir, checksums }
    }

    fn open(&self) -> (Arc<Wal>, Arc<Store>) {
        let fatal = FatalHandler::new(|reason| panic!("{reason}"));
        let wal = Arc::new(Wal::open(&self.dir.path().join("log"), true, fatal.clone()).expect("its log opens"));
        let store = Store::open(self.dir.path(), &wal, OPTIONS, fatal).expect("its state opens");
        (wal, store)
    }

    fn snapshot(&self) -> PathBuf {
        let files = fs::read_dir(self.dir.path().join("snapshots")).expect("its snapshots");
        files.map(|entry| entry.expect("an entry").path()).max().expect("it has one")
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("made");
    for entry in fs::read_dir(from).expect("read") {
        let path = entry.expect("an entry").path();
        let target = to.join(path.file_name().expect("a name"));
        match path.is_dir() {
            true => copy(&path, &target),
            false => drop(fs::copy(&path, &target).expect("copied")),
        }
    }
}

/// By version, the newest last.
fn releases() -> Vec<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases");
    let entries = fs::read_dir(dir).expect("the recordings").map(|entry| entry.expect("an entry").path());
    let mut releases: Vec<PathBuf> = entries.filter(|path| path.is_dir()).collect();
    let version = |path: &PathBuf| -> Vec<u64> {
        let name = path.file_name().expect("a name").to_string_lossy().into_owned();
        name.split('.').map(|number| number.parse().expect("a version, as 1.2.0")).collect()
    };
    releases.sort_by_key(version);
    assert!(!releases.is_empty(), "at least the last release has a recording");
    releases
}

fn checksum_line(record: &v1::AuditRecord) -> String {
    let hash = |bytes: &[u8]| {
        let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        digits[..HASH_DIGITS].to_owned()
    };
    format!("{} {} {} {}", record.index, record.kind, hash(&record.state_hash), hash(&record.hash))
}

fn assert_log_applies_identically(disk: &Disk) {
    let (wal, _store) = disk.open();
    let mut expected = disk.checksums.lines();
    let mut machine = AppliedState::default();
    for entry in wal.read(0, u64::MAX, usize::MAX).expect("its log is whole") {
        if let Some(Payload::Command(bytes)) = &entry.payload {
            let (at, command) = machine::decode_command(bytes).expect("a command of the release is known");
            let again = machine::encode_command(at, &command);
            assert!(again == *bytes, "the release cannot read this command as it is written now: {command:?}");
        }
        let mut changes = Changes::default();
        machine.apply(entry, &mut changes).expect("it can be applied");
        for record in &changes.audit {
            assert_eq!(
                Some(checksum_line(record).as_str()),
                expected.next(),
                "this command leads to another state than in the release: new behaviour needs a level \
                 (crates/core/src/state/cluster_version.rs)"
            );
        }
    }
    assert_eq!(expected.next(), None, "the log is whole");
}

fn assert_disk_opens(disk: &Disk) {
    let (wal, store) = disk.open();
    let from = store.summary().applied.expect("it begins with the snapshot").index + 1;
    store.apply(wal.read(from, u64::MAX, usize::MAX).expect("its log is whole")).expect("they can be applied");
    let audit = store.audit(0, usize::MAX).expect("the whole history is readable");
    assert_eq!(audit.iter().map(checksum_line).collect::<Vec<_>>(), disk.checksums.lines().collect::<Vec<_>>());
    mesh_proto::verify_chain(audit).expect("the chain holds");
    assert!(
        store.history().count() > 0 && store.history().unavailable_segments().is_empty(),
        "sealed history is readable"
    );
}

/// A coordinator of the release gets its snapshots from whoever leads.
fn assert_snapshot_is_identical(disk: &Disk) {
    let (path, mut history) = (disk.snapshot(), Vec::new());
    let (machine, base) = snapshot::load(&path, |entry| {
        history.push(Ok(entry));
        Ok(())
    })
    .expect("its snapshot is readable");
    let dir = TempDir::new().expect("a directory");
    let snapshots = Snapshots::open(dir.path(), OPTIONS.snapshots_kept).expect("a directory");
    let again = snapshots.write(&machine.cluster, &machine.summary, base, history.into_iter()).expect("written");
    let (recorded, again) = (fs::read(&path).expect("read"), fs::read(again.path).expect("read"));
    assert!(
        recorded == again,
        "the release cannot read a snapshot as it is written now: a new format or field needs a level \
         (crates/core/src/state/cluster_version.rs)"
    );
}

#[test]
fn the_log_of_each_release_leads_to_the_same_state() {
    releases().iter().for_each(|release| assert_log_applies_identically(&Disk::copy_of(release)));
}

#[test]
fn the_disk_of_each_release_opens() {
    releases().iter().for_each(|release| assert_disk_opens(&Disk::copy_of(release)));
}

#[test]
fn the_last_release_reads_the_snapshots_of_this_version() {
    assert_snapshot_is_identical(&Disk::copy_of(releases().last().expect("at least one")));
}

/// With `MESH_RELEASE=VERSION` the recording is kept.
#[test]
fn a_recording_has_every_kind_of_command_and_is_read_as_it_was_written() {
    let dir = TempDir::new().expect("a directory");
    recording::record(dir.path());
    let disk = Disk::copy_of(dir.path());
    let recorded: BTreeSet<&str> = disk.checksums.lines().filter_map(|line| line.split(' ').nth(1)).collect();
    let kind_count = values::commands().len();
    assert!(recorded.len() >= kind_count, "{} of {kind_count} kinds: {recorded:?}", recorded.len());
    assert_log_applies_identically(&disk);
    assert_disk_opens(&disk);
    assert_snapshot_is_identical(&disk);
    if let Ok(version) = std::env::var("MESH_RELEASE") {
        let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases").join(version);
        if kept.exists() {
            fs::remove_dir_all(&kept).expect("removed");
        }
        copy(dir.path(), &kept);
    }
}
