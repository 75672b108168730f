use std::path::Path;
use std::sync::Arc;

use mesh_provider_api::Probes;
use mesh_provider_api::probe::{Answer, GrpcQuestion, HttpQuestion, Question};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;

use super::rig::{PATIENT, Reply, SHORT, Server, failed, get, nobody, passed, providers, region, unknown};
use crate::tests::authority::Authority;

impl Authority {
    /// One that talks only to clients with a certificate of this authority.
    pub fn demanding_server(&self, names: &[&str], alpn: &[u8]) -> Arc<ServerConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).expect("an authority");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
        self.server_that_wants(names, alpn, verifier.expect("it has an authority"))
    }
}

async fn https(authority: &Authority, names: &[&str]) -> Server {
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

async fn asked(dir: &Path, server: &Server, host: &str, ca_file: Option<&str>) -> Answer {
    let url = format!("https://{host}:{}/", server.address.port());
    let question = HttpQuestion { ca_file: ca_file.map(str::to_owned), ..get(url) };
    Probes::ask(providers(Vec::new(), Some(dir)).await.as_ref(), &Question::Http(question), &region(), PATIENT).await
}

#[tokio::test]
async fn a_certificate_is_verified_with_the_named_authorities() {
    let dir = tempfile::tempdir().expect("a directory");
    let (ours, theirs) = (Authority::new(), Authority::new());
    ours.write(dir.path(), "ours.pem");
    theirs.write(dir.path(), "theirs.pem");
    let server = https(&ours, &["localhost", "127.0.0.1"]).await;
    passed(asked(dir.path(), &server, "localhost", Some("ours.pem")).await);
    passed(asked(dir.path(), &server, "127.0.0.1", Some("ours.pem")).await);
    unknown(asked(dir.path(), &server, "localhost", Some("theirs.pem")).await, "`ca-file`");
}

#[tokio::test]
async fn a_check_says_the_name_of_the_certificate_apart_from_the_address() {
    let dir = tempfile::tempdir().expect("a directory");
    let ours = Authority::new();
    ours.write(dir.path(), "ours.pem");
    let acceptor = TlsAcceptor::from(ours.server(&["shop.example.com"], b"http/1.1"));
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
    let question = HttpQuestion { ca_file: Some("ours.pem".to_owned()), ..get(url) };
    let asker = providers(Vec::new(), Some(dir.path())).await;
    let ask = |question| {
        let asker = asker.clone();
        async move { Probes::ask(asker.as_ref(), &Question::Http(question), &region(), PATIENT).await }
    };
    unknown(ask(question.clone()).await, "`server-name`");
    failed(ask(HttpQuestion { server_name: name.clone(), ..question.clone() }).await, "status 404");
    passed(ask(HttpQuestion { host: name, ..question }).await);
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
    unknown(asked(dir.path(), &server, "localhost", Some("itself.pem")).await, "basicConstraints=CA:FALSE");
}

/// In TLS 1.3 the server says so only after the client's handshake is done.
#[tokio::test]
async fn a_server_that_wants_a_client_certificate_is_unknown_and_never_down() {
    let dir = tempfile::tempdir().expect("a directory");
    let ours = Authority::new();
    ours.write(dir.path(), "ours.pem");
    for alpn in [&b"http/1.1"[..], b"h2"] {
        let acceptor = TlsAcceptor::from(ours.demanding_server(&["localhost"], alpn));
        let server = Server::accept(
            |_| Reply::Text(200, "", "UP"),
            move |stream| {
                let accepting = acceptor.accept(stream);
                async move { accepting.await.ok() }
            },
        )
        .await;
        let (url, ca_file) = (format!("https://localhost:{}/", server.address.port()), Some("ours.pem".to_owned()));
        let question = match alpn {
            b"h2" => Question::Grpc(GrpcQuestion {
                target: url,
                service: String::new(),
                latency_max: None,
                ca_file,
                server_name: None,
            }),
            _ => Question::Http(HttpQuestion { ca_file, ..get(url) }),
        };
        let asker = providers(Vec::new(), Some(dir.path())).await;
        // What the server says and its end of the connection race each other.
        for _ in 0..20 {
            unknown(
                Probes::ask(asker.as_ref(), &question, &region(), PATIENT).await,
                "the server wants a client certificate",
            );
        }
    }
}

#[tokio::test]
async fn the_systems_authorities_do_not_know_ours() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = https(&Authority::new(), &["localhost"]).await;
    match asked(dir.path(), &server, "localhost", None).await {
        // A host without any authority says so, and blames nobody else.
        Answer::Unknown { reason } => {
            assert!(
                reason.to_string().contains("ca-certificates") || reason.to_string().contains("`ca-file`"),
                "{reason}"
            );
        }
        other @ (Answer::Passed { .. } | Answer::Failed { .. }) => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn an_authority_that_the_agent_does_not_have_is_its_own_trouble() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = https(&Authority::new(), &["localhost"]).await;
    std::fs::write(dir.path().join("empty.pem"), "").expect("written");
    unknown(asked(dir.path(), &server, "localhost", Some("gone.pem")).await, "gone.pem");
    unknown(asked(dir.path(), &server, "localhost", Some("empty.pem")).await, "holds no certificate");
    unknown(asked(dir.path(), &server, "localhost", Some("../empty.pem")).await, "is not a file name");
    let question = HttpQuestion { ca_file: Some("empty.pem".to_owned()), ..get("https://localhost:1/") };
    let url = format!("https://localhost:{}/", server.address.port());
    let question = HttpQuestion { url, ..question };
    let nowhere = providers(Vec::new(), None).await;
    unknown(Probes::ask(nowhere.as_ref(), &Question::Http(question), &region(), PATIENT).await, "credentials_dir");
}

#[tokio::test]
async fn a_port_that_does_not_speak_tls_fails_in_words_of_its_own() {
    let dir = tempfile::tempdir().expect("a directory");
    let authority = Authority::new();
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
    failed(asked(dir.path(), &plain, "localhost", Some("ca.pem")).await, "TLS");
    let silent = Server::accept(
        |_| Reply::Silence,
        |stream: tokio::net::TcpStream| async move {
            std::future::pending::<()>().await;
            Some(stream)
        },
    )
    .await;
    let url = format!("https://localhost:{}/", silent.address.port());
    let question = HttpQuestion { ca_file: Some("ca.pem".to_owned()), ..get(url) };
    let asker = providers(Vec::new(), Some(dir.path())).await;
    let answer = Probes::ask(asker.as_ref(), &Question::Http(question.clone()), &region(), SHORT).await;
    failed(answer, "no TLS handshake was done within 300 ms");
    let url = format!("https://localhost:{}/", nobody().await.port());
    let nobody = HttpQuestion { url, ..question };
    failed(Probes::ask(asker.as_ref(), &Question::Http(nobody), &region(), PATIENT).await, "refused the connection");
}
