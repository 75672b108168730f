//! Invariant FenceOnReturn: approval promotes the target, it does not fence the old region.

use std::collections::BTreeMap;

use crate::controller::engine;
use crate::fixtures::{EAST, HASH, WEST, at, cluster, region, service, start, view};
use crate::kinds::ResourceSpec;
use crate::kinds::postgres::{PostgresInstance, PostgresStep, Postgresql};
use crate::kinds::rds::{RdsStep, SecurityGroupPurpose};
use crate::manifest::Resource;
use crate::model::ids::{Generation, RunId};
use crate::plan::job::Job;
use crate::plan::{Action, PredictedLoss, ResourceStep};
use crate::state::run::{ExecutionState, INTENTS_MAX, Outcome, OutcomeResult, RequiredAction, Run, RunState};
use crate::state::{AuthorityState, ClusterState, Command, LostWrites, OpenCall, RefusalCode, Service};
use crate::{alerts, auth};

use super::{all_done, approval, approve, assert_accepted, assert_refused, enroll, outcome, run_id, run_until_idle};

fn shop(cluster: &ClusterState) -> &Service {
    &cluster.services[&service("shop")]
}

fn fence_run_id() -> RunId {
    RunId::new("shop-g1-fence").expect("a valid name")
}

fn fence_run(cluster: &ClusterState) -> &Run {
    &cluster.runs[&fence_run_id()]
}

fn unfenced(cluster: &ClusterState) -> Vec<&str> {
    shop(cluster).unfenced_regions().map(|(region, _)| region.as_str()).collect()
}

/// Moved to the west by two people's approval while the east was dead. Returns the second.
pub(super) fn fail_over_unfenced(cluster: &mut ClusterState) -> u64 {
    enroll(cluster);
    let start_command = start(cluster, WEST);
    assert_accepted(cluster, at(1), &start_command);
    let now = run_until_idle(cluster, 2, &[EAST], &mut all_done);
    assert_accepted(cluster, at(now + 1), &approve("k1"));
    assert_accepted(cluster, at(now + 1), &approve("k2"));
    let now = run_until_idle(cluster, now + 2, &[EAST], &mut all_done);
    assert_eq!(cluster.runs[&run_id()].state, RunState::Done);
    assert_eq!(unfenced(cluster), [EAST]);
    now
}

