//! Decides who may vote: only a node whose disk holds every promise made under its id, and only in its own group.
//!
//! A node that lost its disk and comes back under the same id would vote a second time in a term, and would break the
//! count of copies of entries that it once acknowledged. Its empty disk looks like a new node's. So a node with an empty
//! disk refuses every Raft call until it is admitted to a group, which it then writes down (`identity`). It is admitted
//! - by a person who bootstraps a mesh (`bootstrap`), never by starting;
//! - by the leader, just before it adds a node whose id is not among the members.
//!
//! Each call between coordinators carries the identity of the group: members of an earlier group, or of the group
//! before a restore, are refused, regardless of their ids and logs.
//!
//! Not covered: a person who removes a node and adds the same id with an empty disk. That is safe in Raft, since the entry
//! that added it is newer than anything the id promised before; it is still better to take a new id.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use mesh_proto::v1;
use mesh_runtime::connect_error::connect_error;
use tonic::Status;

use super::last_contact::LastContact;
use super::network::RaftPeers;
use super::time::MeshTime;
use super::{NodeInfo, consistency};
use crate::store::identity::{self, DiskIdentity, GroupId};
use crate::store::wal::Wal;
use crate::store::{Store, StoreError};

pub const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between checks of why this node is not in a group.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The reason is logged once in this many checks.
const POLLS_PER_LOG_LINE: u64 = 30;
/// A group calls each of its members several times a second, and in an election every few seconds. A group that has not
/// called for this long is assumed to have stopped.
const CALL_AGE_MAX: Duration = Duration::from_secs(30);

/// The group of this node, once it is in one.
pub type GroupCell = OnceLock<GroupId>;

pub struct Admission {
    data_dir: PathBuf,
    identity: DiskIdentity,
    group: Arc<GroupCell>,
    admit_lock: Mutex<()>,
    /// When a group last called this node as a member while this node was not in any group.
    last_call: LastContact,
    wal: Arc<Wal>,
    store: Arc<Store>,
    time: Arc<MeshTime>,
    /// The highest cluster version that this version can apply.
    pub supported_version: u32,
}

impl Admission {
    pub fn new(
        data_dir: PathBuf,
        identity: DiskIdentity,
        group: Arc<GroupCell>,
        wal: Arc<Wal>,
        store: Arc<Store>,
        time: Arc<MeshTime>,
        supported_version: u32,
    ) -> Self {
        Self {
            data_dir,
            identity,
            group,
            admit_lock: Mutex::default(),
            last_call: LastContact::default(),
            wal,
            store,
            time,
            supported_version,
        }
    }

    pub fn group(&self) -> Option<GroupId> {
        self.group.get().copied()
    }

    /// Whether this node has never voted and has no log entry.
    pub fn is_pristine(&self) -> bool {
        let state = self.wal.state();
        state.vote.is_none() && state.last.is_none()
    }

    /// Records a Raft call received while this node is in no group. A new node is admitted before it gets calls.
    pub fn record_call(&self) {
        self.last_call.record();
    }

    /// Returns an error message if calls from a running mesh show that this node is a member that lost its disk.
    pub fn lost_disk_reason(&self) -> Option<String> {
        let node = self.identity.node;
        self.last_call.is_within(CALL_AGE_MAX).then(|| {
            format!(
                "a running mesh calls node {node} as its member, and the disk of this node is empty: its votes are lost. Add \
                 this one under a new id, then remove node {node} from the mesh"
            )
        })
    }

    /// Admits this node to `group`, unless it is already in a group. Returns the group that it is in. The admission is
    /// on disk before the node promises anything.
    pub fn admit(&self, group: GroupId) -> Result<GroupId, StoreError> {
        let _guard = self.admit_lock.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(own) = self.group() {
            return Ok(own);
        }
        if !self.is_pristine() {
            return Err(StoreError::Identity(format!("node {} holds a log of no group", self.identity.node)));
        }
        identity::write(&self.data_dir, &self.identity, group)?;
        tracing::info!(node = self.identity.node, %group, "admitted to a group of coordinators");
        Ok(*self.group.get_or_init(|| group))
    }

