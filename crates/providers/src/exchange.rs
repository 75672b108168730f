//! One HTTP request over a fresh connection. Errors distinguish a request that was certainly not delivered from one
//! that may have been.

use std::net::SocketAddr;

use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::task::JoinSet;
use url::{Host, Url};

use crate::probe::{Alpn, Deadline, DialedStream, Dialer, Transport};
use crate::probe_error::chain;

const HEAD_BYTES_MAX: usize = 64 * 1024;

pub(crate) struct HttpResponse {
    pub address: SocketAddr,
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// Empty if the body exceeded the limit or did not arrive.
    pub body: Bytes,
}

pub(crate) enum ExchangeError {
    NotSent(String),
    /// It was sent, and no answer came.
    Unknown(String),
}

/// Connects to the host of `url`. `ca_file` names CAs in addition to the system's.
pub(crate) async fn dial(
    dialer: &Dialer,
    url: &Url,
    ca_file: Option<&str>,
    deadline: Deadline,
) -> Result<DialedStream, String> {
    let transport = match url.scheme() {
        "https" => Transport::Tls { ca_file, alpn: Alpn::Http1, server_name: None },
        "smtps" => Transport::Tls { ca_file, alpn: Alpn::Disabled, server_name: None },
        _ => Transport::Plain,
    };
    dialer.dial(&host(url), port(url), transport, deadline).await.map_err(|error| error.to_string())
}

/// As a connection needs it: an IPv6 address without brackets.
pub(crate) fn host(url: &Url) -> String {
    match url.host() {
        Some(Host::Ipv6(address)) => address.to_string(),
        Some(host) => host.to_string(),
        None => String::new(),
    }
}

pub(crate) fn port(url: &Url) -> u16 {
    let default = match url.scheme() {
        "https" => 443,
        "http" => 80,
        "smtps" => 465,
        _ => 587,
    };
    url.port().unwrap_or(default)
}

/// The value of the `Host` header.
pub(crate) fn authority(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

pub(crate) async fn exchange(
    dialer: &Dialer,
    url: &Url,
    request: Request<Full<Bytes>>,
    body_max: usize,
    deadline: Deadline,
) -> Result<HttpResponse, ExchangeError> {
    let dialed = dial(dialer, url, None, deadline).await.map_err(ExchangeError::NotSent)?;
    let address = dialed.address;
    let describe = |error: hyper::Error| format!("{address}: {}", chain(&error));
    let handshake = http1::Builder::new().max_buf_size(HEAD_BYTES_MAX).handshake(TokioIo::new(dialed.stream));
    let (mut sender, connection) = handshake.await.map_err(|error| ExchangeError::NotSent(describe(error)))?;
    let mut connection_task = JoinSet::new();
    connection_task.spawn(async move {
        // An error that ends the connection also fails the request, and is reported there.
        let _ = connection.await;
    });
    let timeout_error = |millis| ExchangeError::Unknown(format!("no answer from {address} within {millis} ms"));
    let sending = async { sender.send_request(request).await.map_err(|error| ExchangeError::Unknown(describe(error))) };
    let (head, body) = deadline.run(timeout_error, sending).await?.into_parts();
    let reading = async { Limited::new(body, body_max).collect().await.map_err(|_| ()) };
    let body = deadline.run(|_| (), reading).await.map(|body| body.to_bytes()).unwrap_or_default();
    Ok(HttpResponse { address, status: head.status, headers: head.headers, body })
}
