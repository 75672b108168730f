//! What else decides whether clients follow a change of a name: other zones, other records, controllers, locks and protections.

use mesh_core::kinds::dns::DnsStep;
use mesh_core::manifest::{RecordData, RecordKind, RecordSet, RoutingPolicy};
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_double::WorldFile;
use mesh_double::route53::Zone;
use mesh_provider_api::Provider;
use mesh_provider_api::config::ProvidersConfig;
use mesh_providers::dns::Resolver;
use serde_json::{Value, json};

use super::harness::{Harness, config, job, region};
use crate::Providers;

const RECORD: &str = "api.shop.example.com";
const ZONE: &str = "ZMAIP0000000000";
/// Of two zones with one name, the double's name server answers from the one whose id sorts last.
const SHADOWED_ZONE: &str = "ZELDER";

/// Its agent resolves names at the double.
async fn start(change: impl FnOnce(&mut WorldFile)) -> Harness {
    let mut harness = Harness::start(|file| {
        file.settings.route53_insync_ms = 20;
        change(file);
    })
    .await;
    resolve_at(&mut harness, None).await;
    harness
}

/// With `None`, the double is the resolver.
async fn resolve_at(harness: &mut Harness, resolver: Option<std::net::SocketAddr>) {
    let (double, plain) =
        (harness.double.addresses.dns, config(&harness.double, ("AKIAMESHUSW2A", "secret-of-usw2-a")));
    let nameservers = vec![resolver.unwrap_or(double)];
    let config = ProvidersConfig { nameservers, route53_nameservers: vec![double], ..plain };
    harness.providers = Providers::new(config).await.expect("the configuration is right");
}

fn add_zone(file: &mut WorldFile, id: &str, name: &str, private: bool) {
    let zone = json!({ "id": id, "name": name, "private": private, "records": [record(RECORD, "A", "192.0.2.1")] });
    file.hosted_zones.push(serde_json::from_value(zone).expect("a zone"));
}

pub(super) fn add_record(file: &mut WorldFile, name: &str, kind: &str, value: &str) {
    file.hosted_zones[0].records.push(serde_json::from_value(record(name, kind, value)).expect("a record"));
}

fn record(name: &str, kind: &str, value: &str) -> Value {
    json!({ "name": name, "type": kind, "ttl": 60, "values": [value] })
}

fn change_zone(harness: &Harness, change: impl FnOnce(&mut Zone)) {
    harness.double.double.world(|world| change(world.route53.zones.get_mut(ZONE).expect("the zone")));
}

fn west() -> Vec<RecordSet> {
    let data = RecordData::Values { ttl_seconds: 60, values: vec!["192.0.2.2".to_owned()] };
    vec![RecordSet {
        kind: RecordKind::A,
        set_identifier: None,
        routing: RoutingPolicy::Simple,
        health_check_id: None,
        data,
    }]
}

/// As `meshctl traffic init` does.
async fn set_up(harness: &Harness, zone: &str, record: &str) {
    let action = Action::Resource(ResourceStep::Dns(DnsStep::Route53CreateToken {
        zone_id: zone.to_owned(),
        record: record.to_owned(),
    }));
    let create = job("route53-create-token-api", "6.1", action);
    harness.execute(&create).await;
}

fn preflight(zone: &str, record: &str) -> Job {
    job(
        "route53-check-api",
        "7.1",
        Action::Resource(ResourceStep::Dns(DnsStep::Route53Check {
            zone_id: zone.to_owned(),
            record: record.to_owned(),
            sets: west(),
        })),
    )
}

fn replace(record: &str) -> Job {
    let action = Action::Resource(ResourceStep::Dns(DnsStep::Route53Replace {
        zone_id: ZONE.to_owned(),
        record: record.to_owned(),
        sets: west(),
    }));
    job("route53-replace-api", "7.2", action)
}

/// On a slow machine the best-effort parts of a check time out, so it is repeated until its message contains
/// `fragment`.
async fn until_refused(harness: &Harness, preflight: &Job, fragment: &str) {
    harness.observe_until(preflight, |observation| matches!(observation, ResourceObservation::Blocked { reason } if reason.to_string().contains(fragment))).await;
}

async fn until_warned(harness: &Harness, preflight: &Job, fragment: &str) {
    harness.observe_until(preflight, |observation| matches!(observation, ResourceObservation::Satisfied { read_back } if read_back.contains(fragment))).await;
}

async fn until_no_warnings(harness: &Harness, preflight: &Job) {
    harness.observe_until(preflight, |observation| matches!(observation, ResourceObservation::Satisfied { read_back } if !read_back.contains("warnings")))
        .await;
}

