//! A run that only watches clients has moved the service: nothing waits for it, and it is never blocked on them.

use std::ops::Range;
use std::time::Duration;

use super::{approve, assert_accepted, at, enroll, outcome, run, run_id, run_until_idle};
use crate::alerts::{self, AlertKind};
use crate::controller::engine;
use crate::controller::evaluation::tests::harness::{Harness, NOW, down, healthy};
use crate::controller::evaluation::{Conclusion, EvaluationRecord, order};
use crate::fixtures::{EAST, HASH, WEST, cluster, region, service, start, view};
use crate::manifest::steps::{CustomStep, OnFailure, StepPosition, Task, TaskRegion};
use crate::manifest::{AutomaticMode, RecordData};
use crate::plan::clients::{Clients, DrainPolicy};
use crate::plan::{Direction, PlanKind, Step, StepRole};
use crate::planner::plan_switchover;
use crate::state::run::{ExecutionState, Outcome, OutcomeResult, Rollback, RunCause, RunState, Stall, StallKind};
use crate::state::{ClusterState, Command};

/// A failover to the west has begun, and its clients are watched.
fn started() -> ClusterState {
    let mut cluster = cluster();
    let shop = cluster.services.get_mut(&service("shop")).expect("the service");
    let drain = Some(DrainPolicy { percent: 99, timeout: Duration::from_secs(600) });
    shop.manifest.clients = Clients { kinds: Vec::new(), drain };
    for (region_name, sets) in shop.manifest.traffic.iter_mut().flat_map(|record| &mut record.active) {
        for set in sets {
            let RecordData::Alias { dns_name, .. } = &mut set.data else { continue };
            *dns_name = format!("shop-1.{region_name}.elb.amazonaws.com");
        }
    }
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    cluster
}

/// Each second, all due steps start, and those that `completes` selects finish.
fn advance(cluster: &mut ClusterState, seconds: Range<u64>, completes: fn(&Step) -> bool) {
    for second in seconds {
        for command in engine::next(cluster, &view(cluster, at(second), &[])) {
            cluster.apply(at(second), &command);
        }
        let open: Vec<_> = run(cluster)
            .open_intents()
            .filter(|(step, ..)| completes(step))
            .map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq))
            .collect();
        for (step, direction, seq) in open {
            let outcome = outcome(OutcomeResult::Done);
            assert_accepted(
                cluster,
                at(second),
                &Command::FinishIntent { run: run_id(), step, direction, seq, outcome },
            );
        }
    }
}

/// All is done but the watching of clients.
fn awaiting_drain() -> ClusterState {
    let mut cluster = started();
    advance(&mut cluster, 2..60, |step| step.action.role() != StepRole::Drain);
    cluster
}

#[test]
fn the_service_is_active_in_its_new_region_while_clients_are_draining() {
    let cluster = awaiting_drain();
    assert_eq!(run(&cluster).state, RunState::Running);
    let shop = &cluster.services[&service("shop")];
    assert_eq!((shop.active.as_str(), &shop.current_run), (WEST, &Some(run_id())));
}

/// Two people have gone on without the old region, and the agent there is still trying to reach it.
#[test]
fn a_fence_that_was_skipped_does_not_wait_for_clients() {
    let mut cluster = started();
    enroll(&mut cluster);
    advance(&mut cluster, 2..10, |step| step.region.as_str() != EAST);
    let (step, seq) = {
        let (step, _, intent) = run(&cluster).open_intents().next().expect("the fence gets no answer");
        (step.id.clone(), intent.seq)
    };
    let stall = Some(Stall { kind: StallKind::Unanswered, reason: "connection refused".to_owned(), since: at(5) });
    let (run_id, direction) = (run_id(), Direction::Forward);
    let record_command = Command::RecordStall { run: run_id.clone(), step: step.clone(), direction, seq, stall };
    assert_accepted(&mut cluster, at(10), &record_command);
    for key in ["k1", "k2"] {
        assert_accepted(&mut cluster, at(11), &approve(key));
    }
    advance(&mut cluster, 12..60, |step| step.region.as_str() != EAST && step.action.role() != StepRole::Drain);
    let withdrawn: Vec<_> = engine::cancellable_intents(&cluster).into_iter().map(|(_, _, seq)| seq).collect();
    assert_eq!(withdrawn, [seq], "the fence is given up, and clients are watched");
    let outcome = outcome(OutcomeResult::Refused { retry: false });
    assert_accepted(&mut cluster, at(61), &Command::FinishIntent { run: run_id, step, direction, seq, outcome });
    assert_eq!(run(&cluster).state, RunState::Running);
    assert_eq!(cluster.services[&service("shop")].active, region(WEST));
}

#[test]
fn a_run_that_only_watches_clients_keeps_no_other_service_from_moving() {
    let mut cluster = awaiting_drain();
    let conclusion = Conclusion::Failover { to: region(WEST), mode: AutomaticMode::Full };
    let evaluation = EvaluationRecord {
        service: service("shop"),
        at: at(1),
        regions: Default::default(),
        rules: Vec::new(),
        conclusion,
        next_evaluation_at: None,
    };
    cluster.runs.get_mut(&run_id()).expect("the run").cause = RunCause::Automatic { evaluation: Box::new(evaluation) };
    assert_eq!(order::wave_blocker(&cluster, &region(WEST)), None, "the loss of the next region is handled, too");
}

