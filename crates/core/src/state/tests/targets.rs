//! The target of a failover fails while the run is going.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{accepted, all_done, approval, done, enroll, outcome, play, refused};
use crate::agent::execute::{Next, Progress};
use crate::apply::writers;
use crate::auth;
use crate::controller::evaluation::tests::stand::{EU, NOW, Stand, down, verdict};
use crate::controller::readiness::{Cause, Fitness, Looks, Obstacle};
use crate::controller::{ahead, engine, evaluation};
use crate::fixtures::{EAST, HASH, WEST, at, region, service, start, view};
use crate::health::{Evidence, Pattern, Verdict};
use crate::manifest::{LossPolicy, Resource, Standby};
use crate::model::ids::{Generation, RunId, StepId};
use crate::plan::job::Observation;
use crate::plan::{Action, Direction};
use crate::state::run::{Need, OutcomeResult, Run, RunState, WorkState};
use crate::state::{Command, Fleet, RefusalCode};

fn run_id() -> RunId {
    RunId::new("maip-g1").expect("a run")
}

fn run(fleet: &Fleet) -> &Run {
    &fleet.runs[&run_id()]
}

/// An automatic failover to the west has begun; Europe could take over too.
fn begun(behind: Duration) -> Stand {
    begin(Stand::outage().and_europe(behind))
}

fn begin(mut stand: Stand) -> Stand {
    stand.maip().manifest.standbys.insert(region(WEST), Standby { rank: Some(1), ..Standby::default() });
    let starts = stand.starts();
    let [begin] = starts.as_slice() else { panic!("one start: {starts:?}") };
    accepted(&mut stand.fleet, at(NOW), begin);
    assert_eq!(run(&stand.fleet).plan.to, region(WEST));
    stand
}

/// A few rounds of leader and agents; steps of these names are never finished.
fn rounds(fleet: &mut Fleet, from: u64, without: &[&str], stuck: &[&str]) -> u64 {
    for second in from..from + 20 {
        let view = view(fleet, at(second), without);
        for command in engine::next(fleet, &view) {
            fleet.apply(at(second), &command);
        }
        let run = run(fleet);
        let open = run.open_intents().filter(|(step, ..)| !stuck.contains(&step.action.name()));
        let open: Vec<_> = open.map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq)).collect();
        for (step, direction, seq) in open {
            let outcome = outcome(OutcomeResult::Done);
            accepted(fleet, at(second), &Command::CloseIntent { run: run_id(), step, direction, seq, outcome });
        }
    }
    from + 20
}

/// What the leader proposes when the west is lost, too.
fn west_is_lost(stand: &mut Stand, second: u64) -> Option<Command> {
    stand.now = at(second);
    stand.verdicts.insert(region(WEST), down());
    stand.due().into_iter().find(|command| matches!(command, Command::ChangeTarget { .. }))
}

fn state<'f>(fleet: &'f Fleet, step: &str) -> &'f WorkState {
    &run(fleet).steps[&StepId::new(step).expect("a step")].forward.state
}

#[test]
fn the_run_goes_on_to_the_next_standby_and_does_not_close_the_old_region_again() {
    let mut stand = begun(Duration::from_secs(5));
    let second = rounds(&mut stand.fleet, NOW + 1, &[], &["rds-await-caught-up"]);
    let change = west_is_lost(&mut stand, second).expect("Europe is ready");
    accepted(&mut stand.fleet, at(second), &change);

    let going = run(&stand.fleet);
    assert_eq!((&going.plan.to, going.plan.generation), (&region(EU), Generation(1)));
    assert!(going.former_targets[&region(WEST)].contains("is down"), "{:?}", going.former_targets);
    assert_eq!(going.loss, going.plan.loss, "the loss is that of the new target");
    assert_eq!(state(&stand.fleet, "rds-reboot-database"), &WorkState::Done);
    assert_eq!(state(&stand.fleet, "rds-check-replica-database"), &WorkState::Waiting, "Europe is looked at first");
    assert_eq!(west_is_lost(&mut stand, second + 1), None, "once is enough");

    let second = rounds(&mut stand.fleet, second + 1, &[WEST], &["rds-check-replica"]);
    assert_eq!(writers(&stand.maip().authority), [&region(EAST)], "no grant before the look at Europe");
    let mut fenced = 0;
    play(&mut stand.fleet, second, &[WEST], &mut |fleet, _, job| {
        fenced += usize::from(job.action.name() == "rds-reboot");
        assert!(writers(&fleet.services[&service("maip")].authority).len() <= 1);
        Some(done(job))
    });
    assert_eq!((&run(&stand.fleet).state, fenced), (&RunState::Done, 0));
    assert_eq!(stand.maip().active, region(EU));
    assert_eq!(writers(&stand.maip().authority), [&region(EU)]);
}

