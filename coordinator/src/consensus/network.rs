//! Calls to the other coordinators.
//!
//! One channel for each peer, kept and shared by replication, heartbeats, votes and snapshots: HTTP/2 keeps them from
//! blocking one another. Entries go down one stream, several requests at a time (`pipeline`), so that a commit does not
//! wait for the round trip of another. Every call has the deadline that openraft gives it. A call that does not reach
//! its peer ends as `Unreachable`, never with an answer: a made-up grant of a pre-vote would let an isolated node raise
//! its term.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::Stream;
use mesh_proto::v1;
use mesh_proto::v1::raft_client::RaftClient;
use mesh_proto::v1::raft_message::Message;
use mesh_runtime::grpc;
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tokio::io::AsyncReadExt;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::admission::GroupCell;
use super::convert::{self, WireError};
use super::time::MeshTime;
use super::types::{Member, RaftSnapshot, SnapshotData, Types, Vote};

mod pipeline;

/// Names the node that a call is meant for, so that a reused address cannot stand in for another node.
pub const TARGET_HEADER: &str = "mesh-node";
/// Names the group that the caller belongs to. A node answers only its own group, and names that group when it refuses.
pub const GROUP_HEADER: &str = "mesh-group";
pub const CHUNK_BYTES: usize = 1024 * 1024;
/// An append takes entries until it reaches this size. The last entry may exceed it by up to half a gRPC message.
const APPEND_BYTES_MAX: usize = grpc::MESSAGE_MAX / 4;

/// Makes the channel to an address, without waiting for it.
pub type Dial = Arc<dyn Fn(&str) -> Result<Channel, String> + Send + Sync>;

/// The channels to the other coordinators, by address.
pub struct RaftPeers {
    own_id: u64,
    dial: Dial,
    group: Arc<GroupCell>,
    time: Arc<MeshTime>,
    channels: Mutex<BTreeMap<String, Channel>>,
    /// Set once it has been logged that this node's peers belong to another group.
    foreign_group_logged: AtomicBool,
}

#[derive(Clone)]
pub struct Network(pub Arc<RaftPeers>);

pub struct Peer {
    peers: Arc<RaftPeers>,
    target: u64,
    address: String,
}

impl RaftPeers {
    pub fn new(own_id: u64, dial: Dial, group: Arc<GroupCell>, time: Arc<MeshTime>) -> Arc<Self> {
        Arc::new(Self {
            own_id,
            dial,
            group,
            time,
            channels: Mutex::default(),
            foreign_group_logged: AtomicBool::new(false),
        })
    }

    /// Is `group` the one that this node is in?
    pub fn is_own_group(&self, group: Option<&[u8]>) -> bool {
        self.group.get().zip(group).is_some_and(|(own, peer_group)| own.as_bytes() == peer_group)
    }

    pub fn client(&self, address: &str) -> Result<RaftClient<Channel>, Status> {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        let channel = match channels.get(address) {
            Some(channel) => channel.clone(),
            None => {
                let channel = (self.dial)(address).map_err(Status::unavailable)?;
                channels.insert(address.to_owned(), channel.clone());
                channel
            }
        };
        let client = RaftClient::new(channel);
        Ok(client.max_decoding_message_size(grpc::MESSAGE_MAX).max_encoding_message_size(grpc::MESSAGE_MAX))
    }

    /// A call for `node` at `address`, within `deadline`.
    pub async fn call<T, R, F>(
        &self,
        (node, address): (u64, &str),
        message: T,
        deadline: Duration,
        call: impl FnOnce(RaftClient<Channel>, Request<T>) -> F,
    ) -> Result<R, Status>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let mut request = self.for_node(node, message);
        request.set_timeout(deadline);
        let timed_out = |_| Status::deadline_exceeded(format!("no answer within {} ms", deadline.as_millis()));
        let response = tokio::time::timeout(deadline, call(self.client(address)?, request)).await;
        response.map_err(timed_out)?.map(Response::into_inner)
    }

    fn for_node<T>(&self, node: u64, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert(TARGET_HEADER, MetadataValue::from(node));
        if let Some(group) = self.group.get().and_then(|group| MetadataValue::try_from(group.to_string()).ok()) {
            request.metadata_mut().insert(GROUP_HEADER, group);
        }
        request
    }

    /// Builds an append request. It includes the mesh's time, which the next leader continues from.
    fn append(&self, request: AppendEntriesRequest<Types>) -> v1::RaftMessage {
        let now = self.time.current().unwrap_or_default().as_millis();
        convert::message(Message::Append(v1::RaftAppendRequest { now, ..convert::encode_append_request(request) }))
    }

    fn unreachable(&self, status: &Status) -> RPCError<Types> {
        if let Some(peer_group) = status.metadata().get(GROUP_HEADER).and_then(|group| group.to_str().ok())
            && !self.foreign_group_logged.swap(true, Ordering::Relaxed)
        {
            let own = self.group.get().map(ToString::to_string).unwrap_or_default();
            tracing::error!(
                node = self.own_id,
                own,
                peer_group,
                said = status.message(),
                "a peer belongs to another group of coordinators: the mesh was bootstrapped again or restored, \
                 and one node still runs with its old disk. Stop the node that `meshctl admin cluster members` \
                 does not show, empty its data directory and add it under a new id"
            );
        }
        unreachable(status)
    }
}

