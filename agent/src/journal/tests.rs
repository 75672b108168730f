use mesh_core::model::ids::Generation;
use mesh_core::plan::job::CallResult;
use mesh_core::state::run::{Outcome, OutcomeResult};

use super::*;
use crate::fixtures::{job, notice, record};

fn outcome() -> Outcome {
    Outcome {
        result: OutcomeResult::Done,
        detail: "done".to_owned(),
        read_back: "{}".to_owned(),
        before: "{\"was\":1}".to_owned(),
        calls: 2,
        provider_wait: std::time::Duration::from_millis(5),
    }
}

/// One intent from its offer to its acknowledgement, and another that is still open.
fn story() -> Vec<Record> {
    let (first, second) = (job(3, 7), job(4, 8));
    let (one, two) = (IntentId::from(&first), IntentId::from(&second));
    let started = |intent: &IntentId| Event::CallStarted { intent: intent.clone(), before: "{\"was\":1}".to_owned() };
    let ended = |intent: &IntentId, result| Event::CallEnded { intent: intent.clone(), result };
    [
        Event::Accepted(Box::new(first)),
        started(&one),
        ended(&one, CallResult::Unknown { reason: "timeout".to_owned() }),
        Event::Accepted(Box::new(second)),
        started(&one),
        started(&two),
        ended(&one, CallResult::Accepted { reference: "C1".to_owned() }),
        Event::Outcome { intent: one.clone(), outcome: outcome() },
        Event::Acknowledged { intent: one },
        ended(&two, CallResult::NotApplied { reason: "throttled".to_owned() }),
        started(&two),
    ]
    .into_iter()
    .enumerate()
    .map(|(at, event)| record(at as u64 + 1, event))
    .collect()
}

fn book_of(records: &[Record]) -> Book {
    let mut book = Book::default();
    records.iter().cloned().for_each(|record| book.apply(record));
    book
}

fn open(directory: &Path) -> Result<Journal, JournalError> {
    Journal::open(directory, Timestamp::from_millis(99))
}

fn write(directory: &Path, records: &[Record]) {
    let mut journal = open(directory).expect("a new journal opens");
    records.iter().for_each(|record| journal.append(record.clone()).expect("the disk takes it"));
}

#[test]
fn a_crash_between_any_two_records_loses_nothing_that_was_appended() {
    for length in 0..=story().len() {
        let directory = tempfile::tempdir().expect("a directory");
        let (written, later) = (&story()[..length], &story()[length..]);
        write(directory.path(), written);
        assert_eq!(open(directory.path()).expect("opens").book(), &book_of(written), "after {length} records");
        // Opening compacted it: the story goes on from there as if nothing had happened.
        write(directory.path(), later);
        assert_eq!(open(directory.path()).expect("opens").book(), &book_of(&story()), "restart after {length}");
    }
}

#[test]
fn records_of_one_sync_outlive_a_crash_together_or_not_at_all() {
    let (directory, story) = (tempfile::tempdir().expect("a directory"), story());
    let mut journal = open(directory.path()).expect("a new journal opens");
    journal.append(story[0].clone()).expect("the disk takes it");
    let before = std::fs::read(directory.path().join(FILE_NAME)).expect("it is there").len();
    journal.append_all(story[1..].to_vec()).expect("the disk takes them");
    drop(journal);
    let mut bytes = std::fs::read(directory.path().join(FILE_NAME)).expect("it is there");
    assert_eq!(open(directory.path()).expect("opens").book(), &book_of(&story));
    // The disk wrote the end of the batch, and not its beginning.
    bytes[before..before + 40].fill(0);
    std::fs::write(directory.path().join(FILE_NAME), bytes).expect("written");
    assert_eq!(open(directory.path()).expect("a torn end is no damage").book(), &book_of(&story[..1]));
}

/// How many records each frame of the file has, after the journal's name.
fn frames(directory: &Path) -> Vec<usize> {
    let bytes = std::fs::read(directory.join(FILE_NAME)).expect("it is there");
    let (mut rest, mut frames) = (&bytes[MAGIC.len()..], Vec::new());
    while let Frame::Whole { body, rest: behind } = frame::decode(rest) {
        frames.push(record::decode_all(body).expect("records").len());
        rest = behind;
    }
    frames.split_off(1)
}

