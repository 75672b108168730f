//! Converts between openraft's types and their mesh.v1 forms. Incoming messages are validated and may be incomplete.

use std::collections::{BTreeMap, BTreeSet};

use mesh_proto::v1;
use mesh_proto::v1::raft_append_response::Result as AppendResult;
use mesh_proto::v1::raft_message::Message;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest, VoteResponse};

use super::types::{
    LeaderId, LogBytes, LogId, Member, Membership, RaftEntry, SnapshotMeta, StoredMembership, Types, Vote,
};
use crate::store::machine::StateSummary;
use crate::store::position::{Ballot, LogPosition};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct WireError(String);

pub fn wire_error(reason: impl ToString) -> WireError {
    WireError(reason.to_string())
}

pub fn position(id: LogId) -> LogPosition {
    LogPosition { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index }
}

pub fn log_id(position: LogPosition) -> LogId {
    LogId::new(LeaderId { term: position.term, node_id: position.node }, position.index)
}

pub fn ballot(vote: &Vote) -> Ballot {
    Ballot { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed }
}

pub fn vote(ballot: Ballot) -> Vote {
    Vote { leader_id: LeaderId { term: ballot.term, node_id: ballot.node }, committed: ballot.committed }
}

fn encode_log_id(id: LogId) -> v1::RaftLogId {
    position(id).into()
}

fn decode_log_id(id: v1::RaftLogId) -> Result<LogId, WireError> {
    LogPosition::try_from(id).map(log_id).map_err(wire_error)
}

fn maybe_log_id(id: Option<v1::RaftLogId>) -> Result<Option<LogId>, WireError> {
    id.map(decode_log_id).transpose()
}

pub fn encode_vote(vote: &Vote) -> v1::RaftVote {
    ballot(vote).into()
}

pub fn decode_vote(vote: Option<v1::RaftVote>) -> Result<Vote, WireError> {
    let ballot = Ballot::try_from(vote.ok_or_else(|| wire_error("the vote is absent"))?).map_err(wire_error)?;
    Ok(self::vote(ballot))
}

pub fn encode_membership(membership: &Membership) -> v1::RaftMembership {
    let voters = |ids: &BTreeSet<u64>| v1::RaftVoters { ids: ids.iter().copied().collect() };
    let node = |member: &Member| v1::RaftNode { address: member.address.clone(), region: member.region.clone() };
    v1::RaftMembership {
        configs: membership.get_joint_config().iter().map(voters).collect(),
        nodes: membership.nodes().map(|(id, member)| (*id, node(member))).collect(),
    }
}

pub fn decode_membership(membership: v1::RaftMembership) -> Result<Membership, WireError> {
    let configs = membership.configs.into_iter().map(|voters| voters.ids.into_iter().collect()).collect();
    let member = |node: v1::RaftNode| Member { address: node.address, region: node.region };
    let nodes: BTreeMap<u64, Member> = membership.nodes.into_iter().map(|(id, node)| (id, member(node))).collect();
    Membership::new(configs, nodes).map_err(wire_error)
}

/// The membership of an applied state.
pub fn stored_membership(summary: &StateSummary) -> Result<StoredMembership, WireError> {
    let membership = decode_membership(summary.membership.clone())?;
    Ok(StoredMembership::new(summary.membership_at.map(log_id), membership))
}

pub fn encode_entry(entry: RaftEntry) -> v1::RaftEntry {
    use v1::raft_entry::Payload;
    let payload = match entry.payload {
        EntryPayload::Blank => Payload::Blank(true),
        EntryPayload::Normal(LogBytes(bytes)) => Payload::Command(bytes.to_vec()),
        EntryPayload::Membership(membership) => Payload::Membership(encode_membership(&membership)),
    };
    v1::RaftEntry { log_id: Some(encode_log_id(entry.log_id)), payload: Some(payload) }
}

pub fn decode_entry(entry: v1::RaftEntry) -> Result<RaftEntry, WireError> {
    use v1::raft_entry::Payload;
    let log_id = decode_log_id(entry.log_id.ok_or_else(|| wire_error("an entry has no position"))?)?;
    let payload = match entry.payload.ok_or_else(|| wire_error(format!("entry {} has no payload", log_id.index)))? {
        Payload::Blank(_) => EntryPayload::Blank,
        Payload::Command(bytes) => EntryPayload::Normal(LogBytes(bytes.into())),
        Payload::Membership(membership) => EntryPayload::Membership(decode_membership(membership)?),
    };
    Ok(RaftEntry { log_id, payload })
}

