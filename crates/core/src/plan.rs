//! A plan: an immutable DAG of steps that leaves no choice to its executor.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::manifest::steps::{ApprovalPrompt, OnFailure};
use crate::manifest::{Receiver, RecordSet};
use crate::model::ids::{Generation, RegionId, ServiceId, StepId};
use crate::model::text::format_duration;
use crate::model::time::{Timestamp, duration_millis};
use crate::plan::shift::Shares;
use crate::plan::workflow::Workflow;

pub mod clients;
pub mod job;
mod properties;
mod role;
pub mod shift;
pub mod workflow;

pub use crate::kinds::{CALL_LIFETIME, ResourceStep};
pub use crate::model::role::StepRole;
pub use role::{STEP_KINDS, TargetSystem};

/// The most steps in a plan. This bounds the log entry that carries it.
pub const STEPS_MAX: usize = 64;
/// The id of the step that waits for the TTL after a switchover. The commands that drain the old region wait for it.
pub const BEFORE_DRAIN: &str = "before-drain";
/// The ids of the steps that copy the last writes of a fenced region begin with this.
pub const FINAL_COPY: &str = "last";

/// How long a program may keep running after its agent was last seen. The agent stops it [`PROGRAM_LEADERLESS_TIMEOUT`]
/// after it last reached a leader; the remainder allows for clock drift and for the leader's own wait.
pub const PROGRAM_LIFETIME: Duration = Duration::from_secs(60);
/// How long a program may run without a leader: longer than any election or a rolling restart of all coordinators.
pub const PROGRAM_LEADERLESS_TIMEOUT: Duration = Duration::from_secs(45);
/// The procedure name of a migration's plan.
pub const MIGRATION: &str = "migration";
/// A plan may state a loss that is smaller than the present one by this much. CloudWatch reports the lag of a replica once a
/// minute, so the expected loss of a healthy service rises and falls by more than a minute.
pub(crate) const PLAN_TOLERANCE: Duration = Duration::from_secs(120);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub service: ServiceId,
    pub kind: PlanKind,
    pub from: RegionId,
    pub to: RegionId,
    /// Version of the manifest that the plan was made from. The plan can start only while this version is current.
    pub manifest_version: u64,
    /// Generation of the run that will carry out the plan. The plan can start only while this is the next generation.
    pub generation: Generation,
    /// The steps, ordered so that each comes after all steps that it waits for.
    pub steps: Vec<Step>,
    /// Warnings for people: what this plan does not do, and prerequisites that may be missing.
    pub warnings: Vec<String>,
    pub loss: PredictedLoss,
    /// The traffic shares that a shift sets. If empty, all traffic goes to the active region, without weights.
    pub shares: Shares,
    /// The name of the manifest's procedure that this plan runs.
    pub procedure: Option<String>,
    /// Set if the procedure is built into the mesh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflow: Option<Workflow>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PlanKind {
    Failover,
    /// A planned move: either no write is lost, or the old region keeps serving.
    Switchover,
    /// Creates the fencing token of each traffic record, adopting the records as they are.
    TrafficSetup,
    /// Points every traffic record at the active region again.
    TrafficRepair,
    /// Changes the share of clients that each region gets.
    Shift,
    /// Makes the former primaries of a region replicas again.
    Rejoin,
    /// Makes a formerly active region a standby again: each of its databases becomes a replica of the active region's.
    Reprotect,
    /// Fences `from`, which lost its write authority without proof that it accepts no more writes (invariant
    /// FenceOnReturn). The mesh begins it; no client can.
    Fence,
    /// A user-defined runbook, or a [`Workflow`]. It runs alongside the other runs of the service.
    Procedure,
    /// Makes `to` the synchronous standby, or lets `from` commit alone if both are the same. Only the mesh begins it.
    Replication,
}

impl fmt::Display for PlanKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Failover => "failover",
            Self::Switchover => "switchover",
            Self::TrafficSetup => "traffic-setup",
            Self::TrafficRepair => "traffic-repair",
            Self::Shift => "shift",
            Self::Rejoin => "rejoin",
            Self::Reprotect => "reprotect",
            Self::Fence => "fence",
            Self::Procedure => "procedure",
            Self::Replication => "replication",
        })
    }
}

impl PlanKind {
    /// Whether the plan moves the service, and the write authority, to another region.
    pub const fn moves(self) -> bool {
        match self {
            Self::Failover | Self::Switchover => true,
            Self::TrafficSetup
            | Self::TrafficRepair
            | Self::Replication
            | Self::Shift
            | Self::Rejoin
            | Self::Reprotect
            | Self::Fence
            | Self::Procedure => false,
        }
    }
}

