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

use super::Overdue;
use super::admission::Admission;
use super::agreement::Differing;
use super::convert::{self, WireError};
use super::heard::Heard;
use super::network::{GROUP, TARGET};
use super::time::MeshTime;
use super::types::{LogId, Raft, Snapshot, SnapshotData, SnapshotMeta, Types, Vote};
use crate::store::identity::GroupId;
use crate::store::snapshot::{self, Part};
use crate::store::{Store, StoreError};

pub struct RaftHandler {
    own_id: u64,
    raft: Raft,
    store: Arc<Store>,
    admission: Arc<Admission>,
    leader: Leader,
    differing: Arc<watch::Sender<Differing>>,
    overdue: Overdue,
    /// One snapshot at a time: a second stream could only be a repetition of the first.
    receiving: Arc<Semaphore>,
}

/// Records what a leader's messages show besides the entries: that it is alive, and the mesh's time.
#[derive(Clone)]
pub struct Leader {
    pub heard: Arc<Heard>,
    pub time: Arc<MeshTime>,
}

impl RaftHandler {
    pub fn new(
        own_id: u64,
        raft: Raft,
        store: Arc<Store>,
        admission: Arc<Admission>,
        leader: Leader,
        differing: Arc<watch::Sender<Differing>>,
        overdue: Overdue,
    ) -> Self {
        Self { own_id, raft, store, admission, leader, differing, overdue, receiving: Arc::new(Semaphore::new(1)) }
    }

    fn is_member(&self, node: u64) -> bool {
        self.store.with_machine(|machine| machine.summary.membership.nodes.contains_key(&node))
    }

    fn check_target<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let target = request.metadata().get(TARGET).and_then(|value| value.to_str().ok());
        match target.and_then(|text| text.parse::<u64>().ok()) {
            Some(target) if target == self.own_id => Ok(()),
            _ => Err(Status::failed_precondition(format!("this is node {}", self.own_id))),
        }
    }

    /// The message, if it is meant for this node and comes from its group.
    fn accept<T>(&self, request: Request<T>) -> Result<T, Status> {
        self.check_target(&request)?;
        let Some(own) = self.admission.group() else {
            self.admission.note_call();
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
                    status.metadata_mut().insert(GROUP, group);
                }
                Err(status)
            }
        }
    }

    async fn receive(&self, mut chunks: Streaming<v1::SnapshotChunk>) -> Result<(Vote, SnapshotMeta, Part), Status> {
        let first = chunks.message().await?.ok_or_else(|| Status::invalid_argument("an empty stream"))?;
        let vote = convert::vote_from(first.vote).map_err(garbled)?;
        let meta = first.meta.ok_or_else(|| Status::invalid_argument("the first chunk has no meta"))?;
        let meta = convert::meta_from(meta).map_err(garbled)?;
        let mut part = self.store.receive_snapshot().map_err(stored)?;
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
    request.metadata().get(GROUP)?.to_str().ok()?.parse().ok()
}

