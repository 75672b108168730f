//! The mesh's time continues when another node takes over, regardless of that node's own clock.

use std::time::Duration;

use mesh_core::model::time::Timestamp;
use mesh_core::state::Command;

use super::cluster::{Cluster, wait_for};

const HOUR: Duration = Duration::from_secs(3600);

/// Freezes the mesh for an hour; returns until when.
async fn freeze(cluster: &Cluster) -> Timestamp {
    let leader = cluster.node(cluster.leader().await);
    let until = leader.now().plus(HOUR);
    let freeze = Command::Freeze { service: None, until, by: "ann".to_owned(), reason: "maintenance".to_owned() };
    leader.propose(freeze).await.expect("committed");
    until
}

async fn transfer_leadership(cluster: &Cluster, to: u64) {
    wait_for("the other node to lead", || async {
        let leader = cluster.leader().await;
        leader == to || cluster.node(leader).transfer_leader(to).await.is_ok()
    })
    .await;
}

async fn assert_still_frozen(cluster: &Cluster, leader: u64, until: Timestamp) {
    assert!(cluster.node(leader).now() < until, "a clock that is two hours ahead has ended a freeze of one hour");
    cluster.register("after").await;
    let committed = cluster.node(leader).with_cluster(|state| state.now);
    assert!(committed < until, "a command was stamped with a time after the freeze");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_clock_was_stepped_does_not_end_a_freeze_when_it_leads() {
    let cluster = Cluster::started(3, 5_000).await;
    let until = freeze(&cluster).await;
    let leader = cluster.leader().await;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).expect("there are three");
    cluster.step_clock(follower, 2 * HOUR);
    transfer_leadership(&cluster, follower).await;
    assert_still_frozen(&cluster, follower, until).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_starts_with_a_wrong_clock_compares_it_before_it_leads() {
    let mut cluster = Cluster::started(3, 5_000).await;
    let until = freeze(&cluster).await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    cluster.step_clock(2, 2 * HOUR);
    for id in 1..=3 {
        cluster.start(id).await;
    }
    transfer_leadership(&cluster, 2).await;
    assert_still_frozen(&cluster, 2, until).await;
}
