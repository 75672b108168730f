//! KMS: keys, their aliases and their rotation. Nothing is encrypted.

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Store, arn};
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

#[derive(Debug, Default)]
pub struct Kms {
    /// By key id.
    keys: Store<Key>,
    aliases: Store<String>,
}

#[derive(Clone, Copy, Debug)]
struct Key {
    created_ms: u64,
    enabled: bool,
    rotates: bool,
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "CreateKey" => {
            check_supported(input, &[])?;
            let (id, key) = (world.uuid(), Key { created_ms: world.now_ms, enabled: true, rotates: false });
            world.kms.keys.set(region, &id, key);
            Ok(render(world, call, &id, key))
        }
        "CreateAlias" => {
            check_supported(input, &["AliasName", "TargetKeyId"])?;
            let alias = input.required("AliasName")?;
            if !alias.starts_with("alias/") || alias.starts_with("alias/aws/") {
                return Err(ApiError::bad("InvalidAliasNameException", format!("{alias} is not a valid alias name.")));
            }
            let (id, _) = find(world, call, &input.required("TargetKeyId")?)?;
            if !world.kms.aliases.add(region, &alias, id) {
                return Err(ApiError::bad("AlreadyExistsException", format!("{alias} already exists")));
            }
            Ok(Node::map())
        }
        // The only one of these operations that accepts an alias.
        "DescribeKey" => {
            check_supported(input, &["KeyId"])?;
            let provided = input.required("KeyId")?;
            let alias = provided.strip_prefix(&arn(world, call, "")).unwrap_or(&provided);
            let (id, key) = find(world, call, world.kms.aliases.get(region, alias).unwrap_or(&provided))?;
            Ok(render(world, call, &id, key))
        }
        operation @ ("GetKeyRotationStatus" | "EnableKeyRotation" | "DisableKey") => {
            check_supported(input, &["KeyId"])?;
            let provided = input.required("KeyId")?;
            if provided.contains("alias/") {
                return Err(ApiError::bad("InvalidArnException", "Key Aliases are not supported for this operation."));
            }
            let (id, mut key) = find(world, call, &provided)?;
            match operation {
                "GetKeyRotationStatus" => return Ok(Node::map().with("KeyRotationEnabled", key.rotates)),
                "DisableKey" => key.enabled = false,
                _ if key.enabled => key.rotates = true,
                _ => return Err(ApiError::bad("DisabledException", format!("{id} is disabled."))),
            }
            world.kms.keys.set(region, &id, key);
            Ok(Node::map())
        }
        other => Err(ApiError::unsupported(format!("kms {other}"))),
    }
}

/// By key id or key ARN.
fn find(world: &World, call: &Call, provided: &str) -> Result<(String, Key), ApiError> {
    let id = provided.strip_prefix(&arn(world, call, "key/")).unwrap_or(provided);
    let matching = world.kms.keys.get(&call.region, id).map(|key| (id.to_owned(), *key));
    matching.ok_or_else(|| ApiError::bad("NotFoundException", format!("Key '{provided}' does not exist")))
}

fn render(world: &World, call: &Call, id: &str, key: Key) -> Node {
    let metadata = Node::map()
        .with("KeyId", id)
        .with("Arn", arn(world, call, &format!("key/{id}")))
        .with("CreationDate", Node::Time(key.created_ms))
        .with("Enabled", key.enabled)
        .with("KeyState", if key.enabled { "Enabled" } else { "Disabled" })
        .with("KeyManager", "CUSTOMER");
    Node::map().with("KeyMetadata", metadata)
}
