//! A rollout continues while its gates pass, waits while they have no result, and rolls back when a check of `rollback`
//! fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::workflows::{self, RunControl, control, rollout};
use super::{all_done, assert_accepted, assert_refused, run_until_idle};
use crate::controller::engine::procedures;
use crate::controller::rollout::{Rollout, RolloutPhase, RolloutSpec, RolloutStage};
use crate::fixtures::{EAST, HASH, WEST, agent, at, cluster, region, service, start};
use crate::health::signal::{Reading, Signal};
use crate::health::{Degradation, Evidence, Observation, Observer};
use crate::manifest::{Check, Probe, RecordData, RecordSet, Vantage, Variant, WriterMode};
use crate::plan::shift::Shares;
use crate::state::alert::{AlertKind, DriftPhase};
use crate::state::{ClusterState, Command, RefusalCode};

const HOUR: u64 = 3600;
const GATE: &str = "error-rate";
const ABORT: &str = "error-rate-abort";

/// What the agents see of the two checks.
#[derive(Clone, Copy)]
enum CheckState {
    Passes,
    Fails,
    Unknown,
    Nothing,
}

use CheckState::{Fails, Nothing, Passes, Unknown};

/// Lambda beside ECS, as in the blue-green runbook: 10 % for 48 h, 50 % for 72 h, 100 % for 7 days.
fn mesh() -> ClusterState {
    let mut cluster = cluster();
    let shop = cluster.services.get_mut(&service("shop")).expect("the service");
    let answers: Vec<RecordSet> = shop.manifest.traffic[0].active[&region(WEST)].clone();
    let variant = Variant { region: region(EAST), answers };
    shop.manifest.traffic[0].variants.insert("lambda".to_owned(), variant);
    let check = |name: &str| Check {
        name: name.to_owned(),
        probe: Probe::Tcp { addresses: BTreeMap::from([(region(EAST), "192.0.2.1:80".to_owned())]) },
        interval: Duration::from_secs(60),
        timeout: Duration::from_secs(1),
        failure_threshold: 1,
        success_threshold: 1,
        critical: false,
        observe_only: true,
        from: Vantage::Both,
    };
    shop.manifest.checks = vec![check(GATE), check(ABORT)];
    let stage = |percent, hours| RolloutStage { percent, soak: Duration::from_secs(hours * HOUR) };
    shop.manifest.rollouts = vec![RolloutSpec {
        name: "lambda".to_owned(),
        to: "lambda".to_owned(),
        steps: vec![stage(10, 48), stage(50, 72), stage(100, 168)],
        gates: vec![GATE.to_owned()],
        rollback: vec![ABORT.to_owned()],
    }];
    cluster
}

fn evidence(second: u64, gate: CheckState, abort: CheckState) -> Evidence {
    let observer =
        |region_name: &str| Observer { region: region(region_name), last_seen_at: Some(at(second)), degradation: None };
    let observers = BTreeMap::from([(agent("east-a"), observer(EAST)), (agent("west-a"), observer(WEST))]);
    let observation = |agent_name: &str, region_name: &str, subject: &str, observed: CheckState| {
        let reason = "1.3 is above 1".to_owned();
        let reading = match observed {
            Passes => Reading::Passing { latency: Duration::ZERO },
            Fails => Reading::Failing { reason, since: at(second) },
            Unknown => Reading::Unknown { reason: "CloudWatch has no data".to_owned() },
            Nothing => return None,
        };
        let signal = Signal {
            observer: agent(agent_name),
            observer_region: region(region_name),
            service: service("shop"),
            region: region(EAST),
            subject: subject.to_owned(),
            reading,
            answered: true,
            at: at(second),
        };
        let (observed_at, last_seen_at) = (at(second), at(second));
        Some(Observation {
            signal: Arc::new(signal),
            observed_at,
            failing_since: None,
            received_at: last_seen_at,
            flaps: 0,
        })
    };
    let observations_of = |subject, observed| {
        [observation("east-a", EAST, subject, observed), observation("west-a", WEST, subject, observed)]
    };
    let observations: Vec<Observation> =
        observations_of(GATE, gate).into_iter().chain(observations_of(ABORT, abort)).flatten().collect();
    Evidence::new(at(second), at(0), observers, observations)
}

