//! Whatever happens, and when. Events of the same time happen in the order in which they were caused.

use std::collections::BTreeSet;
use std::rc::Rc;

use mesh_core::agent::journal;
use mesh_core::health::SelfReport;
use mesh_core::lease::holder::Promise;
use mesh_core::lease::{LeaseAck, LeaseUpdate, PromiseRequest};
use mesh_core::model::ids::{Generation, IntentSeq, RunId, StepId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::Direction;
use mesh_core::plan::job::{CallResult, Job, ResourceObservation};
use mesh_core::state::Command;
use mesh_core::state::run::Outcome;

use crate::Micros;
use crate::lifecycle;
use crate::nemesis;
use crate::people;
use crate::signals::SentSignal;
use crate::zone;

/// One entry of a node's log; the same entry is the same allocation on every node.
#[derive(Debug)]
pub struct Entry {
    pub term: u64,
    pub at: Timestamp,
    /// `None`: the first entry of a term.
    pub command: Option<Command>,
}

pub type Log = Rc<Vec<Rc<Entry>>>;

/// A message from an agent to its coordinator.
#[derive(Clone, Debug)]
pub enum AgentMessage {
    Hello,
    Ping {
        nonce: u64,
        report: SelfReport,
        ack: LeaseAck,
    },
    LeaseAck(LeaseAck),
    Signals(Vec<SentSignal>),
    /// No call of the run starts any more, and none is out.
    Halted {
        request_id: u64,
        run: RunId,
    },
    Outcome(Box<OutcomeReport>),
}

/// The outcome of an intent, as it is reported.
#[derive(Clone, Debug)]
pub struct OutcomeReport {
    pub run: RunId,
    pub step: StepId,
    pub direction: Direction,
    pub seq: IntentSeq,
    pub outcome: Outcome,
}

/// A message from a coordinator to an agent.
#[derive(Clone, Debug)]
pub enum CoordinatorMessage {
    Welcome { term: u64 },
    NotLeader { leader: Option<usize> },
    Pong { nonce: u64, paused: BTreeSet<RunId>, update: Option<LeaseUpdate> },
    Offer(Box<Job>),
    Revoked(Generation),
    OutcomeAck(IntentSeq),
    Halt { request_id: u64, run: RunId },
}

/// A message between agents.
#[derive(Clone, Debug)]
pub enum PeerMessage {
    PromiseRequest(PromiseRequest),
    Promised { round: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    Passed,
    Failed,
    Unknown,
}

/// What an agent's journal has on disk when the write ends.
#[derive(Clone, Debug)]
pub enum DiskWrite {
    MinGeneration {
        generation: Generation,
        notify_leader: bool,
    },
    /// `kept`: the promise's journal entry, as of `since`.
    Promise {
        promise: Promise,
        since: Micros,
        request: PromiseRequest,
        to: usize,
    },
    /// A record about an intent.
    Work(IntentSeq, journal::JournalRecord),
}

/// A mutating call in flight to a provider.
#[derive(Clone, Debug)]
pub struct Call {
    pub agent: usize,
    pub epoch: u32,
    pub job: Job,
    /// After this the provider does nothing with it.
    pub until: Micros,
    pub reply_lost: bool,
    /// What the preceding check saw.
    pub before: String,
}

#[derive(Debug)]
pub enum Event {
    Probe {
        agent: usize,
        subject: usize,
        epoch: u32,
    },
    ProbeResult {
        agent: usize,
        subject: usize,
        epoch: u32,
        result: ProbeResult,
    },
    Tick {
        agent: usize,
        epoch: u32,
    },
    /// Is a write lease running out that nobody renews?
    LeaseCheck {
        agent: usize,
        epoch: u32,
    },
    /// No Welcome came in time.
    WelcomeTimeout {
        agent: usize,
        conn: usize,
    },
    ToNode {
        conn: usize,
        message: AgentMessage,
    },
    ToAgent {
        conn: usize,
        message: CoordinatorMessage,
    },
    ToPeer {
        from: usize,
        to: usize,
        message: Box<PeerMessage>,
    },
    Flush {
        conn: usize,
    },
    /// A quorum answered the leader after the question was here.
    ReadIndexed {
        node: usize,
        epoch: u32,
        term: u64,
        conn: usize,
        nonce: Option<u64>,
    },
    Round {
        node: usize,
        epoch: u32,
    },
    ElectionTimeout {
        node: usize,
        epoch: u32,
        election_timer: u32,
    },
    Elected {
        node: usize,
        epoch: u32,
        term: u64,
    },
    StepDown {
        node: usize,
        term: u64,
        newer: u64,
    },
    Append {
        to: usize,
        from: usize,
        term: u64,
        log: Log,
        commit: usize,
    },
    Appended {
        to: usize,
        from: usize,
        term: u64,
        len: usize,
        announced: usize,
    },
    Synced {
        node: usize,
        epoch: u32,
        len: usize,
        reply: Option<(usize, u64)>,
    },
    Resend {
        node: usize,
        term: u64,
    },
    Disk {
        agent: usize,
        epoch: u32,
        write: Box<DiskWrite>,
    },
    Work {
        agent: usize,
        epoch: u32,
        seq: IntentSeq,
    },
    Observed {
        agent: usize,
        epoch: u32,
        seq: IntentSeq,
        observation: Box<ResourceObservation>,
    },
    Effect(Box<Call>),
    CallEnded {
        agent: usize,
        epoch: u32,
        seq: IntentSeq,
        call: u32,
        result: Box<CallResult>,
    },
    Proxy {
        region: usize,
    },
    Promoted {
        region: usize,
        generation: Generation,
    },
    /// A process that crashed at a certain point is back.
    Restart {
        agent: usize,
        epoch: u32,
    },
    Fault {
        index: usize,
        begins: bool,
    },
    Flip {
        index: usize,
        cut: bool,
    },
    People(Box<people::OperatorEvent>),
    Zone(zone::ZoneEvent),
    Nemesis(nemesis::NemesisEvent),
    Lifecycle(lifecycle::LifecycleEvent),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Process {
    Agent(usize),
    Node(usize),
}

impl Event {
    /// Whose process has to run for it.
    pub fn process(&self) -> Option<Process> {
        match self {
            Self::Probe { agent, .. }
            | Self::ProbeResult { agent, .. }
            | Self::Tick { agent, .. }
            | Self::LeaseCheck { agent, .. }
            | Self::WelcomeTimeout { agent, .. }
            | Self::Disk { agent, .. }
            | Self::Work { agent, .. }
            | Self::Observed { agent, .. }
            | Self::CallEnded { agent, .. } => Some(Process::Agent(*agent)),
            Self::ToPeer { to, .. } => Some(Process::Agent(*to)),
            Self::ReadIndexed { node, .. }
            | Self::Round { node, .. }
            | Self::ElectionTimeout { node, .. }
            | Self::Elected { node, .. }
            | Self::StepDown { node, .. }
            | Self::Synced { node, .. }
            | Self::Resend { node, .. } => Some(Process::Node(*node)),
            Self::Append { to, .. } | Self::Appended { to, .. } => Some(Process::Node(*to)),
            Self::People(step) => step.node().map(Process::Node),
            Self::ToNode { .. }
            | Self::Zone(_)
            | Self::Nemesis(_)
            | Self::Lifecycle(_)
            | Self::ToAgent { .. }
            | Self::Flush { .. }
            | Self::Effect(_)
            | Self::Proxy { .. }
            | Self::Promoted { .. }
            | Self::Restart { .. }
            | Self::Fault { .. }
            | Self::Flip { .. } => None,
        }
    }

    /// For the trace.
    pub fn code(&self) -> u64 {
        match self {
            Self::Probe { agent, subject, .. } => 0x0100 + (*agent * 16 + *subject) as u64,
            Self::ProbeResult { agent, subject, result, .. } => {
                0x0200_0000 + ((*agent * 16 + *subject) * 4 + result.code()) as u64
            }
            Self::Tick { agent, .. } => 0x0300_0000 + *agent as u64,
            Self::LeaseCheck { agent, .. } => 0x0400_0000 + *agent as u64,
            Self::WelcomeTimeout { conn, .. } => 0x0500_0000 + (*conn as u64 & 0x00ff_ffff),
            Self::ToNode { conn, .. } => 0x0600_0000 + *conn as u64,
            Self::ToAgent { conn, .. } => 0x0700_0000 + *conn as u64,
            Self::ToPeer { from, to, .. } => 0x0800 + (*from * 16 + *to) as u64,
            Self::Flush { conn } => 0x0900_0000 + *conn as u64,
            Self::ReadIndexed { node, term, .. } => 0x0a00_0000 + *term * 8 + *node as u64,
            Self::Round { node, .. } => 0x0b00 + *node as u64,
            Self::ElectionTimeout { node, .. } => 0x0c00 + *node as u64,
            Self::Elected { node, term, .. } => 0x0d00_0000 + *term * 8 + *node as u64,
            Self::StepDown { node, .. } => 0x0e00 + *node as u64,
            Self::Append { to, from, .. } => 0x0f00 + (*to * 8 + *from) as u64,
            Self::Appended { to, from, len, .. } => 0x1000_0000 + (*len * 64 + *to * 8 + *from) as u64,
            Self::Synced { node, len, .. } => 0x1100_0000 + (*len * 8 + *node) as u64,
            Self::Resend { node, .. } => 0x1200 + *node as u64,
            Self::Disk { agent, .. } => 0x1300 + *agent as u64,
            Self::Work { agent, seq, .. } => 0x1400_0000 + seq.0 * 16 + *agent as u64,
            Self::Observed { agent, seq, .. } => 0x1500_0000 + seq.0 * 16 + *agent as u64,
            Self::Effect(call) => 0x1600_0000 + call.job.token.intent.0,
            Self::CallEnded { agent, seq, .. } => 0x1700_0000 + seq.0 * 16 + *agent as u64,
            Self::Proxy { region } => 0x1800 + *region as u64,
            Self::Promoted { region, .. } => 0x1900 + *region as u64,
            Self::Restart { agent, .. } => 0x19c0 + *agent as u64,
            Self::Fault { index, begins } => 0x1a00_0000 + *index as u64 * 2 + u64::from(*begins),
            Self::Flip { index, cut } => 0x1b00_0000 + *index as u64 * 2 + u64::from(*cut),
            Self::People(step) => 0x1c00_0000 + step.code(),
            Self::Zone(step) => 0x1d00_0000 + step.code(),
            Self::Nemesis(step) => 0x1e00_0000 + step.code(),
            Self::Lifecycle(step) => 0x1f00_0000 + step.code(),
        }
    }
}

impl ProbeResult {
    const fn code(&self) -> usize {
        match self {
            Self::Passed => 0,
            Self::Failed => 1,
            Self::Unknown => 2,
        }
    }
}
