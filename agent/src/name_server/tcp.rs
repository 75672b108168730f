//! Queries over TCP (RFC 7766). `hickory-server` accepts any number of connections: anybody who reaches the port could
//! take the file descriptors that the agent's session and journal need.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::NameServer;
use super::handler::{Transport, respond};
use crate::lease::endpoint;

/// The time limit for the next query to arrive and its answer to be sent.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves until `stop`.
pub(super) async fn serve(listener: TcpListener, server: Arc<NameServer>, stop: CancellationToken) {
    endpoint::serve_streams(listener, move |stream, from| serve_connection(stream, from, Arc::clone(&server)), stop)
        .await;
}

/// Ends with the first exchange that fails or takes too long.
async fn serve_connection(mut stream: TcpStream, from: SocketAddr, server: Arc<NameServer>) {
    while matches!(timeout(EXCHANGE_TIMEOUT, exchange(&mut stream, from, &server)).await, Ok(Ok(()))) {}
}

/// Each message follows its length.
async fn exchange(stream: &mut TcpStream, from: SocketAddr, server: &NameServer) -> io::Result<()> {
    let mut query = vec![0u8; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut query).await?;
    let mut buffer = Vec::new();
    let answer = respond(server, &query, from, Transport::Tcp, &mut buffer).ok_or(io::ErrorKind::InvalidData)?;
    let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
    stream.write_all(&[length.to_be_bytes().as_slice(), answer].concat()).await
}
