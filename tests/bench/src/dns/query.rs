//! Questions from many networks: an agent gives each of them 200 answers a second.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::bail;
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// Each asks one question at a time.
const SOURCES: u32 = 1_024;
/// Questions without an answer yet. Linux's default receive buffer holds about 250, and drops what comes beyond that.
const IN_FLIGHT_MAX: usize = 64;
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// With the timer's rounding, a change is seen up to 2 ms late.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Longer than any change of a name.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
const DATAGRAM_MAX: usize = 1_232;

#[derive(Debug)]
pub struct QueryStats {
    pub by_address: BTreeMap<Ipv4Addr, u64>,
    pub elapsed: Duration,
}

/// An address in a network of its own.
fn source(nth: u32) -> Ipv4Addr {
    let [_, _, high, low] = (nth % SOURCES).to_be_bytes();
    Ipv4Addr::new(127, 16 + high, low, 1)
}

fn encode_query(name: &str) -> anyhow::Result<Vec<u8>> {
    let mut name = Name::from_ascii(name)?;
    name.set_fqdn(true);
    let mut message = Message::query();
    message.add_query(Query::query(name, RecordType::A));
    Ok(message.to_vec()?)
}

async fn connect(server: SocketAddr, nth: u32) -> std::io::Result<UdpSocket> {
    let socket = UdpSocket::bind((source(nth), 0)).await?;
    socket.connect(server).await?;
    Ok(socket)
}

/// `None`: no whole answer with an address came in time.
async fn resolve(socket: &UdpSocket, query: &[u8]) -> Option<Ipv4Addr> {
    let mut buffer = [0u8; DATAGRAM_MAX];
    socket.send(query).await.ok()?;
    let length = timeout(QUERY_TIMEOUT, socket.recv(&mut buffer)).await.ok()?.ok()?;
    let response = Message::from_vec(buffer.get(..length)?).ok()?;
    response.answers.iter().find_map(|record| match &record.data {
        RData::A(address) => Some(address.0),
        _ => None,
    })
}

/// Asks until the answer is this one: when it was, in milliseconds since 1970.
pub async fn wait_for_answer(server: SocketAddr, name: String, expected: Ipv4Addr) -> anyhow::Result<f64> {
    let (query, started_at) = (encode_query(&name)?, Instant::now());
    for nth in 0.. {
        let socket = connect(server, nth).await?;
        if resolve(&socket, &query).await == Some(expected) {
            return Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64() * 1e3);
        }
        if started_at.elapsed() > CHANGE_TIMEOUT {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    bail!("{server} never answered {expected} for {name}")
}

/// Asks as a health checker until the agent answers 200 (`passes`) or 503: when it did, in milliseconds since 1970.
pub async fn wait_for_health_check(agent: SocketAddr, path: String, passes: bool) -> anyhow::Result<f64> {
    let (expected, started_at) = (if passes { "HTTP/1.1 200" } else { "HTTP/1.1 503" }, Instant::now());
    while started_at.elapsed() < CHANGE_TIMEOUT {
        let (mut stream, mut response) = (TcpStream::connect(agent).await?, String::new());
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: {agent}\r\nConnection: close\r\n\r\n").as_bytes())
            .await?;
        timeout(CHANGE_TIMEOUT, stream.read_to_string(&mut response)).await??;
        if response.starts_with(expected) {
            return Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64() * 1e3);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    bail!("{agent} never answered {expected} for {path}")
}

pub async fn run_load(server: SocketAddr, name: &str, count: u64) -> anyhow::Result<QueryStats> {
    let (query, left) = (Arc::new(encode_query(name)?), Arc::new(AtomicU64::new(count)));
    let permits = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
    let started_at = Instant::now();
    let mut tasks = JoinSet::new();
    for nth in 0..SOURCES {
        let (query, left, permits) = (Arc::clone(&query), Arc::clone(&left), Arc::clone(&permits));
        tasks.spawn(async move {
            let socket = connect(server, nth).await?;
            let mut counts: BTreeMap<Ipv4Addr, u64> = BTreeMap::new();
            let take = |left: u64| left.checked_sub(1);
            while left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok() {
                let _permit = permits.acquire().await;
                if let Some(address) = resolve(&socket, &query).await {
                    *counts.entry(address).or_default() += 1;
                }
            }
            Ok::<_, std::io::Error>(counts)
        });
    }
    let mut by_address: BTreeMap<Ipv4Addr, u64> = BTreeMap::new();
    while let Some(result) = tasks.join_next().await {
        for (address, count) in result?? {
            *by_address.entry(address).or_default() += count;
        }
    }
    Ok(QueryStats { by_address, elapsed: started_at.elapsed() })
}
