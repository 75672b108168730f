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

use super::admission::ask_member;
use super::network::Peers;
use super::{Founder, Wall, voters};
use crate::clock::{MeshClock, believable};
use crate::store::Store;

/// How long to wait for all other voters to report their time; after that a majority is enough. An election takes as
/// long, so this delays nothing.
const COMPARE_WITHIN: Duration = Duration::from_secs(1);
const COMPARE_AGAIN: Duration = Duration::from_millis(100);

pub struct MeshTime {
    clock: MeshClock,
    wall: Wall,
    runs: watch::Sender<bool>,
}

impl MeshTime {
    pub fn new(wall: Wall) -> Self {
        Self { clock: MeshClock::default(), wall, runs: watch::Sender::new(false) }
    }

    pub fn wall(&self) -> Timestamp {
        (self.wall)()
    }

    /// The time to stamp on a command now. Until a better time is known, this is the time of the last command.
    pub fn stamp(&self, committed: Timestamp) -> Timestamp {
        self.clock.stamp(committed, self.wall(), Instant::now())
    }

    /// The mesh's time, if this node has it.
    pub fn running(&self) -> Option<Timestamp> {
        let runs = *self.runs.borrow();
        runs.then(|| self.stamp(Timestamp::default()))
    }

    /// Records that the leader of `term` reported the time `now`.
    pub fn follow(&self, term: u64, now: Timestamp) {
        if now > Timestamp::default() && self.clock.follow(term, now, Instant::now()) {
            self.runs.send_if_modified(|runs| !std::mem::replace(runs, true));
        }
    }

    /// Returns once this node has the mesh's time.
    pub async fn begun(&self) {
        let mut runs = self.runs.subscribe();
        // This value owns the sender.
        let _ = runs.wait_for(|runs| *runs).await;
    }

    fn begin(&self, at: Timestamp) {
        self.clock.begin(at, Instant::now());
        self.runs.send_if_modified(|runs| !std::mem::replace(runs, true));
    }
}

/// Compares clocks with the other voters until a majority has answered, or a leader is heard.
pub async fn compare(time: Arc<MeshTime>, own: u64, store: Arc<Store>, peers: Arc<Peers>) {
    let started = Instant::now();
    while time.running().is_none() {
        let voters = voters(&store.summary().membership);
        let others: Vec<&Founder> = voters.iter().filter(|voter| voter.id != own).collect();
        let answers =
            join_all(others.iter().map(|voter| ask_member(COMPARE_WITHIN, &peers, voter, Default::default()))).await;
        let heard: Vec<v1::StandingResponse> = answers.into_iter().flatten().collect();
        let needed = if started.elapsed() < COMPARE_WITHIN { others.len() } else { voters.len() / 2 };
        if !voters.is_empty() && heard.len() >= needed {
            let kept: Vec<Timestamp> = heard.iter().filter_map(|said| said.now).map(Timestamp::from_millis).collect();
            let clocks = heard.iter().map(|said| Timestamp::from_millis(said.clock)).chain([time.wall()]);
            let at = believable(kept).or_else(|| believable(clocks.collect())).unwrap_or_else(|| time.wall());
            if time.running().is_none() {
                let off = time.wall().since(at).max(at.since(time.wall()));
                tracing::info!(now = at.as_millis(), own_clock_off_ms = off.as_millis(), "clocks were compared");
                time.begin(at);
            }
            return;
        }
        tokio::time::sleep(COMPARE_AGAIN).await;
    }
}
