//! Requests reach the leader from any node: a follower forwards a request, at most once.

use std::time::Duration;

use mesh_core::auth::{AccessRole, Identity};
use mesh_proto::v1::operator_client::OperatorClient;
use mesh_runtime::grpc::MESSAGE_MAX;
use mesh_runtime::{identity, telemetry};
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::consensus::ConsensusError;
use crate::node::Node;
use crate::refusal;

/// The default time limit for a request that is forwarded.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(15);

pub enum Route {
    /// This node leads, a quorum has confirmed it, and its state holds every commit.
    Local,
    Forward(OperatorClient<Channel>),
}

/// A request's body and caller.
pub struct CallerRequest<T> {
    pub caller: Identity,
    /// Another coordinator forwarded the request, so it is not forwarded again.
    pub forwarded: bool,
    pub body: T,
}

impl<T> CallerRequest<T> {
    pub fn from_request(request: Request<T>) -> Result<Self, Status> {
        let caller = identity::caller(&request)?;
        let forwarded = identity::peer(&request)?.role == AccessRole::Coordinator;
        Ok(Self { caller, forwarded, body: request.into_inner() })
    }
}

pub async fn route(node: &Node, forwarded: bool) -> Result<Route, Status> {
    let leader = if node.is_leader() {
        match node.replica.read_index().await {
            Ok(()) => return Ok(Route::Local),
            Err(ConsensusError::NotLeader { leader }) => leader.filter(|(id, _)| *id != node.id),
            Err(error) => return Err(refusal::from_consensus(&error)),
        }
    } else {
        node.other_leader()
    };
    match leader {
        None if node.replica.membership().members.is_empty() => Err(Status::unavailable(
            "this coordinator is in no mesh yet: `meshctl admin cluster init` bootstraps a new one",
        )),
        None => Err(Status::unavailable("no leader is known: an election is in progress, or the quorum is lost")),
        Some(_) if forwarded => {
            Err(Status::unavailable("the leader changed while the request was forwarded: try again"))
        }
        Some((_, address)) => Ok(Route::Forward(client(node, &address)?)),
    }
}

fn client(node: &Node, address: &str) -> Result<OperatorClient<Channel>, Status> {
    let client = OperatorClient::new(node.peers.channel(address)?);
    Ok(client.max_decoding_message_size(MESSAGE_MAX).max_encoding_message_size(MESSAGE_MAX))
}

/// The same request in the name of the same caller.
pub fn forward<T>(caller: &Identity, body: T) -> Request<T> {
    forward_with_timeout(caller, body, FORWARD_TIMEOUT)
}

/// Like [`forward`], for a request that takes longer to answer.
pub fn forward_with_timeout<T>(caller: &Identity, body: T, timeout: Duration) -> Request<T> {
    let mut request = forward_stream(caller, body);
    request.set_timeout(timeout);
    request
}

/// Like [`forward`], without a deadline.
pub fn forward_stream<T>(caller: &Identity, body: T) -> Request<T> {
    let mut request = Request::new(body);
    identity::set_on_behalf_of(&mut request, caller);
    telemetry::inject(request.metadata_mut());
    request
}
