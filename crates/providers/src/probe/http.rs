//! One GET over a fresh connection. Redirects are not followed, because they would probe a different server.

use std::net::SocketAddr;
use std::time::Duration;

use http::uri::Scheme;
use http::{Request, Uri};
use http_body_util::{BodyExt, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use mesh_provider_api::probe::HttpProbe;
use tokio::task::JoinSet;

use super::deadline::Deadline;
use super::dial::{DialedStream, Dialer, Transport};
use super::tls::Alpn;
use crate::probe_error::{ProbeError, cause, chain};

/// Maximum length of a body that is searched for the expected text.
pub(crate) const BODY_MAX: usize = 64 * 1024;
/// Maximum length shown of an unexpected body.
const EXCERPT_MAX: usize = 120;
/// Maximum size of the headers. No health endpoint sends more.
const HEAD_BYTES_MAX: usize = 64 * 1024;
const TOO_MANY_REQUESTS: u16 = 429;

/// The options of a request besides its URL.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestOptions<'a> {
    pub ca_file: Option<&'a str>,
    pub token: Option<&'a str>,
    pub host: Option<&'a str>,
    pub server_name: Option<&'a str>,
}

/// The result of an HTTP request.
#[derive(Clone, Debug)]
pub(crate) struct HttpProbeResult {
    pub address: SocketAddr,
    pub status: u16,
    pub latency: Duration,
}

/// A parsed URL.
pub(crate) struct ParsedUrl {
    pub uri: Uri,
    pub host: String,
    pub port: u16,
    pub is_https: bool,
}

/// An answer whose body is still to be read.
pub(crate) struct Response {
    pub address: SocketAddr,
    pub status: u16,
    body: Incoming,
    /// Ends with the answer.
    _connection: JoinSet<()>,
}

impl Dialer {
    pub(crate) async fn http(&self, request: &HttpProbe, timeout: Duration) -> Result<HttpProbeResult, ProbeError> {
        let HttpProbe { url, expect_status, body_contains, latency_max, ca_file, host, server_name } = request;
        let deadline = Deadline::after(timeout);
        let options = RequestOptions {
            ca_file: ca_file.as_deref(),
            token: None,
            host: host.as_deref(),
            server_name: server_name.as_deref().or(host.as_deref()),
        };
        let response = self.get(url, options, deadline).await?;
        let (status, address) = (response.status, response.address);
        if status != *expect_status {
            let text = format!("status {status} from {address}, expected {expect_status}");
            return Err(match status {
                TOO_MANY_REQUESTS => ProbeError::prober(format!("{text}: rate limited")),
                300..=399 => ProbeError::Unhealthy(format!("{text}; redirects are not followed")),
                _ => ProbeError::Unhealthy(text),
            });
        }
        if let Some(expected) = body_contains {
            let body = response.body(BODY_MAX, deadline).await?;
            let body = String::from_utf8_lossy(&body);
            if !body.contains(expected.as_str()) {
                let excerpt: String = body.chars().take(EXCERPT_MAX).collect();
                let text =
                    format!("status {status} from {address}, but its body does not contain {expected:?}: {excerpt:?}");
                return Err(ProbeError::Unhealthy(text));
            }
        }
        let latency = deadline.elapsed();
        check_latency(latency, *latency_max, &format!("status {status} from {address}"))?;
        Ok(HttpProbeResult { address, status, latency })
    }

    /// Sends a GET and waits for the head of the answer.
    pub(crate) async fn get(
        &self,
        url: &str,
        options: RequestOptions<'_>,
        deadline: Deadline,
    ) -> Result<Response, ProbeError> {
        let parsed_url = ParsedUrl::from_url(url)?;
        let RequestOptions { ca_file, server_name, .. } = options;
        let transport = if parsed_url.is_https {
            Transport::Tls { ca_file, alpn: Alpn::Http1, server_name }
        } else {
            Transport::Plain
        };
        let dialed = self.dial(&parsed_url.host, parsed_url.port, transport, deadline).await?;
        let timeout_message = format!("{} accepted a connection, but gave no answer", dialed.address);
        deadline.run_on_target(&timeout_message, send_request(dialed, &parsed_url, options)).await
    }
}

