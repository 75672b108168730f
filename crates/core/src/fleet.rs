//! The replicated state: services, runs, agents, keys; and the commands that change it.
//!
//! `apply` is a pure function of state and command. It either changes the state by a rule of design.md 4 or refuses
//! and changes nothing but the time. Every replica that applies the same commands holds the same state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::drill::Drill;
use self::rollout::Rollout;
use crate::access::denied::{Denied, Holder};
use crate::audit::AuditNote;
use crate::aws_event::{Ask, AwsFacts, Events};
pub use crate::episode::Episodes;
use crate::episode::{Kind, Telling};
use crate::fitness;
use crate::ids::{AgentId, Generation, Hash32, IntentSeq, JournalId, KeyId, RegionId, RunId, ServiceId, StepId};
use crate::judgement::record::RuleRecord;
use crate::lease::{AskList, MergedAsks, Proof};
use crate::manifest::{Manifest, drills, promotes};
use crate::plan::{Plan, PredictedLoss};
use crate::run::{Approval, Cause, Direction, Outcome, Run, Stall};
use crate::shift::Shares;
use crate::time::Timestamp;
use schedule::{Scheduled, Ttls};

mod authority;
pub mod drill;
mod facts;
mod freezes;
pub mod level;
pub mod rollout;
pub mod schedule;
pub mod shares;
#[cfg(test)]
mod tests;

/// Automatic runs that move at a time, and services of one wave of a plan: as many as a person can watch, and few enough
/// that their calls stay below Route 53's five requests a second.
pub const WAVE_SIZE: usize = 4;

/// Everything that the coordinators agree on, Raft's own membership apart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fleet {
    /// Name of the mesh, set once at bootstrap.
    pub mesh: String,
    /// Time of the last command.
    pub now: Timestamp,
    pub services: BTreeMap<ServiceId, Service>,
    pub runs: BTreeMap<RunId, Run>,
    pub agents: BTreeMap<AgentId, AgentRecord>,
    /// Agents that are gone for good. Nothing waits for them, and no agent gets one of their names.
    pub retired: BTreeMap<AgentId, AgentRecord>,
    pub keys: BTreeMap<KeyId, EnrolledKey>,
    /// Whose certificates are refused. Nothing leaves it.
    pub denied: Denied,
    /// Names in the certificates of each member of the coordinators' group, by node id.
    pub coordinators: BTreeMap<u64, BTreeSet<String>>,
    /// Events of AWS Health.
    pub events: Events,
    /// Holds back the whole mesh.
    pub freeze: Option<Freeze>,
    /// The numbers of a service that is new to the mesh begin here.
    pub removed: Removed,
    /// What every coordinator of the mesh can apply, beyond what the first version could (see [`level`]).
    pub level: u32,
    pub erased: Erased,
}

/// What two people had removed from the history. Its hashes stay there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erased {
    /// Audit records without their content, by index.
    pub records: BTreeSet<u64>,
    /// Ended runs of which only the audit says that they were.
    pub runs: BTreeSet<RunId>,
}

