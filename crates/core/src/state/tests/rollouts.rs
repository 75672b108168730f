//! A rollout goes on while its gates pass, holds while nobody knows, and goes back when a check of `rollback` fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::workflows::{self, Order, order, rollout};
use super::{accepted, all_done, play, refused};
use crate::controller::engine::procedures;
use crate::controller::rollout::{Phase, Rollout, RolloutSpec, Stage};
use crate::fixtures::{EAST, HASH, WEST, agent, at, fleet, region, service, start};
use crate::health::signal::{Reading, Signal};
use crate::health::{Doubt, Evidence, Observer, Sight};
use crate::manifest::{Check, Probe, RecordData, RecordSet, Vantage, Variant, WriterMode};
use crate::plan::shift::Shares;
use crate::state::alert::{DriftPhase, Kind};
use crate::state::{Command, Fleet, RefusalCode};

const HOUR: u64 = 3600;
const GATE: &str = "error-rate";
const ABORT: &str = "error-rate-abort";

/// What the agents see of the two checks.
#[derive(Clone, Copy)]
enum Seen {
    Passes,
    Fails,
    Unknown,
    Nothing,
}

use Seen::{Fails, Nothing, Passes, Unknown};

/// Lambda beside ECS, as in the blue-green runbook: 10 % for 48 h, 50 % for 72 h, 100 % for 7 days.
fn mesh() -> Fleet {
    let mut fleet = fleet();
    let maip = fleet.services.get_mut(&service("maip")).expect("the service");
    let answers: Vec<RecordSet> = maip.manifest.traffic[0].active[&region(WEST)].clone();
    let variant = Variant { region: region(EAST), answers };
    maip.manifest.traffic[0].variants.insert("lambda".to_owned(), variant);
    let check = |name: &str| Check {
        name: name.to_owned(),
        probe: Probe::Tcp { addresses: BTreeMap::from([(region(EAST), "192.0.2.1:80".to_owned())]) },
        interval: Duration::from_secs(60),
        timeout: Duration::from_secs(1),
        fail_after: 1,
        pass_after: 1,
        critical: false,
        observe_only: true,
        from: Vantage::Both,
    };
    maip.manifest.checks = vec![check(GATE), check(ABORT)];
    let stage = |percent, hours| Stage { percent, soak: Duration::from_secs(hours * HOUR) };
    maip.manifest.rollouts = vec![RolloutSpec {
        name: "lambda".to_owned(),
        to: "lambda".to_owned(),
        steps: vec![stage(10, 48), stage(50, 72), stage(100, 168)],
        gates: vec![GATE.to_owned()],
        rollback: vec![ABORT.to_owned()],
    }];
    fleet
}

fn evidence(second: u64, gate: Seen, abort: Seen) -> Evidence {
    let observer = |place: &str| Observer { region: region(place), heard_at: Some(at(second)), doubt: None };
    let observers = BTreeMap::from([(agent("east-a"), observer(EAST)), (agent("west-a"), observer(WEST))]);
    let sight = |who: &str, place: &str, subject: &str, seen: Seen| {
        let reason = "1.3 is above 1".to_owned();
        let reading = match seen {
            Passes => Reading::Passing { latency: Duration::ZERO },
            Fails => Reading::Failing { reason, since: at(second) },
            Unknown => Reading::Unknown { reason: "CloudWatch has no data".to_owned() },
            Nothing => return None,
        };
        let signal = Signal {
            observer: agent(who),
            observer_region: region(place),
            service: service("maip"),
            region: region(EAST),
            subject: subject.to_owned(),
            reading,
            answered: true,
            at: at(second),
        };
        let (observed_at, heard_at) = (at(second), at(second));
        Some(Sight { signal: Arc::new(signal), observed_at, failing_since: None, heard_at, alternations: 0 })
    };
    let of = |subject, seen| [sight("east-a", EAST, subject, seen), sight("west-a", WEST, subject, seen)];
    let sights: Vec<Sight> = of(GATE, gate).into_iter().chain(of(ABORT, abort)).flatten().collect();
    Evidence::new(at(second), at(0), observers, sights)
}

