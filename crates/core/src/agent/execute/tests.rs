use std::collections::BTreeMap;

use super::*;
use crate::kinds::SETTLE_TIME;
use crate::kinds::rds::RdsStep;
use crate::model::ids::{Generation, IntentSeq, RegionId, RunId, ServiceId, StepId, Token};
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, ResourceStep};

pub(super) fn job() -> Job {
    Job {
        service: ServiceId::new("shop").expect("a name"),
        run: RunId::new("shop-g7").expect("a name"),
        step: StepId::new("rds-promote-database").expect("a name"),
        direction: Direction::Forward,
        token: Token { generation: Generation(7), intent: IntentSeq(12) },
        key: "shop-g7/rds-promote-database".to_owned(),
        region: RegionId::new("us-west-2").expect("a name"),
        action: Action::Resource(ResourceStep::Rds(RdsStep::Reboot { instance: "db".to_owned() })),
        time_left: Duration::from_secs(300),
        retry: RetryPolicy {
            attempts_max: 3,
            backoff_min: Duration::from_millis(200),
            backoff_max: Duration::from_secs(5),
        },
        maybe_sent_since: None,
        mesh_time: None,
        retried_by_person: false,
        evidence: BTreeMap::new(),
    }
}

fn maybe_sent_before() -> Job {
    Job { maybe_sent_since: Some(Timestamp::from_millis(1)), ..job() }
}

/// After these calls, `since` after the last one.
fn after(results: &[Option<CallResult>], since: Duration) -> IntentProgress {
    let mut progress = IntentProgress { since_call: since, elapsed: since, ..IntentProgress::default() };
    for result in results {
        progress.record_call_started("{}");
        if let Some(result) = result {
            progress.record_call_ended(result.clone());
        }
    }
    progress
}

fn late(progress: IntentProgress) -> IntentProgress {
    IntentProgress { elapsed: Duration::from_secs(301), ..progress }
}

fn accepted() -> Option<CallResult> {
    Some(CallResult::Accepted { reference: "r".to_owned() })
}

fn unknown() -> Option<CallResult> {
    Some(CallResult::Unknown { reason: "timeout".to_owned() })
}

fn not_applied() -> Option<CallResult> {
    Some(CallResult::NotApplied { reason: "throttled".to_owned() })
}

fn rejected() -> Option<CallResult> {
    Some(CallResult::Rejected { reason: "no".to_owned() })
}

fn text(text: &str) -> String {
    text.to_owned()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Call,
    Wait,
    Done,
    Retry,
    Refused,
    Unknown,
}

fn kind(next: &NextAction) -> Expected {
    match next {
        NextAction::Call { .. } => Expected::Call,
        NextAction::Wait(_) => Expected::Wait,
        NextAction::Finish(outcome) => match outcome.result {
            OutcomeResult::Done => Expected::Done,
            OutcomeResult::Refused { retry: true } => Expected::Retry,
            OutcomeResult::Refused { retry: false } => Expected::Refused,
            OutcomeResult::Unknown => Expected::Unknown,
        },
    }
}

