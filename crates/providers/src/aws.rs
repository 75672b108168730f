//! The configuration of AWS clients, the classification of their errors, and the clients that belong to no kind. A client wraps
//! the SDK of its service and returns plain values.

use std::time::Duration;

use aws_config::SdkConfig;
use mesh_core::model::ids::RegionId;
use mesh_provider_api::config::ProvidersConfig;

use cloudwatch::CloudWatch;

pub mod cloudwatch;
pub mod config;
pub mod date;
pub(crate) mod dynamodb;
pub mod error;
mod http;
pub mod lists;
pub mod reply;
pub(crate) mod sns;
pub(crate) mod sqs;
pub mod sts;

/// The settings from which the clients of all kinds are built.
pub struct Aws {
    /// For clients of the agent's own region.
    pub config: SdkConfig,
    pub region: RegionId,
    pub call_timeout: Duration,
    metric_period_s: u32,
}

impl Aws {
    /// Reads the AWS environment; sends nothing.
    pub async fn load(ProvidersConfig { region, aws, .. }: &ProvidersConfig) -> Self {
        Self {
            config: config::load(region, aws).await,
            region: region.clone(),
            call_timeout: aws.call_timeout,
            metric_period_s: aws.cloudwatch_period_s,
        }
    }

    /// The configuration for clients of `region`. Another region may be down, so it gets short deadlines.
    pub fn config(&self, region: &RegionId) -> SdkConfig {
        if *region == self.region { self.config.clone() } else { self.probe_config(region) }
    }

    /// The configuration for a probe, which has short deadlines in every region.
    pub fn probe_config(&self, region: &RegionId) -> SdkConfig {
        config::cross_region(&self.config, region, self.call_timeout)
    }

    pub fn cloudwatch(&self, region: &RegionId) -> CloudWatch {
        CloudWatch::new(&self.config(region), self.metric_period_s)
    }

    /// The period of the metrics that AWS itself publishes.
    pub fn metric_period(&self) -> Duration {
        Duration::from_secs(u64::from(self.metric_period_s))
    }
}
