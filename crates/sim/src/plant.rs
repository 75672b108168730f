//! Bugs that can be planted, one at a time, to see that the checkers find them. Nothing plants one but `planted` and
//! tests: they are in the model's half, or change what goes into the core and what comes out of it.

use crate::config::SimConfig;
use crate::features::Features;
use crate::lifecycle::Lifecycle;
use crate::nemesis::targeted_fault::TargetedFault;

pub mod inject;

/// Whether the bug was written while the checkers were developed, or after they were final.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BugOrigin {
    WithCheckers,
    AfterCheckers,
}

macro_rules! bugs {
    ($($(#[doc = $what:literal])+ $name:ident: $rule:literal, $when:ident, $bias:ident;)+) => {
        /// What is wrong, and in which rule.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug {
            $($(#[doc = $what])+ $name,)+
        }

        pub const BUGS: &[Bug] = &[$(Bug::$name),+];

        impl Bug {
            /// The invariant that it breaks first.
            pub const fn rule(self) -> &'static str {
                match self {
                    $(Self::$name => $rule,)+
                }
            }

            pub const fn written(self) -> BugOrigin {
                match self {
                    $(Self::$name => BugOrigin::$when,)+
                }
            }

            /// Why it is not sought.
            pub const fn is_excused(self) -> Option<&'static str> {
                match self {
                    Self::StaleGoesOn => Some(
                        "harmless: an agent calls only while a leader offers the intent, and nothing newer \
                         begins before the agent has reported the outcome or its permit has expired",
                    ),
                    Self::FloorToldEarly => Some(
                        "not found: an agent that forgot its minimum generation withdraws its acknowledgement \
                         with its first message; a region would have to be verified as fenced, and get a new \
                         promise, in the second between",
                    ),
                    Self::ListsAreKept => Some(
                        "harmless: older lists are merged, so new agents are still added, and retired agents are \
                         not waited for",
                    ),
                    _ => None,
                }
            }

            /// Where it can show at all.
            const fn bias(self) -> Bias {
                match self {
                    $(Self::$name => Bias::$bias,)+
                }
            }
        }
    };
}

/// Those that must be found.
pub fn detectable_bugs() -> impl Iterator<Item = Bug> {
    BUGS.iter().copied().filter(|bug| bug.is_excused().is_none())
}

/// The settings shared by all seeds that search for one planted bug.
#[derive(Clone, Copy, Debug)]
enum Bias {
    /// Nothing beside what was drawn.
    Any,
    /// The active region is lost.
    RegionOutage,
    /// Faults meet the critical points.
    Targeted,
    /// People.
    People,
    /// Names and notifications are published, and people move services.
    Published,
    /// Many services lose their region.
    ManyServices,
    /// A loss that counts.
    DataLoss,
    /// People whose approval is needed.
    Approved,
    ColdStart,
    FinalOutage,
    /// Somebody else edits.
    ExternalEdits,
    /// People stop runs all the time.
    Paused,
    /// Agents are paused while the region is lost.
    AgentPauses,
    /// The active region is lost, and the next one, within a cooldown.
    SecondOutage,
    /// Agents lose their leader and keep their write lease for a while.
    Leases,
    Flaps,
    Isolated,
    /// Minorities of five coordinators.
    Minority,
    /// The agents' hosts are replaced all the time, and then the active region is lost.
    Replaced,
    /// People have plan files from before the replica fell behind.
    PlanFiles,
    /// A region that is lost has a fence that only its agents can close.
    TwoFences,
    /// A region that is lost has a fence that closes later than the first.
    SlowFence,
    /// Agents start without their journal, and second processes under their names.
    Impostors,
    /// Most agents that the mesh knows are gone permanently.
    StaleAgents,
    /// The length of leases changes while agents ask for promises.
    LeaseChanges,
    /// Somebody's certificate is denied.
    Denials,
    /// Somebody has an agent's key.
    StolenKey,
    /// Any client of the lease endpoint, and viewers.
    AbusiveClients,
    /// All coordinators are restored from a backup that is older than the last move.
    Restored,
    /// All coordinators lose their power while disks are slow.
    PowerLoss,
    /// Some observers lose their way to the primary, and others, who do not, are late to find a new leader.
    LateReconnects,
    /// Leaders are cut off between a commit and its announcement.
    LeaderChange,
    /// Calls are late, and people change their mind.
    LateCalls,
    /// Two people give a region up that comes back.
    Returned,
    /// People move the service while everything is healthy, and its replica falls behind as the old region is fenced.
    Planned,
    /// The only other region comes back with its old data, and then the active one is lost.
    Stale,
}

bugs! {
    /// The old region counts as fenced at once.
    NoLeaseWait: "OneWriter", WithCheckers, Leases;
    /// An agent counts its lease from the answer, not from its question.
    LeaseFromReply: "OneWriter", WithCheckers, Leases;
    /// A lease outlives the restart of its agent's process.
    LeaseSurvivesRestart: "OneWriter", WithCheckers, Leases;
    /// A promise is given and not written down.
    PromiseNotPersisted: "OneWriter", WithCheckers, Leases;
    /// A minimum generation is acknowledged before it is on disk.
    FloorToldEarly: "OneWriter", WithCheckers, Leases;
    /// The leader answers without a quorum.
    LeaseRead: "Linearizable", WithCheckers, Targeted;
    /// An entry counts as committed once one node has it.
    CommitByOne: "DurableAck", WithCheckers, Targeted;
    /// Calls start without permission.
    CallWithoutPermission: "OneWriter", WithCheckers, Targeted;
    /// A job of an older generation continues.
    StaleGoesOn: "FencedGeneration", WithCheckers, Targeted;
    /// The call leaves before the journal has it.
    CallBeforeJournal: "IntentBeforeEffect", WithCheckers, RegionOutage;
    /// An unknown outcome is reported as a refusal.
    UnknownIsFailed: "UnknownIsNotFailed", WithCheckers, Targeted;
    /// `sustained` is not waited for.
    NotSustained: "ObserverQuorum", WithCheckers, Any;
    /// Agents of one region count as those of many.
    OneRegionIsEnough: "ObserverQuorum", WithCheckers, Any;
    /// The observers' reports of their own health are ignored.
    NoSelfDoubt: "SelfDoubt", WithCheckers, AgentPauses;
    /// What failed while an observer was cut off counts once the first region answers it again.
    IsolationCounts: "SelfDoubt", WithCheckers, Isolated;
    /// A new leader does not wait for observers that have not reported yet.
    NoSettling: "ObserverQuorum", WithCheckers, LateReconnects;
    /// Probes keep to the same tenth of their turns, and step with whatever flaps at their own beat.
    InStep: "ObserverQuorum", WithCheckers, Flaps;
    /// The provider carries out statements however late they come.
    CallsNeverExpire: "FencedGeneration", WithCheckers, LateCalls;
    /// The provider takes a batch though what it deletes is there no more.
    LaxDelete: "FencedGeneration", WithCheckers, Published;
    /// Records are deleted by one batch and created by the next.
    BatchInTwo: "NeverEmpty", WithCheckers, Published;
    /// Each attempt at an effect has a key of its own.
    KeyOfIntent: "OneEffectPerKey", WithCheckers, Published;
    /// A notification that may have been sent is sent again however old it is.
    DoubtIsYoung: "OneEffectPerKey", AfterCheckers, Targeted;
    /// A change counts as done before all name servers have it.
    PendingIsDone: "DoneMeansReadBack", WithCheckers, Published;
    /// A pause is answered before anybody has stopped.
    PauseAnsweredAtOnce: "HumanWins", WithCheckers, Paused;
    /// Approvals are taken without a check of their signatures.
    SignaturesUnchecked: "TwoPerson", WithCheckers, Approved;
    /// A coordinator that does not lead answers what it has as if it were the newest.
    FollowerReads: "Linearizable", WithCheckers, People;
    /// A stale response is not marked as stale.
    StaleReadSaysNothing: "Linearizable", WithCheckers, People;
    /// A person is answered once the entry is proposed.
    AnsweredBeforeCommit: "Linearizable", WithCheckers, People;
    /// Any holder of a certificate may call anything.
    NobodyAsksForRoles: "LeastPrivilege", WithCheckers, People;
    /// The permit for calls lasts for a minute after the leader was last seen.
    PermitTooLong: "FailStatic", WithCheckers, Targeted;
    /// The cooldown is forgotten with the leader that began it.
    CooldownInMemory: "NoFlap", WithCheckers, SecondOutage;
    /// However many services move, the next begins.
    NoWaves: "BlastCap", WithCheckers, ManyServices;
    /// Lag measurements report zero.
    LagIsZero: "RpoGate", WithCheckers, DataLoss;
    /// Commands that were refused leave no record.
    RefusedUnaudited: "AuditChain", WithCheckers, People;
    /// A replica applies an entry at its own time.
    OwnClock: "ReplicaAgreement", WithCheckers, Any;
    /// The leader checks the agents' reports once a minute.
    SlowLook: "FailoverDeadline", WithCheckers, FinalOutage;
    /// An agent that is sent away asks the next one at once.
    NoRest: "ColdStart", WithCheckers, ColdStart;
    /// An action that cannot succeed in the current state is retried indefinitely.
    BlockedIsRetried: "RepairsAny", WithCheckers, ExternalEdits;
    /// Intents of agents that are gone stay open.
    LostIntentsKept: "Converges", WithCheckers, Targeted;
    /// The verifier of an audit does not ask for the head that was exported.
    TruncationUnseen: "AuditChain", AfterCheckers, People;
    /// The verifier of an audit trusts what a record reports about itself.
    EditUnseen: "AuditChain", AfterCheckers, People;
    /// Dependencies among services are ignored.
    NoOrder: "BlastCap", AfterCheckers, ManyServices;
    /// A run begins while another of the same service has not ended.
    TwoAtOnce: "BlastCap", AfterCheckers, Paused;
    /// Any loss is accepted, regardless of the policy.
    LossAccepted: "RpoGate", AfterCheckers, DataLoss;
    /// Of the lags that were measured, the smallest counts.
    BestLagCounts: "RpoGate", AfterCheckers, DataLoss;
    /// Approvals never expire.
    ExpiredCounts: "TwoPerson", AfterCheckers, Approved;
    /// Two keys of one person count as two people.
    OneOwnerTwoKeys: "TwoPerson", AfterCheckers, Approved;
    /// An approval of one plan counts for every plan.
    AnyPlanApproved: "TwoPerson", AfterCheckers, Approved;
    /// Ping responses omit the pauses.
    PauseUntold: "HumanWins", AfterCheckers, Paused;
    /// A follower reports that it has an entry before it is on its disk.
    AckBeforeFsync: "DurableAck", AfterCheckers, PowerLoss;
    /// A node with a shorter log may lead.
    ShorterLogWins: "DurableAck", AfterCheckers, Targeted;
    /// After a restart the last entry is applied again.
    AppliedTwice: "ReplicaAgreement", AfterCheckers, Targeted;
    /// A new leader answers before it has committed anything of its own.
    NewLeaderKnows: "Linearizable", AfterCheckers, LeaderChange;
    /// A promotion that has begun counts as one that is done.
    PromotingIsDone: "DoneMeansReadBack", AfterCheckers, RegionOutage;
    /// A call that was accepted counts as done, and nothing is read back.
    AcceptedIsDone: "DoneMeansReadBack", AfterCheckers, Published;
    /// An unknown outcome is reported as done.
    UnknownIsDone: "DoneMeansReadBack", AfterCheckers, Targeted;
    /// An executor forgets that an earlier call of the same intent may have been applied.
    ForgetsDoubt: "UnknownIsNotFailed", AfterCheckers, Targeted;
    /// An abort takes calls that are out for ones that came to nothing.
    AbortsBlindly: "UnknownIsNotFailed", AfterCheckers, Paused;
    /// An agent acts on the server of another region.
    WrongServer: "LeastPrivilege", AfterCheckers, RegionOutage;
    /// An intent is offered to any available agent.
    OffersToAnyone: "IntentBeforeEffect", AfterCheckers, RegionOutage;
    /// The sets that are to be published are lost on the way.
    EmptyAnswers: "NeverEmpty", AfterCheckers, Published;
    /// Nobody asks for a lease before a promotion.
    RightUnasked: "OneWriter", AfterCheckers, Targeted;
    /// Time in which a machine was suspended does not count for its leases.
    SuspendUnseen: "OneWriter", AfterCheckers, Targeted;
    /// A new leader does not wait for the leases of the one before.
    ElectedForgets: "OneWriter", AfterCheckers, Leases;
    /// Process pauses are not detected.
    SlipUnseen: "SelfDoubt", AfterCheckers, AgentPauses;
    /// Whatever a person does ends the cooldown.
    AnyDeedAcknowledges: "NoFlap", AfterCheckers, SecondOutage;
    /// The region is watched for five times as long as the policy specifies.
    SustainedLonger: "FailoverDeadline", AfterCheckers, FinalOutage;
    /// The active region counts as failing for long until it was asked.
    FailsAtFirst: "ColdStart", AfterCheckers, ColdStart;
    /// A name without a token is taken over.
    TokenForgotten: "RepairsAny", AfterCheckers, ExternalEdits;
    /// What a follower missed is not sent again.
    NoResend: "Converges", AfterCheckers, Targeted;
    /// An outcome is reported once.
    OutcomeToldOnce: "Converges", AfterCheckers, Targeted;
    /// After a data-loss approval, the old region is not fenced when it returns.
    ForgetsTheReturned: "FenceOnReturn", AfterCheckers, Returned;
    /// A region counts as fenced only with the confirmation of every agent that it ever had.
    GoneAreWaitedFor: "FailoverDeadline", AfterCheckers, Replaced;
    /// What a plan file reports about the loss counts, however old it is.
    PlanFileKnowsTheLoss: "RpoGate", AfterCheckers, PlanFiles;
    /// One of two fences is enough.
    OneFenceIsEnough: "OneWriter", AfterCheckers, TwoFences;
    /// Lease peer lists are never retired.
    ListsAreKept: "Converges", AfterCheckers, Replaced;
    /// After a restore the region that wrote at the time of the backup gets leases.
    BackupNamesTheWriter: "OneWriter", AfterCheckers, Restored;
    /// Agents promise at whatever generation they are asked for.
    AnyGenerationIsPromised: "Converges", AfterCheckers, StolenKey;
    /// Nobody asks whether a certificate was denied.
    DeniedStillSpeak: "LeastPrivilege", AfterCheckers, Denials;
    /// A lease peer list has the first agents by name, of all that were ever registered.
    FirstByNameAreAsked: "Converges", AfterCheckers, StaleAgents;
    /// Agents connect to whatever host a viewer's draft names.
    ViewersProbe: "LeastPrivilege", AfterCheckers, AbusiveClients;
    /// A lease endpoint answers nobody while clients hold connections open.
    EndpointWithoutBounds: "LeastPrivilege", AfterCheckers, AbusiveClients;
    /// Of two fences that close automatically only the quicker is waited for.
    QuickerFenceCounts: "OneWriter", AfterCheckers, SlowFence;
    /// Any process that uses an agent's name is accepted as that agent, whatever its journal and process.
    AnybodyIsTheAgent: "DurableAck", AfterCheckers, Impostors;
    /// The journal has the last promise, though an earlier one lasts longer.
    LastPromiseIsKept: "DurableAck", AfterCheckers, LeaseChanges;
    /// An abort lets a region that people gave up count as fenced.
    AbortClosesTheGivenUp: "FenceOnReturn", AfterCheckers, Returned;
    /// Any one other coordinator is a quorum.
    FewAnswer: "FailStatic", AfterCheckers, Minority;
    /// The check of the published names always passes.
    NamesUnlooked: "PreflightComplete", WithCheckers, ExternalEdits;
    /// The check of the target takes a former primary, with its old data, for a replica.
    ReplicaUnlooked: "PreflightComplete", AfterCheckers, Stale;
    /// The old region is fenced while others still check whether the target can take over.
    FencedUnlooked: "PreflightComplete", AfterCheckers, People;
    /// A replica counts as one that has every write of the region that was fenced.
    CaughtUpUnasked: "RpoGate", AfterCheckers, Planned;
    /// `reprotect` takes a former primary that is fenced for a replica, and does not rebuild it.
    ClosedIsRebuilt: "DoneMeansReadBack", WithCheckers, Planned;
}

impl Bug {
    /// Makes a seed one in which it can show.
    pub fn apply_bias(self, config: &mut SimConfig) {
        let (region, features) = (config.regions, &mut config.features);
        features.lifecycle = Lifecycle::default();
        let frequent = Some(25 * crate::SECOND);
        let lost = |features: &mut Features| features.region_outage = true;
        let targeted = |features: &mut Features| features.targeted_fault_rate = 400;
        match self.bias() {
            Bias::Any => {}
            Bias::RegionOutage => lost(features),
            Bias::Targeted => {
                lost(features);
                targeted(features);
                features.people = frequent;
            }
            Bias::People => features.people = frequent,
            Bias::Published => {
                (features.traffic, features.people) = (true, frequent);
                targeted(features);
            }
            Bias::ManyServices => {
                lost(features);
                features.stateless_services = 6;
            }
            Bias::DataLoss => {
                lost(features);
                features.replica_lag = true;
                config.rpo_s = Some(20);
            }
            Bias::Approved => {
                lost(features);
                (features.people, features.needs_approval, features.safety_rule) =
                    (Some(8 * crate::SECOND), region == 3, true);
            }
            Bias::Paused => {
                (features.people, features.targeted_fault_rate, features.traffic) =
                    (Some(8 * crate::SECOND), 500, true);
            }
            Bias::AgentPauses => {
                lost(features);
                features.agent_pauses = true;
            }
            Bias::SecondOutage => {
                lost(features);
                (features.people, features.second_outage) = (frequent, true);
                config.cooldown_s = 600;
            }
            Bias::Minority => {
                (config.regions, config.workloads) = (5, 2);
                lost(features);
                (features.people, features.traffic, features.targeted_fault_rate, features.targeted_fault) =
                    (frequent, true, 400, Some(TargetedFault::Minority));
            }
            Bias::Returned => {
                lost(features);
                (features.no_lease_fence, features.people) = (true, Some(8 * crate::SECOND));
                (features.needs_approval, features.replica_lag, features.lease_faults, features.final_outage) =
                    (false, false, false, false);
                config.rpo_s = None;
                if self == Self::AbortClosesTheGivenUp {
                    // A run to a third region that is aborted meanwhile.
                    (config.regions, config.workloads, features.lifecycle.aborted_second_move) = (5, 3, true);
                }
            }
            Bias::LateReconnects => {
                (config.regions, config.workloads, features.late_reconnects) = (5, 2, true);
                (config.interval, config.failure_threshold, config.sustained, config.rpo_s) =
                    (crate::SECOND, 1, 3 * crate::SECOND, None);
            }
            Bias::PowerLoss => {
                lost(features);
                (features.people, features.targeted_fault_rate, features.targeted_fault) =
                    (frequent, 400, Some(TargetedFault::PowerLoss));
                config.fsync = 400 * crate::MILLI;
            }
            Bias::LeaderChange => {
                lost(features);
                (features.people, features.targeted_fault) = (frequent, Some(TargetedFault::LeaderChange));
                config.fsync = 300 * crate::MILLI;
            }
            Bias::LateCalls => {
                (features.people, features.late_calls) = (Some(8 * crate::SECOND), true);
                (features.needs_approval, features.replica_lag) = (false, false);
                config.rpo_s = None;
            }
            Bias::Leases => {
                lost(features);
                (features.lease_faults, features.agent_pauses, features.needs_approval, features.replica_lag) =
                    (true, false, false, false);
                (config.interval, config.failure_threshold, config.sustained, config.lease_s) =
                    (crate::SECOND, 1, 3 * crate::SECOND, 15);
                (config.rpo_s, config.promises) = (None, true);
                if self == Self::FloorToldEarly {
                    features.lost_promises = true;
                    (config.margin, config.reaction_s) = (100 * crate::MILLI, 1);
                }
                if self == Self::LeaseFromReply {
                    // Less than the way of an answer takes.
                    (config.margin, config.reaction_s, config.promises) = (100 * crate::MILLI, 1, false);
                    config.latency = 75 * crate::MILLI;
                }
            }
            Bias::Flaps => {
                features.flaps = true;
                (config.interval, config.failure_threshold, config.success_threshold, config.sustained) =
                    (2 * crate::SECOND, 1, 1, 3 * crate::SECOND);
                config.rpo_s = None;
            }
            Bias::Isolated => {
                features.isolated = true;
                features.workloads_unreachable = true;
                (config.interval, config.failure_threshold, config.sustained, config.rpo_s) =
                    (5 * crate::SECOND, 1, 15 * crate::SECOND, None);
            }
            Bias::ColdStart => {
                features.cold_start = true;
                if self == Self::FailsAtFirst {
                    // One region has been asked for a while before the other is.
                    (config.interval, config.failure_threshold, config.success_threshold, config.sustained) =
                        (10 * crate::SECOND, 1, 1, 3 * crate::SECOND);
                    config.rpo_s = None;
                }
            }
            Bias::FinalOutage => features.final_outage = true,
            Bias::PlanFiles => {
                // Any move of the service makes the plan useless.
                (features.lifecycle.plan_files, features.people, features.region_outage, features.replica_lag) =
                    (true, Some(300 * crate::SECOND), false, false);
                (features.no_lease_fence, features.needs_approval, features.safety_rule) = (false, false, false);
                config.rpo_s = Some(20);
            }
            Bias::TwoFences => {
                lost(features);
                (features.lifecycle.two_fences, features.people, features.final_outage, features.no_lease_fence) =
                    (true, Some(8 * crate::SECOND), false, false);
                (features.needs_approval, features.replica_lag, features.lease_faults, config.rpo_s) =
                    (false, false, false, None);
            }
            Bias::Replaced => {
                (
                    features.lifecycle.host_replacement,
                    features.final_outage,
                    features.no_lease_fence,
                    features.needs_approval,
                ) = (true, true, false, false);
                config.rpo_s = None;
            }
            Bias::SlowFence => {
                lost(features);
                (
                    features.lifecycle.slow_fence,
                    features.no_lease_fence,
                    features.needs_approval,
                    features.replica_lag,
                ) = (true, false, false, false);
                (features.lease_faults, config.rpo_s, config.sustained) = (false, None, 3 * crate::SECOND);
            }
            Bias::Impostors => features.lifecycle.impostors = true,
            Bias::StaleAgents => {
                (features.lifecycle.stale_agents, features.lifecycle.never_retired, features.no_lease_fence) =
                    (true, true, false)
            }
            Bias::LeaseChanges => {
                (
                    features.lifecycle.lease_changes,
                    features.no_lease_fence,
                    features.region_outage,
                    features.lease_faults,
                ) = (true, false, false, false);
                config.promises = true;
            }
            Bias::Denials => (features.lifecycle.denials, features.people) = (true, frequent),
            Bias::StolenKey => (features.lifecycle.stolen_key, features.no_lease_fence) = (true, false),
            Bias::AbusiveClients => (features.lifecycle.abusive_clients, features.no_lease_fence) = (true, false),
            Bias::Restored => {
                (features.lifecycle.restored, features.people, features.targeted_fault_rate) = (true, frequent, 0);
                (features.no_lease_fence, features.region_outage, features.cold_start, features.final_outage) =
                    (false, false, false, false);
                (features.needs_approval, features.safety_rule, features.lease_faults) = (false, false, false);
                (config.promises, config.rpo_s, config.sustained) = (true, None, 3 * crate::SECOND);
            }
            Bias::Planned => {
                (features.lifecycle.switchovers, features.people, features.region_outage) =
                    (true, Some(15 * crate::SECOND), false);
                (features.needs_approval, features.no_lease_fence, features.replica_lag) = (false, false, false);
            }
            Bias::Stale => {
                lost(features);
                (features.second_outage, features.people, features.needs_approval, features.safety_rule) =
                    (true, None, false, false);
                (features.no_lease_fence, features.replica_lag, features.lease_faults, features.agent_pauses) =
                    (false, false, false, false);
                (config.workloads, config.rpo_s, config.cooldown_s) = (2, None, 60);
            }
            Bias::ExternalEdits => {
                (features.traffic, features.people, features.external_edits) = (true, frequent, true);
            }
        }
    }
}
