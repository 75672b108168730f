//! Invariant FenceOnReturn: consent promotes the target, it does not close the old region.

use std::collections::BTreeMap;

use crate::controller::engine;
use crate::fixtures::{EAST, HASH, WEST, at, fleet, region, service, start, view};
use crate::kinds::ResourceSpec;
use crate::kinds::postgres::{PostgresInstance, PostgresStep, Postgresql};
use crate::kinds::rds::{RdsStep, SecurityGroupPurpose};
use crate::manifest::Resource;
use crate::model::ids::{Generation, RunId};
use crate::plan::job::Job;
use crate::plan::{Action, PredictedLoss, ResourceStep};
use crate::state::run::{INTENTS_MAX, Need, Outcome, OutcomeResult, Run, RunState, WorkState};
use crate::state::{AuthorityState, Command, Fleet, LeftBehind, OpenCall, RefusalCode, Service};
use crate::{alerts, auth};

use super::{accepted, all_done, approval, approve, enroll, outcome, play, refused, run_id};

fn maip(fleet: &Fleet) -> &Service {
    &fleet.services[&service("maip")]
}

fn closing() -> RunId {
    RunId::new("maip-g1-fence").expect("a valid name")
}

fn closing_run(fleet: &Fleet) -> &Run {
    &fleet.runs[&closing()]
}

fn unclosed(fleet: &Fleet) -> Vec<&str> {
    maip(fleet).unclosed().map(|(region, _)| region.as_str()).collect()
}

/// Moved to the west by two people's consent while the east was dead. Returns the second.
pub(super) fn given_up(fleet: &mut Fleet) -> u64 {
    enroll(fleet);
    let begin = start(fleet, WEST);
    accepted(fleet, at(1), &begin);
    let now = play(fleet, 2, &[EAST], &mut all_done);
    accepted(fleet, at(now + 1), &approve("k1"));
    accepted(fleet, at(now + 1), &approve("k2"));
    let now = play(fleet, now + 2, &[EAST], &mut all_done);
    assert_eq!(fleet.runs[&run_id()].state, RunState::Done);
    assert_eq!(unclosed(fleet), [EAST]);
    now
}

