//! The replicated log and state of the coordinators.
//!
//! The rest of the coordinator uses only [`Consensus`]; openraft is named nowhere else. Commands are submitted with
//! [`Consensus::propose`], the state is read with [`Consensus::with_cluster`], and anything that leaves the process (a
//! read that must not be stale, a permission for an agent) waits for [`Consensus::read_index`] first: a node that
//! believes it leads may already have been replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use mesh_core::model::ids::Hash32;
use mesh_core::model::time::Timestamp;
use mesh_core::state::cluster_version::CLUSTER_VERSION;
use mesh_core::state::{ClusterState, Command, Reply};
use mesh_proto::v1;
use mesh_runtime::clock::unix_now;
use mesh_runtime::tls::Identities;
use mesh_runtime::{blocking, files, grpc};
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::{Config, ReadPolicy, SnapshotPolicy};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::store::fatal::FatalHandler;
use crate::store::identity::{self, DiskIdentity, GroupId};
use crate::store::snapshot::PartialFile;
use crate::store::wal::{SyncScheduler, Wal};
use crate::store::{Store, StoreError, StoreOptions, machine as store_machine};
use admission::{Admission, GroupCell};
use errors::{not_leader, stopped};
use last_contact::LastContact;
use network::{Network, RaftPeers};
use time::MeshTime;
use types::{LogBytes, Raft};

pub use errors::ConsensusError;
pub use history::send_file;
pub use members::MembershipChange;
pub use network::Dial;
pub use survivors::find_survivors;

mod admission;
mod bootstrap;
mod consistency;
pub mod convert;
mod errors;
mod history;
mod initial_members;
mod last_contact;
pub mod log;
pub mod machine;
mod members;
mod network;
mod observe;
mod read_index;
mod service;
mod status;
mod survivors;
mod time;
pub mod types;

/// Entries between snapshots: few enough to replay in seconds, many enough that snapshots are rare.
pub const SNAPSHOT_EVERY_DEFAULT: u64 = 5_000;
/// Maximum size of an encoded command. With its envelope it must fit into one gRPC message and one log frame.
pub const COMMAND_BYTES_MAX: usize = grpc::MESSAGE_MAX / 2;
/// A proposal that has not committed within this time has an unknown outcome.
pub const PROPOSE_DEADLINE: Duration = Duration::from_secs(5);
pub const READ_DEADLINE: Duration = Duration::from_secs(5);
/// A follower that misses this many heartbeats assumes that it cannot reach the leader.
const HEARTBEATS_MISSED: u32 = 2;
/// Proposals in flight; the others wait within their deadline.
const PROPOSALS_MAX: usize = 256;
/// Sending, verifying and installing one snapshot.
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(120);
const API_QUEUE_MAX: u64 = 4_096;

/// An initial member of a new mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    pub id: u64,
    /// `host:port` that the other coordinators dial.
    pub address: String,
    pub region: String,
}

#[derive(Clone, Debug)]
pub struct ConsensusConfig {
    pub mesh: String,
    pub node_id: u64,
    pub region: String,
    pub advertise: String,
    pub data_dir: PathBuf,
    /// The initial members for [`Consensus::bootstrap`]; each of them lists the same set. Empty for a node that joins
    /// later.
    pub bootstrap: Vec<NodeInfo>,
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
    /// The number of entries between two snapshots.
    pub snapshot_every: u64,
    pub store: StoreOptions,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    /// The leader's id and address, as far as this node knows.
    pub leader: Option<(u64, String)>,
    /// Whether this node believes that it leads. Only [`Consensus::read_index`] proves it.
    pub is_self: bool,
}

/// A backup file on this node's disk. Dropping this value deletes the file.
pub struct Backup {
    pub part: PartialFile,
    _permit: tokio::sync::OwnedSemaphorePermit,
}

pub struct Consensus {
    config: ConsensusConfig,
    raft: Raft,
    store: Arc<Store>,
    peers: Arc<RaftPeers>,
    admission: Arc<Admission>,
    leader_contact: Arc<LastContact>,
    divergent: Arc<watch::Sender<consistency::DivergentReplicas>>,
    /// The other voters that reported an overdue renewal at the last comparison, and when each certificate expires.
    overdue: watch::Sender<BTreeMap<u64, u64>>,
    own_overdue: OverdueExpiryFn,
    leadership: watch::Sender<Leadership>,
    proposals: Semaphore,
    rounds: read_index::ReadIndexBatcher,
    time: Arc<MeshTime>,
    started: Instant,
    required_version: fn(&Command) -> u32,
    /// One backup at a time: each is a file as large as the whole history, until it has been sent.
    backups: Arc<Semaphore>,
    tasks: std::sync::Mutex<Vec<AbortOnDropHandle<()>>>,
}

