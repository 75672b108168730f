//! Detects drift between a DNS record and the manifest's records for the active region. DNS controllers, colleagues and
//! old plans can revert a change.

use std::collections::BTreeSet;

use mesh_core::health::signal::DnsDrift;
use mesh_core::manifest::{RecordData, RecordSet, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_provider_api::records::normalize_set;

use super::zone::RecordListing;

/// Describes the mismatch, if the name does not answer for the active region.
pub(crate) fn detect_drift(traffic: &TrafficRecord, active: &RegionId, listing: &RecordListing) -> Option<DnsDrift> {
    let normalize = |sets: &[RecordSet]| sets.iter().map(normalize_set).collect::<BTreeSet<RecordSet>>();
    let actual = normalize(&listing.sets);
    let matches_region = |region: &RegionId| traffic.active.get(region).is_some_and(|sets| normalize(sets) == actual);
    if listing.unsupported.is_empty() && matches_region(active) {
        return None;
    }
    let record = &traffic.record;
    let reason = match traffic.active.keys().find(|region| *region != active && matches_region(region)) {
        Some(other) => format!("{record} points to {other}, but {active} is active"),
        None => format!("{record} does not match the manifest for {active}"),
    };
    let targets = |sets: &[RecordSet]| sets.iter().map(normalize_set).map(without_ttl).collect::<BTreeSet<RecordSet>>();
    let matching = traffic
        .active
        .iter()
        .filter(|(_, sets)| listing.unsupported.is_empty() && targets(sets) == targets(&listing.sets));
    let target_region = matching.map(|(region, _)| region).min_by_key(|region| *region != active).cloned();
    Some(DnsDrift { reason, points_to: target_region })
}

fn without_ttl(mut set: RecordSet) -> RecordSet {
    if let RecordData::Values { ttl_seconds, .. } = &mut set.data {
        *ttl_seconds = 0;
    }
    set
}

/// `owners`: DNS controllers that have marked the name as theirs.
pub(crate) fn with_cause(drift: DnsDrift, owners: &[String]) -> DnsDrift {
    if owners.is_empty() {
        return drift;
    }
    DnsDrift::from(format!(
        "{}. A DNS controller ({}) owns the record and reverts every repair. First exclude the record from that \
         controller, as `meshctl doctor` describes, then run",
        drift.reason,
        owners.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mesh_core::manifest::{RecordKind, Routing, RoutingPolicy};

    use super::*;

    #[test]
    fn a_reverted_record_is_reported_with_the_region_it_points_to() {
        let region = |name: &str| RegionId::new(name).expect("a region");
        let set = |value: &str| RecordSet {
            kind: RecordKind::A,
            set_identifier: None,
            routing: RoutingPolicy::Simple,
            health_check_id: None,
            data: RecordData::Values { ttl_seconds: 60, values: vec![value.to_owned()] },
        };
        let traffic = TrafficRecord {
            name: "api".to_owned(),
            zone_id: "Z1".to_owned(),
            record: "api.example.com".to_owned(),
            active: [(region("east"), vec![set("192.0.2.1")]), (region("west"), vec![set("192.0.2.2")])].into(),
            variants: Default::default(),
            routing: Routing::default(),
            health_endpoints: BTreeMap::new(),
            tracks_writer: false,
        };
        let drift_for = |value: &str| {
            let listing = RecordListing { sets: vec![set(value)], ..RecordListing::default() };
            detect_drift(&traffic, &region("west"), &listing)
        };
        assert_eq!(drift_for("192.0.2.2"), None);
        let reverted = drift_for("192.0.2.1").expect("it differs");
        assert_eq!(reverted.reason, "api.example.com points to east, but west is active");
        assert_eq!(reverted.points_to, Some(region("east")));
        assert_eq!(with_cause(reverted, &["external-dns".to_owned()]).points_to, None, "a repair would not last");
        let other = drift_for("192.0.2.3").expect("it differs");
        assert!(other.reason.contains("does not match the manifest") && other.points_to.is_none());
        let listing = RecordListing { sets: vec![without_ttl(set("192.0.2.2"))], ..RecordListing::default() };
        let shorter = detect_drift(&traffic, &region("west"), &listing).expect("it differs");
        assert_eq!(shorter.points_to, Some(region("west")), "only the TTL differs");
    }
}
