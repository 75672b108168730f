//! Secrets Manager: secrets with versions and staging labels, and replicas in other regions. Rotation is not modelled, and
//! the recovery window of a deleted secret never ends.

pub mod replica;

use std::collections::BTreeMap;

use crate::error::ApiError;
use crate::wire::Node;
use crate::wire::request::Call;
use crate::world::World;

const CURRENT: &str = "AWSCURRENT";
const PREVIOUS: &str = "AWSPREVIOUS";
const TOKEN_LENGTHS: std::ops::RangeInclusive<usize> = 32..=64;
const PAGE_MAX: usize = 100;
const RECOVERY_DAYS: std::ops::RangeInclusive<i64> = 7..=30;
const DAY_MS: u64 = 24 * 3600 * 1000;

/// Region and name.
pub type SecretKey = (String, String);

#[derive(Debug, Default)]
pub struct SecretsManager {
    pub secrets: BTreeMap<SecretKey, Secret>,
}

#[derive(Clone, Debug)]
pub struct Secret {
    /// What AWS appends to the name in the ARN.
    suffix: String,
    created_ms: u64,
    /// When its deletion was scheduled.
    deleted_ms: Option<u64>,
    description: Option<String>,
    kms_key: Option<String>,
    tags: Option<Node>,
    /// Each with the member that it came in, and its text.
    pub versions: BTreeMap<String, (&'static str, String)>,
    /// The version of each label.
    pub stages: BTreeMap<String, String>,
    /// Another region than its own for a replica.
    pub primary_region: String,
    pub replicas: BTreeMap<String, replica::Replica>,
}

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    replica::settle(world);
    let (region, input) = (call.region.as_str(), &call.input);
    match call.operation.as_str() {
        "CreateSecret" => create(world, region, input),
        "PutSecretValue" => put(world, region, input),
        "UpdateSecretVersionStage" => promote(world, region, input),
        "GetSecretValue" => value(world, region, input),
        "DescribeSecret" => describe(world, region, input),
        "TagResource" => tag(world, region, input),
        "DeleteSecret" => delete(world, region, input),
        "RestoreSecret" => restore(world, region, input),
        "ListSecrets" => list(world, region, input),
        "ReplicateSecretToRegions" => replica::add(world, region, input),
        "StopReplicationToReplica" => replica::stop(world, region, input),
        other => Err(ApiError::unsupported(format!("secretsmanager {other}"))),
    }
}

fn check_supported(input: &Node, supported: &[&str]) -> Result<(), ApiError> {
    match input.keys().into_iter().find(|name| !supported.contains(name)) {
        Some(name) => Err(ApiError::unsupported(format!("the parameter {name}"))),
        None => Ok(()),
    }
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::bad("InvalidParameterException", message)
}

/// By name or ARN.
fn key(world: &World, region: &str, input: &Node) -> Result<SecretKey, ApiError> {
    let id = input.required("SecretId").map_err(|error| invalid(error.message))?;
    let mut own = world.secretsmanager.secrets.iter().filter(|((secret_region, _), _)| secret_region == region);
    let matching = own.find(|(key, secret)| key.1 == id || arn(world, key, secret) == id);
    let none = "Secrets Manager can't find the specified secret.";
    matching.map(|(key, _)| key.clone()).ok_or_else(|| ApiError::bad("ResourceNotFoundException", none))
}

fn secret<'a>(world: &'a mut World, key: &SecretKey) -> Result<&'a mut Secret, ApiError> {
    let entry = world.secretsmanager.secrets.get_mut(key);
    entry.ok_or_else(|| ApiError::bad("ResourceNotFoundException", "Secrets Manager can't find the specified secret."))
}

/// One that does not wait for its deletion.
fn active_secret<'a>(world: &'a mut World, key: &SecretKey) -> Result<&'a mut Secret, ApiError> {
    let entry = secret(world, key)?;
    let text = "You can't perform this operation on the secret because it was marked for deletion.";
    if entry.deleted_ms.is_some() { Err(ApiError::bad("InvalidRequestException", text)) } else { Ok(entry) }
}

fn arn(world: &World, (region, name): &SecretKey, secret: &Secret) -> String {
    format!("arn:aws:secretsmanager:{region}:{}:secret:{name}-{}", world.account, secret.suffix)
}

fn secret_value(input: &Node) -> Result<Option<(&'static str, String)>, ApiError> {
    match (input.str("SecretString"), input.str("SecretBinary")) {
        (Some(text), None) => Ok(Some(("SecretString", text))),
        (None, Some(text)) => Ok(Some(("SecretBinary", text))),
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(invalid("You can't specify both SecretString and SecretBinary.")),
    }
}

