//! A mesh is bootstrapped once, by a person, of all its initial members; an empty disk under a known id takes no part.

use std::time::{Duration, Instant};

use mesh_coordinator::consensus::ConsensusError;
use mesh_coordinator::store::identity::GroupId;
use mesh_proto::v1;

use super::cluster::{Cluster, wait_for};

const NO_SNAPSHOTS: u64 = 5_000;
/// Each node compares its state with the others' in this time.
const COMPARISON_WAIT: Duration = Duration::from_secs(7);
/// Two election times of the cluster.
const BOOTSTRAP_WAIT: Duration = Duration::from_millis(3_200);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_bootstraps_a_mesh_once_all_initial_members_are_up() {
    let mut cluster = Cluster::new(3, NO_SNAPSHOTS).await;
    cluster.start(1).await;
    cluster.start(2).await;
    let early = cluster.node(1).bootstrap().await;
    let Err(ConsensusError::Unavailable(missing)) = early else { panic!("node 3 does not run: {early:?}") };
    assert!(missing.contains("node 3"), "it names who is missing: {missing}");
    cluster.start(3).await;
    let status = cluster.node_status(1, 2).await.expect("it answers");
    assert!(!status.admitted && status.pristine, "starting bootstraps nothing: {status:?}");
    cluster.node(2).bootstrap().await.expect("any initial member can bootstrap");
    cluster.register("first").await;
    cluster.assert_agreement().await;
    assert!(cluster.node_status(1, 2).await.expect("it answers").admitted);
    for id in 1..=3 {
        let again = cluster.node(id).bootstrap().await;
        assert!(matches!(again, Err(ConsensusError::Refused(_))), "it is bootstrapped once: {again:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_bootstraps_create_one_mesh() {
    let mut cluster = Cluster::new(3, NO_SNAPSHOTS).await;
    for id in 1..=3 {
        cluster.start(id).await;
    }
    let result = tokio::join!(cluster.node(3).bootstrap(), cluster.node(1).bootstrap(), cluster.node(2).bootstrap());
    assert!(result.0.is_ok() || result.1.is_ok() || result.2.is_ok(), "{result:?}");
    cluster.register("first").await;
    cluster.assert_agreement().await;
}

/// After a restore, or a mesh that was bootstrapped again: the ids and addresses may be the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_an_earlier_group_is_refused() {
    let mut cluster = Cluster::started(3, NO_SNAPSHOTS).await;
    cluster.register("old").await;
    // Node 3 is alone with this disk later: it applies only what the disk knows to be committed, which the next write notes.
    wait_for("node 3 to apply it", || async { cluster.has_agent(3, "old") }).await;
    cluster.register("next").await;
    wait_for("node 3 to apply the next", || async { cluster.has_agent(3, "next") }).await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let (old, kept) = (cluster.data_dir(3), cluster.data_dir(3).with_extension("kept"));
    std::fs::rename(&old, &kept).expect("moved");
    for id in [1, 2] {
        cluster.wipe(id);
    }
    for id in 1..=3 {
        cluster.start(id).await;
    }
    cluster.node(1).bootstrap().await.expect("three empty disks");
    cluster.register("new").await;
    cluster.stop(3).await;
    cluster.wipe(3);
    std::fs::rename(&kept, &old).expect("moved back");
    cluster.start(3).await;
    for number in 0..5 {
        cluster.register_among(&[1, 2], &format!("after-{number}")).await;
    }
    assert!(
        cluster.has_agent(3, "old") && !cluster.has_agent(3, "new"),
        "it is of another group, whose entries are its own"
    );
    assert_ne!(
        cluster.node_status(1, 3).await.expect("it answers").group,
        cluster.node_status(3, 1).await.expect("so").group
    );
    // Neither group treats a node of the other as a replica or a member.
    let old_group = cluster.node_status(1, 3).await.expect("it answers").group.expect("it is in a group");
    let old_group = GroupId::try_from(old_group.as_slice()).expect("a group").to_string();
    let mut differs = tonic::Request::new(v1::NodeStatusRequest { diverged: Some(3), ..Default::default() });
    differs.metadata_mut().insert("mesh-group", old_group.parse().expect("a header"));
    cluster.request_status(3, 1, differs).await.expect("it answers");
    tokio::time::sleep(COMPARISON_WAIT).await;
    for id in 1..=3 {
        let members = cluster.node(id).membership().members;
        assert!(members.iter().all(|member| !member.state_diverged), "node {id}: {members:?}");
    }
    cluster.stop(3).await;
    cluster.assert_agreement().await;
}

/// Invariant DurableAck: a node without its votes would vote twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_initial_member_that_lost_its_disk_does_not_participate() {
    let mut cluster = Cluster::started(3, NO_SNAPSHOTS).await;
    cluster.register("before").await;
    let leader = cluster.leader().await;
    let lost = cluster.ids().into_iter().find(|id| *id != leader).expect("there are three");
    cluster.stop(lost).await;
    cluster.wipe(lost);
    cluster.start(lost).await;
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != lost).collect();
    for number in 0..5 {
        cluster.register_among(&others, &format!("after-{number}")).await;
    }
    wait_for("the empty node to answer", || async { cluster.node_status(leader, lost).await.is_ok() }).await;
    let status = cluster.node_status(leader, lost).await.expect("it answers");
    assert!(!status.admitted && status.pristine, "it holds no vote and no entry: {status:?}");
    assert!(!cluster.has_agent(lost, "after-0"));
    assert!(cluster.fatal_errors.lock().expect("no panic").is_empty());
}

