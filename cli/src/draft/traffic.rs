//! DNS records that point at the primary, and their values with the standby active.

use mesh_core::diagnostics::matching::{self, NameMatch, distinctive_tokens, name_match};
use mesh_core::diagnostics::{DiagnosticLevel, ResourceListing, Zone, ZoneName};
use mesh_core::manifest::{RecordData, RecordSet, RoutingPolicy};
use mesh_core::model::aws::elb;

use super::databases::Databases;
use super::{DraftScope, declared, text};

/// Records that one draft takes; a manifest has no more.
const RECORDS_MAX: usize = 8;
/// The AWS Load Balancer Controller names its load balancers after namespace and ingress, cut short.
const KUBERNETES_LB_PREFIX: &str = "k8s-";

pub struct TrafficSections {
    pub yaml: String,
    pub verify: String,
}

struct ZoneRecord<'a> {
    zone: &'a Zone,
    name: &'a ZoneName,
}

/// Where a record set points, if at a name.
pub fn target(set: &RecordSet) -> Option<&str> {
    match &set.data {
        RecordData::Alias { dns_name, .. } => Some(dns_name),
        RecordData::Values { values, .. } => match values.as_slice() {
            [first] if set.kind.as_str() == "CNAME" => Some(first),
            _ => None,
        },
    }
}

pub fn traffic(scope: &DraftScope<'_>, listings: &[&ResourceListing<Vec<Zone>>]) -> TrafficSections {
    let zones: Vec<&Zone> = listings.iter().flat_map(|listing| listing.items()).collect();
    let all: Vec<ZoneRecord<'_>> =
        zones.iter().flat_map(|zone| zone.names.items().iter().map(move |name| ZoneRecord { zone, name })).collect();
    let (private, public): (Vec<ZoneRecord<'_>>, Vec<ZoneRecord<'_>>) =
        all.into_iter().partition(|candidate| candidate.zone.private);
    let targets_primary = |candidate: &&ZoneRecord<'_>| {
        candidate.name.sets.iter().filter_map(target).any(|target| elb::region_of(target) == Some(scope.primary))
    };
    let (service_records, others): (Vec<&ZoneRecord<'_>>, Vec<&ZoneRecord<'_>>) = public
        .iter()
        .filter(targets_primary)
        .partition(|candidate| belongs_to_service(scope, candidate, scope.primary));
    let (supported, unsupported): (Vec<_>, Vec<_>) =
        service_records.into_iter().partition(|candidate| candidate.name.unsupported.is_empty());
    let writers = writer_records(scope, &zones);
    let mut yaml = match supported.is_empty() {
        true => render_no_records(scope, listings, &zones, &others, !writers.is_empty()),
        false => "traffic:\n".to_owned(),
    };
    yaml.push_str(&writers);
    for candidate in supported.iter().take(RECORDS_MAX) {
        yaml.push_str(&private_zone_notes(candidate, &private));
        yaml.push_str(&record(scope, candidate, &public));
    }
    for candidate in supported.iter().skip(RECORDS_MAX) {
        yaml.push_str(&text::comment(
            2,
            &format!(
                "{} in zone {} points at {}, too; it is left out",
                candidate.name.record, candidate.zone.id, scope.primary
            ),
        ));
    }
    let others: Vec<&str> = others.iter().map(|candidate| candidate.name.record.as_str()).collect();
    if !supported.is_empty() && !others.is_empty() {
        let note = format!(
            "Left out, since they may be another service's: {}. If some belong to {}: meshctl import --service {} --resource NAME",
            text::abbreviate(&others),
            scope.service,
            scope.service
        );
        yaml.push_str(&text::comment(2, &note));
    }
    for candidate in unsupported {
        yaml.push_str(&text::comment(
            2,
            &format!(
                "{} is left out: {}; use simple, weighted or failover routing",
                candidate.name.record,
                candidate.name.unsupported.first().map(String::as_str).unwrap_or_default()
            ),
        ));
    }
    TrafficSections { verify: verify(supported.first().copied()), yaml }
}

