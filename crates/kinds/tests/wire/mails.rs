//! E-mail to a server that is as strict as common ones are, in the clear and over TLS.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mesh_core::manifest::Outlet;
use mesh_core::model::ids::ServiceId;
use mesh_core::plan::job::{CallResult, Job};
use mesh_core::plan::{Action, Alert};
use mesh_provider_api::Provider;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::jobs;
use super::stub::providers_with;
use crate::Providers;
use crate::tests::authority::Authority;

/// When the server speaks TLS.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Tls {
    Never,
    FromTheStart,
    OnRequest,
}

/// Each line that the server got, and whether TLS protected it.
type Heard = Arc<Mutex<Vec<(bool, String)>>>;

struct Rig {
    providers: Arc<Providers>,
    heard: Heard,
    _files: tempfile::TempDir,
}

impl Rig {
    fn heard(&self) -> Vec<(bool, String)> {
        self.heard.lock().expect("no holder panics").clone()
    }

    fn heard_of(&self, verb: &str) -> bool {
        self.heard().iter().any(|(_, line)| line.starts_with(verb))
    }
}

/// A mail server for one delivery, which lets its client wait before it greets it.
async fn rig(wait: Duration) -> Rig {
    let authority = Authority::new();
    start(Tls::Never, wait, (&authority, &authority), |address| format!("smtp://{address}?tls=none")).await
}

/// A mail server whose certificate for `localhost` is of the first authority, and an agent that trusts the second.
async fn start(
    tls: Tls,
    wait: Duration,
    (theirs, trusted): (&Authority, &Authority),
    url: impl Fn(&str) -> String,
) -> Rig {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let acceptor = TlsAcceptor::from(theirs.server(&["localhost"], b"smtp"));
    let heard = Heard::default();
    let kept = Arc::clone(&heard);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::time::sleep(wait).await;
            // A client that gives up is what some tests are about.
            let _ = serve(stream, tls, &acceptor, &kept).await;
        }
    });
    let files = tempfile::tempdir().expect("a directory");
    trusted.write(files.path(), "trusted.pem");
    std::fs::write(files.path().join("server"), url(&address)).expect("written");
    let providers = providers_with("http://127.0.0.1:1", Vec::new(), Some(files.path().to_owned())).await;
    Rig { providers, heard, _files: files }
}

async fn serve(stream: TcpStream, tls: Tls, acceptor: &TlsAcceptor, heard: &Heard) -> io::Result<()> {
    if tls == Tls::FromTheStart {
        return talk(acceptor.accept(stream).await?, (tls, true, true), heard).await.map(drop);
    }
    if let Some(stream) = talk(stream, (tls, false, true), heard).await? {
        talk(acceptor.accept(stream).await?, (tls, true, false), heard).await?;
    }
    Ok(())
}

/// Returns the connection if TLS follows.
async fn talk<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    (tls, protected, greets): (Tls, bool, bool),
    heard: &Heard,
) -> io::Result<Option<S>> {
    let mut stream = BufReader::new(stream);
    if greets {
        stream.write_all(b"220 mail.example.com\r\n").await?;
        stream.flush().await?;
    }
    let offers = match tls == Tls::OnRequest && !protected {
        true => "250-mail.example.com\r\n250 STARTTLS",
        false => "250-mail.example.com\r\n250 AUTH PLAIN LOGIN",
    };
    let (mut line, mut is_text) = (String::new(), false);
    while stream.read_line(&mut line).await? > 0 {
        let said = line.trim_end().to_owned();
        heard.lock().expect("no holder panics").push((protected, said.clone()));
        let is_to = |domain| heard.lock().expect("no holder panics").iter().any(|(_, line)| line.contains(domain));
        let answer = match said.split_once([' ', ':']).map_or(said.as_str(), |(verb, _)| verb) {
            "." if is_text && is_to("@silent.") => return Ok(None),
            "." if is_text && is_to("@full.") => "452 no space",
            "." if is_text && is_to("@filtered.") => "554 spam",
            "." if is_text => "250 taken",
            _ if is_text => "",
            // As Postfix with reject_non_fqdn_helo_hostname.
            "EHLO" if !said.contains('.') => "504 need fully-qualified hostname",
            "EHLO" => offers,
            "AUTH" => "235 welcome",
            "RCPT" if said.contains("@gone.") => "550 no such person",
            "DATA" => "354 go on",
            "STARTTLS" => "220 begin",
            "QUIT" => "221 bye",
            _ => "250 OK",
        };
        is_text = answer.starts_with("354") || (is_text && answer.is_empty());
        if !answer.is_empty() {
            stream.write_all(format!("{answer}\r\n").as_bytes()).await?;
            stream.flush().await?;
        }
        if said == "STARTTLS" {
            return Ok(Some(stream.into_inner()));
        }
        line.clear();
    }
    Ok(None)
}

