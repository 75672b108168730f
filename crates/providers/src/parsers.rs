//! Exposes the parsers of external text to `tests/fuzz`. Code in this crate calls them directly.

use mesh_provider_api::probe::PrometheusProbe;

/// Evidence of a step, in words.
pub fn format_evidence(evidence: &str) -> String {
    crate::diagnostics::preflight::format_evidence(evidence)
}

/// Is this a URL that can be probed?
pub fn is_probe_url(url: &str) -> bool {
    crate::probe::is_url(url)
}

/// Whether a reply of Prometheus passes the probe.
pub fn prometheus_passes(request: &PrometheusProbe, body: &[u8]) -> bool {
    crate::probe::prometheus::evaluate(request, body).is_ok()
}
