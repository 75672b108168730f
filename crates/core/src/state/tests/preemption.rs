//! A failover waits for nothing else that is done for its service, and what it ends can do no more harm.

use std::ops::Range;

use super::{all_done, assert_accepted, assert_refused, outcome, run_until_idle};
use crate::alerts;
use crate::controller::engine;
use crate::fixtures::{EAST, HASH, WEST, at, cluster, region, service, start, view};
use crate::kinds::rds::RdsStep;
use crate::model::ids::{RunId, StepId};
use crate::plan::job::Job;
use crate::plan::{Action, Direction, Plan, PlanKind, ResourceStep};
use crate::planner::{plan_reprotect, plan_switchover};
use crate::state::run::{ExecutionState, OutcomeResult, RequiredAction, Run, RunCause, RunState};
use crate::state::{ClusterState, Command, RefusalCode, Reply, Service};

fn shop(cluster: &ClusterState) -> &Service {
    &cluster.services[&service("shop")]
}

fn current(cluster: &ClusterState) -> &Run {
    &cluster.runs[shop(cluster).current_run.as_ref().expect("a run is going")]
}

fn start_plan(cluster: &mut ClusterState, second: u64, plan: Plan) -> RunId {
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
    let Reply::RunStarted { run, existing: false } = assert_accepted(cluster, at(second), &start_command) else {
        panic!("it begins")
    };
    run
}

fn fail_over(cluster: &mut ClusterState, second: u64, to: &str) -> RunId {
    let Command::StartRun { plan, .. } = start(cluster, to) else { panic!("a start") };
    start_plan(cluster, second, *plan)
}

/// Runs leader and agents for some seconds. Steps that `completes` rejects stay open.
fn advance(cluster: &mut ClusterState, seconds: Range<u64>, completes: impl Fn(&Job) -> bool) {
    for second in seconds {
        for command in engine::next(cluster, &view(cluster, at(second), &[])) {
            cluster.apply(at(second), &command);
        }
        let intents_of = |run: &Run| {
            let open = run.open_intents().map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq));
            open.map(|(step, direction, seq)| (run.id.clone(), step, direction, seq)).collect::<Vec<_>>()
        };
        let open: Vec<_> = cluster.live_runs().flat_map(|(_, run)| intents_of(run)).collect();
        for (run, step, direction, seq) in open {
            let job = engine::job(cluster, &run, &step, direction, at(second)).expect("an open intent has a job");
            if completes(&job) {
                let outcome = outcome(OutcomeResult::Done);
                assert_accepted(cluster, at(second), &Command::FinishIntent { run, step, direction, seq, outcome });
            }
        }
    }
}

/// The service has moved west, and the east is being reprotected: its replica exists, but does not replicate yet.
fn reprotecting() -> (ClusterState, u64) {
    let mut cluster = cluster();
    fail_over(&mut cluster, 1, WEST);
    let second = run_until_idle(&mut cluster, 2, &[], &mut all_done);
    let plan = plan_reprotect(shop(&cluster), Some(&region(EAST))).expect("a plan");
    start_plan(&mut cluster, second, plan);
    let waits = |job: &Job| {
        matches!(
            job.action,
            Action::Resource(ResourceStep::Rds(RdsStep::AwaitLag { .. }))
                | Action::Resource(ResourceStep::Rds(RdsStep::Snapshot { .. }))
        )
    };
    advance(&mut cluster, second..second + 20, |job| !waits(job));
    (cluster, second + 20)
}

fn switching() -> ClusterState {
    let mut cluster = cluster();
    let plan = plan_switchover(shop(&cluster), &region(WEST)).expect("a plan");
    start_plan(&mut cluster, 1, plan);
    cluster
}

#[test]
fn a_failover_preempts_a_reprotect_and_reports_the_consequence() {
    let (mut cluster, second) = reprotecting();
    let reprotect = current(&cluster).clone();
    assert!(reprotect.open_intents().count() > 0, "its agents are at work");
    assert!(reprotect.describe_preemption(&region(EAST)).contains("so us-east-1 cannot take over"));
    let run = fail_over(&mut cluster, second, EAST);
    assert!(
        matches!(&cluster.runs[&reprotect.id].state, RunState::Refused { reason } if reason.contains(run.as_str()))
    );
    assert_eq!(current(&cluster).id, run);
    assert_eq!(
        engine::cancellable_intents(&cluster).len(),
        reprotect.open_intents().count(),
        "its agents are asked to stop"
    );
    assert!(cluster.stopped_runs(at(second)).any(|id| *id == reprotect.id), "and may start no call until they know");
    run_until_idle(&mut cluster, second + 1, &[], &mut all_done);
    assert_eq!(shop(&cluster).active, region(EAST));
}

#[test]
fn a_reprotect_suppresses_no_page() {
    let (cluster, _) = reprotecting();
    assert!(cluster.moving_run(shop(&cluster)).is_none(), "it answers no outage");
    assert!(
        shop(&cluster).is_automatically_preemptible(current(&cluster)),
        "an automatic failover does not wait for it, either"
    );
}

