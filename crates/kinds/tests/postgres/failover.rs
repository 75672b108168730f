//! The primary is lost.

use super::harness::{Harness, execute};
use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::plan::{Action, ResourceStep};
use mesh_core::state::run::OutcomeResult;
use mesh_support::postgres::{APP, Pair};

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_primarys_replica_takes_over_and_keeps_what_it_had() {
    let Some(mut harness) = Harness::start().await else { return };
    let writer = harness.pair.writer().await;
    writer.until(|written| written.len() > 20).await;
    harness.pair.primary.kill();
    let replicated = Pair::stored_ids(&harness.pair.replica).await;
    let mut run = harness.run(1);
    // The fence cannot succeed; how the run proceeds (lease expiry, data-loss approval) does not concern the provider.
    run.preflight().await;
    run.promote().await;
    writer.until_written_at(harness.pair.replica.address()).await;
    let acknowledged = writer.stop();
    let retained = Pair::stored_ids(&harness.pair.replica).await;
    assert!(replicated.0.is_subset(&retained.0), "what the replica had is kept");
    let lost = acknowledged.0.difference(&retained.0).count();
    eprintln!("acknowledged writes lost with the killed primary: {lost} of {}", acknowledged.0.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_primary_is_never_reported_as_fenced() {
    let Some(mut harness) = Harness::start().await else { return };
    harness.pair.primary.kill();
    let mut run = harness.run(1);
    let mut job = run.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence {
        instance: harness.east.clone(),
        replica_ok: false,
    })));
    job.time_left = std::time::Duration::from_millis(300);
    let outcome = execute(&harness.providers, &job).await;
    assert_eq!(outcome.result, OutcomeResult::Refused { retry: true }, "{}", outcome.detail);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_hangs_is_unknown_and_not_fenced() {
    let Some(harness) = Harness::start().await else { return };
    let mut run = harness.run(1);
    let mut job = run.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence {
        instance: harness.east.clone(),
        replica_ok: false,
    })));
    job.time_left = std::time::Duration::from_secs(3);
    harness.pair.primary.freeze();
    let outcome = execute(&harness.providers, &job).await;
    harness.pair.primary.thaw();
    assert_ne!(outcome.result, OutcomeResult::Done, "{}", outcome.detail);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_aborted_run_unfences_the_old_primary_and_leaves_the_replica_in_recovery() {
    let Some(harness) = Harness::start().await else { return };
    let writer = harness.pair.writer().await;
    let mut run = harness.run(1);
    run.preflight().await;
    run.fence().await;
    let before = writer.acknowledged().0.len();
    harness.run(2).unfence().await;
    writer.until(|written| written.len() > before + 10).await;
    assert_eq!(harness.pair.replica.value("SELECT pg_is_in_recovery()").await.expect("it answers"), "t");
    harness.pair.primary.connect(APP).await.expect("a session");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wait_for_the_last_write_ends_only_when_the_replica_has_it() {
    let Some(harness) = Harness::start().await else { return };
    let writer = harness.pair.writer().await;
    let mut run = harness.run(1);
    run.preflight().await;
    harness.pair.replica.sql("SELECT pg_wal_replay_pause()").await.expect("paused");
    writer.until(|written| written.len() > 30).await;
    run.fence().await;
    let mut job = run.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::AwaitCaughtUp {
        instance: harness.west.clone(),
    })));
    job.time_left = std::time::Duration::from_millis(300);
    let outcome = execute(&harness.providers, &job).await;
    assert_ne!(outcome.result, OutcomeResult::Done, "replay stands still");
    harness.pair.replica.sql("SELECT pg_wal_replay_resume()").await.expect("resumed");
    run.await_caught_up().await;
    let retained = Pair::stored_ids(&harness.pair.replica).await;
    assert!(writer.stop().0.is_subset(&retained.0));
}
