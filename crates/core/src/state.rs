//! The replicated state: services, runs, agents, keys; and the commands that change it.
//!
//! `apply` is a pure function of state and command. It either changes the state by a rule of
//! docs/internals/invariants.md or refuses and changes nothing but the time. Every replica that applies the same
//! commands holds the same state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::drill::Drill;
use self::rollout::Rollout;
use self::spent::SpentApprovals;
use crate::auth::denied::{DenyList, Principal};
use crate::lease::{FenceProof, LeasePeers, MergedLeasePeers};
use crate::manifest::{Manifest, promotes};
use crate::model::ids::{AgentId, Generation, Hash32, IntentSeq, JournalId, KeyId, RegionId, RunId, ServiceId, StepId};
use crate::model::time::Timestamp;
use crate::plan::shift::Shares;
use crate::plan::{Direction, Plan, PredictedLoss};
pub use crate::state::alert::Alerts;
use crate::state::alert::{AlertKind, DeliveryState, DriftPhase};
use crate::state::audit::AuditSummary;
use crate::state::aws_event::{AwsEventDetails, AwsEvents, DirectDelivery, NotificationAssignment};
use crate::state::evaluation::record::RuleRecord;
use crate::state::run::{Approval, Outcome, Run, RunCause, Stall};
use crate::state::soak::GateResult;
use schedule::{ScheduledMove, TtlState};

pub mod alert;
pub mod audit;
mod authority;
pub mod aws_event;
mod canonical;
pub mod cluster_version;
pub mod drill;
pub mod evaluation;
mod freezes;
pub mod health;
mod open_alerts;
pub mod readiness;
pub mod rollout;
pub mod run;
pub mod schedule;
pub mod shares;
pub mod soak;
pub mod spent;
#[cfg(test)]
mod tests;

/// The most automatic runs that move services at a time, and the most services in one wave of a plan. A person can
/// watch this many, and their calls stay below Route 53's limit of five requests a second.
pub const WAVE_SIZE: usize = 4;

/// Everything that the coordinators agree on, except Raft's own membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    /// Name of the mesh, set once at bootstrap.
    pub mesh: String,
    /// Time of the last command.
    pub now: Timestamp,
    pub services: BTreeMap<ServiceId, Service>,
    pub runs: BTreeMap<RunId, Run>,
    pub agents: BTreeMap<AgentId, AgentRecord>,
    /// Agents that are permanently gone. Nothing waits for them, and their names cannot be reused.
    pub retired: BTreeMap<AgentId, AgentRecord>,
    pub keys: BTreeMap<KeyId, EnrolledKey>,
    /// The identities whose certificates are refused. Entries are never removed.
    pub denied: DenyList,
    /// Names in the certificates of each member of the coordinators' group, by node id.
    pub coordinators: BTreeMap<u64, BTreeSet<String>>,
    /// Events of AWS Health.
    pub events: AwsEvents,
    /// A freeze of the whole mesh.
    pub freeze: Option<Freeze>,
    /// The version, generation and intent numbers of a new service start from these values.
    pub removed: RemovedWatermarks,
    /// The version that every coordinator of the mesh can apply (see [`cluster_version`]).
    pub cluster_version: u32,
    pub erased: ErasedHistory,
    pub spent: SpentApprovals,
}

/// What was erased from the history with the approval of two people. The hashes stay in the history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasedHistory {
    /// Indexes of the audit records whose content was erased.
    pub records: BTreeSet<u64>,
    /// Ended runs that were erased. Only the audit shows that they existed.
    pub runs: BTreeSet<RunId>,
}