/// The leader evaluates once, and the runs that it starts are executed.
fn evaluate(cluster: &mut ClusterState, second: u64, gate: CheckState, abort: CheckState) {
    for command in procedures::due(cluster, &evidence(second, gate, abort), &|_| HASH) {
        assert_accepted(cluster, at(second), &command);
    }
    run_until_idle(cluster, second, &[], &mut all_done);
}

/// Until nothing is due any more.
fn settle(cluster: &mut ClusterState, second: u64, gate: CheckState, abort: CheckState) {
    for _ in 0..4 {
        evaluate(cluster, second, gate, abort);
    }
}

fn current_rollout(cluster: &ClusterState) -> &Rollout {
    cluster.services[&service("shop")].rollout.as_ref().expect("a rollout")
}

fn shares(cluster: &ClusterState) -> Shares {
    cluster.services[&service("shop")].current_shares()
}

fn start_rollout(cluster: &mut ClusterState) -> Result<(), RefusalCode> {
    workflows::start(cluster, 10, rollout("lambda"), EAST)
}

fn started() -> ClusterState {
    let mut cluster = mesh();
    start_rollout(&mut cluster).expect("it starts");
    settle(&mut cluster, 100, Passes, Passes);
    assert_eq!(
        (current_rollout(&cluster).phase, shares(&cluster)),
        (RolloutPhase::Soaking, Shares::split("lambda", 10, EAST))
    );
    cluster
}

#[test]
fn each_share_is_kept_for_its_soak_time_and_the_last_one_ends_the_rollout() {
    let mut cluster = started();
    let mut second = 1_000;
    for (hours, next) in [(48, 50), (72, 100)] {
        let before = shares(&cluster);
        settle(&mut cluster, second + (hours - 1) * HOUR, Passes, Passes);
        assert_eq!(shares(&cluster), before, "not before {hours} h are over");
        second += (hours + 1) * HOUR;
        settle(&mut cluster, second, Passes, Passes);
        assert_eq!(shares(&cluster), Shares::split("lambda", next, EAST));
    }
    settle(&mut cluster, second + 169 * HOUR, Passes, Passes);
    assert_eq!((current_rollout(&cluster).phase, shares(&cluster)), (RolloutPhase::Done, Shares::all_to("lambda")));
}

#[test]
fn a_gate_that_failed_makes_the_soak_time_begin_anew() {
    let mut cluster = started();
    settle(&mut cluster, 40 * HOUR, Fails, Passes);
    assert_eq!(current_rollout(&cluster).phase, RolloutPhase::Failing);
    assert_eq!(current_rollout(&cluster).note, "error-rate: 1.3 is above 1");
    settle(&mut cluster, 100 * HOUR, Fails, Passes);
    assert_eq!(current_rollout(&cluster).stage, 0, "it waits for as long as it fails");
    settle(&mut cluster, 101 * HOUR, Passes, Passes);
    settle(&mut cluster, 148 * HOUR, Passes, Passes);
    assert_eq!(current_rollout(&cluster).stage, 0, "47 h are too few");
    settle(&mut cluster, 150 * HOUR, Passes, Passes);
    assert_eq!(current_rollout(&cluster).stage, 1);
}

#[test]
fn a_gate_without_data_blocks_the_next_step_and_reports_why() {
    let mut cluster = started();
    settle(&mut cluster, 60 * HOUR, Unknown, Nothing);
    assert_eq!((current_rollout(&cluster).phase, current_rollout(&cluster).stage), (RolloutPhase::Unknown, 0));
    assert_eq!(current_rollout(&cluster).note, "error-rate: CloudWatch has no data");
    settle(&mut cluster, 61 * HOUR, Passes, Nothing);
    assert_eq!(current_rollout(&cluster).stage, 0, "time without data is no soak time");
}

#[test]
fn a_gate_without_data_stops_the_soak_time_and_keeps_what_has_passed() {
    let mut cluster = started();
    settle(&mut cluster, 40 * HOUR, Passes, Passes);
    settle(&mut cluster, 40 * HOUR + 1, Unknown, Passes);
    settle(&mut cluster, 100 * HOUR, Passes, Passes);
    settle(&mut cluster, 107 * HOUR, Passes, Passes);
    assert_eq!(current_rollout(&cluster).stage, 0, "47 h are too few");
    settle(&mut cluster, 109 * HOUR, Passes, Passes);
    assert_eq!(current_rollout(&cluster).stage, 1);
}

