//! Checks names in Route 53: the zone, the token, the records, and the changes that a failover would send.

use std::time::Duration;

use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::manifest::{RecordSet, Routing, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_provider_api::records::token_name;
use mesh_providers::aws::error::ReadError;
use mesh_providers::diagnostics::{DiagnosticContext, read_failure, with_timeout};
use mesh_providers::dns::{self, Resolver};

use super::Route53Provider;
use super::client::Route53Client;
use crate::dns::provider::diagnose::{check_current_records, evaluate, evaluate_records};
use crate::dns::provider::zone::ZoneInfo;

mod conflicts;
mod health_routing;

/// A throttled read is repeated, because several regions read the same account.
const ATTEMPTS_MAX: u32 = 4;
/// Longer than a failover waits, and within the time limit of one part of the diagnostics.
const OTHER_ZONES_TIMEOUT: Duration = Duration::from_secs(20);
const DNS_PORT: u16 = 53;

pub(super) async fn run(context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
    let mut names: Vec<&TrafficRecord> = request.manifest.traffic.iter().collect();
    names.retain(|traffic| matches!(traffic.routing, Routing::Route53Records | Routing::Route53Health));
    if names.is_empty() {
        return Vec::new();
    }
    // Its own client and cache: a run must not queue behind these reads, and a fix must show at once.
    let provider =
        Route53Provider::connect(context.config, &context.aws, Resolver::new(context.config.nameservers.clone())).await;
    let mut diagnostics = Vec::new();
    if request.include_dns {
        diagnostics.extend(conflicts::check_registry(context).await);
    }
    diagnostics.extend(health_routing::check_endpoint(context, request));
    for traffic in names {
        diagnostics.extend(
            check_name(&provider, context, request, traffic).await.unwrap_or_else(|diagnostic| vec![diagnostic]),
        );
        if traffic.routing == Routing::Route53Health {
            diagnostics.extend(health_routing::name_servers(&provider, context, &traffic.record).await);
        }
    }
    diagnostics
}

async fn check_name(
    provider: &Route53Provider,
    context: &DiagnosticContext<'_>,
    request: &DiagnoseParams,
    traffic: &TrafficRecord,
) -> Result<Vec<Diagnostic>, Diagnostic> {
    let (route53, manifest, TrafficRecord { zone_id, record, .. }) = (provider.route53(), &request.manifest, traffic);
    let subject = format!("{} route53 {record}", context.region);
    if !request.include_dns {
        read_or_report(&subject, with_retries(|| route53.list(zone_id, record))).await?;
        return Ok(vec![Diagnostic::ok(subject, format!("can be read in zone {zone_id}"))]);
    }
    let sets: Vec<RecordSet> = traffic.active.values().flatten().cloned().collect();
    let state =
        with_timeout(&subject, with_retries(|| provider.inspect(zone_id, record, &sets, OTHER_ZONES_TIMEOUT))).await?;
    let state = state.map_err(|error| read_failure(&subject, error));
    let listing = match &state {
        Ok(state) => state.listing.clone(),
        // The records may be readable although the zone or a health check is not.
        Err(unread) => read_or_report(&subject, route53.list(zone_id, record)).await.map_err(|_| unread.clone())?,
    };
    let (subject, is_health_routed) = (format!("route53 {record}"), traffic.routing == Routing::Route53Health);
    let mut diagnostics = vec![match is_health_routed {
        true => health_routing::check_current_records(&subject, manifest, traffic, &listing),
        false => check_current_records(&subject, traffic, &request.active, manifest.service.as_str(), &listing),
    }];
    match state {
        Ok(state) => {
            diagnostics.extend(evaluate(&subject, traffic, request, &state));
            diagnostics.extend(
                traffic
                    .active
                    .keys()
                    .filter_map(|region| check_vpc_association(&subject, region, zone_id, &state.zone)),
            );
            diagnostics.extend(
                state
                    .other_zones
                    .iter()
                    .filter_map(|issue| conflicts::check_other_zone(&subject, manifest, traffic, issue)),
            );
        }
        Err(unread) => {
            diagnostics.push(unread);
            diagnostics.extend(evaluate_records(&subject, traffic, request, &listing));
        }
    }
    let owners = read_or_report(&subject, conflicts::check_controllers(route53, &subject, traffic)).await;
    diagnostics.extend(owners.unwrap_or_else(|diagnostic| vec![diagnostic]));
    diagnostics.push(check_name_servers(context, route53, traffic).await);
    if is_health_routed {
        diagnostics.extend(health_routing::check_health_checks(route53, &subject, traffic, request, &listing).await);
    }
    Ok(diagnostics)
}

/// Returns the result of a read, or a diagnostic with the cause of its failure.
async fn read_or_report<T>(subject: &str, read: impl Future<Output = Result<T, ReadError>>) -> Result<T, Diagnostic> {
    with_timeout(subject, read).await?.map_err(|error| read_failure(subject, error))
}

/// A private zone answers only in the VPCs that it is associated with.
fn check_vpc_association(subject: &str, region: &RegionId, zone_id: &str, zone: &ZoneInfo) -> Option<Diagnostic> {
    let is_unassociated =
        zone.is_private && !zone.vpc_regions.is_empty() && !zone.vpc_regions.contains(region.as_str());
    is_unassociated.then(|| {
        let text =
            format!("is in a private zone that is associated with no VPC of {region}: clients there cannot resolve it");
        let hint = format!(
            "aws route53 associate-vpc-with-hosted-zone --hosted-zone-id {zone_id} --vpc VPCRegion={region},VPCId=VPC"
        );
        Diagnostic::warning(subject, text, hint)
    })
}

async fn with_retries<T, F: Future<Output = Result<T, ReadError>>>(read: impl Fn() -> F) -> Result<T, ReadError> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        match read().await {
            Err(ReadError::Unreadable(_)) if attempts < ATTEMPTS_MAX => {}
            read => return read,
        }
    }
}

