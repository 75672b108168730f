//! Invariant NothingDestroyed: writes that only a former primary has are on record, with the place where they are kept.

use crate::controller::engine;
use crate::fixtures::{EAST, HASH, WEST, at, fleet, region, service, start};
use crate::kinds::ResourceSpec;
use crate::kinds::postgres::{PostgresInstance, Postgresql};
use crate::manifest::Resource;
use crate::plan::Plan;
use crate::plan::job::Job;
use crate::planner::{plan_protect, plan_rejoin, plan_switchover};
use crate::state::run::{Cause, MeasuredLoss, Outcome, OutcomeResult};
use crate::state::{Command, Fleet, LeftBehind, Service};

use super::{accepted, all_done, approve, enroll, outcome, play, run_id};

const COPY: &str = "/data/main.before-rejoin-t2";

fn maip(fleet: &Fleet) -> &Service {
    &fleet.services[&service("maip")]
}

fn open(fleet: &Fleet) -> Vec<&LeftBehind> {
    maip(fleet).unreconciled().collect()
}

fn with_postgres() -> Fleet {
    let mut fleet = fleet();
    let server = |host: &str| PostgresInstance {
        host: host.to_owned(),
        port: 5432,
        database: "orders".to_owned(),
        user: "mesh".to_owned(),
        password_file: None,
        ca_file: None,
        data_directory: Some("/data/main".to_owned()),
    };
    let instances = [(region(EAST), server("pg.east")), (region(WEST), server("pg.west"))].into();
    fleet.services.get_mut(&service("maip")).expect("it is there").manifest.resources =
        vec![Resource { name: "ledger".to_owned(), kind: ResourceSpec::Postgresql(Postgresql { instances }) }];
    fleet
}

/// Every step is done, with this read-back.
fn play_with(fleet: &mut Fleet, second: u64, read_back: &str) -> u64 {
    play(fleet, second, &[], &mut |_: &Fleet, _: &engine::View, _: &Job| {
        Some(Outcome { read_back: read_back.to_owned(), ..outcome(OutcomeResult::Done) })
    })
}

fn fail_over(fleet: &mut Fleet, read_back: &str) -> u64 {
    let begin = start(fleet, WEST);
    accepted(fleet, at(1), &begin);
    play_with(fleet, 2, read_back)
}

/// The east is lost, and two people accept that.
fn give_up(fleet: &mut Fleet) -> u64 {
    enroll(fleet);
    let begin = start(fleet, WEST);
    accepted(fleet, at(1), &begin);
    let now = play(fleet, 2, &[EAST], &mut all_done);
    accepted(fleet, at(now + 1), &approve("k1"));
    accepted(fleet, at(now + 1), &approve("k2"));
    play(fleet, now + 2, &[EAST], &mut all_done)
}

fn rebuild(fleet: &mut Fleet, plan: Plan, second: u64) -> u64 {
    let begin = Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "ann".to_owned(),
        cause: Cause::Asked,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    accepted(fleet, at(second + 1), &begin);
    play_with(fleet, second + 2, &format!(r#"{{"how":"pg_rewind","kept_directories":["{COPY}"]}}"#))
}

#[test]
fn a_failover_with_a_proven_catch_up_records_nothing() {
    let mut fleet = with_postgres();
    fail_over(&mut fleet, "{}");
    assert!(matches!(fleet.runs[&run_id()].measured, Some(MeasuredLoss::Nothing { .. })));
    assert_eq!(maip(&fleet).left_behind, []);
}

#[test]
fn lost_writes_are_on_record_before_their_region_returns_and_an_early_resolution_does_not_hide_later_ones() {
    let mut fleet = with_postgres();
    let now = give_up(&mut fleet);
    let [left] = open(&fleet)[..] else { panic!("one entry") };
    assert_eq!((&left.run, left.region.as_str(), left.closed_at), (&run_id(), EAST, None));
    let early = Command::Reconcile { run: run_id(), note: "it is gone".to_owned(), by: "ann".to_owned() };
    accepted(&mut fleet, at(now + 1), &early);
    assert!(open(&fleet).is_empty());
    play_with(&mut fleet, now + 100, "{}");
    let [left] = open(&fleet)[..] else { panic!("the region returned, and accepted writes until it was fenced") };
    assert!(left.closed_at >= Some(at(now + 100)), "{left:?}");
}

#[test]
fn plans_name_open_lost_writes_and_a_rebuild_adds_its_copy_to_their_entry() {
    let mut fleet = with_postgres();
    let now = give_up(&mut fleet);
    let now = play_with(&mut fleet, now + 1, "{}");
    let (known, east) = (maip(&fleet), region(EAST));
    let warns = |plan: &Plan, text: &str| plan.warnings.iter().any(|warning| warning.contains(text));
    let [protect, rejoin, home] = [plan_protect(known, None), plan_rejoin(known, &east), plan_switchover(known, &east)]
        .map(|plan| plan.expect("a plan"));
    assert!([&protect, &rejoin, &home].iter().all(|plan| warns(plan, "meshctl run resolve maip-g1")));
    assert!([&protect, &rejoin].iter().all(|plan| warns(plan, "/data/main.before-rejoin-t")));
    rebuild(&mut fleet, protect, now);
    let [left] = open(&fleet)[..] else { panic!("one entry") };
    assert_eq!((&left.run, &left.data_directories), (&run_id(), &vec![COPY.to_owned()]));
}

#[test]
fn writes_that_only_a_rebuild_finds_get_an_entry_once() {
    let mut fleet = with_postgres();
    let mut now = fail_over(&mut fleet, "{}");
    for _ in 0..2 {
        let plan = plan_rejoin(maip(&fleet), &region(EAST)).expect("a plan");
        now = rebuild(&mut fleet, plan, now);
    }
    let [left] = open(&fleet)[..] else { panic!("one entry") };
    assert_eq!((left.run.as_str(), &left.data_directories), ("maip-g2", &vec![COPY.to_owned()]));
}

#[test]
fn a_catch_up_proves_nothing_about_copied_data_or_writers_that_pass_the_fence() {
    let mut copied = fleet();
    let manifest = &mut copied.services.get_mut(&service("maip")).expect("it is there").manifest;
    manifest.migration = Some(super::migrations::migration());
    for (mut fleet, read_back) in [(copied, "{}"), (with_postgres(), r#"{"unfenced_writers":true}"#)] {
        fail_over(&mut fleet, read_back);
        let measured = &fleet.runs[&run_id()].measured;
        assert!(matches!(measured, Some(MeasuredLoss::Unknown { .. })), "{measured:?}");
        assert_eq!(open(&fleet).len(), 1, "{read_back}");
    }
}

#[test]
fn a_move_that_the_coordinators_did_not_see_is_on_record_when_its_writer_is_named() {
    for (writer, entries) in [(EAST, 0), (WEST, 1)] {
        let mut fleet = with_postgres();
        fleet.services.get_mut(&service("maip")).expect("it is there").unconfirmed = true;
        let name = Command::SetArmed {
            service: service("maip"),
            armed: true,
            writer: Some(region(writer)),
            by: "ann".to_owned(),
        };
        accepted(&mut fleet, at(1), &name);
        assert_eq!(open(&fleet).len(), entries, "{writer}");
    }
}