#[test]
fn time_without_a_leader_is_no_soak_time() {
    let mut cluster = started();
    settle(&mut cluster, 40 * HOUR, Passes, Passes);
    let mut stage_at = |second: u64| {
        for _ in 0..3 {
            let observed = Evidence { leader_since: at(100 * HOUR), ..evidence(second, Passes, Passes) };
            for command in procedures::due(&cluster, &observed, &|_| HASH) {
                assert_accepted(&mut cluster, at(second), &command);
            }
        }
        current_rollout(&cluster).stage
    };
    assert_eq!([100 * HOUR + 10, 107 * HOUR, 109 * HOUR].map(&mut stage_at), [0, 0, 1]);
}

#[test]
fn a_gate_that_fails_during_a_pause_resets_the_soak_time() {
    let mut cluster = started();
    control(&mut cluster, HOUR, RunControl::Pause);
    settle(&mut cluster, 59 * HOUR, Fails, Passes);
    control(&mut cluster, 60 * HOUR, RunControl::Resume);
    settle(&mut cluster, 60 * HOUR, Passes, Passes);
    assert_eq!((current_rollout(&cluster).phase, current_rollout(&cluster).stage), (RolloutPhase::Soaking, 0));
}

#[test]
fn a_rollback_check_that_fails_brings_all_traffic_back_at_once() {
    let mut cluster = started();
    settle(&mut cluster, 2 * HOUR, Fails, Fails);
    assert_eq!((current_rollout(&cluster).phase, shares(&cluster)), (RolloutPhase::RolledBack, Shares::all_to(EAST)));
    assert!(cluster.services[&service("shop")].shares.is_empty(), "no weight stays in the records");
    assert_eq!(current_rollout(&cluster).note, "error-rate-abort: 1.3 is above 1");
    settle(&mut cluster, 100 * HOUR, Passes, Passes);
    assert_eq!(shares(&cluster), Shares::all_to(EAST), "it does not begin again automatically");
}

#[test]
fn a_new_leader_starts_no_rollback_before_its_agents_have_reported() {
    let cluster = started();
    let due = |led_for| {
        let observed = Evidence { leader_since: at(HOUR - led_for), ..evidence(HOUR, Passes, Fails) };
        procedures::due(&cluster, &observed, &|_| HASH).len()
    };
    assert_eq!((due(1), due(6)), (0, 1));
}

#[test]
fn degraded_agents_cause_no_rollback() {
    let cluster = started();
    let mut observed = evidence(HOUR, Passes, Fails);
    let mut observers = (*observed.observers).clone();
    for observer in observers.values_mut() {
        observer.degradation = Some(Degradation::TimersLate);
    }
    observed.observers = observers.into();
    let commands = procedures::due(&cluster, &observed, &|_| HASH);
    let is_rollback = |command: &Command| matches!(command, Command::Abort { .. });
    assert!(!commands.iter().any(is_rollback), "{commands:?}");
}

#[test]
fn a_rollback_preempts_the_shift_in_progress() {
    let mut cluster = mesh();
    start_rollout(&mut cluster).expect("it starts");
    let shift = procedures::due(&cluster, &evidence(11, Passes, Passes), &|_| HASH);
    assert_accepted(&mut cluster, at(11), &shift[0]);
    let running = cluster.services[&service("shop")].current_run.clone().expect("a shift");
    // Nobody executes it, and the thresholds are broken already.
    for command in procedures::due(&cluster, &evidence(12, Passes, Fails), &|_| HASH) {
        assert_accepted(&mut cluster, at(12), &command);
    }
    settle(&mut cluster, 13, Passes, Fails);
    assert!(cluster.runs[&running].state.is_terminal());
    assert_eq!((current_rollout(&cluster).phase, shares(&cluster)), (RolloutPhase::RolledBack, Shares::all_to(EAST)));
}

