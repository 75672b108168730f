use mesh_core::model::ids::Generation;
use mesh_core::plan::job::CallResult;
use mesh_core::state::run::{Outcome, OutcomeResult};

use super::*;
use crate::fixtures::{job, notification, record};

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
fn history() -> Vec<JournalRecord> {
    let (first, second) = (job(3, 7), job(4, 8));
    let (one, two) = (IntentId::from(&first), IntentId::from(&second));
    let started =
        |intent: &IntentId| JournalEvent::CallStarted { intent: intent.clone(), before: "{\"was\":1}".to_owned() };
    let ended = |intent: &IntentId, result| JournalEvent::CallEnded { intent: intent.clone(), result };
    [
        JournalEvent::Accepted(Box::new(first)),
        started(&one),
        ended(&one, CallResult::Unknown { reason: "timeout".to_owned() }),
        JournalEvent::Accepted(Box::new(second)),
        started(&one),
        started(&two),
        ended(&one, CallResult::Accepted { reference: "C1".to_owned() }),
        JournalEvent::Outcome { intent: one.clone(), outcome: outcome() },
        JournalEvent::Acknowledged { intent: one },
        ended(&two, CallResult::NotApplied { reason: "throttled".to_owned() }),
        started(&two),
    ]
    .into_iter()
    .enumerate()
    .map(|(at, event)| record(at as u64 + 1, event))
    .collect()
}

fn state_of(records: &[JournalRecord]) -> JournalState {
    let mut state = JournalState::default();
    records.iter().cloned().for_each(|record| state.apply(record));
    state
}

fn open(directory: &Path) -> Result<Journal, JournalError> {
    Journal::open(directory, Timestamp::from_millis(99))
}

fn write(directory: &Path, records: &[JournalRecord]) {
    let mut journal = open(directory).expect("a new journal opens");
    records.iter().for_each(|record| journal.append(record.clone()).expect("the disk takes it"));
}

#[test]
fn a_crash_between_any_two_records_loses_nothing_that_was_appended() {
    for length in 0..=history().len() {
        let directory = tempfile::tempdir().expect("a directory");
        let (written, later) = (&history()[..length], &history()[length..]);
        write(directory.path(), written);
        assert_eq!(open(directory.path()).expect("opens").state(), &state_of(written), "after {length} records");
        // Opening compacted the journal; later records apply as before.
        write(directory.path(), later);
        assert_eq!(open(directory.path()).expect("opens").state(), &state_of(&history()), "restart after {length}");
    }
}

#[test]
fn records_of_one_sync_outlive_a_crash_together_or_not_at_all() {
    let (directory, history) = (tempfile::tempdir().expect("a directory"), history());
    let mut journal = open(directory.path()).expect("a new journal opens");
    journal.append(history[0].clone()).expect("the disk takes it");
    let before = std::fs::read(directory.path().join(FILE_NAME)).expect("it is there").len();
    journal.append_all(history[1..].to_vec()).expect("the disk takes them");
    drop(journal);
    let mut bytes = std::fs::read(directory.path().join(FILE_NAME)).expect("it is there");
    assert_eq!(open(directory.path()).expect("opens").state(), &state_of(&history));
    // The disk wrote the end of the batch, and not its beginning.
    bytes[before..before + 40].fill(0);
    std::fs::write(directory.path().join(FILE_NAME), bytes).expect("written");
    assert_eq!(open(directory.path()).expect("a torn end is no damage").state(), &state_of(&history[..1]));
}

/// How many records each frame of the file has, after the journal's name.
fn frames(directory: &Path) -> Vec<usize> {
    let bytes = std::fs::read(directory.join(FILE_NAME)).expect("it is there");
    let (mut rest, mut frames) = (&bytes[MAGIC.len()..], Vec::new());
    while let Frame::Complete { body, rest: tail } = frame::decode(rest) {
        frames.push(record::decode_all(body).expect("records").len());
        rest = tail;
    }
    frames.split_off(1)
}