/// This node's wall clock.
pub type WallClock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// Returns when this node's certificate expires, if its renewal is overdue.
pub type OverdueExpiryFn = Arc<dyn Fn() -> Option<Timestamp> + Send + Sync>;

/// The environment that consensus runs in: network, clock and disk. Tests and simulations supply their own.
#[derive(Clone)]
pub struct Environment {
    pub dial: Dial,
    /// What happens when the disk fails.
    pub fatal: FatalHandler,
    pub wall: WallClock,
    pub overdue: OverdueExpiryFn,
    /// Controls when the log is synced. With `None`, background threads sync it.
    pub disk: Option<Arc<dyn SyncScheduler>>,
    /// The highest cluster version that this node's version can apply. Tests and simulations set it to mimic other
    /// versions.
    pub supported_version: u32,
    /// The cluster version that a command needs in this node's version.
    pub required_version: fn(&Command) -> u32,
}

impl Environment {
    pub fn new(dial: Dial, fatal: FatalHandler) -> Self {
        let overdue: OverdueExpiryFn = Arc::new(|| None);
        Self {
            dial,
            fatal,
            wall: Arc::new(unix_now),
            overdue,
            disk: None,
            supported_version: CLUSTER_VERSION,
            required_version: Command::min_cluster_version,
        }
    }
}

/// The generated server, to be mounted behind the authorization layer.
pub type RaftService = v1::raft_server::RaftServer<service::RaftHandler>;

impl Consensus {
    /// Opens the data on disk and starts to take part in consensus. A disk failure ends the process.
    pub async fn start(config: ConsensusConfig, identities: Arc<Identities>) -> Result<Arc<Self>, ConsensusError> {
        let own = Arc::clone(&identities);
        let overdue: OverdueExpiryFn = Arc::new(move || own.overdue_expiry(unix_now()));
        let dial: Dial = Arc::new(move |address| grpc::connect(address, &identities).map_err(|e| e.to_string()));
        Self::start_in(config, Environment { overdue, ..Environment::new(dial, FatalHandler::exit_process()) }).await
    }

    /// Like [`Consensus::start`], with the given environment.
    pub async fn start_in(config: ConsensusConfig, environment: Environment) -> Result<Arc<Self>, ConsensusError> {
        let Environment { dial, fatal, wall, overdue, disk, supported_version, required_version } = environment;
        let raft_config = Arc::new(raft_config(&config)?);
        let opened = {
            let (config, fatal) = (config.clone(), fatal.clone());
            blocking::run(move || open(&config, fatal, disk, supported_version)).await
        };
        let (wal, store, admitted) = opened.map_err(storage_error)?.map_err(storage_error)?;
        let group: Arc<GroupCell> = Arc::new(admitted.map_or_else(GroupCell::new, GroupCell::from));
        let time = Arc::new(MeshTime::new(wall));
        let admission = Arc::new(Admission::new(
            config.data_dir.clone(),
            disk_identity(&config),
            Arc::clone(&group),
            Arc::clone(&wal),
            Arc::clone(&store),
            Arc::clone(&time),
            supported_version,
        ));
        let peers = RaftPeers::new(config.node_id, dial, group, Arc::clone(&time));
        consistency::repair_if_diverged(&config, &store, &peers).await?;
        let raft = Raft::new(
            config.node_id,
            raft_config,
            Network(Arc::clone(&peers)),
            log::LogStore::new(wal),
            machine::StateMachine::new(Arc::clone(&store)),
        );
        let raft = raft.await.map_err(stopped)?;
        let consensus = Arc::new(Self {
            leadership: watch::Sender::new(Leadership::default()),
            divergent: Arc::new(watch::Sender::new(consistency::DivergentReplicas::default())),
            overdue: watch::Sender::default(),
            own_overdue: overdue,
            proposals: Semaphore::new(PROPOSALS_MAX),
            rounds: read_index::ReadIndexBatcher::default(),
            time,
            started: Instant::now(),
            required_version,
            backups: Arc::new(Semaphore::new(1)),
            tasks: std::sync::Mutex::default(),
            config,
            raft,
            store,
            peers,
            admission,
            leader_contact: Arc::default(),
        });
        consensus.spawn_tasks(fatal);
        Ok(consensus)
    }

