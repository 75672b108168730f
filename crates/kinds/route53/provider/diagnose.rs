//! Checks names in Route 53: the zone, the token, the records, and the changes that a failover would send.

use std::time::Duration;

use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::manifest::{RecordSet, Steer, TrafficRecord};
use mesh_core::model::ids::RegionId;
use mesh_provider_api::records::token_name;
use mesh_providers::aws::error::ReadError;
use mesh_providers::dns::{self, Resolver};
use mesh_providers::survey::{Scene, bounded, failed};

use super::Records;
use super::client::Route53;
use crate::dns::provider::diagnose::{judge, judge_records, present};
use crate::dns::provider::zone::ZoneSeen;

mod beside;
mod steered;

/// A throttled read is repeated, because several regions read the same account.
const TRIES: u32 = 4;
/// Longer than a failover waits, and within the time limit of one part of a survey.
const OTHER_ZONES_WITHIN: Duration = Duration::from_secs(20);
const DNS_PORT: u16 = 53;

pub(super) async fn look(scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
    let mut names: Vec<&TrafficRecord> = examination.manifest.traffic.iter().collect();
    names.retain(|traffic| matches!(traffic.steer, Steer::Route53Records | Steer::Route53Health));
    if names.is_empty() {
        return Vec::new();
    }
    // Its own client and cache: a run must not queue behind these reads, and a fix must show at once.
    let records = Records::connect(scene.config, &scene.aws, Resolver::new(scene.config.nameservers.clone())).await;
    let mut findings = Vec::new();
    if examination.names {
        findings.extend(beside::registry(scene).await);
    }
    findings.extend(steered::endpoint(scene, examination));
    for traffic in names {
        findings.extend(name(&records, scene, examination, traffic).await.unwrap_or_else(|finding| vec![finding]));
        if traffic.steer == Steer::Route53Health {
            findings.extend(steered::name_servers(&records, scene, &traffic.record).await);
        }
    }
    findings
}

async fn name(
    records: &Records,
    scene: &Scene<'_>,
    examination: &Examination,
    traffic: &TrafficRecord,
) -> Result<Vec<Finding>, Finding> {
    let (route53, manifest, TrafficRecord { zone_id, record, .. }) =
        (records.route53(), &examination.manifest, traffic);
    let subject = format!("{} route53 {record}", scene.region);
    if !examination.names {
        all_read(&subject, retried(|| route53.list(zone_id, record))).await?;
        return Ok(vec![Finding::ok(subject, format!("can be read in zone {zone_id}"))]);
    }
    let sets: Vec<RecordSet> = traffic.active.values().flatten().cloned().collect();
    let seen = bounded(&subject, retried(|| records.inspect(zone_id, record, &sets, OTHER_ZONES_WITHIN))).await?;
    let seen = seen.map_err(|error| failed(&subject, error));
    let listing = match &seen {
        Ok(seen) => seen.listing.clone(),
        // The records may be readable although the zone or a health check is not.
        Err(unread) => all_read(&subject, route53.list(zone_id, record)).await.map_err(|_| unread.clone())?,
    };
    let (subject, follows_health) = (format!("route53 {record}"), traffic.steer == Steer::Route53Health);
    let mut findings = vec![match follows_health {
        true => steered::present(&subject, manifest, traffic, &listing),
        false => present(&subject, traffic, &examination.active, manifest.service.as_str(), &listing),
    }];
    match seen {
        Ok(seen) => {
            findings.extend(judge(&subject, traffic, examination, &seen));
            findings.extend(traffic.active.keys().filter_map(|region| unheard(&subject, region, zone_id, &seen.zone)));
            findings.extend(
                seen.other_zones.iter().filter_map(|remark| beside::other_zone(&subject, manifest, traffic, remark)),
            );
        }
        Err(unread) => {
            findings.push(unread);
            findings.extend(judge_records(&subject, traffic, examination, &listing));
        }
    }
    let owners = all_read(&subject, beside::controllers(route53, &subject, traffic)).await;
    findings.extend(owners.unwrap_or_else(|finding| vec![finding]));
    findings.push(servers(scene, route53, traffic).await);
    if follows_health {
        findings.extend(steered::look(route53, &subject, traffic, examination, &listing).await);
    }
    Ok(findings)
}

/// Returns the result of a read, or a finding that says why it failed.
async fn all_read<T>(subject: &str, read: impl Future<Output = Result<T, ReadError>>) -> Result<T, Finding> {
    bounded(subject, read).await?.map_err(|error| failed(subject, error))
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

async fn retried<T, F: Future<Output = Result<T, ReadError>>>(read: impl Fn() -> F) -> Result<T, ReadError> {
    let mut tried = 0;
    loop {
        tried += 1;
        match read().await {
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
