//! Checks a service against the cluster state.

use mesh_core::alerts::{AlertCondition, AlertKind};
use mesh_core::controller::drill::format_days;
use mesh_core::diagnostics::{Diagnostic, preset};
use mesh_core::manifest::{AutomaticMode, Manifest};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::clients::{ClientForecast, forecast, persistent_connection_warnings};
use mesh_core::state::Service;
use mesh_view::readiness::{self, Readiness, ReadinessCheck};
use mesh_view::text;

pub fn no_services() -> Diagnostic {
    Diagnostic::warning(
        "services",
        "none is stored",
        "meshctl import --service NAME --file NAME.yaml drafts one from what exists; then meshctl apply -f NAME.yaml",
    )
}

/// The diagnostic for an alert, with its first remediation.
pub fn from_alert(condition: &AlertCondition) -> Diagnostic {
    let command = condition.remediations.first().map(|remediation| remediation.command.clone()).unwrap_or_default();
    // The service still works.
    if condition.kind == AlertKind::Drill {
        return Diagnostic::warning("drill", condition.text.clone(), command);
    }
    Diagnostic::problem(condition.service.as_str(), condition.text.clone(), command)
}

/// Checks that the service is stored, enabled, and has no run in progress.
pub fn check_state(service: &Service) -> Vec<Diagnostic> {
    let id = &service.manifest.service;
    let mut diagnostics = vec![Diagnostic::ok(
        "manifest",
        format!("version {} is stored; active in {}", service.version, service.active),
    )];
    diagnostics.push(if service.enabled {
        Diagnostic::ok("enabled", "a failover may be started")
    } else {
        Diagnostic::warning(
            "disabled",
            "the mesh only monitors it: no failover can be started",
            format!("meshctl service enable {id}"),
        )
    });
    for entry in service.unresolved_lost_writes() {
        diagnostics.push(Diagnostic::warning(
            "lost writes",
            text::lost_writes(entry),
            format!("meshctl run resolve {} --note \"what was done\"", entry.run),
        ));
    }
    if let Some(run) = &service.current_run {
        diagnostics.push(Diagnostic::warning(
            "run",
            format!("{run} has not ended"),
            format!("meshctl run watch {run}"),
        ));
    }
    diagnostics
}

/// The findings that follow from the manifest alone.
pub fn advice(manifest: &Manifest) -> Vec<Diagnostic> {
    let connected_clients = manifest.regions.keys().flat_map(|region| persistent_connection_warnings(manifest, region));
    let connected_clients = connected_clients.map(|text| Diagnostic::ok("connected clients", text));
    missing_checks(manifest)
        .into_iter()
        .chain(preset::advice(manifest))
        .chain(check_clients(manifest))
        .chain(connected_clients)
        .collect()
}

fn missing_checks(manifest: &Manifest) -> Vec<Diagnostic> {
    let mut diagnostics = Vec::new();
    if manifest.checks.is_empty() {
        diagnostics.push(Diagnostic::warning(
            "checks",
            "the manifest has none: the agents cannot determine whether a region is healthy",
            "write an http or tcp check under `checks`",
        ));
    }
    if manifest.verify.is_empty() {
        diagnostics.push(Diagnostic::warning(
            "verify",
            "the manifest has none: after a failover, nobody checks what clients get",
            "write the public URL under `verify`",
        ));
    }
    diagnostics
}

/// How long each kind of client that the manifest names will take to follow.
fn check_clients(manifest: &Manifest) -> Vec<Diagnostic> {
    let to_diagnostic = |client: ClientForecast| {
        let subject = format!("client {}", client.client);
        match client.is_acceptable() {
            true => Diagnostic::ok(subject, client.describe()),
            false => Diagnostic::warning(subject, client.describe(), format!("set {}", client.setting)),
        }
    };
    forecast(manifest).into_iter().map(to_diagnostic).collect()
}

/// Does an automatic failover wait for a person, since no drill has passed lately?
pub fn check_drill(service: &Service, now: Timestamp) -> Option<Diagnostic> {
    let within = service.lacks_drill(now).filter(|_| service.manifest.policy.automatic == AutomaticMode::Full)?;
    let text = format!("none has passed within {}: a person has to approve an automatic failover", format_days(within));
    Some(Diagnostic::warning("drill", text, format!("meshctl drill {}", service.manifest.service)))
}

/// The result of the leader's last readiness check. A negative result is omitted, because it is already listed as an
/// alert.
pub fn check_standby(service: &Service, last_check: Option<&ReadinessCheck>, now: Timestamp) -> Option<Diagnostic> {
    last_check?;
    let status = readiness::for_service(service, last_check)?;
    match &status {
        Readiness::Ready { .. } => Some(Diagnostic::ok("standby", status.line(now).to_string())),
        Readiness::NotReady { .. } => None,
        Readiness::Unknown { .. } => {
            Some(Diagnostic::warning("standby", status.line(now).to_string(), "fix what could not be checked below"))
        }
    }
}

/// Compares a manifest file with the stored version.
pub fn check_draft(manifest: &Manifest, source: &str, stored: Option<&Service>, path: &str) -> Diagnostic {
    let id = &manifest.service;
    match stored {
        None => Diagnostic::warning("manifest", format!("{id} is not stored yet"), format!("meshctl apply -f {path}")),
        Some(service) if service.source == source => {
            Diagnostic::ok("manifest", format!("is version {} of {id}", service.version))
        }
        Some(service) => Diagnostic::warning(
            "manifest",
            format!("differs from version {} of {id}", service.version),
            format!("meshctl apply -f {path}"),
        ),
    }
}
