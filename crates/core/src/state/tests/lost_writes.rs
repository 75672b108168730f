//! Invariant NothingDestroyed: writes that only a former primary has are on record, with the place where they are kept.

use crate::controller::engine;
use crate::fixtures::{EAST, HASH, WEST, at, cluster, region, service, start};
use crate::kinds::ResourceSpec;
use crate::kinds::postgres::{PostgresInstance, Postgresql};
use crate::manifest::Resource;
use crate::plan::Plan;
use crate::plan::job::Job;
use crate::planner::{plan_rejoin, plan_reprotect, plan_switchover};
use crate::state::run::{MeasuredLoss, Outcome, OutcomeResult, RunCause};
use crate::state::{ClusterState, Command, LostWrites, Service};

use super::{all_done, approve, assert_accepted, enroll, outcome, run_id, run_until_idle};

const COPY: &str = "/data/main.before-rejoin-t2";

fn shop(cluster: &ClusterState) -> &Service {
    &cluster.services[&service("shop")]
}

fn unresolved(cluster: &ClusterState) -> Vec<&LostWrites> {
    shop(cluster).unresolved_lost_writes().collect()
}

pub(super) fn with_postgres() -> ClusterState {
    let mut cluster = cluster();
    let server = |host: &str| PostgresInstance {
        host: host.to_owned(),
        port: 5432,
        database: "orders".to_owned(),
        user: "mesh".to_owned(),
        password_file: None,
        ca_file: None,
        data_directory: Some("/data/main".to_owned()),
        fence: None,
        patroni: None,
    };
    let instances = [(region(EAST), server("pg.east")), (region(WEST), server("pg.west"))].into();
    cluster.services.get_mut(&service("shop")).expect("it is there").manifest.resources = vec![Resource {
        name: "ledger".to_owned(),
        kind: ResourceSpec::Postgresql(Postgresql { instances, ..Default::default() }),
    }];
    cluster
}

/// Every step is done, with this read-back.
fn run_with_read_back(cluster: &mut ClusterState, second: u64, read_back: &str) -> u64 {
    run_until_idle(cluster, second, &[], &mut |_: &ClusterState, _: &engine::LeaderView, _: &Job| {
        Some(Outcome { read_back: read_back.to_owned(), ..outcome(OutcomeResult::Done) })
    })
}

fn fail_over(cluster: &mut ClusterState, read_back: &str) -> u64 {
    let start_command = start(cluster, WEST);
    assert_accepted(cluster, at(1), &start_command);
    run_with_read_back(cluster, 2, read_back)
}

/// The east is lost, and two people accept that.
fn fail_over_unfenced(cluster: &mut ClusterState) -> u64 {
    enroll(cluster);
    let start_command = start(cluster, WEST);
    assert_accepted(cluster, at(1), &start_command);
    let now = run_until_idle(cluster, 2, &[EAST], &mut all_done);
    assert_accepted(cluster, at(now + 1), &approve("k1"));
    assert_accepted(cluster, at(now + 1), &approve("k2"));
    run_until_idle(cluster, now + 2, &[EAST], &mut all_done)
}

