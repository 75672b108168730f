//! `mesh-agent guard` as systemd runs it: it feeds the watchdog only while its region may write.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a helper that finds something else fails its test"
)]

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use mesh_agent::clock::{Clock, SystemClock};
use mesh_agent::journal::{Journal, JournalLog};
use mesh_agent::lease::{LeaseSettings, Leases, endpoint};
use mesh_core::model::ids::{Generation, RegionId, ServiceId};
use mesh_proto::v1;
use tokio::net::{TcpListener, UnixDatagram};
use tokio::process::{Child, Command};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

const LEASE_DURATION: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(60);
const INTERVAL_MS: &str = "50";
/// Maximum number of states reported before the expected one.
const STATES_MAX: usize = 10_000;

/// An agent's lease endpoint, systemd's socket, and the guard between them.
struct Host {
    leases: Arc<Leases>,
    systemd: UnixDatagram,
    guard: Child,
    endpoint: AbortOnDropHandle<()>,
    _directory: tempfile::TempDir,
}

impl Host {
    async fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let leases = leases(directory.path());
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let server = endpoint::serve(listener, Arc::clone(&leases), CancellationToken::new());
        let endpoint = AbortOnDropHandle::new(tokio::spawn(async move { server.await.expect("it serves") }));
        let socket = directory.path().join("notify");
        let systemd = UnixDatagram::bind(&socket).expect("a socket");
        let guard = Command::new(env!("CARGO_BIN_EXE_mesh-agent"))
            .args(["guard", "--service", "shop", "--interval-ms", INTERVAL_MS, "--endpoint", &address])
            .env("NOTIFY_SOCKET", &socket)
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("it starts");
        Self { leases, systemd, guard, endpoint, _directory: directory }
    }

    fn renew(&self) {
        let lease = v1::LeaseOffer { generation: 3, length_ms: 2_000, peers_version: 1, peers: Vec::new() };
        let update = v1::LeaseUpdate { service: "shop".to_owned(), min_generation: 3, lease: Some(lease) };
        self.leases.handle_updates(vec![update], SystemClock.stamp()).expect("understood");
    }

    async fn next_state(&self) -> String {
        let mut state = vec![0; 1024];
        let received = tokio::time::timeout(TIMEOUT, self.systemd.recv(&mut state)).await;
        let length = received.expect("it tells something").expect("a datagram");
        String::from_utf8_lossy(&state[..length]).into_owned()
    }

    /// Skips other states until `expected`; returns the number of watchdog pings meanwhile.
    async fn wait_for(&self, expected: &str, renewing: bool) -> usize {
        let mut keepalives = 0;
        for _ in 0..STATES_MAX {
            if renewing {
                self.renew();
            }
            let state = self.next_state().await;
            if state.lines().any(|line| line == expected) {
                return keepalives;
            }
            keepalives += usize::from(state.contains("WATCHDOG=1"));
        }
        panic!("it never told {expected}");
    }

    /// The guard has exited with a failure and sent nothing after its last state.
    async fn assert_exited(&mut self) {
        let status = tokio::time::timeout(TIMEOUT, self.guard.wait()).await.expect("it ends").expect("its end");
        assert_eq!(status.code(), Some(1));
        let mut state = [0; 1024];
        assert!(self.systemd.try_recv(&mut state).is_err(), "it told something after its last word");
    }
}

fn leases(directory: &Path) -> Arc<Leases> {
    let journal = Journal::open(&directory.join("journal"), SystemClock.stamp().unix()).expect("the journal opens");
    let region = RegionId::new("us-east-1").expect("a region");
    let leases = Leases::start(Arc::new(JournalLog::new(journal)), Arc::new(SystemClock), region, LEASE_DURATION);
    leases.watch(&BTreeMap::from([(service(), lease_settings())]));
    leases
}

fn lease_settings() -> LeaseSettings {
    let writers = ["us-east-1", "us-west-2"].map(|region| RegionId::new(region).expect("a region"));
    LeaseSettings { duration: LEASE_DURATION, writers: writers.into() }
}

fn service() -> ServiceId {
    ServiceId::new("shop").expect("a name")
}

#[tokio::test]
async fn the_watchdog_is_fed_only_while_the_lease_lasts() {
    let mut host = Host::start().await;
    let waiting = host.next_state().await;
    assert!(waiting.starts_with("STATUS=waiting"), "the writer must not start: {waiting}");
    host.wait_for("READY=1", true).await;
    host.wait_for("WATCHDOG=1", true).await;
    // Without renewals the lease expires.
    host.wait_for("STOPPING=1", false).await;
    assert_eq!(
        host.leases.write_lease(&service()).expect("known").active_lease,
        None,
        "it stopped before the lease had ended"
    );
    host.assert_exited().await;
}

#[tokio::test]
async fn a_revocation_stops_the_writer_before_the_lease_expires() {
    let mut host = Host::start().await;
    host.wait_for("WATCHDOG=1", true).await;
    host.leases.revoke_below(&service(), Generation(4)).await.expect("written");
    host.wait_for("STOPPING=1", false).await;
    host.assert_exited().await;
}

#[tokio::test]
async fn an_unresponsive_endpoint_stops_the_writer() {
    let mut host = Host::start().await;
    host.wait_for("WATCHDOG=1", true).await;
    host.endpoint.abort();
    // The endpoint is down, though the lease is still valid.
    let renewals = host.wait_for("STOPPING=1", true).await;
    assert!(renewals < STATES_MAX);
    host.assert_exited().await;
}
