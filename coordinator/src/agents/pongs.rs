//! Answers pings. Each is answered only after a ReadIndex that began after the ping arrived; all waiting pings share
//! one ReadIndex.
//!
//! A pong is the permission to start mutating calls, so a leader without its quorum must not send one.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};
use tracing::debug;

use super::leases;
use super::routing::RoutingState;
use crate::node::Node;
use crate::sessions::pongs::QUEUE_MAX;

/// Shortest time between two ReadIndex rounds for pings; agents ping every second. A ping that the leader asked for does not wait.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// The deadline of a round. A later pong would leave the agent little time to act.
const ROUND_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs until the node drains. Started once per node.
pub async fn run(node: Arc<Node>) {
    let Some(mut waiting) = node.pongs.take_receiver() else { return };
    let mut next_round = Instant::now();
    let mut batch = Vec::new();
    loop {
        tokio::select! {
            () = node.draining.cancelled() => return,
            received = waiting.recv_many(&mut batch, QUEUE_MAX) => if received == 0 { return },
        }
        tokio::select! {
            biased;
            () = node.pongs.urgent() => {}
            () = sleep_until(next_round) => {}
        }
        next_round = Instant::now() + ROUND_INTERVAL;
        while let Ok(ping) = waiting.try_recv() {
            batch.push(ping);
        }
        let confirmed = match timeout(ROUND_TIMEOUT, node.replica.read_index()).await {
            Ok(Ok(())) => true,
            Ok(Err(error)) => {
                debug!(%error, "pings go unanswered: leadership is not confirmed");
                false
            }
            Err(_) => {
                debug!("pings go unanswered: no quorum answers");
                false
            }
        };
        if confirmed {
            batch.iter().for_each(|(session, _)| session.record_pong());
            let now = node.now();
            let paused: Vec<String> =
                node.replica.with_cluster(|cluster| cluster.stopped_runs(now).map(ToString::to_string).collect());
            let updates = leases::updates(&node, batch.iter().map(|(session, _)| &session.agent));
            let RoutingState { routing, served } = node.replica.with_cluster(RoutingState::committed);
            batch.iter().zip(updates).for_each(|((session, nonce), update)| {
                let routing = routing.get(&session.region).cloned().unwrap_or_default();
                session.pong(*nonce, &paused, update.leases, routing, &served, update.orders_ruled_out);
            });
        }
        batch.clear();
    }
}