/// The zone's own name servers are queried when a reply was lost.
async fn check_name_servers(
    context: &DiagnosticContext<'_>,
    route53: &Route53Client,
    traffic: &TrafficRecord,
) -> Diagnostic {
    let subject = format!("route53 {} name servers", traffic.record);
    let hint = "open UDP and TCP port 53 from the agents, or set dns.route53_nameservers of the agents";
    let mut addresses = context.config.route53_nameservers.clone();
    if addresses.is_empty() {
        let names = match with_timeout(&subject, route53.name_servers(&traffic.zone_id)).await {
            Ok(Ok(names)) => names,
            Ok(Err(error)) => return read_failure(&subject, error),
            Err(diagnostic) => return diagnostic,
        };
        for name in names.iter().take(2) {
            let resolved = Resolver::new(context.config.nameservers.clone()).addresses(name).await.unwrap_or_default();
            addresses.extend(resolved.first().map(|ip| std::net::SocketAddr::new(*ip, DNS_PORT)));
        }
    }
    let mut last_error = "the zone has none that can be resolved".to_owned();
    for server in addresses {
        match dns::txt(server, &token_name(&traffic.record)).await {
            Ok(_) => return Diagnostic::ok(subject, format!("answer ({server})")),
            Err(reason) => last_error = reason,
        }
    }
    Diagnostic::warning(subject, format!("do not answer: {last_error}"), hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_zone_without_a_vpc_in_a_region_is_reported() {
        let west = RegionId::new("us-west-2").expect("a region");
        let zone = |is_private, vpcs: &[&str]| ZoneInfo {
            is_private,
            vpc_regions: vpcs.iter().map(|region| (*region).to_owned()).collect(),
            ..ZoneInfo::default()
        };
        let diagnostic =
            check_vpc_association("x", &west, "Z1", &zone(true, &["us-east-1"])).expect("nobody there is answered");
        assert!(diagnostic.remediation.contains("associate-vpc-with-hosted-zone"), "{diagnostic:?}");
        assert_eq!(check_vpc_association("x", &west, "Z1", &zone(true, &["us-east-1", "us-west-2"])), None);
        assert_eq!(check_vpc_association("x", &west, "Z1", &zone(true, &[])), None, "not told is not none");
        assert_eq!(check_vpc_association("x", &west, "Z1", &zone(false, &[])), None);
    }
}
