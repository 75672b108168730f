//! AWS Account Management: which regions the account has opted in to.

use crate::error::ApiError;
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

pub fn call(world: &World, call: &Call) -> Result<Node, ApiError> {
    match call.operation.as_str() {
        "GetRegionOptStatus" => {
            let region = call.input.required("RegionName")?;
            if !world.regions.contains_key(&region) {
                return Err(ApiError::bad("ValidationException", format!("{region} is no region")));
            }
            let is_off = world.settings.disabled_regions.contains(&region);
            let status = if is_off { "DISABLED" } else { "ENABLED_BY_DEFAULT" };
            Ok(Node::map().with("RegionName", region).with("RegionOptStatus", status))
        }
        other => Err(ApiError::unsupported(format!("account {other}"))),
    }
}