pub fn encode_append_request(request: AppendEntriesRequest<Types>) -> v1::RaftAppendRequest {
    v1::RaftAppendRequest {
        vote: Some(encode_vote(&request.vote)),
        prev_log_id: request.prev_log_id.map(encode_log_id),
        entries: request.entries.into_iter().map(encode_entry).collect(),
        leader_commit: request.leader_commit.map(encode_log_id),
        // The leader fills this in when it sends the request.
        now: 0,
    }
}

pub fn decode_append_request(request: v1::RaftAppendRequest) -> Result<AppendEntriesRequest<Types>, WireError> {
    Ok(AppendEntriesRequest {
        vote: decode_vote(request.vote)?,
        prev_log_id: maybe_log_id(request.prev_log_id)?,
        entries: request.entries.into_iter().map(decode_entry).collect::<Result<_, _>>()?,
        leader_commit: maybe_log_id(request.leader_commit)?,
    })
}

pub fn encode_append_response(response: AppendEntriesResponse<Types>) -> v1::RaftAppendResponse {
    let result = match response {
        AppendEntriesResponse::Success => AppendResult::Success(true),
        AppendEntriesResponse::PartialSuccess(Some(upto)) => AppendResult::PartialSuccess(encode_log_id(upto)),
        AppendEntriesResponse::PartialSuccess(None) => AppendResult::PartialNone(true),
        AppendEntriesResponse::Conflict => AppendResult::Conflict(true),
        AppendEntriesResponse::HigherVote(vote) => AppendResult::HigherVote(encode_vote(&vote)),
    };
    v1::RaftAppendResponse { result: Some(result) }
}

pub fn decode_append_response(response: v1::RaftAppendResponse) -> Result<AppendEntriesResponse<Types>, WireError> {
    Ok(match response.result.ok_or_else(|| wire_error("an append response is empty"))? {
        AppendResult::Success(_) => AppendEntriesResponse::Success,
        AppendResult::PartialSuccess(upto) => AppendEntriesResponse::PartialSuccess(Some(decode_log_id(upto)?)),
        AppendResult::PartialNone(_) => AppendEntriesResponse::PartialSuccess(None),
        AppendResult::Conflict(_) => AppendEntriesResponse::Conflict,
        AppendResult::HigherVote(vote) => AppendEntriesResponse::HigherVote(decode_vote(Some(vote))?),
    })
}

pub fn encode_vote_request(request: &VoteRequest<Types>) -> v1::RaftVoteRequest {
    v1::RaftVoteRequest {
        vote: Some(encode_vote(&request.vote)),
        last_log_id: request.last_log_id.map(encode_log_id),
        leadership_transfer: request.leadership_transfer,
    }
}

pub fn decode_vote_request(request: v1::RaftVoteRequest) -> Result<VoteRequest<Types>, WireError> {
    let mut decoded = VoteRequest::new(decode_vote(request.vote)?, maybe_log_id(request.last_log_id)?);
    decoded.leadership_transfer = request.leadership_transfer;
    Ok(decoded)
}

pub fn encode_vote_response(response: &VoteResponse<Types>) -> v1::RaftVoteResponse {
    v1::RaftVoteResponse {
        vote: Some(encode_vote(&response.vote)),
        granted: response.vote_granted,
        last_log_id: response.last_log_id.map(encode_log_id),
    }
}

pub fn decode_vote_response(response: v1::RaftVoteResponse) -> Result<VoteResponse<Types>, WireError> {
    Ok(VoteResponse {
        vote: decode_vote(response.vote)?,
        vote_granted: response.granted,
        last_log_id: maybe_log_id(response.last_log_id)?,
    })
}

pub fn encode_meta(meta: &SnapshotMeta) -> v1::RaftSnapshotMeta {
    v1::RaftSnapshotMeta {
        last_log_id: meta.last_log_id.map(encode_log_id),
        membership_log_id: meta.last_membership.log_id().map(encode_log_id),
        membership: Some(encode_membership(meta.last_membership.membership())),
        snapshot_id: String::new(),
    }
}

pub fn decode_meta(meta: v1::RaftSnapshotMeta) -> Result<SnapshotMeta, WireError> {
    let membership = decode_membership(meta.membership.ok_or_else(|| wire_error("a snapshot has no membership"))?)?;
    Ok(SnapshotMeta {
        last_log_id: maybe_log_id(meta.last_log_id)?,
        last_membership: StoredMembership::new(maybe_log_id(meta.membership_log_id)?, membership),
    })
}

