//! Replication groups of one region. The members of a Global Datastore are not among them.

use crate::error::ApiError;
use crate::rds::allow;
use crate::store::{Span, Store, arn};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

pub type Groups = Store<Span>;

pub fn create(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    allow(&call.input, &["ReplicationGroupId", "ReplicationGroupDescription", "Engine", "CacheNodeType"])?;
    let (id, creation) = (call.input.need("ReplicationGroupId")?.to_lowercase(), Span::creation(world));
    if !world.cache_groups.add(&call.region, &id, creation) {
        return Err(ApiError::bad("ReplicationGroupAlreadyExists", format!("Replication group {id} already exists.")));
    }
    Ok(Node::map().with("ReplicationGroup", render(world, call, &id, creation)))
}

pub fn describe(world: &World, call: &Call) -> Result<Node, ApiError> {
    allow(&call.input, &["ReplicationGroupId"])?;
    let wanted = call.input.str("ReplicationGroupId").map(|id| id.to_lowercase());
    let found = world.cache_groups.all(&call.region).filter(|(id, _)| wanted.as_ref().is_none_or(|it| it == id));
    let shown: Vec<Node> = found.map(|(id, creation)| render(world, call, id, *creation)).collect();
    if let (true, Some(id)) = (shown.is_empty(), wanted) {
        return Err(ApiError::new(404, "ReplicationGroupNotFoundFault", format!("ReplicationGroup {id} not found.")));
    }
    Ok(Node::map().with("ReplicationGroups", Node::List("ReplicationGroup", shown)))
}

fn render(world: &World, call: &Call, id: &str, creation: Span) -> Node {
    Node::map()
        .with("ReplicationGroupId", id)
        .with("ARN", arn(world, call, &format!("replicationgroup:{id}")))
        .with("Status", creation.status(world, "creating", "available"))
}