/// What is expected to be lost if the plan runs, from the last lag measured (invariant RpoGate).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PredictedLoss {
    /// No database is promoted.
    Nothing,
    /// Writes accepted during the last `lag` may be missing. `observer` measured this `age` before the outage began, or
    /// before the plan was made.
    Lag {
        lag: Duration,
        age: Duration,
        observer: String,
        /// The signal and resource that the lag was read from. Empty in records that predate this field.
        signal: String,
        /// Zero in records that predate this field.
        measured_at: Timestamp,
    },
    /// Lag was never measured while both regions were up.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub id: StepId,
    pub title: String,
    /// Region whose agents carry it out.
    pub region: RegionId,
    pub action: Action,
    /// Steps that must be done first.
    pub after: BTreeSet<StepId>,
    /// Bound on the whole step, all attempts included.
    pub timeout: Duration,
    pub retry: RetryPolicy,
    pub reversibility: Reversibility,
    /// The action that undoes the step, if it is reversible.
    pub undo: Option<Action>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryPolicy {
    pub attempts_max: u32,
    pub backoff_min: Duration,
    pub backoff_max: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reversibility {
    /// The step leaves nothing behind that an abort would have to undo.
    NothingToUndo,
    /// `undo` restores the previous state.
    Reversible,
    /// The step cannot be undone: after it, the run goes forward or is blocked.
    OneWay,
}

impl fmt::Display for Reversibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::NothingToUndo => "nothing to undo",
            Self::Reversible => "reversible",
            Self::OneWay => "one-way",
        })
    }
}

/// What one step does to one resource. All parameters are fixed when the plan is made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "type")]
pub enum Action {
    /// Committed by the coordinators: `to` gets write authority once every older region is fenced.
    Grant,
    /// Runs the operator's own command that fences the region, on the agent's host. `hook` is its name in the agent's
    /// configuration.
    HookFence { hook: String },
    /// Runs the operator's command that unfences the region.
    HookUnfence { hook: String },
    /// GET `url` through the public name until it passes `consecutive` times in a row.
    HttpVerify { url: String, expect_status: u16, body_contains: Option<String>, consecutive: u32 },
    /// Publish to an SNS topic; on a FIFO topic the intent's key is the deduplication id.
    SnsNotify {
        topic_arn: String,
        subject: String,
        message: String,
        /// The message states that it may be a repeat, so it is sent even if an earlier attempt may have arrived.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        possible_repeat: bool,
    },
    /// Waits until the requests to the load balancers of `from` have dropped by `percent`.
    AwaitClientDrain { from: RegionId, balancers: BTreeSet<String>, percent: u32 },
    /// Waits until the resolvers of the step's region answer each name with one of these record sets, for each of their types.
    AwaitDnsPropagation { names: BTreeMap<String, Vec<RecordSet>> },
    /// Runs a user-defined command, or waits until its check passes.
    RunProgram { program: Program },
    /// Committed by the coordinators once `lasting` has passed since the preceding steps ended. The checks in `gates`
    /// must pass for the step's region meanwhile; a failure blocks the run.
    Wait { duration: Duration, gates: Vec<String> },
    /// Waits until people approve that the run continues.
    Approve { question: ApprovalPrompt },
    /// Another run of the service, which the coordinators start and follow. The step is done when that run is.
    ChildRun {
        kind: PlanKind,
        to: RegionId,
        /// Empty unless the run is a shift.
        #[serde(default, skip_serializing_if = "Shares::is_empty")]
        shares: Shares,
    },
    /// The leader has agents run the preflight checks of a failover to the step's region.
    Preflight,
    /// One request to a webhook, or one e-mail. Never part of a plan: it is sent independently of runs.
    Notify { receiver: Receiver, alert: AlertPayload },
    /// A step that a kind defines for its resource. In JSON it has the `type` of that step.
    #[serde(untagged)]
    Resource(ResourceStep),
}

impl From<ResourceStep> for Action {
    fn from(step: ResourceStep) -> Self {
        Self::Resource(step)
    }
}

