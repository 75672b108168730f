//! One execution of a plan, as it is replicated. How it moves is in [`crate::state`]; what to do next is in
//! [`crate::controller::engine`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::manifest::AutomaticMode;
use crate::model::ids::{AgentId, Generation, Hash32, IntentSeq, KeyId, RegionId, RunId, ServiceId, StepId};
use crate::model::text::format_duration;
use crate::model::time::Timestamp;
use crate::plan::{Action, Direction, Plan, PlanKind, PredictedLoss, Reversibility, Step, StepRole};
use crate::state::evaluation::Conclusion;
use crate::state::evaluation::record::EvaluationRecord;
use crate::state::soak::{GateReport, SoakTimer};

/// The most intents that one direction of one step may use, regardless of its retry policy: a bound on the log.
pub const INTENTS_MAX: usize = 64;
/// Most lines a run's timeline keeps.
pub const TIMELINE_MAX: usize = 1024;
/// No region can write while an aborted run rechecks its target, so the run blocks for a decision after this time.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// A timeline that is full keeps this many of its first lines, and its newest ones.
pub const TIMELINE_FIRST_KEPT: usize = 256;
/// The requester of an automatic run, as recorded in the audit and in the run.
pub const BY_MESH: &str = "mesh";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub id: RunId,
    pub plan: Plan,
    pub plan_hash: Hash32,
    pub requested_by: String,
    pub started_at: Timestamp,
    pub state: RunState,
    pub paused: Option<Pause>,
    pub rollback: Option<Rollback>,
    pub approvals: Vec<Approval>,
    pub steps: BTreeMap<StepId, StepRun>,
    pub timeline: Vec<TimelineEntry>,
    /// The number of events that were removed from the middle of a full timeline.
    #[serde(default)]
    pub events_omitted: u64,
    pub ended_at: Option<Timestamp>,
    /// Why it began.
    pub cause: RunCause,
    /// The currently expected loss: the plan's, or more.
    pub loss: PredictedLoss,
    /// What was lost, once the promotion has shown it.
    pub measured_loss: Option<MeasuredLoss>,
    /// In mode `fence`, no one-way step is opened until this is set.
    pub promotion_approval: Option<PromotionApproval>,
    /// The names of the safety rules that two people have overridden for exactly this plan.
    pub overrides: BTreeSet<String>,
    /// The run's earlier targets, and why each could not take over.
    pub former_targets: BTreeMap<RegionId, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "cause")]
pub enum RunCause {
    /// A person requested it.
    #[default]
    Manual,
    /// A person requested the run despite a freeze of its service, for this reason. A later freeze halts the run.
    OverrideFreeze { reason: String },
    /// The mesh started the run automatically, based on this evaluation.
    Automatic { evaluation: Box<EvaluationRecord> },
}

/// How many accepted writes the target lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "kind")]
pub enum MeasuredLoss {
    Nothing {
        basis: String,
    },
    /// The writes of a period of length `lost`.
    Time {
        lost: Duration,
        source: String,
    },
    /// `lost` bytes of the old primary's log.
    Bytes {
        lost: u64,
        source: String,
    },
    /// The old primary is unreachable. It is only known that the target has all writes up to `through`.
    After {
        replicated_through: Timestamp,
        /// When the outage was first seen.
        outage: Option<Timestamp>,
        /// The old region accepted no writes after this time. `None` if there is no proof.
        fenced_at: Option<Timestamp>,
        /// Bytes of the old primary's log that were seen there before the outage and are missing at the target.
        bytes_at_least: Option<u64>,
        source: String,
    },
    Unknown {
        reason: String,
    },
}

/// The approval that lets a run in mode `fence` continue with steps that cannot be undone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromotionApproval {
    pub keys: Vec<KeyId>,
    pub at: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "state")]
pub enum RunState {
    Running,
    /// Undoing what is reversible, in reverse order, at a generation of its own.
    RollingBack,
    /// Stopped until a person decides: `retry`, `approve` or `abort`. The run keeps its claim on the service.
    Blocked {
        reason: String,
        need: RequiredAction,
    },
    Done,
    Compensated,
    Refused {
        reason: String,
    },
}

