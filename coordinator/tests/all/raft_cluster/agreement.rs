//! Leaders come and go; what was committed stays, and all agree on it.

use std::sync::Arc;

use mesh_coordinator::consensus::ConsensusError;
use mesh_coordinator::store::history::HistoryEntry;
use mesh_coordinator::store::snapshot::{self, Snapshots};
use mesh_core::alerts::AlertKind;
use mesh_core::model::ids::{AgentId, Hash32, RegionId};
use mesh_core::state::{ClusterState, Command};

use super::cluster::{Cluster, address, wait_for};
use crate::fixture;

const NO_SNAPSHOTS: u64 = 5_000;
/// Several election timeouts.
const ELECTIONS: std::time::Duration = std::time::Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_initial_members_elect_a_leader_name_the_mesh_and_agree() {
    let cluster = Cluster::started(3, NO_SNAPSHOTS).await;
    for number in 0..10 {
        cluster.register(&format!("agent-{number}")).await;
    }
    wait_for("the mesh to have its name everywhere", || async {
        cluster.ids().iter().all(|id| cluster.node(*id).with_cluster(|state| state.mesh == "demo"))
    })
    .await;
    cluster.assert_agreement().await;
    let leader = cluster.leader().await;
    let membership = cluster.node(leader).membership();
    assert_eq!(membership.members.iter().filter(|member| member.voter).count(), 3);
    for id in cluster.ids() {
        wait_for("all to know the leader", || async {
            cluster.node(id).leadership().borrow().leader == Some((leader, address(leader)))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_names_the_leader_and_proposes_nothing() {
    let cluster = Cluster::started(3, NO_SNAPSHOTS).await;
    cluster.register("agent-1").await;
    let leader = cluster.leader().await;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).expect("there are three");
    let command = Command::RegisterAgent {
        agent: AgentId::new("x").expect("a name"),
        region: RegionId::new("r1").expect("a name"),
    };
    wait_for("the follower to know the leader", || async {
        let refused = cluster.node(follower).propose(command.clone()).await;
        matches!(refused, Err(ConsensusError::NotLeader { leader: Some((id, _)) }) if id == leader)
    })
    .await;
    let refused = cluster.node(follower).read_index().await;
    assert!(matches!(refused, Err(ConsensusError::NotLeader { .. })), "{refused:?}");
    assert!(!cluster.has_agent(leader, "x"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_and_catches_up() {
    let mut cluster = Cluster::started(3, NO_SNAPSHOTS).await;
    cluster.register("before").await;
    let old = cluster.leader().await;
    cluster.stop(old).await;
    let new = cluster.leader().await;
    assert_ne!(new, old);
    assert!(cluster.has_agent(new, "before"), "what was acknowledged survives its leader");
    cluster.register("after").await;
    cluster.start(old).await;
    wait_for("the old leader to catch up", || async { cluster.has_agent(old, "after") }).await;
    cluster.assert_agreement().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_killed_at_once_come_back_with_everything() {
    let mut cluster = Cluster::started(3, NO_SNAPSHOTS).await;
    for number in 0..5 {
        cluster.register(&format!("agent-{number}")).await;
    }
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    for id in 1..=3 {
        cluster.start(id).await;
    }
    let leader = cluster.leader().await;
    assert!((0..5).all(|number| cluster.has_agent(leader, &format!("agent-{number}"))));
    cluster.register("after").await;
    cluster.assert_agreement().await;
}

/// Invariant Linearizable: a node's own belief that it leads proves nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_cut_off_confirms_no_read_and_commits_nothing() {
    let cluster = Cluster::started(3, NO_SNAPSHOTS).await;
    cluster.register("before").await;
    let old = cluster.leader().await;
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != old).collect();
    cluster.isolate(old);
    let command = Command::RegisterAgent {
        agent: AgentId::new("lost").expect("a name"),
        region: RegionId::new("r1").expect("a name"),
    };
    let proposed = cluster.node(old).propose(command).await;
    assert!(proposed.is_err(), "{proposed:?}");
    let new = cluster.leader_among(&others).await;
    cluster.register_among(&others, "after").await;
    for _ in 0..3 {
        let read = cluster.node(old).read_index().await;
        assert!(read.is_err(), "a read was confirmed by a leader that {new} has replaced");
    }
    assert!(!cluster.has_agent(old, "after"));
    cluster.heal(old);
    wait_for("the old leader to follow", || async { cluster.has_agent(old, "after") }).await;
    cluster.assert_agreement().await;
    assert!(!cluster.has_agent(new, "lost"), "what no quorum held is gone");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_comes_back_from_a_partition_does_not_unseat_the_leader() {
    let cluster = Cluster::started(3, NO_SNAPSHOTS).await;
    cluster.register("before").await;
    let leader = cluster.leader().await;
    let isolated = cluster.ids().into_iter().find(|id| *id != leader).expect("there are three");
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != isolated).collect();
    cluster.isolate(isolated);
    // Without pre-vote it would stand for election in this time, and raise its term.
    tokio::time::sleep(ELECTIONS).await;
    let term = cluster.node(isolated).leadership().borrow().term;
    let current = cluster.leader_among(&others).await;
    assert!(term <= cluster.node(current).leadership().borrow().term, "an isolated node raises no term");
    cluster.heal(isolated);
    cluster.register_among(&others, "after").await;
    wait_for("the cut node to catch up", || async { cluster.has_agent(isolated, "after") }).await;
    cluster.assert_agreement().await;
}

/// Gives a stopped node a snapshot that is whole and holds another state, as a version would write that applies differently.
fn plant_divergent_state(cluster: &Cluster, id: u64) {
    let dir = cluster.data_dir(id).join("snapshots");
    let files = std::fs::read_dir(&dir).expect("snapshots").map(|entry| entry.expect("an entry").path());
    let newest = files.max().expect("it has taken one");
    let mut entries: Vec<HistoryEntry> = Vec::new();
    let (mut machine, base) = snapshot::load(&newest, |entry| {
        entries.push(entry);
        Ok(())
    })
    .expect("it is whole");
    machine.cluster.agents.pop_last().expect("there are agents");
    machine.summary.state_hash = Hash32([7; 32]);
    if let Some(HistoryEntry { audit, .. }) = entries.last_mut() {
        audit.state_hash = vec![7; 32];
        audit.hash = mesh_proto::audit_hash(audit).0.to_vec();
        machine.summary.audit.hash = mesh_proto::audit_hash(audit);
    }
    let snapshots = Snapshots::open(&dir, 2).expect("the directory");
    let written = snapshots.write(&machine.cluster, &machine.summary, base, entries.into_iter().map(Ok));
    written.expect("it is whole in itself");
    std::fs::remove_dir_all(cluster.data_dir(id).join("state")).expect("removed");
}

fn is_notified_of(cluster: &Cluster, diverged: u64) -> bool {
    let notified = |state: &ClusterState| {
        let mut alerts = state.services.values().filter_map(|service| service.alerts.get(&AlertKind::StateDivergence));
        alerts.any(|alert| !alert.deliveries.is_empty() && alert.subject.contains(&diverged.to_string()))
    };
    cluster.ids().into_iter().any(|id| cluster.node(id).with_cluster(notified))
}

/// Invariant ReplicaAgreement, and what happens when it is broken all the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_replica_stops_and_copies_the_state_of_the_majority() {
    let mut cluster = Cluster::started(3, 20).await;
    cluster.commit(fixture::apply_shop()).await;
    for number in 0..50 {
        cluster.register(&format!("agent-{number}")).await;
    }
    for diverged in [cluster.leader().await, 1] {
        cluster.stop(diverged).await;
        plant_divergent_state(&cluster, diverged);
        cluster.start(diverged).await;
        cluster.register("after").await;
        let fatal_errors = Arc::clone(&cluster.fatal_errors);
        wait_for("the odd one to stop", || async { !fatal_errors.lock().expect("no panic").is_empty() }).await;
        let errors = std::mem::take(&mut *fatal_errors.lock().expect("no panic"));
        let expected = format!("node {diverged}: ");
        assert!(errors.iter().all(|errors| errors.starts_with(&expected) && errors.contains("majority")), "{errors:?}");
        cluster.stop(diverged).await;
        wait_for("people to be notified", || async { is_notified_of(&cluster, diverged) }).await;
        cluster.start(diverged).await;
        cluster.register("and-after-that").await;
        cluster.assert_agreement().await;
    }
}
