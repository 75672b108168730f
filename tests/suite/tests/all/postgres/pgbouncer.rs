//! Switchovers with a PgBouncer in each region.

use std::time::{Duration, Instant};

use mesh_core::model::ids::RunId;
use mesh_suite::harness::describe;
use mesh_suite::orders::pools::{PoolClients, console};
use mesh_suite::orders::{OrdersConfig, OrdersHarness, PRIMARY, SERVICE, STANDBY};
use mesh_support::postgres::Bouncer;

use super::{SETTLE_TIMEOUT, start_with, until_done};

const CLIENTS: usize = 4;
/// Only this agent can restart the first primary and repoint its region's pool.
const HOST_AGENT: &str = "agent-use1-b";

#[tokio::test]
async fn no_transaction_fails_in_a_switchover_or_failback_even_if_the_agent_that_paused_is_killed() {
    if !Bouncer::is_installed() {
        eprintln!("SKIPPED: it needs PgBouncer (Debian: pgbouncer)");
        return;
    }
    let Some(mut orders) = start_with(&OrdersConfig { pooled: true, ..OrdersConfig::default() }).await else { return };
    let clients = PoolClients::start(&orders.pools, CLIENTS).await.expect("each client commits");
    run(&orders, &["switchover", "--to", STANDBY, "--yes"]).await;
    assert_served_by(STANDBY, &orders, &clients).await;
    run(&orders, &["service", "reprotect", SERVICE, "--yes"]).await;
    run(&orders, &["failback", SERVICE, "--yes"]).await;
    assert_served_by(PRIMARY, &orders, &clients).await;
    run(&orders, &["service", "reprotect", SERVICE, "--yes"]).await;

    let holder = orders.pools[0].connect().await.expect("a session");
    holder.batch_execute("BEGIN; INSERT INTO ledger VALUES (0)").await.expect("it is written");
    // From here on the pool has a second server connection, until a pause closes it.
    clients.until_each_commits().await.expect("one open transaction blocks nobody");
    run(&orders, &["switchover", "--to", STANDBY, "--yes", "--no-wait"]).await;
    let (switchover, agent) = until_pausing(&orders).await;
    orders.processes.kill(&agent).expect("the agent runs");
    assert!(is_paused(&orders).await, "the fault did not fire: {agent} left no pause behind");
    eprintln!("fired: 1 kill of {agent} during its pause");
    if agent == HOST_AGENT {
        orders.processes.restart(&agent).expect("the agent starts");
    }
    holder.batch_execute("COMMIT").await.expect("the pause waits for an open transaction");
    until_done(&orders, &switchover).await;
    assert_served_by(STANDBY, &orders, &clients).await;
    orders.server(STANDBY).until("SELECT count(*) FROM ledger WHERE id = 0", "1").await;
}

async fn run(orders: &OrdersHarness, args: &[&str]) {
    orders.ctl_when_allowed(args).await.unwrap_or_else(|reason| panic!("{reason}"));
}

async fn assert_served_by(region: &str, orders: &OrdersHarness, clients: &PoolClients) {
    let server = orders.server(region);
    server.until("SELECT pg_is_in_recovery()", "f").await;
    let report = clients.take_report(server).await.expect("the pools have resumed");
    assert!(report.failures.is_empty() && report.lost_rows == 0, "after the move to {region}: {report:?}");
}

/// Whether the first pool has closed all server connections but that of the open transaction.
async fn is_paused(orders: &OrdersHarness) -> bool {
    let pool = orders.pools.first().expect("each region has a pool");
    console(pool, "SHOW SERVERS").await.expect("the console answers") == 1
}

/// Returns the run, and the process whose PAUSE of the first pool waits for the open transaction.
async fn until_pausing(orders: &OrdersHarness) -> (RunId, String) {
    let (mesh, deadline) = (orders.mesh(), Instant::now() + SETTLE_TIMEOUT);
    let mut last = String::new();
    loop {
        if let Some(id) = orders.newest_run().await
            && let Ok((run, ..)) = mesh.explain_run(&id).await
        {
            let pause = run.steps.iter().find(|(step, _)| step.as_str().ends_with("pause-database-1"));
            if let Some(intent) = pause.and_then(|(_, step)| step.forward.intents.last())
                && intent.outcome.is_none()
                && is_paused(orders).await
            {
                return (id, format!("agent-{}", intent.agent));
            }
            last = describe(&run);
        }
        assert!(Instant::now() < deadline, "no agent has paused the pool: {last}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
