//! Replication to one node as one stream: requests go out while earlier ones are still unanswered, and are answered in
//! their order.
//!
//! The stream of answers drives the requests too, so when openraft drops it, no further entries are read from the log.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use mesh_proto::v1;
use mesh_proto::v1::raft_message::Message;
use openraft::base::BoxStream;
use openraft::errors::RPCError;
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendResult};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::super::convert;
use super::super::types::{LogId, Types};
use super::{Peer, RaftPeers, malformed, unreachable};

/// Requests sent and not answered; each holds at most one read of the log.
const IN_FLIGHT_MAX: usize = 32;
/// Shortest wait for an answer: a follower's slow disk is no reason to send everything again.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// A stream is replaced at this age, on the then current connection, before a server would close it for its age.
const AGE_MAX: Duration = Duration::from_secs(300);

type AppendResult = Result<StreamAppendResult<Types>, RPCError<Types>>;

/// For each unanswered request: the id of the entry before its first entry, and the id of its last entry.
type InFlight = VecDeque<(Option<LogId>, Option<LogId>)>;

struct Pipeline<S> {
    peer: Arc<RaftPeers>,
    target: u64,
    timeout: Duration,
    requests: Option<S>,
    sender: mpsc::Sender<v1::RaftMessage>,
    responses: Streaming<v1::RaftMessage>,
    in_flight: InFlight,
    /// When the oldest unanswered request was sent, or the last answer came.
    last_progress: Instant,
}

/// Opens the stream as soon as there is a request to send.
pub async fn open<'s, S>(peer: &Peer, requests: S, option: &RPCOption) -> Result<BoxStream<'s, AppendResult>, Status>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    let mut client = peer.peers.client(&peer.address)?;
    let (sender, receiver) = mpsc::channel(IN_FLIGHT_MAX);
    let request = peer.peers.for_node(peer.target, ReceiverStream::new(receiver));
    let expiry = tokio::time::sleep(AGE_MAX);
    let mut requests = Box::pin(requests.take_until(Box::pin(expiry)));
    let mut in_flight = VecDeque::new();
    // Wait for the first request before opening the stream. After a failure openraft delays that request, and opening
    // without it would retry a peer that refuses connections without a pause. The request is also sent together with
    // the opening: a heartbeat is a stream of one request and must be answered within its interval, and at 150 ms two
    // round trips would take too long.
    let Some(first) = requests.next().await else {
        return Ok(Box::pin(futures::stream::empty()));
    };
    send(&peer.peers, &sender, &mut in_flight, first);
    let requests = Some(requests);
    let timed_out = |_| Status::deadline_exceeded("no stream was opened in time");
    let opened = tokio::time::timeout(option.soft_ttl(), client.append_stream(request)).await;
    let responses = opened.map_err(timed_out)??.into_inner();
    let pipeline = Pipeline {
        peer: Arc::clone(&peer.peers),
        target: peer.target,
        timeout: option.soft_ttl().max(RESPONSE_TIMEOUT_MIN),
        requests,
        sender,
        responses,
        in_flight,
        last_progress: Instant::now(),
    };
    Ok(Box::pin(futures::stream::unfold(Some(pipeline), |pipeline| async {
        let mut pipeline = pipeline?;
        let response = pipeline.next().await?;
        let should_continue = matches!(&response, Ok(Ok(_)));
        Some((response, should_continue.then_some(pipeline)))
    })))
}

fn send(
    peers: &RaftPeers,
    sender: &mpsc::Sender<v1::RaftMessage>,
    in_flight: &mut InFlight,
    request: AppendEntriesRequest<Types>,
) {
    let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
    in_flight.push_back((request.prev_log_id, last));
    let message = peers.append(request);
    // The channel has room for every unanswered request. A closed stream is detected when its answer is read.
    let _ = sender.try_send(message);
}

