//! Run control, keys and the end of runs under permanent failures.

use std::time::Duration;

use crate::auth;
use crate::controller::engine;
use crate::fixtures::{EAST, HASH, WEST, agent, at, cluster, region, service, shop as fleet_manifest, start, view};
use crate::kinds::dns::DnsStep;
use crate::kinds::rds::{RdsStep, SecurityGroupPurpose};
use crate::manifest::Manifest;
use crate::model::ids::{KeyId, RunId, StepId};
use crate::plan::{Action, Direction, ResourceStep};
use crate::state::run::{
    Approval, ExecutionState, INTENTS_MAX, Outcome, OutcomeResult, RequiredAction, Run, RunState, Stall, StallKind,
};
use crate::state::{ClusterState, Command, RefusalCode, Reply};

fn id() -> RunId {
    RunId::new("shop-g1").expect("a valid name")
}

fn run(cluster: &ClusterState) -> &Run {
    &cluster.runs[&id()]
}

fn assert_accepted(cluster: &mut ClusterState, second: u64, command: &Command) {
    let reply = cluster.apply(at(second), command).reply;
    assert!(!matches!(reply, Reply::Refused(_)), "{command:?} was refused: {reply:?}");
}

fn assert_refused(cluster: &mut ClusterState, second: u64, command: &Command) -> RefusalCode {
    match cluster.apply(at(second), command).reply {
        Reply::Refused(refusal) => refusal.code,
        other => panic!("{command:?} was accepted: {other:?}"),
    }
}

fn started() -> ClusterState {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, 1, &start_command);
    cluster
}

fn outcome(result: OutcomeResult) -> Outcome {
    Outcome {
        result,
        detail: "as told".to_owned(),
        read_back: "{}".to_owned(),
        before: "{}".to_owned(),
        calls: 1,
        provider_wait: Duration::ZERO,
    }
}

/// One round of the leader and of the agents that respond.
fn tick(
    cluster: &mut ClusterState,
    second: u64,
    absent_regions: &[&str],
    respond: &dyn Fn(&Action) -> Option<OutcomeResult>,
) {
    for command in engine::next(cluster, &view(cluster, at(second), absent_regions)) {
        cluster.apply(at(second), &command);
    }
    let open: Vec<_> = cluster
        .runs
        .values()
        .flat_map(|run| {
            run.open_intents().map(|(step, direction, intent)| {
                let action = step.action_in(direction);
                (run.id.clone(), step.id.clone(), direction, intent.seq, action.and_then(respond))
            })
        })
        .collect();
    for (run, step, direction, seq, result) in open {
        let Some(result) = result else { continue };
        let outcome = outcome(result);
        assert_accepted(cluster, second, &Command::FinishIntent { run, step, direction, seq, outcome });
    }
}

fn run_until(
    cluster: &mut ClusterState,
    from: u64,
    absent_regions: &[&str],
    respond: &dyn Fn(&Action) -> Option<OutcomeResult>,
    until: &dyn Fn(&Run) -> bool,
) -> u64 {
    for second in from..from + 4_000 {
        if until(run(cluster)) {
            return second;
        }
        tick(cluster, second, absent_regions, respond);
    }
    panic!("it never came to that: {:?}", run(cluster).state)
}

#[expect(clippy::unnecessary_wraps, reason = "one of several answers")]
fn done(_: &Action) -> Option<OutcomeResult> {
    Some(OutcomeResult::Done)
}

fn is_blocked(run: &Run) -> bool {
    matches!(run.state, RunState::Blocked { .. })
}

fn enroll(key: &str, owner: &str, byte: u8, approvals: Vec<Approval>) -> Command {
    let key = KeyId::new(key).expect("a valid name");
    Command::EnrollKey { key, owner: owner.to_owned(), public_key: vec![byte; 32], approvals, by: "admin".to_owned() }
}

