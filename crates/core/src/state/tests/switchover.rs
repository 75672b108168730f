//! A switchover moves the service without loss, or the old region remains the writer; neither needs an approval.

use std::time::Duration;

use super::{all_done, assert_accepted, assert_refused, at, outcome, run, run_id, run_until_idle};
use crate::apply::writers;
use crate::auth;
use crate::controller::late_calls::LateCalls;
use crate::fixtures::{EAST, HASH, WEST, agent, cluster, region, service};
use crate::kinds::rds::RdsStep;
use crate::model::ids::Generation;
use crate::plan::job::Job;
use crate::plan::{Action, Direction, PlanKind, PredictedLoss, ResourceStep, StepRole};
use crate::planner::plan_switchover;
use crate::state::run::{Outcome, OutcomeResult, RunCause, RunState};
use crate::state::{ClusterState, Command, OpenCall, RefusalCode};

fn started() -> ClusterState {
    let mut cluster = cluster();
    let plan = plan_switchover(&cluster.services[&service("shop")], &region(WEST)).expect("a plan");
    let start_command = Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "operator".to_owned(),
        cause: RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    assert_accepted(&mut cluster, at(1), &start_command);
    cluster
}

/// Every step succeeds, unless `fault` returns another outcome for it.
fn run_with(fault: impl Fn(&Action) -> Option<Option<OutcomeResult>>) -> ClusterState {
    let mut cluster = started();
    let mut respond = |_: &ClusterState, _: &crate::controller::engine::LeaderView, job: &Job| -> Option<Outcome> {
        match fault(&job.action).filter(|_| job.direction == Direction::Forward) {
            None => Some(outcome(OutcomeResult::Done)),
            Some(result) => result.map(outcome),
        }
    };
    run_until_idle(&mut cluster, 2, &[], &mut respond);
    cluster
}

fn assert_source_still_writes(cluster: &ClusterState, case: &str) {
    let service = &cluster.services[&service("shop")];
    assert_eq!(run(cluster).state, RunState::Compensated, "{case}");
    assert_eq!((service.active.as_str(), writers(&service.authority)), (EAST, vec![&region(EAST)]), "{case}");
    assert_eq!(service.current_run, None, "{case}");
}

#[test]
fn a_switchover_gives_the_other_region_the_service_and_loses_nothing() {
    let mut cluster = started();
    run_until_idle(&mut cluster, 2, &[], &mut all_done);
    let service = &cluster.services[&service("shop")];
    assert_eq!(run(&cluster).state, RunState::Done);
    assert_eq!((service.active.as_str(), writers(&service.authority)), (WEST, vec![&region(WEST)]));
    assert_eq!(run(&cluster).plan.kind, PlanKind::Switchover);
}

#[test]
fn a_replica_that_does_not_catch_up_in_time_causes_a_rollback() {
    let cluster = run_with(|action| {
        matches!(action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. }))).then_some(None)
    });
    assert_source_still_writes(&cluster, "it never caught up");
}

#[test]
fn a_step_that_fails_before_the_promotion_causes_a_rollback() {
    let refusal = Some(OutcomeResult::Refused { retry: false });
    let steps: [fn(&Action) -> bool; 4] = [
        |action| matches!(action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitLag { .. }))),
        |action| matches!(action, Action::Resource(ResourceStep::Rds(RdsStep::Reboot { .. }))),
        |action| matches!(action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. }))),
        |action| matches!(action, Action::Resource(ResourceStep::Rds(RdsStep::Promote { .. }))),
    ];
    for (nth, fails) in steps.into_iter().enumerate() {
        assert_source_still_writes(&run_with(|action| fails(action).then_some(refusal)), &format!("step {nth} failed"));
    }
}

#[test]
fn after_the_promotion_the_run_waits_for_a_person() {
    let refusal = Some(OutcomeResult::Refused { retry: false });
    let cluster = run_with(|action| matches!(action, Action::HttpVerify { .. }).then_some(refusal));
    assert!(matches!(run(&cluster).state, RunState::Blocked { .. }), "{:?}", run(&cluster).state);
    assert_eq!(writers(&cluster.services[&service("shop")].authority), [&region(WEST)]);
}

#[test]
fn nobody_can_accept_a_loss_for_a_switchover() {
    let mut cluster = started();
    super::enroll(&mut cluster);
    let subject = auth::loss_subject(&run_id(), &HASH, &PredictedLoss::Nothing);
    let approval = super::approval("k1", &subject, 9_999);
    let approve = Command::Approve { run: run_id(), approval, by: "x".to_owned() };
    assert_eq!(assert_refused(&mut cluster, at(2), &approve), RefusalCode::Precondition);
}

#[test]
fn only_a_failover_stops_writes_while_an_older_call_bars_a_later_step() {
    let mut forced = cluster();
    let failover = crate::fixtures::start(&forced, WEST);
    assert_accepted(&mut forced, at(1), &failover);
    for role in [StepRole::Promote, StepRole::Traffic] {
        for (mut cluster, waits) in [(started(), true), (forced.clone(), false)] {
            let step = run(&cluster).plan.steps.iter().find(|step| step.action.role() == role).expect("a step");
            let resource = step.action.resource(&step.region);
            let call = OpenCall { resource, generation: Generation(0), until: at(3_000) };
            cluster.services.get_mut(&service("shop")).expect("the service").open_calls.push(call);
            let mut fenced_at = None;
            run_until_idle(&mut cluster, 2, &[], &mut |_, view, job| {
                if job.action.role() == StepRole::Fence {
                    fenced_at.get_or_insert(view.now);
                }
                Some(super::done(job))
            });
            assert_eq!(fenced_at.expect("a fence") >= at(3_000), waits, "{role:?}");
            assert_eq!(run(&cluster).state, RunState::Done, "no step times out during the wait");
        }
    }
}

#[test]
fn writes_are_not_stopped_before_a_call_has_expired_by_the_monotonic_clock() {
    let mut cluster = started();
    let plan = run(&cluster).plan.clone();
    let step = |role: StepRole| plan.steps.iter().find(|step| step.action.role() == role).expect("a step");
    let resource = step(StepRole::Promote).action.resource(&region(WEST));
    let call = OpenCall { resource, generation: Generation(0), until: at(600) };
    // Only the coordinator still knows the call.
    let (mut earlier, mut calls) = (cluster.clone(), LateCalls::default());
    earlier.services.get_mut(&service("shop")).expect("the service").open_calls.push(call);
    calls.update(&earlier, Duration::ZERO);
    let open = |role: StepRole| Command::OpenIntent {
        run: run_id(),
        step: step(role).id.clone(),
        direction: Direction::Forward,
        agent: agent("east-a"),
    };
    let grant = Command::Grant { run: run_id(), step: step(StepRole::Grant).id.clone() };
    let commands = [open(StepRole::AwaitLag), open(StepRole::Fence), Command::Revoke { run: run_id() }, grant];
    for command in &commands {
        assert!(calls.blocks(&cluster, command, Duration::ZERO), "{command:?}");
        assert!(!calls.blocks(&cluster, command, Duration::from_secs(600)), "{command:?}");
    }
    run_until_idle(&mut cluster, 2, &[], &mut |cluster, _, job| {
        if job.action.role() == StepRole::Fence {
            let is_blocked = commands.iter().any(|command| calls.blocks(cluster, command, Duration::ZERO));
            assert!(!is_blocked, "once writes have stopped, waiting would prolong the pause");
        }
        Some(super::done(job))
    });
}