#[tokio::test]
async fn a_notice_needs_one_sync_before_its_call_and_a_step_of_a_run_two() {
    for (job, expected) in [(notice(3, 7), vec![2]), (job(3, 7), vec![1, 1])] {
        let directory = tempfile::tempdir().expect("a directory");
        let log = JournalLog::new(open(directory.path()).expect("a new journal opens"));
        let intent = IntentId::from(&job);
        log.append(record(1, Event::Accepted(Box::new(job)))).await.expect("taken");
        log.read(&mut |book| assert!(book.entry(&intent).is_some()));
        log.append(record(2, Event::CallStarted { intent, before: "{}".to_owned() })).await.expect("taken");
        assert_eq!(frames(directory.path()), expected);
    }
}

#[tokio::test]
async fn records_that_come_at_once_are_each_written_once_and_in_order() {
    let directory = tempfile::tempdir().expect("a directory");
    let log = JournalLog::new(open(directory.path()).expect("a new journal opens"));
    let appended = futures::future::join_all(story().into_iter().map(|record| log.append(record))).await;
    assert!(appended.iter().all(Result::is_ok));
    assert_eq!(frames(directory.path()).iter().sum::<usize>(), story().len());
    log.read(&mut |book| assert_eq!(book, &book_of(&story())));
}

#[test]
fn a_journal_keeps_its_id_and_a_new_one_has_another() {
    let (directory, another) = (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("another"));
    let id = open(directory.path()).expect("a new journal").id();
    write(directory.path(), &story());
    assert_eq!(open(directory.path()).expect("opens").id(), id);
    assert_ne!(open(another.path()).expect("a new journal").id(), id);
    std::fs::remove_file(directory.path().join(FILE_NAME)).expect("it was there");
    assert_ne!(open(directory.path()).expect("a new journal").id(), id, "nothing is left of what it promised");
}

#[test]
fn a_torn_tail_is_cut_off_wherever_it_tore() {
    let directory = tempfile::tempdir().expect("a directory");
    let (last, earlier) = story().split_last().map(|(last, rest)| (last.clone(), rest.to_vec())).expect("records");
    write(directory.path(), &earlier);
    let path = directory.path().join(FILE_NAME);
    let whole = std::fs::read(&path).expect("readable");
    let tail = frame::encode(&record::encode(&last)).expect("a short record");
    for kept in 0..tail.len() {
        // The size may have been extended before the data came: zeros in its place.
        for filler in [0, tail.len() - kept] {
            let torn = [&whole[..], &tail[..kept], &vec![0; filler][..]].concat();
            std::fs::write(&path, torn).expect("writable");
            assert_eq!(open(directory.path()).expect("opens").book(), &book_of(&earlier), "{kept} bytes kept");
        }
    }
}

#[test]
fn damage_before_the_last_record_refuses_to_start_and_says_what_to_do() {
    let directory = tempfile::tempdir().expect("a directory");
    write(directory.path(), &story());
    let path = directory.path().join(FILE_NAME);
    let whole = std::fs::read(&path).expect("readable");
    let last = frame::encode(&record::encode(story().last().expect("records"))).expect("short").len();
    for at in (0..whole.len() - last).step_by(3) {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x40;
        std::fs::write(&path, damaged).expect("writable");
        let error = open(directory.path()).expect_err("damage is found");
        assert!(matches!(error, JournalError::Damaged { .. }), "byte {at}: {error}");
        assert!(error.to_string().contains("give the agent a new name"), "{error}");
    }
}

#[test]
fn a_journal_of_an_older_format_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join(FILE_NAME), b"meshjnl1").expect("writable");
    assert!(matches!(open(directory.path()), Err(JournalError::OtherFormat { found: '1', .. })));
}

#[test]
fn a_half_written_compaction_is_ignored() {
    let directory = tempfile::tempdir().expect("a directory");
    write(directory.path(), &story());
    std::fs::write(directory.path().join(NEW_FILE_NAME), b"meshjnl2half").expect("writable");
    assert_eq!(open(directory.path()).expect("opens").book(), &book_of(&story()));
}

