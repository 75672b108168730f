//! Clients that write to the databases of a mesh in regions far apart, where the lease endpoint lets them.

use std::io;
use std::time::{Duration, Instant};

use mesh_demo::shop::SERVICE;
use mesh_demo::writers::Writers;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::Harness;
use crate::harness::LONG_TIMEOUT;
use crate::wan_harness::{PRIMARY, WanHarness};

/// Enough to show that a region accepts writes, and to meet those of a second writer.
pub const WRITES: usize = 50;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Many times what a client needs for one write.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
/// A head and a short body.
const RESPONSE_BYTES_MAX: u64 = 4096;
const STATUS_WORD: usize = 1;

/// Leases whose endpoint the writers ask.
pub const LEASED: &str = "fence:\n  - lease-endpoint: { reaction: 3s }\nlease: { length: 5s, margin: 2s }\n";

impl Harness {
    /// They write to both databases, as far as they may, and have written in `region`.
    pub async fn writers(&self, region: &str) -> Writers {
        let world = &self.deployment.world;
        let of = |region: &str| Some((region.to_owned(), world.database(&self.deployment.ready, region)?));
        let databases: Vec<(String, String)> = world.database_regions().into_iter().filter_map(of).collect();
        let writers = Writers::start_with_leases(&databases, &self.deployment.leases);
        until_written(&writers, region, WRITES).await;
        writers
    }
}

impl WanHarness {
    pub async fn until_every_region_is_healthy(&self) {
        self.harness
            .until_evaluated(SERVICE, "every region is healthy", |evaluation| {
                evaluation["regions"]
                    .as_object()
                    .is_some_and(|all| all.values().all(|item| item["health"] == "healthy"))
            })
            .await;
    }

    /// They write to both databases, as far as they may, and have written in the primary's region.
    pub async fn writers(&self) -> Writers {
        let databases: Vec<(String, String)> =
            self.databases().into_iter().map(|(_, region, address)| (region, address)).collect();
        let writers = Writers::start_with_leases(&databases, &self.harness.deployment.leases);
        until_written(&writers, PRIMARY, WRITES).await;
        writers
    }
}

/// So many more.
pub async fn until_written(writers: &Writers, region: &str, more: usize) {
    let (before, deadline) = (writers.accepted_in(region), Instant::now() + LONG_TIMEOUT);
    while writers.accepted_in(region) < before + more {
        assert!(Instant::now() < deadline, "{region} took {} writes", writers.accepted_in(region) - before);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Nobody writes there any more.
pub async fn assert_nothing_is_written(writers: &Writers, region: &str, when: &str) {
    let before = writers.accepted_in(region);
    tokio::time::sleep(QUIET_PERIOD).await;
    assert_eq!(writers.accepted_in(region), before, "{when}: {region} still accepts writes");
}

/// A request that was sent to a lease endpoint, and may not have been read yet.
pub struct LeaseRequest(TcpStream);

impl LeaseRequest {
    /// `url`: `http://HOST:PORT/PATH`. The kernel accepts the connection and the request even for a paused process.
    pub async fn send(url: &str) -> io::Result<Self> {
        let (host, path) = url.trim_start_matches("http://").split_once('/').ok_or(io::ErrorKind::InvalidInput)?;
        let mut stream = TcpStream::connect(host).await?;
        stream
            .write_all(format!("GET /{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").as_bytes())
            .await?;
        Ok(Self(stream))
    }

    /// Status and the whole answer.
    pub async fn response(self) -> io::Result<(u16, String)> {
        let mut text = String::new();
        self.0.take(RESPONSE_BYTES_MAX).read_to_string(&mut text).await?;
        let status = text.split_ascii_whitespace().nth(STATUS_WORD).and_then(|status| status.parse().ok());
        Ok((status.ok_or(io::ErrorKind::UnexpectedEof)?, text))
    }
}
