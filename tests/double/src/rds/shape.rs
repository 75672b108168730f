//! How an instance is set up in its region. A replica in another region inherits none of it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Instance, InstanceKey};
use crate::error::ApiError;
use crate::wire::Node;
use crate::world::World;

const TAG_RESERVED: &str = "aws:";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct InstanceConfig {
    pub class: Option<String>,
    pub subnet_group: Option<String>,
    /// None: the default group of the engine's version.
    pub parameter_group: Option<String>,
    /// ARN of a key of the instance's region. None: the storage is not encrypted.
    pub kms_key: Option<String>,
    pub multi_az: bool,
    pub deletion_protection: bool,
    pub copy_tags_to_snapshot: bool,
    pub iam_authentication: bool,
    pub tags: BTreeMap<String, String>,
}

/// The group of an engine that was given none.
pub fn default_group(engine: &str) -> String {
    format!("default.{engine}15")
}

/// What the call wants of a new replica in `region` of `source`.
pub fn of_replica(world: &World, region: &str, input: &Node, source: &InstanceKey) -> Result<InstanceConfig, ApiError> {
    let source_instance = world.rds.find(&source.region, &source.id)?;
    if input.str("DBParameterGroupName").is_some() && source_instance.engine == "postgres" {
        return Err(ApiError::bad(
            "InvalidParameterCombination",
            "A parameter group can't be specified during Read Replica creation for the following DB engine: postgres",
        ));
    }
    if input.bool("PubliclyAccessible")?.unwrap_or(false) {
        return Err(ApiError::unsupported("public instances"));
    }
    let subnet_group = input.str("DBSubnetGroupName");
    if let Some(name) = &subnet_group {
        let exists = |other: &Instance| other.key.region == region && other.shape.subnet_group.as_ref() == Some(name);
        if !world.rds.instances.values().any(exists) {
            return Err(ApiError::new(
                404,
                "DBSubnetGroupNotFoundFault",
                format!("DB subnet group '{name}' does not exist."),
            ));
        }
    }
    let flag = |name: &str| Ok::<bool, ApiError>(input.bool(name)?.unwrap_or(false));
    Ok(InstanceConfig {
        class: input.str("DBInstanceClass").or_else(|| source_instance.shape.class.clone()),
        subnet_group,
        parameter_group: None,
        kms_key: kms_key(region, input, source_instance)?,
        multi_az: flag("MultiAZ")?,
        deletion_protection: flag("DeletionProtection")?,
        copy_tags_to_snapshot: flag("CopyTagsToSnapshot")?,
        iam_authentication: flag("EnableIAMDatabaseAuthentication")?,
        tags: tags(input)?,
    })
}

/// Keys belong to a region, and a replica is encrypted if its source is.
fn kms_key(region: &str, input: &Node, source: &Instance) -> Result<Option<String>, ApiError> {
    let combination = |text: &str| Err(ApiError::bad("InvalidParameterCombination", text.to_owned()));
    let provided = input.str("KmsKeyId");
    match (&source.shape.kms_key, provided) {
        (None, None) => Ok(None),
        (None, Some(_)) => combination("Your request does not require the KMS key parameter."),
        (Some(key), None) if source.key.region == region => Ok(Some(key.clone())),
        (Some(_), None) => combination("Cannot create a cross region unencrypted read replica from encrypted source."),
        (Some(_), Some(key)) if key.split(':').nth(3).is_none_or(|key_region| key_region == region) => Ok(Some(key)),
        (Some(_), Some(key)) => {
            Err(ApiError::bad("KMSKeyNotAccessibleFault", format!("The specified KMS key [{key}] does not exist")))
        }
    }
}

fn tags(input: &Node) -> Result<BTreeMap<String, String>, ApiError> {
    let mut tags = BTreeMap::new();
    for tag in input.list("Tags") {
        let key = tag.required("Key")?;
        if key.starts_with(TAG_RESERVED) {
            let text = "Tag keys cannot start with the reserved prefix aws:";
            return Err(ApiError::bad("InvalidParameterValue", text));
        }
        tags.insert(key, tag.str("Value").unwrap_or_default());
    }
    Ok(tags)
}

/// Parameter groups belong to a region, and take effect with the next reboot.
pub fn change_group(world: &mut World, region: &str, id: &str, name: &str) -> Result<(), ApiError> {
    let engine = world.rds.find(region, id)?.engine.clone();
    let used = |other: &Instance| other.key.region == region && other.shape.parameter_group.as_deref() == Some(name);
    let exists = world.rds.instances.values().any(used) || name == default_group(&engine);
    if !exists {
        return Err(ApiError::new(404, "DBParameterGroupNotFound", format!("DBParameterGroup not found: {name}")));
    }
    let instance = world.rds.find_mut(region, id)?;
    instance.group_pending |= instance.shape.parameter_group.as_deref() != Some(name);
    instance.shape.parameter_group = Some(name.to_owned());
    Ok(())
}

pub fn render(instance: &Instance, response: Node) -> Node {
    let shape = &instance.shape;
    let group = shape.parameter_group.clone().unwrap_or_else(|| default_group(&instance.engine));
    let group = Node::map()
        .with("DBParameterGroupName", group)
        .with("ParameterApplyStatus", if instance.group_pending { "pending-reboot" } else { "in-sync" });
    let subnets = shape.subnet_group.as_ref().map(|name| Node::map().with("DBSubnetGroupName", name));
    let tags = shape.tags.iter().map(|(key, value)| Node::map().with("Key", key).with("Value", value));
    response
        .with("DBParameterGroups", Node::List("DBParameterGroup", vec![group]))
        .with_some("DBSubnetGroup", subnets)
        .with("StorageEncrypted", shape.kms_key.is_some())
        .with_some("KmsKeyId", shape.kms_key.clone())
        .with("MultiAZ", shape.multi_az)
        .with("DeletionProtection", shape.deletion_protection)
        .with("CopyTagsToSnapshot", shape.copy_tags_to_snapshot)
        .with("IAMDatabaseAuthenticationEnabled", shape.iam_authentication)
        .with("TagList", Node::List("Tag", tags.collect()))
}