/// Numbers beyond any that a removed service used, so that agents, providers and the history never mistake a new
/// service for a removed one of the same name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedWatermarks {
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
    /// When the current health checks took effect. Earlier observations do not count for them.
    pub checks_since: Timestamp,
    /// Highest generation issued.
    pub generation: Generation,
    /// Highest intent issued.
    pub intent: IntentSeq,
    /// The region that serves.
    pub active: RegionId,
    /// Write authority of each region of a `single` service that ever had it.
    pub authority: BTreeMap<RegionId, Authority>,
    /// The run that has not ended, if any (invariant BlastCap).
    pub current_run: Option<RunId>,
    /// The procedure that has not ended, if any. It runs alongside the current run; a move of the service blocks it.
    pub procedure: Option<RunId>,
    /// The workflows that have not ended: at most a rollout, a drill and a planned move. They run alongside all other runs.
    /// A move of the service ends those that do not wait for it.
    pub workflows: BTreeSet<RunId>,
    /// Regions that lost their authority without proof that they accept no more writes (invariant FenceOnReturn).
    pub fence_runs: BTreeMap<RegionId, FenceRun>,
    /// Writes that fenced regions accepted and their successors lack, oldest first. Kept until a person has reviewed
    /// them.
    pub lost_writes: Vec<LostWrites>,
    /// Regions that a failover left without a last copy of their data, each with the time of that failover. Nothing is
    /// overwritten or removed there until two people discard those writes (invariant NothingDestroyed).
    pub unreplicated: BTreeMap<RegionId, Timestamp>,
    /// Former writers whose databases were seen as replicas since. If one accepts writes, somebody has promoted it, and a
    /// failover can adopt it. Any other former writer has outdated data.
    pub rejoined: BTreeSet<RegionId>,
    /// The standby that has every confirmed commit, and without which the active region can confirm none. It is cleared
    /// before the mesh changes anything that this depends on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub synchronous_standby: Option<RegionId>,
    /// The service may have moved, and the writing region is not confirmed: the state was restored from a backup, or an
    /// agent knows a newer generation. No region gets a lease, and agents keep answering health checks as before.
    pub unconfirmed: bool,
    /// For an unconfirmed service: a person has designated the active region as the writer. That region gets leases
    /// once all others are fenced.
    pub writer_designated: bool,
    /// Why the service is unconfirmed, if the cause was not a restore.
    pub newer_generation: Option<NewerGeneration>,
    /// Set while the leader withholds leases, since an emergency order may have moved the service.
    pub missing_reports: Option<MissingReports>,
    /// Calls of ended runs that may still arrive at a provider which cannot refuse them.
    pub open_calls: Vec<OpenCall>,
    /// Whether the mesh may change external resources of the service. A new service is only observed until it is
    /// enabled.
    pub enabled: bool,
    /// The lease peer lists that a region with write authority can still use, oldest first. Empty for a service without
    /// leases.
    pub lease_peers: Vec<LeasePeers>,
    /// Older lease peer lists, merged into one entry. The region can still use them, too.
    pub merged_lease_peers: Option<MergedLeasePeers>,
    /// Longest lease that can have been answered since the last grant.
    pub longest_lease: Duration,
    /// When the last automatic run began (invariant NoFlap).
    pub last_automatic_at: Option<Timestamp>,
    /// When a person last acknowledged the automatic actions, which ends the cooldown.
    pub acknowledged_at: Option<Timestamp>,
    pub freeze: Option<Freeze>,
    /// Like `rollout` and `drills`, a summary that is computed from the run of a workflow.
    pub scheduled: Option<ScheduledMove>,
    pub ttls: TtlState,
    /// The current and past conditions that people are notified of.
    pub alerts: Alerts,
    /// How traffic is split between regions. If empty, all traffic goes to the active region.
    pub shares: Shares,
    /// The newest of its rollouts.
    pub rollout: Option<Rollout>,
    /// Drills, oldest first. Only the last one can be in progress.
    pub drills: Vec<Drill>,
}

/// An agent knows a generation of the service that this mesh never issued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewerGeneration {
    pub agent: AgentId,
    pub generation: Generation,
    /// The highest generation that this mesh has issued.
    pub local_generation: Generation,
}

/// Agents that may have executed an emergency order, and have not reported since the coordinators returned
/// ([`crate::controller::leases::continuity`]).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingReports {
    pub agents: BTreeSet<AgentId>,
    /// The other regions' databases were seen fenced, or two people accepted the risk.
    pub ruled_out: bool,
}

/// A person's order to change nothing before `until`. An expired freeze is kept until the next one, to record the
/// period in which the mesh could not act.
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
    /// The region may write.
    Granted,
    /// Revoked: `next_generation` writes next, but not before this region is fenced.
    Revoking { next_generation: Generation },
    /// `proof` shows that the region can no longer write.
    Proven { run: RunId, proof: FenceProof },
    /// The fence steps of `run` proved that the region is fenced.
    Fenced { run: RunId },
    /// Two people accepted that the region is not proven fenced.
    AssumedFenced { run: RunId, keys: Vec<KeyId> },
}

/// Tracks the fencing of a region that may still accept writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceRun {
    /// The run that fences it.
    pub run: RunId,
    /// When another region got the authority.
    pub since: Timestamp,
    /// The run restores a fence that agents saw open (invariant FenceStays). Unlike the fence of a region that was
    /// abandoned, it ends when people stop the mesh or another run needs the region.
    pub is_refence: bool,
}

