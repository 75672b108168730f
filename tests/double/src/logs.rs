//! CloudWatch Logs: log groups. They hold no events.

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Store, arn};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

/// When each was created.
pub type LogGroups = Store<u64>;

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "CreateLogGroup" => {
            check_supported(input, &["logGroupName"])?;
            if !world.log_groups.add(region, &input.required("logGroupName")?, world.now_ms) {
                return Err(ApiError::bad("ResourceAlreadyExistsException", "The specified log group already exists"));
            }
            Ok(Node::map())
        }
        "DescribeLogGroups" => {
            check_supported(input, &["logGroupNamePrefix"])?;
            let prefix = input.str("logGroupNamePrefix").unwrap_or_default();
            let matching = world.log_groups.all(region).filter(|(name, _)| name.starts_with(&prefix));
            let rendered = matching.map(|(name, created_ms)| {
                Node::map()
                    .with("logGroupName", name)
                    .with_some("creationTime", i64::try_from(*created_ms).ok())
                    .with("arn", arn(world, call, &format!("log-group:{name}:*")))
            });
            Ok(Node::map().with("logGroups", Node::List("member", rendered.collect())))
        }
        other => Err(ApiError::unsupported(format!("logs {other}"))),
    }
}