/// What is carried out from `second` on, each with its generation.
fn carried_out(fleet: &mut Fleet, second: u64) -> (u64, Vec<(&'static str, u64)>) {
    let mut seen = Vec::new();
    let now = play(fleet, second, &[], &mut |_, _, job| {
        seen.push((job.action.name(), job.token.generation.0));
        Some(outcome(OutcomeResult::Done))
    });
    (now, seen)
}

#[test]
fn a_region_that_comes_back_is_fenced_without_being_asked() {
    let mut fleet = fleet();
    let now = given_up(&mut fleet);
    let (_, seen) = carried_out(&mut fleet, now + 86_400);
    assert_eq!(seen, [("rds-fence", 1), ("rds-reboot", 1), ("rds-snapshot", 1)]);
    assert_eq!(closing_run(&fleet).state, RunState::Done);
    assert_eq!(unclosed(&fleet), [""; 0]);
    assert_eq!(maip(&fleet).authority[&region(EAST)].state, AuthorityState::Closed { run: closing() });
    assert!(maip(&fleet).closing.is_empty());
}

#[test]
fn neither_a_freeze_nor_disarming_nor_a_later_run_keeps_it_from_being_closed() {
    let mut fleet = fleet();
    let now = given_up(&mut fleet);
    let by = || "ann".to_owned();
    let setup = crate::planner::plan_traffic_setup(maip(&fleet)).expect("a plan");
    let begin = Command::StartRun {
        plan: Box::new(setup),
        plan_hash: HASH,
        by: by(),
        cause: crate::state::run::Cause::Asked,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    accepted(&mut fleet, at(now + 1), &begin);
    let now = play(&mut fleet, now + 2, &[EAST], &mut all_done);
    accepted(
        &mut fleet,
        at(now + 1),
        &Command::SetArmed { service: service("maip"), armed: false, writer: None, by: by() },
    );
    let freeze = Command::Freeze { service: None, until: at(now + 90_000), by: by(), reason: "audit".to_owned() };
    accepted(&mut fleet, at(now + 1), &freeze);
    let (_, seen) = carried_out(&mut fleet, now + 2);
    assert_eq!(seen[0], ("rds-fence", 2), "at the newest generation, or agents would refuse it as outdated");
    assert_eq!(unclosed(&fleet), [""; 0]);
}

#[test]
fn what_closes_a_region_cannot_be_stopped_and_nothing_else_begins_there() {
    let mut fleet = fleet();
    let now = given_up(&mut fleet);
    let by = || "ann".to_owned();
    for command in [
        Command::Pause { run: closing(), by: by() },
        Command::Abort { run: closing(), by: by(), reason: "a whim".to_owned() },
    ] {
        assert_eq!(refused(&mut fleet, at(now + 1), &command), RefusalCode::Precondition);
    }
    let back = start(&fleet, EAST);
    assert_eq!(refused(&mut fleet, at(now + 1), &back), RefusalCode::Precondition);
    let (now, _) = carried_out(&mut fleet, now + 2);
    accepted(&mut fleet, at(now + 1), &back);
}

#[test]
fn a_fence_that_is_refused_for_a_week_is_tried_for_a_week_and_fills_no_log() {
    let mut fleet = fleet();
    let mut now = given_up(&mut fleet);
    let (week, mut commands) = (now + 7 * 86_400, 0);
    while now < week {
        let view = view(&fleet, at(now), &[]);
        for command in engine::next(&fleet, &view) {
            commands += 1;
            accepted(&mut fleet, at(now), &command);
        }
        let open: Vec<_> = closing_run(&fleet)
            .open_intents()
            .map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq))
            .collect();
        for (step, direction, seq) in open {
            let outcome = outcome(OutcomeResult::Refused { retry: false });
            commands += 1;
            accepted(&mut fleet, at(now), &Command::CloseIntent { run: closing(), step, direction, seq, outcome });
        }
        let next = engine::next_wakeup(&fleet, &crate::fixtures::view(&fleet, at(now), &[]));
        now = next.map_or(week, |next| next.as_millis().div_ceil(1000)).max(now + 1);
    }
    assert_eq!(closing_run(&fleet).state, RunState::Running);
    assert!(commands > 1_000, "{commands} commands: it was given up");
    assert!(commands < 60_000, "{commands} commands in a week");
    assert!(closing_run(&fleet).steps.values().all(|step| step.forward.intents.len() < INTENTS_MAX));
    let (_, seen) = carried_out(&mut fleet, week + 60);
    assert_eq!(seen.len(), 3, "{seen:?}");
}

#[test]
fn an_old_call_that_would_open_the_region_again_is_waited_for_after_the_fence_not_before_it() {
    let mut fleet = fleet();
    let now = given_up(&mut fleet);
    let until = at(now + 300);
    let resource = "rds/us-east-1/maip-prod-postgres".to_owned();
    let call = OpenCall { resource, generation: Generation(0), until };
    fleet.services.get_mut(&service("maip")).expect("it is there").open_calls.push(call);
    let mut fences = Vec::new();
    play(&mut fleet, now + 1, &[], &mut |fleet, view, job| {
        if job.action.name() == "rds-fence" {
            fences.push(view.now);
            assert_eq!(unclosed(fleet), [EAST]);
        }
        Some(outcome(OutcomeResult::Done))
    });
    assert!(fences[0] < at(now + 5), "closed at once");
    assert!(fences[1] >= until, "looked at again when the older call is past");
    assert_eq!(fences.len(), 2);
    assert_eq!(unclosed(&fleet), [""; 0]);
}

