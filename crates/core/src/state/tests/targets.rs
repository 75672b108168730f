//! The target of a failover fails while the run is going.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{all_done, approval, assert_accepted, assert_refused, done, enroll, outcome, run_until_idle};
use crate::agent::execute::{IntentProgress, NextAction};
use crate::apply::writers;
use crate::auth;
use crate::controller::evaluation::tests::harness::{EU, Harness, NOW, down, health};
use crate::controller::readiness::{NotReadyCause, ReadinessBlocker, ReadinessChecks, StandbyReadiness};
use crate::controller::{engine, evaluation, lookahead};
use crate::fixtures::{EAST, HASH, WEST, at, region, service, start, view};
use crate::health::{Evidence, FailurePattern, HealthStatus};
use crate::manifest::{LossPolicy, Resource, Standby};
use crate::model::ids::{Generation, RunId, StepId};
use crate::plan::job::ResourceObservation;
use crate::plan::{Action, Direction};
use crate::state::run::{ExecutionState, OutcomeResult, RequiredAction, Run, RunState};
use crate::state::{ClusterState, Command, RefusalCode};

fn run_id() -> RunId {
    RunId::new("shop-g1").expect("a run")
}

fn run(cluster: &ClusterState) -> &Run {
    &cluster.runs[&run_id()]
}

/// An automatic failover to the west has begun; Europe could take over too.
fn started(behind: Duration) -> Harness {
    start_failover(Harness::outage().with_europe(behind))
}

fn start_failover(mut harness: Harness) -> Harness {
    harness.shop().manifest.standbys.insert(region(WEST), Standby { rank: Some(1), ..Standby::default() });
    let starts = harness.starts();
    let [start_command] = starts.as_slice() else { panic!("one start: {starts:?}") };
    assert_accepted(&mut harness.cluster, at(NOW), start_command);
    assert_eq!(run(&harness.cluster).plan.to, region(WEST));
    harness
}

/// A few rounds of leader and agents; steps of these names are never finished.
fn rounds(cluster: &mut ClusterState, from: u64, absent_regions: &[&str], stuck: &[&str]) -> u64 {
    for second in from..from + 20 {
        let view = view(cluster, at(second), absent_regions);
        for command in engine::next(cluster, &view) {
            cluster.apply(at(second), &command);
        }
        let run = run(cluster);
        let open = run.open_intents().filter(|(step, ..)| !stuck.contains(&step.action.name()));
        let open: Vec<_> = open.map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq)).collect();
        for (step, direction, seq) in open {
            let outcome = outcome(OutcomeResult::Done);
            assert_accepted(
                cluster,
                at(second),
                &Command::FinishIntent { run: run_id(), step, direction, seq, outcome },
            );
        }
    }
    from + 20
}

/// What the leader proposes when the west is lost, too.
fn west_is_lost(harness: &mut Harness, second: u64) -> Option<Command> {
    harness.now = at(second);
    harness.region_health.insert(region(WEST), down());
    harness.due().into_iter().find(|command| matches!(command, Command::ChangeTarget { .. }))
}

fn state<'f>(cluster: &'f ClusterState, step: &str) -> &'f ExecutionState {
    &run(cluster).steps[&StepId::new(step).expect("a step")].forward.state
}

#[test]
fn the_run_switches_to_the_next_standby_and_does_not_fence_the_old_region_again() {
    let mut harness = started(Duration::from_secs(5));
    let second = rounds(&mut harness.cluster, NOW + 1, &[], &["rds-await-caught-up"]);
    let change = west_is_lost(&mut harness, second).expect("Europe is ready");
    assert_accepted(&mut harness.cluster, at(second), &change);

    let running = run(&harness.cluster);
    assert_eq!((&running.plan.to, running.plan.generation), (&region(EU), Generation(1)));
    assert!(running.former_targets[&region(WEST)].contains("is down"), "{:?}", running.former_targets);
    assert_eq!(running.loss, running.plan.loss, "the loss is that of the new target");
    assert_eq!(state(&harness.cluster, "rds-reboot-database"), &ExecutionState::Done);
    assert_eq!(
        state(&harness.cluster, "rds-check-replica-database"),
        &ExecutionState::Waiting,
        "Europe is looked at first"
    );
    assert_eq!(west_is_lost(&mut harness, second + 1), None, "once is enough");

    let second = rounds(&mut harness.cluster, second + 1, &[WEST], &["rds-check-replica"]);
    assert_eq!(writers(&harness.shop().authority), [&region(EAST)], "no grant before the look at Europe");
    let mut fenced = 0;
    run_until_idle(&mut harness.cluster, second, &[WEST], &mut |cluster, _, job| {
        fenced += usize::from(job.action.name() == "rds-reboot");
        assert!(writers(&cluster.services[&service("shop")].authority).len() <= 1);
        Some(done(job))
    });
    assert_eq!((&run(&harness.cluster).state, fenced), (&RunState::Done, 0));
    assert_eq!(harness.shop().active, region(EU));
    assert_eq!(writers(&harness.shop().authority), [&region(EU)]);
}

