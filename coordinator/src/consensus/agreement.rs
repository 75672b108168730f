//! Replicas compare their states at run time: the same index must have the same state and audit (invariant
//! ReplicaAgreement).
//!
//! Every few seconds each node asks the others for their mark at the index of its own newest mark. The majority's state
//! is correct, regardless of who leads. A node with a different state stops, because it would give wrong answers and,
//! as leader, make wrong decisions. On restart it copies the state from a node of the majority. It keeps its log and
//! its votes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mesh_core::apply::replicas_due;
use mesh_core::model::ids::Hash32;
use mesh_proto::v1;
use mesh_runtime::blocking;
use mesh_runtime::seldom::Seldom;
use prost::Message;
use tokio::time::Instant;

use super::admission::ask_member;
use super::network::Peers;
use super::{Consensus, ConsensusConfig, ConsensusError, Founder, refused, storage, voters};
use crate::store::fatal::Fatal;
use crate::store::machine::Mark;
use crate::store::snapshot::sync_dir;
use crate::store::{Store, identity};

const COMPARE_EVERY: Duration = Duration::from_secs(5);
/// `status` shows a node whose state differed for up to this long after it stopped answering.
const SHOWN_FOR: Duration = Duration::from_secs(600);
/// A difference is reported to people for this long, even if it is over: a node may be back within seconds.
const NEWS_FOR: Duration = Duration::from_secs(60);
const ASK_WITHIN: Duration = Duration::from_secs(2);
/// The deadline for fetching a whole snapshot from one node.
const STATE_WITHIN: Duration = Duration::from_secs(120);
const TAKE_AGAIN: Duration = Duration::from_secs(2);
/// The name of the marker file on a node whose state is wrong. It holds the majority's mark.
const DIFFERS: &str = "differs";

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Agreed,
    /// This node agrees with the majority; the listed nodes do not.
    Others(Vec<u64>),
    /// The majority has this mark, and this node does not.
    Own(Mark),
    /// No majority agrees on one state.
    Unclear(Vec<u64>),
}

