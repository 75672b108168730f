//! Determines the primary and the standby region.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::diagnostics::matching::{NameMatch, Ownership, name_match, ownership};
use mesh_core::diagnostics::{DiscoveredDatabase, Inventory};
use mesh_core::model::aws::elb;
use mesh_core::model::ids::{RegionId, ServiceId};

use super::databases;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionPair {
    pub primary: RegionId,
    pub standby: RegionId,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegionInferenceError {
    #[error("the existing resources do not show which region is the primary and which the standby")]
    NotFound,
    #[error("several pairs of regions are possible: {0}")]
    Ambiguous(String),
}

/// Determines the regions from the replicas of the service's databases; else from where its names point; else from the
/// replicas of other databases.
pub fn infer_regions(
    service: &ServiceId,
    inventories: &BTreeMap<RegionId, Inventory>,
) -> Result<RegionPair, RegionInferenceError> {
    let service_pairs = by_databases(inventories, |database| belongs_to_service(service, database));
    if !service_pairs.is_empty() {
        return single_pair(service_pairs);
    }
    by_dns(service, inventories).or_else(|_| single_pair(by_databases(inventories, |_| true)))
}

/// Whether the service's replicas are in the region that was given as the primary.
pub fn is_swapped(service: &ServiceId, regions: &RegionPair, inventories: &BTreeMap<RegionId, Inventory>) -> bool {
    let service_pairs = by_databases(inventories, |database| belongs_to_service(service, database));
    let (primary, standby) = (regions.primary.clone(), regions.standby.clone());
    service_pairs.contains(&(standby.clone(), primary.clone())) && !service_pairs.contains(&(primary, standby))
}

fn belongs_to_service(service: &ServiceId, database: &DiscoveredDatabase) -> bool {
    matches!(ownership(service.as_str(), &BTreeSet::new(), &database.instance, &database.tags), Ownership::Owned(_))
}

fn single_pair(pairs: BTreeSet<(RegionId, RegionId)>) -> Result<RegionPair, RegionInferenceError> {
    if pairs.len() > 1 {
        let rendered: Vec<String> = pairs.iter().map(|(first, second)| format!("{first} to {second}")).collect();
        return Err(RegionInferenceError::Ambiguous(rendered.join(", ")));
    }
    let first = pairs.into_iter().next().ok_or(RegionInferenceError::NotFound)?;
    Ok(RegionPair { primary: first.0, standby: first.1 })
}

fn by_databases(
    inventories: &BTreeMap<RegionId, Inventory>,
    filter: impl Fn(&DiscoveredDatabase) -> bool,
) -> BTreeSet<(RegionId, RegionId)> {
    let mut pairs = BTreeSet::new();
    for (region, inventory) in inventories {
        for database in inventory.databases.items().iter().filter(|database| filter(database)) {
            let source = databases::source(database).map(|source| source.region);
            if let Some(source) = source.filter(|source| source != region && inventories.contains_key(source)) {
                pairs.insert((source, region.clone()));
            }
        }
    }
    pairs
}

/// If two regions have resources, the primary is the one that the service's DNS name points to.
fn by_dns(
    service: &ServiceId,
    inventories: &BTreeMap<RegionId, Inventory>,
) -> Result<RegionPair, RegionInferenceError> {
    let populated: Vec<&RegionId> =
        inventories.iter().filter(|(_, resources)| has_resources(resources)).map(|(region, _)| region).collect();
    let [first, second] = populated.as_slice() else { return Err(RegionInferenceError::NotFound) };
    let targets =
        inventories.values().flat_map(|inventory| inventory.zones.items()).flat_map(|zone| zone.names.items()).filter(
            |name| name.record.split('.').any(|label| name_match(service.as_str(), label) >= NameMatch::Prefix),
        );
    let regions: BTreeSet<&str> =
        targets.flat_map(|name| &name.sets).filter_map(super::traffic::target).filter_map(elb::region_of).collect();
    let is_dns_target = |region: &RegionId| regions.contains(region.as_str());
    match (is_dns_target(first), is_dns_target(second)) {
        (true, false) => Ok(RegionPair { primary: (*first).clone(), standby: (*second).clone() }),
        (false, true) => Ok(RegionPair { primary: (*second).clone(), standby: (*first).clone() }),
        _ => Err(RegionInferenceError::NotFound),
    }
}

fn has_resources(inventory: &Inventory) -> bool {
    !(inventory.databases.items().is_empty()
        && inventory.clusters.items().is_empty()
        && inventory.resources.values().all(|discovered_resources| discovered_resources.items().is_empty()))
}
