//! Kills, pauses and partitions the coordinators. Each fault lasts until it has had its intended effect.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use mesh_history::Recorder;
use mesh_proto::v1;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use v1::change_membership_request::Change;

use super::connection::{CallResult, Connections, call_once};
use crate::Harness;
use crate::harness::{LONG_TIMEOUT, POLL_INTERVAL};
use crate::processes::Signal;
use crate::relay::Relays;

/// How long the others continue without the old leader, so that it has time to serve stale reads.
const STALE_LEADER_MS: std::ops::Range<u64> = 300..2500;
/// One that nobody waits for is paused, or is away, for so long.
const DOWNTIME_MS: std::ops::Range<u64> = 100..2500;
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoordinatorFault {
    KillLeader,
    KillFollower,
    KillAll,
    /// Until another leads: when it continues it believes to lead.
    StopLeader,
    StopFollower,
    Transfer,
    /// Partitioned in both directions.
    PartitionLeader,
    /// The leader receives nothing.
    CutLeaderInbound,
    /// The leader's messages do not arrive.
    CutLeaderOutbound,
    PartitionFollower,
}

pub const ALL: [CoordinatorFault; 10] = [
    CoordinatorFault::StopLeader,
    CoordinatorFault::KillLeader,
    CoordinatorFault::PartitionLeader,
    CoordinatorFault::Transfer,
    CoordinatorFault::CutLeaderOutbound,
    CoordinatorFault::KillAll,
    CoordinatorFault::CutLeaderInbound,
    CoordinatorFault::StopFollower,
    CoordinatorFault::KillFollower,
    CoordinatorFault::PartitionFollower,
];

pub struct Nemesis {
    connections: Connections,
    rng: StdRng,
    /// What is being done, for a failing test.
    current_fault: Option<CoordinatorFault>,
    /// Terms, and who was seen to lead. A term may have several leaders, one after the other.
    observed_leaders: BTreeSet<(u64, u64)>,
}

fn name(node: u64) -> String {
    format!("coordinator-{node}")
}

impl Nemesis {
    pub fn new(connections: Connections, seed: u64) -> Self {
        Self { connections, rng: StdRng::seed_from_u64(seed), current_fault: None, observed_leaders: BTreeSet::new() }
    }

    /// How often another node led than before.
    pub fn leader_changes(&self) -> usize {
        let leaders: Vec<u64> = self.observed_leaders.iter().map(|(_, leader)| *leader).collect();
        leaders.windows(2).filter(|pair| pair.first() != pair.last()).count()
    }

    /// Injects a fault, waits, heals it, and waits for a leader. Panics if the fault had no effect.
    pub async fn inject(
        &mut self,
        harness: &mut Harness,
        relays: &Relays,
        fault: CoordinatorFault,
        recorder: &Recorder,
    ) {
        let (term, leader) = self.until_leader().await;
        let others: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
        self.current_fault = Some(fault);
        let follower = others[self.rng.random_range(0..others.len())];
        recorder.note(format!("{fault:?}: {} leads in term {term}", name(leader)));
        match fault {
            CoordinatorFault::KillLeader => {
                harness.kill(&name(leader));
                self.until_new_leader(leader).await;
                self.sleep_random(STALE_LEADER_MS).await;
                self.restart(harness, relays, &[leader]);
            }
            CoordinatorFault::KillFollower => {
                harness.kill(&name(follower));
                self.sleep_random(DOWNTIME_MS).await;
                self.restart(harness, relays, &[follower]);
            }
            CoordinatorFault::KillAll => {
                (1..=3).for_each(|node| harness.kill(&name(node)));
                self.restart(harness, relays, &[1, 2, 3]);
            }
            CoordinatorFault::StopLeader => {
                self.stop(harness, leader).await;
                self.until_new_leader(leader).await;
                self.sleep_random(STALE_LEADER_MS).await;
                harness.signal(&name(leader), Signal::CONT);
            }
            CoordinatorFault::StopFollower => {
                self.stop(harness, follower).await;
                self.sleep_random(DOWNTIME_MS).await;
                harness.signal(&name(follower), Signal::CONT);
            }
            CoordinatorFault::Transfer => self.transfer(leader, follower).await,
            CoordinatorFault::PartitionLeader => {
                self.partition(relays, leader, &others, |first, other| relays.partition(first, other)).await
            }
            CoordinatorFault::CutLeaderInbound => {
                self.partition(relays, leader, &others, |first, other| relays.cut(other, first)).await
            }
            CoordinatorFault::CutLeaderOutbound => {
                self.partition(relays, leader, &others, |first, other| relays.cut(first, other)).await
            }
            CoordinatorFault::PartitionFollower => {
                relays.clear_delays();
                (1..=3)
                    .filter(|node| *node != follower)
                    .for_each(|node| relays.partition(&name(follower), &name(node)));
                until_delayed(relays).await;
                self.sleep_random(DOWNTIME_MS).await;
                relays.heal();
            }
        }
        let (term, leader) = self.until_leader().await;
        recorder.note(format!("healed: {} leads in term {term}", name(leader)));
    }

