//! How a bucket is configured: who may see it, and how it encrypts and replicates. What was put is told again.

use std::collections::BTreeMap;

use super::bucket::{find, find_mut, malformed};
use super::document;
use crate::error::ApiError;
use crate::wire::s3::BODY;
use crate::wire::{Node, xml};
use crate::world::World;

/// A part of the configuration: its root element, and what S3 says when there is none.
pub struct ConfigSection {
    pub root: &'static str,
    missing: (&'static str, &'static str),
}

pub const PUBLIC: ConfigSection = ConfigSection {
    root: "PublicAccessBlockConfiguration",
    missing: ("NoSuchPublicAccessBlockConfiguration", "The public access block configuration was not found"),
};
pub const ENCRYPTION: ConfigSection = ConfigSection {
    root: "ServerSideEncryptionConfiguration",
    missing: (
        "ServerSideEncryptionConfigurationNotFoundError",
        "The server side encryption configuration was not found",
    ),
};
pub const REPLICATION: ConfigSection = ConfigSection {
    root: "ReplicationConfiguration",
    missing: ("ReplicationConfigurationNotFoundError", "The replication configuration was not found"),
};
pub const LIFECYCLE: ConfigSection = ConfigSection {
    root: "LifecycleConfiguration",
    missing: ("NoSuchLifecycleConfiguration", "The lifecycle configuration does not exist"),
};
pub const CORS: ConfigSection = ConfigSection {
    root: "CORSConfiguration",
    missing: ("NoSuchCORSConfiguration", "The CORS configuration does not exist"),
};
pub const OBJECT_LOCK: ConfigSection = ConfigSection {
    root: "ObjectLockConfiguration",
    missing: ("ObjectLockConfigurationNotFoundError", "Object Lock configuration does not exist for this bucket"),
};

/// What a bucket has from the beginning, since 2023.
pub fn defaults() -> BTreeMap<&'static str, Node> {
    let blocks = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];
    let public = blocks.iter().fold(Node::map(), |node, name| node.with(name, "true"));
    let algorithm = Node::map().with("SSEAlgorithm", "AES256");
    let rule = Node::map().with("ApplyServerSideEncryptionByDefault", algorithm).with("BucketKeyEnabled", "false");
    BTreeMap::from([(PUBLIC.root, public), (ENCRYPTION.root, Node::map().with("Rule", rule))])
}

pub fn get(world: &World, input: &Node, part: &ConfigSection) -> Result<Node, ApiError> {
    let config = find(world, input)?.settings.get(part.root).cloned();
    let (code, message) = part.missing;
    config.map(|config| document(part.root, config)).ok_or_else(|| ApiError::new(404, code, message))
}

pub fn put(world: &mut World, input: &Node, part: &ConfigSection) -> Result<Node, ApiError> {
    let Some(Node::Blob(body)) = input.get(BODY) else { return Err(malformed()) };
    let (root, requested) = xml::parse(&String::from_utf8_lossy(body))?;
    if root != part.root {
        return Err(malformed());
    }
    if part.root == REPLICATION.root {
        check_replication(world, input, &requested)?;
    }
    find_mut(world, input)?.settings.insert(part.root, requested);
    Ok(Node::map())
}

pub fn delete(world: &mut World, input: &Node, part: &ConfigSection) -> Result<Node, ApiError> {
    find_mut(world, input)?.settings.remove(part.root);
    Ok(Node::map())
}

fn check_replication(world: &World, input: &Node, requested: &Node) -> Result<(), ApiError> {
    let invalid = |message: &str| Err(ApiError::bad("InvalidRequest", message));
    if !find(world, input)?.is_versioned {
        return invalid("Versioning must be 'Enabled' on the bucket to apply a replication configuration");
    }
    if requested.str("Role").is_none() || rules(requested).next().is_none() {
        return Err(malformed());
    }
    for rule in rules(requested) {
        if rule.get("Filter").is_some()
            && (rule.get("Priority").is_none() || rule.get("DeleteMarkerReplication").is_none())
        {
            return Err(malformed());
        }
        let target =
            target(rule).and_then(|name| world.s3.buckets.get(&name)).is_some_and(|bucket| bucket.is_versioned);
        if !target {
            return invalid("Destination bucket must exist, and have versioning enabled.");
        }
    }
    Ok(())
}

pub fn rules(replication: &Node) -> impl Iterator<Item = &Node> {
    let entries: &[(String, Node)] = if let Node::Map(entries) = replication { entries.as_slice() } else { &[] };
    entries.iter().filter(|(name, _)| name == "Rule").map(|(_, rule)| rule)
}

/// The name of the bucket that a rule replicates to.
pub fn target(rule: &Node) -> Option<String> {
    rule.get("Destination")?.str("Bucket")?.strip_prefix("arn:aws:s3:::").map(str::to_owned)
}
