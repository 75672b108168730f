//! Automatic runs: a proposal from stale state is refused at commit, and everything that blocks a run is replicated and
//! expires.

use std::ops::Range;
use std::time::Duration;

use super::{all_done, approval, assert_accepted, assert_refused, enroll, outcome, run_until_idle};
use crate::auth;
use crate::controller::engine;
use crate::controller::evaluation::tests::harness::{Harness, NOW, OUTAGE_START, healthy, lag, started};
use crate::controller::evaluation::{RuleRecord, RuleState, next};
use crate::fixtures::{EAST, HASH, WEST, at, region, service, start, view};
use crate::health::HealthStatus;
use crate::manifest::{AutomaticMode, Check, LossPolicy, Probe, RuleScope, SafetyRule, Vantage};
use crate::model::ids::{RunId, StepId};
use crate::plan::PredictedLoss;
use crate::state::run::{ExecutionState, MeasuredLoss, OutcomeResult, RequiredAction, Run, RunCause, RunState};
use crate::state::{ClusterState, Command, RefusalCode, Reply, WAVE_SIZE, run};

fn run<'f>(cluster: &'f ClusterState, id: &str) -> &'f Run {
    &cluster.runs[&RunId::new(id).expect("a run")]
}

fn single(commands: Vec<Command>) -> Command {
    let [command]: [Command; 1] = commands.try_into().unwrap_or_else(|several| panic!("one command: {several:?}"));
    command
}

fn refusal(cluster: &mut ClusterState, second: u64, command: &Command) -> String {
    match cluster.apply(at(second), command).reply {
        Reply::Refused(refusal) => refusal.message,
        other => panic!("{command:?} was accepted: {other:?}"),
    }
}

/// After the first failover, its target region is lost too.
fn reverse_failover(harness: &mut Harness, second: u64) -> Command {
    harness.now = at(second);
    let east = harness.region_health[&region(EAST)].clone();
    harness.region_health.insert(region(WEST), east);
    harness.region_health.insert(region(EAST), healthy());
    let mut replica = lag("shop", OUTAGE_START - 1, Duration::ZERO);
    let mut signal = (*replica.signal).clone();
    signal.region = region(EAST);
    replica.signal = signal.into();
    harness.observations.push(replica);
    for observer in harness.observers.values_mut() {
        observer.last_seen_at = Some(at(second));
    }
    let evaluation = harness.evaluate();
    let (regions, observers) = (evaluation.regions.clone(), harness.observers.clone());
    // As a leader would propose it that has overlooked the cooldown.
    let mut fresh = Harness {
        cluster: harness.cluster.clone(),
        now: harness.now,
        region_health: regions,
        observers,
        observations: harness.observations.clone(),
    };
    fresh.shop().last_automatic_at = None;
    single(fresh.starts())
}

#[test]
fn a_second_automatic_failover_within_the_cooldown_is_refused_and_an_ack_allows_it() {
    let mut harness = Harness::outage();
    let first = single(harness.starts());
    assert_accepted(&mut harness.cluster, at(NOW), &first);
    let done = run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut all_done);
    assert_eq!(harness.shop().active, region(WEST));
    assert_eq!(harness.shop().last_automatic_at, Some(at(NOW)));

    let again = reverse_failover(&mut harness, done + 10);
    assert!(refusal(&mut harness.cluster, done + 10, &again).contains("cooldown"));
    assert!(harness.starts().is_empty(), "nor does a leader propose it");
    assert_accepted(
        &mut harness.cluster,
        at(done + 11),
        &Command::Acknowledge { service: service("shop"), by: "ann".to_owned() },
    );
    assert_accepted(&mut harness.cluster, at(done + 12), &again);
}

#[test]
fn the_cooldown_is_over_when_its_time_has_passed_whoever_leads() {
    let mut harness = Harness::outage();
    let first = single(harness.starts());
    assert_accepted(&mut harness.cluster, at(NOW), &first);
    run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut all_done);
    let period = harness.shop().manifest.policy.cooldown.as_secs();
    let early = reverse_failover(&mut harness, NOW + period - 1);
    assert!(refusal(&mut harness.cluster, NOW + period - 1, &early).contains("cooldown"));
    assert_accepted(&mut harness.cluster, at(NOW + period), &early);
}