    fn spawn_tasks(self: &Arc<Self>, fatal: FatalHandler) {
        let (admission, peers) = (Arc::clone(&self.admission), Arc::clone(&self.peers));
        let tasks = vec![
            tokio::spawn(observe::publish(self.raft.clone(), self.leadership.clone(), fatal.clone())),
            tokio::spawn(consistency::watch(Arc::clone(self), fatal)),
            tokio::spawn(consistency::notify(Arc::clone(self))),
            tokio::spawn(admission::log_until_admitted(admission, Arc::clone(&peers), self.config.bootstrap.clone())),
            tokio::spawn(time::sync_with_peers(
                Arc::clone(&self.time),
                self.config.node_id,
                Arc::clone(&self.store),
                peers,
            )),
            tokio::spawn(observe::name_mesh(Arc::clone(self))),
            tokio::spawn(observe::raise_cluster_version(Arc::clone(self))),
            tokio::spawn(history::maintain(
                self.config.node_id,
                Arc::clone(&self.store),
                self.raft.clone(),
                Arc::clone(&self.peers),
            )),
            tokio::spawn(initial_members::add_after_restore(Arc::clone(self))),
        ];
        self.tasks
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
            .extend(tasks.into_iter().map(AbortOnDropHandle::new));
    }

    pub fn raft_service(&self) -> RaftService {
        let handler = service::RaftHandler::new(
            self.config.node_id,
            self.raft.clone(),
            Arc::clone(&self.store),
            Arc::clone(&self.admission),
            service::LeaderTracker { last_contact: Arc::clone(&self.leader_contact), time: Arc::clone(&self.time) },
            Arc::clone(&self.divergent),
            Arc::clone(&self.own_overdue),
        );
        let server = v1::raft_server::RaftServer::new(handler);
        server.max_decoding_message_size(grpc::MESSAGE_MAX).max_encoding_message_size(grpc::MESSAGE_MAX)
    }

    /// The mesh's time, as the next command would be stamped.
    pub fn now(&self) -> Timestamp {
        self.time.stamp(self.with_cluster(|cluster| cluster.now))
    }

    /// Commits one command and applies it. Leader only. `Unavailable` means unknown: it may still commit.
    pub async fn propose(&self, command: Command) -> Result<Reply, ConsensusError> {
        self.wait_for_time().await?;
        if (self.required_version)(&command) > self.with_cluster(|cluster| cluster.cluster_version) {
            return Err(refused(
                "a coordinator still runs a version that does not support this command: upgrade all coordinators \
                 first"
                    .to_owned(),
            ));
        }
        let at = self.now();
        let bytes = store_machine::encode_command(at, &command);
        check_command(&bytes, &command, self.store.supported_version())?;
        let proposed = async {
            let _permit = self.proposals.acquire().await;
            self.raft.client_write(LogBytes(bytes.into())).await
        };
        let timed_out = |_| ConsensusError::Unavailable("the proposal has not committed in time".to_owned());
        match tokio::time::timeout(PROPOSE_DEADLINE, proposed).await.map_err(timed_out)? {
            Ok(written) => written.data.0.ok_or_else(|| storage_error("a command was applied without a reply")),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => Err(not_leader(to)),
            Err(RaftError::APIError(error)) => Err(ConsensusError::Unavailable(error.to_string())),
            Err(RaftError::Fatal(fatal)) => Err(stopped(fatal)),
        }
    }

    /// Proves that this node leads, by a quorum round that begins after the call. Then waits until the local state
    /// includes everything that was committed before.
    pub async fn read_index(&self) -> Result<(), ConsensusError> {
        self.wait_for_time().await?;
        let timed_out = |_| ConsensusError::Unavailable("no quorum has confirmed this leader in time".to_owned());
        let raft = self.raft.clone();
        let round = self.rounds.join(move || {
            let round = tokio::time::timeout(READ_DEADLINE, confirm_leadership(raft));
            async move { round.await.map_err(timed_out)? }.boxed()
        });
        tokio::time::timeout(READ_DEADLINE, round).await.map_err(timed_out)?
    }