/// What is executed from `second` on, each with its generation.
fn executed_actions(cluster: &mut ClusterState, second: u64) -> (u64, Vec<(&'static str, u64)>) {
    let mut actions = Vec::new();
    let now = run_until_idle(cluster, second, &[], &mut |_, _, job| {
        actions.push((job.action.name(), job.token.generation.0));
        Some(outcome(OutcomeResult::Done))
    });
    (now, actions)
}

#[test]
fn a_region_that_comes_back_is_fenced_automatically() {
    let mut cluster = cluster();
    let now = fail_over_unfenced(&mut cluster);
    let (_, actions) = executed_actions(&mut cluster, now + 86_400);
    assert_eq!(actions, [("rds-fence", 1), ("rds-reboot", 1), ("rds-snapshot", 1)]);
    assert_eq!(fence_run(&cluster).state, RunState::Done);
    assert_eq!(unfenced(&cluster), [""; 0]);
    assert_eq!(shop(&cluster).authority[&region(EAST)].state, AuthorityState::Fenced { run: fence_run_id() });
    assert!(shop(&cluster).fence_runs.is_empty());
}

#[test]
fn neither_a_freeze_nor_disabling_nor_a_later_run_keeps_it_from_being_fenced() {
    let mut cluster = cluster();
    let now = fail_over_unfenced(&mut cluster);
    let by = || "ann".to_owned();
    let setup = crate::planner::plan_traffic_setup(shop(&cluster)).expect("a plan");
    let start_command = Command::StartRun {
        plan: Box::new(setup),
        plan_hash: HASH,
        by: by(),
        cause: crate::state::run::RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    assert_accepted(&mut cluster, at(now + 1), &start_command);
    let now = run_until_idle(&mut cluster, now + 2, &[EAST], &mut all_done);
    assert_accepted(
        &mut cluster,
        at(now + 1),
        &Command::SetEnabled { service: service("shop"), enabled: false, writer: None, by: by() },
    );
    let freeze = Command::Freeze { service: None, until: at(now + 90_000), by: by(), reason: "audit".to_owned() };
    assert_accepted(&mut cluster, at(now + 1), &freeze);
    let (_, actions) = executed_actions(&mut cluster, now + 2);
    assert_eq!(actions[0], ("rds-fence", 2), "at the newest generation, or agents would refuse it as outdated");
    assert_eq!(unfenced(&cluster), [""; 0]);
}

#[test]
fn a_fence_run_cannot_be_stopped_and_nothing_else_begins_there() {
    let mut cluster = cluster();
    let now = fail_over_unfenced(&mut cluster);
    let by = || "ann".to_owned();
    for command in [
        Command::Pause { run: fence_run_id(), by: by() },
        Command::Abort { run: fence_run_id(), by: by(), reason: "a whim".to_owned() },
    ] {
        assert_eq!(assert_refused(&mut cluster, at(now + 1), &command), RefusalCode::Precondition);
    }
    let failback = start(&cluster, EAST);
    assert_eq!(assert_refused(&mut cluster, at(now + 1), &failback), RefusalCode::Precondition);
    let (now, _) = executed_actions(&mut cluster, now + 2);
    assert_accepted(&mut cluster, at(now + 1), &failback);
}

#[test]
fn a_fence_that_is_refused_for_a_week_is_tried_for_a_week_and_fills_no_log() {
    let mut cluster = cluster();
    let mut now = fail_over_unfenced(&mut cluster);
    let (week, mut commands) = (now + 7 * 86_400, 0);
    while now < week {
        let view = view(&cluster, at(now), &[]);
        for command in engine::next(&cluster, &view) {
            commands += 1;
            assert_accepted(&mut cluster, at(now), &command);
        }
        let open: Vec<_> = fence_run(&cluster)
            .open_intents()
            .map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq))
            .collect();
        for (step, direction, seq) in open {
            let outcome = outcome(OutcomeResult::Refused { retry: false });
            commands += 1;
            assert_accepted(
                &mut cluster,
                at(now),
                &Command::FinishIntent { run: fence_run_id(), step, direction, seq, outcome },
            );
        }
        let next = engine::next_wakeup(&cluster, &crate::fixtures::view(&cluster, at(now), &[]));
        now = next.map_or(week, |next| next.as_millis().div_ceil(1000)).max(now + 1);
    }
    assert_eq!(fence_run(&cluster).state, RunState::Running);
    assert!(commands > 1_000, "{commands} commands: it was given up");
    assert!(commands < 60_000, "{commands} commands in a week");
    assert!(fence_run(&cluster).steps.values().all(|step| step.forward.intents.len() < INTENTS_MAX));
    let (_, actions) = executed_actions(&mut cluster, week + 60);
    assert_eq!(actions.len(), 3, "{actions:?}");
}

#[test]
fn an_old_call_that_would_unfence_the_region_is_waited_for_after_the_fence_not_before_it() {
    let mut cluster = cluster();
    let now = fail_over_unfenced(&mut cluster);
    let until = at(now + 300);
    let resource = "rds/us-east-1/shop-prod-postgres".to_owned();
    let call = OpenCall { resource, generation: Generation(0), until };
    cluster.services.get_mut(&service("shop")).expect("it is there").open_calls.push(call);
    let mut fences = Vec::new();
    run_until_idle(&mut cluster, now + 1, &[], &mut |cluster, view, job| {
        if job.action.name() == "rds-fence" {
            fences.push(view.now);
            assert_eq!(unfenced(cluster), [EAST]);
        }
        Some(outcome(OutcomeResult::Done))
    });
    assert!(fences[0] < at(now + 5), "closed at once");
    assert!(fences[1] >= until, "looked at again when the older call is past");
    assert_eq!(fences.len(), 2);
    assert_eq!(unfenced(&cluster), [""; 0]);
}

