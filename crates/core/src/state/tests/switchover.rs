//! A switchover moves the service without loss, or the old region goes on writing; nobody is asked either way.

use super::{accepted, all_done, at, outcome, play, refused, run, run_id};
use crate::apply::writers;
use crate::auth;
use crate::fixtures::{EAST, HASH, WEST, fleet, region, service};
use crate::kinds::rds::RdsStep;
use crate::model::ids::Generation;
use crate::plan::job::Job;
use crate::plan::{Action, Direction, PlanKind, PredictedLoss, ResourceStep, Role};
use crate::planner::plan_switchover;
use crate::state::run::{Cause, Outcome, OutcomeResult, RunState};
use crate::state::{Command, Fleet, OpenCall, RefusalCode};

fn begun() -> Fleet {
    let mut fleet = fleet();
    let plan = plan_switchover(&fleet.services[&service("maip")], &region(WEST)).expect("a plan");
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
    accepted(&mut fleet, at(1), &begin);
    fleet
}

/// The agents do everything but what `hinders` has another outcome for.
fn played(hinders: impl Fn(&Action) -> Option<Option<OutcomeResult>>) -> Fleet {
    let mut fleet = begun();
    let mut answer = |_: &Fleet, _: &crate::controller::engine::View, job: &Job| -> Option<Outcome> {
        match hinders(&job.action).filter(|_| job.direction == Direction::Forward) {
            None => Some(outcome(OutcomeResult::Done)),
            Some(result) => result.map(outcome),
        }
    };
    play(&mut fleet, 2, &[], &mut answer);
    fleet
}

fn assert_writes_on(fleet: &Fleet, why: &str) {
    let service = &fleet.services[&service("maip")];
    assert_eq!(run(fleet).state, RunState::Compensated, "{why}");
    assert_eq!((service.active.as_str(), writers(&service.authority)), (EAST, vec![&region(EAST)]), "{why}");
    assert_eq!(service.current_run, None, "{why}");
}

#[test]
fn a_switchover_gives_the_other_region_the_service_and_loses_nothing() {
    let mut fleet = begun();
    play(&mut fleet, 2, &[], &mut all_done);
    let service = &fleet.services[&service("maip")];
    assert_eq!(run(&fleet).state, RunState::Done);
    assert_eq!((service.active.as_str(), writers(&service.authority)), (WEST, vec![&region(WEST)]));
    assert_eq!(run(&fleet).plan.kind, PlanKind::Switchover);
}

#[test]
fn a_replica_that_does_not_catch_up_in_time_gives_the_old_region_the_writer_back() {
    let fleet = played(|action| {
        matches!(action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. }))).then_some(None)
    });
    assert_writes_on(&fleet, "it never caught up");
}

#[test]
fn a_step_that_fails_before_the_promotion_gives_the_old_region_the_writer_back() {
    let never = Some(OutcomeResult::Refused { retry: false });
    let steps: [fn(&Action) -> bool; 4] = [
        |action| matches!(action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitLag { .. }))),
        |action| matches!(action, Action::Resource(ResourceStep::Rds(RdsStep::Reboot { .. }))),
        |action| matches!(action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. }))),
        |action| matches!(action, Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. }))),
    ];
    for (nth, fails) in steps.into_iter().enumerate() {
        assert_writes_on(&played(|action| fails(action).then_some(never)), &format!("step {nth} failed"));
    }
}

#[test]
fn after_the_promotion_the_run_waits_for_a_person() {
    let never = Some(OutcomeResult::Refused { retry: false });
    let fleet = played(|action| matches!(action, Action::HttpVerify { .. }).then_some(never));
    assert!(matches!(run(&fleet).state, RunState::Held { .. }), "{:?}", run(&fleet).state);
    assert_eq!(writers(&fleet.services[&service("maip")].authority), [&region(WEST)]);
}

#[test]
fn nobody_can_accept_a_loss_for_a_switchover() {
    let mut fleet = begun();
    super::enroll(&mut fleet);
    let subject = auth::loss_subject(&run_id(), &HASH, &PredictedLoss::Nothing);
    let approval = super::approval("k1", &subject, 9_999);
    let approve = Command::Approve { run: run_id(), approval, by: "x".to_owned() };
    assert_eq!(refused(&mut fleet, at(2), &approve), RefusalCode::Precondition);
}

#[test]
fn only_a_failover_stops_writes_while_an_older_call_bars_a_later_step() {
    let mut forced = fleet();
    let failover = crate::fixtures::start(&forced, WEST);
    accepted(&mut forced, at(1), &failover);
    for role in [Role::Promote, Role::Traffic] {
        for (mut fleet, waits) in [(begun(), true), (forced.clone(), false)] {
            let step = run(&fleet).plan.steps.iter().find(|step| step.action.role() == role).expect("a step");
            let resource = step.action.resource(&step.region);
            let call = OpenCall { resource, generation: Generation(0), until: at(3_000) };
            fleet.services.get_mut(&service("maip")).expect("the service").open_calls.push(call);
            let mut fenced_at = None;
            play(&mut fleet, 2, &[], &mut |_, view, job| {
                if job.action.role() == Role::Fence {
                    fenced_at.get_or_insert(view.now);
                }
                Some(super::done(job))
            });
            assert_eq!(fenced_at.expect("a fence") >= at(3_000), waits, "{role:?}");
            assert_eq!(run(&fleet).state, RunState::Done, "no step times out during the wait");
        }
    }
}
