//! Checks names: that the zone and the token exist, that the records match the manifest, and that the records which a
//! failover would write are valid.

use std::collections::BTreeSet;

use mesh_core::diagnostics::{Examination, Finding};
use mesh_core::manifest::{RecordData, RecordSet, Routing, TrafficRecord, WriterMode};
use mesh_core::model::aws::elb;
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_provider_api::records::normal_set;

use super::check::{Seen, beside_the_address, refusals, unknown_protection};
use super::decide::the_token;
use super::zone::Listing;

/// With a longer TTL clients keep using the old region for minutes ("DNS not propagating" in many runbooks).
const TTL_MAX_S: u32 = 60;

/// Reports what the preflight check of a failover to each region would find in `seen`, and adds advice on the manifest.
pub(crate) fn judge(subject: &str, traffic: &TrafficRecord, examination: &Examination, seen: &Seen) -> Vec<Finding> {
    let mut findings = judge_records(subject, traffic, examination, &seen.listing);
    for (region, sets) in &traffic.active {
        findings.extend(refused(subject, &traffic.record, region, sets, seen));
    }
    findings.extend(seen.missing.unknown().map(|(name, why)| {
        let text = format!("points at {name}, and it is not known whether that load balancer exists: {why}");
        Finding::unknown(subject, text, "let the agents resolve public names (`[dns] nameservers`), then ask again")
    }));
    let protection = unknown_protection(&traffic.record, &seen.missing);
    findings.extend(protection.map(|problem| Finding::warning(subject, &problem.message, problem.hint_or(""))));
    findings
}

/// The part of [`judge`] that needs only the name's records and the manifest.
pub(crate) fn judge_records(
    subject: &str,
    traffic: &TrafficRecord,
    examination: &Examination,
    listing: &Listing,
) -> Vec<Finding> {
    let mut findings = vec![token(subject, &traffic.record, examination, listing)];
    findings.extend(browsers(subject, listing));
    let is_single = examination.manifest.writer == WriterMode::Single;
    for (region, sets) in &traffic.active {
        findings.extend(sets.iter().filter_map(|set| declared(subject, region, set)));
        findings.extend(elsewhere(subject, region, sets));
        findings.extend(reserve(subject, region, traffic).filter(|_| is_single));
    }
    findings.extend(alike(subject, traffic));
    findings
}

fn refused(subject: &str, record: &str, region: &RegionId, sets: &[RecordSet], seen: &Seen) -> Vec<Finding> {
    let finding = |problem: &Problem| {
        let text = format!("the zone would refuse the answer for {region}: {}", problem.message);
        Finding::problem(subject, text, problem.hint_or("correct the manifest"))
    };
    refusals(record, sets, &seen.zone, &seen.listing, &seen.missing).iter().map(finding).collect()
}

fn browsers(subject: &str, listing: &Listing) -> Vec<Finding> {
    beside_the_address(listing).map(|(text, remedy)| Finding::warning(subject, text, remedy)).collect()
}

fn normal(sets: &[RecordSet]) -> BTreeSet<RecordSet> {
    sets.iter().map(normal_set).collect()
}

pub(crate) fn present(
    subject: &str,
    traffic: &TrafficRecord,
    active: &RegionId,
    service: &str,
    listing: &Listing,
) -> Finding {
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

fn token(subject: &str, record: &str, examination: &Examination, listing: &Listing) -> Finding {
    let service = &examination.manifest.service;
    match the_token(record, &listing.tokens) {
        Ok(None) if !examination.armed => Finding::warning(
            subject,
            "has no fencing token yet",
            format!("meshctl service enable {service}, then: meshctl traffic init --service {service}"),
        ),
        Ok(None) => Finding::problem(
            subject,
            "has no fencing token, so a failover would be held at this record",
            format!("meshctl traffic init --service {service}"),
        ),
        Ok(Some((_, token))) => Finding::ok(subject, format!("carries the fencing token {token}")),
        Err(problem) => Finding::problem(subject, &problem.message, problem.hint_or("")),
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
        RecordData::Values { .. } | RecordData::Alias { .. } => None,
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

#[cfg(test)]
mod tests;
