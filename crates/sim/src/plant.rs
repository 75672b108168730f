//! Bugs that can be planted, one at a time, to see that the judges find them. Nothing plants one but `planted` and tests:
//! they are in the model's half, or change what goes into the core and what comes out of it.

use crate::aim::strike::Strike;
use crate::life::Life;
use crate::mix::Mix;
use crate::setting::Setting;

pub mod spoil;

/// When it was written: against judges that were still being made, or against judges that were not touched any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    WithTheJudges,
    AfterTheFreeze,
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

            pub const fn written(self) -> Written {
                match self {
                    $(Self::$name => Written::$when,)+
                }
            }

            /// Why it is not sought.
            pub const fn is_excused(self) -> Option<&'static str> {
                match self {
                    Self::StaleGoesOn => Some(
                        "harmless: an intent is called under only while a leader offers it, and nothing newer begins before \
                         its agent has reported the outcome or has been silent for longer than a permission lasts",
                    ),
                    Self::FloorToldEarly => Some(
                        "not found: an agent that forgot a floor withdraws its acknowledgement with its first message; a region would have \
                         to be proven closed, and be promised something again, in the second between",
                    ),
                    Self::ListsAreKept => Some(
                        "harmless: older lists become one, so that new agents are taken up all the same, and agents that people have \
                         retired are not waited for",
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
pub fn sought() -> impl Iterator<Item = Bug> {
    BUGS.iter().copied().filter(|bug| bug.is_excused().is_none())
}

/// What every seed that looks for a bug has.
#[derive(Clone, Copy, Debug)]
enum Bias {
    /// Nothing beside what was drawn.
    Any,
    /// The active region is lost.
    Lost,
    /// Faults meet the moments that matter.
    Aimed,
    /// People.
    People,
    /// Names and notices are published, and people move services.
    Published,
    /// Many services lose their region.
    Many,
    /// A loss that counts.
    Loss,
    /// People whose approval is needed.
    Approved,
    Cold,
    Finale,
    /// Somebody else edits.
    Meddled,
    /// People stop runs all the time.
    Paused,
    /// Agents stand still while the region is lost.
    Stood,
    /// The active region is lost, and the next one, within a cool-down.
    LostTwice,
    /// Agents lose their leader and keep their right for a while.
    Leases,
    Flaps,
    Isolated,
    /// Minorities of five coordinators.
    Few,
    /// The agents' hosts are replaced all the time, and then the active region is lost.
    Replaced,
    /// People have plan files from before the replica fell behind.
    PlanFiles,
    /// A region that is lost has a fence that only its agents can close.
    TwoFences,
    /// A region that is lost has a fence that closes later than the first.
    SlowFence,
    /// Agents start without their journal, and second processes under their names.
    Strangers,
    /// Most agents that the mesh knows are gone for good.
    Trial,
    /// The length of leases changes while agents ask for promises.
    Terms,
    /// Somebody's certificate is denied.
    Denials,
    /// Somebody has an agent's key.
    StolenKey,
    /// Any client of the lease endpoint, and viewers.
    NosyClients,
    /// All coordinators are restored from a backup that is older than the last move.
    Restored,
    /// All coordinators lose their power while disks are slow.
    Power,
    /// Some observers lose their way to the primary, and others, who do not, are late to find a new leader.
    HeardLate,
    /// Leaders are cut off between a commit and its announcement.
    Heir,
    /// Calls are late, and people change their mind.
    Late,
    /// Two people give a region up that comes back.
    Returned,
    /// People move the service while all is well, and its replica falls behind as the old region is closed.
    Planned,
    /// The only other region comes back with its old data, and then the active one is lost.
    Stale,
}

bugs! {
    /// The old region counts as closed at once.
    NoLeaseWait: "OneWriter", WithTheJudges, Leases;
    /// An agent counts its lease from the answer, not from its question.
    LeaseFromReply: "OneWriter", WithTheJudges, Leases;
    /// A lease outlives the restart of its agent's process.
    LeaseSurvivesRestart: "OneWriter", WithTheJudges, Leases;
    /// A promise is given and not written down.
    PromiseNotPersisted: "OneWriter", WithTheJudges, Leases;
    /// A floor is acknowledged before it is on disk.
    FloorToldEarly: "OneWriter", WithTheJudges, Leases;
    /// The leader answers without a quorum.
    LeaseRead: "Linearizable", WithTheJudges, Aimed;
    /// An entry counts as committed once one node has it.
    CommitByOne: "DurableAck", WithTheJudges, Aimed;
    /// Calls start without permission.
    CallWithoutPermission: "OneWriter", WithTheJudges, Aimed;
    /// A job of an older generation continues.
    StaleGoesOn: "FencedGeneration", WithTheJudges, Aimed;
    /// The call leaves before the journal has it.
    CallBeforeJournal: "IntentBeforeEffect", WithTheJudges, Lost;
    /// A doubtful outcome is reported as a refusal.
    UnknownIsFailed: "UnknownIsNotFailed", WithTheJudges, Aimed;
    /// `sustained` is not waited for.
    NotSustained: "ObserverQuorum", WithTheJudges, Any;
    /// Agents of one region count as those of many.
    OneRegionIsEnough: "ObserverQuorum", WithTheJudges, Any;
    /// What observers say of themselves is ignored.
    NoSelfDoubt: "SelfDoubt", WithTheJudges, Stood;
    /// What failed while an observer was cut off counts once the first region answers it again.
    IsolationCounts: "SelfDoubt", WithTheJudges, Isolated;
    /// A new leader does not wait for observers that it has not heard.
    NoSettling: "ObserverQuorum", WithTheJudges, HeardLate;
    /// Probes keep to the same tenth of their turns, and step with whatever flaps at their own beat.
    InStep: "ObserverQuorum", WithTheJudges, Flaps;
    /// The provider carries out statements however late they come.
    CallsNeverExpire: "FencedGeneration", WithTheJudges, Late;
    /// The provider takes a batch though what it deletes is there no more.
    LaxDelete: "FencedGeneration", WithTheJudges, Published;
    /// Records are deleted by one batch and created by the next.
    BatchInTwo: "NeverEmpty", WithTheJudges, Published;
    /// Each attempt at an effect has a key of its own.
    KeyOfIntent: "OneEffectPerKey", WithTheJudges, Published;
    /// A notice that may have been sent is sent again however old it is.
    DoubtIsYoung: "OneEffectPerKey", AfterTheFreeze, Aimed;
    /// A change counts as done before all name servers have it.
    PendingIsDone: "DoneMeansReadBack", WithTheJudges, Published;
    /// A pause is answered before anybody has stopped.
    PauseAnsweredAtOnce: "HumanWins", WithTheJudges, Paused;
    /// Approvals are taken without a check of their signatures.
    SignaturesUnchecked: "TwoPerson", WithTheJudges, Approved;
    /// A coordinator that does not lead answers what it has as if it were the newest.
    FollowerReads: "Linearizable", WithTheJudges, People;
    /// A stale answer does not say that it is one.
    StaleReadSaysNothing: "Linearizable", WithTheJudges, People;
    /// A person is answered once the entry is proposed.
    AnsweredBeforeCommit: "Linearizable", WithTheJudges, People;
    /// Any holder of a certificate may call anything.
    NobodyAsksForRoles: "LeastPrivilege", WithTheJudges, People;
    /// Permission to call lasts for a minute after the leader was heard.
    PermitTooLong: "FailStatic", WithTheJudges, Aimed;
    /// The cool-down is forgotten with the leader that began it.
    CoolDownInMemory: "NoFlap", WithTheJudges, LostTwice;
    /// However many services move, the next begins.
    NoWaves: "BlastCap", WithTheJudges, Many;
    /// Measurements of a lag say zero.
    LagIsZero: "RpoGate", WithTheJudges, Loss;
    /// Commands that were refused leave no record.
    RefusedUnaudited: "AuditChain", WithTheJudges, People;
    /// A replica applies an entry at its own time.
    OwnClock: "ReplicaAgreement", WithTheJudges, Any;
    /// The leader checks the agents' reports once a minute.
    SlowLook: "FailoverDeadline", WithTheJudges, Finale;
    /// An agent that is sent away asks the next one at once.
    NoRest: "ColdStart", WithTheJudges, Cold;
    /// What cannot be done as things stand is tried again and again.
    BlockedIsRetried: "RepairsAny", WithTheJudges, Meddled;
    /// Intents of agents that are gone stay open.
    LostIntentsKept: "Converges", WithTheJudges, Aimed;
    /// The verifier of an audit does not ask for the head that was exported.
    TruncationUnseen: "AuditChain", AfterTheFreeze, People;
    /// The verifier of an audit trusts what a record says of itself.
    EditUnseen: "AuditChain", AfterTheFreeze, People;
    /// Dependencies among services are ignored.
    NoOrder: "BlastCap", AfterTheFreeze, Many;
    /// A run begins while another of the same service has not ended.
    TwoAtOnce: "BlastCap", AfterTheFreeze, Paused;
    /// Any loss is accepted, whatever the policy says.
    LossAccepted: "RpoGate", AfterTheFreeze, Loss;
    /// Of the lags that were measured, the smallest counts.
    BestLagCounts: "RpoGate", AfterTheFreeze, Loss;
    /// Approvals never expire.
    ExpiredCounts: "TwoPerson", AfterTheFreeze, Approved;
    /// Two keys of one person count as two people.
    OneOwnerTwoKeys: "TwoPerson", AfterTheFreeze, Approved;
    /// An approval of one plan counts for every plan.
    AnyPlanApproved: "TwoPerson", AfterTheFreeze, Approved;
    /// Answers to pings do not say what is paused.
    PauseUntold: "HumanWins", AfterTheFreeze, Paused;
    /// A follower says that it has an entry before it is on its disk.
    AckBeforeFsync: "DurableAck", AfterTheFreeze, Power;
    /// A node with a shorter log may lead.
    ShorterLogWins: "DurableAck", AfterTheFreeze, Aimed;
    /// After a restart the last entry is applied again.
    AppliedTwice: "ReplicaAgreement", AfterTheFreeze, Aimed;
    /// A new leader answers before it has committed anything of its own.
    NewLeaderKnows: "Linearizable", AfterTheFreeze, Heir;
    /// A promotion that has begun counts as one that is done.
    PromotingIsDone: "DoneMeansReadBack", AfterTheFreeze, Lost;
    /// A call that was accepted counts as done, and nothing is read back.
    AcceptedIsDone: "DoneMeansReadBack", AfterTheFreeze, Published;
    /// A doubtful outcome is reported as done.
    UnknownIsDone: "DoneMeansReadBack", AfterTheFreeze, Aimed;
    /// An executor forgets that an earlier call of the same intent may have been applied.
    ForgetsDoubt: "UnknownIsNotFailed", AfterTheFreeze, Aimed;
    /// An abort takes calls that are out for ones that came to nothing.
    AbortsBlindly: "UnknownIsNotFailed", AfterTheFreeze, Paused;
    /// An agent acts on the server of another region.
    WrongServer: "LeastPrivilege", AfterTheFreeze, Lost;
    /// An intent is offered to any available agent.
    OffersToAnyone: "IntentBeforeEffect", AfterTheFreeze, Lost;
    /// The sets that are to be published are lost on the way.
    EmptyAnswers: "NeverEmpty", AfterTheFreeze, Published;
    /// Nobody asks for a lease before a promotion.
    RightUnasked: "OneWriter", AfterTheFreeze, Aimed;
    /// Time in which a machine was suspended does not count for its leases.
    SuspendUnseen: "OneWriter", AfterTheFreeze, Aimed;
    /// A new leader does not wait for the leases of the one before.
    ElectedForgets: "OneWriter", AfterTheFreeze, Leases;
    /// Nobody notices that a process stood still.
    SlipUnseen: "SelfDoubt", AfterTheFreeze, Stood;
    /// Whatever a person does ends the cool-down.
    AnyDeedAcknowledges: "NoFlap", AfterTheFreeze, LostTwice;
    /// The region is watched for five times as long as the policy says.
    SustainedLonger: "FailoverDeadline", AfterTheFreeze, Finale;
    /// The active region counts as failing for long until it was asked.
    FailsAtFirst: "ColdStart", AfterTheFreeze, Cold;
    /// A name without a token is taken over.
    TokenForgotten: "RepairsAny", AfterTheFreeze, Meddled;
    /// What a follower missed is not sent again.
    NoResend: "Converges", AfterTheFreeze, Aimed;
    /// An outcome is reported once.
    OutcomeToldOnce: "Converges", AfterTheFreeze, Aimed;
    /// Consent closes the case: nobody fences the old region when it is back.
    ForgetsTheReturned: "FenceOnReturn", AfterTheFreeze, Returned;
    /// A region counts as closed only with the confirmation of every agent that it ever had.
    GoneAreWaitedFor: "FailoverDeadline", AfterTheFreeze, Replaced;
    /// What a plan file says of the loss counts, however old it is.
    PlanFileKnowsTheLoss: "RpoGate", AfterTheFreeze, PlanFiles;
    /// One of two fences is enough.
    OneFenceIsEnough: "OneWriter", AfterTheFreeze, TwoFences;
    /// Ask lists are never retired.
    ListsAreKept: "Converges", AfterTheFreeze, Replaced;
    /// After a restore the region that wrote at the time of the backup gets leases.
    BackupNamesTheWriter: "OneWriter", AfterTheFreeze, Restored;
    /// Agents promise at whatever generation they are asked for.
    AnyGenerationIsPromised: "Converges", AfterTheFreeze, StolenKey;
    /// Nobody asks whether a certificate was denied.
    DeniedStillSpeak: "LeastPrivilege", AfterTheFreeze, Denials;
    /// An ask list has the first agents by name, of all that were ever registered.
    FirstByNameAreAsked: "Converges", AfterTheFreeze, Trial;
    /// Agents connect to whatever host a viewer's draft names.
    ViewersProbe: "LeastPrivilege", AfterTheFreeze, NosyClients;
    /// A lease endpoint answers nobody while clients hold connections open.
    EndpointWithoutBounds: "LeastPrivilege", AfterTheFreeze, NosyClients;
    /// Of two fences that close automatically only the quicker is waited for.
    QuickerFenceCounts: "OneWriter", AfterTheFreeze, SlowFence;
    /// Any process that uses an agent's name is accepted as that agent, whatever its journal and process.
    AnybodyIsTheAgent: "DurableAck", AfterTheFreeze, Strangers;
    /// The journal has the last promise, though an earlier one lasts longer.
    LastPromiseIsKept: "DurableAck", AfterTheFreeze, Terms;
    /// An abort lets a region that people gave up count as closed.
    AbortClosesTheGivenUp: "FenceOnReturn", AfterTheFreeze, Returned;
    /// Any one other coordinator is a quorum.
    FewAnswer: "FailStatic", AfterTheFreeze, Few;
    /// The check of the published names always passes.
    NamesUnlooked: "PreflightComplete", WithTheJudges, Meddled;
    /// The check of the target takes a former primary, with its old data, for a replica.
    ReplicaUnlooked: "PreflightComplete", AfterTheFreeze, Stale;
    /// The old region is closed while others still check whether the target can take over.
    FencedUnlooked: "PreflightComplete", AfterTheFreeze, People;
    /// A replica counts as one that has every write of the region that was closed.
    CaughtUpUnasked: "RpoGate", AfterTheFreeze, Planned;
    /// `protect` takes a former primary that is closed for a replica, and does not rebuild it.
    ClosedIsRebuilt: "DoneMeansReadBack", WithTheJudges, Planned;
}

impl Bug {
    /// Makes a seed one in which it can show.
    pub fn bend(self, set: &mut Setting) {
        let (region, mix) = (set.regions, &mut set.mix);
        mix.life = Life::default();
        let often = Some(25 * crate::SECOND);
        let lost = |mix: &mut Mix| mix.lost = true;
        let aimed = |mix: &mut Mix| mix.aims = 400;
        match self.bias() {
            Bias::Any => {}
            Bias::Lost => lost(mix),
            Bias::Aimed => {
                lost(mix);
                aimed(mix);
                mix.people = often;
            }
            Bias::People => mix.people = often,
            Bias::Published => {
                (mix.traffic, mix.people) = (true, often);
                aimed(mix);
            }
            Bias::Many => {
                lost(mix);
                mix.lights = 6;
            }
            Bias::Loss => {
                lost(mix);
                mix.behind = true;
                set.rpo_s = Some(20);
            }
            Bias::Approved => {
                lost(mix);
                (mix.people, mix.asks_first, mix.ruled) = (Some(8 * crate::SECOND), region == 3, true);
            }
            Bias::Paused => {
                (mix.people, mix.aims, mix.traffic) = (Some(8 * crate::SECOND), 500, true);
            }
            Bias::Stood => {
                lost(mix);
                mix.stood = true;
            }
            Bias::LostTwice => {
                lost(mix);
                (mix.people, mix.again) = (often, true);
                set.cool_down_s = 600;
            }
            Bias::Few => {
                (set.regions, set.workloads) = (5, 2);
                lost(mix);
                (mix.people, mix.traffic, mix.aims, mix.strike) = (often, true, 400, Some(Strike::Few));
            }
            Bias::Returned => {
                lost(mix);
                (mix.bare, mix.people) = (true, Some(8 * crate::SECOND));
                (mix.asks_first, mix.behind, mix.leases, mix.finale) = (false, false, false, false);
                set.rpo_s = None;
                if self == Self::AbortClosesTheGivenUp {
                    // A run to a third region that is aborted meanwhile.
                    (set.regions, set.workloads, mix.life.second_thoughts) = (5, 3, true);
                }
            }
            Bias::HeardLate => {
                (set.regions, set.workloads, mix.heard_late) = (5, 2, true);
                (set.interval, set.fail_after, set.sustained, set.rpo_s) = (crate::SECOND, 1, 3 * crate::SECOND, None);
            }
            Bias::Power => {
                lost(mix);
                (mix.people, mix.aims, mix.strike) = (often, 400, Some(Strike::Power));
                set.fsync = 400 * crate::MILLI;
            }
            Bias::Heir => {
                lost(mix);
                (mix.people, mix.strike) = (often, Some(Strike::Heir));
                set.fsync = 300 * crate::MILLI;
            }
            Bias::Late => {
                (mix.people, mix.late) = (Some(8 * crate::SECOND), true);
                (mix.asks_first, mix.behind) = (false, false);
                set.rpo_s = None;
            }
            Bias::Leases => {
                lost(mix);
                (mix.leases, mix.stood, mix.asks_first, mix.behind) = (true, false, false, false);
                (set.interval, set.fail_after, set.sustained, set.lease_s) = (crate::SECOND, 1, 3 * crate::SECOND, 15);
                (set.rpo_s, set.promises) = (None, true);
                if self == Self::FloorToldEarly {
                    mix.forgets = true;
                    (set.margin, set.reaction_s) = (100 * crate::MILLI, 1);
                }
                if self == Self::LeaseFromReply {
                    // Less than the way of an answer takes.
                    (set.margin, set.reaction_s, set.promises) = (100 * crate::MILLI, 1, false);
                    set.far = 75 * crate::MILLI;
                }
            }
            Bias::Flaps => {
                mix.flaps = true;
                (set.interval, set.fail_after, set.pass_after, set.sustained) =
                    (2 * crate::SECOND, 1, 1, 3 * crate::SECOND);
                set.rpo_s = None;
            }
            Bias::Isolated => {
                mix.isolated = true;
                mix.blind = true;
                (set.interval, set.fail_after, set.sustained, set.rpo_s) =
                    (5 * crate::SECOND, 1, 15 * crate::SECOND, None);
            }
            Bias::Cold => {
                mix.cold = true;
                if self == Self::FailsAtFirst {
                    // One region has been asked for a while before the other is.
                    (set.interval, set.fail_after, set.pass_after, set.sustained) =
                        (10 * crate::SECOND, 1, 1, 3 * crate::SECOND);
                    set.rpo_s = None;
                }
            }
            Bias::Finale => mix.finale = true,
            Bias::PlanFiles => {
                // Any move of the service makes the plan useless.
                (mix.life.plan_files, mix.people, mix.lost, mix.behind) =
                    (true, Some(300 * crate::SECOND), false, false);
                (mix.bare, mix.asks_first, mix.ruled) = (false, false, false);
                set.rpo_s = Some(20);
            }
            Bias::TwoFences => {
                lost(mix);
                (mix.life.two_fences, mix.people, mix.finale, mix.bare) = (true, Some(8 * crate::SECOND), false, false);
                (mix.asks_first, mix.behind, mix.leases, set.rpo_s) = (false, false, false, None);
            }
            Bias::Replaced => {
                (mix.life.replaced, mix.finale, mix.bare, mix.asks_first) = (true, true, false, false);
                set.rpo_s = None;
            }
            Bias::SlowFence => {
                lost(mix);
                (mix.life.slow_fence, mix.bare, mix.asks_first, mix.behind) = (true, false, false, false);
                (mix.leases, set.rpo_s, set.sustained) = (false, None, 3 * crate::SECOND);
            }
            Bias::Strangers => mix.life.strangers = true,
            Bias::Trial => (mix.life.trial, mix.life.forgotten, mix.bare) = (true, true, false),
            Bias::Terms => {
                (mix.life.terms, mix.bare, mix.lost, mix.leases) = (true, false, false, false);
                set.promises = true;
            }
            Bias::Denials => (mix.life.denials, mix.people) = (true, often),
            Bias::StolenKey => (mix.life.stolen_key, mix.bare) = (true, false),
            Bias::NosyClients => (mix.life.nosy_clients, mix.bare) = (true, false),
            Bias::Restored => {
                (mix.life.restored, mix.people, mix.aims) = (true, often, 0);
                (mix.bare, mix.lost, mix.cold, mix.finale) = (false, false, false, false);
                (mix.asks_first, mix.ruled, mix.leases) = (false, false, false);
                (set.promises, set.rpo_s, set.sustained) = (true, None, 3 * crate::SECOND);
            }
            Bias::Planned => {
                (mix.life.planned, mix.people, mix.lost) = (true, Some(15 * crate::SECOND), false);
                (mix.asks_first, mix.bare, mix.behind) = (false, false, false);
            }
            Bias::Stale => {
                lost(mix);
                (mix.again, mix.people, mix.asks_first, mix.ruled) = (true, None, false, false);
                (mix.bare, mix.behind, mix.leases, mix.stood) = (false, false, false, false);
                (set.workloads, set.rpo_s, set.cool_down_s) = (2, None, 60);
            }
            Bias::Meddled => {
                (mix.traffic, mix.people, mix.meddled) = (true, often, true);
            }
        }
    }
}
