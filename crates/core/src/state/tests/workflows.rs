//! What all workflows have in common, and the failback.

use std::collections::BTreeSet;
use std::time::Duration;

use super::probes::{Probes, check};
use super::{accepted, all_done, outcome, play, refused};
use crate::alerts;
use crate::controller::drill::Kind;
use crate::controller::engine::starts::{BLOCKED_MAX, Starter, to_start};
use crate::controller::engine::{self, procedures};
use crate::controller::request;
use crate::controller::rollout::{RolloutSpec, Stage};
use crate::fixtures::{self, EAST, HASH, WEST, at, region, service, view};
use crate::manifest::Variant;
use crate::model::time::Timestamp;
use crate::plan::workflow::Workflow;
use crate::plan::{Plan, PlanKind, Role};
use crate::planner::{is_genuine, plan_protect, plan_switchover, plan_workflow};
use crate::policy::progress::can_be_skipped;
use crate::state::run::{Cause, OutcomeResult, Run, RunState, is_workflow_id};
use crate::state::{Command, Fleet, LeftBehind, RefusalCode, Reply, Service};

/// When the first run of each of [`all`] is due.
const DUE: u64 = 1_000;

#[test]
fn the_coordinators_carry_out_each_workflow() {
    for mut fleet in all() {
        finish(&mut fleet, DUE);
        assert_eq!(newest(&fleet).state, RunState::Done, "{:?}", newest(&fleet));
        assert!(maip(&fleet).workflows.is_empty());
    }
}

#[test]
fn a_pause_stops_each_workflow_and_its_run_until_it_is_resumed() {
    for mut fleet in all() {
        order(&mut fleet, DUE, Order::Pause);
        lead(&mut fleet, DUE);
        assert_eq!(maip(&fleet).current_run, None);
        order(&mut fleet, DUE, Order::Resume);
        lead(&mut fleet, DUE);
        order(&mut fleet, DUE, Order::Pause);
        assert_eq!(fleet.stopped(at(DUE)).collect::<Vec<_>>(), [&child(&fleet).id]);
        assert_eq!(engine::next(&fleet, &view(&fleet, at(DUE), &[])), []);
        order(&mut fleet, DUE, Order::Resume);
        finish(&mut fleet, DUE);
        assert_eq!(newest(&fleet).state, RunState::Done, "{:?}", newest(&fleet));
    }
}

#[test]
fn a_resume_of_a_workflow_leaves_a_run_that_somebody_else_has_paused() {
    for mut fleet in all() {
        lead(&mut fleet, DUE);
        let pause = Command::Pause { run: child(&fleet).id.clone(), by: "bob".to_owned() };
        accepted(&mut fleet, at(DUE), &pause);
        order(&mut fleet, DUE, Order::Pause);
        order(&mut fleet, DUE, Order::Resume);
        assert!(child(&fleet).paused.is_some());
    }
}

#[test]
fn a_retry_of_each_workflow_continues_its_held_run() {
    for mut fleet in all() {
        lead(&mut fleet, DUE);
        let retry = Order::Retry.command(&fleet);
        assert_eq!(refused(&mut fleet, at(DUE), &retry), RefusalCode::Precondition, "nothing is held");
        let second = fail(&mut fleet, DUE, &[Role::Traffic, Role::Rebuild]);
        assert!(matches!(child(&fleet).state, RunState::Held { .. }));
        accepted(&mut fleet, at(second), &retry);
        finish(&mut fleet, second);
        assert_eq!(newest(&fleet).state, RunState::Done, "{:?}", newest(&fleet));
    }
}

#[test]
fn after_an_abort_no_workflow_continues() {
    for has_begun in [false, true] {
        for mut fleet in all() {
            if has_begun {
                lead(&mut fleet, DUE);
            }
            order(&mut fleet, DUE, Order::Abort("a release"));
            finish(&mut fleet, DUE);
            let run = newest(&fleet);
            assert!(run.state.is_terminal() && run.state != RunState::Done, "{run:?}");
            let active = if has_begun && run.plan.is_drill() { EAST } else { WEST };
            assert_eq!(maip(&fleet).shares_now().sole(), Some(active), "{run:?}");
        }
    }
}

#[test]
fn a_freeze_stops_each_workflow() {
    for mut fleet in all() {
        let (by, reason) = ("ann".to_owned(), "a release".to_owned());
        accepted(&mut fleet, at(DUE), &Command::Freeze { service: None, until: at(100_000), by, reason });
        finish(&mut fleet, DUE);
        assert_eq!(newest(&fleet).started_runs().count(), 0);
    }
}