/// The decision that a blocked run waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "kind")]
pub enum RequiredAction {
    /// Two enrolled keys accept that `region` is not proven fenced and that its last writes may be lost.
    LossApproval { region: RegionId },
    /// A person reviews `step`, then retries or aborts.
    Decision { step: StepId },
    /// `people` enrolled keys must approve before the run continues with `step`, which cannot be undone.
    Approval { step: StepId, people: u32 },
    /// Two enrolled keys discard the writes that only `region` has had since `since`, because `step` could destroy
    /// them.
    Discard { step: StepId, region: RegionId, since: Timestamp },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    pub by: String,
    pub at: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    pub generation: Generation,
    pub by: String,
    pub reason: String,
    pub at: Timestamp,
}

/// One enrolled key's signature over a subject (see [`crate::auth::approval_message`]), with an expiry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approval {
    pub key: KeyId,
    pub subject: String,
    pub expires_at: Timestamp,
    /// Ed25519, 64 bytes.
    pub signature: Vec<u8>,
    /// Set by the leader; zero until then.
    pub at: Timestamp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRun {
    pub forward: StepExecution,
    /// Set once the run rolls back, if the step has something to undo.
    pub undo: Option<StepExecution>,
}

/// The execution of a step in one direction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepExecution {
    pub state: ExecutionState,
    /// When its timeout began. A retry, a resume and a repeated read set it again.
    pub started_at: Option<Timestamp>,
    pub ended_at: Option<Timestamp>,
    /// Oldest first; at most one, the last, has no outcome.
    pub intents: Vec<Intent>,
    /// Why the open intent makes no progress, as its agent reported it.
    pub stall: Option<Stall>,
    /// When a person last requested a retry.
    pub retried_at: Option<Timestamp>,
    /// For a step that starts another run: the runs that it started, oldest first.
    pub runs: Vec<RunId>,
    /// For a wait with gates: for how long they have passed.
    #[serde(default, skip_serializing_if = "SoakTimer::is_unused")]
    pub soak: SoakTimer,
    /// The last committed result of those gates, or of a preflight drill.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gates: Option<GateReport>,
}

/// An open intent that makes no progress at its provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    pub kind: StallKind,
    /// The message from the provider, or the error in reaching it.
    pub reason: String,
    pub since: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StallKind {
    /// The provider does not answer: nothing can be read or changed there.
    Unanswered,
    /// The provider has taken the change and is still executing it.
    Pending,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "state")]
pub enum ExecutionState {
    #[default]
    Waiting,
    /// An intent is open: an agent may be executing it.
    Open,
    /// The last intent ended without success; the next may be opened from `until`.
    Backoff {
        until: Timestamp,
        reason: String,
    },
    Done,
    /// The step was not needed, or a decision of two people replaced it.
    Skipped {
        reason: String,
    },
    Failed {
        reason: String,
    },
}

/// The committed permission for one agent to execute one direction of one step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    pub seq: IntentSeq,
    /// Same for every attempt at the same logical effect: `<run>/<step>` or `<run>/<step>/undo`.
    pub key: String,
    pub generation: Generation,
    pub agent: AgentId,
    pub opened_at: Timestamp,
    pub finished_at: Option<Timestamp>,
    pub outcome: Option<Outcome>,
}

/// How an intent ended. A timeout is `Unknown`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub result: OutcomeResult,
    /// Text for people.
    pub detail: String,
    /// JSON of what the provider showed when it was done; later steps may read it.
    pub read_back: String,
    /// JSON of what the provider showed before the first call that can have been applied.
    pub before: String,
    /// Mutating calls that were sent.
    pub calls: u32,
    /// Time spent waiting for the provider to reach its terminal state.
    pub provider_wait: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OutcomeResult {
    Done,
    /// Nothing was changed by this intent. `retry`: another attempt can succeed.
    Refused {
        retry: bool,
    },
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineEntry {
    pub at: Timestamp,
    pub step: Option<StepId>,
    pub text: String,
}

impl RunCause {
    /// The automatic mode that started the run. `None` if a person requested the run.
    pub fn mode(&self) -> Option<AutomaticMode> {
        match self {
            Self::Manual | Self::OverrideFreeze { .. } => None,
            Self::Automatic { evaluation } => match &evaluation.conclusion {
                Conclusion::Failover { mode, .. } => Some(*mode),
                // These conclusions never start a run. Assume the stricter of the modes that act.
                Conclusion::NoAction { .. } | Conclusion::Blocked { .. } | Conclusion::Notify { .. } => {
                    Some(AutomaticMode::Fence)
                }
            },
        }
    }
}

impl RunState {
    /// Has the run given up its claim on the service?
    pub const fn is_terminal(&self) -> bool {
        match self {
            Self::Done | Self::Compensated | Self::Refused { .. } => true,
            Self::Running | Self::RollingBack | Self::Blocked { .. } => false,
        }
    }

    pub const fn name(&self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::RollingBack => "rolling-back",
            Self::Blocked { .. } => "blocked",
            Self::Done => "done",
            Self::Compensated => "compensated",
            Self::Refused { .. } => "refused",
        }
    }
}

