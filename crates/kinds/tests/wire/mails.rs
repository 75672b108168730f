//! E-mail to a server that is as strict as common ones are, in the clear and over TLS.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mesh_core::manifest::Receiver;
use mesh_core::model::ids::ServiceId;
use mesh_core::plan::job::{CallResult, Job};
use mesh_core::plan::{Action, AlertPayload};
use mesh_provider_api::Provider;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::jobs;
use super::stub::providers_with;
use crate::Providers;
use crate::tests::authority::CertificateAuthority;

/// When the server speaks TLS.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Tls {
    Never,
    Implicit,
    Starttls,
}

/// Each line that the server got, and whether TLS protected it.
type Transcript = Arc<Mutex<Vec<(bool, String)>>>;

struct Harness {
    providers: Arc<Providers>,
    transcript: Transcript,
    _files: tempfile::TempDir,
}

impl Harness {
    fn transcript(&self) -> Vec<(bool, String)> {
        self.transcript.lock().expect("no holder panics").clone()
    }

    fn has_received(&self, verb: &str) -> bool {
        self.transcript().iter().any(|(_, line)| line.starts_with(verb))
    }
}

/// A mail server for one delivery, which lets its client wait before it greets it.
async fn start_plain(wait: Duration) -> Harness {
    let authority = CertificateAuthority::new();
    start(Tls::Never, wait, (&authority, &authority), |address| format!("smtp://{address}?tls=none")).await
}

/// A mail server whose certificate for `localhost` is from the first CA, and an agent that trusts the second.
async fn start(
    tls: Tls,
    wait: Duration,
    (server_ca, trusted): (&CertificateAuthority, &CertificateAuthority),
    url: impl Fn(&str) -> String,
) -> Harness {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let acceptor = TlsAcceptor::from(server_ca.server(&["localhost"], b"smtp"));
    let transcript = Transcript::default();
    let recorder = Arc::clone(&transcript);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::time::sleep(wait).await;
            // A client that gives up is what some tests are about.
            let _ = serve(stream, tls, &acceptor, &recorder).await;
        }
    });
    let files = tempfile::tempdir().expect("a directory");
    trusted.write(files.path(), "trusted.pem");
    std::fs::write(files.path().join("server"), url(&address)).expect("written");
    let providers = providers_with("http://127.0.0.1:1", Vec::new(), Some(files.path().to_owned())).await;
    Harness { providers, transcript, _files: files }
}

async fn serve(stream: TcpStream, tls: Tls, acceptor: &TlsAcceptor, transcript: &Transcript) -> io::Result<()> {
    if tls == Tls::Implicit {
        return run_session(acceptor.accept(stream).await?, (tls, true, true), transcript).await.map(drop);
    }
    if let Some(stream) = run_session(stream, (tls, false, true), transcript).await? {
        run_session(acceptor.accept(stream).await?, (tls, true, false), transcript).await?;
    }
    Ok(())
}

/// Returns the connection if TLS follows.
async fn run_session<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    (tls, is_encrypted, greets): (Tls, bool, bool),
    transcript: &Transcript,
) -> io::Result<Option<S>> {
    let mut stream = BufReader::new(stream);
    if greets {
        stream.write_all(b"220 mail.example.com\r\n").await?;
        stream.flush().await?;
    }
    let offers = match tls == Tls::Starttls && !is_encrypted {
        true => "250-mail.example.com\r\n250 STARTTLS",
        false => "250-mail.example.com\r\n250 AUTH PLAIN LOGIN",
    };
    let (mut line, mut in_data) = (String::new(), false);
    while stream.read_line(&mut line).await? > 0 {
        let command = line.trim_end().to_owned();
        transcript.lock().expect("no holder panics").push((is_encrypted, command.clone()));
        let is_to = |domain| transcript.lock().expect("no holder panics").iter().any(|(_, line)| line.contains(domain));
        let reply = match command.split_once([' ', ':']).map_or(command.as_str(), |(verb, _)| verb) {
            "." if in_data && is_to("@silent.") => return Ok(None),
            "." if in_data && is_to("@full.") => "452 no space",
            "." if in_data && is_to("@filtered.") => "554 spam",
            "." if in_data => "250 taken",
            _ if in_data => "",
            // As Postfix with reject_non_fqdn_helo_hostname.
            "EHLO" if !command.contains('.') => "504 need fully-qualified hostname",
            "EHLO" => offers,
            "AUTH" => "235 welcome",
            "RCPT" if command.contains("@gone.") => "550 no such person",
            "DATA" => "354 go on",
            "STARTTLS" => "220 begin",
            "QUIT" => "221 bye",
            _ => "250 OK",
        };
        in_data = reply.starts_with("354") || (in_data && reply.is_empty());
        if !reply.is_empty() {
            stream.write_all(format!("{reply}\r\n").as_bytes()).await?;
            stream.flush().await?;
        }
        if command == "STARTTLS" {
            return Ok(Some(stream.into_inner()));
        }
        line.clear();
    }
    Ok(None)
}

