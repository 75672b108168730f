//! Commands that a start or an outcome makes due are proposed together with it, so that all take one round of
//! consensus. The log keeps their order, and each is checked when it is applied, so a wrongly predicted command is
//! refused and changes nothing.

use std::future::poll_fn;

use futures::future::{BoxFuture, FutureExt, join, join_all};
use mesh_core::controller::lookahead;
use mesh_core::controller::proposals::{kind, subject};
use mesh_core::model::ids::ServiceId;
use mesh_core::state::{Command, Reply};
use tokio::time::Instant;
use tracing::{debug, info};

use crate::consensus::ConsensusError;
use crate::node::Node;
use crate::view;

type CommitResult = Result<Reply, ConsensusError>;

/// Commands that were proposed and may not be applied yet. When this is dropped, the driver handles their steps again.
struct InFlightBatch<'a> {
    node: &'a Node,
    number: u64,
}

/// Commits and applies `command`, together with the commands that it makes due.
pub async fn commit(node: &Node, command: Command) -> CommitResult {
    let mut proposing: Option<BoxFuture<'_, CommitResult>> = None;
    poll_fn(|context| match &mut proposing {
        Some(proposing) => proposing.poll_unpin(context),
        none => {
            // A proposal submits its entry when it is first polled, so the first poll happens under the lock.
            let _order = node.sessions.in_flight.lock_order();
            none.insert(propose(node, command.clone())).poll_unpin(context)
        }
    })
    .await
}

fn propose(node: &Node, command: Command) -> BoxFuture<'_, CommitResult> {
    let Some(service) = node.replica.with_cluster(|cluster| lookahead::service_of(cluster, &command)) else {
        return node.replica.propose(command);
    };
    let due = predict_follow_ups(node, &service, &command);
    let batch =
        InFlightBatch { node, number: node.sessions.in_flight.begin(&service, std::iter::once(&command).chain(&due)) };
    async move {
        // Both joins poll in this order.
        let follow_ups = join_all(due.iter().map(|due| node.replica.propose(due.clone())));
        let (reply, replies) = join(node.replica.propose(command), follow_ups).await;
        for (due, reply) in due.iter().zip(replies) {
            match reply {
                Ok(Reply::Refused(refusal)) => {
                    debug!(?due, reason = %refusal, "a pipelined command was refused")
                }
                Ok(_) => info!(subject = %subject(due), kind = kind(due), "committed"),
                Err(error) => debug!(?due, %error, "the command was not committed, or its outcome is unknown"),
            }
        }
        drop(batch);
        reply
    }
    .boxed()
}

fn predict_follow_ups(node: &Node, service: &ServiceId, command: &Command) -> Vec<Command> {
    // Read the batches before the state: a command that leaves its batch in between then appears in the state.
    let in_flight = node.sessions.in_flight.in_flight(service);
    // Commands that depend on how long this node has led are not predicted.
    let view = view::build(node, node.now()).connected;
    let (calls, now) = (&node.sessions.in_flight.calls, Instant::now());
    node.replica.with_cluster(|cluster| {
        calls.observe(cluster, now);
        lookahead::due_after(cluster, &view, &in_flight, command, |predicted, command| {
            calls.blocks(predicted, command, now)
        })
    })
}

impl Drop for InFlightBatch<'_> {
    fn drop(&mut self) {
        self.node.sessions.in_flight.end(self.number);
        self.node.sessions.wake_driver();
    }
}
