//! Procedures: they wait for as long as it takes, and a failover never waits for them.

use std::time::Duration;

use super::*;
use crate::manifest::Manifest;
use crate::manifest::steps::{Does, OnFailure, Procedure, ProcedureStep, Question, Side, Soak, Task};
use crate::planner;
use crate::state::Entity;
use crate::state::run::Cause;

const SOAK: u64 = 1_800;

fn task(run: &str) -> Task {
    Task {
        region: Side::Source,
        run: Some(run.to_owned()),
        check: Some("aws s3 ls".to_owned()),
        expect: None,
        undo: Some("aws s3 rm s3://b --recursive".to_owned()),
        repeatable: false,
        save: None,
        timeout: Duration::from_secs(60),
        on_failure: OnFailure::Hold,
    }
}

fn soak() -> Soak {
    Soak { lasting: Duration::from_secs(SOAK), gates: Vec::new() }
}

fn with(steps: Vec<Does>) -> Fleet {
    let mut fleet = fleet();
    let names = ["copy", "soak", "sign-off", "clean"].into_iter();
    let steps = names.zip(steps).map(|(name, does)| ProcedureStep { name: name.to_owned(), does }).collect();
    let procedure = Procedure { name: "migrate".to_owned(), description: String::new(), steps };
    let manifest = Manifest { procedures: vec![procedure], ..fleet.services[&service("maip")].manifest.clone() };
    let apply = Command::ApplyManifest {
        manifest: Box::new(manifest),
        source: "b".to_owned(),
        by: "ann".to_owned(),
        expected_version: 1,
    };
    accepted(&mut fleet, at(0), &apply);
    enroll(&mut fleet);
    fleet
}

fn migrate(fleet: &Fleet) -> Command {
    let plan = planner::plan_procedure(&fleet.services[&service("maip")], "migrate").expect("a plan");
    Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "operator".to_owned(),
        cause: Cause::Asked,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    }
}

fn begin(fleet: &mut Fleet) {
    let command = migrate(fleet);
    accepted(fleet, at(1), &command);
}

fn whole() -> Fleet {
    with(vec![
        Does::Task(task("aws s3 sync s3://a s3://b")),
        Does::Wait(soak()),
        Does::Approve(Question::new("tested?")),
        Does::Task(task("aws s3 rb s3://a")),
    ])
}

fn ended(fleet: &Fleet, step: &str) -> u64 {
    let work = &run(fleet).steps[&step.parse().expect("a name")].forward;
    assert_eq!(work.state, WorkState::Done, "{step}");
    work.ended_at.expect("it ended").as_millis() / 1000
}

fn approve(fleet: &mut Fleet, second: u64, step: &str) -> Reply {
    let subject = auth::step_subject(&run_id(), &step.parse().expect("a name"), &HASH);
    let command = Command::Approve { run: run_id(), approval: approval("k1", &subject, 99_999), by: "ann".to_owned() };
    fleet.apply(at(second), &command).reply
}

#[test]
fn a_procedure_waits_asks_and_goes_on() {
    let mut fleet = whole();
    begin(&mut fleet);
    let now = play(&mut fleet, 2, &[], &mut all_done);
    assert!(ended(&fleet, "soak") >= ended(&fleet, "copy") + SOAK, "the whole time passes");
    let RunState::Held { reason, need: Need::Approval { people: 1, .. } } = &run(&fleet).state else {
        panic!("{:?}", run(&fleet).state)
    };
    assert_eq!(reason, "tested?");
    assert!(matches!(approve(&mut fleet, now, "copy"), Reply::Refused(_)), "that step asks nothing");
    assert_eq!(approve(&mut fleet, now, "sign-off"), Reply::Ok);
    play(&mut fleet, now + 1, &[], &mut all_done);
    assert_eq!(run(&fleet).state, RunState::Done);
    assert_eq!(fleet.services[&service("maip")].procedure, None);
    assert_eq!(fleet.services[&service("maip")].active, region(EAST), "it moves nothing");
}

#[test]
fn a_wait_is_not_over_before_its_time_whoever_proposes_it() {
    let mut fleet = with(vec![Does::Wait(soak())]);
    begin(&mut fleet);
    let over = Command::FinishWait { run: run_id(), step: "copy".parse().expect("a name") };
    assert_eq!(refused(&mut fleet, at(SOAK), &over), RefusalCode::Conflict);
    let pause = |fleet: &mut Fleet, second| {
        accepted(fleet, at(second), &Command::Pause { run: run_id(), by: "ann".to_owned() });
        accepted(fleet, at(second + 100), &Command::Resume { run: run_id(), by: "ann".to_owned() });
    };
    pause(&mut fleet, 100);
    accepted(&mut fleet, at(SOAK + 1), &over);
    assert_eq!(run(&fleet).state, RunState::Done, "time also passes while people look");
}