/// Beyond all that a removed service had: agents, providers and the history must never take a new one for the old one of
/// the same name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removed {
    pub version: u64,
    pub generation: Generation,
    pub intent: IntentSeq,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    pub manifest: Manifest,
    /// Counts `apply`s of the manifest, from 1.
    pub version: u64,
    /// The YAML as it was given.
    pub source: String,
    pub applied_by: String,
    pub applied_at: Timestamp,
    /// Since when its health is looked at by the present checks. What was seen before says nothing about these.
    pub checks_since: Timestamp,
    /// Highest generation given out.
    pub generation: Generation,
    /// Highest intent given out.
    pub intent: IntentSeq,
    /// The region that serves.
    pub active: RegionId,
    /// Write authority of each region of a `single` service that ever had it.
    pub authority: BTreeMap<RegionId, Authority>,
    /// The run that has not ended, if any (invariant BlastCap).
    pub current_run: Option<RunId>,
    /// The procedure that has not ended, if any. It goes on beside the run, and a move of the service holds it.
    pub procedure: Option<RunId>,
    /// Regions that lost their authority without proof that they accept no more writes (invariant FenceOnReturn).
    pub closing: BTreeMap<RegionId, Closing>,
    /// What closed regions had accepted and their successors lack, until a person has looked at it; oldest first.
    pub left_behind: Vec<LeftBehind>,
    /// Restored from a backup, or somebody else has decided about it: it may have moved, and nobody has said which region
    /// writes. No region gets a lease, and agents go on answering health checks as before.
    pub unconfirmed: bool,
    /// Of an unconfirmed one: a person has said that the active region writes. It gets leases once all others are closed.
    pub named: bool,
    /// Why it is unconfirmed, if it was not a restore.
    pub newer: Option<NewerHeard>,
    /// Calls of ended runs that may still arrive at a provider which cannot refuse them.
    pub open_calls: Vec<OpenCall>,
    /// May anything outside be changed for it? A new service is only observed until a person arms it.
    pub armed: bool,
    /// The ask lists that a region which may write can still use, oldest first. Empty where there are no leases.
    pub asks: Vec<AskList>,
    /// Older ones, which it can still use as well.
    pub merged_asks: Option<MergedAsks>,
    /// Longest lease that can have been answered since the last grant.
    pub lease_longest: Duration,
    /// When the last automatic run began (invariant NoFlap).
    pub automatic_at: Option<Timestamp>,
    /// When a person last said that they have looked.
    pub acknowledged_at: Option<Timestamp>,
    pub freeze: Option<Freeze>,
    pub scheduled: Option<Scheduled>,
    pub ttls: Ttls,
    /// What people are or were notified of.
    pub episodes: Episodes,
    /// Where its traffic goes. Empty: to the active region.
    pub shares: Shares,
    /// The newest of its rollouts.
    pub rollout: Option<Rollout>,
    /// Oldest first; only the last can be going.
    pub drills: Vec<Drill>,
}

/// An agent knows a generation of the service that this mesh never gave out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewerHeard {
    pub agent: AgentId,
    pub generation: Generation,
    /// The highest that was given out.
    pub known: Generation,
}

/// A person's word that nothing is to be changed, until then. An expired one stays until the next, so that the time in
/// which nothing could be done is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Freeze {
    pub until: Timestamp,
    pub by: String,
    pub reason: String,
    pub at: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Authority {
    pub generation: Generation,
    pub state: AuthorityState,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "state")]
pub enum AuthorityState {
    /// It may write.
    Granted,
    /// Revoked: `wanted` is to write next, and nobody may until this region is closed.
    Ending { wanted: Generation },
    /// Nothing of it can write any more.
    Proven { run: RunId, proof: Proof },
    /// Proven by the fence steps of `run`.
    Closed { run: RunId },
    /// Two people accepted that it is not proven.
    ClosedByConsent { run: RunId, keys: Vec<KeyId> },
}

/// How a region is closed that may still accept writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closing {
    /// The run that closes it.
    pub run: RunId,
    /// When another region got the authority.
    pub since: Timestamp,
}

/// Writes that the old region accepted and that its successor does not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftBehind {
    /// The failover that left them.
    pub run: RunId,
    pub region: RegionId,
    /// Up to when the successor has everything. None: never measured.
    pub through: Option<Timestamp>,
    /// The old region accepted nothing after this.
    pub closed_at: Timestamp,
    /// Of the old PostgreSQL servers' logs, beyond what their successors have. None: not countable.
    pub bytes: Option<u64>,
    /// Where the old data is kept, in words.
    pub copies: Vec<String>,
    pub reconciled: Option<Reconciled>,
}

/// A person's word that these writes were dealt with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reconciled {
    pub by: String,
    pub at: Timestamp,
    pub note: String,
}

/// A mutating call whose fate is unknown: nothing newer goes to `resource` before `until`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenCall {
    pub resource: String,
    pub generation: Generation,
    pub until: Timestamp,
}

impl OpenCall {
    /// Stands for whatever a service has: after a restore nobody knows what was sent.
    pub const ANYTHING: &str = "*";

