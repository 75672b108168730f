//! WAF: regional web ACLs. They filter nothing.

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Store, arn};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

/// The id of each.
pub type WebAcls = Store<String>;

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "CreateWebACL" => {
            check_supported(input, &["Name", "Scope", "DefaultAction", "VisibilityConfig"])?;
            check_scope(call)?;
            let (name, id) = (input.required("Name")?, world.uuid());
            if !world.web_acls.add(region, &name, id.clone()) {
                return Err(ApiError::bad("WAFDuplicateItemException", format!("{name} is a duplicate.")));
            }
            Ok(Node::map().with("Summary", render(world, call, &name, &id)))
        }
        "ListWebACLs" => {
            check_supported(input, &["Scope"])?;
            check_scope(call)?;
            let rendered = world.web_acls.all(region).map(|(name, id)| render(world, call, name, id));
            Ok(Node::map().with("WebACLs", Node::List("member", rendered.collect())))
        }
        other => Err(ApiError::unsupported(format!("wafv2 {other}"))),
    }
}

fn check_scope(call: &Call) -> Result<(), ApiError> {
    match (call.input.required("Scope")?.as_str(), call.region.as_str()) {
        ("REGIONAL", _) => Ok(()),
        ("CLOUDFRONT", "us-east-1") => Err(ApiError::unsupported("the scope CLOUDFRONT")),
        _ => Err(ApiError::bad("WAFInvalidParameterException", "Error reason: The scope is not valid.")),
    }
}

fn render(world: &World, call: &Call, name: &str, id: &str) -> Node {
    let arn = arn(world, call, &format!("regional/webacl/{name}/{id}"));
    Node::map().with("Name", name).with("Id", id).with("ARN", arn)
}
