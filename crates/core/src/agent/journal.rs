//! The records of an agent's journal, and the [`JournalState`] that they add up to. The agent has the file.
//!
//! ```text
//! accepted → (call started → call ended)* → outcome → acknowledged
//! ```

use std::collections::BTreeSet;

use crate::lease::holder::Promise;
use crate::model::ids::{Generation, IntentSeq, JournalId, RegionId, ServiceId};
use crate::model::time::Timestamp;
use crate::plan::job::{CallResult, Job};
use crate::state::run::{Approval, Outcome};

pub mod state;

pub use state::{JournalEntry, JournalState};

/// An intent's name within an agent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IntentId {
    pub service: ServiceId,
    pub seq: IntentSeq,
}

impl std::fmt::Display for IntentId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.service, self.seq)
    }
}

impl From<&Job> for IntentId {
    fn from(job: &Job) -> Self {
        Self { service: job.service.clone(), seq: job.token.intent }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalRecord {
    /// Wall time of the agent, for people and for ages across a restart.
    pub at: Timestamp,
    pub event: JournalEvent,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JournalEvent {
    Identity(JournalId),
    Accepted(Box<Job>),
    CallStarted {
        intent: IntentId,
        before: String,
    },
    CallEnded {
        intent: IntentId,
        result: CallResult,
    },
    Outcome {
        intent: IntentId,
        outcome: Outcome,
    },
    Acknowledged {
        intent: IntentId,
    },
    MinGeneration {
        service: ServiceId,
        generation: Generation,
    },
    Promised {
        service: ServiceId,
        promise: Promise,
    },
    Writers {
        service: ServiceId,
        regions: BTreeSet<RegionId>,
    },
    /// Two people have ordered this generation while no coordinator answered.
    EmergencyAccepted {
        service: ServiceId,
        order: EmergencyRecord,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmergencyRecord {
    pub generation: Generation,
    /// The order lets this agent's region write, until the agent learns of a newer generation.
    pub writes: bool,
    /// The evidence of the order for the next leader ([`crate::agent::emergency::evidence`]).
    pub approvals: Vec<Approval>,
}

impl EmergencyRecord {
    /// Whether this has a newer generation than `known`, or grants the write lease that `known` did not.
    pub fn supersedes(&self, current: Option<&Self>) -> bool {
        current.is_none_or(|current| (current.generation, current.writes) < (self.generation, self.writes))
    }
}