type AppendStreamResult<'s> =
    Result<BoxStream<'s, Result<StreamAppendResult<Types>, RPCError<Types>>>, RPCError<Types>>;

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &Member) -> Peer {
        Peer { peers: Arc::clone(&self.0), target, address: node.address.clone() }
    }
}

impl Peer {
    async fn send<F>(
        &self,
        message: v1::RaftMessage,
        option: &RPCOption,
        call: impl FnOnce(RaftClient<Channel>, Request<v1::RaftMessage>) -> F,
    ) -> Result<v1::RaftMessage, Status>
    where
        F: Future<Output = Result<Response<v1::RaftMessage>, Status>>,
    {
        let peer = (self.target, self.address.as_str());
        self.peers.call(peer, message, option.soft_ttl(), call).await
    }

    fn failed(&self, action: RPCTypes, option: &RPCOption, status: Status) -> RPCError<Types> {
        #[expect(clippy::wildcard_enum_match_arm, reason = "all other gRPC codes are treated alike")]
        match status.code() {
            Code::DeadlineExceeded => RPCError::Timeout(Timeout {
                action,
                id: self.peers.own_id,
                target: self.target,
                timeout: option.soft_ttl(),
            }),
            _ => self.peers.unreachable(&status),
        }
    }
}

fn timed_out(peers: &RaftPeers, target: u64, after: Duration) -> RPCError<Types> {
    let (action, id) = (RPCTypes::AppendEntries, peers.own_id);
    RPCError::Timeout(Timeout { action, id, target, timeout: after })
}

fn unreachable(status: &Status) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(format!("{:?}: {}", status.code(), status.message())))
}

fn malformed(error: WireError) -> RPCError<Types> {
    RPCError::Network(NetworkError::from_string(error))
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        mut rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let truncated = truncate_to_fit(&mut rpc);
        let message = self.peers.append(rpc);
        let reply = self.send(message, &option, |mut client, request| async move { client.append(request).await });
        let reply = reply.await.map_err(|status| self.failed(RPCTypes::AppendEntries, &option, status))?;
        let extracted = convert::extract(reply, |message| {
            if let Message::AppendResponse(response) = message { Some(response) } else { None }
        });
        match (extracted.and_then(convert::decode_append_response).map_err(malformed)?, truncated) {
            (AppendEntriesResponse::Success, Some(upto)) => Ok(AppendEntriesResponse::PartialSuccess(Some(upto))),
            (response, _) => Ok(response),
        }
    }

    fn stream_append<'s, S>(&'s mut self, input: S, option: RPCOption) -> BoxFuture<'s, AppendStreamResult<'s>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            pipeline::open(self, input, &option)
                .await
                .map_err(|status| self.failed(RPCTypes::AppendEntries, &option, status))
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let message = convert::message(Message::Vote(convert::encode_vote_request(&rpc)));
        let reply = self.send(message, &option, |mut client, request| async move { client.vote(request).await });
        let reply = reply.await.map_err(|status| self.failed(RPCTypes::Vote, &option, status))?;
        vote_response(reply).map_err(malformed)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let message = convert::message(Message::Vote(convert::encode_vote_request(&rpc)));
        let reply = self.send(message, &option, |mut client, request| async move { client.pre_vote(request).await });
        vote_response(reply.await.map_err(|status| self.peers.unreachable(&status))?).map_err(malformed)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let unreadable = |error: io::Error| StreamingError::Network(NetworkError::new(&error));
        let file = tokio::fs::File::open(&snapshot.snapshot.path).await.map_err(unreadable)?;
        let first = v1::SnapshotChunk {
            vote: Some(convert::encode_vote(&vote)),
            meta: Some(convert::encode_meta(&snapshot.meta)),
            data: Vec::new(),
        };
        let peer = (self.target, self.address.as_str());
        let sending = self.peers.call(peer, chunks(first, file), option.soft_ttl(), |mut client, request| async move {
            client.snapshot(request).await
        });
        let reply = tokio::select! {
            reply = sending => reply.map_err(|status| self.failed(RPCTypes::InstallSnapshot, &option, status))?,
            closed = cancel => return Err(StreamingError::Closed(closed)),
        };
        let vote =
            convert::extract(
                reply,
                |message| if let Message::SnapshotResponse(vote) = message { Some(vote) } else { None },
            );
        let vote = vote.and_then(|vote| convert::decode_vote(Some(vote))).map_err(malformed)?;
        Ok(SnapshotResponse::new(vote))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let message = convert::message(Message::TransferLeader(convert::encode_transfer(&req)));
        let reply =
            self.send(message, &option, |mut client, request| async move { client.transfer_leader(request).await });
        reply.await.map_err(|status| self.failed(RPCTypes::TransferLeader, &option, status))?;
        Ok(Ok(()))
    }
}

