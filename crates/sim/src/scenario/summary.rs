//! Statistics over many runs.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{TrialOutcome, TrialResult};
use crate::{MILLI, Micros};

/// The number of example seeds that are listed for a rare result.
const EXAMPLE_SEEDS: usize = 3;

/// Times in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Distribution(Vec<Micros>);

impl Distribution {
    pub fn from_times(times: impl Iterator<Item = Micros>) -> Self {
        let mut times: Vec<Micros> = times.collect();
        times.sort_unstable();
        Self(times)
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The given percentile of the times.
    pub fn percentile(&self, percent: usize) -> Option<Micros> {
        let index = (self.0.len() * percent).div_ceil(100).max(1);
        self.0.get(index - 1).copied()
    }

    pub fn longest(&self) -> Option<Micros> {
        self.0.last().copied()
    }

    pub fn times(&self) -> &[Micros] {
        &self.0
    }

    pub fn json(&self) -> Value {
        let ms = |time: Option<Micros>| time.map(|time| time / MILLI);
        json!({
            "runs": self.count(), "p50": ms(self.percentile(50)), "p95": ms(self.percentile(95)), "p99": ms(self.percentile(99)),
            "max": ms(self.longest()),
        })
    }
}

/// A thing that happened in some runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub runs: usize,
    /// The message from the first of these runs.
    pub text: String,
    pub seeds: Vec<u64>,
}

impl Tally {
    fn add(&mut self, seed: u64, text: &str) {
        if self.runs == 0 {
            text.clone_into(&mut self.text);
        }
        self.runs += 1;
        if self.seeds.len() < EXAMPLE_SEEDS {
            self.seeds.push(seed);
        }
    }

    fn json(&self) -> Value {
        json!({ "runs": self.runs, "text": self.text, "seeds": self.seeds })
    }
}

#[derive(Clone, Debug, Default)]
pub struct Summary {
    pub runs: usize,
    pub done: usize,
    pub no_action: usize,
    pub prevented: usize,
    pub blocked: usize,
    pub no_leader: usize,
    pub unfinished: usize,
    pub detected: Distribution,
    pub decided: Distribution,
    pub granted: Distribution,
    pub first_write: Distribution,
    pub traffic_moved: Distribution,
    /// Until the service is served in the new region.
    pub recovery: Distribution,
    /// The same with the leader elsewhere, and with the leader in what failed.
    pub recovery_leader_elsewhere: Distribution,
    pub recovery_leader_lost: Distribution,
    pub ended: Distribution,
    pub lost: Distribution,
    pub expected_loss: Distribution,
    /// Promotions before which no lag was known.
    pub expected_unknown: usize,
    /// When each began after the decision, and how long it took.
    pub steps: Vec<(String, Distribution, Distribution)>,
    /// Where it went.
    pub to: BTreeMap<String, usize>,
    /// Rules that kept it from acting.
    pub rules: BTreeMap<String, Tally>,
    /// What a blocked run waits for.
    pub blocked_on: BTreeMap<String, Tally>,
    pub violations: BTreeMap<String, Tally>,
}