#[test]
fn a_failover_or_a_restore_ends_each_workflow() {
    for mut fleet in all() {
        lead(&mut fleet, DUE);
        let restore = Command::Restored { backup: HASH, made_at: at(DUE), lost_at: at(DUE), by: "root".to_owned() };
        for command in [fixtures::start(&fleet, EAST), restore] {
            let mut fleet = fleet.clone();
            accepted(&mut fleet, at(DUE), &command);
            assert!(matches!(newest(&fleet).state, RunState::Refused { .. }));
            let maip = maip(&fleet);
            assert!(maip.workflows.is_empty() && maip.rolling().is_none() && maip.drill().is_none());
        }
    }
}

#[test]
fn a_workflow_takes_no_generation_and_nobody_can_skip_or_alter_its_steps() {
    for fleet in all() {
        let run = newest(&fleet);
        assert_eq!(maip(&fleet).generation, maip(&away()).generation);
        assert!(!run.steps.keys().any(|step| can_be_skipped(run, step)));
        let mut plan = run.plan.clone();
        assert_eq!(is_genuine(maip(&fleet), &plan), Ok(true));
        plan.steps.pop();
        assert_eq!(is_genuine(maip(&fleet), &plan), Ok(false));
        let switchover = plan_switchover(maip(&fleet), &region(EAST)).expect("a plan");
        assert!(Plan { workflow: plan.workflow, ..switchover }.check().is_err());
    }
}

#[test]
fn a_new_planned_move_replaces_the_last_and_displaces_no_other_run_from_the_state() {
    let mut fleet = away();
    for second in DUE..DUE + 10 {
        start(&mut fleet, 900, Workflow::ScheduledSwitchover { at: at(second) }, EAST).expect("it starts");
        assert_eq!(maip(&fleet).scheduled.as_ref().map(|scheduled| scheduled.at), Some(at(second)));
    }
    assert_eq!(maip(&fleet).workflows.len(), 1);
    assert!(fleet.runs.contains_key(&super::run_id()));
}

#[test]
fn a_failback_rewinds_no_lost_writes_that_nobody_has_confirmed() {
    let lost = LeftBehind {
        run: "maip-open-us-east-1".parse().expect("a name"),
        region: region(EAST),
        through: None,
        closed_at: None,
        bytes: None,
        copies: Vec::new(),
        data_directories: Vec::new(),
        reconciled: None,
    };
    let listed = BTreeSet::from([lost.run.clone()]);
    for (confirmed, confirms_all, active) in [([].into(), false, WEST), (listed, false, EAST), ([].into(), true, EAST)]
    {
        let mut fleet = started(Workflow::Failback { at: None, confirmed, confirms_all });
        fleet.services.get_mut(&service("maip")).expect("the service").left_behind = vec![lost.clone()];
        assert_eq!(to_start(&fleet, at(DUE)).is_empty(), active == WEST);
        finish(&mut fleet, DUE);
        assert_eq!(maip(&fleet).active.as_str(), active);
        assert_eq!(alerts::of_run(&fleet, &newest(&fleet).id, fleet.now).is_empty(), active == EAST);
    }
}

#[test]
fn a_failback_whose_switchover_is_undone_or_late_waits_for_a_retry() {
    for is_late in [false, true] {
        let mut fleet = started(failback(None));
        lead(&mut fleet, DUE);
        let second = play(&mut fleet, DUE, &[], &mut all_done) + if is_late { BLOCKED_MAX.as_secs() + 1 } else { 0 };
        lead(&mut fleet, second);
        let second = fail(&mut fleet, second, &[Role::Promote]);
        assert!(matches!(newest(&fleet).state, RunState::Held { .. }), "{:?}", newest(&fleet));
        order(&mut fleet, second, Order::Retry);
        finish(&mut fleet, second);
        assert_eq!(maip(&fleet).active.as_str(), EAST);
    }
}

#[test]
fn a_planned_move_cannot_be_aborted_after_its_promotion() {
    let mut fleet = started(Workflow::ScheduledSwitchover { at: at(DUE) });
    lead(&mut fleet, DUE);
    let (second, abort) = (fail(&mut fleet, DUE, &[Role::Traffic]), Order::Abort("fear").command(&fleet));
    assert_eq!(refused(&mut fleet, at(second), &abort), RefusalCode::Precondition);
}