#[test]
fn while_it_is_paused_nothing_is_changed_and_an_abort_rolls_back() {
    let mut cluster = started();
    control(&mut cluster, HOUR, RunControl::Pause);
    settle(&mut cluster, 60 * HOUR, Passes, Fails);
    assert_eq!((current_rollout(&cluster).stage, shares(&cluster)), (0, Shares::split("lambda", 10, EAST)));
    control(&mut cluster, 61 * HOUR, RunControl::Resume);
    control(&mut cluster, 62 * HOUR, RunControl::Abort("a release"));
    settle(&mut cluster, 63 * HOUR, Passes, Passes);
    assert_eq!((current_rollout(&cluster).phase, shares(&cluster)), (RolloutPhase::RolledBack, Shares::all_to(EAST)));
}

#[test]
fn a_failover_overrides_a_rollout_and_reports_it() {
    let mut cluster = started();
    let failover = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(HOUR), &failover);
    assert_eq!(current_rollout(&cluster).phase, RolloutPhase::Ended);
    assert!(current_rollout(&cluster).note.contains("the failover shop-g"), "{}", current_rollout(&cluster).note);
    run_until_idle(&mut cluster, HOUR + 1, &[], &mut all_done);
    assert!(procedures::due(&cluster, &evidence(99 * HOUR, Passes, Passes), &|_| HASH).is_empty());
    assert_eq!(shares(&cluster), Shares::all_to(WEST));
}

#[test]
fn the_manifest_and_people_do_not_change_shares_under_a_rollout() {
    let mut cluster = started();
    let shop = cluster.services[&service("shop")].clone();
    let plan = crate::planner::plan_shift(&shop, &Shares::split("lambda", 30, EAST)).expect("a plan");
    let start_command = Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "ann".to_owned(),
        cause: crate::state::run::RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    assert_eq!(assert_refused(&mut cluster, at(HOUR), &start_command), RefusalCode::Conflict);
    let apply = |percent, hours| {
        let mut manifest = shop.manifest.clone();
        manifest.rollouts[0].steps[0] = RolloutStage { percent, soak: Duration::from_secs(hours * HOUR) };
        Command::ApplyManifest {
            manifest: Box::new(manifest),
            source: "b".to_owned(),
            by: "ann".to_owned(),
            expected_version: shop.version,
        }
    };
    assert_eq!(assert_refused(&mut cluster, at(HOUR), &apply(20, 48)), RefusalCode::Conflict);
    assert_accepted(&mut cluster, at(HOUR), &apply(10, 96));
}

#[test]
fn the_records_to_which_a_rollout_would_roll_back_stay_until_it_ends() {
    let mut cluster = started();
    let shop = cluster.services[&service("shop")].clone();
    let apply = |region_name: &str| {
        let mut manifest = shop.manifest.clone();
        for set in manifest.traffic[0].active.get_mut(&region(region_name)).expect("its records") {
            set.data = RecordData::Values { ttl_seconds: 60, values: vec!["192.0.2.9".to_owned()] };
        }
        Command::ApplyManifest {
            manifest: Box::new(manifest),
            source: region_name.to_owned(),
            by: "ann".to_owned(),
            expected_version: shop.version,
        }
    };
    assert_eq!(assert_refused(&mut cluster, at(HOUR), &apply(EAST)), RefusalCode::Conflict);
    assert_accepted(&mut cluster, at(HOUR), &apply(WEST));
}

#[test]
fn a_rollout_does_not_begin_while_several_destinations_would_have_to_give_it_traffic() {
    let mut cluster = mesh();
    let shop = cluster.services.get_mut(&service("shop")).expect("the service");
    shop.manifest.writer = WriterMode::Multi;
    shop.shares = Shares::split(WEST, 50, EAST);
    assert_eq!(start_rollout(&mut cluster), Err(RefusalCode::Precondition));
    cluster.services.get_mut(&service("shop")).expect("the service").shares = Shares::split("lambda", 5, EAST);
    start_rollout(&mut cluster).expect("it starts");
}