#[test]
fn a_target_that_has_write_authority_is_never_exchanged() {
    let mut harness = started(Duration::from_secs(5));
    let early = west_is_lost(&mut harness, NOW + 1).expect("nothing was changed yet");
    let second = rounds(&mut harness.cluster, NOW + 2, &[], &["rds-promote"]);
    assert_eq!(writers(&harness.shop().authority), [&region(WEST)]);
    assert_eq!(west_is_lost(&mut harness, second), None);
    assert_eq!(
        assert_refused(&mut harness.cluster, at(second), &early),
        RefusalCode::Precondition,
        "a leader that knew less"
    );
    run_until_idle(&mut harness.cluster, second, &[], &mut all_done);
    assert_eq!(harness.shop().active, region(WEST), "it goes forward");
}

#[test]
fn a_standby_that_was_down_when_a_person_chose_it_stays_the_target() {
    let mut harness = Harness::outage().with_europe(Duration::from_secs(5));
    let start_command = start(&harness.cluster, WEST);
    assert_accepted(&mut harness.cluster, at(NOW), &start_command);
    assert_eq!(west_is_lost(&mut harness, NOW + 1), None, "it may answer nothing because it is idle");
    harness.region_health.insert(region(WEST), health(HealthStatus::Down, FailurePattern::Outage, Some(NOW + 1)));
    let due = harness.due();
    assert!(due.iter().any(|command| matches!(command, Command::ChangeTarget { .. })), "it failed since: {due:?}");
}

#[test]
fn a_restart_of_the_target_s_agents_is_no_reason_for_another_target() {
    let harness = started(Duration::from_secs(5));
    let changes_target = |silent: u64| {
        let now = at(NOW + silent);
        let mut observers = harness.observers.clone();
        for observer in observers.values_mut().filter(|observer| observer.region != region(EAST)) {
            observer.last_seen_at = Some(if observer.region == region(WEST) { at(NOW) } else { now });
        }
        let evidence = Evidence::new(now, at(0), observers, harness.observations.clone());
        let due = evaluation::commands(&harness.cluster, &[&harness.evaluate()], &evidence, &|_| HASH);
        due.iter().any(|command| matches!(command, Command::ChangeTarget { .. }))
    };
    assert!(!changes_target(10), "the run could not come back to the west");
    assert!(changes_target(15));
}

/// As [`started`], with capacity that is created in the target.
fn started_with_tasks() -> Harness {
    let mut harness = Harness::outage().with_europe(Duration::from_secs(5));
    let kind = crate::fixtures::task_service("api", &[EAST, WEST, EU].map(|name| (name, name)));
    harness.shop().manifest.resources.push(Resource { name: "api".to_owned(), kind });
    start_failover(harness)
}

#[test]
fn mutations_in_a_lost_target_are_cancelled_before_the_target_changes() {
    let mut harness = started_with_tasks();
    let second = rounds(&mut harness.cluster, NOW + 1, &[], &["ecs-scale", "rds-await-caught-up"]);
    let change = west_is_lost(&mut harness, second).expect("Europe is ready");
    assert_eq!(assert_refused(&mut harness.cluster, at(second), &change), RefusalCode::Precondition);
    let calls = lookahead::blockers(&harness.cluster, &change);
    let [(_, _, seq)] = calls.as_slice() else { panic!("the tasks alone: {calls:?}") };
    let step = StepId::new("ecs-scale-api").expect("a step");
    let (direction, seq, outcome) = (Direction::Forward, *seq, outcome(OutcomeResult::Unknown));
    assert_accepted(
        &mut harness.cluster,
        at(second),
        &Command::FinishIntent { run: run_id(), step, direction, seq, outcome },
    );
    assert!(lookahead::blockers(&harness.cluster, &change).is_empty());
    assert_accepted(&mut harness.cluster, at(second), &change);
}

