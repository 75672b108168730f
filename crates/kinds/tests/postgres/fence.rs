//! Which writes a fence stops, and that unfencing reverts it completely.

use super::harness::{Harness, execute};
use mesh_core::kinds::postgres::PostgresStep;
use mesh_core::plan::{Action, ResourceStep};
use mesh_core::state::run::OutcomeResult;
use mesh_support::postgres::APP;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn a_fence_stops_an_active_writer() {
    let Some(harness) = Harness::start().await else { return };
    let writer = harness.pair.writer().await;
    let read_back = harness.run(1).fence().await;
    assert_eq!(read_back["sessions"].as_u64(), Some(0));
    let count = "SELECT count(*) FROM ledger";
    let at_the_fence = harness.pair.primary.value(count).await.expect("it answers");
    // Until its first failure, the writer may still record a reply from before the fence.
    let cut_off = async {
        while writer.refused() == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), cut_off).await.expect("the writer was cut off");
    let acknowledged = writer.acknowledged().0.len();
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(writer.acknowledged().0.len(), acknowledged, "nothing is acknowledged after the read-back");
    assert_eq!(harness.pair.primary.value(count).await.expect("it answers"), at_the_fence);
    assert!(harness.pair.primary.connect(APP).await.is_err(), "no new session of an application");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_is_ended_and_not_committed() {
    let Some(harness) = Harness::start().await else { return };
    let app = harness.pair.primary.connect(APP).await.expect("a session");
    app.simple_query("BEGIN; INSERT INTO ledger VALUES (77)").await.expect("a row");
    harness.run(1).fence().await;
    assert!(app.simple_query("COMMIT").await.is_err());
    let rows = harness.pair.primary.value("SELECT count(*) FROM ledger WHERE id = 77").await.expect("it answers");
    assert_eq!(rows, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_superusers_transaction_is_read_only_by_default() {
    let Some(harness) = Harness::start().await else { return };
    harness.run(1).fence().await;
    let refused = harness.pair.primary.sql("INSERT INTO ledger VALUES (1)").await;
    assert!(refused.is_err(), "by default nothing can be written");
    // As documented, a superuser can override the read-only default.
    harness.pair.primary.sql("BEGIN READ WRITE; INSERT INTO ledger VALUES (1); COMMIT").await.expect("a superuser may");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfence_restores_exactly_the_former_settings() {
    let Some(harness) = Harness::start().await else { return };
    let primary = &harness.pair.primary;
    primary.sql("CREATE DATABASE narrow CONNECTION LIMIT 3").await.expect("made");
    primary.sql("CREATE DATABASE shut CONNECTION LIMIT 0").await.expect("made");
    let settings_query = "SELECT string_agg(datname || '=' || datconnlimit, ' ' ORDER BY datname) || ' ' || \
                 coalesce((SELECT setting FROM pg_file_settings WHERE name = 'default_transaction_read_only'), 'unset') \
                 FROM pg_database";
    let before = primary.value(settings_query).await.expect("it answers");
    harness.run(1).fence().await;
    assert_ne!(primary.value(settings_query).await.expect("it answers"), before);
    // A second fence does not overwrite the recorded settings.
    harness.run(2).fence().await;
    harness.run(3).unfence().await;
    assert_eq!(primary.value(settings_query).await.expect("it answers"), before);
    let app = primary.connect(APP).await.expect("a session again");
    app.simple_query("INSERT INTO ledger VALUES (5)").await.expect("it can be written again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_was_there_before_the_fence_is_there_after_it() {
    let Some(harness) = Harness::start().await else { return };
    let primary = &harness.pair.primary;
    primary.sql("ALTER SYSTEM SET default_transaction_read_only = off").await.expect("set");
    harness.run(1).fence().await;
    harness.run(2).unfence().await;
    let query = "SELECT setting FROM pg_file_settings WHERE name = 'default_transaction_read_only'";
    assert_eq!(primary.value(query).await.expect("it answers"), "off");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfence_of_a_never_fenced_server_refuses_a_late_fence() {
    let Some(harness) = Harness::start().await else { return };
    let mut older = harness.run(1);
    let late = older.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence {
        instance: harness.east.clone(),
        replica_ok: false,
    })));
    harness.run(2).unfence().await;
    let outcome = execute(&harness.providers, &late).await;
    assert_eq!(outcome.result, OutcomeResult::Refused { retry: false }, "{}", outcome.detail);
    harness.pair.primary.connect(APP).await.expect("it is open");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_not_fenced_in_the_place_of_a_primary() {
    let Some(harness) = Harness::start().await else { return };
    let mut run = harness.run(1);
    let job = run.job(Action::Resource(ResourceStep::Postgresql(PostgresStep::Fence {
        instance: harness.west.clone(),
        replica_ok: false,
    })));
    let outcome = execute(&harness.providers, &job).await;
    assert_eq!(outcome.result, OutcomeResult::Refused { retry: false });
    assert!(outcome.detail.contains("replica"), "{}", outcome.detail);
}
