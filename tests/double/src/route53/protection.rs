//! Record protections are created and deleted all or none. The errors do not list the entries that failed.

use std::collections::BTreeSet;

use super::record::{is_within, normal_name};
use super::{Zone, bare_id, no_zone};
use crate::error::ApiError;
use crate::wire::Node;
use crate::world::World;

const INVALID: &str = "InvalidResourceRecordSetProtectionBatch";

pub fn create(world: &mut World, input: &Node) -> Result<Node, ApiError> {
    let (zone, requested) = read(world, input)?;
    if requested.is_subset(&zone.protected) {
        return Err(ApiError::new(409, "ProtectionAlreadyExists", "Every entry has a protection already"));
    }
    if !requested.is_disjoint(&zone.protected) {
        return Err(ApiError::bad(INVALID, "An entry has a protection already"));
    }
    zone.protected.extend(requested);
    Ok(Node::map())
}

pub fn delete(world: &mut World, input: &Node) -> Result<Node, ApiError> {
    let (zone, requested) = read(world, input)?;
    if !requested.is_subset(&zone.protected) {
        return Err(ApiError::bad(INVALID, "An entry has no protection"));
    }
    zone.protected.retain(|entry| !requested.contains(entry));
    Ok(Node::map())
}

/// Name and type.
type Keys = BTreeSet<(String, String)>;

fn read<'a>(world: &'a mut World, input: &Node) -> Result<(&'a mut Zone, Keys), ApiError> {
    let id = input.required("Id")?;
    let zone = world.route53.zones.get_mut(bare_id(&id)).ok_or_else(|| no_zone(&id))?;
    let key = |entry: &Node| Ok((normal_name(&entry.required("RecordName")?), entry.required("RecordType")?));
    let requested: Keys = input.list("Protections").into_iter().map(key).collect::<Result<_, ApiError>>()?;
    if requested.iter().any(|(name, _)| !is_within(name, &zone.name)) {
        return Err(ApiError::bad(INVALID, format!("An entry is not in zone {}", zone.name)));
    }
    Ok((zone, requested))
}