fn mail(to: &[&str]) -> Job {
    let alert = Alert {
        service: ServiceId::new("maip").expect("a name"),
        subject: "maip is down".to_owned(),
        message: "It is not moved.".to_owned(),
        key: "maip/blocked/1700000000000".to_owned(),
        closes: false,
        pages: true,
    };
    let to = to.iter().map(|address| (*address).to_owned()).collect();
    let outlet = Outlet::Email { from: "mesh@example.com".to_owned(), to, server: "server".to_owned() };
    jobs::job("notify-mail", Action::Notify { outlet, alert })
}

fn port(address: &str) -> &str {
    address.rsplit(':').next().expect("an address has a port")
}

#[tokio::test]
async fn a_server_is_greeted_by_the_senders_domain_and_says_whom_it_refuses() {
    let rig = rig(Duration::ZERO).await;
    let result = rig.providers.call(&mail(&["ann@example.com", "bob@gone.example.com"]), "{}").await;
    let reference =
        serde_json::json!({ "answer": "250 taken", "rejected_recipients": ["bob@gone.example.com"] }).to_string();
    assert_eq!(result, CallResult::Accepted { reference });
}

#[tokio::test]
async fn after_the_text_only_a_reply_of_the_server_shows_that_a_mail_was_not_delivered() {
    let send = async |to| {
        let rig = rig(Duration::ZERO).await;
        rig.providers.call(&mail(&[to]), "{}").await
    };
    assert!(matches!(send("ann@silent.example.com").await, CallResult::Unknown { .. }));
    assert!(matches!(send("ann@full.example.com").await, CallResult::NotApplied { .. }));
    assert!(matches!(send("ann@filtered.example.com").await, CallResult::Rejected { .. }));
}

#[tokio::test]
async fn a_delivery_may_take_longer_than_one_call() {
    // The stub's providers give a call 1.5 s.
    let rig = rig(Duration::from_secs(2)).await;
    let result = rig.providers.call(&mail(&["ann@example.com"]), "{}").await;
    assert_eq!(result, CallResult::Accepted { reference: r#"{"answer":"250 taken"}"#.to_owned() });
}

#[tokio::test]
async fn password_and_mail_go_over_tls_from_the_start_or_by_starttls() {
    let authority = Authority::new();
    for (tls, scheme) in [(Tls::FromTheStart, "smtps"), (Tls::OnRequest, "smtp")] {
        let url = |address: &str| format!("{scheme}://ann:hunter2@localhost:{}?ca=trusted.pem", port(address));
        let rig = start(tls, Duration::ZERO, (&authority, &authority), url).await;
        let result = rig.providers.call(&mail(&["ann@example.com"]), "{}").await;
        assert_eq!(result, CallResult::Accepted { reference: r#"{"answer":"250 taken"}"#.to_owned() }, "{tls:?}");
        assert!(rig.heard_of("AUTH PLAIN ") && rig.heard_of("Subject: maip is down"), "{:?}", rig.heard());
        let open: Vec<String> = rig.heard().into_iter().filter(|(tls, _)| !tls).map(|(_, line)| line).collect();
        assert!(open.iter().all(|line| line.starts_with("EHLO ") || line == "STARTTLS"), "{tls:?}: {open:?}");
    }
}

#[tokio::test]
async fn a_server_whose_certificate_is_not_trusted_gets_neither_password_nor_mail() {
    let (theirs, ours) = (Authority::new(), Authority::new());
    for (tls, scheme) in [(Tls::FromTheStart, "smtps"), (Tls::OnRequest, "smtp")] {
        for (host, trusted, hint) in [("localhost", &ours, "?ca=FILE"), ("127.0.0.1", &theirs, "not valid for name")] {
            let url = |address: &str| format!("{scheme}://ann:hunter2@{host}:{}?ca=trusted.pem", port(address));
            let rig = start(tls, Duration::ZERO, (&theirs, trusted), url).await;
            let result = rig.providers.call(&mail(&["ann@example.com"]), "{}").await;
            let CallResult::NotApplied { reason } = result else { panic!("{tls:?} {host}: {result:?}") };
            assert!(reason.contains(hint) && !reason.contains("hunter2"), "{tls:?} {host}: {reason}");
            assert!(!rig.heard_of("AUTH") && !rig.heard_of("MAIL"), "{:?}", rig.heard());
        }
    }
}

#[tokio::test]
async fn a_server_without_starttls_gets_neither_password_nor_mail() {
    let authority = Authority::new();
    let url = |address: &str| format!("smtp://ann:hunter2@localhost:{}?ca=trusted.pem", port(address));
    let rig = start(Tls::Never, Duration::ZERO, (&authority, &authority), url).await;
    let result = rig.providers.call(&mail(&["ann@example.com"]), "{}").await;
    let CallResult::Rejected { reason } = result else { panic!("no attempt will change that: {result:?}") };
    assert!(reason.contains("offers no STARTTLS"), "{reason}");
    assert!(!rig.heard_of("AUTH") && !rig.heard_of("MAIL"), "{:?}", rig.heard());
}