/// orchestrator#1296: a recovery that was begun by a leader that died with the primary kept the next leader from
/// recovering.
#[test]
fn a_new_leader_finishes_the_run_of_a_leader_that_died_with_the_primary() {
    let mut harness = Harness::outage();
    let start_command = single(harness.starts());
    assert_accepted(&mut harness.cluster, at(NOW), &start_command);
    // The old leader had just assigned the first preflight check.
    let leader_view = view(&harness.cluster, at(NOW), &[]);
    for command in engine::next(&harness.cluster, &leader_view) {
        harness.cluster.apply(at(NOW), &command);
    }
    let evaluation = harness.evaluate();
    assert!(evaluation.rules.iter().any(|rule| rule.rule == "idle" && rule.state == RuleState::Blocking));
    assert!(harness.starts().is_empty(), "one run is enough");
    // The next leader knows no agent of the east. The fence is not proven, so two people approve the loss; nothing
    // else is asked.
    enroll(&mut harness.cluster);
    let idle_at = run_until_idle(&mut harness.cluster, NOW + 10, &[EAST], &mut |_, _, job| {
        (job.region.as_str() != EAST).then(|| outcome(OutcomeResult::Done))
    });
    assert!(matches!(
        &run(&harness.cluster, "shop-g1").state,
        RunState::Blocked { need: RequiredAction::LossApproval { .. }, .. }
    ));
    let loss = run(&harness.cluster, "shop-g1").loss.clone();
    let subject = auth::loss_subject(&RunId::new("shop-g1").expect("a run"), &HASH, &loss);
    for key in ["k1", "k2"] {
        let approve = Command::Approve {
            run: RunId::new("shop-g1").expect("a run"),
            approval: approval(key, &subject, 99_999),
            by: "x".to_owned(),
        };
        assert_accepted(&mut harness.cluster, at(idle_at), &approve);
    }
    run_until_idle(&mut harness.cluster, idle_at + 1, &[EAST], &mut all_done);
    assert_eq!(run(&harness.cluster, "shop-g1").state, RunState::Done);
    assert_eq!(harness.shop().active, region(WEST));
    assert_eq!(harness.shop().current_run, None);
}

#[test]
fn a_freeze_keeps_runs_from_starting_until_it_expires_or_is_ended() {
    for scope in [Some(service("shop")), None] {
        let mut harness = Harness::outage();
        let start_command = single(harness.starts());
        let freeze = Command::Freeze {
            service: scope.clone(),
            until: at(NOW + 100),
            by: "ann".to_owned(),
            reason: "a migration".to_owned(),
        };
        assert_accepted(&mut harness.cluster, at(NOW), &freeze);
        assert!(refusal(&mut harness.cluster, NOW + 1, &start_command).contains("frozen"));
        let manual_start = start(&harness.cluster, WEST);
        assert_eq!(
            assert_refused(&mut harness.cluster, at(NOW + 1), &manual_start),
            RefusalCode::Precondition,
            "a person says so in words"
        );
        let mut unfrozen = harness.cluster.clone();
        let unfreeze = Command::Unfreeze { service: scope, by: "ann".to_owned() };
        assert_accepted(&mut unfrozen, at(NOW + 2), &unfreeze);
        assert_refused(&mut unfrozen, at(NOW + 2), &unfreeze);
        assert_accepted(&mut unfrozen, at(NOW + 3), &start_command);
        harness.now = at(NOW + 100);
        let later = single(harness.starts());
        assert_accepted(&mut harness.cluster, at(NOW + 100), &later);
    }
}

#[test]
fn a_freeze_without_end_or_reason_is_refused() {
    let mut harness = Harness::outage();
    let freeze = |until, reason: &str| Command::Freeze {
        service: None,
        until: at(until),
        by: "ann".to_owned(),
        reason: reason.to_owned(),
    };
    assert_refused(&mut harness.cluster, at(NOW), &freeze(NOW, "over already"));
    assert_refused(&mut harness.cluster, at(NOW), &freeze(NOW + 31 * 86_400, "for ever"));
    assert_refused(&mut harness.cluster, at(NOW), &freeze(NOW + 60, " "));
    assert_accepted(&mut harness.cluster, at(NOW), &freeze(NOW + 60, "a migration"));
}

/// Invariant HumanWins: no call is sent meanwhile, and the time does not count against step timeouts.
#[test]
fn a_freeze_halts_a_running_run_and_causes_no_step_timeout() {
    let mut harness = Harness::outage();
    let start_command = single(harness.starts());
    assert_accepted(&mut harness.cluster, at(NOW), &start_command);
    let until = NOW + 100_000;
    let freeze = Command::Freeze { service: None, until: at(until), by: "ann".to_owned(), reason: "stop".to_owned() };
    assert_accepted(&mut harness.cluster, at(NOW + 1), &freeze);
    let due = |cluster: &ClusterState, second| engine::next(cluster, &view(cluster, at(second), &[]));
    assert_eq!(due(&harness.cluster, NOW + 2), Vec::new());
    assert!(
        harness
            .cluster
            .halt_reason(run(&harness.cluster, "shop-g1"), at(NOW + 2))
            .is_some_and(|reason| reason.contains("frozen"))
    );
    let step = run(&harness.cluster, "shop-g1").plan.steps[0].clone();
    let open = Command::OpenIntent {
        run: RunId::new("shop-g1").expect("a run"),
        step: step.id,
        direction: crate::plan::Direction::Forward,
        agent: crate::fixtures::agent("west-a"),
    };
    assert!(refusal(&mut harness.cluster, NOW + 3, &open).contains("frozen"), "whoever proposes it");
    let revoke = Command::Revoke { run: RunId::new("shop-g1").expect("a run") };
    assert!(
        refusal(&mut harness.cluster, NOW + 3, &revoke).contains("frozen"),
        "nor does anybody lose the write lease"
    );
    let wakeup = engine::next_wakeup(&harness.cluster, &view(&harness.cluster, at(NOW + 3), &[]));
    assert_eq!(wakeup, Some(at(until)), "the engine wakes when it ends");
    run_until_idle(&mut harness.cluster, until, &[], &mut all_done);
    assert_eq!(run(&harness.cluster, "shop-g1").state, RunState::Done, "no step ran out of time");
}

