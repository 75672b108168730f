//! Exposes the parsers of external text to `tests/fuzz`. Code in this crate calls them directly.

use mesh_provider_api::probe::PrometheusQuestion;

/// Evidence of a step, in words.
pub fn evidence_in_words(evidence: &str) -> String {
    crate::survey::preflight::said(evidence)
}

/// Is this a URL that can be probed?
pub fn is_probe_url(url: &str) -> bool {
    crate::probe::is_url(url)
}

/// Whether a reply of Prometheus passes the probe.
pub fn prometheus_passes(question: &PrometheusQuestion, body: &[u8]) -> bool {
    crate::probe::prometheus::judge(question, body).is_ok()
}
