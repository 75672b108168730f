//! A service that is taken out of the mesh.

use std::time::Duration;

use super::returns::given_up;
use super::{accepted, refused};
use crate::fixtures::{EAST, WEST, at, fleet, maip, region, service, start, steered};
use crate::manifest::{Fence, Manifest};
use crate::model::ids::Generation;
use crate::state::{Command, Entity, Fleet, OpenCall, RefusalCode};

fn remove() -> Command {
    Command::RemoveService { service: service("maip"), by: "admin".to_owned() }
}

fn apply() -> Command {
    let manifest = Box::new(maip());
    Command::ApplyManifest { manifest, source: "again".to_owned(), by: "admin".to_owned(), expected_version: 0 }
}

/// After one run that was aborted before it changed anything.
fn after_a_run() -> Fleet {
    let mut fleet = fleet();
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    let run = fleet.services[&service("maip")].current_run.clone().expect("a run");
    accepted(&mut fleet, at(2), &Command::Abort { run, by: "ann".to_owned(), reason: "a rehearsal".to_owned() });
    fleet
}

#[test]
fn a_removed_service_is_gone_and_its_runs_leave_whole_for_the_history() {
    let mut fleet = after_a_run();
    let applied = fleet.apply(at(3), &remove());
    assert_eq!(applied.retired.len(), 1);
    assert!(applied.touched.contains(&Entity::Service(service("maip"))));
    assert!(applied.retired.iter().all(|run| applied.touched.contains(&Entity::Run(run.id.clone()))));
    assert!(fleet.services.is_empty() && fleet.runs.is_empty());
    assert_eq!(refused(&mut fleet, at(4), &remove()), RefusalCode::NotFound);
}

#[test]
fn a_service_is_not_removed_during_a_run() {
    let mut fleet = fleet();
    let begin = start(&fleet, WEST);
    accepted(&mut fleet, at(1), &begin);
    assert_eq!(refused(&mut fleet, at(2), &remove()), RefusalCode::Conflict);
    assert!(fleet.services.contains_key(&service("maip")));
}

#[test]
fn a_service_is_not_removed_while_a_call_of_an_earlier_run_may_still_arrive() {
    let mut fleet = fleet();
    let call = OpenCall { resource: "rds/us-east-1/maip".to_owned(), generation: Generation(1), until: at(60) };
    fleet.services.get_mut(&service("maip")).expect("a service").open_calls.push(call);
    assert_eq!(refused(&mut fleet, at(59), &remove()), RefusalCode::Precondition);
    accepted(&mut fleet, at(60), &remove());
}

#[test]
fn a_service_is_not_removed_while_a_region_may_still_accept_writes() {
    let mut fleet = fleet();
    let now = given_up(&mut fleet);
    assert_eq!(refused(&mut fleet, at(now + 1), &remove()), RefusalCode::Precondition);
}

#[test]
fn a_service_whose_writes_need_the_mesh_is_not_removed() {
    let mut fleet = fleet();
    let service = fleet.services.get_mut(&service("maip")).expect("a service");
    service.manifest.fence.fences = vec![Fence::Watchdog { reaction: Duration::from_secs(1) }];
    assert_eq!(refused(&mut fleet, at(1), &remove()), RefusalCode::Precondition);
}

/// Without the agents' answers Route 53 leads clients to the primary region.
#[test]
fn a_service_that_agents_keep_out_of_its_primary_region_is_not_removed_and_its_names_go_on_asking_them() {
    let mut fleet = fleet();
    let store = |manifest: Manifest, expected_version| Command::ApplyManifest {
        manifest: Box::new(manifest),
        source: format!("after {expected_version}"),
        by: "admin".to_owned(),
        expected_version,
    };
    accepted(&mut fleet, at(1), &store(steered(), 1));
    fleet.services.get_mut(&service("maip")).expect("a service").active = region(WEST);
    assert_eq!(refused(&mut fleet, at(2), &remove()), RefusalCode::Precondition);
    assert_eq!(refused(&mut fleet, at(2), &store(maip(), 2)), RefusalCode::Precondition);
    fleet.services.get_mut(&service("maip")).expect("a service").active = region(EAST);
    accepted(&mut fleet.clone(), at(3), &remove());
    accepted(&mut fleet, at(3), &store(maip(), 2));
}

#[test]
fn a_service_that_is_applied_again_is_never_taken_for_the_removed_one() {
    let mut fleet = after_a_run();
    let before = fleet.services[&service("maip")].clone();
    accepted(&mut fleet, at(3), &remove());
    accepted(&mut fleet, at(4), &apply());
    let after = &fleet.services[&service("maip")];
    assert!(after.version > before.version, "agents and judgements are told apart by it");
    assert!(
        after.generation > before.generation && after.intent >= before.intent,
        "its next run is newer than any before"
    );
    assert!(!after.armed, "it is only observed at first");
}