impl<S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin> Pipeline<S> {
    /// Returns the next answer, or `None` when all requests have been sent and answered.
    async fn next(&mut self) -> Option<AppendResult> {
        loop {
            if self.requests.is_none() && self.in_flight.is_empty() {
                return None;
            }
            let has_capacity = self.in_flight.len() < IN_FLIGHT_MAX;
            let timed_out = tokio::time::sleep_until(self.last_progress + self.timeout);
            let requests = &mut self.requests;
            let request = async {
                match requests {
                    Some(requests) => requests.next().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                response = self.responses.message(), if !self.in_flight.is_empty() => {
                    self.last_progress = Instant::now();
                    return Some(self.handle_response(response));
                }
                request = request, if has_capacity => match request {
                    Some(request) => self.send(request),
                    None => self.requests = None,
                },
                () = timed_out, if !self.in_flight.is_empty() => {
                    return Some(Err(super::timed_out(&self.peer, self.target, self.timeout)));
                }
            }
        }
    }

    fn send(&mut self, request: AppendEntriesRequest<Types>) {
        if self.in_flight.is_empty() {
            self.last_progress = Instant::now();
        }
        send(&self.peer, &self.sender, &mut self.in_flight, request);
    }

    fn handle_response(&mut self, reply: Result<Option<v1::RaftMessage>, Status>) -> AppendResult {
        let ended = || Status::unavailable("the stream ended");
        let reply = reply.and_then(|reply| reply.ok_or_else(ended)).map_err(|status| unreachable(&status))?;
        let extracted = convert::extract(reply, |message| {
            if let Message::AppendResponse(response) = message { Some(response) } else { None }
        });
        let response = extracted.and_then(convert::decode_append_response).map_err(malformed)?;
        let (prev, last) = self.in_flight.pop_front().unwrap_or_default();
        let is_out_of_range = match &response {
            AppendEntriesResponse::PartialSuccess(upto) => *upto > last,
            AppendEntriesResponse::Conflict => prev.is_none(),
            AppendEntriesResponse::Success | AppendEntriesResponse::HigherVote(_) => false,
        };
        match is_out_of_range {
            true => Err(malformed(convert::wire_error("received an answer for entries that were not sent"))),
            false => Ok(response.into_stream_result(prev, last)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use hyper_util::rt::TokioIo;
    use mesh_core::model::time::Timestamp;
    use tokio::net::TcpStream;
    use tonic::transport::Endpoint;

    use super::*;
    use crate::consensus::admission::GroupCell;
    use crate::consensus::time::MeshTime;
    use crate::store::identity::GroupId;

    /// Turns of the runtime in which any connection would have been tried.
    const YIELDS: usize = 1_000;

    /// A peer that refuses every connection, and how many it has refused.
    fn refusing_peer() -> (Peer, Arc<AtomicUsize>) {
        let attempts = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&attempts);
        let dial: super::super::Dial = Arc::new(move |address| {
            let attempts = Arc::clone(&counter);
            let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| error.to_string())?;
            Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
                attempts.fetch_add(1, Ordering::SeqCst);
                async { Err::<TokioIo<TcpStream>, _>(io::Error::from(io::ErrorKind::ConnectionRefused)) }
            })))
        });
        let group = Arc::new(GroupCell::from(GroupId::random()));
        let time = Arc::new(MeshTime::new(Arc::new(|| Timestamp::from_millis(1))));
        (Peer { peers: RaftPeers::new(1, dial, group, time), target: 2, address: "peer:1".to_owned() }, attempts)
    }

    #[tokio::test]
    async fn a_peer_that_refuses_connections_is_tried_when_there_is_a_request_and_not_before() {
        let (peer, attempts) = refusing_peer();
        let option = RPCOption::new(Duration::from_secs(60));
        let (requests, receiver) = mpsc::channel(1);
        let opening = open(&peer, ReceiverStream::new(receiver), &option);
        tokio::pin!(opening);
        for _ in 0..YIELDS {
            tokio::select! {
                biased;
                _ = &mut opening => panic!("opened, or failed, with nothing to send"),
                () = tokio::task::yield_now() => {}
            }
        }
        assert_eq!(attempts.load(Ordering::SeqCst), 0);
        let request = AppendEntriesRequest {
            vote: openraft::Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        requests.send(request).await.expect("it waits for one");
        assert!(opening.await.is_err());
        assert_eq!(attempts.load(Ordering::SeqCst), 1);
    }
}
