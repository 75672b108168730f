//! Checks that the service answers through its public name. Each pass resolves the name and connects again.

use std::time::{Duration, Instant};

use mesh_core::plan::job::{Job, ResourceObservation};
use mesh_provider_api::probe::HttpProbe;
use serde_json::json;

use crate::probe::{Dialer, HttpProbeResult};

/// The pause between passes of one observation. It only prevents a tight loop when the service answers at once; outside
/// tests, resolving and connecting take far longer.
const SPACING: Duration = Duration::from_millis(10);
/// Answers that the read-back lists.
const RESPONSES_MAX: usize = 16;

pub(crate) struct VerifyRequest<'a> {
    pub url: &'a str,
    pub expect_status: u16,
    pub body_contains: Option<&'a str>,
    pub consecutive: u32,
}

pub(crate) async fn observe(
    job: &Job,
    request: &VerifyRequest<'_>,
    timeout: Duration,
    dialer: &Dialer,
) -> ResourceObservation {
    let started = Instant::now();
    let required = request.consecutive.max(1);
    let probe = HttpProbe {
        url: request.url.to_owned(),
        expect_status: request.expect_status,
        body_contains: request.body_contains.map(str::to_owned),
        latency_max: None,
        ca_file: None,
        host: None,
        server_name: None,
    };
    let mut responses: Vec<HttpProbeResult> = Vec::new();
    for pass in 1..=required {
        if started.elapsed() > job.time_left {
            return ResourceObservation::Pending { note: format!("{} of {required} passes so far", pass - 1) };
        }
        match dialer.http(&probe, timeout).await {
            Ok(response) if responses.len() < RESPONSES_MAX => responses.push(response),
            Ok(_) => {}
            Err(error) => {
                return ResourceObservation::Pending {
                    note: format!("pass {pass} of {required} at {}: {error}", request.url),
                };
            }
        }
        if pass < required {
            tokio::time::sleep(SPACING).await;
        }
    }
    ResourceObservation::Satisfied { read_back: read_back(request.url, required, &responses) }
}

fn read_back(url: &str, passes: u32, responses: &[HttpProbeResult]) -> String {
    let responses: Vec<_> = responses
        .iter()
        .map(|response| {
            json!({
                "address": response.address.to_string(),
                "status": response.status,
                "latency_ms": u64::try_from(response.latency.as_millis()).unwrap_or(u64::MAX),
            })
        })
        .collect();
    json!({ "url": url, "passes": passes, "answers": responses }).to_string()
}
