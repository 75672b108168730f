//! Subscriptions, other standbys, synchronous settings and logical slots in a move.

use mesh_support::postgres::{APP, MESH, Pair};

use super::planned::{Deployment, EAST, WEST, assert_stored, default_settings, until_replayed};
use super::round_trips::Ledger;

const NORTH: usize = 2;

#[tokio::test(flavor = "multi_thread")]
async fn a_switchover_loses_no_row_of_an_incoming_subscription() {
    let Some(publisher) = Pair::start_with(&default_settings("wal_level = logical")).await else { return };
    let Some(pair) = Pair::start_with(&default_settings("")).await else { return };
    let mut mesh = Deployment::of(&pair).await;
    publisher.primary.sql("CREATE PUBLICATION rows FOR TABLE ledger").await.expect("a publication");
    let subscribe = format!(
        "CREATE SUBSCRIPTION feed CONNECTION 'postgresql://{MESH}@{}/postgres' PUBLICATION rows",
        publisher.primary.address()
    );
    pair.primary.sql(&subscribe).await.expect("a subscription");
    let writer = Ledger::default().writer([&publisher.primary]);
    pair.primary.until("SELECT srsubstate FROM pg_subscription_rel", "r").await;
    for (from, to) in [(EAST, WEST), (WEST, EAST)] {
        mesh.switch_over(from, to).await;
        mesh.reprotect(from, to).await;
    }
    let published = writer.stop();
    pair.primary.until(&format!("SELECT max(id) >= {} FROM ledger", published.0.last().expect("a row")), "t").await;
    assert_stored(&published, &pair.primary).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn standbys_outside_the_manifest_are_named_stay_readable_and_follow() {
    let Some(pair) = Pair::start_with(&default_settings("wal_keep_size = 64MB")).await else { return };
    let reports = pair.add_replica(&pair.primary, "reports").await.expect("a replica");
    let cascade = pair.add_replica(&pair.replica, "cascade").await.expect("a replica");
    let mut mesh = Deployment::of(&pair).await;
    for (from, to, primary) in [(EAST, WEST, &pair.replica), (WEST, EAST, &pair.primary)] {
        let warnings = mesh.switch_over(from, to).await;
        assert!(warnings.contains("reports") && warnings.contains("cascade"), "{warnings}");
        for standby in [&reports, &cascade] {
            standby.connect(APP).await.expect("it is readable");
        }
        mesh.reprotect(from, to).await;
        for standby in [&reports, &cascade] {
            until_replayed(primary, standby).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_suspends_the_synchronous_setting_and_the_reprotect_restores_it() {
    let Some(pair) = Pair::start_with(&default_settings("")).await else { return };
    let conninfo = pair.replica.value("SHOW primary_conninfo").await.expect("it answers");
    pair.replica.set("primary_conninfo", &format!("{conninfo} application_name=own")).await;
    for server in [&pair.primary, &pair.replica] {
        server.set("synchronous_standby_names", "east, own").await;
    }
    let mut mesh = Deployment::of(&pair).await;
    for (from, to, primary, standby) in [(EAST, WEST, &pair.replica, "east"), (WEST, EAST, &pair.primary, "own")] {
        assert!(mesh.switch_over(from, to).await.contains("a promotion empties the setting"));
        primary.until("SHOW synchronous_standby_names", "").await;
        mesh.reprotect(from, to).await;
        primary.until("SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync'", standby).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_standby_that_lacks_synchronous_commits_is_refused_and_follows_the_other() {
    let Some(mut pair) = Pair::start_with(&default_settings("wal_keep_size = 64MB")).await else { return };
    let north = pair.add_replica(&pair.primary, "north").await.expect("a replica");
    let mut mesh = Deployment::new(pair.directory.path(), &[&pair.primary, &pair.replica, &north]).await;
    pair.primary.set("synchronous_standby_names", "ANY 1 (walreceiver, north)").await;
    mesh.preflight(EAST, WEST).await;
    pair.replica.stop();
    pair.primary.sql("INSERT INTO ledger SELECT generate_series(1, 40)").await.expect("confirmed");
    until_replayed(&pair.primary, &north).await;
    pair.primary.kill();
    pair.replica.start().await.expect("it starts");
    let check = mesh.steps(EAST, WEST).preflight(false).action;
    let refusal = mesh.attempt(WEST, check).await.detail;
    assert!(refusal.contains(&north.address().to_string()), "{refusal}");
    mesh.preflight(EAST, NORTH).await;
    mesh.promote(EAST, NORTH).await;
    assert_eq!(mesh.reprotect(WEST, NORTH).await["how"], "follow");
    until_replayed(&north, &pair.replica).await;
    assert_eq!(Pair::stored_ids(&pair.replica).await.0.len(), 40);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_consumer_of_a_failover_slot_follows_there_and_back() {
    let Some(pair) = Pair::start_with(&default_settings("wal_level = logical\nhot_standby_feedback = on")).await else {
        return;
    };
    if pair.primary.sql("SHOW sync_replication_slots").await.is_err() {
        return eprintln!("SKIPPED: failover slots need PostgreSQL 17");
    }
    let Some(subscriber) = Pair::start_with(&default_settings("")).await else { return };
    let (east, west) = (&pair.primary, &pair.replica);
    east.sql("SELECT pg_create_physical_replication_slot('west', true)").await.expect("a slot");
    west.set("primary_conninfo", &format!("postgresql://{MESH}@{}/postgres", east.address())).await;
    west.set("primary_slot_name", "west").await;
    for server in [east, west] {
        server.set("sync_replication_slots", "on").await;
    }
    east.sql("CREATE PUBLICATION rows FOR TABLE ledger").await.expect("a publication");
    let both =
        format!("postgresql://{MESH}@{},{}/postgres?target_session_attrs=read-write", east.address(), west.address());
    subscriber
        .primary
        .sql(&format!("CREATE SUBSCRIPTION feed CONNECTION '{both}' PUBLICATION rows WITH (failover)"))
        .await
        .expect("a subscription");
    let (mut mesh, writer) = (Deployment::of(&pair).await, Ledger::default().writer([east, west]));
    subscriber.primary.until("SELECT srsubstate FROM pg_subscription_rel", "r").await;
    for (from, to, target) in [(EAST, WEST, west), (WEST, EAST, east)] {
        target.until("SELECT count(*) FROM pg_replication_slots WHERE synced AND NOT temporary", "1").await;
        let warnings = mesh.switch_over(from, to).await;
        assert!(!warnings.contains("loses logical"), "{warnings}");
        mesh.reprotect(from, to).await;
        writer.until_written_at(target.address()).await;
    }
    let published = writer.stop();
    subscriber
        .primary
        .until(&format!("SELECT max(id) >= {} FROM ledger", published.0.last().expect("a row")), "t")
        .await;
    assert_stored(&published, &subscriber.primary).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_was_restored_from_an_older_copy_is_refused() {
    let Some(mut pair) = Pair::start_with(&default_settings("")).await else { return };
    let mut mesh = Deployment::of(&pair).await;
    let (data, backup) =
        (pair.replica.data.display().to_string(), pair.replica.data.with_extension("old").display().to_string());
    pair.replica.stop();
    pair.replica.run("/bin/cp", &["-a", &data, &backup]).expect("a copy");
    pair.replica.start().await.expect("it starts");
    pair.primary.sql("INSERT INTO ledger VALUES (1)").await.expect("written");
    until_replayed(&pair.primary, &pair.replica).await;
    mesh.step((EAST, WEST), WEST, |steps| steps.await_lag(std::time::Duration::from_secs(5)).1).await;
    pair.primary.kill();
    pair.replica.stop();
    std::fs::remove_dir_all(&data).and_then(|()| std::fs::rename(&backup, &data)).expect("restored");
    pair.replica.start().await.expect("it starts");
    let check = mesh.steps(EAST, WEST).preflight(false).action;
    let refusal = mesh.attempt(WEST, check).await.detail;
    assert!(refusal.contains("has lost WAL"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_of_another_promoted_server_has_not_caught_up() {
    let Some(pair) = Pair::start_with(&default_settings("wal_keep_size = 64MB")).await else { return };
    let other = pair.add_replica(&pair.primary, "other").await.expect("a replica");
    let follower = pair.add_replica(&other, "follower").await.expect("a replica");
    for server in [&pair.replica, &other] {
        until_replayed(&pair.primary, server).await;
        server.sql("SELECT pg_promote()").await.expect("both begin a timeline 2");
    }
    other.sql("INSERT INTO ledger SELECT generate_series(1, 20000)").await.expect("it is further ahead");
    let mut mesh = Deployment::new(pair.directory.path(), &[&pair.replica, &follower]).await;
    mesh.fence(EAST, WEST).await;
    let catch_up = mesh.steps(EAST, WEST).catch_up().action;
    let refusal = mesh.attempt(WEST, catch_up).await.detail;
    assert!(refusal.contains("WAL differs"), "{refusal}");
}
