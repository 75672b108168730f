//! What all workflows have in common, and the failback.

use std::collections::BTreeSet;
use std::time::Duration;

use super::probes::{Probes, check};
use super::{all_done, assert_accepted, assert_refused, outcome, run_until_idle};
use crate::alerts;
use crate::controller::drill::DrillKind;
use crate::controller::engine::child_runs::{BLOCKED_MAX, ChildRunStarter, startable};
use crate::controller::engine::{self, procedures};
use crate::controller::request;
use crate::controller::rollout::{RolloutSpec, RolloutStage};
use crate::fixtures::{self, EAST, HASH, WEST, at, region, service, view};
use crate::manifest::Variant;
use crate::model::time::Timestamp;
use crate::plan::workflow::Workflow;
use crate::plan::{Plan, PlanKind, StepRole};
use crate::planner::{is_reproducible, plan_reprotect, plan_switchover, plan_workflow};
use crate::policy::progress::can_be_skipped;
use crate::state::run::{OutcomeResult, Run, RunCause, RunState, is_workflow_id};
use crate::state::{ClusterState, Command, LostWrites, RefusalCode, Reply, Service};

/// When the first run of each of [`all`] is due.
const DUE: u64 = 1_000;

#[test]
fn the_coordinators_execute_each_workflow() {
    for mut cluster in all() {
        finish(&mut cluster, DUE);
        assert_eq!(newest(&cluster).state, RunState::Done, "{:?}", newest(&cluster));
        assert!(shop(&cluster).workflows.is_empty());
    }
}

#[test]
fn a_pause_stops_each_workflow_and_its_run_until_it_is_resumed() {
    for mut cluster in all() {
        control(&mut cluster, DUE, RunControl::Pause);
        run_leader(&mut cluster, DUE);
        assert_eq!(shop(&cluster).current_run, None);
        control(&mut cluster, DUE, RunControl::Resume);
        run_leader(&mut cluster, DUE);
        control(&mut cluster, DUE, RunControl::Pause);
        assert_eq!(cluster.stopped_runs(at(DUE)).collect::<Vec<_>>(), [&child(&cluster).id]);
        assert_eq!(engine::next(&cluster, &view(&cluster, at(DUE), &[])), []);
        control(&mut cluster, DUE, RunControl::Resume);
        finish(&mut cluster, DUE);
        assert_eq!(newest(&cluster).state, RunState::Done, "{:?}", newest(&cluster));
    }
}

#[test]
fn a_resume_of_a_workflow_leaves_a_run_that_somebody_else_has_paused() {
    for mut cluster in all() {
        run_leader(&mut cluster, DUE);
        let pause = Command::Pause { run: child(&cluster).id.clone(), by: "bob".to_owned() };
        assert_accepted(&mut cluster, at(DUE), &pause);
        control(&mut cluster, DUE, RunControl::Pause);
        control(&mut cluster, DUE, RunControl::Resume);
        assert!(child(&cluster).paused.is_some());
    }
}

#[test]
fn a_retry_of_each_workflow_continues_its_blocked_run() {
    for mut cluster in all() {
        run_leader(&mut cluster, DUE);
        let retry = RunControl::Retry.command(&cluster);
        assert_eq!(assert_refused(&mut cluster, at(DUE), &retry), RefusalCode::Precondition, "nothing is held");
        let second = fail(&mut cluster, DUE, &[StepRole::Traffic, StepRole::Rebuild]);
        assert!(matches!(child(&cluster).state, RunState::Blocked { .. }));
        assert_accepted(&mut cluster, at(second), &retry);
        finish(&mut cluster, second);
        assert_eq!(newest(&cluster).state, RunState::Done, "{:?}", newest(&cluster));
    }
}

#[test]
fn after_an_abort_no_workflow_continues() {
    for has_started in [false, true] {
        for mut cluster in all() {
            if has_started {
                run_leader(&mut cluster, DUE);
            }
            control(&mut cluster, DUE, RunControl::Abort("a release"));
            finish(&mut cluster, DUE);
            let run = newest(&cluster);
            assert!(run.state.is_terminal() && run.state != RunState::Done, "{run:?}");
            let active = if has_started && run.plan.is_drill() { EAST } else { WEST };
            assert_eq!(shop(&cluster).current_shares().sole_destination(), Some(active), "{run:?}");
        }
    }
}