fn approval(key: &str, subject: &str) -> Approval {
    Approval {
        key: KeyId::new(key).expect("a valid name"),
        subject: subject.to_owned(),
        expires_at: at(9_999),
        signature: vec![0; 64],
        at: at(0),
    }
}

fn approve_loss(key: &str) -> Command {
    let subject = auth::loss_subject(&id(), &HASH, &crate::plan::PredictedLoss::Unknown);
    Command::Approve { run: id(), approval: approval(key, &subject), by: "x".to_owned() }
}

fn abort() -> Command {
    Command::Abort { run: id(), by: "ann".to_owned(), reason: "enough".to_owned() }
}

#[test]
fn two_keys_of_one_person_do_not_lock_everybody_else_out() {
    let mut cluster = cluster();
    assert_accepted(&mut cluster, 1, &enroll("k1", "ann", 1, Vec::new()));
    assert_accepted(&mut cluster, 1, &enroll("k2", "ann", 2, Vec::new()));
    assert_accepted(&mut cluster, 1, &enroll("k3", "bob", 3, Vec::new()));
    assert_eq!(assert_refused(&mut cluster, 1, &enroll("k4", "eve", 4, Vec::new())), RefusalCode::NeedsApproval);
}

#[test]
fn a_loss_approval_given_with_a_key_that_was_revoked_since_does_not_count() {
    let mut cluster = started();
    assert_accepted(&mut cluster, 1, &enroll("k1", "ann", 1, Vec::new()));
    assert_accepted(&mut cluster, 1, &enroll("k2", "bob", 2, Vec::new()));
    // Both approved the loss before the fence had failed; then one key is revoked.
    assert_accepted(&mut cluster, 2, &approve_loss("k1"));
    assert_accepted(&mut cluster, 2, &approve_loss("k2"));
    let key = KeyId::new("k2").expect("a valid name");
    let subject = auth::revoke_subject(&key);
    let approvals = vec![approval("k1", &subject), approval("k2", &subject)];
    assert_accepted(&mut cluster, 3, &Command::RevokeKey { key, approvals, by: "admin".to_owned() });
    run_until(&mut cluster, 4, &[EAST], &done, &is_blocked);
    assert!(matches!(&run(&cluster).state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. }));
}

#[test]
fn a_run_does_not_end_while_a_skipped_step_is_still_in_flight() {
    let mut cluster = started();
    assert_accepted(&mut cluster, 1, &enroll("k1", "ann", 1, Vec::new()));
    assert_accepted(&mut cluster, 1, &enroll("k2", "bob", 2, Vec::new()));
    let fencing = |action: &Action| match action {
        Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups { .. })) => None,
        _ => Some(OutcomeResult::Done),
    };
    run_until(&mut cluster, 2, &[], &fencing, &|run| {
        run.open_intents().any(|(step, _, _)| {
            matches!(step.action, Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups { .. })))
        })
    });
    // As when another database's fence has failed while this one is being executed.
    let run = cluster.runs.get_mut(&id()).expect("the run");
    run.state = RunState::Blocked {
        reason: "another fence".to_owned(),
        need: RequiredAction::LossApproval { region: region(EAST) },
    };
    assert_accepted(&mut cluster, 20, &approve_loss("k1"));
    assert_accepted(&mut cluster, 20, &approve_loss("k2"));
    for second in 21..60 {
        tick(&mut cluster, second, &[], &fencing);
    }
    let run = self::run(&cluster);
    assert_eq!(run.open_intents().count(), 1);
    assert!(!run.state.is_terminal(), "its call could come at any time after the end");
    assert_eq!(cluster.services[&service("shop")].current_run, Some(id()));
    run_until(&mut cluster, 60, &[], &done, &|run| run.state == RunState::Done);
}

