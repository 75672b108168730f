//! The statement is carried out and its reply is lost, once for each statement that changes something.

use super::harness::{Harness, Run};
use mesh_core::kinds::postgres::PostgresInstance;
use mesh_support::postgres::{APP, Pair, Relay, Server};

/// A part of each mutating statement of a fence.
const FENCE: [&str; 5] = [
    "VALUES ('fenced'",
    "SET default_transaction_read_only = on",
    "pg_reload_conf",
    "pg_terminate_backend(a.pid)",
    "SET sealed = true",
];
const UNFENCE: [&str; 4] = [
    "VALUES ('unfenced'",
    "RESET default_transaction_read_only",
    "pg_reload_conf",
    "UPDATE mesh.fence SET state = 'unfenced'",
];
/// Of an unfence, which finds the row of the fence.
const WRITE_TOKEN: &str = "UPDATE mesh.fence SET generation";

fn through(relay: &Relay, instance: &PostgresInstance) -> PostgresInstance {
    PostgresInstance { host: relay.address.ip().to_string(), port: relay.address.port(), ..instance.clone() }
}

async fn limits(server: &Server) -> String {
    let statement = "SELECT string_agg(datname || '=' || datconnlimit, ' ' ORDER BY datname) FROM pg_database";
    server.value(statement).await.expect("it answers")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fence_survives_the_loss_of_any_reply() {
    let Some(harness) = Harness::start().await else { return };
    let relay = Relay::start(harness.pair.primary.address()).await;
    let before = limits(&harness.pair.primary).await;
    for (round, statement) in (0u32..).zip(FENCE) {
        let generation = u64::from(round) * 2 + 1;
        let _app = harness.pair.primary.connect(APP).await.expect("a session that the fence ends");
        let mut run = Run { from: through(&relay, &harness.east), ..harness.run(generation) };
        relay.lose_reply_to(statement);
        run.fence().await;
        assert_eq!(relay.lost(), round + 1, "the reply to {statement} was lost");
        assert!(harness.pair.primary.connect(APP).await.is_err(), "{statement}");
        harness.run(generation + 1).unfence().await;
        assert_eq!(limits(&harness.pair.primary).await, before, "{statement}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfence_survives_the_loss_of_any_reply() {
    let Some(harness) = Harness::start().await else { return };
    let relay = Relay::start(harness.pair.primary.address()).await;
    let before = limits(&harness.pair.primary).await;
    let statements = [WRITE_TOKEN, UNFENCE[1], UNFENCE[2], UNFENCE[3]];
    for (round, statement) in (0u32..).zip(statements) {
        let generation = u64::from(round) * 2 + 1;
        harness.run(generation).fence().await;
        let mut run = Run { from: through(&relay, &harness.east), ..harness.run(generation + 1) };
        relay.lose_reply_to(statement);
        run.unfence().await;
        assert_eq!(relay.lost(), round + 1, "the reply to {statement} was lost");
        assert_eq!(limits(&harness.pair.primary).await, before, "{statement}");
        harness.pair.primary.connect(APP).await.expect("it is open");
    }
}

async fn assert_promotes_with_lost_reply(statement: &str, fenced: bool) {
    let Some(harness) = Harness::start().await else { return };
    let relay = Relay::start(harness.pair.replica.address()).await;
    let writer = harness.pair.writer().await;
    let mut run = Run { to: through(&relay, &harness.west), ..harness.run(1) };
    run.preflight().await;
    if fenced {
        run.fence().await;
        run.await_caught_up().await;
    }
    relay.lose_reply_to(statement);
    let promoted = run.promote().await;
    assert_eq!(relay.lost(), 1, "the reply to {statement} was lost");
    assert_eq!(promoted["timeline"].as_u64(), Some(2), "promoted once");
    harness.pair.replica.connect(APP).await.expect("it takes sessions");
    if fenced {
        writer.until_written_at(harness.pair.replica.address()).await;
        let acknowledged = writer.stop();
        assert!(acknowledged.0.is_subset(&Pair::stored_ids(&harness.pair.replica).await.0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_survives_the_loss_of_its_own_reply() {
    assert_promotes_with_lost_reply("pg_promote(false)", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_survives_the_loss_of_the_tokens_reply() {
    assert_promotes_with_lost_reply(WRITE_TOKEN, true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_survives_the_loss_of_the_limits_reply() {
    assert_promotes_with_lost_reply(UNFENCE[3], true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_without_a_fence_survives_the_loss_of_the_first_fence_records_reply() {
    assert_promotes_with_lost_reply(UNFENCE[0], false).await;
}