fn rebuild(cluster: &mut ClusterState, plan: Plan, second: u64) -> u64 {
    let start_command = Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "ann".to_owned(),
        cause: RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    assert_accepted(cluster, at(second + 1), &start_command);
    run_with_read_back(cluster, second + 2, &format!(r#"{{"how":"pg_rewind","retained_directories":["{COPY}"]}}"#))
}

#[test]
fn a_failover_with_a_proven_catch_up_records_nothing() {
    let mut cluster = with_postgres();
    fail_over(&mut cluster, "{}");
    assert!(matches!(cluster.runs[&run_id()].measured_loss, Some(MeasuredLoss::Nothing { .. })));
    assert_eq!(shop(&cluster).lost_writes, []);
}

#[test]
fn lost_writes_are_on_record_before_their_region_returns_and_an_early_resolution_does_not_hide_later_ones() {
    let mut cluster = with_postgres();
    let now = fail_over_unfenced(&mut cluster);
    let [lost] = unresolved(&cluster)[..] else { panic!("one entry") };
    assert_eq!((&lost.run, lost.region.as_str(), lost.fenced_at), (&run_id(), EAST, None));
    let early = Command::ResolveLostWrites { run: run_id(), note: "it is gone".to_owned(), by: "ann".to_owned() };
    assert_accepted(&mut cluster, at(now + 1), &early);
    assert!(unresolved(&cluster).is_empty());
    run_with_read_back(&mut cluster, now + 100, "{}");
    let [lost] = unresolved(&cluster)[..] else {
        panic!("the region returned, and accepted writes until it was fenced")
    };
    assert!(lost.fenced_at >= Some(at(now + 100)), "{lost:?}");
}

#[test]
fn plans_name_open_lost_writes_and_a_rebuild_adds_its_copy_to_their_entry() {
    let mut cluster = with_postgres();
    let now = fail_over_unfenced(&mut cluster);
    let now = run_with_read_back(&mut cluster, now + 1, "{}");
    let (state, east) = (shop(&cluster), region(EAST));
    let warns = |plan: &Plan, text: &str| plan.warnings.iter().any(|warning| warning.contains(text));
    let [reprotect, rejoin, failback] =
        [plan_reprotect(state, None), plan_rejoin(state, &east), plan_switchover(state, &east)]
            .map(|plan| plan.expect("a plan"));
    assert!([&reprotect, &rejoin, &failback].iter().all(|plan| warns(plan, "meshctl run resolve shop-g1")));
    assert!([&reprotect, &rejoin].iter().all(|plan| warns(plan, "/data/main.before-rejoin-t")));
    rebuild(&mut cluster, reprotect, now);
    let [lost] = unresolved(&cluster)[..] else { panic!("one entry") };
    assert_eq!((&lost.run, &lost.data_directories), (&run_id(), &vec![COPY.to_owned()]));
}

#[test]
fn writes_that_only_a_rebuild_finds_get_an_entry_once() {
    let mut cluster = with_postgres();
    let mut now = fail_over(&mut cluster, "{}");
    for _ in 0..2 {
        let plan = plan_rejoin(shop(&cluster), &region(EAST)).expect("a plan");
        now = rebuild(&mut cluster, plan, now);
    }
    let [lost] = unresolved(&cluster)[..] else { panic!("one entry") };
    assert_eq!((lost.run.as_str(), &lost.data_directories), ("shop-g2", &vec![COPY.to_owned()]));
}

#[test]
fn a_catch_up_proves_nothing_about_copied_data_or_writers_that_pass_the_fence() {
    let mut copied = cluster();
    let manifest = &mut copied.services.get_mut(&service("shop")).expect("it is there").manifest;
    manifest.migration = Some(super::migrations::migration());
    for (mut cluster, read_back) in [(copied, "{}"), (with_postgres(), r#"{"unfenced_writers":true}"#)] {
        fail_over(&mut cluster, read_back);
        let measured = &cluster.runs[&run_id()].measured_loss;
        assert!(matches!(measured, Some(MeasuredLoss::Unknown { .. })), "{measured:?}");
        assert_eq!(unresolved(&cluster).len(), 1, "{read_back}");
    }
}

#[test]
fn a_move_that_the_coordinators_did_not_see_is_on_record_when_its_writer_is_designated() {
    for (writer, entries) in [(EAST, 0), (WEST, 1)] {
        let mut cluster = with_postgres();
        cluster.services.get_mut(&service("shop")).expect("it is there").unconfirmed = true;
        let name = Command::SetEnabled {
            service: service("shop"),
            enabled: true,
            writer: Some(region(writer)),
            by: "ann".to_owned(),
        };
        assert_accepted(&mut cluster, at(1), &name);
        assert_eq!(unresolved(&cluster).len(), entries, "{writer}");
    }
}
