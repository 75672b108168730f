//! A real PostgreSQL pair through the whole mesh: coordinators, agents, servers, proxies and applications in regions
//! far apart. What an application was told is written stays written through a planned move and back; when a region is
//! lost, the service moves automatically, and fails back when the region is back; and never do two regions accept
//! writes.

#![allow(clippy::expect_used, clippy::panic, reason = "a helper that finds something else fails its test")]

mod pgbouncer;

use std::time::{Duration, Instant};

use mesh_core::model::ids::{RunId, StepId};
use mesh_core::state::run::{Run, RunCause, RunState};
use mesh_demo::child::Programs;
use mesh_suite::ctl::meshctl;
use mesh_suite::harness::describe;
use mesh_suite::orders::{FenceMethod, OrdersConfig, OrdersHarness, PRIMARY, SERVICE, STANDBY, service};
use mesh_support::postgres::{APP, Pair, RowIds, Server};

const WAN_ROUND_TRIPS: [Duration; 3] =
    [Duration::from_millis(60), Duration::from_millis(100), Duration::from_millis(150)];
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Written after each move.
const WRITES: usize = 50;

fn proxied() -> OrdersConfig {
    OrdersConfig { round_trips: WAN_ROUND_TRIPS, proxied: true, ..OrdersConfig::default() }
}

async fn start(automatic: &'static str) -> Option<OrdersHarness> {
    start_with(&OrdersConfig { automatic, ..proxied() }).await
}

async fn start_with(config: &OrdersConfig) -> Option<OrdersHarness> {
    if let Some(reason) = OrdersHarness::skip_reason() {
        eprintln!("SKIPPED: {reason}");
        return None;
    }
    let programs = Programs::next_to(&mesh_suite::binaries().join("meshctl")).expect("the programs are built");
    Some(OrdersHarness::start(&programs, config).await.unwrap_or_else(|explanation| panic!("{explanation}")))
}

async fn until_done(orders: &OrdersHarness, run: &RunId) -> Run {
    let run = orders.until_settled(run, SETTLE_TIMEOUT).await.unwrap_or_else(|reason| panic!("{reason}"));
    assert_eq!(run.state, RunState::Done, "{}", describe(&run));
    run
}

/// Moves it as a person would, and waits until the new region has taken some writes.
async fn move_to(orders: &OrdersHarness, command: &str, from: &str, to: &str) {
    let before = orders.application(to).writer.acknowledged().0.len();
    let started_at = Instant::now();
    orders.ctl_when_allowed(&[command, "--to", to, "--yes"]).await.unwrap_or_else(|reason| panic!("{reason}"));
    orders.application(to).writer.until(|written| written.len() >= before + WRITES).await;
    let first = orders.application(to).first_after(started_at).expect("it was written there");
    let last = orders.application(from).last().expect("it was written there before");
    assert!(last < first, "OneWriter: {from} took a write {:?} after {to} had begun", last.duration_since(first));
}

async fn missing(acknowledged: &RowIds, server: &Server) -> Vec<u64> {
    let stored = Pair::stored_ids(server).await;
    acknowledged.0.difference(&stored.0).copied().collect()
}

#[tokio::test]
async fn what_was_acknowledged_outlives_a_planned_move_and_the_failback() {
    move_reopen_and_return(FenceMethod::Demote).await;
}

#[tokio::test]
async fn the_connection_limit_fence_also_keeps_what_was_acknowledged() {
    move_reopen_and_return(FenceMethod::ConnectionLimit).await;
}

