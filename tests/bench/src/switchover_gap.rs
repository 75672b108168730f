//! `switchover_gap`: the time without a write while a person moves the service with `meshctl switchover`, and back after
//! `meshctl service reprotect`, beside PostgreSQL alone on the same machine in the same run.
//!
//! The gap is from the last write that the old region's application got acknowledged to the first of the new region's; both
//! write a row every 5 ms, commits on disk. They connect to their region's server, as the peer's application does.
//! `switchover_gap_proxied` puts a proxy between them that asks for the lease.

use mesh_core::model::time::duration_millis;
use mesh_core::plan::PlanKind;
use mesh_core::state::run::RunState;
use mesh_demo::child::Programs;
use mesh_suite::harness::describe;
use mesh_suite::orders::{OrdersConfig, OrdersHarness, PRIMARY, SERVICE, STANDBY, Timing};
use serde_json::json;
use std::time::{Duration, Instant};

use crate::bare_postgres;
use crate::bench_env::BenchEnv;
use crate::report;
use crate::rtt::Rtt;
use crate::stats::{median, percentile, rounded};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// In the old region before, in the new one after.
const WRITES: usize = 50;
/// Each move restarts a server. After many restarts in a row, its region counts as flapping.
const SWITCHOVERS_PER_MESH: usize = 4;
/// The goal for the median, by the round trip between all regions. Other distances have no goal.
const GOAL_MS: [(u64, f64); 2] = [(0, 250.0), (60, 600.0)];

#[derive(Clone, Debug, clap::Args)]
pub struct SwitchoverGapOptions {
    /// Moves for each round trip, there and back in turns.
    #[arg(long, default_value_t = 10)]
    runs: u32,
    /// Milliseconds: `0` between all regions, or `60/100/150`.
    #[arg(long, value_delimiter = ',', default_value = "0,60,100,150")]
    rtt: Vec<Rtt>,
    /// What the runs did, on stderr.
    #[arg(long)]
    each: bool,
}

pub fn run(env: &BenchEnv, options: &SwitchoverGapOptions) -> anyhow::Result<()> {
    if let Some(reason) = OrdersHarness::skip_reason() {
        eprintln!("bench: switchover_gap is skipped: {reason}");
        return Ok(());
    }
    for rtt in &options.rtt {
        let bare_gaps: Vec<f64> =
            (0..options.runs).map(|_| bare_postgres::switchover()).collect::<anyhow::Result<_>>()?;
        let goal = GOAL_MS.iter().find(|(ms, _)| rtt.round_trips() == [Duration::from_millis(*ms); 3]);
        for (name, proxied) in [("switchover_gap", false), ("switchover_gap_proxied", true)] {
            let timing = Timing::default();
            let setting = OrdersConfig {
                round_trips: rtt.round_trips(),
                timing,
                fsync: true,
                proxied,
                ..OrdersConfig::default()
            };
            let (mut gaps, mut failed) = (Vec::new(), Vec::new());
            let (mut baseline_gaps, mut baseline_failed) = (Vec::new(), Vec::new());
            for done in (0..options.runs).step_by(SWITCHOVERS_PER_MESH) {
                let results = [(&mut gaps, &mut failed), (&mut baseline_gaps, &mut baseline_failed)];
                for (programs, (gaps, failed)) in env.builds().zip(results) {
                    let (new_gaps, failure) = run_switchovers(programs, options, &setting, options.runs - done)?;
                    gaps.extend(new_gaps);
                    failed.extend(failure);
                }
            }
            if env.baseline.is_some() {
                let details = json!({ "rtt_ms": rtt.to_string(), "peer_failed": baseline_failed });
                report::compare_with_baseline(name, &gaps, &baseline_gaps, details);
            }
            let goal = goal.map(|(_, goal)| *goal).filter(|_| !proxied);
            let details = json!({
                "rtt_ms": rtt.to_string(), "runs": gaps.len(), "failed": failed, "p99": rounded(percentile(&gaps, 99), 0),
                "goal_ms": goal, "beyond_goal": goal.map(|goal| gaps.iter().filter(|gap| **gap > goal).count()),
                "reaction_ms": proxied.then(|| duration_millis(timing.reaction)),
                "all": gaps.iter().map(|gap| rounded(*gap, 0)).collect::<Vec<_>>(),
                "peer_all": bare_gaps.iter().map(|gap| rounded(*gap, 0)).collect::<Vec<_>>(),
            });
            let peer = "PostgreSQL alone: stop -m fast, pg_promote by hand, no distance";
            report::line(name, "ms", median(gaps), peer, Some(median(bare_gaps.iter().copied())), details);
        }
    }
    Ok(())
}

fn run_switchovers(
    programs: &Programs,
    options: &SwitchoverGapOptions,
    setting: &OrdersConfig,
    left: u32,
) -> anyhow::Result<(Vec<f64>, Option<String>)> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let orders = OrdersHarness::start(programs, setting).await.map_err(anyhow::Error::msg)?;
        let mut gaps = Vec::new();
        let (mut from, mut to) = (PRIMARY, STANDBY);
        for _ in (0..left).take(SWITCHOVERS_PER_MESH) {
            match measure_switchover(&orders, (from, to), options.each).await {
                Ok(gap) => gaps.push(gap),
                // What follows would start from somewhere else.
                Err(reason) => return Ok((gaps, Some(reason))),
            }
            (from, to) = (to, from);
        }
        Ok((gaps, None))
    })
}

async fn measure_switchover(orders: &OrdersHarness, (from, to): (&str, &str), each: bool) -> Result<f64, String> {
    let before = orders.application(to).writer.acknowledged().0.len();
    let started_at = Instant::now();
    orders.ctl(&["switchover", "--to", to, "--yes"]).await?;
    orders.application(to).writer.until(|written| written.len() >= before + WRITES).await;
    let last = orders.application(from).last().ok_or("nothing was written before")?;
    let first = orders.application(to).first_after(started_at).ok_or("nothing was written after")?;
    if last >= first {
        return Err(format!("{from} took a write after {to} had begun"));
    }
    if each {
        print_timeline(orders).await?;
    }
    orders.ctl(&["service", "reprotect", SERVICE, "--yes"]).await?;
    orders.until_healthy().await?;
    Ok(first.duration_since(last).as_secs_f64() * 1e3)
}

/// The newest run's own account.
async fn print_timeline(orders: &OrdersHarness) -> Result<(), String> {
    let run = orders.newest_run().await.ok_or("no run is known")?;
    let run = orders.until_settled(&run, SETTLE_TIMEOUT).await?;
    if run.plan.kind == PlanKind::Switchover && run.state == RunState::Done {
        for entry in &run.timeline {
            eprintln!("{:6} ms  {}", entry.at.since(run.started_at).as_millis(), entry.text);
        }
        return Ok(());
    }
    Err(describe(&run))
}