/// Writes that the old region accepted and that its successor does not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostWrites {
    /// The failover that left them, or the run that found them. Without a run, `SERVICE-open-REGION`, and
    /// `SERVICE-retained-N` once the region has another database.
    pub run: RunId,
    pub region: RegionId,
    /// The successor has all writes up to this time. `None` if that was never measured.
    pub replicated_through: Option<Timestamp>,
    /// The old region accepted nothing after this. `None` without a proof.
    pub fenced_at: Option<Timestamp>,
    /// Bytes of the old PostgreSQL servers' logs that their successors lack. `None` if they cannot be counted.
    pub bytes: Option<u64>,
    /// Where the old data is kept, as text for people.
    pub copies: Vec<String>,
    /// Copies of PostgreSQL data directories that a rejoin kept, on the servers' hosts in `region`.
    pub data_directories: Vec<String>,
    pub resolution: Option<LostWritesResolution>,
}

/// A person's confirmation that the lost writes are resolved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostWritesResolution {
    pub by: String,
    pub at: Timestamp,
    pub note: String,
}

/// A mutating call with an unknown result. No call of a newer generation is sent to `resource` before `until`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenCall {
    pub resource: String,
    pub generation: Generation,
    pub until: Timestamp,
}

impl OpenCall {
    /// Matches every resource of a service. Used after a restore, when it is unknown which calls were sent.
    pub const ANY_RESOURCE: &str = "*";

