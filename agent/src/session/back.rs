//! Detects when a relayed session can return to a direct one: once the leader has answered directly for a while.

use std::sync::Arc;
use std::time::Duration;

use mesh_core::agent::seek::Patience;
use mesh_runtime::grpc;
use mesh_runtime::tls::Identities;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

/// The interval between probes of an unreachable leader.
const ASK_EVERY: Duration = Duration::from_secs(1);
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Returns when the leader at `address` has answered every question for long enough.
pub async fn until_reachable(address: &str, identities: &Arc<Identities>, patience: Patience) {
    let mut answers_since = None;
    loop {
        sleep(ASK_EVERY).await;
        if !answers(address, identities).await {
            answers_since = None;
        } else if answers_since.get_or_insert_with(Instant::now).elapsed() >= patience.steady {
            return;
        }
    }
}

/// Probes the leader over a new connection, since one from before the outage might be stuck.
async fn answers(address: &str, identities: &Arc<Identities>) -> bool {
    let Ok(channel) = grpc::connect(address, identities) else { return false };
    let mut health = HealthClient::new(channel);
    match timeout(ANSWER_WITHIN, health.check(HealthCheckRequest::default())).await {
        Ok(Ok(_)) => true,
        // A refusal also proves that the leader is reachable.
        Ok(Err(status)) => !matches!(status.code(), Code::Unavailable | Code::Unknown),
        Err(_) => false,
    }
}
