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
    /// The actions that were executed, oldest first.
    done: Vec<&'static str>,
    had_two_writers: bool,
}

impl Databases {
    fn execute(&mut self, job: &Job) -> Outcome {
        let name = job.action.name();
        if self.refuses == Some(name) {
            return Outcome { calls: 0, ..outcome(OutcomeResult::Refused { retry: false }) };
        }
        let calls = u32::from(job.action.mutates() && !(name == "rds-fence" && self.fenced));
        self.fenced = name == "rds-fence" || (self.fenced && name != "rds-unfence");
        let standalone = self.promoted && !job.action.mutates();
        self.promoted |= job.action.is_promotion();
        self.had_two_writers |= job.action.enables_writes() && self.promoted && !self.fenced;
        self.done.push(name);
        let read_back = if standalone { ONLY_STANDALONE } else { "{}" }.to_owned();
        Outcome { calls, read_back, ..outcome(OutcomeResult::Done) }
    }

    fn run_until_idle(&mut self, cluster: &mut ClusterState, absent_regions: &[&str]) {
        let from = cluster.now.as_millis() / 1000 + 1;
        run_until_idle(cluster, from, absent_regions, &mut |_, _, job| Some(self.execute(job)));
    }
}

/// A failover that has fenced the old primary, and is blocked because `action` is refused.
fn blocked_at(action: &'static str) -> (ClusterState, Databases) {
    let mut cluster = cluster();
    enroll(&mut cluster);
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let mut databases = Databases { refuses: Some(action), ..Databases::default() };
    databases.run_until_idle(&mut cluster, &[]);
    assert!(databases.fenced && matches!(run(&cluster).state, RunState::Blocked { .. }));
    databases.refuses = None;
    databases.done.clear();
    (cluster, databases)
}

