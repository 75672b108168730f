//! DNS records that Route 53 refuses, or that lead elsewhere for a while.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use mesh_core::model::aws::elb;

use crate::finding::{Finding, Rule};
use crate::records::{self, Alias, RecordChange};
use crate::runbook::{Runbook, Step};
use crate::words::{Words, region_within};

/// Aliases to these name the same hosted zone everywhere. Route 53 API Reference, "AliasTarget".
const GLOBAL_ALIAS_ZONES: [(&str, &str); 2] =
    [(".cloudfront.net", "Z2FDTNDATAQYW2"), (".awsglobalaccelerator.com", "Z2BJ6XQ5FK7U4H")];
/// Route 53's servers have a change within 60 seconds, says its developer guide.
const PROPAGATION_SECONDS: u64 = 60;
/// Resolvers cache a record for its old TTL: usually five minutes.
const OLD_TTL_SECONDS: u64 = 300;
/// Programs that resolve a DNS name.
const LOOKUPS: [&str; 5] = ["curl", "dig", "host", "nslookup", "wget"];

fn changes<'r>(runbook: &'r Runbook<'_>) -> impl Iterator<Item = (&'r Step, &'r RecordChange)> {
    runbook.steps.iter().flat_map(|step| step.changes.iter().map(move |change| (step, change)))
}

fn zone_of(name: &str) -> Option<&'static str> {
    let global = GLOBAL_ALIAS_ZONES.iter().find(|(end, _)| name.ends_with(end)).map(|(_, zone)| *zone);
    global.or_else(|| elb::zone_of(name))
}

pub fn alias_zones(runbook: &Runbook<'_>) -> Vec<Finding> {
    let aliases = changes(runbook).filter_map(|(step, change)| Some((step, change.alias.as_ref()?)));
    let describe = |(step, Alias { zone, name }): (&Step, &Alias)| {
        let expected = zone_of(name).filter(|expected| expected != zone && !is_placeholder(zone))?;
        let belongs = elb::region_of_zone(zone).map(|region| format!("is the zone of load balancers in {region}"));
        let belongs = belongs.unwrap_or_else(|| "is another zone".to_owned());
        let target = elb::region_of(name).map_or_else(|| name.clone(), |region| format!("a load balancer in {region}"));
        let problem = format!("`{zone}` {belongs}, and the alias points to {target}");
        let finding = step.finding(
            Rule::AliasZone,
            problem,
            "Route 53 refuses the whole batch",
            format!("\"HostedZoneId\": \"{expected}\""),
        );
        Some(Finding { line: runbook.line_of(step, zone), ..finding })
    };
    aliases.filter_map(describe).collect()
}

/// An example's id, which the reader replaces.
fn is_placeholder(zone: &str) -> bool {
    zone.is_empty()
        || (elb::region_of_zone(zone).is_none() && ["123", "ABC", "EXAMPLE"].iter().any(|marker| zone.contains(marker)))
}

pub fn record_sets(runbook: &Runbook<'_>) -> Vec<Finding> {
    let refused = changes(runbook).filter_map(|(step, change)| {
        let (problem, suggestion) = rejection_reason(change)?;
        let problem = format!("the record set `{}` {problem}", change.name);
        Some(step.finding(Rule::RecordSet, problem, "Route 53 refuses the whole batch", suggestion.to_owned()))
    });
    refused.chain(runbook.steps.iter().filter_map(|step| invalid_json(step).or_else(|| invalid_batch(step)))).collect()
}

fn rejection_reason(change: &RecordChange) -> Option<(String, &'static str)> {
    let is_deleted = change.action == "DELETE";
    if !matches!(change.action.as_str(), "" | "CREATE" | "DELETE" | "UPSERT") {
        return Some((format!("has the action `{}`", change.action), "\"Action\": \"UPSERT\""));
    }
    if change.alias.is_some() && (change.has_ttl || change.has_values) {
        return Some((
            "is an alias and has a TTL or values of its own".to_owned(),
            "the `AliasTarget` alone: an alias has no TTL",
        ));
    }
    if change.alias.is_none() && change.has_values && !change.has_ttl {
        return Some(("has no TTL".to_owned(), "\"TTL\": 60"));
    }
    if change.alias.is_none() && !change.has_values && !is_deleted && !change.name.is_empty() {
        return Some((
            "has neither values nor an `AliasTarget`".to_owned(),
            "\"ResourceRecords\": [{\"Value\": \"…\"}]",
        ));
    }
    match (change.policy, change.identifier.is_some()) {
        (Some(policy), false) => {
            return Some((
                format!("has `{policy}` and no `SetIdentifier`"),
                "\"SetIdentifier\": \"…\", different for each region",
            ));
        }
        (None, true) => {
            return Some((
                "has a `SetIdentifier` and no routing policy".to_owned(),
                "\"Weight\": 100, or another policy",
            ));
        }
        _ => {}
    }
    let invalid = change.values.iter().find(|value| match change.kind.as_str() {
        "A" => value.parse::<Ipv4Addr>().is_err(),
        "AAAA" => value.parse::<Ipv6Addr>().is_err(),
        "CNAME" => value.contains("://"),
        _ => false,
    })?;
    let suggestion =
        if change.kind == "CNAME" { "the host name alone" } else { "a CNAME or an `AliasTarget` for a host name" };
    Some((format!("of type {} has the value `{invalid}`", change.kind), suggestion))
}

