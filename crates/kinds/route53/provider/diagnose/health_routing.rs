//! Diagnostics for health check routing: the health checks exist, probe the agents, and pass only in the active region.

use mesh_core::controller::routing::is_health_routed;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::kinds::route53::{failover_sets, url};
use mesh_core::manifest::{Manifest, TrafficRecord};
use mesh_providers::aws::error::ReadError;
use mesh_providers::diagnostics::{DiagnosticContext, read_failure, with_timeout};

use crate::dns::provider::zone::RecordListing;
use crate::route53::provider::Route53Provider;
use crate::route53::provider::client::Route53Client;
use crate::route53::provider::client::health::HealthCheckTarget;
use crate::route53::provider::health::{
    CheckerStatus, checker_status, checks_by_region, failover_set_mismatch, unreachable_agents,
};

/// Checks that this agent serves the health endpoint.
pub(super) fn check_endpoint(context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Option<Diagnostic> {
    let has_endpoint =
        request.manifest.traffic.iter().any(|traffic| traffic.health_endpoints.contains_key(context.region));
    if !is_health_routed(&request.manifest) || !has_endpoint {
        return None;
    }
    let subject = format!("{} health endpoint", context.region);
    Some(if context.config.serves_health_checks {
        Diagnostic::ok(subject, "this agent answers the health checks of Route 53")
    } else {
        Diagnostic::problem(
            subject,
            "this agent answers no health checks, so a failover would not reroute the DNS name",
            "set `[traffic] listen` in the configuration of every agent, and restart it",
        )
    })
}

/// The preflight check of a failover to this region fails unless its agents reach a name server of the zone.
pub(super) async fn name_servers(
    records: &Route53Provider,
    context: &DiagnosticContext<'_>,
    record: &str,
) -> Option<Diagnostic> {
    let subject = format!("{} route53 {record} name servers", context.region);
    match with_timeout(&subject, records.reachable_authorities(record)).await {
        Ok(Ok(_)) => None,
        Ok(Err(reason)) => {
            Some(Diagnostic::unknown(subject, reason, "let this region's agents reach them, then check again"))
        }
        Err(diagnostic) => Some(diagnostic),
    }
}

pub(super) fn check_current_records(
    subject: &str,
    manifest: &Manifest,
    traffic: &TrafficRecord,
    listing: &RecordListing,
) -> Diagnostic {
    let (service, sets) = (&manifest.service, failover_sets(&manifest.context(), traffic));
    match failover_set_mismatch(&traffic.record, &sets.iter().collect::<Vec<_>>(), listing) {
        None => Diagnostic::ok(subject, "has a failover set with a health check for each region"),
        Some(text) => Diagnostic::problem(subject, text, format!("meshctl traffic init --service {service}")),
    }
}

/// Each health check of the name, once.
pub(super) async fn check_health_checks(
    route53: &Route53Client,
    subject: &str,
    traffic: &TrafficRecord,
    request: &DiagnoseParams,
    listing: &RecordListing,
) -> Vec<Diagnostic> {
    let checks = checks_by_region(listing);
    let mut diagnostics = Vec::new();
    for (region, check) in &checks {
        let subject = format!("{subject} health check of {region}");
        let read = async {
            let endpoint = traffic.health_endpoints.iter().find(|(id, _)| id.as_str() == region);
            let expected = endpoint.map(|(region, address)| url(address, &request.manifest.service, region));
            let is_match = match expected.as_deref().and_then(HealthCheckTarget::parse) {
                Some(target) => route53.health_check_matches(check, &target).await?,
                None => true,
            };
            Ok::<_, ReadError>((expected, is_match, route53.health_status(check).await?))
        };
        diagnostics.push(match with_timeout(&subject, read).await {
            Ok(Ok((Some(expected), false, _))) => Diagnostic::problem(
                subject,
                format!("{check} does not probe {expected}"),
                format!("meshctl traffic init --service {}", request.manifest.service),
            ),
            Ok(Ok((_, _, reports))) => evaluate(&subject, check, request.active.as_str() == region, &reports),
            Ok(Err(error)) => read_failure(&subject, error),
            Err(diagnostic) => diagnostic,
        });
    }
    diagnostics
}

fn evaluate(subject: &str, check: &str, is_active: bool, reports: &[String]) -> Diagnostic {
    match (checker_status(reports), is_active) {
        (CheckerStatus::Pass, true) => Diagnostic::ok(subject, format!("{check} passes: traffic goes there")),
        (CheckerStatus::Refused, false) => Diagnostic::ok(subject, format!("{check} gets 503: traffic goes elsewhere")),
        (CheckerStatus::NoData, _) => {
            Diagnostic::unknown(subject, format!("{check} has sent no request yet"), "check again in a minute")
        }
        (CheckerStatus::Pass, false) => Diagnostic::problem(
            subject,
            format!("{check} passes, and the service is active elsewhere"),
            "check again in a minute; if nothing has changed, an agent there has no contact with the leader: \
             meshctl doctor",
        ),
        (CheckerStatus::Refused, true) => Diagnostic::problem(
            subject,
            format!("{check} gets 503, and the service is active there"),
            "check again in a minute; if nothing has changed, find out why the region has no lease: meshctl \
             status",
        ),
        (CheckerStatus::Fail(reason), _) => {
            let problem = unreachable_agents(check, &reason);
            Diagnostic::problem(subject, &problem.message, problem.hint_or(""))
        }
    }
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::DiagnosticLevel;

    use super::*;

    #[test]
    fn a_health_check_must_pass_only_in_the_active_region() {
        let level = |is_active, report: &str| evaluate("x", "id", is_active, &[report.to_owned()]).level;
        for (is_active, report, expected) in [
            (true, "Success: HTTP Status Code 200, OK", DiagnosticLevel::Ok),
            (false, "Success: HTTP Status Code 200, OK", DiagnosticLevel::Problem),
            (true, "Failure: HTTP Status Code 503, Service Unavailable", DiagnosticLevel::Problem),
            (false, "Failure: HTTP Status Code 503, Service Unavailable", DiagnosticLevel::Ok),
            (true, "Failure: Connection refused", DiagnosticLevel::Problem),
            (false, "Failure: Connection refused", DiagnosticLevel::Problem),
        ] {
            assert_eq!(level(is_active, report), expected, "{is_active} {report}");
        }
        assert_eq!(evaluate("x", "id", true, &[]).level, DiagnosticLevel::Unknown);
    }
}
