//! The two listeners of leases: the endpoint, and promises to agents of other regions.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use mesh_core::model::ids::RegionId;
use mesh_runtime::grpc::{self, Listener};
use mesh_runtime::shutdown::Shutdown;
use mesh_runtime::tls::Identities;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::service::Routes;

use crate::config::LeaseConfig;
use crate::emergency::{self, Emergency};
use crate::lease::{Leases, endpoint, extension, peers};

/// How long a stopping agent waits for promises that are being written.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The listeners, bound before anything starts so that a wrong address is reported at once.
pub struct LeaseListeners {
    endpoint: Option<TcpListener>,
    promises: Option<Box<dyn Listener>>,
    pub promise_address: Option<String>,
    /// Emergency orders are served on the same listener as promises.
    emergency: Option<Arc<Emergency>>,
}

impl LeaseListeners {
    pub async fn bind(config: &LeaseConfig) -> anyhow::Result<Self> {
        let bind = |address| async move {
            match address {
                None => Ok(None),
                Some(address) => {
                    let listener = TcpListener::bind(address).await;
                    listener.map(Some).with_context(|| format!("binding {address}"))
                }
            }
        };
        let (endpoint, promises) = (bind(config.listen).await?, bind(config.promise_listen).await?);
        let bound = promises.as_ref().map(TcpListener::local_addr).transpose().context("a bound address")?;
        let promise_address = config.promise_advertise.clone().or_else(|| bound.map(|address| address.to_string()));
        if let Some(listener) = &endpoint {
            let address = listener.local_addr().context("a bound address")?;
            tracing::info!(%address, "the lease endpoint listens");
        }
        let promises = promises.map(|listener| Box::new(listener) as Box<dyn Listener>);
        let promise_address = promise_address.filter(|_| bound.is_some());
        Ok(Self { endpoint, promises, promise_address, emergency: None })
    }

    pub fn with_orders(mut self, emergency: Arc<Emergency>) -> Self {
        self.emergency = Some(emergency);
        self
    }

    /// If the agent listens on all addresses, advertises the one from which it reaches the coordinators. In a
    /// container, that address changes with each restart.
    pub fn advertise_route_to(mut self, coordinators: &[String]) -> Self {
        let bound = self.promise_address.as_ref().and_then(|address| address.parse::<SocketAddr>().ok());
        if let Some(bound) = bound.filter(|address| address.ip().is_unspecified()) {
            let local_ip = coordinators.iter().find_map(|coordinator| local_address(coordinator));
            self.promise_address = local_ip.map(|ip| SocketAddr::new(ip, bound.port()).to_string());
        }
        self
    }

    /// Serves promises on `listener`, and advertises `address` to other agents.
    pub fn with_promise_listener(mut self, listener: Box<dyn Listener>, address: String) -> Self {
        (self.promises, self.promise_address) = (Some(listener), Some(address));
        self
    }

    /// Runs until `stop`, or until the returned handle is dropped.
    pub fn start(
        self,
        leases: &Arc<Leases>,
        identities: &Arc<Identities>,
        region: &RegionId,
        stop: &CancellationToken,
    ) -> Vec<AbortOnDropHandle<()>> {
        let mut tasks = Vec::new();
        let extension = extension::run(Arc::clone(leases), Arc::clone(identities), stop.clone());
        tasks.push(AbortOnDropHandle::new(tokio::spawn(extension)));
        if let Some(listener) = self.endpoint {
            let server = endpoint::serve(listener, Arc::clone(leases), stop.clone());
            tasks.push(AbortOnDropHandle::new(tokio::spawn(async move {
                if let Err(error) = server.await {
                    tracing::error!(error = &error as &dyn std::error::Error, "the lease endpoint has stopped");
                }
            })));
        }
        if let Some(listener) = self.promises {
            let (shutdown, stop) = (Shutdown::manual(DRAIN_TIMEOUT), stop.clone());
            let mut routes = Routes::new(peers::service(Arc::clone(leases), region.clone()));
            if let Some(emergency) = self.emergency {
                routes = routes.add_service(emergency::service(emergency));
            }
            let server = grpc::serve(listener, Arc::clone(identities), routes, shutdown.clone());
            tasks.push(AbortOnDropHandle::new(tokio::spawn(async move {
                tokio::pin!(server);
                let result = tokio::select! {
                    () = stop.cancelled() => { shutdown.begin(); server.await }
                    result = &mut server => result,
                };
                if let Err(error) = result {
                    tracing::error!(error = &error as &dyn std::error::Error, "the listener for promises has stopped");
                }
            })));
        }
        tasks
    }
}

/// The source address for packets to `coordinator`. Nothing is sent: connecting a UDP socket only selects the route.
fn local_address(coordinator: &str) -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(coordinator).ok()?;
    socket.local_addr().ok().map(|address| address.ip())
}