/// The metadata of a snapshot file, in openraft's form.
pub fn snapshot_meta(summary: &StateSummary) -> Result<SnapshotMeta, WireError> {
    Ok(SnapshotMeta { last_log_id: summary.applied.map(log_id), last_membership: stored_membership(summary)? })
}

pub fn encode_transfer(request: &TransferLeaderRequest<Types>) -> v1::RaftTransferLeader {
    v1::RaftTransferLeader {
        from_leader: Some(encode_vote(request.from_leader())),
        to: *request.to_node_id(),
        last_log_id: request.last_log_id().copied().map(encode_log_id),
    }
}

pub fn decode_transfer(request: v1::RaftTransferLeader) -> Result<TransferLeaderRequest<Types>, WireError> {
    let last_log_id = maybe_log_id(request.last_log_id)?;
    Ok(TransferLeaderRequest::new(decode_vote(request.from_leader)?, request.to, last_log_id))
}

pub fn message(message: Message) -> v1::RaftMessage {
    v1::RaftMessage { message: Some(message) }
}

/// Extracts the message with `pick`. Fails if it is of another kind.
pub fn extract<T>(message: v1::RaftMessage, pick: impl FnOnce(Message) -> Option<T>) -> Result<T, WireError> {
    message.message.and_then(pick).ok_or_else(|| wire_error("the message is of the wrong kind for this call"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_id_at(index: u64) -> LogId {
        log_id(LogPosition { term: 3, node: 2, index })
    }

    fn members() -> Membership {
        let member = |id: u64| (id, Member { address: format!("h{id}:1"), region: format!("r{id}") });
        let nodes: BTreeMap<u64, Member> = (1..=4).map(member).collect();
        Membership::new(vec![[1, 2, 3].into(), [2, 3, 4].into()], nodes).expect("every voter is a node")
    }

    #[test]
    fn entries_round_trip() {
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(LogBytes(vec![1, 2, 3].into())),
            EntryPayload::Membership(members()),
        ];
        for payload in payloads {
            let entry = RaftEntry { log_id: log_id_at(7), payload };
            assert_eq!(decode_entry(encode_entry(entry.clone())), Ok(entry));
        }
    }

    #[test]
    fn requests_and_responses_round_trip() {
        let mut request = VoteRequest::<Types>::new(Vote::new(4, 1), Some(log_id_at(9)));
        request.leadership_transfer = true;
        assert_eq!(decode_vote_request(encode_vote_request(&request)), Ok(request));
        let voted = VoteResponse::<Types>::new(Vote::new(4, 1), None, true);
        assert_eq!(decode_vote_response(encode_vote_response(&voted)), Ok(voted));
        for response in [
            AppendEntriesResponse::<Types>::Success,
            AppendEntriesResponse::PartialSuccess(Some(log_id_at(1))),
            AppendEntriesResponse::PartialSuccess(None),
            AppendEntriesResponse::Conflict,
            AppendEntriesResponse::HigherVote(Vote::new_committed(5, 3)),
        ] {
            assert_eq!(decode_append_response(encode_append_response(response.clone())), Ok(response));
        }
        let transfer = TransferLeaderRequest::<Types>::new(Vote::new_committed(5, 3), 2, Some(log_id_at(4)));
        assert_eq!(decode_transfer(encode_transfer(&transfer)), Ok(transfer));
        let meta = SnapshotMeta {
            last_log_id: Some(log_id_at(8)),
            last_membership: StoredMembership::new(Some(log_id_at(2)), members()),
        };
        assert_eq!(decode_meta(encode_meta(&meta)), Ok(meta));
    }

    #[test]
    fn incomplete_messages_are_rejected() {
        assert!(decode_entry(v1::RaftEntry::default()).is_err());
        assert!(decode_entry(v1::RaftEntry { log_id: Some(encode_log_id(log_id_at(1))), payload: None }).is_err());
        assert!(decode_append_request(v1::RaftAppendRequest::default()).is_err());
        assert!(decode_vote(Some(v1::RaftVote::default())).is_err());
        assert!(decode_append_response(v1::RaftAppendResponse::default()).is_err());
        let voter_without_node =
            v1::RaftMembership { configs: vec![v1::RaftVoters { ids: vec![1] }], nodes: BTreeMap::new() };
        assert!(decode_membership(voter_without_node).is_err());
    }
}
