//! What an instance is called, and what a replica does not inherit from another region.

use mesh_double::WorldFile;
use mesh_double::error::ApiError;
use mesh_double::rds::InstanceKey;
use mesh_double::rds::data;
use mesh_double::wire::Node;
use mesh_double::wire::request::Service;
use mesh_double::world::World;
use serde_json::json;

use crate::helpers::{EAST, PRIMARY, REPLICA, START_MS, WEST, call_api, code, world};

const NEW: &str = "shop-prod-postgres-new";
const SOURCE: &str = "arn:aws:rds:us-east-1:123456789012:db:shop-prod-postgres";

fn rename(world: &mut World, after_ms: u64, region: &str, id: &str, name: &str) -> Result<Node, ApiError> {
    let input = Node::map()
        .with("DBInstanceIdentifier", id)
        .with("NewDBInstanceIdentifier", name)
        .with("ApplyImmediately", true);
    call_api(world, after_ms, (Service::Rds, region), "ModifyDBInstance", input)
}

/// The shipped world with an encrypted primary.
fn encrypted() -> World {
    let mut file: WorldFile =
        serde_json::from_str(include_str!("../../worlds/shop.json")).expect("the shipped world is well formed");
    for instance in &mut file.rds {
        let shape = json!({ "kms_key": format!("arn:aws:kms:{}:123456789012:key/1", instance.region) });
        instance.shape = serde_json::from_value(shape).expect("a shape");
    }
    World::build(&file, START_MS).expect("the world fits together")
}

fn create(world: &mut World, more: &[(&str, &str)]) -> Result<Node, ApiError> {
    let input = Node::map().with("DBInstanceIdentifier", NEW).with("SourceDBInstanceIdentifier", SOURCE);
    let input = more.iter().fold(input, |input, (name, value)| input.with(name, *value));
    call_api(world, 0, (Service::Rds, WEST), "CreateDBInstanceReadReplica", input)
}

#[test]
fn a_completed_rename_frees_the_name_and_ends_old_sessions() {
    let mut world = world();
    let key = InstanceKey { region: EAST.to_owned(), id: PRIMARY.to_owned() };
    let session = data::open(&world, &key).expect("it serves");
    rename(&mut world, 0, EAST, PRIMARY, "old").expect("available");
    assert_eq!(code(rename(&mut world, 10, EAST, PRIMARY, "older")), "InvalidDBInstanceState");
    world.advance(START_MS + 1500);
    assert!(data::open(&world, &key).is_err(), "nobody has the name");
    assert!(data::check(&world, &session).is_err());
    let replica = &world.rds.instances[&InstanceKey { region: WEST.to_owned(), id: REPLICA.to_owned() }];
    assert_eq!(replica.source.as_ref().map(|source| source.id.as_str()), Some("old"), "it is followed all the same");
}

#[test]
fn an_encrypted_replica_of_another_region_needs_a_key_of_its_own_region() {
    let key = |region: &str| format!("arn:aws:kms:{region}:123456789012:key/1");
    assert_eq!(code(create(&mut encrypted(), &[])), "InvalidParameterCombination");
    assert_eq!(code(create(&mut encrypted(), &[("KmsKeyId", &key(EAST))])), "KMSKeyNotAccessibleFault");
    create(&mut encrypted(), &[("KmsKeyId", &key(WEST))]).expect("a key of the replica's region");
    assert_eq!(code(create(&mut world(), &[("KmsKeyId", &key(WEST))])), "InvalidParameterCombination", "not encrypted");
}