#[tokio::test]
async fn a_notification_needs_one_sync_before_its_call_and_a_step_of_a_run_two() {
    for (job, expected) in [(notification(3, 7), vec![2]), (job(3, 7), vec![1, 1])] {
        let directory = tempfile::tempdir().expect("a directory");
        let log = JournalLog::new(open(directory.path()).expect("a new journal opens"));
        let intent = IntentId::from(&job);
        log.append(record(1, JournalEvent::Accepted(Box::new(job)))).await.expect("taken");
        log.read(&mut |state| assert!(state.entry(&intent).is_some()));
        log.append(record(2, JournalEvent::CallStarted { intent, before: "{}".to_owned() })).await.expect("taken");
        assert_eq!(frames(directory.path()), expected);
    }
}

#[tokio::test]
async fn records_that_come_at_once_are_each_written_once_and_in_order() {
    let directory = tempfile::tempdir().expect("a directory");
    let log = JournalLog::new(open(directory.path()).expect("a new journal opens"));
    let appended = futures::future::join_all(history().into_iter().map(|record| log.append(record))).await;
    assert!(appended.iter().all(Result::is_ok));
    assert_eq!(frames(directory.path()).iter().sum::<usize>(), history().len());
    log.read(&mut |state| assert_eq!(state, &state_of(&history())));
}

#[test]
fn a_journal_keeps_its_id_and_a_new_one_has_another() {
    let (directory, another) = (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("another"));
    let id = open(directory.path()).expect("a new journal").id();
    write(directory.path(), &history());
    assert_eq!(open(directory.path()).expect("opens").id(), id);
    assert_ne!(open(another.path()).expect("a new journal").id(), id);
    std::fs::remove_file(directory.path().join(FILE_NAME)).expect("it was there");
    assert_ne!(open(directory.path()).expect("a new journal").id(), id, "nothing is left of what it promised");
}

#[test]
fn a_torn_tail_is_cut_off_wherever_it_tore() {
    let directory = tempfile::tempdir().expect("a directory");
    let (last, earlier) = history().split_last().map(|(last, rest)| (last.clone(), rest.to_vec())).expect("records");
    write(directory.path(), &earlier);
    let path = directory.path().join(FILE_NAME);
    let intact = std::fs::read(&path).expect("readable");
    let tail = frame::encode(&record::encode(&last)).expect("a short record");
    for kept in 0..tail.len() {
        // The size may have been extended before the data came: zeros in its place.
        for filler in [0, tail.len() - kept] {
            let torn = [&intact[..], &tail[..kept], &vec![0; filler][..]].concat();
            std::fs::write(&path, torn).expect("writable");
            assert_eq!(open(directory.path()).expect("opens").state(), &state_of(&earlier), "{kept} bytes kept");
        }
    }
}

#[test]
fn damage_before_the_last_record_refuses_to_start_and_gives_a_hint() {
    let directory = tempfile::tempdir().expect("a directory");
    write(directory.path(), &history());
    let path = directory.path().join(FILE_NAME);
    let intact = std::fs::read(&path).expect("readable");
    let last = frame::encode(&record::encode(history().last().expect("records"))).expect("short").len();
    for at in (0..intact.len() - last).step_by(3) {
        let mut damaged = intact.clone();
        damaged[at] ^= 0x40;
        std::fs::write(&path, damaged).expect("writable");
        let error = open(directory.path()).expect_err("damage is found");
        assert!(matches!(error, JournalError::Corrupt { .. }), "byte {at}: {error}");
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
    write(directory.path(), &history());
    std::fs::write(directory.path().join(NEW_FILE_NAME), b"meshjnl2half").expect("writable");
    assert_eq!(open(directory.path()).expect("opens").state(), &state_of(&history()));
}

#[test]
fn the_file_stays_bounded_however_long_the_history() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut journal = Journal::open_with(directory.path(), Timestamp::default(), 20_000).expect("opens");
    for seq in 1..500 {
        let job = job(3, seq);
        let intent = IntentId::from(&job);
        for event in [
            JournalEvent::Accepted(Box::new(job)),
            JournalEvent::Outcome { intent: intent.clone(), outcome: outcome() },
            JournalEvent::Acknowledged { intent },
        ] {
            journal.append(record(seq, event)).expect("the disk takes it");
        }
    }
    let length = std::fs::metadata(directory.path().join(FILE_NAME)).expect("there").len();
    assert!(length < 40_000, "{length} bytes");
    let state = journal.state();
    assert_eq!(state.min_generation(&job(3, 1).service), Generation(3));
    assert!(state.is_acknowledged(&IntentId::from(&job(3, 499))));
    assert!(state.is_acknowledged(&IntentId::from(&job(3, 2))), "older than all that are remembered");
    assert!(!state.is_acknowledged(&IntentId::from(&job(3, 500))));
}

