//! A service that is taken out of the mesh.

use std::time::Duration;

use super::deferred_fence::fail_over_unfenced;
use super::{assert_accepted, assert_refused};
use crate::fixtures::{EAST, WEST, at, cluster, health_routed, region, service, shop, start};
use crate::manifest::{Fence, Manifest};
use crate::model::ids::Generation;
use crate::state::{ClusterState, Command, Entity, OpenCall, RefusalCode};

fn remove() -> Command {
    Command::RemoveService { service: service("shop"), by: "admin".to_owned() }
}

fn apply() -> Command {
    let manifest = Box::new(shop());
    Command::ApplyManifest { manifest, source: "again".to_owned(), by: "admin".to_owned(), expected_version: 0 }
}

/// After one run that was aborted before it changed anything.
fn after_a_run() -> ClusterState {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    let run = cluster.services[&service("shop")].current_run.clone().expect("a run");
    assert_accepted(
        &mut cluster,
        at(2),
        &Command::Abort { run, by: "ann".to_owned(), reason: "a preflight drill".to_owned() },
    );
    cluster
}

#[test]
fn a_removed_service_is_gone_and_its_runs_move_intact_to_the_history() {
    let mut cluster = after_a_run();
    let applied = cluster.apply(at(3), &remove());
    assert_eq!(applied.retired.len(), 1);
    assert!(applied.touched.contains(&Entity::Service(service("shop"))));
    assert!(applied.retired.iter().all(|run| applied.touched.contains(&Entity::Run(run.id.clone()))));
    assert!(cluster.services.is_empty() && cluster.runs.is_empty());
    assert_eq!(assert_refused(&mut cluster, at(4), &remove()), RefusalCode::NotFound);
}

#[test]
fn a_service_is_not_removed_during_a_run() {
    let mut cluster = cluster();
    let start_command = start(&cluster, WEST);
    assert_accepted(&mut cluster, at(1), &start_command);
    assert_eq!(assert_refused(&mut cluster, at(2), &remove()), RefusalCode::Conflict);
    assert!(cluster.services.contains_key(&service("shop")));
}

#[test]
fn a_service_is_not_removed_while_a_call_of_an_earlier_run_may_still_arrive() {
    let mut cluster = cluster();
    let call = OpenCall { resource: "rds/us-east-1/shop".to_owned(), generation: Generation(1), until: at(60) };
    cluster.services.get_mut(&service("shop")).expect("a service").open_calls.push(call);
    assert_eq!(assert_refused(&mut cluster, at(59), &remove()), RefusalCode::Precondition);
    assert_accepted(&mut cluster, at(60), &remove());
}

#[test]
fn a_service_is_not_removed_while_a_region_may_still_accept_writes() {
    let mut cluster = cluster();
    let now = fail_over_unfenced(&mut cluster);
    assert_eq!(assert_refused(&mut cluster, at(now + 1), &remove()), RefusalCode::Precondition);
}

#[test]
fn a_service_whose_writes_need_the_mesh_is_not_removed() {
    let mut cluster = cluster();
    let service = cluster.services.get_mut(&service("shop")).expect("a service");
    service.manifest.fence.fences = vec![Fence::Watchdog { reaction: Duration::from_secs(1) }];
    assert_eq!(assert_refused(&mut cluster, at(1), &remove()), RefusalCode::Precondition);
}

/// Without the agents' answers Route 53 leads clients to the primary region.
#[test]
fn a_service_that_agents_keep_out_of_its_primary_region_is_not_removed_and_its_dns_records_keep_using_them() {
    let mut cluster = cluster();
    let store = |manifest: Manifest, expected_version| Command::ApplyManifest {
        manifest: Box::new(manifest),
        source: format!("after {expected_version}"),
        by: "admin".to_owned(),
        expected_version,
    };
    assert_accepted(&mut cluster, at(1), &store(health_routed(), 1));
    cluster.services.get_mut(&service("shop")).expect("a service").active = region(WEST);
    assert_eq!(assert_refused(&mut cluster, at(2), &remove()), RefusalCode::Precondition);
    assert_eq!(assert_refused(&mut cluster, at(2), &store(shop(), 2)), RefusalCode::Precondition);
    cluster.services.get_mut(&service("shop")).expect("a service").active = region(EAST);
    assert_accepted(&mut cluster.clone(), at(3), &remove());
    assert_accepted(&mut cluster, at(3), &store(shop(), 2));
}

#[test]
fn a_service_that_is_applied_again_is_never_taken_for_the_removed_one() {
    let mut cluster = after_a_run();
    let before = cluster.services[&service("shop")].clone();
    assert_accepted(&mut cluster, at(3), &remove());
    assert_accepted(&mut cluster, at(4), &apply());
    let after = &cluster.services[&service("shop")];
    assert!(after.version > before.version, "agents and evaluations are told apart by it");
    assert!(
        after.generation > before.generation && after.intent >= before.intent,
        "its next run is newer than any before"
    );
    assert!(!after.enabled, "it is only observed at first");
}