/// The command is given a minute later.
fn apply_later(cluster: &mut ClusterState, command: &Command) -> Reply {
    cluster.apply(cluster.now.plus(Duration::from_secs(60)), command).reply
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

fn alert_text(cluster: &ClusterState) -> String {
    alerts::conditions(cluster, cluster.now).iter().map(alerts::AlertCondition::full_text).collect()
}

#[test]
fn an_abort_reads_the_target_before_it_unfences_the_old_primary() {
    let (mut cluster, mut databases) = blocked_at("rds-promote");
    assert_eq!(apply_later(&mut cluster, &abort()), Reply::Ok);
    databases.run_until_idle(&mut cluster, &[]);
    assert_eq!(databases.done, ["rds-check-replica", "rds-unfence"]);
    assert_eq!(run(&cluster).state, RunState::Compensated);
}

#[test]
fn an_abort_leaves_the_old_primary_fenced_if_somebody_has_promoted_the_target() {
    for action in ["rds-reboot", "rds-await-caught-up", "rds-promote"] {
        let (mut cluster, mut databases) = blocked_at(action);
        databases.promoted = true;
        for command in [abort(), retry()] {
            assert_eq!(apply_later(&mut cluster, &command), Reply::Ok);
            databases.run_until_idle(&mut cluster, &[]);
            assert!(databases.fenced, "held at {action}");
            assert!(
                alert_text(&cluster).contains("somebody has promoted the database in us-west-2"),
                "{}",
                alert_text(&cluster)
            );
        }
        assert!(
            matches!(apply_later(&mut cluster, &skip("k1")), Reply::Refused(_)),
            "nobody can approve a second writer"
        );
    }
}

#[test]
fn a_target_that_does_not_answer_keeps_the_old_primary_fenced_until_it_does() {
    let (mut cluster, mut databases) = blocked_at("rds-promote");
    apply_later(&mut cluster, &abort());
    databases.run_until_idle(&mut cluster, &[WEST]);
    assert!(databases.fenced && alert_text(&cluster).contains(&format!("--skip {CHECK}")), "{}", alert_text(&cluster));
    databases.run_until_idle(&mut cluster, &[]);
    assert_eq!((&run(&cluster).state, databases.fenced), (&RunState::Compensated, false));
}

#[test]
fn two_people_can_state_that_a_lost_target_accepts_no_writes() {
    let (mut cluster, mut databases) = blocked_at("rds-promote");
    apply_later(&mut cluster, &abort());
    databases.run_until_idle(&mut cluster, &[WEST]);
    for (key, stays_fenced) in [("k1", true), ("k2", false)] {
        assert_eq!(apply_later(&mut cluster, &skip(key)), Reply::Ok);
        databases.run_until_idle(&mut cluster, &[WEST]);
        assert_eq!(databases.fenced, stays_fenced, "after {key}");
    }
    assert_eq!(run(&cluster).state, RunState::Compensated);
}

#[test]
fn a_second_abort_does_not_leave_the_only_primary_fenced() {
    let (mut cluster, mut databases) = blocked_at("rds-promote");
    apply_later(&mut cluster, &abort());
    databases.run_until_idle(&mut cluster, &[WEST]);
    let Reply::Refused(refusal) = apply_later(&mut cluster, &abort()) else { panic!("nobody could write afterwards") };
    assert!(refusal.message.contains(&format!("--skip {CHECK}")), "{}", refusal.message);
}

#[test]
fn an_abort_is_blocked_for_the_read_of_its_target_however_short_the_fence_timeout_is() {
    let (mut cluster, _) = blocked_at("rds-promote");
    let steps = &mut cluster.runs.get_mut(&run_id()).expect("it is held").plan.steps;
    steps
        .iter_mut()
        .filter(|step| step.action.name() == "rds-fence")
        .for_each(|step| step.timeout = Duration::from_secs(2));
    apply_later(&mut cluster, &abort());
    let from = cluster.now.as_millis() / 1000 + 1;
    run_until_idle(&mut cluster, from, &[], &mut |_, _, _| Some(outcome(OutcomeResult::Refused { retry: true })));
    assert!(alert_text(&cluster).contains(&format!("--skip {CHECK}")), "{}", alert_text(&cluster));
}

#[test]
fn a_former_writer_can_be_adopted_only_if_it_was_seen_as_a_replica_since() {
    let adopts = |cluster: &ClusterState, to: &str| {
        let Command::StartRun { plan, .. } = start(cluster, to) else { panic!("a start") };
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
    let fail_over = |cluster: &mut ClusterState, to: &str, refuses| {
        let start_command = start(cluster, to);
        let Reply::RunStarted { run, .. } = apply_later(cluster, &start_command) else { panic!("it starts") };
        Databases { refuses, ..Databases::default() }.run_until_idle(cluster, &[]);
        run
    };
    let mut cluster = cluster();
    fail_over(&mut cluster, WEST, None);
    assert!(!adopts(&cluster, EAST), "its data is outdated");

    let run = fail_over(&mut cluster, EAST, Some("rds-await-caught-up"));
    apply_later(&mut cluster, &Command::Abort { run, by: "ann".to_owned(), reason: "stay".to_owned() });
    Databases::default().run_until_idle(&mut cluster, &[]);
    assert!(adopts(&cluster, EAST), "the aborted run saw it replicate");

    fail_over(&mut cluster, EAST, None);
    fail_over(&mut cluster, WEST, None);
    assert!(!adopts(&cluster, EAST), "it has written since");
}

#[test]
fn repeated_reads_of_a_fence_do_not_change_when_it_began() {
    let (mut cluster, mut databases) = blocked_at("rds-promote");
    let fence = StepId::new("rds-fence-database").expect("a name");
    let started_at = |cluster: &ClusterState| run(cluster).steps[&fence].forward.first_attempt_at();
    let first = started_at(&cluster).expect("it is fenced");
    databases.refuses = Some("rds-promote");
    for _ in 0..20 {
        cluster.now = cluster.now.plus(Duration::from_secs(600));
        assert_eq!(apply_later(&mut cluster, &retry()), Reply::Ok);
        databases.run_until_idle(&mut cluster, &[]);
    }
    assert_eq!(databases.done.iter().filter(|name| **name == "rds-fence").count(), 20);
    assert_eq!(started_at(&cluster), Some(first));
}

#[test]
fn an_abort_ends_a_moved_run_whose_verification_is_still_in_progress() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let mut verifying = None;
    run_until_idle(&mut cluster, 2, &[], &mut |cluster, _, job| {
        if job.action.role() == crate::plan::StepRole::Verify {
            verifying.get_or_insert_with(|| cluster.clone());
        }
        Some(done(job))
    });
    let mut cluster = verifying.expect("the plan verifies");
    assert_eq!(apply_later(&mut cluster, &abort()), Reply::Ok);
    assert!(run(&cluster).state.is_terminal() && run(&cluster).open_intents().next().is_none());
    assert_eq!(cluster.services[&service("shop")].active, region(WEST));
}

#[test]
fn a_read_of_the_target_does_not_outlast_a_pause() {
    let (mut cluster, mut databases) = blocked_at("rds-promote");
    apply_later(&mut cluster, &abort());
    while databases.done.is_empty() {
        let now = cluster.now;
        let due = engine::next(&cluster, &view(&cluster, now, &[]));
        assert_accepted(&mut cluster, now, due.first().expect("the read is due"));
        let open = run(&cluster).open_intents().next().map(|(step, dir, intent)| (step.id.clone(), dir, intent.seq));
        let Some((step, direction, seq)) = open else { continue };
        let outcome = databases.execute(&engine::job(&cluster, &run_id(), &step, direction, now).expect("a job"));
        assert_accepted(&mut cluster, now, &Command::FinishIntent { run: run_id(), step, direction, seq, outcome });
    }
    apply_later(&mut cluster, &Command::Pause { run: run_id(), by: "ann".to_owned() });
    databases.promoted = true;
    apply_later(&mut cluster, &Command::Resume { run: run_id(), by: "ann".to_owned() });
    let step = StepId::new("rds-fence-database").expect("a name");
    let unfence = Command::OpenIntent { run: run_id(), step, direction: Direction::Undo, agent: agent("east-a") };
    assert!(
        matches!(apply_later(&mut cluster, &unfence), Reply::Refused(_)),
        "every replica checks the leader's proposal"
    );
    databases.run_until_idle(&mut cluster, &[]);
    assert!(databases.fenced);
}

#[test]
fn a_switchover_is_not_rolled_back_automatically_once_its_target_was_promoted() {
    let mut cluster = cluster();
    let plan: Plan = plan_switchover(&cluster.services[&service("shop")], &region(WEST)).expect("a plan");
    let Command::StartRun { plan_hash, by, cause, loss, safety, approvals, .. } = start(&cluster, WEST) else {
        panic!("a start")
    };
    let start_command =
        Command::StartRun { plan: Box::new(plan), plan_hash, by, cause, loss, safety, approvals, parent: None };
    assert_accepted(&mut cluster, at(1), &start_command);
    run_until_idle(&mut cluster, 2, &[], &mut |_, _, job| match job.action.name() {
        "rds-await-caught-up" => {
            Some(Outcome { read_back: ONLY_STANDALONE.to_owned(), ..outcome(OutcomeResult::Refused { retry: false }) })
        }
        name => Some(outcome(OutcomeResult::Done)).inspect(|_| assert_ne!(name, "rds-unfence")),
    });
    assert_eq!(run(&cluster).rollback, None);
    assert!(alert_text(&cluster).contains("meshctl failover shop --to us-west-2"), "{}", alert_text(&cluster));
    let forward = start(&cluster, WEST);
    assert!(
        matches!(apply_later(&mut cluster, &forward), Reply::RunStarted { existing: false, .. }),
        "the advice works"
    );
}

#[test]
fn a_retried_promotion_reads_the_fence_again() {
    let (mut cluster, mut databases) = blocked_at("rds-promote");
    apply_later(&mut cluster, &retry());
    databases.run_until_idle(&mut cluster, &[]);
    assert_eq!(databases.done[..2], ["rds-fence", "rds-promote"], "an intact fence needs no second reboot");
    assert_eq!(run(&cluster).state, RunState::Done);
}

#[test]
fn a_fence_that_drifted_while_blocked_is_reapplied_with_a_catch_up_before_the_promotion() {
    let (mut cluster, mut databases) = blocked_at("rds-promote");
    databases.fenced = false;
    apply_later(&mut cluster, &retry());
    databases.run_until_idle(&mut cluster, &[]);
    assert_eq!(databases.done[..4], ["rds-fence", "rds-reboot", "rds-await-caught-up", "rds-promote"]);
    assert_eq!((&run(&cluster).state, databases.had_two_writers), (&RunState::Done, false));
}

#[test]
fn a_fence_that_cannot_be_read_again_needs_two_people() {
    let (mut cluster, mut databases) = blocked_at("rds-promote");
    apply_later(&mut cluster, &retry());
    databases.run_until_idle(&mut cluster, &[EAST]);
    assert!(
        !databases.promoted
            && matches!(run(&cluster).state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. })
    );
    assert_eq!(
        (apply_later(&mut cluster, &approve("k1")), apply_later(&mut cluster, &approve("k2"))),
        (Reply::Ok, Reply::Ok)
    );
    databases.run_until_idle(&mut cluster, &[EAST]);
    assert_eq!((&run(&cluster).state, databases.promoted), (&RunState::Done, true));
    assert!(
        !matches!(run(&cluster).measured_loss, Some(crate::state::run::MeasuredLoss::Nothing { .. })),
        "no loss is not proven"
    );
}

#[test]
fn no_region_is_unfenced_beside_a_writer_in_a_third_region() {
    let drift = Command::RecordDrift {
        service: service("shop"),
        kind: alerts::AlertKind::SecondWriter,
        region: region("eu-central-1"),
        phase: crate::state::alert::DriftPhase::Blocked,
        text: "it was promoted by hand".to_owned(),
    };
    let mut idle = cluster();
    assert_accepted(&mut idle, at(1), &drift);
    let start_command = start(&idle, WEST);
    assert_eq!(assert_refused(&mut idle, at(2), &start_command), RefusalCode::Precondition);
    for command in [retry(), abort()] {
        let (mut cluster, mut databases) = blocked_at("rds-promote");
        assert_eq!((apply_later(&mut cluster, &drift), apply_later(&mut cluster, &command)), (Reply::Ok, Reply::Ok));
        databases.run_until_idle(&mut cluster, &[]);
        assert!(databases.fenced && !databases.promoted, "{command:?}");
    }
}