#[test]
fn the_loss_of_a_region_moves_its_services_in_waves() {
    let mut harness = Harness::outage().with_services(&["a", "b", "c", "d", "e"]);
    let first = harness.starts();
    assert_eq!(started(&first), ["a", "b", "c", "d"], "as many as a wave has places");
    let (rest, single_command) = (&first[1..], &first[0]);
    assert_accepted(&mut harness.cluster, at(NOW), single_command);
    assert_eq!(started(&harness.starts()), ["b", "c", "d"]);
    for command in rest {
        assert_accepted(&mut harness.cluster, at(NOW), command);
    }
    assert_eq!(harness.cluster.services.values().filter(|service| service.current_run.is_some()).count(), WAVE_SIZE);
    assert!(harness.starts().is_empty());
    // A leader that overlooked one of them.
    let stale_leader = Harness::outage().with_services(&["e"]);
    let fifth = stale_leader.starts().into_iter().find(|start| started(std::slice::from_ref(start)) == ["e"]);
    let fifth = fifth.expect("e would be started alone");
    assert!(refusal(&mut harness.cluster, NOW + 1, &fifth).starts_with("wave: "));
    // A blocked run frees its slot.
    let preflight = run(&harness.cluster, "a-g1").plan.steps[0].id.clone();
    let fail = Command::FailStep {
        run: RunId::new("a-g1").expect("a run"),
        step: preflight,
        direction: crate::plan::Direction::Forward,
        reason: "no replica".to_owned(),
    };
    assert_accepted(&mut harness.cluster, at(NOW + 2), &fail);
    assert_eq!(started(&harness.starts()), ["e"]);
}

#[test]
fn the_loss_of_a_second_region_waits_for_the_first_wave() {
    let mut harness = Harness::outage().with_services(&["other"]);
    let first =
        single(harness.starts().into_iter().filter(|start| started(std::slice::from_ref(start)) == ["shop"]).collect());
    harness.service_mut("other").active = region(WEST);
    assert_accepted(&mut harness.cluster, at(NOW), &first);
    let mut lost = Harness::outage().with_services(&["other"]);
    lost.service_mut("other").active = region(WEST);
    lost.region_health.insert(region(WEST), lost.region_health[&region(EAST)].clone());
    lost.region_health.insert(region(EAST), healthy());
    lost.cluster.services.insert(service("shop"), harness.cluster.services[&service("shop")].clone());
    lost.cluster.runs = harness.cluster.runs.clone();
    let evaluation = lost.evaluate_service("other");
    let wave = evaluation.rules.iter().find(|rule| rule.rule == "wave").expect("it is asked");
    assert_eq!(wave.state, RuleState::Blocking);
    assert!(wave.text.contains("shop-g1"), "{}", wave.text);
}

#[test]
fn dependencies_leave_the_lost_region_first() {
    let mut harness = Harness::outage().with_services(&["db"]);
    harness.shop().manifest.depends_on = [service("db")].into();
    let start_of = |harness: &Harness, name: &str| {
        harness.starts().into_iter().find(|start| started(std::slice::from_ref(start)) == [name])
    };
    assert!(start_of(&harness, "shop").is_none(), "both are due, and db first");
    // As a leader that ignores db would propose it.
    let needs = std::mem::take(&mut harness.shop().manifest.depends_on);
    let early = single(next::commands(&harness.cluster, &[&harness.evaluate()], &harness.evidence(), &|_| HASH));
    harness.shop().manifest.depends_on = needs;
    let db = start_of(&harness, "db").expect("it is due");
    assert_accepted(&mut harness.cluster, at(NOW), &db);
    assert!(start_of(&harness, "shop").is_none(), "db is leaving the region");
    assert!(refusal(&mut harness.cluster, NOW + 1, &early).starts_with("order: db"));
    run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut all_done);
    harness.now = harness.cluster.now;
    assert_eq!(harness.service_mut("db").active, region(WEST));
    assert!(start_of(&harness, "shop").is_some(), "db has moved");
}

#[test]
fn a_service_waits_while_new_checks_of_its_dependency_have_no_results() {
    let mut harness = Harness::outage().with_services(&["db"]);
    harness.shop().manifest.depends_on = [service("db")].into();
    harness.service_mut("db").manifest.checks = vec![Check {
        name: "port".to_owned(),
        probe: Probe::Tcp { addresses: [(region(EAST), "east:1".to_owned())].into() },
        interval: Duration::from_secs(1),
        timeout: Duration::from_secs(1),
        failure_threshold: 1,
        success_threshold: 1,
        critical: true,
        observe_only: false,
        from: Vantage::Both,
    }];
    assert_eq!(harness.rule("order").0, RuleState::Missing, "unknown is not healthy");
    harness.service_mut("db").checks_since = at(NOW - 1);
    let (state, text) = harness.rule("order");
    assert_eq!(state, RuleState::Blocking);
    assert!(text.contains("db") && text.contains("new checks"), "{text}");
}

#[test]
fn a_dependency_cycle_is_reported() {
    let mut harness = Harness::outage().with_services(&["db"]);
    harness.shop().manifest.depends_on = [service("db")].into();
    harness.service_mut("db").manifest.depends_on = [service("shop")].into();
    let (state, text) = harness.rule("order");
    assert_eq!(state, RuleState::Blocking);
    assert!(text.contains("cycle"), "{text}");
}

