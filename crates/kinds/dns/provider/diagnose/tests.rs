use std::collections::BTreeMap;

use mesh_core::diagnostics::DiagnosticLevel;
use mesh_core::manifest::{RecordKind, Routing, RoutingPolicy};

use super::*;

const EAST: (&str, &str) = ("Z35SXDOTRQ7X7K", "shop.us-east-1.elb.amazonaws.com");
const WEST: (&str, &str) = ("Z1H1FL5HABSF5", "shop-dr.us-west-2.elb.amazonaws.com");

fn region(name: &str) -> RegionId {
    RegionId::new(name).expect("a region")
}

fn set(data: RecordData) -> RecordSet {
    RecordSet { kind: RecordKind::A, set_identifier: None, routing: RoutingPolicy::Simple, health_check_id: None, data }
}

fn alias((zone_id, dns_name): (&str, &str)) -> RecordSet {
    set(RecordData::Alias { zone_id: zone_id.to_owned(), dns_name: dns_name.to_owned(), evaluate_target_health: true })
}

fn values(ttl_seconds: u32) -> RecordSet {
    set(RecordData::Values { ttl_seconds, values: vec!["192.0.2.1".to_owned()] })
}

fn traffic(east: RecordSet, west: RecordSet) -> TrafficRecord {
    TrafficRecord {
        name: "api".to_owned(),
        zone_id: "Z1".to_owned(),
        record: "api.example.com".to_owned(),
        active: BTreeMap::from([(region("us-east-1"), vec![east]), (region("us-west-2"), vec![west])]),
        variants: BTreeMap::new(),
        routing: Routing::default(),
        health_endpoints: BTreeMap::new(),
        tracks_writer: false,
    }
}

fn refusal(set: RecordSet) -> Option<Diagnostic> {
    let mut state = NameState::default();
    state.zone.name = "example.com".to_owned();
    check_refusals("x", "api.example.com", &region("us-west-2"), &[set], &state).pop()
}

fn listing(sets: Vec<RecordSet>) -> RecordListing {
    RecordListing { sets, ..RecordListing::default() }
}

#[test]
fn a_record_that_matches_the_manifest_passes_in_any_spelling() {
    let upper_case = alias((EAST.0, "SHOP.us-east-1.elb.amazonaws.com."));
    let diagnostic = check_current_records(
        "x",
        &traffic(alias(EAST), alias(WEST)),
        &region("us-east-1"),
        "shop",
        &listing(vec![upper_case]),
    );
    assert_eq!(diagnostic.level, DiagnosticLevel::Ok, "{diagnostic:?}");
}

#[test]
fn a_record_that_points_at_the_standby_is_distinguished_from_a_foreign_one() {
    let record = traffic(alias(EAST), alias(WEST));
    let active = region("us-east-1");
    let standby = check_current_records("x", &record, &active, "shop", &listing(vec![alias(WEST)]));
    assert!(standby.text.contains("the manifest's records for us-west-2"), "{}", standby.text);
    assert_eq!(standby.remediation, "point it at us-east-1 again: meshctl traffic repair shop");
    let foreign = check_current_records("x", &record, &active, "shop", &listing(vec![values(60)]));
    assert!(foreign.text.contains("192.0.2.1"), "{}", foreign.text);
    let empty = check_current_records("x", &record, &active, "shop", &listing(Vec::new()));
    assert!(empty.text.contains("no record set"), "{}", empty.text);
    assert_eq!([standby.level, foreign.level, empty.level], [DiagnosticLevel::Problem; 3]);
}

#[test]
fn a_wrong_alias_zone_is_reported_with_the_correct_one() {
    let wrong = refusal(alias((EAST.0, WEST.1))).expect("a finding");
    assert_eq!(wrong.level, DiagnosticLevel::Problem);
    assert!(wrong.remediation.contains("zone-id: Z1H1FL5HABSF5"), "{}", wrong.remediation);
    assert!(wrong.text.contains("which is that of us-east-1"), "{}", wrong.text);
    assert_eq!(refusal(alias(WEST)), None);
}

#[test]
fn a_target_that_is_not_a_load_balancer_is_not_checked() {
    assert_eq!(refusal(alias(("Z2FDTNDATAQYW2", "d1.cloudfront.net"))), None);
}

#[test]
fn a_load_balancer_of_the_other_region_is_a_warning() {
    let diagnostic = check_target_region("x", &region("us-west-2"), &[alias(EAST)]).expect("a finding");
    assert_eq!(diagnostic.level, DiagnosticLevel::Warning);
    assert_eq!(
        check_target_region("x", &region("us-west-2"), &[alias(WEST), alias(EAST)]),
        None,
        "one of them leads there"
    );
}

#[test]
fn a_fallback_that_route_53_answers_before_the_promotion_is_a_warning() {
    let warning = |east: &[RecordSet], west: &[RecordSet]| {
        let active = BTreeMap::from([(region("us-east-1"), east.to_vec()), (region("us-west-2"), west.to_vec())]);
        let record = TrafficRecord { active, ..traffic(alias(EAST), alias(WEST)) };
        check_fallback("x", &region("us-east-1"), &record).map(|diagnostic| diagnostic.text)
    };
    let routed = |routed, routing| RecordSet { routing, ..alias(routed) };
    let roles = |first, second| [routed(EAST, first), routed(WEST, second)];
    let (primary, secondary) = (RoutingPolicy::FailoverPrimary, RoutingPolicy::FailoverSecondary);
    let pair = warning(&roles(primary, secondary), &roles(secondary, primary));
    assert!(pair.is_some_and(|text| text.contains("in us-west-2") && text.contains("cannot write")));
    let (all, none) = (RoutingPolicy::Weighted(100), RoutingPolicy::Weighted(0));
    assert!(warning(&roles(all, none), &roles(none, all)).is_some());
    assert_eq!(warning(&[alias(EAST)], &[alias(WEST)]), None);
    // Addresses name no region; the manifest's other answer does.
    let address_set = |address: &str, routing| {
        let data = RecordData::Values { ttl_seconds: 60, values: vec![address.to_owned()] };
        RecordSet { routing, health_check_id: Some("check".to_owned()), ..set(data) }
    };
    let addresses = |first, second| [address_set("192.0.2.1", first), address_set("192.0.2.2", second)];
    assert!(warning(&addresses(primary, secondary), &addresses(secondary, primary)).is_some());
    assert_eq!(warning(&addresses(primary, secondary), &[alias(WEST)]), None, "a page that says sorry");
}

#[test]
fn a_long_ttl_is_flagged() {
    assert_eq!(
        check_ttl("x", &region("us-east-1"), &values(300)).map(|diagnostic| diagnostic.level),
        Some(DiagnosticLevel::Warning)
    );
    assert_eq!(check_ttl("x", &region("us-east-1"), &values(60)), None);
}

#[test]
fn two_regions_with_one_answer_move_no_traffic() {
    assert!(check_distinct_answers("x", &traffic(alias(EAST), alias(EAST))).is_some());
    assert!(check_distinct_answers("x", &traffic(alias(EAST), alias(WEST))).is_none());
}

#[test]
fn an_https_record_beside_the_address_is_reported() {
    let bindings = [("HTTPS".to_owned(), "api.example.com".to_owned())].into();
    let diagnostics = check_service_bindings("x", &RecordListing { bindings, ..RecordListing::default() });
    assert!(matches!(diagnostics.as_slice(), [diagnostic] if diagnostic.text.contains("HTTPS")));
    assert!(check_service_bindings("x", &RecordListing::default()).is_empty());
}
