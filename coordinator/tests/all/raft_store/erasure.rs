//! What two people have erased is gone, and the rest is as it was.

use std::fs;
use std::path::Path;

use mesh_coordinator::store::history::{Cut, Entry, History};
use mesh_coordinator::store::machine::{self, Changes, Machine};
use mesh_core::model::ids::RunId;
use mesh_core::model::time::Timestamp;
use mesh_core::state::{Command, Erased};
use mesh_proto::v1;
use mesh_proto::v1::raft_entry::Payload;

use super::fixture::{Disk, Open, append, entry, position};

const SECRET: &str = "swordfish";
/// Says it.
const SAID: u64 = 15;
/// Erases that.
const ERASED: u64 = 50;
const LAST: u64 = 60;

fn told(index: u64) -> v1::RaftEntry {
    let by = "ann".to_owned();
    let command = match index {
        SAID => Command::NoteMembership { text: SECRET.to_owned(), approvals: Vec::new(), by },
        ERASED => Command::Erase { records: [SAID].into(), runs: [].into(), approvals: Vec::new(), by },
        other => return entry(other),
    };
    let bytes = machine::encode_command(Timestamp::from_millis(1_000 + index), &command);
    v1::RaftEntry { log_id: Some(position(index).into()), payload: Some(Payload::Command(bytes)) }
}

fn tell(open: &Open, first: u64, last: u64) {
    append(&open.wal, (first..=last).map(told).collect());
    open.replay();
}

fn says_it(path: &Path) -> bool {
    fs::read(path).expect("read").windows(SECRET.len()).any(|bytes| bytes == SECRET.as_bytes())
}

/// Files below `dir` that hold the secret.
fn holders(dir: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(holders(&path));
        } else if says_it(&path) {
            found.push(path.display().to_string());
        }
    }
    found
}

#[test]
fn what_was_erased_is_read_by_nobody_and_leaves_the_disk_with_the_next_start() {
    let disk = Disk::new();
    let open = disk.open().expect("an empty disk opens");
    tell(&open, 0, 40);
    open.snapshot();
    assert!(holders(disk.dir.path()).len() >= 2, "the log and a segment have it");
    tell(&open, 41, LAST);

    let audit = open.store.audit(0, usize::MAX).expect("the audit");
    let record = audit.iter().find(|record| record.index == SAID).expect("it stays");
    assert_eq!((record.kind.as_str(), record.text.as_str(), record.command.len()), ("membership", "", 0));
    let before = open.store.summary();
    assert_eq!(mesh_proto::verify_chain(audit).expect("the chain holds"), before.audit);
    let backup = open.store.write_backup(&open.store.view(), "demo", Timestamp::from_millis(5_000)).expect("room");
    assert!(!says_it(backup.path()));
    drop((backup, open));

    let open = disk.open().expect("it opens");
    assert_eq!(holders(disk.dir.path()), Vec::<String>::new());
    assert_eq!(open.store.summary(), before);
    tell(&open, LAST + 1, LAST + 30);
    open.snapshot();
    let (audit, last) = (open.store.audit(0, usize::MAX).expect("the audit"), open.store.summary().audit);
    assert_eq!(mesh_proto::verify_chain(audit).expect("the chain holds"), last);
    drop(open);
    disk.open().expect("it opens once more");
    disk.assert_alive();
}

#[test]
fn segments_are_the_same_whether_they_were_sealed_before_the_erasure_or_after() {
    let (before, after) = (Disk::new(), Disk::new());
    let open = before.open().expect("an empty disk opens");
    tell(&open, 0, 40);
    open.snapshot();
    tell(&open, 41, LAST);
    drop(open);
    before.open().expect("it opens").snapshot();
    let open = after.open().expect("an empty disk opens");
    tell(&open, 0, LAST);
    open.snapshot();
    let (ours, theirs) = (before.files("history", "seg"), after.files("history", "seg"));
    assert!(ours.len() > 3 && ours.len() == theirs.len());
    for (ours, theirs) in ours.iter().zip(&theirs) {
        assert_eq!(fs::read(ours).expect("read"), fs::read(theirs).expect("read"), "{}", ours.display());
    }
}

#[test]
fn segments_end_at_the_same_records_whatever_was_erased() {
    let (mut machine, mut changes) = (Machine::default(), Changes::default());
    (0..=LAST).for_each(|index| drop(machine.apply(told(index), &mut changes).expect("the entry is good")));
    let run = v1::Run { id: "maip-g1".to_owned(), ..Default::default() };
    let sealed = |erased: &Erased| {
        let dir = tempfile::tempdir().expect("a directory");
        let history =
            History::open(dir.path(), Cut { records: 1_000, command_bytes: 100 }).expect("an empty directory");
        let entry = |audit: &v1::AuditRecord| Entry { audit: audit.clone(), retired: vec![run.clone()] };
        // Twice, as after a restart.
        let entries = changes.audit.iter().map(|audit| Ok(entry(audit).without(erased).without(erased)));
        history.seal(entries).expect("there is room");
        (history.sealed(), history.retired(None, usize::MAX).expect("readable").len())
    };
    let (end, runs) = sealed(&Erased::default());
    assert!(end.segments > 1 && runs > 0, "{end:?}");
    let all = Erased { records: (0..=LAST).collect(), runs: [RunId::new("maip-g1").expect("a name")].into() };
    assert_eq!(sealed(&all), (end, 0));
}