#[test]
fn a_freeze_stops_each_workflow() {
    for mut cluster in all() {
        let (by, reason) = ("ann".to_owned(), "a release".to_owned());
        assert_accepted(&mut cluster, at(DUE), &Command::Freeze { service: None, until: at(100_000), by, reason });
        finish(&mut cluster, DUE);
        assert_eq!(newest(&cluster).started_runs().count(), 0);
    }
}

#[test]
fn a_failover_or_a_restore_ends_each_workflow() {
    for mut cluster in all() {
        run_leader(&mut cluster, DUE);
        let restore = Command::Restored { backup: HASH, made_at: at(DUE), lost_at: at(DUE), by: "root".to_owned() };
        for command in [fixtures::start(&cluster, EAST), restore] {
            let mut cluster = cluster.clone();
            assert_accepted(&mut cluster, at(DUE), &command);
            assert!(matches!(newest(&cluster).state, RunState::Refused { .. }));
            let shop = shop(&cluster);
            assert!(shop.workflows.is_empty() && shop.active_rollout().is_none() && shop.drill().is_none());
        }
    }
}

#[test]
fn a_workflow_takes_no_generation_and_nobody_can_skip_or_alter_its_steps() {
    for cluster in all() {
        let run = newest(&cluster);
        assert_eq!(shop(&cluster).generation, shop(&failed_over()).generation);
        assert!(!run.steps.keys().any(|step| can_be_skipped(run, step)));
        let mut plan = run.plan.clone();
        assert_eq!(is_reproducible(shop(&cluster), &plan), Ok(true));
        plan.steps.pop();
        assert_eq!(is_reproducible(shop(&cluster), &plan), Ok(false));
        let switchover = plan_switchover(shop(&cluster), &region(EAST)).expect("a plan");
        assert!(Plan { workflow: plan.workflow, ..switchover }.check().is_err());
    }
}

#[test]
fn a_new_planned_move_replaces_the_last_and_displaces_no_other_run_from_the_state() {
    let mut cluster = failed_over();
    for second in DUE..DUE + 10 {
        start(&mut cluster, 900, Workflow::ScheduledSwitchover { at: at(second) }, EAST).expect("it starts");
        assert_eq!(shop(&cluster).scheduled.as_ref().map(|scheduled| scheduled.at), Some(at(second)));
    }
    assert_eq!(shop(&cluster).workflows.len(), 1);
    assert!(cluster.runs.contains_key(&super::run_id()));
}

#[test]
fn a_failback_rewinds_no_lost_writes_that_nobody_has_confirmed() {
    let lost = LostWrites {
        run: "shop-open-us-east-1".parse().expect("a name"),
        region: region(EAST),
        replicated_through: None,
        fenced_at: None,
        bytes: None,
        copies: Vec::new(),
        data_directories: Vec::new(),
        resolution: None,
    };
    let listed = BTreeSet::from([lost.run.clone()]);
    for (confirmed, confirms_all, active) in [([].into(), false, WEST), (listed, false, EAST), ([].into(), true, EAST)]
    {
        let mut cluster = started(Workflow::Failback { at: None, confirmed, confirms_all });
        cluster.services.get_mut(&service("shop")).expect("the service").lost_writes = vec![lost.clone()];
        assert_eq!(startable(&cluster, at(DUE)).is_empty(), active == WEST);
        finish(&mut cluster, DUE);
        assert_eq!(shop(&cluster).active.as_str(), active);
        assert_eq!(alerts::run_conditions(&cluster, &newest(&cluster).id, cluster.now).is_empty(), active == EAST);
    }
}

#[test]
fn a_failback_whose_switchover_is_undone_or_late_waits_for_a_retry() {
    for is_late in [false, true] {
        let mut cluster = started(failback(None));
        run_leader(&mut cluster, DUE);
        let second =
            run_until_idle(&mut cluster, DUE, &[], &mut all_done) + if is_late { BLOCKED_MAX.as_secs() + 1 } else { 0 };
        run_leader(&mut cluster, second);
        let second = fail(&mut cluster, second, &[StepRole::Promote]);
        assert!(matches!(newest(&cluster).state, RunState::Blocked { .. }), "{:?}", newest(&cluster));
        control(&mut cluster, second, RunControl::Retry);
        finish(&mut cluster, second);
        assert_eq!(shop(&cluster).active.as_str(), EAST);
    }
}