#[test]
fn a_command_that_an_agent_refused_for_its_generation_is_given_out_again() {
    for is_outdated in [false, true] {
        let mut fleet = whole();
        begin(&mut fleet);
        for command in engine::next(&fleet, &view(&fleet, at(2), &[])) {
            accepted(&mut fleet, at(2), &command);
        }
        let open = run(&fleet).open_intents().next().map(|(step, way, intent)| (step.id.clone(), way, intent.seq));
        let (step, direction, seq) = open.expect("the copy is given to an agent");
        fleet.services.values_mut().for_each(|service| service.generation.0 += u64::from(is_outdated));
        let outcome = Outcome { calls: 0, ..outcome(OutcomeResult::Refused { retry: false }) };
        accepted(&mut fleet, at(3), &Command::CloseIntent { run: run_id(), step, direction, seq, outcome });
        assert_eq!(run(&fleet).state == RunState::Running, is_outdated);
    }
}

#[test]
fn a_failover_begins_at_once_and_holds_the_procedure() {
    let mut fleet = whole();
    begin(&mut fleet);
    // The copy is done, the soak has begun.
    for second in 2..10 {
        let view = view(&fleet, at(second), &[]);
        for command in engine::next(&fleet, &view) {
            fleet.apply(at(second), &command);
        }
        let open: Vec<_> =
            run(&fleet).open_intents().map(|(step, way, intent)| (step.id.clone(), way, intent.seq)).collect();
        for (step, direction, seq) in open {
            let outcome = outcome(OutcomeResult::Done);
            accepted(&mut fleet, at(second), &Command::CloseIntent { run: run_id(), step, direction, seq, outcome });
        }
    }
    assert!(run(&fleet).steps[&"soak".parse().expect("a name")].forward.state == WorkState::Waiting);
    let failover = fleet.apply(at(20), &start(&fleet, WEST));
    let Reply::RunStarted { run: moving, existing: false } = failover.reply else { panic!("{:?}", failover.reply) };
    assert!(failover.touched.contains(&Entity::Run(run_id())), "the held procedure is stored, too");
    assert!(matches!(run(&fleet).state, RunState::Held { need: Need::Decision { .. }, .. }));
    let retry = Command::Retry { run: run_id(), by: "ann".to_owned() };
    assert_eq!(refused(&mut fleet, at(21), &retry), RefusalCode::Precondition);
    let now = play(&mut fleet, 22, &[], &mut all_done);
    assert_eq!(
        (&fleet.runs[&moving].state, &fleet.services[&service("maip")].active),
        (&RunState::Done, &region(WEST))
    );
    assert!(matches!(run(&fleet).state, RunState::Held { .. }), "a person looks first");
    accepted(&mut fleet, at(now), &retry);
    let now = play(&mut fleet, now + 1, &[], &mut all_done);
    assert_eq!(approve(&mut fleet, now, "sign-off"), Reply::Ok);
    play(&mut fleet, now + 1, &[], &mut all_done);
    assert_eq!(run(&fleet).state, RunState::Done);
}

#[test]
fn an_abort_takes_back_what_was_done_once_the_service_no_longer_moves() {
    let mut fleet = whole();
    begin(&mut fleet);
    let now = play(&mut fleet, 2, &[], &mut all_done);
    let moves = start(&fleet, WEST);
    accepted(&mut fleet, at(now), &moves);
    let abort = Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "moved".to_owned() };
    assert_eq!(refused(&mut fleet, at(now), &abort), RefusalCode::Precondition);
    let now = play(&mut fleet, now + 1, &[], &mut all_done);
    accepted(&mut fleet, at(now), &abort);
    let mut undone = 0;
    play(&mut fleet, now + 1, &[], &mut |_, _, job| {
        undone += usize::from(matches!(&job.action, Action::RunProgram { program } if program.undoes));
        Some(outcome(OutcomeResult::Done))
    });
    assert_eq!((&run(&fleet).state, undone), (&RunState::Compensated, 1));
    assert_eq!(fleet.services[&service("maip")].active, region(WEST));
}

#[test]
fn an_abort_undoes_no_command_that_the_run_never_ran() {
    let found = || Outcome { calls: 0, ..outcome(OutcomeResult::Done) };
    let abort = Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "a mistake".to_owned() };
    let mut fleet = whole();
    begin(&mut fleet);
    let now = play(&mut fleet, 2, &[], &mut |_, _, _| Some(found()));
    accepted(&mut fleet, at(now), &abort);
    assert_eq!(run(&fleet).state, RunState::Compensated, "what the checks found was there before the run");

    let mut fleet = whole();
    begin(&mut fleet);
    for command in engine::next(&fleet, &view(&fleet, at(2), &[])) {
        accepted(&mut fleet, at(2), &command);
    }
    accepted(&mut fleet, at(3), &abort);
    let mut undone = 0;
    play(&mut fleet, 4, &[], &mut |_, _, job| {
        undone += usize::from(job.direction == Direction::Undo);
        Some(found())
    });
    assert_eq!(
        (&run(&fleet).state, undone),
        (&RunState::Compensated, 0),
        "its agent was at the check when it was aborted"
    );
}

