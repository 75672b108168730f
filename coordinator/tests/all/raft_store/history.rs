//! The history leaves the state, its snapshots and the start; and stays whole.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use mesh_coordinator::store::StoreError;
use mesh_coordinator::store::backup::{self, NewMember, RestoreParams};
use mesh_coordinator::store::history::{History, HistoryEntry, SegmentLimits};
use mesh_coordinator::store::machine::{AppliedState, Changes};
use mesh_coordinator::store::snapshot;
use mesh_core::model::time::Timestamp;
use mesh_proto::v1;

use super::fixture::{OPTIONS, TestDisk, copy_missing_segments, entry, oracle, position};

const LAST: u64 = 200;

/// Snapshots every 25 entries, as under load: segments are sealed as they fill.
fn sealed() -> TestDisk {
    let disk = TestDisk::new();
    let open = disk.open().expect("an empty disk opens");
    for first in (0..=LAST).step_by(25) {
        open.append(first, (first + 24).min(LAST));
        open.replay();
        open.snapshot();
    }
    disk.assert_no_fatal_error();
    disk
}

fn flip(path: &std::path::Path, at: impl Fn(usize) -> usize) {
    let mut bytes = fs::read(path).expect("the file");
    let at = at(bytes.len());
    bytes[at] ^= 0x20;
    fs::write(path, bytes).expect("written");
}

#[test]
fn segments_are_the_same_files_on_every_disk_whenever_snapshots_were_taken() {
    let (often, once) = (sealed(), TestDisk::with_entries(LAST));
    let open = once.open().expect("it opens");
    open.snapshot();
    let (a, b) = (often.files("history", "seg"), once.files("history", "seg"));
    assert_eq!(a.len(), b.len());
    assert!(a.len() > 10, "{} segments", a.len());
    for (a, b) in a.iter().zip(&b) {
        assert_eq!(fs::read(a).expect("read"), fs::read(b).expect("read"), "{}", a.display());
    }
}

/// Two versions word the audit and the timelines differently, and take segments from each other.
#[test]
fn segments_end_at_the_same_records_whatever_the_wording_is() {
    let cut = SegmentLimits { records: 1_000, command_bytes: 500 };
    let sealed = |text: &str| {
        let dir = tempfile::TempDir::new().expect("a directory");
        let mut changes = Changes::default();
        let mut machine = AppliedState::default();
        (0..=LAST).for_each(|index| drop(machine.apply(entry(index), &mut changes).expect("the entry is good")));
        let entries = changes.audit.into_iter().map(|audit| {
            let line = v1::TimelineEntry { text: text.to_owned(), ..Default::default() };
            let run = v1::Run { timeline: vec![line], ..Default::default() };
            Ok(HistoryEntry { audit: v1::AuditRecord { text: text.to_owned(), ..audit }, retired: vec![run] })
        });
        let history = History::open(dir.path(), cut).expect("an empty directory opens");
        history.seal(entries).expect("there is room");
        history.sealed()
    };
    let short = sealed("done");
    assert!(short.segments > 5, "{short:?}");
    assert_eq!(sealed(&"done, in many more words".repeat(20)), short);
}

#[test]
fn a_snapshot_does_not_grow_with_the_history() {
    let disk = sealed();
    let sizes = |disk: &TestDisk| -> Vec<u64> {
        disk.files("snapshots", "snap").iter().map(|path| fs::metadata(path).expect("there").len()).collect()
    };
    let before = *sizes(&disk).iter().max().expect("a snapshot");
    let open = disk.open().expect("it opens");
    open.append(LAST + 1, 5 * LAST);
    open.replay();
    open.snapshot();
    let after = *sizes(&disk).last().expect("a snapshot");
    // Between two segments it can hold a few records more or less.
    assert!(after < before + 4_096, "{before} bytes after {LAST} entries, {after} after five times as many");
    let history: u64 = disk.files("history", "seg").iter().map(|path| fs::metadata(path).expect("there").len()).sum();
    assert!(history > 100_000, "{history} bytes are elsewhere");
    open.assert_intact(5 * LAST);
}

#[test]
fn a_restart_reads_what_is_sealed_from_the_segments() {
    let disk = sealed();
    disk.open().expect("it opens").assert_intact(LAST);
    fs::remove_dir_all(disk.path("state")).expect("removed");
    disk.open().expect("it opens").assert_intact(LAST);
    disk.assert_no_fatal_error();
}

