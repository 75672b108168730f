use std::collections::BTreeMap;

use super::*;
use crate::fixtures::{EAST, WEST, region, shop};
use crate::manifest::{RecordData, Variant};

fn shares(weights: &[(&str, u32)]) -> Shares {
    Shares::new(weights.iter().map(|(name, weight)| ((*name).to_owned(), *weight))).expect("valid weights")
}

fn set(kind: RecordKind, id: Option<&str>, routing: RoutingPolicy, value: &str) -> RecordSet {
    RecordSet {
        kind,
        set_identifier: id.map(str::to_owned),
        routing,
        health_check_id: None,
        data: RecordData::Values { ttl_seconds: 60, values: vec![value.to_owned()] },
    }
}

fn manifest(east: Vec<RecordSet>, west: Vec<RecordSet>) -> Manifest {
    let mut manifest = shop();
    manifest.writer = WriterMode::Multi;
    manifest.resources.clear();
    manifest.traffic[0].active = BTreeMap::from([(region(EAST), east), (region(WEST), west)]);
    manifest
}

fn weights(manifest: &Manifest, input: &[(&str, u32)]) -> Vec<(String, u8)> {
    let sets = answers(manifest, &manifest.traffic[0], &shares(input)).expect("a mixture");
    let weight = |set: RecordSet| match (set.set_identifier, set.routing) {
        (Some(id), RoutingPolicy::Weighted(weight)) => (id, weight),
        other => panic!("{other:?} is no weighted set"),
    };
    sets.into_iter().map(weight).collect()
}

fn plain(value: &str) -> Vec<RecordSet> {
    vec![set(RecordKind::A, None, RoutingPolicy::Simple, value)]
}

#[test]
fn two_regions_are_answered_in_the_proportion_of_their_weights() {
    let manifest = manifest(plain("192.0.2.1"), plain("192.0.2.2"));
    let both = |east, west| weights(&manifest, &[(EAST, east), (WEST, west)]);
    assert_eq!(both(90, 10), [(EAST.to_owned(), 90), (WEST.to_owned(), 10)]);
    assert_eq!(both(9, 1), [(EAST.to_owned(), 90), (WEST.to_owned(), 10)], "the same proportion has the same records");
    assert_eq!(both(2, 1), [(EAST.to_owned(), 2), (WEST.to_owned(), 1)], "thirds are no hundredths");
    assert_eq!(both(255, 254), [(EAST.to_owned(), 255), (WEST.to_owned(), 254)]);
}

#[test]
fn one_destination_alone_leaves_no_weight_behind() {
    let manifest = manifest(plain("192.0.2.1"), plain("192.0.2.2"));
    let alone = answers(&manifest, &manifest.traffic[0], &shares(&[(EAST, 0), (WEST, 100)]));
    assert_eq!(alone, Ok(plain("192.0.2.2")));
}

#[test]
fn a_region_that_has_weighted_records_of_its_own_keeps_their_proportion() {
    let two = |weights: [u8; 2]| {
        let weighted_set =
            |id: &str, weight, value: &str| set(RecordKind::A, Some(id), RoutingPolicy::Weighted(weight), value);
        vec![weighted_set("east", weights[0], "192.0.2.1"), weighted_set("west", weights[1], "192.0.2.2")]
    };
    let manifest = manifest(two([255, 0]), two([0, 255]));
    assert_eq!(weights(&manifest, &[(EAST, 50), (WEST, 50)]), [("east".to_owned(), 50), ("west".to_owned(), 50)]);
    let manifest = super::tests::manifest(two([3, 1]), two([0, 1]));
    assert_eq!(weights(&manifest, &[(EAST, 80), (WEST, 20)]), [("east".to_owned(), 60), ("west".to_owned(), 40)]);
}

#[test]
fn what_route_53_cannot_mix_is_refused_with_the_reason() {
    let refused = |east, west| {
        let manifest = manifest(east, west);
        answers(&manifest, &manifest.traffic[0], &shares(&[(EAST, 1), (WEST, 1)])).expect_err("it cannot be mixed")
    };
    let failover = vec![set(RecordKind::A, Some("a"), RoutingPolicy::FailoverSecondary, "192.0.2.1")];
    assert!(refused(failover, plain("192.0.2.2")).contains("has failover records"));
    let ipv6 = set(RecordKind::Aaaa, None, RoutingPolicy::Simple, "2001:db8::1");
    let both_types = [plain("192.0.2.1"), vec![ipv6]].concat();
    assert!(
        refused(both_types, plain("192.0.2.2")).contains("AAAA records for some destinations and none for us-west-2")
    );
}

#[test]
fn invalid_weights_are_refused() {
    let none: [(String, u32); 2] = [(EAST.to_owned(), 0), (WEST.to_owned(), 0)];
    assert_eq!(Shares::new(none), Err(SharesError::AllZero));
    let high = Shares::new([(EAST.to_owned(), 256)]);
    assert_eq!(high, Err(SharesError::TooHigh { destination: EAST.to_owned(), weight: 256 }));
}

#[test]
fn a_variant_takes_its_part_from_the_region_that_it_is_in() {
    let mut manifest = manifest(plain("192.0.2.1"), plain("192.0.2.2"));
    let lambda = Variant { region: region(EAST), answers: plain("192.0.2.9") };
    manifest.traffic[0].variants.insert("lambda".to_owned(), lambda);
    let mut other = manifest.traffic[0].clone();
    other.variants.clear();
    manifest.traffic.push(other);
    assert_eq!(weights(&manifest, &[(EAST, 90), ("lambda", 10)]), [("lambda".to_owned(), 10), (EAST.to_owned(), 90)]);
    let unchanged = answers(&manifest, &manifest.traffic[1], &shares(&[(EAST, 90), ("lambda", 10)]));
    assert_eq!(unchanged, Ok(plain("192.0.2.1")), "a name without the variant goes on to its region");
}

#[test]
fn a_region_without_the_writer_serves_only_if_the_manifest_allows_it() {
    let mut manifest = shop();
    let shift = shares(&[(EAST, 90), (WEST, 10)]);
    let reason = check(&manifest, &region(EAST), &shift).expect_err("it has no writer");
    assert!(reason.contains("`standby-serves: reads`"), "{reason}");
    manifest.standby_serves = StandbyServes::Reads;
    assert_eq!(check(&manifest, &region(EAST), &shift), Ok(()));
    let reason = check(&manifest, &region(EAST), &shares(&[("lambda", 1)])).expect_err("there is none");
    assert!(reason.contains("can go to us-east-1, us-west-2"), "{reason}");
}

#[test]
fn shares_are_displayed_as_percentages() {
    assert_eq!(shares(&[(EAST, 9), (WEST, 1)]).to_string(), "us-east-1 90 %, us-west-2 10 %");
    assert_eq!(shares(&[(EAST, 2), (WEST, 1)]).to_string(), "us-east-1 66.6 %, us-west-2 33.3 %");
}
