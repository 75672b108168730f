//! Procedures: they wait for as long as it takes, and a failover never waits for them.

use std::time::Duration;

use super::*;
use crate::manifest::Manifest;
use crate::manifest::steps::{
    ApprovalPrompt, OnFailure, Procedure, ProcedureAction, ProcedureStep, Soak, Task, TaskRegion,
};
use crate::planner;
use crate::state::Entity;
use crate::state::run::RunCause;

const SOAK: u64 = 1_800;

fn task(run: &str) -> Task {
    Task {
        region: TaskRegion::Source,
        run: Some(run.to_owned()),
        check: Some("aws s3 ls".to_owned()),
        expect: None,
        undo: Some("aws s3 rm s3://b --recursive".to_owned()),
        repeatable: false,
        save: None,
        timeout: Duration::from_secs(60),
        on_failure: OnFailure::Block,
    }
}

fn soak() -> Soak {
    Soak { duration: Duration::from_secs(SOAK), gates: Vec::new() }
}

fn with_procedure(steps: Vec<ProcedureAction>) -> ClusterState {
    let mut cluster = cluster();
    let names = ["copy", "soak", "sign-off", "clean"].into_iter();
    let steps = names.zip(steps).map(|(name, action)| ProcedureStep { name: name.to_owned(), action }).collect();
    let procedure = Procedure { name: "migrate".to_owned(), description: String::new(), steps };
    let manifest = Manifest { procedures: vec![procedure], ..cluster.services[&service("shop")].manifest.clone() };
    let apply = Command::ApplyManifest {
        manifest: Box::new(manifest),
        source: "b".to_owned(),
        by: "ann".to_owned(),
        expected_version: 1,
    };
    assert_accepted(&mut cluster, at(0), &apply);
    enroll(&mut cluster);
    cluster
}

fn migrate(cluster: &ClusterState) -> Command {
    let plan = planner::plan_procedure(&cluster.services[&service("shop")], "migrate").expect("a plan");
    Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "operator".to_owned(),
        cause: RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    }
}

fn start_procedure(cluster: &mut ClusterState) {
    let command = migrate(cluster);
    assert_accepted(cluster, at(1), &command);
}

fn full_procedure() -> ClusterState {
    with_procedure(vec![
        ProcedureAction::Task(task("aws s3 sync s3://a s3://b")),
        ProcedureAction::Wait(soak()),
        ProcedureAction::Approve(ApprovalPrompt::new("tested?")),
        ProcedureAction::Task(task("aws s3 rb s3://a")),
    ])
}

fn ended(cluster: &ClusterState, step: &str) -> u64 {
    let work = &run(cluster).steps[&step.parse().expect("a name")].forward;
    assert_eq!(work.state, ExecutionState::Done, "{step}");
    work.ended_at.expect("it ended").as_millis() / 1000
}

fn approve(cluster: &mut ClusterState, second: u64, step: &str) -> Reply {
    let subject = auth::step_subject(&run_id(), &step.parse().expect("a name"), &HASH);
    let command = Command::Approve { run: run_id(), approval: approval("k1", &subject, 99_999), by: "ann".to_owned() };
    cluster.apply(at(second), &command).reply
}

#[test]
fn a_procedure_waits_requests_approval_and_continues() {
    let mut cluster = full_procedure();
    start_procedure(&mut cluster);
    let now = run_until_idle(&mut cluster, 2, &[], &mut all_done);
    assert!(ended(&cluster, "soak") >= ended(&cluster, "copy") + SOAK, "the whole time passes");
    let RunState::Blocked { reason, need: RequiredAction::Approval { people: 1, .. } } = &run(&cluster).state else {
        panic!("{:?}", run(&cluster).state)
    };
    assert_eq!(reason, "tested?");
    assert!(matches!(approve(&mut cluster, now, "copy"), Reply::Refused(_)), "that step asks nothing");
    assert_eq!(approve(&mut cluster, now, "sign-off"), Reply::Ok);
    run_until_idle(&mut cluster, now + 1, &[], &mut all_done);
    assert_eq!(run(&cluster).state, RunState::Done);
    assert_eq!(cluster.services[&service("shop")].procedure, None);
    assert_eq!(cluster.services[&service("shop")].active, region(EAST), "it moves nothing");
}

