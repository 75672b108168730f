//! Checks names in Route 53: the zone, the token, the records, and the changes that a failover would send.

use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::manifest::{Steer, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_provider_api::records::token_name;
use mesh_providers::aws::error::ReadError;
use mesh_providers::dns::{self, Resolver};
use mesh_providers::survey::{PART_MAX, Scene, bounded, failed};
use tokio::time::Instant;

use super::client::{Route53, for_route53};
use super::zones::{Name, Zones};
use crate::dns::provider::check::refusals;
use crate::dns::provider::diagnose::{judge, present};
use crate::dns::provider::targets;
use crate::dns::provider::zone::{Listing, Missing, ZoneSeen};

mod beside;
mod steered;

/// A throttled read is repeated, because several regions read the same account.
const TRIES: u32 = 4;
const DNS_PORT: u16 = 53;

pub(super) async fn look(scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
    let mut names: Vec<&TrafficRecord> = examination.manifest.traffic.iter().collect();
    names.retain(|traffic| matches!(traffic.steer, Steer::Route53Records | Steer::Route53Health));
    if names.is_empty() {
        return Vec::new();
    }
    let route53 = Route53::new(&for_route53(&scene.aws, scene.region, &scene.config.aws).await);
    let mut findings = Vec::new();

    let (zones, resolver) = (Zones::default(), Resolver::new(scene.config.nameservers.clone()));
    if examination.names {
        findings.extend(beside::registry(scene).await);
    }
    findings.extend(steered::endpoint(scene, examination));
    for traffic in names {
        let subject = format!("{} route53 {}", scene.region, traffic.record);
        match bounded(&subject, listing(&route53, traffic)).await {
            Err(finding) => findings.push(finding),
            Ok(Err(error)) => findings.push(failed(&subject, error)),
            Ok(Ok(_)) if !examination.names => {
                findings.push(Finding::ok(subject, format!("can be read in zone {}", traffic.zone_id)));
            }
            Ok(Ok(listing)) => {
                let subject = format!("route53 {}", traffic.record);
                findings.push(match traffic.steer == Steer::Route53Health {
                    true => steered::present(&subject, &examination.manifest, traffic, &listing),
                    false => {
                        present(&subject, traffic, &examination.active, examination.manifest.service.as_str(), &listing)
                    }
                });
                findings.extend(judge(&subject, traffic, examination, &listing));
                match &all_read(&subject, route53.zone(&traffic.zone_id)).await {
                    Ok(zone) => {
                        let name = Name { zone_id: &traffic.zone_id, zone, record: &traffic.record, listing: &listing };
                        let rules = all_read(&subject, refused(&route53, &resolver, &subject, traffic, &name)).await;
                        findings.extend(rules.unwrap_or_else(|finding| vec![finding]));
                        let remarks = zones.look(&route53, &resolver, &name, Instant::now() + PART_MAX).await;
                        let judged = |remark| beside::other_zone(&subject, &examination.manifest, traffic, remark);
                        findings.extend(remarks.iter().filter_map(judged));
                    }
                    Err(finding) => findings.push(finding.clone()),
                }
                let owners = all_read(&subject, beside::controllers(&route53, &subject, traffic)).await;
                findings.extend(owners.unwrap_or_else(|finding| vec![finding]));
                findings.push(servers(scene, &route53, traffic).await);
                if traffic.steer == Steer::Route53Health {
                    findings.extend(steered::look(&route53, &subject, traffic, examination, &listing).await);
                }
            }
        }
    }
    findings
}

/// Returns the result of a read, or a finding that says why it failed.
async fn all_read<T>(subject: &str, read: impl Future<Output = Result<T, ReadError>>) -> Result<T, Finding> {
    bounded(subject, read).await?.map_err(|error| failed(subject, error))
}

/// Finds the changes that Route 53 would refuse in a failover to each region.
async fn refused(
    route53: &Route53,
    resolver: &Resolver,
    subject: &str,
    traffic: &TrafficRecord,
    &Name { zone, listing, .. }: &Name<'_>,
) -> Result<Vec<Finding>, ReadError> {
    let mut findings = Vec::new();
    findings.extend(traffic.active.keys().filter_map(|region| unheard(subject, region, &traffic.zone_id, zone)));
    let mut is_unknown = false;
    for (region, sets) in &traffic.active {
        let load_balancers = targets::doubtful(resolver, sets).await;
        let missing = Missing { load_balancers, ..route53.missing(&traffic.zone_id, &traffic.record, sets).await? };
        is_unknown |= missing.protected.is_none();
        let reasons = refusals(&traffic.record, sets, zone, listing, &missing);
        findings.extend(reasons.iter().map(|reason| refusal_finding(subject, region, reason)));
        findings.extend(missing.unknown().map(|(name, why)| {
            let text =
                format!("for {region} points at {name}, and it is not known whether that load balancer exists: {why}");
            Finding::unknown(subject, text, "let the agents resolve public names (`[dns] nameservers`), then ask again")
        }));
    }
    findings.extend(is_unknown.then(|| {
        Finding::warning(
            subject,
            "it is not known whether Route 53 protects the name from changes",
            "allow route53:ListResourceRecordSetProtections to the agents' role (deploy/iam has the policy), then ask again",
        )
    }));
    Ok(findings)
}

/// A private zone answers only in the VPCs that it is associated with.
fn unheard(subject: &str, region: &RegionId, zone_id: &str, zone: &ZoneSeen) -> Option<Finding> {
    let is_silent = zone.is_private && !zone.vpc_regions.is_empty() && !zone.vpc_regions.contains(region.as_str());
    is_silent.then(|| {
        let text = format!("lies in a private zone that answers in no VPC of {region}: nothing there finds the name");
        let remedy = format!(
            "aws route53 associate-vpc-with-hosted-zone --hosted-zone-id {zone_id} --vpc VPCRegion={region},VPCId=VPC"
        );
        Finding::warning(subject, text, remedy)
    })
}

fn refusal_finding(subject: &str, region: &RegionId, reason: &Problem) -> Finding {
    let (text, remedy) = (&reason.message, reason.hint_or("correct the manifest"));
    Finding::problem(subject, format!("Route 53 would refuse the answer for {region}: {text}"), remedy)
}

async fn listing(route53: &Route53, traffic: &TrafficRecord) -> Result<Listing, ReadError> {
    let mut tried = 0;
    loop {
        tried += 1;
        match route53.list(&traffic.zone_id, &traffic.record).await {
            Err(ReadError::Unreadable(_)) if tried < TRIES => {}
            read => return read,
        }
    }
}

/// The zone's own name servers are asked when a reply was lost.
async fn servers(scene: &Scene<'_>, route53: &Route53, traffic: &TrafficRecord) -> Finding {
    let subject = format!("route53 {} name servers", traffic.record);
    let remedy = "open UDP and TCP port 53 from the agents, or set dns.route53_nameservers of the agents";
    let mut addresses = scene.config.route53_nameservers.clone();
    if addresses.is_empty() {
        let names = match bounded(&subject, route53.name_servers(&traffic.zone_id)).await {
            Ok(Ok(names)) => names,
            Ok(Err(error)) => return failed(&subject, error),
            Err(finding) => return finding,
        };
        for name in names.iter().take(2) {
            let found = Resolver::new(scene.config.nameservers.clone()).addresses(name).await.unwrap_or_default();
            addresses.extend(found.first().map(|ip| std::net::SocketAddr::new(*ip, DNS_PORT)));
        }
    }
    let mut why = "the zone has none that can be resolved".to_owned();
    for server in addresses {
        match dns::txt(server, &token_name(&traffic.record)).await {
            Ok(_) => return Finding::ok(subject, format!("answer ({server})")),
            Err(reason) => why = reason,
        }
    }
    Finding::warning(subject, format!("do not answer: {why}"), remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_zone_that_answers_nowhere_in_a_region_is_named() {
        let west = RegionId::new("us-west-2").expect("a region");
        let zone = |is_private, vpcs: &[&str]| ZoneSeen {
            is_private,
            vpc_regions: vpcs.iter().map(|region| (*region).to_owned()).collect(),
            ..ZoneSeen::default()
        };
        let found = unheard("x", &west, "Z1", &zone(true, &["us-east-1"])).expect("nobody there is answered");
        assert!(found.mend.contains("associate-vpc-with-hosted-zone"), "{found:?}");
        assert_eq!(unheard("x", &west, "Z1", &zone(true, &["us-east-1", "us-west-2"])), None);
        assert_eq!(unheard("x", &west, "Z1", &zone(true, &[])), None, "not told is not none");
        assert_eq!(unheard("x", &west, "Z1", &zone(false, &[])), None);
    }
}
