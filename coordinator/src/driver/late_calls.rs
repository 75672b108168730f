//! Feeds [`LateCalls`] with this node's state and monotonic clock, whether it leads or not.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::in_flight::LateCalls;
use crate::node::Node;

/// A new call is detected after at most this time. The wait for it is longer by as much.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs until the node drains.
pub async fn watch(node: Arc<Node>, calls: Arc<LateCalls>) {
    let mut applied = node.replica.applied();
    loop {
        applied.mark_unchanged();
        node.replica.with_cluster(|cluster| calls.observe(cluster, Instant::now()));
        tokio::select! {
            () = node.draining.cancelled() => return,
            changed = applied.changed() => if changed.is_err() { return },
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
