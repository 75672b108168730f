//! ObserverQuorum: an automatic move is proposed, and makes its first change, only while observers in two other regions were
//! really answered nothing but failures for the whole of `sustained`, up to a moment ago.
//!
//! What counts is the moment of the proposal: a command may be committed long after, when a quorum is back.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use mesh_core::controller::proposals::subject;
use mesh_core::model::ids::{RegionId, RunId};
use mesh_core::state::Command;
use mesh_core::state::run::RunCause;

use crate::event::Entry;
use crate::world::World;
use crate::{Micros, SECOND};

/// Who withdraws a run that has changed nothing.
const BY_THE_MESH: &str = "mesh";

/// What was wrong with the moment at which a command was proposed, by term and subject.
#[derive(Default)]
pub struct ProposalEvidence {
    missing: BTreeMap<(u64, String), Option<String>>,
    /// Automatic runs that have changed something, or that a person took up.
    in_progress: BTreeSet<RunId>,
    /// Of them, those that have changed something.
    changed: BTreeSet<RunId>,
}

/// A view that is older has no vote: three intervals, the timeout, the way to the leader and a commit.
const SIGNAL_AGE_MAX: Micros = 8 * SECOND;
/// How long a new leader waits for observers that have not reported yet.
const NEW_LEADER_GRACE: Micros = 5 * SECOND;
/// Clocks run apart, and ages are reported in milliseconds.
const TOLERANCE: Micros = 100_000;

impl World {
    /// The region that a command makes the mesh leave automatically.
    fn source_region(&self, command: &Command) -> Option<RegionId> {
        let run = match command {
            Command::StartRun { plan, cause: RunCause::Automatic { .. }, .. } => return Some(plan.from.clone()),
            Command::Revoke { run } | Command::Grant { run, .. } => run,
            Command::OpenIntent { run, step, .. } => {
                let plan = &self.checker.cluster.runs.get(run)?.plan;
                plan.step(step).filter(|step| step.action.mutates())?;
                run
            }
            _ => return None,
        };
        let state =
            self.checker.cluster.runs.get(run).filter(|state| matches!(state.cause, RunCause::Automatic { .. }))?;
        (!self.checker.evidence.in_progress.contains(run)).then(|| state.plan.from.clone())
    }

    pub fn record_evidence(&mut self, term: u64, command: &Command) {
        if let Some(from) = self.source_region(command) {
            let missing = self.evidence_missing(self.names.region(&from));
            self.checker.evidence.missing.insert((term, subject(command)), missing);
        }
    }

    pub fn check_evidence(&mut self, entry: &Rc<Entry>) {
        let Some(command) = &entry.command else { return };
        let missing = self.checker.evidence.missing.remove(&(entry.term, subject(command)));
        if let Some(text) = missing.flatten().filter(|_| self.source_region(command).is_some()) {
            self.record_violation("ObserverQuorum", text);
        }
        let changes = match command {
            Command::OpenIntent { run, step, .. } => {
                let step = self.checker.cluster.runs.get(run).and_then(|run| run.plan.step(step));
                step.is_some_and(|step| step.action.mutates())
            }
            _ => true,
        };
        if let Command::Abort { run, by, .. } = command
            && by == BY_THE_MESH
            && !self.checker.evidence.changed.contains(run)
        {
            // It takes planned moves back, too.
            let state =
                self.checker.cluster.runs.get(run).filter(|run| matches!(run.cause, RunCause::Automatic { .. }));
            let service = state.map(|run| run.plan.service.clone());
            self.checker.flaps.record_withdrawal(service);
        }
        if let Some(run) = run_of(command).filter(|_| changes) {
            if matches!(command, Command::Revoke { .. } | Command::Grant { .. } | Command::OpenIntent { .. }) {
                self.checker.evidence.changed.insert(run.clone());
            }
            self.checker.evidence.in_progress.insert(run.clone());
        }
    }

    fn evidence_missing(&self, from: usize) -> Option<String> {
        let failing = self.failure_observers(from);
        let regions: BTreeSet<usize> = failing.iter().map(|agent| self.agents[*agent].region).collect();
        if failing.len() < 2 || regions.len() < 2 {
            return Some(format!(
                "moved away from {from}, which {failing:?} of regions {regions:?} saw fail for long enough"
            ));
        }
        let passing =
            (0..self.agents.len()).filter(|agent| self.observes_healthy(*agent, from) && !failing.contains(agent));
        let passing: Vec<usize> = passing.collect();
        let outvoted = passing.len() > failing.len();
        outvoted.then(|| format!("moved away from {from}, which {failing:?} saw fail and {passing:?} did not"))
    }

    /// Observers outside to whom it failed without a break.
    pub fn failure_observers(&self, region: usize) -> Vec<usize> {
        let outside = (0..self.agents.len()).filter(|agent| self.agents[*agent].region != region);
        outside.filter(|agent| self.has_sustained_failure(*agent, region)).collect()
    }

    fn has_sustained_failure(&self, agent: usize, region: usize) -> bool {
        self.sustained_streak(agent, region).is_some()
    }

    /// An outside observer that has no failing check now.
    fn observes_healthy(&self, agent: usize, region: usize) -> bool {
        let state = &self.agents[agent];
        let streaks = self.checker.streaks[agent * self.checker.workloads + region];
        let is_connected = state.conn.as_ref().is_some_and(|conn| conn.welcomed)
            || self.now - self.checker.leader_since < NEW_LEADER_GRACE;
        let is_probing = state.alive && !state.paused && state.dns_faults == 0 && is_connected;
        state.region != region && is_probing && streaks.current.is_none()
    }

    /// The recent failure streak that lasted for `sustained`.
    pub fn sustained_streak(&self, agent: usize, region: usize) -> Option<(Micros, Micros)> {
        let streaks = self.checker.streaks[agent * self.checker.workloads + region];
        let required = self.config.sustained.saturating_sub(TOLERANCE);
        let age_max = SIGNAL_AGE_MAX + 3 * self.config.interval;
        let is_long = |(first, last): &(Micros, Micros)| self.now - last <= age_max && last - first >= required;
        [streaks.current, streaks.previous].into_iter().flatten().find(is_long)
    }
}

/// The run that a command changes something by, or by which a person takes it up.
fn run_of(command: &Command) -> Option<&RunId> {
    match command {
        Command::Revoke { run }
        | Command::Grant { run, .. }
        | Command::OpenIntent { run, .. }
        | Command::Approve { run, .. }
        | Command::Abort { run, .. } => Some(run),
        Command::Retry { run, by } => (by != BY_THE_MESH).then_some(run),
        _ => None,
    }
}
