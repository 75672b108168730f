//! Managed synchronous replication.

use mesh_core::kinds::postgres::{StandbyLoss, Synchronous};
use mesh_core::kinds::writer::SynchronousSteps;
use mesh_core::state::run::OutcomeResult;
use mesh_support::postgres::Pair;

use super::planned::{Deployment, EAST, WEST, assert_stored, default_settings};

const HAS_WAITING_COMMIT: &str = "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

#[tokio::test]
async fn an_unfenced_primary_confirms_nothing_that_its_promoted_standby_lacks() {
    let Some((pair, mut deployment)) = protected().await else { return };
    let writer = pair.writer().await;
    writer.until(|written| written.len() > 20).await;
    deployment.preflight(EAST, WEST).await;
    deployment.promote(EAST, WEST).await;
    pair.primary.until(HAS_WAITING_COMMIT, "t").await;
    deployment.fence_returned(EAST, WEST).await;
    assert_stored(&writer.stop(), &pair.replica).await;
    deployment.reprotect(EAST, WEST).await;
    protect(&mut deployment, WEST, EAST).await;
    pair.primary.until("SHOW synchronous_standby_names", "").await;
}

#[tokio::test]
async fn a_release_ends_the_wait_for_a_lost_standby() {
    let Some((mut pair, mut deployment)) = protected().await else { return };
    let _writer = pair.writer().await;
    pair.replica.stop();
    pair.primary.until(HAS_WAITING_COMMIT, "t").await;
    deployment.begin();
    let release = steps(&deployment, EAST, EAST).release.action;
    deployment.complete(EAST, release).await;
    pair.primary.until(HAS_WAITING_COMMIT, "f").await;
}

#[tokio::test]
async fn an_outdated_release_changes_nothing() {
    let Some((pair, mut deployment)) = protected().await else { return };
    pair.primary.sql("UPDATE mesh.fence SET generation = generation + 1").await.expect("a newer token");
    let release = steps(&deployment, EAST, EAST).release.action;
    assert_eq!(deployment.attempt(EAST, release).await.result, OutcomeResult::Refused { retry: false });
    pair.primary.until("SHOW synchronous_standby_names", r#"ANY 1 ("mesh-sync-west")"#).await;
}

#[tokio::test]
async fn a_lowered_setting_and_a_duplicate_name_are_refused() {
    let Some((pair, mut deployment)) = protected().await else { return };
    let require = steps(&deployment, EAST, WEST).require.action;
    pair.primary.sql("ALTER ROLE app SET synchronous_commit = local").await.expect("it is set");
    let detail = deployment.attempt(EAST, require.clone()).await.detail;
    assert!(detail.contains("lowered for role app"), "{detail}");
    let _clone = pair.add_replica(&pair.primary, "mesh-sync-west").await.expect("a replica");
    let detail = deployment.attempt(EAST, require).await.detail;
    assert!(detail.contains("another replication client"), "{detail}");
}

#[tokio::test]
async fn commits_are_not_released_beside_a_standby_that_somebody_has_promoted() {
    let Some((pair, mut deployment)) = protected().await else { return };
    pair.replica.sql("SELECT pg_promote()").await.expect("promoted by hand");
    let release = steps(&deployment, EAST, EAST).release.action;
    let detail = deployment.attempt(EAST, release).await.detail;
    assert!(detail.contains("somebody has promoted"), "{detail}");
}

async fn protected() -> Option<(Pair, Deployment)> {
    let pair = Pair::start_with(&default_settings("")).await?;
    let mut deployment = Deployment::of(&pair).await;
    deployment.resource.synchronous = Some(Synchronous { on_standby_loss: StandbyLoss::Continue });
    protect(&mut deployment, EAST, WEST).await;
    Some((pair, deployment))
}

async fn protect(deployment: &mut Deployment, active: usize, standby: usize) {
    deployment.begin();
    let SynchronousSteps { prepare, require, .. } = steps(deployment, active, standby);
    deployment.complete(standby, prepare.action).await;
    deployment.complete(active, require.action).await;
}

fn steps(deployment: &Deployment, active: usize, standby: usize) -> SynchronousSteps {
    deployment.steps(active, standby).synchronous().expect("the resource is synchronous")
}