#[test]
fn a_failover_without_a_target_is_the_next_one_once_the_service_has_moved() {
    let west = region(WEST);
    for (cluster, is_same) in [(started(), true), (awaiting_drain(), false)] {
        assert_eq!(run(&cluster).satisfies_request(PlanKind::Failover, None), is_same);
        assert!(run(&cluster).satisfies_request(PlanKind::Failover, Some(&west)), "its reply may have been lost");
        assert!(!run(&cluster).satisfies_request(PlanKind::Failover, Some(&region(EAST))));
    }
}

#[test]
fn people_are_notified_of_the_next_outage_while_clients_are_draining() {
    for (mode, kind) in [(AutomaticMode::Notify, AlertKind::FailoverRecommended), (AutomaticMode::Off, AlertKind::Down)]
    {
        let mut harness = Harness { cluster: awaiting_drain(), ..Harness::outage() };
        harness.region_health = [(region(WEST), down()), (region(EAST), healthy())].into();
        harness.observers.values_mut().for_each(|observer| observer.last_seen_at = Some(at(NOW)));
        harness.shop().manifest.policy.automatic = mode;
        let record_command =
            harness.due().into_iter().find(|command| matches!(command, Command::RecordFailoverNeeded { .. }));
        assert_accepted(&mut harness.cluster, at(NOW), &record_command.expect("the new region is down"));
        assert_eq!(harness.shop().alerts[&kind].resolved_at, None, "{mode:?}");
    }
}

#[test]
fn remaining_clients_are_listed_and_block_no_run() {
    let mut cluster = started();
    let remaining = "300 requests a minute still at us-east-1";
    run_until_idle(&mut cluster, 2, &[], &mut |_, _, job| {
        let timeout =
            Outcome { detail: format!("timed out: {remaining}"), ..outcome(OutcomeResult::Refused { retry: false }) };
        Some(if job.action.role() == StepRole::Drain { timeout } else { outcome(OutcomeResult::Done) })
    });
    assert_eq!(run(&cluster).state, RunState::Done);
    let watched = run(&cluster).plan.steps.iter().find(|step| step.action.role() == StepRole::Drain).expect("a step");
    let ExecutionState::Skipped { reason } = &run(&cluster).steps[&watched.id].forward.state else {
        panic!("not left out")
    };
    assert_eq!(reason, &format!("no longer waited for (timed out: {remaining})"));
}

#[test]
fn remaining_clients_page_nobody() {
    let mut cluster = awaiting_drain();
    let (step, seq) = {
        let (step, _, intent) = run(&cluster).open_intents().next().expect("clients are watched");
        (step.id.clone(), intent.seq)
    };
    let stall = Some(Stall { kind: StallKind::Pending, reason: "300 still there".to_owned(), since: at(59) });
    let record_command = Command::RecordStall { run: run_id(), step, direction: Direction::Forward, seq, stall };
    assert_accepted(&mut cluster, at(60), &record_command);
    assert_eq!(alerts::run_conditions(&cluster, &run_id(), at(300)), []);
}

#[test]
fn a_failback_does_not_wait_for_clients() {
    let mut cluster = awaiting_drain();
    let failback = start(&cluster, EAST);
    assert_accepted(&mut cluster, at(61), &failback);
    assert_eq!(run(&cluster).state, RunState::Done);
    assert_ne!(cluster.services[&service("shop")].current_run, Some(run_id()));
    assert_eq!(
        engine::cancellable_intents(&cluster).len(),
        2,
        "agents are asked to stop watching requests and resolvers"
    );
}

#[test]
fn a_new_manifest_is_stored_while_clients_are_draining() {
    let mut cluster = awaiting_drain();
    let mut manifest = cluster.services[&service("shop")].manifest.clone();
    manifest.policy.automatic = AutomaticMode::Off;
    let apply = Command::ApplyManifest {
        manifest: Box::new(manifest.clone()),
        source: "automatic: off".to_owned(),
        by: "ann".to_owned(),
        expected_version: cluster.services[&service("shop")].version,
    };
    assert_accepted(&mut cluster, at(61), &apply);
    let shop = &cluster.services[&service("shop")];
    assert_eq!((&shop.manifest, &shop.active, &shop.current_run), (&manifest, &region(WEST), &None));
    assert_eq!(run(&cluster).state, RunState::Done);
}

#[test]
fn an_abort_after_the_move_undoes_nothing() {
    let mut cluster = awaiting_drain();
    let abort = Command::Abort { run: run_id(), by: "ann".to_owned(), reason: "seen enough".to_owned() };
    assert_accepted(&mut cluster, at(61), &abort);
    assert_eq!(run(&cluster).state, RunState::Done);
    let shop = &cluster.services[&service("shop")];
    assert_eq!((&shop.active, &shop.current_run), (&region(WEST), &None));
}

