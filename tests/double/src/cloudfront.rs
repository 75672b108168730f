//! CloudFront: distributions that become deployed. They serve nothing. The service is global.

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::Span;
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

#[derive(Debug)]
pub struct Distribution {
    id: String,
    deployment: Span,
    config: Node,
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let input = &call.input;
    match call.operation.as_str() {
        "CreateDistribution" => {
            check_supported(input, &["CallerReference", "Origins", "DefaultCacheBehavior", "Comment", "Enabled"])?;
            let reference = Some(input.required("CallerReference")?);
            if world.distributions.iter().any(|distribution| distribution.config.str("CallerReference") == reference) {
                return Err(ApiError::new(409, "DistributionAlreadyExists", "The caller reference is in use."));
            }
            let id = format!("E{}", world.random_id(13));
            let created = Distribution { id, deployment: Span::creation(world), config: Node::clone(input) };
            let rendered = render(world, &created)
                .with("InProgressInvalidationBatches", 0i64)
                .with("DistributionConfig", created.config.clone());
            world.distributions.push(created);
            Ok(Node::map().with("Distribution", rendered))
        }
        "ListDistributions" => {
            check_supported(input, &[])?;
            let rendered: Vec<Node> =
                world.distributions.iter().map(|distribution| summarize(world, distribution)).collect();
            let list = Node::map()
                .with("Marker", "")
                .with("MaxItems", 100i64)
                .with("IsTruncated", false)
                .with("Quantity", rendered.len())
                .with_some("Items", (!rendered.is_empty()).then_some(Node::List("DistributionSummary", rendered)));
            Ok(Node::map().with("DistributionList", list))
        }
        other => Err(ApiError::unsupported(format!("cloudfront {other}"))),
    }
}

fn render(world: &World, distribution: &Distribution) -> Node {
    let Distribution { id, deployment, .. } = distribution;
    Node::map()
        .with("Id", id)
        .with("ARN", format!("arn:aws:cloudfront::{}:distribution/{id}", world.account))
        .with("Status", deployment.status(world, "InProgress", "Deployed"))
        .with("LastModifiedTime", Node::Time(deployment.start_ms))
        .with("DomainName", format!("{}.cloudfront.net", id.to_lowercase()))
}

/// What the configuration cannot set here has its default.
fn summarize(world: &World, distribution: &Distribution) -> Node {
    let none = || Node::map().with("Quantity", 0i64);
    let provided = ["Origins", "DefaultCacheBehavior", "Comment", "Enabled"].into_iter();
    provided
        .fold(render(world, distribution), |node, name| node.with_some(name, distribution.config.get(name).cloned()))
        .with("Aliases", none())
        .with("CacheBehaviors", none())
        .with("CustomErrorResponses", none())
        .with("PriceClass", "PriceClass_All")
        .with("ViewerCertificate", Node::map().with("CloudFrontDefaultCertificate", true))
        .with("Restrictions", Node::map().with("GeoRestriction", none().with("RestrictionType", "none")))
        .with("WebACLId", "")
        .with("HttpVersion", "http2")
        .with("IsIPV6Enabled", true)
        .with("Staging", false)
}