#[test]
fn a_target_that_has_write_authority_is_never_exchanged() {
    let mut stand = begun(Duration::from_secs(5));
    let early = west_is_lost(&mut stand, NOW + 1).expect("nothing was changed yet");
    let second = rounds(&mut stand.fleet, NOW + 2, &[], &["rds-promote"]);
    assert_eq!(writers(&stand.maip().authority), [&region(WEST)]);
    assert_eq!(west_is_lost(&mut stand, second), None);
    assert_eq!(refused(&mut stand.fleet, at(second), &early), RefusalCode::Precondition, "a leader that knew less");
    play(&mut stand.fleet, second, &[], &mut all_done);
    assert_eq!(stand.maip().active, region(WEST), "it goes forward");
}

#[test]
fn a_standby_that_was_down_when_a_person_chose_it_stays_the_target() {
    let mut stand = Stand::outage().and_europe(Duration::from_secs(5));
    let begin = start(&stand.fleet, WEST);
    accepted(&mut stand.fleet, at(NOW), &begin);
    assert_eq!(west_is_lost(&mut stand, NOW + 1), None, "it may answer nothing because it is idle");
    stand.verdicts.insert(region(WEST), verdict(Verdict::Down, Pattern::Outage, Some(NOW + 1)));
    let due = stand.due();
    assert!(due.iter().any(|command| matches!(command, Command::ChangeTarget { .. })), "it failed since: {due:?}");
}

#[test]
fn a_restart_of_the_target_s_agents_is_no_reason_for_another_target() {
    let stand = begun(Duration::from_secs(5));
    let goes_on = |silent: u64| {
        let now = at(NOW + silent);
        let mut observers = stand.observers.clone();
        for observer in observers.values_mut().filter(|observer| observer.region != region(EAST)) {
            observer.heard_at = Some(if observer.region == region(WEST) { at(NOW) } else { now });
        }
        let evidence = Evidence::new(now, at(0), observers, stand.sights.clone());
        let due = evaluation::commands(&stand.fleet, &[&stand.judged()], &evidence, &|_| HASH);
        due.iter().any(|command| matches!(command, Command::ChangeTarget { .. }))
    };
    assert!(!goes_on(10), "the run could not come back to the west");
    assert!(goes_on(15));
}

/// As [`begun`], with capacity that is made in the target.
fn begun_with_tasks() -> Stand {
    let mut stand = Stand::outage().and_europe(Duration::from_secs(5));
    let kind = crate::fixtures::task_service("api", &[EAST, WEST, EU].map(|name| (name, name)));
    stand.maip().manifest.resources.push(Resource { name: "api".to_owned(), kind });
    begin(stand)
}

#[test]
fn what_is_still_being_changed_in_a_lost_target_is_given_up_before_the_run_goes_on() {
    let mut stand = begun_with_tasks();
    let second = rounds(&mut stand.fleet, NOW + 1, &[], &["ecs-scale", "rds-await-caught-up"]);
    let change = west_is_lost(&mut stand, second).expect("Europe is ready");
    assert_eq!(refused(&mut stand.fleet, at(second), &change), RefusalCode::Precondition);
    let calls = ahead::in_the_way(&stand.fleet, &change);
    let [(_, _, seq)] = calls.as_slice() else { panic!("the tasks alone: {calls:?}") };
    let step = StepId::new("ecs-scale-api").expect("a step");
    let (direction, seq, outcome) = (Direction::Forward, *seq, outcome(OutcomeResult::Unknown));
    accepted(&mut stand.fleet, at(second), &Command::CloseIntent { run: run_id(), step, direction, seq, outcome });
    assert!(ahead::in_the_way(&stand.fleet, &change).is_empty());
    accepted(&mut stand.fleet, at(second), &change);
}

