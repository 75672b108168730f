//! `switchover_pooled`: the longest wait of a client, failed transactions and lost rows in switchovers with a PgBouncer in
//! each region. The peer is the same move by hand, with the same network and clients and a new pair for each move.

use mesh_demo::child::Programs;
use mesh_suite::orders::pools::{PoolClients, PoolReport, manual_switchover};
use mesh_suite::orders::{FenceMethod, OrdersConfig, OrdersHarness, PRIMARY, SERVICE, STANDBY};
use mesh_support::postgres::Bouncer;
use serde_json::json;

use crate::bench_env::BenchEnv;
use crate::report;
use crate::stats::{median, percentile, rounded};

const CLIENTS: usize = 32;
const RATIO_GOAL: f64 = 1.2;
/// Enough for a median.
const MANUAL_RUNS_MAX: usize = 10;
const PEER: &str = "by hand: PAUSE, stop -m fast, pg_promote, RELOAD, RESUME";

#[derive(Clone, Debug, clap::Args)]
pub struct SwitchoverPooledOptions {
    /// Moves on one mesh for each fence method, there and back in turns.
    #[arg(long, default_value_t = 100)]
    runs: usize,
    /// The fence methods to measure.
    #[arg(long, value_delimiter = ',', default_value = "demote,connection-limit", value_parser = parse_fence)]
    fence: Vec<FenceMethod>,
}

pub fn run(env: &BenchEnv, options: &SwitchoverPooledOptions) -> anyhow::Result<()> {
    let no_pool = (!Bouncer::is_installed()).then(|| "it needs PgBouncer (Debian: pgbouncer)".to_owned());
    if let Some(reason) = OrdersHarness::skip_reason().or(no_pool) {
        eprintln!("bench: switchover_pooled is skipped: {reason}");
        return Ok(());
    }
    for &fence in &options.fence {
        let config = OrdersConfig { fsync: true, pooled: true, fence, ..OrdersConfig::default() };
        let manual = (0..options.runs.min(MANUAL_RUNS_MAX)).map(|_| block_on(manual_switchover(&config, CLIENTS)));
        let manual = manual.collect::<anyhow::Result<Vec<_>>>()?;
        let mut moves = Vec::new();
        let result = block_on(run_switchovers(&env.programs, &config, options.runs, &mut moves));
        print_report(fence, &moves, &manual);
        result?;
    }
    Ok(())
}

async fn run_switchovers(
    programs: &Programs,
    config: &OrdersConfig,
    runs: usize,
    moves: &mut Vec<PoolReport>,
) -> Result<(), String> {
    let orders = OrdersHarness::start(programs, config).await?;
    let clients = PoolClients::start(&orders.pools, CLIENTS).await?;
    for to in [STANDBY, PRIMARY].into_iter().cycle().take(runs) {
        orders.ctl_when_allowed(&["switchover", "--to", to, "--yes"]).await?;
        let mut report = clients.take_report(orders.server(to)).await?;
        orders.ctl_when_allowed(&["service", "reprotect", SERVICE, "--yes"]).await?;
        // Failures during the reprotect count, but its waits do not: the peer has no reprotect.
        report.failures.extend(clients.take_report(orders.server(to)).await?.failures);
        moves.push(report);
        eprintln!("bench: switchover_pooled {} of {runs}", moves.len());
    }
    Ok(())
}

fn print_report(fence: FenceMethod, moves: &[PoolReport], manual: &[PoolReport]) {
    let failed = |all: &[PoolReport]| all.iter().map(|report| report.failures.len()).sum::<usize>();
    let [waits, manual_waits] = [moves, manual]
        .map(|all| all.iter().map(|report| rounded(report.longest_wait.as_secs_f64() * 1e3, 0)).collect::<Vec<_>>());
    let details = json!({
        "fence": fence, "clients": CLIENTS, "runs": moves.len(), "goal_ratio": RATIO_GOAL,
        "failed_transactions": failed(moves), "peer_failed_transactions": failed(manual),
        "first_failure": moves.iter().find_map(|report| report.failures.first()),
        "lost_rows": moves.iter().map(|report| report.lost_rows).max(),
        "peer_lost_rows": manual.iter().map(|report| report.lost_rows).sum::<usize>(),
        "max": percentile(&waits, 100), "all": waits, "peer_all": manual_waits,
    });
    report::line("switchover_pooled", "ms", median(waits), PEER, Some(median(manual_waits)), details);
}

fn parse_fence(name: &str) -> Result<FenceMethod, serde_json::Error> {
    serde_json::from_value(json!(name))
}

fn block_on<T>(work: impl Future<Output = Result<T, String>>) -> anyhow::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work).map_err(anyhow::Error::msg)
}
