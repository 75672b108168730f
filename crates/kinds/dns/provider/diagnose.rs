//! Checks names: that the zone and the token exist, that the records match the manifest, and that the records which a
//! failover would write are valid.

use std::collections::BTreeSet;

use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::manifest::{RecordData, RecordSet, RoutingPolicy, TrafficRecord, WriterMode};
use mesh_core::model::aws::elb;
use mesh_core::model::ids::RegionId;
use mesh_core::model::problem::Problem;
use mesh_provider_api::records::normalize_set;

use super::check::{NameState, refusals, service_binding_warnings, unknown_record_protection};
use super::decide::parse_token;
use super::zone::RecordListing;

/// With a longer TTL clients keep using the old region for minutes ("DNS not propagating" in many runbooks).
const TTL_MAX_S: u32 = 60;

/// Reports the preflight results of a failover to each region, and adds advice on the manifest.
pub(crate) fn evaluate(
    subject: &str,
    traffic: &TrafficRecord,
    request: &DiagnoseParams,
    state: &NameState,
) -> Vec<Diagnostic> {
    let mut diagnostics = evaluate_records(subject, traffic, request, &state.listing);
    for (region, sets) in &traffic.active {
        diagnostics.extend(check_refusals(subject, &traffic.record, region, sets, state));
    }
    diagnostics.extend(state.missing.failed_lookups().map(|(name, reason)| {
        let text = format!("points at {name}, and it is not known whether that load balancer exists: {reason}");
        Diagnostic::unknown(
            subject,
            text,
            "let the agents resolve public names (`[dns] nameservers`), then check again",
        )
    }));
    let protection = unknown_record_protection(&traffic.record, &state.missing);
    diagnostics.extend(protection.map(|problem| Diagnostic::warning(subject, &problem.message, problem.hint_or(""))));
    diagnostics
}

/// The part of [`evaluate`] that needs only the DNS records and the manifest.
pub(crate) fn evaluate_records(
    subject: &str,
    traffic: &TrafficRecord,
    request: &DiagnoseParams,
    listing: &RecordListing,
) -> Vec<Diagnostic> {
    let mut diagnostics = vec![check_token(subject, &traffic.record, request, listing)];
    diagnostics.extend(check_service_bindings(subject, listing));
    let is_single = request.manifest.writer == WriterMode::Single;
    for (region, sets) in &traffic.active {
        diagnostics.extend(sets.iter().filter_map(|set| check_ttl(subject, region, set)));
        diagnostics.extend(check_target_region(subject, region, sets));
        diagnostics.extend(check_fallback(subject, region, traffic).filter(|_| is_single));
    }
    diagnostics.extend(check_distinct_answers(subject, traffic));
    diagnostics
}

fn check_refusals(
    subject: &str,
    record: &str,
    region: &RegionId,
    sets: &[RecordSet],
    state: &NameState,
) -> Vec<Diagnostic> {
    let diagnostic = |problem: &Problem| {
        let text = format!("the zone would refuse the records for {region}: {}", problem.message);
        Diagnostic::problem(subject, text, problem.hint_or("correct the manifest"))
    };
    refusals(record, sets, &state.zone, &state.listing, &state.missing).iter().map(diagnostic).collect()
}

fn check_service_bindings(subject: &str, listing: &RecordListing) -> Vec<Diagnostic> {
    service_binding_warnings(listing).map(|(text, hint)| Diagnostic::warning(subject, text, hint)).collect()
}

fn normalize(sets: &[RecordSet]) -> BTreeSet<RecordSet> {
    sets.iter().map(normalize_set).collect()
}

pub(crate) fn check_current_records(
    subject: &str,
    traffic: &TrafficRecord,
    active: &RegionId,
    service: &str,
    listing: &RecordListing,
) -> Diagnostic {
    if let Some(foreign) = listing.unsupported.first() {
        let text = format!("has a record set that a manifest cannot express: {foreign}");
        return Diagnostic::problem(subject, text, "use simple, weighted or failover routing for this name");
    }
    let actual = normalize(&listing.sets);
    let sets_for = |region: &RegionId| traffic.active.get(region).map(|sets| normalize(sets)).unwrap_or_default();
    if actual == sets_for(active) {
        return Diagnostic::ok(subject, format!("matches the manifest for {active}"));
    }
    let description: Vec<String> = actual.iter().map(describe).collect();
    let description =
        if description.is_empty() { "has no record set".to_owned() } else { format!("is {}", description.join("; ")) };
    let targets = destinations(&actual);
    if let Some(other) =
        traffic.active.keys().find(|region| *region != active && targets == destinations(&sets_for(region)))
    {
        return Diagnostic::dns_drift(subject, service, other, active);
    }
    let desired: Vec<String> = sets_for(active).iter().map(describe).collect();
    let text = format!("{description}, but the manifest specifies for {active}: {}", desired.join("; "));
    let hint = format!("correct `active.{active}` of {} in the manifest, or the record", traffic.name);
    Diagnostic::problem(subject, text, hint)
}

