//! Forwards an agent's session to the leader when the agent cannot reach it directly. One dead link between two regions
//! must not end the leases of a healthy region.
//!
//! The relay decides and stores nothing. Leases and permissions are timed from when the agent sent its ping, on its own
//! clock, so a delay only shortens them. When one side ends, the other is ended at once, and the agent tries the next
//! route.

use std::sync::Arc;
use std::time::Duration;

use mesh_core::auth::Identity;
use mesh_proto::v1;
use mesh_proto::v1::agent_session_client::AgentSessionClient;
use mesh_runtime::grpc::MESSAGE_MAX;
use mesh_runtime::identity;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status, Streaming};
use tracing::info;
use v1::from_agent::Message as AgentMessage;
use v1::to_agent::Message as CoordinatorMessage;

use super::service::not_leader;
use crate::node::Node;
use crate::peers::relay_pool::RelaySlot;
use crate::sessions::session::Outbound;

/// Maximum number of the agent's messages queued for the leader. While the queue is full, nothing more is read from the
/// agent.
const QUEUE_MAX: usize = 32;
/// The deadline for connecting to the leader and for its first answer. The agent waits 3 s and may have other
/// coordinators to try.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
const WARM_INTERVAL: Duration = Duration::from_secs(10);
/// The leader answers one ping per second. The agent also gives up after 3 s.
const LEADER_IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// The deadline for either side to accept one message.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);

/// Keeps a connection to the current leader open, so that forwarding a session need not wait for a new one.
pub async fn run(node: Arc<Node>) {
    let mut leadership = node.replica.leadership();
    loop {
        if let Some((_, leader)) = node.other_leader() {
            node.peers.relay_pool.warm(&leader).await;
        }
        tokio::select! {
            () = tokio::time::sleep(WARM_INTERVAL) => {}
            changed = leadership.changed() => if changed.is_err() { return },
            () = node.draining.cancelled() => return,
        }
    }
}

/// The leader's address, if this node may forward a session to it that begins with `hello`.
pub fn forward_target(node: &Node, hello: &v1::Hello) -> Option<String> {
    let target = hello.forward_to.as_ref()?;
    let (_, leader) = node.other_leader()?;
    (leader == *target && node.replica.has_leader_contact()).then_some(leader)
}

pub async fn forward(
    node: &Arc<Node>,
    agent: &Identity,
    (hello, leader): (v1::Hello, String),
    inbound: Streaming<v1::FromAgent>,
    outbound: Outbound,
) {
    let mut leadership = node.replica.leadership();
    let (slot, to_leader, from_leader) = match open(node, agent, hello, &leader).await {
        Ok(opened) => opened,
        Err(status) => {
            info!(agent = %agent.name, leader, reason = status.message(), "session not forwarded");
            let _ = outbound.try_send(Err(Status::new(status.code(), status.message())));
            return;
        }
    };
    info!(agent = %agent.name, region = %agent.region, leader, "session forwarded");
    let changed = leadership.wait_for(|now| now.leader.as_ref().is_none_or(|(_, address)| *address != leader));
    let ended = tokio::select! {
        ended = forward_to_leader(inbound, to_leader) => Some(ended),
        ended = forward_to_agent(node, from_leader, &outbound, &slot) => Some(ended),
        () = node.draining.cancelled() => Some(Status::unavailable("this coordinator is stopping")),
        _ = changed => None,
    };
    drop(slot);
    let reason = ended.as_ref().map_or("the leader has changed", Status::message);
    info!(agent = %agent.name, leader, reason, "session is no longer forwarded");
    // A full queue means that the agent reads nothing: it sees the stream end instead.
    let _ = match ended {
        None => outbound.try_send(Ok(not_leader(node))),
        Some(status) if status.code() == Code::Ok => return,
        Some(status) => outbound.try_send(Err(status)),
    };
}

type Upstream = (RelaySlot, mpsc::Sender<v1::FromAgent>, Streaming<v1::ToAgent>);

async fn open(node: &Node, agent: &Identity, mut hello: v1::Hello, leader: &str) -> Result<Upstream, Status> {
    let slot = node.peers.relay_pool.acquire(leader)?;
    hello.forward_to = None;
    let (to_leader, messages) = mpsc::channel(QUEUE_MAX);
    let _ = to_leader.try_send(v1::FromAgent { message: Some(AgentMessage::Hello(hello)) });
    let mut request = Request::new(ReceiverStream::new(messages));
    identity::set_on_behalf_of(&mut request, agent);
    let client = AgentSessionClient::new(slot.channel.clone());
    let mut client = client.max_decoding_message_size(MESSAGE_MAX).max_encoding_message_size(MESSAGE_MAX);
    let response = timeout(OPEN_TIMEOUT, client.open(request)).await;
    let response =
        response.unwrap_or_else(|_| Err(Status::unavailable(format!("the leader at {leader} does not answer"))));
    match response {
        Ok(response) => Ok((slot, to_leader, response.into_inner())),
        Err(status) => {
            slot.discard_connection();
            Err(status)
        }
    }
}

async fn forward_to_leader(mut inbound: Streaming<v1::FromAgent>, to_leader: mpsc::Sender<v1::FromAgent>) -> Status {
    loop {
        let message = match inbound.message().await {
            Ok(Some(message)) => message,
            Ok(None) => return Status::ok("the agent ended it"),
            Err(status) => return status,
        };
        match timeout(SEND_TIMEOUT, to_leader.send(message)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Status::unavailable("the leader ended it"),
            Err(_) => return Status::unavailable("the leader does not read its messages"),
        }
    }
}

async fn forward_to_agent(
    node: &Node,
    mut from_leader: Streaming<v1::ToAgent>,
    outbound: &Outbound,
    slot: &RelaySlot,
) -> Status {
    loop {
        let mut message = match timeout(LEADER_IDLE_TIMEOUT, from_leader.message()).await {
            Ok(Ok(Some(message))) => message,
            Ok(Ok(None)) => return Status::ok("the leader ended it"),
            Ok(Err(status)) => return status,
            Err(_) => {
                slot.discard_connection();
                return Status::unavailable("the leader is silent");
            }
        };
        // The agent must see this node's region here, not the leader's.
        if let Some(CoordinatorMessage::NotLeader(redirect)) = &mut message.message {
            redirect.region = node.region.to_string();
        }
        match timeout(SEND_TIMEOUT, outbound.send(Ok(message))).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Status::ok("the agent has disconnected"),
            Err(_) => return Status::unavailable("the agent does not read its messages"),
        }
    }
}
