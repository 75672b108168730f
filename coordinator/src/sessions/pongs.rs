//! Pings that wait for their answer.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{Notify, mpsc};
use tracing::debug;

use super::Session;

/// Maximum number of waiting pings. Further pings get no answer, and their agents ping again a second later.
pub(crate) const WAITING_MAX: usize = 2 * super::AGENTS_MAX;

type Ping = (Arc<Session>, u64);

pub struct Pongs {
    queue: mpsc::Sender<Ping>,
    waiting: Mutex<Option<mpsc::Receiver<Ping>>>,
    /// Signalled when a ping that the leader asked for is queued.
    urgent: Notify,
}

impl Default for Pongs {
    fn default() -> Self {
        let (queue, waiting) = mpsc::channel(WAITING_MAX);
        Self { queue, waiting: Mutex::new(Some(waiting)), urgent: Notify::new() }
    }
}

impl Pongs {
    /// The receiving end of the queue. Only the first caller gets it.
    pub fn take_waiting(&self) -> Option<mpsc::Receiver<Ping>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Returns once a ping that the leader asked for has been queued.
    pub async fn urgent(&self) {
        self.urgent.notified().await;
    }

    pub fn ask(&self, session: &Arc<Session>, nonce: u64) {
        if self.queue.try_send((Arc::clone(session), nonce)).is_err() {
            debug!(agent = %session.agent, "too many pings wait; this one goes unanswered");
        } else if session.is_nudged() {
            self.urgent.notify_one();
        }
    }
}
