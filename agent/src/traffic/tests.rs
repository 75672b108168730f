//! The endpoint over HTTP, and what it keeps of the leader's reports.

use std::time::Duration;

use mesh_core::controller::routing::UPDATE_VALID_FOR;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::fixtures::FakeClock;
use crate::journal::{Journal, JournalLog};

const EAST: &str = "us-east-1";
const WEST: &str = "us-west-2";

struct Harness {
    clock: Arc<FakeClock>,
    routing: Arc<RoutingState>,
    leases: Arc<Leases>,
    address: String,
    _directory: tempfile::TempDir,
    _server: AbortOnDropHandle<()>,
}

async fn start_harness(region: &str) -> Harness {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let journal = Journal::open(directory.path(), clock.stamp().unix()).expect("the journal opens");
    let region = RegionId::new(region).expect("a name");
    let shared_clock = Arc::clone(&clock) as Arc<dyn Clock>;
    let leases = Leases::start(
        Arc::new(JournalLog::new(journal)),
        Arc::clone(&shared_clock),
        region.clone(),
        Duration::from_secs(10),
    );
    let routing = RoutingState::new(region, shared_clock, Arc::clone(&leases));
    let listen = Some("127.0.0.1:0".parse().expect("an address"));
    let listener = bind(&TrafficConfig { listen }).await.expect("a port").expect("it listens");
    let address = listener.local_addr().expect("bound").to_string();
    let _server = start(listener, &routing, &CancellationToken::new());
    Harness { clock, routing, leases, address, _directory: directory, _server }
}

impl Harness {
    fn route_to(&self, to: &str, leased: bool) {
        let route =
            v1::RoutingUpdate { service: "shop".to_owned(), to: to.to_owned(), primary: EAST.to_owned(), leased };
        self.routing.handle_updates(vec![route], self.clock.stamp()).expect("understood");
    }

    async fn status(&self, region: &str) -> u16 {
        let mut stream = TcpStream::connect(&self.address).await.expect("it listens");
        let request = format!("GET /v1/traffic/shop/{region} HTTP/1.1\r\nHost: mesh\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).await.expect("an answer");
        response.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status")
    }
}

#[tokio::test]
async fn health_checks_pass_only_where_the_leader_routes_traffic() {
    let harness = start_harness(EAST).await;
    assert_eq!(harness.status(EAST).await, 503, "no leader contact");
    harness.route_to(EAST, false);
    assert_eq!(harness.status(EAST).await, 200);
    assert_eq!(harness.status(WEST).await, 404, "another region's health check came here");
    harness.route_to(WEST, false);
    assert_eq!(harness.status(EAST).await, 503);
}

#[tokio::test]
async fn without_a_leader_the_primary_stops_passing_and_the_secondary_keeps_passing() {
    let (east, west) = (start_harness(EAST).await, start_harness(WEST).await);
    east.route_to(EAST, false);
    west.route_to(WEST, false);
    for harness in [&east, &west] {
        harness.clock.advance(UPDATE_VALID_FOR + Duration::from_secs(1));
    }
    assert_eq!((east.status(EAST).await, west.status(WEST).await), (503, 200));
}

#[tokio::test]
async fn with_leases_the_primary_passes_only_while_its_lease_is_valid() {
    let harness = start_harness(EAST).await;
    let lease = v1::LeaseOffer { generation: 1, length_ms: 60_000, peers_version: 1, peers: Vec::new() };
    let update = v1::LeaseUpdate { service: "shop".to_owned(), min_generation: 1, lease: Some(lease) };
    harness.route_to(EAST, true);
    assert_eq!(harness.status(EAST).await, 503, "it has none");
    harness.leases.handle_updates(vec![update], harness.clock.stamp()).expect("understood");
    assert_eq!(harness.status(EAST).await, 200);
    harness.clock.advance(Duration::from_secs(30));
    assert_eq!(harness.status(EAST).await, 200, "no other region can have been granted the service");
    harness.clock.advance(Duration::from_secs(31));
    assert_eq!(harness.status(EAST).await, 503);
}

#[tokio::test]
async fn a_service_whose_writer_is_unknown_keeps_its_answer_and_one_that_is_gone_loses_it() {
    let harness = start_harness(WEST).await;
    harness.route_to(WEST, false);
    harness.route_to("", false);
    assert_eq!(harness.status(WEST).await, 200);
    harness.routing.handle_updates(Vec::new(), harness.clock.stamp()).expect("understood");
    assert_eq!(harness.status(WEST).await, 503);
}
