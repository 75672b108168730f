//! The gRPC service `Raft`, which the other coordinators call.

use std::pin::Pin;
use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt, future};
use mesh_core::model::time::Timestamp;
use mesh_proto::v1;
use mesh_proto::v1::raft_message::Message;
use mesh_runtime::blocking;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendError, VoteRequest};
use tokio::sync::{Semaphore, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::OverdueExpiryFn;
use super::admission::Admission;
use super::consistency::DivergentReplicas;
use super::convert::{self, WireError};
use super::last_contact::LastContact;
use super::network::{GROUP_HEADER, TARGET_HEADER};
use super::time::MeshTime;
use super::types::{LogId, Raft, RaftSnapshot, SnapshotData, SnapshotMeta, Types, Vote};
use crate::store::identity::GroupId;
use crate::store::snapshot::{self, PartialFile};
use crate::store::{Store, StoreError};

pub struct RaftHandler {
    own_id: u64,
    raft: Raft,
    store: Arc<Store>,
    admission: Arc<Admission>,
    leader: LeaderTracker,
    divergent: Arc<watch::Sender<DivergentReplicas>>,
    overdue: OverdueExpiryFn,
    /// One snapshot at a time: a second stream could only be a repetition of the first.
    receiving: Arc<Semaphore>,
}

/// Records what a leader's messages show besides the entries: that it is alive, and the mesh's time.
#[derive(Clone)]
pub struct LeaderTracker {
    pub last_contact: Arc<LastContact>,
    pub time: Arc<MeshTime>,
}

impl RaftHandler {
    pub fn new(
        own_id: u64,
        raft: Raft,
        store: Arc<Store>,
        admission: Arc<Admission>,
        leader: LeaderTracker,
        divergent: Arc<watch::Sender<DivergentReplicas>>,
        overdue: OverdueExpiryFn,
    ) -> Self {
        Self { own_id, raft, store, admission, leader, divergent, overdue, receiving: Arc::new(Semaphore::new(1)) }
    }

    fn is_member(&self, node: u64) -> bool {
        self.store.with_machine(|machine| machine.summary.membership.nodes.contains_key(&node))
    }

    fn check_target<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let target = request.metadata().get(TARGET_HEADER).and_then(|value| value.to_str().ok());
        match target.and_then(|text| text.parse::<u64>().ok()) {
            Some(target) if target == self.own_id => Ok(()),
            _ => Err(Status::failed_precondition(format!("this is node {}", self.own_id))),
        }
    }

    /// The message, if it is meant for this node and comes from its group.
    fn accept<T>(&self, request: Request<T>) -> Result<T, Status> {
        self.check_target(&request)?;
        let Some(own) = self.admission.group() else {
            self.admission.record_call();
            return Err(Status::failed_precondition("this node's disk is empty and it has not been admitted"));
        };
        match group_of(&request) {
            Some(group) if group == own => Ok(request.into_inner()),
            Some(_) | None => {
                let mut status = Status::failed_precondition(format!(
                    "node {} belongs to another group of coordinators",
                    self.own_id
                ));
                if let Ok(group) = own.to_string().parse() {
                    status.metadata_mut().insert(GROUP_HEADER, group);
                }
                Err(status)
            }
        }
    }

    async fn receive(
        &self,
        mut chunks: Streaming<v1::SnapshotChunk>,
    ) -> Result<(Vote, SnapshotMeta, PartialFile), Status> {
        let first = chunks.message().await?.ok_or_else(|| Status::invalid_argument("an empty stream"))?;
        let vote = convert::decode_vote(first.vote).map_err(malformed)?;
        let meta = first.meta.ok_or_else(|| Status::invalid_argument("the first chunk has no meta"))?;
        let meta = convert::decode_meta(meta).map_err(malformed)?;
        let mut part = self.store.receive_snapshot().map_err(store_error)?;
        let mut data = Some(first.data);
        while let Some(bytes) = data {
            part.append(&bytes).map_err(|error| Status::internal(error.to_string()))?;
            data = chunks.message().await?.map(|chunk| chunk.data);
        }
        Ok((vote, meta, part))
    }
}

/// The group that the caller is in.
fn group_of<T>(request: &Request<T>) -> Option<GroupId> {
    request.metadata().get(GROUP_HEADER)?.to_str().ok()?.parse().ok()
}

