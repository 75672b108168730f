//! Queries over UDP, answered one after the other. An answer needs no I/O, so the task and the queue that
//! `hickory-server` uses for each query would cost more than the answer. The socket's receive buffer bounds what waits.

use std::time::Duration;

use tokio::net::UdpSocket;

use super::NameServer;
use super::handler::{Transport, respond};
use super::limit::RateLimiter;

/// Longer than any query that resolvers send.
const QUERY_BYTES_MAX: usize = 4_096;
/// Keeps a persistent error from using up a CPU core.
const ERROR_BACKOFF: Duration = Duration::from_millis(100);

/// Serves until it is dropped.
pub(super) async fn serve(socket: UdpSocket, server: &NameServer) {
    let (mut received, mut buffer, mut limit) = (vec![0u8; QUERY_BYTES_MAX], Vec::new(), RateLimiter::default());
    loop {
        let (length, from) = match socket.recv_from(&mut received).await {
            Ok(datagram) => datagram,
            Err(error) => {
                tracing::warn!(%error, "cannot receive DNS queries over UDP");
                tokio::time::sleep(ERROR_BACKOFF).await;
                continue;
            }
        };
        // Linux would deliver the answer to this host itself.
        if from.ip().to_canonical().is_unspecified() {
            continue;
        }
        let transport =
            if limit.allows(from.ip(), server.clock.stamp()) { Transport::Udp } else { Transport::UdpRateLimited };
        let answer = received.get(..length).and_then(|query| respond(server, query, from, transport, &mut buffer));
        if let Some(answer) = answer
            && let Err(error) = socket.send_to(answer, from).await
        {
            tracing::debug!(%error, "a DNS answer could not be sent");
        }
    }
}