    /// Reports this node's status, including the checksum of its state at index `at`.
    pub fn status(&self, at: Option<u64>) -> v1::NodeStatusResponse {
        let group = self.group();
        v1::NodeStatusResponse {
            node: self.identity.node,
            admitted: group.is_some(),
            pristine: self.is_pristine(),
            membership: Some(self.store.summary().membership),
            segments_missing: self.store.history().unavailable_segments().len() as u64,
            group: group.map(|group| group.as_bytes().to_vec()),
            now: self.time.current().map(|now| now.as_millis()),
            clock: self.time.wall().as_millis(),
            cluster_version: self.supported_version,
            overdue_certificate_until: None,
            checksum: at
                .and_then(|at| self.store.with_machine(|machine| machine.checksum_at(at)))
                .map(consistency::checksum_to_proto),
        }
    }
}

/// Periodically logs why this node is not in a group, until it is admitted to one.
pub async fn log_until_admitted(admission: Arc<Admission>, peers: Arc<RaftPeers>, initial_members: Vec<NodeInfo>) {
    let node = admission.identity.node;
    let others: Vec<_> = initial_members.iter().filter(|member| member.id != node).collect();
    let mut was_lost = false;
    for attempt in 0_u64.. {
        if admission.group().is_some() {
            return;
        }
        let statuses = join_all(others.iter().map(|member| fetch_status(&peers, member, None))).await;
        let lost = statuses.into_iter().flatten().find_map(|status| lost_disk_reason_from_peer(node, &status));
        let lost = lost.or_else(|| admission.lost_disk_reason());
        let is_new = lost.is_some() && !was_lost;
        was_lost |= is_new;
        match lost {
            Some(reason) if is_new || attempt.is_multiple_of(POLLS_PER_LOG_LINE) => {
                tracing::error!(node, reason, "this node must not take part in the mesh");
            }
            None if attempt.is_multiple_of(POLLS_PER_LOG_LINE) => tracing::warn!(
                node,
                "this node is in no mesh yet. Bootstrap a new mesh once, with `meshctl admin cluster init`; to \
                 add this node to a running mesh, use `meshctl admin cluster add`"
            ),
            Some(_) | None => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns an error message if another coordinator lists `node`, whose disk is empty, as a member.
pub fn lost_disk_reason_from_peer(node: u64, status: &v1::NodeStatusResponse) -> Option<String> {
    let members = status.membership.as_ref()?;
    members.nodes.contains_key(&node).then(|| {
        format!(
            "node {} is in a mesh with node {node}, whose disk is empty here: its votes are lost. Add this one under a \
             new id, then remove node {node} from the mesh",
            status.node
        )
    })
}

/// Fetches a node's status, whatever group it is in. With `admit`, a new node is also admitted to that group.
pub async fn fetch_status(
    peers: &RaftPeers,
    node: &NodeInfo,
    admit: Option<GroupId>,
) -> Result<v1::NodeStatusResponse, String> {
    let admit = admit.map(|group| group.as_bytes().to_vec());
    fetch_status_with_timeout(STATUS_TIMEOUT, peers, node, v1::NodeStatusRequest { admit, at: None, diverged: None })
        .await
}

/// Asks a member of this node's group. A node with an empty disk, or of another group, may have the member's id and address:
/// its answer is an error.
pub async fn fetch_member_status(
    deadline: Duration,
    peers: &RaftPeers,
    node: &NodeInfo,
    request: v1::NodeStatusRequest,
) -> Result<v1::NodeStatusResponse, String> {
    let status = fetch_status_with_timeout(deadline, peers, node, request).await?;
    match peers.is_own_group(status.group.as_deref()) {
        true => Ok(status),
        false => Err(format!("node {} at {} has an empty disk, or belongs to another group", node.id, node.address)),
    }
}

async fn fetch_status_with_timeout(
    deadline: Duration,
    peers: &RaftPeers,
    node: &NodeInfo,
    request: v1::NodeStatusRequest,
) -> Result<v1::NodeStatusResponse, String> {
    let peer = (node.id, node.address.as_str());
    let call =
        peers.call(peer, request, deadline, |mut client, request| async move { client.node_status(request).await });
    // A connection error already names the address.
    let describe_error = |status: Status| match connect_error(&status) {
        Some(error) => format!("node {} at {error}", node.id),
        None => format!("node {} at {}: {}", node.id, node.address, status.message()),
    };
    let response = call.await.map_err(describe_error)?;
    match response.node == node.id {
        true => Ok(response),
        false => Err(format!("node {} answers at {}, not node {}", response.node, node.address, node.id)),
    }
}