#[tokio::test]
async fn a_duplicate_zone_that_resolvers_do_not_query_blocks_the_run_only_on_proof() {
    let mut harness = start(|file| add_zone(file, SHADOWED_ZONE, "shop.example.com", false)).await;
    set_up(&harness, SHADOWED_ZONE, RECORD).await;
    until_refused(
        &harness,
        &preflight(SHADOWED_ZONE, RECORD),
        &format!("is not answered from zone {SHADOWED_ZONE}, but from another: {ZONE}"),
    )
    .await;

    let silent = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    resolve_at(&mut harness, silent.local_addr().ok()).await;
    until_warned(&harness, &preflight(SHADOWED_ZONE, RECORD), "it is not known which one resolvers query").await;

    // During a move to another zone, a manifest names both.
    resolve_at(&mut harness, None).await;
    set_up(&harness, ZONE, RECORD).await;
    until_warned(&harness, &preflight(SHADOWED_ZONE, RECORD), "unless another entry under `traffic` has that zone")
        .await;
    until_no_warnings(&harness, &preflight(ZONE, RECORD)).await;
}

#[tokio::test]
async fn a_record_in_a_parent_zone_that_a_child_zone_answers_stops_the_run() {
    let harness = start(|file| add_zone(file, "ZPARENT", "example.com", false)).await;
    set_up(&harness, "ZPARENT", RECORD).await;
    until_refused(&harness, &preflight("ZPARENT", RECORD), &format!("but from another: {ZONE}")).await;
}

#[tokio::test]
async fn a_private_zone_with_the_same_name_is_a_warning_until_the_mesh_moves_it_too() {
    let harness = start(|file| add_zone(file, "ZPRIVATE", "shop.example.com", true)).await;
    set_up(&harness, ZONE, RECORD).await;
    until_warned(&harness, &preflight(ZONE, RECORD), "exists in the private zone ZPRIVATE, too").await;
    set_up(&harness, "ZPRIVATE", RECORD).await;
    until_no_warnings(&harness, &preflight(ZONE, RECORD)).await;
}

#[tokio::test]
async fn zones_that_are_denied_or_too_many_to_list_are_a_warning_and_never_taken_for_none() {
    let harness =
        start(|file| (0..520).for_each(|n| add_zone(file, &format!("ZA{n}"), &format!("a{n}.example"), false))).await;
    set_up(&harness, ZONE, RECORD).await;
    let denied = harness.fault(json!({
        "service": "route53", "operation": "ListHostedZones", "kind": "error", "code": "AccessDenied", "status": 403, "count": 0
    }));
    until_warned(&harness, &preflight(ZONE, RECORD), "may be in other zones, too: route53:ListHostedZones").await;
    assert!(harness.fired(denied) > 0);
    harness.double.double.faults(|faults| faults.remove(denied));
    // Whether the list is cut by its size or by the time depends on the machine.
    until_warned(&harness, &preflight(ZONE, RECORD), "may be in other zones, too: the ").await;
}

#[tokio::test]
async fn https_and_svcb_records_with_their_own_target_or_address_are_reported() {
    let harness = start(|file| {
        add_record(file, RECORD, "HTTPS", "1 . alpn=h2 ipv4hint=192.0.2.1");
        add_record(file, &format!("_8443._foo.{RECORD}"), "SVCB", "1 east.example.net. port=8443");
        add_record(file, &format!("_8444._foo.{RECORD}"), "SVCB", &format!("1 {RECORD}. port=8444"));
        add_record(file, &format!("other.{RECORD}"), "HTTPS", "1 east.example.net.");
    })
    .await;
    set_up(&harness, ZONE, RECORD).await;
    let (observation, _) = harness.execute(&preflight(ZONE, RECORD)).await;
    let warnings =
        observation["warnings"].as_array().expect("warnings").iter().filter_map(|warning| warning["message"].as_str());
    let named: Vec<&str> =
        warnings.filter_map(|text| Some(text.split_once(" has an ")?.1.split_once(": ")?.0)).collect();
    assert_eq!(named, [format!("HTTPS record, too, at {RECORD}"), format!("SVCB record, too, at _8443._foo.{RECORD}")]);
}

