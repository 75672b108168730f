//! No step opens a region for writes unless the other region was just read, and could not write.

use super::*;
use crate::alerts;
use crate::model::ids::StepId;
use crate::model::step_output::ONLY_STANDALONE;
use crate::plan::job::Job;
use crate::plan::{Plan, ResourceStep};
use crate::planner::plan_switchover;

const CHECK: &str = "rds-check-replica-database";

/// The two databases, as the agents find them.
#[derive(Default)]
struct Databases {
    fenced: bool,
    promoted: bool,
    /// The action that the provider refuses.
    refuses: Option<&'static str>,
    /// The actions that were carried out, oldest first.
    done: Vec<&'static str>,
    had_two_writers: bool,
}

impl Databases {
    fn carry_out(&mut self, job: &Job) -> Outcome {
        let name = job.action.name();
        if self.refuses == Some(name) {
            return Outcome { calls: 0, ..outcome(OutcomeResult::Refused { retry: false }) };
        }
        let calls = u32::from(job.action.mutates() && !(name == "rds-fence" && self.fenced));
        self.fenced = name == "rds-fence" || (self.fenced && name != "rds-unfence");
        let standalone = self.promoted && !job.action.mutates();
        self.promoted |= job.action.is_promotion();
        self.had_two_writers |= job.action.lets_write() && self.promoted && !self.fenced;
        self.done.push(name);
        let read_back = if standalone { ONLY_STANDALONE } else { "{}" }.to_owned();
        Outcome { calls, read_back, ..outcome(OutcomeResult::Done) }
    }

    fn play(&mut self, fleet: &mut Fleet, without: &[&str]) {
        let from = fleet.now.as_millis() / 1000 + 1;
        play(fleet, from, without, &mut |_, _, job| Some(self.carry_out(job)));
    }
}

/// A failover that has fenced the old primary, and is held because `action` is refused.
fn held_at(action: &'static str) -> (Fleet, Databases) {
    let mut fleet = fleet();
    enroll(&mut fleet);
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    let mut databases = Databases { refuses: Some(action), ..Databases::default() };
    databases.play(&mut fleet, &[]);
    assert!(databases.fenced && matches!(run(&fleet).state, RunState::Held { .. }));
    databases.refuses = None;
    databases.done.clear();
    (fleet, databases)
}

/// The command is given a minute later.
fn give(fleet: &mut Fleet, command: &Command) -> Reply {
    fleet.apply(fleet.now.plus(Duration::from_secs(60)), command).reply
}

fn abort() -> Command {
    Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "stay".to_owned() }
}

fn retry() -> Command {
    Command::Retry { run: run_id(), by: "ann".to_owned() }
}

fn skip(key: &str) -> Command {
    let subject = auth::skip_subject(&run_id(), &StepId::new(CHECK).expect("a name"), &HASH);
    Command::Approve { run: run_id(), approval: approval(key, &subject, 99_999), by: key.to_owned() }
}

fn advice(fleet: &Fleet) -> String {
    alerts::items(fleet, fleet.now).iter().map(alerts::Item::in_full).collect()
}

#[test]
fn an_abort_reads_the_target_before_it_reopens_the_old_primary() {
    let (mut fleet, mut databases) = held_at("rds-promote");
    assert_eq!(give(&mut fleet, &abort()), Reply::Ok);
    databases.play(&mut fleet, &[]);
    assert_eq!(databases.done, ["rds-check-replica", "rds-unfence"]);
    assert_eq!(run(&fleet).state, RunState::Compensated);
}

#[test]
fn an_abort_leaves_the_old_primary_fenced_if_somebody_has_promoted_the_target() {
    for action in ["rds-reboot", "rds-await-caught-up", "rds-promote"] {
        let (mut fleet, mut databases) = held_at(action);
        databases.promoted = true;
        for command in [abort(), retry()] {
            assert_eq!(give(&mut fleet, &command), Reply::Ok);
            databases.play(&mut fleet, &[]);
            assert!(databases.fenced, "held at {action}");
            assert!(advice(&fleet).contains("somebody has promoted the database in us-west-2"), "{}", advice(&fleet));
        }
        assert!(matches!(give(&mut fleet, &skip("k1")), Reply::Refused(_)), "nobody can approve a second writer");
    }
}

#[test]
fn a_target_that_does_not_answer_keeps_the_old_primary_fenced_until_it_does() {
    let (mut fleet, mut databases) = held_at("rds-promote");
    give(&mut fleet, &abort());
    databases.play(&mut fleet, &[WEST]);
    assert!(databases.fenced && advice(&fleet).contains(&format!("--skip {CHECK}")), "{}", advice(&fleet));
    databases.play(&mut fleet, &[]);
    assert_eq!((&run(&fleet).state, databases.fenced), (&RunState::Compensated, false));
}