impl ExecutionState {
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Open => "open",
            Self::Backoff { .. } => "backoff",
            Self::Done => "done",
            Self::Skipped { .. } => "skipped",
            Self::Failed { .. } => "failed",
        }
    }

    /// Nothing more will be tried in this direction without a person.
    pub const fn is_settled(&self) -> bool {
        match self {
            Self::Done | Self::Skipped { .. } | Self::Failed { .. } => true,
            Self::Waiting | Self::Open | Self::Backoff { .. } => false,
        }
    }
}

impl StepExecution {
    pub fn open_intent(&self) -> Option<&Intent> {
        self.intents.last().filter(|intent| intent.outcome.is_none())
    }

    /// When the step was first given to an agent. Unlike `started_at`, it never changes.
    pub fn first_attempt_at(&self) -> Option<Timestamp> {
        self.intents.first().map(|intent| intent.opened_at)
    }

    /// Whether the provider does not answer the agent that has the open intent.
    pub fn is_unanswered(&self) -> bool {
        self.state == ExecutionState::Open
            && self.stall.as_ref().is_some_and(|stall| stall.kind == StallKind::Unanswered)
    }

    /// When a mutating call for this work may first have been sent, if an intent ended unknown.
    pub fn maybe_sent_since(&self) -> Option<Timestamp> {
        self.intents
            .iter()
            .find(|intent| intent.outcome.as_ref().is_some_and(|outcome| outcome.result == OutcomeResult::Unknown))
            .map(|intent| intent.opened_at)
    }

    /// Whether the agent has declined the step because of its host, since the last attempt that was not declined.
    pub fn is_declined_by(&self, agent: &AgentId) -> bool {
        let finished = self.intents.iter().rev().filter_map(|intent| Some((&intent.agent, intent.outcome.as_ref()?)));
        finished.take_while(|(_, outcome)| outcome.is_declined()).any(|(other, _)| other == agent)
    }

    /// For a program: when the last attempt with an unknown outcome ended. Attempts that ended before a person's retry
    /// do not count, since that person has checked them.
    pub fn outcome_unknown_since(&self) -> Option<Timestamp> {
        let unknown = |intent: &&Intent| {
            intent.outcome.as_ref().is_some_and(|outcome| outcome.result == OutcomeResult::Unknown)
                && self
                    .retried_at
                    .is_none_or(|retried| intent.finished_at.is_none_or(|finished_at| finished_at > retried))
        };
        self.intents.iter().rev().find(unknown).map(|intent| intent.finished_at.unwrap_or(intent.opened_at))
    }

    /// Whether an intent was permanently refused. That failed the step, so only a person's retry can have resumed it.
    pub fn retried_by_person(&self) -> bool {
        let refused = |outcome: &Outcome| outcome.result == OutcomeResult::Refused { retry: false };
        self.intents.iter().any(|intent| intent.outcome.as_ref().is_some_and(refused))
    }
}

impl Outcome {
    /// Whether the agent left the step to an agent on the resource's host.
    pub fn is_declined(&self) -> bool {
        self.read_back == crate::model::step_output::OTHER_HOST
    }
}