#[test]
fn a_scheduled_failback_makes_the_standby_now_and_is_missed_without_it() {
    let mut fleet = started(failback(Some(at(50_000))));
    lead(&mut fleet, DUE);
    let mut slow = fleet.clone();
    lead(&mut slow, 51_000);
    finish(&mut slow, 51_000);
    assert!(maip(&slow).has_missed(&newest(&slow).id) && maip(&slow).active.as_str() == WEST);
    finish(&mut fleet, DUE);
    assert_eq!((newest(&fleet).started_runs().count(), maip(&fleet).active.as_str()), (1, WEST));
    finish(&mut fleet, 50_000);
    assert_eq!(maip(&fleet).active.as_str(), EAST);
}

#[test]
fn a_workflow_that_ends_leaves_no_run_paused() {
    for mut fleet in all() {
        lead(&mut fleet, DUE);
        order(&mut fleet, DUE, Order::Pause);
        order(&mut fleet, DUE, Order::Abort("a release"));
        finish(&mut fleet, DUE);
        assert_eq!(maip(&fleet).current_run, None, "{:?}", newest(&fleet));
    }
    let mut fleet = started(failback(None));
    lead(&mut fleet, DUE);
    order(&mut fleet, DUE, Order::Pause);
    start(&mut fleet, DUE + 1, failback(Some(at(50_000))), EAST).expect("it replaces the first");
    assert_eq!(child(&fleet).paused, None);
}

#[test]
fn an_abort_of_a_failback_aborts_only_its_own_protect() {
    for is_own in [true, false] {
        let mut fleet = away();
        if !is_own {
            let protect = start_run(plan_protect(maip(&fleet), Some(&region(EAST))).expect("a plan"));
            accepted(&mut fleet, at(DUE - 1), &protect);
        }
        start(&mut fleet, DUE, failback(None), EAST).expect("it starts");
        lead(&mut fleet, DUE);
        let protect = child(&fleet).id.clone();
        order(&mut fleet, DUE, Order::Abort("its data is needed"));
        finish(&mut fleet, DUE);
        assert_eq!(fleet.runs[&protect].state, if is_own { RunState::Compensated } else { RunState::Done });
    }
}

#[test]
fn a_rollback_writes_the_records_even_if_no_shift_was_done() {
    let mut fleet = started(rollout("green"));
    lead(&mut fleet, DUE);
    order(&mut fleet, DUE, Order::Abort("errors"));
    lead(&mut fleet, DUE);
    let abort = Command::Abort { run: child(&fleet).id.clone(), by: "bob".to_owned(), reason: "stuck".to_owned() };
    accepted(&mut fleet, at(DUE), &abort);
    order(&mut fleet, DUE, Order::Retry);
    assert_eq!(newest(&fleet).state, RunState::Unwinding);
    lead(&mut fleet, DUE);
    let shift = child(&fleet).id.clone();
    finish(&mut fleet, DUE);
    assert_eq!((&fleet.runs[&shift].state, &newest(&fleet).state), (&RunState::Done, &RunState::Compensated));
}

#[test]
fn a_failback_is_held_when_its_protect_has_been_held_for_long() {
    let mut fleet = started(failback(None));
    lead(&mut fleet, DUE);
    let second = fail(&mut fleet, DUE, &[Role::Rebuild]);
    assert_eq!(late(&fleet, at(second + 60)), []);
    let second = second + BLOCKED_MAX.as_secs() + 1;
    lead(&mut fleet, second);
    let retry = Command::Retry { run: child(&fleet).id.clone(), by: "bob".to_owned() };
    for (retry, active) in [(retry, WEST), (Order::Retry.command(&fleet), EAST)] {
        let mut fleet = fleet.clone();
        accepted(&mut fleet, at(second), &retry);
        finish(&mut fleet, second);
        assert_eq!((maip(&fleet).active.as_str(), &maip(&fleet).current_run), (active, &None));
    }
}

#[test]
fn a_workflow_without_a_summary_is_a_pending_move() {
    assert_eq!(all().map(|fleet| maip(&fleet).pending_move().is_some()), [false, false, false, true]);
}