#[test]
fn a_planned_move_cannot_be_aborted_after_its_promotion() {
    let mut cluster = started(Workflow::ScheduledSwitchover { at: at(DUE) });
    run_leader(&mut cluster, DUE);
    let (second, abort) = (fail(&mut cluster, DUE, &[StepRole::Traffic]), RunControl::Abort("fear").command(&cluster));
    assert_eq!(assert_refused(&mut cluster, at(second), &abort), RefusalCode::Precondition);
}

#[test]
fn a_scheduled_failback_makes_the_standby_now_and_is_missed_without_it() {
    let mut cluster = started(failback(Some(at(50_000))));
    run_leader(&mut cluster, DUE);
    let mut slow = cluster.clone();
    run_leader(&mut slow, 51_000);
    finish(&mut slow, 51_000);
    assert!(shop(&slow).has_missed(&newest(&slow).id) && shop(&slow).active.as_str() == WEST);
    finish(&mut cluster, DUE);
    assert_eq!((newest(&cluster).started_runs().count(), shop(&cluster).active.as_str()), (1, WEST));
    finish(&mut cluster, 50_000);
    assert_eq!(shop(&cluster).active.as_str(), EAST);
}

#[test]
fn a_workflow_that_ends_leaves_no_run_paused() {
    for mut cluster in all() {
        run_leader(&mut cluster, DUE);
        control(&mut cluster, DUE, RunControl::Pause);
        control(&mut cluster, DUE, RunControl::Abort("a release"));
        finish(&mut cluster, DUE);
        assert_eq!(shop(&cluster).current_run, None, "{:?}", newest(&cluster));
    }
    let mut cluster = started(failback(None));
    run_leader(&mut cluster, DUE);
    control(&mut cluster, DUE, RunControl::Pause);
    start(&mut cluster, DUE + 1, failback(Some(at(50_000))), EAST).expect("it replaces the first");
    assert_eq!(child(&cluster).paused, None);
}

#[test]
fn an_abort_of_a_failback_aborts_only_its_own_reprotect() {
    for is_own in [true, false] {
        let mut cluster = failed_over();
        if !is_own {
            let reprotect = start_run(plan_reprotect(shop(&cluster), Some(&region(EAST))).expect("a plan"));
            assert_accepted(&mut cluster, at(DUE - 1), &reprotect);
        }
        start(&mut cluster, DUE, failback(None), EAST).expect("it starts");
        run_leader(&mut cluster, DUE);
        let reprotect = child(&cluster).id.clone();
        control(&mut cluster, DUE, RunControl::Abort("its data is needed"));
        finish(&mut cluster, DUE);
        assert_eq!(cluster.runs[&reprotect].state, if is_own { RunState::Compensated } else { RunState::Done });
    }
}

#[test]
fn a_rollback_writes_the_records_even_if_no_shift_was_done() {
    let mut cluster = started(rollout("green"));
    run_leader(&mut cluster, DUE);
    control(&mut cluster, DUE, RunControl::Abort("errors"));
    run_leader(&mut cluster, DUE);
    let abort = Command::Abort { run: child(&cluster).id.clone(), by: "bob".to_owned(), reason: "stuck".to_owned() };
    assert_accepted(&mut cluster, at(DUE), &abort);
    control(&mut cluster, DUE, RunControl::Retry);
    assert_eq!(newest(&cluster).state, RunState::RollingBack);
    run_leader(&mut cluster, DUE);
    let shift = child(&cluster).id.clone();
    finish(&mut cluster, DUE);
    assert_eq!((&cluster.runs[&shift].state, &newest(&cluster).state), (&RunState::Done, &RunState::Compensated));
}

#[test]
fn a_failback_is_blocked_when_its_reprotect_has_been_blocked_for_long() {
    let mut cluster = started(failback(None));
    run_leader(&mut cluster, DUE);
    let second = fail(&mut cluster, DUE, &[StepRole::Rebuild]);
    assert_eq!(late(&cluster, at(second + 60)), []);
    let second = second + BLOCKED_MAX.as_secs() + 1;
    run_leader(&mut cluster, second);
    let retry = Command::Retry { run: child(&cluster).id.clone(), by: "bob".to_owned() };
    for (retry, active) in [(retry, WEST), (RunControl::Retry.command(&cluster), EAST)] {
        let mut cluster = cluster.clone();
        assert_accepted(&mut cluster, at(second), &retry);
        finish(&mut cluster, second);
        assert_eq!((shop(&cluster).active.as_str(), &shop(&cluster).current_run), (active, &None));
    }
}

#[test]
fn a_workflow_without_a_summary_is_a_pending_move() {
    assert_eq!(all().map(|cluster| shop(&cluster).pending_move().is_some()), [false, false, false, true]);
}