/// The west got the authority by consent, the east came back and was fenced, and then the run is aborted.
#[test]
fn an_abort_opens_again_what_was_closed_on_return() {
    let mut fleet = fleet();
    enroll(&mut fleet);
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    let now = play(&mut fleet, 2, &[EAST], &mut all_done);
    accepted(&mut fleet, at(now + 1), &approve("k1"));
    accepted(&mut fleet, at(now + 1), &approve("k2"));
    // The promotion is refused for good, and nothing was sent for it.
    let mut not_promoted = |_: &Fleet, _: &engine::View, job: &Job| {
        let refuse = matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. })));
        Some(outcome(if refuse { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    };
    let now = play(&mut fleet, now + 2, &[], &mut not_promoted);
    assert_eq!(closing_run(&fleet).state, RunState::Done, "the region was there: it is closed");
    accepted(&mut fleet, at(now + 1), &Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "x".to_owned() });
    let (_, seen) = carried_out(&mut fleet, now + 2);
    assert_eq!(seen, [("rds-check-replica", 2), ("rds-unfence", 2)], "the region that may write can be written");
    assert_eq!(crate::apply::writers(&maip(&fleet).authority), [&region(EAST)]);
}

#[test]
fn two_people_state_that_a_database_is_gone_for_good() {
    let mut fleet = fleet();
    let now = given_up(&mut fleet);
    let steps: Vec<_> = closing_run(&fleet).plan.steps.iter().map(|step| step.id.clone()).collect();
    for step in &steps {
        for key in ["k1", "k2"] {
            let subject = auth::skip_subject(&closing(), step, &HASH);
            let approval = approval(key, &subject, 999_999);
            accepted(&mut fleet, at(now + 1), &Command::Approve { run: closing(), approval, by: "x".to_owned() });
        }
    }
    assert_eq!(closing_run(&fleet).state, RunState::Done);
    assert_eq!(unclosed(&fleet), [""; 0]);
    let authority = &maip(&fleet).authority[&region(EAST)].state;
    assert!(matches!(authority, AuthorityState::ClosedByConsent { .. }), "nothing proved it: {authority:?}");
}

#[test]
fn an_abort_does_not_turn_consent_of_an_earlier_run_into_proof() {
    let mut fleet = fleet();
    two_people_gave_the_east_up(&mut fleet);
    let before = maip(&fleet).authority[&region(EAST)].clone();
    let back = start(&fleet, EAST);
    accepted(&mut fleet, at(900_000), &back);
    let run = maip(&fleet).current_run.clone().expect("a run");
    accepted(&mut fleet, at(900_001), &Command::Abort { run, by: "ann".to_owned(), reason: "x".to_owned() });
    play(&mut fleet, 900_002, &[], &mut all_done);
    assert_eq!(maip(&fleet).authority[&region(EAST)], before);
}

fn two_people_gave_the_east_up(fleet: &mut Fleet) {
    let now = given_up(fleet);
    let steps: Vec<_> = closing_run(fleet).plan.steps.iter().map(|step| step.id.clone()).collect();
    for (step, key) in steps.iter().flat_map(|step| [(step, "k1"), (step, "k2")]) {
        let approval = approval(key, &auth::skip_subject(&closing(), step, &HASH), 999_999);
        accepted(fleet, at(now + 1), &Command::Approve { run: closing(), approval, by: "x".to_owned() });
    }
}

#[test]
fn what_only_the_old_region_has_is_on_record_until_a_person_has_dealt_with_it() {
    let mut fleet = fleet();
    let now = given_up(&mut fleet);
    let mut answer = |_: &Fleet, _: &engine::View, _: &Job| Some(outcome(OutcomeResult::Done));
    let now = play(&mut fleet, now + 100, &[], &mut answer);
    let [left] = maip(&fleet).left_behind.as_slice() else { panic!("one entry") };
    let LeftBehind { run, region, copies, reconciled, .. } = left;
    assert_eq!((run, region.as_str(), reconciled), (&run_id(), EAST, &None));
    assert_eq!(copies, &["snapshot maip-prod-postgres-left-at-g1 in us-east-1"]);
    let done = Command::Reconcile { run: run_id(), note: "two orders entered again".to_owned(), by: "ann".to_owned() };
    accepted(&mut fleet, at(now + 1), &done);
    assert_eq!(refused(&mut fleet, at(now + 2), &done), RefusalCode::Precondition);
    let other = Command::Reconcile { run: closing(), note: String::new(), by: "ann".to_owned() };
    assert_eq!(refused(&mut fleet, at(now + 2), &other), RefusalCode::NotFound);
}

