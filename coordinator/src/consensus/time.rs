//! How this node obtains and keeps the mesh's time.
//!
//! A follower takes the time from the leader's messages and continues from it when it becomes leader, because its own
//! wall clock may have been stepped. A node that has just started asks the other voters before it leads.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mesh_core::model::time::Timestamp;
use mesh_proto::v1;
use tokio::sync::watch;
use tokio::time::Instant;

use super::admission::fetch_member_status;
use super::network::RaftPeers;
use super::{NodeInfo, WallClock, voters};
use crate::clock::{MeshClock, lower_median};
use crate::store::Store;

/// How long to wait for all other voters to report their time; after that a majority is enough. An election takes as
/// long, so this delays nothing.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(1);
const COMPARE_RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub struct MeshTime {
    clock: MeshClock,
    wall: WallClock,
    initialized: watch::Sender<bool>,
}

impl MeshTime {
    pub fn new(wall: WallClock) -> Self {
        Self { clock: MeshClock::default(), wall, initialized: watch::Sender::new(false) }
    }

    pub fn wall(&self) -> Timestamp {
        (self.wall)()
    }

    /// The time to stamp on a command now. Until a better time is known, this is the time of the last command.
    pub fn stamp(&self, committed: Timestamp) -> Timestamp {
        self.clock.stamp(committed, self.wall(), Instant::now())
    }

    /// The mesh's time, if this node has it.
    pub fn current(&self) -> Option<Timestamp> {
        let initialized = *self.initialized.borrow();
        initialized.then(|| self.stamp(Timestamp::default()))
    }

    /// Records that the leader of `term` reported the time `now`.
    pub fn sync_to_leader(&self, term: u64, now: Timestamp) {
        if now > Timestamp::default() && self.clock.sync_to_leader(term, now, Instant::now()) {
            self.initialized.send_if_modified(|initialized| !std::mem::replace(initialized, true));
        }
    }

    /// Returns once this node has the mesh's time.
    pub async fn wait_initialized(&self) {
        let mut initialized = self.initialized.subscribe();
        // This value owns the sender.
        let _ = initialized.wait_for(|initialized| *initialized).await;
    }

    fn initialize(&self, at: Timestamp) {
        self.clock.initialize(at, Instant::now());
        self.initialized.send_if_modified(|initialized| !std::mem::replace(initialized, true));
    }
}

/// Compares clocks with the other voters until a majority has answered, or a leader is seen.
pub async fn sync_with_peers(time: Arc<MeshTime>, own: u64, store: Arc<Store>, peers: Arc<RaftPeers>) {
    let started = Instant::now();
    while time.current().is_none() {
        let voters = voters(&store.summary().membership);
        let others: Vec<&NodeInfo> = voters.iter().filter(|voter| voter.id != own).collect();
        let responses = join_all(
            others.iter().map(|voter| fetch_member_status(COMPARE_TIMEOUT, &peers, voter, Default::default())),
        )
        .await;
        let statuses: Vec<v1::NodeStatusResponse> = responses.into_iter().flatten().collect();
        let needed = if started.elapsed() < COMPARE_TIMEOUT { others.len() } else { voters.len() / 2 };
        if !voters.is_empty() && statuses.len() >= needed {
            let mesh_times: Vec<Timestamp> =
                statuses.iter().filter_map(|status| status.now).map(Timestamp::from_millis).collect();
            let clocks = statuses.iter().map(|status| Timestamp::from_millis(status.clock)).chain([time.wall()]);
            let at = lower_median(mesh_times).or_else(|| lower_median(clocks.collect())).unwrap_or_else(|| time.wall());
            if time.current().is_none() {
                let offset = time.wall().since(at).max(at.since(time.wall()));
                tracing::info!(now = at.as_millis(), own_clock_off_ms = offset.as_millis(), "clocks were compared");
                time.initialize(at);
            }
            return;
        }
        tokio::time::sleep(COMPARE_RETRY_INTERVAL).await;
    }
}
