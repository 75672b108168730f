//! `policy.reprotect: automatic`: the region that a service has left becomes its standby again without a person, and no write is given
//! up for it.

use super::{all_done, assert_accepted, run_until_idle};
use crate::alerts::AlertKind;
use crate::controller::readiness::{
    self, NotReadyCause, ReadinessBlocker, ReadinessChecks, ReprotectDecision, StandbyReadiness,
};
use crate::fixtures::{EAST, HASH, WEST, at, cluster, region, service, start};
use crate::kinds::ResourceSpec;
use crate::kinds::postgres::{PostgresInstance, Postgresql};
use crate::manifest::{ReprotectPolicy, Resource};
use crate::model::ids::RunId;
use crate::planner::plan_reprotect;
use crate::state::run::{MeasuredLoss, RunCause};
use crate::state::{ClusterState, Command, Reply, Service};

fn shop(cluster: &mut ClusterState) -> &mut Service {
    cluster.services.get_mut(&service("shop")).expect("the service")
}

/// The service has moved west, and the mesh may reprotect it.
fn moved() -> (ClusterState, u64) {
    let mut cluster = cluster();
    shop(&mut cluster).manifest.policy.reprotect = ReprotectPolicy::Automatic;
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let second = run_until_idle(&mut cluster, 2, &[], &mut all_done);
    (cluster, second)
}

/// What the mesh does after a readiness check of the east.
fn decide(cluster: &ClusterState, second: u64, east: StandbyReadiness) -> Option<ReprotectDecision> {
    let shop = &cluster.services[&service("shop")];
    let regions = [(region(EAST), east)].into();
    let checks = ReadinessChecks { version: shop.version, active: shop.active.clone(), regions };
    readiness::reprotect_decision(cluster, &service("shop"), &checks, at(second))
}

fn no_replica() -> StandbyReadiness {
    StandbyReadiness::NotReady(ReadinessBlocker {
        cause: NotReadyCause::Replica,
        text: "it was the writer before".to_owned(),
    })
}

fn reprotect(cluster: &mut ClusterState, second: u64) -> RunId {
    let plan = plan_reprotect(shop(cluster), Some(&region(EAST))).expect("a plan");
    let start_command = Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "mesh".to_owned(),
        cause: RunCause::Manual,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    let Reply::RunStarted { run, .. } = assert_accepted(cluster, at(second), &start_command) else {
        panic!("it begins")
    };
    run
}

#[test]
fn a_former_primary_is_reprotected_when_it_returns_if_the_policy_is_automatic() {
    let (mut cluster, second) = moved();
    assert_eq!(decide(&cluster, second, no_replica()), Some(ReprotectDecision::Start { region: region(EAST) }));
    let unreachable = StandbyReadiness::Unknown("no agent is connected".to_owned());
    assert_eq!(decide(&cluster, second, unreachable), None, "it is not back");
    let freeze =
        |until| Command::Freeze { service: None, until: at(until), by: "ann".to_owned(), reason: "x".to_owned() };
    let mut frozen = cluster.clone();
    assert_accepted(&mut frozen, at(second), &freeze(second + 60));
    assert_eq!(decide(&frozen, second, no_replica()), None);
    shop(&mut cluster).manifest.policy.reprotect = ReprotectPolicy::Manual;
    assert_eq!(decide(&cluster, second, no_replica()), None);
}

#[test]
fn reprotect_starts_once_after_each_move_and_a_person_who_stops_it_is_not_overruled() {
    let (mut done, second) = moved();
    reprotect(&mut done, second);
    let end = run_until_idle(&mut done, second + 1, &[], &mut all_done);
    assert_eq!(decide(&done, end, no_replica()), None, "what breaks later is for people");

    let (mut stopped, second) = moved();
    let run = reprotect(&mut stopped, second);
    assert_accepted(
        &mut stopped,
        at(second),
        &Command::Abort { run, by: "ann".to_owned(), reason: "not now".to_owned() },
    );
    let end = run_until_idle(&mut stopped, second + 1, &[], &mut all_done);
    assert_eq!(decide(&stopped, end, no_replica()), None);
}

#[test]
fn a_postgresql_server_with_writes_of_its_own_is_rebuilt_only_by_a_person() {
    let (mut cluster, second) = moved();
    let server = |host: &str| PostgresInstance {
        host: host.to_owned(),
        port: 5432,
        database: "orders".to_owned(),
        user: "mesh".to_owned(),
        password_file: None,
        ca_file: None,
        data_directory: Some("/var/lib/postgresql".to_owned()),
        fence: None,
        patroni: None,
    };
    let instances = [(region(EAST), server("east")), (region(WEST), server("west"))].into();
    shop(&mut cluster).manifest.resources = vec![Resource {
        name: "ledger".to_owned(),
        kind: ResourceSpec::Postgresql(Postgresql { instances, ..Default::default() }),
    }];
    let run = RunId::new("shop-g1").expect("a name");
    let set_loss = |cluster: &mut ClusterState, measured| {
        cluster.runs.get_mut(&run).expect("the move").measured_loss = Some(measured)
    };
    set_loss(&mut cluster, MeasuredLoss::Unknown { reason: "the primary is gone".to_owned() });
    let Some(ReprotectDecision::NeedsOperator { reason }) = decide(&cluster, second, no_replica()) else {
        panic!("its writes would be lost")
    };
    assert!(reason.contains("meshctl service reprotect shop"), "{reason}");
    set_loss(&mut cluster, MeasuredLoss::Nothing { basis: "it had caught up".to_owned() });
    assert_eq!(decide(&cluster, second, no_replica()), Some(ReprotectDecision::Start { region: region(EAST) }));
}

#[test]
fn people_are_notified_of_a_standby_that_takes_longer_than_the_manifest_allows() {
    let (mut cluster, second) = moved();
    shop(&mut cluster).manifest.objectives.max_time_without_standby = Some(std::time::Duration::from_secs(3600));
    reprotect(&mut cluster, second);
    assert_eq!(readiness::overdue(&cluster, at(second + 1800)), []);
    let due = readiness::overdue(&cluster, at(second + 3700));
    let [record_command] = due.as_slice() else { panic!("{due:?}") };
    assert_accepted(&mut cluster, at(second + 3700), record_command);
    assert_eq!(shop(&mut cluster).alerts[&AlertKind::StandbyOverdue].resolved_at, None);
    assert_eq!(readiness::overdue(&cluster, at(second + 3800)), [], "once");
}

#[test]
fn a_finished_reprotect_ends_the_advice_to_reprotect() {
    let (mut cluster, second) = moved();
    let not_ready = Command::RecordNotReady {
        service: service("shop"),
        to: region(EAST),
        since: at(second),
        cause: NotReadyCause::Replica,
        text: "it was the writer before".to_owned(),
    };
    assert_accepted(&mut cluster, at(second), &not_ready);
    let is_reported = |cluster: &ClusterState| {
        crate::alerts::conditions(cluster, cluster.now).iter().any(|condition| condition.kind == AlertKind::NotReady)
    };
    assert!(is_reported(&cluster));
    reprotect(&mut cluster, second);
    run_until_idle(&mut cluster, second + 1, &[], &mut all_done);
    assert!(!is_reported(&cluster));
    assert_eq!(shop(&mut cluster).alerts[&AlertKind::NotReady].resolved_at, None, "only a check proves readiness");
}
