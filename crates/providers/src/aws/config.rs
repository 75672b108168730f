//! The configuration that every SDK client is made from.

use std::time::Duration;

use aws_config::retry::RetryConfig;
use aws_config::timeout::TimeoutConfig;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use mesh_core::model::ids::RegionId;
use mesh_provider_api::config::AwsConfig;

/// Longest wait for a connection: the farthest regions are 0.3 s apart, and TLS asks for three round trips.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The limits for connecting and for the whole call to another region. They are short because that region may be down.
const CROSS_REGION_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const CROSS_REGION_CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Retries are always off. The executor decides whether to repeat a mutating call, after an observation, and it repeats
/// failed observations with its own backoff.
pub async fn load(region: &RegionId, aws: &AwsConfig) -> SdkConfig {
    let timeouts = TimeoutConfig::builder()
        .connect_timeout((aws.call_timeout / 2).min(CONNECT_TIMEOUT))
        .operation_attempt_timeout(aws.call_timeout)
        .operation_timeout(aws.call_timeout)
        .build();
    let mut loader = aws_config::defaults(BehaviorVersion::latest())
        .region(Region::new(region.to_string()))
        .http_client(super::http::client())
        .retry_config(RetryConfig::disabled())
        .timeout_config(timeouts);
    if let Some(endpoint) = &aws.endpoint_url {
        loader = loader.endpoint_url(endpoint);
    }
    if let (Some(id), Some(secret)) = (&aws.access_key_id, &aws.secret_access_key) {
        loader = loader.credentials_provider(static_credentials(id, secret));
    }
    loader.load().await
}

fn static_credentials(id: &str, secret: &str) -> aws_credential_types::Credentials {
    aws_credential_types::Credentials::new(id, secret, None, None, "mesh-agent configuration")
}

/// For a call to another region than this agent's own.
fn cross_region_timeouts(call_timeout: Duration) -> TimeoutConfig {
    let call_timeout = call_timeout.min(CROSS_REGION_CALL_TIMEOUT);
    TimeoutConfig::builder()
        .connect_timeout((call_timeout / 2).min(CROSS_REGION_CONNECT_TIMEOUT))
        .operation_attempt_timeout(call_timeout)
        .operation_timeout(call_timeout)
        .build()
}

/// The configuration for another region, with short timeouts because that region may be down.
pub fn cross_region(config: &SdkConfig, region: &RegionId, call_timeout: Duration) -> SdkConfig {
    let builder = config.to_builder().region(Region::new(region.to_string()));
    builder.timeout_config(cross_region_timeouts(call_timeout)).build()
}

/// The configuration for long polls, which AWS answers only when something has happened, or after `wait`.
pub(super) fn long_poll(config: &SdkConfig, wait: Duration) -> SdkConfig {
    let base = config.timeout_config().cloned().unwrap_or_else(TimeoutConfig::disabled);
    let mut timeouts = base.to_builder();
    timeouts.set_operation_timeout(base.operation_timeout().map(|base| base + wait));
    timeouts.set_operation_attempt_timeout(base.operation_attempt_timeout().map(|base| base + wait));
    config.to_builder().timeout_config(timeouts.build()).build()
}
