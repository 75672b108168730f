//! OpenSearch Service: domains that become active. They hold no index.

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Span, Store, arn};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

pub type Domains = Store<Span>;

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    check_supported(&call.input, &["DomainName"])?;
    let name = call.input.required("DomainName")?;
    match call.operation.as_str() {
        "CreateDomain" if world.domains.add(&call.region, &name, Span::creation(world)) => describe(world, call, &name),
        "CreateDomain" => Err(ApiError::new(409, "ResourceAlreadyExistsException", format!("{name} already exists"))),
        "DescribeDomain" => describe(world, call, &name),
        other => Err(ApiError::unsupported(format!("opensearch {other}"))),
    }
}

fn describe(world: &World, call: &Call, name: &str) -> Result<Node, ApiError> {
    let missing = || ApiError::new(409, "ResourceNotFoundException", format!("Domain not found: {name}"));
    let creation = world.domains.get(&call.region, name).ok_or_else(missing)?;
    let status = Node::map()
        .with("DomainId", format!("{}/{name}", world.account))
        .with("DomainName", name)
        .with("ARN", arn(world, call, &format!("domain/{name}")))
        .with("Created", creation.is_over(world))
        .with("Processing", !creation.is_over(world))
        .with("DomainProcessingStatus", creation.status(world, "Creating", "Active"))
        .with("ClusterConfig", Node::map().with("InstanceCount", 1i64));
    Ok(Node::map().with("DomainStatus", status))
}
