//! A planned switchover with a writer that does not stop.

use super::harness::{Harness, observe};
use mesh_core::kinds::postgres::{PostgresInstance, PostgresStep};
use mesh_core::plan::job::ResourceObservation;
use mesh_core::plan::{Action, ResourceStep};
use mesh_support::postgres::{APP, Pair};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn a_planned_switchover_loses_no_acknowledged_write() {
    let Some(harness) = Harness::start().await else { return };
    let writer = harness.pair.writer().await;
    let mut run = harness.run(1);
    run.switch_over().await;
    writer.until_written_at(harness.pair.replica.address()).await;
    writer.until(|written| written.len() > 50).await;
    eprintln!("write gap of a planned switchover by the actions alone: {} ms", writer.longest_gap().as_millis());
    let acknowledged = writer.stop();
    let retained = Pair::stored_ids(&harness.pair.replica).await;
    let lost: Vec<&u64> = acknowledged.0.difference(&retained.0).collect();
    assert!(lost.is_empty(), "acknowledged and not in the new primary: {lost:?}");
    assert!(acknowledged.0.len() > 50);
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_have_moved_when_those_that_the_fence_ended_are_at_the_new_server() {
    let Some(harness) = Harness::start().await else { return };
    let _app = harness.pair.primary.connect(APP).await.expect("a session");
    let mut run = harness.run(1);
    run.preflight().await;
    let fenced = run.fence().await;
    assert_eq!(fenced["ended_clients"][0]["application"].as_str(), Some("a test"), "{fenced}");
    run.await_caught_up().await;
    run.promote().await;
    let action = Action::Resource(ResourceStep::Postgresql(PostgresStep::Clients {
        instance: harness.west.clone(),
        source: harness.east.clone(),
        percent: 99,
    }));
    let job = run.job(action);
    let ResourceObservation::Pending { note } = observe(&harness.providers, &job).await else {
        panic!("nobody is there yet")
    };
    assert!(note.contains("1 a test ("), "{note}");
    let _session = harness.pair.replica.connect(APP).await.expect("a session at the new primary");
    assert!(matches!(observe(&harness.providers, &job).await, ResourceObservation::Satisfied { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_new_primary_has_the_limits_of_before_and_a_newer_timeline() {
    let Some(harness) = Harness::start().await else { return };
    harness.pair.primary.sql("CREATE DATABASE narrow CONNECTION LIMIT 7").await.expect("it is made");
    let mut run = harness.run(1);
    let preflight_output = run.preflight().await;
    assert_eq!((preflight_output["timeline"].as_u64(), preflight_output["streaming"].as_bool()), (Some(1), Some(true)));
    run.fence().await;
    run.await_caught_up().await;
    let promoted = run.promote().await;
    assert_eq!(promoted["timeline"].as_u64(), Some(2));
    assert_eq!(promoted["measured_loss_bytes"].as_u64(), Some(0));
    let limits = "SELECT string_agg(datname || '=' || datconnlimit, ' ' ORDER BY datname) FROM pg_database";
    let actual = harness.pair.replica.value(limits).await.expect("it answers");
    assert_eq!(actual, "narrow=7 postgres=-1 template0=-1 template1=-1");
    harness.pair.replica.sql("SET ROLE app; INSERT INTO ledger VALUES (1000000)").await.expect("it can be written");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_probe_distinguishes_a_primary_from_a_replica_and_measures_its_lag() {
    let Some(harness) = Harness::start().await else { return };
    let probe = async |instance: &PostgresInstance| {
        harness.providers.postgres.server_status(instance, Duration::from_secs(5)).await.expect("it answers")
    };
    let primary = probe(&harness.east).await;
    assert!(primary.writable && !primary.in_recovery && primary.replica.is_none());
    let replica = probe(&harness.west).await;
    assert!(!replica.writable && replica.in_recovery);
    assert_eq!((primary.timeline, replica.timeline), (1, 1));
    let replication = replica.replica.expect("it is a replica");
    assert!(replication.streaming && replication.lag.is_some() && replication.lag_bytes.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_without_its_primary_reports_no_lag() {
    let Some(mut harness) = Harness::start().await else { return };
    harness.pair.primary.kill();
    for _ in 0..1000 {
        let status =
            harness.providers.postgres.server_status(&harness.west, Duration::from_secs(5)).await.expect("it answers");
        let replica = status.replica.expect("it is a replica");
        if !replica.streaming {
            assert_eq!((replica.lag, replica.lag_bytes), (None, None), "a growing lag of a lost primary means nothing");
            assert!(harness.providers.postgres.server_status(&harness.east, Duration::from_secs(5)).await.is_err());
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("the replica goes on streaming from a primary that was killed");
}
