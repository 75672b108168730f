//! Drafts a manifest from existing resources. Unknown values become placeholders, `<what belongs here>`, which make the
//! manifest invalid. Every choice among alternatives is explained in a comment.

use std::collections::{BTreeMap, BTreeSet};

use mesh_core::diagnostics::{DiagnosticLevel, Inventory};
use mesh_core::model::ids::{RegionId, ServiceId};

mod databases;
mod declared;
mod regions;
mod resources;
mod text;
mod traffic;

pub use regions::{RegionInferenceError, RegionPair, infer_regions, is_swapped};

/// The input for a draft.
pub struct DraftInput<'a> {
    pub service: &'a ServiceId,
    /// Resources that a person named as the service's.
    pub explicit: &'a BTreeSet<String>,
    pub inventories: &'a BTreeMap<RegionId, Inventory>,
    pub regions: &'a RegionPair,
}

pub struct Draft {
    pub yaml: String,
    /// The number of placeholders that the user has to fill in.
    pub placeholders: usize,
}

/// A loss objective that AWS's own lag figures (one a minute, up to 5 minutes on an idle PostgreSQL) can prove.
const RPO: &str = "5m";
const RTO: &str = "30m";

pub fn draft(input: &DraftInput<'_>) -> Draft {
    let RegionPair { primary, standby } = input.regions;
    let empty = Inventory::default();
    let inventory_of = |region: &RegionId| input.inventories.get(region).unwrap_or(&empty);
    let scope = DraftScope {
        service: input.service.as_str(),
        explicit: input.explicit,
        primary: primary.as_str(),
        standby: standby.as_str(),
        in_primary: inventory_of(primary),
        in_standby: inventory_of(standby),
    };
    let resources = resources::resources(&scope);
    let zones: Vec<_> = input.inventories.values().map(|inventory| &inventory.zones).collect();
    let traffic = traffic::traffic(&scope, &zones);
    let notifications = resources::notifications(&scope);
    let mut yaml = header(&scope, &resources.writer);
    yaml.push_str(&resources.checks);
    yaml.push_str(&resources.yaml);
    yaml.push_str(&traffic.yaml);
    yaml.push_str(&traffic.verify);
    yaml.push_str(&notifications);
    yaml.push_str(&render_gaps(input));
    let value_lines = yaml.lines().filter(|line| !line.trim_start().starts_with('#'));
    let placeholders = value_lines.map(|line| line.matches("\"<").count()).sum();
    Draft { yaml, placeholders }
}

/// The two regions and what is in them.
struct DraftScope<'a> {
    service: &'a str,
    explicit: &'a BTreeSet<String>,
    primary: &'a str,
    standby: &'a str,
    in_primary: &'a Inventory,
    in_standby: &'a Inventory,
}

fn header(scope: &DraftScope<'_>, writer: &str) -> String {
    let DraftScope { service, primary, standby, .. } = scope;
    format!(
        "# Drafted by `meshctl import` from discovered resources. Fill in each value in <angle brackets>: the \
         comment\n# above it explains how, and `meshctl validate -f FILE` lists the remaining placeholders. Then \
         review the rest.\napiVersion: mesh/v1\nservice: {service}\ndescription: {}\n{writer}regions:\n  \
         {primary}: primary # serves now\n  {standby}: standby\nobjectives:\n  # Yours to decide: how long an \
         outage may last, and how much recent data may be lost.\n  rto: {RTO}\n  rpo: {RPO}\n",
        text::quoted(&format!("{service}, active in {primary}, standby in {standby}")),
    )
}

/// A comment for the draft that lists what could not be read.
fn render_gaps(input: &DraftInput<'_>) -> String {
    let mut out = String::new();
    let gaps = input.inventories.values().flat_map(Inventory::all_gaps);
    for diagnostic in gaps.filter(|gap| gap.level != DiagnosticLevel::Ok) {
        if out.is_empty() {
            out.push_str("# Not discovered, so not in this draft:\n");
        }
        out.push_str(&text::comment(
            0,
            &format!("- {}: {} ({})", diagnostic.subject, diagnostic.text, diagnostic.remediation),
        ));
    }
    out
}

#[cfg(test)]
mod tests;
