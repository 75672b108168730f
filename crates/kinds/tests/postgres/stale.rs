//! Delayed calls are refused after a newer change.

use super::harness::{Harness, call, execute, observe};
use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::plan::job::{CallResult, ResourceObservation};
use mesh_core::plan::{Action, ResourceStep};
use mesh_core::state::run::OutcomeResult;
use mesh_support::postgres::APP;

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_of_an_aborted_run_that_wakes_late_does_nothing() {
    let Some(harness) = Harness::start().await else { return };
    let mut old = harness.run(1);
    old.preflight().await;
    old.fence().await;
    old.await_caught_up().await;
    let late = old.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote {
        instance: harness.west.clone(),
        standbys: Vec::new(),
    })));
    // The run is aborted: its old primary is unfenced, and the replica receives that change.
    harness.run(2).unfence().await;
    let received = "SELECT generation FROM mesh.fence";
    for _ in 0..1000 {
        if harness.pair.replica.value(received).await.is_ok_and(|generation| generation == "2") {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    let result = call(&*harness.other_providers().await, &late).await;
    assert!(matches!(result, CallResult::NotApplied { .. }), "{result:?}");
    assert!(matches!(observe(&harness.providers, &late).await, ResourceObservation::Superseded { .. }));
    assert_eq!(harness.pair.replica.value("SELECT pg_is_in_recovery()").await.expect("it answers"), "t");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_generation_cannot_fence_after_a_newer_unfence() {
    let Some(harness) = Harness::start().await else { return };
    let mut old = harness.run(1);
    old.preflight().await;
    let late = old.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence {
        instance: harness.east.clone(),
        replica_ok: false,
    })));
    harness.run(2).fence().await;
    harness.run(3).unfence().await;
    let result = call(&*harness.other_providers().await, &late).await;
    assert!(matches!(result, CallResult::NotApplied { .. }), "{result:?}");
    let outcome = execute(&harness.providers, &late).await;
    assert_eq!(outcome.result, OutcomeResult::Refused { retry: false }, "{}", outcome.detail);
    harness.pair.primary.connect(APP).await.expect("it is open");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_generation_cannot_lift_a_newer_fence() {
    let Some(harness) = Harness::start().await else { return };
    harness.run(1).fence().await;
    let mut old = harness.run(2);
    let late =
        old.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::Unfence { instance: harness.east.clone() })));
    harness.run(3).fence().await;
    let result = call(&*harness.other_providers().await, &late).await;
    assert!(matches!(result, CallResult::NotApplied { .. }), "{result:?}");
    assert!(harness.pair.primary.connect(APP).await.is_err(), "it stays closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_calls_session_is_ended_before_a_newer_one_acts() {
    let Some(harness) = Harness::start().await else { return };
    let open = |name: &'static str| {
        let server = &harness.pair.primary;
        async move {
            let client = server.connect(mesh_support::postgres::MESH).await.expect("a session");
            client.simple_query(&format!("SET application_name = '{name}'")).await.expect("named");
            client
        }
    };
    let (older, newer) = (open("mesh-call 1.100").await, open("mesh-call 9.1").await);
    harness.run(2).fence().await;
    assert!(older.simple_query("ALTER SYSTEM RESET default_transaction_read_only").await.is_err());
    newer.simple_query("SELECT 1").await.expect("a newer one is left alone");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_external_promotion_is_detected() {
    let Some(harness) = Harness::start().await else { return };
    let mut run = harness.run(1);
    run.preflight().await;
    // By hand, and before the last writes of the primary are there.
    harness.pair.replica.sql("SELECT pg_promote(true)").await.expect("promoted by hand");
    let primary = &harness.pair.primary;
    primary.sql("INSERT INTO ledger SELECT generate_series(1, 50)").await.expect("written after it");
    run.fence().await;
    let job = run.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::AwaitCaughtUp {
        instance: harness.west.clone(),
    })));
    let outcome = execute(&harness.providers, &job).await;
    assert_eq!(outcome.result, OutcomeResult::Refused { retry: false }, "{}", outcome.detail);
    assert!(outcome.detail.contains("somebody promoted"), "{}", outcome.detail);
    let job = run.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::Promote {
        instance: harness.west.clone(),
        standbys: Vec::new(),
    })));
    let outcome = execute(&harness.providers, &job).await;
    assert_eq!(outcome.result, OutcomeResult::Refused { retry: false }, "{}", outcome.detail);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_by_hand_after_the_last_write_is_taken_over() {
    let Some(harness) = Harness::start().await else { return };
    let mut run = harness.run(1);
    run.preflight().await;
    run.fence().await;
    run.await_caught_up().await;
    harness.pair.replica.sql("SELECT pg_promote(true)").await.expect("promoted by hand");
    let promoted = run.promote().await;
    assert_eq!(promoted["timeline"].as_u64(), Some(2));
    harness.pair.replica.connect(APP).await.expect("its limits are those of before the fence");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_writer_with_old_data_is_no_target() {
    let Some(harness) = Harness::start().await else { return };
    harness.run(1).switch_over().await;
    let mut failback = harness.run(2);
    let job = failback.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::CheckReplica {
        instance: harness.east.clone(),
        source: harness.west.clone(),
        promoted_ok: false,
        peers: Vec::new(),
    })));
    let outcome = execute(&harness.providers, &job).await;
    assert_eq!(outcome.result, OutcomeResult::Refused { retry: false });
    assert!(outcome.detail.contains("a former writer"), "{}", outcome.detail);
}
