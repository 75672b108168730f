//! A failover waits for nothing else that is done for its service, and what it ends can do no more harm.

use std::ops::Range;

use super::{accepted, all_done, outcome, play, refused};
use crate::alerts;
use crate::controller::engine;
use crate::fixtures::{EAST, HASH, WEST, at, fleet, region, service, start, view};
use crate::kinds::rds::RdsStep;
use crate::model::ids::{RunId, StepId};
use crate::plan::job::Job;
use crate::plan::{Action, Direction, Plan, PlanKind, ResourceStep};
use crate::planner::{plan_protect, plan_switchover};
use crate::state::run::{Cause, Need, OutcomeResult, Run, RunState, WorkState};
use crate::state::{Command, Fleet, RefusalCode, Reply, Service};

fn maip(fleet: &Fleet) -> &Service {
    &fleet.services[&service("maip")]
}

fn current(fleet: &Fleet) -> &Run {
    &fleet.runs[maip(fleet).current_run.as_ref().expect("a run is going")]
}

fn begin(fleet: &mut Fleet, second: u64, plan: Plan) -> RunId {
    let begin = Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "operator".to_owned(),
        cause: Cause::Asked,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    let Reply::RunStarted { run, existing: false } = accepted(fleet, at(second), &begin) else { panic!("it begins") };
    run
}

fn fail_over(fleet: &mut Fleet, second: u64, to: &str) -> RunId {
    let Command::StartRun { plan, .. } = start(fleet, to) else { panic!("a start") };
    begin(fleet, second, *plan)
}

/// Leader and agents work for some seconds. What does not `work` stays with its agent.
fn advance(fleet: &mut Fleet, seconds: Range<u64>, works: impl Fn(&Job) -> bool) {
    for second in seconds {
        for command in engine::next(fleet, &view(fleet, at(second), &[])) {
            fleet.apply(at(second), &command);
        }
        let of = |run: &Run| {
            let open = run.open_intents().map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq));
            open.map(|(step, direction, seq)| (run.id.clone(), step, direction, seq)).collect::<Vec<_>>()
        };
        let open: Vec<_> = fleet.live_runs().flat_map(|(_, run)| of(run)).collect();
        for (run, step, direction, seq) in open {
            let job = engine::job(fleet, &run, &step, direction, at(second)).expect("an open intent has a job");
            if works(&job) {
                let outcome = outcome(OutcomeResult::Done);
                accepted(fleet, at(second), &Command::CloseIntent { run, step, direction, seq, outcome });
            }
        }
    }
}

/// The service has moved west, and the east becomes its standby again: its replica is there, and does not follow yet.
fn protecting() -> (Fleet, u64) {
    let mut fleet = fleet();
    fail_over(&mut fleet, 1, WEST);
    let second = play(&mut fleet, 2, &[], &mut all_done);
    let plan = plan_protect(maip(&fleet), Some(&region(EAST))).expect("a plan");
    begin(&mut fleet, second, plan);
    let waits = |job: &Job| {
        matches!(
            job.action,
            Action::Resource(ResourceStep::Rds(RdsStep::AwaitLag { .. }))
                | Action::Resource(ResourceStep::Rds(RdsStep::Snapshot { .. }))
        )
    };
    advance(&mut fleet, second..second + 20, |job| !waits(job));
    (fleet, second + 20)
}

fn switching() -> Fleet {
    let mut fleet = fleet();
    let plan = plan_switchover(maip(&fleet), &region(WEST)).expect("a plan");
    begin(&mut fleet, 1, plan);
    fleet
}

#[test]
fn a_failover_ends_the_making_of_a_standby_and_says_what_that_means() {
    let (mut fleet, second) = protecting();
    let protect = current(&fleet).clone();
    assert!(protect.open_intents().count() > 0, "its agents are at work");
    assert!(protect.ends_in_words(&region(EAST)).contains("so us-east-1 cannot take over"));
    let run = fail_over(&mut fleet, second, EAST);
    assert!(matches!(&fleet.runs[&protect.id].state, RunState::Refused { reason } if reason.contains(run.as_str())));
    assert_eq!(current(&fleet).id, run);
    assert_eq!(engine::needless(&fleet).len(), protect.open_intents().count(), "its agents are asked to stop");
    assert!(fleet.stopped(at(second)).any(|id| *id == protect.id), "and may start no call until they know");
    play(&mut fleet, second + 1, &[], &mut all_done);
    assert_eq!(maip(&fleet).active, region(EAST));
}

#[test]
fn nobody_is_paged_less_because_a_standby_is_being_made() {
    let (fleet, _) = protecting();
    assert!(fleet.moving(maip(&fleet)).is_none(), "it answers no outage");
    assert!(maip(&fleet).gives_up_unasked(current(&fleet)), "an automatic failover does not wait for it, either");
}

