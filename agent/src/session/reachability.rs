//! Detects when a forwarded session can return to a direct one: once the leader has answered directly for a while.

use std::sync::Arc;
use std::time::Duration;

use mesh_core::agent::leader_discovery::DirectLinkBackoff;
use mesh_runtime::grpc;
use mesh_runtime::tls::Identities;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

/// The interval between probes of an unreachable leader.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns when the leader at `address` has responded to every probe for long enough.
pub async fn until_reachable(address: &str, identities: &Arc<Identities>, direct_backoff: DirectLinkBackoff) {
    let mut reachable_since = None;
    loop {
        sleep(PROBE_INTERVAL).await;
        if !is_reachable(address, identities).await {
            reachable_since = None;
        } else if reachable_since.get_or_insert_with(Instant::now).elapsed() >= direct_backoff.stable_for {
            return;
        }
    }
}

/// Probes the leader over a new connection, since one from before the outage might be stuck.
async fn is_reachable(address: &str, identities: &Arc<Identities>) -> bool {
    let Ok(channel) = grpc::connect(address, identities) else { return false };
    let mut health = HealthClient::new(channel);
    match timeout(RESPONSE_TIMEOUT, health.check(HealthCheckRequest::default())).await {
        Ok(Ok(_)) => true,
        // A refusal also proves that the leader is reachable.
        Ok(Err(status)) => !matches!(status.code(), Code::Unavailable | Code::Unknown),
        Err(_) => false,
    }
}
