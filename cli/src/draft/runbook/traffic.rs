//! Public names, what they answer while each region is active, and the pages behind them.

use mesh_core::facts::elb;
use mesh_runbook::import::{Answer, Import, Page, RecordSet, Records};

use super::{Pair, at};
use crate::draft::text;

pub fn traffic(import: &Import, pair: &Pair) -> String {
    if import.records.is_empty() {
        let note = "The document does not show how its DNS records change. Delete this line if clients find the service by other means.";
        return format!("{}traffic: {}\n", text::comment(0, note), text::blank("the service's records"));
    }
    let mut out = "traffic:\n".to_owned();
    for records in &import.records {
        out.push_str(&name(records, pair));
    }
    out.push_str(&verify(import));
    out
}

fn first_label(name: &str) -> String {
    text::name(name.split('.').next().unwrap_or_default(), "name")
}

fn name(records: &Records, pair: &Pair) -> String {
    let zone = records
        .zone
        .as_ref()
        .map(|zone| format!("{}{}", text::scalar(zone.text.trim_start_matches("/hostedzone/")), at(zone.line)));
    let mut out = format!(
        "  - name: {}\n    zone-id: {}\n    record: {}{}\n    active:\n",
        first_label(&records.name.text),
        zone.unwrap_or_else(|| text::blank(&format!("id of the hosted zone of {}", records.name.text))),
        text::scalar(&records.name.text),
        at(records.name.line)
    );
    let leads = |set: &&RecordSet, region: &String| set.region.as_ref().is_some_and(|leads| leads == region);
    for region in [&pair.primary, &pair.standby] {
        out.push_str(&format!("      {region}:\n"));
        let own: Vec<&RecordSet> = records.sets.iter().filter(|set| leads(set, region)).collect();
        // A target that names no region is the one that the document moves to.
        let is_moved = own.is_empty() && region == &pair.standby;
        let moved = records.sets.iter().filter(|set| is_moved && set.region.is_none());
        let known: Vec<&RecordSet> = own.into_iter().chain(moved).collect();
        if known.is_empty() {
            let mut kinds: Vec<&RecordSet> = records.sets.iter().collect();
            kinds.dedup_by_key(|set| set.kind.clone());
            out.extend(kinds.into_iter().map(|model| elsewhere(model, region)));
        } else {
            out.extend(known.into_iter().map(|set| record_set(set, region)));
        }
    }
    out
}

fn record_set(set: &RecordSet, region: &str) -> String {
    let mut out = format!("        - type: {}\n", set.kind);
    match &set.answer {
        Answer::Alias { zone, dns_name, evaluate_health } => {
            out.push_str("          alias:\n");
            if let Some(wrong) = &set.wrong_zone {
                let of = elb::region_of_zone(&wrong.text)
                    .map_or(String::new(), |of| format!(", the zone of load balancers in {of}"));
                out.push_str(&text::comment(
                    12,
                    &format!("Line {} has {}{of}: Route 53 would refuse it.", wrong.line, wrong.text),
                ));
            }
            let or_blank = |value: &Option<String>, what: &str| {
                value.as_deref().map_or(text::blank(&format!("{what} in {region}")), text::scalar)
            };
            out.push_str(&format!("            zone-id: {}\n", or_blank(zone, "hosted zone id of the target")));
            out.push_str(&format!(
                "            dns-name: {}{}\n",
                or_blank(dns_name, "DNS name of the target"),
                at(set.line)
            ));
            out.push_str(&format!("            evaluate-target-health: {evaluate_health}\n"));
        }
        Answer::Values { ttl, values } => {
            let values: Vec<String> = values.iter().map(|value| text::scalar(value)).collect();
            let values =
                if values.is_empty() { text::blank(&format!("value for {region}")) } else { values.join(", ") };
            out.push_str(&format!("          ttl: {ttl}s\n          values: [{values}]{}\n", at(set.line)));
        }
    }
    out
}

/// The same kind of record for the region that the document does not point at.
fn elsewhere(model: &RecordSet, region: &str) -> String {
    let plain = region.trim_matches(['"', '<', '>']);
    let answer = match &model.answer {
        Answer::Alias { evaluate_health, .. } => {
            let zone = elb::application_zone(region).map(str::to_owned);
            Answer::Alias { zone, dns_name: None, evaluate_health: *evaluate_health }
        }
        Answer::Values { ttl, .. } => Answer::Values { ttl: *ttl, values: Vec::new() },
    };
    record_set(&RecordSet { kind: model.kind.clone(), line: 0, region: None, wrong_zone: None, answer }, plain)
}

/// Pages that the document asks through a public name.
fn public(import: &Import) -> impl Iterator<Item = &Page> {
    import.pages.iter().filter(|page| import.records.iter().any(|records| records.name.text == page.host))
}

fn verify(import: &Import) -> String {
    let mut out = String::new();
    let mut names = Vec::new();
    for page in public(import) {
        let name = first_label(&page.host);
        if names.contains(&name) {
            continue;
        }
        if out.is_empty() {
            let note = "A status does not say which region answered. If a page does, add: body-contains: '\"region\":\"{region}\"'";
            out.push_str(&text::comment(0, note));
            out.push_str("verify:\n");
        }
        out.push_str(&format!("  - name: {name}\n    url: {}{}\n", text::quoted(&page.url.text), at(page.url.line)));
        names.push(name);
    }
    out
}

/// The same page in each region, bypassing the public name.
pub fn checks(import: &Import, pair: &Pair) -> Vec<String> {
    let Some(page) = public(import).next().filter(|_| import.is_failover) else { return Vec::new() };
    let records = import.records.iter().find(|records| records.name.text == page.host);
    let target = |region: &String| {
        let set = records?.sets.iter().find(|set| set.region.as_ref() == Some(region))?;
        match &set.answer {
            Answer::Alias { dns_name, .. } => dns_name.clone(),
            Answer::Values { values, .. } => values.first().cloned(),
        }
    };
    let scheme = page.url.text.split("://").next().unwrap_or("https");
    let url = |region: &String| match target(region) {
        Some(host) => text::quoted(&format!("{scheme}://{host}{}", page.path)),
        None => text::blank(&format!(
            "URL of {} at the load balancer in {}",
            page.path,
            region.trim_matches(['"', '<', '>'])
        )),
    };
    let note = format!(
        "Line {} checks the public name, which does not test the other region: this checks each one directly.",
        page.url.line
    );
    vec![format!(
        "{}  - name: application\n    http:\n      urls:\n        {}: {}\n        {}: {}\n      host: {}\n",
        text::comment(2, &note),
        pair.primary,
        url(&pair.primary),
        pair.standby,
        url(&pair.standby),
        text::scalar(&page.host)
    )]
}
