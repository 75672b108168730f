//! IAM's own API: roles with inline policies. The policies are stored, and limit nobody. The service is global.

use std::collections::BTreeMap;

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::wire::request::Call;
use crate::wire::{Node, query};
use crate::world::World;

/// The policy documents of each role, by name.
pub type Roles = BTreeMap<String, BTreeMap<String, String>>;

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let input = &call.input;
    let missing = |name: &str| ApiError::new(404, "NoSuchEntity", format!("{name} cannot be found."));
    match call.operation.as_str() {
        "CreateRole" => {
            check_supported(input, &["RoleName", "AssumeRolePolicyDocument"])?;
            let name = input.required("RoleName")?;
            if world.roles.contains_key(&name) {
                return Err(ApiError::new(
                    409,
                    "EntityAlreadyExists",
                    format!("Role with name {name} already exists."),
                ));
            }
            world.roles.insert(name.clone(), BTreeMap::new());
            let role = Node::map()
                .with("Path", "/")
                .with("Arn", format!("arn:aws:iam::{}:role/{name}", world.account))
                .with("RoleName", name)
                .with("RoleId", format!("AROA{}", world.random_id(17)))
                .with("CreateDate", Node::Time(world.now_ms));
            Ok(Node::map().with("Role", role))
        }
        "PutRolePolicy" => {
            check_supported(input, &["RoleName", "PolicyName", "PolicyDocument"])?;
            let (role, document) = (input.required("RoleName")?, input.required("PolicyDocument")?);
            if serde_json::from_str::<serde_json::Value>(&document).is_err() {
                return Err(ApiError::bad("MalformedPolicyDocument", "Syntax errors in policy."));
            }
            world.roles.get_mut(&role).ok_or_else(|| missing(&role))?.insert(input.required("PolicyName")?, document);
            Ok(Node::map())
        }
        "GetRolePolicy" => {
            check_supported(input, &["RoleName", "PolicyName"])?;
            let (role, name) = (input.required("RoleName")?, input.required("PolicyName")?);
            let policies = world.roles.get(&role).ok_or_else(|| missing(&role))?;
            let document = query::encode(policies.get(&name).ok_or_else(|| missing(&name))?, false);
            Ok(Node::map().with("RoleName", role).with("PolicyName", name).with("PolicyDocument", document))
        }
        other => Err(ApiError::unsupported(format!("iam {other}"))),
    }
}