#[test]
fn an_intent_in_progress_is_not_settled_however_many_notifications_were_sent_meanwhile() {
    let copy = job(3, 7);
    let accepted = IntentId::from(&copy);
    let notifications = (8..200).map(|seq| notification(3, seq)).flat_map(|notification| {
        let intent = IntentId::from(&notification);
        [JournalEvent::Accepted(Box::new(notification)), JournalEvent::Acknowledged { intent }]
    });
    let events = std::iter::once(JournalEvent::Accepted(Box::new(copy))).chain(notifications);
    let mut state = state_of(&events.map(|event| record(1, event)).collect::<Vec<_>>());
    assert!(!state.is_acknowledged(&accepted), "a new leader offers it again, and it goes on");
    state.apply(record(2, JournalEvent::Acknowledged { intent: accepted.clone() }));
    assert!(state.is_acknowledged(&accepted));
}

#[test]
fn a_notification_outside_a_run_does_not_raise_the_min_generation() {
    let directory = tempfile::tempdir().expect("a directory");
    let (step, notification_job) = (job(3, 7), notification(4, 8));
    let service = step.service.clone();
    let accepted = IntentId::from(&notification_job);
    write(directory.path(), &[step, notification_job].map(|job| record(1, JournalEvent::Accepted(Box::new(job)))));
    for start in ["first", "second"] {
        let journal = open(directory.path()).expect("opens");
        assert_eq!(journal.state().min_generation(&service), Generation(3), "{start} start");
        assert!(journal.state().entry(&accepted).is_some(), "{start} start: the notification itself is kept");
    }
}

#[test]
fn an_open_step_is_not_settled_however_many_notifications_have_ended_since_it_began() {
    let step = job(3, 7);
    let mut state = state_of(&[record(1, JournalEvent::Accepted(Box::new(step.clone())))]);
    for seq in 8..500 {
        let notification_job = notification(3, seq);
        let intent = IntentId::from(&notification_job);
        state.apply(record(seq, JournalEvent::Accepted(Box::new(notification_job))));
        state.apply(record(seq, JournalEvent::Acknowledged { intent }));
    }
    let intent = IntentId::from(&step);
    assert!(!state.is_acknowledged(&intent), "its agent takes it again from a new leader");
    state.apply(record(500, JournalEvent::Acknowledged { intent: intent.clone() }));
    assert!(state.is_acknowledged(&intent));
}

#[test]
fn one_journal_has_one_owner() {
    let directory = tempfile::tempdir().expect("a directory");
    let _owner = open(directory.path()).expect("opens");
    assert!(matches!(open(directory.path()), Err(JournalError::InUse { .. })));
}

#[test]
fn a_call_without_an_end_has_an_unknown_outcome_and_one_not_applied_does_not() {
    let job = job(3, 7);
    let intent = IntentId::from(&job);
    let started = JournalEvent::CallStarted { intent: intent.clone(), before: "{}".to_owned() };
    let not_applied = CallResult::NotApplied { reason: "throttled".to_owned() };
    let mut state = state_of(&[record(1, JournalEvent::Accepted(Box::new(job))), record(2, started)]);
    assert_eq!(state.entry(&intent).and_then(|e| e.unknown_since), Some(Timestamp::from_millis(2)));
    assert!(state.entry(&intent).is_some_and(|e| e.progress.has_unfinished_call()));
    state.apply(record(3, JournalEvent::CallEnded { intent: intent.clone(), result: not_applied }));
    assert_eq!(state.entry(&intent).and_then(|e| e.unknown_since), None);
}