#[test]
fn a_wait_is_not_over_before_its_time_whoever_proposes_it() {
    let mut cluster = with_procedure(vec![ProcedureAction::Wait(soak())]);
    start_procedure(&mut cluster);
    let finish_wait = Command::FinishWait { run: run_id(), step: "copy".parse().expect("a name") };
    assert_eq!(assert_refused(&mut cluster, at(SOAK), &finish_wait), RefusalCode::Conflict);
    let pause = |cluster: &mut ClusterState, second| {
        assert_accepted(cluster, at(second), &Command::Pause { run: run_id(), by: "ann".to_owned() });
        assert_accepted(cluster, at(second + 100), &Command::Resume { run: run_id(), by: "ann".to_owned() });
    };
    pause(&mut cluster, 100);
    assert_accepted(&mut cluster, at(SOAK + 1), &finish_wait);
    assert_eq!(run(&cluster).state, RunState::Done, "time also passes while people look");
}

#[test]
fn a_command_that_an_agent_refused_for_its_generation_is_reassigned() {
    for is_outdated in [false, true] {
        let mut cluster = full_procedure();
        start_procedure(&mut cluster);
        for command in engine::next(&cluster, &view(&cluster, at(2), &[])) {
            assert_accepted(&mut cluster, at(2), &command);
        }
        let open = run(&cluster).open_intents().next().map(|(step, dir, intent)| (step.id.clone(), dir, intent.seq));
        let (step, direction, seq) = open.expect("the copy is given to an agent");
        cluster.services.values_mut().for_each(|service| service.generation.0 += u64::from(is_outdated));
        let outcome = Outcome { calls: 0, ..outcome(OutcomeResult::Refused { retry: false }) };
        assert_accepted(&mut cluster, at(3), &Command::FinishIntent { run: run_id(), step, direction, seq, outcome });
        assert_eq!(run(&cluster).state == RunState::Running, is_outdated);
    }
}

#[test]
fn a_failover_begins_at_once_and_blocks_the_procedure() {
    let mut cluster = full_procedure();
    start_procedure(&mut cluster);
    // The copy is done, the soak has begun.
    for second in 2..10 {
        let view = view(&cluster, at(second), &[]);
        for command in engine::next(&cluster, &view) {
            cluster.apply(at(second), &command);
        }
        let open: Vec<_> =
            run(&cluster).open_intents().map(|(step, dir, intent)| (step.id.clone(), dir, intent.seq)).collect();
        for (step, direction, seq) in open {
            let outcome = outcome(OutcomeResult::Done);
            assert_accepted(
                &mut cluster,
                at(second),
                &Command::FinishIntent { run: run_id(), step, direction, seq, outcome },
            );
        }
    }
    assert!(run(&cluster).steps[&"soak".parse().expect("a name")].forward.state == ExecutionState::Waiting);
    let failover = cluster.apply(at(20), &start(&cluster, WEST));
    let Reply::RunStarted { run: moving, existing: false } = failover.reply else { panic!("{:?}", failover.reply) };
    assert!(failover.touched.contains(&Entity::Run(run_id())), "the held procedure is stored, too");
    assert!(matches!(run(&cluster).state, RunState::Blocked { need: RequiredAction::Decision { .. }, .. }));
    let retry = Command::Retry { run: run_id(), by: "ann".to_owned() };
    assert_eq!(assert_refused(&mut cluster, at(21), &retry), RefusalCode::Precondition);
    let now = run_until_idle(&mut cluster, 22, &[], &mut all_done);
    assert_eq!(
        (&cluster.runs[&moving].state, &cluster.services[&service("shop")].active),
        (&RunState::Done, &region(WEST))
    );
    assert!(matches!(run(&cluster).state, RunState::Blocked { .. }), "a person looks first");
    assert_accepted(&mut cluster, at(now), &retry);
    let now = run_until_idle(&mut cluster, now + 1, &[], &mut all_done);
    assert_eq!(approve(&mut cluster, now, "sign-off"), Reply::Ok);
    run_until_idle(&mut cluster, now + 1, &[], &mut all_done);
    assert_eq!(run(&cluster).state, RunState::Done);
}

