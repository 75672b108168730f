//! Bootstrapping a mesh. Only a person does this; a node that starts with an empty disk never does.
//!
//! Every initial member must be running, and none may have a vote or a log entry. They are first admitted to one new
//! group, lowest id first, so that concurrent attempts, or a retry after a failure, bootstrap the same group.
//!
//! A mesh may have grown since it was bootstrapped, so it can keep running after all its initial members lost their
//! disks. It then still calls them as members, and a node that receives such calls refuses to bootstrap a mesh.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use mesh_proto::v1;

use super::admission::{self, fetch_status};
use super::types::Member;
use super::{Consensus, ConsensusError, NodeInfo, refused};
use crate::store::identity::GroupId;

/// How long bootstrapping waits for the first leader, so that the caller can use the mesh right away.
const ELECTION_WAIT: Duration = Duration::from_secs(10);
/// This many initial members are a majority of any mesh of up to five nodes, which cannot run if all of them lost their
/// disks.
const SAFE_INITIAL_MEMBERS: usize = 3;
/// With fewer initial members, a node first listens for this many election timeouts after its start. A running mesh
/// calls its members in each of them, with or without a leader.
const ELECTION_TIMEOUTS_TO_WAIT: u32 = 2;

impl Consensus {
    /// Bootstraps a new mesh of the nodes that the configuration lists.
    pub async fn bootstrap(&self) -> Result<(), ConsensusError> {
        let initial_members = &self.config.bootstrap;
        let own = self.config.node_id;
        if !initial_members.iter().any(|node| node.id == own) {
            return Err(refused(format!(
                "[[bootstrap]] of node {own} does not list it: only an initial member can bootstrap a mesh"
            )));
        }
        if !self.admission.is_pristine() {
            return Err(refused(format!("node {own} is in a mesh already")));
        }
        if initial_members.len() < SAFE_INITIAL_MEMBERS {
            let wait = self.config.election_max.saturating_mul(ELECTION_TIMEOUTS_TO_WAIT);
            tokio::time::sleep(wait.saturating_sub(self.started.elapsed())).await;
        }
        self.check_initial_members(initial_members).await?;
        if let Some(reason) = self.admission.lost_disk_reason() {
            return Err(refused(reason));
        }
        let group = self.admit_initial_members(initial_members).await?;
        let member = |f: &NodeInfo| (f.id, Member { address: f.address.clone(), region: f.region.clone() });
        let members: BTreeMap<u64, Member> = initial_members.iter().map(member).collect();
        let count = members.len();
        // This is refused if another initial member was asked at the same time and has already initialized the group.
        match self.raft.initialize(members).await {
            Ok(()) => tracing::info!(initial_members = count, %group, "the mesh is bootstrapped"),
            Err(error) => tracing::info!(%error, %group, "the mesh was bootstrapped by another node"),
        }
        let mut leadership = self.leadership();
        let elected = leadership.wait_for(|now| now.leader.is_some());
        match tokio::time::timeout(ELECTION_WAIT, elected).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => {
                Err(ConsensusError::Unavailable("the mesh is bootstrapped, but has no leader yet".to_owned()))
            }
        }
    }

    /// Checks that all initial members answer and that none of them has a vote or a log entry.
    async fn check_initial_members(&self, initial_members: &[NodeInfo]) -> Result<(), ConsensusError> {
        let own = self.config.node_id;
        let others = initial_members.iter().filter(|member| member.id != own);
        let responses = join_all(others.map(|member| fetch_status(&self.peers, member, None))).await;
        let statuses: Vec<v1::NodeStatusResponse> =
            responses.into_iter().collect::<Result<_, _>>().map_err(|missing| {
                ConsensusError::Unavailable(format!(
                    "every initial member must be running before the mesh is bootstrapped: {missing}"
                ))
            })?;
        match statuses.iter().find(|status| !status.pristine) {
            None => Ok(()),
            Some(initialized) => {
                Err(refused(admission::lost_disk_reason_from_peer(own, initialized).unwrap_or_else(|| {
                    format!(
                        "node {} is in a mesh already, without node {own}, which its leader can add",
                        initialized.node
                    )
                })))
            }
        }
    }

    /// Admits all initial members to one group, lowest id first. Reuses the group of an earlier attempt, if there is
    /// one.
    async fn admit_initial_members(&self, initial_members: &[NodeInfo]) -> Result<GroupId, ConsensusError> {
        let mut in_order: Vec<&NodeInfo> = initial_members.iter().collect();
        in_order.sort_unstable_by_key(|member| member.id);
        let mut group = GroupId::random();
        for (index, member) in in_order.into_iter().enumerate() {
            let admitted = self.admit(member, group).await?;
            if index > 0 && admitted != group {
                return Err(refused(format!(
                    "node {} was admitted to another group, whose bootstrap never finished: empty its data \
                     directory",
                    member.id
                )));
            }
            group = admitted;
        }
        Ok(group)
    }

    async fn admit(&self, member: &NodeInfo, group: GroupId) -> Result<GroupId, ConsensusError> {
        if member.id == self.config.node_id {
            return self.admission.admit(group).map_err(super::storage_error);
        }
        let status = fetch_status(&self.peers, member, Some(group)).await.map_err(ConsensusError::Unavailable)?;
        let admitted = status.group.as_deref().map(GroupId::try_from).transpose().map_err(super::storage_error)?;
        admitted.ok_or_else(|| refused(format!("node {} could not be admitted", member.id)))
    }
}