/// The destinations of record sets, ignoring TTL and target health evaluation.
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

fn check_token(subject: &str, record: &str, request: &DiagnoseParams, listing: &RecordListing) -> Diagnostic {
    let service = &request.manifest.service;
    match parse_token(record, &listing.tokens) {
        Ok(None) if !request.enabled => Diagnostic::warning(
            subject,
            "has no fencing token yet",
            format!("meshctl service enable {service}, then: meshctl traffic init --service {service}"),
        ),
        Ok(None) => Diagnostic::problem(
            subject,
            "has no fencing token, so a failover would be blocked at this record",
            format!("meshctl traffic init --service {service}"),
        ),
        Ok(Some((_, token))) => Diagnostic::ok(subject, format!("carries the fencing token {token}")),
        Err(problem) => Diagnostic::problem(subject, &problem.message, problem.hint_or("")),
    }
}

/// Checks a record set that the manifest would write.
fn check_ttl(subject: &str, region: &RegionId, set: &RecordSet) -> Option<Diagnostic> {
    match &set.data {
        RecordData::Values { ttl_seconds, .. } if *ttl_seconds > TTL_MAX_S => {
            let text = format!(
                "for {region} may be cached for {ttl_seconds} s: clients use the old region for up to that time"
            );
            Some(Diagnostic::warning(subject, text, format!("write `ttl: {TTL_MAX_S}s` for {region}")))
        }
        RecordData::Values { .. } | RecordData::Alias { .. } => None,
    }
}

/// The region of the load balancer that a set points to.
fn region_of(set: &RecordSet) -> Option<&str> {
    match &set.data {
        RecordData::Alias { dns_name, .. } => elb::region_of(dns_name),
        RecordData::Values { values, .. } => elb::region_of(values.first()?),
    }
}

/// Warns if no set for a region leads to that region.
fn check_target_region(subject: &str, region: &RegionId, sets: &[RecordSet]) -> Option<Diagnostic> {
    let regions: Vec<&str> = sets.iter().filter_map(region_of).collect();
    let target_region = regions.first().filter(|_| !regions.contains(&region.as_str()))?;
    let text = format!("for {region} points to a load balancer of {target_region}, and to none of {region}");
    Some(Diagnostic::warning(subject, text, format!("name the load balancer of {region}, if there is one")))
}

/// The region that a set points to: from a load balancer's name, or from the manifest if a region has the same answer
/// there.
fn destination_region<'a>(traffic: &'a TrafficRecord, set: &'a RecordSet) -> Option<&'a str> {
    let receives_traffic =
        |set: &RecordSet| !matches!(set.routing, RoutingPolicy::FailoverSecondary | RoutingPolicy::Weighted(0));
    let answers = |sets: &[RecordSet]| sets.iter().any(|other| other.data == set.data && receives_traffic(other));
    let by_manifest = || traffic.active.iter().find(|(_, sets)| answers(sets)).map(|(region, _)| region.as_str());
    region_of(set).or_else(by_manifest)
}

/// Warns about a fallback set in another region. Route 53 answers with it as soon as the first set is unhealthy,
/// whether or not that region can write.
fn check_fallback(subject: &str, region: &RegionId, traffic: &TrafficRecord) -> Option<Diagnostic> {
    let sets = traffic.active.get(region)?;
    let fallback_region = sets
        .iter()
        .filter(|set| set.routing != RoutingPolicy::Simple)
        .find_map(|set| destination_region(traffic, set).filter(|target_region| *target_region != region.as_str()))?;
    let is_health_checked = |set: &RecordSet| {
        set.health_check_id.is_some() || matches!(set.data, RecordData::Alias { evaluate_target_health: true, .. })
    };
    sets.iter().find(|set| destination_region(traffic, set) == Some(region.as_str()) && is_health_checked(set))?;
    let text = format!(
        "for {region} has a fallback in {fallback_region}: Route 53 returns it as soon as {region} is unhealthy, \
         before a failover has promoted the database there, so clients reach a region that cannot write"
    );
    let hint = format!(
        "leave out the set of {fallback_region}, or give the set of {region} no health check and no target health"
    );
    Some(Diagnostic::warning(subject, text, hint))
}

/// Two regions with the same answer: a failover would change nothing.
fn check_distinct_answers(subject: &str, traffic: &TrafficRecord) -> Option<Diagnostic> {
    let answers: Vec<(&RegionId, BTreeSet<RecordSet>)> =
        traffic.active.iter().map(|(region, sets)| (region, normalize(sets))).collect();
    let same = answers.iter().enumerate().find_map(|(i, (region, sets))| {
        let other = answers.iter().skip(i + 1).find(|(_, others)| others == sets)?;
        Some((*region, other.0))
    });
    same.map(|(first, other)| {
        let text = format!("has the same records for {first} and {other}: a failover between them moves no traffic");
        Diagnostic::problem(subject, text, "write each region's own load balancer")
    })
}

#[cfg(test)]
mod tests;
