//! Replicas compare their states at run time: the same index must have the same state and audit (invariant
//! ReplicaAgreement).
//!
//! Every few seconds each node asks the others for their checksum at the index of its own newest checksum. The
//! majority's state is correct, regardless of who leads. A node with a different state stops, because it would give
//! wrong answers and, as leader, make wrong decisions. On restart it copies the state from a node of the majority. It
//! keeps its log and its votes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mesh_core::apply::divergence_due;
use mesh_core::model::ids::Hash32;
use mesh_proto::v1;
use mesh_runtime::blocking;
use mesh_runtime::log_throttle::LogThrottle;
use prost::Message;
use tokio::time::Instant;

use super::admission::fetch_member_status;
use super::network::RaftPeers;
use super::{Consensus, ConsensusConfig, ConsensusError, NodeInfo, refused, storage_error, voters};
use crate::store::fatal::FatalHandler;
use crate::store::machine::StateChecksum;
use crate::store::snapshot::sync_dir;
use crate::store::{Store, identity};

const COMPARE_INTERVAL: Duration = Duration::from_secs(5);
/// `status` shows a node whose state differed for up to this long after it stopped answering.
const DIVERGENCE_RETENTION: Duration = Duration::from_secs(600);
/// A difference is reported to people for this long, even if it is over: a node may be back within seconds.
const RESOLVED_RETENTION: Duration = Duration::from_secs(60);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// The deadline for fetching a whole snapshot from one node.
const FETCH_TIMEOUT: Duration = Duration::from_secs(120);
const FETCH_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The name of the marker file on a node whose state is wrong. It holds the majority's checksum.
const DIVERGED_MARKER: &str = "differs";

#[derive(Debug, PartialEq, Eq)]
enum Comparison {
    Consistent,
    /// This node agrees with the majority; the listed nodes do not.
    PeersDiverged(Vec<u64>),
    /// The majority has this checksum, and this node does not.
    SelfDiverged(StateChecksum),
    /// No majority agrees on one state.
    NoMajority(Vec<u64>),
}