#[test]
fn a_page_of_the_audit_goes_over_the_end_of_a_segment() {
    let disk = sealed();
    let open = disk.open().expect("it opens");
    let whole = open.store.audit(0, usize::MAX).expect("the audit");
    let (mut from, mut paged) = (0, Vec::new());
    loop {
        let page = open.store.audit(from, 7).expect("a page");
        let Some(last) = page.last() else { break };
        from = last.index + 1;
        paged.extend(page);
    }
    assert_eq!(paged, whole);
}

#[test]
fn a_damaged_segment_is_detected_and_only_the_others_are_served() {
    for case in [0_usize, 1, 2] {
        let disk = sealed();
        let path = disk.files("history", "seg")[3].clone();
        flip(&path, |length| [5, length / 2, length - 3][case]);
        let open = disk.open().expect("the state is not in it");
        open.replay();
        assert_eq!(open.store.summary(), oracle(LAST).summary, "the state does not depend on it");
        let error = open.store.audit(0, usize::MAX).expect_err("it is damaged");
        assert!(matches!(&error, StoreError::HistoryDamaged { path: named, .. } if *named == path), "{error}");
        let unavailable_segments: Vec<u64> =
            open.store.history().unavailable_segments().into_iter().map(|(number, _)| number).collect();
        assert_eq!(unavailable_segments, [3], "and remembered");
        let after = open.store.history().segment(4).expect("intact").before.index + 1;
        let later = open.store.audit(after, usize::MAX).expect("what comes after is served");
        assert_eq!(later.last().map(|record| record.index), Some(oracle(LAST).summary.audit.index));
        disk.assert_no_fatal_error();
    }
}

#[test]
fn only_the_matching_segment_replaces_a_lost_one() {
    let (disk, other) = (sealed(), sealed());
    let files = disk.files("history", "seg");
    fs::remove_file(&files[2]).expect("removed");
    flip(&files[5], |length| length / 2);
    let open = disk.open().expect("it opens");
    open.store.history().segment(5).expect_err("it is damaged");
    let source = other.files("history", "seg");
    let offer = |number: u64, from: &std::path::Path| {
        let part = disk.path("history").join("offer.part");
        fs::copy(from, &part).expect("copied");
        open.store.history().install_segment(number, &part)
    };
    offer(2, &source[3]).expect_err("another segment's file");
    offer(5, &files[5]).expect_err("a damaged file");
    offer(2, &source[2]).expect("the right one");
    offer(5, &source[5]).expect("the right one");
    assert!(open.store.history().unavailable_segments().is_empty());
    open.assert_intact(LAST);
}

#[test]
fn a_history_that_is_gone_altogether_is_known_to_be_missing() {
    let disk = sealed();
    fs::remove_dir_all(disk.path("history")).expect("removed");
    for lost_state in [false, true] {
        if lost_state {
            fs::remove_dir_all(disk.path("state")).expect("removed");
        }
        let open = disk.open().expect("it opens");
        open.replay();
        assert_eq!(open.store.summary(), oracle(LAST).summary, "the state is whole");
        assert!(open.store.history().unavailable_segments().len() > 10);
        open.store.audit(0, 10).expect_err("nobody may take the rest for all");
    }
    disk.assert_no_fatal_error();
}

#[test]
fn a_segment_that_no_snapshot_references_is_rebuilt() {
    let disk = TestDisk::with_entries(60);
    let open = disk.open().expect("it opens");
    open.snapshot();
    // As if the process had died between the segment and the snapshot.
    let sealed = disk.files("history", "seg");
    drop(open);
    for path in disk.files("snapshots", "snap") {
        fs::remove_file(path).expect("removed");
    }
    flip(sealed.last().expect("a segment"), |_| 5);
    fs::remove_dir_all(disk.path("state")).expect("removed");
    let open = disk.open().expect("it opens");
    open.assert_intact(60);
    open.snapshot();
    open.assert_intact(60);
    assert!(open.store.history().unavailable_segments().is_empty());
    disk.assert_no_fatal_error();
}

