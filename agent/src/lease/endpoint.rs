//! The lease endpoint: `GET /v1/lease/SERVICE` answers 200 only while this agent's region may write the service, else 503.
//!
//! It is what a proxy or a load balancer on the writer's path checks (HAProxy: `option httpchk`, `on-marked-down
//! shutdown-sessions`). No answer counts as no: a stopped agent closes the fence.
//!
//! For the same reason, a client that merely reaches the port must not be able to block the endpoint. A connection
//! serves one request and lasts at most [`REQUEST_WITHIN`]. If too many are open, the oldest one of the address that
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

use super::{Leases, Right};

/// The time limit from the connection to the end of the answer. Checkers ask again every second or two.
const REQUEST_WITHIN: Duration = Duration::from_secs(2);
/// Maximum number of open connections. An answer takes a millisecond, so a thousand checks a second need only a few.
/// The limit leaves most file descriptors to the journal and the session, even if the process may have only 1,024.
pub const CONNECTIONS_MAX: usize = 256;
/// Open connections of one address.
pub const PER_ADDRESS_MAX: usize = 64;
/// The pause after a connection could not be accepted, for lack of file descriptors.
const REST: Duration = Duration::from_millis(10);

struct Open {
    from: IpAddr,
    task: AbortHandle,
}

/// Serves until `stop`.
pub async fn serve(listener: TcpListener, leases: Arc<Leases>, stop: CancellationToken) -> std::io::Result<()> {
    serve_routes(listener, Router::new().route("/v1/lease/{service}", get(answer)).with_state(leases), stop).await
}

/// Serves short answers to all clients that reach the port. The constants above limit how many connections are open, and how long.
pub async fn serve_routes(listener: TcpListener, routes: Router, stop: CancellationToken) -> std::io::Result<()> {
    serve_streams(listener, move |stream, _| converse(stream, routes.clone()), stop).await;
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
    let mut serving = JoinSet::new();
    // In the order in which they came.
    let mut open: Vec<Open> = Vec::new();
    loop {
        while serving.try_join_next().is_some() {}
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        open.retain(|one| !one.task.is_finished());
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(error = &error as &dyn std::error::Error, "an endpoint could not accept a connection");
                sleep(REST).await;
                continue;
            }
        };
        let from = address.ip();
        if let Some(place) = surplus(&open.iter().map(|one| one.from).collect::<Vec<_>>(), from) {
            open.remove(place).task.abort();
        }
        let task = serving.spawn(serve(stream, address));
        open.push(Open { from, task });
    }
}

/// Which of the open connections, oldest first, has to end before one from `address` begins?
fn surplus(open: &[IpAddr], address: IpAddr) -> Option<usize> {
    let mut counts: BTreeMap<IpAddr, usize> = BTreeMap::new();
    for from in open {
        *counts.entry(*from).or_default() += 1;
    }
    if counts.get(&address).is_some_and(|count| *count >= PER_ADDRESS_MAX) {
        return open.iter().position(|from| *from == address);
    }
    let by_crowd = |(_, from): &(usize, &IpAddr)| Reverse(counts.get(*from).copied());
    let full = open.len() >= CONNECTIONS_MAX;
    open.iter().enumerate().filter(|_| full).min_by_key(by_crowd).map(|(place, _)| place)
}

async fn converse(stream: TcpStream, routes: Router) {
    let service = TowerToHyperService::new(routes);
    let served = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    // On an error or a timeout the client gets no answer, which counts as a no.
    match timeout(REQUEST_WITHIN, served).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(error = &error as &dyn std::error::Error, "a request to an endpoint failed"),
        Err(_) => tracing::debug!("a request to an endpoint took too long"),
    }
}

async fn answer(State(leases): State<Arc<Leases>>, Path(service): Path<String>) -> impl IntoResponse {
    let (status, body) = match ServiceId::new(service).ok().and_then(|service| leases.right(&service)) {
        Some(right) => (status(&right), body(&right)),
        None => (StatusCode::NOT_FOUND, "{\"error\":\"no such service with leases\"}\n".to_owned()),
    };
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    (status, headers, body)
}

fn status(right: &Right) -> StatusCode {
    if right.standing.is_some() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

/// Names need no escaping: they hold a-z, 0-9, '-', '.' and '_'.
fn body(right: &Right) -> String {
    let (generation, left) = match right.standing {
        Some(standing) => (standing.generation.0.to_string(), duration_millis(standing.left).to_string()),
        None => ("null".to_owned(), "0".to_owned()),
    };
    format!(
        "{{\"service\":\"{}\",\"region\":\"{}\",\"writes\":{},\"state\":\"{}\",\"generation\":{generation},\"left_ms\":{left}}}\n",
        right.service,
        right.region,
        right.standing.is_some(),
        right.state(),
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
        assert_eq!(surplus(&open, from(2)), Some(1));
        assert_eq!(surplus(&open, from(1)), None);
        assert_eq!(surplus(&open, from(3)), None);
    }

    #[test]
    fn where_all_are_taken_the_most_crowded_address_makes_room() {
        let open: Vec<IpAddr> =
            (0..CONNECTIONS_MAX).map(|nth| from(if nth % 8 == 7 { 9 } else { nth % 200 })).collect();
        let crowded = open.iter().position(|address| *address == from(9));
        assert_eq!(surplus(&open, from(250)), crowded);
        assert_eq!(surplus(&open[1..], from(250)), None);
    }
}