#[test]
fn the_reprotect_of_a_scheduled_failback_can_start_until_the_move_is_missed() {
    let mut cluster = started(failback(Some(at(50_000))));
    assert!(late(&cluster, at(49_000)).is_empty() && next(&cluster, 49_000).is_some());
    run_leader(&mut cluster, 51_000);
    assert!(shop(&cluster).has_missed(&newest(&cluster).id));
    control(&mut cluster, 51_000, RunControl::Retry);
    finish(&mut cluster, 51_000);
    assert_eq!(shop(&cluster).active.as_str(), EAST);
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
    for stop in [RunControl::Pause, RunControl::Abort("a release")] {
        for mut cluster in all() {
            let shift = procedures::due(&cluster, &Probes::default().evidence(&cluster, DUE), &|_| HASH).pop();
            let proposed = next(&cluster, DUE).or(shift).expect("a run is due");
            control(&mut cluster, DUE, stop);
            assert_refused(&mut cluster, at(DUE), &proposed);
        }
    }
}

#[test]
fn the_end_of_a_paused_drill_undoes_its_switchover_unless_that_has_promoted() {
    for (has_promoted, state, active) in [(false, RunState::Compensated, WEST), (true, RunState::Done, EAST)] {
        let mut cluster = started(Workflow::Drill { kind: DrillKind::Switchover, until: at(2 * DUE) });
        run_leader(&mut cluster, DUE);
        let (switchover, mut second) = (child(&cluster).id.clone(), DUE);
        if has_promoted {
            second = fail(&mut cluster, DUE, &[StepRole::Traffic]);
            control(&mut cluster, second, RunControl::Retry);
        }
        control(&mut cluster, second, RunControl::Pause);
        control(&mut cluster, second, RunControl::Abort("a release"));
        finish(&mut cluster, second);
        assert_eq!((&cluster.runs[&switchover].state, shop(&cluster).active.as_str()), (&state, active));
    }
}

#[test]
fn a_drill_fails_when_its_run_has_been_held_for_long() {
    let mut cluster = started(Workflow::Drill { kind: DrillKind::Switchover, until: at(2 * DUE) });
    run_leader(&mut cluster, DUE);
    let second = fail(&mut cluster, DUE, &[StepRole::Traffic]);
    assert_eq!(late(&cluster, at(second + 60)), []);
    let retry = Command::Retry { run: child(&cluster).id.clone(), by: "bob".to_owned() };
    let second = second + BLOCKED_MAX.as_secs() + 1;
    run_leader(&mut cluster, second);
    assert!(shop(&cluster).drill().is_none());
    assert_accepted(&mut cluster, at(second), &retry);
    finish(&mut cluster, second);
    assert_eq!((newest(&cluster).started_runs().count(), shop(&cluster).active.as_str()), (1, EAST));
}