#[test]
fn a_planned_move_whose_old_region_is_lost_is_turned_into_a_forced_one() {
    let mut fleet = switching();
    advance(&mut fleet, 2..20, |job| job.region.as_str() != EAST);
    let planned = current(&fleet).id.clone();
    let run = fail_over(&mut fleet, 20, WEST);
    assert!(matches!(fleet.runs[&planned].state, RunState::Refused { .. }));
    play(&mut fleet, 21, &[EAST], &mut all_done);
    let consent = matches!(&fleet.runs[&run].state, RunState::Held { need: Need::Consent { .. }, .. });
    assert!(consent, "two people decide about the lost region: {:?}", fleet.runs[&run].state);
}

#[test]
fn a_planned_move_that_has_closed_its_old_region_is_what_a_failover_would_do() {
    let mut fleet = switching();
    advance(&mut fleet, 2..30, |job| !job.action.is_promotion());
    let (run, maip) = (current(&fleet), maip(&fleet));
    assert!(maip.does_already(run, PlanKind::Failover, None));
    assert!(maip.does_already(run, PlanKind::Failover, Some(&region(WEST))));
    let forced = start(&fleet, WEST);
    assert_eq!(refused(&mut fleet, at(31), &forced), RefusalCode::Conflict, "there would be two promotions");
}

/// Its fence makes the old region look down.
#[test]
fn the_mesh_itself_never_ends_a_planned_move_that_goes_on() {
    let mut fleet = switching();
    advance(&mut fleet, 2..20, |job| {
        !matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. })))
    });
    assert!(!maip(&fleet).gives_up_unasked(current(&fleet)));
    assert!(maip(&fleet).gives_up(current(&fleet), PlanKind::Failover), "people may");
}

/// The run was aborted, and then its old region was lost: what would open that region may still arrive.
#[test]
fn a_failover_begins_while_another_is_undone_and_waits_out_what_opens_the_old_region() {
    let mut fleet = fleet();
    let first = fail_over(&mut fleet, 1, WEST);
    advance(&mut fleet, 2..20, |job| {
        !matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. })))
    });
    let abort = Command::Abort { run: first.clone(), by: "ann".to_owned(), reason: "a mistake".to_owned() };
    accepted(&mut fleet, at(20), &abort);
    advance(&mut fleet, 21..25, |job| job.direction == Direction::Forward || !job.action.mutates());
    assert!(current(&fleet).open_intents().any(|(_, direction, _)| direction == Direction::Undo));

    let second = fail_over(&mut fleet, 25, WEST);
    assert_ne!(first, second);
    advance(&mut fleet, 26..600, |_| true);
    let fence = StepId::new("rds-fence-database").expect("a name");
    let attempts = |fleet: &Fleet| fleet.runs[&second].steps[&fence].forward.intents.len();
    assert_eq!(attempts(&fleet), 0);
    let waits = alerts::waits(&fleet, &fleet.runs[&second], at(600));
    assert!(waits[0].reason.contains("a call of an earlier run may still change"), "{waits:?}");
    play(&mut fleet, 600, &[], &mut all_done);
    assert_eq!((attempts(&fleet), &maip(&fleet).active), (1, &region(WEST)));
}

/// The planned move has closed its old region, and the failover that ended it is aborted before it has closed anything itself.
#[test]
fn an_aborted_failover_opens_what_the_move_before_it_had_closed() {
    let mut fleet = switching();
    advance(&mut fleet, 2..30, |job| {
        !matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. })))
    });
    let fence = StepId::new("rds-fence-database").expect("a name");
    assert_eq!(current(&fleet).steps[&fence].forward.state, WorkState::Done);
    // Another failover in between has begun nothing, and leaves as much to undo.
    fail_over(&mut fleet, 30, WEST);
    let abort = |run: &RunId| Command::Abort { run: run.clone(), by: "ann".to_owned(), reason: "a mistake".to_owned() };
    let between = current(&fleet).id.clone();
    accepted(&mut fleet, at(31), &abort(&between));
    let run = fail_over(&mut fleet, 31, WEST);
    assert_ne!(run, between);
    accepted(&mut fleet, at(32), &abort(&run));
    play(&mut fleet, 33, &[], &mut all_done);
    let run = &fleet.runs[&run];
    assert_eq!(run.state, RunState::Compensated);
    assert_eq!(run.steps[&fence].undo.as_ref().map(|undo| &undo.state), Some(&WorkState::Done));
    assert_eq!(maip(&fleet).active, region(EAST));
}
