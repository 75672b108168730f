//! Checks whether a name still answers what the manifest says for the active region. DNS controllers, colleagues and
//! old plans can change it back.

use std::collections::BTreeSet;

use mesh_core::ids::RegionId;
use mesh_core::manifest::{RecordSet, TrafficRecord};

use crate::zone::Listing;
use crate::zone::name::normal_set;

/// Describes the mismatch, if the name does not answer for the active region.
pub(crate) fn astray(traffic: &TrafficRecord, active: &RegionId, listing: &Listing) -> Option<String> {
    let normal = |sets: &[RecordSet]| sets.iter().map(normal_set).collect::<BTreeSet<RecordSet>>();
    let found = normal(&listing.sets);
    let is_of = |region: &RegionId| traffic.active.get(region).is_some_and(|sets| normal(sets) == found);
    if listing.foreign.is_empty() && is_of(active) {
        return None;
    }
    let record = &traffic.record;
    Some(match traffic.active.keys().find(|region| *region != active && is_of(region)) {
        Some(other) => format!("{record} answers {other}, and {active} is active"),
        None => format!("{record} does not answer what the manifest says for {active}"),
    })
}

/// `owners`: DNS controllers that have marked the name as theirs.
pub(super) fn with_cause(astray: String, owners: &[String]) -> String {
    if owners.is_empty() {
        return astray;
    }
    format!(
        "{astray}. A DNS controller ({}) owns the name and undoes every repair. First take the name away from it, as \
         `meshctl doctor` describes, then run",
        owners.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mesh_core::manifest::{RecordData, RecordKind, Routing, Steer};

    use super::*;

    #[test]
    fn a_record_that_somebody_changed_back_is_told_with_the_region_that_it_answers() {
        let region = |name: &str| RegionId::new(name).expect("a region");
        let set = |value: &str| RecordSet {
            kind: RecordKind::A,
            set_identifier: None,
            routing: Routing::Simple,
            health_check_id: None,
            data: RecordData::Values { ttl_seconds: 60, values: vec![value.to_owned()] },
        };
        let traffic = TrafficRecord {
            name: "api".to_owned(),
            zone_id: "Z1".to_owned(),
            record: "api.example.com".to_owned(),
            active: [(region("east"), vec![set("192.0.2.1")]), (region("west"), vec![set("192.0.2.2")])].into(),
            variants: Default::default(),
            steer: Steer::default(),
            health_endpoints: BTreeMap::new(),
            follows_writer: false,
        };
        let seen = |value: &str| {
            let listing = Listing { sets: vec![set(value)], ..Listing::default() };
            astray(&traffic, &region("west"), &listing)
        };
        assert_eq!(seen("192.0.2.2"), None);
        assert_eq!(seen("192.0.2.1").as_deref(), Some("api.example.com answers east, and west is active"));
        assert!(seen("192.0.2.3").is_some_and(|text| text.contains("does not answer what the manifest says")));
    }
}
