//! Names that follow health checks: do those exist, do they ask the agents, and do they say where the service is active?

use std::collections::BTreeMap;

use mesh_core::controller::routing::follows_health;
use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::kinds::route53::{failover_sets, url};
use mesh_core::manifest::{Manifest, TrafficRecord};
use mesh_providers::aws::error::ReadError;
use mesh_providers::survey::{Scene, bounded, failed};

use crate::dns::provider::zone::Listing;
use crate::route53::provider::Records;
use crate::route53::provider::client::Route53;
use crate::route53::provider::client::health::Asked;
use crate::route53::provider::health::{Checkers, checkers, differs};

/// Whether this region's agents can be asked at all.
pub(super) fn endpoint(scene: &Scene<'_>, examination: &Examination) -> Option<Finding> {
    let asked = examination.manifest.traffic.iter().any(|traffic| traffic.health_endpoints.contains_key(scene.region));
    if !follows_health(&examination.manifest) || !asked {
        return None;
    }
    let subject = format!("{} health endpoint", scene.region);
    Some(if scene.config.answers_checks {
        Finding::ok(subject, "this agent answers the health checks of Route 53")
    } else {
        Finding::problem(
            subject,
            "this agent answers no health checks, so the name would not follow a failover",
            "set `[traffic] listen` in the configuration of every agent, and restart it",
        )
    })
}

/// The preflight check of a failover to this region fails unless its agents reach a name server of the zone.
pub(super) async fn name_servers(records: &Records, scene: &Scene<'_>, record: &str) -> Option<Finding> {
    let subject = format!("{} route53 {record} name servers", scene.region);
    match bounded(&subject, records.reachable_authorities(record)).await {
        Ok(Ok(_)) => None,
        Ok(Err(reason)) => {
            Some(Finding::unknown(subject, reason, "let this region's agents reach them, then ask again"))
        }
        Err(finding) => Some(finding),
    }
}

pub(super) fn present(subject: &str, manifest: &Manifest, traffic: &TrafficRecord, listing: &Listing) -> Finding {
    let (service, sets) = (&manifest.service, failover_sets(&manifest.context(), traffic));
    match differs(&traffic.record, &sets.iter().collect::<Vec<_>>(), listing) {
        None => Finding::ok(subject, "has a failover set with a health check for each region"),
        Some(text) => Finding::problem(subject, text, format!("meshctl traffic init --service {service}")),
    }
}

/// Each health check of the name, once.
pub(super) async fn look(
    route53: &Route53,
    subject: &str,
    traffic: &TrafficRecord,
    examination: &Examination,
    listing: &Listing,
) -> Vec<Finding> {
    let mut checks: BTreeMap<&String, &String> = BTreeMap::new();
    for set in &listing.sets {
        if let Some((region, check)) = set.set_identifier.as_ref().zip(set.health_check_id.as_ref()) {
            checks.insert(region, check);
        }
    }
    let mut findings = Vec::new();
    for (region, check) in checks {
        let subject = format!("{subject} health check of {region}");
        let seen = async {
            let endpoint = traffic.health_endpoints.iter().find(|(known, _)| known.as_str() == region);
            let wanted = endpoint.map(|(region, at)| url(at, &examination.manifest.service, region));
            let asks = match wanted.as_deref().and_then(Asked::parse) {
                Some(asked) => route53.asks(check, &asked).await?,
                None => true,
            };
            Ok::<_, ReadError>((wanted, asks, route53.health_status(check).await?))
        };
        findings.push(match bounded(&subject, seen).await {
            Ok(Ok((Some(wanted), false, _))) => Finding::problem(
                subject,
                format!("{check} does not ask {wanted}"),
                format!("meshctl traffic init --service {}", examination.manifest.service),
            ),
            Ok(Ok((_, _, reports))) => judge(&subject, check, examination.active.as_str() == region, &reports),
            Ok(Err(error)) => failed(&subject, error),
            Err(finding) => finding,
        });
    }
    findings
}

fn judge(subject: &str, check: &str, is_active: bool, reports: &[String]) -> Finding {
    let open =
        "open the agents' port for Route 53's health checkers (docs/operations.md), and check that the agents run";
    match (checkers(reports), is_active) {
        (Checkers::Pass, true) => Finding::ok(subject, format!("{check} passes: traffic goes there")),
        (Checkers::Refused, false) => Finding::ok(subject, format!("{check} gets 503: traffic goes elsewhere")),
        (Checkers::Silent, _) => {
            Finding::unknown(subject, format!("{check} has sent no request yet"), "ask again in a minute")
        }
        (Checkers::Pass, false) => Finding::problem(
            subject,
            format!("{check} passes, and the service is active elsewhere"),
            "ask again in a minute; if nothing has changed, an agent there does not hear the leader: meshctl doctor",
        ),
        (Checkers::Refused, true) => Finding::problem(
            subject,
            format!("{check} gets 503, and the service is active there"),
            "ask again in a minute; if nothing has changed, see why the region has no lease: meshctl status",
        ),
        (Checkers::Fail(why), true) => {
            Finding::problem(subject, format!("{check} gets no answer from an agent: {why}"), open)
        }
        (Checkers::Fail(why), false) => Finding::problem(
            subject,
            format!("{check} gets no answer from an agent, so the name could not move there: {why}"),
            open,
        ),
    }
}

#[cfg(test)]
mod tests {
    use mesh_core::diagnostics::Level;

    use super::*;

    #[test]
    fn a_health_check_has_to_say_where_the_service_is_active() {
        let level = |is_active, report: &str| judge("x", "id", is_active, &[report.to_owned()]).level;
        for (is_active, report, wanted) in [
            (true, "Success: HTTP Status Code 200, OK", Level::Ok),
            (false, "Success: HTTP Status Code 200, OK", Level::Problem),
            (true, "Failure: HTTP Status Code 503, Service Unavailable", Level::Problem),
            (false, "Failure: HTTP Status Code 503, Service Unavailable", Level::Ok),
            (true, "Failure: Connection refused", Level::Problem),
            (false, "Failure: Connection refused", Level::Problem),
        ] {
            assert_eq!(level(is_active, report), wanted, "{is_active} {report}");
        }
        assert_eq!(judge("x", "id", true, &[]).level, Level::Unknown);
    }
}