#[test]
fn a_start_is_refused_if_an_input_of_its_evaluation_has_changed() {
    type Change = fn(&mut Harness);
    let changes: [(&str, Change); 4] = [
        ("policy.automatic", |harness| harness.shop().manifest.policy.automatic = AutomaticMode::Fence),
        ("enabled", |harness| harness.shop().enabled = false),
        ("window", |harness| {
            harness.shop().manifest.policy.windows = vec!["mon 08:00-09:00".parse().expect("a window")];
        }),
        ("rpo", |harness| harness.shop().manifest.objectives.rpo = Duration::from_secs(1)),
    ];
    for (expected, change) in changes {
        let mut harness = Harness::outage();
        let start_command = single(harness.starts());
        change(&mut harness);
        let message = refusal(&mut harness.cluster, NOW, &start_command);
        let expected = if expected == "enabled" { "meshctl service enable" } else { expected };
        assert!(message.contains(expected), "{message:?} must say {expected:?}");
    }
    let mut harness = Harness::outage();
    let start_command = single(harness.starts());
    assert!(refusal(&mut harness.cluster, NOW + 31, &start_command).contains("is too old"));
}

// ---- mode fence ----

fn in_fence_mode() -> Harness {
    let mut harness = Harness::outage();
    harness.shop().manifest.policy.automatic = AutomaticMode::Fence;
    enroll(&mut harness.cluster);
    harness.cluster.now = at(NOW);
    let start_command = single(harness.starts());
    assert_accepted(&mut harness.cluster, at(NOW), &start_command);
    harness
}

fn state_of<'f>(cluster: &'f ClusterState, step: &str) -> &'f ExecutionState {
    &run(cluster, "shop-g1").steps[&StepId::new(step).expect("a step")].forward.state
}

fn proceed(cluster: &ClusterState, key: &str) -> Command {
    let run = run(cluster, "shop-g1");
    let subject = auth::proceed_subject(&run.id, &run.plan_hash, &run.loss);
    Command::Approve { run: run.id.clone(), approval: approval(key, &subject, 99_999), by: "x".to_owned() }
}

fn need(cluster: &ClusterState) -> Option<RequiredAction> {
    match &run(cluster, "shop-g1").state {
        RunState::Blocked { need, .. } => Some(need.clone()),
        _ => None,
    }
}

fn approval_of(people: u32) -> Option<RequiredAction> {
    Some(RequiredAction::Approval { step: StepId::new("rds-promote-database").expect("a step"), people })
}

#[test]
fn mode_fence_does_what_can_be_undone_and_stops_before_the_promotion() {
    let mut harness = in_fence_mode();
    let idle_at = run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut all_done);
    assert_eq!(state_of(&harness.cluster, "rds-fence-database"), &ExecutionState::Done);
    assert_eq!(state_of(&harness.cluster, "grant"), &ExecutionState::Done);
    assert_eq!(state_of(&harness.cluster, "rds-promote-database"), &ExecutionState::Waiting);
    assert_eq!(need(&harness.cluster), approval_of(1));
    let retry = Command::Retry { run: RunId::new("shop-g1").expect("a run"), by: "x".to_owned() };
    assert_accepted(&mut harness.cluster, at(idle_at), &retry);
    assert_eq!(need(&harness.cluster), approval_of(1), "a retry is no approval");
    let approve = proceed(&harness.cluster, "k1");
    assert_accepted(&mut harness.cluster, at(idle_at + 5_000), &approve);
    run_until_idle(&mut harness.cluster, idle_at + 5_001, &[], &mut all_done);
    assert_eq!(run(&harness.cluster, "shop-g1").state, RunState::Done);
}

#[test]
fn a_run_of_mode_fence_can_be_rolled_back_while_it_waits() {
    let mut harness = in_fence_mode();
    let idle_at = run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut all_done);
    let id = RunId::new("shop-g1").expect("a run");
    let abort = Command::Abort { run: id, by: "x".to_owned(), reason: "it came back".to_owned() };
    assert_accepted(&mut harness.cluster, at(idle_at), &abort);
    run_until_idle(&mut harness.cluster, idle_at + 1, &[], &mut all_done);
    assert_eq!(run(&harness.cluster, "shop-g1").state, RunState::Compensated);
    assert_eq!(harness.shop().active, region(EAST));
}

#[test]
fn an_approval_lapses_when_more_is_expected_to_be_lost() {
    let mut harness = in_fence_mode();
    let idle_at = run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut all_done);
    let early = proceed(&harness.cluster, "k1");
    let more = PredictedLoss::Lag {
        lag: Duration::from_secs(8),
        age: Duration::ZERO,
        observer: "west-a".to_owned(),
        signal: String::new(),
        measured_at: at(NOW),
    };
    let record_command = Command::RecordLoss { run: RunId::new("shop-g1").expect("a run"), loss: more };
    assert_accepted(&mut harness.cluster, at(idle_at), &record_command);
    assert_refused(&mut harness.cluster, at(idle_at), &record_command);
    assert!(refusal(&mut harness.cluster, idle_at + 1, &early).contains("the expected loss is now larger"));
    assert_eq!(need(&harness.cluster), approval_of(1));
    let now = proceed(&harness.cluster, "k1");
    assert_accepted(&mut harness.cluster, at(idle_at + 2), &now);
    assert_eq!(run(&harness.cluster, "shop-g1").state, RunState::Running);
    let Command::RecordLoss { run: id, loss: PredictedLoss::Lag { age, observer, signal, measured_at, .. } } =
        record_command
    else {
        panic!("a lag")
    };
    let lag = Duration::from_secs(30);
    let late = Command::RecordLoss { run: id, loss: PredictedLoss::Lag { lag, age, observer, signal, measured_at } };
    let reason = refusal(&mut harness.cluster, idle_at + 3, &late);
    assert!(reason.contains("needs no data-loss approval"), "one that was on its way takes no approval back: {reason}");
}