#[test]
fn the_protect_of_a_scheduled_failback_can_start_until_the_move_is_missed() {
    let mut fleet = started(failback(Some(at(50_000))));
    assert!(late(&fleet, at(49_000)).is_empty() && next(&fleet, 49_000).is_some());
    lead(&mut fleet, 51_000);
    assert!(maip(&fleet).has_missed(&newest(&fleet).id));
    order(&mut fleet, 51_000, Order::Retry);
    finish(&mut fleet, 51_000);
    assert_eq!(maip(&fleet).active.as_str(), EAST);
}

#[test]
fn the_id_of_a_run_shows_whether_it_is_a_workflow() {
    for run in started(failback(None)).runs.values() {
        assert_eq!(is_workflow_id(&run.plan.service, run.id.as_str()), run.plan.workflow.is_some());
    }
    assert!(!is_workflow_id(&service("shop-w1"), "shop-w1-g2"));
}

#[test]
fn a_pause_or_an_abort_stops_a_run_that_the_leader_has_already_proposed() {
    for stop in [Order::Pause, Order::Abort("a release")] {
        for mut fleet in all() {
            let shift = procedures::due(&fleet, &Probes::default().evidence(&fleet, DUE), &|_| HASH).pop();
            let proposed = next(&fleet, DUE).or(shift).expect("a run is due");
            order(&mut fleet, DUE, stop);
            refused(&mut fleet, at(DUE), &proposed);
        }
    }
}

#[test]
fn the_end_of_a_paused_drill_undoes_its_switchover_unless_that_has_promoted() {
    for (has_promoted, state, active) in [(false, RunState::Compensated, WEST), (true, RunState::Done, EAST)] {
        let mut fleet = started(Workflow::Drill { kind: Kind::Switchover, until: at(2 * DUE) });
        lead(&mut fleet, DUE);
        let (switchover, mut second) = (child(&fleet).id.clone(), DUE);
        if has_promoted {
            second = fail(&mut fleet, DUE, &[Role::Traffic]);
            order(&mut fleet, second, Order::Retry);
        }
        order(&mut fleet, second, Order::Pause);
        order(&mut fleet, second, Order::Abort("a release"));
        finish(&mut fleet, second);
        assert_eq!((&fleet.runs[&switchover].state, maip(&fleet).active.as_str()), (&state, active));
    }
}

#[test]
fn a_drill_fails_when_its_run_has_been_held_for_long() {
    let mut fleet = started(Workflow::Drill { kind: Kind::Switchover, until: at(2 * DUE) });
    lead(&mut fleet, DUE);
    let second = fail(&mut fleet, DUE, &[Role::Traffic]);
    assert_eq!(late(&fleet, at(second + 60)), []);
    let retry = Command::Retry { run: child(&fleet).id.clone(), by: "bob".to_owned() };
    let second = second + BLOCKED_MAX.as_secs() + 1;
    lead(&mut fleet, second);
    assert!(maip(&fleet).drill().is_none());
    accepted(&mut fleet, at(second), &retry);
    finish(&mut fleet, second);
    assert_eq!((newest(&fleet).started_runs().count(), maip(&fleet).active.as_str()), (1, EAST));
}