/// The coordinators whose state differed from this node's at the last comparison, or that reported a difference
/// themselves. Such a node stops soon afterwards, so it stays listed until it answers with the correct state.
#[derive(Debug, Default)]
pub struct Differing(BTreeMap<u64, Difference>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Difference {
    seen: Instant,
    /// The node has since answered with the correct state.
    is_over: bool,
    /// No majority held the same state.
    pub is_unclear: bool,
}

impl Differing {
    pub fn get(&self, id: u64) -> Option<Difference> {
        self.0.get(&id).copied().filter(|difference| !difference.is_over)
    }

    /// Returns the nodes to notify people about, and whether any comparison found no majority.
    fn news(&self) -> (BTreeSet<u64>, bool) {
        (self.0.keys().copied().collect(), self.0.values().any(|difference| difference.is_unclear))
    }

    fn note(&mut self, verdict: &Verdict, answered: &[u64], now: Instant) {
        for (_, known) in self.0.iter_mut().filter(|(id, _)| answered.contains(id)) {
            known.is_over = true;
        }
        self.0.retain(|_, known| {
            let kept_for = if known.is_over { NEWS_FOR } else { SHOWN_FOR };
            now.duration_since(known.seen) < kept_for
        });
        let (nodes, is_unclear) = match verdict {
            Verdict::Agreed | Verdict::Own(_) => return,
            Verdict::Others(nodes) => (nodes, false),
            Verdict::Unclear(nodes) => (nodes, true),
        };
        self.0.extend(nodes.iter().map(|id| (*id, Difference { seen: now, is_over: false, is_unclear })));
    }

    /// Records that node `id` reported that its state differs from the majority's and that it is stopping.
    pub fn note_word_of(&mut self, id: u64) {
        self.0.insert(id, Difference { seen: Instant::now(), is_over: false, is_unclear: false });
    }
}

/// While this node leads: commits which coordinators differ, so that people are notified.
pub async fn notify(consensus: Arc<Consensus>) {
    let (mut leadership, mut differing) = (consensus.leadership(), consensus.differing.subscribe());
    while leadership.wait_for(|now| now.is_self).await.is_ok() {
        let (nodes, unclear) = differing.borrow_and_update().news();
        let now = consensus.now();
        let due = consensus.with_fleet(|fleet| replicas_due(fleet, &nodes, unclear, now));
        if let Some(command) = due {
            let noted = consensus.propose(command).await;
            tracing::info!(?nodes, ?noted, "people are notified of coordinators whose state differs");
        }
        // A failed proposal is retried after the next comparison, which updates `differing`.
        if differing.changed().await.is_err() {
            return;
        }
    }
}

pub async fn watch(consensus: Arc<Consensus>, fatal: Fatal) {
    let mut said = None;
    loop {
        tokio::time::sleep(COMPARE_EVERY).await;
        let Some((own, answered, verdict)) = compare(&consensus).await else { continue };
        consensus.differing.send_modify(|differing| differing.note(&verdict, &answered, Instant::now()));
        match &verdict {
            Verdict::Agreed => {}
            Verdict::Own(right) => {
                let marked = write_marker(&consensus.config.data_dir, right);
                if let Err(error) = marked {
                    fatal.call(&format!("note that the state differs: {error}"));
                }
                say_so(&consensus).await;
                return fatal.consensus(&format!(
                    "the state of this node at index {} differs from that of the majority: it copies their state at its next start",
                    own.index
                ));
            }
            Verdict::Others(nodes) if said.as_ref() != Some(&verdict) => tracing::error!(
                index = own.index,
                ?nodes,
                "the state of these coordinators differs from the majority's: they stop, and copy the majority's state at their next start"
            ),
            Verdict::Unclear(nodes) if said.as_ref() != Some(&verdict) => tracing::error!(
                index = own.index,
                ?nodes,
                "the state of these coordinators differs from this one's, and no majority agrees: start the other coordinators. Until then do not trust the answer of any single one"
            ),
            Verdict::Others(_) | Verdict::Unclear(_) => {}
        }
        said = Some(verdict);
    }
}

/// Reports to the other voters that this node's state differs. They may not compare again before it stops.
async fn say_so(consensus: &Consensus) {
    let id = consensus.config.node_id;
    let voters = voters(&consensus.store.summary().membership);
    let reports = voters.iter().filter(|voter| voter.id != id).map(|voter| {
        let request = v1::StandingRequest { admit: None, at: None, differs: Some(id) };
        ask_member(ASK_WITHIN, &consensus.peers, voter, request)
    });
    for unheard in join_all(reports).await.into_iter().filter_map(Result::err) {
        tracing::info!(reason = unheard, "could not report to a coordinator that the state of this one differs");
    }
}

/// Returns this node's mark, the nodes that answered, and the verdict. `None` if there is no mark to compare yet.
async fn compare(consensus: &Consensus) -> Option<(Mark, Vec<u64>, Verdict)> {
    let own = consensus.store.with_machine(|machine| machine.newest_mark())?;
    let (id, voters) = (consensus.config.node_id, voters(&consensus.store.summary().membership));
    let asked = voters.iter().filter(|voter| voter.id != id).map(|voter| async {
        let request = v1::StandingRequest { admit: None, at: Some(own.index), differs: None };
        let standing = ask_member(ASK_WITHIN, &consensus.peers, voter, request).await.ok()?;
        Some((voter.id, standing))
    });
    let standings: Vec<(u64, v1::StandingResponse)> = join_all(asked).await.into_iter().flatten().collect();
    // From these answers the leader also learns which certificates are overdue for renewal.
    let overdue = standings.iter().filter_map(|(id, standing)| Some((*id, standing.overdue_certificate_until?)));
    consensus.overdue.send_replace(overdue.collect());
    let marks = standings.into_iter().filter_map(|(id, standing)| Some((id, mark_from(standing.mark?)?)));
    let others: Vec<(u64, Mark)> = marks.collect();
    let votes = voters.iter().any(|voter| voter.id == id);
    let answered = others.iter().map(|(id, _)| *id).collect();
    Some((own, answered, judge(&own, votes, &others, voters.len())))
}

fn judge(own: &Mark, votes: bool, others: &[(u64, Mark)], voters: usize) -> Verdict {
    let differing: Vec<u64> = others.iter().filter(|(_, mark)| mark != own).map(|(id, _)| *id).collect();
    if differing.is_empty() {
        return Verdict::Agreed;
    }
    let held_by = |wanted: &Mark| {
        let ours = usize::from(votes && wanted == own);
        others.iter().filter(|(_, mark)| mark == wanted).count() + ours
    };
    let is_majority = |mark: &Mark| held_by(mark) > voters / 2;
    match others.iter().map(|(_, mark)| mark).find(|mark| *mark != own && is_majority(mark)) {
        Some(right) => Verdict::Own(*right),
        None if is_majority(own) => Verdict::Others(differing),
        None => Verdict::Unclear(differing),
    }
}

/// At startup: if this node's state was found to differ, replaces it with the state of a correct node.
pub async fn take_over(config: &ConsensusConfig, store: &Arc<Store>, peers: &Peers) -> Result<(), ConsensusError> {
    let path = marker(&config.data_dir);
    let right = match std::fs::read(&path) {
        Ok(bytes) => v1::StateMark::decode(bytes.as_slice()).ok().and_then(mark_from),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(storage(error)),
    };
    let voters = voters(&store.summary().membership);
    let others: Vec<&Founder> = voters.iter().filter(|voter| voter.id != config.node_id).collect();
    tracing::warn!("the state of this node differed from that of the majority: it is copied from another coordinator");
    let seldom = Seldom::new();
    loop {
        for node in &others {
            match take(store, peers, node, right.as_ref()).await {
                Ok(index) => {
                    std::fs::remove_file(&path).and_then(|()| sync_dir(&config.data_dir)).map_err(storage)?;
                    tracing::warn!(from = node.id, index, "the state was copied from another coordinator");
                    return Ok(());
                }
                Err(error) => {
                    if let Some(kept_back) = seldom.log(&format!("{}: {error}", node.id)) {
                        tracing::warn!(from = node.id, %error, kept_back, "the state could not be fetched");
                    }
                }
            }
        }
        tokio::time::sleep(TAKE_AGAIN).await;
    }
}

async fn take(store: &Arc<Store>, peers: &Peers, node: &Founder, right: Option<&Mark>) -> Result<u64, ConsensusError> {
    let request = v1::StandingRequest { admit: None, at: right.map(|right| right.index), differs: None };
    let standing = ask_member(ASK_WITHIN, peers, node, request).await.map_err(ConsensusError::Unavailable)?;
    // A node that no longer has such an old mark has been compared with the majority since then.
    if standing.mark.and_then(mark_from).is_some_and(|mark| Some(&mark) != right) {
        return Err(refused("it does not hold the state of the majority either".to_owned()));
    }
    let failed = |status: tonic::Status| ConsensusError::Unavailable(status.message().to_owned());
    let peer = (node.id, node.address.as_str());
    let call = peers.call(peer, v1::StateRequest {}, STATE_WITHIN, |mut client, request| async move {
        client.state(request).await
    });
    let mut chunks = call.await.map_err(failed)?;
    let mut part = store.receive_snapshot().map_err(storage)?;
    while let Some(chunk) = chunks.message().await.map_err(failed)? {
        part.append(&chunk.data).map_err(storage)?;
    }
    let store = Arc::clone(store);
    let replaced = blocking::run(move || store.replace_state(part)).await.map_err(storage)?.map_err(storage)?;
    Ok(replaced.summary.applied.map_or(0, |place| place.index))
}

fn marker(data_dir: &Path) -> PathBuf {
    data_dir.join(DIFFERS)
}

fn write_marker(data_dir: &Path, right: &Mark) -> Result<(), crate::store::StoreError> {
    identity::write_file(&marker(data_dir), &mark_to(*right).encode_to_vec())
}

pub fn mark_to(mark: Mark) -> v1::StateMark {
    v1::StateMark { index: mark.index, state_hash: mark.state_hash.0.to_vec(), audit_head: mark.audit_head.0.to_vec() }
}

fn mark_from(mark: v1::StateMark) -> Option<Mark> {
    let hash = |bytes: Vec<u8>| bytes.try_into().map(Hash32).ok();
    Some(Mark { index: mark.index, state_hash: hash(mark.state_hash)?, audit_head: hash(mark.audit_head)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(state: u8) -> Mark {
        Mark { index: 7, state_hash: Hash32([state; 32]), audit_head: Hash32([0; 32]) }
    }

    #[test]
    fn what_a_majority_holds_is_right_whoever_asks() {
        let (good, bad) = (mark(1), mark(2));
        assert_eq!(judge(&good, true, &[(2, good), (3, good)], 3), Verdict::Agreed);
        assert_eq!(judge(&good, true, &[(2, good), (3, bad)], 3), Verdict::Others(vec![3]));
        assert_eq!(judge(&bad, true, &[(2, good), (3, good)], 3), Verdict::Own(good));
        assert_eq!(judge(&bad, false, &[(2, good), (3, good)], 3), Verdict::Own(good), "a learner, too");
    }

    #[test]
    fn a_replica_that_differed_is_shown_until_it_agrees_or_has_been_silent_for_ten_minutes() {
        let (began, mut differing) = (Instant::now(), Differing::default());
        let at = |seconds: u64| began + Duration::from_secs(seconds);
        let shown = |differing: &Differing| differing.get(3).map(|difference| difference.is_unclear);
        differing.note(&Verdict::Others(vec![3]), &[2, 3], at(0));
        assert_eq!(shown(&differing), Some(false));
        differing.note(&Verdict::Agreed, &[2], at(300));
        assert_eq!(shown(&differing), Some(false), "it has ended, and nobody has mended it");
        differing.note(&Verdict::Agreed, &[2, 3], at(305));
        assert_eq!(shown(&differing), None, "it has taken the state of the majority");
        assert_eq!(differing.news().0, BTreeSet::new());
        differing.note(&Verdict::Unclear(vec![3]), &[3], at(400));
        assert_eq!(shown(&differing), Some(true));
        differing.note(&Verdict::Agreed, &[], at(1_000));
        assert_eq!(shown(&differing), None);
    }

    #[test]
    fn people_are_notified_of_a_difference_that_was_over_within_seconds() {
        let (began, mut differing) = (Instant::now(), Differing::default());
        let at = |seconds: u64| began + Duration::from_secs(seconds);
        differing.note(&Verdict::Others(vec![3]), &[2, 3], at(0));
        differing.note(&Verdict::Agreed, &[2, 3], at(5));
        assert_eq!((differing.get(3), differing.news()), (None, ([3].into(), false)));
        differing.note(&Verdict::Agreed, &[2, 3], at(60));
        assert_eq!(differing.news().0, BTreeSet::new());
    }

    #[test]
    fn without_a_majority_nobody_gives_up_its_state() {
        let (good, bad) = (mark(1), mark(2));
        assert_eq!(judge(&good, true, &[(2, bad)], 3), Verdict::Unclear(vec![2]));
        assert_eq!(judge(&good, true, &[(2, bad), (3, mark(3))], 3), Verdict::Unclear(vec![2, 3]));
        assert_eq!(judge(&good, true, &[(2, bad), (3, bad)], 5), Verdict::Unclear(vec![2, 3]));
    }
}