#[test]
fn an_installed_snapshot_names_the_segments_that_are_missing() {
    let (leader, follower) = (sealed(), TestDisk::with_entries(15));
    let (from, to) = (leader.open().expect("it opens"), follower.open().expect("it opens"));
    let mut part = to.store.receive_snapshot().expect("there is room");
    part.append(&fs::read(from.store.newest_snapshot().expect("taken").path).expect("the file")).expect("room");
    let path = part.path().to_owned();
    to.store.install_snapshot(&path, Some(part)).expect("it is good");
    assert_eq!(to.store.summary(), from.store.summary());
    let unavailable_segments = to.store.history().unavailable_segments();
    assert_eq!(unavailable_segments.first().map(|(number, _)| *number), Some(1), "the first it had itself");
    copy_missing_segments(&leader, &follower, &to);
    to.purge(LAST);
    to.assert_intact(LAST);
    drop(to);
    follower.open().expect("it opens").assert_intact(LAST);
}

fn backup(disk: &TestDisk) -> std::path::PathBuf {
    let open = disk.open().expect("it opens");
    open.replay();
    let part =
        open.store.write_backup(&open.store.capture(), "demo", Timestamp::from_millis(5_000)).expect("there is room");
    let path = disk.path("backup");
    fs::copy(part.path(), &path).expect("copied");
    path
}

#[test]
fn the_backup_size_estimate_includes_entries_after_the_last_snapshot() {
    let disk = sealed();
    let open = disk.open().expect("it opens");
    open.append(LAST + 1, 20 * LAST);
    open.replay();
    let view = open.store.capture();
    let estimate = open.store.backup_bytes(&view).expect("everything is readable");
    let part = open.store.write_backup(&view, "demo", Timestamp::from_millis(5_000)).expect("there is room");
    let written = fs::metadata(part.path()).expect("there").len();
    assert!(written <= estimate + 4_096, "{written} bytes, {estimate} reckoned");
    assert!(estimate <= written * 3 / 2, "{written} bytes, {estimate} reckoned");
}

fn restore_params<'a>(file: &'a std::path::Path, dir: &'a std::path::Path, id: u64) -> RestoreParams<'a> {
    RestoreParams {
        file,
        data_dir: dir,
        mesh: "demo",
        own: NewMember { id, address: "127.0.0.1:9".to_owned(), region: "r1".to_owned() },
        initial_members: vec![id],
        by: "a test".to_owned(),
        now: Timestamp::from_millis(10_000),
        lost_at: Timestamp::from_millis(9_000),
        options: OPTIONS,
    }
}

#[test]
fn a_restored_disk_contains_state_history_and_a_restore_record() {
    let disk = sealed();
    let file = backup(&disk);
    let dir = tempfile::tempdir().expect("a directory");
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).expect("its owner");
    let contents = backup::restore(&restore_params(&file, dir.path(), 11)).expect("it restores");
    let mode = fs::metadata(dir.path()).expect("there").permissions().mode();
    assert_eq!(mode & 0o777, 0o700, "what was in manifests is for the owner only");
    assert_eq!(contents.summary, oracle(LAST).summary);
    let open = super::fixture::open(dir.path(), disk.fatal.clone()).expect("it opens");
    let summary = open.store.summary();
    assert_eq!(summary.applied.map(|position| position.index), Some(LAST + 2));
    assert_eq!(summary.membership.nodes.keys().copied().collect::<Vec<_>>(), [11]);
    let audit = open.store.audit(0, usize::MAX).expect("the audit");
    assert_eq!(mesh_proto::verify_chain(audit.clone()).expect("the chain holds"), summary.audit);
    assert_eq!(audit.last().map(|record| record.kind.as_str()), Some("restored"));
    let vote = open.wal.state().vote.expect("the terms go on");
    assert!(vote.term >= summary.applied.expect("there").term);
    assert!(open.store.history().unavailable_segments().is_empty());
    let (ours, theirs) = (open.store.history().path(0), disk.path("history").join("0000000000.seg"));
    assert_eq!(fs::read(ours).expect("read"), fs::read(theirs).expect("read"), "cut alike");
    disk.assert_no_fatal_error();
}

