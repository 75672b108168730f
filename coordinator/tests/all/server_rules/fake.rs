//! Consensus of one process: what is proposed is applied at once, unless the test holds it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use mesh_coordinator::consensus::{Backup, ConsensusError, Leadership, MembershipChange};
use mesh_coordinator::replicated::Replicated;
use mesh_core::model::ids::{Hash32, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::{ClusterState, Command, Reply};
use mesh_proto::v1;
use mesh_runtime::clock;
use tokio::sync::watch;
use tonic::async_trait;

/// What all nodes of a test share: one state, one leader.
pub struct FakeCluster {
    cluster: Mutex<ClusterState>,
    commands: Mutex<Vec<Command>>,
    changes: Mutex<Vec<MembershipChange>>,
    applied: watch::Sender<u64>,
    /// Whether commits and confirmations go through.
    quorum: watch::Sender<bool>,
    /// Whether commits alone go through.
    commits: watch::Sender<bool>,
    /// Proposals that were made, and confirmations that were refused.
    pub proposed: watch::Sender<u64>,
    /// The proposals that finish an intent.
    pub finish_proposals: watch::Sender<u64>,
    pub refused: watch::Sender<u64>,
    /// How often a node has read the state.
    reads: AtomicU64,
    /// Whether followers have contact with the leader.
    pub has_leader_contact: AtomicBool,
    nodes: Mutex<Vec<(u64, String, watch::Sender<Leadership>)>>,
}

impl FakeCluster {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            cluster: Mutex::default(),
            commands: Mutex::default(),
            changes: Mutex::default(),
            applied: watch::channel(0).0,
            quorum: watch::channel(true).0,
            commits: watch::channel(true).0,
            proposed: watch::channel(0).0,
            finish_proposals: watch::channel(0).0,
            refused: watch::channel(0).0,
            reads: AtomicU64::new(0),
            has_leader_contact: AtomicBool::new(true),
            nodes: Mutex::default(),
        })
    }

    pub fn join(self: &Arc<Self>, id: u64, address: &str) -> Arc<FakeReplica> {
        let leadership = watch::channel(Leadership::default());
        self.nodes.lock().expect("no panic").push((id, address.to_owned(), leadership.0));
        Arc::new(FakeReplica { id, shared: Arc::clone(self), leadership: leadership.1 })
    }

    pub fn elect(&self, leader: u64) {
        let nodes = self.nodes.lock().expect("no panic");
        let address = nodes.iter().find(|(id, _, _)| *id == leader).map(|(id, address, _)| (*id, address.clone()));
        for (id, _, leadership) in nodes.iter() {
            leadership.send_modify(|now| {
                *now = Leadership { term: now.term + 1, leader: address.clone(), is_self: *id == leader };
            });
        }
    }

    pub fn set_quorum(&self, available: bool) {
        self.quorum.send_replace(available);
    }

    /// Proposals made meanwhile commit later.
    pub fn set_commits(&self, enabled: bool) {
        self.commits.send_replace(enabled);
    }

    pub fn apply(&self, command: &Command) -> Reply {
        let reply = self.cluster.lock().expect("no panic").apply(clock::unix_now(), command).reply;
        self.commands.lock().expect("no panic").push(command.clone());
        self.applied.send_modify(|index| *index += 1);
        reply
    }

    pub fn with_cluster<T>(&self, read: impl FnOnce(&ClusterState) -> T) -> T {
        read(&self.cluster.lock().expect("no panic"))
    }

    pub fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    pub fn commands(&self) -> Vec<Command> {
        self.commands.lock().expect("no panic").clone()
    }

    pub fn membership_changes(&self) -> Vec<MembershipChange> {
        self.changes.lock().expect("no panic").clone()
    }

    /// Waits until `count` has reached `least`.
    pub async fn wait_for_count(&self, count: &watch::Sender<u64>, min: u64) {
        let mut count = count.subscribe();
        let reached = count.wait_for(|count| *count >= min);
        let reached = tokio::time::timeout(super::harness::WAIT_TIMEOUT, reached).await;
        reached.expect("it happens").expect("the sender lives");
    }

    /// Waits until the state meets `condition`.
    pub async fn wait_until(&self, description: &str, condition: impl Fn(&ClusterState) -> bool) {
        let mut applied = self.applied.subscribe();
        let wait = async {
            while !self.with_cluster(&condition) {
                applied.changed().await.expect("the sender lives");
            }
        };
        tokio::time::timeout(super::harness::WAIT_TIMEOUT, wait)
            .await
            .unwrap_or_else(|_| panic!("never: {description}"));
    }
}

