//! Checks whether a name still answers what the manifest says for the active region. DNS controllers, colleagues and
//! old plans can change it back.

use std::collections::BTreeSet;

use mesh_core::health::signal::NameDrift;
use mesh_core::manifest::{RecordData, RecordSet, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_provider_api::records::normal_set;

use super::zone::Listing;

/// Describes the mismatch, if the name does not answer for the active region.
pub(crate) fn astray(traffic: &TrafficRecord, active: &RegionId, listing: &Listing) -> Option<NameDrift> {
    let normal = |sets: &[RecordSet]| sets.iter().map(normal_set).collect::<BTreeSet<RecordSet>>();
    let found = normal(&listing.sets);
    let is_of = |region: &RegionId| traffic.active.get(region).is_some_and(|sets| normal(sets) == found);
    if listing.foreign.is_empty() && is_of(active) {
        return None;
    }
    let record = &traffic.record;
    let reason = match traffic.active.keys().find(|region| *region != active && is_of(region)) {
        Some(other) => format!("{record} answers {other}, and {active} is active"),
        None => format!("{record} does not answer what the manifest says for {active}"),
    };
    let targets = |sets: &[RecordSet]| sets.iter().map(normal_set).map(without_ttl).collect::<BTreeSet<RecordSet>>();
    let alike =
        traffic.active.iter().filter(|(_, sets)| listing.foreign.is_empty() && targets(sets) == targets(&listing.sets));
    let leads_to = alike.map(|(region, _)| region).min_by_key(|region| *region != active).cloned();
    Some(NameDrift { reason, leads_to })
}

fn without_ttl(mut set: RecordSet) -> RecordSet {
    if let RecordData::Values { ttl_seconds, .. } = &mut set.data {
        *ttl_seconds = 0;
    }
    set
}

/// `owners`: DNS controllers that have marked the name as theirs.
pub(crate) fn with_cause(astray: NameDrift, owners: &[String]) -> NameDrift {
    if owners.is_empty() {
        return astray;
    }
    NameDrift::from(format!(
        "{}. A DNS controller ({}) owns the name and undoes every repair. First take the name away from it, as \
         `meshctl doctor` describes, then run",
        astray.reason,
        owners.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mesh_core::manifest::{RecordKind, Routing, Steer};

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
        let back = seen("192.0.2.1").expect("it differs");
        assert_eq!(back.reason, "api.example.com answers east, and west is active");
        assert_eq!(back.leads_to, Some(region("east")));
        assert_eq!(with_cause(back, &["external-dns".to_owned()]).leads_to, None, "a repair would not last");
        let other = seen("192.0.2.3").expect("it differs");
        assert!(other.reason.contains("does not answer what the manifest says") && other.leads_to.is_none());
        let listing = Listing { sets: vec![without_ttl(set("192.0.2.2"))], ..Listing::default() };
        let shorter = astray(&traffic, &region("west"), &listing).expect("it differs");
        assert_eq!(shorter.leads_to, Some(region("west")), "only the TTL differs");
    }
}