#[test]
fn the_run_names_what_it_leaves_behind_in_its_former_target() {
    let mut stand = begun_with_tasks();
    let second = rounds(&mut stand.fleet, NOW + 1, &[], &["rds-await-caught-up"]);
    let change = west_is_lost(&mut stand, second).expect("Europe is ready");
    accepted(&mut stand.fleet, at(second), &change);
    let left = run(&stand.fleet).timeline.iter().find(|entry| entry.text.starts_with("not undone: "));
    assert_eq!(left.map(|entry| entry.text.as_str()), Some("not undone: ecs-scale-api in us-west-2"));
}

#[test]
fn the_notice_of_a_run_that_changed_its_target_names_the_report_of_that_run() {
    let mut stand = begun(Duration::from_secs(5));
    let change = west_is_lost(&mut stand, NOW + 1).expect("Europe is ready");
    let Command::ChangeTarget { plan, .. } = &change else { panic!("{change:?}") };
    let messages = plan.steps.iter().filter_map(|step| match &step.action {
        Action::SnsNotify { message, .. } => Some(message.as_str()),
        _ => None,
    });
    let messages: Vec<&str> = messages.collect();
    assert!(!messages.is_empty());
    assert!(messages.iter().all(|message| message.ends_with("meshctl run show maip-g1")), "{messages:?}");
}

#[test]
fn a_run_does_not_go_on_to_a_standby_that_could_not_take_over_when_it_was_last_looked_at() {
    let mut stand = begun(Duration::from_secs(5));
    stand.now = at(NOW + 1);
    stand.verdicts.insert(region(WEST), down());
    let goes_on = |cause: Cause| {
        let obstacle = Obstacle { cause, text: "why".to_owned() };
        let looks = Looks {
            version: stand.fleet.services[&service("maip")].version,
            active: region(EAST),
            regions: BTreeMap::from([(region(EU), Fitness::Unfit(obstacle))]),
        };
        let mut evidence = stand.evidence();
        evidence.looks.insert(service("maip"), looks);
        let due = evaluation::commands(&stand.fleet, &[&stand.judged()], &evidence, &|_| HASH);
        due.iter().any(|command| matches!(command, Command::ChangeTarget { .. }))
    };
    assert!(!goes_on(Cause::Replica), "the west may answer again, and the run could not go back to it");
    assert!(goes_on(Cause::Lag), "the expected loss decides about that");
}