/// What the providers read back of PostgreSQL servers: `providers/postgres/{fence,promote}.rs`.
fn of_postgres(fence: &str) -> Fleet {
    let mut fleet = fleet();
    let server = |host: &str| PostgresInstance {
        host: host.to_owned(),
        port: 5432,
        database: "orders".to_owned(),
        user: "mesh".to_owned(),
        password_file: None,
        ca_file: None,
        data_directory: None,
    };
    let instances = BTreeMap::from([(region(EAST), server("pg.east")), (region(WEST), server("pg.west"))]);
    let service = fleet.services.get_mut(&service("maip")).expect("it is there");
    service.manifest.resources =
        vec![Resource { name: "ledger".to_owned(), kind: ResourceSpec::Postgresql(Postgresql { instances }) }];
    enroll(&mut fleet);
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    let mut answer = |_: &Fleet, _: &engine::View, job: &Job| {
        let read_back = match job.action {
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. })) => {
                "{\"timeline\":2,\"from_timeline\":1,\"left_at\":\"1/3000060\"}"
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. })) => fence,
            _ => "{}",
        };
        Some(Outcome { read_back: read_back.to_owned(), ..outcome(OutcomeResult::Done) })
    };
    let now = play(&mut fleet, 2, &[EAST], &mut answer);
    accepted(&mut fleet, at(now + 1), &approve("k1"));
    accepted(&mut fleet, at(now + 1), &approve("k2"));
    let now = play(&mut fleet, now + 2, &[EAST], &mut answer);
    play(&mut fleet, now + 1, &[], &mut answer);
    assert_eq!(unclosed(&fleet), [""; 0]);
    fleet
}

#[test]
fn what_a_postgresql_server_wrote_beyond_its_successor_is_counted_in_bytes() {
    let left = |fence: &str| maip(&of_postgres(fence)).left_behind.iter().map(|left| left.bytes).collect::<Vec<_>>();
    let end = (1u64 << 32) + 0x0300_0060;
    assert_eq!(left(&format!("{{\"timeline\":1,\"last_lsn\":{}}}", end + 4096)), [Some(4096)]);
    assert_eq!(left(&format!("{{\"timeline\":1,\"last_lsn\":{end}}}")), [], "nothing is left behind");
    assert_eq!(left(&format!("{{\"timeline\":3,\"last_lsn\":{end}}}")), [None], "another history: not countable");
    assert_eq!(left("{\"in_recovery\":true}"), [None], "it came back as a replica");
}

#[test]
fn a_snapshot_that_cannot_be_made_keeps_no_region_open() {
    let mut fleet = fleet();
    let now = given_up(&mut fleet);
    play(&mut fleet, now + 1, &[], &mut |_, _, job| {
        let refuse = matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::Snapshot { .. })));
        Some(Outcome {
            detail: "the role lacks rds:CreateDBSnapshot".to_owned(),
            ..outcome(if refuse { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done })
        })
    });
    assert_eq!(closing_run(&fleet).state, RunState::Done);
    assert_eq!(maip(&fleet).left_behind[0].copies, ["no snapshot: the role lacks rds:CreateDBSnapshot"]);
}

