//! A name that follows health checks has one PRIMARY and one SECONDARY record set of each type, and nothing but the agents'
//! answers decides between them.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use crate::dns::{RecordData, RecordKind, RecordSet, RoutingPolicy, TrafficRecord};
use crate::problems::{Problems, check_regions, is_host};
use crate::{Risk, ServiceContext};

/// Route 53 has only two failover roles.
const REGIONS: usize = 2;

pub(super) fn check(context: &ServiceContext<'_>, record: &TrafficRecord, path: &str, problems: &mut Problems) {
    problems.require(
        context.regions.len() == REGIONS,
        &format!("{path}.routing"),
        format!("{} regions", context.regions.len()),
        "route53-health is for two regions: Route 53 supports one PRIMARY and one SECONDARY. Use route53-records",
    );
    context.require_accepted(
        Risk::Route53HealthFailOpen,
        &format!("{path}.routing"),
        "while the standby region is active and none of its agents answers, Route 53 sends clients to the fenced primary region",
        "use `routing: route53-records`",
        problems,
    );
    problems.require(
        record.variants.is_empty(),
        &format!("{path}.variants"),
        "variants beside `routing: route53-health`",
        "health checks do not support weights: use route53-records for a DNS name whose traffic is shifted",
    );
    let kinds = |sets: &[RecordSet]| sets.iter().map(|set| set.kind).collect::<Vec<RecordKind>>();
    let all: BTreeSet<Vec<RecordKind>> = record.active.values().map(|sets| kinds(sets)).collect();
    problems.require(
        all.len() <= 1 && all.iter().all(|kinds| kinds.iter().collect::<BTreeSet<_>>().len() == kinds.len()),
        &format!("{path}.active"),
        "not one record set of the same types for each region",
        "with route53-health each region has one set of each type, and all have the same types",
    );
    for (region, sets) in &record.active {
        for (i, set) in sets.iter().enumerate() {
            check_set(set, &format!("{path}.active.{region}[{i}]"), problems);
        }
        let checked = sets.iter().all(|set| set.health_check_id.is_some());
        problems.require(
            checked || record.health_endpoints.contains_key(region),
            &format!("{path}.health-endpoints"),
            format!("none for {region}"),
            "specify where Route 53 reaches the agents of each region (host:port), or name a `health-check-id` \
             of your own",
        );
    }
    let at = format!("{path}.health-endpoints");
    check_regions(context, record.health_endpoints.keys(), &at, problems);
    for (region, endpoint) in &record.health_endpoints {
        check_endpoint(endpoint, &format!("{at}.{region}"), problems);
    }
}

fn check_set(set: &RecordSet, path: &str, problems: &mut Problems) {
    problems.require(
        set.routing == RoutingPolicy::Simple,
        path,
        "weights or roles beside `routing: route53-health`",
        "leave out weight, failover and set-identifier: `meshctl traffic init` gives each region its role",
    );
    let evaluates_target_health = matches!(set.data, RecordData::Alias { evaluate_target_health: true, .. });
    problems.require(
        !evaluates_target_health,
        &format!("{path}.alias.evaluate-target-health"),
        "Route 53 would also route by the target's health",
        "write false: with route53-health the agents alone decide, so that no client reaches a region that cannot write",
    );
}

fn check_endpoint(endpoint: &str, path: &str, problems: &mut Problems) {
    let split = endpoint.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok_and(|port| port > 0));
    let host = split.map(|(host, _)| host.trim_start_matches('[').trim_end_matches(']'));
    let address = host.and_then(|host| host.parse::<IpAddr>().ok());
    problems.require(
        host.is_some_and(|host| address.is_some() || is_host(host)),
        path,
        format!("{endpoint:?} is not host:port"),
        "like agents.us-east-1.example.com:9184, or a public address",
    );
    let is_local = |ip: Ipv4Addr| ip.is_link_local() || ip.is_unspecified();
    problems.require(
        !matches!(address, Some(IpAddr::V4(ip)) if is_local(ip)),
        path,
        format!("Route 53's health checkers cannot reach {endpoint}"),
        "give the public address of the agents, or their address in a VPC (docs/guides/dns.md)",
    );
}
