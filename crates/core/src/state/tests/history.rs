//! What leaves the state, and what a restored state assumes.

use super::{assert_accepted, assert_refused, outcome};
use crate::apply::{CALL_LIFETIME, ENDED_RUNS_KEPT, GENERATION_MARGIN, INTENT_MARGIN};
use crate::controller::{engine, routing};
use crate::fixtures::{EAST, HASH, WEST, agent, at, cluster, health_routed, region, service, start, view};
use crate::manifest::WriterMode;
use crate::model::ids::{Generation, RunId};
use crate::plan::Direction;
use crate::state::run::{ExecutionState, INTENTS_MAX, Intent, OutcomeResult, Run, RunState};
use crate::state::{ClusterState, Command, OpenCall, RefusalCode};

fn current(cluster: &ClusterState) -> RunId {
    cluster.services[&service("shop")].current_run.clone().expect("a run goes on")
}

fn abort(run: RunId) -> Command {
    Command::Abort { run, by: "ann".to_owned(), reason: "a preflight drill".to_owned() }
}

fn restored() -> Command {
    Command::Restored { backup: HASH, made_at: at(50), lost_at: at(90), by: "root".to_owned() }
}

#[test]
fn only_the_last_ended_runs_of_a_service_stay_and_the_others_are_retired_intact() {
    let mut cluster = cluster();
    let (mut started, mut retired): (Vec<RunId>, Vec<Run>) = (Vec::new(), Vec::new());
    for round in 0..10 {
        let start = start(&cluster, WEST);
        retired.extend(cluster.apply(at(round + 1), &start).retired);
        started.push(current(&cluster));
        let abort = abort(current(&cluster));
        assert_accepted(&mut cluster, at(round + 1), &abort);
    }
    let retired_count = started.len() - ENDED_RUNS_KEPT - 1;
    assert_eq!(
        retired.iter().map(|run| &run.id).collect::<Vec<_>>(),
        started[..retired_count].iter().collect::<Vec<_>>()
    );
    assert!(retired.iter().all(|run| run.state == RunState::Compensated && !run.timeline.is_empty()), "they are whole");
    let kept: Vec<&RunId> = started[retired_count..].iter().collect();
    assert!(kept.iter().all(|run| cluster.runs.contains_key(*run)) && cluster.runs.len() == kept.len());
}

#[test]
fn a_run_in_progress_is_never_retired() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let applied = cluster.apply(at(2), &start(&cluster, WEST));
    assert!(applied.retired.is_empty());
    assert!(cluster.runs.contains_key(&current(&cluster)));
}

#[test]
fn after_a_restore_nothing_is_enabled_and_every_number_is_beyond_what_was_given_out() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let (run, before) = (current(&cluster), cluster.services[&service("shop")].clone());
    assert_accepted(&mut cluster, at(100), &restored());
    let after = cluster.services[&service("shop")].clone();
    assert!(!after.enabled && after.current_run.is_none());
    assert!(after.generation.0 >= before.generation.0 + GENERATION_MARGIN);
    assert!(after.intent.0 >= before.intent.0 + INTENT_MARGIN);
    assert!(matches!(&cluster.runs[&run].state, RunState::Refused { reason } if reason.contains("backup")));
    let start_command = start(&cluster, WEST);
    assert_eq!(assert_refused(&mut cluster, at(101), &start_command), RefusalCode::Precondition);
}

/// The first attempt may have been made with the wrong configuration, and agents remember what they did for it.
#[test]
fn a_backup_that_is_restored_again_gives_out_no_number_twice() {
    let restored_at = |seconds: u64| {
        let mut cluster = cluster();
        assert_accepted(&mut cluster, at(seconds), &restored());
        cluster.services[&service("shop")].clone()
    };
    // A script restores within the same minute.
    for uptime in [20, 15 * 60] {
        let (first, second) = (restored_at(600), restored_at(600 + uptime));
        // A run takes longer than a second, and has fewer than a hundred intents in one.
        assert!(second.generation.0 >= first.generation.0 + uptime, "{} {}", first.generation, second.generation);
        assert!(second.intent.0 >= first.intent.0 + 100 * uptime, "{:?} {:?}", first.intent, second.intent);
    }
}