#[test]
fn a_loss_that_grows_past_the_objective_counts_until_the_old_region_is_fenced() {
    let mut harness = Harness::outage();
    let start_command = single(harness.starts());
    assert_accepted(&mut harness.cluster, at(NOW), &start_command);
    assert_eq!(harness.due(), [], "2 s behind, 1 s before the outage");
    harness.observations = vec![lag("shop", OUTAGE_START - 29, Duration::from_secs(2))];
    let record_command = single(harness.due());
    assert_accepted(&mut harness.cluster, at(NOW), &record_command);
    assert_eq!(run(&harness.cluster, "shop-g1").loss.total(), Some(Duration::from_secs(31)));
    assert_eq!(harness.due(), [], "it is noted once");
    run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut all_done);
    harness.observations = vec![lag("shop", OUTAGE_START - 290, Duration::from_secs(2))];
    assert_eq!(harness.due(), []);
}

#[test]
fn more_than_the_objective_needs_two_people() {
    let mut harness = Harness::outage();
    harness.shop().manifest.policy.automatic = AutomaticMode::Fence;
    harness.observations.clear();
    enroll(&mut harness.cluster);
    harness.cluster.now = at(NOW);
    let start_command = single(harness.starts());
    assert_accepted(&mut harness.cluster, at(NOW), &start_command);
    let idle_at = run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut all_done);
    assert_eq!(need(&harness.cluster), approval_of(2));
    for key in ["k1", "k3"] {
        let single_command = proceed(&harness.cluster, key);
        assert_accepted(&mut harness.cluster, at(idle_at), &single_command);
        assert_eq!(need(&harness.cluster), approval_of(2), "both keys are ann's");
    }
    let other = proceed(&harness.cluster, "k2");
    assert_accepted(&mut harness.cluster, at(idle_at), &other);
    assert_eq!(run(&harness.cluster, "shop-g1").state, RunState::Running);
}

#[test]
fn revoking_a_key_withdraws_its_promotion_approval() {
    let mut harness = in_fence_mode();
    let idle_at = run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut all_done);
    let approve = proceed(&harness.cluster, "k1");
    assert_accepted(&mut harness.cluster, at(idle_at), &approve);
    let key = crate::model::ids::KeyId::new("k1").expect("a key");
    let subject = auth::revoke_subject(&key);
    let approvals = vec![approval("k2", &subject, 99_999), approval("k3", &subject, 99_999)];
    assert_accepted(&mut harness.cluster, at(idle_at), &Command::RevokeKey { key, approvals, by: "x".to_owned() });
    assert_eq!(need(&harness.cluster), approval_of(1));
}

/// What a leader records about a blocked run from its observations.
#[test]
fn a_leader_records_that_more_is_expected_to_be_lost_before_anybody_approves() {
    let mut harness = in_fence_mode();
    harness.observations.clear();
    run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut all_done);
    harness.now = at(harness.cluster.now.as_millis() / 1000);
    assert_eq!(harness.due(), Vec::new(), "nothing is known, so nothing has grown");
    harness.observations = vec![lag("shop", OUTAGE_START - 1, Duration::from_secs(2))];
    assert_eq!(harness.due(), Vec::new(), "as planned");
    harness.observations = vec![lag("shop", OUTAGE_START - 1, Duration::from_secs(9))];
    let record_command = single(harness.due());
    assert_accepted(&mut harness.cluster, harness.now, &record_command);
    assert_eq!(run(&harness.cluster, "shop-g1").loss.total(), Some(Duration::from_secs(10)));
    assert_eq!(harness.due(), Vec::new(), "once");
}

// ---- a decision that is committed late ----

/// An automatic run whose preflight checks have all passed.
fn before_first_change() -> Harness {
    let mut harness = Harness::outage();
    let start_command = single(harness.starts());
    assert_accepted(&mut harness.cluster, at(NOW), &start_command);
    harness
}

fn view_with_health(cluster: &ClusterState, second: u64, health: Option<HealthStatus>) -> engine::LeaderView {
    let active_health = health.map(|health| (service("shop"), health)).into_iter().collect();
    engine::LeaderView { active_health, ..view(cluster, at(second), &[]) }
}