/// As in the blue-green runbook, where the p95 brings traffic back although the error rate is low.
#[test]
fn any_one_of_several_rollback_checks_brings_all_traffic_back() {
    for (first, second, failed) in [(Passes, Fails, ABORT), (Unknown, Fails, ABORT), (Fails, Passes, GATE)] {
        let mut cluster = mesh();
        let spec = &mut cluster.services.get_mut(&service("shop")).expect("the service").manifest.rollouts[0];
        (spec.gates, spec.rollback) = (Vec::new(), vec![GATE.to_owned(), ABORT.to_owned()]);
        start_rollout(&mut cluster).expect("it starts");
        settle(&mut cluster, 100, Passes, Passes);
        assert_eq!(shares(&cluster), Shares::split("lambda", 10, EAST));
        settle(&mut cluster, 2 * HOUR, first, second);
        assert_eq!(
            (current_rollout(&cluster).phase, shares(&cluster)),
            (RolloutPhase::RolledBack, Shares::all_to(EAST))
        );
        assert_eq!(current_rollout(&cluster).note, format!("{failed}: 1.3 is above 1"));
    }
}

#[test]
fn a_shorter_soak_time_in_a_new_manifest_applies_at_once() {
    let mut cluster = started();
    cluster.services.get_mut(&service("shop")).expect("the service").manifest.rollouts[0].steps[0].soak /= 48;
    settle(&mut cluster, 2 * HOUR, Passes, Passes);
    assert_eq!(current_rollout(&cluster).stage, 1);
}

#[test]
fn an_aborted_shift_blocks_the_rollout_until_a_retry_but_not_its_rollback() {
    let mut cluster = started();
    evaluate(&mut cluster, 50 * HOUR, Passes, Passes);
    let shift = procedures::due(&cluster, &evidence(51 * HOUR, Passes, Passes), &|_| HASH);
    assert_accepted(&mut cluster, at(51 * HOUR), &shift[0]);
    let run = cluster.services[&service("shop")].current_run.clone().expect("a shift");
    assert_accepted(
        &mut cluster,
        at(51 * HOUR),
        &Command::Abort { run, by: "ann".to_owned(), reason: "too early".to_owned() },
    );
    settle(&mut cluster, 52 * HOUR, Passes, Passes);
    assert_eq!((current_rollout(&cluster).blocked, shares(&cluster)), (true, Shares::split("lambda", 10, EAST)));

    let mut failing = cluster.clone();
    settle(&mut failing, 53 * HOUR, Passes, Fails);
    assert_eq!((current_rollout(&failing).phase, shares(&failing)), (RolloutPhase::RolledBack, Shares::all_to(EAST)));
    control(&mut cluster, 53 * HOUR, RunControl::Retry);
    settle(&mut cluster, 53 * HOUR, Passes, Passes);
    assert_eq!(shares(&cluster), Shares::split("lambda", 50, EAST));
}

#[test]
fn a_rollback_that_was_proposed_before_a_pause_is_refused() {
    let mut cluster = started();
    let rollback = procedures::due(&cluster, &evidence(HOUR, Passes, Fails), &|_| HASH);
    control(&mut cluster, HOUR, RunControl::Pause);
    assert_eq!(assert_refused(&mut cluster, at(HOUR), &rollback[0]), RefusalCode::Precondition);
}

#[test]
fn time_during_dns_drift_is_no_soak_time() {
    let mut cluster = started();
    let (kind, phase, text) = (AlertKind::DnsDrift, DriftPhase::Blocked, "the record was edited".to_owned());
    assert_accepted(
        &mut cluster,
        at(200),
        &Command::RecordDrift { service: service("shop"), kind, region: region(EAST), phase, text },
    );
    settle(&mut cluster, 201, Passes, Passes);
    settle(&mut cluster, 100 * HOUR, Passes, Passes);
    assert_eq!((current_rollout(&cluster).stage, current_rollout(&cluster).phase), (0, RolloutPhase::Unknown));
}

#[test]
fn people_are_paged_if_an_aborted_move_leaves_the_weights_of_a_rollout() {
    let mut cluster = started();
    let failover = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(HOUR), &failover);
    let run = cluster.services[&service("shop")].current_run.clone().expect("the failover");
    assert_accepted(
        &mut cluster,
        at(HOUR + 1),
        &Command::Abort { run, by: "ann".to_owned(), reason: "a mistake".to_owned() },
    );
    let alert = &cluster.services[&service("shop")].alerts[&AlertKind::RolledBack];
    assert!(alert.pages && alert.text.contains("`meshctl traffic shift shop us-east-1="), "{alert:?}");
}