#[test]
fn an_abort_rolls_back_what_was_done_once_the_service_no_longer_moves() {
    let mut cluster = full_procedure();
    start_procedure(&mut cluster);
    let now = run_until_idle(&mut cluster, 2, &[], &mut all_done);
    let moves = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(now), &moves);
    let abort = Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "moved".to_owned() };
    assert_eq!(assert_refused(&mut cluster, at(now), &abort), RefusalCode::Precondition);
    let now = run_until_idle(&mut cluster, now + 1, &[], &mut all_done);
    assert_accepted(&mut cluster, at(now), &abort);
    let mut undone = 0;
    run_until_idle(&mut cluster, now + 1, &[], &mut |_, _, job| {
        undone += usize::from(matches!(&job.action, Action::RunProgram { program } if program.is_undo));
        Some(outcome(OutcomeResult::Done))
    });
    assert_eq!((&run(&cluster).state, undone), (&RunState::Compensated, 1));
    assert_eq!(cluster.services[&service("shop")].active, region(WEST));
}

#[test]
fn an_abort_undoes_no_command_that_the_run_never_ran() {
    let already_satisfied = || Outcome { calls: 0, ..outcome(OutcomeResult::Done) };
    let abort = Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "a mistake".to_owned() };
    let mut cluster = full_procedure();
    start_procedure(&mut cluster);
    let now = run_until_idle(&mut cluster, 2, &[], &mut |_, _, _| Some(already_satisfied()));
    assert_accepted(&mut cluster, at(now), &abort);
    assert_eq!(run(&cluster).state, RunState::Compensated, "what the checks found was there before the run");

    let mut cluster = full_procedure();
    start_procedure(&mut cluster);
    for command in engine::next(&cluster, &view(&cluster, at(2), &[])) {
        assert_accepted(&mut cluster, at(2), &command);
    }
    assert_accepted(&mut cluster, at(3), &abort);
    let mut undone = 0;
    run_until_idle(&mut cluster, 4, &[], &mut |_, _, job| {
        undone += usize::from(job.direction == Direction::Undo);
        Some(already_satisfied())
    });
    assert_eq!(
        (&run(&cluster).state, undone),
        (&RunState::Compensated, 0),
        "its agent was at the check when it was aborted"
    );
}

#[test]
fn an_abort_cancels_a_running_command() {
    let mut cluster = full_procedure();
    start_procedure(&mut cluster);
    for command in engine::next(&cluster, &view(&cluster, at(2), &[])) {
        assert_accepted(&mut cluster, at(2), &command);
    }
    assert_eq!(engine::cancellable_intents(&cluster), []);
    let abort = Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "it hangs".to_owned() };
    assert_accepted(&mut cluster, at(3), &abort);
    assert_eq!(engine::cancellable_intents(&cluster).len(), 1, "nothing is undone before the command has ended");
}