fn malformed(error: WireError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn store_error(error: StoreError) -> Status {
    Status::internal(error.to_string())
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

fn respond(message: Message) -> Result<Response<v1::RaftMessage>, Status> {
    Ok(Response::new(convert::message(message)))
}

fn vote_request(message: v1::RaftMessage) -> Result<VoteRequest<Types>, Status> {
    let request =
        convert::extract(message, |message| if let Message::Vote(request) = message { Some(request) } else { None });
    request.and_then(convert::decode_vote_request).map_err(malformed)
}

impl LeaderTracker {
    /// Decodes an append request, and records the contact with the leader and the time that it sent.
    fn append_request(&self, message: v1::RaftMessage) -> Result<AppendEntriesRequest<Types>, WireError> {
        let request =
            convert::extract(
                message,
                |message| if let Message::Append(request) = message { Some(request) } else { None },
            )?;
        let now = Timestamp::from_millis(request.now);
        let request = convert::decode_append_request(request)?;
        self.last_contact.record();
        self.time.sync_to_leader(request.vote.leader_id.term, now);
        Ok(request)
    }
}

/// Converts the result of one append in a stream to the response of a single append.
fn append_response(result: Result<Option<LogId>, StreamAppendError<Types>>) -> v1::RaftMessage {
    let response = match result {
        Ok(upto) => AppendEntriesResponse::PartialSuccess(upto),
        Err(StreamAppendError::Conflict(_)) => AppendEntriesResponse::Conflict,
        Err(StreamAppendError::HigherVote(vote)) => AppendEntriesResponse::HigherVote(vote),
    };
    convert::message(Message::AppendResponse(convert::encode_append_response(response)))
}

#[tonic::async_trait]
impl v1::raft_server::Raft for RaftHandler {
    type SegmentStream = Pin<Box<dyn Stream<Item = Result<v1::SegmentChunk, Status>> + Send>>;
    type StateStream = Pin<Box<dyn Stream<Item = Result<v1::SegmentChunk, Status>> + Send>>;
    type AppendStreamStream = BoxStream<'static, Result<v1::RaftMessage, Status>>;

    async fn append(&self, request: Request<v1::RaftMessage>) -> Result<Response<v1::RaftMessage>, Status> {
        let request = self.leader.append_request(self.accept(request)?).map_err(malformed)?;
        let response = self.raft.append_entries(request).await.map_err(stopped)?;
        respond(Message::AppendResponse(convert::encode_append_response(response)))
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<v1::RaftMessage>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        // A message that cannot be read ends the stream: the leader begins again from what was answered.
        let leader = self.leader.clone();
        let requests = self.accept(request)?.map(move |message| leader.append_request(message.ok()?).ok());
        let requests = requests.take_while(|request| future::ready(request.is_some())).filter_map(future::ready);
        let responses = self.raft.stream_append(requests);
        Ok(Response::new(responses.map(|response| response.map(append_response).map_err(stopped)).boxed()))
    }

    async fn vote(&self, request: Request<v1::RaftMessage>) -> Result<Response<v1::RaftMessage>, Status> {
        let request = vote_request(self.accept(request)?)?;
        let response = self.raft.vote(request).await.map_err(stopped)?;
        respond(Message::VoteResponse(convert::encode_vote_response(&response)))
    }

    async fn pre_vote(&self, request: Request<v1::RaftMessage>) -> Result<Response<v1::RaftMessage>, Status> {
        let request = vote_request(self.accept(request)?)?;
        let response = self.raft.pre_vote(request).await.map_err(stopped)?;
        respond(Message::VoteResponse(convert::encode_vote_response(&response)))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<v1::SnapshotChunk>>,
    ) -> Result<Response<v1::RaftMessage>, Status> {
        let chunks = self.accept(request)?;
        let busy = |_| Status::resource_exhausted("another snapshot is being received");
        let _permit = Arc::clone(&self.receiving).try_acquire_owned().map_err(busy)?;
        let (vote, meta, part) = self.receive(chunks).await?;
        let path = part.path().to_owned();
        let inspected = blocking::run(move || snapshot::inspect(&path)).await.map_err(stopped)?;
        let (summary, _) = inspected.map_err(|error| Status::data_loss(error.to_string()))?;
        if convert::snapshot_meta(&summary).map_err(malformed)? != meta {
            return Err(Status::invalid_argument("the snapshot is not the one that was announced"));
        }
        let data = SnapshotData { path: part.path().to_owned(), part: Some(part) };
        let installed = self.raft.install_full_snapshot(vote, RaftSnapshot { meta, snapshot: data }).await;
        let response = installed.map_err(stopped)?;
        respond(Message::SnapshotResponse(convert::encode_vote(&response.vote)))
    }

    async fn transfer_leader(&self, request: Request<v1::RaftMessage>) -> Result<Response<v1::RaftMessage>, Status> {
        let request = convert::extract(self.accept(request)?, |message| {
            if let Message::TransferLeader(request) = message { Some(request) } else { None }
        });
        let request = request.and_then(convert::decode_transfer).map_err(malformed)?;
        let handled = self.raft.handle_transfer_leader(request).await.map_err(stopped)?;
        handled.map_err(|refused| Status::failed_precondition(refused.to_string()))?;
        respond(Message::Ok(true))
    }

    async fn node_status(
        &self,
        request: Request<v1::NodeStatusRequest>,
    ) -> Result<Response<v1::NodeStatusResponse>, Status> {
        self.check_target(&request)?;
        let is_own_group = group_of(&request).is_some_and(|peer_group| Some(peer_group) == self.admission.group());
        let body = request.into_inner();
        if let Some(group) = &body.admit
            && self.admission.is_pristine()
        {
            let group = GroupId::try_from(group.as_slice()).map_err(store_error)?;
            self.admission.admit(group).map_err(store_error)?;
        }
        if let Some(node) = body.diverged.filter(|node| is_own_group && self.is_member(*node)) {
            self.divergent.send_modify(|divergent| divergent.record_self_report(node));
        }
        let overdue_certificate_until = (self.overdue)().map(Timestamp::as_millis);
        Ok(Response::new(v1::NodeStatusResponse { overdue_certificate_until, ..self.admission.status(body.at) }))
    }

    async fn segment(&self, request: Request<v1::SegmentRequest>) -> Result<Response<Self::SegmentStream>, Status> {
        let body = self.accept(request)?;
        let chunks = super::history::send(Arc::clone(&self.store), body.number);
        Ok(Response::new(Box::pin(ReceiverStream::new(chunks))))
    }

    async fn state(&self, request: Request<v1::StateRequest>) -> Result<Response<Self::StateStream>, Status> {
        self.accept(request)?;
        let chunks = super::history::send_state(Arc::clone(&self.store));
        Ok(Response::new(Box::pin(ReceiverStream::new(chunks))))
    }
}
