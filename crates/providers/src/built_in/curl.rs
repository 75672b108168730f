//! `curl`: one HTTP/1.1 request over a new connection. It is never repeated, and no redirect is followed.

use std::error::Error;
use std::time::{Duration, Instant};

use http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, HOST, USER_AGENT};
use http::response::Parts;
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::ext::ReasonPhrase;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use url::Position;

use super::{Environment, Failed, MAY_HAVE_RUN, files, print, resolver};
use crate::exchange::{authority, host, port};
use crate::probe::files::Files;
use crate::probe::{Alpn, Trust};
use crate::trouble::chain;
use arguments::{Errors, Part, Source};

pub(super) use arguments::Command;

mod arguments;

const HEAD_BYTES_MAX: usize = 100 * 1024;
/// How long to try one address while the host has others.
const ADDRESS_MAX: Duration = Duration::from_secs(2);

/// The exit codes of curl(1).
mod exit {
    pub const NOT_HTTP: u8 = 1;
    pub const USAGE: u8 = 2;
    pub const RESOLVE: u8 = 6;
    pub const CONNECT: u8 = 7;
    pub const PARTIAL: u8 = 18;
    pub const STATUS: u8 = 22;
    pub const FILE: u8 = 26;
    pub const TIMEOUT: u8 = 28;
    pub const HANDSHAKE: u8 = 35;
    pub const EMPTY: u8 = 52;
    pub const RECEIVE: u8 = 56;
    pub const CERTIFICATE: u8 = 60;
    pub const AUTHORITIES: u8 = 77;
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// How far the request got.
#[derive(Default)]
struct Progress {
    is_sent: bool,
    status: Option<StatusCode>,
}

pub(super) fn reads_variable(name: &str) -> bool {
    matches!(name, "SSL_CERT_FILE" | "SSL_CERT_DIR")
}

pub(super) async fn run(arguments: &[String], environment: &Environment) -> Result<(), Failed> {
    let command = Command::read(arguments).map_err(|reason| failed(exit::USAGE, reason))?;
    let request = request(&command, &files(environment)).await?;
    let (began, mut progress) = (Instant::now(), Progress::default());
    let result = within(command.max_time, transfer(&command, request, environment, &mut progress)).await;
    for part in &command.write_out {
        match part {
            Part::Text(text) => print(text),
            Part::Status => print(format!("{:03}", progress.status.map_or(0, |status| status.as_u16()))),
            Part::Time => print(format!("{:.6}", began.elapsed().as_secs_f64())),
        }
    }
    let is_unknown = progress.is_sent && progress.status.is_none() && !command.method.is_safe();
    result.map_err(|Failed { exit_code, message }| match (is_unknown, command.is_silent) {
        // Even with `-s`: a person must know this before they retry the step.
        (true, _) => Failed { exit_code, message: format!("{message}: {MAY_HAVE_RUN}") },
        (false, true) => Failed { exit_code, message: String::new() },
        (false, false) => Failed { exit_code, message },
    })
}

async fn request(command: &Command, files: &Files) -> Result<Request<Full<Bytes>>, Failed> {
    let usage = |error: &dyn Error| failed(exit::USAGE, error);
    let mut body = Vec::new();
    for source in &command.data {
        if !body.is_empty() && !command.is_json {
            body.push(b'&');
        }
        body.extend(content(source, files).await?);
    }
    let mut headers = HeaderMap::new();
    headers.insert(HOST, HeaderValue::try_from(authority(&command.url)).map_err(|error| usage(&error))?);
    headers.insert(USER_AGENT, HeaderValue::from_static(concat!("mesh-agent/", env!("CARGO_PKG_VERSION"))));
    headers.insert(ACCEPT, HeaderValue::from_static(if command.is_json { "application/json" } else { "*/*" }));
    if !command.data.is_empty() {
        let kind = if command.is_json { "application/json" } else { "application/x-www-form-urlencoded" };
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        headers.insert(CONTENT_LENGTH, body.len().into());
    }
    let mut given = Vec::new();
    for source in &command.headers {
        let lines = content(source, files).await?;
        for line in String::from_utf8_lossy(&lines).lines().filter(|line| !line.trim().is_empty()) {
            given.push(arguments::header(line).map_err(|reason| failed(exit::USAGE, reason))?);
        }
    }
    // A given header replaces the default one. Without a value it only removes it.
    for (name, _) in &given {
        headers.remove(name);
    }
    for (name, value) in given.into_iter().filter(|(_, value)| !value.is_empty()) {
        headers.try_append(name, value).map_err(|error| usage(&error))?;
    }
    let target = &command.url[Position::BeforePath..Position::AfterQuery];
    let builder = Request::builder().method(command.method.clone()).uri(target);
    let mut request = builder.body(Full::from(body)).map_err(|error| usage(&error))?;
    *request.headers_mut() = headers;
    Ok(request)
}

async fn content(source: &Source, files: &Files) -> Result<Vec<u8>, Failed> {
    match source {
        Source::Text(text) => Ok(text.clone().into_bytes()),
        Source::File { name, keeps_newlines } => {
            let mut bytes = files.read(name).await.map_err(|trouble| failed(exit::FILE, trouble))?;
            bytes.retain(|byte| *keeps_newlines || !b"\r\n".contains(byte));
            Ok(bytes)
        }
    }
}

async fn transfer(
    command: &Command,
    request: Request<Full<Bytes>>,
    environment: &Environment,
    progress: &mut Progress,
) -> Result<(), Failed> {
    let stream = within(command.connect_timeout, connect(command, environment)).await?;
    let mut builder = http1::Builder::new();
    builder.max_buf_size(HEAD_BYTES_MAX).title_case_headers(true);
    let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(|error| unanswered(&error))?;
    // An error that ends the connection also fails the request, and is reported there.
    let mut driving = JoinSet::new();
    driving.spawn(connection);
    progress.is_sent = true;
    let (head, mut body) = sender.send_request(request).await.map_err(|error| unanswered(&error))?.into_parts();
    progress.status = Some(head.status);
    let status = head.status.as_u16();
    let refusal = (status >= 400 && command.errors != Errors::Pass)
        .then(|| failed(exit::STATUS, format!("The requested URL returned error: {status}")));
    if command.shows_head && !command.discards {
        print(shown(&head));
    }
    if refusal.is_none() || command.errors == Errors::FailWithBody {
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| failed(exit::PARTIAL, chain(&error)))?;
            if let Some(data) = frame.data_ref().filter(|_| !command.discards) {
                print(data);
            }
        }
    }
    refusal.map_or(Ok(()), Err)
}