#[test]
fn a_program_of_unknown_outcome_is_checked_first_and_a_person_s_retry_clears_the_unknown_outcome() {
    let mut cluster = full_procedure();
    start_procedure(&mut cluster);
    let mut outcomes = vec![
        Some(outcome(OutcomeResult::Refused { retry: false })),
        Some(Outcome { calls: 0, ..outcome(OutcomeResult::Unknown) }),
    ];
    let mut unknown_outcomes = Vec::new();
    let now = run_until_idle(&mut cluster, 2, &[], &mut |_, _, job| {
        unknown_outcomes.push(job.maybe_sent_since.is_some());
        outcomes.pop().flatten().or(Some(outcome(OutcomeResult::Done)))
    });
    assert_eq!(unknown_outcomes, [false, true], "the second attempt knows of the first");
    assert!(matches!(run(&cluster).state, RunState::Blocked { need: RequiredAction::Decision { .. }, .. }));
    assert_accepted(&mut cluster, at(now), &Command::Retry { run: run_id(), by: "ann".to_owned() });
    run_until_idle(&mut cluster, now + 1, &[], &mut |_, _, job| {
        unknown_outcomes.push(job.maybe_sent_since.is_some());
        Some(outcome(OutcomeResult::Done))
    });
    assert_eq!(unknown_outcomes[2..], [false], "the person has looked");
}

#[test]
fn a_retry_clears_no_unknown_outcome_that_was_never_reported() {
    let mut cluster = full_procedure();
    start_procedure(&mut cluster);
    let lost = || Outcome { calls: 0, ..outcome(OutcomeResult::Unknown) };
    let mut now = run_until_idle(&mut cluster, 2, &[], &mut |_, _, _| Some(lost()));
    assert!(matches!(run(&cluster).state, RunState::Blocked { .. }), "its time is over");
    let mut unknown_outcomes = Vec::new();
    for result in [OutcomeResult::Refused { retry: false }, OutcomeResult::Done] {
        assert_accepted(&mut cluster, at(now), &Command::Retry { run: run_id(), by: "ann".to_owned() });
        now = run_until_idle(&mut cluster, now + 1, &[], &mut |_, _, job| {
            unknown_outcomes.push(job.maybe_sent_since.is_some());
            Some(Outcome { calls: 0, ..outcome(result) })
        });
    }
    assert_eq!(unknown_outcomes, [true, false], "only after an agent has asked what the lost one did");
}

#[test]
fn a_failure_that_its_step_allows_blocks_nothing() {
    let optional = Task { on_failure: OnFailure::Continue, ..task("aws s3 ls") };
    let mut cluster = with_procedure(vec![ProcedureAction::Task(optional), ProcedureAction::Task(task("aws s3 ls"))]);
    start_procedure(&mut cluster);
    run_until_idle(&mut cluster, 2, &[], &mut |_, _, job| {
        let fails = job.step.as_str() == "copy";
        Some(outcome(if fails { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    });
    let copied = &run(&cluster).steps[&"copy".parse().expect("a name")].forward.state;
    assert!(matches!(copied, ExecutionState::Skipped { .. }), "{copied:?}");
    assert_eq!(run(&cluster).state, RunState::Done);
}

#[test]
fn a_command_for_the_standby_does_not_run_once_that_region_serves() {
    let commands = [
        (Task { region: TaskRegion::Target, ..task("terraform destroy") }, false),
        (task("aws s3 rb s3://data-{target}"), false),
        (Task { on_failure: OnFailure::Continue, ..task("terraform destroy {target}") }, false),
        (task("aws s3 sync s3://a s3://b"), true),
    ];
    for (command, runs) in commands {
        let mut cluster = with_procedure(vec![ProcedureAction::Task(command.clone())]);
        start_procedure(&mut cluster);
        let failover = start(&cluster, WEST);
        assert_accepted(&mut cluster, at(2), &failover);
        let now = run_until_idle(&mut cluster, 3, &[], &mut all_done);
        assert_accepted(&mut cluster, at(now), &Command::Retry { run: run_id(), by: "ann".to_owned() });
        run_until_idle(&mut cluster, now, &[], &mut all_done);
        assert_eq!(run(&cluster).state == RunState::Done, runs, "{command:?}");
    }
}
