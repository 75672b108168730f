//! Replicas that must not take over as they are.

use std::os::unix::fs::PermissionsExt;

use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep};
use mesh_core::plan::job::ResourceObservation;
use mesh_core::plan::{Action, ResourceStep};
use mesh_provider_api::config::PostgresConfig;
use mesh_support::postgres::{MESH, Server, Settings};

use super::harness::{Harness, observe};

async fn until(server: &Server, query: &str, expected: &str) {
    while server.value(query).await.expect("it answers") != expected {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

async fn refusal(harness: &Harness) -> Option<String> {
    let action = Action::Resource(ResourceStep::Postgresql(PostgresStep::CheckReplica {
        instance: harness.west.clone(),
        source: harness.east.clone(),
        promoted_ok: false,
        peers: Vec::new(),
    }));
    match observe(&harness.providers, &harness.run(1).job(action)).await {
        ResourceObservation::Blocked { reason } => Some(reason.to_string()),
        ResourceObservation::Satisfied { .. } => None,
        other => panic!("{other:?}"),
    }
}

/// `findings/postgres-delayed-replica.sh`
#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_replica_is_no_target() {
    let Some(harness) = Harness::start().await else { return };
    assert_eq!(refusal(&harness).await, None);
    harness.pair.replica.sql("ALTER SYSTEM SET recovery_min_apply_delay = '1h'").await.expect("set");
    harness.pair.replica.sql("SELECT pg_reload_conf()").await.expect("reloaded");
    until(&harness.pair.replica, "SHOW recovery_min_apply_delay", "1h").await;
    let refusal = refusal(&harness).await.expect("refused");
    assert!(refusal.contains("recovery_min_apply_delay is 3600000 ms"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_transactions_are_serializable_by_default_is_a_target_like_any_other() {
    let Some(harness) = Harness::start().await else { return };
    let replica = &harness.pair.replica;
    replica.sql("ALTER SYSTEM SET default_transaction_isolation = 'serializable'").await.expect("set");
    replica.sql("SELECT pg_reload_conf()").await.expect("reloaded");
    // From then on it refuses every other session's queries.
    while replica.value("SELECT 1").await.is_ok() {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert_eq!(refusal(&harness).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_slots_and_users_that_the_replica_would_reject_are_reported() {
    let Some(harness) = Harness::start().await else { return };
    let preflight_output = async |instance: &PostgresInstance| {
        let (instance, source) = (instance.clone(), harness.east.clone());
        let action = Action::Resource(ResourceStep::Postgresql(PostgresStep::CheckReplica {
            instance,
            source,
            promoted_ok: true,
            peers: Vec::new(),
        }));
        match observe(&harness.providers, &harness.run(1).job(action)).await {
            ResourceObservation::Satisfied { read_back } => read_back,
            other => panic!("{other:?}"),
        }
    };
    harness.pair.primary.sql("SELECT pg_create_physical_replication_slot('old', true)").await.expect("a slot");
    let primary = preflight_output(&harness.east).await;
    assert!(primary.contains("replication slot old has no reader"), "{primary}");
    let writer = harness.pair.writer().await;
    writer.until_written_at(harness.pair.primary.address()).await;
    let admitted = preflight_output(&harness.west).await;
    assert!(!admitted.contains("pg_hba.conf"), "{admitted}");
    let rules = harness.pair.replica.data.join("pg_hba.conf");
    std::fs::write(rules, format!("host all {MESH} all scram-sha-256\n")).expect("written in place");
    let refused = preflight_output(&harness.west).await;
    assert!(refused.contains("pg_hba.conf of this server has no rule"), "{refused}");
    writer.stop();
}

/// `findings/postgres-backup-confirms.sh`
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_no_standby() {
    let Some(harness) = Harness::start().await else { return };
    let replica = &harness.pair.replica;
    replica.sql("ALTER SYSTEM SET synchronous_standby_names = '*'").await.expect("set");
    replica.sql("SELECT pg_reload_conf()").await.expect("reloaded");
    let received = harness.pair.directory.path().join("received");
    std::fs::create_dir(&received).expect("a directory");
    std::fs::set_permissions(&received, std::fs::Permissions::from_mode(0o777)).expect("the server's user may write");
    // Beyond the WAL that an idle server writes, which would end the backup before the preflight check.
    let end = harness.pair.primary.value("SELECT pg_current_wal_lsn() + 1000000").await.expect("it answers");
    let (host, port, directory) = (replica.host.to_string(), replica.port.to_string(), received.display().to_string());
    std::thread::scope(|scope| {
        let backup = scope.spawn(|| {
            let from = ["-h", &host, "-p", &port, "-U", MESH, "-D", &directory];
            replica.run("pg_receivewal", &[&from[..], &["--no-loop", "--synchronous", "--endpos", &end]].concat())
        });
        let preflight_output = tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current().block_on(async {
                until(replica, "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'", "1").await;
                let warnings = harness.run(1).preflight().await["warnings"].to_string();
                harness.pair.primary.sql("INSERT INTO ledger SELECT generate_series(1, 20000)").await.expect("written");
                warnings
            })
        });
        backup.join().expect("no panic").expect("it has what it was to receive");
        assert!(preflight_output.contains("0 of them replicate from it"), "{preflight_output}");
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_that_postgresql_paused_for_a_low_setting_is_refused_with_that_setting() {
    let Some(mut harness) = Harness::start().await else { return };
    harness.pair.primary.configure("max_connections = 60").expect("written");
    harness.pair.primary.stop();
    harness.pair.primary.start().await.expect("it starts");
    // Older releases end the replica instead.
    if harness.pair.primary.value("SELECT current_setting('server_version_num')::int < 140000").await.expect("asked")
        == "t"
    {
        return;
    }
    until(&harness.pair.replica, "SELECT pg_is_wal_replay_paused()", "t").await;
    let refusal = loop {
        // A primary that is slow to answer cannot be compared.
        match refusal(&harness).await.expect("refused") {
            refusal if refusal.contains("its primary cannot be queried") => {}
            refusal => break refusal,
        }
    };
    assert!(refusal.contains("max_connections (40, the primary has 60)"), "{refusal}");
    assert!(!refusal.contains("pg_wal_replay_resume"), "that would end the server: {refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn logical_slots_and_unlogged_tables_are_reported_as_lost() {
    let settings = Settings { lines: "wal_level = logical".to_owned(), ..Settings::default() };
    let Some(harness) = Harness::start_with(&settings, PostgresConfig::default()).await else { return };
    harness.pair.primary.sql("SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')").await.expect("a slot");
    harness.pair.primary.sql("CREATE UNLOGGED TABLE carts (id int)").await.expect("a table");
    until(&harness.pair.replica, "SELECT count(*) FROM pg_class WHERE relname = 'carts'", "1").await;
    let warnings = harness.run(1).preflight().await["warnings"].to_string();
    assert!(
        warnings.contains("loses logical replication slots, which this replica does not have: cdc\""),
        "{warnings}"
    );
    assert!(warnings.contains("empties unlogged tables: carts\""), "{warnings}");
}