#[tokio::test]
async fn a_zone_locked_after_the_preflight_check_accepts_the_change_once_unlocked() {
    let harness = start(|_| {}).await;
    set_up(&harness, ZONE, RECORD).await;
    harness.execute(&preflight(ZONE, RECORD)).await;
    change_zone(&harness, |zone| zone.locked = true);
    let observation = harness.observe(&preflight(ZONE, RECORD)).await;
    assert!(
        matches!(&observation, ResourceObservation::Pending { note } if note.contains("accelerated recovery")),
        "{observation:?}"
    );
    let result = harness.providers.call(&replace(RECORD), &harness.call_params(&replace(RECORD)).await).await;
    assert!(matches!(result, CallResult::NotApplied { .. }), "it may be repeated: {result:?}");
    change_zone(&harness, |zone| zone.locked = false);
    assert_eq!(harness.execute(&replace(RECORD)).await.0["token"], "7.2");
}

#[tokio::test]
async fn a_record_protection_added_after_the_preflight_check_rejects_the_change_with_a_reason() {
    let harness = start(|_| {}).await;
    set_up(&harness, ZONE, RECORD).await;
    harness.execute(&preflight(ZONE, RECORD)).await;
    // The batch changes the token, too.
    for (name, kind) in [(RECORD.to_owned(), "A"), (format!("_mesh.{RECORD}"), "TXT")] {
        change_zone(&harness, |zone| zone.protected = [(format!("{name}."), kind.to_owned())].into());
        let result = harness.providers.call(&replace(RECORD), &harness.call_params(&replace(RECORD)).await).await;
        assert!(matches!(&result, CallResult::Rejected { reason } if reason.contains("is protected")), "{result:?}");
        until_refused(&harness, &preflight(ZONE, RECORD), &format!("the {kind} records of {name} are protected")).await;
    }
    change_zone(&harness, |zone| zone.protected.clear());
    assert_eq!(harness.execute(&replace(RECORD)).await.0["token"], "7.2");
}

#[tokio::test]
async fn a_wildcard_name_is_moved_like_any_other() {
    const WILDCARD: &str = "*.shop.example.com";
    let harness = start(|file| add_record(file, WILDCARD, "A", "192.0.2.1")).await;
    set_up(&harness, ZONE, WILDCARD).await;
    until_no_warnings(&harness, &preflight(ZONE, WILDCARD)).await;
    harness.execute(&replace(WILDCARD)).await;
    let actual = Resolver::new(vec![harness.double.addresses.dns]).addresses("tenant.shop.example.com").await;
    assert_eq!(actual.expect("it resolves"), [std::net::IpAddr::from([192, 0, 2, 2])]);
    let observation = harness.observe(&replace(WILDCARD)).await;
    assert!(
        matches!(observation, ResourceObservation::Satisfied { .. }),
        "the token is found without the change's id: {observation:?}"
    );
}

/// Gives the name a failover set whose health check probes a closed port. Returns the name's preflight check.
async fn route_by_failing_health_check(harness: &Harness) -> Job {
    let dns_job = |token: &str, step: DnsStep| job("dns", token, Action::Resource(ResourceStep::Dns(step)));
    let url = "http://127.0.0.1:1/v1/traffic/shop/us-west-2".to_owned();
    let create = dns_job("6.2", DnsStep::Route53HealthCheck { region: region("us-west-2"), url, passes: false });
    let result = harness.providers.call(&create, "{}").await;
    let CallResult::Accepted { reference } = result else { panic!("no health check was created: {result:?}") };
    let sets = vec![RecordSet {
        set_identifier: Some("us-west-2".to_owned()),
        routing: RoutingPolicy::FailoverPrimary,
        health_check_id: Some(reference),
        ..west().remove(0)
    }];
    set_up(harness, ZONE, RECORD).await;
    let publish = DnsStep::Route53Replace { zone_id: ZONE.to_owned(), record: RECORD.to_owned(), sets: sets.clone() };
    harness.execute(&dns_job("7.1", publish)).await;
    dns_job("8.1", DnsStep::HealthRoutingCheck { zone_id: ZONE.to_owned(), record: RECORD.to_owned(), sets })
}

#[tokio::test]
async fn a_dry_run_warns_of_a_health_check_that_reaches_no_agent() {
    let harness = start(|_| {}).await;
    let check = route_by_failing_health_check(&harness).await;
    harness.until_dry_run_warns(&check, "gets no answer from an agent").await;
}

#[tokio::test]
async fn a_denied_health_check_status_is_a_warning_in_a_dry_run_and_is_not_read_by_a_run() {
    let harness = start(|_| {}).await;
    let check = route_by_failing_health_check(&harness).await;
    let denied = harness.fault(json!({
        "service": "route53", "operation": "GetHealthCheckStatus", "kind": "error", "code": "AccessDenied", "status": 403, "count": 0
    }));
    harness.execute(&check).await;
    assert_eq!(harness.fired(denied), 0, "a run must not wait for the status");
    harness.until_dry_run_warns(&check, "route53:GetHealthCheckStatus").await;
}