#[test]
fn two_people_can_state_that_a_lost_target_accepts_no_writes() {
    let (mut fleet, mut databases) = held_at("rds-promote");
    give(&mut fleet, &abort());
    databases.play(&mut fleet, &[WEST]);
    for (key, stays_fenced) in [("k1", true), ("k2", false)] {
        assert_eq!(give(&mut fleet, &skip(key)), Reply::Ok);
        databases.play(&mut fleet, &[WEST]);
        assert_eq!(databases.fenced, stays_fenced, "after {key}");
    }
    assert_eq!(run(&fleet).state, RunState::Compensated);
}

#[test]
fn a_second_abort_does_not_leave_the_only_primary_fenced() {
    let (mut fleet, mut databases) = held_at("rds-promote");
    give(&mut fleet, &abort());
    databases.play(&mut fleet, &[WEST]);
    let Reply::Refused(refusal) = give(&mut fleet, &abort()) else { panic!("nobody could write afterwards") };
    assert!(refusal.message.contains(&format!("--skip {CHECK}")), "{}", refusal.message);
}

#[test]
fn an_abort_is_held_for_the_read_of_its_target_however_short_the_fence_timeout_is() {
    let (mut fleet, _) = held_at("rds-promote");
    let steps = &mut fleet.runs.get_mut(&run_id()).expect("it is held").plan.steps;
    steps
        .iter_mut()
        .filter(|step| step.action.name() == "rds-fence")
        .for_each(|step| step.timeout = Duration::from_secs(2));
    give(&mut fleet, &abort());
    let from = fleet.now.as_millis() / 1000 + 1;
    play(&mut fleet, from, &[], &mut |_, _, _| Some(outcome(OutcomeResult::Refused { retry: true })));
    assert!(advice(&fleet).contains(&format!("--skip {CHECK}")), "{}", advice(&fleet));
}

#[test]
fn a_former_writer_can_be_adopted_only_if_it_was_seen_as_a_replica_since() {
    let adopts = |fleet: &Fleet, to: &str| {
        let Command::StartRun { plan, .. } = start(fleet, to) else { panic!("a start") };
        let adopts = |step: &crate::plan::Step| {
            matches!(
                &step.action,
                Action::Resource(ResourceStep::Rds(crate::kinds::rds::RdsStep::CheckReplica {
                    standalone_ok: true,
                    ..
                }))
            )
        };
        plan.steps.iter().any(adopts)
    };
    let fail_over = |fleet: &mut Fleet, to: &str, refuses| {
        let begin = start(fleet, to);
        let Reply::RunStarted { run, .. } = give(fleet, &begin) else { panic!("it starts") };
        Databases { refuses, ..Databases::default() }.play(fleet, &[]);
        run
    };
    let mut fleet = fleet();
    fail_over(&mut fleet, WEST, None);
    assert!(!adopts(&fleet, EAST), "its data is outdated");

    let run = fail_over(&mut fleet, EAST, Some("rds-await-caught-up"));
    give(&mut fleet, &Command::Abort { run, by: "ann".to_owned(), reason: "stay".to_owned() });
    Databases::default().play(&mut fleet, &[]);
    assert!(adopts(&fleet, EAST), "the aborted run saw it replicate");

    fail_over(&mut fleet, EAST, None);
    fail_over(&mut fleet, WEST, None);
    assert!(!adopts(&fleet, EAST), "it has written since");
}

#[test]
fn repeated_reads_of_a_fence_do_not_change_when_it_began() {
    let (mut fleet, mut databases) = held_at("rds-promote");
    let fence = StepId::new("rds-fence-database").expect("a name");
    let began = |fleet: &Fleet| run(fleet).steps[&fence].forward.first_attempt_at();
    let first = began(&fleet).expect("it is fenced");
    databases.refuses = Some("rds-promote");
    for _ in 0..20 {
        fleet.now = fleet.now.plus(Duration::from_secs(600));
        assert_eq!(give(&mut fleet, &retry()), Reply::Ok);
        databases.play(&mut fleet, &[]);
    }
    assert_eq!(databases.done.iter().filter(|name| **name == "rds-fence").count(), 20);
    assert_eq!(began(&fleet), Some(first));
}

#[test]
fn an_abort_ends_a_moved_run_whose_verification_is_still_in_progress() {
    let mut fleet = fleet();
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    let mut verifying = None;
    play(&mut fleet, 2, &[], &mut |fleet, _, job| {
        if job.action.role() == crate::plan::Role::Verify {
            verifying.get_or_insert_with(|| fleet.clone());
        }
        Some(done(job))
    });
    let mut fleet = verifying.expect("the plan verifies");
    assert_eq!(give(&mut fleet, &abort()), Reply::Ok);
    assert!(run(&fleet).state.is_terminal() && run(&fleet).open_intents().next().is_none());
    assert_eq!(fleet.services[&service("maip")].active, region(WEST));
}

