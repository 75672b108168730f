//! Shares of traffic: in which proportion the names of a service lead its clients to its regions, or to variants in one
//! region.
//!
//! What a name answers during a shift is a mixture of what it would answer if all clients went to one destination. So a
//! manifest specifies once what each region answers, whatever the weights.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::manifest::problems::RECORD_SETS_MAX;
use crate::manifest::{Manifest, RecordKind, RecordSet, RoutingPolicy, StandbyServes, TrafficRecord, WriterMode};
use crate::model::ids::RegionId;
use crate::plan::Action;

/// Route 53's highest weight.
pub const WEIGHT_MAX: u32 = 255;
/// Destinations of one shift: a bound on the products of their weights.
pub const DESTINATIONS_MAX: usize = 8;

/// Weights of the destinations, none of them 0. Empty: the service has no shift, and its names answer what the manifest
/// specifies for the active region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Shares(BTreeMap<String, u32>);

/// Why the requested shares are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SharesError {
    #[error("every weight is 0: give one of them a weight above 0")]
    AllZero,
    #[error("weight {weight} of {destination} is above {WEIGHT_MAX}, the maximum")]
    TooHigh { destination: String, weight: u32 },
    #[error("{count} destinations, and a shift has at most {DESTINATIONS_MAX}")]
    TooMany { count: usize },
}

impl Shares {
    /// A destination of weight 0 gets nothing and is left out.
    pub fn new(weights: impl IntoIterator<Item = (String, u32)>) -> Result<Self, SharesError> {
        let weights: BTreeMap<String, u32> = weights.into_iter().filter(|(_, weight)| *weight > 0).collect();
        if weights.is_empty() {
            return Err(SharesError::AllZero);
        }
        if weights.len() > DESTINATIONS_MAX {
            return Err(SharesError::TooMany { count: weights.len() });
        }
        if let Some((destination, weight)) = weights.iter().find(|(_, weight)| **weight > WEIGHT_MAX) {
            return Err(SharesError::TooHigh { destination: destination.clone(), weight: *weight });
        }
        Ok(Self(weights))
    }

    /// Like [`Shares::new`], but an empty map means no shift.
    pub fn from_weights(weights: BTreeMap<String, u32>) -> Result<Self, SharesError> {
        if weights.is_empty() { Ok(Self::default()) } else { Self::new(weights) }
    }

    /// All clients go to one destination.
    pub fn all_to(destination: &str) -> Self {
        Self(BTreeMap::from([(destination.to_owned(), 100)]))
    }

    /// Gives `percent` to `destination`, and the remainder to `rest`.
    pub fn split(destination: &str, percent: u32, rest: &str) -> Self {
        let percent = percent.min(100);
        let weights = [(destination.to_owned(), percent), (rest.to_owned(), 100 - percent)];
        Self(weights.into_iter().filter(|(_, weight)| *weight > 0).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn weights(&self) -> &BTreeMap<String, u32> {
        &self.0
    }

    pub(crate) fn total(&self) -> u32 {
        self.0.values().sum()
    }

    /// The one that gets everything, if there is one.
    pub fn sole_destination(&self) -> Option<&str> {
        let mut names = self.0.keys();
        names.next().filter(|_| self.0.len() == 1).map(String::as_str)
    }

    /// Does `destination` get a larger part here than in `before`?
    pub(crate) fn gains(&self, destination: &str, before: &Self) -> bool {
        let weight = |shares: &Self| u64::from(shares.0.get(destination).copied().unwrap_or_default());
        weight(self) * u64::from(before.total()) > weight(before) * u64::from(self.total())
    }

    /// `90 %`, or with one decimal if it is not a whole number.
    pub fn percent(&self, destination: &str) -> String {
        self.format_percent(self.0.get(destination).copied().unwrap_or_default())
    }

    /// What all destinations in one region get together.
    pub fn percent_in(&self, manifest: &Manifest, region: &RegionId) -> String {
        self.format_percent(self.weight_in(manifest, region))
    }

    pub(crate) fn weight_in(&self, manifest: &Manifest, region: &RegionId) -> u32 {
        let in_region = self.0.iter().filter(|(name, _)| manifest.region_of(name) == Some(region));
        in_region.map(|(_, weight)| weight).sum()
    }

    fn format_percent(&self, weight: u32) -> String {
        match (weight * 1000).checked_div(self.total()).unwrap_or_default() {
            tenths if tenths % 10 == 0 => format!("{} %", tenths / 10),
            tenths => format!("{}.{} %", tenths / 10, tenths % 10),
        }
    }
}

impl fmt::Display for Shares {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<String> = self.0.keys().map(|name| format!("{name} {}", self.percent(name))).collect();
        f.write_str(&parts.join(", "))
    }
}

impl Manifest {
    /// The region in which a destination of traffic lies: a region's own name, or the name of a variant.
    pub fn region_of(&self, destination: &str) -> Option<&RegionId> {
        let region = self.regions.keys().find(|region| region.as_str() == destination);
        let variant = || self.traffic.iter().find_map(|record| record.variants.get(destination));
        region.or_else(|| variant().map(|variant| &variant.region))
    }