/// An orchestrator may restart a coordinator on a new volume: all its initial members together can be a minority today.
async fn wipe_initial_members_of_a_grown_mesh(initial_members: u64, grown: u64) {
    let mut cluster = Cluster::started(initial_members, NO_SNAPSHOTS).await;
    cluster.register("before").await;
    let others: Vec<u64> = (initial_members + 1..=grown).collect();
    cluster.grow(&others).await;
    for lost in 1..=initial_members {
        cluster.stop(lost).await;
        cluster.wipe(lost);
    }
    for lost in 1..=initial_members {
        cluster.start(lost).await;
    }
    for number in 0..5 {
        cluster.register_among(&others, &format!("after-{number}")).await;
    }
    for lost in 1..=initial_members {
        wait_for("the empty node to answer", || async { cluster.node_status(others[0], lost).await.is_ok() }).await;
        let status = cluster.node_status(others[0], lost).await.expect("it answers");
        assert!(!status.admitted && status.pristine, "an empty disk bootstrapped a mesh: {status:?}");
        let is_called =
            || async { cluster.node(lost).ready().is_err_and(|reason| reason.contains("its votes are lost")) };
        wait_for("the empty node to be called as a member", is_called).await;
        let result = cluster.node(lost).bootstrap().await;
        let Err(ConsensusError::Refused(reason)) = result else {
            panic!("a person bootstrapped a second mesh: {result:?}")
        };
        assert!(reason.contains("a running mesh") && reason.contains("new id"), "{reason}");
    }
    assert_eq!(*cluster.fatal_errors.lock().expect("no panic"), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_sole_initial_member_cannot_bootstrap_a_second_mesh() {
    wipe_initial_members_of_a_grown_mesh(1, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_wiped_initial_members_of_five_cannot_bootstrap_a_second_mesh() {
    wipe_initial_members_of_a_grown_mesh(2, 5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_mesh_survives_restarts() {
    let started_at = Instant::now();
    let mut cluster = Cluster::started(1, NO_SNAPSHOTS).await;
    assert!(started_at.elapsed() >= BOOTSTRAP_WAIT, "it first listens for calls of a mesh that runs");
    cluster.register("a").await;
    for _ in 0..2 {
        cluster.stop(1).await;
        cluster.start(1).await;
        cluster.leader().await;
    }
    assert!(cluster.has_agent(1, "a"));
    cluster.register("b").await;
    cluster.assert_agreement().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_without_its_log_is_refused() {
    let mut cluster = Cluster::started(1, NO_SNAPSHOTS).await;
    cluster.stop(1).await;
    std::fs::remove_dir_all(cluster.data_dir(1).join("log")).expect("removed");
    let error = cluster.try_start(1).await.expect_err("its votes are gone");
    assert!(error.to_string().contains("must not vote"), "{error}");
}
