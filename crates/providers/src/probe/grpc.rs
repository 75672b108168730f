//! `grpc.health.v1.Health/Check`, plain or over TLS.

use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use mesh_provider_api::probe::GrpcProbe;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::deadline::Deadline;
use super::dial::{DialedStream, Dialer, Transport};
use super::http::{ParsedUrl, check_latency};
use super::tls::Alpn;
use crate::probe_error::{ProbeError, chain};

/// An answer has ten bytes.
const MESSAGE_BYTES_MAX: usize = 64 * 1024;
const EXCERPT_MAX: usize = 200;

impl Dialer {
    pub(crate) async fn grpc(&self, request: &GrpcProbe, timeout: Duration) -> Result<Duration, ProbeError> {
        let GrpcProbe { target, service, latency_max, ca_file, server_name } = request;
        let deadline = Deadline::after(timeout);
        let parsed_url = ParsedUrl::from_url(target)?;
        let transport = match parsed_url.is_https {
            true => {
                Transport::Tls { ca_file: ca_file.as_deref(), alpn: Alpn::Http2, server_name: server_name.as_deref() }
            }
            false => Transport::Plain,
        };
        let connection = self.dial(&parsed_url.host, parsed_url.port, transport, deadline).await?;
        let address = connection.address;
        let timeout_message = format!("{address} accepted a connection, but gave no answer");
        let status = deadline.run_on_target(&timeout_message, check_health(connection, &parsed_url, service)).await?;
        let latency = deadline.elapsed();
        let prefix = if service.is_empty() { String::new() } else { format!("{service} at ") };
        match status {
            ServingStatus::Serving => check_latency(latency, *latency_max, &format!("{prefix}{address} is serving"))?,
            ServingStatus::NotServing => {
                return Err(ProbeError::Unhealthy(format!("{prefix}{address} reports NOT_SERVING")));
            }
            ServingStatus::Unknown => return Err(ProbeError::Unhealthy(format!("{prefix}{address} reports UNKNOWN"))),
            ServingStatus::ServiceUnknown => {
                return Err(ProbeError::Unhealthy(format!("{address} has no service {service:?}")));
            }
        }
        Ok(latency)
    }
}

async fn check_health(
    connection: DialedStream,
    parsed_url: &ParsedUrl,
    service: &str,
) -> Result<ServingStatus, ProbeError> {
    let (address, tls_error) = (connection.address, connection.tls_error.clone());
    let channel = channel(connection, parsed_url).await?;
    let mut client = HealthClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let request = Request::new(HealthCheckRequest { service: service.to_owned() });
    let response = client.check(request).await;
    let response = response
        .map_err(|status| tls_error.probe_error(address).unwrap_or_else(|| classify(address, service, &status)))?;
    ServingStatus::try_from(response.into_inner().status)
        .map_err(|_| ProbeError::Target(format!("{address} returned an invalid gRPC health status")))
}

/// A channel that uses only the already open connection.
async fn channel(connection: DialedStream, parsed_url: &ParsedUrl) -> Result<Channel, ProbeError> {
    let DialedStream { address, stream, tls_error } = connection;
    let authority = parsed_url.uri.authority().map_or_else(|| address.to_string(), ToString::to_string);
    // The connector has already done TLS; with `https` tonic would do it again.
    let endpoint = Endpoint::from_shared(format!("http://{authority}"))
        .map_err(|error| ProbeError::prober(format!("{authority} cannot be probed: {}", chain(&error))))?
        .origin(parsed_url.uri.clone());
    let once = Mutex::new(Some(TokioIo::new(stream)));
    let connector = tower::service_fn(move |_| {
        let taken = once.lock().unwrap_or_else(PoisonError::into_inner).take();
        std::future::ready(taken.ok_or_else(|| std::io::Error::from(std::io::ErrorKind::ConnectionReset)))
    });
    endpoint.connect_with_connector(connector).await.map_err(|error| {
        let otherwise = || ProbeError::Target(format!("{address} does not speak HTTP/2: {}", chain(&error)));
        tls_error.probe_error(address).unwrap_or_else(otherwise)
    })
}

fn classify(address: SocketAddr, service: &str, status: &Status) -> ProbeError {
    let message: String = status.message().chars().take(EXCERPT_MAX).collect();
    #[expect(clippy::wildcard_enum_match_arm, reason = "all other gRPC codes are treated alike")]
    match status.code() {
        Code::NotFound => ProbeError::Target(format!("{address} has no service {service:?}")),
        Code::Unimplemented => ProbeError::Target(format!("{address} speaks gRPC, but has no health service")),
        Code::ResourceExhausted => ProbeError::prober(format!("{address} rate limited the probe: {message}")),
        Code::Unauthenticated | Code::PermissionDenied => {
            ProbeError::prober(format!("{address} denies access to this agent: {}: {message}", status.code()))
        }
        Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled if is_connection_closed(status) => {
            ProbeError::Target(format!("{address} closed the connection before it answered"))
        }
        code => ProbeError::Target(format!("{address} answered {code:?}: {message}")),
    }
}

/// Did the connection end, rather than the server answer?
fn is_connection_closed(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}
