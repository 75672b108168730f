//! Where an agent says that others reach it.

use std::net::{Ipv4Addr, SocketAddr};

use mesh_agent::config::LeaseConfig;
use mesh_agent::serving::Serving;

async fn told(config: &LeaseConfig) -> String {
    let serving = Serving::bind(config).await.expect("bound").towards(&["127.0.0.1:7001".to_owned()]);
    serving.promise_address.expect("an address")
}

#[tokio::test]
async fn an_agent_that_listens_everywhere_is_reached_where_it_reaches_the_coordinators() {
    let everywhere = Some(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
    let config = LeaseConfig { promise_listen: everywhere, ..LeaseConfig::default() };
    let address: SocketAddr = told(&config).await.parse().expect("an address and a port");
    assert!(address.ip().is_loopback() && address.port() > 0, "{address}");

    let config = LeaseConfig { promise_advertise: Some("10.0.0.5:9181".to_owned()), ..config };
    assert_eq!(told(&config).await, "10.0.0.5:9181", "what is configured counts");
}
