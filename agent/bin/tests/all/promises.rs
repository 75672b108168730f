//! Promises between agents of two regions, over real mTLS gRPC.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mesh_agent::clock::{Clock, SystemClock};
use mesh_agent::config::LeaseConfig;
use mesh_agent::journal::{Journal, JournalLog};
use mesh_agent::lease::{LeaseSettings, Leases};
use mesh_agent::listeners::LeaseListeners;
use mesh_core::auth::AccessRole;
use mesh_core::model::ids::{AgentId, Generation, RegionId, ServiceId};
use mesh_proto::v1;
use mesh_proto::v1::agent_peer_client::AgentPeerClient;
use mesh_runtime::grpc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::support::pki::Mesh;

const LEASE_DURATION: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(60);

struct Agent {
    leases: Arc<Leases>,
    address: Option<String>,
    _listeners: Vec<AbortOnDropHandle<()>>,
}

async fn agent(mesh: &Mesh, directory: &Path, region: &str, name: &str) -> Agent {
    let identities = mesh.identities(AccessRole::Agent, region, name);
    let region = RegionId::new(region).expect("a region");
    let journal = Journal::open(&directory.join(name), SystemClock.stamp().unix()).expect("the journal opens");
    let log = Arc::new(JournalLog::new(journal));
    let leases = Leases::start(log, Arc::new(SystemClock), region.clone(), LEASE_DURATION);
    leases.watch(&BTreeMap::from([(service(), lease_settings())]));
    let listen = Some("127.0.0.1:0".parse().expect("an address"));
    let config = LeaseConfig { listen: None, promise_listen: listen, promise_advertise: None };
    let listeners = LeaseListeners::bind(&config).await.expect("a port");
    let address = listeners.promise_address.clone();
    let stop = CancellationToken::new();
    Agent { address, _listeners: listeners.start(&leases, &identities, &region, &stop), leases }
}

fn lease_settings() -> LeaseSettings {
    let writers = ["us-east-1", "us-west-2"].map(|region| RegionId::new(region).expect("a region"));
    LeaseSettings { duration: LEASE_DURATION, writers: writers.into() }
}

fn service() -> ServiceId {
    ServiceId::new("shop").expect("a name")
}

fn lease(generation: u64, peer: &str, address: Option<String>) -> Vec<v1::LeaseUpdate> {
    let peers = vec![v1::LeasePeer { agent: peer.to_owned(), address }];
    let lease = v1::LeaseOffer { generation, length_ms: 2_000, peers_version: 1, peers };
    vec![v1::LeaseUpdate { service: "shop".to_owned(), min_generation: generation, lease: Some(lease) }]
}

async fn wait_for(description: &str, leases: &Leases, condition: impl Fn(&str) -> bool) {
    let waiting = async {
        while !condition(leases.write_lease(&service()).expect("it has leases").state()) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, waiting).await.unwrap_or_else(|_| panic!("never came: {description}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_keeps_writing_without_coordinators_until_a_newer_generation_is_requested() {
    let mesh = Mesh::new();
    let writer = agent(&mesh, mesh.path(), "us-east-1", "use1-a").await;
    let peer = agent(&mesh, mesh.path(), "us-west-2", "usw2-a").await;
    // The leader has reported this generation to the peer, too.
    peer.leases.revoke_below(&service(), Generation(3)).await.expect("written");
    writer.leases.handle_updates(lease(3, "usw2-a", peer.address.clone()), SystemClock.stamp()).expect("understood");
    wait_for("a lease extension", &writer.leases, |state| state == "extension").await;
    // Longer than one promise, so the lease is extended repeatedly.
    let renewed = async {
        tokio::time::sleep(2 * LEASE_DURATION).await;
    };
    renewed.await;
    wait_for("a hold still", &writer.leases, |state| state == "extension").await;
    peer.leases.revoke_below(&service(), Generation(4)).await.expect("written");
    let statuses = peer.leases.statuses();
    assert!(
        statuses.first().is_some_and(|statuses| statuses.min_generation == 4 && statuses.promise_left_ms > 0),
        "{statuses:?}"
    );
    wait_for("the end", &writer.leases, |state| state == "none").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_of_the_same_region_promises_nothing() {
    let mesh = Mesh::new();
    let peer = agent(&mesh, mesh.path(), "us-west-2", "usw2-a").await;
    let requester = mesh.identities(AccessRole::Agent, "us-west-2", "usw2-b");
    let name = AgentId::new("usw2-a").expect("a name");
    let address = peer.address.as_deref().expect("it listens");
    let channel = grpc::connect_to_agent(address, &requester, &name).expect("usable");
    let request = v1::PromiseRequest { service: "shop".to_owned(), generation: 3, length_ms: 1_000, round: 1 };
    let refused = AgentPeerClient::new(channel).promise(request).await.expect_err("it keeps nobody from writing");
    assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{refused}");
}

/// Asks for a promise in the name of an agent. Anybody who has that agent's key can do this.
async fn request_promise(
    mesh: &Mesh,
    peer: &Agent,
    requester: (&str, &str),
    service: &str,
    generation: u64,
) -> Option<String> {
    let identities = mesh.identities(AccessRole::Agent, requester.0, requester.1);
    let name = AgentId::new("usw2-a").expect("a name");
    let channel = grpc::connect_to_agent(peer.address.as_deref().expect("it listens"), &identities, &name);
    let request = v1::PromiseRequest { service: service.to_owned(), generation, length_ms: 60_000, round: 1 };
    let reply = AgentPeerClient::new(channel.expect("usable")).promise(request).await;
    reply.expect("an answer").into_inner().refused
}

fn min_generation(agent: &Agent) -> u64 {
    agent.leases.statuses().first().expect("it has leases").min_generation
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_agents_key_cannot_raise_the_min_generation() {
    let mesh = Mesh::new();
    let peer = agent(&mesh, mesh.path(), "us-west-2", "usw2-a").await;
    peer.leases.revoke_below(&service(), Generation(3)).await.expect("written");
    let requester = ("us-east-1", "use1-a");
    for generation in [4, u64::MAX] {
        let refused = request_promise(&mesh, &peer, requester, "shop", generation).await;
        assert!(refused.is_some_and(|reason| reason.contains("no leader")), "generation {generation}");
        assert_eq!(min_generation(&peer), 3);
    }
    assert_eq!(
        request_promise(&mesh, &peer, requester, "shop", 3).await,
        None,
        "the generation that the leader reported"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_the_service_does_not_have_gets_no_promise() {
    let mesh = Mesh::new();
    let peer = agent(&mesh, mesh.path(), "us-west-2", "usw2-a").await;
    peer.leases.revoke_below(&service(), Generation(3)).await.expect("written");
    let refused = request_promise(&mesh, &peer, ("eu-central-1", "euc1-a"), "shop", 3).await;
    assert!(refused.is_some_and(|reason| reason.contains("region")), "a witness writes nothing");
}