#[test]
fn the_run_lists_the_steps_not_undone_in_its_former_target() {
    let mut harness = started_with_tasks();
    let second = rounds(&mut harness.cluster, NOW + 1, &[], &["rds-await-caught-up"]);
    let change = west_is_lost(&mut harness, second).expect("Europe is ready");
    assert_accepted(&mut harness.cluster, at(second), &change);
    let left = run(&harness.cluster).timeline.iter().find(|entry| entry.text.starts_with("not undone: "));
    assert_eq!(left.map(|entry| entry.text.as_str()), Some("not undone: ecs-scale-api in us-west-2"));
}

#[test]
fn the_notification_of_a_run_that_changed_its_target_names_the_report_of_that_run() {
    let mut harness = started(Duration::from_secs(5));
    let change = west_is_lost(&mut harness, NOW + 1).expect("Europe is ready");
    let Command::ChangeTarget { plan, .. } = &change else { panic!("{change:?}") };
    let messages = plan.steps.iter().filter_map(|step| match &step.action {
        Action::SnsNotify { message, .. } => Some(message.as_str()),
        _ => None,
    });
    let messages: Vec<&str> = messages.collect();
    assert!(!messages.is_empty());
    assert!(messages.iter().all(|message| message.ends_with("meshctl run show shop-g1")), "{messages:?}");
}

#[test]
fn a_run_does_not_switch_to_a_standby_that_could_not_take_over_when_it_was_last_checked() {
    let mut harness = started(Duration::from_secs(5));
    harness.now = at(NOW + 1);
    harness.region_health.insert(region(WEST), down());
    let changes_target = |cause: NotReadyCause| {
        let blocker = ReadinessBlocker { cause, text: "why".to_owned() };
        let checks = ReadinessChecks {
            version: harness.cluster.services[&service("shop")].version,
            active: region(EAST),
            regions: BTreeMap::from([(region(EU), StandbyReadiness::NotReady(blocker))]),
        };
        let mut evidence = harness.evidence();
        evidence.readiness_checks.insert(service("shop"), checks);
        let due = evaluation::commands(&harness.cluster, &[&harness.evaluate()], &evidence, &|_| HASH);
        due.iter().any(|command| matches!(command, Command::ChangeTarget { .. }))
    };
    assert!(!changes_target(NotReadyCause::Replica), "the west may answer again, and the run could not go back to it");
    assert!(changes_target(NotReadyCause::Lag), "the expected loss decides about that");
}

