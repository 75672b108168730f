use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::manifest::{RecordData, RecordKind, Routing};
use mesh_core::model::ids::StepId;
use mesh_core::plan::ResourceStep;

use super::*;
use crate::tests::test_jobs;

const OK: &str = "Success: HTTP Status Code 200, OK";
const UNAVAILABLE: &str = "Failure: HTTP Status Code 503, Service Unavailable";
const TIMED_OUT: &str = "Failure: The health checker could not establish a connection within the timeout limit.";

fn reports(parts: &[(&str, usize)]) -> Vec<String> {
    parts.iter().flat_map(|(text, times)| std::iter::repeat_n((*text).to_owned(), *times)).collect()
}

#[test]
fn a_health_check_passes_while_more_than_18_percent_of_the_checkers_succeed() {
    for (statuses, expected) in [
        (reports(&[]), CheckerStatus::NoData),
        (reports(&[(OK, 16)]), CheckerStatus::Pass),
        (reports(&[(OK, 3), (UNAVAILABLE, 13)]), CheckerStatus::Pass),
        (reports(&[(OK, 2), (UNAVAILABLE, 14)]), CheckerStatus::Refused),
        (reports(&[(UNAVAILABLE, 16)]), CheckerStatus::Refused),
        (reports(&[(TIMED_OUT, 2), (OK, 14)]), CheckerStatus::Pass),
        (reports(&[(TIMED_OUT, 16)]), CheckerStatus::Fail(TIMED_OUT.to_owned())),
    ] {
        assert_eq!(checker_status(&statuses), expected, "{statuses:?}");
    }
}

#[test]
fn records_use_a_health_check_only_once_it_reflects_the_agents_response() {
    let is_done = |passes, statuses: &[(&str, usize)]| {
        matches!(
            observe_convergence("id", "http://a:1/x", passes, &reports(statuses), Timestamp::default()),
            ResourceObservation::Satisfied { .. }
        )
    };
    assert!(is_done(true, &[(OK, 16)]) && is_done(false, &[(UNAVAILABLE, 16)]));
    assert!(!is_done(true, &[(UNAVAILABLE, 16)]) && !is_done(false, &[(OK, 16)]));
    assert!(!is_done(true, &[]) && !is_done(false, &[]));
    assert!(!is_done(false, &[(TIMED_OUT, 16)]), "a region that nobody reaches could never be answered");
}

fn set(identifier: &str, routing: RoutingPolicy, value: &str, check: Option<&str>) -> RecordSet {
    RecordSet {
        kind: RecordKind::A,
        set_identifier: Some(identifier.to_owned()),
        routing,
        health_check_id: check.map(str::to_owned),
        data: RecordData::Values { ttl_seconds: 60, values: vec![value.to_owned()] },
    }
}

#[test]
fn a_setup_takes_the_health_checks_that_its_run_created() {
    let action = Action::Resource(ResourceStep::Dns(DnsStep::Route53SetUp {
        zone_id: "Z1".to_owned(),
        record: "api.example.com".to_owned(),
        sets: vec![
            set("east", RoutingPolicy::FailoverPrimary, "192.0.2.1", None),
            set("west", RoutingPolicy::FailoverSecondary, "192.0.2.2", Some("own")),
        ],
        health_check_steps: BTreeMap::from([("east".to_owned(), StepId::new("health-check-east").expect("a step"))]),
    }));
    let mut job = test_jobs::job("route53-set-up-api", action);
    let now = Timestamp::from_millis(1_000_000);
    assert!(matches!(as_replace(&job, now), Err(ResourceObservation::Pending { .. })));
    let step = StepId::new("health-check-east").expect("a step");
    job.evidence.insert(step.clone(), r#"{"id":"made","refused_at":990000}"#.to_owned());
    let result = as_replace(&job, now);
    assert!(
        matches!(result, Err(ResourceObservation::Pending { .. })),
        "a new PRIMARY still counts as healthy: {result:?}"
    );
    assert!(as_replace(&job, Timestamp::from_millis(1_030_000)).is_ok());
    job.evidence.insert(step, r#"{"id":"made","refused_at":null}"#.to_owned());
    let Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace { sets, .. })) =
        as_replace(&job, now).expect("a batch").action
    else {
        panic!("a batch")
    };
    let checks: Vec<_> = sets.iter().map(|set| set.health_check_id.as_deref()).collect();
    assert_eq!(checks, [Some("made"), Some("own")]);
    assert!(job.time_left > Duration::ZERO);
}

#[test]
fn a_name_follows_health_checks_only_with_a_checked_failover_set_for_each_region() {
    let simple = |value: &str| RecordSet {
        set_identifier: None,
        routing: RoutingPolicy::Simple,
        ..set("", RoutingPolicy::Simple, value, None)
    };
    let region = |name: &str| mesh_core::model::ids::RegionId::new(name).expect("a region");
    let traffic = TrafficRecord {
        name: "api".to_owned(),
        zone_id: "Z1".to_owned(),
        record: "api.example.com".to_owned(),
        active: [(region("east"), vec![simple("192.0.2.1")]), (region("west"), vec![simple("192.0.2.2")])].into(),
        variants: BTreeMap::new(),
        routing: Routing::Route53Health,
        health_endpoints: BTreeMap::new(),
        tracks_writer: false,
    };
    let primary = set("east", RoutingPolicy::FailoverPrimary, "192.0.2.1", Some("1"));
    let secondary = set("west", RoutingPolicy::FailoverSecondary, "192.0.2.2", Some("2"));
    let mismatch = |sets: Vec<RecordSet>| setup_problem(&traffic, &RecordListing { sets, ..RecordListing::default() });
    assert_eq!(mismatch(vec![primary.clone(), secondary.clone()]), None);
    assert!(mismatch(vec![simple("192.0.2.1")]).is_some());
    assert!(mismatch(vec![primary.clone()]).is_some());
    let unchecked = RecordSet { health_check_id: None, ..secondary.clone() };
    assert!(mismatch(vec![primary.clone(), unchecked]).is_some());
    assert!(mismatch(vec![primary, secondary, simple("192.0.2.9")]).is_some());
}

/// Otherwise, when no health check passes, Route 53 would fall back to a different region than the mesh expects.
#[test]
fn a_name_whose_regions_have_changed_their_roles_is_to_be_set_up_again() {
    let (east, west) = ("192.0.2.1", "192.0.2.2");
    let sets = vec![
        set("east", RoutingPolicy::FailoverPrimary, east, Some("1")),
        set("west", RoutingPolicy::FailoverSecondary, west, Some("2")),
    ];
    let listing = RecordListing { sets, ..RecordListing::default() };
    let mismatch = |east_policy, west_policy| {
        let expected = [set("east", east_policy, east, None), set("west", west_policy, west, None)];
        failover_set_mismatch("api.example.com", &expected.iter().collect::<Vec<_>>(), &listing)
    };
    assert_eq!(mismatch(RoutingPolicy::FailoverPrimary, RoutingPolicy::FailoverSecondary), None);
    assert!(mismatch(RoutingPolicy::FailoverSecondary, RoutingPolicy::FailoverPrimary).is_some());
}