#[test]
fn a_planned_move_whose_old_region_is_lost_is_turned_into_a_forced_one() {
    let mut cluster = switching();
    advance(&mut cluster, 2..20, |job| job.region.as_str() != EAST);
    let planned = current(&cluster).id.clone();
    let run = fail_over(&mut cluster, 20, WEST);
    assert!(matches!(cluster.runs[&planned].state, RunState::Refused { .. }));
    run_until_idle(&mut cluster, 21, &[EAST], &mut all_done);
    let needs_loss_approval =
        matches!(&cluster.runs[&run].state, RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. });
    assert!(needs_loss_approval, "two people decide about the lost region: {:?}", cluster.runs[&run].state);
}

#[test]
fn a_planned_move_that_has_fenced_its_old_region_is_what_a_failover_would_do() {
    let mut cluster = switching();
    advance(&mut cluster, 2..30, |job| !job.action.is_promotion());
    let (run, shop) = (current(&cluster), shop(&cluster));
    assert!(shop.satisfies_request(run, PlanKind::Failover, None));
    assert!(shop.satisfies_request(run, PlanKind::Failover, Some(&region(WEST))));
    let forced = start(&cluster, WEST);
    assert_eq!(assert_refused(&mut cluster, at(31), &forced), RefusalCode::Conflict, "there would be two promotions");
}

/// Its fence makes the old region appear down.
#[test]
fn the_mesh_itself_never_preempts_a_planned_move_in_progress() {
    let mut cluster = switching();
    advance(&mut cluster, 2..20, |job| {
        !matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. })))
    });
    assert!(!shop(&cluster).is_automatically_preemptible(current(&cluster)));
    assert!(shop(&cluster).is_preemptible(current(&cluster), PlanKind::Failover), "people may");
}

/// The run was aborted, and then its old region was lost: what would unfence that region may still arrive.
#[test]
fn a_failover_begins_while_another_is_undone_and_waits_out_calls_that_unfence_the_old_region() {
    let mut cluster = cluster();
    let first = fail_over(&mut cluster, 1, WEST);
    advance(&mut cluster, 2..20, |job| {
        !matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. })))
    });
    let abort = Command::Abort { run: first.clone(), by: "ann".to_owned(), reason: "a mistake".to_owned() };
    assert_accepted(&mut cluster, at(20), &abort);
    advance(&mut cluster, 21..25, |job| job.direction == Direction::Forward || !job.action.mutates());
    assert!(current(&cluster).open_intents().any(|(_, direction, _)| direction == Direction::Undo));

    let second = fail_over(&mut cluster, 25, WEST);
    assert_ne!(first, second);
    advance(&mut cluster, 26..600, |_| true);
    let fence = StepId::new("rds-fence-database").expect("a name");
    let attempts = |cluster: &ClusterState| cluster.runs[&second].steps[&fence].forward.intents.len();
    assert_eq!(attempts(&cluster), 0);
    let waits = alerts::waits(&cluster, &cluster.runs[&second], at(600));
    assert!(waits[0].reason.contains("a call of an earlier run may still change"), "{waits:?}");
    run_until_idle(&mut cluster, 600, &[], &mut all_done);
    assert_eq!((attempts(&cluster), &shop(&cluster).active), (1, &region(WEST)));
}

/// The planned move has fenced its old region, and the failover that ended it is aborted before it has fenced anything
/// itself.
#[test]
fn an_aborted_failover_unfences_what_the_move_before_it_had_fenced() {
    let mut cluster = switching();
    advance(&mut cluster, 2..30, |job| {
        !matches!(job.action, Action::Resource(ResourceStep::Rds(RdsStep::AwaitCaughtUp { .. })))
    });
    let fence = StepId::new("rds-fence-database").expect("a name");
    assert_eq!(current(&cluster).steps[&fence].forward.state, ExecutionState::Done);
    // Another failover in between has begun nothing, and leaves as much to undo.
    fail_over(&mut cluster, 30, WEST);
    let abort = |run: &RunId| Command::Abort { run: run.clone(), by: "ann".to_owned(), reason: "a mistake".to_owned() };
    let between = current(&cluster).id.clone();
    assert_accepted(&mut cluster, at(31), &abort(&between));
    let run = fail_over(&mut cluster, 31, WEST);
    assert_ne!(run, between);
    assert_accepted(&mut cluster, at(32), &abort(&run));
    run_until_idle(&mut cluster, 33, &[], &mut all_done);
    let run = &cluster.runs[&run];
    assert_eq!(run.state, RunState::Compensated);
    assert_eq!(run.steps[&fence].undo.as_ref().map(|undo| &undo.state), Some(&ExecutionState::Done));
    assert_eq!(shop(&cluster).active, region(EAST));
}
