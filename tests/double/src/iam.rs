//! What a caller's own policy lets it do. Without a policy, everything.

pub mod actions;
pub mod policy;
pub mod resources;
pub mod roles;

use crate::error::ApiError;
use crate::wire::request::{Call, Service};
use crate::world::World;
pub use policy::Policy;

/// Every resource that a call touches must be allowed, and none denied.
pub fn authorize(world: &World, call: &Call) -> Result<(), ApiError> {
    let Some(key) = world.access_keys.get(&call.access_key) else { return Ok(()) };
    let Some(document) = &key.policy else { return Ok(()) };
    // Needs no permission, and cannot be denied.
    if call.service == Service::Sts && call.operation == "GetCallerIdentity" {
        return Ok(());
    }
    let policy = Policy::read(document).map_err(|reason| ApiError::new(500, "InternalFailure", reason))?;
    let user = format!("arn:aws:iam::{}:user/{}", world.account, key.name);
    let context = resources::context(world, call, &user);
    if let Some(source) = resources::copy_source(call) {
        policy
            .check("s3:GetObject", &source, &context)
            .map_err(|denial| denied(call, &user, "s3:GetObject", &source, denial))?;
    }
    for action in actions::for_call(call) {
        for resource in resources::for_call(world, call) {
            policy
                .check(&action, &resource, &context)
                .map_err(|denial| denied(call, &user, &action, &resource, denial))?;
        }
    }
    Ok(())
}

fn denied(call: &Call, user: &str, action: &str, resource: &str, denial: policy::Denial) -> ApiError {
    let reason = match denial {
        policy::Denial::NotAllowed => format!("because no identity-based policy allows the {action} action"),
        policy::Denial::Denied => "with an explicit deny in an identity-based policy".to_owned(),
    };
    let on = if resource == "*" { String::new() } else { format!(" on resource: {resource}") };
    let message = format!("User: {user} is not authorized to perform: {action}{on} {reason}");
    match call.service {
        Service::Sns => ApiError::new(403, "AuthorizationError", message),
        Service::Route53 | Service::Rds | Service::Sts => ApiError::new(403, "AccessDenied", message),
        Service::CloudWatch | Service::S3 => ApiError::new(403, "AccessDenied", message),
        Service::Eks | Service::Kafka | Service::ApiGateway | Service::Lambda => {
            ApiError::new(403, "AccessDeniedException", message)
        }
        Service::ElastiCache | Service::AutoScaling | Service::ElasticLoadBalancing => {
            ApiError::new(403, "AccessDenied", message)
        }
        Service::CloudFormation | Service::CloudFront | Service::Iam => ApiError::new(403, "AccessDenied", message),
        Service::OpenSearch => ApiError::new(403, "AccessDeniedException", message),
        Service::Ec2 => ApiError::new(403, "UnauthorizedOperation", message),
        _ => ApiError::new(400, "AccessDeniedException", message),
    }
}
