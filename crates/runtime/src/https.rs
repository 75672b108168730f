//! Serves browsers over HTTPS. Every request carries a [`ClientIdentity`]: the identity in the client's certificate, if it
//! presented one of this mesh.
//!
//! A client that can merely reach the port must not be able to lock people out. When too many connections are open, the
//! oldest connection of the address with the most is closed.

use std::cmp::Reverse;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use mesh_core::auth::Identity;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::grpc::HANDSHAKE_TIMEOUT;
use crate::identity::subject_of;
use crate::tls::browser::BrowserTls;

/// Open connections: a browser has up to six.
const CONNECTIONS_MAX: usize = 256;
/// Open connections of one address: people behind one gateway share it.
const PER_ADDRESS_MAX: usize = 64;
/// From the end of an answer to the next request: a page asks every few seconds.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// A connection is closed after this time, so that the next one uses the current certificates.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(60 * 60);
/// The pause after a failed accept, which usually means a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientIdentity(pub Option<Identity>);

struct Connection {
    from: IpAddr,
    task: AbortHandle,
}

/// Serves until `stop`; open connections are cut then.
pub async fn serve(listener: TcpListener, tls: Arc<BrowserTls>, routes: Router, stop: CancellationToken) {
    let mut serving = JoinSet::new();
    // Oldest first.
    let mut open: Vec<Connection> = Vec::new();
    loop {
        while serving.try_join_next().is_some() {}
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        open.retain(|connection| !connection.task.is_finished());
        match accepted {
            Ok((stream, address)) => {
                let from = network(address.ip());
                if let Some(index) =
                    eviction_candidate(&open.iter().map(|connection| connection.from).collect::<Vec<_>>(), from)
                {
                    open.remove(index).task.abort();
                }
                let task = serving.spawn(serve_connection(stream, TlsAcceptor::from(tls.settings()), routes.clone()));
                open.push(Connection { from, task });
            }
            Err(error) => {
                tracing::warn!(%error, "connection of a browser not accepted");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// The key by which connections are counted. For IPv6 it is the /64, because one machine can choose any address in it.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4(address),
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
    }
}

/// Which of the open connections, oldest first, has to end before one from `from` begins?
fn eviction_candidate(open: &[IpAddr], from: IpAddr) -> Option<usize> {
    let count = |address: IpAddr| open.iter().filter(|other| **other == address).count();
    if count(from) >= PER_ADDRESS_MAX {
        return open.iter().position(|other| *other == from);
    }
    let full = open.len() >= CONNECTIONS_MAX;
    let candidates = open.iter().enumerate().filter(|_| full);
    candidates.min_by_key(|(_, other)| Reverse(count(**other))).map(|(index, _)| index)
}

async fn serve_connection(stream: TcpStream, tls: TlsAcceptor, routes: Router) {
    let stream = match timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return tracing::debug!(%error, "a browser's connection was refused"),
        Err(_) => return tracing::debug!("a browser's connection was not ready in time"),
    };
    let leaf = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let client = ClientIdentity(leaf.and_then(|leaf| subject_of(leaf).ok()).map(|subject| subject.identity));
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(client.clone());
        routes.clone().oneshot(request)
    });
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(IDLE_MAX);
    // Errors here need no handling, because the browser retries.
    match timeout(CONNECTION_AGE_MAX, server.serve_connection(TokioIo::new(stream), service)).await {
        Ok(Ok(())) | Err(_) => {}
        Ok(Err(error)) => tracing::debug!(%error, "a browser's connection ended"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> IpAddr {
        network(text.parse().expect("an address"))
    }

    #[test]
    fn one_address_cannot_take_every_connection() {
        let (phone, flood) = (address("10.0.0.1"), address("10.0.0.2"));
        let mut open = vec![phone];
        open.extend([flood; PER_ADDRESS_MAX]);
        assert_eq!(eviction_candidate(&open, flood), Some(1), "its own oldest makes room");
        assert_eq!(eviction_candidate(&open, phone), None);
    }

    #[test]
    fn at_capacity_the_address_with_most_connections_is_evicted() {
        let mut open = vec![address("10.0.0.1")];
        let floods = (0..CONNECTIONS_MAX - 1).map(|index| address(&format!("10.0.1.{}", index % 5)));
        open.extend(floods);
        assert_eq!(eviction_candidate(&open, address("10.0.0.3")), Some(1), "not the phone, which has one");
        assert_eq!(eviction_candidate(&open[1..], address("10.0.0.3")), None);
    }

    #[test]
    fn a_machine_with_many_addresses_of_ipv6_counts_as_one() {
        assert_eq!(address("2001:db8::1"), address("2001:db8::ffff:1"));
        assert_ne!(address("2001:db8::1"), address("2001:db8:0:1::1"));
        assert_eq!(address("::ffff:10.0.0.1"), address("10.0.0.1"));
    }
}
