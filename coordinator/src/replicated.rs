//! The trait through which the server uses consensus. It lets the services, the sessions and the driver be tested
//! against one process that applies commands to a `ClusterState` at once.

use std::sync::Arc;

use mesh_core::model::ids::{Hash32, RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::state::{ClusterState, Command, Reply};
use mesh_proto::v1;
use mesh_runtime::blocking;
use tokio::sync::watch;
use tonic::async_trait;

use crate::consensus::{Backup, Consensus, ConsensusError, Leadership, MembershipChange};
use crate::store::{Store, StoreError};

#[async_trait]
pub trait Replicated: Send + Sync + 'static {
    /// Commits and applies. Leader only. `NotLeader` and `Unavailable` do not prove that the command was not committed.
    async fn propose(&self, command: Command) -> Result<Reply, ConsensusError>;

    /// Confirms leadership with a quorum and waits until the local state holds all that was committed before the call.
    async fn read_index(&self) -> Result<(), ConsensusError>;

    /// Calls `read_state` exactly once, with the applied state. It must be quick: nothing is applied meanwhile.
    fn read_state(&self, read_state: &mut dyn FnMut(&ClusterState));

    /// The mesh's time, never before the last command's.
    fn now(&self) -> Timestamp;

    /// Last applied index; changes after every apply.
    fn applied(&self) -> watch::Receiver<u64>;

    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// Whether a leader has contacted this node recently. This is only a hint, for operations that may fail anyway.
    fn has_leader_contact(&self) -> bool;

    fn membership(&self) -> v1::Membership;

    /// Whether a change would be refused now, as far as that is known before it is made.
    async fn check_membership(&self, change: &MembershipChange) -> Result<(), ConsensusError>;

    async fn change_membership(&self, change: MembershipChange) -> Result<(), ConsensusError>;

    /// Bootstraps a new mesh with the other initial members that this node's configuration lists.
    async fn bootstrap(&self) -> Result<(), ConsensusError>;

    fn state_hash(&self) -> Hash32;

    /// At most `limit` audit records, from index `from` on, in order.
    async fn audit(&self, from: u64, limit: usize) -> Result<Vec<v1::AuditRecord>, ConsensusError>;

    /// An ended run that was retired from the state to the history.
    async fn retired_run(&self, id: &RunId) -> Result<Option<v1::Run>, ConsensusError>;

    /// Summaries of at most `limit` retired runs, most recently retired first.
    async fn retired_runs(
        &self,
        service: Option<&ServiceId>,
        limit: usize,
    ) -> Result<Vec<v1::RunSummary>, ConsensusError>;

    /// The whole state and history as one file.
    async fn backup(&self) -> Result<Backup, ConsensusError>;
}

impl dyn Replicated {
    pub fn with_cluster<T>(&self, read: impl FnOnce(&ClusterState) -> T) -> T {
        let mut read = Some(read);
        let mut result = None;
        self.read_state(&mut |cluster| result = read.take().map(|read| read(cluster)));
        result.expect("read_state calls its argument exactly once")
    }
}

#[async_trait]
impl Replicated for Consensus {
    async fn propose(&self, command: Command) -> Result<Reply, ConsensusError> {
        Self::propose(self, command).await
    }

    async fn read_index(&self) -> Result<(), ConsensusError> {
        Self::read_index(self).await
    }

    fn read_state(&self, read_state: &mut dyn FnMut(&ClusterState)) {
        Self::with_cluster(self, read_state);
    }

    fn now(&self) -> Timestamp {
        Self::now(self)
    }

    fn applied(&self) -> watch::Receiver<u64> {
        Self::applied(self)
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        Self::leadership(self)
    }

    fn has_leader_contact(&self) -> bool {
        Self::has_leader_contact(self)
    }

    fn membership(&self) -> v1::Membership {
        Self::membership(self)
    }

    async fn check_membership(&self, change: &MembershipChange) -> Result<(), ConsensusError> {
        self.check_change(change).await
    }

    async fn bootstrap(&self) -> Result<(), ConsensusError> {
        Self::bootstrap(self).await
    }

    async fn change_membership(&self, change: MembershipChange) -> Result<(), ConsensusError> {
        match change {
            MembershipChange::AddLearner { id, address, region } => {
                self.add_learner(id, address, region.to_string()).await
            }
            MembershipChange::Promote(id) => self.promote(id).await,
            MembershipChange::Remove(id) => self.remove(id).await,
            MembershipChange::TransferLeader(id) => self.transfer_leader(id).await,
        }
    }

    fn state_hash(&self) -> Hash32 {
        Self::state_hash(self)
    }

    async fn audit(&self, from: u64, limit: usize) -> Result<Vec<v1::AuditRecord>, ConsensusError> {
        read_blocking(self, move |store| store.audit(from, limit)).await
    }

    async fn retired_run(&self, id: &RunId) -> Result<Option<v1::Run>, ConsensusError> {
        let id = id.clone();
        read_blocking(self, move |store| store.retired_run(&id)).await
    }

    async fn retired_runs(
        &self,
        service: Option<&ServiceId>,
        limit: usize,
    ) -> Result<Vec<v1::RunSummary>, ConsensusError> {
        let service = service.cloned();
        read_blocking(self, move |store| store.retired_runs(service.as_ref(), limit)).await
    }

    async fn backup(&self) -> Result<Backup, ConsensusError> {
        Self::backup(self).await
    }
}

/// Reads the store on a blocking thread, because the history is on disk.
async fn read_blocking<T: Send + 'static>(
    consensus: &Consensus,
    read: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, ConsensusError> {
    let store = Arc::clone(consensus.store());
    let read = blocking::run(move || read(&store)).await;
    let failed = |error: &dyn std::fmt::Display| ConsensusError::Storage(error.to_string());
    read.map_err(|error| failed(&error))?.map_err(|error| failed(&error))
}
