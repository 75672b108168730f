//! Could this service fail over, as this region is now?

use std::collections::BTreeMap;

use mesh_core::diagnostics::{DiagnoseParams, Diagnostic, DiagnosticScope};
use mesh_provider_api::config::HookConfig;

use super::{DiagnosticContext, agent, channels, probes, programs, topics, with_timeout};

pub(super) async fn diagnose(context: &DiagnosticContext<'_>, request: &DiagnoseParams) -> Vec<Diagnostic> {
    let subject = subject_of_agent(context);
    let mut findings = match context.needs_aws(request) {
        true => with_timeout(&subject, agent::diagnose(context)).await.unwrap_or_else(|finding| vec![finding]),
        false => vec![Diagnostic::ok(&subject, "responds")],
    };
    // Without credentials every further check fails for the same reason.
    let lacks_credentials = findings.first().is_some_and(|credentials| credentials.level.is_blocking());
    let is_service_region = request.manifest.regions.contains_key(context.region);
    let hooks = request.manifest.fence.hooks().filter(|_| is_service_region);
    findings.extend(hooks.filter_map(|hook| missing_hook(&subject, &context.config.hooks, hook)));
    if request.scope == DiagnosticScope::Agent || lacks_credentials {
        findings.extend(programs::disallowed_steps(context, request));
        return findings;
    }
    let resources =
        async { if is_service_region { context.providers.diagnose(context, request).await } else { Vec::new() } };
    let (resources, topics, channels, probes, programs) = tokio::join!(
        resources,
        topics::diagnose(context, request),
        channels::diagnose(context, request),
        probes::diagnose(context, request),
        programs::diagnose(context, request),
    );
    findings.extend(resources);
    if is_service_region && request.include_dns && request.manifest.traffic.is_empty() {
        findings.push(without_dns_records(request));
    }
    findings.extend(topics);
    findings.extend(channels);
    findings.extend(probes);
    findings.extend(programs);
    findings
}

pub(super) fn subject_of_agent(context: &DiagnosticContext<'_>) -> String {
    format!("{} agent {}", context.region, context.agent)
}

/// Any agent of a region may have to fence it, or to unfence it after the promotion.
fn missing_hook(subject: &str, configured: &BTreeMap<String, HookConfig>, hook: &str) -> Option<Diagnostic> {
    (!configured.contains_key(hook)).then(|| {
        let text = format!("has no hook {hook} in its configuration, which the manifest's `fence` names");
        Diagnostic::problem(subject, text, format!("add [hooks.{hook}] to the agent's configuration, and restart it"))
    })
}

fn without_dns_records(request: &DiagnoseParams) -> Diagnostic {
    let service = &request.manifest.service;
    Diagnostic::warning(
        format!("{service} traffic"),
        "the manifest names no DNS record: after a failover clients keep connecting to the fenced region, unless \
         they find the new one by other means",
        "list its records under `traffic` (docs/reference/manifest.md); if a proxy or a queue routes the clients, no \
         action is needed",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hook_that_an_agent_lacks_is_found_before_it_is_needed() {
        let results = missing_hook("x", &BTreeMap::new(), "stop-writers").expect("it is not there");
        assert!(results.level.is_blocking() && results.remediation.contains("[hooks.stop-writers]"), "{results:?}");
    }
}
