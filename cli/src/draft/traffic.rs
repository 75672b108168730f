//! Names that point at the primary, and what they would answer with the standby active.

use mesh_core::diagnostics::alike::{self, Kinship, kinship, telling_words};
use mesh_core::diagnostics::{Level, Sight, Zone, ZoneName};
use mesh_core::manifest::{RecordData, RecordSet, Routing};
use mesh_core::model::aws::elb;

use super::databases::Databases;
use super::{Pair, declared, text};

/// Records that one draft takes; a manifest has no more.
const RECORDS_MAX: usize = 8;
/// The AWS Load Balancer Controller names its load balancers after namespace and ingress, cut short.
const BY_KUBERNETES: &str = "k8s-";

pub struct Traffic {
    pub yaml: String,
    pub verify: String,
}

struct Found<'a> {
    zone: &'a Zone,
    name: &'a ZoneName,
}

/// Where a record set points, if at a name.
pub fn target(set: &RecordSet) -> Option<&str> {
    match &set.data {
        RecordData::Alias { dns_name, .. } => Some(dns_name),
        RecordData::Values { values, .. } => match values.as_slice() {
            [one] if set.kind.as_str() == "CNAME" => Some(one),
            _ => None,
        },
    }
}

pub fn traffic(pair: &Pair<'_>, sights: &[&Sight<Vec<Zone>>]) -> Traffic {
    let zones: Vec<&Zone> = sights.iter().flat_map(|sight| sight.seen()).collect();
    let all: Vec<Found<'_>> =
        zones.iter().flat_map(|zone| zone.names.seen().iter().map(move |name| Found { zone, name })).collect();
    let (private, public): (Vec<Found<'_>>, Vec<Found<'_>>) = all.into_iter().partition(|found| found.zone.private);
    let points_here = |found: &&Found<'_>| {
        found.name.sets.iter().filter_map(target).any(|target| elb::region_of(target) == Some(pair.primary))
    };
    let (own, others): (Vec<&Found<'_>>, Vec<&Found<'_>>) =
        public.iter().filter(points_here).partition(|found| is_own(pair, found, pair.primary));
    let (sayable, foreign): (Vec<_>, Vec<_>) = own.into_iter().partition(|found| found.name.foreign.is_empty());
    let writers = writers(pair, &zones);
    let mut yaml = match sayable.is_empty() {
        true => without_names(pair, sights, &zones, &others, !writers.is_empty()),
        false => "traffic:\n".to_owned(),
    };
    yaml.push_str(&writers);
    for found in sayable.iter().take(RECORDS_MAX) {
        yaml.push_str(&also_private(found, &private));
        yaml.push_str(&record(pair, found, &public));
    }
    for found in sayable.iter().skip(RECORDS_MAX) {
        yaml.push_str(&text::comment(
            2,
            &format!("{} in zone {} points at {}, too; it is left out", found.name.record, found.zone.id, pair.primary),
        ));
    }
    let others: Vec<&str> = others.iter().map(|found| found.name.record.as_str()).collect();
    if !sayable.is_empty() && !others.is_empty() {
        let note = format!(
            "Left out, since they may be another service's: {}. If some belong to {}: meshctl import --service {} --resource NAME",
            text::some(&others),
            pair.service,
            pair.service
        );
        yaml.push_str(&text::comment(2, &note));
    }
    for found in foreign {
        yaml.push_str(&text::comment(
            2,
            &format!(
                "{} is left out: {}; use simple, weighted or failover routing",
                found.name.record,
                found.name.foreign.first().map(String::as_str).unwrap_or_default()
            ),
        ));
    }
    Traffic { verify: verify(sayable.first().copied()), yaml }
}

