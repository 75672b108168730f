//! The address that an agent advertises to its peers.

use std::net::{Ipv4Addr, SocketAddr};

use mesh_agent::config::LeaseConfig;
use mesh_agent::listeners::LeaseListeners;

async fn advertised_address(config: &LeaseConfig) -> String {
    let listeners =
        LeaseListeners::bind(config).await.expect("bound").advertise_route_to(&["127.0.0.1:7001".to_owned()]);
    listeners.promise_address.expect("an address")
}

#[tokio::test]
async fn an_agent_that_listens_on_all_interfaces_advertises_the_one_that_reaches_the_coordinators() {
    let unspecified = Some(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
    let config = LeaseConfig { promise_listen: unspecified, ..LeaseConfig::default() };
    let address: SocketAddr = advertised_address(&config).await.parse().expect("an address and a port");
    assert!(address.ip().is_loopback() && address.port() > 0, "{address}");

    let config = LeaseConfig { promise_advertise: Some("10.0.0.5:9181".to_owned()), ..config };
    assert_eq!(advertised_address(&config).await, "10.0.0.5:9181", "what is configured counts");
}
