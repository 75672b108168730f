//! Checks that the probe endpoints respond from this region.

use futures::future::join_all;
use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::health::decisive_checks;
use mesh_core::manifest::Check;
use mesh_core::model::ids::RegionId;
use mesh_provider_api::probe::{ProbeRequest, ProbeResult};

use super::DiagnosticContext;

pub(super) async fn diagnose(context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
    let checks = &request.manifest.checks;
    if !request.probe {
        let not_checked = || {
            let text = "its endpoints were not checked: agents probe only an applied manifest, or the draft of a person who may apply it";
            Diagnostic::warning(
                format!("{} checks", context.region),
                text,
                "apply the manifest, or run the command as an admin",
            )
        };
        return if checks.is_empty() { Vec::new() } else { vec![not_checked()] };
    }
    let probes = checks.iter().flat_map(|check| {
        request.manifest.regions.keys().map(move |region| run_probe(context, request, check, region))
    });
    join_all(probes).await.into_iter().flatten().collect()
}

async fn run_probe(
    context: &DiagnosticContext<'_>,
    request: &DiagnoseParams,
    check: &Check,
    region: &RegionId,
) -> Option<Diagnostic> {
    if !check.runs_from(context.region, region) {
        return None;
    }
    let probe = ProbeRequest::from_check(check, &request.manifest, region, &request.active)?;
    let subject = format!("{} check {} of {region}", context.region, check.name);
    let (target, hint) =
        (probe.target(), "fix the endpoint, allow network access from the agents, or correct the manifest");
    Some(match context.providers.probe(&probe, region, check.timeout).await {
        ProbeResult::Passed { latency } => {
            Diagnostic::ok(subject, format!("{target} passes within {} ms", latency.as_millis().max(1)))
        }
        ProbeResult::Failed { reason, .. } => {
            let text = format!("{target}: {reason}");
            // A standby may be scaled to nothing until it is needed.
            if check.critical && !check.observe_only && *region == request.active {
                Diagnostic::problem(subject, text, hint)
            } else {
                Diagnostic::warning(subject, text, hint)
            }
        }
        ProbeResult::Unknown { reason } => {
            let (reason, hint) = (&reason.message, reason.hint_or(
                "check that the agent can run the probe: its resolvers, its role, the files that the manifest names",
            ));
            // A gate has no data until its destination gets traffic, and stops no failover.
            match decisive_checks(&request.manifest, region).contains(&check) {
                true => Diagnostic::unknown(subject, format!("{target}: {reason}"), hint),
                false => Diagnostic::warning(subject, format!("not checked: {target}: {reason}"), hint),
            }
        }
    })
}