    /// Waits until this node has the mesh's time, so that no decision relies on the clock of a node that just started.
    async fn wait_for_time(&self) -> Result<(), ConsensusError> {
        let timed_out =
            |_| ConsensusError::Unavailable("this coordinator has not compared its clock with others yet".to_owned());
        tokio::time::timeout(READ_DEADLINE, self.time.wait_initialized()).await.map_err(timed_out)
    }

    /// Reads this node's own state, which may be stale. `read` must be short: it holds up the next apply.
    pub fn with_cluster<T>(&self, read: impl FnOnce(&ClusterState) -> T) -> T {
        self.store.with_machine(|machine| read(&machine.cluster))
    }

    /// Index of the last applied entry; changes after each apply.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.store.index()
    }

    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    /// Whether this node received entries or a heartbeat from a leader within the last few heartbeat intervals.
    pub fn has_leader_contact(&self) -> bool {
        self.leader_contact.is_within(self.config.heartbeat.saturating_mul(HEARTBEATS_MISSED))
    }

    /// The hash of the state after the last applied entry.
    pub fn state_hash(&self) -> Hash32 {
        self.store.summary().state_hash
    }

    /// The whole state and history as one file, as it is now. Wait for [`Consensus::read_index`] first.
    pub async fn backup(&self) -> Result<Backup, ConsensusError> {
        let busy = |_| ConsensusError::Refused("another backup is being made: wait until it has ended".to_owned());
        let permit = Arc::clone(&self.backups).try_acquire_owned().map_err(busy)?;
        let (store, mesh, now) = (Arc::clone(&self.store), self.config.mesh.clone(), self.now());
        let written = blocking::run(move || {
            let view = store.capture();
            match store.disk_space_problem(&view).map_err(storage_error)? {
                Some(reason) => Err(ConsensusError::Refused(reason)),
                None => store.write_backup(&view, &mesh, now).map_err(storage_error),
            }
        });
        Ok(Backup { part: written.await.map_err(storage_error)??, _permit: permit })
    }

    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// At most `limit` audit records with an index of at least `from_index`, in order.
    pub fn audit(&self, from_index: u64, limit: usize) -> Result<Vec<v1::AuditRecord>, ConsensusError> {
        self.store.audit(from_index, limit).map_err(storage_error)
    }

    /// Stops consensus on this node. Everything that was acknowledged is on disk.
    pub async fn shutdown(&self) {
        let tasks = std::mem::take(&mut *self.tasks.lock().unwrap_or_else(std::sync::PoisonError::into_inner));
        for task in &tasks {
            task.abort();
        }
        // Wait for the tasks first: a task that saw consensus stop would treat that as a failure.
        for task in tasks {
            drop(task.await);
        }
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "consensus ended by a panic");
        }
    }
}

async fn confirm_leadership(raft: Raft) -> Result<(), ConsensusError> {
    match raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => Err(not_leader(to)),
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
            Err(ConsensusError::Unavailable("too few coordinators answer this one".to_owned()))
        }
        Err(RaftError::Fatal(fatal)) => Err(stopped(fatal)),
    }
}

fn storage_error(error: impl ToString) -> ConsensusError {
    ConsensusError::Storage(error.to_string())
}

fn refused(reason: String) -> ConsensusError {
    ConsensusError::Refused(reason)
}

/// Decodes a command before it is proposed, because every replica must always be able to read what is committed.
fn check_command(bytes: &[u8], command: &Command, supported_version: u32) -> Result<(), ConsensusError> {
    if bytes.len() > COMMAND_BYTES_MAX {
        let length = bytes.len();
        return Err(ConsensusError::Refused(format!("a command of {length} bytes; {COMMAND_BYTES_MAX} are allowed")));
    }
    match store_machine::decode_command_with_version(supported_version, bytes) {
        Ok((_, decoded)) if decoded == *command => Ok(()),
        Ok(_) => Err(ConsensusError::Refused("the command cannot be decoded after it was encoded".to_owned())),
        Err(reason) => Err(ConsensusError::Refused(reason)),
    }
}

fn voters(membership: &v1::RaftMembership) -> Vec<NodeInfo> {
    let ids: BTreeSet<u64> = membership.configs.iter().flat_map(|voters| voters.ids.iter().copied()).collect();
    let node = |id: u64| {
        let node = membership.nodes.get(&id)?;
        Some(NodeInfo { id, address: node.address.clone(), region: node.region.clone() })
    };
    ids.into_iter().filter_map(node).collect()
}

fn disk_identity(config: &ConsensusConfig) -> DiskIdentity {
    DiskIdentity { mesh: config.mesh.clone(), node: config.node_id }
}

