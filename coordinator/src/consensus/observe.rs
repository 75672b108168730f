//! Tasks that watch openraft's metrics: they publish who leads, detect that consensus has failed, and name a new mesh.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mesh_core::state::{Command, level};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal as RaftFatal;
use openraft::metrics::RaftMetrics;
use tokio::sync::watch;

use super::admission::{ASK_DEADLINE, ask_member};
use super::types::{Raft, Types};
use super::{Consensus, Founder, Leadership};
use crate::store::fatal::Fatal;

const LEVEL_EVERY: Duration = Duration::from_secs(30);
const NAMING_RETRY: Duration = Duration::from_secs(1);

fn leadership(metrics: &RaftMetrics<Types>) -> Leadership {
    let leader = metrics.current_leader.and_then(|id| {
        let member = metrics.membership_config.get_node(&id)?;
        Some((id, member.address.clone()))
    });
    Leadership { term: metrics.current_term, leader, is_self: metrics.state == ServerState::Leader }
}

/// Publishes each change of leadership. An orderly shutdown stops this task first, so if it sees consensus stop, it
/// ends the process: otherwise a coordinator that can decide nothing would look healthy.
pub async fn publish(raft: Raft, leadership: watch::Sender<Leadership>, fatal: Fatal) {
    let mut metrics = raft.metrics();
    loop {
        let (now, running) = {
            let metrics = metrics.borrow_and_update();
            (self::leadership(&metrics), metrics.running_state.clone())
        };
        leadership.send_if_modified(|before| {
            let changed = *before != now;
            if changed {
                tracing::info!(term = now.term, leader = ?now.leader, is_self = now.is_self, "leadership");
                *before = now;
            }
            changed
        });
        match running {
            Ok(()) => {}
            Err(RaftFatal::StorageError(error)) => return fatal.call(&format!("consensus stopped: {error}")),
            Err(ended @ (RaftFatal::Panicked | RaftFatal::Stopped)) => return fatal.consensus(&ended.to_string()),
        }
        if metrics.changed().await.is_err() {
            return fatal.consensus("its task has ended");
        }
    }
}

/// The first leader of a new mesh gives it its name.
pub async fn name_mesh(consensus: Arc<Consensus>) {
    let mut leadership = consensus.leadership();
    while leadership.wait_for(|now| now.is_self).await.is_ok() {
        if consensus.read_index().await.is_ok() {
            if consensus.with_fleet(|fleet| !fleet.mesh.is_empty()) {
                return;
            }
            let named = consensus.propose(Command::NameMesh { mesh: consensus.config.mesh.clone() }).await;
            tracing::info!(mesh = consensus.config.mesh, ?named, "naming the mesh");
        }
        tokio::time::sleep(NAMING_RETRY).await;
    }
}

/// While this node leads: raises the mesh's level to the highest that all coordinators support.
pub async fn raise_level(consensus: Arc<Consensus>) {
    let mut leadership = consensus.leadership();
    while leadership.wait_for(|now| now.is_self).await.is_ok() {
        let current = consensus.with_fleet(|fleet| fleet.level);
        if current < consensus.admission.level {
            let nodes = consensus.store.summary().membership.nodes;
            let others = nodes.into_iter().filter(|(id, _)| *id != consensus.config.node_id);
            let asked = others.map(|(id, node)| {
                let (peers, node) =
                    (Arc::clone(&consensus.peers), Founder { id, address: node.address, region: node.region });
                async move { Some(ask_member(ASK_DEADLINE, &peers, &node, Default::default()).await.ok()?.level) }
            });
            if let Some(level) = level::next(current, consensus.admission.level, join_all(asked).await) {
                let raised = consensus.propose(Command::RaiseLevel { level }).await;
                tracing::info!(level, ?raised, "every coordinator supports a higher level");
            }
        }
        tokio::time::sleep(LEVEL_EVERY).await;
    }
}
