//! How long steps usually take, by earlier runs of the same kind, and by drills.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::model::ids::StepId;
use mesh_core::model::time::Timestamp;
use mesh_core::plan::{PlanKind, Step};
use mesh_core::state::run::{ExecutionState, Run, RunState};

use crate::estimate::{critical_path, step_duration};

/// The minimum number of earlier runs needed to call a step unusually slow.
const SLOW_SAMPLES_MIN: usize = 4;

/// The past durations of each step, shortest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StepTimings(BTreeMap<StepId, Vec<Duration>>);

/// The estimated remaining time of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemainingTime {
    /// The estimate if no remaining step takes longer than usual.
    Typical(Duration),
    /// The sum of the time limits along the longest chain of steps, used if a step has never run before.
    AtMost(Duration),
}

/// The other kind of run whose durations count for this kind. Failovers are rare, and a drill's switchover has the same steps.
pub fn comparable_kind(kind: PlanKind) -> Option<PlanKind> {
    (kind == PlanKind::Failover).then_some(PlanKind::Switchover)
}

impl StepTimings {
    pub fn from_runs<'a>(runs: impl IntoIterator<Item = &'a Run>) -> Self {
        let mut steps: BTreeMap<StepId, Vec<Duration>> = BTreeMap::new();
        for run in runs {
            for step in run.steps.keys() {
                steps.entry(step.clone()).or_default().extend(step_duration(run, step));
            }
        }
        steps.values_mut().for_each(|times| times.sort());
        Self(steps)
    }

    /// The median.
    pub fn typical(&self, step: &StepId) -> Option<Duration> {
        let times = self.0.get(step)?;
        times.get(times.len() / 2).copied()
    }

    /// Whether the step has taken longer than in three quarters of the earlier runs.
    pub fn is_slow(&self, step: &StepId, elapsed: Duration) -> bool {
        let times = self.0.get(step).map(Vec::as_slice).unwrap_or_default();
        let shorter = times.partition_point(|time| *time < elapsed);
        times.len() >= SLOW_SAMPLES_MIN && shorter * 4 >= times.len() * 3
    }

    /// The time until the run is done, if no remaining step takes longer than usual. `None` if the run is halted, a
    /// step has never run before, or the estimate has already passed.
    pub fn typical_remaining(&self, run: &Run, now: Timestamp) -> Option<Duration> {
        if run.state != RunState::Running || run.paused.is_some() {
            return None;
        }
        remaining(run, now, |step| self.typical(&step.id)).filter(|estimate| estimate.as_secs() > 0)
    }

    /// `None` if the run is halted, has moved its service or has ended.
    pub fn forecast(&self, run: &Run, now: Timestamp) -> Option<RemainingTime> {
        if run.state != RunState::Running || run.paused.is_some() || run.has_moved() {
            return None;
        }
        let limit = || remaining(run, now, |step| Some(step.timeout)).map(RemainingTime::AtMost);
        self.typical_remaining(run, now).map(RemainingTime::Typical).or_else(limit)
    }
}

/// The duration of the longest chain of unfinished steps; `None` if the duration of a step is unknown.
fn remaining(run: &Run, now: Timestamp, length: impl Fn(&Step) -> Option<Duration>) -> Option<Duration> {
    critical_path(&run.plan, |step| {
        let execution = &run.steps.get(&step.id)?.forward;
        match execution.state {
            ExecutionState::Done | ExecutionState::Skipped { .. } | ExecutionState::Failed { .. } => {
                Some(Duration::ZERO)
            }
            ExecutionState::Waiting | ExecutionState::Open | ExecutionState::Backoff { .. } => {
                let elapsed = execution.started_at.map(|started| now.since(started)).unwrap_or_default();
                Some(length(step)?.saturating_sub(elapsed))
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timings(seconds: &[u64]) -> (StepId, StepTimings) {
        let step: StepId = "rds-promote-database".parse().expect("a step");
        let times = seconds.iter().map(|second| Duration::from_secs(*second)).collect();
        (step.clone(), StepTimings(BTreeMap::from([(step, times)])))
    }

    #[test]
    fn a_step_is_slow_if_it_takes_longer_than_in_three_quarters_of_the_earlier_runs() {
        let (step, timings) = timings(&[60, 70, 80, 200]);
        assert_eq!(timings.typical(&step), Some(Duration::from_secs(80)));
        assert!(!timings.is_slow(&step, Duration::from_secs(80)) && timings.is_slow(&step, Duration::from_secs(81)));
    }

    #[test]
    fn no_step_is_slow_without_enough_samples() {
        let (step, timings) = timings(&[60, 70, 80]);
        assert!(!timings.is_slow(&step, Duration::from_secs(10_000)));
    }
}
