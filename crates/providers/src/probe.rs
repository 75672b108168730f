//! Runs one health probe against one region. Scheduling and conclusions are decided elsewhere.

use std::time::Duration;

use aws_config::SdkConfig;
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;
use mesh_provider_api::config::ProvidersConfig;
use mesh_provider_api::probe::Question;

use crate::aws::cloudwatch::CloudWatch;
use crate::dns::Resolver;
use crate::trouble::Trouble;

pub mod aws_status;
mod cloudwatch;
mod deadline;
mod dial;
mod dns;
mod elsewhere;
pub mod files;
mod grpc;
mod http;
pub(crate) mod prometheus;
mod tcp;
mod tls;
mod verdict;

pub use dial::Dialer;

pub(crate) use deadline::Deadline;
pub(crate) use dial::{Dialed, Wrap, refused as handshake_failure};
pub(crate) use http::Met;
pub(crate) use tls::Alpn;

pub(crate) fn is_url(url: &str) -> bool {
    http::Place::from_url(url).is_ok()
}

/// Asks the questions.
#[derive(Debug)]
pub struct Asker {
    dialer: Dialer,
    elsewhere: elsewhere::Elsewhere,
}

impl Asker {
    pub(crate) fn new(config: &ProvidersConfig, regional: SdkConfig, resolver: Resolver) -> Self {
        Self {
            dialer: Dialer::new(config, resolver),
            elsewhere: elsewhere::Elsewhere::new(regional, config.aws.cloudwatch_period_s, config.aws.call_timeout),
        }
    }

    pub(crate) const fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// The CloudWatch client for a region that may be down.
    pub(crate) fn cloudwatch_of(&self, region: &RegionId) -> CloudWatch {
        self.elsewhere.cloudwatch(region)
    }

    /// Asks within `timeout`.
    pub(crate) async fn ask(
        &self,
        question: &Question,
        about: &RegionId,
        timeout: Duration,
        now: Timestamp,
    ) -> Result<Duration, Trouble> {
        match question {
            Question::Http(http) => self.dialer.http(http, timeout).await.map(|met| met.latency),
            Question::Tcp { address } => self.dialer.tcp(address, timeout).await,
            Question::Grpc(grpc) => self.dialer.grpc(grpc, timeout).await,
            Question::Dns(dns) => self.dialer.dns(dns, timeout).await,
            Question::Resource(question) => {
                Err(Trouble::own(format!("no provider is registered for {}", question.name)))
            }
            Question::Cloudwatch(metric) => self.elsewhere.metric(metric, about, timeout, now).await,
            Question::Alarm { alarm, published_in } => self.elsewhere.alarm(alarm, published_in, timeout).await,
            Question::Prometheus(prometheus) => self.dialer.prometheus(prometheus, about, timeout).await,
        }
    }
}