#[test]
fn a_read_of_the_target_does_not_outlast_a_pause() {
    let (mut fleet, mut databases) = held_at("rds-promote");
    give(&mut fleet, &abort());
    while databases.done.is_empty() {
        let now = fleet.now;
        let due = engine::next(&fleet, &view(&fleet, now, &[]));
        accepted(&mut fleet, now, due.first().expect("the read is due"));
        let open = run(&fleet).open_intents().next().map(|(step, way, intent)| (step.id.clone(), way, intent.seq));
        let Some((step, direction, seq)) = open else { continue };
        let outcome = databases.carry_out(&engine::job(&fleet, &run_id(), &step, direction, now).expect("a job"));
        accepted(&mut fleet, now, &Command::CloseIntent { run: run_id(), step, direction, seq, outcome });
    }
    give(&mut fleet, &Command::Pause { run: run_id(), by: "ann".to_owned() });
    databases.promoted = true;
    give(&mut fleet, &Command::Resume { run: run_id(), by: "ann".to_owned() });
    let step = StepId::new("rds-fence-database").expect("a name");
    let unfence = Command::OpenIntent { run: run_id(), step, direction: Direction::Undo, agent: agent("east-a") };
    assert!(matches!(give(&mut fleet, &unfence), Reply::Refused(_)), "every replica checks the leader's proposal");
    databases.play(&mut fleet, &[]);
    assert!(databases.fenced);
}

#[test]
fn a_switchover_is_not_given_up_automatically_once_its_target_was_promoted() {
    let mut fleet = fleet();
    let plan: Plan = plan_switchover(&fleet.services[&service("maip")], &region(WEST)).expect("a plan");
    let Command::StartRun { plan_hash, by, cause, loss, safety, approvals, .. } = start(&fleet, WEST) else {
        panic!("a start")
    };
    let begin = Command::StartRun { plan: Box::new(plan), plan_hash, by, cause, loss, safety, approvals, parent: None };
    accepted(&mut fleet, at(1), &begin);
    play(&mut fleet, 2, &[], &mut |_, _, job| match job.action.name() {
        "rds-await-caught-up" => {
            Some(Outcome { read_back: ONLY_STANDALONE.to_owned(), ..outcome(OutcomeResult::Refused { retry: false }) })
        }
        name => Some(outcome(OutcomeResult::Done)).inspect(|_| assert_ne!(name, "rds-unfence")),
    });
    assert_eq!(run(&fleet).unwind, None);
    assert!(advice(&fleet).contains("meshctl failover maip --to us-west-2"), "{}", advice(&fleet));
    let forward = start(&fleet, WEST);
    assert!(matches!(give(&mut fleet, &forward), Reply::RunStarted { existing: false, .. }), "the advice works");
}

#[test]
fn a_retried_promotion_reads_the_fence_again() {
    let (mut fleet, mut databases) = held_at("rds-promote");
    give(&mut fleet, &retry());
    databases.play(&mut fleet, &[]);
    assert_eq!(databases.done[..2], ["rds-fence", "rds-promote"], "an intact fence needs no second reboot");
    assert_eq!(run(&fleet).state, RunState::Done);
}

#[test]
fn a_fence_that_was_reopened_during_a_hold_is_closed_and_caught_up_with_before_the_promotion() {
    let (mut fleet, mut databases) = held_at("rds-promote");
    databases.fenced = false;
    give(&mut fleet, &retry());
    databases.play(&mut fleet, &[]);
    assert_eq!(databases.done[..4], ["rds-fence", "rds-reboot", "rds-await-caught-up", "rds-promote"]);
    assert_eq!((&run(&fleet).state, databases.had_two_writers), (&RunState::Done, false));
}

#[test]
fn a_fence_that_cannot_be_read_again_needs_two_people() {
    let (mut fleet, mut databases) = held_at("rds-promote");
    give(&mut fleet, &retry());
    databases.play(&mut fleet, &[EAST]);
    assert!(!databases.promoted && matches!(run(&fleet).state, RunState::Held { need: Need::Consent { .. }, .. }));
    assert_eq!((give(&mut fleet, &approve("k1")), give(&mut fleet, &approve("k2"))), (Reply::Ok, Reply::Ok));
    databases.play(&mut fleet, &[EAST]);
    assert_eq!((&run(&fleet).state, databases.promoted), (&RunState::Done, true));
    assert!(
        !matches!(run(&fleet).measured, Some(crate::state::run::MeasuredLoss::Nothing { .. })),
        "no loss is not proven"
    );
}

#[test]
fn no_region_is_opened_beside_a_writer_in_a_third_region() {
    let seen = Command::NoteDrift {
        service: service("maip"),
        kind: alerts::Kind::SecondWriter,
        region: region("eu-central-1"),
        phase: crate::state::alert::DriftPhase::Blocked,
        text: "it was promoted by hand".to_owned(),
    };
    let mut idle = fleet();
    accepted(&mut idle, at(1), &seen);
    let begin = start(&idle, WEST);
    assert_eq!(refused(&mut idle, at(2), &begin), RefusalCode::Precondition);
    for order in [retry(), abort()] {
        let (mut fleet, mut databases) = held_at("rds-promote");
        assert_eq!((give(&mut fleet, &seen), give(&mut fleet, &order)), (Reply::Ok, Reply::Ok));
        databases.play(&mut fleet, &[]);
        assert!(databases.fenced && !databases.promoted, "{order:?}");
    }
}