/// The west got the authority by approval, the east came back and was fenced, and then the run is aborted.
#[test]
fn an_abort_rolls_back_the_deferred_fence() {
    let mut cluster = cluster();
    enroll(&mut cluster);
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let now = run_until_idle(&mut cluster, 2, &[EAST], &mut all_done);
    assert_accepted(&mut cluster, at(now + 1), &approve("k1"));
    assert_accepted(&mut cluster, at(now + 1), &approve("k2"));
    // The promotion is refused permanently, and nothing was sent for it.
    let mut not_promoted = |_: &ClusterState, _: &engine::LeaderView, job: &Job| {
        let refuse = matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. })));
        Some(outcome(if refuse { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    };
    let now = run_until_idle(&mut cluster, now + 2, &[], &mut not_promoted);
    assert_eq!(fence_run(&cluster).state, RunState::Done, "the region was there: it is closed");
    assert_accepted(
        &mut cluster,
        at(now + 1),
        &Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "x".to_owned() },
    );
    let (_, actions) = executed_actions(&mut cluster, now + 2);
    assert_eq!(actions, [("rds-check-replica", 2), ("rds-unfence", 2)], "the region that may write can be written");
    assert_eq!(crate::apply::writers(&shop(&cluster).authority), [&region(EAST)]);
}

#[test]
fn two_people_state_that_a_database_is_gone_permanently() {
    let mut cluster = cluster();
    let now = fail_over_unfenced(&mut cluster);
    let steps: Vec<_> = fence_run(&cluster).plan.steps.iter().map(|step| step.id.clone()).collect();
    for step in &steps {
        for key in ["k1", "k2"] {
            let subject = auth::skip_subject(&fence_run_id(), step, &HASH);
            let approval = approval(key, &subject, 999_999);
            assert_accepted(
                &mut cluster,
                at(now + 1),
                &Command::Approve { run: fence_run_id(), approval, by: "x".to_owned() },
            );
        }
    }
    assert_eq!(fence_run(&cluster).state, RunState::Done);
    assert_eq!(unfenced(&cluster), [""; 0]);
    let authority = &shop(&cluster).authority[&region(EAST)].state;
    assert!(matches!(authority, AuthorityState::AssumedFenced { .. }), "nothing proved it: {authority:?}");
}

#[test]
fn an_abort_does_not_turn_the_loss_approval_of_an_earlier_run_into_proof() {
    let mut cluster = cluster();
    skip_deferred_fence(&mut cluster);
    let before = shop(&cluster).authority[&region(EAST)].clone();
    let failback = start(&cluster, EAST);
    assert_accepted(&mut cluster, at(900_000), &failback);
    let run = shop(&cluster).current_run.clone().expect("a run");
    assert_accepted(&mut cluster, at(900_001), &Command::Abort { run, by: "ann".to_owned(), reason: "x".to_owned() });
    run_until_idle(&mut cluster, 900_002, &[], &mut all_done);
    assert_eq!(shop(&cluster).authority[&region(EAST)], before);
}

fn skip_deferred_fence(cluster: &mut ClusterState) {
    let now = fail_over_unfenced(cluster);
    let steps: Vec<_> = fence_run(cluster).plan.steps.iter().map(|step| step.id.clone()).collect();
    for (step, key) in steps.iter().flat_map(|step| [(step, "k1"), (step, "k2")]) {
        let approval = approval(key, &auth::skip_subject(&fence_run_id(), step, &HASH), 999_999);
        assert_accepted(cluster, at(now + 1), &Command::Approve { run: fence_run_id(), approval, by: "x".to_owned() });
    }
}

#[test]
fn lost_writes_are_on_record_until_a_person_resolves_them() {
    let mut cluster = cluster();
    let now = fail_over_unfenced(&mut cluster);
    let mut respond = |_: &ClusterState, _: &engine::LeaderView, _: &Job| Some(outcome(OutcomeResult::Done));
    let now = run_until_idle(&mut cluster, now + 100, &[], &mut respond);
    let [lost] = shop(&cluster).lost_writes.as_slice() else { panic!("one entry") };
    let LostWrites { run, region, copies, resolution, .. } = lost;
    assert_eq!((run, region.as_str(), resolution), (&run_id(), EAST, &None));
    assert_eq!(copies, &["snapshot shop-prod-postgres-retained-g1 in us-east-1"]);
    let done =
        Command::ResolveLostWrites { run: run_id(), note: "two orders entered again".to_owned(), by: "ann".to_owned() };
    assert_accepted(&mut cluster, at(now + 1), &done);
    assert_eq!(assert_refused(&mut cluster, at(now + 2), &done), RefusalCode::Precondition);
    let other = Command::ResolveLostWrites { run: fence_run_id(), note: String::new(), by: "ann".to_owned() };
    assert_eq!(assert_refused(&mut cluster, at(now + 2), &other), RefusalCode::NotFound);
}