/// The leader looks once, and what it starts is carried out.
fn look(fleet: &mut Fleet, second: u64, gate: Seen, abort: Seen) {
    for command in procedures::due(fleet, &evidence(second, gate, abort), &|_| HASH) {
        accepted(fleet, at(second), &command);
    }
    play(fleet, second, &[], &mut all_done);
}

/// Until nothing is due any more.
fn settle(fleet: &mut Fleet, second: u64, gate: Seen, abort: Seen) {
    for _ in 0..4 {
        look(fleet, second, gate, abort);
    }
}

fn now(fleet: &Fleet) -> &Rollout {
    fleet.services[&service("maip")].rollout.as_ref().expect("a rollout")
}

fn shares(fleet: &Fleet) -> Shares {
    fleet.services[&service("maip")].shares_now()
}

fn begin(fleet: &mut Fleet) -> Result<(), RefusalCode> {
    workflows::start(fleet, 10, rollout("lambda"), EAST)
}

fn begun() -> Fleet {
    let mut fleet = mesh();
    begin(&mut fleet).expect("it starts");
    settle(&mut fleet, 100, Passes, Passes);
    assert_eq!((now(&fleet).phase, shares(&fleet)), (Phase::Soaking, Shares::split("lambda", 10, EAST)));
    fleet
}

#[test]
fn each_share_is_kept_for_its_soak_time_and_the_last_one_ends_the_rollout() {
    let mut fleet = begun();
    let mut second = 1_000;
    for (hours, next) in [(48, 50), (72, 100)] {
        let before = shares(&fleet);
        settle(&mut fleet, second + (hours - 1) * HOUR, Passes, Passes);
        assert_eq!(shares(&fleet), before, "not before {hours} h are over");
        second += (hours + 1) * HOUR;
        settle(&mut fleet, second, Passes, Passes);
        assert_eq!(shares(&fleet), Shares::split("lambda", next, EAST));
    }
    settle(&mut fleet, second + 169 * HOUR, Passes, Passes);
    assert_eq!((now(&fleet).phase, shares(&fleet)), (Phase::Done, Shares::whole("lambda")));
}

#[test]
fn a_gate_that_failed_makes_the_soak_time_begin_anew() {
    let mut fleet = begun();
    settle(&mut fleet, 40 * HOUR, Fails, Passes);
    assert_eq!(now(&fleet).phase, Phase::Failing);
    assert_eq!(now(&fleet).note, "error-rate: 1.3 is above 1");
    settle(&mut fleet, 100 * HOUR, Fails, Passes);
    assert_eq!(now(&fleet).stage, 0, "it waits for as long as it fails");
    settle(&mut fleet, 101 * HOUR, Passes, Passes);
    settle(&mut fleet, 148 * HOUR, Passes, Passes);
    assert_eq!(now(&fleet).stage, 0, "47 h are too few");
    settle(&mut fleet, 150 * HOUR, Passes, Passes);
    assert_eq!(now(&fleet).stage, 1);
}

#[test]
fn a_gate_that_nobody_can_ask_holds_the_next_step_and_says_why() {
    let mut fleet = begun();
    settle(&mut fleet, 60 * HOUR, Unknown, Nothing);
    assert_eq!((now(&fleet).phase, now(&fleet).stage), (Phase::Unknown, 0));
    assert_eq!(now(&fleet).note, "error-rate: CloudWatch has no data");
    settle(&mut fleet, 61 * HOUR, Passes, Nothing);
    assert_eq!(now(&fleet).stage, 0, "time without data is no soak time");
}

#[test]
fn a_gate_without_data_stops_the_soak_time_and_keeps_what_has_passed() {
    let mut fleet = begun();
    settle(&mut fleet, 40 * HOUR, Passes, Passes);
    settle(&mut fleet, 40 * HOUR + 1, Unknown, Passes);
    settle(&mut fleet, 100 * HOUR, Passes, Passes);
    settle(&mut fleet, 107 * HOUR, Passes, Passes);
    assert_eq!(now(&fleet).stage, 0, "47 h are too few");
    settle(&mut fleet, 109 * HOUR, Passes, Passes);
    assert_eq!(now(&fleet).stage, 1);
}