/// Agents do not follow a leader of a lower term than they have followed.
#[test]
fn a_backup_that_is_restored_again_begins_with_a_higher_term_than_the_first_group_has_reached() {
    const ELAPSED_SECONDS: u64 = 900;
    let disk = sealed();
    let file = backup(&disk);
    let term_at = |id: u64, later: u64| {
        let dir = tempfile::tempdir().expect("a directory");
        let restore_params = restore_params(&file, dir.path(), id);
        let now = restore_params.now.plus(std::time::Duration::from_secs(later));
        backup::restore(&RestoreParams { now, ..restore_params }).expect("it restores");
        let open = super::fixture::open(dir.path(), disk.fatal.clone()).expect("it opens");
        open.wal.state().vote.expect("the terms go on").term
    };
    assert!(term_at(12, ELAPSED_SECONDS) >= term_at(11, 0) + ELAPSED_SECONDS, "an election takes a second");
}

#[test]
fn a_restore_refuses_invalid_input() {
    let disk = sealed();
    let file = backup(&disk);
    let dir = tempfile::tempdir().expect("a directory");
    let refused = |restore_params: RestoreParams<'_>, word: &str| {
        let error = backup::restore(&restore_params).expect_err(word).to_string();
        assert!(error.contains(word), "{error}");
    };
    refused(restore_params(&file, dir.path(), 1), "never used");
    refused(RestoreParams { mesh: "other", ..restore_params(&file, dir.path(), 11) }, "mesh");
    let snapshot = disk.files("snapshots", "snap").pop().expect("a snapshot");
    refused(restore_params(&snapshot, dir.path(), 11), "not a backup");
    flip(&file, |length| length / 2);
    refused(restore_params(&file, dir.path(), 11), "checksum");
    assert_eq!(fs::read_dir(dir.path()).expect("read").count(), 0, "nothing was written");
    fs::write(dir.path().join("x"), "x").expect("written");
    refused(restore_params(&file, dir.path(), 11), "not empty");
}

#[test]
fn every_changed_byte_of_a_segment_is_detected() {
    let disk = sealed();
    let open = disk.open().expect("it opens");
    let path = open.store.history().path(1);
    let bytes = fs::read(&path).expect("the file");
    for at in (0..bytes.len()).step_by(13) {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x10;
        fs::write(&path, damaged).expect("written");
        let read = mesh_coordinator::store::history::segment::Segment::read(&path);
        assert!(matches!(read, Err(StoreError::SnapshotCorrupt { .. })), "byte {at}");
    }
}

#[test]
fn the_older_snapshot_still_replaces_a_damaged_one() {
    let disk = sealed();
    let newest = disk.files("snapshots", "snap").pop().expect("a snapshot");
    flip(&newest, |length| length / 2);
    fs::remove_dir_all(disk.path("state")).expect("removed");
    let open = disk.open().expect("it opens");
    assert!(open.store.summary().applied < Some(position(LAST)));
    open.assert_intact(LAST);
    open.snapshot();
    open.assert_intact(LAST);
    assert!(snapshot::inspect(&open.store.newest_snapshot().expect("taken").path).is_ok());
    disk.assert_no_fatal_error();
}

/// Invariant ReplicaAgreement, broken long ago: most of what was sealed since then is wrong.
#[test]
fn a_history_that_diverged_many_segments_ago_is_fetched_from_a_peer() {
    let (good, diverged) = (sealed(), TestDisk::new());
    let from = good.open().expect("it opens");
    let to = diverged.open().expect("it opens");
    let last = from.store.summary().applied.expect("entries were applied").index;
    to.append(0, last);
    for index in 0..=last {
        let mut entry = super::fixture::entry(index);
        if index == 15 {
            entry.payload = super::fixture::entry(16).payload;
        }
        to.store.apply(vec![entry]).expect("the entry is good");
    }
    to.snapshot();
    from.snapshot();
    assert!(to.store.history().count() > 3 && to.state_hash() != from.state_hash());

    let mut part = to.store.receive_snapshot().expect("there is room");
    part.append(&fs::read(from.store.newest_snapshot().expect("just taken").path).expect("the file")).expect("room");
    to.store.replace_state(part).expect("it is good");
    // Each installed segment determines where the previous one ends.
    for _ in 0..to.store.history().count() {
        copy_missing_segments(&good, &diverged, &to);
    }
    assert_eq!(to.store.history().unavailable_segments(), []);
    to.assert_intact(last);
    drop(to);
    diverged.open().expect("it opens").assert_intact(last);
    diverged.assert_no_fatal_error();
}
