//! The `aws` commands that create health checks of agents without a public address.
//!
//! AWS's Rust SDK lacks `CreateHealthCheckSource` and `EndpointType`. `traffic init` finds the checks by their
//! endpoints. `tests/facts.py` compares the names in these commands with AWS's service model.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddrV4};

use mesh_model::ids::RegionId;
use serde_json::{Value, json};

use super::{FAILURE_THRESHOLD, REQUEST_INTERVAL_S, is_private, url};
use crate::ServiceContext;

/// The lines of a shell script, with comments. Empty if the service has no private health endpoint.
pub fn private_check_commands(context: &ServiceContext<'_>) -> Vec<String> {
    context.regions.keys().flat_map(|region| of_region(context, region)).collect()
}

/// The commands for one region. The source is in the other region, because a check runs only in its source's region and
/// must survive the region that it probes.
fn of_region(context: &ServiceContext<'_>, region: &RegionId) -> Vec<String> {
    let endpoints = context.traffic.iter().filter_map(|record| record.health_endpoints.get(region));
    // Route 53 refuses a private check of a public address; `traffic init` creates a public one.
    let is_public = |endpoint: &str| {
        endpoint.parse::<SocketAddrV4>().is_ok() && !is_private(&url(endpoint, context.service, region))
    };
    let endpoints: BTreeSet<&String> = endpoints.filter(|endpoint| !is_public(endpoint)).collect();
    let other = context.regions.keys().find(|other| *other != region);
    let Some(other) = other.filter(|_| !endpoints.is_empty()) else { return Vec::new() };
    let subnet = |nth: u8| {
        json!({
            "AvailabilityZoneId": format!("<zone id {nth}>"),
            "SubnetId": format!("<subnet {nth}>"),
            "SecurityGroupIdList": ["<security group>"],
        })
    };
    let source = json!({ "VpcId": format!("<VPC in {other}>"), "SubnetConfigurationList": ([1, 2, 3].map(subnet)) });
    let id = format!("<id of the source in {other}>");
    let mut lines = vec![
        format!(
            "# The agents of {region} are checked from a VPC in {other} that reaches them. Services can share a source."
        ),
        "# Give one subnet in each zone that Route 53 uses for private checks there: two or three. Zone ids look like usw2-az1."
            .to_owned(),
        format!(
            "aws route53 create-health-check-source --caller-reference \"mesh-{other}-$(date +%s)\" \
             --health-check-source-config '{source}'"
        ),
        "# Repeat until the status is CREATE_COMPLETED. After CREATE_FAILED, StatusReason contains the cause.".to_owned(),
        format!("aws route53 get-health-check-source --health-check-source-id '{id}'"),
    ];
    let checks = endpoints.into_iter().filter_map(|endpoint| check(&url(endpoint, context.service, region), &id));
    lines.extend(checks.zip(1..).map(|(config, nth): (Value, u32)| {
        format!(
            "aws route53 create-health-check --caller-reference \"mesh-{region}-{nth}-$(date +%s)\" \
             --health-check-config '{config}'"
        )
    }));
    lines
}

fn check(url: &str, source: &str) -> Option<Value> {
    let (endpoint, path) = url.strip_prefix("http://")?.split_once('/')?;
    let (host, port) = endpoint.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let host_key = if host.parse::<IpAddr>().is_ok() { "IPAddress" } else { "FullyQualifiedDomainName" };
    Some(json!({
        "Type": "HTTP",
        "EndpointType": "PRIVATE",
        "HealthCheckSourceId": source,
        host_key: host,
        "Port": port.parse::<u16>().ok()?,
        "ResourcePath": format!("/{path}"),
        "RequestInterval": REQUEST_INTERVAL_S,
        "FailureThreshold": FAILURE_THRESHOLD,
    }))
}
