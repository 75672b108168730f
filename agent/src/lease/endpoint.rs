//! The lease endpoint: `GET /v1/lease/SERVICE` answers 200 only while this agent's region may write the service, else 503.
//!
//! A proxy or a load balancer on the writer's path checks it (HAProxy: `option httpchk`, `on-marked-down
//! shutdown-sessions`). No response counts as no lease: a stopped agent fences the writer.
//!
//! For the same reason, a client that merely reaches the port must not be able to block the endpoint. A connection
//! serves one request and lasts at most [`REQUEST_TIMEOUT`]. If too many are open, the oldest one of the address that
//! has the most is closed.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use mesh_core::model::ids::ServiceId;
use mesh_core::model::time::duration_millis;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Leases, WriteLease};

/// The time limit from the connection to the end of the answer. Checkers ask again every second or two.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of open connections. An answer takes a millisecond, so a thousand checks a second need only a few.
/// The limit leaves most file descriptors to the journal and the session, even if the process may have only 1,024.
pub const CONNECTIONS_MAX: usize = 256;
/// Open connections of one address.
pub const PER_ADDRESS_MAX: usize = 64;
/// The pause after a connection could not be accepted, for lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(10);

struct OpenConnection {
    from: IpAddr,
    task: AbortHandle,
}

/// Serves until `stop`.
pub async fn serve(listener: TcpListener, leases: Arc<Leases>, stop: CancellationToken) -> std::io::Result<()> {
    serve_routes(listener, Router::new().route("/v1/lease/{service}", get(get_lease)).with_state(leases), stop).await
}

/// Serves short answers to all clients that reach the port. The constants above limit how many connections are open, and how long.
pub async fn serve_routes(listener: TcpListener, routes: Router, stop: CancellationToken) -> std::io::Result<()> {
    serve_streams(listener, move |stream, _| serve_connection(stream, routes.clone()), stop).await;
    Ok(())
}

/// Lets `serve` answer all clients that reach the port, until `stop`. It ends idle connections; how many are open is limited here.
pub async fn serve_streams<F>(
    listener: TcpListener,
    serve: impl Fn(TcpStream, SocketAddr) -> F,
    stop: CancellationToken,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let mut tasks = JoinSet::new();
    // In the order in which they came.
    let mut open: Vec<OpenConnection> = Vec::new();
    loop {
        while tasks.try_join_next().is_some() {}
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        open.retain(|connection| !connection.task.is_finished());
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(error = &error as &dyn std::error::Error, "an endpoint could not accept a connection");
                sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        let from = address.ip();
        if let Some(index) =
            connection_to_evict(&open.iter().map(|connection| connection.from).collect::<Vec<_>>(), from)
        {
            open.remove(index).task.abort();
        }
        let task = tasks.spawn(serve(stream, address));
        open.push(OpenConnection { from, task });
    }
}

/// Which of the open connections, oldest first, has to end before one from `address` begins?
fn connection_to_evict(open: &[IpAddr], address: IpAddr) -> Option<usize> {
    let mut counts: BTreeMap<IpAddr, usize> = BTreeMap::new();
    for from in open {
        *counts.entry(*from).or_default() += 1;
    }
    if counts.get(&address).is_some_and(|count| *count >= PER_ADDRESS_MAX) {
        return open.iter().position(|from| *from == address);
    }
    let by_connection_count = |(_, from): &(usize, &IpAddr)| Reverse(counts.get(*from).copied());
    let full = open.len() >= CONNECTIONS_MAX;
    open.iter().enumerate().filter(|_| full).min_by_key(by_connection_count).map(|(index, _)| index)
}

async fn serve_connection(stream: TcpStream, routes: Router) {
    let service = TowerToHyperService::new(routes);
    let connection = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    // On an error or a timeout the client gets no answer, which counts as a no.
    match timeout(REQUEST_TIMEOUT, connection).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(error = &error as &dyn std::error::Error, "a request to an endpoint failed"),
        Err(_) => tracing::debug!("a request to an endpoint took too long"),
    }
}

async fn get_lease(State(leases): State<Arc<Leases>>, Path(service): Path<String>) -> impl IntoResponse {
    let (status, body) = match ServiceId::new(service).ok().and_then(|service| leases.write_lease(&service)) {
        Some(lease) => (status(&lease), body(&lease)),
        None => (StatusCode::NOT_FOUND, "{\"error\":\"no such service with leases\"}\n".to_owned()),
    };
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    (status, headers, body)
}

fn status(lease: &WriteLease) -> StatusCode {
    if lease.active_lease.is_some() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

/// Names need no escaping: they hold a-z, 0-9, '-', '.' and '_'.
fn body(lease: &WriteLease) -> String {
    let (generation, remaining) = match lease.active_lease {
        Some(active_lease) => {
            (active_lease.generation.0.to_string(), duration_millis(active_lease.remaining).to_string())
        }
        None => ("null".to_owned(), "0".to_owned()),
    };
    format!(
        "{{\"service\":\"{}\",\"region\":\"{}\",\"writes\":{},\"state\":\"{}\",\"generation\":{generation},\"left_ms\":{remaining}}}\n",
        lease.service,
        lease.region,
        lease.active_lease.is_some(),
        lease.state(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(last: usize) -> IpAddr {
        IpAddr::from([10, 0, 0, u8::try_from(last).expect("a byte")])
    }

    #[test]
    fn an_address_with_too_many_connections_loses_its_own_oldest() {
        let mut open = vec![from(1)];
        open.extend(vec![from(2); PER_ADDRESS_MAX]);
        assert_eq!(connection_to_evict(&open, from(2)), Some(1));
        assert_eq!(connection_to_evict(&open, from(1)), None);
        assert_eq!(connection_to_evict(&open, from(3)), None);
    }

    #[test]
    fn at_the_connection_limit_the_busiest_address_is_evicted() {
        let open: Vec<IpAddr> =
            (0..CONNECTIONS_MAX).map(|nth| from(if nth % 8 == 7 { 9 } else { nth % 200 })).collect();
        let crowded = open.iter().position(|address| *address == from(9));
        assert_eq!(connection_to_evict(&open, from(250)), crowded);
        assert_eq!(connection_to_evict(&open[1..], from(250)), None);
    }
}
