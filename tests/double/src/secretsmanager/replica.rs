//! Replicas: AWS makes them after a while, and keeps them as their primary is.

use super::{Secret, SecretKey, check_supported, invalid, key, response, secret};
use crate::error::ApiError;
use crate::wire::Node;
use crate::world::World;

#[derive(Clone, Debug)]
pub struct Replica {
    ready_ms: u64,
    /// None: it is under way.
    is_replicated: Option<bool>,
    kms_key: Option<String>,
}

pub fn add(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["SecretId", "AddReplicaRegions"])?;
    let key = key(world, region, input)?;
    let ready_ms = world.now_ms + world.settings.secret_replica_ms;
    for requested in input.list("AddReplicaRegions") {
        let to = requested.required("Region").map_err(|error| invalid(error.message))?;
        if to == region || !world.regions.contains_key(&to) {
            return Err(invalid(format!("Invalid replica region {to}.")));
        }
        let replica = Replica { ready_ms, is_replicated: None, kms_key: requested.str("KmsKeyId") };
        secret(world, &key)?.replicas.insert(to, replica);
    }
    let entry = secret(world, &key)?.clone();
    Ok(response(world, &key)?.with_some("ReplicationStatus", status(&entry)))
}

/// What is due by now. A secret of that name that exists stays.
pub fn settle(world: &mut World) {
    let now_ms = world.now_ms;
    let mut due: Vec<(SecretKey, String)> = Vec::new();
    for (key, secret) in &world.secretsmanager.secrets {
        for (region, replica) in &secret.replicas {
            if replica.is_replicated.is_none() && replica.ready_ms <= now_ms {
                due.push((key.clone(), region.clone()));
            }
        }
    }
    for (key, region) in due {
        let new = (region.clone(), key.1.clone());
        let is_free = !world.secretsmanager.secrets.contains_key(&new);
        let Some(primary) = world.secretsmanager.secrets.get_mut(&key) else { continue };
        let Some(replica) = primary.replicas.get_mut(&region) else { continue };
        replica.is_replicated = Some(is_free);
        let copy = Secret { kms_key: replica.kms_key.clone(), replicas: Default::default(), ..primary.clone() };
        if is_free {
            world.secretsmanager.secrets.insert(new, copy);
        }
    }
}

pub fn send(world: &mut World, key: &SecretKey) {
    let Some(primary) = world.secretsmanager.secrets.get(key).cloned() else { return };
    for (region, _) in primary.replicas.iter().filter(|(_, replica)| replica.is_replicated == Some(true)) {
        if let Some(copy) = world.secretsmanager.secrets.get_mut(&(region.clone(), key.1.clone())) {
            (copy.versions, copy.stages) = (primary.versions.clone(), primary.stages.clone());
        }
    }
}

/// A replica becomes a secret of its own.
pub fn stop(world: &mut World, region: &str, input: &Node) -> Result<Node, ApiError> {
    check_supported(input, &["SecretId"])?;
    let key = key(world, region, input)?;
    let entry = secret(world, &key)?;
    if entry.primary_region == region {
        return Err(ApiError::bad("InvalidRequestException", "The secret is not a replica."));
    }
    let primary = (std::mem::replace(&mut entry.primary_region, region.to_owned()), key.1.clone());
    if let Some(primary) = world.secretsmanager.secrets.get_mut(&primary) {
        primary.replicas.remove(region);
    }
    Ok(Node::map().with("ARN", response(world, &key)?.str("ARN").unwrap_or_default()))
}

pub fn status(secret: &Secret) -> Option<Node> {
    let render = |(region, replica): (&String, &Replica)| {
        let (status, message) = match replica.is_replicated {
            None => ("InProgress", None),
            Some(true) => ("InSync", None),
            Some(false) => ("Failed", Some("Secret with this name already exists in this region")),
        };
        Node::map().with("Region", region).with("Status", status).with_some("StatusMessage", message)
    };
    (!secret.replicas.is_empty()).then(|| Node::List("member", secret.replicas.iter().map(render).collect()))
}
