//! ObserverQuorum: an automatic move is proposed, and makes its first change, only while observers in two other regions were
//! really answered nothing but failures for the whole of `sustained`, up to a moment ago.
//!
//! What counts is the moment of the proposal: a command may be committed long after, when a quorum is back.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use mesh_core::controller::proposals::subject;
use mesh_core::model::ids::{RegionId, RunId};
use mesh_core::state::Command;
use mesh_core::state::run::Cause;

use crate::event::Entry;
use crate::world::World;
use crate::{Micros, SECOND};

/// Who withdraws a run that has changed nothing.
const BY_THE_MESH: &str = "mesh";

/// What was wrong with the moment at which a command was proposed, by term and subject.
#[derive(Default)]
pub struct Grounds {
    missing: BTreeMap<(u64, String), Option<String>>,
    /// Automatic runs that have changed something, or that a person took up.
    under_way: BTreeSet<RunId>,
    /// Of them, those that have changed something.
    changed: BTreeSet<RunId>,
}

/// A view that is older has no vote: three intervals, the timeout, the way to the leader and a commit.
const OLD: Micros = 8 * SECOND;
/// How long a new leader waits for observers that it has not heard yet.
const NEW: Micros = 5 * SECOND;
/// Clocks run apart, and ages are reported in milliseconds.
const ROUNDING: Micros = 100_000;

impl World {
    /// The region that a command makes the mesh leave automatically.
    fn leaves(&self, command: &Command) -> Option<RegionId> {
        let run = match command {
            Command::StartRun { plan, cause: Cause::Automatic { .. }, .. } => return Some(plan.from.clone()),
            Command::Revoke { run } | Command::Grant { run, .. } => run,
            Command::OpenIntent { run, step, .. } => {
                let plan = &self.judge.fleet.runs.get(run)?.plan;
                plan.step(step).filter(|step| step.action.mutates())?;
                run
            }
            _ => return None,
        };
        let of = self.judge.fleet.runs.get(run).filter(|of| matches!(of.cause, Cause::Automatic { .. }))?;
        (!self.judge.grounds.under_way.contains(run)).then(|| of.plan.from.clone())
    }

    pub fn judge_grounds(&mut self, term: u64, command: &Command) {
        if let Some(from) = self.leaves(command) {
            let missing = self.evidence_missing(self.names.region(&from));
            self.judge.grounds.missing.insert((term, subject(command)), missing);
        }
    }

    pub fn judge_evidence(&mut self, entry: &Rc<Entry>) {
        let Some(command) = &entry.command else { return };
        let missing = self.judge.grounds.missing.remove(&(entry.term, subject(command)));
        if let Some(text) = missing.flatten().filter(|_| self.leaves(command).is_some()) {
            self.violated("ObserverQuorum", text);
        }
        let changes = match command {
            Command::OpenIntent { run, step, .. } => {
                let step = self.judge.fleet.runs.get(run).and_then(|run| run.plan.step(step));
                step.is_some_and(|step| step.action.mutates())
            }
            _ => true,
        };
        if let Command::Abort { run, by, .. } = command
            && by == BY_THE_MESH
            && !self.judge.grounds.changed.contains(run)
        {
            // It takes planned moves back, too.
            let of = self.judge.fleet.runs.get(run).filter(|run| matches!(run.cause, Cause::Automatic { .. }));
            let service = of.map(|run| run.plan.service.clone());
            self.judge.flaps.withdrawn(service);
        }
        if let Some(run) = run_of(command).filter(|_| changes) {
            if matches!(command, Command::Revoke { .. } | Command::Grant { .. } | Command::OpenIntent { .. }) {
                self.judge.grounds.changed.insert(run.clone());
            }
            self.judge.grounds.under_way.insert(run.clone());
        }
    }

    fn evidence_missing(&self, from: usize) -> Option<String> {
        let saw = self.saw_it_fail(from);
        let regions: BTreeSet<usize> = saw.iter().map(|agent| self.agents[*agent].region).collect();
        if saw.len() < 2 || regions.len() < 2 {
            return Some(format!(
                "moved away from {from}, which {saw:?} of regions {regions:?} saw fail for long enough"
            ));
        }
        let well = (0..self.agents.len()).filter(|agent| self.sees_it_well(*agent, from) && !saw.contains(agent));
        let well: Vec<usize> = well.collect();
        let outvoted = well.len() > saw.len();
        outvoted.then(|| format!("moved away from {from}, which {saw:?} saw fail and {well:?} did not"))
    }

    /// Observers outside to whom it failed without a break.
    pub fn saw_it_fail(&self, region: usize) -> Vec<usize> {
        let outside = (0..self.agents.len()).filter(|agent| self.agents[*agent].region != region);
        outside.filter(|agent| self.row_was_long(*agent, region)).collect()
    }

    fn row_was_long(&self, agent: usize, region: usize) -> bool {
        self.row_of(agent, region).is_some()
    }

    /// An outside observer that has no failing check now.
    fn sees_it_well(&self, agent: usize, region: usize) -> bool {
        let it = &self.agents[agent];
        let rows = self.judge.answers[agent * self.judge.workloads + region];
        let heard = it.conn.as_ref().is_some_and(|conn| conn.welcomed) || self.now - self.judge.led_since < NEW;
        let asks = it.alive && !it.paused && it.names_fail == 0 && heard;
        it.region != region && asks && rows.now.is_none()
    }

    /// The row of failures, up to a moment ago, that was as long as the policy asks.
    pub fn row_of(&self, agent: usize, region: usize) -> Option<(Micros, Micros)> {
        let rows = self.judge.answers[agent * self.judge.workloads + region];
        let wanted = self.set.sustained.saturating_sub(ROUNDING);
        let old = OLD + 3 * self.set.interval;
        let is_long = |(first, last): &(Micros, Micros)| self.now - last <= old && last - first >= wanted;
        [rows.now, rows.before].into_iter().flatten().find(is_long)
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
