//! The facts of a run and of its steps, for every format.

use std::fmt;
use std::time::Duration;

use mesh_core::alerts::{AlertCondition, WaitingStep};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{Direction, Plan, Step};
use mesh_core::state::run::{ExecutionState, Outcome, Run, RunState, StepExecution};

use crate::document::Bar;
use crate::timings::RemainingTime;
use crate::{indicator, text};

/// The current state of a run.
#[derive(Clone, Debug)]
pub struct RunView {
    pub run: Run,
    pub waits: Vec<WaitingStep>,
    /// The alerts of this run.
    pub alert_conditions: Vec<AlertCondition>,
    /// `None` if the run is halted, has moved its service, or has ended.
    pub remaining: Option<RemainingTime>,
}

/// One step in one direction.
#[derive(Clone, Copy)]
pub struct StepView<'a> {
    run: &'a Run,
    pub step: &'a Step,
    pub direction: Direction,
    pub execution: &'a StepExecution,
}

/// `4 of 18 steps done`. After an abort it counts the steps to undo, also while the undo is blocked.
pub struct RunProgress {
    pub settled: usize,
    pub total: usize,
    pub is_undo: bool,
}

impl<'a> StepView<'a> {
    pub fn new(run: &'a Run, step: &'a Step, direction: Direction) -> Option<Self> {
        Some(Self { run, step, direction, execution: run.work(&step.id, direction)? })
    }

    /// The step's undo if it has one in this run, else the step itself.
    pub fn current(run: &'a Run, step: &'a Step) -> Option<Self> {
        Self::new(run, step, run.direction()).or_else(|| Self::new(run, step, Direction::Forward))
    }

    /// `rds-promote-database`, `undo rds-fence-database`.
    pub fn name(self) -> String {
        let undo = if self.direction == Direction::Undo { "undo " } else { "" };
        format!("{undo}{}", self.step.id)
    }

    /// `undo ` if this reverts the step. A check that an abort repeats reverts nothing.
    pub fn prefix(self) -> &'static str {
        if self.direction == Direction::Undo && self.step.undo.is_some() { "undo " } else { "" }
    }

    /// The outcome of the last attempt.
    pub fn outcome(self) -> Option<&'a Outcome> {
        self.execution.intents.last()?.outcome.as_ref()
    }

    pub fn read_back(self) -> &'a str {
        self.outcome().map_or("", |outcome| &outcome.read_back)
    }

    pub fn reason(self) -> Option<&'a str> {
        match &self.execution.state {
            ExecutionState::Backoff { reason, .. }
            | ExecutionState::Skipped { reason }
            | ExecutionState::Failed { reason } => Some(reason),
            ExecutionState::Waiting | ExecutionState::Open | ExecutionState::Done => None,
        }
    }

    /// The time from the start of the run to the start of the step.
    pub fn offset(self) -> Option<Duration> {
        Some(self.execution.started_at?.since(self.run.started_at))
    }

    pub fn duration(self) -> Option<Duration> {
        Some(self.execution.ended_at?.since(self.execution.started_at?))
    }

    /// `None` if the step has not started.
    pub fn bar(self, now: Timestamp) -> Option<Bar> {
        let offset = self.offset()?;
        let length = self.duration().unwrap_or_else(|| elapsed(self.run, now).saturating_sub(offset));
        let (indicator, state) = indicator::for_step(&self.execution.state);
        let state = if self.execution.state == ExecutionState::Done { String::new() } else { format!(" ({state})") };
        Some(Bar { name: self.name(), caption: text::duration(length) + &state, indicator, offset, length })
    }
}

impl RunProgress {
    pub fn new(run: &Run) -> Self {
        let all = || steps(run, run.direction());
        let settled = all().filter(|step| step.execution.state.is_settled()).count();
        Self { settled, total: all().count(), is_undo: run.direction() == Direction::Undo }
    }
}

impl fmt::Display for RunProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} steps {}", self.settled, self.total, if self.is_undo { "undone" } else { "done" })
    }
}

/// In the order of the plan, each step followed by its undo.
pub fn all_steps(run: &Run) -> impl Iterator<Item = StepView<'_>> {
    let both = move |step| [Direction::Forward, Direction::Undo].map(|direction| StepView::new(run, step, direction));
    run.plan.steps.iter().flat_map(both).flatten()
}

pub fn steps(run: &Run, direction: Direction) -> impl Iterator<Item = StepView<'_>> {
    all_steps(run).filter(move |step| step.direction == direction)
}

pub fn duration(run: &Run) -> Option<Duration> {
    Some(run.ended_at?.since(run.started_at))
}

/// The duration until the run's end, or so far.
pub fn elapsed(run: &Run, now: Timestamp) -> Duration {
    run.ended_at.unwrap_or(now).since(run.started_at)
}

/// The reasons for waiting, without repeats: several steps may wait for the same thing.
pub fn wait_reasons(run: &Run, waits: &[WaitingStep], now: Timestamp) -> Vec<String> {
    let mut sentences: Vec<String> = waits.iter().map(|wait| wait.describe(&run.id, now)).collect();
    sentences.dedup();
    sentences
}

/// Why the run is blocked, or was refused.
pub fn reason(state: &RunState) -> Option<&str> {
    match state {
        RunState::Blocked { reason, .. } | RunState::Refused { reason } => Some(reason),
        RunState::Running | RunState::RollingBack | RunState::Done | RunState::Compensated => None,
    }
}

/// `us-east-1 → us-west-2`, or one region if nothing moves.
pub fn route(plan: &Plan) -> String {
    if plan.from == plan.to { plan.from.to_string() } else { format!("{} → {}", plan.from, plan.to) }
}
