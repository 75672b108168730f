//! The watchlist that all sessions share.

use std::sync::Arc;

use mesh_proto::v1;
use tokio::sync::watch;

/// The newest watchlist. A commit that does not change it wakes no session: otherwise every commit would cause one read
/// of the state per agent.
#[derive(Debug)]
pub struct Watchlists {
    /// `None` until the state is first read.
    newest: watch::Sender<Option<Arc<v1::Watchlist>>>,
}

impl Default for Watchlists {
    fn default() -> Self {
        Self { newest: watch::channel(None).0 }
    }
}

impl Watchlists {
    pub fn publish(&self, watchlist: v1::Watchlist) {
        self.newest.send_replace(Some(Arc::new(watchlist)));
    }

    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<v1::Watchlist>>> {
        self.newest.subscribe()
    }
}
