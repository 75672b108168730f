use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use mesh_provider_api::Probes;
use mesh_provider_api::probe::{GrpcProbe, ProbeRequest, ProbeResult};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use super::harness::{
    self, LONG_TIMEOUT, Reply, SHORT_TIMEOUT, assert_failed, assert_passed, assert_unknown, providers, region,
    unused_address,
};
use crate::tests::authority::CertificateAuthority;

struct HealthServer {
    port: u16,
    reporter: HealthReporter,
    task: JoinHandle<()>,
}

impl Drop for HealthServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl HealthServer {
    async fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let (reporter, service) = tonic_health::server::health_reporter();
        let serving = Server::builder().add_service(service).serve_with_incoming(TcpListenerStream::new(listener));
        let task = tokio::spawn(async move { serving.await.expect("it serves until it is aborted") });
        Self { port, reporter, task }
    }
}

/// A TLS proxy in front of a plaintext server, with its port.
struct TlsProxy(u16, JoinHandle<()>);

impl Drop for TlsProxy {
    fn drop(&mut self) {
        self.1.abort();
    }
}

impl TlsProxy {
    async fn start(acceptor: TlsAcceptor, backend_port: u16) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut outside) = acceptor.accept(stream).await else { continue };
                let mut inside = TcpStream::connect((Ipv4Addr::LOCALHOST, backend_port)).await.expect("it listens");
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut outside, &mut inside).await.ok() });
            }
        });
        Self(port, task)
    }
}

fn probe(target: String, service: &str) -> GrpcProbe {
    GrpcProbe { target, service: service.to_owned(), latency_max: None, ca_file: None, server_name: None }
}

async fn probe_result(target: String, service: &str, timeout: Duration) -> ProbeResult {
    harness::run_probe(ProbeRequest::Grpc(probe(target, service)), timeout).await
}

#[tokio::test]
async fn only_a_serving_service_passes() {
    let health = HealthServer::start().await;
    let target = format!("http://127.0.0.1:{}", health.port);
    assert_passed(probe_result(target.clone(), "", LONG_TIMEOUT).await);
    health.reporter.set_service_status("shop.v1.Orders", ServingStatus::Serving).await;
    assert_passed(probe_result(target.clone(), "shop.v1.Orders", LONG_TIMEOUT).await);
    health.reporter.set_service_status("shop.v1.Orders", ServingStatus::NotServing).await;
    assert_failed(probe_result(target.clone(), "shop.v1.Orders", LONG_TIMEOUT).await, "NOT_SERVING");
    assert_failed(probe_result(target.clone(), "shop.v1.Gone", LONG_TIMEOUT).await, "has no service");
    let late = GrpcProbe { latency_max: Some(Duration::from_nanos(1)), ..probe(target, "") };
    assert_failed(harness::run_probe(ProbeRequest::Grpc(late), LONG_TIMEOUT).await, "but only after");
}

#[tokio::test]
async fn over_tls_the_certificate_is_verified() {
    let dir = tempfile::tempdir().expect("a directory");
    let (trusted_ca, other_ca) = (CertificateAuthority::new(), CertificateAuthority::new());
    trusted_ca.write(dir.path(), "ours.pem");
    other_ca.write(dir.path(), "theirs.pem");
    let health = HealthServer::start().await;
    let acceptor = TlsAcceptor::from(trusted_ca.server(&["localhost"], b"h2"));
    let TlsProxy(port, _) = &TlsProxy::start(acceptor, health.port).await;
    let probe_result = async |dir: &Path, ca: &str| {
        let target = format!("https://localhost:{port}");
        let probe = GrpcProbe { ca_file: Some(ca.to_owned()), ..probe(target, "") };
        Probes::probe(
            providers(Vec::new(), Some(dir)).await.as_ref(),
            &ProbeRequest::Grpc(probe),
            &region(),
            LONG_TIMEOUT,
        )
        .await
    };
    assert_passed(probe_result(dir.path(), "ours.pem").await);
    assert_unknown(probe_result(dir.path(), "theirs.pem").await, "`ca-file`");
}

#[tokio::test]
async fn a_non_grpc_server_fails_with_a_distinct_message() {
    let http = harness::Server::start(|_| Reply::Text(200, "", "UP")).await;
    let target = |address: std::net::SocketAddr| format!("http://{address}");
    let reason = assert_failed(probe_result(target(http.address), "", LONG_TIMEOUT).await, "");
    assert!(reason.contains("HTTP/2") || reason.contains("closed the connection"), "{reason}");
    assert_failed(probe_result(target(unused_address().await), "", LONG_TIMEOUT).await, "refused the connection");
    let silent = harness::Server::start(|_| Reply::Hang).await;
    assert_failed(probe_result(target(silent.address), "", SHORT_TIMEOUT).await, "within 300 ms");
}
