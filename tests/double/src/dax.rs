//! DynamoDB Accelerator: clusters that become available. They cache nothing.

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Span, Store, arn};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

pub type DaxClusters = Store<DaxCluster>;

#[derive(Debug)]
pub struct DaxCluster {
    creation: Span,
    nodes: i64,
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "CreateCluster" => {
            check_supported(input, &["ClusterName", "NodeType", "ReplicationFactor", "IamRoleArn"])?;
            let name = input.required("ClusterName")?.to_lowercase();
            let nodes = input.int("ReplicationFactor")?.unwrap_or(1);
            if !world.dax.add(region, &name, DaxCluster { creation: Span::creation(world), nodes }) {
                return Err(ApiError::bad("ClusterAlreadyExistsFault", "Cluster already exists."));
            }
            Ok(Node::map().with("Cluster", describe(world, call, &name)?))
        }
        "DescribeClusters" => {
            check_supported(input, &["ClusterNames"])?;
            let mut names = input.str_list("ClusterNames");
            if names.is_empty() {
                names = world.dax.all(region).map(|(name, _)| name.to_owned()).collect();
            }
            let rendered = names.iter().map(|name| describe(world, call, name)).collect::<Result<_, _>>()?;
            Ok(Node::map().with("Clusters", Node::List("member", rendered)))
        }
        other => Err(ApiError::unsupported(format!("dax {other}"))),
    }
}

fn describe(world: &World, call: &Call, name: &str) -> Result<Node, ApiError> {
    let missing = || ApiError::bad("ClusterNotFoundFault", format!("Cluster {name} not found."));
    let cluster = world.dax.get(&call.region, name).ok_or_else(missing)?;
    Ok(Node::map()
        .with("ClusterName", name)
        .with("ClusterArn", arn(world, call, &format!("cache/{name}")))
        .with("TotalNodes", cluster.nodes)
        .with("ActiveNodes", if cluster.creation.is_over(world) { cluster.nodes } else { 0 })
        .with("Status", cluster.creation.status(world, "creating", "available")))
}