#[test]
fn time_without_a_leader_is_no_soak_time() {
    let mut fleet = begun();
    settle(&mut fleet, 40 * HOUR, Passes, Passes);
    let mut stage_at = |second: u64| {
        for _ in 0..3 {
            let seen = Evidence { led_since: at(100 * HOUR), ..evidence(second, Passes, Passes) };
            for command in procedures::due(&fleet, &seen, &|_| HASH) {
                accepted(&mut fleet, at(second), &command);
            }
        }
        now(&fleet).stage
    };
    assert_eq!([100 * HOUR + 10, 107 * HOUR, 109 * HOUR].map(&mut stage_at), [0, 0, 1]);
}

#[test]
fn a_gate_that_fails_during_a_pause_resets_the_soak_time() {
    let mut fleet = begun();
    order(&mut fleet, HOUR, Order::Pause);
    settle(&mut fleet, 59 * HOUR, Fails, Passes);
    order(&mut fleet, 60 * HOUR, Order::Resume);
    settle(&mut fleet, 60 * HOUR, Passes, Passes);
    assert_eq!((now(&fleet).phase, now(&fleet).stage), (Phase::Soaking, 0));
}

#[test]
fn a_rollback_check_that_fails_brings_all_traffic_back_at_once() {
    let mut fleet = begun();
    settle(&mut fleet, 2 * HOUR, Fails, Fails);
    assert_eq!((now(&fleet).phase, shares(&fleet)), (Phase::RolledBack, Shares::whole(EAST)));
    assert!(fleet.services[&service("maip")].shares.is_empty(), "no weight stays in the records");
    assert_eq!(now(&fleet).note, "error-rate-abort: 1.3 is above 1");
    settle(&mut fleet, 100 * HOUR, Passes, Passes);
    assert_eq!(shares(&fleet), Shares::whole(EAST), "it does not begin again by itself");
}

#[test]
fn a_new_leader_brings_no_traffic_back_before_it_has_heard_its_agents() {
    let fleet = begun();
    let due = |led_for| {
        let seen = Evidence { led_since: at(HOUR - led_for), ..evidence(HOUR, Passes, Fails) };
        procedures::due(&fleet, &seen, &|_| HASH).len()
    };
    assert_eq!((due(1), due(6)), (0, 1));
}

#[test]
fn agents_that_doubt_themselves_bring_no_traffic_back() {
    let fleet = begun();
    let mut seen = evidence(HOUR, Passes, Fails);
    let mut observers = (*seen.observers).clone();
    for observer in observers.values_mut() {
        observer.doubt = Some(Doubt::TimersSlip);
    }
    seen.observers = observers.into();
    let orders = procedures::due(&fleet, &seen, &|_| HASH);
    let goes_back = |command: &Command| matches!(command, Command::Abort { .. });
    assert!(!orders.iter().any(goes_back), "{orders:?}");
}

#[test]
fn traffic_that_has_to_go_back_does_not_wait_for_the_shift_that_brings_more() {
    let mut fleet = mesh();
    begin(&mut fleet).expect("it starts");
    let shift = procedures::due(&fleet, &evidence(11, Passes, Passes), &|_| HASH);
    accepted(&mut fleet, at(11), &shift[0]);
    let going = fleet.services[&service("maip")].current_run.clone().expect("a shift");
    // Nobody carries it out, and the thresholds are broken already.
    for command in procedures::due(&fleet, &evidence(12, Passes, Fails), &|_| HASH) {
        accepted(&mut fleet, at(12), &command);
    }
    settle(&mut fleet, 13, Passes, Fails);
    assert!(fleet.runs[&going].state.is_terminal());
    assert_eq!((now(&fleet).phase, shares(&fleet)), (Phase::RolledBack, Shares::whole(EAST)));
}

