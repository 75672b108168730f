//! Replicas that must not take over as they are.

use std::os::unix::fs::PermissionsExt;

use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep};
use mesh_core::plan::job::Observation;
use mesh_core::plan::{Action, ResourceStep};
use mesh_provider_api::config::PostgresConfig;
use mesh_support::postgres::{MESH, Server, Settings};

use super::rig::{Rig, observe};

async fn until(server: &Server, question: &str, answer: &str) {
    while server.value(question).await.expect("it answers") != answer {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

async fn refusal(rig: &Rig) -> Option<String> {
    let action = Action::Resource(ResourceStep::Postgresql(PostgresStep::CheckReplica {
        instance: rig.west.clone(),
        source: rig.east.clone(),
        promoted_ok: false,
    }));
    match observe(&rig.providers, &rig.run(1).job(action)).await {
        Observation::Blocked { reason } => Some(reason.to_string()),
        Observation::Satisfied { .. } => None,
        other => panic!("{other:?}"),
    }
}

/// `findings/postgres-delayed-replica.sh`
#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_replica_is_no_target() {
    let Some(rig) = Rig::start().await else { return };
    assert_eq!(refusal(&rig).await, None);
    rig.pair.replica.sql("ALTER SYSTEM SET recovery_min_apply_delay = '1h'").await.expect("set");
    rig.pair.replica.sql("SELECT pg_reload_conf()").await.expect("reloaded");
    until(&rig.pair.replica, "SHOW recovery_min_apply_delay", "1h").await;
    let refusal = refusal(&rig).await.expect("refused");
    assert!(refusal.contains("recovery_min_apply_delay is 3600000 ms"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_transactions_are_serializable_by_default_is_a_target_like_any_other() {
    let Some(rig) = Rig::start().await else { return };
    let replica = &rig.pair.replica;
    replica.sql("ALTER SYSTEM SET default_transaction_isolation = 'serializable'").await.expect("set");
    replica.sql("SELECT pg_reload_conf()").await.expect("reloaded");
    // From then on it refuses every other session's questions.
    while replica.value("SELECT 1").await.is_ok() {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert_eq!(refusal(&rig).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_nobody_reads_and_users_whom_the_replica_would_refuse_are_named() {
    let Some(rig) = Rig::start().await else { return };
    let looked = async |instance: &PostgresInstance| {
        let (instance, source) = (instance.clone(), rig.east.clone());
        let action = Action::Resource(ResourceStep::Postgresql(PostgresStep::CheckReplica {
            instance,
            source,
            promoted_ok: true,
        }));
        match observe(&rig.providers, &rig.run(1).job(action)).await {
            Observation::Satisfied { read_back } => read_back,
            other => panic!("{other:?}"),
        }
    };
    rig.pair.primary.sql("SELECT pg_create_physical_replication_slot('old', true)").await.expect("a slot");
    let primary = looked(&rig.east).await;
    assert!(primary.contains("replication slot old has no reader"), "{primary}");
    let writer = rig.pair.writer().await;
    writer.until_written_at(rig.pair.primary.address()).await;
    let admitted = looked(&rig.west).await;
    assert!(!admitted.contains("pg_hba.conf"), "{admitted}");
    let rules = rig.pair.replica.data.join("pg_hba.conf");
    std::fs::write(rules, format!("host all {MESH} all scram-sha-256\n")).expect("written in place");
    let refused = looked(&rig.west).await;
    assert!(refused.contains("pg_hba.conf of this server has no rule"), "{refused}");
    writer.stop();
}

/// `findings/postgres-backup-confirms.sh`
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_no_standby() {
    let Some(rig) = Rig::start().await else { return };
    let replica = &rig.pair.replica;
    replica.sql("ALTER SYSTEM SET synchronous_standby_names = '*'").await.expect("set");
    replica.sql("SELECT pg_reload_conf()").await.expect("reloaded");
    let received = rig.pair.directory.path().join("received");
    std::fs::create_dir(&received).expect("a directory");
    std::fs::set_permissions(&received, std::fs::Permissions::from_mode(0o777)).expect("the server's user may write");
    let end = rig.pair.primary.value("SELECT pg_current_wal_lsn() + 1").await.expect("it answers");
    let (host, port, directory) = (replica.host.to_string(), replica.port.to_string(), received.display().to_string());
    std::thread::scope(|scope| {
        let backup = scope.spawn(|| {
            let from = ["-h", &host, "-p", &port, "-U", MESH, "-D", &directory];
            replica.run("pg_receivewal", &[&from[..], &["--no-loop", "--synchronous", "--endpos", &end]].concat())
        });
        let looked = tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current().block_on(async {
                until(replica, "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'", "1").await;
                let refusal = refusal(&rig).await;
                rig.pair.primary.sql("INSERT INTO ledger VALUES (1)").await.expect("written");
                refusal
            })
        });
        backup.join().expect("no panic").expect("it has what it was to receive");
        let refusal = looked.expect("refused");
        assert!(refusal.contains("0 of them replicate from it"), "{refusal}");
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_that_postgresql_paused_for_a_low_setting_is_refused_with_that_setting() {
    let Some(mut rig) = Rig::start().await else { return };
    rig.pair.primary.configure("max_connections = 60").expect("written");
    rig.pair.primary.stop();
    rig.pair.primary.start().await.expect("it starts");
    // Older releases end the replica instead.
    if rig.pair.primary.value("SELECT current_setting('server_version_num')::int < 140000").await.expect("asked") == "t"
    {
        return;
    }
    until(&rig.pair.replica, "SELECT pg_is_wal_replay_paused()", "t").await;
    let refusal = loop {
        // A primary that is slow to answer cannot be compared.
        match refusal(&rig).await.expect("refused") {
            refusal if refusal.contains("its primary cannot be asked") => {}
            refusal => break refusal,
        }
    };
    assert!(refusal.contains("max_connections (40, the primary has 60)"), "{refusal}");
    assert!(!refusal.contains("pg_wal_replay_resume"), "that would end the server: {refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn logical_slots_and_unlogged_tables_are_named_as_lost() {
    let settings = Settings { lines: "wal_level = logical".to_owned(), ..Settings::default() };
    let Some(rig) = Rig::start_with(&settings, PostgresConfig::default()).await else { return };
    rig.pair.primary.sql("SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')").await.expect("a slot");
    rig.pair.primary.sql("CREATE UNLOGGED TABLE carts (id int)").await.expect("a table");
    until(&rig.pair.replica, "SELECT count(*) FROM pg_class WHERE relname = 'carts'", "1").await;
    let warnings = rig.run(1).look().await["warnings"].to_string();
    assert!(
        warnings.contains("loses logical replication slots, which this replica does not have: cdc\""),
        "{warnings}"
    );
    assert!(warnings.contains("empties unlogged tables: carts\""), "{warnings}");
}