#[test]
fn calls_that_may_still_arrive_outlive_a_run_that_is_abandoned_after_its_promotion() {
    let mut cluster = started();
    let failing = |action: &Action| match action {
        Action::HttpVerify { .. } => Some(OutcomeResult::Refused { retry: false }),
        Action::Resource(ResourceStep::Rds(RdsStep::SetBackupRetention { .. })) => Some(OutcomeResult::Unknown),
        _ => Some(OutcomeResult::Done),
    };
    let now = run_until(
        &mut cluster,
        2,
        &[],
        &|action| match action {
            Action::Resource(ResourceStep::Rds(RdsStep::SetBackupRetention { .. })) => {
                Some(OutcomeResult::Refused { retry: false })
            }
            other => failing(other),
        },
        &is_blocked,
    );
    assert_accepted(&mut cluster, now, &Command::Retry { run: id(), by: "ann".to_owned() });
    tick(&mut cluster, now + 1, &[], &failing);
    let now = run_until(&mut cluster, now + 2, &[], &failing, &is_blocked);
    assert_accepted(&mut cluster, now, &abort());
    assert!(matches!(run(&cluster).state, RunState::Refused { .. }));
    let calls = &cluster.services[&service("shop")].open_calls;
    assert!(calls.iter().any(|call| call.resource.starts_with("rds/us-west-2/")), "{calls:?}");
}

#[test]
fn a_grant_needs_a_step_that_fences_the_region_which_may_write() {
    let mut cluster = cluster();
    let Command::StartRun { mut plan, plan_hash, by, cause, loss, safety, approvals, .. } = start(&cluster, WEST)
    else {
        panic!("a start")
    };
    plan.steps.retain(|step| step.action == Action::Grant);
    plan.steps.iter_mut().for_each(|step| step.after.clear());
    assert_accepted(
        &mut cluster,
        1,
        &Command::StartRun { plan, plan_hash, by, cause, loss, safety, approvals, parent: None },
    );
    let grant = Command::Grant { run: id(), step: "grant".parse().expect("a name") };
    assert_eq!(assert_refused(&mut cluster, 2, &grant), RefusalCode::Precondition);
}

#[test]
fn time_spent_paused_or_blocked_does_not_count_against_step_timeouts() {
    let fenced = |run: &Run| {
        run.plan.steps.iter().any(|step| {
            matches!(
                &step.action,
                Action::Resource(ResourceStep::Rds(RdsStep::SetSecurityGroups {
                    purpose: SecurityGroupPurpose::Fence,
                    ..
                }))
            ) && run.steps[&step.id].forward.state == ExecutionState::Done
        })
    };
    let mut cluster = started();
    let now = run_until(&mut cluster, 2, &[], &done, &fenced);
    assert_accepted(&mut cluster, now, &Command::Pause { run: id(), by: "ann".to_owned() });
    let later = now + 24 * 3600;
    assert_accepted(&mut cluster, later, &Command::Resume { run: id(), by: "ann".to_owned() });
    run_until(&mut cluster, later, &[], &done, &|run| {
        assert!(!is_blocked(run), "after the pause: {:?}", run.state);
        run.state == RunState::Done
    });
}

#[test]
fn an_operator_can_abandon_a_failed_rollback_and_the_service_continues() {
    let mut cluster = started();
    let fenced = run_until(&mut cluster, 2, &[], &done, &|run| {
        run.steps
            .iter()
            .any(|(id, step)| id.as_str() == "rds-fence-database" && step.forward.state == ExecutionState::Done)
    });
    assert_accepted(&mut cluster, fenced, &abort());
    assert_eq!(assert_refused(&mut cluster, fenced, &abort()), RefusalCode::Precondition, "it is at work");
    let stuck = |action: &Action| {
        Some(if action.mutates() { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done })
    };
    let now = run_until(&mut cluster, fenced + 1, &[], &stuck, &is_blocked);
    assert_accepted(&mut cluster, now, &Command::Retry { run: id(), by: "ann".to_owned() });
    let now = run_until(&mut cluster, now + 1, &[], &stuck, &is_blocked);
    assert_accepted(&mut cluster, now, &abort());
    assert!(
        matches!(&run(&cluster).state, RunState::Refused { reason } if reason.contains("not undone: rds-fence")),
        "{:?}",
        run(&cluster).state
    );
    let service = &cluster.services[&service("shop")];
    assert_eq!((service.current_run.as_ref(), service.active.as_str()), (None, EAST));
}