/// The draft if no name was found: a blank, not an empty list, because clients would otherwise stay at the closed
/// region. `in_list` means that other entries follow.
fn without_names(
    pair: &Pair<'_>,
    sights: &[&Sight<Vec<Zone>>],
    zones: &[&Zone],
    others: &[&Found<'_>],
    in_list: bool,
) -> String {
    let is_read = |sight: &&&Sight<Vec<Zone>>| sight.gap().is_none_or(|gap| gap.level == Level::Ok);
    let unread: Vec<String> = sights
        .iter()
        .filter(|sight| !is_read(sight))
        .filter_map(|sight| sight.gap())
        .chain(zones.iter().filter_map(|zone| zone.names.gap()))
        .map(|gap| format!("{} {}", gap.subject, gap.text))
        .collect();
    let why = if !unread.is_empty() {
        format!("not all of Route 53 could be read ({})", unread.join("; "))
    } else if zones.is_empty() {
        "this AWS account has no hosted zone. If the records are in another account, the agents need a role there \
         (`route53_role_arn` in their configuration)"
            .to_owned()
    } else {
        format!("no name of {} points at a load balancer of {}", pair.service, pair.primary)
    };
    let others: Vec<&str> = others.iter().map(|found| found.name.record.as_str()).collect();
    let others = match others.is_empty() {
        true => String::new(),
        false => format!(
            " Others point there: {}. If some belong to the service, import again with `--resource NAME`.",
            text::some(&others)
        ),
    };
    let note = format!(
        "The names by which clients find the service. None was drafted: {why}.{others} docs/manifest.md shows how to write \
         one. Without any, clients stay at the closed region after a failover: delete this line only if they find the region \
         by other means."
    );
    let key = if in_list { "traffic:\n  - " } else { "traffic: " };
    format!("{}{key}{}\n", text::comment(0, &note), text::blank("the service's records"))
}

/// Names under which applications reach the primary's database.
fn writers(pair: &Pair<'_>, zones: &[&Zone]) -> String {
    let host = |endpoint: &Option<String>| Some(endpoint.as_ref()?.rsplit_once(':')?.0.to_lowercase());
    let mut out = String::new();
    let names = zones.iter().flat_map(|zone| zone.names.seen().iter().map(move |name| (zone, name)));
    let databases = Databases::from_pair(pair, &declared::Found::from_pair(pair)).entries;
    let found = names.filter_map(|(zone, name)| {
        let [only] = name.sets.as_slice() else { return None };
        let points_at = target(only)?.trim_end_matches('.').to_lowercase();
        let entry = databases.iter().find(|entry| host(&entry.primary.endpoint).as_ref() == Some(&points_at))?;
        Some((zone, name, points_at, host(&entry.replica.endpoint)?))
    });
    for ((zone, name, primary, replica), nth) in found.take(RECORDS_MAX).zip(1..) {
        let id = if nth == 1 { "writer".to_owned() } else { format!("writer-{nth}") };
        out.push_str(&text::comment(2, "Applications reach the database by this name. It moves with the promotion."));
        out.push_str(&format!(
            "  - name: {id}\n    zone-id: {}\n    record: {}\n    writer:\n      {}: {}\n      {}: {}\n",
            text::scalar(&zone.id),
            text::scalar(&name.record),
            pair.primary,
            text::scalar(&primary),
            pair.standby,
            text::scalar(&replica)
        ));
    }
    out
}

/// Inside a VPC the private zone answers.
fn also_private(found: &Found<'_>, private: &[Found<'_>]) -> String {
    let same = private.iter().filter(|other| other.name.record == found.name.record);
    same.map(|other| {
        let note = format!(
            "{} exists in the private zone {}, too, which answers inside its VPCs: this entry does not move it. Add an \
             entry with `zone-id: {}` if anything there uses the name.",
            found.name.record, other.zone.id, other.zone.id
        );
        text::comment(2, &note)
    })
    .collect()
}

/// Whether the name certainly belongs to the service. Its load balancer's name or one of its labels must match, unless
/// the load balancer is named after another label: `billing.shop.example.com` at `billing-7` does not belong to `shop`.
fn is_own(pair: &Pair<'_>, found: &Found<'_>, region: &str) -> bool {
    let record = found.name.record.as_str();
    let targets = found.name.sets.iter().filter_map(target).filter(|target| elb::region_of(target) == Some(region));
    let balancers: Vec<&str> = targets.filter_map(elb::name_of).collect();
    let is_same = |name: &str| kinship(pair.service, name) == Kinship::Same;
    if pair.named.contains(record) || balancers.iter().any(|name| pair.named.contains(*name) || is_same(name)) {
        return true;
    }
    // The last two labels are the company's.
    let labels: Vec<&str> = record.split('.').collect();
    let own = labels.get(..labels.len().saturating_sub(2)).unwrap_or_default();
    let Some((first, rest)) = own.split_first() else { return false };
    let application = telling_words(first);
    let is_another = |name: &&str| !name.starts_with(BY_KUBERNETES) && !application.is_disjoint(&telling_words(name));
    is_same(first) || rest.iter().any(|label| is_same(label)) && !balancers.iter().any(is_another)
}

