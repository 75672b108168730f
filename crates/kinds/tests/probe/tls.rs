use std::path::Path;
use std::sync::Arc;

use mesh_provider_api::Probes;
use mesh_provider_api::probe::{GrpcProbe, HttpProbe, ProbeRequest, ProbeResult};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;

use super::harness::{
    LONG_TIMEOUT, Reply, SHORT_TIMEOUT, Server, assert_failed, assert_passed, assert_unknown, get, providers, region,
    unused_address,
};
use crate::tests::authority::CertificateAuthority;

impl CertificateAuthority {
    /// A server that requires a client certificate from this CA.
    pub fn mtls_server(&self, names: &[&str], alpn: &[u8]) -> Arc<ServerConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).expect("an authority");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
        self.server_with_verifier(names, alpn, verifier.expect("it has an authority"))
    }
}

async fn https(authority: &CertificateAuthority, names: &[&str]) -> Server {
    let acceptor = TlsAcceptor::from(authority.server(names, b"http/1.1"));
    Server::accept(
        |_| Reply::Text(200, "", "UP"),
        move |stream| {
            let accepting = acceptor.accept(stream);
            async move { accepting.await.ok() }
        },
    )
    .await
}

async fn probe_result(dir: &Path, server: &Server, host: &str, ca_file: Option<&str>) -> ProbeResult {
    let url = format!("https://{host}:{}/", server.address.port());
    let probe = HttpProbe { ca_file: ca_file.map(str::to_owned), ..get(url) };
    Probes::probe(providers(Vec::new(), Some(dir)).await.as_ref(), &ProbeRequest::Http(probe), &region(), LONG_TIMEOUT)
        .await
}

#[tokio::test]
async fn a_certificate_is_verified_with_the_named_authorities() {
    let dir = tempfile::tempdir().expect("a directory");
    let (trusted_ca, other_ca) = (CertificateAuthority::new(), CertificateAuthority::new());
    trusted_ca.write(dir.path(), "ours.pem");
    other_ca.write(dir.path(), "theirs.pem");
    let server = https(&trusted_ca, &["localhost", "127.0.0.1"]).await;
    assert_passed(probe_result(dir.path(), &server, "localhost", Some("ours.pem")).await);
    assert_passed(probe_result(dir.path(), &server, "127.0.0.1", Some("ours.pem")).await);
    assert_unknown(probe_result(dir.path(), &server, "localhost", Some("theirs.pem")).await, "`ca-file`");
}

#[tokio::test]
async fn a_check_can_set_the_server_name_separately_from_the_address() {
    let dir = tempfile::tempdir().expect("a directory");
    let trusted_ca = CertificateAuthority::new();
    trusted_ca.write(dir.path(), "ours.pem");
    let acceptor = TlsAcceptor::from(trusted_ca.server(&["shop.example.com"], b"http/1.1"));
    let server = Server::accept(
        |head| match head.to_ascii_lowercase().contains("host: shop.example.com\r\n") {
            true => Reply::Text(200, "", "UP"),
            false => Reply::Text(404, "", "no such host"),
        },
        move |stream| {
            let accepting = acceptor.accept(stream);
            async move { accepting.await.ok() }
        },
    )
    .await;
    let name = Some("shop.example.com".to_owned());
    let url = format!("https://127.0.0.1:{}/", server.address.port());
    let probe = HttpProbe { ca_file: Some("ours.pem".to_owned()), ..get(url) };
    let prober = providers(Vec::new(), Some(dir.path())).await;
    let run_probe = |probe| {
        let prober = prober.clone();
        async move { Probes::probe(prober.as_ref(), &ProbeRequest::Http(probe), &region(), LONG_TIMEOUT).await }
    };
    assert_unknown(run_probe(probe.clone()).await, "`server-name`");
    assert_failed(run_probe(HttpProbe { server_name: name.clone(), ..probe.clone() }).await, "status 404");
    assert_passed(run_probe(HttpProbe { host: name, ..probe }).await);
}

#[tokio::test]
async fn a_server_that_shows_an_authority_s_own_certificate_is_unknown_and_never_down() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let certificate = params.self_signed(&key).expect("signed");
    std::fs::write(dir.path().join("itself.pem"), certificate.pem()).expect("written");
    let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
    let settings = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key)
        .expect("they belong together");
    let acceptor = TlsAcceptor::from(Arc::new(settings));
    let server = Server::accept(
        |_| Reply::Text(200, "", "UP"),
        move |stream| {
            let accepting = acceptor.accept(stream);
            async move { accepting.await.ok() }
        },
    )
    .await;
    assert_unknown(
        probe_result(dir.path(), &server, "localhost", Some("itself.pem")).await,
        "basicConstraints=CA:FALSE",
    );
}