impl Run {
    pub fn new(id: RunId, plan: &Plan, plan_hash: Hash32, by: &str, cause: &RunCause, at: Timestamp) -> Self {
        Self {
            id,
            plan: plan.clone(),
            plan_hash,
            requested_by: by.to_owned(),
            started_at: at,
            state: RunState::Running,
            paused: None,
            rollback: None,
            approvals: Vec::new(),
            steps: plan.steps.iter().map(|step| (step.id.clone(), StepRun::default())).collect(),
            timeline: Vec::new(),
            events_omitted: 0,
            ended_at: None,
            cause: cause.clone(),
            loss: plan.loss.clone(),
            measured_loss: None,
            promotion_approval: None,
            overrides: BTreeSet::new(),
            former_targets: BTreeMap::new(),
        }
    }

    pub fn step(&self, id: &StepId) -> Option<(&Step, &StepRun)> {
        Some((self.plan.step(id)?, self.steps.get(id)?))
    }

    pub fn work(&self, id: &StepId, direction: Direction) -> Option<&StepExecution> {
        let step = self.steps.get(id)?;
        match direction {
            Direction::Forward => Some(&step.forward),
            Direction::Undo => step.undo.as_ref(),
        }
    }

    /// Whether the currently expected loss is within the bound that an approval accepted. An older approval has no
    /// bound: it accepted the loss stated in the plan.
    pub fn covers(&self, bound: Option<&str>) -> bool {
        match bound {
            Some(bound) => self.loss.is_covered_by(bound),
            None => !self.loss.exceeds(&self.plan.loss),
        }
    }

    /// Whether the run has moved the service and only waits for clients to follow. Such a run no longer blocks
    /// anything.
    pub fn has_moved(&self) -> bool {
        let is_post_move = |step: &&Step| self.plan.is_post_move(step);
        let is_finished = |step: &Step| {
            self.steps.get(&step.id).is_some_and(|work| {
                matches!(work.forward.state, ExecutionState::Done | ExecutionState::Skipped { .. })
                    && work.forward.open_intent().is_none()
            })
        };
        self.plan.kind.moves()
            && self.state == RunState::Running
            && self.plan.steps.iter().any(|step| is_post_move(&step))
            && self.plan.steps.iter().filter(|step| !is_post_move(step)).all(is_finished)
    }

    /// Whether the run is a procedure that only waits for an approval. Its repeating steps continue meanwhile.
    pub fn only_awaits_approval(&self) -> bool {
        let awaits_approval = matches!(self.state, RunState::Blocked { need: RequiredAction::Approval { .. }, .. });
        awaits_approval && self.plan.kind == PlanKind::Procedure && self.rollback.is_none()
    }

    /// The runs that the steps of this procedure wait for now.
    pub fn children(&self) -> impl Iterator<Item = &RunId> {
        let works = self.steps.keys().filter_map(|step| self.work(step, self.direction()));
        works.filter(|work| work.state == ExecutionState::Open).filter_map(|work| work.runs.last())
    }

    /// The runs of this procedure's forward steps so far, in the order of its plan.
    pub fn started_runs(&self) -> impl Iterator<Item = &RunId> {
        self.plan.steps.iter().filter_map(|step| self.steps.get(&step.id)).flat_map(|step| &step.forward.runs)
    }

    /// The first step that has failed in the forward direction, with the reason.
    pub fn failed_step(&self) -> Option<(&StepId, &str)> {
        self.plan.steps.iter().find_map(|step| {
            let ExecutionState::Failed { reason } = &self.steps.get(&step.id)?.forward.state else { return None };
            Some((&step.id, reason.as_str()))
        })
    }

    /// Must a person approve before this step is opened?
    pub fn awaits_promotion_approval(&self, step: &Step) -> bool {
        let is_notification = step.action.role() == StepRole::Notify;
        self.cause.mode() == Some(AutomaticMode::Fence)
            && self.promotion_approval.is_none()
            && step.reversibility == Reversibility::OneWay
            && !is_notification
    }

    pub const fn direction(&self) -> Direction {
        if self.rollback.is_some() { Direction::Undo } else { Direction::Forward }
    }

    /// Generation that the run's newest mutations carry.
    pub fn generation(&self) -> Generation {
        self.rollback.as_ref().map_or(self.plan.generation, |rollback| rollback.generation)
    }