fn record(pair: &Pair<'_>, found: &Found<'_>, all: &[Found<'_>]) -> String {
    let first = found.name.record.split('.').next().unwrap_or_default();
    let mut out = format!(
        "  - name: {}\n    zone-id: {}\n    record: {}\n    active:\n      {}:\n",
        text::name(if first == "*" { "wildcard" } else { first }, "name"),
        text::scalar(&found.zone.id),
        text::scalar(&found.name.record),
        pair.primary
    );
    for set in &found.name.sets {
        out.push_str(&record_set(set, &data(&set.data)));
    }
    out.push_str(&format!("      {}:\n", pair.standby));
    out.push_str(&with_standby(pair, found, all));
    out
}

/// Drafts the records for an active standby. Weighted or failover sets already cover both regions, so they swap roles.
fn with_standby(pair: &Pair<'_>, found: &Found<'_>, all: &[Found<'_>]) -> String {
    let region = |set: &RecordSet| target(set).and_then(elb::region_of).map(str::to_owned);
    let roles: Vec<(Option<String>, Routing)> = found.name.sets.iter().map(|set| (region(set), set.routing)).collect();
    if let [one, other] = found.name.sets.as_slice()
        && roles.iter().any(|(at, _)| at.as_deref() == Some(pair.standby))
        && one.routing != Routing::Simple
    {
        let changed =
            [RecordSet { routing: other.routing, ..one.clone() }, RecordSet { routing: one.routing, ..other.clone() }];
        let note = text::comment(8, "The two change their weights or roles.");
        return note + &changed.iter().map(|set| record_set(set, &data(&set.data))).collect::<String>();
    }
    found.name.sets.iter().map(|set| record_set(set, &elsewhere(pair, set, all))).collect()
}

/// The same set with the standby's target.
fn elsewhere(pair: &Pair<'_>, set: &RecordSet, all: &[Found<'_>]) -> String {
    let known = counterpart(pair, set, all);
    match &set.data {
        RecordData::Alias { dns_name, evaluate_target_health, .. } => {
            let is_load_balancer = elb::zone_of(dns_name).is_some();
            let (zone, name, note) = match (&known, is_load_balancer) {
                (Some((zone, name, by)), _) => {
                    let note = format!("Taken from {by}, which points there: is it the standby's?");
                    (text::scalar(zone), text::scalar(name), note)
                }
                (None, true) => {
                    let zone = elb::application_zone(pair.standby);
                    let zone = zone.map_or_else(|| text::blank("hosted zone id of that load balancer"), text::scalar);
                    let note = format!(
                        "The standby's load balancer: its DNS name, as `aws elbv2 describe-load-balancers --region {}` \
                         shows it. The zone is that of Application Load Balancers in {}.",
                        pair.standby, pair.standby
                    );
                    (zone, text::blank(&format!("DNS name of the load balancer in {}", pair.standby)), note)
                }
                (None, false) => {
                    let note =
                        format!("What the name should point at while {} is active, and its hosted zone.", pair.standby);
                    (text::blank("hosted zone id of the target"), text::blank("DNS name of the target"), note)
                }
            };
            format!(
                "{}          alias:\n            zone-id: {zone}\n            dns-name: {name}\n            evaluate-target-health: {evaluate_target_health}\n",
                text::comment(10, &note)
            )
        }
        RecordData::Values { ttl_seconds, .. } => {
            let note = text::comment(10, &format!("What the name should answer while {} is active.", pair.standby));
            let value = known.map_or_else(
                || text::blank(&format!("value for {}", pair.standby)),
                |(_, name, _)| text::scalar(&name),
            );
            format!("{note}          ttl: {ttl_seconds}s\n          values: [{value}]\n")
        }
    }
}

/// Another name that points at the standby's load balancer of the same application.
fn counterpart(pair: &Pair<'_>, set: &RecordSet, all: &[Found<'_>]) -> Option<(String, String, String)> {
    let own = elb::name_of(target(set)?)?;
    let mut found: Vec<(String, String, String)> = all
        .iter()
        .flat_map(|found| found.name.sets.iter().map(move |set| (found, set)))
        .filter_map(|(found, set)| {
            let target = target(set)?;
            let name = elb::name_of(target).filter(|_| elb::region_of(target) == Some(pair.standby))?;
            // Many load balancers are called `prod`, so the DNS names that point to one decide whose it is.
            let alike = alike::score(own, name) == 100 && is_own(pair, found, pair.standby);
            let zone = elb::zone_of(target)?;
            alike.then(|| (zone.to_owned(), target.trim_end_matches('.').to_owned(), found.name.record.clone()))
        })
        .collect();
    found.sort();
    found.dedup_by(|one, other| one.1 == other.1);
    match found.len() {
        1 => found.pop(),
        _ => None,
    }
}

fn record_set(set: &RecordSet, data: &str) -> String {
    let mut out = format!("        - type: {}\n", set.kind.as_str());
    if let Some(identifier) = &set.set_identifier {
        out.push_str(&format!("          set-identifier: {}\n", text::scalar(identifier)));
    }
    match set.routing {
        Routing::Simple => {}
        Routing::Weighted(weight) => out.push_str(&format!("          weight: {weight}\n")),
        Routing::FailoverPrimary => out.push_str("          failover: primary\n"),
        Routing::FailoverSecondary => out.push_str("          failover: secondary\n"),
    }
    match &set.health_check_id {
        Some(check) => out.push_str(&format!("          health-check-id: {}\n", text::scalar(check))),
        None if set.lacks_health_check() => {
            out.push_str(&text::comment(
                10,
                "Route 53 refuses a primary failover set without a health check, unless it is an alias. This one has none yet.",
            ));
            out.push_str(&format!("          health-check-id: {}\n", text::blank("id of a health check")));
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

fn verify(found: Option<&Found<'_>>) -> String {
    let Some(found) = found else { return String::new() };
    let mut out = text::comment(
        0,
        "After traffic has moved, check what clients get. {region} stands for the target region; without a path that says \
         which region answers, only the status proves it.",
    );
    let host = found.name.record.replacen('*', "any", 1);
    out.push_str(&format!(
        "# verify:\n#   - name: public\n#     url: https://{}/\n#     body-contains: '\"region\":\"{{region}}\"'\n",
        host
    ));
    out
}