/// The draft if no DNS record was found: a placeholder, not an empty list, because clients would otherwise stay at the
/// fenced region. `in_list` means that other entries follow.
fn render_no_records(
    scope: &DraftScope<'_>,
    listings: &[&ResourceListing<Vec<Zone>>],
    zones: &[&Zone],
    others: &[&ZoneRecord<'_>],
    in_list: bool,
) -> String {
    let is_read =
        |listing: &&&ResourceListing<Vec<Zone>>| listing.gap().is_none_or(|gap| gap.level == DiagnosticLevel::Ok);
    let unreadable: Vec<String> = listings
        .iter()
        .filter(|listing| !is_read(listing))
        .filter_map(|listing| listing.gap())
        .chain(zones.iter().filter_map(|zone| zone.names.gap()))
        .map(|gap| format!("{} {}", gap.subject, gap.text))
        .collect();
    let reason = if !unreadable.is_empty() {
        format!("not all of Route 53 could be read ({})", unreadable.join("; "))
    } else if zones.is_empty() {
        "this AWS account has no hosted zone. If the records are in another account, the agents need a role there \
         (`route53_role_arn` in their configuration)"
            .to_owned()
    } else {
        format!("no DNS record of {} points at a load balancer of {}", scope.service, scope.primary)
    };
    let others: Vec<&str> = others.iter().map(|candidate| candidate.name.record.as_str()).collect();
    let others = match others.is_empty() {
        true => String::new(),
        false => format!(
            " Others point there: {}. If some belong to the service, import again with `--resource NAME`.",
            text::abbreviate(&others)
        ),
    };
    let note = format!(
        "The DNS records by which clients find the service. None was drafted: {reason}.{others} docs/reference/manifest.md \
         shows how to write one. Without any, clients stay at the fenced region after a failover: delete this \
         line only if they find the region by other means."
    );
    let key = if in_list { "traffic:\n  - " } else { "traffic: " };
    format!("{}{key}{}\n", text::comment(0, &note), text::placeholder("the service's records"))
}

/// DNS records by which applications reach the primary's database.
fn writer_records(scope: &DraftScope<'_>, zones: &[&Zone]) -> String {
    let host = |endpoint: &Option<String>| Some(endpoint.as_ref()?.rsplit_once(':')?.0.to_lowercase());
    let mut out = String::new();
    let names = zones.iter().flat_map(|zone| zone.names.items().iter().map(move |name| (zone, name)));
    let databases = Databases::from_scope(scope, &declared::MatchedResources::from_scope(scope)).entries;
    let matches = names.filter_map(|(zone, name)| {
        let [only] = name.sets.as_slice() else { return None };
        let points_at = target(only)?.trim_end_matches('.').to_lowercase();
        let entry = databases.iter().find(|entry| host(&entry.primary.endpoint).as_ref() == Some(&points_at))?;
        Some((zone, name, points_at, host(&entry.replica.endpoint)?))
    });
    for ((zone, name, primary, replica), nth) in matches.take(RECORDS_MAX).zip(1..) {
        let id = if nth == 1 { "writer".to_owned() } else { format!("writer-{nth}") };
        out.push_str(&text::comment(
            2,
            "Applications reach the database by this DNS name. It moves with the promotion.",
        ));
        out.push_str(&format!(
            "  - name: {id}\n    zone-id: {}\n    record: {}\n    writer:\n      {}: {}\n      {}: {}\n",
            text::scalar(&zone.id),
            text::scalar(&name.record),
            scope.primary,
            text::scalar(&primary),
            scope.standby,
            text::scalar(&replica)
        ));
    }
    out
}

/// Inside a VPC the private zone answers.
fn private_zone_notes(candidate: &ZoneRecord<'_>, private: &[ZoneRecord<'_>]) -> String {
    let same = private.iter().filter(|other| other.name.record == candidate.name.record);
    same.map(|other| {
        let note = format!(
            "{} exists in the private zone {}, too, which answers inside its VPCs: this entry does not move it. Add an \
             entry with `zone-id: {}` if anything there uses the name.",
            candidate.name.record, other.zone.id, other.zone.id
        );
        text::comment(2, &note)
    })
    .collect()
}

