//! The endpoint over HTTP, and what it keeps of the leader's reports.

use std::time::Duration;

use mesh_core::controller::routing::KEPT_FOR;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::fixtures::FakeClock;
use crate::journal::{Journal, JournalLog};

const EAST: &str = "us-east-1";
const WEST: &str = "us-west-2";

struct Stand {
    clock: Arc<FakeClock>,
    steering: Arc<Steering>,
    leases: Arc<Leases>,
    address: String,
    _directory: tempfile::TempDir,
    _served: AbortOnDropHandle<()>,
}

async fn raise(region: &str) -> Stand {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), FakeClock::new());
    let journal = Journal::open(directory.path(), clock.stamp().unix()).expect("the journal opens");
    let region = RegionId::new(region).expect("a name");
    let own = Arc::clone(&clock) as Arc<dyn Clock>;
    let leases =
        Leases::start(Arc::new(JournalLog::new(journal)), Arc::clone(&own), region.clone(), Duration::from_secs(10));
    let steering = Steering::new(region, own, Arc::clone(&leases));
    let listen = Some("127.0.0.1:0".parse().expect("an address"));
    let listener = bind(&TrafficConfig { listen }).await.expect("a port").expect("it listens");
    let address = listener.local_addr().expect("bound").to_string();
    let _served = start(listener, &steering, &CancellationToken::new());
    Stand { clock, steering, leases, address, _directory: directory, _served }
}

impl Stand {
    fn hear(&self, to: &str, leased: bool) {
        let one = v1::Steered { service: "maip".to_owned(), to: to.to_owned(), primary: EAST.to_owned(), leased };
        self.steering.hear(vec![one], self.clock.stamp()).expect("understood");
    }

    async fn status(&self, region: &str) -> u16 {
        let mut stream = TcpStream::connect(&self.address).await.expect("it listens");
        let request = format!("GET /v1/traffic/maip/{region} HTTP/1.1\r\nHost: mesh\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("an answer");
        answer.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status")
    }
}

#[tokio::test]
async fn health_checks_pass_only_where_the_leader_said_that_traffic_goes() {
    let stand = raise(EAST).await;
    assert_eq!(stand.status(EAST).await, 503, "no leader was heard");
    stand.hear(EAST, false);
    assert_eq!(stand.status(EAST).await, 200);
    assert_eq!(stand.status(WEST).await, 404, "another region's health check came here");
    stand.hear(WEST, false);
    assert_eq!(stand.status(EAST).await, 503);
}

#[tokio::test]
async fn the_yes_of_the_primary_ends_without_a_leader_and_that_of_the_secondary_stays() {
    let (east, west) = (raise(EAST).await, raise(WEST).await);
    east.hear(EAST, false);
    west.hear(WEST, false);
    for stand in [&east, &west] {
        stand.clock.advance(KEPT_FOR + Duration::from_secs(1));
    }
    assert_eq!((east.status(EAST).await, west.status(WEST).await), (503, 200));
}

#[tokio::test]
async fn where_leases_are_needed_the_yes_of_the_primary_is_the_lease_s() {
    let stand = raise(EAST).await;
    let lease = v1::LeaseOffer { generation: 1, length_ms: 60_000, asks_version: 1, asks: Vec::new() };
    let news = v1::LeaseNews { service: "maip".to_owned(), floor: 1, lease: Some(lease) };
    stand.hear(EAST, true);
    assert_eq!(stand.status(EAST).await, 503, "it has none");
    stand.leases.hear(vec![news], stand.clock.stamp()).expect("understood");
    assert_eq!(stand.status(EAST).await, 200);
    stand.clock.advance(Duration::from_secs(30));
    assert_eq!(stand.status(EAST).await, 200, "no other region can have been granted the service");
    stand.clock.advance(Duration::from_secs(31));
    assert_eq!(stand.status(EAST).await, 503);
}

#[tokio::test]
async fn a_service_whose_writer_nobody_knows_keeps_its_answer_and_one_that_is_gone_loses_it() {
    let stand = raise(WEST).await;
    stand.hear(WEST, false);
    stand.hear("", false);
    assert_eq!(stand.status(WEST).await, 200);
    stand.steering.hear(Vec::new(), stand.clock.stamp()).expect("understood");
    assert_eq!(stand.status(WEST).await, 503);
}