    async fn partition(&mut self, relays: &Relays, leader: u64, others: &[u64], cut: impl Fn(&str, &str)) {
        relays.clear_delays();
        others.iter().for_each(|other| cut(&name(leader), &name(*other)));
        until_delayed(relays).await;
        self.until_new_leader(leader).await;
        self.sleep_random(STALE_LEADER_MS).await;
        relays.heal();
    }

    async fn stop(&self, harness: &Harness, node: u64) {
        harness.signal(&name(node), Signal::STOP);
        let deadline = Instant::now() + LONG_TIMEOUT;
        while !harness.is_stopped(&name(node)) {
            assert!(Instant::now() < deadline, "{} was never paused", name(node));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn restart(&self, harness: &mut Harness, relays: &Relays, nodes: &[u64]) {
        for node in nodes {
            harness.restart(&name(*node));
            // Before it dials anyone.
            harness.register_processes(relays);
        }
    }

    /// Asked again until it leads: a leader may refuse while the other is behind.
    async fn transfer(&mut self, leader: u64, to: u64) {
        let deadline = Instant::now() + LONG_TIMEOUT;
        loop {
            let request =
                v1::ChangeMembershipRequest { change: Some(Change::TransferLeader(to)), approvals: Vec::new() };
            let mut connection = self.connections.at(usize::try_from(leader).expect("small"));
            let _ = call_once(connection.change_membership(request)).await;
            if self.until_leader().await.1 != leader {
                return;
            }
            assert!(Instant::now() < deadline, "{} never gave way to {}", name(leader), name(to));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn sleep_random(&mut self, range: std::ops::Range<u64>) {
        tokio::time::sleep(Duration::from_millis(self.rng.random_range(range))).await;
    }

    async fn until_new_leader(&mut self, old: u64) {
        self.until(|(_, leader)| leader != old).await;
    }

    /// Waits until a quorum reports a leader.
    pub async fn until_leader(&mut self) -> (u64, u64) {
        self.until(|_| true).await
    }

    async fn until(&mut self, predicate: impl Fn((u64, u64)) -> bool) -> (u64, u64) {
        let deadline = Instant::now() + LONG_TIMEOUT;
        loop {
            for at in 0..self.connections.len() {
                let mut connection = self.connections.at(at);
                let request = call_once(connection.get_membership(v1::GetMembershipRequest {}));
                let Ok(CallResult::Ok(response)) = tokio::time::timeout(POLL_TIMEOUT, request).await else { continue };
                let Some(leadership) = response
                    .membership
                    .map(|membership| (membership.term, membership.leader))
                    .filter(|(_, leader)| *leader != 0)
                else {
                    continue;
                };
                self.observed_leaders.insert(leadership);
                if predicate(leadership) {
                    return leadership;
                }
            }
            assert!(
                Instant::now() < deadline,
                "nobody else ever led: {:?}, {:?}",
                self.current_fault,
                self.observed_leaders
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// A cut that delays nothing shows nothing.
async fn until_delayed(relays: &Relays) {
    let deadline = Instant::now() + LONG_TIMEOUT;
    while relays.delayed().is_empty() {
        assert!(Instant::now() < deadline, "nothing was held up");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