fn garbled(error: WireError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stored(error: StoreError) -> Status {
    Status::internal(error.to_string())
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

fn answer(message: Message) -> Result<Response<v1::RaftMessage>, Status> {
    Ok(Response::new(convert::message(message)))
}

fn vote_request(message: v1::RaftMessage) -> Result<VoteRequest<Types>, Status> {
    let request =
        convert::picked(message, |message| if let Message::Vote(request) = message { Some(request) } else { None });
    request.and_then(convert::vote_request_from).map_err(garbled)
}

impl Leader {
    /// Decodes an append request, and records that a leader was heard and the time that it sent.
    fn append_request(&self, message: v1::RaftMessage) -> Result<AppendEntriesRequest<Types>, WireError> {
        let request =
            convert::picked(
                message,
                |message| if let Message::Append(request) = message { Some(request) } else { None },
            )?;
        let now = Timestamp::from_millis(request.now);
        let request = convert::append_from(request)?;
        self.heard.note();
        self.time.follow(request.vote.leader_id.term, now);
        Ok(request)
    }
}

/// Converts the result of one append in a stream to the response of a single append.
fn appended(result: Result<Option<LogId>, StreamAppendError<Types>>) -> v1::RaftMessage {
    let response = match result {
        Ok(upto) => AppendEntriesResponse::PartialSuccess(upto),
        Err(StreamAppendError::Conflict(_)) => AppendEntriesResponse::Conflict,
        Err(StreamAppendError::HigherVote(vote)) => AppendEntriesResponse::HigherVote(vote),
    };
    convert::message(Message::AppendResponse(convert::appended_to(response)))
}

#[tonic::async_trait]
impl v1::raft_server::Raft for RaftHandler {
    type SegmentStream = Pin<Box<dyn Stream<Item = Result<v1::SegmentChunk, Status>> + Send>>;
    type StateStream = Pin<Box<dyn Stream<Item = Result<v1::SegmentChunk, Status>> + Send>>;
    type AppendStreamStream = BoxStream<'static, Result<v1::RaftMessage, Status>>;

    async fn append(&self, request: Request<v1::RaftMessage>) -> Result<Response<v1::RaftMessage>, Status> {
        let request = self.leader.append_request(self.accept(request)?).map_err(garbled)?;
        let response = self.raft.append_entries(request).await.map_err(stopped)?;
        answer(Message::AppendResponse(convert::appended_to(response)))
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<v1::RaftMessage>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        // A message that cannot be read ends the stream: the leader begins again from what was answered.
        let leader = self.leader.clone();
        let requests = self.accept(request)?.map(move |message| leader.append_request(message.ok()?).ok());
        let requests = requests.take_while(|request| future::ready(request.is_some())).filter_map(future::ready);
        let answers = self.raft.stream_append(requests);
        Ok(Response::new(answers.map(|answer| answer.map(appended).map_err(stopped)).boxed()))
    }

    async fn vote(&self, request: Request<v1::RaftMessage>) -> Result<Response<v1::RaftMessage>, Status> {
        let request = vote_request(self.accept(request)?)?;
        let response = self.raft.vote(request).await.map_err(stopped)?;
        answer(Message::VoteResponse(convert::vote_response_to(&response)))
    }

    async fn pre_vote(&self, request: Request<v1::RaftMessage>) -> Result<Response<v1::RaftMessage>, Status> {
        let request = vote_request(self.accept(request)?)?;
        let response = self.raft.pre_vote(request).await.map_err(stopped)?;
        answer(Message::VoteResponse(convert::vote_response_to(&response)))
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
        if convert::meta_of(&summary).map_err(garbled)? != meta {
            return Err(Status::invalid_argument("the snapshot is not the one that was announced"));
        }
        let data = SnapshotData { path: part.path().to_owned(), part: Some(part) };
        let installed = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: data }).await;
        let response = installed.map_err(stopped)?;
        answer(Message::SnapshotResponse(convert::vote_to(&response.vote)))
    }

    async fn transfer_leader(&self, request: Request<v1::RaftMessage>) -> Result<Response<v1::RaftMessage>, Status> {
        let request = convert::picked(self.accept(request)?, |message| {
            if let Message::TransferLeader(request) = message { Some(request) } else { None }
        });
        let request = request.and_then(convert::transfer_from).map_err(garbled)?;
        let handled = self.raft.handle_transfer_leader(request).await.map_err(stopped)?;
        handled.map_err(|refused| Status::failed_precondition(refused.to_string()))?;
        answer(Message::Ok(true))
    }

    async fn standing(&self, request: Request<v1::StandingRequest>) -> Result<Response<v1::StandingResponse>, Status> {
        self.check_target(&request)?;
        let is_of_own_group = group_of(&request).is_some_and(|theirs| Some(theirs) == self.admission.group());
        let asked = request.into_inner();
        if let Some(group) = &asked.admit
            && self.admission.is_pristine()
        {
            let group = GroupId::try_from(group.as_slice()).map_err(stored)?;
            self.admission.admit(group).map_err(stored)?;
        }
        if let Some(node) = asked.differs.filter(|node| is_of_own_group && self.is_member(*node)) {
            self.differing.send_modify(|differing| differing.note_word_of(node));
        }
        let overdue_certificate_until = (self.overdue)().map(Timestamp::as_millis);
        Ok(Response::new(v1::StandingResponse { overdue_certificate_until, ..self.admission.standing(asked.at) }))
    }

    async fn segment(&self, request: Request<v1::SegmentRequest>) -> Result<Response<Self::SegmentStream>, Status> {
        let asked = self.accept(request)?;
        let chunks = super::history::send(Arc::clone(&self.store), asked.number);
        Ok(Response::new(Box::pin(ReceiverStream::new(chunks))))
    }

    async fn state(&self, request: Request<v1::StateRequest>) -> Result<Response<Self::StateStream>, Status> {
        self.accept(request)?;
        let chunks = super::history::send_state(Arc::clone(&self.store));
        Ok(Response::new(Box::pin(ReceiverStream::new(chunks))))
    }
}
