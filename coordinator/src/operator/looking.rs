//! A read-only request to an agent that survives the end of the agent's session. Agents reconnect when the leader
//! changes, and a caller should not have to ask again because of that.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use crate::node::Node;
use crate::sessions::Session;

/// A healthy agent that lost its session reconnects within this time.
pub const BACK_WITHIN: Duration = Duration::from_secs(8);
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Why an agent did not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Silence {
    /// The agent already has the maximum number of outstanding requests.
    Busy,
    /// Its session ended, and no new one began.
    Gone,
    /// It did not answer in time.
    Late,
}

/// Asks through the agent's session, and through its next one if that one ends before the answer.
pub async fn look<T>(
    node: &Node,
    mut session: Arc<Session>,
    deadline: Instant,
    ask: impl Fn(&Session) -> oneshot::Receiver<T>,
) -> Result<T, Silence> {
    loop {
        match timeout_at(deadline, ask(&session)).await {
            Ok(Ok(answer)) => return Ok(answer),
            Err(_) => return Err(Silence::Late),
            Ok(Err(_)) if !session.has_ended() => return Err(Silence::Busy),
            Ok(Err(_)) => {}
        }
        let back = deadline.min(Instant::now() + BACK_WITHIN);
        session = timeout_at(back, node.sessions.after(&session)).await.map_err(|_| Silence::Gone)?;
    }
}

/// Waits up to `within` for regions whose last session has just ended. Regions that have been silent for longer are not
/// waited for.
pub async fn settle(node: &Node, within: Duration) {
    let mut changes = node.sessions.changes();
    let settled = async {
        while !node.sessions.lately_silent(within).is_empty() {
            // Check again when a session begins, and periodically, because a region may by now have been silent too
            // long to wait for.
            let _ = timeout(LOOK_EVERY, changes.changed()).await;
        }
    };
    // An agent that is not back by then is reported as silent.
    let _ = timeout(within, settled).await;
}