/// A program that an agent of the step's region runs, without a shell. Its words are templates of [`words`](crate::model::command_line).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// The name of the program's step.
    pub name: String,
    /// Empty: the step waits until the check passes.
    pub run: Vec<String>,
    /// Empty: exit code 0 of `run` means done.
    pub check: Vec<String>,
    /// The trimmed output that the check prints when the step is done. If `None`, exit code 0 means done.
    pub expect: Option<String>,
    /// Running the program twice, even concurrently, does no harm.
    pub repeatable: bool,
    /// Its output is kept for later steps.
    pub saves_output: bool,
    /// The program is an undo: it is done when the check no longer passes.
    pub is_undo: bool,
    /// The steps whose outputs the templates refer to, keyed by the name used in the templates.
    pub inputs: BTreeMap<String, StepId>,
    pub on_failure: OnFailure,
    /// How the program is repeated. `None` if it runs once.
    pub repeat: Option<Repeat>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repeat {
    /// The interval, counted from the end of the previous execution.
    pub every: Duration,
    /// The repetition stops when this step ends.
    pub until: StepId,
}

/// The text of a notification, and the key by which its receiver distinguishes it from others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertPayload {
    pub service: ServiceId,
    /// Short enough for a lock screen.
    pub subject: String,
    /// What is wrong, the consequence, and the commands that help.
    pub message: String,
    /// The same for the alert and for its end.
    pub key: String,
    /// The condition has ended: the alert with this key is resolved.
    pub resolves: bool,
    /// A person has to act now.
    pub pages: bool,
}

impl Step {
    /// How the step is repeated until another step is done, if it repeats.
    pub fn repeat(&self) -> Option<&Repeat> {
        let Action::RunProgram { program } = &self.action else { return None };
        program.repeat.as_ref()
    }
}

impl Action {
    /// A step that is a run of its own, other than a shift.
    pub fn child_run(kind: PlanKind, to: &RegionId) -> Self {
        Self::ChildRun { kind, to: to.clone(), shares: Shares::default() }
    }

    /// Stable name of the action's type, as used in logs, JSON and the audit.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Grant => "grant",
            Self::HookFence { .. } => "hook-fence",
            Self::HookUnfence { .. } => "hook-unfence",
            Self::HttpVerify { .. } => "http-verify",
            Self::SnsNotify { .. } => "sns-notify",
            Self::AwaitClientDrain { .. } => "client-drain",
            Self::AwaitDnsPropagation { .. } => "resolvers",
            Self::RunProgram { .. } => "run-program",
            Self::Wait { .. } => "wait",
            Self::Approve { .. } => "approve",
            Self::ChildRun { .. } => "child-run",
            Self::Preflight => "preflight",
            Self::Resource(step) => step.name(),
            Self::Notify { .. } => "notify",
        }
    }

    /// The resource that it acts on, as outstanding calls name it: `rds/us-east-1/shop-prod-postgres`.
    pub fn resource(&self, region: &RegionId) -> String {
        match self {
            Self::Grant => "grant".to_owned(),
            Self::AwaitClientDrain { from, .. } => format!("clients/{from}"),
            Self::AwaitDnsPropagation { .. } => format!("resolvers/{region}"),
            Self::HookFence { hook } | Self::HookUnfence { hook } => format!("hook/{region}/{hook}"),
            Self::HttpVerify { url, .. } => url.clone(),
            Self::SnsNotify { topic_arn, .. } => topic_arn.clone(),
            Self::RunProgram { program } => format!("program/{region}/{}", program.name),
            Self::Wait { .. } => "wait".to_owned(),
            Self::Approve { .. } => "approve".to_owned(),
            Self::Preflight => "preflight".to_owned(),
            Self::ChildRun { kind, to, .. } => format!("{kind}/{to}"),
            Self::Resource(step) => step.resource(region),
            Self::Notify { receiver, .. } => format!("{}/{}", receiver.name(), receiver.secret()),
        }
    }

    /// What must be true before the call, in words.
    pub fn precondition(&self) -> &'static str {
        match self {
            Self::Grant => {
                "every region with older write authority is proven fenced, or two people have approved the data \
             loss"
            }
            Self::HookFence { .. } | Self::HookUnfence { .. } => "the agent's configuration has a hook of this name",
            Self::HttpVerify { .. } => "none",
            Self::SnsNotify { .. } => "the topic exists",
            Self::AwaitClientDrain { .. } | Self::AwaitDnsPropagation { .. } => "none",
            Self::RunProgram { .. } => "the agent's configuration allows this command",
            Self::Wait { .. } | Self::Approve { .. } | Self::Preflight => "none",
            Self::ChildRun { .. } => "no other run changes the service",
            Self::Resource(step) => step.precondition(),
            Self::Notify { .. } => "the agent has the receiver's secret",
        }
    }

    /// What is read from the provider before the step counts as done, in words.
    pub fn read_back(&self) -> &'static str {
        match self {
            Self::Grant => "the commit itself",
            Self::HookFence { .. } => "the hook's check ends with exit code 0: fenced",
            Self::HookUnfence { .. } => "the hook's check ends with exit code 1: unfenced",
            Self::HttpVerify { .. } => "the HTTP responses",
            Self::SnsNotify { .. } => "the message id (SNS has no read-back)",
            Self::AwaitClientDrain { .. } => "the old load balancers' request counts in CloudWatch",
            Self::AwaitDnsPropagation { .. } => "the answers of the region's resolvers",
            Self::RunProgram { program } if program.check.is_empty() => "the command ends with exit code 0",
            Self::RunProgram { program: Program { is_undo: true, .. } } => "the check no longer passes",
            Self::RunProgram { program: Program { expect: Some(_), .. } } => "the check prints what is expected",
            Self::RunProgram { .. } => "the check ends with exit code 0",
            Self::Wait { .. } => "the mesh's time, and the checks that must pass",
            Self::Approve { .. } => "the approvals of enrolled keys",
            Self::ChildRun { .. } => "that run is done",
            Self::Preflight => "the results of the preflight checks",
            Self::Resource(step) => step.read_back(),
            Self::Notify { .. } => "the receiver's response",
        }
    }
}