#[test]
fn every_rule_yields_the_expected_action() {
    let soon = Duration::from_secs(1);
    let settled = SETTLE_TIME;
    let ready = || ResourceObservation::Ready { before: text("{}") };
    let pending = || ResourceObservation::Pending { note: text("modifying") };
    let satisfied = || ResourceObservation::Satisfied { read_back: text("{}") };
    let blocked = || ResourceObservation::blocked(text("no instance"));
    let unreadable = || ResourceObservation::Unreadable { reason: text("timeout") };
    let superseded = || ResourceObservation::Superseded { current: text("8.1") };
    let ambiguous = || ResourceObservation::Ambiguous { reason: text("no read-back") };
    let fresh = IntentProgress::default;
    let rules: Vec<(&str, Job, IntentProgress, ResourceObservation, bool, Expected)> = vec![
        ("a fresh job calls when ready", job(), fresh(), ready(), true, Expected::Call),
        ("without permission nothing is called", job(), fresh(), ready(), false, Expected::Wait),
        ("a satisfied step is done", job(), fresh(), satisfied(), false, Expected::Done),
        ("a failed precondition refuses", job(), fresh(), blocked(), true, Expected::Refused),
        ("another's change is waited for", job(), fresh(), pending(), true, Expected::Wait),
        ("a silent provider is asked again", job(), fresh(), unreadable(), true, Expected::Wait),
        ("a newer mutation refuses", job(), fresh(), superseded(), true, Expected::Refused),
        ("an ambiguous read is unknown", job(), fresh(), ambiguous(), true, Expected::Unknown),
        ("time over before a call: try again", job(), late(fresh()), ready(), true, Expected::Retry),
        ("time over, never readable: try again", job(), late(fresh()), unreadable(), true, Expected::Retry),
        ("time over while another changes it", job(), late(fresh()), pending(), true, Expected::Refused),
        ("an unknown call is looked up, not repeated", job(), after(&[unknown()], soon), ready(), true, Expected::Wait),
        ("settled and not applied: repeat", job(), after(&[unknown()], settled), ready(), true, Expected::Call),
        ("a call lost in a crash is looked up", job(), after(&[None], soon), ready(), true, Expected::Wait),
        ("a lost call, settled: repeat", job(), after(&[None], settled), ready(), true, Expected::Call),
        (
            "an unknown call and no time: unknown",
            job(),
            late(after(&[unknown()], settled)),
            ready(),
            true,
            Expected::Unknown,
        ),
        (
            "an accepted call and no time: unknown",
            job(),
            late(after(&[accepted()], soon)),
            pending(),
            true,
            Expected::Unknown,
        ),
        ("a lost call may explain a failed precondition", job(), after(&[None], soon), blocked(), true, Expected::Wait),
        ("... until the time is over", job(), late(after(&[None], soon)), blocked(), true, Expected::Unknown),
        ("throttled: after a pause again", job(), after(&[not_applied()], soon), ready(), true, Expected::Call),
        ("throttled: not at once", job(), after(&[not_applied()], Duration::ZERO), ready(), true, Expected::Wait),
        (
            "throttled to the end: certainly nothing changed",
            job(),
            after(&[not_applied(), not_applied(), not_applied()], soon),
            ready(),
            true,
            Expected::Retry,
        ),
        (
            "an unknown call is not forgotten by a throttled one",
            job(),
            after(&[unknown(), not_applied(), not_applied()], soon),
            ready(),
            true,
            Expected::Unknown,
        ),
        ("a refusal is final", job(), after(&[rejected()], soon), ready(), true, Expected::Refused),
        (
            "a refusal after an unknown call is read back again",
            job(),
            after(&[unknown(), rejected()], soon),
            ready(),
            true,
            Expected::Wait,
        ),
        (
            "a refusal after an unknown call proves nothing",
            job(),
            after(&[unknown(), rejected()], settled),
            ready(),
            true,
            Expected::Unknown,
        ),
        ("an earlier intent may have called: look first", maybe_sent_before(), fresh(), ready(), true, Expected::Wait),
        (
            "an earlier intent's call did not appear: call",
            maybe_sent_before(),
            after(&[], settled),
            ready(),
            true,
            Expected::Call,
        ),
        (
            "an earlier intent's call, no time: unknown",
            maybe_sent_before(),
            late(fresh()),
            ready(),
            true,
            Expected::Unknown,
        ),
    ];
    for (rule, job, progress, observation, permitted, expected) in rules {
        let actual = next(&job, &progress, &observation, permitted);
        assert_eq!(kind(&actual), expected, "{rule}: {actual:?}");
    }
}

#[test]
fn a_job_abandoned_before_any_call_changed_nothing() {
    let refused = abandon(&job(), &IntentProgress::default(), "stale generation");
    assert_eq!(refused.result, OutcomeResult::Refused { retry: false });
    assert_eq!(abandon(&job(), &after(&[None], SETTLE_TIME), "stale generation").result, OutcomeResult::Unknown);
    let throttled = abandon(&job(), &after(&[not_applied()], SETTLE_TIME), "stale generation");
    assert_eq!(throttled.result, OutcomeResult::Refused { retry: false });
}

#[test]
fn the_state_before_the_first_call_that_may_have_been_applied_is_what_the_outcome_reports() {
    let mut progress = IntentProgress::default();
    progress.record_call_started("first");
    progress.record_call_ended(CallResult::NotApplied { reason: text("someone changed it meanwhile") });
    progress.record_call_started("second");
    assert_eq!(progress.before.as_deref(), Some("second"));
    progress.record_call_ended(CallResult::Unknown { reason: text("timeout") });
    progress.record_call_started("third");
    assert_eq!(progress.before.as_deref(), Some("second"));
}

