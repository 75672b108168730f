//! The leader's last report, stored on disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_core::agent::emergency::LastKnownState;
use mesh_core::manifest::Manifest;
use mesh_core::model::ids::{Generation, RegionId};
use mesh_core::plan::Plan;
use mesh_proto::v1;
use mesh_runtime::{blocking, files};
use prost::Message;
use tokio::sync::watch;

const FILE_NAME: &str = "watchlist";

pub struct WatchlistStore {
    file: PathBuf,
    watchlist: watch::Sender<Arc<v1::Watchlist>>,
}

impl WatchlistStore {
    /// Loads what leaders reported before this process started.
    pub fn open(directory: &Path) -> Arc<Self> {
        let file = directory.join(FILE_NAME);
        let stored = std::fs::read(&file).ok().map(|bytes| v1::Watchlist::decode(bytes.as_slice()));
        let list = match stored {
            Some(Ok(list)) => list,
            Some(Err(error)) => {
                tracing::warn!(file = %file.display(), %error, "the stored report of the leader cannot be read");
                v1::Watchlist::default()
            }
            None => v1::Watchlist::default(),
        };
        Arc::new(Self { file, watchlist: watch::Sender::new(Arc::new(list)) })
    }

    pub fn update(&self, list: &v1::Watchlist) {
        self.watchlist.send_if_modified(|current| {
            let is_new = **current != *list;
            if is_new {
                *current = Arc::new(list.clone());
            }
            is_new
        });
    }

    /// Records that an order has granted its target the write lease, so that a further order starts from there.
    pub fn record_grant(&self, plan: &Plan) {
        let is_older = |watched: &v1::WatchedService| {
            let is_same_service =
                watched.manifest.as_ref().is_some_and(|manifest| manifest.service == plan.service.as_str());
            is_same_service && watched.generation < plan.generation.0
        };
        self.watchlist.send_if_modified(|list| {
            if !list.services.iter().any(is_older) {
                return false;
            }
            for watched in Arc::make_mut(list).services.iter_mut().filter(|watched| is_older(watched)) {
                (watched.active, watched.generation, watched.moving_to) =
                    (plan.to.to_string(), plan.generation.0, None);
                watched.second_writer.take_if(|region| region == plan.to.as_str());
            }
            true
        });
    }

    pub fn list(&self) -> Arc<v1::Watchlist> {
        Arc::clone(&self.watchlist.borrow())
    }

    /// Writes each change to the disk. Without it an agent that restarts needs a leader first.
    pub async fn persist(self: Arc<Self>) {
        let mut changes = self.watchlist.subscribe();
        while changes.changed().await.is_ok() {
            let bytes = changes.borrow_and_update().encode_to_vec();
            let file = self.file.clone();
            let written = blocking::run(move || files::replace(&file, &bytes, files::MODE_PRIVATE)).await;
            if let Ok(Err(error)) = written {
                tracing::warn!(file = %self.file.display(), %error, "the leader's report cannot be stored");
            }
        }
    }
}

pub fn decode_service(watched: v1::WatchedService) -> Result<LastKnownState, String> {
    let manifest = watched.manifest.ok_or("a service without a manifest")?;
    Ok(LastKnownState {
        manifest: Manifest::try_from(manifest).map_err(|error| error.to_string())?,
        version: watched.version,
        active: RegionId::new(watched.active).map_err(|error| error.to_string())?,
        generation: Generation(watched.generation),
        moving_to: watched.moving_to.map(RegionId::new).transpose().map_err(|error| error.to_string())?,
        second_writer: watched.second_writer.map(RegionId::new).transpose().map_err(|error| error.to_string())?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_watchlist_survives_a_restart() {
        let directory = tempfile::tempdir().expect("a directory");
        let peer = v1::PeerAgent { agent: "usw2-a".to_owned(), ..Default::default() };
        let watchlist = v1::Watchlist { peers: vec![peer], ..Default::default() };
        let store = WatchlistStore::open(directory.path());
        let persist_task = tokio::spawn(Arc::clone(&store).persist());
        while WatchlistStore::open(directory.path()).list().peers.is_empty() {
            // The first update may arrive before persistence starts.
            store.update(&v1::Watchlist::default());
            store.update(&watchlist);
            tokio::task::yield_now().await;
        }
        persist_task.abort();
        assert_eq!(*WatchlistStore::open(directory.path()).list(), watchlist);
    }
}
