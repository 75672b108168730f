//! The old primary comes back as a replica, and takes over again.

use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::plan::{Action, ResourceStep};
use mesh_core::state::run::OutcomeResult;
use mesh_provider_api::config::PostgresConfig;
use mesh_support::postgres::{Pair, bin_dir, wrappers};

use super::rig::{Rig, Run, carry_out, providers};

/// Of an agent on the old primary's host.
pub async fn allowed(rig: &Rig) -> PostgresConfig {
    let installed = bin_dir().expect("it is installed, or the pair had not started");
    PostgresConfig {
        bin_dir: Some(wrappers(&installed, rig.pair.directory.path()).expect("scripts")),
        data_directories: vec![rig.pair.primary.data.clone()],
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_primary_rejoins_by_pg_rewind_and_takes_over_again() {
    let Some(mut rig) = Rig::start().await else { return };
    let writer = rig.pair.writer().await;
    let mut run = rig.run(1);
    run.look().await;
    // What only the old primary has makes a rewind necessary.
    rig.pair.replica.freeze();
    rig.pair.primary.sql("INSERT INTO ledger SELECT generate_series(900001, 900050)").await.expect("written");
    rig.pair.primary.kill();
    rig.pair.replica.thaw();
    run.promote().await;
    writer.until_written_at(rig.pair.replica.address()).await;
    run.providers = providers(&rig.credentials, allowed(&rig).await).await;
    let rejoined = run.rejoin().await;
    assert_eq!(rejoined["how"].as_str(), Some("pg_rewind"));
    assert_eq!(rejoined["timeline"].as_u64(), Some(2));
    // And back, with no write lost.
    let mut back = Run { from: rig.west.clone(), to: rig.east.clone(), ..rig.run(2) };
    back.switch_over().await;
    writer.until_written_at(rig.pair.primary.address()).await;
    let acknowledged = writer.stop();
    let kept = Pair::written(&rig.pair.primary).await;
    let lost: Vec<&u64> = acknowledged.0.difference(&kept.0).collect();
    assert!(lost.len() <= 1, "only what was lost with the killed primary: {lost:?}");
    assert_eq!(rig.pair.primary.value("SELECT pg_is_in_recovery()").await.expect("it answers"), "f");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejoined_primary_keeps_no_slot_that_nobody_reads() {
    for is_planned in [true, false] {
        let Some(mut rig) = Rig::start().await else { return };
        rig.pair.primary.sql("SELECT pg_create_physical_replication_slot('old', true)").await.expect("a slot");
        let mut run = rig.run(1);
        match is_planned {
            true => run.switch_over().await,
            // It ends where its replica was, so there is nothing to rewind.
            false => {
                run.look().await;
                rig.pair.primary.kill();
                run.promote().await;
            }
        }
        run.providers = providers(&rig.credentials, allowed(&rig).await).await;
        run.rejoin().await;
        let slots = rig.pair.primary.value("SELECT count(*) FROM pg_replication_slots").await.expect("it answers");
        assert_eq!(slots, "0", "planned: {is_planned}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_rewound_is_made_anew_and_the_old_data_kept_aside() {
    let Some(rig) = Rig::start().await else { return };
    let mut run = rig.run(1);
    run.switch_over().await;
    let config = allowed(&rig).await;
    let rewind = config.bin_dir.as_ref().expect("it is named").join("pg_rewind");
    std::fs::write(rewind, "#!/bin/sh\nexit 1\n").expect("a script");
    run.providers = providers(&rig.credentials, config).await;
    let rejoined = run.rejoin().await;
    assert_eq!(rejoined["how"].as_str(), Some("base backup"));
    let aside = format!("{}.replaced-t2", rig.pair.primary.data.display());
    assert!(std::path::Path::new(&aside).join("base").exists(), "nothing is deleted");
    assert!(rejoined["warnings"].to_string().contains(&aside), "{rejoined}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejoin_is_refused_where_the_agents_own_configuration_does_not_allow_it() {
    let Some(rig) = Rig::start().await else { return };
    let mut run = rig.run(1);
    run.switch_over().await;
    let action = || {
        Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin {
            instance: rig.east.clone(),
            source: rig.west.clone(),
        }))
    };
    let off = carry_out(&rig.providers, &run.job(action())).await;
    assert_eq!(off.result, OutcomeResult::Refused { retry: false });
    assert!(off.detail.contains("rejoining is off"), "{}", off.detail);
    let elsewhere = PostgresConfig { data_directories: vec!["/nowhere".into()], ..allowed(&rig).await };
    let refused = carry_out(&*providers(&rig.credentials, elsewhere).await, &run.job(action())).await;
    assert!(refused.detail.contains("data_directories"), "{}", refused.detail);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_is_not_made_a_replica_of_its_own_replica() {
    let Some(rig) = Rig::start().await else { return };
    let mut run = rig.run(1);
    run.providers = providers(&rig.credentials, allowed(&rig).await).await;
    let job = run.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::Rejoin {
        instance: rig.east.clone(),
        source: rig.west.clone(),
    })));
    let outcome = carry_out(&run.providers, &job).await;
    assert_eq!(outcome.result, OutcomeResult::Refused { retry: false });
    assert_eq!(rig.pair.primary.value("SELECT pg_is_in_recovery()").await.expect("it answers"), "f");
}
