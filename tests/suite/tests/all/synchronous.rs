//! With `rpo: 0s`, a region is cut off under load, and the service moves without a proxy, approvals or a lost commit.
//! `MESH_SOAK_CUTS` repeats that, with a failback in between.

#![allow(clippy::expect_used, clippy::panic, reason = "a helper that finds something else fails its test")]

use std::time::{Duration, Instant};

use mesh_core::model::ids::RegionId;
use mesh_core::state::Service;
use mesh_demo::child::Programs;
use mesh_suite::orders::{OrdersConfig, OrdersHarness, PRIMARY, SERVICE, STANDBY, Timing, service};
use mesh_support::postgres::{Pair, Server};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);

#[tokio::test]
async fn no_confirmed_commit_is_lost_with_a_region() {
    if let Some(reason) = OrdersHarness::skip_reason() {
        eprintln!("SKIPPED: {reason}");
        return;
    }
    let cuts: Option<u32> = std::env::var("MESH_SOAK_CUTS").ok().map(|cuts| cuts.parse().expect("a number"));
    let programs = Programs::next_to(&mesh_suite::binaries().join("meshctl")).expect("the programs are built");
    let config = OrdersConfig {
        round_trips: [Duration::from_millis(60); 3],
        automatic: "full",
        // Beside other tests, the shortest timeouts would fail healthy regions.
        timing: if cuts.is_some() { Timing::fastest() } else { Timing::default() },
        proxied: false,
        ..OrdersConfig::default()
    };
    let orders = OrdersHarness::start(&programs, &config).await.expect("the mesh starts");
    make_synchronous(&orders).await;
    for cut in 1..=cuts.unwrap_or(1) {
        if cut > 1 {
            fail_back(&orders).await;
        }
        let gap = fail_over(&orders).await;
        eprintln!("cut {cut}: first write after {} ms", gap.as_millis());
        reprotect(&orders).await;
    }
    // `on-standby-loss: continue`
    orders.isolate(PRIMARY);
    until(&orders, "the release", |it| it.synchronous_standby.is_none() && it.current_run.is_none()).await;
    until_written(&orders, STANDBY).await;
    orders.wan.heal();
    until_protected(&orders, PRIMARY).await;
}

async fn make_synchronous(orders: &OrdersHarness) {
    let source = until(orders, "the manifest", |_| true).await.source;
    let source = source
        .replace("rpo: 10s", "rpo: 0s")
        .replace("      instances:", "      synchronous: { on-standby-loss: continue }\n      instances:");
    let path = orders.layout.dir.join("synchronous.yaml");
    std::fs::write(&path, format!("{source}accepted-risks: [unconfirmed-commits]\n")).expect("a file");
    orders.ctl(&["apply", "-f", &path.display().to_string(), "--yes"]).await.expect("it is applied");
    until_protected(orders, STANDBY).await;
}

/// Returns the time from the cut to the first write.
async fn fail_over(orders: &OrdersHarness) -> Duration {
    orders.until_healthy().await.expect("both regions are healthy");
    until_written(orders, PRIMARY).await;
    let cut_at = Instant::now();
    orders.isolate(PRIMARY);
    until(orders, "the failover", |it| it.active.as_str() == STANDBY).await;
    until_written(orders, STANDBY).await;
    orders.wan.heal();
    until(orders, "the fence", |it| it.fence_runs.is_empty()).await;
    assert_stored(orders, &orders.pair.replica).await;
    orders.application(STANDBY).first_after(cut_at).expect("a write").duration_since(cut_at)
}

async fn reprotect(orders: &OrdersHarness) {
    let listed = orders.ctl(&["run", "resolve"]).await.expect("it lists lost writes");
    assert!(listed.contains("is not checked for unconfirmed commits"), "{listed}");
    orders.ctl(&["service", "reprotect", SERVICE, "--yes"]).await.expect("it rejoins");
    let state = until_protected(orders, PRIMARY).await;
    let copies = state.unresolved_lost_writes().last().map(|lost| lost.data_directories.clone()).unwrap_or_default();
    assert!(!copies.is_empty(), "the commits that waited in {PRIMARY} are kept and listed");
    for copy in copies {
        std::fs::remove_dir_all(copy).expect("the copy exists");
    }
}

async fn fail_back(orders: &OrdersHarness) {
    orders.until_healthy().await.expect("both regions are healthy");
    orders.ctl(&["switchover", SERVICE, "--to", PRIMARY, "--yes"]).await.expect("it moves back");
    orders.ctl(&["service", "reprotect", SERVICE, "--yes"]).await.expect("it rejoins");
    until_protected(orders, STANDBY).await;
    assert_stored(orders, &orders.pair.primary).await;
    orders.ctl(&["service", "reset-cooldown", SERVICE]).await.expect("the cooldown ends");
}

async fn assert_stored(orders: &OrdersHarness, server: &Server) {
    let mut lost: Vec<u64> = orders.applications.iter().flat_map(|it| it.writer.acknowledged().0).collect();
    let stored = Pair::stored_ids(server).await;
    lost.retain(|id| !stored.0.contains(id));
    assert!(lost.is_empty(), "acknowledged, and not stored: {lost:?}");
}

async fn until_written(orders: &OrdersHarness, region: &str) {
    let writer = &orders.application(region).writer;
    let before = writer.acknowledged().0.len();
    writer.until(|written| written.len() > before + 10).await;
}

async fn until_protected(orders: &OrdersHarness, standby: &str) -> Service {
    let standby = RegionId::new(standby).expect("a region");
    until(orders, "the protection", |it| it.is_protected_by(&standby)).await
}

async fn until(orders: &OrdersHarness, subject: &str, condition: impl Fn(&Service) -> bool) -> Service {
    let (mesh, deadline) = (orders.mesh(), Instant::now() + SETTLE_TIMEOUT);
    while Instant::now() < deadline {
        if let Some(state) = mesh.find_service(&service()).await.ok().flatten().filter(&condition) {
            return state;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let status = orders.ctl(&["status", SERVICE]).await.unwrap_or_else(|error| error);
    panic!("timed out waiting for {subject}:\n{status}{}", orders.log_tails())
}