impl Plan {
    /// Whether the step watches or drains clients. The service counts as moved before such a step ends, and the step
    /// never blocks a run.
    pub fn is_post_move(&self, step: &Step) -> bool {
        let role = step.action.role();
        // A standby is complete without its pools.
        let is_repair = matches!(self.kind, PlanKind::Reprotect | PlanKind::Rejoin) && role == StepRole::Reconfigure;
        role == StepRole::Drain || self.is_remote_pool(step) || is_repair || self.is_drain(step)
    }

    /// Whether the step changes a connection pool outside a failover's target. That pool may be lost with its region.
    pub fn is_remote_pool(&self, step: &Step) -> bool {
        self.kind == PlanKind::Failover && step.action.role() == StepRole::Reconfigure && step.region != self.to
    }

    /// Whether the step is a command with `after: switchover`, or the wait before such commands.
    pub fn is_drain(&self, step: &Step) -> bool {
        let is_wait = |id: &StepId| id.as_str() == BEFORE_DRAIN;
        self.kind == PlanKind::Switchover && (is_wait(&step.id) || step.after.iter().any(is_wait))
    }

    /// The kind of plan as text, such as `failover` or `procedure migrate`.
    pub fn label(&self) -> String {
        self.procedure.as_ref().map_or_else(|| self.kind.to_string(), |name| format!("{} {name}", self.kind))
    }

    /// Whether the plan is a migration: a permanent move to another region, in phases that take weeks.
    pub fn is_migration(&self) -> bool {
        self.kind == PlanKind::Procedure && self.procedure.as_deref() == Some(MIGRATION)
    }

    pub const fn is_rollout(&self) -> bool {
        matches!(self.workflow, Some(Workflow::Rollout { .. }))
    }

    pub const fn is_drill(&self) -> bool {
        matches!(self.workflow, Some(Workflow::Drill { .. }))
    }

    /// The shares that an abort of this rollout restores.
    pub fn rollback_shares(&self) -> Option<&Shares> {
        let Action::ChildRun { kind: PlanKind::Shift, shares, .. } = self.steps.first()?.undo.as_ref()? else {
            return None;
        };
        Some(shares)
    }

    pub fn step(&self, id: &StepId) -> Option<&Step> {
        self.steps.iter().find(|step| step.id == *id)
    }

    /// Returns why this plan may not be committed, for example: too many steps, an unknown or later predecessor, or a
    /// duplicate id.
    pub fn check(&self) -> Result<(), String> {
        // A region with a dead-man fence needs no step, only the proof that it is fenced.
        if self.steps.is_empty() && self.kind != PlanKind::Fence {
            return Err("a plan needs at least one step".to_owned());
        }
        if self.steps.len() > STEPS_MAX {
            return Err(format!("a plan has at most {STEPS_MAX} steps, this one has {}", self.steps.len()));
        }
        if let Some(workflow) = &self.workflow {
            let is_procedure = self.kind == PlanKind::Procedure && self.procedure.as_deref() == Some(workflow.name());
            if !is_procedure || self.steps.iter().any(|step| step.action.role() != StepRole::Pause) {
                return Err("a workflow is a procedure that only waits and starts other runs".to_owned());
            }
        }
        let mut earlier: BTreeMap<&StepId, &Step> = BTreeMap::new();
        for step in &self.steps {
            if let Some(missing) = step.after.iter().find(|id| !earlier.contains_key(id)) {
                return Err(format!("step {} waits for {missing}, which does not precede it", step.id));
            }
            if earlier.insert(&step.id, step).is_some() {
                return Err(format!("step {} is in the plan twice", step.id));
            }
            if (step.reversibility == Reversibility::Reversible) != step.undo.is_some() {
                return Err(format!(
                    "step {}: a step must have an undo action if and only if it is reversible",
                    step.id
                ));
            }
        }
        Ok(())
    }
}