#[test]
fn the_agent_that_runs_a_command_of_an_aborted_run_is_asked_to_end_it() {
    let mut fleet = whole();
    begin(&mut fleet);
    for command in engine::next(&fleet, &view(&fleet, at(2), &[])) {
        accepted(&mut fleet, at(2), &command);
    }
    assert_eq!(engine::needless(&fleet), []);
    let abort = Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "it hangs".to_owned() };
    accepted(&mut fleet, at(3), &abort);
    assert_eq!(engine::needless(&fleet).len(), 1, "nothing is undone before the command has ended");
}

#[test]
fn a_program_of_unknown_outcome_is_looked_at_first_and_a_person_s_retry_ends_the_doubt() {
    let mut fleet = whole();
    begin(&mut fleet);
    let mut answers = vec![
        Some(outcome(OutcomeResult::Refused { retry: false })),
        Some(Outcome { calls: 0, ..outcome(OutcomeResult::Unknown) }),
    ];
    let mut doubts = Vec::new();
    let now = play(&mut fleet, 2, &[], &mut |_, _, job| {
        doubts.push(job.maybe_sent_since.is_some());
        answers.pop().flatten().or(Some(outcome(OutcomeResult::Done)))
    });
    assert_eq!(doubts, [false, true], "the second attempt knows of the first");
    assert!(matches!(run(&fleet).state, RunState::Held { need: Need::Decision { .. }, .. }));
    accepted(&mut fleet, at(now), &Command::Retry { run: run_id(), by: "ann".to_owned() });
    play(&mut fleet, now + 1, &[], &mut |_, _, job| {
        doubts.push(job.maybe_sent_since.is_some());
        Some(outcome(OutcomeResult::Done))
    });
    assert_eq!(doubts[2..], [false], "the person has looked");
}

#[test]
fn a_retry_ends_no_doubt_that_was_never_reported() {
    let mut fleet = whole();
    begin(&mut fleet);
    let lost = || Outcome { calls: 0, ..outcome(OutcomeResult::Unknown) };
    let mut now = play(&mut fleet, 2, &[], &mut |_, _, _| Some(lost()));
    assert!(matches!(run(&fleet).state, RunState::Held { .. }), "its time is over");
    let mut doubts = Vec::new();
    for answer in [OutcomeResult::Refused { retry: false }, OutcomeResult::Done] {
        accepted(&mut fleet, at(now), &Command::Retry { run: run_id(), by: "ann".to_owned() });
        now = play(&mut fleet, now + 1, &[], &mut |_, _, job| {
            doubts.push(job.maybe_sent_since.is_some());
            Some(Outcome { calls: 0, ..outcome(answer) })
        });
    }
    assert_eq!(doubts, [true, false], "only after an agent has asked what the lost one did");
}

#[test]
fn a_failure_that_its_step_allows_holds_nothing() {
    let careless = Task { on_failure: OnFailure::Continue, ..task("aws s3 ls") };
    let mut fleet = with(vec![Does::Task(careless), Does::Task(task("aws s3 ls"))]);
    begin(&mut fleet);
    play(&mut fleet, 2, &[], &mut |_, _, job| {
        let fails = job.step.as_str() == "copy";
        Some(outcome(if fails { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    });
    let copied = &run(&fleet).steps[&"copy".parse().expect("a name")].forward.state;
    assert!(matches!(copied, WorkState::Skipped { .. }), "{copied:?}");
    assert_eq!(run(&fleet).state, RunState::Done);
}

#[test]
fn a_command_for_the_standby_does_not_run_once_that_region_serves() {
    let commands = [
        (Task { region: Side::Target, ..task("terraform destroy") }, false),
        (task("aws s3 rb s3://data-{target}"), false),
        (Task { on_failure: OnFailure::Continue, ..task("terraform destroy {target}") }, false),
        (task("aws s3 sync s3://a s3://b"), true),
    ];
    for (command, runs) in commands {
        let mut fleet = with(vec![Does::Task(command.clone())]);
        begin(&mut fleet);
        let failover = start(&fleet, WEST);
        accepted(&mut fleet, at(2), &failover);
        let now = play(&mut fleet, 3, &[], &mut all_done);
        accepted(&mut fleet, at(now), &Command::Retry { run: run_id(), by: "ann".to_owned() });
        play(&mut fleet, now, &[], &mut all_done);
        assert_eq!(run(&fleet).state == RunState::Done, runs, "{command:?}");
    }
}