/// Runs everything that is due under this health, and reports the mutating steps that were started.
fn count_mutations(cluster: &mut ClusterState, seconds: Range<u64>, health: Option<HealthStatus>) -> usize {
    let mut changed = 0;
    for second in seconds {
        for command in engine::next(cluster, &view_with_health(cluster, second, health)) {
            let changes = match &command {
                Command::OpenIntent { run, step, .. } => {
                    cluster.runs[run].plan.step(step).is_some_and(|step| step.action.mutates())
                }
                Command::Grant { .. } => true,
                _ => false,
            };
            changed += usize::from(changes);
            assert_accepted(cluster, at(second), &command);
            if let Command::OpenIntent { run, step, direction, .. } = &command {
                let seq =
                    cluster.runs[run].work(step, *direction).and_then(|work| work.open_intent()).expect("open").seq;
                let (run, step, direction) = (run.clone(), step.clone(), *direction);
                let finish_command =
                    Command::FinishIntent { run, step, direction, seq, outcome: outcome(OutcomeResult::Done) };
                assert_accepted(cluster, at(second), &finish_command);
            }
        }
    }
    changed
}

#[test]
fn an_automatic_run_waits_with_its_first_change_until_its_leader_sees_the_region_down() {
    for health in [None, Some(HealthStatus::Unknown), Some(HealthStatus::Suspect)] {
        let mut harness = before_first_change();
        assert_eq!(count_mutations(&mut harness.cluster, NOW + 1..NOW + 50, health), 0, "{health:?}");
        assert_eq!(run(&harness.cluster, "shop-g1").state, RunState::Running);
        let mut later = before_first_change();
        assert!(count_mutations(&mut harness.cluster, NOW + 50..NOW + 90, Some(HealthStatus::Down)) > 0);
        assert_eq!(count_mutations(&mut later.cluster, NOW + 50..NOW + 90, health), 0, "not without end: {health:?}");
        assert_eq!(run(&later.cluster, "shop-g1").state, RunState::Compensated);
    }
}

#[test]
fn an_automatic_run_whose_region_is_healthy_again_is_withdrawn_and_begins_no_cooldown() {
    let mut harness = before_first_change();
    assert_eq!(count_mutations(&mut harness.cluster, NOW + 1..NOW + 50, Some(HealthStatus::Healthy)), 0);
    assert_eq!(run(&harness.cluster, "shop-g1").state, RunState::Compensated);
    let shop = harness.shop();
    assert_eq!((&shop.active, shop.last_automatic_at), (&region(EAST), None));
}

#[test]
fn a_run_continues_after_its_first_change_although_the_region_recovers() {
    let mut harness = before_first_change();
    let first = (NOW + 1..NOW + 60).find(|second| {
        for command in
            engine::next(&harness.cluster, &view_with_health(&harness.cluster, *second, Some(HealthStatus::Down)))
        {
            assert_accepted(&mut harness.cluster, at(*second), &command);
            let Command::OpenIntent { run, step, direction, .. } = &command else { continue };
            if harness.cluster.runs[run].plan.step(step).is_some_and(|step| step.action.mutates()) {
                return true;
            }
            let work = harness.cluster.runs[run].work(step, *direction).expect("its work");
            let (run, step, direction) = (run.clone(), step.clone(), *direction);
            let seq = work.open_intent().expect("open").seq;
            let finish_command =
                Command::FinishIntent { run, step, direction, seq, outcome: outcome(OutcomeResult::Done) };
            assert_accepted(&mut harness.cluster, at(*second), &finish_command);
        }
        false
    });
    let second = first.expect("a first change") + 1;
    let withdraws = |command: &Command| matches!(command, Command::Abort { .. });
    let healthy_view = view_with_health(&harness.cluster, second, Some(HealthStatus::Healthy));
    assert!(!engine::next(&harness.cluster, &healthy_view).iter().any(withdraws));
    let run = RunId::new("shop-g1").expect("a run");
    let late = Command::Abort { run, by: run::BY_MESH.to_owned(), reason: "healthy".to_owned() };
    assert!(refusal(&mut harness.cluster, second, &late).contains("has begun"), "nor is a late proposal accepted");
}

// ---- safety rules ----

fn with_rule(rule: &str) -> Harness {
    let mut harness = Harness::outage();
    let rule = SafetyRule { name: "mine".to_owned(), scope: RuleScope::Service, rule: rule.parse().expect("a rule") };
    harness.shop().manifest.safety = vec![rule];
    harness
}

fn manual_start(
    cluster: &ClusterState,
    state: Option<RuleState>,
    approvals: Vec<crate::state::run::Approval>,
) -> Command {
    let Command::StartRun { plan, plan_hash, by, .. } = start(cluster, WEST) else { panic!("a start") };
    let record = |state| RuleRecord { rule: "mine".to_owned(), state, text: "as measured".to_owned() };
    Command::StartRun {
        plan,
        plan_hash,
        by,
        cause: RunCause::Manual,
        loss: None,
        safety: state.map(record).into_iter().collect(),
        approvals,
        parent: None,
    }
}