/// Fails if the latency exceeds `latency_max`.
pub(crate) fn check_latency(
    latency: Duration,
    latency_max: Option<Duration>,
    description: &str,
) -> Result<(), ProbeError> {
    match latency_max.filter(|max| latency > *max) {
        Some(max) => {
            let (took, max) = (latency.as_millis(), max.as_millis());
            Err(ProbeError::Unhealthy(format!("{description}, but only after {took} ms, more than {max} ms")))
        }
        None => Ok(()),
    }
}

async fn send_request(
    dialed: DialedStream,
    parsed_url: &ParsedUrl,
    options: RequestOptions<'_>,
) -> Result<Response, ProbeError> {
    let DialedStream { address, stream, tls_error } = dialed;
    let failed = |error: hyper::Error| tls_error.probe_error(address).unwrap_or_else(|| classify(address, &error));
    let handshake = http1::Builder::new().max_buf_size(HEAD_BYTES_MAX).handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(failed)?;
    let mut connection_task = JoinSet::new();
    connection_task.spawn(async move {
        // An error that ends the connection also fails the request, and is reported there.
        let _ = connection.await;
    });
    let path = parsed_url.uri.path_and_query().map_or("/", |path| path.as_str());
    let url_host = parsed_url.uri.authority().map_or(parsed_url.host.as_str(), |authority| authority.as_str());
    let host = options.host.unwrap_or(url_host);
    let mut request = Request::get(path)
        .header("host", host)
        .header("user-agent", concat!("mesh-agent/", env!("CARGO_PKG_VERSION")))
        .header("accept", "*/*")
        .header("connection", "close");
    if let Some(token) = options.token {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let request = request
        .body(Empty::<Bytes>::new())
        .map_err(|error| ProbeError::prober(format!("cannot build the request: {error}")))?;
    let response = sender.send_request(request).await.map_err(failed)?;
    Ok(Response {
        address,
        status: response.status().as_u16(),
        body: response.into_body(),
        _connection: connection_task,
    })
}

/// Classifies the error of a request that was in progress.
fn classify(address: SocketAddr, error: &hyper::Error) -> ProbeError {
    if error.is_incomplete_message() {
        return ProbeError::Target(format!("{address} closed the connection before it answered"));
    }
    if error.is_parse() {
        return ProbeError::Target(format!("{address} does not speak HTTP: {}", chain(error)));
    }
    match cause::<std::io::Error>(error) {
        Some(io) => ProbeError::io("waiting for the answer", address, io),
        None => ProbeError::Target(format!("{address}: {}", chain(error))),
    }
}

impl Response {
    /// Reads up to `bytes_max` bytes of the body.
    pub(crate) async fn body(mut self, bytes_max: usize, deadline: Deadline) -> Result<Vec<u8>, ProbeError> {
        let address = self.address;
        let reading = async {
            let mut read = Vec::new();
            while let Some(frame) = self.body.frame().await {
                let frame = frame.map_err(|error| {
                    ProbeError::Target(format!("the response from {address} was interrupted: {}", chain(&error)))
                })?;
                let data = frame.into_data().unwrap_or_default();
                let remaining = bytes_max.saturating_sub(read.len());
                read.extend(data.iter().take(remaining));
                if remaining <= data.len() {
                    break;
                }
            }
            Ok(read)
        };
        deadline.run_on_target(&format!("{address} sent headers, but the body did not arrive"), reading).await
    }
}

impl ParsedUrl {
    pub(crate) fn from_url(url: &str) -> Result<Self, ProbeError> {
        let invalid = |reason: &str| ProbeError::prober(format!("{url:?} is not a URL that can be probed: {reason}"));
        let uri: Uri = url.parse().map_err(|error: http::uri::InvalidUri| invalid(&error.to_string()))?;
        let is_https = match uri.scheme() {
            Some(scheme) if *scheme == Scheme::HTTPS => true,
            Some(scheme) if *scheme == Scheme::HTTP => false,
            _ => return Err(invalid("it is neither http nor https")),
        };
        let host = uri.host().filter(|host| !host.is_empty()).ok_or_else(|| invalid("it names no host"))?.to_owned();
        let port = uri.port_u16().unwrap_or(if is_https { 443 } else { 80 });
        Ok(Self { uri, host, port, is_https })
    }
}