/// Whether the name certainly belongs to the service. Its load balancer's name or one of its labels must match, unless
/// the load balancer is named after another label: `billing.shop.example.com` at `billing-7` does not belong to `shop`.
fn belongs_to_service(scope: &DraftScope<'_>, candidate: &ZoneRecord<'_>, region: &str) -> bool {
    let record = candidate.name.record.as_str();
    let targets = candidate.name.sets.iter().filter_map(target).filter(|target| elb::region_of(target) == Some(region));
    let balancers: Vec<&str> = targets.filter_map(elb::name_of).collect();
    let is_same = |name: &str| name_match(scope.service, name) == NameMatch::Exact;
    if scope.explicit.contains(record) || balancers.iter().any(|name| scope.explicit.contains(*name) || is_same(name)) {
        return true;
    }
    // The last two labels are the company's.
    let labels: Vec<&str> = record.split('.').collect();
    let subdomains = labels.get(..labels.len().saturating_sub(2)).unwrap_or_default();
    let Some((first, rest)) = subdomains.split_first() else { return false };
    let application = distinctive_tokens(first);
    let is_another =
        |name: &&str| !name.starts_with(KUBERNETES_LB_PREFIX) && !application.is_disjoint(&distinctive_tokens(name));
    is_same(first) || rest.iter().any(|label| is_same(label)) && !balancers.iter().any(is_another)
}

fn record(scope: &DraftScope<'_>, candidate: &ZoneRecord<'_>, all: &[ZoneRecord<'_>]) -> String {
    let first = candidate.name.record.split('.').next().unwrap_or_default();
    let mut out = format!(
        "  - name: {}\n    zone-id: {}\n    record: {}\n    active:\n      {}:\n",
        text::name(if first == "*" { "wildcard" } else { first }, "name"),
        text::scalar(&candidate.zone.id),
        text::scalar(&candidate.name.record),
        scope.primary
    );
    for set in &candidate.name.sets {
        out.push_str(&record_set(set, &data(&set.data)));
    }
    out.push_str(&format!("      {}:\n", scope.standby));
    out.push_str(&standby_record_sets(scope, candidate, all));
    out
}

/// Drafts the records for an active standby. Weighted or failover sets already cover both regions, so they swap roles.
fn standby_record_sets(scope: &DraftScope<'_>, candidate: &ZoneRecord<'_>, all: &[ZoneRecord<'_>]) -> String {
    let region = |set: &RecordSet| target(set).and_then(elb::region_of).map(str::to_owned);
    let roles: Vec<(Option<String>, RoutingPolicy)> =
        candidate.name.sets.iter().map(|set| (region(set), set.routing)).collect();
    if let [first, other] = candidate.name.sets.as_slice()
        && roles.iter().any(|(at, _)| at.as_deref() == Some(scope.standby))
        && first.routing != RoutingPolicy::Simple
    {
        let changed = [
            RecordSet { routing: other.routing, ..first.clone() },
            RecordSet { routing: first.routing, ..other.clone() },
        ];
        let note = text::comment(8, "The two record sets swap their weights or roles.");
        return note + &changed.iter().map(|set| record_set(set, &data(&set.data))).collect::<String>();
    }
    candidate.name.sets.iter().map(|set| record_set(set, &standby_record_data(scope, set, all))).collect()
}

/// The same set with the standby's target.
fn standby_record_data(scope: &DraftScope<'_>, set: &RecordSet, all: &[ZoneRecord<'_>]) -> String {
    let standby_target = counterpart(scope, set, all);
    match &set.data {
        RecordData::Alias { dns_name, evaluate_target_health, .. } => {
            let is_load_balancer = elb::zone_of(dns_name).is_some();
            let (zone, name, note) = match (&standby_target, is_load_balancer) {
                (Some((zone, name, source_record)), _) => {
                    let note = format!("Taken from {source_record}, which points there: is it the standby's?");
                    (text::scalar(zone), text::scalar(name), note)
                }
                (None, true) => {
                    let zone = elb::application_zone(scope.standby);
                    let zone =
                        zone.map_or_else(|| text::placeholder("hosted zone id of that load balancer"), text::scalar);
                    let note = format!(
                        "The standby's load balancer: its DNS name, as `aws elbv2 describe-load-balancers --region {}` \
                         shows it. The zone is that of Application Load Balancers in {}.",
                        scope.standby, scope.standby
                    );
                    (zone, text::placeholder(&format!("DNS name of the load balancer in {}", scope.standby)), note)
                }
                (None, false) => {
                    let note =
                        format!("The record's alias target while {} is active, and its hosted zone.", scope.standby);
                    (
                        text::placeholder("hosted zone id of the target"),
                        text::placeholder("DNS name of the target"),
                        note,
                    )
                }
            };
            format!(
                "{}          alias:\n            zone-id: {zone}\n            dns-name: {name}\n            evaluate-target-health: {evaluate_target_health}\n",
                text::comment(10, &note)
            )
        }
        RecordData::Values { ttl_seconds, .. } => {
            let note = text::comment(10, &format!("The record's value while {} is active.", scope.standby));
            let value = standby_target.map_or_else(
                || text::placeholder(&format!("value for {}", scope.standby)),
                |(_, name, _)| text::scalar(&name),
            );
            format!("{note}          ttl: {ttl_seconds}s\n          values: [{value}]\n")
        }
    }
}

/// Another name that points at the standby's load balancer of the same application.
fn counterpart(scope: &DraftScope<'_>, set: &RecordSet, all: &[ZoneRecord<'_>]) -> Option<(String, String, String)> {
    let primary_balancer = elb::name_of(target(set)?)?;
    let mut matches: Vec<(String, String, String)> = all
        .iter()
        .flat_map(|candidate| candidate.name.sets.iter().map(move |set| (candidate, set)))
        .filter_map(|(candidate, set)| {
            let target = target(set)?;
            let name = elb::name_of(target).filter(|_| elb::region_of(target) == Some(scope.standby))?;
            // Many load balancers are called `prod`, so the DNS names that point to one decide whose it is.
            let is_match =
                matching::score(primary_balancer, name) == 100 && belongs_to_service(scope, candidate, scope.standby);
            let zone = elb::zone_of(target)?;
            is_match.then(|| (zone.to_owned(), target.trim_end_matches('.').to_owned(), candidate.name.record.clone()))
        })
        .collect();
    matches.sort();
    matches.dedup_by(|first, other| first.1 == other.1);
    match matches.len() {
        1 => matches.pop(),
        _ => None,
    }
}

