use super::*;
use crate::agent::journal::{Event, IntentId, Record};
use crate::fixtures::{EAST, WEST, at, job, notice_job, region, stamp};

const PERMITTED: Checks = Checks { permitted: true, stale: false };
const STALE: Checks = Checks { permitted: true, stale: true };

/// Has accepted the jobs at time 0.
fn book(jobs: &[&Job]) -> Book {
    let mut book = Book::default();
    jobs.iter().for_each(|job| book.apply(Record { at: at(0), event: Event::Accepted(Box::new((*job).clone())) }));
    book
}

fn entry(book: &Book, job: &Job) -> Entry {
    book.entry(&IntentId::from(job)).expect("it was accepted").clone()
}

/// The process died after it had journalled a call at second 1.
fn after_a_lost_call(job: &Job) -> Entry {
    let mut book = book(&[job]);
    book.apply(Record { at: at(1), event: Event::CallStarted { intent: job.into(), before: String::new() } });
    entry(&book, job)
}

fn ready() -> Observation {
    Observation::Ready { before: String::new() }
}

fn result(next: Next) -> Option<OutcomeResult> {
    if let Next::Finish(outcome) = next { Some(outcome.result) } else { None }
}

#[test]
fn a_restart_does_not_give_a_step_its_time_again() {
    let job = job(3, 7);
    let (entry, now) = (entry(&book(&[&job]), &job), stamp(300_000));
    let next = Work::new(job, &entry, now).next(&entry, &ready(), PERMITTED, now);
    assert_eq!(result(next), Some(OutcomeResult::Refused { retry: true }));
}

#[test]
fn a_step_of_the_wall_clock_takes_no_time_from_a_step() {
    let job = job(3, 7);
    let entry = entry(&book(&[&job]), &job);
    let now = Stamp { realtime: Duration::from_secs(3_600), ..stamp(10) };
    assert!(matches!(Work::new(job, &entry, stamp(0)).next(&entry, &ready(), PERMITTED, now), Next::Call { .. }));
}

#[test]
fn a_doubtful_call_is_repeated_only_after_a_look_that_began_with_permission() {
    let (job, now) = (job(3, 7), stamp(20_000));
    let entry = after_a_lost_call(&job);
    let mut work = Work::new(job, &entry, now);
    work.record_look(false, now);
    assert!(matches!(work.next(&entry, &ready(), PERMITTED, now), Next::Wait(_)));
    work.record_look(true, now);
    assert!(matches!(work.next(&entry, &ready(), PERMITTED, now), Next::Call { .. }));
}

#[test]
fn a_newer_generation_or_intent_makes_a_step_stale_but_not_a_notice() {
    let (step, notice) = (job(3, 7), notice_job(3, 6));
    let is_stale = |job: &Job, other: &Job| {
        let book = book(&[job, other]);
        let entry = entry(&book, job);
        Work::new(job.clone(), &entry, stamp(0)).is_stale(&entry, &book)
    };
    assert!(is_stale(&step, &job(4, 8)));
    assert!(is_stale(&step, &job(3, 8)), "a newer intent at the same effect");
    assert!(!is_stale(&notice, &job(4, 8)));
    assert!(!is_stale(&step, &notice_job(4, 8)));
}

#[test]
fn a_stale_intent_looks_for_the_effect_of_its_call_and_makes_no_other() {
    let (job, now) = (job(3, 7), stamp(20_000));
    let (fresh, called) = (entry(&book(&[&job]), &job), after_a_lost_call(&job));
    let mut work = Work::new(job, &called, now);
    let refused = work.give_up(&fresh, true, false).map(|outcome| outcome.result);
    assert_eq!(refused, Some(OutcomeResult::Refused { retry: false }));
    assert_eq!(work.give_up(&called, true, false), None);
    work.record_look(true, now);
    assert_eq!(result(work.next(&called, &ready(), STALE, now)), Some(OutcomeResult::Unknown));
    let applied = Observation::Satisfied { read_back: String::new() };
    assert_eq!(result(work.next(&called, &applied, STALE, now)), Some(OutcomeResult::Done));
}

#[test]
fn the_meshs_time_runs_on_from_the_last_offer() {
    let job = Job { mesh_time: Some(at(100)), ..job(3, 7) };
    let (entry, mut time) = (entry(&book(&[&job]), &job), MeshTime::default());
    assert_eq!(time.for_provider(&entry, stamp(0)).mesh_time, None, "no offer since the restart");
    time.record_offer(&job, stamp(1_000));
    assert_eq!(time.for_provider(&entry, stamp(6_000)).mesh_time, Some(at(105)));
}

#[test]
fn an_offer_is_taken_once_and_only_in_its_region() {
    let job = job(3, 7);
    let mut book = book(&[&job]);
    assert_eq!(Offered::without_work(&job, &book, &region(EAST)), None);
    assert!(matches!(Offered::without_work(&job, &book, &region(WEST)), Some(Offered::Refused(_))));
    assert_eq!(Offered::by_load(&job, false, 0, 0), Offered::Taken);
    assert_eq!(Offered::by_load(&job, true, JOBS_MAX, 1), Offered::Known);
    assert!(matches!(Offered::by_load(&job, false, JOBS_MAX, 1), Offered::Refused(_)));
    book.apply(Record { at: at(1), event: Event::Acknowledged { intent: (&job).into() } });
    assert_eq!(Offered::without_work(&job, &book, &region(EAST)), Some(Offered::Settled));
}
