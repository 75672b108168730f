use super::*;
use crate::agent::journal::{IntentId, JournalEvent, JournalRecord};
use crate::fixtures::{EAST, WEST, at, job, notification_job, region, stamp};

const PERMITTED: CallConditions = CallConditions { permitted: true, stale: false };
const STALE: CallConditions = CallConditions { permitted: true, stale: true };

/// Has accepted the jobs at time 0.
fn journal(jobs: &[&Job]) -> JournalState {
    let mut journal = JournalState::default();
    jobs.iter().for_each(|job| {
        journal.apply(JournalRecord { at: at(0), event: JournalEvent::Accepted(Box::new((*job).clone())) })
    });
    journal
}

fn entry(journal: &JournalState, job: &Job) -> JournalEntry {
    journal.entry(&IntentId::from(job)).expect("it was accepted").clone()
}

/// The process died after it had journalled a call at second 1.
fn after_a_lost_call(job: &Job) -> JournalEntry {
    let mut journal = journal(&[job]);
    journal.apply(JournalRecord {
        at: at(1),
        event: JournalEvent::CallStarted { intent: job.into(), before: String::new() },
    });
    entry(&journal, job)
}

fn ready() -> ResourceObservation {
    ResourceObservation::Ready { before: String::new() }
}

fn result(next: NextAction) -> Option<OutcomeResult> {
    if let NextAction::Finish(outcome) = next { Some(outcome.result) } else { None }
}

#[test]
fn a_restart_does_not_reset_a_step_timeout() {
    let job = job(3, 7);
    let (entry, now) = (entry(&journal(&[&job]), &job), stamp(300_000));
    let next = IntentExecutor::new(job, &entry, now).next(&entry, &ready(), PERMITTED, now);
    assert_eq!(result(next), Some(OutcomeResult::Refused { retry: true }));
}

#[test]
fn a_wall_clock_jump_does_not_shorten_a_step_timeout() {
    let job = job(3, 7);
    let entry = entry(&journal(&[&job]), &job);
    let now = ClockReading { realtime: Duration::from_secs(3_600), ..stamp(10) };
    assert!(matches!(
        IntentExecutor::new(job, &entry, stamp(0)).next(&entry, &ready(), PERMITTED, now),
        NextAction::Call { .. }
    ));
}

#[test]
fn a_call_with_unknown_outcome_is_repeated_only_after_a_permitted_observation() {
    let (job, now) = (job(3, 7), stamp(20_000));
    let entry = after_a_lost_call(&job);
    let mut executor = IntentExecutor::new(job, &entry, now);
    executor.start_observation(false, now);
    assert!(matches!(executor.next(&entry, &ready(), PERMITTED, now), NextAction::Wait(_)));
    executor.start_observation(true, now);
    assert!(matches!(executor.next(&entry, &ready(), PERMITTED, now), NextAction::Call { .. }));
}

#[test]
fn a_newer_generation_or_intent_makes_a_step_stale_but_not_a_notification() {
    let (step, notification) = (job(3, 7), notification_job(3, 6));
    let is_stale = |job: &Job, other: &Job| {
        let journal = journal(&[job, other]);
        let entry = entry(&journal, job);
        IntentExecutor::new(job.clone(), &entry, stamp(0)).is_stale(&entry, &journal)
    };
    assert!(is_stale(&step, &job(4, 8)));
    assert!(is_stale(&step, &job(3, 8)), "a newer intent at the same effect");
    assert!(!is_stale(&notification, &job(4, 8)));
    assert!(!is_stale(&step, &notification_job(4, 8)));
}

#[test]
fn a_stale_intent_checks_the_effect_of_its_call_and_makes_no_other() {
    let (job, now) = (job(3, 7), stamp(20_000));
    let (fresh, called) = (entry(&journal(&[&job]), &job), after_a_lost_call(&job));
    let mut executor = IntentExecutor::new(job, &called, now);
    let refused = executor.abandon(&fresh, true, false).map(|outcome| outcome.result);
    assert_eq!(refused, Some(OutcomeResult::Refused { retry: false }));
    assert_eq!(executor.abandon(&called, true, false), None);
    executor.start_observation(true, now);
    assert_eq!(result(executor.next(&called, &ready(), STALE, now)), Some(OutcomeResult::Unknown));
    let applied = ResourceObservation::Satisfied { read_back: String::new() };
    assert_eq!(result(executor.next(&called, &applied, STALE, now)), Some(OutcomeResult::Done));
}

#[test]
fn mesh_time_advances_from_the_last_offer() {
    let job = Job { mesh_time: Some(at(100)), ..job(3, 7) };
    let (entry, mut time) = (entry(&journal(&[&job]), &job), MeshTime::default());
    assert_eq!(time.for_provider(&entry, stamp(0)).mesh_time, None, "no offer since the restart");
    time.record_offer(&job, stamp(1_000));
    assert_eq!(time.for_provider(&entry, stamp(6_000)).mesh_time, Some(at(105)));
}

#[test]
fn an_offer_is_accepted_once_and_only_in_its_region() {
    let job = job(3, 7);
    let mut journal = journal(&[&job]);
    assert_eq!(OfferResult::precheck(&job, &journal, &region(EAST)), None);
    assert!(matches!(OfferResult::precheck(&job, &journal, &region(WEST)), Some(OfferResult::Refused(_))));
    assert_eq!(OfferResult::admit(&job, false, 0, 0), OfferResult::Accepted);
    assert_eq!(OfferResult::admit(&job, true, JOBS_MAX, 1), OfferResult::InProgress);
    assert!(matches!(OfferResult::admit(&job, false, JOBS_MAX, 1), OfferResult::Refused(_)));
    journal.apply(JournalRecord { at: at(1), event: JournalEvent::Acknowledged { intent: (&job).into() } });
    assert_eq!(OfferResult::precheck(&job, &journal, &region(EAST)), Some(OfferResult::Acknowledged));
}
