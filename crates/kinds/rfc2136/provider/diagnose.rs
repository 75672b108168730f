//! Diagnostics for RFC 2136 zones: the server accepts this agent's updates, and its records match the manifest.

use mesh_core::diagnostics::{DiagnoseParams, Diagnostic};
use mesh_core::manifest::TrafficRecord;
use mesh_providers::diagnostics::{DiagnosticContext, with_timeout};

use super::{Rfc2136Provider, ZoneError};
use crate::dns::provider::diagnose::{check_current_records, evaluate};

/// Each region's agents need a key and a route to the server: any of them may have to update the record.
pub(super) async fn run(
    provider: &Rfc2136Provider,
    context: &DiagnosticContext<'_>,
    traffic: &TrafficRecord,
    request: &DiagnoseParams,
) -> Vec<Diagnostic> {
    let subject = format!("{} dns {}", context.region, traffic.record);

    let state = match with_timeout(&subject, provider.inspect_and_try_update(traffic)).await {
        Ok(Ok(state)) => state,
        Ok(Err(ZoneError::Refused(reason))) => {
            return vec![Diagnostic::problem(
                subject,
                &reason.message,
                reason.hint_or("correct the agent's configuration"),
            )];
        }
        Ok(Err(ZoneError::Unavailable(reason))) => {
            let hint = "check that the server runs, and open its TCP port 53 for the agents";
            return vec![Diagnostic::unknown(subject, reason, hint)];
        }
        Err(diagnostic) => return vec![diagnostic],
    };
    let mut diagnostics =
        vec![Diagnostic::ok(subject, format!("zone {} accepts updates from this agent", traffic.zone_id))];
    if request.include_dns {
        let subject = format!("dns {}", traffic.record);
        diagnostics.push(check_current_records(
            &subject,
            traffic,
            &request.active,
            request.manifest.service.as_str(),
            &state.listing,
        ));
        diagnostics.extend(evaluate(&subject, traffic, request, &state));
    }
    diagnostics
}
