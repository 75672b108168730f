//! `incident`: the demo's whole incident, some times over. The same measurement can drive the programs of an earlier commit:
//! all that it asks of them is their command line and their configuration files.

use anyhow::Context;
use mesh_demo::incident::{Incident, play};
use meshctl::output::Output;
use serde_json::{Value, json};

use crate::report;
use crate::site::Site;
use crate::stats::{median, rounded};

pub async fn run(site: &Site, runs: u32) -> anyhow::Result<()> {
    let output = Output::new(false);
    let mut all = Vec::new();
    for _ in 0..runs {
        let dir = site.dir()?;
        let mut seen = Incident::default();
        if let Err(failure) = play(&output, dir.path(), site.programs.clone(), &mut seen).await {
            seen.failures.push(failure.to_string());
        }
        all.push(seen);
    }
    let of = |pick: fn(&Incident) -> Option<u64>| median(all.iter().filter_map(pick).map(|ms| ms as f64));
    let shown =
        |pick: fn(&Incident) -> Option<u64>| Some(of(pick)).filter(|ms| ms.is_finite()).map(|ms| rounded(ms, 0));
    let more = json!({
        "runs": runs,
        "down_ms": shown(|seen| seen.down_ms),
        "first_page_ms": shown(|seen| seen.page_ms),
        "first_write_ms": shown(|seen| seen.first_write_ms),
        "dns_moved_ms": shown(|seen| seen.dns_moved_ms),
        "two_writers_max_ms": all.iter().filter_map(longest).max(),
        "never_closed": all.iter().filter(|seen| seen.closed_ms.is_none()).count(),
        "failures": all.iter().map(|seen| json!(seen.failures)).collect::<Vec<Value>>(),
    });
    let provider = shown(|seen| seen.provider_ms);
    report::line("incident", "ms", of(|seen| seen.closed_ms), "RDS's own time until it was closed", provider, more);
    all.iter().any(|seen| seen.first_write_ms.is_some()).then_some(()).context("no run moved the service")
}

fn longest(seen: &Incident) -> Option<u64> {
    seen.two_writers_before_ms.max(seen.two_writers_after_ms)
}