#[test]
fn who_accepts_the_loss_of_the_last_writes_leaves_a_fenced_region_closed() {
    let mut fleet = fleet();
    enroll(&mut fleet);
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    let mut behind = |_: &Fleet, _: &engine::View, job: &Job| {
        let refuse = matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. })));
        Some(outcome(if refuse { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    };
    let now = play(&mut fleet, 2, &[], &mut behind);
    for key in ["k1", "k2"] {
        accepted(&mut fleet, at(now + 1), &approve(key));
    }
    play(&mut fleet, now + 2, &[], &mut all_done);
    assert_eq!(fleet.runs[&run_id()].state, RunState::Done);
    assert_eq!(maip(&fleet).authority[&region(EAST)].state, AuthorityState::Closed { run: run_id() });
    assert!(maip(&fleet).closing.is_empty(), "nothing is fenced twice");
}

#[test]
fn a_region_that_an_abort_cannot_open_again_asks_for_a_person() {
    let mut fleet = fleet();
    enroll(&mut fleet);
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    let now = play(&mut fleet, 2, &[EAST], &mut all_done);
    accepted(&mut fleet, at(now + 1), &approve("k1"));
    accepted(&mut fleet, at(now + 1), &approve("k2"));
    let mut refusing = |_: &Fleet, _: &engine::View, job: &Job| {
        let refuse = match &job.action {
            Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. })) => true,
            Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups { purpose, .. })) => {
                *purpose == SecurityGroupPurpose::Unfence
            }
            _ => false,
        };
        Some(outcome(if refuse { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    };
    let now = play(&mut fleet, now + 2, &[], &mut refusing);
    accepted(&mut fleet, at(now + 1), &Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "x".to_owned() });
    let now = play(&mut fleet, now + 2, &[], &mut refusing);
    assert_eq!(closing_run(&fleet).state, RunState::Done, "a finished run does not change");
    let undo = RunId::new("maip-g1-undo").expect("a valid name");
    assert!(matches!(fleet.runs[&undo].state, RunState::Held { .. }), "{:?}", fleet.runs[&undo].state);
    let items = alerts::items(&fleet, at(now + 1));
    let asked: Vec<&str> = items.iter().map(|item| item.subject.as_str()).collect();
    assert!(asked.iter().any(|subject| subject.starts_with("maip-g1-undo/")), "{asked:?}");
    assert_eq!(alerts::of_run(&fleet, &undo, at(now + 1)).len(), 1);
    assert_eq!(alerts::of_run(&fleet, &run_id(), at(now + 1)), []);
}

#[test]
fn a_consent_that_ends_before_the_grant_is_asked_for_again() {
    let mut fleet = fleet();
    enroll(&mut fleet);
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    let now = play(&mut fleet, 2, &[EAST], &mut all_done);
    for key in ["k1", "k2"] {
        let subject = auth::loss_subject(&run_id(), &HASH, &PredictedLoss::Unknown);
        let approval = approval(key, &subject, now + 2);
        accepted(&mut fleet, at(now + 1), &Command::Approve { run: run_id(), approval, by: "x".to_owned() });
    }
    assert_eq!(fleet.runs[&run_id()].state, RunState::Running);
    // No leader proposed the grant in time.
    let now = play(&mut fleet, now + 3, &[EAST], &mut all_done);
    assert!(matches!(fleet.runs[&run_id()].state, RunState::Held { need: Need::Consent { .. }, .. }));
    accepted(&mut fleet, at(now + 1), &approve("k1"));
    accepted(&mut fleet, at(now + 1), &approve("k2"));
    play(&mut fleet, now + 2, &[EAST], &mut all_done);
    assert_eq!(fleet.runs[&run_id()].state, RunState::Done);
}

#[test]
fn a_region_that_is_back_before_two_people_gave_it_up_is_closed_and_nothing_is_lost() {
    let mut fleet = fleet();
    enroll(&mut fleet);
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    let now = play(&mut fleet, 2, &[EAST], &mut all_done);
    assert!(matches!(fleet.runs[&run_id()].state, RunState::Held { need: Need::Consent { .. }, .. }));
    accepted(&mut fleet, at(now + 1), &approve("k1"));
    play(&mut fleet, now + 2, &[], &mut all_done);
    assert_eq!(fleet.runs[&run_id()].state, RunState::Done);
    assert_eq!(maip(&fleet).authority[&region(EAST)].state, AuthorityState::Closed { run: run_id() });
}

#[test]
fn a_returned_region_does_not_retry_a_step_that_a_person_has_to_see() {
    let mut fleet = fleet();
    enroll(&mut fleet);
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    let now = play(&mut fleet, 2, &[EAST], &mut all_done);
    let retries = |fleet: &Fleet| {
        let due = engine::next(fleet, &view(fleet, at(now + 1), &[]));
        due.iter().any(|command| matches!(command, Command::Retry { .. }))
    };
    assert!(retries(&fleet));
    let steps = &mut fleet.runs.get_mut(&run_id()).expect("it is held").steps;
    let last = steps.values_mut().last().expect("a step");
    last.forward.state = WorkState::Failed { reason: "access denied".to_owned() };
    assert!(!retries(&fleet));
}