#[test]
fn the_file_stays_bounded_however_long_the_history() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut journal = Journal::open_with(directory.path(), Timestamp::default(), 20_000).expect("opens");
    for seq in 1..500 {
        let job = job(3, seq);
        let intent = IntentId::from(&job);
        for event in [
            Event::Accepted(Box::new(job)),
            Event::Outcome { intent: intent.clone(), outcome: outcome() },
            Event::Acknowledged { intent },
        ] {
            journal.append(record(seq, event)).expect("the disk takes it");
        }
    }
    let length = std::fs::metadata(directory.path().join(FILE_NAME)).expect("there").len();
    assert!(length < 40_000, "{length} bytes");
    let book = journal.book();
    assert_eq!(book.floor(&job(3, 1).service), Generation(3));
    assert!(book.is_settled(&IntentId::from(&job(3, 499))));
    assert!(book.is_settled(&IntentId::from(&job(3, 2))), "older than all that are remembered");
    assert!(!book.is_settled(&IntentId::from(&job(3, 500))));
}

#[test]
fn what_is_under_way_is_not_settled_however_many_notices_were_sent_meanwhile() {
    let copy = job(3, 7);
    let taken = IntentId::from(&copy);
    let notices = (8..200).map(|seq| notice(3, seq)).flat_map(|notice| {
        let intent = IntentId::from(&notice);
        [Event::Accepted(Box::new(notice)), Event::Acknowledged { intent }]
    });
    let events = std::iter::once(Event::Accepted(Box::new(copy))).chain(notices);
    let mut book = book_of(&events.map(|event| record(1, event)).collect::<Vec<_>>());
    assert!(!book.is_settled(&taken), "a new leader offers it again, and it goes on");
    book.apply(record(2, Event::Acknowledged { intent: taken.clone() }));
    assert!(book.is_settled(&taken));
}

#[test]
fn a_notice_beside_the_runs_raises_no_floor() {
    let directory = tempfile::tempdir().expect("a directory");
    let (step, note) = (job(3, 7), notice(4, 8));
    let service = step.service.clone();
    let taken = IntentId::from(&note);
    write(directory.path(), &[step, note].map(|job| record(1, Event::Accepted(Box::new(job)))));
    for start in ["first", "second"] {
        let journal = open(directory.path()).expect("opens");
        assert_eq!(journal.book().floor(&service), Generation(3), "{start} start");
        assert!(journal.book().entry(&taken).is_some(), "{start} start: the notice itself is kept");
    }
}

#[test]
fn an_open_step_is_not_settled_however_many_notices_have_ended_since_it_began() {
    let step = job(3, 7);
    let mut book = book_of(&[record(1, Event::Accepted(Box::new(step.clone())))]);
    for seq in 8..500 {
        let note = notice(3, seq);
        let intent = IntentId::from(&note);
        book.apply(record(seq, Event::Accepted(Box::new(note))));
        book.apply(record(seq, Event::Acknowledged { intent }));
    }
    let intent = IntentId::from(&step);
    assert!(!book.is_settled(&intent), "its agent takes it again from a new leader");
    book.apply(record(500, Event::Acknowledged { intent: intent.clone() }));
    assert!(book.is_settled(&intent));
}

#[test]
fn one_journal_has_one_owner() {
    let directory = tempfile::tempdir().expect("a directory");
    let _owner = open(directory.path()).expect("opens");
    assert!(matches!(open(directory.path()), Err(JournalError::InUse { .. })));
}

#[test]
fn a_call_that_started_without_an_end_is_doubtful_and_one_not_applied_is_not() {
    let job = job(3, 7);
    let intent = IntentId::from(&job);
    let started = Event::CallStarted { intent: intent.clone(), before: "{}".to_owned() };
    let not_applied = CallResult::NotApplied { reason: "throttled".to_owned() };
    let mut book = book_of(&[record(1, Event::Accepted(Box::new(job))), record(2, started)]);
    assert_eq!(book.entry(&intent).and_then(|e| e.doubtful_since), Some(Timestamp::from_millis(2)));
    assert!(book.entry(&intent).is_some_and(|e| e.progress.lost_a_call()));
    book.apply(record(3, Event::CallEnded { intent: intent.clone(), result: not_applied }));
    assert_eq!(book.entry(&intent).and_then(|e| e.doubtful_since), None);
}