/// A batch that is not valid JSON. Batches with placeholders cannot be checked.
fn invalid_json(step: &Step) -> Option<Finding> {
    let aws = step.aws.as_ref()?;
    let content =
        aws.option("change-batch").filter(|_| step.is("route53", "change-resource-record-sets"))?.content()?;
    let is_literal =
        content.trim_start().starts_with('{') && crate::session::is_literal(content.trim().trim_matches(['{', '}']));
    let error = serde_json::from_str::<serde_json::Value>(content)
        .err()
        .filter(|_| is_literal && records::batch(aws).is_none())?;
    let problem = format!("the batch is not valid JSON: {error}");
    Some(step.finding(
        Rule::RecordSet,
        problem,
        "the AWS command line refuses it",
        "a batch that `jq .` accepts".to_owned(),
    ))
}

/// JSON of another shape than `{"Changes": [{"Action": …, "ResourceRecordSet": …}]}`, such as a pasted listing.
fn invalid_batch(step: &Step) -> Option<Finding> {
    let batch = records::batch(step.aws.as_ref()?).filter(|batch| batch.is_object() || batch.is_array())?;
    let lacks = |key: &&str| match batch.get("Changes") {
        None => *key == "Changes",
        Some(changes) => {
            let changes = changes.as_array().into_iter().flatten();
            *key != "Changes" && changes.filter(|change| change.is_object()).any(|change| change.get(key).is_none())
        }
    };
    let key = ["Changes", "Action", "ResourceRecordSet"].into_iter().find(lacks)?;
    let suggestion = r#"`{"Changes": [{"Action": "UPSERT", "ResourceRecordSet": {…}}]}`"#.to_owned();
    Some(step.finding(
        Rule::RecordSet,
        format!("the batch lacks `{key}`"),
        "the AWS command line refuses it",
        suggestion,
    ))
}

/// A name has one `PRIMARY` and one `SECONDARY` record set. Another `SetIdentifier` is another set, also for `UPSERT`.
pub fn second_failover_records(runbook: &Runbook<'_>) -> Vec<Finding> {
    let is_written = |change: &&RecordChange| change.action != "DELETE" && !change.failover.is_empty();
    let describe = |step: &Step| {
        let problem = step.changes.iter().filter(is_written).find_map(|change| second_record(runbook, step, change))?;
        let suggestion =
            "one batch that changes both record sets, or an `UPSERT` with the `SetIdentifier` of the existing one";
        Some(step.finding(Rule::RecordSet, problem, "Route 53 refuses the whole batch", suggestion.to_owned()))
    };
    runbook.steps.iter().filter_map(describe).collect()
}

fn second_record(runbook: &Runbook<'_>, step: &Step, change: &RecordChange) -> Option<String> {
    let identifier = change.identifier.as_deref().filter(|identifier| !identifier.is_empty())?;
    let zone =
        |step: &Step| step.aws.as_ref().and_then(|aws| aws.option("hosted-zone-id")).map(|id| id.raw().to_owned());
    // The last change of each record set of this name.
    let mut sets: BTreeMap<&str, (&Step, &RecordChange)> = BTreeMap::new();
    for earlier in
        std::iter::once(step).chain(runbook.possibly_before(step)).filter(|earlier| zone(earlier) == zone(step))
    {
        for other in earlier.changes.iter().rev().filter(|other| other.name == change.name && other.kind == change.kind)
        {
            sets.entry(other.identifier.as_deref().unwrap_or_default()).or_insert((earlier, other));
        }
    }
    sets.remove(identifier);
    let RecordChange { name, failover, .. } = change;
    let conflicts = |(earlier, other): &(&Step, &RecordChange)| {
        other.action != "DELETE" && other.failover == *failover && (!name.is_empty() || earlier.number == step.number)
    };
    if let Some((id, (earlier, _))) = sets.iter().find(|(id, set)| !id.is_empty() && conflicts(set)) {
        return Some(format!(
            "`{identifier}` becomes a second {failover} record set of `{name}`, beside `{id}` of line {}",
            earlier.call.line
        ));
    }
    // The document does not show the existing sets, but the identifier says that this one is the standby's.
    let is_other_region = region_within(identifier)
        .zip(runbook.situations.primary.as_ref())
        .is_some_and(|(identifier, primary)| identifier != *primary);
    let words = Words::from_text(identifier);
    let is_standby = (is_other_region || words.has("secondary|standby|dr|backup")) && !words.has("primary");
    (failover == "PRIMARY" && is_standby && sets.is_empty()).then(|| {
        format!("`{identifier}` becomes a second PRIMARY record set of `{name}`: nothing changes the existing one")
    })
}

