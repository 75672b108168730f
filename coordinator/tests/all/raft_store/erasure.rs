//! What two people have erased is gone, and the rest is as it was.

use std::fs;
use std::path::Path;

use mesh_coordinator::store::history::{History, HistoryEntry, SegmentLimits};
use mesh_coordinator::store::machine::{self, AppliedState, Changes};
use mesh_core::model::ids::RunId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::{Command, ErasedHistory};
use mesh_proto::v1;
use mesh_proto::v1::raft_entry::Payload;

use super::fixture::{OpenStore, TestDisk, append, entry, position};

const SECRET: &str = "swordfish";
/// The entry that contains the secret.
const SECRET_INDEX: u64 = 15;
/// The entry that erases the secret.
const ERASE_INDEX: u64 = 50;
const LAST: u64 = 60;

fn entry_at(index: u64) -> v1::RaftEntry {
    let by = "ann".to_owned();
    let command = match index {
        SECRET_INDEX => Command::RecordMembership { text: SECRET.to_owned(), approvals: Vec::new(), by },
        ERASE_INDEX => Command::Erase { records: [SECRET_INDEX].into(), runs: [].into(), approvals: Vec::new(), by },
        other => return entry(other),
    };
    let bytes = machine::encode_command(Timestamp::from_millis(1_000 + index), &command);
    v1::RaftEntry { log_id: Some(position(index).into()), payload: Some(Payload::Command(bytes)) }
}

fn append_and_apply(open: &OpenStore, first: u64, last: u64) {
    append(&open.wal, (first..=last).map(entry_at).collect());
    open.replay();
}

fn contains_secret(path: &Path) -> bool {
    fs::read(path).expect("read").windows(SECRET.len()).any(|bytes| bytes == SECRET.as_bytes())
}

/// Files below `dir` that hold the secret.
fn files_with_secret(dir: &Path) -> Vec<String> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            paths.extend(files_with_secret(&path));
        } else if contains_secret(&path) {
            paths.push(path.display().to_string());
        }
    }
    paths
}

#[test]
fn erased_content_is_unreadable_and_is_removed_from_disk_at_the_next_start() {
    let disk = TestDisk::new();
    let open = disk.open().expect("an empty disk opens");
    append_and_apply(&open, 0, 40);
    open.snapshot();
    assert!(files_with_secret(disk.dir.path()).len() >= 2, "the log and a segment have it");
    append_and_apply(&open, 41, LAST);

    let audit = open.store.audit(0, usize::MAX).expect("the audit");
    let record = audit.iter().find(|record| record.index == SECRET_INDEX).expect("it stays");
    assert_eq!((record.kind.as_str(), record.text.as_str(), record.command.len()), ("membership", "", 0));
    let before = open.store.summary();
    assert_eq!(mesh_proto::verify_chain(audit).expect("the chain holds"), before.audit);
    let backup = open.store.write_backup(&open.store.capture(), "demo", Timestamp::from_millis(5_000)).expect("room");
    assert!(!contains_secret(backup.path()));
    drop((backup, open));

    let open = disk.open().expect("it opens");
    assert_eq!(files_with_secret(disk.dir.path()), Vec::<String>::new());
    assert_eq!(open.store.summary(), before);
    append_and_apply(&open, LAST + 1, LAST + 30);
    open.snapshot();
    let (audit, last) = (open.store.audit(0, usize::MAX).expect("the audit"), open.store.summary().audit);
    assert_eq!(mesh_proto::verify_chain(audit).expect("the chain holds"), last);
    drop(open);
    disk.open().expect("it opens once more");
    disk.assert_no_fatal_error();
}

#[test]
fn segments_are_the_same_whether_they_were_sealed_before_the_erasure_or_after() {
    let (before, after) = (TestDisk::new(), TestDisk::new());
    let open = before.open().expect("an empty disk opens");
    append_and_apply(&open, 0, 40);
    open.snapshot();
    append_and_apply(&open, 41, LAST);
    drop(open);
    before.open().expect("it opens").snapshot();
    let open = after.open().expect("an empty disk opens");
    append_and_apply(&open, 0, LAST);
    open.snapshot();
    let (ours, theirs) = (before.files("history", "seg"), after.files("history", "seg"));
    assert!(ours.len() > 3 && ours.len() == theirs.len());
    for (ours, theirs) in ours.iter().zip(&theirs) {
        assert_eq!(fs::read(ours).expect("read"), fs::read(theirs).expect("read"), "{}", ours.display());
    }
}

#[test]
fn segments_end_at_the_same_records_whatever_was_erased() {
    let (mut machine, mut changes) = (AppliedState::default(), Changes::default());
    (0..=LAST).for_each(|index| drop(machine.apply(entry_at(index), &mut changes).expect("the entry is good")));
    let run = v1::Run { id: "shop-g1".to_owned(), ..Default::default() };
    let sealed = |erased: &ErasedHistory| {
        let dir = tempfile::tempdir().expect("a directory");
        let history = History::open(dir.path(), SegmentLimits { records: 1_000, command_bytes: 100 })
            .expect("an empty directory");
        let entry = |audit: &v1::AuditRecord| HistoryEntry { audit: audit.clone(), retired: vec![run.clone()] };
        // Twice, as after a restart.
        let entries = changes.audit.iter().map(|audit| Ok(entry(audit).redacted(erased).redacted(erased)));
        history.seal(entries).expect("there is room");
        (history.sealed(), history.retired(None, usize::MAX).expect("readable").len())
    };
    let (end, runs) = sealed(&ErasedHistory::default());
    assert!(end.segments > 1 && runs > 0, "{end:?}");
    let all = ErasedHistory { records: (0..=LAST).collect(), runs: [RunId::new("shop-g1").expect("a name")].into() };
    assert_eq!(sealed(&all), (end, 0));
}
