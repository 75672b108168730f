//! The `demote` fence.

use mesh_core::state::run::OutcomeResult;
use mesh_support::postgres::{APP, Pair, RowIds};

use super::planned::{Deployment, EAST, WEST, assert_stored, default_settings, until_replayed};
use super::round_trips::assert_retained;

#[tokio::test(flavor = "multi_thread")]
async fn it_stops_a_superuser_and_no_reader_and_libpq_finds_the_new_writer() {
    let Some(pair) = Pair::start_with(&default_settings("")).await else { return };
    let mut mesh = Deployment::of(&pair).await;
    mesh.preflight(EAST, WEST).await;
    assert_eq!(mesh.fence(EAST, WEST).await["demoted"], true);
    assert!(pair.primary.sql("BEGIN READ WRITE; INSERT INTO ledger VALUES (1); COMMIT").await.is_err());
    for server in [&pair.primary, &pair.replica] {
        server.connect(APP).await.expect("readers can connect");
    }
    mesh.move_writer(EAST, WEST).await;
    let both = format!(
        "postgresql://{APP}@{},{}/postgres?target_session_attrs=read-write",
        pair.primary.address(),
        pair.replica.address()
    );
    pair.primary.run("psql", &[&both, "-c", "INSERT INTO ledger VALUES (2)"]).expect("it finds the writer");

    let check = mesh.steps(WEST, EAST).preflight(true).action;
    let refusal = mesh.attempt(EAST, check).await.detail;
    assert!(refusal.contains("fenced former primary"), "in recovery, but no target: {refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_unfence_keeps_the_timeline_and_the_settings_even_if_the_server_is_down() {
    let Some(mut pair) = Pair::start_with(&default_settings("")).await else { return };
    let (mut mesh, writer) = (Deployment::of(&pair).await, pair.writer().await);
    let path = pair.primary.data.join("postgresql.auto.conf");
    let before = std::fs::read_to_string(&path).expect("a file");
    for is_killed in [false, true] {
        mesh.begin();
        mesh.fence(EAST, WEST).await;
        if is_killed {
            pair.primary.kill();
            mesh.restart_agents().await;
        }
        let count = writer.acknowledged().0.len();
        mesh.unfence(EAST, WEST).await;
        writer.until(|written| written.len() > count).await;
    }
    let acknowledged = writer.stop();
    until_replayed(&pair.primary, &pair.replica).await;
    assert_stored(&acknowledged, &pair.replica).await;
    assert_eq!(pair.replica.value("SELECT received_tli FROM pg_stat_wal_receiver").await.expect("it answers"), "1");
    assert_eq!(std::fs::read_to_string(&path).expect("a file"), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crashed_primary_hands_over_the_commits_that_it_had_not_sent() {
    let Some(mut pair) = Pair::start_with(&default_settings("")).await else { return };
    let mut mesh = Deployment::of(&pair).await;
    pair.replica.stop();
    pair.primary.sql("INSERT INTO ledger SELECT generate_series(1, 30)").await.expect("written");
    pair.primary.kill();
    pair.replica.start().await.expect("it starts");
    mesh.preflight(EAST, WEST).await;
    mesh.move_writer(EAST, WEST).await;
    assert_eq!(Pair::stored_ids(&pair.replica).await.0.len(), 30);
    assert_eq!(mesh.reprotect(EAST, WEST).await["how"], "follow");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_agent_on_the_host_a_switchover_is_refused_and_a_failover_uses_the_connection_limit() {
    let Some(pair) = Pair::start_with(&default_settings("")).await else { return };
    let mut mesh = Deployment::of(&pair).await;
    // The agent has a directory of that path, in which another server runs.
    let east = mesh.resource.instances.get_mut(&mesh.regions[EAST]).expect("a server");
    east.data_directory = Some(pair.replica.data.display().to_string());
    let check = mesh.steps(EAST, WEST).check_source().expect("it demotes").action;
    let refused = mesh.attempt(EAST, check).await;
    assert_eq!(refused.result, OutcomeResult::Refused { retry: false });
    assert!(refused.detail.contains("another server runs in"), "{}", refused.detail);

    mesh.preflight(EAST, WEST).await;
    assert!(mesh.fence(EAST, WEST).await["demoted"].is_null());
    assert!(pair.primary.connect(APP).await.is_err());
    mesh.unfence(EAST, WEST).await;
    pair.primary.connect(APP).await.expect("it is unfenced");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_would_not_start_again_is_refused_before_a_switchover() {
    let Some(pair) = Pair::start_with(&default_settings("")).await else { return };
    let mut mesh = Deployment::of(&pair).await;
    pair.primary.configure("work_mem = plenty").expect("written");
    let check = mesh.steps(EAST, WEST).check_source().expect("it demotes").action;
    let refusal = mesh.attempt(EAST, check).await.detail;
    assert!(refusal.contains("pg_file_settings"), "{refusal}");
}

/// `findings/postgres-timeline-collision.sh`
#[tokio::test(flavor = "multi_thread")]
async fn a_fenced_server_that_somebody_promoted_at_the_same_position_is_copied_and_replaced() {
    for has_source_moved_on in [false, true] {
        let Some(mut pair) = Pair::start_with(&default_settings("")).await else { return };
        let mut mesh = Deployment::of(&pair).await;
        mesh.switch_over(EAST, WEST).await;
        pair.primary.sql("SELECT pg_promote()").await.expect("promoted by hand");
        pair.primary.sql("INSERT INTO ledger VALUES (7)").await.expect("written");
        pair.replica.sql("INSERT INTO ledger SELECT generate_series(100, 5000)").await.expect("written");
        if has_source_moved_on {
            pair.replica.stop();
            std::fs::write(pair.replica.data.join("standby.signal"), "").expect("a file");
            std::fs::write(pair.replica.data.join("postgresql.auto.conf"), "").expect("a file");
            pair.replica.start().await.expect("it starts");
            pair.replica.sql("SELECT pg_promote()").await.expect("promoted again");
        }
        mesh.fence_returned(EAST, WEST).await;
        let rejoined = mesh.reprotect(EAST, WEST).await;
        assert_eq!(rejoined["how"], "base backup");
        assert_retained(&RowIds([7].into()), &rejoined, &pair.primary.bin_dir).await;
        assert_eq!(Pair::stored_ids(&pair.primary).await, Pair::stored_ids(&pair.replica).await);
    }
}
