//! Versions N and N+1 in one mesh. N+1 is this version with a higher cluster version, and with one command that needs
//! it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use mesh_coordinator::consensus::{Consensus, ConsensusError, Environment};
use mesh_core::model::ids::{AgentId, RegionId};
use mesh_core::state::cluster_version::CLUSTER_VERSION;
use mesh_core::state::{Command, Reply};
use tokio_util::task::AbortOnDropHandle;

use super::cluster::{Cluster, address, wait_for};

const NO_SNAPSHOTS: u64 = 1_000_000;
const NEXT_VERSION: u32 = CLUSTER_VERSION + 1;
/// Only the next version can register an agent of this name.
const NEXT_VERSION_AGENT: &str = "novelty";
const PROPOSE_INTERVAL: Duration = Duration::from_millis(50);
/// Commands that are acknowledged before the upgrade takes its next step.
const COMMANDS_PER_STEP: usize = 5;

/// Invariant ReplicaAgreement between versions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_rolling_upgrade_commands_flow_and_a_new_one_is_refused_until_every_member_knows_it() {
    let mut cluster = Cluster::started(3, NO_SNAPSHOTS).await;
    let workload = Arc::new(Workload::default());
    (1..=3).for_each(|id| workload.add_node(&cluster, id));
    let workload_task = AbortOnDropHandle::new(tokio::spawn(Arc::clone(&workload).run()));

    for id in [1, 2] {
        restart_as_next_version(&mut cluster, &workload, id).await;
        let refused = cluster.node(id).propose(register(NEXT_VERSION_AGENT)).await;
        let Err(ConsensusError::Refused(reason)) = refused else { panic!("node 3 does not know it: {refused:?}") };
        assert!(reason.contains("upgrade all coordinators first"), "{reason}");
        assert!(
            (1..=3)
                .all(|id| cluster_version(&cluster, id) < NEXT_VERSION && !cluster.has_agent(id, NEXT_VERSION_AGENT))
        );
    }
    restart_as_next_version(&mut cluster, &workload, 3).await;
    wait_for("the level to rise", || async { (1..=3).all(|id| cluster_version(&cluster, id) == NEXT_VERSION) }).await;
    cluster.register(NEXT_VERSION_AGENT).await;
    restart_as_next_version(&mut cluster, &workload, 1).await;
    workload_task.abort();
    drop(workload_task.await);
    cluster.register("after").await;
    cluster.assert_agreement().await;
    for name in workload.acknowledged().iter().map(String::as_str).chain([NEXT_VERSION_AGENT]) {
        assert!((1..=3).all(|id| cluster.has_agent(id, name)), "{name} was acknowledged");
    }

    cluster.start(4).await;
    wait_for("a newcomer of the old version to be refused", || async {
        let added = cluster.node(cluster.leader().await).add_learner(4, address(4), "r4".to_owned()).await;
        added.expect_err("it could not apply the log").to_string().contains("older version")
    })
    .await;
}

/// The node leads afterwards: a new leader asks for the members' cluster versions at once.
async fn restart_as_next_version(cluster: &mut Cluster, workload: &Workload, id: u64) {
    cluster.stop(id).await;
    workload.wait_for_commits().await;
    let started = cluster.try_start_in(id, |defaults| Environment {
        supported_version: NEXT_VERSION,
        required_version,
        ..defaults
    });
    started.await.expect("the next version reads the disk");
    workload.add_node(cluster, id);
    let cluster = &*cluster;
    wait_for("the restarted node to lead", || async {
        cluster.node(cluster.leader().await).transfer_leader(id).await.is_ok()
    })
    .await;
    workload.wait_for_commits().await;
}

fn required_version(command: &Command) -> u32 {
    if *command == register(NEXT_VERSION_AGENT) { NEXT_VERSION } else { command.min_cluster_version() }
}

fn cluster_version(cluster: &Cluster, id: u64) -> u32 {
    cluster.node(id).with_cluster(|state| state.cluster_version)
}

fn register(name: &str) -> Command {
    Command::RegisterAgent { agent: AgentId::new(name).expect("a name"), region: RegionId::new("r1").expect("a name") }
}

/// Commands that both versions know, proposed without pause to the node that leads.
#[derive(Default)]
struct Workload {
    nodes: Mutex<BTreeMap<u64, Weak<Consensus>>>,
    acknowledged: Mutex<Vec<String>>,
}

impl Workload {
    fn add_node(&self, cluster: &Cluster, id: u64) {
        self.nodes.lock().expect("no panic").insert(id, Arc::downgrade(cluster.node(id)));
    }

    async fn run(self: Arc<Self>) {
        for number in 0..u32::MAX {
            tokio::time::sleep(PROPOSE_INTERVAL).await;
            let name = format!("agent-{number}");
            for leader in self.leaders() {
                if matches!(leader.propose(register(&name)).await, Ok(Reply::Ok)) {
                    self.acknowledged.lock().expect("no panic").push(name.clone());
                }
            }
        }
    }

    fn leaders(&self) -> Vec<Arc<Consensus>> {
        let nodes = self.nodes.lock().expect("no panic");
        nodes.values().filter_map(Weak::upgrade).filter(|node| node.leadership().borrow().is_self).collect()
    }

    fn acknowledged(&self) -> Vec<String> {
        self.acknowledged.lock().expect("no panic").clone()
    }

    async fn wait_for_commits(&self) {
        let target = self.acknowledged().len() + COMMANDS_PER_STEP;
        wait_for("commands to flow", || async { self.acknowledged().len() >= target }).await;
    }
}