#[test]
fn an_abort_in_the_middle_of_a_call_unfences_the_old_region_as_soon_as_the_call_has_ended() {
    let reboot_pending = |action: &Action| {
        (!matches!(action, Action::Resource(ResourceStep::Rds(RdsStep::Reboot { .. })))).then_some(OutcomeResult::Done)
    };
    let reboots = |run: &Run| {
        run.open_intents()
            .any(|(step, _, _)| matches!(step.action, Action::Resource(ResourceStep::Rds(RdsStep::Reboot { .. }))))
    };
    // Waiting for the call does not count against the undo's timeout.
    for duration in [1, 500, 3_600] {
        let mut cluster = started();
        let now = run_until(&mut cluster, 2, &[], &reboot_pending, &reboots);
        assert_accepted(&mut cluster, now, &abort());
        let ended = run_until(&mut cluster, now + duration, &[], &done, &|run| run.state == RunState::Compensated);
        assert!(ended < now + duration + 9, "nobody could write for {} s", ended - now);
        let service = &cluster.services[&service("shop")];
        assert_eq!((service.active.as_str(), service.open_calls.len()), (EAST, 0));
    }
}

#[test]
fn a_step_that_was_refused_changed_nothing_and_has_nothing_to_undo() {
    let mut cluster = started();
    let refuse = |action: &Action| {
        Some(if action.mutates() { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done })
    };
    let now = run_until(&mut cluster, 2, &[], &refuse, &is_blocked);
    assert!(run(&cluster).steps.values().any(|step| step.forward.retried_by_person()), "a person has to look");
    assert_accepted(&mut cluster, now, &abort());
    assert_eq!(run(&cluster).state, RunState::Compensated);
    assert!(run(&cluster).steps.values().all(|step| step.undo.is_none()));
}

#[test]
fn a_retry_can_always_try_however_many_attempts_there_were() {
    let mut cluster = started();
    let mut second = 2;
    for _ in 0..4 {
        second = run_until(&mut cluster, second, &[], &|_| Some(OutcomeResult::Unknown), &is_blocked) + 400;
        assert_accepted(&mut cluster, second, &Command::Retry { run: id(), by: "ann".to_owned() });
    }
    let check = run(&cluster).plan.steps[0].clone();
    let agent_name = if check.region.as_str() == WEST { "west-a" } else { "east-a" };
    let step = check.id.clone();
    let open = Command::OpenIntent { run: id(), step, direction: Direction::Forward, agent: agent(agent_name) };
    assert_accepted(&mut cluster, second, &open);
    let work = &run(&cluster).steps[&check.id].forward;
    assert!(work.intents.len() < INTENTS_MAX);
    assert!(work.maybe_sent_since().is_some_and(|at| at < self::at(60)), "the first doubt is remembered");
}

fn skip(name: &str, step: &str) -> Command {
    let subject = auth::skip_subject(&id(), &StepId::new(step).expect("a step"), &HASH);
    Command::Approve { run: id(), approval: approval(name, &subject), by: name.to_owned() }
}

