//! Founding a mesh. Only a person does this; a node that starts with an empty disk never does.
//!
//! Every founder must be running, and none may have a vote or a log entry. They are first admitted to one new group,
//! lowest id first, so that concurrent attempts, or a retry after a failure, found the same group.
//!
//! A mesh may have grown since it was founded, so it can keep running after all its founders lost their disks. It then
//! still calls them as members, and a node that receives such calls refuses to found a mesh.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use mesh_proto::v1;

use super::admission::{self, ask};
use super::types::Member;
use super::{Consensus, ConsensusError, Founder, refused};
use crate::store::identity::GroupId;

/// How long founding waits for the first leader, so that the caller can use the mesh right away.
const LEADER_WITHIN: Duration = Duration::from_secs(10);
/// This many founders are a majority of any mesh of up to five nodes, which cannot run if all of them lost their disks.
const FOUNDERS_ENOUGH: usize = 3;
/// With fewer founders, a node first listens for this many election timeouts after its start. A running mesh calls its
/// members in each of them, with or without a leader.
const ELECTIONS_LISTENED: u32 = 2;

impl Consensus {
    /// Founds a new mesh of the nodes that the configuration lists.
    pub async fn found(&self) -> Result<(), ConsensusError> {
        let founders = &self.config.bootstrap;
        let own = self.config.node_id;
        if !founders.iter().any(|founder| founder.id == own) {
            return Err(refused(format!("[[bootstrap]] of node {own} does not list it: only founders found a mesh")));
        }
        if !self.admission.is_pristine() {
            return Err(refused(format!("node {own} is in a mesh already")));
        }
        if founders.len() < FOUNDERS_ENOUGH {
            let listens = self.config.election_max.saturating_mul(ELECTIONS_LISTENED);
            tokio::time::sleep(listens.saturating_sub(self.started.elapsed())).await;
        }
        self.check_founders(founders).await?;
        if let Some(reason) = self.admission.missed_by_a_mesh() {
            return Err(refused(reason));
        }
        let group = self.admit_founders(founders).await?;
        let member = |f: &Founder| (f.id, Member { address: f.address.clone(), region: f.region.clone() });
        let members: BTreeMap<u64, Member> = founders.iter().map(member).collect();
        let count = members.len();
        // This is refused if another founder was asked at the same time and has already initialized the group.
        match self.raft.initialize(members).await {
            Ok(()) => tracing::info!(founders = count, %group, "the mesh is founded"),
            Err(error) => tracing::info!(%error, %group, "the mesh was founded by another node"),
        }
        let mut leadership = self.leadership();
        let led = leadership.wait_for(|now| now.leader.is_some());
        match tokio::time::timeout(LEADER_WITHIN, led).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(ConsensusError::Unavailable("it is founded, and has no leader yet".to_owned())),
        }
    }

    /// Checks that all founders answer and that none of them has a vote or a log entry.
    async fn check_founders(&self, founders: &[Founder]) -> Result<(), ConsensusError> {
        let own = self.config.node_id;
        let others = founders.iter().filter(|founder| founder.id != own);
        let answers = join_all(others.map(|founder| ask(&self.peers, founder, None))).await;
        let standings: Vec<v1::StandingResponse> =
            answers.into_iter().collect::<Result<_, _>>().map_err(|missing| {
                ConsensusError::Unavailable(format!("every founder must run before the mesh is founded: {missing}"))
            })?;
        match standings.iter().find(|standing| !standing.pristine) {
            None => Ok(()),
            Some(begun) => Err(refused(admission::disk_was_lost(own, begun).unwrap_or_else(|| {
                format!("node {} is in a mesh already, without node {own}, which its leader can add", begun.node)
            }))),
        }
    }

    /// Admits all founders to one group, lowest id first. Reuses the group of an earlier attempt, if there is one.
    async fn admit_founders(&self, founders: &[Founder]) -> Result<GroupId, ConsensusError> {
        let mut in_order: Vec<&Founder> = founders.iter().collect();
        in_order.sort_unstable_by_key(|founder| founder.id);
        let mut group = GroupId::random();
        for (nth, founder) in in_order.into_iter().enumerate() {
            let admitted = self.admit(founder, group).await?;
            if nth > 0 && admitted != group {
                return Err(refused(format!(
                    "node {} was admitted to another group, which never began: empty its data directory",
                    founder.id
                )));
            }
            group = admitted;
        }
        Ok(group)
    }

    async fn admit(&self, founder: &Founder, group: GroupId) -> Result<GroupId, ConsensusError> {
        if founder.id == self.config.node_id {
            return self.admission.admit(group).map_err(super::storage);
        }
        let standing = ask(&self.peers, founder, Some(group)).await.map_err(ConsensusError::Unavailable)?;
        let admitted = standing.group.as_deref().map(GroupId::try_from).transpose().map_err(super::storage)?;
        admitted.ok_or_else(|| refused(format!("node {} could not be admitted", founder.id)))
    }
}