/// The coordinators whose state differed from this node's at the last comparison, or that reported a difference
/// themselves. Such a node stops soon afterwards, so it stays listed until it answers with the correct state.
#[derive(Debug, Default)]
pub struct DivergentReplicas(BTreeMap<u64, Divergence>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Divergence {
    observed_at: Instant,
    /// The node has since answered with the correct state.
    is_resolved: bool,
    /// No majority held the same state.
    pub has_no_majority: bool,
}

impl DivergentReplicas {
    pub fn get(&self, id: u64) -> Option<Divergence> {
        self.0.get(&id).copied().filter(|divergence| !divergence.is_resolved)
    }

    /// Returns the nodes to notify people about, and whether any comparison found no majority.
    fn reportable(&self) -> (BTreeSet<u64>, bool) {
        (self.0.keys().copied().collect(), self.0.values().any(|divergence| divergence.has_no_majority))
    }

    fn record(&mut self, comparison: &Comparison, responders: &[u64], now: Instant) {
        for (_, divergence) in self.0.iter_mut().filter(|(id, _)| responders.contains(id)) {
            divergence.is_resolved = true;
        }
        self.0.retain(|_, divergence| {
            let retention = if divergence.is_resolved { RESOLVED_RETENTION } else { DIVERGENCE_RETENTION };
            now.duration_since(divergence.observed_at) < retention
        });
        let (nodes, has_no_majority) = match comparison {
            Comparison::Consistent | Comparison::SelfDiverged(_) => return,
            Comparison::PeersDiverged(nodes) => (nodes, false),
            Comparison::NoMajority(nodes) => (nodes, true),
        };
        self.0
            .extend(nodes.iter().map(|id| (*id, Divergence { observed_at: now, is_resolved: false, has_no_majority })));
    }

    /// Records that node `id` reported that its state differs from the majority's and that it is stopping.
    pub fn record_self_report(&mut self, id: u64) {
        self.0.insert(id, Divergence { observed_at: Instant::now(), is_resolved: false, has_no_majority: false });
    }
}

/// While this node leads: commits which coordinators differ, so that people are notified.
pub async fn notify(consensus: Arc<Consensus>) {
    let (mut leadership, mut divergent) = (consensus.leadership(), consensus.divergent.subscribe());
    while leadership.wait_for(|now| now.is_self).await.is_ok() {
        let (nodes, unclear) = divergent.borrow_and_update().reportable();
        let now = consensus.now();
        let due = consensus.with_cluster(|cluster| divergence_due(cluster, &nodes, unclear, now));
        if let Some(command) = due {
            let result = consensus.propose(command).await;
            tracing::info!(?nodes, ?result, "committing the alert about coordinators whose state differs");
        }
        // A failed proposal is retried after the next comparison, which updates `divergent`.
        if divergent.changed().await.is_err() {
            return;
        }
    }
}

pub async fn watch(consensus: Arc<Consensus>, fatal: FatalHandler) {
    let mut last_logged = None;
    loop {
        tokio::time::sleep(COMPARE_INTERVAL).await;
        let Some((own, responders, comparison)) = compare(&consensus).await else { continue };
        consensus.divergent.send_modify(|divergent| divergent.record(&comparison, &responders, Instant::now()));
        match &comparison {
            Comparison::Consistent => {}
            Comparison::SelfDiverged(majority) => {
                let marked = write_marker(&consensus.config.data_dir, majority);
                if let Err(error) = marked {
                    fatal.storage(&format!("record that the state differs: {error}"));
                }
                report_own_divergence(&consensus).await;
                return fatal.consensus(&format!(
                    "the state of this node at index {} differs from that of the majority: it copies their state at its next start",
                    own.index
                ));
            }
            Comparison::PeersDiverged(nodes) if last_logged.as_ref() != Some(&comparison) => tracing::error!(
                index = own.index,
                ?nodes,
                "the state of these coordinators differs from the majority's: they stop, and copy the majority's state at their next start"
            ),
            Comparison::NoMajority(nodes) if last_logged.as_ref() != Some(&comparison) => tracing::error!(
                index = own.index,
                ?nodes,
                "the state of these coordinators differs from this one's, and no majority agrees: start the other coordinators. Until then do not trust the answer of any single one"
            ),
            Comparison::PeersDiverged(_) | Comparison::NoMajority(_) => {}
        }
        last_logged = Some(comparison);
    }
}

/// Reports to the other voters that this node's state differs. They may not compare again before it stops.
async fn report_own_divergence(consensus: &Consensus) {
    let id = consensus.config.node_id;
    let voters = voters(&consensus.store.summary().membership);
    let reports = voters.iter().filter(|voter| voter.id != id).map(|voter| {
        let request = v1::NodeStatusRequest { admit: None, at: None, diverged: Some(id) };
        fetch_member_status(STATUS_TIMEOUT, &consensus.peers, voter, request)
    });
    for error in join_all(reports).await.into_iter().filter_map(Result::err) {
        tracing::info!(reason = error, "could not report to a coordinator that the state of this one differs");
    }
}

/// Returns this node's checksum, the nodes that answered, and the result. `None` if there is no checksum to compare
/// yet.
async fn compare(consensus: &Consensus) -> Option<(StateChecksum, Vec<u64>, Comparison)> {
    let own = consensus.store.with_machine(|machine| machine.latest_checksum())?;
    let (id, voters) = (consensus.config.node_id, voters(&consensus.store.summary().membership));
    let calls = voters.iter().filter(|voter| voter.id != id).map(|voter| async {
        let request = v1::NodeStatusRequest { admit: None, at: Some(own.index), diverged: None };
        let status = fetch_member_status(STATUS_TIMEOUT, &consensus.peers, voter, request).await.ok()?;
        Some((voter.id, status))
    });
    let statuses: Vec<(u64, v1::NodeStatusResponse)> = join_all(calls).await.into_iter().flatten().collect();
    // From these answers the leader also learns which certificates are overdue for renewal.
    let overdue = statuses.iter().filter_map(|(id, status)| Some((*id, status.overdue_certificate_until?)));
    consensus.overdue.send_replace(overdue.collect());
    let checksums = statuses.into_iter().filter_map(|(id, status)| Some((id, checksum_from_proto(status.checksum?)?)));
    let others: Vec<(u64, StateChecksum)> = checksums.collect();
    let is_voter = voters.iter().any(|voter| voter.id == id);
    let responders = others.iter().map(|(id, _)| *id).collect();
    Some((own, responders, evaluate(&own, is_voter, &others, voters.len())))
}

fn evaluate(own: &StateChecksum, is_voter: bool, others: &[(u64, StateChecksum)], voters: usize) -> Comparison {
    let divergent: Vec<u64> = others.iter().filter(|(_, checksum)| checksum != own).map(|(id, _)| *id).collect();
    if divergent.is_empty() {
        return Comparison::Consistent;
    }
    let count_matching = |candidate: &StateChecksum| {
        let ours = usize::from(is_voter && candidate == own);
        others.iter().filter(|(_, checksum)| checksum == candidate).count() + ours
    };
    let is_majority = |checksum: &StateChecksum| count_matching(checksum) > voters / 2;
    match others.iter().map(|(_, checksum)| checksum).find(|checksum| *checksum != own && is_majority(checksum)) {
        Some(majority) => Comparison::SelfDiverged(*majority),
        None if is_majority(own) => Comparison::PeersDiverged(divergent),
        None => Comparison::NoMajority(divergent),
    }
}

/// At startup: if this node's state was found to differ, replaces it with the state of a correct node.
pub async fn repair_if_diverged(
    config: &ConsensusConfig,
    store: &Arc<Store>,
    peers: &RaftPeers,
) -> Result<(), ConsensusError> {
    let path = marker(&config.data_dir);
    let majority = match std::fs::read(&path) {
        Ok(bytes) => v1::StateChecksum::decode(bytes.as_slice()).ok().and_then(checksum_from_proto),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(storage_error(error)),
    };
    let voters = voters(&store.summary().membership);
    let others: Vec<&NodeInfo> = voters.iter().filter(|voter| voter.id != config.node_id).collect();
    tracing::warn!("the state of this node differed from that of the majority: it is copied from another coordinator");
    let throttle = LogThrottle::new();
    loop {
        for node in &others {
            match fetch_state(store, peers, node, majority.as_ref()).await {
                Ok(index) => {
                    std::fs::remove_file(&path).and_then(|()| sync_dir(&config.data_dir)).map_err(storage_error)?;
                    tracing::warn!(from = node.id, index, "the state was copied from another coordinator");
                    return Ok(());
                }
                Err(error) => {
                    if let Some(suppressed) = throttle.log(&format!("{}: {error}", node.id)) {
                        tracing::warn!(from = node.id, %error, suppressed, "the state could not be fetched");
                    }
                }
            }
        }
        tokio::time::sleep(FETCH_RETRY_INTERVAL).await;
    }
}

async fn fetch_state(
    store: &Arc<Store>,
    peers: &RaftPeers,
    node: &NodeInfo,
    majority: Option<&StateChecksum>,
) -> Result<u64, ConsensusError> {
    let request = v1::NodeStatusRequest { admit: None, at: majority.map(|majority| majority.index), diverged: None };
    let peer_status =
        fetch_member_status(STATUS_TIMEOUT, peers, node, request).await.map_err(ConsensusError::Unavailable)?;
    // A node that no longer has such an old checksum has been compared with the majority since then.
    if peer_status.checksum.and_then(checksum_from_proto).is_some_and(|checksum| Some(&checksum) != majority) {
        return Err(refused("it does not hold the state of the majority either".to_owned()));
    }
    let failed = |status: tonic::Status| ConsensusError::Unavailable(status.message().to_owned());
    let peer = (node.id, node.address.as_str());
    let call = peers.call(peer, v1::StateRequest {}, FETCH_TIMEOUT, |mut client, request| async move {
        client.state(request).await
    });
    let mut chunks = call.await.map_err(failed)?;
    let mut part = store.receive_snapshot().map_err(storage_error)?;
    while let Some(chunk) = chunks.message().await.map_err(failed)? {
        part.append(&chunk.data).map_err(storage_error)?;
    }
    let store = Arc::clone(store);
    let replaced =
        blocking::run(move || store.replace_state(part)).await.map_err(storage_error)?.map_err(storage_error)?;
    Ok(replaced.summary.applied.map_or(0, |position| position.index))
}

fn marker(data_dir: &Path) -> PathBuf {
    data_dir.join(DIVERGED_MARKER)
}

fn write_marker(data_dir: &Path, majority: &StateChecksum) -> Result<(), crate::store::StoreError> {
    identity::write_file(&marker(data_dir), &checksum_to_proto(*majority).encode_to_vec())
}

pub fn checksum_to_proto(checksum: StateChecksum) -> v1::StateChecksum {
    v1::StateChecksum {
        index: checksum.index,
        state_hash: checksum.state_hash.0.to_vec(),
        audit_head: checksum.audit_head.0.to_vec(),
    }
}

fn checksum_from_proto(checksum: v1::StateChecksum) -> Option<StateChecksum> {
    let hash = |bytes: Vec<u8>| bytes.try_into().map(Hash32).ok();
    Some(StateChecksum {
        index: checksum.index,
        state_hash: hash(checksum.state_hash)?,
        audit_head: hash(checksum.audit_head)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checksum(state: u8) -> StateChecksum {
        StateChecksum { index: 7, state_hash: Hash32([state; 32]), audit_head: Hash32([0; 32]) }
    }

    #[test]
    fn the_state_of_the_majority_wins_on_every_node() {
        let (good, bad) = (checksum(1), checksum(2));
        assert_eq!(evaluate(&good, true, &[(2, good), (3, good)], 3), Comparison::Consistent);
        assert_eq!(evaluate(&good, true, &[(2, good), (3, bad)], 3), Comparison::PeersDiverged(vec![3]));
        assert_eq!(evaluate(&bad, true, &[(2, good), (3, good)], 3), Comparison::SelfDiverged(good));
        assert_eq!(evaluate(&bad, false, &[(2, good), (3, good)], 3), Comparison::SelfDiverged(good), "a learner, too");
    }

    #[test]
    fn a_diverged_replica_is_reported_until_it_agrees_or_is_unreachable_for_ten_minutes() {
        let (started_at, mut divergent) = (Instant::now(), DivergentReplicas::default());
        let at = |seconds: u64| started_at + Duration::from_secs(seconds);
        let reported = |divergent: &DivergentReplicas| divergent.get(3).map(|divergence| divergence.has_no_majority);
        divergent.record(&Comparison::PeersDiverged(vec![3]), &[2, 3], at(0));
        assert_eq!(reported(&divergent), Some(false));
        divergent.record(&Comparison::Consistent, &[2], at(300));
        assert_eq!(reported(&divergent), Some(false), "it has ended, and nobody has mended it");
        divergent.record(&Comparison::Consistent, &[2, 3], at(305));
        assert_eq!(reported(&divergent), None, "it has taken the state of the majority");
        assert_eq!(divergent.reportable().0, BTreeSet::new());
        divergent.record(&Comparison::NoMajority(vec![3]), &[3], at(400));
        assert_eq!(reported(&divergent), Some(true));
        divergent.record(&Comparison::Consistent, &[], at(1_000));
        assert_eq!(reported(&divergent), None);
    }

    #[test]
    fn people_are_notified_of_a_difference_that_was_over_within_seconds() {
        let (started_at, mut divergent) = (Instant::now(), DivergentReplicas::default());
        let at = |seconds: u64| started_at + Duration::from_secs(seconds);
        divergent.record(&Comparison::PeersDiverged(vec![3]), &[2, 3], at(0));
        divergent.record(&Comparison::Consistent, &[2, 3], at(5));
        assert_eq!((divergent.get(3), divergent.reportable()), (None, ([3].into(), false)));
        divergent.record(&Comparison::Consistent, &[2, 3], at(60));
        assert_eq!(divergent.reportable().0, BTreeSet::new());
    }

    #[test]
    fn without_a_majority_no_node_discards_its_state() {
        let (good, bad) = (checksum(1), checksum(2));
        assert_eq!(evaluate(&good, true, &[(2, bad)], 3), Comparison::NoMajority(vec![2]));
        assert_eq!(evaluate(&good, true, &[(2, bad), (3, checksum(3))], 3), Comparison::NoMajority(vec![2, 3]));
        assert_eq!(evaluate(&good, true, &[(2, bad), (3, bad)], 5), Comparison::NoMajority(vec![2, 3]));
    }
}