#[test]
fn two_people_let_a_run_continue_without_a_step_that_can_never_succeed() {
    let mut cluster = started();
    assert_accepted(&mut cluster, 1, &enroll("ada", "ada", 1, Vec::new()));
    assert_accepted(&mut cluster, 1, &enroll("bob", "bob", 2, Vec::new()));
    let traffic_fails = |action: &Action| {
        Some(match action {
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { .. })) => {
                OutcomeResult::Refused { retry: false }
            }
            _ => OutcomeResult::Done,
        })
    };
    let second = run_until(&mut cluster, 2, &[], &traffic_fails, &is_blocked);
    assert_accepted(&mut cluster, second, &skip("ada", "route53-replace-api"));
    assert_accepted(&mut cluster, second, &skip("ada", "route53-replace-api"));
    assert!(is_blocked(run(&cluster)), "one person is not two");
    assert_accepted(&mut cluster, second, &skip("bob", "route53-replace-api"));
    run_until(&mut cluster, second + 1, &[], &traffic_fails, &|run| run.state == RunState::Done);
    let step = &run(&cluster).steps[&StepId::new("route53-replace-api").expect("a step")];
    assert!(matches!(&step.forward.state, ExecutionState::Skipped { reason } if reason.contains("ada and bob")));
    assert_eq!(cluster.services[&service("shop")].active, region(WEST));
}

#[test]
fn a_notification_that_cannot_be_sent_blocks_no_service_that_has_moved() {
    let mut cluster = started();
    let notify_fails = |action: &Action| {
        Some(match action {
            Action::SnsNotify { .. } => OutcomeResult::Refused { retry: false },
            _ => OutcomeResult::Done,
        })
    };
    run_until(&mut cluster, 2, &[], &notify_fails, &|run| run.state.is_terminal() || is_blocked(run));
    assert_eq!(run(&cluster).state, RunState::Done);
    assert_eq!(cluster.services[&service("shop")].active, region(WEST));
    let notification = &run(&cluster).steps[&StepId::new("sns-notify-oncall").expect("a name")].forward.state;
    assert!(
        matches!(notification, ExecutionState::Skipped { reason } if reason.contains("notified")),
        "{notification:?}"
    );
}

#[test]
fn two_people_can_skip_a_stalled_traffic_step() {
    let mut cluster = started();
    assert_accepted(&mut cluster, 1, &enroll("ada", "ada", 1, Vec::new()));
    assert_accepted(&mut cluster, 1, &enroll("bob", "bob", 2, Vec::new()));
    let records_wait = |action: &Action| {
        (!matches!(action, Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { .. }))))
            .then_some(OutcomeResult::Done)
    };
    let step = StepId::new("route53-replace-api").expect("a name");
    let is_open = |run: &Run| run.steps[&step].forward.open_intent().is_some();
    let now = run_until(&mut cluster, 2, &[], &records_wait, &is_open);
    let seq = run(&cluster).steps[&step].forward.open_intent().expect("it is open").seq;
    let stall = Some(Stall { kind: StallKind::Unanswered, reason: "no answer".to_owned(), since: at(now) });
    let (run_id, direction) = (id(), Direction::Forward);
    assert_accepted(
        &mut cluster,
        now,
        &Command::RecordStall { run: run_id, step: step.clone(), direction, seq, stall },
    );
    let conditions = |second| crate::alerts::run_conditions(&cluster, &id(), at(second));
    assert!(conditions(now + 59).is_empty(), "some time is normal");
    let raised = conditions(now + 60);
    let [condition] = raised.as_slice() else { panic!("somebody has to know: {raised:?}") };
    assert!(
        condition.full_text().contains("no answer") && condition.full_text().contains("--skip route53-replace-api"),
        "{condition:?}"
    );
    assert_accepted(&mut cluster, now + 61, &skip("ada", step.as_str()));
    assert!(
        is_open(run(&cluster)) && run(&cluster).steps[&step].forward.state == ExecutionState::Open,
        "one is not enough"
    );
    assert_accepted(&mut cluster, now + 61, &skip("bob", step.as_str()));
    assert!(matches!(run(&cluster).steps[&step].forward.state, ExecutionState::Skipped { .. }));
}

