//! A backup of a disk whose coordinator cannot start.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use mesh_coordinator::store::backup;
use mesh_coordinator::store::offline_backup::create_backup;

use super::fixture::{OPTIONS, TestDisk, oracle, position};

const LAST: u64 = 60;

/// A disk with a snapshot at `LAST / 2`, and the log after it.
fn stopped() -> TestDisk {
    let disk = TestDisk::new();
    let open = disk.open().expect("an empty disk opens");
    open.append(0, LAST / 2);
    open.replay();
    open.snapshot();
    open.append(LAST / 2 + 1, LAST);
    disk
}

/// Names and contents of all that a coordinator would read.
fn bytes(disk: &TestDisk) -> Vec<(String, Vec<u8>)> {
    let files = [("log", "wal"), ("snapshots", "snap"), ("history", "seg")];
    let paths = files.into_iter().flat_map(|(dir, extension)| disk.files(dir, extension));
    paths.map(|path| (path.display().to_string(), fs::read(path).expect("read"))).collect()
}

#[test]
fn the_whole_log_is_saved_and_the_disk_is_unchanged() {
    let (disk, out) = (stopped(), tempfile::tempdir().expect("a directory"));
    let before = bytes(&disk);
    let to = out.path().join("mesh.backup");
    let saved = create_backup(&disk.path(""), "demo", &to, OPTIONS).expect("it is whole");
    assert_eq!(saved.log_error, None);
    assert_eq!(saved.contents.summary, oracle(LAST).summary, "also what was never known to be committed");
    let (machine, _) = backup::read(&to, |_| Ok(())).expect("a backup like any other");
    assert_eq!(saved.contents.made_at, machine.cluster.now, "nothing is known of later");
    let mode = fs::metadata(&to).expect("the backup").permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "what was in manifests is for the owner only");
    assert_eq!(bytes(&disk), before);
    assert_eq!(fs::read_dir(out.path()).expect("listed").count(), 1, "the copy is gone");
    assert!(create_backup(&disk.path(""), "demo", &to, OPTIONS).is_err(), "a backup is not written over");
}

#[test]
fn of_a_damaged_log_the_newest_snapshot_is_saved_with_the_reason() {
    let (disk, out) = (stopped(), tempfile::tempdir().expect("a directory"));
    let log = disk.files("log", "wal").first().expect("a chunk").clone();
    let mut damaged = fs::read(&log).expect("read");
    damaged[40] ^= 0x20;
    fs::write(&log, damaged).expect("written");
    assert!(disk.open().is_err(), "no coordinator starts on it");
    let saved =
        create_backup(&disk.path(""), "demo", &out.path().join("mesh.backup"), OPTIONS).expect("the snapshot is whole");
    assert!(saved.log_error.is_some());
    assert_eq!(saved.contents.summary.applied, Some(position(LAST / 2)));
}

#[test]
fn a_coordinator_that_runs_is_not_copied() {
    let (disk, out) = (stopped(), tempfile::tempdir().expect("a directory"));
    let _runs = disk.open().expect("it opens");
    let refused = create_backup(&disk.path(""), "demo", &out.path().join("mesh.backup"), OPTIONS)
        .expect_err("it changes meanwhile");
    assert!(refused.to_string().contains("the coordinator is running"), "{refused}");
}
