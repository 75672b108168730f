//! A mesh is founded once, by a person, of all its founders; an empty disk under a known id takes no part.

use std::time::{Duration, Instant};

use mesh_coordinator::consensus::ConsensusError;
use mesh_coordinator::store::identity::GroupId;
use mesh_proto::v1;

use super::cluster::{Cluster, wait_for};

const NO_SNAPSHOTS: u64 = 5_000;
/// Each node compares its state with the others' in this time.
const COMPARISON: Duration = Duration::from_secs(7);
/// Two election times of the cluster.
const LISTENS: Duration = Duration::from_millis(3_200);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mesh_is_founded_by_a_person_once_all_founders_are_up() {
    let mut cluster = Cluster::new(3, NO_SNAPSHOTS).await;
    cluster.start(1).await;
    cluster.start(2).await;
    let early = cluster.node(1).found().await;
    let Err(ConsensusError::Unavailable(missing)) = early else { panic!("node 3 does not run: {early:?}") };
    assert!(missing.contains("node 3"), "it names who is missing: {missing}");
    cluster.start(3).await;
    let standing = cluster.standing(1, 2).await.expect("it answers");
    assert!(!standing.admitted && standing.pristine, "starting founds nothing: {standing:?}");
    cluster.node(2).found().await.expect("any founder can be asked");
    cluster.register("first").await;
    cluster.assert_agreement().await;
    assert!(cluster.standing(1, 2).await.expect("it answers").admitted);
    for id in 1..=3 {
        let again = cluster.node(id).found().await;
        assert!(matches!(again, Err(ConsensusError::Refused(_))), "it is founded once: {again:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_people_who_found_at_once_found_one_mesh() {
    let mut cluster = Cluster::new(3, NO_SNAPSHOTS).await;
    for id in 1..=3 {
        cluster.start(id).await;
    }
    let founded = tokio::join!(cluster.node(3).found(), cluster.node(1).found(), cluster.node(2).found());
    assert!(founded.0.is_ok() || founded.1.is_ok() || founded.2.is_ok(), "{founded:?}");
    cluster.register("first").await;
    cluster.assert_agreement().await;
}

/// After a restore, or a mesh that was founded again: the ids and addresses may be the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_an_earlier_group_is_refused() {
    let mut cluster = Cluster::started(3, NO_SNAPSHOTS).await;
    cluster.register("old").await;
    // Node 3 is alone with this disk later: it applies only what the disk knows to be committed, which the next write notes.
    wait_for("node 3 to apply it", || async { cluster.knows(3, "old") }).await;
    cluster.register("next").await;
    wait_for("node 3 to apply the next", || async { cluster.knows(3, "next") }).await;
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
    cluster.node(1).found().await.expect("three empty disks");
    cluster.register("new").await;
    cluster.stop(3).await;
    cluster.wipe(3);
    std::fs::rename(&kept, &old).expect("moved back");
    cluster.start(3).await;
    for number in 0..5 {
        cluster.register_among(&[1, 2], &format!("after-{number}")).await;
    }
    assert!(cluster.knows(3, "old") && !cluster.knows(3, "new"), "it is of another group, whose entries are its own");
    assert_ne!(
        cluster.standing(1, 3).await.expect("it answers").group,
        cluster.standing(3, 1).await.expect("so").group
    );
    // Neither group takes the other's state for that of a replica, nor its word for that of a member.
    let theirs = cluster.standing(1, 3).await.expect("it answers").group.expect("it is in a group");
    let theirs = GroupId::try_from(theirs.as_slice()).expect("a group").to_string();
    let mut differs = tonic::Request::new(v1::StandingRequest { differs: Some(3), ..Default::default() });
    differs.metadata_mut().insert("mesh-group", theirs.parse().expect("a header"));
    cluster.ask(3, 1, differs).await.expect("it answers");
    tokio::time::sleep(COMPARISON).await;
    for id in 1..=3 {
        let members = cluster.node(id).membership().members;
        assert!(members.iter().all(|member| !member.state_differs), "node {id}: {members:?}");
    }
    cluster.stop(3).await;
    cluster.assert_agreement().await;
}

/// Invariant DurableAck: a node without its votes would vote twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_that_lost_its_disk_takes_no_part() {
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
    wait_for("the empty node to answer", || async { cluster.standing(leader, lost).await.is_ok() }).await;
    let standing = cluster.standing(leader, lost).await.expect("it answers");
    assert!(!standing.admitted && standing.pristine, "it holds no vote and no entry: {standing:?}");
    assert!(!cluster.knows(lost, "after-0"));
    assert!(cluster.deaths.lock().expect("no panic").is_empty());
}

/// An orchestrator may restart a coordinator on a new volume: all its founders together can be a minority today.
async fn founders_of_a_grown_mesh_lose_their_disks(founders: u64, grown: u64) {
    let mut cluster = Cluster::started(founders, NO_SNAPSHOTS).await;
    cluster.register("before").await;
    let others: Vec<u64> = (founders + 1..=grown).collect();
    cluster.grow(&others).await;
    for lost in 1..=founders {
        cluster.stop(lost).await;
        cluster.wipe(lost);
    }
    for lost in 1..=founders {
        cluster.start(lost).await;
    }
    for number in 0..5 {
        cluster.register_among(&others, &format!("after-{number}")).await;
    }
    for lost in 1..=founders {
        wait_for("the empty node to answer", || async { cluster.standing(others[0], lost).await.is_ok() }).await;
        let standing = cluster.standing(others[0], lost).await.expect("it answers");
        assert!(!standing.admitted && standing.pristine, "an empty disk founded a mesh: {standing:?}");
        let is_called = || async { cluster.node(lost).ready().is_err_and(|why| why.contains("its votes are lost")) };
        wait_for("the empty node to be called as a member", is_called).await;
        let founded = cluster.node(lost).found().await;
        let Err(ConsensusError::Refused(why)) = founded else { panic!("a person founded a second mesh: {founded:?}") };
        assert!(why.contains("a running mesh") && why.contains("new id"), "{why}");
    }
    assert_eq!(*cluster.deaths.lock().expect("no panic"), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_founder_that_lost_its_disk_founds_no_second_mesh() {
    founders_of_a_grown_mesh_lose_their_disks(1, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_founders_of_a_mesh_of_five_that_lost_their_disks_found_no_second_mesh() {
    founders_of_a_grown_mesh_lose_their_disks(2, 5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_founder_is_a_mesh_and_stays_one_over_restarts() {
    let began = Instant::now();
    let mut cluster = Cluster::started(1, NO_SNAPSHOTS).await;
    assert!(began.elapsed() >= LISTENS, "it first listens for calls of a mesh that runs");
    cluster.register("a").await;
    for _ in 0..2 {
        cluster.stop(1).await;
        cluster.start(1).await;
        cluster.leader().await;
    }
    assert!(cluster.knows(1, "a"));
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
