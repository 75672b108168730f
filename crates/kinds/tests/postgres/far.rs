//! A server on another continent: each of its answers takes long.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::rig::Rig;
use mesh_core::kinds::postgres::PostgresInstance;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};

const ROUND_TRIP: Duration = Duration::from_millis(200);
/// Enough for a question, and not for a session: that takes three round trips here.
const TIMEOUT: Duration = Duration::from_millis(350);

async fn relay(server: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
    let address = listener.local_addr().expect("it is bound");
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(pass(client, server));
        }
    });
    address
}

async fn pass(mut client: TcpStream, server: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    let (mut questions, to_client) = client.split();
    let (answers, mut to_server) = server.split();
    tokio::select! {
        ended = tokio::io::copy(&mut questions, &mut to_server) => ended.map(drop),
        ended = slowly(answers, to_client) => ended,
    }
}

async fn slowly(mut answers: ReadHalf<'_>, mut to_client: WriteHalf<'_>) -> io::Result<()> {
    let mut bytes = vec![0u8; 64 * 1024];
    loop {
        let read = answers.read(&mut bytes).await?;
        if read == 0 {
            return Ok(());
        }
        tokio::time::sleep(ROUND_TRIP).await;
        to_client.write_all(&bytes[..read]).await?;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_is_met_though_a_session_takes_longer_than_a_probe_may() {
    let Some(rig) = Rig::start().await else { return };
    let address = relay(rig.pair.replica.address()).await;
    let far = PostgresInstance { host: address.ip().to_string(), port: address.port(), ..rig.west.clone() };
    let mut last = None;
    for _ in 0..50 {
        match rig.providers.postgres.seen(&far, TIMEOUT).await {
            Ok(seen) => {
                assert!(seen.in_recovery);
                return;
            }
            Err(trouble) => last = Some(trouble),
        }
    }
    panic!("no probe passed: {last:?}");
}