/// In TLS 1.3 the server reports the rejection only after the client's handshake is done.
#[tokio::test]
async fn a_server_that_wants_a_client_certificate_is_unknown_and_never_down() {
    let dir = tempfile::tempdir().expect("a directory");
    let trusted_ca = CertificateAuthority::new();
    trusted_ca.write(dir.path(), "ours.pem");
    for alpn in [&b"http/1.1"[..], b"h2"] {
        let acceptor = TlsAcceptor::from(trusted_ca.mtls_server(&["localhost"], alpn));
        let server = Server::accept(
            |_| Reply::Text(200, "", "UP"),
            move |stream| {
                let accepting = acceptor.accept(stream);
                async move { accepting.await.ok() }
            },
        )
        .await;
        let (url, ca_file) = (format!("https://localhost:{}/", server.address.port()), Some("ours.pem".to_owned()));
        let probe = match alpn {
            b"h2" => ProbeRequest::Grpc(GrpcProbe {
                target: url,
                service: String::new(),
                latency_max: None,
                ca_file,
                server_name: None,
            }),
            _ => ProbeRequest::Http(HttpProbe { ca_file, ..get(url) }),
        };
        let prober = providers(Vec::new(), Some(dir.path())).await;
        // The server's alert races with the close of the connection.
        for _ in 0..20 {
            assert_unknown(
                Probes::probe(prober.as_ref(), &probe, &region(), LONG_TIMEOUT).await,
                "the server requires a client certificate",
            );
        }
    }
}

#[tokio::test]
async fn the_system_roots_do_not_trust_a_private_ca() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = https(&CertificateAuthority::new(), &["localhost"]).await;
    match probe_result(dir.path(), &server, "localhost", None).await {
        // A host without CA certificates reports its own error, not a failure of the target.
        ProbeResult::Unknown { reason } => {
            assert!(
                reason.to_string().contains("ca-certificates") || reason.to_string().contains("`ca-file`"),
                "{reason}"
            );
        }
        other @ (ProbeResult::Passed { .. } | ProbeResult::Failed { .. }) => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_missing_ca_file_is_an_agent_error() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = https(&CertificateAuthority::new(), &["localhost"]).await;
    std::fs::write(dir.path().join("empty.pem"), "").expect("written");
    assert_unknown(probe_result(dir.path(), &server, "localhost", Some("gone.pem")).await, "gone.pem");
    assert_unknown(probe_result(dir.path(), &server, "localhost", Some("empty.pem")).await, "contains no certificate");
    assert_unknown(probe_result(dir.path(), &server, "localhost", Some("../empty.pem")).await, "is not a file name");
    let probe = HttpProbe { ca_file: Some("empty.pem".to_owned()), ..get("https://localhost:1/") };
    let url = format!("https://localhost:{}/", server.address.port());
    let probe = HttpProbe { url, ..probe };
    let without_credentials = providers(Vec::new(), None).await;
    assert_unknown(
        Probes::probe(without_credentials.as_ref(), &ProbeRequest::Http(probe), &region(), LONG_TIMEOUT).await,
        "credentials_dir",
    );
}

#[tokio::test]
async fn a_non_tls_port_fails_with_a_distinct_message() {
    let dir = tempfile::tempdir().expect("a directory");
    let authority = CertificateAuthority::new();
    authority.write(dir.path(), "ca.pem");
    let plain = Server::accept(
        |_| Reply::Close,
        |mut stream: tokio::net::TcpStream| async move {
            use tokio::io::AsyncWriteExt;
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
            Some(stream)
        },
    )
    .await;
    assert_failed(probe_result(dir.path(), &plain, "localhost", Some("ca.pem")).await, "TLS");
    let silent = Server::accept(
        |_| Reply::Hang,
        |stream: tokio::net::TcpStream| async move {
            std::future::pending::<()>().await;
            Some(stream)
        },
    )
    .await;
    let url = format!("https://localhost:{}/", silent.address.port());
    let probe = HttpProbe { ca_file: Some("ca.pem".to_owned()), ..get(url) };
    let prober = providers(Vec::new(), Some(dir.path())).await;
    let result = Probes::probe(prober.as_ref(), &ProbeRequest::Http(probe.clone()), &region(), SHORT_TIMEOUT).await;
    assert_failed(result, "no TLS handshake was done within 300 ms");
    let url = format!("https://localhost:{}/", unused_address().await.port());
    let refused = HttpProbe { url, ..probe };
    assert_failed(
        Probes::probe(prober.as_ref(), &ProbeRequest::Http(refused), &region(), LONG_TIMEOUT).await,
        "refused the connection",
    );
}
