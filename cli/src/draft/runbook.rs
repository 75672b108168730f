//! Drafts a manifest from a runbook. Each value from the document cites its line; missing values are blanks.

use std::collections::BTreeSet;

use mesh_core::ids::{RegionId, ServiceId};
use mesh_runbook::import::{Import, Limit, Measure, Said, Watch, duration};

use super::{Draft, RPO, RTO, text};

mod resources;
mod steps;
mod traffic;

/// Entries of one list of a manifest.
const ITEMS_MAX: usize = 16;

/// A document, and what a person says about it.
pub struct Given<'a> {
    /// As a person calls it.
    pub file: &'a str,
    pub import: &'a Import,
    pub service: Option<&'a ServiceId>,
    pub primary: Option<&'a RegionId>,
    pub standby: Option<&'a RegionId>,
}

/// The two regions as the draft writes them.
struct Pair {
    primary: String,
    standby: String,
}

pub fn draft(given: &Given<'_>) -> Draft {
    let Import { regions, inventory, .. } = given.import;
    let region = |chosen: Option<&RegionId>, said: &Option<Said>, blank: &str| match (chosen, said) {
        (Some(chosen), _) => chosen.as_str().to_owned(),
        (None, Some(said)) => said.text.clone(),
        (None, None) => text::blank(blank),
    };
    let pair = Pair {
        primary: region(given.primary, &regions.primary, "region that serves now"),
        standby: region(given.standby, &regions.standby, "other region"),
    };
    let mut yaml = head(given, &pair);
    yaml.push_str(&checks(given.import, &pair));
    if given.import.is_failover {
        yaml.push_str(&resources::resources(inventory, &pair));
        yaml.push_str(&traffic::traffic(given.import, &pair));
        yaml.push_str(&resources::notices(given.import, &pair));
        yaml.push_str(&steps::steps(given.import, &pair));
    } else {
        yaml.push_str(&steps::procedures(given.import, &pair));
    }
    yaml.push_str(&left(given.import));
    let blanks = blanks(&yaml);
    Draft { yaml, blanks }
}

/// Counts the distinct texts in angle brackets outside comments. One answer fills all blanks with the same text.
fn blanks(yaml: &str) -> usize {
    let in_line = |line: &'_ str| -> Vec<String> {
        let starts = line.match_indices('<').filter_map(|(at, _)| line.get(at + 1..));
        let texts = starts.filter(|rest| rest.starts_with(char::is_alphabetic)).filter_map(|rest| rest.split_once('>'));
        texts.map(|(text, _)| text.to_owned()).collect()
    };
    let lines = yaml.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.flat_map(in_line).collect::<BTreeSet<_>>().len()
}

fn head(given: &Given<'_>, pair: &Pair) -> String {
    let Import { title, service, regions, rto, rpo, inventory, is_failover, .. } = given.import;
    let mut out = text::comment(
        0,
        &format!(
            "Drafted by `meshctl import --runbook` from {}. \"line 12\" is line 12 there. Fill in each value in <angle brackets>; blanks with \
             the same text get the same value. `meshctl validate -f FILE` lists the remaining blanks. Then review the rest: nothing was checked against AWS.",
            given.file
        ),
    );
    out.push_str("apiVersion: mesh/v1\n");
    let (service, why) = match (given.service, service) {
        (Some(service), _) => (text::scalar(service.as_str()), String::new()),
        (None, Some(found)) => {
            (text::scalar(&text::name(found, "service")), " # as its resources are named".to_owned())
        }
        (None, None) => (text::blank("name of the service"), String::new()),
    };
    out.push_str(&format!("service: {service}{why}\n"));
    if let Some(title) = title {
        out.push_str(&format!("description: {}{}\n", text::quoted(&title.text), at(title.line)));
    }
    if *is_failover && !inventory.databases.is_empty() {
        out.push_str("writer: single # a replica is promoted\n");
    } else if *is_failover {
        out.push_str(&text::comment(
            0,
            "No RDS instance is promoted here, so nothing is fenced: both regions may write.",
        ));
        out.push_str("writer: multi\n");
    } else {
        out.push_str(&text::comment(
            0,
            "The document does not describe a failover. To fail this service over, add its `resources` and `traffic` (docs/manifest.md).",
        ));
        out.push_str("writer: multi\n");
    }
    let line = |chosen: Option<&RegionId>, said: &Option<Said>| {
        said.as_ref().filter(|_| chosen.is_none()).map_or(String::new(), |said| at(said.line))
    };
    out.push_str(&format!("regions:\n  {}: primary{}\n", pair.primary, line(given.primary, &regions.primary)));
    out.push_str(&format!("  {}: standby{}\n", pair.standby, line(given.standby, &regions.standby)));
    let objective = |said: &Option<Said>, otherwise: &str| match said {
        Some(said) => format!("{}{}", said.text, at(said.line)),
        None => format!("{otherwise} # yours to decide"),
    };
    out.push_str("objectives:\n");
    out.push_str(&format!("  rto: {}\n  rpo: {}\n", objective(rto, RTO), objective(rpo, RPO)));
    out
}

