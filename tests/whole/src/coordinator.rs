//! A coordinator, as `coordinator/src/main.rs` wires it, on one simulated host.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use mesh_coordinator::consensus::{
    Consensus, ConsensusConfig, ConsensusError, Dial, Environment, NodeInfo, SNAPSHOT_EVERY_DEFAULT,
};
use mesh_coordinator::node::{Node, Timing};
use mesh_coordinator::peers::Peers;
use mesh_coordinator::serve;
use mesh_coordinator::store::StoreOptions;
use mesh_coordinator::store::fatal::FatalHandler;
use mesh_core::auth::AccessRole;
use mesh_runtime::grpc;
use mesh_runtime::shutdown::Shutdown;
use mesh_runtime::tls::Identities;
use tokio_util::task::AbortOnDropHandle;

use crate::harness::{Harness, MESH, PORT, REGIONS, address, coordinator_region, name, now, region};
use crate::lifecycle::LifecycleEvent;
use crate::net::SimListener;
use crate::planted::PlantedBug;

/// The node that receives the bootstrap request.
const BOOTSTRAP_NODE: u64 = 1;
const BOOTSTRAP_RETRY: Duration = Duration::from_millis(500);
const COUNT_SESSIONS_EVERY: Duration = Duration::from_millis(250);
/// Where snapshots matter: some seconds of a seed.
const SNAPSHOT_EVERY: u64 = 20;
/// Longer than any run: readiness checks change nothing outside.
const READINESS_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Asks until there is a mesh: this one, or the one that was there.
async fn bootstrap(consensus: Arc<Consensus>) {
    while let Err(ConsensusError::Unavailable(_)) = consensus.bootstrap().await {
        tokio::time::sleep(BOOTSTRAP_RETRY).await;
    }
}

#[derive(Clone)]
pub struct Coordinator {
    pub id: u64,
    harness: Arc<Harness>,
    identities: Arc<Identities>,
}

impl Coordinator {
    pub fn new(harness: &Arc<Harness>, id: u64) -> anyhow::Result<Self> {
        let identities = harness.identities(AccessRole::Coordinator, coordinator_region(id), &name(id))?;
        Ok(Self { id, harness: Arc::clone(harness), identities })
    }

    /// Runs the process once. An error ends the simulation: no disk of ours may be refused.
    pub async fn run_host(self) -> turmoil::Result {
        let result = self.run().await;
        let reason = match &result {
            Ok(()) => "it exited unexpectedly".to_owned(),
            Err(error) => format!("{error:#}"),
        };
        self.harness.checker().on_exit(now(), self.id, &reason);
        Ok(())
    }

    async fn run(&self) -> anyhow::Result<()> {
        let consensus = Consensus::start_in(self.config(), self.environment()).await?;
        self.harness.register_coordinator(self.id, &consensus);
        let _bootstrap = (self.id == BOOTSTRAP_NODE)
            .then(|| AbortOnDropHandle::new(tokio::spawn(bootstrap(Arc::clone(&consensus)))));
        let shutdown = Shutdown::manual(Duration::ZERO);
        let node = Arc::new(Node {
            mesh: MESH.to_owned(),
            id: self.id,
            region: region(coordinator_region(self.id)),
            replica: Arc::<Consensus>::clone(&consensus),
            sessions: Default::default(),
            signals: Default::default(),
            evaluations: Default::default(),
            pongs: Default::default(),
            sign_ins: Default::default(),
            peers: Peers::new(Arc::clone(&self.identities)),
            timing: Timing { agent_silence: Duration::from_millis(6000), readiness_interval: READINESS_INTERVAL },
            draining: shutdown.token(),
        });
        let routes = serve::routes(&node, Some(consensus.raft_service()), None).await?;
        let mut tasks = serve::tasks(&node);
        let listener = SimListener::bind(PORT).await?;
        let served = grpc::serve(listener, Arc::clone(&self.identities), routes, shutdown);
        tokio::select! {
            biased;
            served = served => Ok(served?),
            result = tasks.join_next() => anyhow::bail!("a task ended: {result:?}"),
            never = self.count_forwarded_sessions(&node) => match never {},
        }
    }

    async fn count_forwarded_sessions(&self, node: &Node) -> Infallible {
        let mut before = 0;
        loop {
            tokio::time::sleep(COUNT_SESSIONS_EVERY).await;
            let forwarded = node.sessions.forwarded_count();
            (before..forwarded).for_each(|_| self.harness.checker().count("session forwarded"));
            before = forwarded;
        }
    }

    fn environment(&self) -> Environment {
        let (harness, id, identities) = (Arc::clone(&self.harness), self.id, Arc::clone(&self.identities));
        let dial: Dial =
            Arc::new(move |address| grpc::connect(address, &identities).map_err(|error| error.to_string()));
        let wall = Arc::new(self.harness.wall(Some(id)));
        let disk = self.harness.disk(id).clone();
        let claimed_version = u32::from(self.harness.planted == PlantedBug::VersionMisread);
        let supported_version = self.harness.version(id).max(claimed_version);
        let fatal = FatalHandler::new(move |reason| {
            if !harness.checker().detects_divergence(now(), id, reason) {
                harness.checker().on_exit(now(), id, reason);
            }
            harness.record_exit(id);
        });
        Environment { wall, disk: Some(Arc::new(disk)), supported_version, ..Environment::new(dial, fatal) }
    }

    fn config(&self) -> ConsensusConfig {
        let initial_members = REGIONS.len() as u64;
        let initial_member = |id: u64| NodeInfo { id, address: address(id), region: coordinator_region(id).to_owned() };
        ConsensusConfig {
            mesh: MESH.to_owned(),
            node_id: self.id,
            region: coordinator_region(self.id).to_owned(),
            advertise: address(self.id),
            data_dir: self.harness.disk(self.id).dir(),
            bootstrap: if self.id <= initial_members {
                (1..=initial_members).map(initial_member).collect()
            } else {
                Vec::new()
            },
            heartbeat: Duration::from_millis(300),
            election_min: Duration::from_millis(1000),
            election_max: Duration::from_millis(1500),
            snapshot_every: match self.harness.lifecycle {
                LifecycleEvent::LostDisk | LifecycleEvent::DivergentState => SNAPSHOT_EVERY,
                _ => SNAPSHOT_EVERY_DEFAULT,
            },
            store: StoreOptions::default(),
        }
    }
}
