//! `incident`: the demo's whole incident, some times over. The same measurement can drive the programs of an earlier commit:
//! all that it asks of them is their command line and their configuration files.

use anyhow::Context;
use mesh_demo::incident::{IncidentReport, execute};
use meshctl::output::Output;
use serde_json::{Value, json};

use crate::bench_env::BenchEnv;
use crate::report;
use crate::stats::{median, rounded};

pub async fn run(env: &BenchEnv, runs: u32) -> anyhow::Result<()> {
    let output = Output::new(false);
    let mut incidents = Vec::new();
    for _ in 0..runs {
        let dir = env.dir()?;
        let mut incident = IncidentReport::default();
        if let Err(failure) = execute(&output, dir.path(), env.programs.clone(), &mut incident).await {
            incident.failures.push(failure.to_string());
        }
        incidents.push(incident);
    }
    let median_of =
        |pick: fn(&IncidentReport) -> Option<u64>| median(incidents.iter().filter_map(pick).map(|ms| ms as f64));
    let rounded_median = |pick: fn(&IncidentReport) -> Option<u64>| {
        Some(median_of(pick)).filter(|ms| ms.is_finite()).map(|ms| rounded(ms, 0))
    };
    let details = json!({
        "runs": runs,
        "down_ms": rounded_median(|incident| incident.down_ms),
        "first_page_ms": rounded_median(|incident| incident.page_ms),
        "first_write_ms": rounded_median(|incident| incident.first_write_ms),
        "dns_moved_ms": rounded_median(|incident| incident.dns_moved_ms),
        "two_writers_max_ms": incidents.iter().filter_map(split_brain_max_ms).max(),
        "never_closed": incidents.iter().filter(|incident| incident.fenced_ms.is_none()).count(),
        "failures": incidents.iter().map(|incident| json!(incident.failures)).collect::<Vec<Value>>(),
    });
    let provider = rounded_median(|incident| incident.provider_ms);
    report::line(
        "incident",
        "ms",
        median_of(|incident| incident.fenced_ms),
        "RDS's own time until it was closed",
        provider,
        details,
    );
    incidents.iter().any(|incident| incident.first_write_ms.is_some()).then_some(()).context("no run moved the service")
}

fn split_brain_max_ms(incident: &IncidentReport) -> Option<u64> {
    incident.two_writers_before_ms.max(incident.two_writers_after_ms)
}