#[test]
fn the_poll_interval_grows_with_elapsed_time_and_observation_latency() {
    let pause = |elapsed_ms: u64, observation_ms: u64| {
        let (elapsed, observation_time) = (Duration::from_millis(elapsed_ms), Duration::from_millis(observation_ms));
        let progress = IntentProgress { elapsed, observation_time, ..IntentProgress::default() };
        match next(&job(), &progress, &ResourceObservation::Pending { note: String::new() }, true) {
            NextAction::Wait(pause) => u64::try_from(pause.as_millis()).expect("it is short"),
            other => panic!("it has to wait, not {other:?}"),
        }
    };
    assert_eq!(pause(0, 0), 10);
    assert_eq!(pause(3_000, 4), 30, "seen at most a hundredth late");
    assert_eq!(pause(3_000, 150), 300, "a look takes a third of the time at most");
    assert_eq!(pause(3_000, 60_000), 1_000, "one slow look does not make the agent blind");
    assert_eq!(pause(299_000, 150), 2_990);
    let long = Job { time_left: Duration::from_secs(3600), ..job() };
    let late = IntentProgress { elapsed: Duration::from_secs(3000), ..IntentProgress::default() };
    let waits = next(&long, &late, &ResourceObservation::Pending { note: String::new() }, true);
    assert_eq!(waits, NextAction::Wait(POLL_MAX));
}

#[test]
fn a_program_with_an_unknown_outcome_waits_for_an_operator() {
    let program = crate::plan::Program {
        name: "copy".to_owned(),
        run: vec!["aws".to_owned()],
        check: Vec::new(),
        expect: None,
        repeatable: false,
        saves_output: false,
        is_undo: false,
        inputs: BTreeMap::new(),
        on_failure: crate::manifest::steps::OnFailure::Block,
        repeat: None,
    };
    let job = Job { action: Action::RunProgram { program }, ..maybe_sent_before() };
    let ambiguous = ResourceObservation::Ambiguous { reason: text("nobody can tell") };
    assert_eq!(
        kind(&next(&job, &IntentProgress::default(), &ambiguous, true)),
        Expected::Refused,
        "this attempt has run nothing"
    );
    assert_eq!(
        kind(&next(&job, &after(&[None], SETTLE_TIME), &ambiguous, true)),
        Expected::Unknown,
        "this one may have"
    );
    let failed = || Some(CallResult::Rejected { reason: text("aws ended with exit code 254") });
    let ready = ResourceObservation::Ready { before: text("{}") };
    let failed_here = next(&job, &after(&[failed()], SETTLE_TIME), &ready, true);
    assert_eq!(
        kind(&failed_here),
        Expected::Refused,
        "this agent saw it fail: a lost one before it changes nothing of that"
    );
    let not_applied = after(&[not_applied(), not_applied(), not_applied()], SETTLE_TIME);
    assert_eq!(kind(&next(&job, &not_applied, &ready, true)), Expected::Refused, "nor if it was repeated");
    let NextAction::Finish(failed) =
        next(&Job { maybe_sent_since: None, ..job }, &after(&[failed()], SETTLE_TIME), &ready, true)
    else {
        panic!("it is not repeated")
    };
    assert_eq!(failed.detail, "aws ended with exit code 254");
}

#[test]
fn a_promotion_that_waited_too_long_is_rechecked_by_the_guard() {
    let job = Job {
        action: Action::Resource(ResourceStep::Rds(RdsStep::Promote {
            instance: "db".to_owned(),
            backup_retention_days: 7,
        })),
        ..job()
    };
    let ready = ResourceObservation::Ready { before: "{}".to_owned() };
    assert!(matches!(next(&job, &after(&[], GUARD_VALID_FOR), &ready, true), NextAction::Call { .. }));
    let paused = after(&[], GUARD_VALID_FOR + Duration::from_secs(1));
    let NextAction::Finish(outcome) = next(&job, &paused, &ready, true) else { panic!("it calls") };
    assert_eq!(outcome.result, OutcomeResult::Refused { retry: true });
}
