//! Clients, a resolver and a webhook receiver, which fill the [`History`] on a thread of their own.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use mesh_support::name_server::RECORD;
use mesh_support::postgres::APP;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::time::{sleep, timeout};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, NoTls};

use super::history::{Attempt, History, Notification, WriteOutcome};
use crate::orders::{OrdersHarness, PROXY_PORT, REGIONS};

/// Agents send without TLS only to their own host, so the receiver listens in the namespace of each region.
pub const RECEIVER: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 8099);
/// What the DNS record contains for each region.
pub const ADDRESSES: [Ipv4Addr; 2] = [Ipv4Addr::new(192, 0, 2, 1), Ipv4Addr::new(192, 0, 2, 2)];
const WRITE_INTERVAL: Duration = Duration::from_millis(40);
/// Each connection costs the server a process.
const CONNECT_INTERVAL: Duration = Duration::from_millis(100);
const RESOLVE_INTERVAL: Duration = Duration::from_millis(100);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_BYTES_MAX: usize = 1 << 16;
/// Each client has so many numbers for its rows. The first two ranges are those of [`OrdersHarness`].
const ROWS_OF_A_CLIENT: i64 = 1_000_000_000;

pub struct Observers {
    pub log: SharedHistory,
    runtime: Option<Runtime>,
}

#[derive(Clone)]
pub struct SharedHistory {
    pub started_at: Instant,
    history: Arc<Mutex<History>>,
}

impl Observers {
    pub fn start(orders: &OrdersHarness, leased: bool, name_server: SocketAddr) -> io::Result<Self> {
        let history = Arc::new(Mutex::new(History { leased, ..History::default() }));
        let log = SharedHistory { started_at: Instant::now(), history };
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let observers = Self { log, runtime: Some(runtime) };
        let (log, runtime) = (&observers.log, observers.runtime.as_ref().expect("it was just set"));
        for region in REGIONS {
            let _namespace_guard = orders.wan.namespace(region).enter()?;
            let listener = std::net::TcpListener::bind(RECEIVER)?;
            listener.set_nonblocking(true)?;
            runtime.spawn(receive(listener, log.clone()));
        }
        for ((nth, server), range) in [&orders.pair.primary, &orders.pair.replica].into_iter().enumerate().zip([2, 4]) {
            runtime.spawn(write(server.address(), range, log.clone(), move |history| &mut history.direct[nth]));
            if leased {
                let proxy = SocketAddr::from((server.host, PROXY_PORT));
                runtime.spawn(write(proxy, range + 1, log.clone(), move |history| &mut history.proxied[nth]));
            }
        }
        runtime.spawn(resolve(name_server, log.clone()));
        Ok(observers)
    }
}

impl Drop for Observers {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl SharedHistory {
    pub fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    pub fn with<T>(&self, access: impl FnOnce(&mut History) -> T) -> T {
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        history.now = self.now();
        access(&mut history)
    }
}

async fn write(
    server: SocketAddr,
    range: i64,
    log: SharedHistory,
    attempts: impl Fn(&mut History) -> &mut Vec<Attempt>,
) {
    let mut session = None;
    for row in range * ROWS_OF_A_CLIENT..(range + 1) * ROWS_OF_A_CLIENT {
        let sent_at = log.now();
        let (response, kept) = match timeout(RESPONSE_TIMEOUT, insert(server, session.take(), row)).await {
            Ok(Ok(client)) => (WriteOutcome::Acknowledged(row), Some(client)),
            Ok(Err(response)) => (response, None),
            Err(_) => (WriteOutcome::Unknown, None),
        };
        session = kept;
        let attempt = Attempt { sent_at, completed_at: log.now(), outcome: response };
        log.with(|history| attempts(history).push(attempt));
        sleep(if session.is_some() { WRITE_INTERVAL } else { CONNECT_INTERVAL }).await;
    }
}

async fn insert(server: SocketAddr, session: Option<Client>, row: i64) -> Result<Client, WriteOutcome> {
    let client = match session {
        Some(client) => client,
        None => {
            let stream = TcpStream::connect(server).await.map_err(|_| WriteOutcome::Refused)?;
            let connected = Config::new().user(APP).dbname("postgres").connect_raw(stream, NoTls).await;
            let (client, connection) = connected.map_err(|_| WriteOutcome::Refused)?;
            tokio::spawn(connection);
            client
        }
    };
    match client.simple_query(&format!("INSERT INTO ledger VALUES ({row})")).await {
        Ok(_) => Ok(client),
        Err(error) if error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION) => Err(WriteOutcome::Refused),
        Err(_) => Err(WriteOutcome::Unknown),
    }
}

async fn resolve(name_server: SocketAddr, log: SharedHistory) {
    loop {
        let answer = mesh_demo::lookup::resolve(&name_server.to_string(), RECORD).await.ok();
        if let Some(server) = ADDRESSES.iter().position(|address| Some(IpAddr::V4(*address)) == answer) {
            log.with(|history| {
                if history.record_at(history.now) != server {
                    history.record.push((history.now, server));
                }
            });
        }
        sleep(RESOLVE_INTERVAL).await;
    }
}

async fn receive(listener: std::net::TcpListener, log: SharedHistory) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        let (stream, _) = listener.accept().await?;
        tokio::spawn(timeout(RESPONSE_TIMEOUT, handle_webhook(stream, log.clone())));
    }
}

/// The request is complete when its body is JSON.
async fn handle_webhook(mut stream: TcpStream, log: SharedHistory) -> io::Result<()> {
    let mut request = Vec::new();
    while request.len() < REQUEST_BYTES_MAX && stream.read_buf(&mut request).await? > 0 {
        let text = String::from_utf8_lossy(&request).into_owned();
        let body = text.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str::<Value>(body).ok());
        if let Some(body) = body {
            let (is_page, subject) = (body["severity"] == "page", body["subject"].as_str().unwrap_or_default().into());
            log.with(|history| history.notifications.push(Notification { at: history.now, is_page, subject }));
            return stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").await;
        }
    }
    Ok(())
}
