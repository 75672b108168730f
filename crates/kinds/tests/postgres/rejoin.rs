//! The old primary comes back as a replica, and takes over again.

use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::plan::{Action, ResourceStep};
use mesh_core::state::run::OutcomeResult;
use mesh_provider_api::config::PostgresConfig;
use mesh_support::postgres::{Pair, bin_dir, wrappers};

use super::harness::{Harness, Run, execute, providers};

/// The configuration of an agent on the old primary's host.
pub async fn rejoin_config(harness: &Harness) -> PostgresConfig {
    let installed = bin_dir().expect("it is installed, or the pair had not started");
    PostgresConfig {
        bin_dir: Some(wrappers(&installed, harness.pair.directory.path()).expect("scripts")),
        data_directories: vec![harness.pair.primary.data.clone()],
        ..PostgresConfig::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_primary_rejoins_by_pg_rewind_and_takes_over_again() {
    let Some(mut harness) = Harness::start().await else { return };
    let writer = harness.pair.writer().await;
    let mut run = harness.run(1);
    run.preflight().await;
    // Writes that only the old primary has make a rewind necessary.
    harness.pair.replica.freeze();
    harness.pair.primary.sql("INSERT INTO ledger SELECT generate_series(900001, 900050)").await.expect("written");
    harness.pair.primary.kill();
    harness.pair.replica.thaw();
    run.promote().await;
    writer.until_written_at(harness.pair.replica.address()).await;
    // Ids ascend, and the writer has moved on, so the first ones are all that the killed primary acknowledged.
    let before_kill = writer.acknowledged().0.into_iter().take(writer.acknowledged_by(harness.pair.primary.address()));
    let promoted = Pair::stored_ids(&harness.pair.replica).await;
    let unreplicated: Vec<u64> = before_kill.filter(|id| !promoted.0.contains(id)).collect();
    run.providers = providers(&harness.credentials, rejoin_config(&harness).await).await;
    let rejoined = run.rejoin().await;
    assert_eq!(rejoined["how"].as_str(), Some("pg_rewind"));
    assert_eq!(rejoined["timeline"].as_u64(), Some(2));
    // And back, with no write lost.
    let mut failback = Run { from: harness.west.clone(), to: harness.east.clone(), ..harness.run(2) };
    failback.switch_over().await;
    writer.until_written_at(harness.pair.primary.address()).await;
    let acknowledged = writer.stop();
    let retained = Pair::stored_ids(&harness.pair.primary).await;
    let lost: Vec<u64> = acknowledged.0.difference(&retained.0).copied().collect();
    assert_eq!(lost, unreplicated, "only the rows that the killed primary had not replicated are lost");
    assert_eq!(harness.pair.primary.value("SELECT pg_is_in_recovery()").await.expect("it answers"), "f");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejoined_primary_keeps_no_slot_that_nobody_reads() {
    for is_planned in [true, false] {
        let Some(mut harness) = Harness::start().await else { return };
        harness.pair.primary.sql("SELECT pg_create_physical_replication_slot('old', true)").await.expect("a slot");
        let mut run = harness.run(1);
        match is_planned {
            true => run.switch_over().await,
            // It ends where its replica was, so there is nothing to rewind.
            false => {
                run.preflight().await;
                harness.pair.primary.kill();
                run.promote().await;
            }
        }
        run.providers = providers(&harness.credentials, rejoin_config(&harness).await).await;
        run.rejoin().await;
        let slots = harness.pair.primary.value("SELECT count(*) FROM pg_replication_slots").await.expect("it answers");
        assert_eq!(slots, "0", "planned: {is_planned}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_rewind_falls_back_to_a_base_backup_and_retains_the_old_data() {
    let Some(harness) = Harness::start().await else { return };
    let mut run = harness.run(1);
    run.switch_over().await;
    let config = rejoin_config(&harness).await;
    let rewind = config.bin_dir.as_ref().expect("it is named").join("pg_rewind");
    std::fs::write(rewind, "#!/bin/sh\nexit 1\n").expect("a script");
    run.providers = providers(&harness.credentials, config).await;
    let rejoined = run.rejoin().await;
    assert_eq!(rejoined["how"].as_str(), Some("base backup"));
    let replaced = format!("{}.replaced-t2", harness.pair.primary.data.display());
    assert!(std::path::Path::new(&replaced).join("base").exists(), "nothing is deleted");
    assert!(rejoined["warnings"].to_string().contains(&replaced), "{rejoined}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejoin_is_refused_where_the_agents_own_configuration_does_not_allow_it() {
    let Some(harness) = Harness::start().await else { return };
    let mut run = harness.run(1);
    run.switch_over().await;
    let action = || {
        Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin {
            instance: harness.east.clone(),
            source: harness.west.clone(),
        }))
    };
    let off = execute(&harness.providers, &run.job(action())).await;
    assert_eq!(off.result, OutcomeResult::Refused { retry: false });
    assert!(off.detail.contains("needs bin_dir"), "{}", off.detail);
    let other_directory = PostgresConfig { data_directories: vec!["/nowhere".into()], ..rejoin_config(&harness).await };
    let refused = execute(&*providers(&harness.credentials, other_directory).await, &run.job(action())).await;
    assert!(refused.detail.contains("data_directories"), "{}", refused.detail);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_is_not_made_a_replica_of_its_own_replica() {
    let Some(harness) = Harness::start().await else { return };
    let mut run = harness.run(1);
    run.providers = providers(&harness.credentials, rejoin_config(&harness).await).await;
    let job = run.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin {
        instance: harness.east.clone(),
        source: harness.west.clone(),
    })));
    let outcome = execute(&run.providers, &job).await;
    assert_eq!(outcome.result, OutcomeResult::Refused { retry: false });
    assert_eq!(harness.pair.primary.value("SELECT pg_is_in_recovery()").await.expect("it answers"), "f");
}