/// Keeps only the entries that fit into one message, at least one. If any were dropped, returns the id of the last one
/// kept.
fn truncate_to_fit(rpc: &mut AppendEntriesRequest<Types>) -> Option<super::types::LogId> {
    let mut bytes = 0;
    let fitting = rpc.entries.iter().take_while(|entry| {
        let fits = bytes < APPEND_BYTES_MAX;
        bytes += match &entry.payload {
            openraft::EntryPayload::Normal(command) => command.0.len(),
            openraft::EntryPayload::Blank | openraft::EntryPayload::Membership(_) => 0,
        };
        fits
    });
    let fitting = fitting.count();
    if fitting == rpc.entries.len() {
        return None;
    }
    rpc.entries.truncate(fitting);
    rpc.entries.last().map(|entry| entry.log_id)
}

fn vote_response(reply: v1::RaftMessage) -> Result<VoteResponse<Types>, WireError> {
    let response =
        convert::extract(
            reply,
            |message| if let Message::VoteResponse(response) = message { Some(response) } else { None },
        );
    convert::decode_vote_response(response?)
}

/// Streams `first`, then the file in chunks. A failed read ends the stream early; the receiver detects that by the
/// checksum.
fn chunks(first: v1::SnapshotChunk, file: tokio::fs::File) -> impl Stream<Item = v1::SnapshotChunk> + Send + 'static {
    futures::stream::unfold((Some(first), file), |(first, mut file)| async move {
        if let Some(first) = first {
            return Some((first, (None, file)));
        }
        let mut data = Vec::with_capacity(CHUNK_BYTES);
        match (&mut file).take(CHUNK_BYTES as u64).read_to_end(&mut data).await {
            Ok(0) => None,
            Ok(_) => Some((v1::SnapshotChunk { vote: None, meta: None, data }, (None, file))),
            Err(error) => {
                tracing::warn!(%error, "reading the snapshot that is being sent");
                None
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::COMMAND_BYTES_MAX;
    use crate::consensus::types::{LogBytes, RaftEntry};

    fn request(lengths: &[usize]) -> AppendEntriesRequest<Types> {
        let position = |index| convert::log_id(crate::store::position::LogPosition { term: 1, node: 1, index });
        let entry = |(index, length): (u64, &usize)| RaftEntry {
            log_id: position(index),
            payload: openraft::EntryPayload::Normal(LogBytes(vec![0; *length].into())),
        };
        AppendEntriesRequest {
            vote: openraft::Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: (0..).zip(lengths).map(entry).collect(),
            leader_commit: None,
        }
    }

    #[test]
    fn every_append_fits_into_one_message() {
        for lengths in [&[COMMAND_BYTES_MAX; 5][..], &[APPEND_BYTES_MAX - 1, COMMAND_BYTES_MAX, 1], &[1; 300]] {
            let mut truncated = request(lengths);
            let upto = truncate_to_fit(&mut truncated);
            assert!(!truncated.entries.is_empty(), "the first always goes");
            assert_eq!(upto.is_none(), truncated.entries.len() == lengths.len());
            assert!(upto.is_none() || upto == truncated.entries.last().map(|entry| entry.log_id));
            let message = convert::message(Message::Append(convert::encode_append_request(truncated)));
            assert!(prost::Message::encoded_len(&message) <= grpc::MESSAGE_MAX);
        }
    }
}
