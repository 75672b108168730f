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

use crate::net::Bound;
use crate::planted::Planted;
use crate::site::{MESH, PORT, REGIONS, Site, address, home, name, now, region};
use crate::upkeep::Upkeep;

/// The node that receives the bootstrap request.
const FOUNDED_AT: u64 = 1;
const FOUND_AGAIN: Duration = Duration::from_millis(500);
const COUNT_SESSIONS_EVERY: Duration = Duration::from_millis(250);
/// Where snapshots matter: some seconds of a seed.
const SNAPSHOT_EVERY: u64 = 20;
/// Longer than any run: readiness checks change nothing outside.
const PROTECTION: Duration = Duration::from_secs(24 * 3600);

/// Asks until there is a mesh: this one, or the one that was there.
async fn found(consensus: Arc<Consensus>) {
    while let Err(ConsensusError::Unavailable(_)) = consensus.bootstrap().await {
        tokio::time::sleep(FOUND_AGAIN).await;
    }
}

#[derive(Clone)]
pub struct Coordinator {
    pub id: u64,
    site: Arc<Site>,
    identities: Arc<Identities>,
}

impl Coordinator {
    pub fn new(site: &Arc<Site>, id: u64) -> anyhow::Result<Self> {
        let identities = site.identities(AccessRole::Coordinator, home(id), &name(id))?;
        Ok(Self { id, site: Arc::clone(site), identities })
    }

    /// One life. An error ends the simulation: no disk of ours may be refused.
    pub async fn live(self) -> turmoil::Result {
        let ended = self.run().await;
        let reason = match &ended {
            Ok(()) => "it ended automatically".to_owned(),
            Err(error) => format!("{error:#}"),
        };
        self.site.judge().died(now(), self.id, &reason);
        Ok(())
    }

    async fn run(&self) -> anyhow::Result<()> {
        let consensus = Consensus::start_in(self.config(), self.surroundings()).await?;
        self.site.runs(self.id, &consensus);
        let _founding =
            (self.id == FOUNDED_AT).then(|| AbortOnDropHandle::new(tokio::spawn(found(Arc::clone(&consensus)))));
        let serving = Shutdown::manual(Duration::ZERO);
        let node = Arc::new(Node {
            mesh: MESH.to_owned(),
            id: self.id,
            region: region(home(self.id)),
            replica: Arc::<Consensus>::clone(&consensus),
            sessions: Default::default(),
            signals: Default::default(),
            evaluations: Default::default(),
            pongs: Default::default(),
            sign_ins: Default::default(),
            peers: Peers::new(Arc::clone(&self.identities)),
            timing: Timing { agent_silence: Duration::from_millis(6000), readiness_interval: PROTECTION },
            draining: serving.token(),
        });
        let routes = serve::routes(&node, Some(consensus.raft_service()), None).await?;
        let mut tasks = serve::tasks(&node);
        let listener = Bound::to(PORT).await?;
        let served = grpc::serve(listener, Arc::clone(&self.identities), routes, serving);
        tokio::select! {
            biased;
            served = served => Ok(served?),
            ended = tasks.join_next() => anyhow::bail!("a task ended: {ended:?}"),
            never = self.count_forwarded_sessions(&node) => match never {},
        }
    }

    async fn count_forwarded_sessions(&self, node: &Node) -> Infallible {
        let mut before = 0;
        loop {
            tokio::time::sleep(COUNT_SESSIONS_EVERY).await;
            let forwarded = node.sessions.passed_on();
            (before..forwarded).for_each(|_| self.site.judge().count("session forwarded"));
            before = forwarded;
        }
    }

    fn surroundings(&self) -> Environment {
        let (site, id, identities) = (Arc::clone(&self.site), self.id, Arc::clone(&self.identities));
        let dial: Dial =
            Arc::new(move |address| grpc::connect(address, &identities).map_err(|error| error.to_string()));
        let wall = Arc::new(self.site.wall(Some(id)));
        let disk = self.site.platter(id).clone();
        let claims = u32::from(self.site.planted == Planted::VersionMisread);
        let supported_version = self.site.level(id).max(claims);
        let fatal = FatalHandler::new(move |reason| {
            if !site.judge().notifications(now(), id, reason) {
                site.judge().died(now(), id, reason);
            }
            site.ends(id);
        });
        Environment { wall, disk: Some(Arc::new(disk)), supported_version, ..Environment::new(dial, fatal) }
    }

    fn config(&self) -> ConsensusConfig {
        let initial_members = REGIONS.len() as u64;
        let initial_member = |id: u64| NodeInfo { id, address: address(id), region: home(id).to_owned() };
        ConsensusConfig {
            mesh: MESH.to_owned(),
            node_id: self.id,
            region: home(self.id).to_owned(),
            advertise: address(self.id),
            data_dir: self.site.platter(self.id).dir(),
            bootstrap: if self.id <= initial_members { (1..=initial_members).map(initial_member).collect() } else { Vec::new() },
            heartbeat: Duration::from_millis(300),
            election_min: Duration::from_millis(1000),
            election_max: Duration::from_millis(1500),
            snapshot_every: match self.site.upkeep {
                Upkeep::LostDisk | Upkeep::OtherState => SNAPSHOT_EVERY,
                _ => SNAPSHOT_EVERY_DEFAULT,
            },
            store: StoreOptions::default(),
        }
    }
}