#[test]
fn while_it_is_paused_nothing_is_changed_and_an_abort_goes_back() {
    let mut fleet = begun();
    order(&mut fleet, HOUR, Order::Pause);
    settle(&mut fleet, 60 * HOUR, Passes, Fails);
    assert_eq!((now(&fleet).stage, shares(&fleet)), (0, Shares::split("lambda", 10, EAST)));
    order(&mut fleet, 61 * HOUR, Order::Resume);
    order(&mut fleet, 62 * HOUR, Order::Abort("a release"));
    settle(&mut fleet, 63 * HOUR, Passes, Passes);
    assert_eq!((now(&fleet).phase, shares(&fleet)), (Phase::RolledBack, Shares::whole(EAST)));
}

#[test]
fn a_failover_overrides_a_rollout_and_says_so() {
    let mut fleet = begun();
    let failover = start(&fleet, WEST);
    accepted(&mut fleet, at(HOUR), &failover);
    assert_eq!(now(&fleet).phase, Phase::Ended);
    assert!(now(&fleet).note.contains("the failover maip-g"), "{}", now(&fleet).note);
    play(&mut fleet, HOUR + 1, &[], &mut all_done);
    assert!(procedures::due(&fleet, &evidence(99 * HOUR, Passes, Passes), &|_| HASH).is_empty());
    assert_eq!(shares(&fleet), Shares::whole(WEST));
}

#[test]
fn the_manifest_and_people_do_not_change_shares_under_a_rollout() {
    let mut fleet = begun();
    let maip = fleet.services[&service("maip")].clone();
    let plan = crate::planner::plan_shift(&maip, &Shares::split("lambda", 30, EAST)).expect("a plan");
    let begin = Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "ann".to_owned(),
        cause: crate::state::run::Cause::Asked,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    assert_eq!(refused(&mut fleet, at(HOUR), &begin), RefusalCode::Conflict);
    let apply = |percent, hours| {
        let mut manifest = maip.manifest.clone();
        manifest.rollouts[0].steps[0] = Stage { percent, soak: Duration::from_secs(hours * HOUR) };
        Command::ApplyManifest {
            manifest: Box::new(manifest),
            source: "b".to_owned(),
            by: "ann".to_owned(),
            expected_version: maip.version,
        }
    };
    assert_eq!(refused(&mut fleet, at(HOUR), &apply(20, 48)), RefusalCode::Conflict);
    accepted(&mut fleet, at(HOUR), &apply(10, 96));
}

#[test]
fn the_records_to_which_a_rollout_would_go_back_stay_until_it_ends() {
    let mut fleet = begun();
    let maip = fleet.services[&service("maip")].clone();
    let apply = |place: &str| {
        let mut manifest = maip.manifest.clone();
        for set in manifest.traffic[0].active.get_mut(&region(place)).expect("its records") {
            set.data = RecordData::Values { ttl_seconds: 60, values: vec!["192.0.2.9".to_owned()] };
        }
        Command::ApplyManifest {
            manifest: Box::new(manifest),
            source: place.to_owned(),
            by: "ann".to_owned(),
            expected_version: maip.version,
        }
    };
    assert_eq!(refused(&mut fleet, at(HOUR), &apply(EAST)), RefusalCode::Conflict);
    accepted(&mut fleet, at(HOUR), &apply(WEST));
}

#[test]
fn a_rollout_does_not_begin_while_several_destinations_would_have_to_give_it_traffic() {
    let mut fleet = mesh();
    let maip = fleet.services.get_mut(&service("maip")).expect("the service");
    maip.manifest.writer = WriterMode::Multi;
    maip.shares = Shares::split(WEST, 50, EAST);
    assert_eq!(begin(&mut fleet), Err(RefusalCode::Precondition));
    fleet.services.get_mut(&service("maip")).expect("the service").shares = Shares::split("lambda", 5, EAST);
    begin(&mut fleet).expect("it starts");
}

