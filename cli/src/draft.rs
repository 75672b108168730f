//! Drafts a manifest from existing resources. Unknown values are left as blanks, `<what belongs here>`, and a manifest
//! with a blank is invalid. Every choice among alternatives is explained in a comment.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::diagnostics::{Inventory, Level};
use mesh_core::model::ids::{RegionId, ServiceId};

mod databases;
mod declared;
mod place;
mod resources;
mod text;
mod traffic;

pub use place::{Place, PlaceError, is_exchanged, place};

/// The input for a draft.
pub struct Seen<'a> {
    pub service: &'a ServiceId,
    /// Resources that a person named as the service's.
    pub named: &'a BTreeSet<String>,
    pub inventories: &'a BTreeMap<RegionId, Inventory>,
    pub place: &'a Place,
}

pub struct Draft {
    pub yaml: String,
    /// Blanks that a person has to fill.
    pub blanks: usize,
}

/// A loss objective that AWS's own lag figures (one a minute, up to 5 minutes on an idle PostgreSQL) can prove.
const RPO: &str = "5m";
const RTO: &str = "30m";

pub fn draft(seen: &Seen<'_>) -> Draft {
    let Place { primary, standby } = seen.place;
    let unseen = Inventory::default();
    let of = |region: &RegionId| seen.inventories.get(region).unwrap_or(&unseen);
    let pair = Pair {
        service: seen.service.as_str(),
        named: seen.named,
        primary: primary.as_str(),
        standby: standby.as_str(),
        here: of(primary),
        there: of(standby),
    };
    let resources = resources::resources(&pair);
    let zones: Vec<_> = seen.inventories.values().map(|inventory| &inventory.zones).collect();
    let traffic = traffic::traffic(&pair, &zones);
    let notices = resources::notices(&pair);
    let mut yaml = head(&pair, &resources.writer);
    yaml.push_str(&resources.checks);
    yaml.push_str(&resources.yaml);
    yaml.push_str(&traffic.yaml);
    yaml.push_str(&traffic.verify);
    yaml.push_str(&notices);
    yaml.push_str(&gaps(seen));
    let written = yaml.lines().filter(|line| !line.trim_start().starts_with('#'));
    let blanks = written.map(|line| line.matches("\"<").count()).sum();
    Draft { yaml, blanks }
}

/// The two regions and what is in them.
struct Pair<'a> {
    service: &'a str,
    named: &'a BTreeSet<String>,
    primary: &'a str,
    standby: &'a str,
    here: &'a Inventory,
    there: &'a Inventory,
}

fn head(pair: &Pair<'_>, writer: &str) -> String {
    let Pair { service, primary, standby, .. } = pair;
    format!(
        "# Drafted by `meshctl import` from what the agents saw. Fill in each value in <angle brackets>: the comment\n\
         # above it explains how, and `meshctl validate -f FILE` lists the remaining blanks. Then review the rest.\n\
         apiVersion: mesh/v1\n\
         service: {service}\n\
         description: {}\n\
         {writer}\
         regions:\n  {primary}: primary # serves now\n  {standby}: standby\n\
         objectives:\n  \
         # Yours to decide: how long an outage may last, and how much recent data may be lost.\n  \
         rto: {RTO}\n  rpo: {RPO}\n",
        text::quoted(&format!("{service}, active in {primary}, standby in {standby}")),
    )
}

/// A comment for the draft that lists what could not be read.
fn gaps(seen: &Seen<'_>) -> String {
    let mut out = String::new();
    let gaps = seen.inventories.values().flat_map(Inventory::all_gaps);
    for finding in gaps.filter(|gap| gap.level != Level::Ok) {
        if out.is_empty() {
            out.push_str("# Not seen, so not in this draft:\n");
        }
        out.push_str(&text::comment(0, &format!("- {}: {} ({})", finding.subject, finding.text, finding.mend)));
    }
    out
}

#[cfg(test)]
mod tests;
