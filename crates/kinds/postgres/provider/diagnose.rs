//! Runs the preflight check of a failover on this region's server.

use std::collections::BTreeMap;

use mesh_core::diagnostics::{DiagnoseParams, Diagnostic, DiagnosticLevel};
use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep};
use mesh_core::model::ids::RegionId;
use mesh_core::plan::{Action, ResourceStep};
use mesh_providers::diagnostics::{DiagnosticContext, preflight};

pub(super) async fn check_server(
    context: &DiagnosticContext<'_>,
    request: &DiagnoseParams,
    instances: &BTreeMap<RegionId, PostgresInstance>,
) -> Vec<Diagnostic> {
    let Some(instance) = instances.get(context.region) else { return Vec::new() };
    let subject = format!("{} postgresql {}", context.region, instance.address());
    // A manifest may name any host and any file of credentials.
    if !request.probe {
        let text = "was not checked: agents connect only to servers in an applied manifest, or in an admin's draft";
        return vec![Diagnostic::warning(subject, text, "apply the manifest, or run the check as an admin")];
    }
    // The active region's server need not be a replica.
    let promoted_ok = request.active == *context.region;
    let source = instances.get(&request.active).unwrap_or(instance).clone();
    let check = PostgresStep::CheckReplica { instance: instance.clone(), source, promoted_ok, peers: Vec::new() };
    let (mut diagnostics, _) =
        preflight::run(context, request, &subject, Action::Resource(ResourceStep::Postgresql(check))).await;
    for diagnostic in diagnostics.iter_mut().filter(|diagnostic| diagnostic.level == DiagnosticLevel::Unknown) {
        diagnostic.remediation =
            "check that the server runs, and that the agent reaches it and may log in (docs/reference/postgresql.md)"
                .to_owned();
    }
    if !instance.can_rejoin() {
        diagnostics.push(Diagnostic::warning(
            subject,
            "has no data-directory: the mesh cannot reprotect it, and its fence stops no superuser or subscription",
            "add `data-directory`, and run an agent on its host (docs/start/postgresql.md)",
        ));
    }
    diagnostics
}
