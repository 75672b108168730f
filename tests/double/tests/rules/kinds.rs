//! Aurora Global Databases: who accepts writes, and what a region that was lost does when it is back.

use mesh_double::WorldFile;
use mesh_double::error::ApiError;
use mesh_double::wire::Node;
use mesh_double::wire::request::Service;
use mesh_double::world::{RegionState, World};
use serde_json::Value;

use crate::helpers::{EAST, START_MS, WEST, call_api, code};

fn world() -> World {
    let read = |text: &str| -> Value { serde_json::from_str(text).expect("JSON") };
    let mut file = read(include_str!("../../worlds/shop.json"));
    let kinds = read(include_str!("../../worlds/kinds.json"));
    let (Some(all), Value::Object(kinds)) = (file.as_object_mut(), kinds) else { panic!("objects") };
    all.extend(kinds);
    let file: WorldFile = serde_json::from_value(file).expect("a world");
    World::build(&file, START_MS).expect("it fits together")
}

fn move_west(world: &mut World, after_ms: u64, region: &str, allow_data_loss: bool) -> Result<Node, ApiError> {
    let target = "arn:aws:rds:us-west-2:123456789012:cluster:shop-west";
    let input = Node::map().with("GlobalClusterIdentifier", "shop").with("TargetDbClusterIdentifier", target);
    match allow_data_loss {
        true => call_api(
            world,
            after_ms,
            (Service::Rds, region),
            "FailoverGlobalCluster",
            input.with("AllowDataLoss", true),
        ),
        false => call_api(world, after_ms, (Service::Rds, region), "SwitchoverGlobalCluster", input),
    }
}

fn writable_regions(world: &World) -> Vec<&str> {
    let clusters = &world.rds.globals["shop"].clusters;
    clusters.iter().filter(|(_, cluster)| cluster.writable).map(|(region, _)| region.as_str()).collect()
}

#[test]
fn no_moment_of_a_switchover_has_two_writers() {
    let mut world = world();
    assert_eq!(writable_regions(&world), [EAST]);
    move_west(&mut world, 0, EAST, false).expect("accepted");
    assert!(writable_regions(&world).is_empty());
    world.advance(START_MS + 10_000);
    assert_eq!(writable_regions(&world), [WEST]);
    assert!(world.rds.cluster_snapshots.is_empty(), "nothing was lost");
}

#[test]
fn a_recovered_writer_becomes_a_replica_and_its_lost_writes_are_snapshotted() {
    let mut world = world();
    world.set_region(EAST, RegionState::Down);
    assert_eq!(code(move_west(&mut world, 0, WEST, false)), "InvalidGlobalClusterStateFault");
    move_west(&mut world, 0, WEST, true).expect("accepted");
    world.advance(START_MS + 60_000);
    assert_eq!(writable_regions(&world), [EAST, WEST], "nobody could close it");
    world.set_region(EAST, RegionState::Up);
    world.advance(START_MS + 61_000);
    assert_eq!(writable_regions(&world), [WEST]);
    assert_eq!(world.rds.cluster_snapshots.len(), 1);
}
