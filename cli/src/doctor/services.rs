//! One service, as far as the mesh itself knows it.

use mesh_core::alerts::{Item, Kind};
use mesh_core::controller::drill::days;
use mesh_core::diagnostics::{Finding, profile};
use mesh_core::manifest::{AutomaticMode, Manifest};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::clients::{Forecast, forecast, stay_connected};
use mesh_core::state::Service;
use mesh_view::readiness::{self, Readiness, ReadinessCheck};
use mesh_view::text;

pub fn none() -> Finding {
    Finding::warning(
        "services",
        "none is stored",
        "meshctl import --service NAME --file NAME.yaml drafts one from what exists; then meshctl apply -f NAME.yaml",
    )
}

/// The finding for an item that needs a person, with its first remedy.
pub fn attention(item: &Item) -> Finding {
    let mend = item.remedies.first().map(|remedy| remedy.command.clone()).unwrap_or_default();
    // The service still works.
    if item.kind == Kind::Drill {
        return Finding::warning("drill", item.text.clone(), mend);
    }
    Finding::problem(item.service.as_str(), item.text.clone(), mend)
}

/// Stored, armed, free of a run?
pub fn stored(service: &Service) -> Vec<Finding> {
    let id = &service.manifest.service;
    let mut findings =
        vec![Finding::ok("manifest", format!("version {} is stored; active in {}", service.version, service.active))];
    findings.push(if service.armed {
        Finding::ok("armed", "a failover may be started")
    } else {
        Finding::warning(
            "observing",
            "the mesh only observes it: no failover can be started",
            format!("meshctl service enable {id}"),
        )
    });
    for left in service.unreconciled() {
        findings.push(Finding::warning(
            "left behind",
            text::left_behind(left),
            format!("meshctl run resolve {} --note \"what was done\"", left.run),
        ));
    }
    if let Some(run) = &service.current_run {
        findings.push(Finding::warning("run", format!("{run} has not ended"), format!("meshctl run watch {run}")));
    }
    findings
}

/// The findings that follow from the manifest alone.
pub fn advice(manifest: &Manifest) -> Vec<Finding> {
    let stay = manifest.regions.keys().flat_map(|region| stay_connected(manifest, region));
    let stay = stay.map(|text| Finding::ok("connected clients", text));
    unchecked(manifest).into_iter().chain(profile::advice(manifest)).chain(clients(manifest)).chain(stay).collect()
}

fn unchecked(manifest: &Manifest) -> Vec<Finding> {
    let mut findings = Vec::new();
    if manifest.checks.is_empty() {
        findings.push(Finding::warning(
            "checks",
            "the manifest has none: the agents cannot tell whether a region is healthy",
            "write an http or tcp check under `checks`",
        ));
    }
    if manifest.verify.is_empty() {
        findings.push(Finding::warning(
            "verify",
            "the manifest has none: after a failover, nobody checks what clients get",
            "write the public URL under `verify`",
        ));
    }
    findings
}

/// How long each kind of client that the manifest names will take to follow.
fn clients(manifest: &Manifest) -> Vec<Finding> {
    let of = |one: Forecast| {
        let subject = format!("client {}", one.client);
        match one.is_well() {
            true => Finding::ok(subject, one.in_words()),
            false => Finding::warning(subject, one.in_words(), format!("set {}", one.setting)),
        }
    };
    forecast(manifest).into_iter().map(of).collect()
}

/// Does an automatic failover wait for a person, since no drill has passed lately?
pub fn drill(service: &Service, now: Timestamp) -> Option<Finding> {
    let within = service.lacks_drill(now).filter(|_| service.manifest.policy.automatic == AutomaticMode::Full)?;
    let text = format!("none has passed within {}: a person has to approve an automatic failover", days(within));
    Some(Finding::warning("drill", text, format!("meshctl drill {}", service.manifest.service)))
}

/// The result of the leader's last check of whether a standby could take over. A negative result is omitted, because it
/// is already listed among the items that need a person.
pub fn standby(service: &Service, looked: Option<&ReadinessCheck>, now: Timestamp) -> Option<Finding> {
    looked?;
    let known = readiness::of(service, looked)?;
    match &known {
        Readiness::Protected { .. } => Some(Finding::ok("standby", known.line(now).to_string())),
        Readiness::Unprotected { .. } => None,
        Readiness::Unknown { .. } => {
            Some(Finding::warning("standby", known.line(now).to_string(), "fix what could not be checked below"))
        }
    }
}

/// A manifest in a file, beside what is stored under its name.
pub fn draft(manifest: &Manifest, source: &str, stored: Option<&Service>, path: &str) -> Finding {
    let id = &manifest.service;
    match stored {
        None => Finding::warning("manifest", format!("{id} is not stored yet"), format!("meshctl apply -f {path}")),
        Some(service) if service.source == source => {
            Finding::ok("manifest", format!("is version {} of {id}", service.version))
        }
        Some(service) => Finding::warning(
            "manifest",
            format!("differs from version {} of {id}", service.version),
            format!("meshctl apply -f {path}"),
        ),
    }
}