#[test]
fn a_safety_rule_binds_people_too_and_two_of_them_may_override_it_by_its_name_for_one_plan() {
    let mut harness = with_rule("lag(database) < 5s");
    enroll(&mut harness.cluster);
    for state in [None, Some(RuleState::Blocking), Some(RuleState::Missing)] {
        let start_command = manual_start(&harness.cluster, state, Vec::new());
        assert_eq!(assert_refused(&mut harness.cluster, at(NOW), &start_command), RefusalCode::NeedsApproval);
    }
    let subject = auth::override_subject("mine", &service("shop"), &HASH);
    let other_plan = auth::override_subject("mine", &service("shop"), &crate::model::ids::Hash32([1; 32]));
    let other_rule = auth::override_subject("another", &service("shop"), &HASH);
    for approvals in [
        vec![approval("k1", &subject, 99_999), approval("k3", &subject, 99_999)],
        vec![approval("k1", &other_plan, 99_999), approval("k2", &other_plan, 99_999)],
        vec![approval("k1", &other_rule, 99_999), approval("k2", &other_rule, 99_999)],
        vec![approval("k1", &subject, 99_999), approval("k2", &subject, NOW)],
    ] {
        let start_command = manual_start(&harness.cluster, Some(RuleState::Blocking), approvals);
        assert_eq!(assert_refused(&mut harness.cluster, at(NOW), &start_command), RefusalCode::NeedsApproval);
    }
    let both = vec![approval("k1", &subject, 99_999), approval("k2", &subject, 99_999)];
    let mut overridden = harness.cluster.clone();
    let start_command = manual_start(&harness.cluster, Some(RuleState::Blocking), both);
    assert_accepted(&mut overridden, at(NOW), &start_command);
    assert!(run(&overridden, "shop-g1").overrides.contains("mine"));
    let start_command = manual_start(&harness.cluster, Some(RuleState::Passed), Vec::new());
    assert_accepted(&mut harness.cluster, at(NOW), &start_command);
    assert!(run(&harness.cluster, "shop-g1").overrides.is_empty());
}

#[test]
fn without_two_owners_nobody_overrides_a_rule() {
    let mut harness = with_rule("lag(database) < 5s");
    let start_command = manual_start(&harness.cluster, Some(RuleState::Blocking), Vec::new());
    assert_eq!(assert_refused(&mut harness.cluster, at(NOW), &start_command), RefusalCode::NeedsApproval);
}

#[test]
fn an_ordering_rule_delays_a_step_that_the_plan_would_allow() {
    let mut harness = with_rule("traffic after rds-backup-retention-database");
    let start_command = single(harness.starts());
    assert_accepted(&mut harness.cluster, at(NOW), &start_command);
    let mut moved = Vec::new();
    run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut |cluster, view, job| {
        let retention = state_of(cluster, "rds-backup-retention-database") == &ExecutionState::Done;
        match job.action.name() {
            "route53-replace" => {
                assert!(retention, "traffic moved before the backups were on");
                moved.push(job.step.clone());
            }
            // Long enough that traffic would have overtaken it.
            "rds-backup-retention" if view.now < at(NOW + 120) => return None,
            _ => {}
        }
        Some(outcome(OutcomeResult::Done))
    });
    assert_eq!(moved.len(), 1);
    assert_eq!(run(&harness.cluster, "shop-g1").state, RunState::Done);
}

#[test]
fn an_automatic_start_needs_its_data_rules_evaluated_too() {
    let mut harness = with_rule("lag(database) < 5s");
    let start_command = single(harness.starts());
    let Command::StartRun { plan, plan_hash, by, cause, .. } = start_command.clone() else { panic!("a start") };
    let (safety, approvals) = (Vec::new(), Vec::new());
    let unevaluated = Command::StartRun { plan, plan_hash, by, cause, loss: None, safety, approvals, parent: None };
    assert_eq!(assert_refused(&mut harness.cluster, at(NOW), &unevaluated), RefusalCode::NeedsApproval);
    assert_accepted(&mut harness.cluster, at(NOW), &start_command);
}

// ---- what was lost ----

#[test]
fn a_target_that_had_caught_up_lost_nothing() {
    let mut harness = Harness::outage();
    let start_command = single(harness.starts());
    assert_accepted(&mut harness.cluster, at(NOW), &start_command);
    run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut all_done);
    let run = run(&harness.cluster, "shop-g1");
    assert!(matches!(&run.measured_loss, Some(MeasuredLoss::Nothing { .. })), "{:?}", run.measured_loss);
    assert_eq!(run.loss.total(), Some(Duration::from_secs(3)), "beside what was predicted");
}

#[test]
fn a_target_that_somebody_promoted_before_the_run_is_never_reported_to_have_every_write() {
    let mut harness = Harness::outage();
    let start_command = single(harness.starts());
    assert_accepted(&mut harness.cluster, at(NOW), &start_command);
    run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut |_, _, job| {
        let waits = job.action.name() == "rds-await-caught-up";
        let read_back = if waits { r#"{"note":"it lacks the rest","standalone":true}"# } else { "{}" };
        Some(crate::state::run::Outcome { read_back: read_back.to_owned(), ..outcome(OutcomeResult::Done) })
    });
    let measured = run(&harness.cluster, "shop-g1").measured_loss.clone().expect("the promotion is done");
    assert_eq!(loss_bounds(&measured).0[0], Some(OUTAGE_START * 1000 - 3_000), "as it was expected: {measured:?}");
}