/// What the providers read back of PostgreSQL servers: `providers/postgres/{fence,promote}.rs`.
fn with_postgres(fence: &str) -> ClusterState {
    let mut cluster = cluster();
    let server = |host: &str| PostgresInstance {
        host: host.to_owned(),
        port: 5432,
        database: "orders".to_owned(),
        user: "mesh".to_owned(),
        password_file: None,
        ca_file: None,
        data_directory: None,
        fence: None,
        patroni: None,
    };
    let instances = BTreeMap::from([(region(EAST), server("pg.east")), (region(WEST), server("pg.west"))]);
    let service = cluster.services.get_mut(&service("shop")).expect("it is there");
    service.manifest.resources = vec![Resource {
        name: "ledger".to_owned(),
        kind: ResourceSpec::Postgresql(Postgresql { instances, ..Default::default() }),
    }];
    enroll(&mut cluster);
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let mut respond = |_: &ClusterState, _: &engine::LeaderView, job: &Job| {
        let read_back = match job.action {
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote { .. })) => {
                "{\"timeline\":2,\"from_timeline\":1,\"switchpoint\":\"1/3000060\"}"
            }
            Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence { .. })) => fence,
            _ => "{}",
        };
        Some(Outcome { read_back: read_back.to_owned(), ..outcome(OutcomeResult::Done) })
    };
    let now = run_until_idle(&mut cluster, 2, &[EAST], &mut respond);
    assert_accepted(&mut cluster, at(now + 1), &approve("k1"));
    assert_accepted(&mut cluster, at(now + 1), &approve("k2"));
    let now = run_until_idle(&mut cluster, now + 2, &[EAST], &mut respond);
    run_until_idle(&mut cluster, now + 1, &[], &mut respond);
    assert_eq!(unfenced(&cluster), [""; 0]);
    cluster
}

#[test]
fn what_a_postgresql_server_wrote_beyond_its_successor_is_counted_in_bytes() {
    let lost = |fence: &str| shop(&with_postgres(fence)).lost_writes.iter().map(|lost| lost.bytes).collect::<Vec<_>>();
    let end = (1u64 << 32) + 0x0300_0060;
    assert_eq!(lost(&format!("{{\"timeline\":1,\"last_lsn\":{}}}", end + 4096)), [Some(4096)]);
    assert_eq!(lost(&format!("{{\"timeline\":1,\"last_lsn\":{end}}}")), [], "nothing is left behind");
    assert_eq!(lost(&format!("{{\"timeline\":3,\"last_lsn\":{end}}}")), [None], "another history: not countable");
    assert_eq!(lost("{\"in_recovery\":true}"), [None], "it came back as a replica");
}

#[test]
fn a_snapshot_that_cannot_be_made_keeps_no_region_unfenced() {
    let mut cluster = cluster();
    let now = fail_over_unfenced(&mut cluster);
    run_until_idle(&mut cluster, now + 1, &[], &mut |_, _, job| {
        let refuse = matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::Snapshot { .. })));
        Some(Outcome {
            detail: "the role lacks rds:CreateDBSnapshot".to_owned(),
            ..outcome(if refuse { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done })
        })
    });
    assert_eq!(fence_run(&cluster).state, RunState::Done);
    assert_eq!(shop(&cluster).lost_writes[0].copies, ["no snapshot: the role lacks rds:CreateDBSnapshot"]);
}

