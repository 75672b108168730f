//! Runs one health probe against one region. Scheduling and conclusions are decided elsewhere.

use std::time::Duration;

use aws_config::SdkConfig;
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_provider_api::config::ProvidersConfig;
use mesh_provider_api::probe::ProbeRequest;

use crate::aws::cloudwatch::CloudWatch;
use crate::dns::Resolver;
use crate::probe_error::ProbeError;

pub mod aws_status;
mod cloudwatch;
mod deadline;
mod dial;
mod dns;
pub mod files;
mod grpc;
mod http;
pub(crate) mod prometheus;
mod regional_clients;
mod tcp;
mod tls;
mod tls_errors;

pub use dial::Dialer;

pub(crate) use deadline::Deadline;
pub(crate) use dial::{DialedStream, Transport, classify_handshake as handshake_failure};
pub(crate) use http::HttpProbeResult;
pub(crate) use tls::Alpn;

pub(crate) fn is_url(url: &str) -> bool {
    http::ParsedUrl::from_url(url).is_ok()
}

/// Runs probes.
#[derive(Debug)]
pub struct Prober {
    dialer: Dialer,
    regional_clients: regional_clients::RegionalClients,
}

impl Prober {
    pub(crate) fn new(config: &ProvidersConfig, regional: SdkConfig, resolver: Resolver) -> Self {
        Self {
            dialer: Dialer::new(config, resolver),
            regional_clients: regional_clients::RegionalClients::new(
                regional,
                config.aws.cloudwatch_period_s,
                config.aws.call_timeout,
            ),
        }
    }

    pub(crate) const fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// The CloudWatch client for a region that may be down.
    pub(crate) fn cloudwatch_of(&self, region: &RegionId) -> CloudWatch {
        self.regional_clients.cloudwatch(region)
    }

    /// Runs one probe within `timeout`.
    pub(crate) async fn probe(
        &self,
        request: &ProbeRequest,
        region: &RegionId,
        timeout: Duration,
        now: Timestamp,
    ) -> Result<Duration, ProbeError> {
        match request {
            ProbeRequest::Http(http) => self.dialer.http(http, timeout).await.map(|result| result.latency),
            ProbeRequest::Tcp { address } => self.dialer.tcp(address, timeout).await,
            ProbeRequest::Grpc(grpc) => self.dialer.grpc(grpc, timeout).await,
            ProbeRequest::Dns(dns) => self.dialer.dns(dns, timeout).await,
            ProbeRequest::Resource(request) => {
                Err(ProbeError::prober(format!("no provider is registered for {}", request.name)))
            }
            ProbeRequest::Cloudwatch(metric) => self.regional_clients.metric(metric, region, timeout, now).await,
            ProbeRequest::Alarm { alarm, published_in } => {
                self.regional_clients.alarm(alarm, published_in, timeout).await
            }
            ProbeRequest::Prometheus(prometheus) => self.dialer.prometheus(prometheus, region, timeout).await,
        }
    }
}
