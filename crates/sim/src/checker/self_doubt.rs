//! SelfDoubt: an observer that was recently paused, or that cannot reach most regions, is degraded and has no vote.

use std::collections::BTreeSet;

use mesh_core::plan::Plan;

use crate::config::AGENTS_PER_REGION;
use crate::world::World;
use crate::{MILLI, Micros, SECOND};

/// A longer timer delay degrades the observer.
const TIMER_DELAY_MAX: Micros = SECOND;
/// This long after it resumes, its report has reached everybody.
const REPORTED_WITHIN: Micros = 2_500 * MILLI;
/// How long a timer delay is remembered, by any clock.
const DEGRADED_FOR: Micros = 9 * SECOND;

/// Each agent's last detectable pause, and when it was last isolated.
pub struct ObserverHistory {
    last_pause: Vec<Option<(Micros, Micros)>>,
    /// When its process began.
    started_at: Vec<Micros>,
    isolated_at: Vec<Option<Micros>>,
}

impl ObserverHistory {
    pub fn for_agents(agents: usize) -> Self {
        Self { last_pause: vec![None; agents], started_at: vec![0; agents], isolated_at: vec![None; agents] }
    }
}

impl World {
    pub fn record_pause(&mut self, agent: usize, from: Micros) {
        let history = &mut self.checker.observers;
        history.last_pause[agent] = Some((from.max(history.started_at[agent]), self.now));
    }

    /// A new process has not been paused.
    pub fn record_agent_start(&mut self, agent: usize) {
        let history = &mut self.checker.observers;
        (history.last_pause[agent], history.started_at[agent]) = (None, self.now);
    }

    /// It is about to be answered.
    pub fn record_isolation(&mut self, agent: usize) {
        if self.is_isolated(agent) {
            self.checker.observers.isolated_at[agent] = Some(self.now);
        }
    }

    /// At the proposal, since the commit may be later than what it was evaluated from.
    pub fn check_degraded_observers(&mut self, node: usize, plan: &Plan) {
        let from = self.names.region(&plan.from);
        let observers = self.failure_observers(from);
        if self.leader() != Some(node) {
            return;
        }
        let degraded: BTreeSet<usize> =
            observers.iter().copied().filter(|agent| self.is_degraded(*agent, from)).collect();
        if degraded.is_empty() {
            return;
        }
        self.record_coverage("an observer in doubt saw the region fail");
        let reliable: BTreeSet<usize> = observers.iter().filter(|agent| !degraded.contains(agent)).copied().collect();
        let regions: BTreeSet<usize> = reliable.iter().map(|agent| agent / AGENTS_PER_REGION).collect();
        if regions.len() < 2 {
            let text =
                format!("moved away from {from} on the reports of {observers:?}, of which {degraded:?} are degraded");
            self.record_violation("SelfDoubt", text);
        }
    }

    fn is_degraded(&self, agent: usize, from: usize) -> bool {
        self.was_paused(agent) || self.is_isolated(agent) || self.observed_while_isolated(agent, from)
    }

    /// Whether the failure streak is shorter than `sustained` without the time in which the agent was isolated.
    fn observed_while_isolated(&self, agent: usize, from: usize) -> bool {
        let (Some(isolated_at), Some((_, last))) =
            (self.checker.observers.isolated_at[agent], self.sustained_streak(agent, from))
        else {
            return false;
        };
        last.saturating_sub(isolated_at) + self.config.interval + SECOND < self.config.sustained
    }

    fn was_paused(&self, agent: usize) -> bool {
        self.checker.observers.last_pause[agent].is_some_and(|(from, until)| {
            let since = self.now - until;
            until - from > 2 * TIMER_DELAY_MAX && (REPORTED_WITHIN..DEGRADED_FOR).contains(&since)
        })
    }

    fn is_isolated(&self, agent: usize) -> bool {
        let detection_time = u64::from(self.config.failure_threshold) * self.config.interval + REPORTED_WITHIN;
        // What the process before was answered is not known to this one.
        let started_at = self.checker.observers.started_at[agent];
        let dead = (0..self.checker.workloads).filter(|region| {
            let streaks = self.checker.streaks[agent * self.checker.workloads + region];
            streaks.current.is_some_and(|(first, last)| {
                last.saturating_sub(first.max(started_at)) > detection_time
                    && self.now - last < 3 * self.config.interval
            })
        });
        dead.count() * 2 > self.checker.workloads
    }
}
