//! Changes of the coordinators' membership, one node at a time.

use std::collections::BTreeSet;
use std::time::Duration;

use mesh_core::model::ids::RegionId;
use mesh_proto::v1;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::metrics::RaftMetrics;

use super::errors::{not_leader, stopped};
use super::types::{Member, Types};
use super::{Consensus, ConsensusError, NodeInfo, admission, refused};
use crate::store::identity::GroupId;

/// The deadline for a membership change to commit. A joint change commits twice.
const CHANGE_DEADLINE: Duration = Duration::from_secs(10);
const TRANSFER_DEADLINE: Duration = Duration::from_secs(5);
/// A learner within this many entries of the leader's log needs one round to catch up.
const PROMOTE_LAG_MAX: u64 = 100;

type Metrics = RaftMetrics<Types>;

impl Consensus {
    pub fn membership(&self) -> v1::Membership {
        let metrics = self.metrics();
        let config = &metrics.membership_config;
        let voters: BTreeSet<u64> = config.voter_ids().collect();
        let divergent = self.divergent.borrow();
        let member = |(id, member): (&u64, &Member)| v1::Member {
            id: *id,
            address: member.address.clone(),
            region: member.region.clone(),
            voter: voters.contains(id),
            matched_index: matched_index(&metrics, *id),
            last_seen_ms_ago: heartbeat_age(&metrics, *id)
                .map(|ago| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX))
                .filter(|_| *id != self.config.node_id),
            state_diverged: divergent.get(*id).is_some(),
            state_unclear: divergent.get(*id).is_some_and(|difference| difference.has_no_majority),
            certificates: Vec::new(),
            overdue_certificate_until: self.overdue.borrow().get(id).copied(),
        };
        v1::Membership {
            leader: metrics.current_leader.unwrap_or_default(),
            term: metrics.current_term,
            members: config.nodes().map(member).collect(),
        }
    }

    /// Adds a node that gets the log and does not vote. It must be up: the leader asks it first whether it is new.
    pub async fn add_learner(&self, id: u64, address: String, region: String) -> Result<(), ConsensusError> {
        self.read_index().await?;
        let node = NodeInfo { id, address, region };
        if self.is_member(&node)? {
            return Ok(());
        }
        let own = self.admission.group().ok_or_else(|| refused("this node is in no mesh yet".to_owned()))?;
        self.check_new(&node, own, Some(own)).await?;
        let member = Member { address: node.address, region: node.region };
        let change = self.raft.add_learner(id, member, false);
        map_change_result(tokio::time::timeout(CHANGE_DEADLINE, change).await)
    }

    /// Makes a learner that has caught up a voter.
    pub async fn promote(&self, id: u64) -> Result<(), ConsensusError> {
        self.read_index().await?;
        let metrics = self.metrics();
        if is_voter(&metrics, id) {
            return Ok(());
        }
        self.check_promote(&metrics, id).await?;
        let change = self.raft.change_membership(ChangeMembers::AddVoterIds([id].into()), true);
        map_change_result(tokio::time::timeout(CHANGE_DEADLINE, change).await)
    }

    pub async fn remove(&self, id: u64) -> Result<(), ConsensusError> {
        self.read_index().await?;
        let metrics = self.metrics();
        self.check_remove(&metrics, id)?;
        if metrics.membership_config.get_node(&id).is_none() {
            return Ok(());
        }
        let change = match is_voter(&metrics, id) {
            true => ChangeMembers::RemoveVoters([id].into()),
            false => ChangeMembers::RemoveNodes([id].into()),
        };
        map_change_result(tokio::time::timeout(CHANGE_DEADLINE, self.raft.change_membership(change, false)).await)
    }

    /// Hands leadership to a voter that has the whole log and answers now. openraft cannot take a transfer back: the
    /// old leader takes no proposals while it waits for the new one.
    pub async fn transfer_leader(&self, id: u64) -> Result<(), ConsensusError> {
        self.read_index().await?;
        if id == self.config.node_id {
            return Ok(());
        }
        self.check_transfer(&self.metrics(), id)?;
        let mut leadership = self.leadership();
        self.raft.trigger().transfer_leader(id).await.map_err(stopped)?;
        let elected = leadership.wait_for(|now| now.leader.as_ref().is_some_and(|(leader, _)| *leader == id));
        match tokio::time::timeout(TRANSFER_DEADLINE, elected).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(ConsensusError::Unavailable(format!("node {id} has not taken over in time"))),
        }
    }

    /// Refuses a change after which no majority of `voters` would answer. It could not be undone: a change takes effect
    /// as soon as it is in the log, and from then on every decision, including another change, needs that majority.
    fn check_majority(&self, metrics: &Metrics, voters: &BTreeSet<u64>) -> Result<(), ConsensusError> {
        let is_reachable = |id: &u64| {
            *id == self.config.node_id || heartbeat_age(metrics, *id).is_some_and(|ago| ago <= self.config.election_min)
        };
        let (reachable, missing): (Vec<u64>, Vec<u64>) = voters.iter().partition(|id| is_reachable(id));
        if reachable.len() > voters.len() / 2 {
            return Ok(());
        }
        let describe = |id: &u64| match heartbeat_age(metrics, *id) {
            Some(ago) => format!("node {id} has not answered for {} s", ago.as_secs()),
            None => format!("node {id} has not answered this leader yet"),
        };
        let missing: Vec<String> = missing.iter().map(describe).collect();
        Err(refused(format!(
            "the mesh would lose its quorum permanently: of its {} voters after this change only {} would answer \
             ({}). First remove or restart the nodes that are down",
            voters.len(),
            reachable.len(),
            missing.join(", ")
        )))
    }

    /// Checks that node `id` answered within an election timeout and lacks at most `lag_max` entries.
    fn check_caught_up(&self, metrics: &Metrics, id: u64, lag_max: u64) -> Result<(), ConsensusError> {
        match heartbeat_age(metrics, id) {
            Some(ago) if ago <= self.config.election_min => {}
            Some(ago) => return Err(refused(format!("node {id} was last seen {} ms ago", ago.as_millis()))),
            None => return Err(refused(format!("node {id} has not answered this leader yet"))),
        }
        let last = metrics.last_log_index.unwrap_or_default();
        let lag = last.saturating_sub(matched_index(metrics, id).unwrap_or_default());
        match lag <= lag_max {
            true => Ok(()),
            false => Err(refused(format!("node {id} lacks {lag} entries of the log"))),
        }
    }

    /// Checks that node `id` has the whole history. A voter needs it to replace nodes that lose their disks.
    async fn check_history(&self, metrics: &Metrics, id: u64) -> Result<(), ConsensusError> {
        let Some(member) = metrics.membership_config.get_node(&id) else { return Ok(()) };
        let node = NodeInfo { id, address: member.address.clone(), region: member.region.clone() };
        let call = admission::fetch_member_status(admission::STATUS_TIMEOUT, &self.peers, &node, Default::default());
        let status = call.await.map_err(ConsensusError::Refused)?;
        match status.segments_missing {
            0 => Ok(()),
            missing => Err(refused(format!("node {id} still lacks {missing} segments of the history: try again soon"))),
        }
    }

    /// Checks whether this change would be refused now. Called before the change is recorded in the audit.
    pub async fn check_change(&self, change: &MembershipChange) -> Result<(), ConsensusError> {
        self.read_index().await?;
        let metrics = self.metrics();
        match change {
            MembershipChange::AddLearner { id, address, region } => {
                let node = NodeInfo { id: *id, address: address.clone(), region: region.to_string() };
                let own = self.admission.group().ok_or_else(|| refused("this node is in no mesh yet".to_owned()))?;
                match self.is_member(&node)? {
                    true => Ok(()),
                    false => self.check_new(&node, own, None).await,
                }
            }
            MembershipChange::Remove(id) => self.check_remove(&metrics, *id),
            MembershipChange::Promote(id) if is_voter(&metrics, *id) => Ok(()),
            MembershipChange::Promote(id) => self.check_promote(&metrics, *id).await,
            MembershipChange::TransferLeader(id) if *id == self.config.node_id => Ok(()),
            MembershipChange::TransferLeader(id) => self.check_transfer(&metrics, *id),
        }
    }

    /// Whether `node` is already a member. Fails if another node has its id.
    fn is_member(&self, node: &NodeInfo) -> Result<bool, ConsensusError> {
        if node.id == 0 {
            return Err(refused("node ids begin at 1".to_owned()));
        }
        match self.metrics().membership_config.get_node(&node.id) {
            Some(member) if member.address == node.address && member.region == node.region => Ok(true),
            Some(member) => Err(refused(format!("node {} is a member already, at {}", node.id, member.address))),
            None => Ok(false),
        }
    }

    /// Checks that `node` answers, that its disk is empty or belongs to the group `own`, and that its version is new
    /// enough. With `admit`, also admits it to that group.
    async fn check_new(&self, node: &NodeInfo, own: GroupId, admit: Option<GroupId>) -> Result<(), ConsensusError> {
        let id = node.id;
        let status = admission::fetch_status(&self.peers, node, admit).await.map_err(ConsensusError::Refused)?;
        match status.group {
            Some(group) if group == own.as_bytes() => {}
            None if status.pristine && admit.is_none() => {}
            Some(_) => {
                return Err(refused(format!("node {id} belongs to another group: empty its data directory first")));
            }
            None => {
                return Err(refused(format!("node {id} holds a log but no identity: empty its data directory first")));
            }
        }
        match status.cluster_version >= self.with_cluster(|cluster| cluster.cluster_version) {
            true => Ok(()),
            false => Err(refused(format!(
                "node {id} runs an older version of mesh-coordinator than the mesh now needs: install the one that the \
                 others run"
            ))),
        }
    }

    async fn check_promote(&self, metrics: &Metrics, id: u64) -> Result<(), ConsensusError> {
        if metrics.membership_config.get_node(&id).is_none() {
            return Err(refused(format!("node {id} is not a member: add it as a learner first")));
        }
        self.check_caught_up(metrics, id, PROMOTE_LAG_MAX)?;
        self.check_majority(metrics, &voters_with(metrics, id))?;
        self.check_history(metrics, id).await
    }

    fn check_remove(&self, metrics: &Metrics, id: u64) -> Result<(), ConsensusError> {
        if id == self.config.node_id {
            return Err(refused(format!("node {id} leads: transfer its leadership first")));
        }
        match is_voter(metrics, id) {
            true => self.check_majority(metrics, &voters_without(metrics, id)),
            false => Ok(()),
        }
    }

    fn check_transfer(&self, metrics: &Metrics, id: u64) -> Result<(), ConsensusError> {
        if !is_voter(metrics, id) {
            return Err(refused(format!("node {id} is not a voter")));
        }
        self.check_caught_up(metrics, id, 0)?;
        self.check_majority(metrics, &voters_with(metrics, id))
    }

    pub(super) fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow_watched().clone()
    }
}