    /// The open intents, with the step and direction they belong to.
    pub fn open_intents(&self) -> impl Iterator<Item = (&Step, Direction, &Intent)> {
        self.plan.steps.iter().flat_map(|step| {
            let run = self.steps.get(&step.id);
            let forward = run.and_then(|r| r.forward.open_intent()).map(|i| (step, Direction::Forward, i));
            let undo = run
                .and_then(|r| r.undo.as_ref())
                .and_then(StepExecution::open_intent)
                .map(|i| (step, Direction::Undo, i));
            forward.into_iter().chain(undo)
        })
    }
}

impl Step {
    /// The action in this direction, if there is one. The check of a replica has nothing to undo, but an aborted run
    /// repeats it before it unfences the old region.
    pub fn action_in(&self, direction: Direction) -> Option<&Action> {
        match direction {
            Direction::Forward => Some(&self.action),
            Direction::Undo => self.undo.as_ref().or(Some(&self.action).filter(|action| action.checks_replica())),
        }
    }

    /// Whether this is the repeated check of a replica.
    pub fn is_recheck(&self, direction: Direction) -> bool {
        direction == Direction::Undo && self.action.checks_replica()
    }

    /// The bound on all attempts in this direction.
    pub fn timeout_in(&self, direction: Direction) -> Duration {
        let unfences = direction == Direction::Undo && self.undo.as_ref().is_some_and(Action::enables_writes);
        match self.is_recheck(direction) {
            true => self.timeout.min(RECHECK_TIMEOUT),
            // The read that it waits for must fail first: two people can skip only that.
            false if unfences => self.timeout.max(RECHECK_TIMEOUT.saturating_mul(2)),
            false => self.timeout,
        }
    }
}

/// The key that all attempts at one logical effect share.
pub fn effect_key(run: &RunId, step: &StepId, direction: Direction) -> String {
    match direction {
        Direction::Forward => format!("{run}/{step}"),
        Direction::Undo => format!("{run}/{step}/undo"),
    }
}

impl MeasuredLoss {
    /// The loss as text for people.
    pub fn describe(&self) -> String {
        match self {
            Self::Nothing { basis } => format!("nothing: {basis}"),
            Self::Time { lost, source } => format!("the writes of {} (by {source})", format_duration(*lost)),
            Self::Bytes { lost, source } => format!("{lost} bytes of the old primary's log (by {source})"),
            Self::After { replicated_through, outage, fenced_at, bytes_at_least, source } => {
                let before = outage.map_or_else(
                    || format!("up to {replicated_through}"),
                    |outage| {
                        format!(
                            "up to {} before the outage was first seen",
                            format_duration(outage.since(*replicated_through))
                        )
                    },
                );
                let fenced_at = fenced_at.map_or_else(
                    || "no proof of when the old region stopped accepting writes".to_owned(),
                    |fenced_at| {
                        format!(
                            "the old region was certainly fenced {} after that moment",
                            format_duration(fenced_at.since(*replicated_through))
                        )
                    },
                );
                let bytes = bytes_at_least.map(|bytes| format!("; at least {bytes} bytes of it were seen"));
                format!(
                    "not measurable exactly: the target has everything {before} ({source}), and lacks what was \
                     accepted later; {fenced_at}{}",
                    bytes.unwrap_or_default()
                )
            }
            Self::Unknown { reason } => reason.clone(),
        }
    }
}

impl Run {
    /// Whether steps in this direction are retried without limit, until the provider shows the result.
    pub fn retries_forever(&self, direction: Direction) -> bool {
        self.plan.kind == PlanKind::Fence && direction == Direction::Forward
    }
}

/// `<service>-g<generation>`; fails only for a service name that the manifest check would have refused.
pub fn run_id(service: &ServiceId, generation: Generation) -> Result<RunId, crate::model::ids::NameError> {
    RunId::new(format!("{service}-g{generation}"))
}

/// `<service>-w<number>`.
pub(crate) fn workflow_id(service: &ServiceId, number: IntentSeq) -> Result<RunId, crate::model::ids::NameError> {
    RunId::new(format!("{service}-w{}", number.0))
}

/// Whether a run of the history is a workflow. Its procedure name does not tell: a manifest may use the same one.
pub fn is_workflow_id(service: &ServiceId, run: &str) -> bool {
    run.strip_prefix(service.as_str()).is_some_and(|rest| rest.starts_with("-w"))
}
