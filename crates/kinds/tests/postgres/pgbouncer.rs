//! Moves behind a real PgBouncer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use mesh_core::kinds::StepDraft;
use mesh_core::kinds::postgres::PgBouncer;
use mesh_core::kinds::writer::PoolSteps;
use mesh_support::postgres::{Bouncer, MESH, Pair, RowIds, ServerLocation};
use serde_json::Value;

use super::planned::{Deployment, EAST, WEST, assert_stored, default_settings};

async fn start(drain_timeout: Duration) -> Option<(Pair, Bouncer, Deployment)> {
    if !Bouncer::is_installed() {
        eprintln!("SKIPPED: it needs PgBouncer (Debian: pgbouncer)");
        return None;
    }
    let pair = Pair::start_with(&default_settings("")).await?;
    let location = ServerLocation::local().expect("a port");
    let bouncer = Bouncer::start(pair.directory.path(), &location, pair.primary.address()).await.expect("it starts");
    let mut mesh = Deployment::of(&pair).await;
    mesh.resource.pgbouncers.push(PgBouncer {
        region: mesh.regions[WEST].clone(),
        host: location.host.to_string(),
        port: location.port,
        user: MESH.to_owned(),
        password_file: None,
        ca_file: None,
        databases: vec!["postgres".to_owned()],
        config_file: bouncer.config_file.display().to_string(),
        drain_timeout,
    });
    mesh.config.pgbouncer_files.push(bouncer.config_file.clone());
    mesh.restart_agents().await;
    Some((pair, bouncer, mesh))
}

async fn pool(mesh: &mut Deployment, direction: (usize, usize), select: fn(PoolSteps) -> StepDraft) -> Value {
    mesh.step(direction, WEST, |steps| select(steps.pools().remove(0)).action).await
}

/// Connects again for every transaction, and fails the test at the first error.
async fn write(bouncer: &Bouncer, first_id: u64, is_done: &AtomicBool) -> Vec<u64> {
    let mut ids = Vec::new();
    for id in (first_id..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        let client = bouncer.connect().await.expect("no login fails");
        for statement in ["BEGIN", &format!("INSERT INTO ledger VALUES ({id})"), "COMMIT"] {
            client.batch_execute(statement).await.expect("no transaction fails");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        ids.push(id);
    }
    ids
}

#[tokio::test(flavor = "multi_thread")]
async fn no_transaction_fails_in_a_switchover_even_if_another_agent_has_to_resume() {
    let Some((pair, bouncer, mut mesh)) = start(Duration::from_secs(60)).await else { return };
    let is_done = AtomicBool::new(false);
    let moves = async {
        for (from, to) in [(EAST, WEST), (WEST, EAST)].repeat(2) {
            mesh.preflight(from, to).await;
            pool(&mut mesh, (from, to), |pool| pool.check).await;
            // The second pause is that of a successor.
            for _ in 0..2 {
                assert_eq!(pool(&mut mesh, (from, to), |pool| pool.pause).await["drained"], true);
            }
            pool(&mut mesh, (from, to), |pool| pool.repoint).await;
            let files = std::mem::take(&mut mesh.config.pgbouncer_files);
            mesh.restart_agents().await;
            mesh.move_writer(from, to).await;
            pool(&mut mesh, (from, to), |pool| pool.resume).await;
            mesh.config.pgbouncer_files = files;
            mesh.restart_agents().await;
            mesh.reprotect(from, to).await;
        }
        is_done.store(true, Ordering::Relaxed);
    };
    let (written, ()) = tokio::join!(join_all((0..8).map(|nth| write(&bouncer, nth * 1_000_000, &is_done))), moves);
    assert_stored(&RowIds(written.into_iter().flatten().collect()), &pair.primary).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_transaction_is_ended_after_the_drain_timeout() {
    let Some((pair, bouncer, mut mesh)) = start(Duration::from_millis(300)).await else { return };
    let (slow, waiting) = (bouncer.connect().await.expect("a session"), bouncer.connect().await.expect("a session"));
    slow.batch_execute("BEGIN; INSERT INTO ledger VALUES (1)").await.expect("written");
    mesh.preflight(EAST, WEST).await;
    assert_eq!(pool(&mut mesh, (EAST, WEST), |pool| pool.pause).await["drained"], false);
    let waiting = tokio::spawn(async move { waiting.batch_execute("INSERT INTO ledger VALUES (2)").await });
    pool(&mut mesh, (EAST, WEST), |pool| pool.repoint).await;
    mesh.move_writer(EAST, WEST).await;
    assert!(!waiting.is_finished(), "the pause outlasts its admin connection");
    pool(&mut mesh, (EAST, WEST), |pool| pool.resume).await;
    waiting.await.expect("no panic").expect("it has only waited");
    assert!(slow.batch_execute("COMMIT").await.is_err());
    assert_eq!(Pair::stored_ids(&pair.replica).await.0, [2].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_closes_the_connections_to_the_old_primary() {
    let Some((pair, bouncer, mut mesh)) = start(Duration::from_secs(1)).await else { return };
    let check = mesh.steps(WEST, EAST).pools().remove(0).check.action;
    let refusal = mesh.attempt(WEST, check).await.detail;
    assert!(refusal.contains("does not lead to the writer"), "{refusal}");
    let old = bouncer.connect().await.expect("a session");
    old.batch_execute("BEGIN; INSERT INTO ledger VALUES (1)").await.expect("written");
    mesh.preflight(EAST, WEST).await;
    mesh.promote(EAST, WEST).await;
    pool(&mut mesh, (EAST, WEST), |pool| pool.force_repoint).await;
    pool(&mut mesh, (EAST, WEST), |pool| pool.resume).await;
    assert!(old.batch_execute("COMMIT").await.is_err());
    bouncer.connect().await.expect("a session").batch_execute("INSERT INTO ledger VALUES (2)").await.expect("written");
    assert_eq!(Pair::stored_ids(&pair.replica).await.0, [2].into());
}
