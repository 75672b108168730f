//! The write gap of a planned switchover: by the mesh's actions alone, and by PostgreSQL alone, on the same machine.
//!
//! `cargo run -p mesh-kinds --example postgres_gap -- [ROUNDS]`. One writer, one row a transaction, commits on disk.

#![allow(clippy::wildcard_enum_match_arm, reason = "a test expects few variants")]

#[path = "../tests/postgres/harness.rs"]
#[expect(dead_code, clippy::panic, reason = "the tests use more of it, and may end so")]
mod harness;

use std::time::{Duration, Instant};

use mesh_kinds::Providers;
use mesh_provider_api::config::PostgresConfig;
use mesh_support::postgres::{Pair, Settings};

use harness::Harness;

const WARM_UP: usize = 200;

#[tokio::main]
async fn main() {
    let rounds = std::env::args().nth(1).and_then(|rounds| rounds.parse().ok()).unwrap_or(5);
    let (mut actions, mut baseline, mut steps) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..rounds {
        let Some((gap, by_step)) = gap_with_mesh().await else { return };
        actions.push(gap);
        steps.push(by_step);
        let Some(gap) = gap_without_mesh().await else { return };
        baseline.push(gap);
    }
    println!("write gap by the actions:       {}", summarize(&mut actions));
    println!("write gap by PostgreSQL alone:  {}", summarize(&mut baseline));
    for (i, name) in ["preflight", "fence", "await-caught-up", "promote"].iter().enumerate() {
        let mut durations: Vec<Duration> = steps.iter().filter_map(|by_step| by_step.get(i).copied()).collect();
        println!("  {name:16} {}", summarize(&mut durations));
    }
}

fn summarize(gaps: &mut [Duration]) -> String {
    gaps.sort_unstable();
    let median = gaps.get(gaps.len() / 2).copied().unwrap_or_default();
    let all: Vec<String> = gaps.iter().map(|gap| gap.as_millis().to_string()).collect();
    format!("median {} ms of {} ({})", median.as_millis(), gaps.len(), all.join(" "))
}

fn durable_settings() -> Settings {
    Settings { fsync: true, trust: true, ..Settings::default() }
}

async fn gap_with_mesh() -> Option<(Duration, Vec<Duration>)> {
    let harness = Harness::start_with(&durable_settings(), PostgresConfig::default()).await?;
    let writer = harness.pair.writer().await;
    writer.until(|written| written.len() > WARM_UP).await;
    let mut run = harness.run(1);
    let mut by_step = Vec::new();
    let mut started_at = Instant::now();
    let mut lap = |by_step: &mut Vec<Duration>| {
        by_step.push(started_at.elapsed());
        started_at = Instant::now();
    };
    run.preflight().await;
    lap(&mut by_step);
    run.fence().await;
    lap(&mut by_step);
    run.await_caught_up().await;
    lap(&mut by_step);
    run.promote().await;
    lap(&mut by_step);
    writer.until_written_at(harness.pair.replica.address()).await;
    Some((writer.longest_gap(), by_step))
}

/// As a person would: stop the primary, promote the replica.
async fn gap_without_mesh() -> Option<Duration> {
    let mut pair = Pair::start_with(&durable_settings()).await?;
    let writer = pair.writer().await;
    writer.until(|written| written.len() > WARM_UP).await;
    pair.primary.stop();
    pair.replica.sql("SELECT pg_promote(true)").await.expect("it is promoted");
    writer.until_written_at(pair.replica.address()).await;
    Some(writer.longest_gap())
}
