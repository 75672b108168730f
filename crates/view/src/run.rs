//! The facts of a run and of its steps, for every format.

use std::fmt;
use std::time::Duration;

use mesh_core::alerts::{Item, Wait};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{Direction, Plan, Step};
use mesh_core::state::run::{Outcome, Run, RunState, Work, WorkState};

use crate::document::Bar;
use crate::pace::Left;
use crate::{mark, text};

/// A run as it stands now.
#[derive(Clone, Debug)]
pub struct RunView {
    pub run: Run,
    pub waits: Vec<Wait>,
    /// The items of this run that need a person.
    pub attention: Vec<Item>,
    /// `None` if the run is halted, has moved its service, or has ended.
    pub left: Option<Left>,
}

/// One step in one direction.
#[derive(Clone, Copy)]
pub struct StepView<'a> {
    run: &'a Run,
    pub step: &'a Step,
    pub direction: Direction,
    pub work: &'a Work,
}

/// `4 of 18 steps done`. After an abort it counts the steps to undo, also while the undo is blocked.
pub struct Progress {
    pub settled: usize,
    pub total: usize,
    pub is_undo: bool,
}

impl<'a> StepView<'a> {
    pub fn of(run: &'a Run, step: &'a Step, direction: Direction) -> Option<Self> {
        Some(Self { run, step, direction, work: run.work(&step.id, direction)? })
    }

    /// The step's undo if it has one in this run, else the step itself.
    pub fn current(run: &'a Run, step: &'a Step) -> Option<Self> {
        Self::of(run, step, run.direction()).or_else(|| Self::of(run, step, Direction::Forward))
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
        self.work.intents.last()?.outcome.as_ref()
    }

    pub fn read_back(self) -> &'a str {
        self.outcome().map_or("", |outcome| &outcome.read_back)
    }

    pub fn reason(self) -> Option<&'a str> {
        match &self.work.state {
            WorkState::Backoff { reason, .. } | WorkState::Skipped { reason } | WorkState::Failed { reason } => {
                Some(reason)
            }
            WorkState::Waiting | WorkState::Open | WorkState::Done => None,
        }
    }

    /// The time from the start of the run to the start of the step.
    pub fn offset(self) -> Option<Duration> {
        Some(self.work.started_at?.since(self.run.started_at))
    }

    pub fn took(self) -> Option<Duration> {
        Some(self.work.ended_at?.since(self.work.started_at?))
    }

    /// `None` if the step has not started.
    pub fn bar(self, now: Timestamp) -> Option<Bar> {
        let offset = self.offset()?;
        let length = self.took().unwrap_or_else(|| elapsed(self.run, now).saturating_sub(offset));
        let (mark, state) = mark::of_work(&self.work.state);
        let state = if self.work.state == WorkState::Done { String::new() } else { format!(" ({state})") };
        Some(Bar { name: self.name(), caption: text::duration(length) + &state, mark, offset, length })
    }
}

impl Progress {
    pub fn of(run: &Run) -> Self {
        let all = || steps(run, run.direction());
        let settled = all().filter(|step| step.work.state.is_settled()).count();
        Self { settled, total: all().count(), is_undo: run.direction() == Direction::Undo }
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} steps {}", self.settled, self.total, if self.is_undo { "undone" } else { "done" })
    }
}

/// In the order of the plan, each step followed by its undo.
pub fn all_steps(run: &Run) -> impl Iterator<Item = StepView<'_>> {
    let both = move |step| [Direction::Forward, Direction::Undo].map(|direction| StepView::of(run, step, direction));
    run.plan.steps.iter().flat_map(both).flatten()
}

pub fn steps(run: &Run, direction: Direction) -> impl Iterator<Item = StepView<'_>> {
    all_steps(run).filter(move |step| step.direction == direction)
}

pub fn took(run: &Run) -> Option<Duration> {
    Some(run.ended_at?.since(run.started_at))
}

/// The duration until the run's end, or so far.
pub fn elapsed(run: &Run, now: Timestamp) -> Duration {
    run.ended_at.unwrap_or(now).since(run.started_at)
}

/// The reasons for waiting, without repeats: several steps may wait for the same thing.
pub fn wait_reasons(run: &Run, waits: &[Wait], now: Timestamp) -> Vec<String> {
    let mut sentences: Vec<String> = waits.iter().map(|wait| wait.sentence(&run.id, now)).collect();
    sentences.dedup();
    sentences
}

/// Why the run is blocked, or was refused.
pub fn reason(state: &RunState) -> Option<&str> {
    match state {
        RunState::Held { reason, .. } | RunState::Refused { reason } => Some(reason),
        RunState::Running | RunState::Unwinding | RunState::Done | RunState::Compensated => None,
    }
}

/// `us-east-1 → us-west-2`, or one region if nothing moves.
pub fn way(plan: &Plan) -> String {
    if plan.from == plan.to { plan.from.to_string() } else { format!("{} → {}", plan.from, plan.to) }
}