impl Summary {
    pub fn from_runs<'a>(runs: impl Iterator<Item = &'a TrialResult>) -> Self {
        let runs: Vec<&TrialResult> = runs.collect();
        let count =
            |predicate: &dyn Fn(&TrialOutcome) -> bool| runs.iter().filter(|run| predicate(&run.outcome)).count();
        let distribution = |metric: &dyn Fn(&TrialResult) -> Option<Micros>| {
            Distribution::from_times(runs.iter().filter_map(|run| metric(run)))
        };
        let acted = |run: &&&TrialResult| run.decided.is_some();
        let mut summary = Self {
            runs: runs.len(),
            done: count(&|outcome| *outcome == TrialOutcome::Done),
            no_action: count(&|outcome| *outcome == TrialOutcome::NoAction),
            prevented: count(&|outcome| *outcome == TrialOutcome::Prevented),
            blocked: count(&|outcome| matches!(outcome, TrialOutcome::Blocked { .. })),
            no_leader: count(&|outcome| *outcome == TrialOutcome::NoLeader),
            unfinished: count(&|outcome| *outcome == TrialOutcome::Unfinished),
            detected: distribution(&|run| run.detected),
            decided: distribution(&|run| run.decided),
            granted: distribution(&|run| run.granted),
            first_write: distribution(&|run| run.first_write),
            traffic_moved: distribution(&|run| run.traffic_moved),
            recovery: distribution(&TrialResult::recovery_time),
            recovery_leader_elsewhere: distribution(&|run| run.recovery_time().filter(|_| !run.leader_lost)),
            recovery_leader_lost: distribution(&|run| run.recovery_time().filter(|_| run.leader_lost)),
            ended: distribution(&|run| run.ended.filter(|_| run.outcome == TrialOutcome::Done)),
            lost: distribution(&|run| run.lost),
            expected_loss: distribution(&|run| run.expected_loss.filter(|_| run.decided.is_some())),
            expected_unknown: runs.iter().filter(acted).filter(|run| run.expected_loss.is_none()).count(),
            ..Self::default()
        };
        summary.count_texts(&runs);
        summary.steps = steps(&runs);
        summary
    }

    fn count_texts(&mut self, runs: &[&TrialResult]) {
        for run in runs {
            if let Some(to) = &run.to {
                *self.to.entry(to.clone()).or_default() += 1;
            }
            if let TrialOutcome::Blocked { step, reason } = &run.outcome {
                self.blocked_on.entry(step.clone()).or_default().add(run.seed, reason);
            }
            for (rule, text) in &run.rules {
                self.rules.entry(rule.clone()).or_default().add(run.seed, text);
            }
            if let Some(first) = run.violations.first() {
                let rule = first.split(':').next().unwrap_or_default();
                self.violations.entry(rule.to_owned()).or_default().add(run.seed, first);
            }
        }
    }

    /// Times in milliseconds from the fault on. docs/guides/simulation.md has the shape.
    pub fn json(&self) -> Value {
        let named = |tallies: &BTreeMap<String, Tally>| -> BTreeMap<String, Value> {
            tallies.iter().map(|(name, tally)| (name.clone(), tally.json())).collect()
        };
        json!({
            "runs": self.runs,
            "ends": {
                "done": self.done, "blocked": self.blocked, "prevented": self.prevented, "nothing": self.no_action,
                "no_leader": self.no_leader, "unfinished": self.unfinished,
            },
            "ms": {
                "detected": self.detected.json(), "decided": self.decided.json(), "granted": self.granted.json(),
                "first_write": self.first_write.json(), "traffic_moved": self.traffic_moved.json(), "back": self.recovery.json(),
                "back_leader_elsewhere": self.recovery_leader_elsewhere.json(),
                "back_leader_lost": self.recovery_leader_lost.json(), "done": self.ended.json(),
            },
            "lost_ms": self.lost.json(),
            "expected_loss_ms": self.expected_loss.json(),
            "expected_loss_unknown": self.expected_unknown,
            "steps_ms": self.steps.iter().map(|(step, started_at, elapsed)| {
                json!({ "step": step, "began": started_at.json(), "took": elapsed.json() })
            }).collect::<Vec<_>>(),
            "to": self.to,
            "rules": named(&self.rules),
            "blocked_for": named(&self.blocked_on),
            "violations": named(&self.violations),
        })
    }
}

/// In the plan's order; runs of one manifest to several targets have the same kinds of steps.
fn steps(runs: &[&TrialResult]) -> Vec<(String, Distribution, Distribution)> {
    let mut names: Vec<&String> = Vec::new();
    for (name, _, _) in runs.iter().flat_map(|run| &run.steps) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    let step_times = |name: &String| {
        let all = || runs.iter().flat_map(|run| &run.steps).filter(|(existing, _, _)| existing == name);
        let started_at = Distribution::from_times(all().map(|(_, started_at, _)| *started_at));
        (name.clone(), started_at, Distribution::from_times(all().map(|(_, _, elapsed)| *elapsed)))
    };
    names.into_iter().map(step_times).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_one_of_the_samples() {
        let distribution = Distribution::from_times((1..=200).rev());
        assert_eq!(
            (distribution.percentile(50), distribution.percentile(95), distribution.percentile(99)),
            (Some(100), Some(190), Some(198))
        );
        assert_eq!(Distribution::from_times([7].into_iter()).percentile(99), Some(7));
        assert_eq!(Distribution::default().percentile(50), None);
    }
}
