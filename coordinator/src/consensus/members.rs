//! Changes of the coordinators' membership, one node at a time.

use std::collections::BTreeSet;
use std::time::Duration;

use mesh_core::model::ids::RegionId;
use mesh_proto::v1;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::metrics::RaftMetrics;

use super::errors::{forwarded, stopped};
use super::types::{Member, Types};
use super::{Consensus, ConsensusError, Founder, admission, refused};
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
        let differing = self.differing.borrow();
        let member = |(id, member): (&u64, &Member)| v1::Member {
            id: *id,
            address: member.address.clone(),
            region: member.region.clone(),
            voter: voters.contains(id),
            matched_index: matched(&metrics, *id),
            last_heard_ms_ago: heard(&metrics, *id)
                .map(|ago| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX))
                .filter(|_| *id != self.config.node_id),
            state_differs: differing.get(*id).is_some(),
            state_unclear: differing.get(*id).is_some_and(|difference| difference.is_unclear),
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
        let node = Founder { id, address, region };
        if self.is_known(&node)? {
            return Ok(());
        }
        let own = self.admission.group().ok_or_else(|| refused("this node is in no mesh yet".to_owned()))?;
        self.check_new(&node, own, Some(own)).await?;
        let member = Member { address: node.address, region: node.region };
        let change = self.raft.add_learner(id, member, false);
        committed(tokio::time::timeout(CHANGE_DEADLINE, change).await)
    }

    /// Makes a learner that has caught up a voter.
    pub async fn promote(&self, id: u64) -> Result<(), ConsensusError> {
        self.read_index().await?;
        let metrics = self.metrics();
        if votes(&metrics, id) {
            return Ok(());
        }
        self.check_promote(&metrics, id).await?;
        let change = self.raft.change_membership(ChangeMembers::AddVoterIds([id].into()), true);
        committed(tokio::time::timeout(CHANGE_DEADLINE, change).await)
    }

    pub async fn remove(&self, id: u64) -> Result<(), ConsensusError> {
        self.read_index().await?;
        let metrics = self.metrics();
        self.check_remove(&metrics, id)?;
        if metrics.membership_config.get_node(&id).is_none() {
            return Ok(());
        }
        let change = match votes(&metrics, id) {
            true => ChangeMembers::RemoveVoters([id].into()),
            false => ChangeMembers::RemoveNodes([id].into()),
        };
        committed(tokio::time::timeout(CHANGE_DEADLINE, self.raft.change_membership(change, false)).await)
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
        let led = leadership.wait_for(|now| now.leader.as_ref().is_some_and(|(leader, _)| *leader == id));
        match tokio::time::timeout(TRANSFER_DEADLINE, led).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(ConsensusError::Unavailable(format!("node {id} has not taken over in time"))),
        }
    }

    /// Refuses a change after which no majority of `voters` would answer. It could not be undone: a change takes effect
    /// as soon as it is in the log, and from then on every decision, including another change, needs that majority.
    fn check_majority(&self, metrics: &Metrics, voters: &BTreeSet<u64>) -> Result<(), ConsensusError> {
        let answers = |id: &u64| {
            *id == self.config.node_id || heard(metrics, *id).is_some_and(|ago| ago <= self.config.election_min)
        };
        let (living, missing): (Vec<u64>, Vec<u64>) = voters.iter().partition(|id| answers(id));
        if living.len() > voters.len() / 2 {
            return Ok(());
        }
        let since = |id: &u64| match heard(metrics, *id) {
            Some(ago) => format!("node {id} has not answered for {} s", ago.as_secs()),
            None => format!("node {id} has not answered this leader yet"),
        };
        let missing: Vec<String> = missing.iter().map(since).collect();
        Err(refused(format!(
            "the mesh could never decide anything again: of its {} voters after this change only {} would answer ({}). \
             Remove or restart what is down first",
            voters.len(),
            living.len(),
            missing.join(", ")
        )))
    }

    /// Checks that node `id` answered within an election timeout and lacks at most `lag_max` entries.
    fn check_follows(&self, metrics: &Metrics, id: u64, lag_max: u64) -> Result<(), ConsensusError> {
        match heard(metrics, id) {
            Some(ago) if ago <= self.config.election_min => {}
            Some(ago) => return Err(refused(format!("node {id} was last heard {} ms ago", ago.as_millis()))),
            None => return Err(refused(format!("node {id} has not answered this leader yet"))),
        }
        let last = metrics.last_log_index.unwrap_or_default();
        let lag = last.saturating_sub(matched(metrics, id).unwrap_or_default());
        match lag <= lag_max {
            true => Ok(()),
            false => Err(refused(format!("node {id} lacks {lag} entries of the log"))),
        }
    }

    /// Checks that node `id` has the whole history. A voter needs it to replace nodes that lose their disks.
    async fn check_history(&self, metrics: &Metrics, id: u64) -> Result<(), ConsensusError> {
        let Some(member) = metrics.membership_config.get_node(&id) else { return Ok(()) };
        let node = Founder { id, address: member.address.clone(), region: member.region.clone() };
        let asked = admission::ask_member(admission::ASK_DEADLINE, &self.peers, &node, Default::default());
        let standing = asked.await.map_err(ConsensusError::Refused)?;
        match standing.segments_missing {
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
                let node = Founder { id: *id, address: address.clone(), region: region.to_string() };
                let own = self.admission.group().ok_or_else(|| refused("this node is in no mesh yet".to_owned()))?;
                match self.is_known(&node)? {
                    true => Ok(()),
                    false => self.check_new(&node, own, None).await,
                }
            }
            MembershipChange::Remove(id) => self.check_remove(&metrics, *id),
            MembershipChange::Promote(id) if votes(&metrics, *id) => Ok(()),
            MembershipChange::Promote(id) => self.check_promote(&metrics, *id).await,
            MembershipChange::TransferLeader(id) if *id == self.config.node_id => Ok(()),
            MembershipChange::TransferLeader(id) => self.check_transfer(&metrics, *id),
        }
    }

    /// Whether `node` is already a member. Fails if another node has its id.
    fn is_known(&self, node: &Founder) -> Result<bool, ConsensusError> {
        if node.id == 0 {
            return Err(refused("node ids begin at 1".to_owned()));
        }
        match self.metrics().membership_config.get_node(&node.id) {
            Some(known) if known.address == node.address && known.region == node.region => Ok(true),
            Some(known) => Err(refused(format!("node {} is a member already, at {}", node.id, known.address))),
            None => Ok(false),
        }
    }

    /// Checks that `node` answers, that its disk is empty or belongs to the group `own`, and that its version is new
    /// enough. With `admit`, also admits it to that group.
    async fn check_new(&self, node: &Founder, own: GroupId, admit: Option<GroupId>) -> Result<(), ConsensusError> {
        let id = node.id;
        let standing = admission::ask(&self.peers, node, admit).await.map_err(ConsensusError::Refused)?;
        match standing.group {
            Some(group) if group == own.as_bytes() => {}
            None if standing.pristine && admit.is_none() => {}
            Some(_) => {
                return Err(refused(format!("node {id} belongs to another group: empty its data directory first")));
            }
            None => {
                return Err(refused(format!("node {id} holds a log but no identity: empty its data directory first")));
            }
        }
        match standing.level >= self.with_fleet(|fleet| fleet.level) {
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
        self.check_follows(metrics, id, PROMOTE_LAG_MAX)?;
        self.check_majority(metrics, &with(metrics, id))?;
        self.check_history(metrics, id).await
    }

    fn check_remove(&self, metrics: &Metrics, id: u64) -> Result<(), ConsensusError> {
        if id == self.config.node_id {
            return Err(refused(format!("node {id} leads: transfer its leadership first")));
        }
        match votes(metrics, id) {
            true => self.check_majority(metrics, &without(metrics, id)),
            false => Ok(()),
        }
    }

    fn check_transfer(&self, metrics: &Metrics, id: u64) -> Result<(), ConsensusError> {
        if !votes(metrics, id) {
            return Err(refused(format!("node {id} is not a voter")));
        }
        self.check_follows(metrics, id, 0)?;
        self.check_majority(metrics, &with(metrics, id))
    }

    pub(super) fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow_watched().clone()
    }
}

fn votes(metrics: &Metrics, id: u64) -> bool {
    metrics.membership_config.voter_ids().any(|voter| voter == id)
}

fn with(metrics: &Metrics, id: u64) -> BTreeSet<u64> {
    metrics.membership_config.voter_ids().chain([id]).collect()
}

fn without(metrics: &Metrics, id: u64) -> BTreeSet<u64> {
    metrics.membership_config.voter_ids().filter(|voter| *voter != id).collect()
}

fn matched(metrics: &Metrics, id: u64) -> Option<u64> {
    let place = metrics.replication.as_ref()?.get(&id)?.as_ref()?;
    Some(place.index)
}

fn heard(metrics: &Metrics, id: u64) -> Option<Duration> {
    let at = metrics.heartbeat.as_ref()?.get(&id)?.as_ref()?;
    Some(openraft::Instant::elapsed(&**at))
}

type Changed<T> = Result<Result<T, RaftError<Types, ClientWriteError<Types>>>, tokio::time::error::Elapsed>;

fn committed<T>(changed: Changed<T>) -> Result<(), ConsensusError> {
    match changed {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))) => Err(forwarded(to)),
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