/// As in the blue-green runbook, where the p95 brings traffic back although the error rate is low.
#[test]
fn any_one_of_several_rollback_checks_brings_all_traffic_back() {
    for (first, second, failed) in [(Passes, Fails, ABORT), (Unknown, Fails, ABORT), (Fails, Passes, GATE)] {
        let mut fleet = mesh();
        let spec = &mut fleet.services.get_mut(&service("maip")).expect("the service").manifest.rollouts[0];
        (spec.gates, spec.rollback) = (Vec::new(), vec![GATE.to_owned(), ABORT.to_owned()]);
        begin(&mut fleet).expect("it starts");
        settle(&mut fleet, 100, Passes, Passes);
        assert_eq!(shares(&fleet), Shares::split("lambda", 10, EAST));
        settle(&mut fleet, 2 * HOUR, first, second);
        assert_eq!((now(&fleet).phase, shares(&fleet)), (Phase::RolledBack, Shares::whole(EAST)));
        assert_eq!(now(&fleet).note, format!("{failed}: 1.3 is above 1"));
    }
}

#[test]
fn a_shorter_soak_time_in_a_new_manifest_applies_at_once() {
    let mut fleet = begun();
    fleet.services.get_mut(&service("maip")).expect("the service").manifest.rollouts[0].steps[0].soak /= 48;
    settle(&mut fleet, 2 * HOUR, Passes, Passes);
    assert_eq!(now(&fleet).stage, 1);
}

#[test]
fn an_aborted_shift_holds_the_rollout_until_a_retry_but_not_its_rollback() {
    let mut fleet = begun();
    look(&mut fleet, 50 * HOUR, Passes, Passes);
    let shift = procedures::due(&fleet, &evidence(51 * HOUR, Passes, Passes), &|_| HASH);
    accepted(&mut fleet, at(51 * HOUR), &shift[0]);
    let run = fleet.services[&service("maip")].current_run.clone().expect("a shift");
    accepted(&mut fleet, at(51 * HOUR), &Command::Abort { run, by: "ann".to_owned(), reason: "too early".to_owned() });
    settle(&mut fleet, 52 * HOUR, Passes, Passes);
    assert_eq!((now(&fleet).held, shares(&fleet)), (true, Shares::split("lambda", 10, EAST)));

    let mut failing = fleet.clone();
    settle(&mut failing, 53 * HOUR, Passes, Fails);
    assert_eq!((now(&failing).phase, shares(&failing)), (Phase::RolledBack, Shares::whole(EAST)));
    order(&mut fleet, 53 * HOUR, Order::Retry);
    settle(&mut fleet, 53 * HOUR, Passes, Passes);
    assert_eq!(shares(&fleet), Shares::split("lambda", 50, EAST));
}

#[test]
fn a_rollback_that_was_proposed_before_a_pause_is_refused() {
    let mut fleet = begun();
    let rollback = procedures::due(&fleet, &evidence(HOUR, Passes, Fails), &|_| HASH);
    order(&mut fleet, HOUR, Order::Pause);
    assert_eq!(refused(&mut fleet, at(HOUR), &rollback[0]), RefusalCode::Precondition);
}

#[test]
fn time_during_dns_drift_is_no_soak_time() {
    let mut fleet = begun();
    let (kind, phase, text) = (Kind::DnsDrift, DriftPhase::Blocked, "the record was edited".to_owned());
    accepted(
        &mut fleet,
        at(200),
        &Command::NoteDrift { service: service("maip"), kind, region: region(EAST), phase, text },
    );
    settle(&mut fleet, 201, Passes, Passes);
    settle(&mut fleet, 100 * HOUR, Passes, Passes);
    assert_eq!((now(&fleet).stage, now(&fleet).phase), (0, Phase::Unknown));
}

#[test]
fn people_are_paged_if_an_aborted_move_leaves_the_weights_of_a_rollout() {
    let mut fleet = begun();
    let failover = start(&fleet, WEST);
    accepted(&mut fleet, at(HOUR), &failover);
    let run = fleet.services[&service("maip")].current_run.clone().expect("the failover");
    accepted(&mut fleet, at(HOUR + 1), &Command::Abort { run, by: "ann".to_owned(), reason: "a mistake".to_owned() });
    let alert = &fleet.services[&service("maip")].episodes[&Kind::RolledBack];
    assert!(alert.pages && alert.text.contains("`meshctl traffic shift maip us-east-1="), "{alert:?}");
}