/// A person's order to the newest workflow.
#[derive(Clone, Copy)]
pub(super) enum Order {
    Pause,
    Resume,
    Retry,
    Abort(&'static str),
}

impl Order {
    pub(super) fn command(self, fleet: &Fleet) -> Command {
        let (run, by) = (newest(fleet).id.clone(), "ann".to_owned());
        match self {
            Self::Pause => Command::Pause { run, by },
            Self::Resume => Command::Resume { run, by },
            Self::Retry => Command::Retry { run, by },
            Self::Abort(reason) => Command::Abort { run, by, reason: reason.to_owned() },
        }
    }
}

pub(super) fn order(fleet: &mut Fleet, second: u64, order: Order) {
    let command = order.command(fleet);
    accepted(fleet, at(second), &command);
}

pub(super) fn start(fleet: &mut Fleet, second: u64, workflow: Workflow, to: &str) -> Result<(), RefusalCode> {
    let plan = plan_workflow(maip(fleet), &workflow, Some(&region(to))).map_err(|it| request::refusal(&it).code)?;
    let command = start_run(plan);
    if let Reply::Refused(_) = fleet.clone().apply(at(second), &command).reply {
        return Err(refused(fleet, at(second), &command));
    }
    accepted(fleet, at(second), &command);
    Ok(())
}

/// The leader's proposal for the run that is due.
pub(super) fn next(fleet: &Fleet, second: u64) -> Option<Command> {
    let due = to_start(fleet, at(second)).pop()?;
    let plan = match due.kind {
        PlanKind::Switchover => plan_switchover(maip(fleet), &due.to),
        _ => plan_protect(maip(fleet), Some(&due.to)),
    };
    let mut command = start_run(plan.expect("a plan"));
    let Command::StartRun { parent, .. } = &mut command else { panic!("a start") };
    *parent = Some(due.procedure);
    Some(command)
}

/// The failures that a new leader commits.
pub(super) fn late(fleet: &Fleet, now: Timestamp) -> Vec<Command> {
    Starter::default().failures(fleet, now)
}

pub(super) fn rollout(name: &str) -> Workflow {
    Workflow::Rollout { name: name.to_owned() }
}

fn failback(at: Option<Timestamp>) -> Workflow {
    Workflow::Failback { at, confirmed: BTreeSet::new(), confirms_all: true }
}

fn all() -> [Fleet; 4] {
    let drill = Workflow::Drill { kind: Kind::Switchover, until: at(2 * DUE) };
    [rollout("green"), drill, Workflow::ScheduledSwitchover { at: at(DUE) }, failback(None)].map(started)
}

fn started(workflow: Workflow) -> Fleet {
    let mut fleet = away();
    start(&mut fleet, DUE - 100, workflow, EAST).expect("it starts");
    fleet
}

/// The service has failed over to the west.
fn away() -> Fleet {
    let mut fleet = fixtures::fleet();
    let manifest = &mut fleet.services.get_mut(&service("maip")).expect("the service").manifest;
    manifest.checks = vec![check("api")];
    let (name, answers) = ("green".to_owned(), manifest.traffic[0].active[&region(EAST)].clone());
    manifest.traffic[0].variants.insert(name.clone(), Variant { region: region(WEST), answers });
    let steps = [50, 100].map(|percent| Stage { percent, soak: Duration::from_secs(60) }).into();
    manifest.rollouts = vec![RolloutSpec { to: name.clone(), name, steps, gates: Vec::new(), rollback: Vec::new() }];
    let failover = fixtures::start(&fleet, WEST);
    accepted(&mut fleet, at(1), &failover);
    play(&mut fleet, 2, &[], &mut all_done);
    fleet
}

/// One round of the leader, without the steps of agents.
fn lead(fleet: &mut Fleet, second: u64) {
    let gated = procedures::due(fleet, &Probes::default().evidence(fleet, second), &|_| HASH);
    for command in late(fleet, at(second)).into_iter().chain(next(fleet, second)).chain(gated) {
        accepted(fleet, at(second), &command);
    }
}

fn finish(fleet: &mut Fleet, mut second: u64) {
    for _ in 0..12 {
        lead(fleet, second);
        if maip(fleet).current_run.is_some() {
            second = play(fleet, second, &[], &mut all_done);
        }
        second += 60;
    }
}

/// Agents carry out the steps that are due, and those with these roles fail.
fn fail(fleet: &mut Fleet, second: u64, roles: &[Role]) -> u64 {
    play(fleet, second, &[], &mut |_, _, job| {
        let fails = roles.contains(&job.action.role());
        Some(outcome(if fails { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    })
}

fn start_run(plan: Plan) -> Command {
    let (plan, by, cause) = (Box::new(plan), "ann".to_owned(), Cause::Asked);
    Command::StartRun {
        plan,
        plan_hash: HASH,
        by,
        cause,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    }
}

fn maip(fleet: &Fleet) -> &Service {
    &fleet.services[&service("maip")]
}

fn newest(fleet: &Fleet) -> &Run {
    fleet.runs.values().filter(|run| run.plan.workflow.is_some()).max_by_key(|run| run.started_at).expect("a workflow")
}

fn child(fleet: &Fleet) -> &Run {
    &fleet.runs[newest(fleet).children().next().expect("a run")]
}

#[test]
fn the_primary_region_cannot_change_during_a_failback() {
    use crate::manifest::RegionRole::{Primary, Standby};
    let mut fleet = started(failback(Some(at(50_000))));
    let (mut manifest, expected_version) = (Box::new(maip(&fleet).manifest.clone()), maip(&fleet).version);
    manifest.regions.extend([(region(EAST), Standby), (region(WEST), Primary)]);
    let command = Command::ApplyManifest { manifest, source: String::new(), by: "ann".to_owned(), expected_version };
    assert_eq!(refused(&mut fleet, at(DUE), &command), RefusalCode::Conflict);
}
