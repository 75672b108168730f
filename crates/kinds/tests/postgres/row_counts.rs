//! The rows of a table, counted at a primary and at its replica.

use mesh_provider_api::Probes;

use super::harness::Harness;
use super::planned::until_replayed;

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_and_its_replica_have_as_many_rows_and_one_that_is_cut_off_has_fewer() {
    let Some(harness) = Harness::start().await else { return };
    let primary = &harness.pair.primary;
    primary.sql("CREATE TABLE public.orders AS SELECT generate_series(1, 1000) AS id").await.expect("made");
    let counted = async || harness.providers.count(&harness.replica(), Some("public.orders")).await;
    until_replayed(primary, &harness.pair.replica).await;
    assert_eq!(counted().await, Ok((1000, 1000)));
    assert_eq!(
        harness.providers.count(&harness.replica(), Some("orders")).await,
        Ok((1000, 1000)),
        "the schema public is meant"
    );
    harness.pair.replica.sql("SELECT pg_wal_replay_pause()").await.expect("paused");
    primary.sql("INSERT INTO public.orders SELECT generate_series(1, 7)").await.expect("written");
    assert_eq!(counted().await, Ok((1007, 1000)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_count_returns_a_reason() {
    let Some(mut harness) = Harness::start().await else { return };
    let missing =
        harness.providers.count(&harness.replica(), Some("public.nothing")).await.expect_err("there is no such table");
    assert!(missing.contains("nothing"), "{missing}");
    harness.pair.primary.sql("CREATE TABLE public.orders (id int)").await.expect("made");
    harness.pair.primary.kill();
    let dead =
        harness.providers.count(&harness.replica(), Some("public.orders")).await.expect_err("the primary is dead");
    assert!(dead.contains(&harness.east.address()), "{dead}");
}
