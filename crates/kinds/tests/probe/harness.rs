//! Servers with scripted faults, and the providers that probe them.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mesh_core::model::ids::RegionId;
use mesh_provider_api::Probes;
use mesh_provider_api::config::{AwsConfig, PostgresConfig, ProvidersConfig};
use mesh_provider_api::probe::{HttpProbe, ProbeRequest, ProbeResult};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::Providers;

/// Longer than anything here takes, except silence.
pub const LONG_TIMEOUT: Duration = Duration::from_secs(10);
/// For servers that never answer.
pub const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

pub async fn providers(nameservers: Vec<SocketAddr>, credentials: Option<&Path>) -> Arc<Providers> {
    let aws = AwsConfig {
        endpoint_url: Some("http://127.0.0.1:1".to_owned()),
        access_key_id: Some("AKIDTEST".to_owned()),
        secret_access_key: Some("secret".to_owned()),
        ..AwsConfig::default()
    };
    let credentials_dir = credentials.map(Path::to_owned);
    let region = region();
    let config = ProvidersConfig {
        region,
        aws,
        nameservers,
        route53_nameservers: Vec::new(),
        credentials_dir,
        postgresql: PostgresConfig::default(),
        hooks: Default::default(),
        serves_health_checks: true,
        programs: Default::default(),
        supervisor: None,
        zones: Default::default(),
        name_servers: Default::default(),
    };
    Providers::new(config).await.expect("the configuration is right")
}

pub fn region() -> RegionId {
    RegionId::new("us-west-2").expect("a region")
}

pub async fn run_probe(probe: ProbeRequest, timeout: Duration) -> ProbeResult {
    Probes::probe(providers(Vec::new(), None).await.as_ref(), &probe, &region(), timeout).await
}

pub fn get(url: impl Into<String>) -> HttpProbe {
    HttpProbe {
        url: url.into(),
        expect_status: 200,
        body_contains: None,
        latency_max: None,
        ca_file: None,
        host: None,
        server_name: None,
    }
}

#[track_caller]
pub fn assert_failed(result: ProbeResult, fragment: &str) -> String {
    match result {
        ProbeResult::Failed { reason, .. } if reason.contains(fragment) => reason,
        other => panic!("it must fail and say {fragment:?}: {other:?}"),
    }
}

#[track_caller]
pub fn assert_unknown(result: ProbeResult, fragment: &str) {
    match result {
        ProbeResult::Unknown { reason } if reason.to_string().contains(fragment) => {}
        other => panic!("it must be unknown and say {fragment:?}: {other:?}"),
    }
}

#[track_caller]
pub fn assert_passed(result: ProbeResult) -> Duration {
    match result {
        ProbeResult::Passed { latency } => latency,
        other => panic!("it must pass: {other:?}"),
    }
}

/// The server's behaviour after it has received a request's headers.
#[derive(Clone, Copy, Debug)]
pub enum Reply {
    /// Status, further headers, body.
    Text(u16, &'static str, &'static str),
    /// The beginning of an answer that ends too early.
    Truncated,
    /// A body without an end.
    Endless,
    Garbage,
    Close,
    Hang,
}

pub struct Server {
    pub address: SocketAddr,
    request_count: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Server {
    pub async fn start(handler: impl Fn(&str) -> Reply + Send + Sync + 'static) -> Self {
        Self::accept(handler, |stream| async move { Some(stream) }).await
    }

    /// `wrap` has the accepted connection first.
    pub async fn accept<S, F>(
        handler: impl Fn(&str) -> Reply + Send + Sync + 'static,
        wrap: impl Fn(TcpStream) -> F + Send + Sync + 'static,
    ) -> Self
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        F: Future<Output = Option<S>> + Send + 'static,
    {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let request_count = Arc::new(AtomicUsize::new(0));
        let (handler, count) = (Arc::new(handler), Arc::clone(&request_count));
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (wrapping, handler, count) = (wrap(stream), Arc::clone(&handler), Arc::clone(&count));
                tokio::spawn(async move {
                    if let Some(stream) = wrapping.await {
                        serve(stream, handler.as_ref(), &count).await;
                    }
                });
            }
        });
        Self { address, request_count, task }
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Requests so far.
    pub fn request_count(&self) -> usize {
        self.request_count.load(Ordering::SeqCst)
    }
}

async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    handler: &(dyn Fn(&str) -> Reply + Send + Sync),
    request_count: &AtomicUsize,
) {
    let mut head = Vec::new();
    while !head.windows(4).any(|window| window == b"\r\n\r\n") {
        match stream.read_buf(&mut head).await {
            Ok(read) if read > 0 && head.len() < 1 << 20 => {}
            _ => return,
        }
    }
    request_count.fetch_add(1, Ordering::SeqCst);
    let result = match handler(&String::from_utf8_lossy(&head)) {
        Reply::Text(status, headers, body) => {
            let length = body.len();
            stream
                .write_all(format!("HTTP/1.1 {status} -\r\n{headers}content-length: {length}\r\n\r\n{body}").as_bytes())
                .await
        }
        Reply::Truncated => stream.write_all(b"HTTP/1.1 200 -\r\ncontent-length: 1000\r\n\r\nbut it").await,
        Reply::Endless => {
            let mut result = stream.write_all(b"HTTP/1.1 200 -\r\ntransfer-encoding: chunked\r\n\r\n").await;
            while result.is_ok() {
                result = stream.write_all(format!("{:x}\r\n{}\r\n", 8192, "x".repeat(8192)).as_bytes()).await;
            }
            result
        }
        Reply::Garbage => stream.write_all(b"SSH-2.0-OpenSSH_9.6\r\n").await,
        Reply::Close => return,
        Reply::Hang => {
            // Until the client gives up and closes.
            while stream.read(&mut [0u8; 64]).await.is_ok_and(|read| read > 0) {}
            return;
        }
    };
    if result.is_ok() {
        let _ = stream.shutdown().await;
    }
}

/// An address where nothing listens.
pub async fn unused_address() -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
    listener.local_addr().expect("it is bound")
}

/// A listener that accepts nothing and whose backlog is full.
pub async fn blackhole() -> (SocketAddr, TcpListener, Vec<TcpStream>) {
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).expect("a free port");
    let listener = socket.listen(1).expect("it listens");
    let address = listener.local_addr().expect("it is bound");
    let mut waiting = Vec::new();
    for _ in 0..64 {
        match tokio::time::timeout(Duration::from_millis(200), TcpStream::connect(address)).await {
            Ok(Ok(stream)) => waiting.push(stream),
            _ => return (address, listener, waiting),
        }
    }
    panic!("the backlog never filled");
}