/// The log, the store, and the group that this node is in.
type OpenedStorage = (Arc<Wal>, Arc<Store>, Option<GroupId>);

fn open(
    config: &ConsensusConfig,
    fatal: FatalHandler,
    disk: Option<Arc<dyn SyncScheduler>>,
    supported_version: u32,
) -> Result<OpenedStorage, StoreError> {
    let dir = &config.data_dir;
    // The directory is private because it holds everything that was ever in a manifest.
    files::private_dir(dir).map_err(|source| StoreError::io("make", dir, source))?;
    let admitted = identity::read(dir, &disk_identity(config))?;
    let wal = Arc::new(Wal::open_on(&dir.join("log"), admitted.is_some(), fatal.clone(), disk)?);
    let state = wal.state();
    if admitted.is_none() && (state.vote.is_some() || state.last.is_some()) {
        return Err(StoreError::Identity(format!(
            "{} holds a log but no identity file: the owner of its votes is unknown",
            dir.display()
        )));
    }
    // A simulated older version only reports a lower cluster version. The simulation checks that it gets no newer
    // commands.
    #[allow(
        clippy::unnecessary_min_or_max,
        reason = "the cluster version is zero only until the first release raises it"
    )]
    let store = Store::open_with_version(supported_version.max(CLUSTER_VERSION), dir, &wal, config.store, fatal)?;
    Ok((wal, store, admitted))
}

/// Converts the configured bounds of the election timeout to openraft's bounds for its random part.
///
/// In openraft a follower starts an election when the upper bound *and* a random timeout have passed since the last
/// heartbeat. So the upper bound is half of the configured maximum, and the random part is the remainder.
fn election_bounds(config: &ConsensusConfig) -> (u64, u64) {
    let heartbeat = millis(config.heartbeat);
    let max = (millis(config.election_max) / 2).max(heartbeat.saturating_add(2));
    let min = millis(config.election_min).saturating_sub(max);
    (min.clamp(heartbeat.saturating_add(1), max.saturating_sub(1)), max)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn raft_config(config: &ConsensusConfig) -> Result<Config, ConsensusError> {
    let (election_min, election_max) = election_bounds(config);
    let invalid = |error: openraft::ConfigError| ConsensusError::Refused(format!("timing: {error}"));
    let raft_config = Config {
        cluster_name: config.mesh.clone(),
        heartbeat_interval: millis(config.heartbeat),
        election_timeout_min: election_min,
        election_timeout_max: election_max,
        install_snapshot_timeout: millis(SNAPSHOT_DEADLINE),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_every),
        // The log reaches back beyond the older of the two snapshots that are kept, so that it can stand in for the
        // newer one.
        max_in_snapshot_log_to_keep: config.snapshot_every.saturating_mul(2),
        replication_lag_threshold: config.snapshot_every.saturating_mul(2),
        api_channel_size: Some(API_QUEUE_MAX),
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        // The minimum that openraft accepts. A leader without a quorum sends nothing for this time, which lets its
        // followers elect another leader.
        quorum_loss_probe_interval: Some(election_max.saturating_mul(2)),
        ..Config::default()
    };
    raft_config.validate().map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(heartbeat: u64, election_min: u64, election_max: u64) -> ConsensusConfig {
        let millis = Duration::from_millis;
        ConsensusConfig {
            mesh: "test".to_owned(),
            node_id: 1,
            region: "us-east-1".to_owned(),
            advertise: "127.0.0.1:1".to_owned(),
            data_dir: PathBuf::new(),
            bootstrap: Vec::new(),
            heartbeat: millis(heartbeat),
            election_min: millis(election_min),
            election_max: millis(election_max),
            snapshot_every: SNAPSHOT_EVERY_DEFAULT,
            store: StoreOptions::default(),
        }
    }

    #[test]
    fn a_follower_starts_an_election_within_the_configured_bounds() {
        for (heartbeat, min, max) in [(300, 1000, 1500), (100, 1000, 2000), (50, 150, 300), (10, 20, 21)] {
            let config = config(heartbeat, min, max);
            let (own_min, own_max) = election_bounds(&config);
            assert!(own_max + own_min >= min, "not before");
            assert!(2 * own_max <= max.max(2 * heartbeat + 4), "not after");
            assert!(own_min > heartbeat && raft_config(&config).is_ok(), "openraft takes it");
        }
    }
}