#[test]
fn a_loss_approval_leaves_a_fenced_region_fenced() {
    let mut cluster = cluster();
    enroll(&mut cluster);
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let mut behind = |_: &ClusterState, _: &engine::LeaderView, job: &Job| {
        let refuse = matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. })));
        Some(outcome(if refuse { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    };
    let now = run_until_idle(&mut cluster, 2, &[], &mut behind);
    for key in ["k1", "k2"] {
        assert_accepted(&mut cluster, at(now + 1), &approve(key));
    }
    run_until_idle(&mut cluster, now + 2, &[], &mut all_done);
    assert_eq!(cluster.runs[&run_id()].state, RunState::Done);
    assert_eq!(shop(&cluster).authority[&region(EAST)].state, AuthorityState::Fenced { run: run_id() });
    assert!(shop(&cluster).fence_runs.is_empty(), "nothing is fenced twice");
}

#[test]
fn a_region_that_an_abort_cannot_unfence_raises_an_alert() {
    let mut cluster = cluster();
    enroll(&mut cluster);
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let now = run_until_idle(&mut cluster, 2, &[EAST], &mut all_done);
    assert_accepted(&mut cluster, at(now + 1), &approve("k1"));
    assert_accepted(&mut cluster, at(now + 1), &approve("k2"));
    let mut refusing = |_: &ClusterState, _: &engine::LeaderView, job: &Job| {
        let refuse = match &job.action {
            Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. })) => true,
            Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups { purpose, .. })) => {
                *purpose == SecurityGroupPurpose::Unfence
            }
            _ => false,
        };
        Some(outcome(if refuse { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    };
    let now = run_until_idle(&mut cluster, now + 2, &[], &mut refusing);
    assert_accepted(
        &mut cluster,
        at(now + 1),
        &Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "x".to_owned() },
    );
    let now = run_until_idle(&mut cluster, now + 2, &[], &mut refusing);
    assert_eq!(fence_run(&cluster).state, RunState::Done, "a finished run does not change");
    let undo = RunId::new("shop-g1-undo").expect("a valid name");
    assert!(matches!(cluster.runs[&undo].state, RunState::Blocked { .. }), "{:?}", cluster.runs[&undo].state);
    let conditions = alerts::conditions(&cluster, at(now + 1));
    let subjects: Vec<&str> = conditions.iter().map(|condition| condition.subject.as_str()).collect();
    assert!(subjects.iter().any(|subject| subject.starts_with("shop-g1-undo/")), "{subjects:?}");
    assert_eq!(alerts::run_conditions(&cluster, &undo, at(now + 1)).len(), 1);
    assert_eq!(alerts::run_conditions(&cluster, &run_id(), at(now + 1)), []);
}

#[test]
fn a_loss_approval_that_expires_before_the_grant_is_requested_again() {
    let mut cluster = cluster();
    enroll(&mut cluster);
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let now = run_until_idle(&mut cluster, 2, &[EAST], &mut all_done);
    for key in ["k1", "k2"] {
        let subject = auth::loss_subject(&run_id(), &HASH, &PredictedLoss::Unknown);
        let approval = approval(key, &subject, now + 2);
        assert_accepted(&mut cluster, at(now + 1), &Command::Approve { run: run_id(), approval, by: "x".to_owned() });
    }
    assert_eq!(cluster.runs[&run_id()].state, RunState::Running);
    // No leader proposed the grant in time.
    let now = run_until_idle(&mut cluster, now + 3, &[EAST], &mut all_done);
    assert!(matches!(
        cluster.runs[&run_id()].state,
        RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. }
    ));
    assert_accepted(&mut cluster, at(now + 1), &approve("k1"));
    assert_accepted(&mut cluster, at(now + 1), &approve("k2"));
    run_until_idle(&mut cluster, now + 2, &[EAST], &mut all_done);
    assert_eq!(cluster.runs[&run_id()].state, RunState::Done);
}

#[test]
fn a_region_that_is_back_before_the_loss_approval_is_fenced_and_nothing_is_lost() {
    let mut cluster = cluster();
    enroll(&mut cluster);
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let now = run_until_idle(&mut cluster, 2, &[EAST], &mut all_done);
    assert!(matches!(
        cluster.runs[&run_id()].state,
        RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. }
    ));
    assert_accepted(&mut cluster, at(now + 1), &approve("k1"));
    run_until_idle(&mut cluster, now + 2, &[], &mut all_done);
    assert_eq!(cluster.runs[&run_id()].state, RunState::Done);
    assert_eq!(shop(&cluster).authority[&region(EAST)].state, AuthorityState::Fenced { run: run_id() });
}

#[test]
fn a_returned_region_does_not_retry_a_step_that_a_person_has_to_see() {
    let mut cluster = cluster();
    enroll(&mut cluster);
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let now = run_until_idle(&mut cluster, 2, &[EAST], &mut all_done);
    let retries = |cluster: &ClusterState| {
        let due = engine::next(cluster, &view(cluster, at(now + 1), &[]));
        due.iter().any(|command| matches!(command, Command::Retry { .. }))
    };
    assert!(retries(&cluster));
    let steps = &mut cluster.runs.get_mut(&run_id()).expect("it is held").steps;
    let last = steps.values_mut().last().expect("a step");
    last.forward.state = ExecutionState::Failed { reason: "access denied".to_owned() };
    assert!(!retries(&cluster));
}