#[test]
fn a_target_that_somebody_promoted_by_hand_is_never_exchanged() {
    let saw = |read_back: &str| Observation::Satisfied { read_back: read_back.to_owned() };
    for (looked, goes_on) in [
        (saw(r#"{"source":"maip-prod-postgres","status":"available"}"#), true),
        (saw(r#"{"source":null,"standalone":true,"status":"available"}"#), false),
        (Observation::writes_alone("in any words"), false),
        (Observation::blocked("the target accepts writes of its own"), true),
    ] {
        let mut stand = begun(Duration::from_secs(5));
        let rested = play(&mut stand.fleet, NOW + 1, &[], &mut |_, _, job| match job.action.name() {
            "rds-check-replica" => match crate::agent::execute::next(job, &Progress::default(), &looked, true) {
                Next::Finish(outcome) => Some(outcome),
                Next::Call { .. } | Next::Wait(_) => None,
            },
            "rds-fence" => Some(outcome(OutcomeResult::Refused { retry: false })),
            _ => Some(outcome(OutcomeResult::Done)),
        });
        let change = west_is_lost(&mut stand, rested + 1);
        assert_eq!(change.is_some(), goes_on, "clients may write in the west: {looked:?}");
    }
}

#[test]
fn a_plan_that_grants_before_the_look_at_the_new_target_is_refused() {
    let mut stand = begun(Duration::from_secs(5));
    let mut change = west_is_lost(&mut stand, NOW + 1).expect("Europe is ready");
    if let Command::ChangeTarget { plan, .. } = &mut change {
        let look = StepId::new("rds-check-replica-database").expect("a step");
        plan.steps.iter_mut().filter(|step| step.action == Action::Grant).for_each(|step| {
            assert!(step.after.remove(&look));
        });
    }
    assert_eq!(refused(&mut stand.fleet, at(NOW + 1), &change), RefusalCode::Invalid);
}

#[test]
fn a_silent_target_is_not_given_write_authority_while_another_standby_may_take_its_place() {
    let mut stand = begun(Duration::from_secs(5));
    let second = rounds(&mut stand.fleet, NOW + 1, &[], &["rds-await-caught-up"]);
    let open = run(&stand.fleet).open_intents().next().map(|(step, way, intent)| (step.id.clone(), way, intent.seq));
    let (step, direction, seq) = open.expect("the wait for the last writes");
    let done = Command::CloseIntent { run: run_id(), step, direction, seq, outcome: outcome(OutcomeResult::Done) };
    accepted(&mut stand.fleet, at(second), &done);
    let grants = |stand: &Stand, second: u64| {
        let due = engine::next(&stand.fleet, &view(&stand.fleet, at(second), &[WEST]));
        due.iter().any(|command| matches!(command, Command::Grant { .. }))
    };
    assert!(!grants(&stand, second + 1));
    assert!(grants(&stand, second + 31), "without another standby the run waits for its target, as ever");
}

#[test]
fn a_consent_counts_only_for_the_target_that_people_saw() {
    let mut stand = begun(Duration::from_secs(5));
    enroll(&mut stand.fleet);
    let rested = play(&mut stand.fleet, NOW + 1, &[EAST], &mut all_done);
    let asked = |fleet: &Fleet| matches!(&run(fleet).state, RunState::Held { need: Need::Consent { .. }, .. });
    assert!(asked(&stand.fleet), "{:?}", run(&stand.fleet).state);
    let subject = auth::loss_subject(&run_id(), &HASH, &run(&stand.fleet).loss);
    for key in ["k1", "k2"] {
        let approve = Command::Approve { run: run_id(), approval: approval(key, &subject, 99_999), by: "x".to_owned() };
        accepted(&mut stand.fleet, at(rested + 1), &approve);
    }
    assert_eq!(run(&stand.fleet).state, RunState::Running);
    let mut change = west_is_lost(&mut stand, rested + 1).expect("Europe is ready");
    if let Command::ChangeTarget { plan_hash, .. } = &mut change {
        plan_hash.0 = [8; 32];
    }
    accepted(&mut stand.fleet, at(rested + 1), &change);
    play(&mut stand.fleet, rested + 2, &[EAST, WEST], &mut all_done);
    assert!(asked(&stand.fleet), "{:?}", run(&stand.fleet).state);
    assert_eq!(writers(&stand.maip().authority), [&region(EAST)], "nobody else writes");
}

#[test]
fn a_fence_that_may_have_been_applied_is_undone_by_an_abort_after_the_run_went_on_to_another_region() {
    let mut stand = begun(Duration::from_secs(5));
    enroll(&mut stand.fleet);
    let rested = play(&mut stand.fleet, NOW + 1, &[], &mut |_, _, job| {
        let is_lost = job.action.name() == "rds-fence";
        Some(outcome(if is_lost { OutcomeResult::Unknown } else { OutcomeResult::Done }))
    });
    let subject = auth::loss_subject(&run_id(), &HASH, &run(&stand.fleet).loss);
    for key in ["k1", "k2"] {
        let approve = Command::Approve { run: run_id(), approval: approval(key, &subject, 99_999), by: "x".to_owned() };
        accepted(&mut stand.fleet, at(rested + 1), &approve);
    }
    assert!(matches!(state(&stand.fleet, "rds-fence-database"), WorkState::Skipped { .. }));
    let change = west_is_lost(&mut stand, rested + 1).expect("Europe is ready");
    accepted(&mut stand.fleet, at(rested + 1), &change);
    assert_eq!(state(&stand.fleet, "rds-fence-database"), &WorkState::Waiting, "the consent was for the west");

    let abort = Command::Abort { run: run_id(), by: "operator".to_owned(), reason: "the east is back".to_owned() };
    accepted(&mut stand.fleet, at(rested + 2), &abort);
    let mut undone = Vec::new();
    play(&mut stand.fleet, rested + 3, &[WEST], &mut |_, _, job| {
        undone.push(job.action.name());
        Some(outcome(OutcomeResult::Done))
    });
    assert_eq!(undone, ["rds-check-replica", "rds-unfence"], "else nobody could write anywhere");
    assert_eq!(run(&stand.fleet).state, RunState::Compensated);
}

#[test]
fn a_standby_that_lacks_more_than_was_accepted_needs_a_person() {
    let mut stand = begun(Duration::from_secs(45));
    assert_eq!(west_is_lost(&mut stand, NOW + 1), None);
    stand.maip().manifest.policy.loss = LossPolicy::Accept;
    assert!(west_is_lost(&mut stand, NOW + 1).is_some());
}
