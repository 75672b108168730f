//! Determines the primary and the standby region.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::diagnostics::alike::{Claim, Kinship, claim, kinship};
use mesh_core::diagnostics::{Database, Inventory};
use mesh_core::model::aws::elb;
use mesh_core::model::ids::{RegionId, ServiceId};

use super::databases;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    pub primary: RegionId,
    pub standby: RegionId,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlaceError {
    #[error("the existing resources do not show which region is the primary and which the standby")]
    Nothing,
    #[error("several pairs of regions are possible: {0}")]
    Several(String),
}

/// Determines the regions from the replicas of the service's databases; else from where its names point; else from the
/// replicas of other databases.
pub fn place(service: &ServiceId, inventories: &BTreeMap<RegionId, Inventory>) -> Result<Place, PlaceError> {
    let own = by_databases(inventories, |database| is_own(service, database));
    if !own.is_empty() {
        return one_of(own);
    }
    by_names(service, inventories).or_else(|_| one_of(by_databases(inventories, |_| true)))
}

/// Are the service's replicas in the region that is said to be the primary?
pub fn is_exchanged(service: &ServiceId, place: &Place, inventories: &BTreeMap<RegionId, Inventory>) -> bool {
    let own = by_databases(inventories, |database| is_own(service, database));
    let (primary, standby) = (place.primary.clone(), place.standby.clone());
    own.contains(&(standby.clone(), primary.clone())) && !own.contains(&(primary, standby))
}

fn is_own(service: &ServiceId, database: &Database) -> bool {
    matches!(claim(service.as_str(), &BTreeSet::new(), &database.instance, &database.tags), Claim::Own(_))
}

fn one_of(pairs: BTreeSet<(RegionId, RegionId)>) -> Result<Place, PlaceError> {
    if pairs.len() > 1 {
        let shown: Vec<String> = pairs.iter().map(|(one, other)| format!("{one} to {other}")).collect();
        return Err(PlaceError::Several(shown.join(", ")));
    }
    let one = pairs.into_iter().next().ok_or(PlaceError::Nothing)?;
    Ok(Place { primary: one.0, standby: one.1 })
}

fn by_databases(
    inventories: &BTreeMap<RegionId, Inventory>,
    wanted: impl Fn(&Database) -> bool,
) -> BTreeSet<(RegionId, RegionId)> {
    let mut pairs = BTreeSet::new();
    for (region, inventory) in inventories {
        for database in inventory.databases.seen().iter().filter(|database| wanted(database)) {
            let source = databases::source(database).map(|source| source.region);
            if let Some(source) = source.filter(|source| source != region && inventories.contains_key(source)) {
                pairs.insert((source, region.clone()));
            }
        }
    }
    pairs
}

/// If two regions have resources, the primary is the one that the service's DNS name points to.
fn by_names(service: &ServiceId, inventories: &BTreeMap<RegionId, Inventory>) -> Result<Place, PlaceError> {
    let peopled: Vec<&RegionId> =
        inventories.iter().filter(|(_, found)| holds_something(found)).map(|(region, _)| region).collect();
    let [one, other] = peopled.as_slice() else { return Err(PlaceError::Nothing) };
    let targets = inventories
        .values()
        .flat_map(|inventory| inventory.zones.seen())
        .flat_map(|zone| zone.names.seen())
        .filter(|name| name.record.split('.').any(|label| kinship(service.as_str(), label) >= Kinship::Longer));
    let regions: BTreeSet<&str> =
        targets.flat_map(|name| &name.sets).filter_map(super::traffic::target).filter_map(elb::region_of).collect();
    let points = |region: &RegionId| regions.contains(region.as_str());
    match (points(one), points(other)) {
        (true, false) => Ok(Place { primary: (*one).clone(), standby: (*other).clone() }),
        (false, true) => Ok(Place { primary: (*other).clone(), standby: (*one).clone() }),
        _ => Err(PlaceError::Nothing),
    }
}

fn holds_something(found: &Inventory) -> bool {
    !(found.databases.seen().is_empty()
        && found.clusters.seen().is_empty()
        && found.declared.values().all(|things| things.seen().is_empty()))
}
