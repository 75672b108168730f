//! A fresh connection to a freshly resolved address, with a distinct error message for each step.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use lettre::transport::smtp::client::AsyncTokioStream;
use mesh_provider_api::config::ProvidersConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::deadline::Deadline;
use super::files::CredentialFiles;
use super::tls::{Alpn, TrustStore};
use super::tls_errors;
use crate::dns::Resolver;
use crate::probe_error::{ProbeError, cause};

/// Even with many addresses each one gets this long: a connection to the farthest region takes 0.3 s.
const ADDRESS_TIMEOUT_MIN: Duration = Duration::from_millis(400);

#[derive(Clone, Debug)]
pub struct Dialer {
    pub resolver: Resolver,
    pub(crate) trust: Arc<TrustStore>,
}

/// How a connection is wrapped.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Transport<'a> {
    Plain,
    Tls {
        ca_file: Option<&'a str>,
        alpn: Alpn,
        /// The name that the certificate must have; by default the host's.
        server_name: Option<&'a str>,
    },
}

pub(crate) struct DialedStream {
    pub address: SocketAddr,
    pub stream: Stream,
    pub tls_error: TlsErrorSlot,
}

#[derive(Debug)]
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>, TlsErrorSlot),
}

/// The TLS error that occurred after the handshake. In TLS 1.3 a server's demand for a client certificate shows only
/// then, and the HTTP/2 layer discards that error.
#[derive(Clone, Debug, Default)]
pub(crate) struct TlsErrorSlot(Arc<OnceLock<rustls::Error>>);

impl TlsErrorSlot {
    pub(crate) fn probe_error(&self, address: SocketAddr) -> Option<ProbeError> {
        self.0.get().map(|error| tls_errors::classify(address, error))
    }

    fn record<T>(&self, polled: Poll<std::io::Result<T>>) -> Poll<std::io::Result<T>> {
        if let Poll::Ready(Err(error)) = &polled
            && let Some(error) = tls_cause(error)
        {
            // Keep only the first error, which is the cause of the others.
            let _ = self.0.set(error.clone());
        }
        polled
    }

    /// Reads once more, because a server may have sent an alert before it closed the connection.
    fn record_final_alert(&self, stream: &mut TlsStream<TcpStream>, cx: &mut Context<'_>) {
        let mut buffer = [0u8; 1];
        let _ = self.record(Pin::new(stream).poll_read(cx, &mut ReadBuf::new(&mut buffer)));
    }
}

fn tls_cause(error: &std::io::Error) -> Option<&rustls::Error> {
    cause::<rustls::Error>(error.get_ref()? as &(dyn std::error::Error + 'static))
}

impl Dialer {
    pub(crate) fn new(config: &ProvidersConfig, resolver: Resolver) -> Self {
        let files = CredentialFiles { dir: config.credentials_dir.clone() };
        Self { resolver, trust: Arc::new(TrustStore::new(files)) }
    }

    pub(crate) async fn dial(
        &self,
        host: &str,
        port: u16,
        transport: Transport<'_>,
        deadline: Deadline,
    ) -> Result<DialedStream, ProbeError> {
        let (address, tcp) = self.connect(host, port, deadline).await?;
        let tls_error = TlsErrorSlot::default();
        let stream = match transport {
            Transport::Plain => Stream::Plain(tcp),
            Transport::Tls { ca_file, alpn, server_name } => {
                let settings = self.trust.settings(ca_file, alpn);
                let settings = deadline.run_on_dependency("the CA certificates could not be read", settings).await?;
                let host = server_name.unwrap_or(host);
                let bare = host.trim_start_matches('[').trim_end_matches(']').to_owned();
                let name = ServerName::try_from(bare)
                    .map_err(|_| ProbeError::prober(format!("{host} is not a valid name for a certificate")))?;
                let handshake = async {
                    let result = TlsConnector::from(settings).connect(name, tcp).await;
                    result.map_err(|error| classify_handshake(address, &error))
                };
                let timeout_message = format!("{address} accepted a connection, but no TLS handshake was done");
                Stream::Tls(Box::new(deadline.run_on_target(&timeout_message, handshake).await?), tls_error.clone())
            }
        };
        Ok(DialedStream { address, stream, tls_error })
    }

    /// The first address that accepts.
    pub(crate) async fn connect(
        &self,
        host: &str,
        port: u16,
        deadline: Deadline,
    ) -> Result<(SocketAddr, TcpStream), ProbeError> {
        let resolving = self.resolver.addresses(host);
        let addresses = deadline.run_on_dependency(&format!("no resolver answered for {host}"), resolving).await?;
        let count = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
        let mut worst = None;
        for (left, ip) in (1..=count).rev().zip(addresses) {
            let address = SocketAddr::new(ip, port);
            let share = (deadline.remaining() / left).max(ADDRESS_TIMEOUT_MIN.min(deadline.remaining()));
            let failure = match tokio::time::timeout(share, TcpStream::connect(address)).await {
                Ok(Ok(tcp)) => {
                    // Only the delay of small packets depends on it.
                    let _ = tcp.set_nodelay(true);
                    return Ok((address, tcp));
                }
                Ok(Err(error)) => ProbeError::io("connecting", address, &error),
                Err(_) => ProbeError::Target(format!("no connection to {address} within {} ms", share.as_millis())),
            };
            // A failure that is evidence about the target takes precedence over an address that this agent cannot
            // probe.
            if !matches!((&worst, &failure), (Some(ProbeError::Target(_)), ProbeError::Prober(_))) {
                worst = Some(failure);
            }
        }
        Err(worst.unwrap_or_else(|| ProbeError::Target(format!("{host} has no address"))))
    }
}

/// Classifies a failed TLS handshake.
pub(crate) fn classify_handshake(address: SocketAddr, error: &std::io::Error) -> ProbeError {
    match tls_cause(error) {
        Some(error) => tls_errors::classify(address, error),
        None => ProbeError::io("TLS handshake", address, error),
    }
}

impl AsyncTokioStream for Stream {
    fn peer_addr(&self) -> std::io::Result<SocketAddr> {
        match self {
            Self::Plain(stream) => stream.peer_addr(),
            Self::Tls(stream, _) => stream.get_ref().0.peer_addr(),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Tls(stream, tls_error) => tls_error.record(Pin::new(stream.as_mut()).poll_read(cx, buf)),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<std::io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Tls(stream, tls_error) => {
                let written = Pin::new(stream.as_mut()).poll_write(cx, buf);
                if matches!(written, Poll::Ready(Err(_))) {
                    tls_error.record_final_alert(stream, cx);
                }
                written
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream, tls_error) => {
                let flushed = Pin::new(stream.as_mut()).poll_flush(cx);
                if matches!(flushed, Poll::Ready(Err(_))) {
                    tls_error.record_final_alert(stream, cx);
                }
                flushed
            }
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream, _) => Pin::new(stream.as_mut()).poll_shutdown(cx),
        }
    }
}