    fn destinations(&self) -> BTreeSet<&str> {
        let variants = self.traffic.iter().flat_map(|record| record.variants.keys().map(String::as_str));
        self.regions.keys().map(RegionId::as_str).chain(variants).collect()
    }
}

/// May these be the shares of a service that is active in `active`? Explains why not, and what to do.
pub fn check(manifest: &Manifest, active: &RegionId, shares: &Shares) -> Result<(), String> {
    let id = &manifest.service;
    let is_shared = *shares != Shares::all_to(active.as_str());
    for record in manifest.shared_names().filter(|_| is_shared) {
        if let Some(reason) = record.routing.provider().weights_unsupported_reason(id, record) {
            return Err(reason);
        }
    }
    for destination in shares.0.keys() {
        let Some(region) = manifest.region_of(destination) else {
            let destinations: Vec<&str> = manifest.destinations().into_iter().collect();
            return Err(format!(
                "{id} has no region and no variant {destination}: its traffic can go to {}",
                destinations.join(", ")
            ));
        };
        let reads_only = manifest.writer == WriterMode::Single && region != active;
        if reads_only && let Some(fence) = fence_of_all_requests(manifest, region) {
            return Err(format!(
                "the fence {fence} can block all requests to {region} while it is a standby, and a shift does \
                 not unfence it: move the service with `meshctl switchover {id} --to {region}`"
            ));
        }
        if reads_only && manifest.standby_serves == StandbyServes::Nothing {
            return Err(format!(
                "{active} alone writes for {id}, and its manifest does not allow {region} to serve clients \
                 without the writer: set `standby-serves: reads` or `standby-serves: everything`, or move the \
                 writer with `meshctl switchover {id} --to {region}`"
            ));
        }
    }
    manifest.shared_names().try_for_each(|record| answers(manifest, record, shares).map(drop))
}

/// The name of a fence that stops all requests to the region, not only writes.
fn fence_of_all_requests<'m>(manifest: &'m Manifest, region: &RegionId) -> Option<&'m str> {
    let mut fences = manifest.throttles().filter_map(|throttle| throttle.stop_requests(region));
    fences.find_map(|(name, draft)| Action::from(draft.action).properties().stops_all_requests.then_some(name))
}

/// One record set of the mixture, with its exact part.
struct WeightedSet {
    set: RecordSet,
    part: u128,
}

/// All record sets of the name with these shares. One destination alone has exactly what the manifest specifies for it,
/// without weights.
pub fn answers(manifest: &Manifest, record: &TrafficRecord, shares: &Shares) -> Result<Vec<RecordSet>, String> {
    let mut destinations: Vec<(&str, u32, &[RecordSet])> = Vec::new();
    for (name, weight) in &shares.0 {
        destinations.push((name, *weight, destination_answers(manifest, record, name)?));
    }
    match destinations.as_slice() {
        [] => return Err(format!("{} would have no answer", record.record)),
        // A name that a variant does not concern.
        [(_, _, first), rest @ ..] if rest.iter().all(|(_, _, sets)| sets == first) => return Ok(first.to_vec()),
        _ => {}
    }
    let kinds = |sets: &[RecordSet]| sets.iter().map(|set| set.kind).collect::<BTreeSet<RecordKind>>();
    let mut all = Vec::new();
    for kind in destinations.iter().flat_map(|(_, _, sets)| kinds(sets)).collect::<BTreeSet<_>>() {
        if let Some((name, _, _)) = destinations.iter().find(|(_, _, sets)| !kinds(sets).contains(&kind)) {
            return Err(format!(
                "{} has {} records for some destinations and none for {name}: clients that ask for this type would \
                 never be sent there. Give each destination the same types",
                record.record,
                kind.as_str()
            ));
        }
        all.extend(merge_record_sets(&record.record, kind, &destinations)?);
    }
    if all.len() > RECORD_SETS_MAX {
        return Err(format!(
            "{} would have {} record sets, at most {RECORD_SETS_MAX} are allowed",
            record.record,
            all.len()
        ));
    }
    Ok(all)
}

