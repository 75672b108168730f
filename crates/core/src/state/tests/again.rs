//! `policy.protect: automatic`: the region that a service has left becomes its standby again without a person, and no write is given
//! up for it.

use super::{accepted, all_done, play};
use crate::alerts::Kind;
use crate::controller::readiness::{self, Again, Cause, Fitness, Looks, Obstacle};
use crate::fixtures::{EAST, HASH, WEST, at, fleet, region, service, start};
use crate::kinds::ResourceSpec;
use crate::kinds::postgres::{PostgresInstance, Postgresql};
use crate::manifest::{ProtectPolicy, Resource};
use crate::model::ids::RunId;
use crate::planner::plan_protect;
use crate::state::run::{Cause as Begun, MeasuredLoss};
use crate::state::{Command, Fleet, Reply, Service};

fn maip(fleet: &mut Fleet) -> &mut Service {
    fleet.services.get_mut(&service("maip")).expect("the service")
}

/// The service has moved west, and the mesh may protect it.
fn moved() -> (Fleet, u64) {
    let mut fleet = fleet();
    maip(&mut fleet).manifest.policy.protect = ProtectPolicy::Automatic;
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    let second = play(&mut fleet, 2, &[], &mut all_done);
    (fleet, second)
}

/// What the mesh does after a look at the east.
fn after(fleet: &Fleet, second: u64, east: Fitness) -> Option<Again> {
    let known = &fleet.services[&service("maip")];
    let regions = [(region(EAST), east)].into();
    let looks = Looks { version: known.version, active: known.active.clone(), regions };
    readiness::again(fleet, &service("maip"), &looks, at(second))
}

fn no_replica() -> Fitness {
    Fitness::Unfit(Obstacle { cause: Cause::Replica, text: "it was the writer before".to_owned() })
}

fn protect(fleet: &mut Fleet, second: u64) -> RunId {
    let plan = plan_protect(maip(fleet), Some(&region(EAST))).expect("a plan");
    let begin = Command::StartRun {
        plan: Box::new(plan),
        plan_hash: HASH,
        by: "mesh".to_owned(),
        cause: Begun::Asked,
        loss: None,
        safety: Vec::new(),
        approvals: Vec::new(),
        parent: None,
    };
    let Reply::RunStarted { run, .. } = accepted(fleet, at(second), &begin) else { panic!("it begins") };
    run
}

#[test]
fn a_region_that_was_left_is_protected_with_when_it_is_back_if_the_manifest_wants_that() {
    let (mut fleet, second) = moved();
    assert_eq!(after(&fleet, second, no_replica()), Some(Again::Begin { region: region(EAST) }));
    let silent = Fitness::Unknown("no agent is connected".to_owned());
    assert_eq!(after(&fleet, second, silent), None, "it is not back");
    let freeze =
        |until| Command::Freeze { service: None, until: at(until), by: "ann".to_owned(), reason: "x".to_owned() };
    let mut frozen = fleet.clone();
    accepted(&mut frozen, at(second), &freeze(second + 60));
    assert_eq!(after(&frozen, second, no_replica()), None);
    maip(&mut fleet).manifest.policy.protect = ProtectPolicy::Manual;
    assert_eq!(after(&fleet, second, no_replica()), None);
}

#[test]
fn it_begins_once_after_each_move_and_a_person_who_stops_it_is_not_overruled() {
    let (mut done, second) = moved();
    protect(&mut done, second);
    let end = play(&mut done, second + 1, &[], &mut all_done);
    assert_eq!(after(&done, end, no_replica()), None, "what breaks later is for people");

    let (mut stopped, second) = moved();
    let run = protect(&mut stopped, second);
    accepted(&mut stopped, at(second), &Command::Abort { run, by: "ann".to_owned(), reason: "not now".to_owned() });
    let end = play(&mut stopped, second + 1, &[], &mut all_done);
    assert_eq!(after(&stopped, end, no_replica()), None);
}

#[test]
fn a_postgresql_server_with_writes_of_its_own_is_rebuilt_only_by_a_person() {
    let (mut fleet, second) = moved();
    let server = |host: &str| PostgresInstance {
        host: host.to_owned(),
        port: 5432,
        database: "orders".to_owned(),
        user: "mesh".to_owned(),
        password_file: None,
        ca_file: None,
        data_directory: Some("/var/lib/postgresql".to_owned()),
    };
    let instances = [(region(EAST), server("east")), (region(WEST), server("west"))].into();
    maip(&mut fleet).manifest.resources =
        vec![Resource { name: "ledger".to_owned(), kind: ResourceSpec::Postgresql(Postgresql { instances }) }];
    let run = RunId::new("maip-g1").expect("a name");
    let lost = |fleet: &mut Fleet, measured| fleet.runs.get_mut(&run).expect("the move").measured = Some(measured);
    lost(&mut fleet, MeasuredLoss::Unknown { reason: "the primary is gone".to_owned() });
    let Some(Again::Asks { why }) = after(&fleet, second, no_replica()) else { panic!("its writes would be lost") };
    assert!(why.contains("meshctl service reprotect maip"), "{why}");
    lost(&mut fleet, MeasuredLoss::Nothing { because: "it had caught up".to_owned() });
    assert_eq!(after(&fleet, second, no_replica()), Some(Again::Begin { region: region(EAST) }));
}

#[test]
fn people_hear_of_a_standby_that_takes_longer_than_the_manifest_allows() {
    let (mut fleet, second) = moved();
    maip(&mut fleet).manifest.objectives.protected_again = Some(std::time::Duration::from_secs(3600));
    protect(&mut fleet, second);
    assert_eq!(readiness::overdue(&fleet, at(second + 1800)), []);
    let due = readiness::overdue(&fleet, at(second + 3700));
    let [note] = due.as_slice() else { panic!("{due:?}") };
    accepted(&mut fleet, at(second + 3700), note);
    assert_eq!(maip(&mut fleet).episodes[&Kind::Overdue].ended, None);
    assert_eq!(readiness::overdue(&fleet, at(second + 3800)), [], "once");
}
