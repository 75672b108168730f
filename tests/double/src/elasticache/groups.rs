//! Replication groups of one region. The members of a Global Datastore are not among them.

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Span, Store, arn};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

pub type ReplicationGroups = Store<Span>;

pub fn create(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    check_supported(&call.input, &["ReplicationGroupId", "ReplicationGroupDescription", "Engine", "CacheNodeType"])?;
    let (id, creation) = (call.input.required("ReplicationGroupId")?.to_lowercase(), Span::creation(world));
    if !world.cache_groups.add(&call.region, &id, creation) {
        return Err(ApiError::bad("ReplicationGroupAlreadyExists", format!("Replication group {id} already exists.")));
    }
    Ok(Node::map().with("ReplicationGroup", render(world, call, &id, creation)))
}

pub fn describe(world: &World, call: &Call) -> Result<Node, ApiError> {
    check_supported(&call.input, &["ReplicationGroupId"])?;
    let requested = call.input.str("ReplicationGroupId").map(|id| id.to_lowercase());
    let matching = world.cache_groups.all(&call.region).filter(|(id, _)| requested.as_ref().is_none_or(|it| it == id));
    let rendered: Vec<Node> = matching.map(|(id, creation)| render(world, call, id, *creation)).collect();
    if let (true, Some(id)) = (rendered.is_empty(), requested) {
        return Err(ApiError::new(404, "ReplicationGroupNotFoundFault", format!("ReplicationGroup {id} not found.")));
    }
    Ok(Node::map().with("ReplicationGroups", Node::List("ReplicationGroup", rendered)))
}

fn render(world: &World, call: &Call, id: &str, creation: Span) -> Node {
    Node::map()
        .with("ReplicationGroupId", id)
        .with("ARN", arn(world, call, &format!("replicationgroup:{id}")))
        .with("Status", creation.status(world, "creating", "available"))
}