/// It becomes the version's id. SDKs make one where their caller does not.
fn token(input: &Node) -> Result<String, ApiError> {
    let token = input.str("ClientRequestToken").filter(|token| TOKEN_LENGTHS.contains(&token.len()));
    token.ok_or_else(|| invalid("You must provide a ClientRequestToken value of 32 to 64 characters."))
}

fn create(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    let supported = ["Name", "ClientRequestToken", "Description", "KmsKeyId", "SecretString", "SecretBinary", "Tags"];
    check_supported(input, &supported)?;
    let key = (region.to_owned(), input.required("Name").map_err(|error| invalid(error.message))?);
    let kms_key = input.str("KmsKeyId");
    if kms_key.as_ref().is_some_and(|key| key.starts_with("arn:") && !key.contains(&format!(":{region}:"))) {
        return Err(invalid("The KMS key must be in the region of the secret."));
    }
    let provided = secret_value(input)?;
    let version = provided.map(|value| Ok::<_, ApiError>((token(input)?, value))).transpose()?;
    if let Some(existing) = world.secretsmanager.secrets.get(&key) {
        if existing.deleted_ms.is_some() {
            let text =
                "You can't create this secret because a secret with this name is already scheduled for deletion.";
            return Err(ApiError::bad("InvalidRequestException", text));
        }
        let is_repeated = version.as_ref().is_some_and(|(id, value)| existing.versions.get(id) == Some(value));
        if !is_repeated {
            let text = format!("The operation failed because the secret {} already exists.", key.1);
            return Err(ApiError::bad("ResourceExistsException", text));
        }
    } else {
        let created = Secret {
            suffix: world.random_id(6),
            created_ms: world.now_ms,
            deleted_ms: None,
            description: input.str("Description"),
            kms_key,
            tags: input.get("Tags").cloned(),
            stages: version.iter().map(|(id, _)| (CURRENT.to_owned(), id.clone())).collect(),
            versions: version.into_iter().collect(),
            primary_region: region.to_owned(),
            replicas: BTreeMap::new(),
        };
        world.secretsmanager.secrets.insert(key.clone(), created);
    }
    response(world, &key)
}

fn response(world: &mut World, key: &SecretKey) -> Result<Node, ApiError> {
    let secret = secret(world, key)?.clone();
    let version = secret.stages.get(CURRENT);
    Ok(Node::map().with("ARN", arn(world, key, &secret)).with("Name", &key.1).with_some("VersionId", version))
}

fn put(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["SecretId", "ClientRequestToken", "SecretString", "SecretBinary"])?;
    let key = key(world, region, input)?;
    let id = token(input)?;
    let value = secret_value(input)?.ok_or_else(|| invalid("You must provide either SecretString or SecretBinary."))?;
    let entry = active_secret(world, &key)?;
    if entry.primary_region != region {
        return Err(ApiError::bad("InvalidRequestException", "You can't modify a replica secret. Modify the primary."));
    }
    match entry.versions.get(&id) {
        // The same again changes nothing, not even which version is current.
        Some(stored) if *stored == value => {}
        Some(_) => {
            let text = "You can't use ClientRequestToken of a version that exists with another value.";
            return Err(ApiError::bad("ResourceExistsException", text));
        }
        None => {
            entry.versions.insert(id.clone(), value);
            make_current(entry, &id);
        }
    }
    replica::send(world, &key);
    response(world, &key)
}

fn make_current(secret: &mut Secret, id: &str) {
    if let Some(before) = secret.stages.insert(CURRENT.to_owned(), id.to_owned()) {
        secret.stages.insert(PREVIOUS.to_owned(), before);
    }
}

fn promote(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["SecretId", "VersionStage", "MoveToVersionId", "RemoveFromVersionId"])?;
    if input.str("VersionStage").as_deref() != Some(CURRENT) {
        return Err(ApiError::unsupported("staging labels other than AWSCURRENT"));
    }
    let key = key(world, region, input)?;
    let (to, from) = (input.str("MoveToVersionId").unwrap_or_default(), input.str("RemoveFromVersionId"));
    let entry = active_secret(world, &key)?;
    if entry.stages.get(CURRENT) != from.as_ref() {
        return Err(invalid(
            "The staging label AWSCURRENT is attached to another version: name that in RemoveFromVersionId.",
        ));
    }
    if !entry.versions.contains_key(&to) {
        return Err(ApiError::bad(
            "ResourceNotFoundException",
            "Secrets Manager can't find the specified secret version.",
        ));
    }
    make_current(entry, &to);
    replica::send(world, &key);
    response(world, &key)
}

