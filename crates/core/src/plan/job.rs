//! One step as an agent receives it, and what a provider reports about it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::ids::{IntentSeq, RegionId, RunId, ServiceId, StepId, Token};
use crate::model::problem::Problem;
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, RetryPolicy};

/// The key in a notification's evidence whose value describes the expected and the measured loss.
pub const NOTIFICATION_LOSS: &str = "loss";

/// Everything that an executor receives about one intent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub service: ServiceId,
    pub run: RunId,
    pub step: StepId,
    pub direction: Direction,
    /// Generation and number of the intent: what a guarded record will carry.
    pub token: Token,
    /// The idempotency key, shared by all attempts at this effect.
    pub key: String,
    pub region: RegionId,
    pub action: Action,
    /// Time left for the whole step when the offer was sent.
    pub time_left: Duration,
    pub retry: RetryPolicy,
    /// An earlier attempt at the same effect may have sent its call at this time (leader's clock).
    pub maybe_sent_since: Option<Timestamp>,
    /// The mesh's time when the job was offered. In the copy for a provider: the current mesh time, if the agent has
    /// received it since the process started.
    pub mesh_time: Option<Timestamp>,
    /// An earlier attempt was permanently refused, and a person retried the run. A missing fencing token may then be
    /// created.
    pub retried_by_person: bool,
    /// `read_back` of every step that is done in this run: what later steps compare with.
    pub evidence: BTreeMap<StepId, String>,
}

impl Job {
    /// The intent number of a job that is only observed. It is newer than every intent of a run of the same generation.
    pub const DRY_RUN_INTENT: IntentSeq = IntentSeq(u64::MAX);

    /// Whether the job is for `--dry-run`, a preflight drill or the readiness check. No run waits for its result to
    /// move a service, so a provider may add reads that only yield warnings.
    pub fn is_dry_run(&self) -> bool {
        self.token.intent == Self::DRY_RUN_INTENT
    }

    /// Whether every available agent of the region has answered [`ResourceObservation::OtherHost`], including this one.
    pub fn is_declined_by_all(&self) -> bool {
        self.evidence.get(&self.step).is_some_and(|read_back| read_back == crate::model::step_output::OTHER_HOST)
    }

    /// The job as passed to a provider: with the current mesh time, and with this intent's own call of unknown outcome,
    /// which only this agent knows about. That call was dated by the wall clock, so the time of the offer is used if it
    /// is earlier.
    pub fn for_provider(&self, unknown_since: Option<Timestamp>, mesh_now: Option<Timestamp>) -> Self {
        let own = unknown_since.map(|at| self.mesh_time.map_or(at, |offered| offered.min(at)));
        Self { maybe_sent_since: self.maybe_sent_since.or(own), mesh_time: mesh_now, ..self.clone() }
    }
}

/// Key in the read-back of a check. Its value lists warnings that do not stop a failover but that a person should know
/// beforehand. Each is a [`Problem`].
pub const WARNINGS: &str = "warnings";

/// Key in the read-back of a PostgreSQL fence. Its value lists the clients whose sessions the fence ended, each with
/// `application`, `address` and `sessions`.
pub const ENDED_CLIENTS: &str = "ended_clients";

/// The state of a job's resource, as the provider shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResourceObservation {
    /// The resource was read back in the desired terminal state. `read_back` is JSON.
    Satisfied { read_back: String },
    /// The call can be made now. `before` is JSON of what it would replace; the call gets it back.
    Ready { before: String },
    /// A change is in progress, started by this agent or by someone else: observe again.
    Pending { note: String },
    /// The precondition does not hold, and waiting will not fix it.
    Blocked { reason: Problem },
    /// Blocked, because the provider refused to report the state of the resource.
    Denied { reason: Problem },
    /// Blocked, because the target's database has no primary: somebody may have promoted it by hand, and clients may write there.
    Standalone { reason: Problem },
    /// A newer mutation has already been applied.
    Superseded { current: String },
    /// An earlier call may or may not have been applied, the provider cannot determine, and repeating is not safe.
    Ambiguous { reason: String },
    /// Only an agent on the resource's host can carry the step out, and this agent cannot.
    OtherHost { reason: String },
    /// The provider did not answer.
    Unreadable { reason: String },
}

impl ResourceObservation {
    pub fn blocked(reason: impl Into<Problem>) -> Self {
        Self::Blocked { reason: reason.into() }
    }

    pub fn standalone(reason: impl Into<Problem>) -> Self {
        Self::Standalone { reason: reason.into() }
    }
}

/// How a mutating call ended. It answers two questions: may I try again, and did it happen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallResult {
    /// The provider accepted it; `reference` is its change id, message id or the like.
    Accepted { reference: String },
    /// Certainly not applied; the same call may succeed later.
    NotApplied { reason: String },
    /// Certainly not applied, and the same call will be refused again.
    Rejected { reason: String },
    /// A timeout or a lost connection after sending: it may have been applied, now or later.
    Unknown { reason: String },
}