#[test]
fn the_remaining_client_count_is_committed_periodically() {
    let mut cluster = awaiting_drain();
    let (step, seq, agent) = {
        let (step, _, intent) = run(&cluster).open_intents().next().expect("clients are watched");
        (step.id.clone(), intent.seq, intent.agent.clone())
    };
    let due = |cluster: &ClusterState, second: u64, remaining: u32| {
        let stall = Stall { kind: StallKind::Pending, reason: format!("{remaining} still there"), since: at(50) };
        let reported = [(agent.clone(), [((service("shop"), seq), stall)].into())].into();
        alerts::stall::due(cluster, &reported, at(second))
    };
    let first = due(&cluster, 70, 300);
    assert!(
        matches!(&first[..], [Command::RecordStall { step: stalled_step, direction: Direction::Forward, .. }] if *stalled_step == step)
    );
    assert_accepted(&mut cluster, at(70), &first[0]);
    assert_eq!(due(&cluster, 75, 280), [], "a moment later");
    assert_eq!(due(&cluster, 90, 300), [], "nobody has left");
    assert_eq!(due(&cluster, 90, 12).len(), 1);
}

#[test]
fn an_abort_before_the_move_is_over_does_not_wait_for_clients() {
    let mut cluster = started();
    advance(&mut cluster, 2..60, |step| !matches!(step.action.role(), StepRole::Drain | StepRole::Verify));
    // As for a service without a promotion, whose run can be aborted until its last step.
    let rollback = Rollback {
        by: "ann".to_owned(),
        reason: "it does not answer".to_owned(),
        at: at(61),
        generation: run(&cluster).plan.generation.next(),
    };
    let aborted = cluster.runs.get_mut(&run_id()).expect("the run");
    (aborted.rollback, aborted.state) = (Some(rollback), RunState::RollingBack);
    assert_eq!(
        engine::cancellable_intents(&cluster).len(),
        2,
        "the names go back only when nobody watches them any more"
    );
}

/// A switchover to the west has moved the service, and the command that drains the east runs.
fn draining() -> ClusterState {
    let mut cluster = cluster();
    let task = Task {
        region: TaskRegion::Source,
        run: Some("drain-targets drain web".to_owned()),
        check: None,
        expect: None,
        undo: None,
        repeatable: false,
        save: None,
        timeout: Duration::from_secs(600),
        on_failure: OnFailure::Block,
    };
    let shop = cluster.services.get_mut(&service("shop")).expect("the service");
    shop.manifest.steps =
        vec![CustomStep { name: "drain".to_owned(), position: StepPosition::After("switchover".to_owned()), task }];
    let plan = Box::new(plan_switchover(shop, &region(WEST)).expect("a plan"));
    let (by, safety, approvals) = ("ann".to_owned(), Vec::new(), Vec::new());
    let start_command = Command::StartRun {
        plan,
        plan_hash: HASH,
        by,
        cause: RunCause::Manual,
        loss: None,
        safety,
        approvals,
        parent: None,
    };
    assert_accepted(&mut cluster, at(1), &start_command);
    advance(&mut cluster, 2..50, |step| step.id.as_str() != "drain");
    assert_eq!(cluster.services[&service("shop")].active, region(WEST), "the service has moved before the drain");
    assert_eq!(run(&cluster).open_intents().count(), 0, "resolvers still lead to the east");
    advance(&mut cluster, 50..120, |step| step.id.as_str() != "drain");
    let open: Vec<_> =
        run(&cluster).open_intents().map(|(step, ..)| (step.id.as_str(), step.region.as_str())).collect();
    assert_eq!(open, [("drain", EAST)]);
    cluster
}

#[test]
fn a_drain_that_fails_blocks_no_run_and_undoes_no_move() {
    let mut cluster = draining();
    run_until_idle(&mut cluster, 120, &[], &mut |_, _, _| Some(outcome(OutcomeResult::Refused { retry: false })));
    assert_eq!((&run(&cluster).state, &cluster.services[&service("shop")].active), (&RunState::Done, &region(WEST)));
    let drain = run(&cluster).plan.steps.last().expect("a step");
    let ExecutionState::Skipped { reason } = &run(&cluster).steps[&drain.id].forward.state else {
        panic!("not left out")
    };
    assert!(reason.starts_with("clients may still be connected to us-east-1"), "{reason}");
}

#[test]
fn a_failover_ends_a_drain_of_the_region_that_it_goes_to() {
    let mut cluster = draining();
    assert_eq!(run(&cluster).describe_activity(), "drains us-east-1");
    assert!(cluster.services[&service("shop")].is_automatically_preemptible(run(&cluster)), "also an automatic one");
    let failback = start(&cluster, EAST);
    assert_accepted(&mut cluster, at(121), &failback);
    assert_eq!(run(&cluster).state, RunState::Done);
    assert_eq!(engine::cancellable_intents(&cluster).len(), 1, "its agent is asked to end the command");
    assert!(cluster.stopped_runs(at(121)).any(|id| *id == run_id()), "and starts it no more");
}