/// The name of a record is queried before its change has reached the name servers.
pub fn changes_not_awaited(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for step in runbook.steps.iter().filter(|step| step.changes.iter().any(RecordChange::moves_traffic)) {
        let mut slept = 0_u64;
        for after in runbook.after(step) {
            slept = slept.saturating_add(after.sleep_seconds().unwrap_or(0));
            let waits = after.is("route53", "wait resource-record-sets-changed") || after.is("route53", "get-change");
            if waits || slept >= PROPAGATION_SECONDS || !after.changes.is_empty() {
                break;
            }
            let Some(change) = step.changes.iter().find(|change| resolves(after, &change.name)) else { continue };
            let problem = format!(
                "line {} queries `{}` while Route 53's servers may still have the old record",
                after.call.line, change.name
            );
            let consequence = "the answer can come from the old region, and resolvers keep the old record for its TTL";
            let suggestion = "`aws route53 wait resource-record-sets-changed` before it, with the `ChangeInfo.Id` that the change returns";
            findings.push(step.finding(Rule::ChangeNotAwaited, problem, consequence, suggestion.to_owned()));
            break;
        }
    }
    findings
}

/// Does this command look the name up?
pub fn resolves(step: &Step, name: &str) -> bool {
    let is_lookup = LOOKUPS.contains(&step.program()) && !name.is_empty();
    is_lookup && step.call.words.iter().any(|word| host(word.raw()) == name)
}

/// The host of an address, or the whole word.
fn host(word: &str) -> &str {
    let bare = word.split_once("://").map_or(word, |(_, rest)| rest);
    bare.split(['/', ':', '?']).next().unwrap_or_default().trim_end_matches('.')
}

/// A change that only lowers the TTL, and right after it the move that needed the low TTL.
pub fn late_ttls(runbook: &Runbook<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (step, change) in changes(runbook).filter(|(_, change)| change.moves_traffic() && change.ttl.is_some()) {
        let mut slept = 0_u64;
        for after in runbook.after(step).take_while(|after| is_soon(runbook, step, after)) {
            slept = slept.saturating_add(after.sleep_seconds().unwrap_or(0));
            let same = after.changes.iter().find(|later| later.name == change.name && later.kind == change.kind);
            let Some(later) = same.filter(|_| slept < OLD_TTL_SECONDS) else { continue };
            if later.targets() != change.targets() && !later.targets().is_empty() && mentions_ttl(runbook, step) {
                let problem =
                    format!("the TTL of `{}` is lowered right before line {} moves it", change.name, after.call.line);
                let consequence = "resolvers keep the old record for its old TTL: the low one does not help this move";
                let suggestion = "this command at least one old TTL earlier, such as the day before".to_owned();
                findings.push(step.finding(Rule::LateTtl, problem, consequence, suggestion));
            }
            break;
        }
    }
    findings
}

/// Whether the text between the two mentions no wait.
fn is_soon(runbook: &Runbook<'_>, step: &Step, after: &Step) -> bool {
    let between = runbook.document.lines.get(step.call.last_line..after.call.line).unwrap_or_default();
    let waits = ["hour", "day", "week", "minutes", "later", "wait"];
    !between.iter().any(|line| waits.iter().any(|word| line.to_lowercase().contains(word)))
}

/// Does the heading or the comment above a command name the TTL?
fn mentions_ttl(runbook: &Runbook<'_>, step: &Step) -> bool {
    let lines = runbook.document.lines.get(..step.call.line.saturating_sub(1)).unwrap_or_default();
    let comments = lines.iter().rev().take_while(|line| line.trim_start().starts_with('#')).copied();
    let title = runbook.document.outline.get(step.call.section).map(|section| section.title.as_str());
    comments.chain(title).any(|text| text.to_lowercase().contains("ttl"))
}
