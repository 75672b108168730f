//! Extends a write lease that no leader renews, by repeatedly requesting a promise from every lease peer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_core::model::ids::AgentId;
use mesh_core::model::time::duration_millis;
use mesh_proto::v1;
use mesh_proto::v1::agent_peer_client::AgentPeerClient;
use mesh_runtime::grpc;
use mesh_runtime::tls::Identities;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use super::{Leases, PromiseRound};

/// How often an expiring lease is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long to wait for one agent's answer. A round gains only one lease length, so slower answers are not awaited.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The most requests in flight, over all services.
const IN_FLIGHT_MAX: usize = 256;

/// Runs until `stop`.
pub async fn run(leases: Arc<Leases>, identities: Arc<Identities>, stop: CancellationToken) {
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut channels: BTreeMap<AgentId, (String, Channel)> = BTreeMap::new();
    let mut requests = JoinSet::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = ticks.tick() => {}
        }
        while requests.try_join_next().is_some() {}
        for round in leases.rounds() {
            for (peer, address) in round.peers.clone() {
                if requests.len() >= IN_FLIGHT_MAX {
                    break;
                }
                let Some(channel) = channel(&mut channels, &identities, &peer, &address) else { continue };
                requests.spawn(request_promise(Arc::clone(&leases), round.clone(), peer, channel));
            }
        }
    }
}

/// A cached connection to the agent. It reconnects automatically.
fn channel(
    channels: &mut BTreeMap<AgentId, (String, Channel)>,
    identities: &Arc<Identities>,
    peer: &AgentId,
    address: &str,
) -> Option<Channel> {
    if let Some((cached_address, channel)) = channels.get(peer)
        && cached_address == address
    {
        return Some(channel.clone());
    }
    match grpc::connect_to_agent(address, identities, peer) {
        Ok(channel) => {
            channels.insert(peer.clone(), (address.to_owned(), channel.clone()));
            Some(channel)
        }
        Err(error) => {
            tracing::warn!(%peer, address, %error, "cannot request a promise from a lease peer");
            None
        }
    }
}

async fn request_promise(leases: Arc<Leases>, round: PromiseRound, peer: AgentId, channel: Channel) {
    let request = v1::PromiseRequest {
        service: round.service.to_string(),
        generation: round.request.generation.0,
        length_ms: duration_millis(round.request.length),
        round: round.request.round,
    };
    let mut client = AgentPeerClient::new(channel);
    match timeout(RESPONSE_TIMEOUT, client.promise(request)).await {
        Ok(Ok(reply)) => match reply.into_inner().refused {
            None => {
                if leases.record_promise(&round.service, &peer, round.request.round) {
                    tracing::info!(service = %round.service, generation = %round.request.generation, "write lease extended by promises");
                }
            }
            Some(reason) => tracing::info!(service = %round.service, %peer, reason, "no promise"),
        },
        Ok(Err(status)) => tracing::debug!(service = %round.service, %peer, reason = status.message(), "no promise"),
        Err(_) => tracing::debug!(service = %round.service, %peer, "no promise: no answer"),
    }
}
