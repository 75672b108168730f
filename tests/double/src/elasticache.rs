//! ElastiCache Global Datastores: replication groups of several regions, of which one takes writes.

pub mod groups;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::ApiError;
use crate::rds::{allow, events};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

/// A Global Datastore in the world file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    pub id: String,
    /// The region that takes writes.
    pub primary: String,
    /// The replication group of each region.
    pub groups: BTreeMap<String, String>,
}

#[derive(Clone, Debug)]
pub struct Datastore {
    /// The region whose group takes writes, from `moved_ms` on.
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

pub fn add(world: &mut World, entry: &Entry) {
    let Entry { id, primary, groups } = entry.clone();
    let datastore = Datastore { former: primary.clone(), primary, moved_ms: 0, groups };
    world.caches.insert(id, datastore);
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "DescribeGlobalReplicationGroups" => {
            allow(input, &["GlobalReplicationGroupId", "ShowMemberInfo", "MaxRecords", "Marker"])?;
            describe(world, region, input)
        }
        "FailoverGlobalReplicationGroup" => {
            allow(input, &["GlobalReplicationGroupId", "PrimaryRegion", "PrimaryReplicationGroupId"])?;
            fail_over(world, region, input)
        }
        "CreateReplicationGroup" => groups::create(world, call),
        "DescribeReplicationGroups" => groups::describe(world, call),
        other => Err(ApiError::unsupported(format!("elasticache {other}"))),
    }
}

fn describe(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let members = input.bool("ShowMemberInfo")? == Some(true);
    let wanted = input.str("GlobalReplicationGroupId");
    let found = world.caches.iter().filter(|(id, datastore)| {
        datastore.groups.contains_key(region) && wanted.as_ref().is_none_or(|wanted| wanted == *id)
    });
    let shown: Vec<Node> = found.map(|(id, datastore)| render(world, id, datastore, members)).collect();
    if let (true, Some(wanted)) = (shown.is_empty(), wanted) {
        return Err(missing(&wanted));
    }
    let (page, marker) = events::page(shown, input)?;
    let list = Node::List("GlobalReplicationGroup", page);
    Ok(Node::map().with("GlobalReplicationGroups", list).with_some("Marker", marker))
}

fn fail_over(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let id = input.need("GlobalReplicationGroupId")?;
    let (to, group) = (input.need("PrimaryRegion")?, input.need("PrimaryReplicationGroupId")?);
    let reached = world.reaches(Some(region), &to);
    let (now_ms, delay) = (world.now_ms, world.settings.cache_failover_ms);
    let datastore = world.caches.get_mut(&id).filter(|datastore| datastore.groups.contains_key(region));
    let datastore = datastore.ok_or_else(|| missing(&id))?;
    if datastore.groups.get(&to) != Some(&group) {
        return Err(ApiError::bad("InvalidParameterValue", format!("{group} of {to} is no member of {id}.")));
    }
    if datastore.is_moving(now_ms) || !reached {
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
    let one = world.caches.iter().map(|(id, datastore)| {
        json!({
            "id": id,
            "primary": datastore.primary(world.now_ms),
            "moving": datastore.is_moving(world.now_ms),
        })
    });
    one.collect()
}

fn missing(id: &str) -> ApiError {
    ApiError::new(404, "GlobalReplicationGroupNotFoundFault", format!("Global Datastore {id} not found."))
}