async fn move_reopen_and_return(fence: FenceMethod) {
    let Some(orders) = start_with(&OrdersConfig { fence, ..proxied() }).await else { return };
    move_to(&orders, "switchover", PRIMARY, STANDBY).await;
    let primary_writes = orders.application(PRIMARY).writer.acknowledged();
    assert_eq!(
        missing(&primary_writes, &orders.pair.replica).await,
        [0u64; 0],
        "acknowledged in {PRIMARY}, not in {STANDBY}"
    );
    reopen_and_see_it_fenced(&orders, fence).await;
    orders.ctl(&["service", "reprotect", SERVICE, "--yes"]).await.unwrap_or_else(|reason| panic!("{reason}"));
    orders.until_healthy().await.unwrap_or_else(|reason| panic!("{reason}"));
    move_to(&orders, "failover", STANDBY, PRIMARY).await;
    let mut all = orders.application(STANDBY).writer.acknowledged();
    all.0.extend(primary_writes.0);
    assert_eq!(missing(&all, &orders.pair.primary).await, [0u64; 0], "acknowledged, and not there after the way back");
    orders
        .ctl(&["service", "reprotect", "--postgresql-only", "--in", STANDBY, "--yes"])
        .await
        .unwrap_or_else(|reason| panic!("{reason}"));
    orders.ctl(&["admin", "audit", "verify"]).await.unwrap_or_else(|reason| panic!("{reason}"));
}

