//! A read-only request to an agent that survives the end of the agent's session. Agents reconnect when the leader
//! changes, and a caller should not have to ask again because of that.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use crate::node::Node;
use crate::sessions::Session;

/// A healthy agent that lost its session reconnects within this time.
pub const RECONNECT_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Why an agent did not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryError {
    /// The agent already has the maximum number of outstanding requests.
    Busy,
    /// Its session ended, and no new one began.
    Disconnected,
    /// It did not answer in time.
    TimedOut,
}

/// Asks through the agent's session, and through its next one if that one ends before the answer.
pub async fn query_agent<T>(
    node: &Node,
    mut session: Arc<Session>,
    deadline: Instant,
    send: impl Fn(&Session) -> oneshot::Receiver<T>,
) -> Result<T, QueryError> {
    loop {
        match timeout_at(deadline, send(&session)).await {
            Ok(Ok(response)) => return Ok(response),
            Err(_) => return Err(QueryError::TimedOut),
            Ok(Err(_)) if !session.has_ended() => return Err(QueryError::Busy),
            Ok(Err(_)) => {}
        }
        let reconnect_deadline = deadline.min(Instant::now() + RECONNECT_TIMEOUT);
        session = timeout_at(reconnect_deadline, node.sessions.wait_for_next(&session))
            .await
            .map_err(|_| QueryError::Disconnected)?;
    }
}

/// Waits up to `within` for regions whose last session has just ended. Regions that have been silent for longer are not
/// waited for.
pub async fn wait_for_reconnects(node: &Node, within: Duration) {
    let mut changes = node.sessions.changes();
    let reconnected = async {
        while !node.sessions.recently_disconnected_regions(within).is_empty() {
            // Check again when a session begins, and periodically, because a region may by now have been silent too
            // long to wait for.
            let _ = timeout(POLL_INTERVAL, changes.changed()).await;
        }
    };
    // An agent that is not back by then is reported as silent.
    let _ = timeout(within, reconnected).await;
}