/// The run of an outage whose old region is beyond reach: two people approve the loss, and every step answers with
/// `read_back`.
fn lost_region(harness: &mut Harness, read_back: &str) -> MeasuredLoss {
    harness.shop().manifest.policy.loss = LossPolicy::Accept;
    enroll(&mut harness.cluster);
    harness.cluster.now = at(NOW);
    let start_command = single(harness.starts());
    assert_accepted(&mut harness.cluster, at(NOW), &start_command);
    let mut respond = |_: &ClusterState, _: &engine::LeaderView, job: &crate::plan::job::Job| {
        let done = crate::state::run::Outcome { read_back: read_back.to_owned(), ..outcome(OutcomeResult::Done) };
        (job.region.as_str() != EAST).then_some(done)
    };
    let idle_at = run_until_idle(&mut harness.cluster, NOW + 1, &[EAST], &mut respond);
    let blocked_run = run(&harness.cluster, "shop-g1");
    let subject = auth::loss_subject(&blocked_run.id, &blocked_run.plan_hash, &blocked_run.loss);
    let id = blocked_run.id.clone();
    for key in ["k1", "k2"] {
        let approve =
            Command::Approve { run: id.clone(), approval: approval(key, &subject, 99_999), by: "x".to_owned() };
        assert_accepted(&mut harness.cluster, at(idle_at), &approve);
    }
    run_until_idle(&mut harness.cluster, idle_at + 1, &[EAST], &mut respond);
    run(&harness.cluster, "shop-g1").measured_loss.clone().expect("the promotion is done")
}

#[test]
fn the_loss_that_a_promotion_measured_is_recorded() {
    let measured = lost_region(&mut Harness::outage(), r#"{"timeline": 2, "measured_loss_ms": 1250}"#);
    let lost = Duration::from_millis(1_250);
    assert_eq!(measured, MeasuredLoss::Time { lost, source: "rds-promote-database".to_owned() });
}

/// `through`, `outage`, `closed`, `bytes_at_least`; and a word of the source.
fn loss_bounds(measured: &MeasuredLoss) -> ([Option<u64>; 4], &str) {
    let MeasuredLoss::After { replicated_through, outage, fenced_at, bytes_at_least, source } = measured else {
        panic!("{measured:?}")
    };
    let ms = |at: &crate::model::time::Timestamp| at.as_millis();
    ([Some(ms(replicated_through)), outage.as_ref().map(ms), fenced_at.as_ref().map(ms), *bytes_at_least], source)
}

#[test]
fn an_uncountable_loss_is_reported_by_the_last_replicated_time() {
    let outage_start = OUTAGE_START * 1000;
    // By what was measured before the outage: a lag of two seconds, a second before it.
    let measured = lost_region(&mut Harness::outage(), "{}");
    let (bounds, source) = loss_bounds(&measured);
    assert_eq!(bounds, [Some(outage_start - 3_000), Some(outage_start), None, None], "an approval proves no fence");
    assert!(source.contains("ReplicaLag of database") && source.contains("west-a"), "{source}");

    // By the WAL position at which the target was promoted.
    let read_back = format!(r#"{{"replicated_through_ms":{},"lost_bytes_at_least":4096}}"#, outage_start - 700);
    let measured = lost_region(&mut Harness::outage(), &read_back);
    let (bounds, source) = loss_bounds(&measured);
    assert_eq!(bounds, [Some(outage_start - 700), Some(outage_start), None, Some(4_096)]);
    assert!(source.contains("rds-promote-database"), "{source}");
}

#[test]
fn a_lag_that_was_published_of_the_time_after_the_outage_measures_nothing() {
    let outage_start = OUTAGE_START * 1000;
    let points = format!("{}:1500 {}:0 {}:61000", outage_start - 1_000, outage_start + 1, outage_start + 60_000);
    let measured = lost_region(&mut Harness::outage(), &format!(r#"{{"replica_lag": "{points}"}}"#));
    let (bounds, source) = loss_bounds(&measured);
    assert_eq!(bounds[0], Some(outage_start - 2_500), "of the last before it: {source}");
    let measured = lost_region(&mut Harness::outage(), &format!(r#"{{"replica_lag": "{}:0"}}"#, outage_start + 1));
    assert_eq!(loss_bounds(&measured).0[0], Some(outage_start - 3_000), "as it was expected");
}

#[test]
fn a_loss_without_evidence_is_reported_as_not_measurable() {
    let mut harness = Harness::outage();
    harness.observations.clear();
    let measured = lost_region(&mut harness, "{}");
    let MeasuredLoss::Unknown { reason } = &measured else { panic!("{measured:?}") };
    assert!(reason.contains("not measurable"), "{reason}");
}

#[test]
fn the_notification_contains_the_expected_and_the_measured_loss() {
    let mut harness = Harness::outage();
    let start_command = single(harness.starts());
    assert_accepted(&mut harness.cluster, at(NOW), &start_command);
    let mut notifications = Vec::new();
    run_until_idle(&mut harness.cluster, NOW + 1, &[], &mut |_, _, job: &crate::plan::job::Job| {
        let loss = job.evidence.iter().find(|(name, _)| name.as_str() == crate::plan::job::NOTIFICATION_LOSS);
        notifications.extend(loss.map(|(_, text)| (job.action.name(), text.clone())));
        Some(outcome(OutcomeResult::Done))
    });
    let [(action, text)] = notifications.as_slice() else { panic!("one notification: {notifications:?}") };
    assert_eq!(*action, "sns-notify");
    assert!(text.contains("ReplicaLag of database, measured 1.0 s earlier by west-a"), "{text}");
    assert!(text.contains("Measured loss: nothing"), "{text}");
}