/// Without leases, too: agents answer health checks by this state.
#[test]
fn after_a_restore_routing_is_unchanged_until_the_active_region_is_designated() {
    let mut cluster = cluster();
    let shop = cluster.services.get_mut(&service("shop")).expect("the service");
    shop.manifest = health_routed();
    shop.manifest.writer = WriterMode::Multi;
    shop.authority.clear();
    assert_accepted(&mut cluster, at(100), &restored());
    let routed_region = |cluster: &ClusterState| {
        routing::routing_update(&cluster.services[&service("shop")], None).map(|update| update.to)
    };
    assert_eq!(routed_region(&cluster), None, "it may have moved since the backup");
    let writer = Some(region(WEST));
    assert_accepted(
        &mut cluster,
        at(101),
        &Command::SetEnabled { service: service("shop"), enabled: true, writer, by: "ann".to_owned() },
    );
    assert_eq!(routed_region(&cluster), Some(region(WEST)));
    assert!(cluster.services[&service("shop")].authority.is_empty(), "every region may write");
}

#[test]
fn after_a_restore_no_change_is_made_before_outstanding_calls_have_expired() {
    let mut cluster = cluster();
    assert_accepted(&mut cluster, at(100), &restored());
    let writer = Some(region(EAST));
    assert_accepted(
        &mut cluster,
        at(101),
        &Command::SetEnabled { service: service("shop"), enabled: true, writer, by: "ann".to_owned() },
    );
    let (fence_proofs, fence_plans) = (Default::default(), Vec::new());
    assert_accepted(
        &mut cluster,
        at(101),
        &Command::ConfirmWriter { service: service("shop"), fence_proofs, fence_plans },
    );
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(102), &start_command);
    let end = 90 + CALL_LIFETIME.as_secs();
    let (mut preflights, mut changes) = (0, 0);
    for second in 103..end + 30 {
        if cluster.services[&service("shop")].current_run.is_none() {
            break;
        }
        for command in engine::next(&cluster, &view(&cluster, at(second), &[])) {
            if let Command::OpenIntent { run, step, .. } = &command {
                let action = cluster.runs[run].plan.step(step).expect("a step").action.clone();
                if action.mutates() {
                    changes += 1;
                    assert!(second >= end, "{} at {second}", action.name());
                } else {
                    preflights += 1;
                }
            }
            assert_accepted(&mut cluster, at(second), &command);
        }
        let view = view(&cluster, at(second), &[]);
        let open: Vec<_> = cluster.runs[&current(&cluster)]
            .open_intents()
            .map(|(step, direction, intent)| (step.id.clone(), direction, intent.seq))
            .collect();
        for (step, direction, seq) in open {
            let run = current(&cluster);
            let outcome = outcome(OutcomeResult::Done);
            assert_accepted(&mut cluster, view.now, &Command::FinishIntent { run, step, direction, seq, outcome });
        }
    }
    assert!(preflights > 0 && changes > 0, "{preflights} looks, {changes} changes");
}

#[test]
fn a_step_that_has_used_its_intents_fails_instead_of_requesting_another() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let id = current(&cluster);
    let run = cluster.runs.get_mut(&id).expect("there");
    let step = run.plan.steps.iter().find(|step| step.after.is_empty()).expect("a first step").id.clone();
    let work = &mut run.steps.get_mut(&step).expect("there").forward;
    work.state = ExecutionState::Backoff { until: at(1), reason: "again".to_owned() };
    work.started_at = Some(at(1));
    work.intents = (1..=INTENTS_MAX as u64)
        .map(|seq| Intent {
            seq: crate::model::ids::IntentSeq(seq),
            key: "k".to_owned(),
            generation: Generation(1),
            agent: agent("east-a"),
            opened_at: at(1),
            finished_at: Some(at(1)),
            outcome: Some(outcome(OutcomeResult::Unknown)),
        })
        .collect();
    let commands = engine::next(&cluster, &view(&cluster, at(2), &[]));
    let failed = commands.iter().find(|command| {
        matches!(command, Command::FailStep { step: failed, reason, direction: Direction::Forward, .. }
            if *failed == step && reason.contains("64 intents"))
    });
    let failed = failed.unwrap_or_else(|| panic!("{commands:?}")).clone();
    assert_accepted(&mut cluster, at(2), &failed);
    assert!(matches!(cluster.runs[&id].state, RunState::Blocked { .. }));
}

#[test]
fn a_wildcard_open_call_blocks_every_newer_generation() {
    let call = OpenCall { resource: OpenCall::ANY_RESOURCE.to_owned(), generation: Generation(5), until: at(9) };
    assert!(call.blocks("rds/us-east-1/x", Generation(6)) && !call.blocks("rds/us-east-1/x", Generation(5)));
}