    /// Must a call of `generation` to `resource` wait for this one?
    pub fn bars(&self, resource: &str, generation: Generation) -> bool {
        (self.resource == resource || self.resource == Self::ANYTHING) && self.generation < generation
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentRecord {
    pub region: RegionId,
    pub registered_at: Timestamp,
    /// Where other agents ask it for promises, if it gives any.
    pub address: Option<String>,
    /// What this name stands for. None until the agent has told it, or after a person has said that another takes its place.
    pub journal: Option<JournalId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnrolledKey {
    /// The person, as in their certificate.
    pub owner: String,
    /// Ed25519, 32 bytes.
    pub public_key: Vec<u8>,
    pub enrolled_by: String,
    pub enrolled_at: Timestamp,
}

/// A state change to be committed. `by` is the SPIFFE id of who asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "command")]
pub enum Command {
    /// Names the mesh. Refused once it has a name.
    NameMesh {
        mesh: String,
    },
    /// `expected_version` is that which the difference was shown against; 0 for a new service.
    ApplyManifest {
        manifest: Box<Manifest>,
        source: String,
        by: String,
        expected_version: u64,
    },
    /// Lets the mesh change things outside for a service, or no longer.
    SetArmed {
        service: ServiceId,
        armed: bool,
        /// After a restore: the region that writes now.
        writer: Option<RegionId>,
        by: String,
    },
    /// Takes a service out of the mesh; its history stays.
    RemoveService {
        service: ServiceId,
        by: String,
    },
    RegisterAgent {
        agent: AgentId,
        region: RegionId,
    },
    /// Leader: an agent knows a newer generation than this mesh has given out.
    NoteNewer {
        service: ServiceId,
        agent: AgentId,
        generation: Generation,
    },
    /// Leader: whatever right to write is older than `wanted` ends, in every region but the one that a person has named.
    EndOthers {
        service: ServiceId,
        wanted: Generation,
    },
    /// Leader: the region that a person has named may write.
    ConfirmWriter {
        service: ServiceId,
        /// Why no other region can write any more. Empty where there are no leases.
        closed: BTreeMap<RegionId, Proof>,
        /// What closes the databases of other regions, where only steps do.
        closing: Vec<Plan>,
    },
    /// The agent of this name has this journal, and no other agent gets a session under the name.
    BindJournal {
        agent: AgentId,
        journal: JournalId,
    },
    /// The agent's journal is lost: the next one that comes under its name takes its place.
    ForgetJournal {
        agent: AgentId,
        by: String,
    },
    /// An agent is gone for good: nothing waits for it any more, and its name is refused.
    RetireAgent {
        agent: AgentId,
        by: String,
    },
    /// The certificates of this name are refused from here on.
    DenyIdentity {
        holder: Holder,
        reason: String,
        by: String,
    },
    /// Leader: a member of the coordinators' group has a certificate of this name.
    NoteCoordinator {
        id: u64,
        name: String,
    },
    /// A coordinator was removed from the group: its certificates are refused from here on.
    RetireCoordinator {
        id: u64,
        by: String,
    },
    StartRun {
        plan: Box<Plan>,
        plan_hash: Hash32,
        by: String,
        cause: Cause,
        /// What the leader expects to be lost. None: the leader made the plan itself, or it moves nothing.
        loss: Option<PredictedLoss>,
        /// The safety rules that need measurements, as the leader evaluated them.
        safety: Vec<RuleRecord>,
        /// Overrides of safety rules, each by its name.
        approvals: Vec<Approval>,
    },
    /// Leader: the target of a failover cannot take over, and the run goes on with this plan.
    ChangeTarget {
        run: RunId,
        plan: Box<Plan>,
        plan_hash: Hash32,
        /// The safety rules that need measurements, as the leader evaluated them.
        safety: Vec<RuleRecord>,
        /// Why the former target cannot take over.
        reason: String,
    },
    /// Leader: give one direction of one step to an agent.
    OpenIntent {
        run: RunId,
        step: StepId,
        direction: Direction,
        agent: AgentId,
    },
    /// The outcome as the agent reported it, or unknown from a leader that lost the agent.
    CloseIntent {
        run: RunId,
        step: StepId,
        direction: Direction,
        seq: IntentSeq,
        outcome: Outcome,
    },
    /// Leader: the open intent makes no progress, by the report of its agent; or does again.
    NoteStall {
        run: RunId,
        step: StepId,
        direction: Direction,
        seq: IntentSeq,
        stall: Option<Stall>,
    },
    /// Leader: a step that no attempt can finish in time.
    FailStep {
        run: RunId,
        step: StepId,
        direction: Direction,
        reason: String,
    },
    /// Leader: give write authority to the run's target.
    Grant {
        run: RunId,
        step: StepId,
    },
    /// Leader: the time of a step that only waits has passed.
    FinishWait {
        run: RunId,
        step: StepId,
    },
    /// Leader: the old region's write authority ends, and this run's generation is wanted.
    Revoke {
        run: RunId,
    },
    /// Leader: nothing of `region` can write any more. While a run unwinds, its old region has the authority again with
    /// this.
    ProveClosed {
        run: RunId,
        region: RegionId,
        proof: Proof,
    },
    /// Leader: whom holders of leases ask for promises from here on.
    SetAskList {
        service: ServiceId,
        members: BTreeSet<AgentId>,
    },
    /// Leader: nobody uses the ask list of this version any more, or the older ones that were merged up to it.
    RetireAskLists {
        service: ServiceId,
        version: u64,
    },
    /// Where an agent is asked for promises.
    NoteAddress {
        agent: AgentId,
        address: Option<String>,
    },
    Pause {
        run: RunId,
        by: String,
    },
    Resume {
        run: RunId,
        by: String,
    },
    Abort {
        run: RunId,
        by: String,
        reason: String,
    },
    /// Gives every failed step of a held run a new chance.
    Retry {
        run: RunId,
        by: String,
    },
    /// The leader has verified the signature against the enrolled key.
    Approve {
        run: RunId,
        approval: Approval,
        by: String,
    },
    EnrollKey {
        key: KeyId,
        owner: String,
        public_key: Vec<u8>,
        approvals: Vec<Approval>,
        by: String,
    },
    RevokeKey {
        key: KeyId,
        approvals: Vec<Approval>,
        by: String,
    },
    /// A change of the coordinators' membership, for the audit; Raft itself makes it.
    NoteMembership {
        text: String,
        approvals: Vec<Approval>,
        by: String,
    },
    /// Removes the content of these audit records from the history, and the runs that they began.
    Erase {
        records: BTreeSet<u64>,
        runs: BTreeSet<RunId>,
        approvals: Vec<Approval>,
        by: String,
    },
    /// Nothing is changed outside for the service, or for any, until then.
    Freeze {
        service: Option<ServiceId>,
        until: Timestamp,
        by: String,
        reason: String,
    },
    Unfreeze {
        service: Option<ServiceId>,
        by: String,
    },
    /// A person has looked at what was done automatically: the cool-down ends.
    Acknowledge {
        service: ServiceId,
        by: String,
    },
    /// The leader starts a switchover at that time.
    Schedule {
        service: ServiceId,
        to: RegionId,
        at: Timestamp,
        by: String,
    },
    Unschedule {
        service: ServiceId,
        by: String,
    },
    /// Leader: the switchover that was scheduled for `at` could not start in time.
    MissSchedule {
        service: ServiceId,
        at: Timestamp,
        reason: String,
    },
    /// Leader: the TTLs of its names go down before a scheduled switchover, and up again some time after it.
    SetTtls {
        service: ServiceId,
        short: bool,
    },
    /// Starts a drill.
    StartDrill {
        service: ServiceId,
        kind: drills::Kind,
        to: RegionId,
        /// It does not leave its region after this.
        until: Timestamp,
        by: String,
    },
    /// The leader knows what came of a drill, or a person ends it.
    EndDrill {
        service: ServiceId,
        result: drill::Outcome,
        reason: String,
        by: String,
    },
    /// Leader: no drill has passed in time, and people are to be notified.
    NoteOverdueDrill {
        service: ServiceId,
    },
    /// Leader: what would have been done (mode `notify`), or is blocked (modes `fence` and `full`).
    NoteAutomatic {
        service: ServiceId,
        to: RegionId,
        text: String,
    },
    /// Leader: no standby could take over, or the reason has changed, or it has lasted for too long.
    NoteUnprotected {
        service: ServiceId,
        /// The first region that could not.
        to: RegionId,
        /// When a look first found it.
        since: Timestamp,
        cause: fitness::Cause,
        text: String,
    },
    /// Leader: what [`Command::NoteAutomatic`] or [`Command::NoteUnprotected`] began is over.
    EndEpisode {
        service: ServiceId,
        kind: Kind,
    },
    /// Leader: the state of these coordinators differs from that of the others, or did a moment ago. None: that is over.
    NoteReplicas {
        differing: BTreeSet<u64>,
        /// No majority holds the same state.
        unclear: bool,
    },
    /// Leader: the authority that issues the mesh's certificates ends soon, or programs have not renewed theirs.
    NoteCertificate {
        /// When the first one ends. None: the trouble is over.
        until: Option<Timestamp>,
        /// For people. Empty: it is the authority.
        programs: Vec<String>,
    },
    /// Leader: an agent has heard of an event of AWS Health.
    NoteAwsEvent {
        id: String,
        /// Where it was heard.
        region: RegionId,
        facts: AwsFacts,
        /// The agent that notified people of it already, while there was no quorum.
        sent_by: Option<String>,
        /// One that is not possible when this is applied is left out: its notice stays due.
        asks: Vec<Ask>,
    },
    /// Leader: an agent may publish this notice.
    AskNotice {
        service: ServiceId,
        kind: Kind,
        /// The event of AWS Health that it is about.
        event: Option<String>,
        step: StepId,
        /// When its episode began.
        at: Timestamp,
        topic: String,
        agent: AgentId,
    },
    /// A person has a test notice sent through each channel.
    TestNotices {
        service: ServiceId,
        by: String,
    },
    /// A person deals with what people were notified of about the service: the reminders end.
    AcknowledgeNotices {
        service: ServiceId,
        by: String,
    },
    /// What came of a notice that an agent had.
    CloseNotice {
        service: ServiceId,
        seq: IntentSeq,
        outcome: Telling,
    },
    /// A person has dealt with what `run` left behind in its old region.
    Reconcile {
        run: RunId,
        note: String,
        by: String,
    },
    /// A person or the leader gives an order to a rollout.
    Rollout {
        service: ServiceId,
        order: rollout::Order,
        by: String,
        /// By order: the rollout's name, a reason, or what a gate says.
        text: String,
    },
    /// Leader: more is expected to be lost than when the run's approvals were given.
    NoteLoss {
        run: RunId,
        loss: PredictedLoss,
    },
    /// Leader: every coordinator runs a version that supports this level.
    RaiseLevel {
        level: u32,
    },
    /// First command of a group that was founded from a backup: whatever followed the backup is unknown.
    Restored {
        /// Checksum of the backup.
        backup: Hash32,
        made_at: Timestamp,
        /// Since when the old group had no majority, so that no call was sent any more.
        lost_at: Timestamp,
        by: String,
    },
}

impl Fleet {
    /// Every run that has not ended, with its service: the one that moves it, those that close a region, and a procedure.
    pub fn live_runs(&self) -> impl Iterator<Item = (&Service, &Run)> {
        self.services.values().flat_map(|service| {
            let ids = service.current_run.iter().chain(service.closing.values().map(|closing| &closing.run));
            let ids = ids.chain(&service.procedure);
            let runs = ids.filter_map(|id| self.runs.get(id)).filter(|run| !run.state.is_terminal());
            runs.map(move |run| (service, run))
        })
    }
}

/// The entities that one command changed, so that a store can write exactly those.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Entity {
    Mesh,
    Service(ServiceId),
    Run(RunId),
    Agent(AgentId),
    Key(KeyId),
    Denied(Holder),
    AwsEvent(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    pub reply: Reply,
    /// Sorted, without doubles. [`Entity::Mesh`] (the time) is always among them.
    pub touched: Vec<Entity>,
    pub note: AuditNote,
    /// Ended runs that left the state, for whoever keeps the history.
    pub retired: Vec<Run>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "reply")]
pub enum Reply {
    Ok,
    ManifestApplied {
        version: u64,
    },
    /// `existing`: the same command was given before and its run is still going.
    RunStarted {
        run: RunId,
        existing: bool,
    },
    IntentOpened {
        seq: IntentSeq,
    },
    Refused(Refusal),
}

/// Why a command changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    pub code: RefusalCode,
    /// What is wrong and what to do.
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RefusalCode {
    /// The request itself is wrong.
    Invalid,
    /// It names something that does not exist.
    NotFound,
    /// The state changed since the request was made, or a run is in the way.
    Conflict,
    /// A rule forbids it now.
    Precondition,
    /// It needs approvals that are not there.
    NeedsApproval,
}

/// Does another region have to replicate what the active one writes?
pub fn has_databases(service: &Service) -> bool {
    promotes(&service.manifest)
}