/// A person's order to the newest workflow.
#[derive(Clone, Copy)]
pub(super) enum RunControl {
    Pause,
    Resume,
    Retry,
    Abort(&'static str),
}

impl RunControl {
    pub(super) fn command(self, cluster: &ClusterState) -> Command {
        let (run, by) = (newest(cluster).id.clone(), "ann".to_owned());
        match self {
            Self::Pause => Command::Pause { run, by },
            Self::Resume => Command::Resume { run, by },
            Self::Retry => Command::Retry { run, by },
            Self::Abort(reason) => Command::Abort { run, by, reason: reason.to_owned() },
        }
    }
}

pub(super) fn control(cluster: &mut ClusterState, second: u64, control: RunControl) {
    let command = control.command(cluster);
    assert_accepted(cluster, at(second), &command);
}

pub(super) fn start(cluster: &mut ClusterState, second: u64, workflow: Workflow, to: &str) -> Result<(), RefusalCode> {
    let plan = plan_workflow(shop(cluster), &workflow, Some(&region(to))).map_err(|it| request::refusal(&it).code)?;
    let command = start_run(plan);
    if let Reply::Refused(_) = cluster.clone().apply(at(second), &command).reply {
        return Err(assert_refused(cluster, at(second), &command));
    }
    assert_accepted(cluster, at(second), &command);
    Ok(())
}

/// The leader's proposal for the run that is due.
pub(super) fn next(cluster: &ClusterState, second: u64) -> Option<Command> {
    let due = startable(cluster, at(second)).pop()?;
    let plan = match due.kind {
        PlanKind::Switchover => plan_switchover(shop(cluster), &due.to),
        _ => plan_reprotect(shop(cluster), Some(&due.to)),
    };
    let mut command = start_run(plan.expect("a plan"));
    let Command::StartRun { parent, .. } = &mut command else { panic!("a start") };
    *parent = Some(due.procedure);
    Some(command)
}

/// The failures that a new leader commits.
pub(super) fn late(cluster: &ClusterState, now: Timestamp) -> Vec<Command> {
    ChildRunStarter::default().failures(cluster, now)
}

pub(super) fn rollout(name: &str) -> Workflow {
    Workflow::Rollout { name: name.to_owned() }
}

fn failback(at: Option<Timestamp>) -> Workflow {
    Workflow::Failback { at, confirmed: BTreeSet::new(), confirms_all: true }
}

fn all() -> [ClusterState; 4] {
    let drill = Workflow::Drill { kind: DrillKind::Switchover, until: at(2 * DUE) };
    [rollout("green"), drill, Workflow::ScheduledSwitchover { at: at(DUE) }, failback(None)].map(started)
}

fn started(workflow: Workflow) -> ClusterState {
    let mut cluster = failed_over();
    start(&mut cluster, DUE - 100, workflow, EAST).expect("it starts");
    cluster
}

/// The service has failed over to the west.
fn failed_over() -> ClusterState {
    let mut cluster = fixtures::cluster();
    let manifest = &mut cluster.services.get_mut(&service("shop")).expect("the service").manifest;
    manifest.checks = vec![check("api")];
    let (name, answers) = ("green".to_owned(), manifest.traffic[0].active[&region(EAST)].clone());
    manifest.traffic[0].variants.insert(name.clone(), Variant { region: region(WEST), answers });
    let steps = [50, 100].map(|percent| RolloutStage { percent, soak: Duration::from_secs(60) }).into();
    manifest.rollouts = vec![RolloutSpec { to: name.clone(), name, steps, gates: Vec::new(), rollback: Vec::new() }];
    let failover = fixtures::start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &failover);
    run_until_idle(&mut cluster, 2, &[], &mut all_done);
    cluster
}

/// One round of the leader, without the steps of agents.
fn run_leader(cluster: &mut ClusterState, second: u64) {
    let gated = procedures::due(cluster, &Probes::default().evidence(cluster, second), &|_| HASH);
    for command in late(cluster, at(second)).into_iter().chain(next(cluster, second)).chain(gated) {
        assert_accepted(cluster, at(second), &command);
    }
}

fn finish(cluster: &mut ClusterState, mut second: u64) {
    for _ in 0..12 {
        run_leader(cluster, second);
        if shop(cluster).current_run.is_some() {
            second = run_until_idle(cluster, second, &[], &mut all_done);
        }
        second += 60;
    }
}

/// Agents execute the steps that are due, and those with these roles fail.
fn fail(cluster: &mut ClusterState, second: u64, roles: &[StepRole]) -> u64 {
    run_until_idle(cluster, second, &[], &mut |_, _, job| {
        let fails = roles.contains(&job.action.role());
        Some(outcome(if fails { OutcomeResult::Refused { retry: false } } else { OutcomeResult::Done }))
    })
}

fn start_run(plan: Plan) -> Command {
    let (plan, by, cause) = (Box::new(plan), "ann".to_owned(), RunCause::Manual);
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

fn shop(cluster: &ClusterState) -> &Service {
    &cluster.services[&service("shop")]
}

fn newest(cluster: &ClusterState) -> &Run {
    cluster
        .runs
        .values()
        .filter(|run| run.plan.workflow.is_some())
        .max_by_key(|run| run.started_at)
        .expect("a workflow")
}

fn child(cluster: &ClusterState) -> &Run {
    &cluster.runs[newest(cluster).children().next().expect("a run")]
}

#[test]
fn the_primary_region_cannot_change_during_a_failback() {
    use crate::manifest::RegionRole::{Primary, Standby};
    let mut cluster = started(failback(Some(at(50_000))));
    let (mut manifest, expected_version) = (Box::new(shop(&cluster).manifest.clone()), shop(&cluster).version);
    manifest.regions.extend([(region(EAST), Standby), (region(WEST), Primary)]);
    let command = Command::ApplyManifest { manifest, source: String::new(), by: "ann".to_owned(), expected_version };
    assert_eq!(assert_refused(&mut cluster, at(DUE), &command), RefusalCode::Conflict);
}