#[test]
fn a_target_that_somebody_promoted_manually_is_never_exchanged() {
    let satisfied = |read_back: &str| ResourceObservation::Satisfied { read_back: read_back.to_owned() };
    for (observation, changes_target) in [
        (satisfied(r#"{"source":"shop-prod-postgres","status":"available"}"#), true),
        (satisfied(r#"{"source":null,"standalone":true,"status":"available"}"#), false),
        (ResourceObservation::standalone("in any words"), false),
        (ResourceObservation::blocked("the target accepts writes of its own"), true),
    ] {
        let mut harness = started(Duration::from_secs(5));
        let idle_at = run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut |_, _, job| match job.action.name() {
            "rds-check-replica" => {
                match crate::agent::execute::next(job, &IntentProgress::default(), &observation, true) {
                    NextAction::Finish(outcome) => Some(outcome),
                    NextAction::Call { .. } | NextAction::Wait(_) => None,
                }
            }
            "rds-fence" => Some(outcome(OutcomeResult::Refused { retry: false })),
            _ => Some(outcome(OutcomeResult::Done)),
        });
        let change = west_is_lost(&mut harness, idle_at + 1);
        assert_eq!(change.is_some(), changes_target, "clients may write in the west: {observation:?}");
    }
}

#[test]
fn a_plan_that_grants_before_the_preflight_of_the_new_target_is_refused() {
    let mut harness = started(Duration::from_secs(5));
    let mut change = west_is_lost(&mut harness, NOW + 1).expect("Europe is ready");
    if let Command::ChangeTarget { plan, .. } = &mut change {
        let preflight = StepId::new("rds-check-replica-database").expect("a step");
        plan.steps.iter_mut().filter(|step| step.action == Action::Grant).for_each(|step| {
            assert!(step.after.remove(&preflight));
        });
    }
    assert_eq!(assert_refused(&mut harness.cluster, at(NOW + 1), &change), RefusalCode::Invalid);
}

#[test]
fn an_unreachable_target_is_not_given_write_authority_while_another_standby_may_take_its_place() {
    let mut harness = started(Duration::from_secs(5));
    let second = rounds(&mut harness.cluster, NOW + 1, &[], &["rds-await-caught-up"]);
    let open =
        run(&harness.cluster).open_intents().next().map(|(step, dir, intent)| (step.id.clone(), dir, intent.seq));
    let (step, direction, seq) = open.expect("the wait for the last writes");
    let done = Command::FinishIntent { run: run_id(), step, direction, seq, outcome: outcome(OutcomeResult::Done) };
    assert_accepted(&mut harness.cluster, at(second), &done);
    let grants = |harness: &Harness, second: u64| {
        let due = engine::next(&harness.cluster, &view(&harness.cluster, at(second), &[WEST]));
        due.iter().any(|command| matches!(command, Command::Grant { .. }))
    };
    assert!(!grants(&harness, second + 1));
    assert!(grants(&harness, second + 31), "without another standby the run waits for its target, as ever");
}

#[test]
fn a_loss_approval_counts_only_for_the_target_that_people_saw() {
    let mut harness = started(Duration::from_secs(5));
    enroll(&mut harness.cluster);
    let idle_at = run_until_idle(&mut harness.cluster, NOW + 1, &[EAST], &mut all_done);
    let needs_loss_approval = |cluster: &ClusterState| {
        matches!(&run(cluster).state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. })
    };
    assert!(needs_loss_approval(&harness.cluster), "{:?}", run(&harness.cluster).state);
    let subject = auth::loss_subject(&run_id(), &HASH, &run(&harness.cluster).loss);
    for key in ["k1", "k2"] {
        let approve = Command::Approve { run: run_id(), approval: approval(key, &subject, 99_999), by: "x".to_owned() };
        assert_accepted(&mut harness.cluster, at(idle_at + 1), &approve);
    }
    assert_eq!(run(&harness.cluster).state, RunState::Running);
    let mut change = west_is_lost(&mut harness, idle_at + 1).expect("Europe is ready");
    if let Command::ChangeTarget { plan_hash, .. } = &mut change {
        plan_hash.0 = [8; 32];
    }
    assert_accepted(&mut harness.cluster, at(idle_at + 1), &change);
    run_until_idle(&mut harness.cluster, idle_at + 2, &[EAST, WEST], &mut all_done);
    assert!(needs_loss_approval(&harness.cluster), "{:?}", run(&harness.cluster).state);
    assert_eq!(writers(&harness.shop().authority), [&region(EAST)], "nobody else writes");
}

#[test]
fn a_fence_that_may_have_been_applied_is_undone_by_an_abort_after_the_run_switched_to_another_region() {
    let mut harness = started(Duration::from_secs(5));
    enroll(&mut harness.cluster);
    let idle_at = run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut |_, _, job| {
        let is_lost = job.action.name() == "rds-fence";
        Some(outcome(if is_lost { OutcomeResult::Unknown } else { OutcomeResult::Done }))
    });
    let subject = auth::loss_subject(&run_id(), &HASH, &run(&harness.cluster).loss);
    for key in ["k1", "k2"] {
        let approve = Command::Approve { run: run_id(), approval: approval(key, &subject, 99_999), by: "x".to_owned() };
        assert_accepted(&mut harness.cluster, at(idle_at + 1), &approve);
    }
    assert!(matches!(state(&harness.cluster, "rds-fence-database"), ExecutionState::Skipped { .. }));
    let change = west_is_lost(&mut harness, idle_at + 1).expect("Europe is ready");
    assert_accepted(&mut harness.cluster, at(idle_at + 1), &change);
    assert_eq!(
        state(&harness.cluster, "rds-fence-database"),
        &ExecutionState::Waiting,
        "the approval was for the west"
    );

    let abort = Command::Abort { run: run_id(), by: "operator".to_owned(), reason: "the east is back".to_owned() };
    assert_accepted(&mut harness.cluster, at(idle_at + 2), &abort);
    let mut undone = Vec::new();
    run_until_idle(&mut harness.cluster, idle_at + 3, &[WEST], &mut |_, _, job| {
        undone.push(job.action.name());
        Some(outcome(OutcomeResult::Done))
    });
    assert_eq!(undone, ["rds-check-replica", "rds-unfence"], "else nobody could write anywhere");
    assert_eq!(run(&harness.cluster).state, RunState::Compensated);
}

#[test]
fn a_standby_that_lacks_more_than_was_accepted_needs_a_person() {
    let mut harness = started(Duration::from_secs(45));
    assert_eq!(west_is_lost(&mut harness, NOW + 1), None);
    harness.shop().manifest.policy.loss = LossPolicy::Accept;
    assert!(west_is_lost(&mut harness, NOW + 1).is_some());
}