async fn connect(command: &Command, environment: &Environment) -> Result<Box<dyn Stream>, Failed> {
    let host = host(&command.url);
    let tcp = reach(&host, port(&command.url), environment).await?;
    if command.url.scheme() == "http" {
        return Ok(Box::new(tcp));
    }
    let trust = Trust::new(files(environment));
    let settings = trust.settings(command.ca_file.as_deref(), Alpn::Http1).await;
    let settings = settings.map_err(|trouble| failed(exit::AUTHORITIES, trouble))?;
    let name = ServerName::try_from(host).map_err(|error| failed(exit::HANDSHAKE, error))?;
    match TlsConnector::from(settings).connect(name, tcp).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) => {
            let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
            let is_certificate = matches!(cause, Some(rustls::Error::InvalidCertificate(_)));
            Err(failed(if is_certificate { exit::CERTIFICATE } else { exit::HANDSHAKE }, format!("TLS: {error}")))
        }
    }
}

async fn reach(host: &str, port: u16, environment: &Environment) -> Result<TcpStream, Failed> {
    let addresses = resolver(environment).addresses(host).await.map_err(|trouble| failed(exit::RESOLVE, trouble))?;
    let (last, others) =
        addresses.split_last().ok_or_else(|| failed(exit::RESOLVE, format!("{host} has no address")))?;
    for address in others {
        if let Ok(Ok(tcp)) = timeout(ADDRESS_MAX, TcpStream::connect((*address, port))).await {
            return Ok(tcp);
        }
    }
    let connected = TcpStream::connect((*last, port)).await;
    connected.map_err(|error| failed(exit::CONNECT, format!("Failed to connect to {host} port {port}: {error}")))
}

async fn within<T>(limit: Option<Duration>, work: impl Future<Output = Result<T, Failed>>) -> Result<T, Failed> {
    let Some(limit) = limit else { return work.await };
    let late = || failed(exit::TIMEOUT, format!("Operation timed out after {} milliseconds", limit.as_millis()));
    timeout(limit, work).await.unwrap_or_else(|_| Err(late()))
}

fn shown(head: &Parts) -> Vec<u8> {
    let usual = head.status.canonical_reason().unwrap_or_default().as_bytes();
    let reason = head.extensions.get::<ReasonPhrase>().map_or(usual, ReasonPhrase::as_bytes);
    let mut text = [format!("{:?} {} ", head.version, head.status.as_u16()).as_bytes(), reason, b"\r\n"].concat();
    for (name, value) in &head.headers {
        text.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    text.extend(b"\r\n");
    text
}

fn unanswered(error: &hyper::Error) -> Failed {
    if error.is_incomplete_message() {
        return failed(exit::EMPTY, "Empty reply from server");
    }
    failed(if error.is_parse() { exit::NOT_HTTP } else { exit::RECEIVE }, chain(error))
}

/// No message has the URL's path, a header or the body: they may hold a secret, and messages are kept in the log.
fn failed(exit_code: u8, reason: impl std::fmt::Display) -> Failed {
    Failed { exit_code, message: format!("curl: ({exit_code}) {reason}") }
}
