//! Sends the leader's own proposals when [`mesh_core::controller::proposals`] allows them, and waits for their results.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use mesh_core::controller::proposals::{self, kind, subject};
use mesh_core::state::{Command, Reply};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::consensus::ConsensusError;
use crate::node::Node;
use crate::pipelining;
use crate::replicated::Replicated;

type ProposalResult = Result<Reply, ConsensusError>;
type Completion = (String, Command, ProposalResult);

pub struct Proposals {
    origin: Instant,
    rules: proposals::Proposals,
    in_flight: FuturesUnordered<BoxFuture<'static, Completion>>,
}

impl Default for Proposals {
    fn default() -> Self {
        Self { origin: Instant::now(), rules: proposals::Proposals::default(), in_flight: FuturesUnordered::new() }
    }
}

impl Proposals {
    /// Starts a proposal, unless the same command is in flight or has just failed.
    pub fn propose(&mut self, replica: &Arc<dyn Replicated>, command: Command) {
        let replica = Arc::clone(replica);
        self.begin(command, |command| async move { replica.propose(command).await }.boxed());
    }

    /// Like [`Proposals::propose`], but also proposes what the command makes due.
    pub fn propose_pipelined(&mut self, node: &Arc<Node>, command: Command) {
        let node = Arc::clone(node);
        self.begin(command, |command| async move { pipelining::commit(&node, command).await }.boxed());
    }

    pub fn has_notification_capacity(&self) -> bool {
        self.rules.has_notification_capacity()
    }

    fn begin(&mut self, command: Command, propose: impl FnOnce(Command) -> BoxFuture<'static, ProposalResult>) {
        let subject = subject(&command);
        if !self.rules.begin(&subject, self.origin.elapsed()) {
            return;
        }
        let proposed = propose(command.clone());
        self.in_flight.push(proposed.map(|result| (subject, command, result)).boxed());
    }

    /// Resolves when a proposal ends. Stays pending while no proposal is in flight.
    pub async fn next_done(&mut self) {
        match self.in_flight.next().await {
            Some(done) => self.record_completion(done),
            None => pending().await,
        }
    }

    /// The time until the next pause before a retry ends, if there is one.
    pub fn until_retry(&self) -> Option<Duration> {
        self.rules.until_retry(self.origin.elapsed())
    }

    fn record_completion(&mut self, (subject, command, result): Completion) {
        match result {
            Ok(Reply::Refused(refusal)) => {
                warn!(?command, reason = %refusal, "the state machine refused a command that the engine proposed");
                self.rules.record_failure(subject, self.origin.elapsed());
            }
            Ok(_) => {
                info!(%subject, kind = kind(&command), "committed");
                self.rules.record_success(&subject);
            }
            Err(error) => {
                info!(%subject, kind = kind(&command), %error, "the command was not committed, or its outcome is unknown");
                self.rules.record_failure(subject, self.origin.elapsed());
            }
        }
    }
}
