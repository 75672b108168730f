//! ElastiCache Global Datastores: replication groups of several regions, of which one accepts writes.

pub mod groups;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::ApiError;
use crate::rds::{check_supported, events};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

/// A Global Datastore in the world file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DatastoreEntry {
    pub id: String,
    /// The region that accepts writes.
    pub primary: String,
    /// The replication group of each region.
    pub groups: BTreeMap<String, String>,
}

#[derive(Clone, Debug)]
pub struct Datastore {
    /// The region whose group accepts writes, from `moved_ms` on.
    pub primary: String,
    pub former: String,
    pub moved_ms: u64,
    pub groups: BTreeMap<String, String>,
}

impl Datastore {
    fn is_moving(&self, now_ms: u64) -> bool {
        now_ms < self.moved_ms
    }

    fn primary(&self, now_ms: u64) -> &str {
        if self.is_moving(now_ms) { &self.former } else { &self.primary }
    }
}

pub fn add(world: &mut World, entry: &DatastoreEntry) {
    let DatastoreEntry { id, primary, groups } = entry.clone();
    let datastore = Datastore { former: primary.clone(), primary, moved_ms: 0, groups };
    world.caches.insert(id, datastore);
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "DescribeGlobalReplicationGroups" => {
            check_supported(input, &["GlobalReplicationGroupId", "ShowMemberInfo", "MaxRecords", "Marker"])?;
            describe(world, region, input)
        }
        "FailoverGlobalReplicationGroup" => {
            check_supported(input, &["GlobalReplicationGroupId", "PrimaryRegion", "PrimaryReplicationGroupId"])?;
            fail_over(world, region, input)
        }
        "CreateReplicationGroup" => groups::create(world, call),
        "DescribeReplicationGroups" => groups::describe(world, call),
        other => Err(ApiError::unsupported(format!("elasticache {other}"))),
    }
}

fn describe(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let members = input.bool("ShowMemberInfo")? == Some(true);
    let requested = input.str("GlobalReplicationGroupId");
    let matching = world.caches.iter().filter(|(id, datastore)| {
        datastore.groups.contains_key(region) && requested.as_ref().is_none_or(|requested| requested == *id)
    });
    let rendered: Vec<Node> = matching.map(|(id, datastore)| render(world, id, datastore, members)).collect();
    if let (true, Some(requested)) = (rendered.is_empty(), requested) {
        return Err(missing(&requested));
    }
    let (page, marker) = events::page(rendered, input)?;
    let list = Node::List("GlobalReplicationGroup", page);
    Ok(Node::map().with("GlobalReplicationGroups", list).with_some("Marker", marker))
}

fn fail_over(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let id = input.required("GlobalReplicationGroupId")?;
    let (to, group) = (input.required("PrimaryRegion")?, input.required("PrimaryReplicationGroupId")?);
    let reachable = world.reaches(Some(region), &to);
    let (now_ms, delay) = (world.now_ms, world.settings.cache_failover_ms);
    let datastore = world.caches.get_mut(&id).filter(|datastore| datastore.groups.contains_key(region));
    let datastore = datastore.ok_or_else(|| missing(&id))?;
    if datastore.groups.get(&to) != Some(&group) {
        return Err(ApiError::bad("InvalidParameterValue", format!("{group} of {to} is no member of {id}.")));
    }
    if datastore.is_moving(now_ms) || !reachable {
        let message = format!("Global Datastore {id} is not in available state.");
        return Err(ApiError::bad("InvalidGlobalReplicationGroupState", message));
    }
    if datastore.primary == to {
        return Err(ApiError::bad("InvalidParameterValue", format!("{group} is the primary already.")));
    }
    datastore.former = std::mem::replace(&mut datastore.primary, to);
    datastore.moved_ms = now_ms + delay;
    let datastore = datastore.clone();
    Ok(Node::map().with("GlobalReplicationGroup", render(world, &id, &datastore, true)))
}

fn render(world: &World, id: &str, datastore: &Datastore, members: bool) -> Node {
    let primary = datastore.primary(world.now_ms);
    let member = |(region, group): (&String, &String)| {
        Node::map()
            .with("ReplicationGroupId", group)
            .with("ReplicationGroupRegion", region)
            .with("Role", if region == primary { "PRIMARY" } else { "SECONDARY" })
            .with("AutomaticFailover", "enabled")
            .with("Status", "associated")
    };
    let node = Node::map()
        .with("GlobalReplicationGroupId", id)
        .with("Status", if datastore.is_moving(world.now_ms) { "modifying" } else { "available" })
        .with("Engine", "valkey")
        .with("ARN", format!("arn:aws:elasticache::{}:globalreplicationgroup:{id}", world.account));
    match members {
        true => {
            let all = datastore.groups.iter().map(member).collect();
            node.with("Members", Node::List("GlobalReplicationGroupMember", all))
        }
        false => node,
    }
}

/// For the control API.
pub fn state(world: &World) -> Value {
    let entries = world.caches.iter().map(|(id, datastore)| {
        json!({
            "id": id,
            "primary": datastore.primary(world.now_ms),
            "moving": datastore.is_moving(world.now_ms),
        })
    });
    entries.collect()
}

fn missing(id: &str) -> ApiError {
    ApiError::new(404, "GlobalReplicationGroupNotFoundFault", format!("Global Datastore {id} not found."))
}
