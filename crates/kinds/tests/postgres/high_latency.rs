//! A server on another continent: each of its answers takes long.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::harness::Harness;
use mesh_core::kinds::postgres::PostgresInstance;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};

const ROUND_TRIP: Duration = Duration::from_millis(200);
/// Enough for a query, but not for connecting, which takes three round trips here.
const TIMEOUT: Duration = Duration::from_millis(350);

async fn relay(server: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
    let address = listener.local_addr().expect("it is bound");
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, server));
        }
    });
    address
}

async fn forward(mut client: TcpStream, server: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    let (mut requests, to_client) = client.split();
    let (responses, mut to_server) = server.split();
    tokio::select! {
        result = tokio::io::copy(&mut requests, &mut to_server) => result.map(drop),
        result = copy_with_delay(responses, to_client) => result,
    }
}

async fn copy_with_delay(mut responses: ReadHalf<'_>, mut to_client: WriteHalf<'_>) -> io::Result<()> {
    let mut bytes = vec![0u8; 64 * 1024];
    loop {
        let read = responses.read(&mut bytes).await?;
        if read == 0 {
            return Ok(());
        }
        tokio::time::sleep(ROUND_TRIP).await;
        to_client.write_all(&bytes[..read]).await?;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_probe_eventually_passes_although_connecting_exceeds_its_timeout() {
    let Some(harness) = Harness::start().await else { return };
    let address = relay(harness.pair.replica.address()).await;
    let distant = PostgresInstance { host: address.ip().to_string(), port: address.port(), ..harness.west.clone() };
    let mut last = None;
    for _ in 0..50 {
        match harness.providers.postgres.server_status(&distant, TIMEOUT).await {
            Ok(status) => {
                assert!(status.in_recovery);
                return;
            }
            Err(error) => last = Some(error),
        }
    }
    panic!("no probe passed: {last:?}");
}