#[test]
fn a_manifest_is_corrected_while_its_run_is_blocked_except_for_what_the_run_moves() {
    let mut cluster = started();
    let records_refused = |action: &Action| {
        Some(match action {
            Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { .. })) => {
                OutcomeResult::Refused { retry: false }
            }
            _ => OutcomeResult::Done,
        })
    };
    let now = run_until(&mut cluster, 2, &[], &records_refused, &is_blocked);
    let apply = |change: fn(&mut Manifest)| {
        let mut manifest = Box::new(fleet_manifest());
        change(&mut manifest);
        Command::ApplyManifest { manifest, source: "corrected".to_owned(), by: "admin".to_owned(), expected_version: 1 }
    };
    let moved = apply(|manifest| "another".clone_into(&mut manifest.resources[0].name));
    assert_eq!(assert_refused(&mut cluster, now, &moved), RefusalCode::Conflict);
    assert_accepted(&mut cluster, now, &apply(|manifest| "corrected".clone_into(&mut manifest.description)));
    assert!(is_blocked(run(&cluster)), "its plan stays as it is");
}

#[test]
fn steps_that_ensure_one_writer_cannot_be_skipped() {
    let mut cluster = started();
    assert_accepted(&mut cluster, 1, &enroll("ada", "ada", 1, Vec::new()));
    for step in
        ["rds-check-replica-database", "rds-fence-database", "rds-reboot-database", "grant", "rds-promote-database"]
    {
        assert_eq!(assert_refused(&mut cluster, 2, &skip("ada", step)), RefusalCode::Precondition, "{step}");
    }
    assert_eq!(assert_refused(&mut cluster, 2, &skip("ada", "no-such-step")), RefusalCode::Invalid);
}

#[test]
fn approvals_to_skip_one_step_do_not_skip_another() {
    let mut cluster = started();
    assert_accepted(&mut cluster, 1, &enroll("ada", "ada", 1, Vec::new()));
    assert_accepted(&mut cluster, 1, &enroll("bob", "bob", 2, Vec::new()));
    let verify_fails = |action: &Action| {
        Some(match action {
            Action::HttpVerify { .. } => OutcomeResult::Refused { retry: false },
            _ => OutcomeResult::Done,
        })
    };
    let second = run_until(&mut cluster, 2, &[], &verify_fails, &is_blocked);
    assert_accepted(&mut cluster, second, &skip("ada", "sns-notify-oncall"));
    assert_accepted(&mut cluster, second, &skip("bob", "http-verify-api"));
    assert!(is_blocked(run(&cluster)));
    assert_accepted(&mut cluster, second, &skip("ada", "http-verify-api"));
    assert!(!is_blocked(run(&cluster)));
}

#[test]
fn two_people_erase_what_the_mesh_no_longer_uses_and_sign_each_record() {
    let mut cluster = started();
    assert_accepted(&mut cluster, 1, &enroll("k1", "ann", 1, Vec::new()));
    assert_accepted(&mut cluster, 1, &enroll("k2", "bob", 2, Vec::new()));
    let erase = |records: &[u64], signed: &[u64], runs: &[&str]| {
        let subject = auth::erase_subject(&signed.iter().copied().collect());
        let runs = runs.iter().map(|run| RunId::new(*run).expect("a valid name")).collect();
        let approvals = vec![approval("k1", &subject), approval("k2", &subject)];
        Command::Erase { records: records.iter().copied().collect(), runs, approvals, by: "admin".to_owned() }
    };
    assert_eq!(assert_refused(&mut cluster, 2, &erase(&[4, 7], &[4], &[])), RefusalCode::NeedsApproval);
    assert_eq!(
        assert_refused(&mut cluster, 2, &erase(&[4], &[4], &["shop-g1"])),
        RefusalCode::Precondition,
        "it is in the state"
    );
    assert_eq!(assert_refused(&mut cluster, 2, &erase(&[], &[], &[])), RefusalCode::Invalid);
    assert_accepted(&mut cluster, 2, &erase(&[7, 4], &[4, 7], &["shop-g0"]));
    assert_eq!(cluster.erased.records, [4, 7].into());
    assert_eq!(cluster.erased.runs.len(), 1);
}
