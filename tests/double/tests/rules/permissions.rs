use mesh_double::iam;
use mesh_double::wire::Node;
use mesh_double::wire::request::{Call, Protocol, Service};
use mesh_double::world::World;
use serde_json::{Value, json};

use crate::helpers::{WEST, world};

fn allowed(world: &World, service: Service, operation: &str, input: Node) -> Result<(), String> {
    let call = Call {
        service,
        region: WEST.to_owned(),
        protocol: Protocol::Query,
        operation: operation.to_owned(),
        input: input.into(),
        access_key: "test".to_owned(),
    };
    iam::authorize(world, &call).map_err(|error| error.code)
}

fn limited(statement: &Value) -> World {
    let mut world = world();
    let policy = json!({ "Version": "2012-10-17", "Statement": [statement] });
    world.access_keys.get_mut("test").expect("the world has it").policy = Some(policy);
    world
}

#[test]
fn without_a_policy_everything_is_allowed() {
    assert_eq!(allowed(&world(), Service::Ecs, "UpdateService", Node::map()), Ok(()));
}

#[test]
fn every_resource_of_a_call_must_be_allowed() {
    let world = limited(&json!({
        "Effect": "Allow", "Action": "ecs:DescribeServices",
        "Resource": "arn:aws:ecs:us-west-2:123456789012:service/shop-prod-dr-ecs/shop-*",
    }));
    let authorize = |names: &[&str]| {
        let names = Node::texts("member", names.iter().copied());
        let input = Node::map().with("cluster", "shop-prod-dr-ecs").with("services", names);
        allowed(&world, Service::Ecs, "DescribeServices", input)
    };
    assert_eq!(authorize(&["shop-reports"]), Ok(()));
    assert_eq!(authorize(&["shop-reports", "other"]), Err("AccessDeniedException".to_owned()));
}

#[test]
fn creating_a_replica_needs_permission_on_it_and_its_source() {
    let statement = |resource: &str| {
        limited(&json!({ "Effect": "Allow", "Action": "rds:CreateDBInstanceReadReplica", "Resource": resource }))
    };
    let input = Node::map()
        .with("DBInstanceIdentifier", "shop-new")
        .with("SourceDBInstanceIdentifier", "arn:aws:rds:us-east-1:123456789012:db:shop-prod-postgres");
    let authorize = |world: &World| allowed(world, Service::Rds, "CreateDBInstanceReadReplica", input.clone());
    assert_eq!(authorize(&statement("arn:aws:rds:*:123456789012:db:shop-*")), Ok(()));
    assert_eq!(authorize(&statement("arn:aws:rds:us-west-2:123456789012:db:shop-*")), Err("AccessDenied".to_owned()));
}

#[test]
fn a_call_that_names_no_resource_needs_all() {
    let only = |resource: &str| limited(&json!({ "Effect": "Allow", "Action": "eks:*", "Resource": resource }));
    let list = |world: &World| allowed(world, Service::Eks, "ListClusters", Node::map());
    assert_eq!(list(&only("*")), Ok(()));
    assert_eq!(list(&only("arn:aws:eks:*:*:cluster/*")), Err("AccessDeniedException".to_owned()));
}

#[test]
fn a_world_with_a_policy_that_cannot_be_read_does_not_start() {
    let mut file: mesh_double::WorldFile =
        serde_json::from_str(include_str!("../../worlds/shop.json")).expect("the shipped world is well formed");
    file.access_keys[0].policy = Some(json!({ "Version": "2012-10-17" }));
    assert!(World::build(&file, 0).is_err_and(|reason| reason.contains("Statement")));
}

#[test]
fn a_transaction_needs_the_permissions_of_its_items() {
    let put = Node::map().with("Put", Node::map().with("TableName", "shop-orders"));
    let check = Node::map().with("ConditionCheck", Node::map().with("TableName", "shop-orders"));
    let authorize = |actions: Value| {
        let table = "arn:aws:dynamodb:us-west-2:123456789012:table/shop-*";
        let world = limited(&json!({ "Effect": "Allow", "Action": actions, "Resource": table }));
        let items = Node::List("member", vec![put.clone(), check.clone()]);
        allowed(&world, Service::DynamoDb, "TransactWriteItems", Node::map().with("TransactItems", items))
    };
    assert_eq!(authorize(json!(["dynamodb:PutItem", "dynamodb:ConditionCheckItem"])), Ok(()));
    for short in [json!(["dynamodb:PutItem"]), json!(["dynamodb:TransactWriteItems"])] {
        assert_eq!(authorize(short), Err("AccessDeniedException".to_owned()));
    }
}
