//! Tasks that watch openraft's metrics: they publish who leads, detect that consensus has failed, and name a new mesh.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mesh_core::state::{Command, cluster_version};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal as RaftFatal;
use openraft::metrics::RaftMetrics;
use tokio::sync::watch;

use super::admission::{STATUS_TIMEOUT, fetch_member_status};
use super::types::{Raft, Types};
use super::{Consensus, Leadership, NodeInfo};
use crate::store::fatal::FatalHandler;

const VERSION_CHECK_INTERVAL: Duration = Duration::from_secs(30);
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
pub async fn publish(raft: Raft, leadership: watch::Sender<Leadership>, fatal: FatalHandler) {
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
            Err(RaftFatal::StorageError(error)) => return fatal.storage(&format!("consensus stopped: {error}")),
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
            if consensus.with_cluster(|cluster| !cluster.mesh.is_empty()) {
                return;
            }
            let result = consensus.propose(Command::NameMesh { mesh: consensus.config.mesh.clone() }).await;
            tracing::info!(mesh = consensus.config.mesh, ?result, "naming the mesh");
        }
        tokio::time::sleep(NAMING_RETRY).await;
    }
}

/// While this node leads: raises the mesh's cluster version to the highest that all coordinators support.
pub async fn raise_cluster_version(consensus: Arc<Consensus>) {
    let mut leadership = consensus.leadership();
    while leadership.wait_for(|now| now.is_self).await.is_ok() {
        let current = consensus.with_cluster(|cluster| cluster.cluster_version);
        if current < consensus.admission.supported_version {
            let nodes = consensus.store.summary().membership.nodes;
            let others = nodes.into_iter().filter(|(id, _)| *id != consensus.config.node_id);
            let calls = others.map(|(id, node)| {
                let (peers, node) =
                    (Arc::clone(&consensus.peers), NodeInfo { id, address: node.address, region: node.region });
                async move {
                    Some(
                        fetch_member_status(STATUS_TIMEOUT, &peers, &node, Default::default())
                            .await
                            .ok()?
                            .cluster_version,
                    )
                }
            });
            if let Some(cluster_version) =
                cluster_version::next(current, consensus.admission.supported_version, join_all(calls).await)
            {
                let result = consensus.propose(Command::RaiseClusterVersion { cluster_version }).await;
                tracing::info!(cluster_version, ?result, "every coordinator supports a higher cluster version");
            }
        }
        tokio::time::sleep(VERSION_CHECK_INTERVAL).await;
    }
}