impl PredictedLoss {
    /// The time span of the writes that may be lost. `None` if it is unknown.
    pub fn total(&self) -> Option<Duration> {
        match self {
            Self::Nothing => Some(Duration::ZERO),
            Self::Lag { lag, age, .. } => Some(lag.saturating_add(*age)),
            Self::Unknown => None,
        }
    }

    /// The target is known to have every write up to this moment.
    pub fn replicated_through(&self) -> Option<Timestamp> {
        match self {
            Self::Lag { lag, measured_at, .. } if *measured_at > Timestamp::default() => Some(measured_at.minus(*lag)),
            Self::Nothing | Self::Lag { .. } | Self::Unknown => None,
        }
    }

    /// The time up to which the loss is counted: when the outage was first seen, or when the plan was made.
    pub fn counted_until(&self) -> Option<Timestamp> {
        match self {
            Self::Lag { age, measured_at, .. } if *measured_at > Timestamp::default() => Some(measured_at.plus(*age)),
            Self::Nothing | Self::Lag { .. } | Self::Unknown => None,
        }
    }

    /// Whether this loss is greater than `other`. An unknown loss is greater than any known loss.
    pub fn exceeds(&self, other: &Self) -> bool {
        match (self.total(), other.total()) {
            (_, None) => false,
            (None, Some(_)) => true,
            (Some(total), Some(other_total)) => total > other_total,
        }
    }

    /// Whether this loss exceeds the one that a plan states by more than the tolerance. The plan is then refused.
    pub fn exceeds_tolerance(&self, stated: &Self) -> bool {
        match (self.total(), stated.total()) {
            (Some(now), Some(stated)) if stated > Duration::ZERO => now > stated.saturating_add(PLAN_TOLERANCE),
            (Some(_) | None, _) => self.exceeds(stated),
        }
    }

    pub fn is_within(&self, objective: Duration) -> bool {
        self.total().is_some_and(|total| total <= objective)
    }

    /// The expected loss after a further `time` in which the old region may keep accepting writes.
    pub fn after(&self, time: Duration) -> Self {
        let mut later = self.clone();
        if let Self::Lag { age, .. } = &mut later {
            *age = age.saturating_add(time);
        }
        later
    }

    /// The loss as it is written in the subject of an approval.
    pub fn bound(&self) -> String {
        match self.total() {
            Some(Duration::ZERO) => "nothing".to_owned(),
            Some(total) => format!("at-most-{}ms", duration_millis(total)),
            None => "unknown".to_owned(),
        }
    }

    /// Whether an approval that was given for `bound` covers this loss.
    pub fn is_covered_by(&self, bound: &str) -> bool {
        let accepted = match bound {
            "unknown" => return true,
            "nothing" => Some(0),
            _ => bound.strip_prefix("at-most-").and_then(|rest| rest.strip_suffix("ms")).and_then(|ms| ms.parse().ok()),
        };
        let accepted: Option<u64> = accepted;
        match (self.total(), accepted) {
            (Some(total), Some(accepted)) => duration_millis(total) <= accepted,
            (None, _) | (_, None) => false,
        }
    }

    /// The loss as text for people.
    pub fn describe(&self) -> String {
        match self {
            Self::Nothing => "nothing: no lagging replica is promoted".to_owned(),
            Self::Lag { lag, age, observer, signal, .. } => format!(
                "the writes of up to {} (lag {}{}, measured {} earlier by {observer})",
                format_duration(lag.saturating_add(*age)),
                format_duration(*lag),
                if signal.is_empty() { String::new() } else { format!(" by {signal}") },
                format_duration(*age)
            ),
            Self::Unknown => "unknown: replication lag was never measured while both regions were up".to_owned(),
        }
    }
}

/// Whether a step is carried out or undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    Forward,
    Undo,
}
