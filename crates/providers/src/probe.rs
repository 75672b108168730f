//! Runs one health probe against one region. Scheduling and conclusions are decided elsewhere.

use std::time::Duration;

use async_trait::async_trait;
use aws_config::SdkConfig;
use mesh_core::model::ids::RegionId;
use mesh_core::model::time::Timestamp;

use crate::aws::cloudwatch::CloudWatch;
use crate::config::ProvidersConfig;
use crate::dns::Resolver;
use crate::postgres::Servers;

mod aws_status;
mod cloudwatch;
mod deadline;
mod dial;
mod dns;
mod elsewhere;
pub(crate) mod files;
mod grpc;
mod http;
mod postgresql;
mod prometheus;
mod question;
mod tcp;
mod tls;
mod verdict;

pub use cloudwatch::MetricQuestion;
pub use dial::Dialer;
pub use dns::DnsQuestion;
pub use grpc::GrpcQuestion;
pub use http::HttpQuestion;
pub use postgresql::PostgresqlQuestion;
pub use prometheus::PrometheusQuestion;

pub use crate::kinds::AwsResource;
pub use crate::trouble::{Answer, Trouble};

pub(crate) use deadline::Deadline;
pub(crate) use dial::{Dialed, Wrap, refused as handshake_failure};
pub(crate) use http::Met;
pub(crate) use tls::Alpn;

pub(crate) fn is_url(url: &str) -> bool {
    http::Place::from_url(url).is_ok()
}

/// A probe of one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    Http(HttpQuestion),
    Tcp { address: String },
    Grpc(GrpcQuestion),
    Dns(DnsQuestion),
    Postgresql(PostgresqlQuestion),
    AwsStatus(AwsResource),
    Cloudwatch(MetricQuestion),
    Alarm { alarm: String, published_in: RegionId },
    Prometheus(PrometheusQuestion),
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
        self.elsewhere.clients_of(region).cloudwatch.clone()
    }

    /// Asks within `timeout`. `servers` holds the sessions with PostgreSQL.
    pub(crate) async fn ask(
        &self,
        question: &Question,
        about: &RegionId,
        timeout: Duration,
        now: Timestamp,
        servers: &Servers,
    ) -> Answer {
        let asked = match question {
            Question::Http(http) => self.dialer.http(http, timeout).await.map(|met| met.latency),
            Question::Tcp { address } => self.dialer.tcp(address, timeout).await,
            Question::Grpc(grpc) => self.dialer.grpc(grpc, timeout).await,
            Question::Dns(dns) => self.dialer.dns(dns, timeout).await,
            Question::Postgresql(postgresql) => {
                let seen = servers.seen(&postgresql.instance, timeout).await;
                postgresql.answer(seen)
            }
            Question::AwsStatus(resource) => self.elsewhere.status(resource, about, timeout).await,
            Question::Cloudwatch(metric) => self.elsewhere.metric(metric, about, timeout, now).await,
            Question::Alarm { alarm, published_in } => self.elsewhere.alarm(alarm, published_in, timeout).await,
            Question::Prometheus(prometheus) => self.dialer.prometheus(prometheus, about, timeout).await,
        };
        asked.into()
    }
}

/// Runs probes. The providers implement it in production, a script in tests.
#[async_trait]
pub trait Asks: Send + Sync {
    async fn ask(&self, question: &Question, about: &RegionId, timeout: Duration) -> Answer;
}
