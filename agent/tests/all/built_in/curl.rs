use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use mesh_core::execute::{CallResult, Observation};
use mesh_providers::Provider;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket};
use tokio_rustls::TlsAcceptor;

use super::{Host, agent, job};

/// An HTTP server whose behaviour the path chooses. `/echo` answers with the request.
struct Server {
    address: String,
    requests: Arc<AtomicUsize>,
}

impl Server {
    async fn start(tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let server = Self { address: listener.local_addr().expect("bound").to_string(), requests: Arc::default() };
        let requests = Arc::clone(&server.requests);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (tls, requests) = (tls.clone(), Arc::clone(&requests));
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => serve(tls.accept(stream).await?, &requests).await,
                        None => serve(stream, &requests).await,
                    }
                });
            }
        });
        server
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, requests: &AtomicUsize) -> std::io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or_default()];
    stream.read_exact(&mut body).await?;
    // curl closes the connection after the handshake if the name is wrong.
    requests.fetch_add(usize::from(!head.is_empty()), Ordering::SeqCst);
    let answer =
        |status: &str, body: &str| format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let answer = match head.split([' ', '?']).nth(1).unwrap_or_default() {
        "/echo" => {
            // The order of headers means nothing, and each program has its own name.
            let is_name = |line: &str| line.starts_with("User-Agent: curl") || line.starts_with("User-Agent: mesh");
            let mut lines: Vec<&str> = head.lines().filter(|line| !is_name(line)).collect();
            lines.sort_unstable();
            answer("200 OK", &format!("{}\n{}", lines.join("\n"), String::from_utf8_lossy(&body)))
        }
        "/busy" => answer("503 Try Later", "busy"),
        "/moved" => "HTTP/1.1 302 Found\r\nlocation: /ok\r\ncontent-length: 0\r\n\r\n".to_owned(),
        "/chunks" => "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n0\r\n\r\n".to_owned(),
        "/cut" => "HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n".to_owned(),
        "/garbage" => "SSH-2.0-OpenSSH_9.6\r\n".to_owned(),
        "/close" => String::new(),
        "/silent" => return stream.read_to_end(&mut body).await.map(drop),
        _ => answer("200 OK", "ok"),
    };
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await
}

#[tokio::test]
async fn requests_are_those_of_curl() {
    let (host, server) = (Host::new(&[]), Server::start(None).await);
    host.write("body", "a=1\nb=2\n");
    host.write("headers", "Authorization: Bearer t\nX-Team: shop\n");
    for (options, has) in [
        ("", "GET /echo?a=b%20c HTTP/1.1"),
        ("-X DELETE -A probe/1", "User-Agent: probe/1"),
        ("-XPOST -H 'Content-Type: application/json' -d '{\"a\": 1}'", "\n{\"a\": 1}"),
        ("-d a=1 --data-raw @b", "\na=1&@b"),
        ("-d ''", "Content-Length: 0"),
        ("-d @body", "\na=1b=2"),
        ("-X PUT --data-binary @body", "\na=1\nb=2\n"),
        ("--json '{}'", "Accept: application/json"),
        ("-H @headers -H 'Host: shop.example' -H Accept:", "Authorization: Bearer t"),
    ] {
        let ended = host.both(&format!("curl -sS {options} '{}/echo?a=b%20c#part'", server.address)).await;
        assert!(ended.code == 0 && ended.stdout.contains(has), "{options}: {ended:?}");
    }
}

#[tokio::test]
async fn output_and_exit_codes_are_those_of_curl() {
    let (host, server) = (Host::new(&[]), Server::start(None).await);
    for (options, path, code, stdout) in [
        ("-f", "ok", 0, "ok"),
        ("", "chunks", 0, "ab"),
        ("", "busy", 0, "busy"),
        ("--fail -w '%{http_code}'", "busy", 22, "503"),
        ("--fail-with-body", "busy", 22, "busy"),
        ("-f -o /dev/null -w '\\nStatus: %{http_code} 1%%\\n'", "ok", 0, "\nStatus: 200 1%\n"),
        ("-f -w '%{http_code}'", "moved", 0, "302"),
        ("-I", "busy", 0, "HTTP/1.1 503 Try Later\r\ncontent-length: 4\r\n\r\n"),
        ("-i", "ok", 0, "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok"),
        ("", "cut", 18, ""),
        ("", "garbage", 1, ""),
        ("-w '%{http_code}'", "close", 52, "000"),
        ("--max-time 0.2", "silent", 28, ""),
    ] {
        let ended = host.both(&format!("curl -s {options} http://{}/{path}", server.address)).await;
        assert_eq!((ended.code, ended.stdout.as_str(), ended.stderr.as_str()), (code, stdout, ""), "{options} {path}");
    }
    let shown = host.both(&format!("curl -fsS http://{}/busy", server.address)).await;
    assert_eq!(shown.stderr, "curl: (22) The requested URL returned error: 503\n");
    let timed = host.own(&format!("curl -o /dev/null -w '%{{time_total}}' http://{}/ok", server.address)).await;
    assert!(timed.stdout.parse::<f64>().is_ok_and(|seconds| seconds > 0.0), "{timed:?}");
    let not_listening = TcpSocket::new_v4().expect("a socket");
    not_listening.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    assert_eq!(host.both(&format!("curl -s http://{}", not_listening.local_addr().expect("bound"))).await.code, 7);
}

fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("an authority")
}

#[tokio::test]
async fn a_server_gets_a_request_only_if_its_certificate_is_verified() {
    let (host, mine, key) = (Host::new(&[]), authority("mine"), KeyPair::generate().expect("a key"));
    host.write("mine.pem", &mine.pem());
    host.write("other.pem", &authority("other").pem());
    let certificate = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name").signed_by(&key, &mine);
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.expect("signed").der().clone()],
            PrivateKeyDer::try_from(key.serialize_der()).expect("a key"),
        );
    let server = Server::start(Some(Arc::new(config.expect("they belong together")).into())).await;
    let (address, other_name) = (&server.address, &server.address.replace("127.0.0.1", "localhost"));
    for (file, address, code) in [("other.pem", address, 60), ("mine.pem", other_name, 60), ("none.pem", address, 77)] {
        assert_eq!(host.both(&format!("curl -s --cacert {file} https://{address}/ok")).await.code, code, "{file}");
    }
    assert_eq!(server.requests.load(Ordering::SeqCst), 0);
    assert_eq!(host.both(&format!("curl -s --cacert mine.pem https://{address}/ok")).await.stdout, "ok");
}

#[tokio::test]
async fn a_step_whose_answer_is_lost_is_sent_once_and_holds_the_run_without_a_secret_in_its_reason() {
    let (host, server) = (Host::new(&[]), Server::start(None).await);
    host.write("token", "Authorization: Bearer hunter2\n");
    let agent = agent("[programs.curl]", host.directory.path()).await;
    let address = &server.address;
    let (run, check) =
        (format!("curl -fs -H @token -d a {address}/close?key=hunter2"), format!("curl -fs {address}/ok"));
    let step = job(&run, &check, Some("ok"));
    let CallResult::Rejected { reason } = agent.call(&step, "{}").await else { panic!("a person decides") };
    assert!(reason.contains("exit code 52") && reason.contains("may have been carried out"), "{reason}");
    assert!(!reason.contains("hunter2"), "{reason}");
    assert_eq!(server.requests.load(Ordering::SeqCst), 1);
    assert!(matches!(agent.observe(&step, None).await, Observation::Satisfied { .. }));
}