fn value(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["SecretId", "VersionId"])?;
    let key = key(world, region, input)?;
    let entry = active_secret(world, &key)?.clone();
    let requested = input.str("VersionId").or_else(|| entry.stages.get(CURRENT).cloned());
    let version = requested.and_then(|id| entry.versions.get(&id).map(|value| (id, value)));
    let none = "Secrets Manager can't find the specified secret value.";
    let (id, (member, text)) = version.ok_or_else(|| ApiError::bad("ResourceNotFoundException", none))?;
    let stages = entry.stages.iter().filter(|(_, version_id)| **version_id == id).map(|(stage, _)| stage);
    let node = Node::map().with("ARN", arn(world, &key, &entry)).with("Name", &key.1).with("VersionId", &id);
    Ok(node.with(member, text).with("VersionStages", Node::texts("member", stages)))
}

fn tag(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["SecretId", "Tags"])?;
    let key = key(world, region, input)?;
    let entry = active_secret(world, &key)?;
    let before = Node::map().with_some("Tags", entry.tags.clone());
    let all = before.list("Tags").into_iter().chain(input.list("Tags"));
    let tags: BTreeMap<Option<String>, Node> = all.map(|tag| (tag.str("Key"), tag.clone())).collect();
    entry.tags = Some(Node::List("member", tags.into_values().collect()));
    Ok(Node::map())
}

fn delete(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["SecretId", "RecoveryWindowInDays"])?;
    let days = input.int("RecoveryWindowInDays")?.unwrap_or(*RECOVERY_DAYS.end());
    if !RECOVERY_DAYS.contains(&days) {
        return Err(invalid("The RecoveryWindowInDays value must be between 7 and 30 days (inclusive)."));
    }
    let (key, now_ms) = (key(world, region, input)?, world.now_ms);
    let entry = active_secret(world, &key)?;
    if entry.primary_region != region || !entry.replicas.is_empty() {
        return Err(ApiError::unsupported("the deletion of a replicated secret"));
    }
    entry.deleted_ms = Some(now_ms);
    Ok(response(world, &key)?.with("DeletionDate", Node::Time(now_ms + days.unsigned_abs() * DAY_MS)))
}

fn restore(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["SecretId"])?;
    let key = key(world, region, input)?;
    secret(world, &key)?.deleted_ms = None;
    response(world, &key)
}

fn describe(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["SecretId"])?;
    let key = key(world, region, input)?;
    let entry = secret(world, &key)?.clone();
    Ok(render(world, &key, &entry, "VersionIdsToStages"))
}

fn render(world: &World, key: &SecretKey, secret: &Secret, versions: &str) -> Node {
    let mut stages: BTreeMap<&String, Vec<&String>> = BTreeMap::new();
    secret.stages.iter().for_each(|(stage, id)| stages.entry(id).or_default().push(stage));
    let stages = stages.into_iter().map(|(id, stages)| (id.clone(), Node::texts("member", stages))).collect();
    Node::map()
        .with("ARN", arn(world, key, secret))
        .with("Name", &key.1)
        .with_some("Description", secret.description.as_ref())
        .with_some("KmsKeyId", secret.kms_key.as_ref())
        .with_some("Tags", secret.tags.clone())
        .with(versions, Node::Map(stages))
        .with("CreatedDate", Node::Time(secret.created_ms))
        .with_some("DeletedDate", secret.deleted_ms.map(Node::Time))
        .with("PrimaryRegion", &secret.primary_region)
        .with_some("ReplicationStatus", replica::status(secret))
}

fn list(world: &World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["MaxResults", "NextToken", "Filters"])?;
    let mut prefixes = Vec::new();
    for filter in input.list("Filters") {
        if filter.str("Key").as_deref() != Some("name") {
            return Err(ApiError::unsupported("filters of secrets by anything but the name"));
        }
        prefixes.extend(filter.str_list("Values"));
    }
    let matches = |name: &String| prefixes.is_empty() || prefixes.iter().any(|prefix| name.starts_with(prefix));
    let after = input.str("NextToken").unwrap_or_default();
    let own = world
        .secretsmanager
        .secrets
        .iter()
        .filter(|((secret_region, name), _)| secret_region == region && matches(name) && *name > after);
    let own = own.filter(|(_, secret)| secret.deleted_ms.is_none());
    let size = input.int("MaxResults")?.and_then(|size| usize::try_from(size).ok()).unwrap_or(PAGE_MAX).min(PAGE_MAX);
    let matching: Vec<_> = own.take(size + 1).collect();
    let more = matching.get(size.saturating_sub(1)).filter(|_| matching.len() > size).map(|((_, name), _)| name);
    let rendered = matching.iter().take(size).map(|(key, secret)| render(world, key, secret, "SecretVersionsToStages"));
    Ok(Node::map().with("SecretList", Node::List("member", rendered.collect())).with_some("NextToken", more))
}