pub struct FakeReplica {
    id: u64,
    shared: Arc<FakeCluster>,
    leadership: watch::Receiver<Leadership>,
}

impl FakeReplica {
    fn check(&self) -> Result<(), ConsensusError> {
        let leadership = self.leadership.borrow();
        if leadership.is_self { Ok(()) } else { Err(ConsensusError::NotLeader { leader: leadership.leader.clone() }) }
    }
}

#[async_trait]
impl Replicated for FakeReplica {
    async fn propose(&self, command: Command) -> Result<Reply, ConsensusError> {
        self.check()?;
        self.shared.proposed.send_modify(|count| *count += 1);
        self.shared
            .finish_proposals
            .send_modify(|count| *count += u64::from(matches!(command, Command::FinishIntent { .. })));
        let mut quorum = self.shared.quorum.subscribe();
        quorum.wait_for(|available| *available).await.expect("the sender lives");
        let mut commits = self.shared.commits.subscribe();
        commits.wait_for(|enabled| *enabled).await.expect("the sender lives");
        self.check()?;
        Ok(self.shared.apply(&command))
    }

    async fn read_index(&self) -> Result<(), ConsensusError> {
        self.check()?;
        if *self.shared.quorum.borrow() {
            return Ok(());
        }
        self.shared.refused.send_modify(|count| *count += 1);
        Err(ConsensusError::Unavailable("no quorum".to_owned()))
    }

    fn read_state(&self, read_state: &mut dyn FnMut(&ClusterState)) {
        self.shared.reads.fetch_add(1, Ordering::Relaxed);
        self.shared.with_cluster(read_state);
    }

    fn now(&self) -> Timestamp {
        self.shared.with_cluster(|cluster| cluster.now).max(clock::unix_now())
    }

    fn applied(&self) -> watch::Receiver<u64> {
        self.shared.applied.subscribe()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    fn has_leader_contact(&self) -> bool {
        self.shared.has_leader_contact.load(Ordering::Relaxed)
    }

    fn membership(&self) -> v1::Membership {
        let leadership = self.leadership.borrow();
        let leader = leadership.leader.as_ref().map_or(0, |(id, _)| *id);
        let nodes = self.shared.nodes.lock().expect("no panic");
        let members = nodes.iter().map(|(id, address, _)| v1::Member {
            id: *id,
            address: address.clone(),
            region: "us-east-1".to_owned(),
            voter: true,
            ..Default::default()
        });
        v1::Membership { leader, term: leadership.term, members: members.collect() }
    }

    async fn check_membership(&self, _: &MembershipChange) -> Result<(), ConsensusError> {
        self.check()
    }

    async fn bootstrap(&self) -> Result<(), ConsensusError> {
        Err(ConsensusError::Refused("it is bootstrapped already".to_owned()))
    }

    async fn change_membership(&self, change: MembershipChange) -> Result<(), ConsensusError> {
        self.check()?;
        self.shared.changes.lock().expect("no panic").push(change);
        Ok(())
    }

    fn state_hash(&self) -> Hash32 {
        Hash32([u8::try_from(self.id).expect("few nodes"); 32])
    }

    async fn audit(&self, from: u64, limit: usize) -> Result<Vec<v1::AuditRecord>, ConsensusError> {
        let last = *self.shared.applied.borrow();
        let records = (from.max(1)..=last).take(limit).map(|index| v1::AuditRecord { index, ..Default::default() });
        Ok(records.collect())
    }

    async fn retired_run(&self, _: &RunId) -> Result<Option<v1::Run>, ConsensusError> {
        Ok(None)
    }

    async fn retired_runs(&self, _: Option<&ServiceId>, _: usize) -> Result<Vec<v1::RunSummary>, ConsensusError> {
        Ok(Vec::new())
    }

    async fn backup(&self) -> Result<Backup, ConsensusError> {
        Err(ConsensusError::Unavailable("nothing is on a disk".to_owned()))
    }
}
