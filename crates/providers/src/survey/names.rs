//! Checks names: that the zone and the token exist, that the records match the manifest, and that the records which a
//! failover would write are valid.

use std::collections::BTreeSet;

use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::manifest::{RecordData, RecordSet, Routing, Steer, TrafficRecord, WriterMode};
use mesh_core::model::aws::elb;
use mesh_core::model::ids::RegionId;
use tokio::time::Instant;

use super::{PART_MAX, Scene, bounded, failed, looks};
use crate::aws::config::for_route53;
use crate::aws::error::ReadError;
use crate::aws::route53::Route53;
use crate::dns::{self, Resolver};
use crate::route53::check::refusals;
use crate::route53::targets;
use crate::route53::zones::{Name, Zones};
use crate::zone::name::{normal_set, token_name};
use crate::zone::{Listing, Missing, ZoneSeen};

mod beside;
mod steered;
mod updated;

/// With a longer TTL clients keep using the old region for minutes ("DNS not propagating" in many runbooks).
const TTL_MAX_S: u32 = 60;
/// A throttled read is repeated, because several regions read the same account.
const TRIES: u32 = 4;
const DNS_PORT: u16 = 53;

pub(super) async fn look(scene: &Scene<'_>, examination: &Examination) -> Vec<Finding> {
    if !examination.manifest.regions.contains_key(scene.region) {
        return Vec::new();
    }
    let route53 = Route53::new(&for_route53(&scene.aws, scene.region, &scene.config.aws).await);
    let mut findings = Vec::new();
    if examination.names && examination.manifest.traffic.is_empty() {
        findings.push(without_names(examination));
    }
    let is_in_route53 = |traffic: &TrafficRecord| !matches!(traffic.steer, Steer::Rfc2136 | Steer::MeshDns);
    let in_route53 = examination.manifest.traffic.iter().any(is_in_route53);
    let (zones, resolver) = (Zones::default(), Resolver::new(scene.config.nameservers.clone()));
    if examination.names && in_route53 {
        findings.extend(beside::registry(scene).await);
    }
    findings.extend(steered::endpoint(scene, examination));
    for traffic in &examination.manifest.traffic {
        if traffic.steer == Steer::Rfc2136 {
            findings.extend(updated::look(scene, traffic, examination).await);
            continue;
        }
        if traffic.steer == Steer::MeshDns {
            findings.extend(looks::served(scene, examination, traffic).await);
            continue;
        }
        let subject = format!("{} route53 {}", scene.region, traffic.record);
        match bounded(&subject, listing(&route53, traffic)).await {
            Err(finding) => findings.push(finding),
            Ok(Err(error)) => findings.push(failed(&subject, error)),
            Ok(Ok(_)) if !examination.names => {
                findings.push(Finding::ok(subject, format!("can be read in zone {}", traffic.zone_id)));
            }
            Ok(Ok(listing)) => {
                let subject = format!("route53 {}", traffic.record);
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

fn without_names(examination: &Examination) -> Finding {
    let service = &examination.manifest.service;
    Finding::warning(
        format!("{service} traffic"),
        "the manifest names no DNS record: after a failover clients go on to the closed region, unless they find the new one \
         by other means",
        "name its records under `traffic` (docs/manifest.md); if a proxy or a queue leads the clients, nothing has to be done",
    )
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

fn refusal_finding(subject: &str, region: &RegionId, reason: &str) -> Finding {
    let (text, remedy) = reason.rsplit_once(": ").unwrap_or((reason, "correct the manifest"));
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

fn judge(subject: &str, traffic: &TrafficRecord, examination: &Examination, listing: &Listing) -> Vec<Finding> {
    let service = examination.manifest.service.as_str();
    let mut findings = vec![match traffic.steer {
        Steer::Route53Records | Steer::Rfc2136 | Steer::MeshDns => {
            present(subject, traffic, &examination.active, service, listing)
        }
        Steer::Route53Health => steered::present(subject, &examination.manifest, traffic, listing),
    }];
    findings.push(token(subject, examination, listing));
    findings.extend(beside::browsers(subject, listing));
    let is_single = examination.manifest.writer == WriterMode::Single;
    for (region, sets) in &traffic.active {
        findings.extend(sets.iter().filter_map(|set| declared(subject, region, set)));
        findings.extend(elsewhere(subject, region, sets));
        findings.extend(reserve(subject, region, traffic).filter(|_| is_single));
    }
    findings.extend(alike(subject, traffic));
    findings
}

fn normal(sets: &[RecordSet]) -> BTreeSet<RecordSet> {
    sets.iter().map(normal_set).collect()
}

fn present(subject: &str, traffic: &TrafficRecord, active: &RegionId, service: &str, listing: &Listing) -> Finding {
    if let Some(foreign) = listing.foreign.first() {
        let text = format!("has a record set that a manifest cannot express: {foreign}");
        return Finding::problem(subject, text, "use simple, weighted or failover routing for this name");
    }
    let found = normal(&listing.sets);
    let of = |region: &RegionId| traffic.active.get(region).map(|sets| normal(sets)).unwrap_or_default();
    if found == of(active) {
        return Finding::ok(subject, format!("answers what the manifest says for {active}"));
    }
    let shown: Vec<String> = found.iter().map(describe).collect();
    let shown = if shown.is_empty() { "has no record set".to_owned() } else { format!("is {}", shown.join("; ")) };
    let leads_to = destinations(&found);
    if let Some(other) = traffic.active.keys().find(|region| *region != active && leads_to == destinations(&of(region)))
    {
        return Finding::astray(subject, service, other, active);
    }
    let wanted: Vec<String> = of(active).iter().map(describe).collect();
    let text = format!("{shown}, and the manifest says for {active}: {}", wanted.join("; "));
    let remedy = format!("correct `active.{active}` of {} in the manifest, or the record", traffic.name);
    Finding::problem(subject, text, remedy)
}

/// Where record sets lead clients: another TTL or health evaluation does not make it another region.
fn destinations(sets: &BTreeSet<RecordSet>) -> BTreeSet<RecordSet> {
    let destination = |set: &RecordSet| {
        let data = match set.data.clone() {
            RecordData::Alias { zone_id, dns_name, .. } => {
                RecordData::Alias { zone_id, dns_name, evaluate_target_health: false }
            }
            RecordData::Values { values, .. } => RecordData::Values { ttl_seconds: 0, values },
        };
        RecordSet { data, ..set.clone() }
    };
    sets.iter().map(destination).collect()
}

fn describe(set: &RecordSet) -> String {
    let data = match &set.data {
        RecordData::Alias { zone_id, dns_name, evaluate_target_health } => {
            format!("alias to {dns_name} in zone {zone_id}, evaluate-target-health {evaluate_target_health}")
        }
        RecordData::Values { ttl_seconds, values } => format!("{} for {ttl_seconds}s", values.join(", ")),
    };
    let identifier = set.set_identifier.as_ref().map(|id| format!(" ({id})")).unwrap_or_default();
    format!("{}{identifier} {data}", set.kind.as_str())
}

fn token(subject: &str, examination: &Examination, listing: &Listing) -> Finding {
    let service = &examination.manifest.service;
    match listing.tokens.as_slice() {
        [] if !examination.armed => Finding::warning(
            subject,
            "has no fencing token yet",
            format!("meshctl arm {service}, then: meshctl traffic setup --service {service}"),
        ),
        [] => Finding::problem(
            subject,
            "has no fencing token, so a failover would be held at this record",
            format!("meshctl traffic setup --service {service}"),
        ),
        [one] if one.is_simple && one.values.len() == 1 => {
            let value = one.values.first().map(String::as_str).unwrap_or_default();
            Finding::ok(subject, format!("carries the fencing token {}", value.trim_matches('"')))
        }
        _ => Finding::problem(
            subject,
            "has more than one fencing token",
            format!("leave one value at TXT _mesh.{}", subject.rsplit(' ').next().unwrap_or(subject)),
        ),
    }
}

/// Checks a record set that the manifest would write.
fn declared(subject: &str, region: &RegionId, set: &RecordSet) -> Option<Finding> {
    match &set.data {
        RecordData::Values { ttl_seconds, .. } if *ttl_seconds > TTL_MAX_S => {
            let text = format!(
                "for {region} may be kept for {ttl_seconds} s: clients go to the old region for up to that time"
            );
            Some(Finding::warning(subject, text, format!("write `ttl: {TTL_MAX_S}s` for {region}")))
        }
        RecordData::Values { .. } => None,
        RecordData::Alias { zone_id, dns_name, .. } => {
            let wanted = elb::zone_of(dns_name)?;
            if wanted != zone_id {
                let of = elb::region_of_zone(zone_id).map(|of| format!(", which is that of {of}")).unwrap_or_default();
                let text = format!("for {region} names zone {zone_id}{of}; {dns_name} is in zone {wanted}");
                let remedy = format!("write `zone-id: {wanted}` for the alias of {region}");
                return Some(Finding::problem(subject, text, remedy));
            }
            None
        }
    }
}

/// The region of the load balancer that a set answers.
fn region_of(set: &RecordSet) -> Option<&str> {
    match &set.data {
        RecordData::Alias { dns_name, .. } => elb::region_of(dns_name),
        RecordData::Values { values, .. } => elb::region_of(values.first()?),
    }
}

/// Warns if no set for a region leads to that region.
fn elsewhere(subject: &str, region: &RegionId, sets: &[RecordSet]) -> Option<Finding> {
    let known: Vec<&str> = sets.iter().filter_map(region_of).collect();
    let of = known.first().filter(|_| !known.contains(&region.as_str()))?;
    let text = format!("for {region} leads to a load balancer of {of}, and to none of {region}");
    Some(Finding::warning(subject, text, format!("name the load balancer of {region}, if there is one")))
}

/// The region that a set points to: from a load balancer's name, or from the manifest if a region has the same answer
/// there.
fn led_to<'a>(traffic: &'a TrafficRecord, set: &'a RecordSet) -> Option<&'a str> {
    let leads = |set: &RecordSet| !matches!(set.routing, Routing::FailoverSecondary | Routing::Weighted(0));
    let answers = |sets: &[RecordSet]| sets.iter().any(|theirs| theirs.data == set.data && leads(theirs));
    let by_manifest = || traffic.active.iter().find(|(_, sets)| answers(sets)).map(|(region, _)| region.as_str());
    region_of(set).or_else(by_manifest)
}

/// Warns about a fallback set in another region. Route 53 answers with it as soon as the first set is unhealthy,
/// whether or not that region can write.
fn reserve(subject: &str, region: &RegionId, traffic: &TrafficRecord) -> Option<Finding> {
    let sets = traffic.active.get(region)?;
    let there = sets
        .iter()
        .filter(|set| set.routing != Routing::Simple)
        .find_map(|set| led_to(traffic, set).filter(|of| *of != region.as_str()))?;
    let is_watched = |set: &RecordSet| {
        set.health_check_id.is_some() || matches!(set.data, RecordData::Alias { evaluate_target_health: true, .. })
    };
    sets.iter().find(|set| led_to(traffic, set) == Some(region.as_str()) && is_watched(set))?;
    let text = format!(
        "for {region} has a reserve in {there}: Route 53 answers it as soon as {region} is unhealthy, before a failover has \
         promoted the database there, so clients reach a region that cannot write"
    );
    let remedy =
        format!("leave out the set of {there}, or give the set of {region} no health check and no target health");
    Some(Finding::warning(subject, text, remedy))
}

/// Two regions with the same answer: a failover would change nothing.
fn alike(subject: &str, traffic: &TrafficRecord) -> Option<Finding> {
    let answers: Vec<(&RegionId, BTreeSet<RecordSet>)> =
        traffic.active.iter().map(|(region, sets)| (region, normal(sets))).collect();
    let same = answers.iter().enumerate().find_map(|(i, (region, sets))| {
        let other = answers.iter().skip(i + 1).find(|(_, others)| others == sets)?;
        Some((*region, other.0))
    });
    same.map(|(one, other)| {
        let text = format!("answers the same for {one} and {other}: a failover between them moves no traffic");
        Finding::problem(subject, text, "write each region's own load balancer")
    })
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
mod tests;