pub(crate) fn destination_answers<'m>(
    manifest: &'m Manifest,
    record: &'m TrafficRecord,
    name: &str,
) -> Result<&'m [RecordSet], String> {
    let variant = record.variants.get(name).map(|variant| &variant.answers);
    let region_sets = || record.active.get(manifest.region_of(name)?);
    let sets = variant.or_else(region_sets).map(Vec::as_slice);
    sets.ok_or_else(|| format!("{} has no record sets for {name}", record.record))
}

fn merge_record_sets(
    record: &str,
    kind: RecordKind,
    destinations: &[(&str, u32, &[RecordSet])],
) -> Result<Vec<RecordSet>, String> {
    let weight_of = |set: &RecordSet| match set.routing {
        RoutingPolicy::Simple => Ok(1u128),
        RoutingPolicy::Weighted(weight) => Ok(u128::from(weight)),
        RoutingPolicy::FailoverPrimary | RoutingPolicy::FailoverSecondary => Err(format!(
            "{record} has failover records, which cannot be mixed with weighted ones: use simple or weighted \
             records to shift traffic"
        )),
    };
    let mut totals = Vec::new();
    for (_, _, sets) in destinations {
        totals.push(sets.iter().filter(|set| set.kind == kind).map(weight_of).sum::<Result<u128, String>>()?);
    }
    // At most eight destinations with sixteen weights of 255: below 2^96.
    let common: u128 = totals.iter().product();
    let mut parts: Vec<WeightedSet> = Vec::new();
    for ((name, share, sets), total) in destinations.iter().zip(&totals) {
        for set in sets.iter().filter(|set| set.kind == kind) {
            let part = u128::from(*share) * weight_of(set)? * common.checked_div(*total).unwrap_or_default();
            let same = |existing: &&mut WeightedSet| {
                existing.set.data == set.data && existing.set.health_check_id == set.health_check_id
            };
            match parts.iter_mut().find(same) {
                Some(existing) => existing.part += part,
                None => {
                    let taken =
                        |id: &str| parts.iter().any(|existing| existing.set.set_identifier.as_deref() == Some(id));
                    let own = set.set_identifier.clone().filter(|id| !taken(id));
                    let id = own.or_else(|| Some((*name).to_owned()).filter(|id| !taken(id)));
                    let id = id.unwrap_or_else(|| format!("{name}-{}", parts.len()));
                    parts.push(WeightedSet { set: RecordSet { set_identifier: Some(id), ..set.clone() }, part });
                }
            }
        }
    }
    parts.retain(|part| part.part > 0);
    Ok(weighted(parts))
}

/// Hundredths where that is exact, else the smallest whole numbers, else the nearest that Route 53 takes.
fn weighted(parts: Vec<WeightedSet>) -> Vec<RecordSet> {
    let total: u128 = parts.iter().map(|part| part.part).sum();
    let highest = parts.iter().map(|part| part.part).max().unwrap_or(1).max(1);
    let divisor = parts.iter().fold(0, |divisor, part| common_divisor(divisor, part.part)).max(1);
    let exact = parts.iter().all(|part| (part.part * 100).checked_rem(total) == Some(0));
    let max = u128::from(WEIGHT_MAX);
    let weight = |part: u128| match () {
        () if exact => part * 100 / total.max(1),
        () if highest / divisor <= max => part / divisor,
        () => ((part * max + highest / 2) / highest).max(1),
    };
    let set = |part: WeightedSet| {
        let weight = u8::try_from(weight(part.part)).unwrap_or(u8::MAX);
        RecordSet { routing: RoutingPolicy::Weighted(weight), ..part.set }
    };
    parts.into_iter().map(set).collect()
}

fn common_divisor(a: u128, b: u128) -> u128 {
    match a.checked_rem(b) {
        None => a,
        Some(rest) => common_divisor(b, rest),
    }
}

#[cfg(test)]
mod tests;