/// The comment that leads to a line of the document.
fn at(line: usize) -> String {
    if line == 0 { String::new() } else { format!(" # line {line}") }
}

fn lines((first, last): (usize, usize)) -> String {
    if last <= first { format!("line {first}") } else { format!("lines {first} to {last}") }
}

fn checks(import: &Import, pair: &Pair) -> String {
    let mut entries: Vec<String> = traffic::checks(import, pair);
    entries.extend(import.watches.iter().map(|watch| check(watch, pair)));
    if entries.is_empty() {
        return String::new();
    }
    let mut out = "checks:\n".to_owned();
    out.extend(entries.iter().take(ITEMS_MAX).map(String::as_str));
    if entries.len() > ITEMS_MAX {
        out.push_str(&text::comment(
            2,
            &format!("{} more are in the document than a manifest holds.", entries.len() - ITEMS_MAX),
        ));
    }
    out
}

/// Drafts a check that is only observed, and does not count until a person enables it.
fn check(watch: &Watch, pair: &Pair) -> String {
    let known = [&pair.standby, &pair.primary].into_iter().find(|region| !region.starts_with('"'));
    let region = watch.region.as_ref().or(known).unwrap_or(&pair.standby);
    let mut out: String =
        watch.corrected.iter().map(|mistake| text::comment(2, &format!("Corrected: {mistake}."))).collect();
    out.push_str(&format!("  - name: {}{}\n", text::scalar(&text::name(&watch.name, "check")), at(watch.line)));
    match &watch.measure {
        Measure::Alarm(alarm) => {
            out.push_str(&format!(
                "    alarm:\n      alarms:\n        {region}: {{ alarm: {} }}\n",
                text::scalar(alarm)
            ));
        }
        Measure::Metric { namespace, metric, dimensions, statistic, divided_by, above } => {
            let name = |name: &str, what: &str| if name.is_empty() { text::blank(what) } else { text::scalar(name) };
            let dimensions: Vec<String> = dimensions.iter().map(|dimension| text::quoted(dimension)).collect();
            out.push_str(&format!(
                "    cloudwatch:\n      metrics:\n        {region}:\n          namespace: {}\n          metric: {}\n",
                name(namespace, "namespace, like AWS/ApiGateway"),
                name(metric, "metric, like Latency")
            ));
            if !dimensions.is_empty() {
                out.push_str(&format!("          dimensions: [{}]\n", dimensions.join(", ")));
            }
            if let Some(all) = divided_by {
                out.push_str(&format!("          divided-by: {all}\n"));
            }
            out.push_str(&format!("      statistic: {statistic}\n      above: {}\n", limit(above.as_ref())));
        }
    }
    out.push_str("    observe-only: true\n");
    out
}

fn limit(limit: Option<&Limit>) -> String {
    let Some(Limit { number, said }) = limit else { return text::blank("highest value that is fine") };
    format!("{number} # line {}: {}", said.line, said.text)
}

/// A comment for the draft that lists the lines that were not converted.
fn left(import: &Import) -> String {
    let mut out = String::new();
    let mut list = |head: &str, all: &[Said]| {
        if !all.is_empty() {
            out.push_str(&text::comment(0, head));
        }
        for said in all {
            out.push_str(&text::comment(0, &format!("- line {}: {}", said.line, said.text)));
        }
    };
    list("These lines are steps of the mesh's own plan (`meshctl plan failover`):", &import.replaced);
    list("Not converted:", &import.left);
    out
}

fn waited(seconds: u64) -> String {
    duration(seconds)
}