fn is_voter(metrics: &Metrics, id: u64) -> bool {
    metrics.membership_config.voter_ids().any(|voter| voter == id)
}

fn voters_with(metrics: &Metrics, id: u64) -> BTreeSet<u64> {
    metrics.membership_config.voter_ids().chain([id]).collect()
}

fn voters_without(metrics: &Metrics, id: u64) -> BTreeSet<u64> {
    metrics.membership_config.voter_ids().filter(|voter| *voter != id).collect()
}

fn matched_index(metrics: &Metrics, id: u64) -> Option<u64> {
    let position = metrics.replication.as_ref()?.get(&id)?.as_ref()?;
    Some(position.index)
}

fn heartbeat_age(metrics: &Metrics, id: u64) -> Option<Duration> {
    let at = metrics.heartbeat.as_ref()?.get(&id)?.as_ref()?;
    Some(openraft::Instant::elapsed(&**at))
}

type ChangeResult<T> = Result<Result<T, RaftError<Types, ClientWriteError<Types>>>, tokio::time::error::Elapsed>;

fn map_change_result<T>(changed: ChangeResult<T>) -> Result<(), ConsensusError> {
    match changed {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))) => Err(not_leader(to)),
        Ok(Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)))) => {
            Err(ConsensusError::Unavailable("leadership was lost while the change was made".to_owned()))
        }
        Ok(Err(RaftError::APIError(error))) => Err(refused(error.to_string())),
        Ok(Err(RaftError::Fatal(fatal))) => Err(stopped(fatal)),
        Err(_) => Err(ConsensusError::Unavailable("the change has not committed in time".to_owned())),
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    AddLearner { id: u64, address: String, region: RegionId },
    Promote(u64),
    Remove(u64),
    TransferLeader(u64),
}