/// Waits until the old primary is fenced, and `status` reports that it had accepted writes.
async fn until_fenced_again(orders: &OrdersHarness, fence: FenceMethod) {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    loop {
        let status = orders.ctl(&["--json", "status"]).await.unwrap_or_default();
        if status.contains("two databases accepted writes") {
            let server = &orders.pair.primary;
            return match fence {
                FenceMethod::Demote => server.until("SELECT pg_is_in_recovery()", "t").await,
                FenceMethod::ConnectionLimit => {
                    assert!(server.connect(APP).await.is_err(), "it admits the application: {status}")
                }
            };
        }
        assert!(Instant::now() < deadline, "{PRIMARY} was not fenced again: {status}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn reopen_and_see_it_fenced(orders: &OrdersHarness, fence: FenceMethod) {
    let reopen = match fence {
        FenceMethod::Demote => "SELECT pg_promote(false)",
        // The read-only default stays, but any session can override that.
        FenceMethod::ConnectionLimit => "BEGIN READ WRITE; ALTER DATABASE postgres CONNECTION LIMIT -1; COMMIT",
    };
    orders.pair.primary.sql(reopen).await.expect("a superuser can");
    until_fenced_again(orders, fence).await;
    let service = orders.mesh().find_service(&service()).await.expect("it answers").expect("it is stored");
    let left = service.unresolved_lost_writes().next().expect("it may have accepted writes");
    orders
        .ctl(&["run", "resolve", left.run.as_str(), "--note", "none"])
        .await
        .unwrap_or_else(|reason| panic!("{reason}"));
}

/// What a step read back when it was done.
fn read_back(run: &Run, step: &str) -> String {
    let work = &run.steps.get(&StepId::new(step).expect("a name")).expect("a step of the run").forward;
    let outcome = work.intents.last().and_then(|intent| intent.outcome.as_ref());
    outcome.unwrap_or_else(|| panic!("{step} has no outcome: {}", describe(run))).read_back.clone()
}

#[tokio::test]
async fn a_primary_that_somebody_makes_read_only_is_an_outage_although_its_checks_pass() {
    let Some(orders) = start("off").await else { return };
    for (read_only, is_outage) in [("on", true), ("off", false)] {
        let set = format!("ALTER SYSTEM SET default_transaction_read_only = {read_only}");
        for statement in [set.as_str(), "SELECT pg_reload_conf()"] {
            orders.pair.primary.sql(statement).await.expect("a superuser can");
        }
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let status = orders.ctl(&["status"]).await.unwrap_or_else(|reason| reason);
            if status.contains("accepts no writes") == is_outage {
                break;
            }
            assert!(Instant::now() < deadline, "with read-only {read_only}: {status}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

#[tokio::test]
async fn a_move_ends_when_no_client_is_left_in_the_old_region() {
    let Some(orders) = start("off").await else { return };
    let stored = orders.mesh().find_service(&service()).await.expect("it answers").expect("it is stored");
    let manifest = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(manifest.path(), format!("{}clients: [psycopg]\n", stored.source)).expect("it is written");
    let path = manifest.path().display().to_string();
    orders.ctl(&["apply", "-f", &path, "--yes"]).await.unwrap_or_else(|reason| panic!("{reason}"));
    move_to(&orders, "failover", PRIMARY, STANDBY).await;
    let run = orders.newest_run().await.expect("it moved");
    let run = until_done(&orders, &run).await;
    let left = read_back(&run, "postgres-clients-database");
    assert!(left.contains("\"left\":[]"), "{left}");
}

#[tokio::test]
async fn a_lost_region_s_database_moves_automatically_and_fails_back_with_one_writer_throughout() {
    let config = OrdersConfig { automatic: "full", fence: FenceMethod::Demote, ..proxied() };
    let Some(orders) = start_with(&config).await else { return };
    orders.move_leader_to(PRIMARY).await.unwrap_or_else(|reason| panic!("{reason}"));
    orders.until_healthy().await.unwrap_or_else(|reason| panic!("{reason}"));
    let before = orders.application(PRIMARY).writer.acknowledged();
    let newest = before.0.last().expect("the application has written");
    orders.pair.replica.until(&format!("SELECT count(*) FROM ledger WHERE id = {newest}"), "1").await;
    let cut = Instant::now();
    orders.isolate(PRIMARY);
    orders.application(STANDBY).writer.until(|written| written.len() >= WRITES).await;
    assert!(orders.dropped_packets(PRIMARY) > 0, "the cut met nothing");
    let first = orders.application(STANDBY).first().expect("it was written there");
    let last = orders.application(PRIMARY).last().expect("it was written there before");
    assert!(last > cut, "nobody wrote in the lost region: that it stopped would show nothing");
    assert!(
        last < first,
        "OneWriter: {PRIMARY} took a write {:?} after {STANDBY} had begun",
        last.duration_since(first)
    );
    let run = orders.newest_run().await.expect("it moved");
    let run = until_done(&orders, &run).await;
    assert!(matches!(run.cause, RunCause::Automatic { .. }), "{:?}", run.cause);
    assert_eq!(missing(&before, &orders.pair.replica).await, [0u64; 0], "replicated before the cut, and lost");
    let stored = Pair::stored_ids(&orders.pair.replica).await;
    assert!(
        !orders.application(STANDBY).writer.acknowledged().0.is_disjoint(&stored.0),
        "the new primary has its writes"
    );
    fail_back(&orders, stored).await;
}

/// The lost region is back. `kept`: the rows that the new primary had by then.
async fn fail_back(orders: &OrdersHarness, kept: RowIds) {
    let (primary_writer, standby_writer) = (&orders.application(PRIMARY).writer, &orders.application(STANDBY).writer);
    let left = primary_writer.acknowledged();
    let stranded = missing(&left, &orders.pair.replica).await;
    assert!(!stranded.is_empty(), "the old primary has no rows of its own: its rebuild would show nothing");
    orders.wan.heal();
    orders.until_healthy().await.unwrap_or_else(|reason| panic!("{reason}"));
    assert_eq!(primary_writer.acknowledged(), left, "{PRIMARY} is back, and must stay closed");
    // The lease fenced only the proxy.
    until_fenced_again(orders, FenceMethod::Demote).await;

    let entries = async || {
        let stored_service = orders.mesh().find_service(&service()).await.expect("it answers").expect("it is stored");
        stored_service.unresolved_lost_writes().cloned().collect::<Vec<_>>()
    };
    assert_eq!(entries().await.len(), 1, "an automatic failover by lease records its lost writes");

    orders.ctl_when_allowed(&["failback", SERVICE, "--yes"]).await.unwrap_or_else(|reason| panic!("{reason}"));
    let copies: Vec<String> = entries().await.into_iter().flat_map(|left| left.data_directories).collect();
    assert_eq!(copies, [format!("{}.before-rejoin-t2", orders.pair.primary.data.display())]);
    primary_writer.until(|written| written.len() >= left.0.len() + WRITES).await;
    assert_eq!(writers(orders), [PRIMARY, STANDBY, PRIMARY], "OneWriter: the regions took writes in turns");
    let mut all = kept;
    all.0.extend(standby_writer.acknowledged().0);
    all.0.extend(primary_writer.acknowledged().0.difference(&left.0));
    assert_eq!(missing(&all, &orders.pair.primary).await, [0u64; 0], "acknowledged, and not there at home");
    assert_eq!(missing(&left, &orders.pair.primary).await, stranded, "{PRIMARY} has the history of {STANDBY}");
}

/// The regions that acknowledged writes, in their order: one entry for each stay.
fn writers(orders: &OrdersHarness) -> Vec<&'static str> {
    let of =
        |region| orders.application(region).writer.acknowledgement_times().into_iter().map(move |(_, at)| (at, region));
    let mut writes: Vec<(Instant, &str)> = [PRIMARY, STANDBY].into_iter().flat_map(of).collect();
    writes.sort_unstable();
    let mut regions: Vec<&str> = writes.into_iter().map(|(_, region)| region).collect();
    regions.dedup();
    regions
}

/// The harness has already applied and enabled its own `orders.yaml`, so the tutorial repeats these two commands.
#[tokio::test]
async fn the_commands_of_the_tutorial_fail_over_and_back() {
    let Some(orders) = start("off").await else { return };
    let page = include_str!("../../../../docs/start/postgresql.md");
    let blocks: Vec<&str> = page.split("```").filter_map(|block| block.strip_prefix("sh\n")).collect();
    assert_eq!(blocks.len(), 3, "the tutorial has one block each for setup, failover and failback");
    for (block, active) in blocks.into_iter().zip([PRIMARY, STANDBY, PRIMARY]) {
        for line in block.lines() {
            run_tutorial_command(&orders, line).await;
        }
        let writer = &orders.application(active).writer;
        let before = writer.acknowledged().0.len();
        writer.until(|written| written.len() >= before + WRITES).await;
        // Bypasses the proxy: the server itself must refuse.
        let standby = if active == PRIMARY { &orders.pair.replica } else { &orders.pair.primary };
        if let Ok(client) = standby.connect(APP).await {
            let insert = client.simple_query("INSERT INTO ledger VALUES (0)").await;
            assert!(insert.is_err(), "OneWriter: only {active} may accept writes after:\n{block}");
        }
    }
    assert_eq!(writers(&orders), [PRIMARY, STANDBY, PRIMARY], "OneWriter: the regions accepted writes in turns");
}

async fn run_tutorial_command(orders: &OrdersHarness, line: &str) {
    let manifest = orders.layout.dir.join("orders.yaml").display().to_string();
    let words = line.strip_prefix("meshctl ").expect("a meshctl command").split_whitespace();
    let mut args: Vec<&str> = words.map(|word| if word == "orders.yaml" { manifest.as_str() } else { word }).collect();
    let is_read_only = ["validate", "doctor", "status", "--dry-run"].iter().any(|word| args.contains(word));
    if !is_read_only {
        args.push("--yes");
    }
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    loop {
        let output = meshctl(&orders.layout.profile(), &args).await;
        // `doctor` fails until approval keys are enrolled.
        if output.code == 0 || (output.code == 1 && args.contains(&"doctor")) {
            return;
        }
        // A health check can time out on a busy machine. A refusal (exit code 3) has changed nothing.
        let may_retry = is_read_only || output.code == 3;
        assert!(may_retry && Instant::now() < deadline, "`{line}` failed: {output:?}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
