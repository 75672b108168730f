//! HumanWins: once a pause or a freeze is answered, and the time is over that the answer names, no mutating call of the
//! run is sent before people let it continue.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_core::model::ids::{RunId, ServiceId};
use mesh_core::model::time::Timestamp;
use mesh_core::plan::job::Job;
use mesh_core::state::Command;

use crate::people::OperatorAction;
use crate::world::World;
use crate::{MILLI, Micros};

/// Clocks drift by less in the seconds that an answer names.
const TOLERANCE: Micros = 100 * MILLI;

/// From then on nothing is sent; for a freeze, until then.
#[derive(Clone, Debug)]
struct Halt {
    from: Micros,
    service: ServiceId,
    until: Option<Timestamp>,
    index: usize,
}

#[derive(Default)]
pub struct Halts {
    runs: BTreeMap<RunId, Vec<Halt>>,
    /// The entry of the last command by which people let a run continue.
    resumed: BTreeMap<RunId, usize>,
    unfrozen: BTreeMap<ServiceId, usize>,
}

impl World {
    pub fn record_halt(&mut self, runs: &[RunId], action: &OperatorAction, grace: Duration, index: usize) {
        let OperatorAction::Commit(command) = action else { return };
        let until = match command.as_ref() {
            Command::Freeze { until, .. } => Some(*until),
            _ => None,
        };
        self.record_coverage(if grace.is_zero() { "a halt was acknowledged" } else { "a halt was waited out" });
        let grace = u64::try_from(grace.as_micros()).unwrap_or(Micros::MAX / 2);
        let from = self.now + grace + TOLERANCE;
        for id in runs {
            let Some(run) = self.checker.cluster.runs.get(id) else { continue };
            let service = run.plan.service.clone();
            let resumed = self.checker.halted.resumed.get(id).is_some_and(|at| *at > index);
            let unfrozen = until.is_some() && self.checker.halted.unfrozen.get(&service).is_some_and(|at| *at > index);
            if !resumed && !unfrozen {
                let halt = Halt { from, service, until, index };
                self.checker.halted.runs.entry(id.clone()).or_default().push(halt);
            }
        }
    }

    /// Whether a person's command lets a run continue.
    pub fn record_resume(&mut self, command: &Command) {
        let at = self.checker.committed.len();
        let halted = &mut self.checker.halted;
        match command {
            Command::Resume { run, .. } | Command::Abort { run, .. } => {
                halted.resumed.insert(run.clone(), at);
                if let Some(halts) = halted.runs.get_mut(run) {
                    halts.retain(|halt| halt.until.is_some());
                }
            }
            Command::Unfreeze { service, .. } | Command::Freeze { service, .. } => {
                // A later freeze takes the place of the one before.
                for id in &self.names.services {
                    if service.as_ref().is_none_or(|service| service == id) {
                        halted.unfrozen.insert(id.clone(), at);
                    }
                }
                for halts in halted.runs.values_mut() {
                    halts.retain(|halt| {
                        let is_in_scope = service.as_ref().is_none_or(|service| *service == halt.service);
                        halt.until.is_none() || !is_in_scope
                    });
                }
            }
            _ => {}
        }
    }

    pub fn check_human_wins(&mut self, job: &Job) {
        let Some(halts) = self.checker.halted.runs.get(&job.run) else { return };
        let now = self.now;
        // A freeze is over when the latest of the coordinators' clocks reports it.
        let latest = self.nodes.iter().map(|node| node.latest_time(now)).max().unwrap_or_default();
        let is_in_force = |halt: &&Halt| now > halt.from && halt.until.is_none_or(|until| latest < until);
        if let Some(halt) = halts.iter().find(is_in_force) {
            let text = format!(
                "{} of {} was called {} ms after the answer to the halt of entry {}",
                job.action.name(),
                job.run,
                (now - halt.from) / MILLI,
                halt.index
            );
            self.record_violation("HumanWins", text);
        }
    }
}
