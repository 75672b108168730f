//! Pings that wait for their answer.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{Notify, mpsc};
use tracing::debug;

use super::Session;

/// Maximum number of waiting pings. Further pings get no answer, and their agents ping again a second later.
pub(crate) const QUEUE_MAX: usize = 2 * super::AGENTS_MAX;

type Ping = (Arc<Session>, u64);

pub struct PingQueue {
    queue: mpsc::Sender<Ping>,
    receiver: Mutex<Option<mpsc::Receiver<Ping>>>,
    /// Signalled when a ping that the leader asked for is queued.
    urgent: Notify,
}

impl Default for PingQueue {
    fn default() -> Self {
        let (queue, receiver) = mpsc::channel(QUEUE_MAX);
        Self { queue, receiver: Mutex::new(Some(receiver)), urgent: Notify::new() }
    }
}

impl PingQueue {
    /// The receiving end of the queue. Only the first caller gets it.
    pub fn take_receiver(&self) -> Option<mpsc::Receiver<Ping>> {
        self.receiver.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Returns once a ping that the leader asked for has been queued.
    pub async fn urgent(&self) {
        self.urgent.notified().await;
    }

    pub fn enqueue(&self, session: &Arc<Session>, nonce: u64) {
        if self.queue.try_send((Arc::clone(session), nonce)).is_err() {
            debug!(agent = %session.agent, "too many pings wait; this one goes unanswered");
        } else if session.is_ping_requested() {
            self.urgent.notify_one();
        }
    }
}
