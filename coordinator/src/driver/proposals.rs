//! The leader's own proposals: a bounded number at a time, never two about the same thing, and none in a hot loop.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use mesh_core::fleet::{Command, Reply};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::ahead;
use crate::consensus::ConsensusError;
use crate::node::Node;
use crate::replicated::Replicated;
use crate::subject::{kind, subject};

/// Proposals that are being committed at a time; consensus batches them.
const FLYING_MAX: usize = 32;
/// Notices are proposed only while fewer proposals are on their way: hundreds of them must not keep a failover waiting.
const FLYING_WITH_NOTICES_MAX: usize = 16;
/// Pauses after a proposal that failed or was refused, doubling.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Things whose last proposal failed: more than one for each live step of a hundred runs.
const PAUSED_MAX: usize = 4096;

type Proposed = Result<Reply, ConsensusError>;
type Done = (String, Command, Proposed);

#[derive(Default)]
pub struct Proposals {
    flying: FuturesUnordered<BoxFuture<'static, Done>>,
    subjects: BTreeSet<String>,
    paused: BTreeMap<String, Paused>,
}

#[derive(Clone, Copy)]
struct Paused {
    until: Instant,
    pause: Duration,
}

impl Proposals {
    /// Begins to propose, unless the same thing is being proposed or failed a moment ago.
    pub fn propose(&mut self, replica: &Arc<dyn Replicated>, command: Command) {
        let replica = Arc::clone(replica);
        self.begin(command, |command| async move { replica.propose(command).await }.boxed());
    }

    /// As [`Proposals::propose`], with what becomes due by the command.
    pub fn propose_ahead(&mut self, node: &Arc<Node>, command: Command) {
        let node = Arc::clone(node);
        self.begin(command, |command| async move { ahead::commit(&node, command).await }.boxed());
    }

    pub fn have_room_for_notices(&self) -> bool {
        self.flying.len() < FLYING_WITH_NOTICES_MAX
    }

    fn begin(&mut self, command: Command, propose: impl FnOnce(Command) -> BoxFuture<'static, Proposed>) {
        let subject = subject(&command);
        let paused = self.paused.get(&subject).is_some_and(|paused| paused.until > Instant::now());
        if paused || self.flying.len() >= FLYING_MAX || !self.subjects.insert(subject.clone()) {
            return;
        }
        let proposed = propose(command.clone());
        self.flying.push(proposed.map(|result| (subject, command, result)).boxed());
    }

    /// Resolves when a proposal has ended; never while there is none.
    pub async fn next_done(&mut self) {
        match self.flying.next().await {
            Some(done) => self.note(done),
            None => pending().await,
        }
    }

    /// Time until the next pause ends, if one goes on.
    pub fn until_retry(&self) -> Option<Duration> {
        let now = Instant::now();
        let left = self.paused.values().map(|paused| paused.until.saturating_duration_since(now));
        left.filter(|left| !left.is_zero()).min()
    }

    fn note(&mut self, (subject, command, result): Done) {
        self.subjects.remove(&subject);
        let trouble = match result {
            Ok(Reply::Refused(refusal)) => {
                warn!(?command, reason = %refusal, "the state refused what the engine proposed");
                true
            }
            Ok(_) => {
                info!(%subject, kind = kind(&command), "committed");
                false
            }
            Err(error) => {
                info!(%subject, kind = kind(&command), %error, "not committed, or not known to be");
                true
            }
        };
        let before = self.paused.remove(&subject);
        if trouble {
            if self.paused.len() >= PAUSED_MAX {
                self.paused.clear();
            }
            let pause = before.map_or(PAUSE_MIN, |before| before.pause.saturating_mul(2).min(PAUSE_MAX));
            self.paused.insert(subject, Paused { until: Instant::now() + pause, pause });
        }
    }
}

#[cfg(test)]
mod tests {
    use mesh_core::ids::{IntentSeq, RunId, ServiceId};
    use mesh_core::notice::Telling;

    use super::*;

    #[test]
    fn a_storm_of_notices_leaves_room_for_a_failover() {
        let mut proposals = Proposals::default();
        let service = ServiceId::new("maip").expect("a name");
        for seq in 0..100 {
            if proposals.have_room_for_notices() {
                let notice =
                    Command::CloseNotice { service: service.clone(), seq: IntentSeq(seq), outcome: Telling::Due };
                proposals.begin(notice, |_| pending().boxed());
            }
        }
        let revoke = Command::Revoke { run: RunId::new("maip-g1").expect("a name") };
        let subject = subject(&revoke);
        proposals.begin(revoke, |_| pending().boxed());
        assert!(proposals.subjects.contains(&subject));
    }
}