fn mail(to: &[&str]) -> Job {
    let alert = AlertPayload {
        service: ServiceId::new("shop").expect("a name"),
        subject: "shop is down".to_owned(),
        message: "It is not moved.".to_owned(),
        key: "shop/blocked/1700000000000".to_owned(),
        resolves: false,
        pages: true,
    };
    let to = to.iter().map(|address| (*address).to_owned()).collect();
    let receiver = Receiver::Email { from: "mesh@example.com".to_owned(), to, server: "server".to_owned() };
    jobs::job("notify-mail", Action::Notify { receiver, alert })
}

fn port(address: &str) -> &str {
    address.rsplit(':').next().expect("an address has a port")
}

#[tokio::test]
async fn ehlo_uses_the_senders_domain_and_rejected_recipients_are_reported() {
    let harness = start_plain(Duration::ZERO).await;
    let result = harness.providers.call(&mail(&["ann@example.com", "bob@gone.example.com"]), "{}").await;
    let reference =
        serde_json::json!({ "answer": "250 taken", "rejected_recipients": ["bob@gone.example.com"] }).to_string();
    assert_eq!(result, CallResult::Accepted { reference });
}

#[tokio::test]
async fn after_the_text_only_a_reply_of_the_server_shows_that_a_mail_was_not_delivered() {
    let send = async |to| {
        let harness = start_plain(Duration::ZERO).await;
        harness.providers.call(&mail(&[to]), "{}").await
    };
    assert!(matches!(send("ann@silent.example.com").await, CallResult::Unknown { .. }));
    assert!(matches!(send("ann@full.example.com").await, CallResult::NotApplied { .. }));
    assert!(matches!(send("ann@filtered.example.com").await, CallResult::Rejected { .. }));
}

#[tokio::test]
async fn a_delivery_may_take_longer_than_one_call() {
    // The stub's providers give a call 1.5 s.
    let harness = start_plain(Duration::from_secs(2)).await;
    let result = harness.providers.call(&mail(&["ann@example.com"]), "{}").await;
    assert_eq!(result, CallResult::Accepted { reference: r#"{"answer":"250 taken"}"#.to_owned() });
}

#[tokio::test]
async fn password_and_mail_go_over_tls_from_the_start_or_by_starttls() {
    let authority = CertificateAuthority::new();
    for (tls, scheme) in [(Tls::Implicit, "smtps"), (Tls::Starttls, "smtp")] {
        let url = |address: &str| format!("{scheme}://ann:hunter2@localhost:{}?ca=trusted.pem", port(address));
        let harness = start(tls, Duration::ZERO, (&authority, &authority), url).await;
        let result = harness.providers.call(&mail(&["ann@example.com"]), "{}").await;
        assert_eq!(result, CallResult::Accepted { reference: r#"{"answer":"250 taken"}"#.to_owned() }, "{tls:?}");
        assert!(
            harness.has_received("AUTH PLAIN ") && harness.has_received("Subject: shop is down"),
            "{:?}",
            harness.transcript()
        );
        let plaintext: Vec<String> =
            harness.transcript().into_iter().filter(|(tls, _)| !tls).map(|(_, line)| line).collect();
        assert!(plaintext.iter().all(|line| line.starts_with("EHLO ") || line == "STARTTLS"), "{tls:?}: {plaintext:?}");
    }
}

#[tokio::test]
async fn a_server_whose_certificate_is_not_trusted_gets_neither_password_nor_mail() {
    let (server_ca, other_ca) = (CertificateAuthority::new(), CertificateAuthority::new());
    for (tls, scheme) in [(Tls::Implicit, "smtps"), (Tls::Starttls, "smtp")] {
        for (host, trusted, hint) in
            [("localhost", &other_ca, "?ca=FILE"), ("127.0.0.1", &server_ca, "not valid for name")]
        {
            let url = |address: &str| format!("{scheme}://ann:hunter2@{host}:{}?ca=trusted.pem", port(address));
            let harness = start(tls, Duration::ZERO, (&server_ca, trusted), url).await;
            let result = harness.providers.call(&mail(&["ann@example.com"]), "{}").await;
            let CallResult::NotApplied { reason } = result else { panic!("{tls:?} {host}: {result:?}") };
            assert!(reason.contains(hint) && !reason.contains("hunter2"), "{tls:?} {host}: {reason}");
            assert!(!harness.has_received("AUTH") && !harness.has_received("MAIL"), "{:?}", harness.transcript());
        }
    }
}

#[tokio::test]
async fn a_server_without_starttls_gets_neither_password_nor_mail() {
    let authority = CertificateAuthority::new();
    let url = |address: &str| format!("smtp://ann:hunter2@localhost:{}?ca=trusted.pem", port(address));
    let harness = start(Tls::Never, Duration::ZERO, (&authority, &authority), url).await;
    let result = harness.providers.call(&mail(&["ann@example.com"]), "{}").await;
    let CallResult::Rejected { reason } = result else { panic!("no attempt will change that: {result:?}") };
    assert!(reason.contains("offers no STARTTLS"), "{reason}");
    assert!(!harness.has_received("AUTH") && !harness.has_received("MAIL"), "{:?}", harness.transcript());
}