    /// Must a call of `generation` to `resource` wait for this one?
    pub fn blocks(&self, resource: &str, generation: Generation) -> bool {
        (self.resource == resource || self.resource == Self::ANY_RESOURCE) && self.generation < generation
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentRecord {
    pub region: RegionId,
    pub registered_at: Timestamp,
    /// The address at which this agent receives promise requests, if it gives promises.
    pub address: Option<String>,
    /// The journal that is bound to the agent's name. `None` until the agent has reported it, or after a person has
    /// allowed another journal to replace it.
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

/// A state change to be committed. `by` is the SPIFFE id of the requester.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "command")]
pub enum Command {
    /// Names the mesh. Refused once it has a name.
    NameMesh {
        mesh: String,
    },
    /// `expected_version` is the version that the displayed diff was based on; 0 for a new service.
    ApplyManifest {
        manifest: Box<Manifest>,
        source: String,
        by: String,
        expected_version: u64,
    },
    /// Allows or forbids the mesh to change external resources of a service.
    SetEnabled {
        service: ServiceId,
        enabled: bool,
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
    /// Leader: an agent knows a newer generation than this mesh has issued.
    RecordNewerGeneration {
        service: ServiceId,
        agent: AgentId,
        generation: Generation,
    },
    /// Leader: no region gets a lease until these agents have reported. An empty set ends that.
    RecordMissingReports {
        service: ServiceId,
        agents: BTreeSet<AgentId>,
    },
    /// Two people name the writer, and accept that the other regions are not proven fenced.
    AcceptWriter {
        service: ServiceId,
        writer: RegionId,
        approvals: Vec<Approval>,
        by: String,
    },
    /// Leader: revokes all write authority older than `next_generation`, except in the region that a person has
    /// designated.
    RevokeOthers {
        service: ServiceId,
        next_generation: Generation,
    },
    /// Leader: the region that a person has designated may write.
    ConfirmWriter {
        service: ServiceId,
        /// The proof that each other region can no longer write. Empty for a service without leases.
        fence_proofs: BTreeMap<RegionId, FenceProof>,
        /// The plans that fence the databases of other regions, where only fence steps can fence them.
        fence_plans: Vec<Plan>,
    },
    /// Binds the agent's name to this journal. No agent with another journal gets a session under that name.
    BindJournal {
        agent: AgentId,
        journal: JournalId,
    },
    /// The agent's journal is lost: the next journal that is reported under the agent's name replaces it.
    ForgetJournal {
        agent: AgentId,
        by: String,
    },
    /// An agent is permanently gone: nothing waits for it any more, and its name is refused.
    RetireAgent {
        agent: AgentId,
        by: String,
    },
    /// The certificates of this name are refused from here on.
    DenyIdentity {
        principal: Principal,
        reason: String,
        by: String,
    },
    /// Leader: a member of the coordinators' group has a certificate of this name.
    RecordCoordinator {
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
        cause: RunCause,
        /// What the leader expects to be lost. None: the leader made the plan itself, or it moves nothing.
        loss: Option<PredictedLoss>,
        /// The safety rules that need measurements, as the leader evaluated them.
        safety: Vec<RuleRecord>,
        /// Overrides of safety rules, each by its name.
        approvals: Vec<Approval>,
        /// The procedure for which the leader starts this run.
        parent: Option<RunId>,
    },
    /// Leader: the target of a failover cannot take over, and the run continues with this plan.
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
    /// Records the outcome that the agent reported, or an unknown outcome if the leader lost contact with the agent.
    FinishIntent {
        run: RunId,
        step: StepId,
        direction: Direction,
        seq: IntentSeq,
        outcome: Outcome,
    },
    /// Leader: the agent reports that the open intent has stalled, or that it makes progress again.
    RecordStall {
        run: RunId,
        step: StepId,
        direction: Direction,
        seq: IntentSeq,
        stall: Option<Stall>,
    },
    /// Leader: fails a step that no attempt can finish in time.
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
    /// Leader: `step` opens a region for writes, so the steps that read the other region's databases are repeated first.
    Recheck {
        run: RunId,
        step: StepId,
        direction: Direction,
    },
    /// Leader: revokes the old region's write authority in favour of this run's generation.
    Revoke {
        run: RunId,
    },
    /// Leader: `region` can no longer write. If the run is rolling back, this returns write authority to its old
    /// region.
    ProveFenced {
        run: RunId,
        region: RegionId,
        proof: FenceProof,
    },
    /// Leader: sets the agents from which lease holders request promises from now on.
    SetLeasePeers {
        service: ServiceId,
        members: BTreeSet<AgentId>,
    },
    /// Leader: retires the lease peer list of this version, or the older lists merged up to it, since no agent uses
    /// them any more.
    RetireLeasePeers {
        service: ServiceId,
        version: u64,
    },
    /// Records the address at which an agent receives promise requests.
    RecordAddress {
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
    /// Retries every failed step of a blocked run.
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
    RecordMembership {
        text: String,
        approvals: Vec<Approval>,
        by: String,
    },
    /// Erases the content of these audit records from the history, and the runs that they started.
    Erase {
        records: BTreeSet<u64>,
        runs: BTreeSet<RunId>,
        approvals: Vec<Approval>,
        by: String,
    },
    /// Forbids external changes before `until`, for one service or, if `service` is `None`, for all.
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
    /// A person has reviewed the automatic actions, which ends the cooldown.
    Acknowledge {
        service: ServiceId,
        by: String,
    },
    /// Leader: lowers the TTLs of the service's DNS names before a scheduled switchover, or raises them some time after
    /// it.
    SetTtls {
        service: ServiceId,
        short: bool,
    },
    /// Leader: the gates of a step that waits have this result, or a preflight drill has passed.
    RecordGates {
        run: RunId,
        step: StepId,
        result: GateResult,
        /// The check that does not pass, and why.
        detail: String,
    },
    /// Leader: opens or updates an alert of [`crate::controller::outage`]. [`Command::ResolveAlert`] resolves it.
    RaiseAlert {
        service: ServiceId,
        kind: AlertKind,
        /// The affected regions, or the start time of the rollout.
        subjects: BTreeSet<String>,
        /// A healthy region to move to, or else the active one.
        to: RegionId,
        text: String,
    },
    /// Leader: no drill has passed in time, and people are to be notified.
    RecordOverdueDrill {
        service: ServiceId,
    },
    /// Leader: records a failover that would have started (mode `notify`) or is blocked (modes `fence` and `full`).
    RecordFailoverNeeded {
        service: ServiceId,
        to: RegionId,
        text: String,
    },
    /// Leader: no standby could take over. Also sent when the reason changes, or the condition lasts too long.
    RecordNotReady {
        service: ServiceId,
        /// The first region that could not take over.
        to: RegionId,
        /// When a check first found the problem.
        since: Timestamp,
        cause: readiness::NotReadyCause,
        text: String,
    },
    /// Leader: a fence or a DNS name differs from the committed state, or its correction has advanced.
    RecordDrift {
        service: ServiceId,
        kind: AlertKind,
        region: RegionId,
        phase: DriftPhase,
        text: String,
    },
    /// Leader: agents saw these fences of `region` open at this generation. Starts a run that restores them.
    Refence {
        service: ServiceId,
        region: RegionId,
        generation: Generation,
        steps: BTreeSet<StepId>,
    },
    /// Leader: ends the alert that [`Command::RecordFailoverNeeded`] or [`Command::RecordNotReady`] started.
    ResolveAlert {
        service: ServiceId,
        kind: AlertKind,
    },
    /// Leader: the state of these coordinators differs from that of the others, or did a moment ago. An empty set means
    /// that the states agree again.
    RecordDivergence {
        diverged: BTreeSet<u64>,
        /// No majority holds the same state.
        no_majority: bool,
    },
    /// Leader: the mesh's certificate authority expires soon, or programs have not renewed their certificates.
    RecordCertificateExpiry {
        /// When the first certificate expires. `None` if the problem is resolved.
        until: Option<Timestamp>,
        /// The affected programs, as text for people. Empty if the certificate authority expires.
        components: Vec<String>,
    },
    /// Leader: an agent has received an AWS Health event.
    RecordAwsEvent {
        id: String,
        /// The region in which the event was received.
        region: RegionId,
        details: AwsEventDetails,
        /// The agent that notified people of it already, while there was no quorum.
        sent_by: Option<DirectDelivery>,
        /// Notifications to assign to agents. One that cannot be assigned when the command is applied is skipped and stays
        /// due.
        assignments: Vec<NotificationAssignment>,
    },
    /// Leader: an agent may publish this notification.
    AssignNotification {
        service: ServiceId,
        kind: AlertKind,
        /// The AWS Health event that the notification is about.
        event: Option<String>,
        step: StepId,
        /// When the notification's alert began.
        at: Timestamp,
        topic: String,
        agent: AgentId,
    },
    /// A person requests a test notification through each receiver.
    TestNotifications {
        service: ServiceId,
        by: String,
    },
    /// A person acknowledges the notifications about the service, which stops the reminders.
    AcknowledgeNotifications {
        service: ServiceId,
        by: String,
    },
    /// Records the outcome of a notification that was assigned to an agent.
    FinishNotification {
        service: ServiceId,
        seq: IntentSeq,
        outcome: DeliveryState,
    },
    /// A person has resolved the lost writes of `run` in its old region.
    ResolveLostWrites {
        run: RunId,
        note: String,
        by: String,
    },
    /// Leader: the expected loss has grown since the run's approvals were given.
    RecordLoss {
        run: RunId,
        loss: PredictedLoss,
    },
    /// Leader: every coordinator supports this cluster version.
    RaiseClusterVersion {
        cluster_version: u32,
    },
    /// The first command of a group that was bootstrapped from a backup. Everything that happened after the backup is
    /// unknown.
    Restored {
        /// Checksum of the backup.
        backup: Hash32,
        made_at: Timestamp,
        /// When the old group lost its majority. No calls were sent after that.
        lost_at: Timestamp,
        by: String,
    },
}

impl ClusterState {
    /// Whether two people can sign a decision.
    pub fn has_two_owners(&self) -> bool {
        let owners: BTreeSet<&str> = self.keys.values().map(|key| key.owner.as_str()).collect();
        owners.len() >= crate::auth::OWNERS_BEFORE_TWO_PERSON
    }

    /// Distinguishes this mesh from others of the same name: the time at which its first agent was registered. Records
    /// of agents are never removed, and a restore keeps them.
    pub fn instance(&self) -> Option<Timestamp> {
        self.agents.values().chain(self.retired.values()).map(|record| record.registered_at).min()
    }

    /// Every run that has not ended, with its service: the one that moves it, those that fence a region, and a
    /// procedure.
    pub fn live_runs(&self) -> impl Iterator<Item = (&Service, &Run)> {
        self.services.values().flat_map(|service| {
            let ids = service.current_run.iter().chain(service.fence_runs.values().map(|fence_run| &fence_run.run));
            let ids = ids.chain(&service.procedure).chain(&service.workflows);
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
    Denied(Principal),
    AwsEvent(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedCommand {
    pub reply: Reply,
    /// Sorted, without duplicates. Always includes [`Entity::Mesh`], since the time changes.
    pub touched: Vec<Entity>,
    pub summary: AuditSummary,
    /// Ended runs that were removed from the state, for the store to keep in the history.
    pub retired: Vec<Run>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "reply")]
pub enum Reply {
    Ok,
    ManifestApplied {
        version: u64,
    },
    /// `existing`: the same command was given before, and its run is still in progress.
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
    /// The request names something that does not exist.
    NotFound,
    /// The state changed since the request was made, or a run blocks it.
    Conflict,
    /// A rule forbids the request at this time.
    Precondition,
    /// Required approvals are missing.
    NeedsApproval,
}

/// Does another region have to replicate what the active one writes?
pub fn has_databases(service: &Service) -> bool {
    promotes(&service.manifest)
}