fn record_set(set: &RecordSet, data: &str) -> String {
    let mut out = format!("        - type: {}\n", set.kind.as_str());
    if let Some(identifier) = &set.set_identifier {
        out.push_str(&format!("          set-identifier: {}\n", text::scalar(identifier)));
    }
    match set.routing {
        RoutingPolicy::Simple => {}
        RoutingPolicy::Weighted(weight) => out.push_str(&format!("          weight: {weight}\n")),
        RoutingPolicy::FailoverPrimary => out.push_str("          failover: primary\n"),
        RoutingPolicy::FailoverSecondary => out.push_str("          failover: secondary\n"),
    }
    match &set.health_check_id {
        Some(check) => out.push_str(&format!("          health-check-id: {}\n", text::scalar(check))),
        None if set.lacks_health_check() => {
            out.push_str(&text::comment(
                10,
                "Route 53 refuses a primary failover set without a health check, unless it is an alias. This one has none yet.",
            ));
            out.push_str(&format!("          health-check-id: {}\n", text::placeholder("id of a health check")));
        }
        None => {}
    }
    out + data
}

fn data(data: &RecordData) -> String {
    match data {
        RecordData::Alias { zone_id, dns_name, evaluate_target_health } => format!(
            "          alias:\n            zone-id: {}\n            dns-name: {}\n            evaluate-target-health: {evaluate_target_health}\n",
            text::scalar(zone_id),
            text::scalar(dns_name.trim_end_matches('.'))
        ),
        RecordData::Values { ttl_seconds, values } => {
            let values: Vec<String> = values.iter().map(|value| text::scalar(value)).collect();
            format!("          ttl: {ttl_seconds}s\n          values: [{}]\n", values.join(", "))
        }
    }
}

fn verify(candidate: Option<&ZoneRecord<'_>>) -> String {
    let Some(candidate) = candidate else { return String::new() };
    let mut out = text::comment(
        0,
        "After traffic has moved, check what clients get. {region} is replaced by the target region; without a \
         path that reports the serving region, only the status code is checked.",
    );
    let host = candidate.name.record.replacen('*', "any", 1);
    out.push_str(&format!(
        "# verify:\n#   - name: public\n#     url: https://{}/\n#     body-contains: '\"region\":\"{{region}}\"'\n",
        host
    ));
    out
}
