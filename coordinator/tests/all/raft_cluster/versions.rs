//! Versions N and N+1 in one mesh. N+1 is this version with a higher level, and with one command that needs it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use mesh_coordinator::consensus::{Consensus, ConsensusError, Surroundings};
use mesh_core::model::ids::{AgentId, RegionId};
use mesh_core::state::level::LEVEL;
use mesh_core::state::{Command, Reply};
use tokio_util::task::AbortOnDropHandle;

use super::cluster::{Cluster, address, wait_for};

const NO_SNAPSHOTS: u64 = 1_000_000;
const NEXT: u32 = LEVEL + 1;
/// Only the next version can register an agent of this name.
const NOVELTY: &str = "novelty";
const PROPOSE_EVERY: Duration = Duration::from_millis(50);
/// Commands that are acknowledged before the upgrade takes its next step.
const COMMANDS_PER_STEP: usize = 5;

/// Invariant ReplicaAgreement between versions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_rolling_upgrade_commands_flow_and_a_new_one_is_refused_until_every_member_knows_it() {
    let mut cluster = Cluster::started(3, NO_SNAPSHOTS).await;
    let flow = Arc::new(Flow::default());
    (1..=3).for_each(|id| flow.reach(&cluster, id));
    let flowing = AbortOnDropHandle::new(tokio::spawn(Arc::clone(&flow).run()));

    for id in [1, 2] {
        restart_as_next_version(&mut cluster, &flow, id).await;
        let refused = cluster.node(id).propose(register(NOVELTY)).await;
        let Err(ConsensusError::Refused(why)) = refused else { panic!("node 3 does not know it: {refused:?}") };
        assert!(why.contains("install the new one on all of them"), "{why}");
        assert!((1..=3).all(|id| level(&cluster, id) < NEXT && !cluster.knows(id, NOVELTY)));
    }
    restart_as_next_version(&mut cluster, &flow, 3).await;
    wait_for("the level to rise", || async { (1..=3).all(|id| level(&cluster, id) == NEXT) }).await;
    cluster.register(NOVELTY).await;
    restart_as_next_version(&mut cluster, &flow, 1).await;
    flowing.abort();
    drop(flowing.await);
    cluster.register("after").await;
    cluster.assert_agreement().await;
    for name in flow.acknowledged().iter().map(String::as_str).chain([NOVELTY]) {
        assert!((1..=3).all(|id| cluster.knows(id, name)), "{name} was acknowledged");
    }

    cluster.start(4).await;
    wait_for("a newcomer of the old version to be refused", || async {
        let added = cluster.node(cluster.leader().await).add_learner(4, address(4), "r4".to_owned()).await;
        added.expect_err("it could not apply the log").to_string().contains("older version")
    })
    .await;
}

/// The node leads afterwards: a new leader asks for the members' levels at once.
async fn restart_as_next_version(cluster: &mut Cluster, flow: &Flow, id: u64) {
    cluster.stop(id).await;
    flow.until_more().await;
    let started = cluster.try_start_in(id, |usual| Surroundings { level: NEXT, level_of, ..usual });
    started.await.expect("the next version reads the disk");
    flow.reach(cluster, id);
    let cluster = &*cluster;
    wait_for("the restarted node to lead", || async {
        cluster.node(cluster.leader().await).transfer_leader(id).await.is_ok()
    })
    .await;
    flow.until_more().await;
}

fn level_of(command: &Command) -> u32 {
    if *command == register(NOVELTY) { NEXT } else { command.level() }
}

fn level(cluster: &Cluster, id: u64) -> u32 {
    cluster.node(id).with_fleet(|fleet| fleet.level)
}

fn register(name: &str) -> Command {
    Command::RegisterAgent { agent: AgentId::new(name).expect("a name"), region: RegionId::new("r1").expect("a name") }
}

/// Commands that both versions know, proposed without pause to the node that leads.
#[derive(Default)]
struct Flow {
    nodes: Mutex<BTreeMap<u64, Weak<Consensus>>>,
    acknowledged: Mutex<Vec<String>>,
}

impl Flow {
    fn reach(&self, cluster: &Cluster, id: u64) {
        self.nodes.lock().expect("no panic").insert(id, Arc::downgrade(cluster.node(id)));
    }

    async fn run(self: Arc<Self>) {
        for number in 0..u32::MAX {
            tokio::time::sleep(PROPOSE_EVERY).await;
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

    async fn until_more(&self) {
        let wanted = self.acknowledged().len() + COMMANDS_PER_STEP;
        wait_for("commands to flow", || async { self.acknowledged().len() >= wanted }).await;
    }
}
